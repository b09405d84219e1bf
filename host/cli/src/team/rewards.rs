//! `eigenshift team rewards`: plan, verify and submit the operators' rewards.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use eigenshift_config::parse_address;
use eigenshift_team::Delivered;
use eigenshift_team::rewards::{self, Day, Participation, Plan, PlanFile, Request, Submitted, Weighting};
use eigenshift_types::Address;
use tokio::task::block_in_place;

use super::args::{DeliveryArgs, TeamArgs};
use crate::rpc::connect;
use crate::{CliError, say};

#[derive(Subcommand, Debug)]
pub(crate) enum RewardsCommand {
    /// Divide an amount among the operators by their days in the operator table, and write the plan. Needs archive endpoints.
    Plan(PlanArgs),
    /// Recompute a plan from the chains, and print its hash. Needs only the plan file and archive endpoints.
    Verify(VerifyArgs),
    /// Pay a plan through EigenLayer's RewardsCoordinator. Run it again to resume: a submitted plan sends nothing.
    Submit(SubmitArgs),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum By {
    /// A day counts in proportion to the operator's stake.
    Stake,
    /// A day counts the same for every operator.
    Equal,
}

#[derive(Args, Debug)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// The first day, in UTC, such as 2026-01-01.
    #[arg(long, value_name = "DATE")]
    from: Day,
    /// The last day, in UTC. It is included, and must be over.
    #[arg(long, value_name = "DATE")]
    to: Day,
    /// The ERC-20 token to pay, on the chain where operators register.
    #[arg(long, value_name = "ADDRESS", value_parser = parse_address)]
    token: Address,
    /// The total in whole tokens, such as 1500 or 0.25. Not in the token's smallest unit.
    #[arg(long, value_name = "TOKENS")]
    amount: String,
    /// How the operators' days are weighted.
    #[arg(long, value_enum, default_value = "stake")]
    by: By,
    /// Pay this operator nothing, and divide the total among the others. May be repeated.
    #[arg(long, value_name = "OPERATOR", value_parser = parse_address)]
    exclude: Vec<Address>,
    /// Where to write the plan.
    #[arg(long, value_name = "FILE", default_value = "plan.json")]
    out: PathBuf,
}

#[derive(Args, Debug)]
pub(crate) struct VerifyArgs {
    /// The plan that the AVS's team has published.
    #[arg(value_name = "PLAN_FILE")]
    plan: PathBuf,
    /// JSON-RPC endpoint of the AVS's chain.
    #[arg(long, value_name = "URL")]
    rpc: String,
    /// JSON-RPC endpoint of the chain where operators register with EigenLayer. [default: --rpc]
    #[arg(long, value_name = "URL")]
    source_rpc: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct SubmitArgs {
    #[command(flatten)]
    team: TeamArgs,
    /// The file that `team rewards plan` wrote.
    #[arg(value_name = "PLAN_FILE")]
    plan: PathBuf,
    #[command(flatten)]
    delivery: DeliveryArgs,
    /// Pay although another plan has paid the same token for some of these days.
    #[arg(long)]
    additional: bool,
}

pub(crate) async fn run(command: RewardsCommand) -> Result<(), CliError> {
    match command {
        RewardsCommand::Plan(args) => Box::pin(plan(&args)).await,
        RewardsCommand::Verify(args) => Box::pin(verify(&args)).await,
        RewardsCommand::Submit(args) => Box::pin(submit(&args)).await,
    }
}

async fn plan(args: &PlanArgs) -> Result<(), CliError> {
    let request = Request {
        from: args.from,
        to: args.to,
        token: args.token,
        amount: args.amount.clone(),
        by: match args.by {
            By::Stake => Weighting::Stake,
            By::Equal => Weighting::Equal,
        },
        exclude: args.exclude.iter().copied().collect(),
    };
    let team = args.team.connect().await?;
    let plan = rewards::plan(&team, &request).await?;
    block_in_place(|| plan.write(&args.out))?;
    print(&plan);
    let out = args.out.display();
    say(&format!(
        "wrote {out}: publish it for the operators, and pay it with `eigenshift team rewards submit {} {out}`",
        args.team.file.display()
    ));
    Ok(())
}

async fn verify(args: &VerifyArgs) -> Result<(), CliError> {
    let file = block_in_place(|| PlanFile::read(&args.plan))?;
    let chain = connect(&args.rpc).await?;
    let source = match &args.source_rpc {
        Some(url) => connect(url).await?,
        None => chain.clone(),
    };
    let plan = rewards::verify(&chain, &source, &file).await?;
    print(&plan);
    say(&format!("verified: the chains give the same bytes; on chain, its description is \"{}\"", plan.description()));
    Ok(())
}

async fn submit(args: &SubmitArgs) -> Result<(), CliError> {
    let file = block_in_place(|| PlanFile::read(&args.plan))?;
    let delivery = args.delivery.open()?;
    let team = args.team.connect().await?;
    match rewards::submit(&team, &file, &delivery, args.additional).await? {
        Submitted::Earlier { tx, is_final: true } => say(&format!("nothing to send: transaction {tx} paid this plan")),
        Submitted::Earlier { tx, is_final: false } => say(&format!(
            "nothing to send: transaction {tx} paid this plan; it is not finalized yet, so run this again later to confirm"
        )),
        Submitted::Now(Delivered::Mined) => {
            say("submitted: operators and stakers can claim once EigenLayer has posted a root with these rewards");
        }
        Submitted::Now(Delivered::HandedOver) => {}
    }
    Ok(())
}

fn print(plan: &Plan) {
    let terms = &plan.terms;
    let total = terms.base_units.in_tokens(plan.decimals);
    let weighting = match terms.by {
        Weighting::Stake => "stake and days",
        Weighting::Equal => "days",
    };
    say(&format!("AVS       {}, operator set {}", terms.operator_set.avs, terms.operator_set.id));
    say(&format!("contract  {} on chain {}", terms.service_manager, terms.chain_id));
    say(&format!("period    {} to {}, both included (UTC)", terms.from, terms.to));
    say(&format!("token     {} on chain {}, with {} decimals", terms.token, terms.source_chain_id, plan.decimals));
    say(&format!("amount    {total} tokens ({} base units), divided by {weighting}", terms.base_units.0));
    for operator in &terms.exclude {
        say(&format!("excluded  {operator}"));
    }
    say(&format!("hash      {}\n", plan.hash()));
    say(&format!("{:<42}  {:>4}  {:<26}  certificates signed", "operator", "days", "tokens"));
    for (operator, earner) in &plan.operators {
        let amount = earner.base_units.in_tokens(plan.decimals);
        let Participation { signed, certificates } = earner.participation;
        say(&format!("{operator}  {:>4}  {amount:<26}  {signed} of {certificates}", earner.days));
    }
    say("\nSignatures change no amount: a certificate closes at its threshold, and omits slower operators.");
}
