//! Deploys a mirror of the AVS's answers on another chain, and keeps its knowledge of the operators current.
//!
//! A mirror's address follows from its code, its settings and the lock file, so a second run finds the contracts of the first.

use std::collections::BTreeMap;

use alloy_json_abi::{JsonAbi, Param};
use alloy_primitives::aliases::U96;
use alloy_sol_types::{SolValue, sol};
use eigenshift_artifact::Artifact;
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::follower::{self, Terms};
use eigenshift_chain::{Chain, Error, EthereumChain, RpcUrl};
use eigenshift_engine::logic::base::Binding;
use eigenshift_types::{Address, B256, U256, keccak256};
use tokio::task::block_in_place;

use crate::calls as abi;
use crate::create2::{self, FACTORY};
use crate::file::presets;
use crate::operators::Gap;
use crate::operators::replica::{Replica, is_on_chain};
use crate::operators::snapshot::{Snapshot, probe};
use crate::simulation::{Call, decode, read_contract};
use crate::team::{connect, read};
use crate::{Delivered, Delivery, Lock, Step, Team, TeamError, launch};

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

    function avsSchemaHash() returns (bytes32);
    function count() returns (uint32);
    function operatorTableUpdater() returns (address);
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
    /// A mirror of release 0.6 lets the deliverer choose among the owner's snapshots. Deployed ones still get them.
    #[error(
        "this mirror is from the library of release 0.6, and is not deployed yet: compile it and the home contract with this release, or \
         omit --artifact to update only the deployed mirrors"
    )]
    FormerRelease,
    /// The mirror would refuse batches that the home contract accepts, or accept others.
    #[error("the home contract's `maxSpan()` is {0}: override that function in the mirror with the same value")]
    OtherSpan(u32),
    /// Without --artifact, the command only updates the checker that the lock file records for the destination.
    #[error("the lock file records no mirror on chain {0}: pass the artifact of your `AvsMirror` with --artifact")]
    NotRecorded(u64),
    /// Mirrors need an operator set, a `stake-registry`, or an `operator-registry` with BN254 keys and only quorum 0.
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
            Self::OtherRelease(_) | Self::FormerRelease => "mirror-other-release",
            Self::OtherSpan(_) => "mirror-other-span",
            Self::NotRecorded(_) => "mirror-not-recorded",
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
    /// The team's `AvsMirror`. Without it, only the recorded checker is updated.
    pub artifact: Option<Artifact>,
    pub verifier: Option<Address>,
    pub grace_blocks: Option<u32>,
}

/// A mirror, and the transactions that it still needs.
pub struct Plan {
    /// With its settings. `None` without an artifact.
    pub mirror: Option<(Address, Home)>,
    pub chain_id: u64,
    pub steps: Vec<Step>,
    replica: Replica,
    lock: Lock,
}

/// Collects the missing transactions.
struct Planner<'a> {
    home: &'a Snapshot<'a>,
    /// The destination.
    chain: EthereumChain,
    at: B256,
    salt: B256,
    steps: Vec<Step>,
}

/// Derives the missing transactions from both chains. Sends and writes nothing.
#[eigenshift_env::boxed]
pub async fn plan(team: &Team, request: &Request, delivery: &Delivery) -> Result<Plan, MirrorError> {
    if request.artifact.as_ref().is_some_and(|artifact| !takes_checker_and_home(&artifact.abi)) {
        return Err(MirrorError::Constructor);
    }
    let mut lock = team.lock()?;
    let home = Snapshot::take(team, &lock).await?;
    let chain = connect(&team.env, "--to", &request.to, None).await?;
    let chain_id = chain.chain_id();
    let destination = Team { source: chain.clone(), ..team.clone() };
    launch::check_safe(&destination, delivery).await?;
    // Pending transactions would outdate the steps.
    destination.wait_for_pending(delivery).await?;
    let at = chain.head().await?.block.hash;
    let salt = keccak256((U256::from(team.chain.chain_id()), home.service_manager).abi_encode_params());
    let mut planner = Planner { home: &home, chain, at, salt, steps: Vec::new() };
    let recorded = lock.registry_copies.get(&chain_id.to_string()).copied();
    let mut mirror = None;
    let checker = match &request.artifact {
        None => {
            let checker = recorded.ok_or(MirrorError::NotRecorded(chain_id))?;
            planner.steps = planner.replica(checker).gap().await?.steps;
            checker
        }
        Some(artifact) => {
            let settings = planner.settings(artifact, request.grace_blocks).await?;
            let checker = planner.checker(recorded, artifact, &settings, request.verifier).await?;
            let known = lock.mirrors.entry(chain_id.to_string()).or_default();
            let (address, settings) = planner.mirror(artifact, checker, settings, known).await?;
            known.insert(address, settings.firstIndex);
            mirror = Some((address, settings));
            checker
        }
    };
    // Mirrors of release 0.6 still trust their copy, which never expires.
    if let Some(former) = lock.registry_copies.insert(chain_id.to_string(), checker).filter(|former| *former != checker)
        && planner.chain.has_code(former).await?
    {
        lock.registry_copies.insert(format!("{chain_id}-former"), former);
    }
    for (_, former) in
        lock.registry_copies.iter().filter(|(name, other)| is_on_chain(name, chain_id) && **other != checker)
    {
        planner.steps.extend(planner.replica(*former).gap().await?.steps);
    }
    Ok(Plan { mirror, chain_id, replica: planner.replica(checker), steps: planner.steps, lock })
}

impl Plan {
    #[must_use]
    pub const fn checker(&self) -> Address {
        self.replica.checker
    }

    /// Records the mirror in the lock, and delivers the steps. Returns what the checker lacks then, or `None` if they are handed over.
    #[eigenshift_env::boxed]
    pub async fn deliver(&self, delivery: &Delivery) -> Result<Option<Gap>, MirrorError> {
        let team = &self.replica.team;
        if !matches!(delivery, Delivery::DryRun) && self.lock != team.lock()? {
            block_in_place(|| self.lock.write(&team.path))?;
        }
        if team.deliver("mirror", &self.steps, delivery).await? == Delivered::HandedOver {
            return Ok(None);
        }
        Ok(Some(self.replica.gap().await?))
    }
}

/// This error came with release 0.7.
fn is_former(artifact: &Artifact) -> bool {
    artifact.abi.error("AnswersExpired").is_none()
}

fn takes_checker_and_home(abi: &JsonAbi) -> bool {
    abi.constructor.as_ref().is_some_and(|found| found.inputs.iter().map(Param::selector_type).eq(CONSTRUCTOR))
}

impl Planner<'_> {
    fn replica(&self, checker: Address) -> Replica {
        Replica::of_mirror(self.home, &self.chain, checker)
    }

    /// Returns the settings of a new mirror.
    async fn settings(&self, artifact: &Artifact, grace_blocks: Option<u32>) -> Result<Home, MirrorError> {
        let avs = self.home.service_manager;
        if !self.home.logs_certificates().await? {
            return Err(MirrorError::NoCertificates(avs));
        }
        if is_former(artifact) == (self.home.binding().await? == Binding::Finality) {
            return Err(MirrorError::OtherRelease(avs));
        }
        let chain = &self.home.team.chain;
        let at = self.home.head.block.hash;
        let day_blocks = GRACE_MS / Network::of(self.chain.chain_id()).block_ms.unwrap_or(DEFAULT_BLOCK_MS);
        Ok(Home {
            chainId: U256::from(chain.chain_id()),
            avs,
            schemaHash: read(chain, avs, &avsSchemaHashCall {}, at).await?,
            quorumNumbers: read(chain, avs, &abi::quorumsCall {}, at).await?,
            thresholdPercentage: read(chain, avs, &abi::thresholdPercentageCall {}, at).await?,
            firstIndex: read(chain, avs, &countCall {}, at).await?,
            graceBlocks: grace_blocks.unwrap_or(u32::try_from(day_blocks).unwrap_or(u32::MAX)),
        })
    }

    /// Prefers a mirror that `known` records, or one that starts at the first question, as those of release 0.6 do.
    async fn mirror(
        &mut self,
        artifact: &Artifact,
        checker: Address,
        settings: Home,
        known: &BTreeMap<Address, u32>,
    ) -> Result<(Address, Home), MirrorError> {
        let code = artifact.bytecode().map_err(TeamError::from)?;
        let starting_at = |index: u32| Home { firstIndex: index, ..settings.clone() };
        let creation = |index: u32| [&code[..], &(checker, starting_at(index)).abi_encode_params()].concat();
        let salt = self.salt;
        let address = |index: u32| create2::deploy(salt, &creation(index)).0;
        let first = match known.iter().find(|(mirror, index)| address(**index) == **mirror) {
            Some((_, index)) => *index,
            None if self.chain.has_code(address(0)).await? => 0,
            None => settings.firstIndex,
        };
        let mirror = address(first);
        if !self.chain.has_code(mirror).await? {
            if is_former(artifact) && self.home.registry().tables().is_none() {
                return Err(MirrorError::FormerRelease);
            }
            self.deploy("the mirror", &self.chain.clone(), salt, &creation(first)).await?;
            self.check_span(mirror).await?;
        }
        Ok((mirror, starting_at(first)))
    }

    async fn check_span(&self, mirror: Address) -> Result<(), MirrorError> {
        let reads = vec![Call::of(mirror, &abi::maxSpanCall {})];
        let replies = read_contract(&self.chain, self.home.team.file.owner, &self.steps, mirror, reads).await?;
        let spans = self
            .home
            .ask_contract(&abi::maxSpanCall {})
            .await?
            .zip(decode::<abi::maxSpanCall>(replies.into_iter().next()));
        spans.filter(|(home, own)| home != own).map_or(Ok(()), |(home, _)| Err(MirrorError::OtherSpan(home)))
    }

    async fn deploy(
        &mut self,
        name: &str,
        chain: &EthereumChain,
        salt: B256,
        creation: &[u8],
    ) -> Result<Address, TeamError> {
        let (address, request) = create2::deploy(salt, creation);
        if !chain.has_code(address).await? {
            if !chain.has_code(FACTORY).await? {
                return Err(TeamError::NoFactory(chain.chain_id()));
            }
            self.steps.push(Step { what: format!("deploy {name} at {address}"), chain_id: chain.chain_id(), request });
        }
        Ok(address)
    }

    /// A `recorded` checker takes precedence: a later release has other bytecode, and existing mirrors must keep getting snapshots.
    async fn checker(
        &mut self,
        recorded: Option<Address>,
        artifact: &Artifact,
        settings: &Home,
        verifier: Option<Address>,
    ) -> Result<Address, MirrorError> {
        let registry = self.home.registry();
        if registry.tables().is_some() {
            let checker = self.table_checker(verifier).await?;
            self.steps.extend(self.replica(checker).gap().await?.steps);
            return Ok(checker);
        }
        if settings.quorumNumbers[..] != [0] {
            return Err(MirrorError::Unsupported);
        }
        if let Some(checker) = recorded
            && self.chain.has_code(checker).await?
        {
            let gap = self.replica(checker).gap().await?;
            if gap.is_former_copy == is_former(artifact) {
                self.steps.extend(gap.steps);
                // An interrupted run may have deployed only one of the two.
                self.follower(Some(checker)).await?;
                return Ok(checker);
            }
        }
        if let Some(checker) = self.follower(None).await? {
            return Ok(checker);
        }
        let creation = [&init_code(REGISTRY_COPY)?[..], &self.home.team.file.owner.abi_encode()].concat();
        let copy = self.deploy("the registry's copy", &self.chain.clone(), self.salt, &creation).await?;
        self.steps.extend(self.replica(copy).copy_gap().await?.steps);
        Ok(copy)
    }

    /// Returns `None` unless the destination is a rollup of the stake registry's chain, which is also the home chain. With `only`, it
    /// deploys nothing for another follower than that one.
    async fn follower(&mut self, only: Option<Address>) -> Result<Option<Address>, TeamError> {
        let home = self.home;
        let Some(state) = home.stake.as_ref().filter(|state| state.follower.is_none()) else { return Ok(None) };
        let Some(portal) = follower::portal(&home.team.chain, &self.chain).await? else { return Ok(None) };
        // The relay pays for its upkeep, as for the deliveries.
        let terms = Terms { registry: state.registry, portal, grace: state.terms.grace, dailyRefunds: U96::ZERO };
        let [(_, announcer), (address, follower)] = terms.contracts()?;
        if only.is_some_and(|only| only != address) {
            return Ok(None);
        }
        self.deploy("the announcer", &home.team.chain, B256::ZERO, &announcer).await?;
        self.deploy("the follower", &self.chain.clone(), B256::ZERO, &follower).await.map(Some)
    }

    async fn table_checker(&mut self, given: Option<Address>) -> Result<Address, MirrorError> {
        let team = self.home.team;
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

        let creation =
            [&launch::table_checker_code(kind)?[..], &(verifier, set.avs, set.id).abi_encode_params()].concat();
        Ok(self.deploy("the checker", &self.chain.clone(), self.salt, &creation).await?)
    }
}
