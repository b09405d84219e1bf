//! `eigenshift plugin`: create, build, test, release and deploy plugins.
//!
//! - A publisher needs no node: `release` and `sign` sign, `transfer` pushes, pulls and inspects, and `rollout` watches. `members`
//!   reads the members' public listeners, and `verdict` decides from their replies whether a rollout has ended.
//! - `first` does the work of `release` and `sign` for `team launch`.
//! - An operator talks to its own node: `list`, and `deploy`, which also rolls back and approves.
//! - `preview` tells both what an activation does to questions and operators.
//! - `artifact` reads and writes the files, and `text` prints what others wrote.

mod artifact;
mod deploy;
mod error;
mod first;
mod list;
mod members;
mod preview;
mod release;
mod rollout;
mod schema;
mod sign;
mod text;
mod transfer;
mod verdict;

use clap::Subcommand;
use eigenshift_devkit::author::{self, AuthorCommand};

pub(crate) use self::error::PluginError;
pub(crate) use self::first::FirstRelease;
pub(crate) use self::members::{Members, Replies, View};
pub(crate) use self::sign::parse_signature;
use crate::client::AvsArgs;
use crate::{CliError, avs};

#[derive(Subcommand, Debug)]
pub enum PluginCommand {
    #[command(flatten)]
    Author(AuthorCommand),
    /// Show what a component imports and exports, which imports a node would grant, and what the plugin may send, read and
    /// use. For a release, also show its AVS, sequence and signers.
    Inspect(transfer::InspectArgs),
    /// Sign a plugin version for one activation in one AVS, and write it as one file. Needs no node. To roll back, release the old
    /// version again.
    Release(release::ReleaseArgs),
    /// Add publishers' signatures to a release from `plugin release --unsigned`. Without a signature or key, show what is to be signed,
    /// and write the typed data again.
    Sign(sign::SignArgs),
    /// Upload a release to an OCI registry, and print its pinned reference.
    Push(transfer::PushArgs),
    /// Download a release from an OCI registry or a web server.
    Pull(transfer::PullArgs),
    /// Show how far a version is from being active, through the members' public listeners. Needs no node.
    Rollout(rollout::RolloutArgs),
    /// Show the plugin versions of an AVS on a running node: active, proposed and previous ones.
    List(AvsArgs),
    /// Propose a new plugin version to the cluster. It becomes active when enough operators have loaded it.
    Deploy(deploy::DeployArgs),
    /// Roll back: propose a previous plugin version again.
    Rollback(deploy::RollbackArgs),
    /// Stop the AVS on this node. The same as `eigenshift avs pause`.
    Pause(AvsArgs),
    /// Approve a plugin version, so that this node may run it. First adds the given secrets, values and grants to the configuration.
    Approve(deploy::ApproveArgs),
}

pub async fn run(command: PluginCommand) -> Result<(), CliError> {
    match command {
        PluginCommand::Author(command) => Ok(author::run(command).await?),
        PluginCommand::Inspect(args) => transfer::inspect(&args).await,
        PluginCommand::Release(args) => release::release(&args).await,
        PluginCommand::Sign(args) => sign::sign(&args).await,
        PluginCommand::Push(args) => transfer::push(&args).await,
        PluginCommand::Pull(args) => transfer::pull(&args).await,
        PluginCommand::Rollout(args) => rollout::rollout(&args).await,
        PluginCommand::List(args) => list::list(&args).await,
        PluginCommand::Deploy(args) => deploy::deploy(&args).await,
        PluginCommand::Rollback(args) => deploy::rollback(&args).await,
        PluginCommand::Pause(args) => {
            let (_, id) = args.connect()?;
            avs::pause(&args.node, &id).await
        }
        PluginCommand::Approve(args) => deploy::approve(&args).await,
    }
}
