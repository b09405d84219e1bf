//! `eigenshift team mirror`.

use std::path::PathBuf;

use clap::Args;
use eigenshift_artifact::Artifact;
use eigenshift_config::{FromText, number_parser};
use eigenshift_team::mirror::{self, Request};
use eigenshift_team::operators::rough_duration;
use eigenshift_team::{Delivery, TeamError};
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
    /// The compiler's JSON of your contract that inherits `AvsMirror`. Omit it to only update the stakes of deployed mirrors.
    #[arg(long, value_name = "FILE")]
    artifact: Option<PathBuf>,
    /// EigenLayer's certificate verifier on that chain. Only for operator sets. [default: known on Ethereum, Base and their Sepolia networks]
    #[arg(long, value_name = "ADDRESS", value_parser = Address::from_text)]
    verifier: Option<Address>,
    /// For how many blocks of that chain a superseded operator table still counts. [default: a day on Ethereum and Base, and otherwise 7200]
    #[arg(long, value_name = "N", value_parser = number_parser::<u32>(1, None))]
    grace_blocks: Option<u32>,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Do not ask for confirmation. Only --key asks.
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(args: &MirrorArgs) -> Result<(), CliError> {
    let artifact =
        block_in_place(|| args.artifact.as_deref().map(Artifact::read).transpose()).map_err(TeamError::from)?;
    // Parsed here, because clap would repeat an invalid URL, which may hold an access key.
    let request = Request { to: args.to.parse()?, artifact, verifier: args.verifier, grace_blocks: args.grace_blocks };
    let team = args.team.connect().await?;
    let delivery = args.delivery.open()?;
    let plan = mirror::plan(&team, &request, &delivery).await?;
    if matches!(delivery, Delivery::Key(_)) && !plan.steps.is_empty() {
        for step in &plan.steps {
            say(&format!("# will {} (chain {})", step.what, step.chain_id));
        }
        confirm::ask("Send these transactions?", args.yes)?;
    }
    let Some(gap) = plan.deliver(&delivery).await? else {
        if !matches!(delivery, Delivery::DryRun) {
            say("# When the transactions are mined, run this command again.");
        }
        return Ok(());
    };
    if let Some((mirror, home)) = &plan.mirror {
        say(&format!("mirror  {mirror}\nfirst   question {}", home.firstIndex));
        if team.file.registry_kind.has_tables() {
            say(&format!("grace   {} blocks", home.graceBlocks));
        }
    }
    say(&format!("checker {}", plan.checker()));
    if gap.is_bridged {
        say("# The relay brings the stakes through the bridge. Its account also needs ether on the home chain.");
    } else if let Some(seconds) = gap.seconds_left {
        let left = rough_duration(seconds);
        say(&format!(
            "# This mirror trusts the owner's posts. Run this command after each change of stakes, and within {left}."
        ));
    }
    if let Some(lag) = gap.lag {
        say(&format!("# The mirror is unfinished: {lag}."));
    }
    if let Some((mirror, _)) = &plan.mirror {
        say(&format!(
            "\n# Add this to relay.toml, with an endpoint of that chain, and the key of an account that has ether there.\n\
             [[mirror]]\nname = \"chain-{}\"\nrpc = [\"URL\"]\naddress = \"{mirror}\"\nkey = \"relay.key\"",
            plan.chain_id
        ));
    }
    Ok(())
}
