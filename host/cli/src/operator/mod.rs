//! `eigenshift operator`: register the configured operator with EigenLayer and with its AVS.

mod sign;
mod status;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use eigenshift_config::parse_address;
use eigenshift_env::Env;
use eigenshift_service::operator::{Delivery, Operator, OperatorError, PUBLISH, Registration, sorted};
use eigenshift_service::{config, keys};
use eigenshift_types::{Address, AvsId, RegistryKind};

use crate::leaving::{self, Step};
use crate::{CliError, authorize, say};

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
        /// With an ECDSA stake registry: replace the registered signing key by the configured one. Open questions
        /// still need the old key: keep it in `retired-signing-keys`.
        #[arg(long)]
        replace_key: bool,
        #[command(flatten)]
        delegates: DelegateArgs,
        #[command(flatten)]
        delivery: DeliveryArgs,
    },
    /// On your wallet's machine: register the operator, fund its sender and authorize its node, as the wallet file of `avs join` asks.
    /// Shows everything first. Safe to repeat: it does only what is missing.
    Sign(sign::SignArgs),
    /// Write this node's join authorization for your wallet to sign, or add the signature to it.
    Authorize(authorize::AuthorizeArgs),
    /// Deregister from the AVS. With EigenLayer's middleware, --quorums deregisters from the given quorums only.
    Deregister {
        #[command(flatten)]
        step: StepArgs,
        /// The operator's admin in EigenLayer's PermissionController, which sends the transaction. [default: the operator]
        #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
        from: Option<Address>,
        /// Deregister even if the other members have too little stake to answer the open questions, for example after a
        /// key has leaked.
        #[arg(long)]
        force: bool,
    },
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
    delivery: DeliveryArgs,
}

#[derive(Args, Debug)]
pub struct DeliveryArgs {
    /// Print the transactions, and send nothing.
    #[arg(long)]
    dry_run: bool,
    /// Write the transactions into this file for Safe's Transaction Builder, and send nothing.
    #[arg(long, value_name = "FILE")]
    safe: Option<PathBuf>,
}

impl From<DeliveryArgs> for Delivery {
    fn from(DeliveryArgs { dry_run, safe }: DeliveryArgs) -> Self {
        Self { dry_run, safe, from: None }
    }
}

/// The accounts that act for an operator.
#[derive(Args, Debug)]
pub struct DelegateArgs {
    /// The operator's admin in EigenLayer's PermissionController, which sends the transactions. [default: the operator]
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub from: Option<Address>,
    /// Appoint this ordinary account to sign the operator's join authorizations for this AVS. An operator that is a Safe needs one.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    pub join_signer: Option<Address>,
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

impl OperatorArgs {
    fn with_default_quorum(mut self) -> Self {
        if self.quorums.is_empty() {
            self.quorums.push(0);
        }
        self
    }
}

async fn open(args: OperatorArgs) -> Result<Operator, CliError> {
    open_for(args, false).await
}

/// If `is_leaving`, rejects `--quorums` for a registry that ignores that flag: otherwise the operator would leave the whole AVS
/// unintentionally.
async fn open_for(args: OperatorArgs, is_leaving: bool) -> Result<Operator, CliError> {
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
    let operator = Operator::connect(&Env::real(), avs, keys, &config.node, sorted(args.quorums)).await?;
    Ok(Operator { progress: say, ..operator })
}

pub async fn run(command: OperatorCommand) -> Result<(), CliError> {
    match command {
        OperatorCommand::Status(args) => status::run(&open(args.with_default_quorum()).await?).await,
        OperatorCommand::Register { operator, metadata_url, replace_key, delegates, delivery } => {
            let config = operator.config.clone();
            let operator = Operator { replace_key, ..open(operator.with_default_quorum()).await? };
            if replace_key {
                leaving::warn(&config, &operator.avs.id, Some(operator.wallet.address()), Step::ReplaceKey).await;
            }
            let DelegateArgs { from, join_signer } = delegates;
            let delivery = Delivery { from, ..Delivery::from(delivery) };
            let registration = Registration { metadata_url, join_signer, delivery };
            operator.register_with(&registration).await?;
            if !registration.delivery.dry_run {
                say("The operator is registered.");
            }
            Ok(())
        }
        OperatorCommand::Sign(args) => sign::run(args).await,
        OperatorCommand::Authorize(args) => authorize::run(args).await,
        OperatorCommand::Deregister { step: args, from, force } => {
            let config = args.operator.config.clone();
            let operator = open_for(args.operator, true).await?;
            let step = operator.deregister_request().await?;
            if step.is_some() {
                let account = Some(operator.wallet.address());
                leaving::check(&config, &operator.avs.id, account, Step::Deregister, force || args.delivery.dry_run)
                    .await?;
            }
            let nothing_to_do = "The operator is in none of these quorums.";
            let delivery = Delivery { from, ..Delivery::from(args.delivery) };
            Ok(operator.deliver(("leave the AVS", nothing_to_do), &operator.source, step, &delivery).await?)
        }
        OperatorCommand::UpdateSocket(args) => {
            let operator = open(args.operator).await?;
            let step = operator.publish_request().await?;
            Ok(operator
                .deliver((PUBLISH, "The URL is published."), &operator.source, step, &args.delivery.into())
                .await?)
        }
        OperatorCommand::UpdateTable { step: args, from_sender } => {
            let mut operator = open(args.operator).await?;
            if from_sender {
                operator.wallet = operator.sender()?;
            }
            let step = operator.table_update_request().await?;
            let nothing_to_do = "The AVS's chain has the newest operator table.";
            Ok(operator
                .deliver(("transport the operator table", nothing_to_do), &operator.chain, step, &args.delivery.into())
                .await?)
        }
        OperatorCommand::NameSender { step: args, contract } => {
            let operator = open(args.operator).await?;
            let step = operator.name_sender_request(contract.unwrap_or(operator.avs.service_manager)).await?;
            let nothing_to_do = "The contract knows the account.";
            let what = if operator.avs.sender.is_some() { "name the sender" } else { "name the account in sender-key" };
            Ok(operator.deliver((what, nothing_to_do), &operator.chain, step, &args.delivery.into()).await?)
        }
    }
}
