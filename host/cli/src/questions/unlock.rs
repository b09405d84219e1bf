//! `eigenshift task unlock`: the only way to make an operator sign two answers to one question.

use clap::{ArgGroup, Args};
use eigenshift_config::{FromText, number_parser};
use eigenshift_engine::avs::unlock::{Unlock, UnlockAnswer, UnlockScope, Unlocked};
use eigenshift_service::join::one_line;
use eigenshift_types::B256;

use crate::CliError;
use crate::client::AvsArgs;

#[derive(Args, Debug)]
#[command(group(ArgGroup::new("scope").required(true)))]
pub struct UnlockArgs {
    /// Replace the answers that this plugin version gave. `eigenshift task questions` shows its digest. Name the active
    /// version, from `eigenshift plugin list`, to resolve a split.
    #[arg(long, value_name = "BUNDLE", group = "scope", value_parser = B256::from_text)]
    from: Option<B256>,
    /// Sign under the operator table with this reference timestamp, although the contract still accepts an older one.
    #[arg(long, value_name = "TIME", group = "scope", value_parser = number_parser::<u32>(0, None))]
    table: Option<u32>,
    /// Sign the questions that an earlier node of this operator may have signed.
    #[arg(long, group = "scope")]
    lost_guard: bool,
    /// Unlock the questions. Each may then have two valid certificates with different answers.
    #[arg(long)]
    accept_two_answers: bool,
    #[command(flatten)]
    avs: AvsArgs,
}

pub(super) async fn run(args: &UnlockArgs) -> Result<(), CliError> {
    // The parser demands exactly one of the three.
    let scope = match args.table {
        _ if args.lost_guard => UnlockScope::LostGuard,
        Some(time) => UnlockScope::Table(time),
        None => UnlockScope::From(args.from.unwrap_or_default()),
    };
    let (node, avs) = args.avs.connect()?;
    let request = Unlock { scope, accept_two_answers: args.accept_two_answers };
    let Unlocked { is_applied, bundle, total, questions } =
        node.admin()?.post(&format!("/v1/avs/{avs}/questions/unlock"), &request).await?;
    for question in &questions {
        let task = question.task.map_or("no task".to_owned(), |index| format!("task {index}"));
        println!("question {}, {task}", one_line(&question.id));
        print_answers("old", &question.old, "this node has no record of one");
        print_answers("new", &question.new, question.problem.as_deref().unwrap_or("none"));
    }
    if total > questions.len() {
        println!("and {} more", total - questions.len());
    }
    if is_applied {
        println!("unlocked {total} questions for plugin version {bundle}");
        println!("operators with enough stake to reach the threshold must run the same command");
    } else {
        println!("nothing has changed; --accept-two-answers unlocks {total} questions for plugin version {bundle}");
        println!(
            "Two valid certificates may then exist for each. Only a contract that refuses a second answer protects its \
             users; off-chain consumers have no such protection. Check that the AVS does not slash for signing twice."
        );
    }
    Ok(())
}

fn print_answers(label: &str, answers: &[UnlockAnswer], if_empty: &str) {
    if answers.is_empty() {
        println!("  {label} answer: {}", one_line(if_empty));
    }
    for UnlockAnswer { key, payload, message } in answers {
        println!("  {label} answer: key {}, digest {message}, payload {payload}", one_line(key));
    }
}
