//! `eigenshift team allow` and `eigenshift team eject`.

use clap::Args;
use eigenshift_config::{FromText, number_parser};
use eigenshift_team::operators::{self, Admission, Ejection};
use eigenshift_types::Address;

use super::args::{DeliveryArgs, TeamArgs, TeamWithMirrorsArgs};
use crate::CliError;

#[derive(Args, Debug)]
pub(crate) struct AllowArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// The operators' accounts.
    #[arg(value_name = "OPERATOR", required = true, value_parser = Address::from_text)]
    operators: Vec<Address>,
    /// The account that pays for the operator's transactions. A contract with fees refunds it. [default: as in the launch file or its lock]
    #[arg(long, value_name = "ADDRESS", value_parser = Address::from_text)]
    sender: Option<Address>,
    /// Each operator's stake. Only for `operator-registry`. [default: unchanged, or else as in the launch file]
    #[arg(long, value_name = "N", value_parser = number_parser::<u64>(1, None))]
    stake: Option<u64>,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

#[derive(Args, Debug)]
pub(crate) struct EjectArgs {
    #[command(flatten)]
    team: TeamWithMirrorsArgs,
    /// The operators' accounts.
    #[arg(value_name = "OPERATOR", required = true, value_parser = Address::from_text)]
    operators: Vec<Address>,
    /// Stop refunding this account too, besides the operators' senders in the launch file and its lock. May be repeated.
    #[arg(long = "sender", value_name = "ADDRESS", value_parser = Address::from_text)]
    senders: Vec<Address>,
    /// Wait for a bridge and for finality, which take minutes, or for the next operator table, which can take days.
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

pub(super) async fn allow(args: &AllowArgs) -> Result<(), CliError> {
    let team = args.team.connect().await?;
    let admission =
        Admission { operators: args.operators.iter().copied().collect(), sender: args.sender, stake: args.stake };
    operators::allow(&team, &admission, &args.delivery.open()?).await?;
    Ok(())
}

pub(super) async fn eject(args: &EjectArgs) -> Result<(), CliError> {
    let team = args.team.connect().await?;
    let ejection = Ejection {
        operators: args.operators.iter().copied().collect(),
        senders: args.senders.iter().copied().collect(),
        wait: args.wait,
    };
    let phase = operators::eject(&team, &ejection, &args.delivery.open()?).await?;
    println!("{}", phase.describe());
    Ok(())
}
