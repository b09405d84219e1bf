//! `eigenshift team mirror`.

use std::path::PathBuf;

use clap::Args;
use eigenshift_artifact::Artifact;
use eigenshift_config::{FromText, number_parser};
use eigenshift_team::mirror::{self, Request};
use eigenshift_team::{Delivered, Delivery, TeamError};
use eigenshift_types::Address;
use tokio::task::block_in_place;

use super::args::{DeliveryArgs, TeamArgs};
use crate::{CliError, confirm, say};

#[derive(Args, Debug)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// JSON-RPC endpoint of the chain that gets the mirror.
    #[arg(long, value_name = "URL")]
    to: String,
    /// The compiler's JSON of your contract that inherits `AvsMirror`.
    #[arg(long, value_name = "FILE")]
    artifact: PathBuf,
    /// EigenLayer's certificate verifier on that chain. Only for operator sets. [default: known on Ethereum, Base and their Sepolia networks]
    #[arg(long, value_name = "ADDRESS", value_parser = Address::from_text)]
    verifier: Option<Address>,
    /// For how many blocks of that chain superseded operators still count. [default: a day on Ethereum and Base, and otherwise 7200]
    #[arg(long, value_name = "N", value_parser = number_parser::<u32>(1, None))]
    grace_blocks: Option<u32>,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Do not ask for confirmation. Only --key asks.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(args: &MirrorArgs) -> Result<(), CliError> {
    let artifact = block_in_place(|| Artifact::read(&args.artifact)).map_err(TeamError::from)?;
    // Parsed here, because clap would repeat an invalid URL, which may hold an access key.
    let request = Request { to: args.to.parse()?, artifact, verifier: args.verifier, grace_blocks: args.grace_blocks };
    let team = args.team.connect().await?;
    let delivery = args.delivery.open()?;
    let plan = mirror::plan(&team, &request, &delivery).await?;
    if matches!(delivery, Delivery::Key(_)) && !plan.steps.is_empty() {
        for step in &plan.steps {
            say(&format!("# will {}", step.what));
        }
        confirm::ask(&format!("Send these transactions on chain {}?", plan.chain_id), args.yes)?;
    }
    if plan.deliver(&delivery).await? == Delivered::HandedOver {
        if !matches!(delivery, Delivery::DryRun) {
            say(&format!("# When the transactions are mined on chain {}, run this command again.", plan.chain_id));
        }
        return Ok(());
    }
    say(&format!("mirror  {}\nchecker {}\ngrace   {} blocks", plan.mirror, plan.checker, plan.grace_blocks));
    say(&format!(
        "\n# Add this to relay.toml, with an endpoint of that chain, and the key of an account that has ether there.\n\
         [[mirror]]\nname = \"chain-{}\"\nrpc = [\"URL\"]\naddress = \"{}\"\nkey = \"relay.key\"",
        plan.chain_id, plan.mirror
    ));
    Ok(())
}
