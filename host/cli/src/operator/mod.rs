//! `eigenshift operator`: register the configured operator with EigenLayer and with its AVS.
//!
//! `steps` finds the next transaction, `send` sends or prints it, `safe` writes it to a file for a Safe multisig, `status` shows the
//! completed steps. `readiness` finds what a registered operator still lacks. `stake_registry` has what is special to
//! an `ECDSAStakeRegistry`. `error` says why a step is not possible.

mod error;
mod readiness;
mod safe;
mod send;
mod stake_registry;
mod status;
mod steps;

use std::path::PathBuf;
use std::sync::Arc;

use clap::{Args, Subcommand};
use eigenshift_chain::{EthereumChain, Signer};
use eigenshift_config::parse_address;
use eigenshift_env::Env;
use eigenshift_types::{Address, AvsId, RegistryKind};

pub(crate) use self::error::{NotYet, OperatorError};
pub(crate) use self::readiness::Shortfall;
use self::steps::PUBLISH;
use crate::config::{self, AvsConfig, NodeConfig};
use crate::keys::SigningKey;
use crate::{CliError, authorize, keys, say};

#[derive(Subcommand, Debug)]
pub enum OperatorCommand {
    /// Show the operator's registration status and the next missing step.
    Status(OperatorArgs),
    /// Register with EigenLayer and with the AVS. Safe to repeat: it sends only the missing transactions. Without the operator's
    /// key, it prints each transaction and waits until you have sent it.
    Register {
        #[command(flatten)]
        operator: OperatorArgs,
        /// URL of a public description of the operator, for EigenLayer's list of operators.
        #[arg(long, value_name = "URL", default_value = "")]
        metadata_url: String,
        /// With an ECDSA stake registry: replace the registered signing key by the configured one. Open tasks still need the old key.
        #[arg(long)]
        replace_key: bool,
        #[command(flatten)]
        delivery: Delivery,
    },
    /// Write this node's join authorization for your wallet to sign, or add the signature to it.
    #[command(alias = "statement")]
    Authorize(authorize::AuthorizeArgs),
    /// Deregister from the AVS. With EigenLayer's middleware, --quorums deregisters from the given quorums only.
    Deregister(StepArgs),
    /// Publish the node's URL in the registry of EigenLayer's middleware, even if another program published the current socket (the
    /// operator's address string in that registry).
    UpdateSocket(StepArgs),
    /// Transport (copy) the newest operator table to the AVS's chain, if EigenLayer has not done so yet.
    UpdateTable {
        #[command(flatten)]
        step: StepArgs,
        /// Send the transaction from the account in `sender-key` or `sender`. Any account may transport a table.
        #[arg(long, conflicts_with = "safe")]
        from_sender: bool,
    },
    /// Authorize the account in `sender-key` or `sender` with a contract that accepts transactions from operators only.
    NameSender {
        #[command(flatten)]
        step: StepArgs,
        /// The contract that receives the transactions: a price oracle or a forwarder of this project, or another one with the
        /// function `nameSubmitter`. [default: the service manager]
        #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
        contract: Option<Address>,
    },
}

#[derive(Args, Debug)]
pub struct StepArgs {
    #[command(flatten)]
    operator: OperatorArgs,
    #[command(flatten)]
    delivery: Delivery,
}

#[derive(Args, Debug)]
pub struct Delivery {
    /// Print the transactions, and send nothing.
    #[arg(long)]
    dry_run: bool,
    /// Write the transaction into this file for Safe's Transaction Builder, and send nothing.
    #[arg(long, value_name = "FILE")]
    safe: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub struct OperatorArgs {
    /// The node's configuration file, which specifies the keys, the chain and the AVS's contracts.
    #[arg(long, value_name = "FILE", default_value = config::FILE)]
    config: PathBuf,
    /// Name of the AVS. Not needed if the configuration has only one.
    #[arg(long, value_name = "ID")]
    avs: Option<AvsId>,
    /// Numbers of the AVS's quorums, separated by commas. [default: 0; `deregister`: all]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', value_parser = quorum)]
    quorums: Vec<u8>,
}

#[derive(Debug, thiserror::Error)]
#[error("write numbers from 0 to 255 with commas between them, like 0,1")]
struct InvalidQuorum;

fn quorum(text: &str) -> Result<u8, InvalidQuorum> {
    text.trim().parse().map_err(|_| InvalidQuorum)
}

/// Sorts and deduplicates quorum numbers, as the contracts require.
pub(crate) fn sorted(mut quorums: Vec<u8>) -> Vec<u8> {
    quorums.sort_unstable();
    quorums.dedup();
    quorums
}

impl OperatorArgs {
    fn with_default_quorum(mut self) -> Self {
        if self.quorums.is_empty() {
            self.quorums.push(0);
        }
        self
    }
}

/// An operator and its AVS, as the configuration describes them.
pub(crate) struct Operator {
    pub env: Env,
    /// The AVS's chain.
    pub chain: EthereumChain,
    /// The chain on which the operator registers. Usually the same as `chain`.
    pub source: EthereumChain,
    pub avs: AvsConfig,
    pub wallet: Arc<dyn Signer>,
    pub key: SigningKey,
    /// Whether a registration may replace another key in a stake registry.
    pub replace_key: bool,
    /// URL that the operator publishes in the AVS's registry.
    pub url: String,
    pub quorums: Vec<u8>,
}

impl Operator {
    async fn open(args: OperatorArgs) -> Result<Self, CliError> {
        Self::open_for(args, false).await
    }

    /// If `is_leaving`, rejects `--quorums` for a registry that ignores that flag: otherwise the operator would leave the whole AVS
    /// unintentionally.
    async fn open_for(args: OperatorArgs, is_leaving: bool) -> Result<Self, CliError> {
        let config = config::read(&args.config)?;
        let names: Vec<String> = config.avss.iter().map(|avs| avs.id.to_string()).collect();
        let mut matching_avss = config.avss.into_iter().filter(|avs| args.avs.as_ref().is_none_or(|id| *id == avs.id));
        let (Some(avs), None) = (matching_avss.next(), matching_avss.next()) else {
            return Err(OperatorError::NoAvsChosen(names).into());
        };
        if avs.registry_kind != RegistryKind::Middleware && args.quorums.iter().any(|quorum| *quorum != 0) {
            if is_leaving {
                return Err(OperatorError::PartialLeave.into());
            }
            eprintln!("warning: --quorums has an effect only with EigenLayer's middleware");
        }
        let keys = tokio::task::block_in_place(|| keys::open_operator_keys(&avs))?;
        Self::connect(&Env::real(), avs, keys, &config.node, sorted(args.quorums)).await
    }

    /// Connects to the endpoints in an AVS's configuration.
    pub async fn connect(
        env: &Env,
        avs: AvsConfig,
        (wallet, key): (Arc<dyn Signer>, SigningKey),
        node: &NodeConfig,
        quorums: Vec<u8>,
    ) -> Result<Self, CliError> {
        let chain = avs.connect(&avs.rpc, Some(avs.chain_id), env).await?;
        let source = match &avs.source_rpc {
            Some(rpc) => avs.connect(rpc, None, env).await?,
            None => chain.clone(),
        };
        let url = node.http_url.clone().unwrap_or_else(|| format!("http://{}", node.http));
        Ok(Self { env: env.clone(), chain, source, avs, wallet, key, replace_key: false, url, quorums })
    }

    /// Returns the account that sends the AVS's transactions.
    pub fn sender(&self) -> Result<Arc<dyn Signer>, CliError> {
        let sender = tokio::task::block_in_place(|| keys::open_sender(&self.avs))?;
        Ok(sender.ok_or(OperatorError::NoSender)?)
    }

    /// Sends or prints the transaction that names the sender, if `contract` accepts only named senders and does not know this one.
    pub async fn name_sender_if_needed(&self, contract: Address) -> Result<(), CliError> {
        let step = match self.name_sender_request(contract).await {
            Ok(None) | Err(CliError::Operator(OperatorError::NoOperatorOf(_))) => return Ok(()),
            step => step?,
        };
        self.send_or_print(("name the sender", ""), &self.chain, step, &Delivery { dry_run: false, safe: None }).await
    }
}

pub async fn run(command: OperatorCommand) -> Result<(), CliError> {
    match command {
        OperatorCommand::Status(args) => status::run(&Operator::open(args.with_default_quorum()).await?).await,
        OperatorCommand::Register { operator, metadata_url, replace_key, delivery } => {
            let operator = Operator { replace_key, ..Operator::open(operator.with_default_quorum()).await? };
            if delivery.dry_run {
                let Some((what, request)) = operator.next_step(&metadata_url).await? else {
                    say("nothing is missing");
                    return Ok(());
                };
                operator.send_or_print((what, ""), &operator.source, Some(request), &delivery).await?;
                say("Later steps depend on this one.");
                return Ok(());
            }
            operator.register_with(&metadata_url, delivery.safe.as_deref()).await?;
            say("The operator is registered.");
            Ok(())
        }
        OperatorCommand::Authorize(args) => authorize::run(args).await,
        OperatorCommand::Deregister(args) => {
            let operator = Operator::open_for(args.operator, true).await?;
            let step = operator.deregister_request().await?;
            let nothing_to_do = "The operator is in none of these quorums.";
            operator.send_or_print(("leave the AVS", nothing_to_do), &operator.source, step, &args.delivery).await
        }
        OperatorCommand::UpdateSocket(args) => {
            let operator = Operator::open(args.operator).await?;
            let step = operator.publish_request().await?;
            operator.send_or_print((PUBLISH, "The URL is published."), &operator.source, step, &args.delivery).await
        }
        OperatorCommand::UpdateTable { step: args, from_sender } => {
            let mut operator = Operator::open(args.operator).await?;
            if from_sender {
                operator.wallet = operator.sender()?;
            }
            let step = operator.table_update_request().await?;
            let nothing_to_do = "The AVS's chain has the newest operator table.";
            operator
                .send_or_print(("transport the operator table", nothing_to_do), &operator.chain, step, &args.delivery)
                .await
        }
        OperatorCommand::NameSender { step: args, contract } => {
            let operator = Operator::open(args.operator).await?;
            let step = operator.name_sender_request(contract.unwrap_or(operator.avs.service_manager)).await?;
            let nothing_to_do = "The contract knows the account.";
            let what = if operator.avs.sender.is_some() { "name the sender" } else { "name the account in sender-key" };
            operator.send_or_print((what, nothing_to_do), &operator.chain, step, &args.delivery).await
        }
    }
}
