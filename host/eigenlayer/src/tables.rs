//! Operator sets whose tables go to other chains: EigenLayer's contracts of version 1.8.1, and an AVS that uses them.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_aggregation::table::{Tree, leaf, operator_info};
use eigenshift_bls::bn254::SecretKey;
use eigenshift_chain::Chain;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::table::{self, SetTable};
use eigenshift_types::{Stake, TableRegistry, certificate_digest};

use crate::code::Deployer;
use crate::core::VERSION;
use crate::{Core, DeployError};

const AVS: &str = include_str!("../contracts/out/TableAvs.json");

/// The curve BN254 in `KeyRegistrar`.
const BN254: u8 = 2;
/// ECDSA keys in `KeyRegistrar`.
const ECDSA: u8 = 1;

/// All weight of the Generator must sign a global root, in basis points.
const WHOLE: u16 = 10_000;

/// EigenLayer's contracts, as far as this crate and tests call them.
pub mod abi {
    use super::sol;

    sol! {
        struct G1Point { uint256 X; uint256 Y; }
        struct G2Point { uint256[2] X; uint256[2] Y; }
        struct OperatorInfo { G1Point pubkey; uint256[] weights; }
        struct Witness { uint32 operatorIndex; bytes operatorInfoProof; OperatorInfo operatorInfo; }
        struct Certificate {
            uint32 referenceTimestamp;
            bytes32 messageHash;
            G1Point signature;
            G2Point apk;
            Witness[] nonSignerWitnesses;
        }
        struct OperatorSet { address avs; uint32 id; }
        struct OperatorSetConfig { address owner; uint32 maxStalenessPeriod; }
        struct CreateSetParams { uint32 id; address[] strategies; }

        function updateAVSMetadataURI(address avs, string uri);
        function setAVSRegistrar(address avs, address registrar);
        function createOperatorSets(address avs, CreateSetParams[] params);
        function configureOperatorSet(OperatorSet set, uint8 curve);
        function createGenerationReservation(OperatorSet set, address calculator, OperatorSetConfig config);

        function getLatestReferenceTimestamp() returns (uint32);
        function confirmGlobalTableRoot(Certificate certificate, bytes32 root, uint32 time, uint32 sourceBlock);
        function verifyCertificateProportion(OperatorSet set, Certificate certificate, uint16[] thresholds)
            returns (bool);
    }
}

mod updater {
    use super::sol;

    sol! {
        struct G1Point { uint256 X; uint256 Y; }
        struct OperatorSet { address avs; uint32 id; }
        struct OperatorSetInfo { bytes32 root; uint256 count; G1Point aggregate; uint256[] totals; }
        function initialize(address owner, uint256 paused, OperatorSet generator, uint16 threshold, OperatorSetInfo info);
    }
}

mod registry {
    use super::sol;

    sol! {
        function initialize(address owner, uint32 cadence, uint256 paused);
    }
}

/// The contracts on the source chain, where operators register. The deploying account is the AVS.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    pub core: Core,
    pub keys: Address,
    /// `CrossChainRegistry`.
    pub registry: Address,
    /// Registrar and table calculator of the AVS: `TableAvs` of this crate.
    pub avs: Address,
}

impl Source {
    pub async fn deploy(deployer: &Deployer<'_>) -> Result<Self, DeployError> {
        Self::deploy_with(deployer, [0, 0]).await
    }

    /// See [`Core::deploy_for_tables`].
    #[eigenshift_env::boxed]
    pub async fn deploy_with(deployer: &Deployer<'_>, delays: [u32; 2]) -> Result<Self, DeployError> {
        let core = Core::deploy_for_tables(deployer, delays).await?;
        let owner = deployer.owner.wallet.address();
        let version = VERSION.to_owned();
        let arguments = (core.permissions, core.allocations, version.clone());
        let keys = deployer.create("core/KeyRegistrar", &[], arguments).await?;
        let registry = deployer.proxy().await?;
        let arguments = (core.allocations, keys, core.permissions, core.pauser, version);
        let new = deployer.create("core/CrossChainRegistry", &[], arguments).await?;
        let initialize = registry::initializeCall { owner, cadence: 1, paused: U256::ZERO };
        deployer.fill(registry, new, Some(initialize.abi_encode())).await?;

        let avs = deployer.owner.deploy(AVS, &(core.allocations, keys).abi_encode_params()).await?;
        let uri = "https://avs.example".to_owned();
        deployer.send(core.allocations, &abi::updateAVSMetadataURICall { avs: owner, uri }).await?;
        deployer.send(core.allocations, &abi::setAVSRegistrarCall { avs: owner, registrar: avs }).await?;
        Ok(Self { core, keys, registry, avs })
    }

    /// Creates an operator set. Its weights are the stakes in the strategies. Tables are valid for `max_staleness` seconds; 0 is no limit.
    #[eigenshift_env::boxed]
    pub async fn create_set(
        &self,
        deployer: &Deployer<'_>,
        verifier: Verifier,
        id: u32,
        strategies: Vec<Address>,
        max_staleness: u32,
    ) -> Result<TableRegistry, DeployError> {
        let avs = deployer.owner.wallet.address();
        let set = || abi::OperatorSet { avs, id };
        let params = vec![abi::CreateSetParams { id, strategies }];
        deployer.send(self.core.allocations, &abi::createOperatorSetsCall { avs, params }).await?;
        let curve = if verifier.verifier == verifier.ecdsa { ECDSA } else { BN254 };
        deployer.send(self.keys, &abi::configureOperatorSetCall { set: set(), curve }).await?;
        let config = abi::OperatorSetConfig { owner: avs, maxStalenessPeriod: max_staleness };
        let reserve = abi::createGenerationReservationCall { set: set(), calculator: self.avs, config };
        deployer.send(self.registry, &reserve).await?;
        Ok(TableRegistry { registry: self.registry, verifier: verifier.verifier, avs, id })
    }

    /// Makes an account an operator with this many tokens, and registers it for an operator set with a tenth of them.
    #[eigenshift_env::boxed]
    pub async fn enrol(
        &self,
        set: TableRegistry,
        operator: &Setup<'_>,
        key: &eigenshift_bls::SecretKey,
        tokens: u128,
    ) -> Result<(), DeployError> {
        self.core.deposit(operator, tokens).await?;
        let account = operator.wallet.address();
        let head = operator.chain.head().await?.block.hash;
        let contracts = OperatorSetContracts::find(operator.chain, set, head).await?;
        operator.run(&contracts.become_operator("")).await?;
        operator.run(&contracts.register_key(account, key).await?).await?;
        operator.run(&contracts.allocate(account, 10).await?).await?;
        operator.run(&contracts.join(account, Bytes::new())).await?;
        Ok(())
    }
}

/// The contracts on each chain that gets operator tables.
#[derive(Clone, Copy, Debug)]
pub struct Verifier {
    /// `OperatorTableUpdater`.
    pub updater: Address,
    /// `BN254CertificateVerifier`, or the other one after [`Verifier::for_ecdsa`].
    pub verifier: Address,
    /// `ECDSACertificateVerifier`.
    ecdsa: Address,
}

/// The key of the Generator, the only account that signs global roots.
fn generator() -> Result<SecretKey, DeployError> {
    Ok(SecretKey::from_bytes(&[7; 32])?)
}

impl Verifier {
    #[eigenshift_env::boxed]
    pub async fn deploy(deployer: &Deployer<'_>) -> Result<Self, DeployError> {
        let owner = deployer.owner.wallet.address();
        let version = VERSION.to_owned();
        let updater = deployer.proxy().await?;
        let pauser = deployer.create("middleware/PauserRegistry", &[], (vec![owner], owner)).await?;
        let verifier = deployer.create("core/BN254CertificateVerifier", &[], (updater, version.clone())).await?;
        let ecdsa = deployer.create("core/ECDSACertificateVerifier", &[], (updater, version.clone())).await?;
        let new = deployer.create("core/OperatorTableUpdater", &[], (verifier, ecdsa, pauser, version)).await?;
        let key = generator()?.g1();
        let initialize = updater::initializeCall {
            owner,
            paused: U256::ZERO,
            generator: updater::OperatorSet { avs: owner, id: 99 },
            threshold: WHOLE,
            info: updater::OperatorSetInfo {
                // The root of one leaf is the leaf.
                root: leaf(&operator_info(&key, &[Stake::from(1)])),
                count: U256::from(1),
                aggregate: updater::G1Point::abi_decode(&key.encode())?,
                totals: vec![U256::from(1)],
            },
        };
        deployer.fill(updater, new, Some(initialize.abi_encode())).await?;
        Ok(Self { updater, verifier, ecdsa })
    }

    /// Selects the verifier for ECDSA keys. Sets that are created for the result have such keys.
    #[must_use]
    pub const fn for_ecdsa(self) -> Self {
        Self { verifier: self.ecdsa, ..self }
    }
}

/// Does what EigenLayer's transporter does: computes the tables of all operator sets, signs their root as the Generator, and sends them to
/// the verifiers. Returns the tables' reference timestamp.
///
/// Waits up to a second, because each transport needs a new timestamp.
#[eigenshift_env::boxed]
pub async fn transport(
    source: &dyn Chain,
    sets: &[TableRegistry],
    to: &[(&Setup<'_>, Verifier)],
) -> Result<u32, DeployError> {
    let at = source.head().await?.block;
    let source_block = u32::try_from(at.number)?;
    let registry = sets.first().ok_or(DeployError::NothingToTransport)?.registry;
    let tables = table::all(source, registry, at.hash).await?;
    let root = Tree::new(tables.iter().map(SetTable::leaf).collect()).root();
    let time = new_time(to).await?;
    let certificate = signed_root(root, time, source_block)?;
    for (setup, verifier) in to {
        let confirm =
            abi::confirmGlobalTableRootCall { certificate: certificate.clone(), root, time, sourceBlock: source_block };
        setup.send(verifier.updater, confirm.abi_encode()).await?;
        for set in sets {
            let set = TableRegistry { verifier: verifier.verifier, ..*set };
            let update = table::update(source, setup.chain, &set).await?.ok_or(DeployError::NothingToTransport)?;
            setup.run(&update).await?;
        }
    }
    Ok(time)
}

/// Waits for a time that is in no chain's future, and after the last transport to each.
async fn new_time(to: &[(&Setup<'_>, Verifier)]) -> Result<u32, DeployError> {
    loop {
        let mut last = 0;
        let mut now = u32::MAX;
        for (setup, verifier) in to {
            let head = setup.chain.head().await?;
            let call = abi::getLatestReferenceTimestampCall {}.abi_encode();
            let reply = setup.chain.call(verifier.updater, call.into(), head.block.hash).await?;
            last = last.max(abi::getLatestReferenceTimestampCall::abi_decode_returns_validate(&reply)?);
            now = now.min(u32::try_from(head.timestamp)?);
        }
        if now > last {
            return Ok(now);
        }
        // Timestamps count seconds. Some chains mine a block only for a transaction.
        let (first, _) = to.first().ok_or(DeployError::NothingToTransport)?;
        first.env.clock.sleep(Duration::from_secs(1)).await;
        for (setup, _) in to {
            setup.send(setup.wallet.address(), Bytes::new()).await?;
        }
    }
}

fn signed_root(root: B256, time: u32, source_block: u32) -> Result<abi::Certificate, DeployError> {
    let kind =
        keccak256("GlobalTableRootCert(bytes32 globalTableRoot,uint32 referenceTimestamp,uint32 referenceBlockNumber)");
    let message = keccak256((kind, root, time, source_block).abi_encode_params());
    // The contracts give the Generator's own table the time 1.
    let signature = generator()?.sign(certificate_digest(1, message));
    Ok(abi::Certificate {
        referenceTimestamp: 1,
        messageHash: message,
        signature: abi::G1Point::abi_decode(&signature.encode())?,
        apk: abi::G2Point::abi_decode(&generator()?.g2().encode())?,
        nonSignerWitnesses: Vec::new(),
    })
}
