//! Deploys a mirror of the AVS's answers on another chain, and keeps its knowledge of the operators current.
//!
//! No address depends on the time of the run, so a second run finds the contracts of the first.

use alloy_json_abi::{JsonAbi, Param};
use alloy_primitives::aliases::U96;
use alloy_sol_types::{SolValue, sol};
use eigenshift_artifact::Artifact;
use eigenshift_bls::Curve;
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::networks::Network;
use eigenshift_chain::{Chain, Error, EthereumChain, RpcUrl, registry};
use eigenshift_engine::logic::base::Binding;
use eigenshift_types::{Address, B256, RegistryKind, U256, keccak256};
use tokio::task::block_in_place;

use crate::calls as abi;
use crate::create2::{self, FACTORY};
use crate::file::presets;
use crate::operators::snapshot::{Snapshot, probe};
use crate::team::{connect, read};
use crate::{Delivered, Delivery, Step, Team, TeamError, launch};

const REGISTRY_COPY: &str = include_str!("../../../contracts/out/RegistryCopy.json");
const CONSTRUCTOR: [&str; 2] = ["address", "(uint256,address,bytes32,bytes,uint8,uint32,uint32)"];
const GRACE_MS: u64 = 86_400_000;
/// For a chain of unknown speed. Faster blocks shorten the grace period, which errs on the safe side.
const DEFAULT_BLOCK_MS: u64 = 12_000;

sol! {
    struct Home {
        uint256 chainId;
        address avs;
        bytes32 schemaHash;
        bytes quorumNumbers;
        uint8 thresholdPercentage;
        uint32 firstIndex;
        uint32 graceBlocks;
    }

    function logsCertificates() returns (bool);
    function avsSchemaHash() returns (bytes32);
    function operatorTableUpdater() returns (address);

    // `contracts/registries/RegistryCopy.sol`.
    function post(uint32 homeBlock, uint256[2][] keys, uint96[] stakes);
    function snapshotAt(uint32 homeBlock) returns (uint32);
}

/// `team mirror` cannot deploy this mirror.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    #[error(transparent)]
    Team(#[from] TeamError),
    /// A relay reads each certificate from the home contract's events.
    #[error(
        "the contract {0} does not log certificates: let it inherit this release's `AvsBase`, override `logsCertificates()` to return \
         true, and deploy it again"
    )]
    NoCertificates(Address),
    /// A mirror of release 0.7 takes only finality certificates. One of an earlier release takes only the digest of that release.
    #[error(
        "the mirror and the contract {0} are from different releases of the library, so the mirror would accept no answer: compile \
         both with the same release"
    )]
    OtherRelease(Address),
    /// Mirrors need an operator set, or an `operator-registry` with BN254 keys and only quorum 0.
    #[error(
        "a mirror cannot verify the certificates of this registry or its quorums: run a second AVS on the destination, with this chain \
         as its source chain"
    )]
    Unsupported,
    /// The destination has no certificate verifier of EigenLayer for this kind of keys, at the known or given address.
    #[error(
        "found no verifier of EigenLayer for this `registry-kind` on chain {0}: pass its address with --verifier, or choose a chain that \
         gets operator tables"
    )]
    NoVerifier(u64),
    /// ECDSA operators sign the verifier's address, so a verifier at another one refuses every certificate.
    #[error("operators sign for the verifier {0}: choose a chain that has it at this address, and omit --verifier")]
    OtherVerifier(Address),
    /// The artifact is not that of an `AvsMirror`, or its constructor has other arguments.
    #[error(
        "the artifact's constructor must take exactly (ICertificateChecker checker, Home memory home): pass the artifact of your \
         `AvsMirror` with --artifact"
    )]
    Constructor,
}

impl MirrorError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Team(error) => error.code(),
            Self::NoCertificates(_) => "mirror-no-certificates",
            Self::OtherRelease(_) => "mirror-other-release",
            Self::Unsupported => "mirror-unsupported-registry",
            Self::NoVerifier(_) | Self::OtherVerifier(_) => "mirror-verifier",
            Self::Constructor => "mirror-constructor",
        }
    }
}

impl From<Error> for MirrorError {
    fn from(error: Error) -> Self {
        Self::Team(error.into())
    }
}

pub struct Request {
    /// An endpoint of the destination.
    pub to: RpcUrl,
    /// The team's `AvsMirror`.
    pub artifact: Artifact,
    pub verifier: Option<Address>,
    pub grace_blocks: Option<u32>,
}

/// A mirror, and the transactions that it still needs.
pub struct Plan {
    pub mirror: Address,
    pub checker: Address,
    pub chain_id: u64,
    pub grace_blocks: u32,
    pub steps: Vec<Step>,
    /// The team, with the destination as its only chain.
    destination: Team,
}

/// Collects the missing transactions on the destination.
struct Planner {
    chain: EthereumChain,
    at: B256,
    salt: B256,
    steps: Vec<Step>,
}

/// Derives the missing transactions from both chains. Sends nothing.
pub async fn plan(team: &Team, request: &Request, delivery: &Delivery) -> Result<Plan, MirrorError> {
    if !takes_checker_and_home(&request.artifact.abi) {
        return Err(MirrorError::Constructor);
    }
    let code = request.artifact.bytecode().map_err(TeamError::from)?;
    let lock = team.lock()?;
    let snapshot = Snapshot::take(team, &lock).await?;
    let chain = connect(&team.env, "--to", &request.to, None).await?;
    let chain_id = chain.chain_id();
    launch::check_safe(&Team { source: chain.clone(), ..team.clone() }, delivery).await?;
    let destination = Team { chain: chain.clone(), source: chain.clone(), ..team.clone() };
    // Pending transactions would outdate the steps.
    destination.wait_for_pending(delivery).await?;
    if !chain.has_code(FACTORY).await? {
        return Err(TeamError::NoFactory(chain_id).into());
    }

    let day_blocks = GRACE_MS / Network::of(chain_id).block_ms.unwrap_or(DEFAULT_BLOCK_MS);
    let grace_blocks = request.grace_blocks.unwrap_or(u32::try_from(day_blocks).unwrap_or(u32::MAX));
    let home = read_home(&snapshot, grace_blocks).await?;
    // This error came with the finality certificates.
    if request.artifact.abi.error("AnswersExpired").is_some() != (snapshot.binding().await? == Binding::Finality) {
        return Err(MirrorError::OtherRelease(home.avs));
    }
    let salt = keccak256((home.chainId, home.avs).abi_encode_params());
    let at = chain.head().await?.block.hash;
    let mut planner = Planner { chain, at, salt, steps: Vec::new() };
    let checker = match team.file.registry_kind {
        RegistryKind::OperatorSet | RegistryKind::EcdsaOperatorSet => {
            planner.table_checker(team, request.verifier).await?
        }
        RegistryKind::OperatorRegistry if matches!(&home.quorumNumbers[..], [0]) => {
            let copy = planner.registry_copy(&snapshot, lock.registry_copies.get(&chain_id.to_string())).await?;
            if !matches!(delivery, Delivery::DryRun) {
                let mut updated = lock.clone();
                updated.registry_copies.insert(chain_id.to_string(), copy);
                block_in_place(|| updated.write(&team.path))?;
            }
            copy
        }
        _ => return Err(MirrorError::Unsupported),
    };
    let mirror = planner.deploy("the mirror", &code, &(checker, home).abi_encode_params()).await?;
    Ok(Plan { mirror, checker, chain_id, grace_blocks, steps: planner.steps, destination })
}

impl Plan {
    pub async fn deliver(&self, delivery: &Delivery) -> Result<Delivered, MirrorError> {
        Ok(self.destination.deliver("mirror", &self.steps, delivery).await?)
    }
}

fn takes_checker_and_home(abi: &JsonAbi) -> bool {
    abi.constructor.as_ref().is_some_and(|found| found.inputs.iter().map(Param::selector_type).eq(CONSTRUCTOR))
}

async fn read_home(snapshot: &Snapshot<'_>, grace_blocks: u32) -> Result<Home, MirrorError> {
    let avs = snapshot.service_manager;
    if snapshot.ask_contract(&logsCertificatesCall {}).await? != Some(true) {
        return Err(MirrorError::NoCertificates(avs));
    }
    let chain = &snapshot.team.chain;
    let at = snapshot.head.block.hash;
    Ok(Home {
        chainId: U256::from(chain.chain_id()),
        avs,
        schemaHash: read(chain, avs, &avsSchemaHashCall {}, at).await?,
        quorumNumbers: read(chain, avs, &abi::quorumsCall {}, at).await?,
        thresholdPercentage: read(chain, avs, &abi::thresholdPercentageCall {}, at).await?,
        firstIndex: 0,
        graceBlocks: grace_blocks,
    })
}

impl Planner {
    async fn deploy(&mut self, name: &str, code: &[u8], arguments: &[u8]) -> Result<Address, Error> {
        let (address, request) = create2::deploy(self.salt, &[code, arguments].concat());
        if !self.chain.has_code(address).await? {
            let what = format!("deploy {name} at {address}");
            self.steps.push(Step { what, chain_id: self.chain.chain_id(), request });
        }
        Ok(address)
    }

    async fn table_checker(&mut self, team: &Team, given: Option<Address>) -> Result<Address, MirrorError> {
        let set = team.operator_set().ok_or(MirrorError::Unsupported)?;
        let kind = team.file.registry_kind;
        let chain_id = self.chain.chain_id();
        let verifier = if kind.is_ecdsa() {
            Some(set.verifier)
        } else {
            given.or(presets::verifier(team.file.source_chain_id(), chain_id, kind))
        };
        if given.is_some() && given != verifier {
            return Err(MirrorError::OtherVerifier(set.verifier));
        }
        let verifier = verifier.ok_or(MirrorError::NoVerifier(chain_id))?;
        let updater = probe(&self.chain, verifier, &operatorTableUpdaterCall {}, self.at).await?;
        let of_curve = abi::getCertificateVerifierCall { curve: abi::curve(kind) };
        if probe(&self.chain, updater.unwrap_or_default(), &of_curve, self.at).await? != Some(verifier) {
            return Err(MirrorError::NoVerifier(chain_id));
        }

        let arguments = (verifier, set.avs, set.id).abi_encode_params();
        let checker = self.deploy("the checker", &launch::table_checker_code(kind)?, &arguments).await?;
        let newest = abi::latestReferenceTimestampCall { set: abi::OperatorSet { avs: set.avs, id: set.id } };
        let newest = read(&self.chain, verifier, &newest, self.at).await?;
        // A new checker notes the table in its constructor.
        let noted = probe(&self.chain, checker, &abi::notedTableAtCall { blockNumber: u32::MAX }, self.at).await?;
        if noted.is_some_and(|noted| noted < newest) {
            self.steps.push(Step::call("note the newest operator table", &self.chain, checker, &abi::noteTableCall {}));
        }
        Ok(checker)
    }

    /// A `recorded` copy takes precedence: a later release has other bytecode, and existing mirrors must keep getting snapshots.
    async fn registry_copy(&mut self, home: &Snapshot<'_>, recorded: Option<&Address>) -> Result<Address, MirrorError> {
        let copy = match recorded {
            Some(&copy) if self.chain.has_code(copy).await? => copy,
            _ => {
                let owner = home.team.file.owner.abi_encode();
                self.deploy("the registry's copy", &init_code(REGISTRY_COPY)?, &owner).await?
            }
        };
        let chain = &home.team.chain;
        let set = registry::operators(chain, home.registry(), Curve::Bn254, &[0], home.head.block).await?;
        let newest = probe(&self.chain, copy, &snapshotAtCall { homeBlock: u32::MAX }, self.at).await?.unwrap_or(0);
        if newest != 0
            && let Some(then) = chain.header_by_number(newest.into()).await?
        {
            match registry::operators(chain, home.registry(), Curve::Bn254, &[0], then.block).await {
                Ok(posted) if posted.digest == set.digest => return Ok(copy),
                Err(error) if error.is_transient() => return Err(error.into()),
                // An endpoint without that history must not keep a team from removing an operator.
                _ => {}
            }
        }

        let mut keys = Vec::new();
        let mut stakes: Vec<U96> = Vec::new();
        for operator in &set.operators {
            keys.push(<[U256; 2] as SolValue>::abi_decode(&operator.g1).map_err(|_| MirrorError::Unsupported)?);
            stakes.push(operator.stakes.first().copied().unwrap_or_default().get().saturating_to());
        }
        let block = u32::try_from(home.head.block.number).map_err(|_| MirrorError::Unsupported)?;
        let what = format!("post the {} operators of home block {block}", keys.len());
        self.steps.push(Step::call(what, &self.chain, copy, &postCall { homeBlock: block, keys, stakes }));
        Ok(copy)
    }
}
