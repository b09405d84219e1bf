//! Registers an operator with EigenLayer and with its AVS.
//!
//! `register` runs the registration, for which `steps` finds the next transactions. `send` sends them, or describes them
//! for the operator's wallet, and [`safe`] writes them to a file for a Safe multisig. `delegate` has what is special to
//! an operator whose joins another account signs.
//! `key` proves possession of the signing key. `readiness` finds what a registered operator still lacks. `stake_registry` has what
//! is special to an `ECDSAStakeRegistry`. `error` says why a step is not possible.

mod delegate;
mod error;
mod key;
mod readiness;
mod register;
mod risks;
pub mod safe;
mod send;
mod stake_registry;
mod steps;

use std::path::PathBuf;
use std::sync::Arc;

use eigenshift_chain::{EthereumChain, Signer};
use eigenshift_env::Env;
use eigenshift_plugin::manifest::Receiver;
use eigenshift_types::Address;

pub use self::error::{NotYet, OperatorError};
pub use self::key::OperatorKey;
pub use self::readiness::Shortfall;
pub use self::register::Registration;
pub(crate) use self::register::TakenSteps;
pub(crate) use self::risks::forecast;
pub use self::risks::{Risks, risks};
use self::steps::Step;
pub(crate) use self::steps::{ALLOCATE, NAME_SENDER, REGISTER};
pub use self::steps::{PUBLISH, is_foreign_socket};
use crate::config::{AvsConfig, NodeConfig};
use crate::keys::{self, SigningKey};
use crate::{Progress, ServiceError};

/// What to do with a transaction. By default it is sent, if this machine has the account's key.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Only describe the transaction.
    pub dry_run: bool,
    /// Write the transaction to this file for Safe's Transaction Builder.
    pub safe: Option<PathBuf>,
    /// The operator's admin, which sends what EigenLayer lets an admin send. By default, the operator sends everything.
    pub from: Option<Address>,
}

/// Connects to the chain on which the AVS's operators register.
pub(crate) async fn connect_source(env: &Env, avs: &AvsConfig) -> Result<EthereumChain, eigenshift_chain::Error> {
    match &avs.source_rpc {
        Some(rpc) => avs.connect(rpc, None, env).await,
        None => avs.connect(&avs.rpc, Some(avs.chain_id), env).await,
    }
}

pub(crate) fn log_progress(text: &str) {
    tracing::info!("{text}");
}

/// Sorts and deduplicates quorum numbers, as the contracts require.
pub fn sorted(mut quorums: Vec<u8>) -> Vec<u8> {
    quorums.sort_unstable();
    quorums.dedup();
    quorums
}

/// An operator and its AVS, as the configuration describes them.
pub struct Operator {
    pub env: Env,
    /// The AVS's chain.
    pub chain: EthereumChain,
    /// The chain on which the operator registers. Usually the same as `chain`.
    pub source: EthereumChain,
    pub avs: AvsConfig,
    pub wallet: Arc<dyn Signer>,
    pub key: OperatorKey,
    /// Whether a registration may replace another key in a stake registry.
    pub replace_key: bool,
    /// URL that the operator publishes in the AVS's registry.
    pub url: String,
    pub quorums: Vec<u8>,
    /// Receives each step, and the instructions for an external wallet. [`Operator::connect`] sends them to the log.
    pub progress: Progress,
}

impl Operator {
    /// Connects to the endpoints in an AVS's configuration.
    pub async fn connect(
        env: &Env,
        avs: AvsConfig,
        (wallet, key): (Arc<dyn Signer>, SigningKey),
        node: &NodeConfig,
        quorums: Vec<u8>,
    ) -> Result<Self, ServiceError> {
        let chain = avs.connect(&avs.rpc, Some(avs.chain_id), env).await?;
        let source = match &avs.source_rpc {
            Some(rpc) => avs.connect(rpc, None, env).await?,
            None => chain.clone(),
        };
        let url = node.urls().http;
        Ok(Self {
            env: env.clone(),
            chain,
            source,
            avs,
            wallet,
            key: OperatorKey::Held(key),
            replace_key: false,
            url,
            quorums,
            progress: log_progress,
        })
    }

    /// Returns the account that sends the AVS's transactions.
    pub fn sender(&self) -> Result<Arc<dyn Signer>, ServiceError> {
        let sender = tokio::task::block_in_place(|| keys::open_sender(&self.avs))?;
        Ok(sender.ok_or(OperatorError::NoSender)?)
    }

    /// Returns the service manager, and the other contracts that the configuration lets the sender call.
    pub fn contracts(&self) -> Vec<Address> {
        let mut contracts = vec![self.avs.service_manager];
        for rule in &self.avs.transactions {
            match rule.contract {
                Receiver::Contract(address) if !contracts.contains(&address) => contracts.push(address),
                _ => {}
            }
        }
        contracts
    }

    /// Delivers the transactions that name the sender, for those of `contracts` that accept only named senders and do
    /// not know this one. For a Safe, they are one batch; for another wallet, they get consecutive nonces.
    pub async fn name_sender_if_needed(&self, contracts: &[Address], delivery: &Delivery) -> Result<(), ServiceError> {
        let mut steps = Vec::new();
        for contract in contracts {
            match self.name_sender_request(*contract).await {
                Ok(None) | Err(ServiceError::Operator(OperatorError::NoOperatorOf(_))) => {}
                Ok(Some(request)) => {
                    // `deliver_steps` simulates only the first step, but these do not depend on each other.
                    if !delivery.dry_run && !steps.is_empty() {
                        self.simulate(&self.chain, self.wallet.address(), &request).await?;
                    }
                    steps.push(Step::new(NAME_SENDER, request));
                }
                Err(error) => return Err(error),
            }
        }
        self.deliver_steps(&self.chain, &steps, delivery).await
    }
}
