//! `eigenshift team sync`.

use std::path::PathBuf;

use clap::Args;
use eigenshift_config::{FromText, ValueError, listener_url};
use eigenshift_team::launch::descriptor_path;
use eigenshift_team::sync::{self, SyncOptions};
use eigenshift_team::{Delivered, Delivery};
use eigenshift_types::ClusterId;

use super::args::{DeliveryArgs, TeamArgs};
use crate::{CliError, confirm};

#[derive(Args, Debug)]
pub(crate) struct SyncArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// Public URL of a member, which names the others. May be repeated. [default: the members in the descriptor]
    #[arg(long = "member", value_name = "URL", value_parser = member_url)]
    members: Vec<String>,
    /// Accept this cluster in place of the one in the descriptor.
    #[arg(long, value_name = "ID", value_parser = ClusterId::from_text)]
    cluster_id: Option<ClusterId>,
    /// File with the OCI registry's credentials, in the format of Docker's config.json. [default: Docker's own file]
    #[arg(long, value_name = "FILE")]
    credentials: Option<PathBuf>,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

fn member_url(text: &str) -> Result<String, ValueError> {
    listener_url(text, &["http"])
}

pub(super) async fn run(args: &SyncArgs) -> Result<(), CliError> {
    let team = args.team.connect().await?;
    let delivery = args.delivery.open()?;
    let is_dry_run = matches!(delivery, Delivery::DryRun);
    let options = SyncOptions {
        members: args.members.clone(),
        cluster_id: args.cluster_id,
        credentials: args.credentials.clone(),
    };
    let plan = sync::plan(&team, &options, &delivery).await?;
    println!("{}", plan.review.join("\n"));
    if !plan.has_changes() {
        println!("There is nothing to send or publish.");
    } else if !is_dry_run {
        confirm::ask("Make these changes?", args.yes)?;
    }
    let synced = sync::apply(&team, plan, &delivery).await?;
    if is_dry_run {
        return Ok(());
    }
    if synced.delivered == Delivered::HandedOver {
        println!("The refunds begin when the transactions are mined. Then `eigenshift team sync` confirms them.");
    }
    let descriptor = match synced.published {
        Some(pinned) => {
            println!("Operators join with:");
            pinned.to_string()
        }
        None => {
            println!("The channel is not in an OCI registry, so send the descriptor to the operators. They join with:");
            descriptor_path(&team).display().to_string()
        }
    };
    let source_rpc = if team.file.source_chain_id() == team.file.chain_id { "" } else { " --source-rpc URL" };
    let allocate = if team.file.eigenlayer.is_some() { " --allocate PERCENT" } else { "" };
    println!("  eigenshift avs join {descriptor} --rpc URL{source_rpc} --operator ADDRESS{allocate} --host HOST");
    Ok(())
}
