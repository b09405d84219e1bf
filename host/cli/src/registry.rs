//! `eigenshift registry refresh`: does once, for anybody, what the nodes' upkeep does.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, RpcUrl};
use eigenshift_env::Env;
use eigenshift_env::files::{file_error, read_bounded};
use eigenshift_release::Descriptor;
use eigenshift_release::descriptor::MAX_DESCRIPTOR_BYTES;
use eigenshift_service::transactions::SendingError;
use eigenshift_service::upkeep::UpkeepError;
use eigenshift_service::{ServiceError, keys, transactions};
use eigenshift_types::{Amount, Bytes, RegistryKind, StakeSet};
use tokio::task::block_in_place;

use crate::keys::PasswordArgs;
use crate::{CliError, confirm, say};

/// Enough to enrol a full set, refresh it, and bring it to a follower. A contract that asks for more is no `StakeRegistry`.
const MAX_TRANSACTIONS: usize = 64;
/// A deposit takes a few minutes, unless the sequencer has stopped.
const BRIDGE_TIMEOUT: Duration = Duration::from_secs(600);
const BRIDGE_POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Subcommand, Debug)]
pub(crate) enum RegistryCommand {
    /// Enrol new members and refresh the stakes, if the registry needs that, and bring them to the AVS's chain. It refunds the gas.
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
    /// JSON-RPC endpoint of the chain where operators register with EigenLayer. [default: --rpc]
    #[arg(long, value_name = "URL")]
    source_rpc: Option<String>,
    /// The key of any account with a little ether on each chain: a key file, or 64 hexadecimal digits.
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
    let source = match (descriptor.verifier, &args.source_rpc) {
        (None, _) => chain.clone(),
        (Some(_), Some(url)) => eigenshift_team::connect(&env, "--source-rpc", &url.parse()?, None).await?,
        (Some(_), None) => return Err(ServiceError::from(UpkeepError::NoSourceRpc).into()),
    };
    for chain in [&source, &chain] {
        transactions::wait_for_pending(&env, chain, account.address(), say).await.map_err(ServiceError::from)?;
    }
    let set = StakeSet { registry: descriptor.registry, follower: descriptor.verifier, avs: Default::default(), id: 0 };
    let mut sent = 0;
    let mut failed: Option<(Bytes, SendingError)> = None;
    let mut waited = Duration::ZERO;
    let state = loop {
        let state = State::of(&source, &chain, set).await?;
        let job = match (state.job(&source, &state.roster(&source).await?.unenrolled).await?, &state.follower) {
            (None, Some(follower)) => follower.job(&source, &chain).await?,
            (job, _) => job,
        };
        // A failure only counts if no node has taken that step meanwhile.
        if let Some((_, error)) =
            failed.take().filter(|(data, _)| job.as_ref().is_some_and(|job| job.request.data == *data))
        {
            return Err(ServiceError::from(error).into());
        }
        let is_bridging = state.follower.as_ref().is_some_and(|follower| !follower.is_current());
        match job {
            Some(job) if sent < MAX_TRANSACTIONS => {
                let chain = if job.chain_id == chain.chain_id() { &chain } else { &source };
                let loss = chain.gas_price().await?.map(|price| job.loss(price)).unwrap_or_default();
                if !loss.is_zero() {
                    say(&format!("It costs about {} beyond the refund to {}.", Amount(loss), job.what));
                    confirm::ask("Pay that?", args.yes)?;
                }
                let outcome = transactions::send(&env, chain, &account, job.what, &job.request, say).await;
                failed = outcome.err().map(|error| (job.request.data, error));
                sent += 1;
            }
            None if is_bridging && waited >= BRIDGE_TIMEOUT => {
                return Err(ServiceError::from(UpkeepError::Bridge).into());
            }
            None if is_bridging => {
                if waited.is_zero() {
                    say("waiting for the bridge, which takes a few minutes; it is safe to interrupt this command");
                }
                env.clock.sleep(BRIDGE_POLL_INTERVAL).await;
                waited += BRIDGE_POLL_INTERVAL;
            }
            _ => break state,
        }
    };
    let hours = state.seconds_left() / 3600;
    say(&format!("{} shares count, and the next refresh must come within {hours} hours", state.avs_total()));
    for problem in state.problems() {
        eprintln!("warning: {problem}");
    }
    Ok(())
}
