//! Sets up a cluster on one machine, for demos, benchmarks, examples and tests.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::{Curve, Scheme, SecretKey};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, Error, Signer, TransactionRequest, Wallet, registry};
use eigenshift_consensus::Timing;
use eigenshift_engine::Timeouts;
use eigenshift_env::Env;
use eigenshift_types::{Address, Stake};

use crate::node::Snapshots;
use crate::{Logs, NodeOptions};

const REGISTRY: &str = include_str!("../../../contracts/out/OperatorRegistry.json");
const REGISTRY_12381: &str = include_str!("../../../contracts/out/OperatorRegistry12381.json");

/// Gas limit for a stake update. Its cost depends on the other transactions in the block, so an estimate may be too low.
const STAKE_GAS: u64 = 2_000_000;

/// Timeout for one setup transaction.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The keys of one operator.
#[derive(Clone)]
pub struct OperatorKeys {
    /// The operator's account.
    pub wallet: Wallet,
    /// The operator's signing key for the AVS, BLS or ECDSA.
    pub bls: Arc<SecretKey>,
}

impl OperatorKeys {
    /// Generates a random account and BLS key.
    pub fn random(env: &Env, curve: Curve) -> Result<Self, Error> {
        Self::generate(env, curve.into())
    }

    /// Generates a random account, and a signing key of any scheme.
    pub fn generate(env: &Env, scheme: Scheme) -> Result<Self, Error> {
        let bls = SecretKey::generate(scheme, |bytes| env.random.fill(bytes));
        Ok(Self { wallet: Wallet::random(env)?, bls: Arc::new(bls) })
    }
}

/// Returns a [`Setup`] that sends its transactions from `wallet`.
#[must_use]
pub fn setup<'a>(chain: &'a dyn Chain, env: &'a Env, wallet: &'a dyn Signer) -> Setup<'a> {
    Setup { chain, env, wallet, timeout: SETUP_TIMEOUT }
}

/// Deploys an operator registry for BLS keys on `curve`. `owner` administers it.
pub async fn deploy_registry(owner: &Setup<'_>, curve: Curve) -> Result<Address, Error> {
    let artifact = match curve {
        Curve::Bn254 => REGISTRY,
        Curve::Bls12381 => REGISTRY_12381,
    };
    owner.deploy(artifact, &[]).await
}

/// Registers the operators with their keys, and gives each a stake of 100 in quorum 0.
pub async fn register_operators(owner: &Setup<'_>, registry: Address, operators: &[OperatorKeys]) -> Result<(), Error> {
    let accounts: Vec<Address> = operators.iter().map(|operator| operator.wallet.address()).collect();
    owner.send(registry, registry::allow_calldata(&accounts)).await?;
    for operator in operators {
        let head = owner.chain.head().await?.block;
        let account = operator.wallet.address();
        let digest = registry::pubkey_registration_digest(owner.chain, registry, account, head.hash).await?;
        let proof = operator.bls.sign(digest);
        let bls = &operator.bls;
        let data = registry::register_calldata(&proof, &bls.contract_key(), &bls.public_key())?;
        setup(owner.chain, owner.env, &operator.wallet).send(registry, data).await?;
    }
    let stake = Stake::from(100);
    for account in accounts {
        let request = TransactionRequest::call(registry, registry::set_stakes_calldata(account, &[(0, stake)]));
        owner.run(&TransactionRequest { gas: Some(STAKE_GAS), ..request }).await?;
    }
    Ok(())
}

/// Options for a node on loopback, with free ports and short timeouts: a failed leader is replaced within two seconds.
/// The node compiles plugins in its own process.
#[must_use]
pub fn loopback(data_dir: &Path) -> NodeOptions {
    let any = || std::net::SocketAddr::from(([127, 0, 0, 1], 0));
    NodeOptions {
        data_dir: data_dir.to_owned(),
        raft: any(),
        http: any(),
        admin: None,
        raft_url: None,
        http_url: None,
        insecure_dev: false,
        #[cfg(feature = "wasm")]
        plugins: crate::PluginHost::Own(eigenshift_plugin::Compiler::InThisProcess),
        snapshots: Snapshots::default(),
        timing: Timing {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(500),
            election_max: Duration::from_millis(1000),
        },
        timeouts: Timeouts {
            down_after: Duration::from_secs(2),
            resend: Duration::from_secs(1),
            stuck_after: Duration::from_secs(15),
            tick: Duration::from_millis(50),
            ..Timeouts::default()
        },
        logs: Logs::default(),
    }
}
