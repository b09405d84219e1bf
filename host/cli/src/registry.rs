//! `eigenshift registry refresh`: does once, for anybody, what the nodes' upkeep does.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::files::{file_error, read_bounded};
use eigenshift_release::Descriptor;
use eigenshift_release::descriptor::MAX_DESCRIPTOR_BYTES;
use eigenshift_service::upkeep::UpkeepError;
use eigenshift_service::{ServiceError, keys, transactions};
use eigenshift_types::{Amount, RegistryKind};
use tokio::task::block_in_place;

use crate::keys::PasswordArgs;
use crate::{CliError, confirm, say};

/// Enough to enrol a full set and refresh it. A contract that asks for more is no `StakeRegistry`.
const MAX_TRANSACTIONS: usize = 32;

#[derive(Subcommand, Debug)]
pub(crate) enum RegistryCommand {
    /// Enrol new members and refresh the stakes, if the registry needs that. It refunds the gas.
    Refresh(RefreshArgs),
}

#[derive(Args, Debug)]
pub(crate) struct RefreshArgs {
    /// The AVS's descriptor.
    #[arg(long = "for", value_name = "FILE")]
    descriptor: PathBuf,
    /// JSON-RPC endpoint of the AVS's chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// The key of any account with a little ether: a key file, or 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    #[command(flatten)]
    password: PasswordArgs,
    /// Pay for what the registry does not refund, without asking.
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(RegistryCommand::Refresh(args): RegistryCommand) -> Result<(), CliError> {
    let bytes = block_in_place(|| read_bounded(&args.descriptor, MAX_DESCRIPTOR_BYTES as u64))?;
    let descriptor = Descriptor::parse(&bytes).map_err(|error| file_error(&args.descriptor, error))?;
    if descriptor.registry_kind != RegistryKind::StakeRegistry {
        return Err(ServiceError::from(UpkeepError::OtherRegistry).into());
    }
    // Parsed here, because clap would repeat an invalid URL, which may hold an access key.
    let rpc: RpcUrl = args.rpc.parse()?;
    let account = block_in_place(|| keys::account(&args.key, args.password.source()))?;
    let env = Env::real();
    let chain = eigenshift_team::connect(&env, "--rpc", &rpc, Some(descriptor.chain_id)).await?;
    transactions::wait_for_pending(&env, &chain, account.address(), say).await.map_err(ServiceError::from)?;
    let mut state = State::read(&chain, descriptor.registry).await?;
    for _ in 0..MAX_TRANSACTIONS {
        let Some(job) = state.job(&chain, &state.roster(&chain).await?.unenrolled).await? else { break };
        let loss = chain.gas_price().await?.map(|price| job.loss(price)).unwrap_or_default();
        if !loss.is_zero() {
            say(&format!("It costs about {} beyond the refund to {}.", Amount(loss), job.what));
            confirm::ask("Pay that?", args.yes)?;
        }
        transactions::send(&env, &chain, &account, job.what, &job.request, say).await.map_err(ServiceError::from)?;
        state = State::read(&chain, descriptor.registry).await?;
    }
    say(&format!(
        "{} shares count, and the next refresh must come within {} hours",
        state.total,
        state.seconds_left() / 3600
    ));
    for problem in state.problems() {
        eprintln!("warning: {problem}");
    }
    Ok(())
}
