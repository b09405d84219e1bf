//! `eigenshift team`: what an AVS's team does on chain.

mod args;
mod init;
mod input;
mod launch;
mod mirror;
mod operators;
mod rewards;
mod status;
mod sync;

use clap::Subcommand;
use eigenshift_devkit::{localnet, rehearsal};
use eigenshift_team::launch::FACTORY;

use crate::CliError;

#[derive(Subcommand, Debug)]
pub(crate) enum TeamCommand {
    /// Write the launch file of the project in this folder. On a terminal, it asks for the values that no flag gives.
    Init(init::InitArgs),
    /// Register the AVS that a launch file describes, deploy its contracts, and write its descriptor. Run it again to resume.
    Launch(launch::LaunchArgs),
    /// Read the cluster's members and their senders, have the senders refunded, and publish the updated descriptor.
    Sync(sync::SyncArgs),
    /// Show the AVS's contracts and operators, and check the production checklist.
    Status(status::StatusArgs),
    /// Let operators register.
    Allow(operators::AllowArgs),
    /// Remove operators from the AVS. Run it again after the next operator table has arrived.
    Eject(operators::EjectArgs),
    /// Deploy a mirror of the AVS's answers on another chain. Run it again after the operators have changed.
    Mirror(mirror::MirrorArgs),
    /// Plan and submit the operators' rewards.
    Rewards {
        #[command(subcommand)]
        command: rewards::RewardsCommand,
    },
    /// Launch the AVS on a local chain, and run four operators' nodes. Needs no other server, and none of your keys.
    Localnet(localnet::LocalnetArgs),
    /// Run a local chain on which to rehearse a launch.
    Rehearse(rehearsal::RehearseArgs),
}

pub(crate) async fn run(command: TeamCommand) -> Result<(), CliError> {
    match command {
        TeamCommand::Init(args) => tokio::task::block_in_place(|| init::run(&args)),
        TeamCommand::Launch(args) => launch::run(&args).await,
        TeamCommand::Sync(args) => sync::run(&args).await,
        TeamCommand::Status(args) => status::run(&args).await,
        TeamCommand::Allow(args) => operators::allow(&args).await,
        TeamCommand::Eject(args) => operators::eject(&args).await,
        TeamCommand::Mirror(args) => mirror::run(&args).await,
        TeamCommand::Rewards { command } => rewards::run(command).await,
        TeamCommand::Localnet(args) => Ok(localnet::run(args, FACTORY).await?),
        TeamCommand::Rehearse(args) if args.serve => Ok(localnet::run_rehearsal(args, FACTORY).await?),
        TeamCommand::Rehearse(args) => Ok(rehearsal::run(args).await?),
    }
}
