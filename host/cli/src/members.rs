//! `eigenshift cluster`: show, rotate and remove the members of an AVS's cluster.

use clap::{Args, Subcommand};
use eigenshift_api::admin::RemoveMemberRequest;
use eigenshift_config::number_parser;
use eigenshift_engine::status::AvsStatus;
use eigenshift_ledger::settings::Mode;
use eigenshift_types::NodeId;

use crate::client::AvsArgs;
use crate::recover::{self, RecoverArgs};
use crate::settings::{self, SettingsCommand};
use crate::status::{self, StatusArgs};
use crate::{CliError, leaving, say};

#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Show the leader, the members and their health issues. The same as `eigenshift status`.
    Status(StatusArgs),
    /// Transfer leadership to the next operator. If the aggregator role rotates (`rotation-mode = "assignment"`), assign the next task to
    /// the next aggregator instead.
    Rotate(AvsArgs),
    /// Remove a member whose operator has left the AVS, or has revoked the signer of its join. A majority of the voters must confirm that.
    Remove(RemoveArgs),
    /// Replace the cluster with a new one (its successor) after more than half of its voters have permanently lost their disks, or when its
    /// log is halted. One surviving member runs this with --bootstrap, then the others run it with --join. Operators that lost their data
    /// join last, as new members. With --captured, honest operators leave a cluster that a malicious member controls.
    Recover(RecoverArgs),
    #[command(flatten)]
    Settings(SettingsCommand),
}

#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// The member's node id, as `eigenshift cluster status` shows it.
    #[arg(value_parser = number_parser::<u64>(0, None))]
    node: u64,
    #[command(flatten)]
    avs: AvsArgs,
}

/// Whether a rotation would change anything. The leader itself need not be healthy.
pub(crate) fn can_rotate(healthy: &[NodeId], leader: Option<NodeId>, is_assignment: bool) -> bool {
    if is_assignment { healthy.len() > 1 } else { healthy.iter().any(|node| Some(*node) != leader) }
}

pub async fn run(command: ClusterCommand) -> Result<(), CliError> {
    match command {
        ClusterCommand::Status(args) => status::status(args).await,
        ClusterCommand::Settings(command) => settings::run(command).await,
        ClusterCommand::Recover(args) => recover::run(args).await,
        ClusterCommand::Rotate(args) => {
            let (node, avs) = args.connect()?;
            let status: AvsStatus = node.get(&format!("/v1/avs/{avs}/status")).await?;
            let is_assignment = status.settings.is_some_and(|settings| settings.rotation.mode == Mode::Assignment);
            let healthy: Vec<NodeId> =
                status.members.iter().filter(|member| member.fit).map(|member| member.node).collect();
            if !can_rotate(&healthy, status.leader, is_assignment) {
                return Err(CliError::NoHealthyMember);
            }
            let () = node.admin()?.post(&format!("/v1/avs/{avs}/rotate"), &()).await?;
            say(if is_assignment { "the next task goes to the next operator" } else { "the next operator takes over" });
            Ok(())
        }
        ClusterCommand::Remove(args) => {
            let (node, avs) = args.avs.connect()?;
            let request = RemoveMemberRequest { node: NodeId(args.node) };
            if let Ok(status) = node.get(&format!("/v1/avs/{avs}/status")).await {
                leaving::warn_of_few_copies(&status, request.node);
            }
            let () = node.admin()?.post(&format!("/v1/avs/{avs}/members/remove"), &request).await?;
            say(&format!("node {} is removed", args.node));
            Ok(())
        }
    }
}
