//! `eigenshift task questions`, `retry`, `abandon` and `unlock`. A *question* is a contract event that the plugin turns
//! into a task. The cluster retries a question until the question is closed.

mod unlock;

use clap::{Args, Subcommand};
use eigenshift_api::admin::{AbandonBefore, Abandoned, AbandonedBefore, Retried};
use eigenshift_config::number_parser;
use eigenshift_engine::avs::questions::QuestionName;
use eigenshift_engine::status::{
    BlockedStatus, Cause, QuestionStatus, Questions, QuestionsStatus, SweepStatus, WaitingTrigger, archive_advice,
};
use eigenshift_service::join::one_line;

use crate::CliError;
use crate::client::AvsArgs;

#[derive(Subcommand, Debug)]
pub enum QuestionCommand {
    /// List the open questions (contract events that need an answer) that have a task or are waiting for one. Also list the most recent
    /// questions that were closed without a result.
    Questions(AvsArgs),
    /// Immediately retry a question that is waiting for its next attempt. The deadline and any delay that the plugin requested still apply.
    Retry(RetryArgs),
    /// Abandon a question that is waiting for its next attempt. This takes effect once a majority of the voters have run this command.
    Abandon(AbandonArgs),
    /// Let this operator sign a second answer to open questions, after a faulty plugin version or a lost disk. Without
    /// --accept-two-answers, only show the old and the new answers.
    Unlock(unlock::UnlockArgs),
}

#[derive(Args, Debug)]
pub struct RetryArgs {
    /// The question: its task index, or BLOCK:LOG_INDEX of its event [default: all waiting questions]
    #[arg(value_parser = name)]
    question: Option<QuestionName>,
    #[command(flatten)]
    avs: AvsArgs,
}

#[derive(Args, Debug)]
pub struct AbandonArgs {
    /// The question: its task index, or BLOCK:LOG_INDEX of its event.
    #[arg(value_parser = name, required_unless_present = "before", conflicts_with = "before")]
    question: Option<QuestionName>,
    /// Abandon all waiting questions that were asked before this block of the AVS's chain.
    #[arg(long, value_name = "BLOCK", value_parser = number_parser::<u64>(0, None))]
    before: Option<u64>,
    #[command(flatten)]
    avs: AvsArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("write a task's index like 7, or an event like 21000000:3, as `eigenshift task questions` lists them")]
struct InvalidName;

fn name(text: &str) -> Result<QuestionName, InvalidName> {
    let name = match text.split_once(':') {
        Some((block, index)) => block.parse().and_then(|block| Ok(QuestionName::Event(block, index.parse()?))),
        None => text.parse().map(QuestionName::Task),
    };
    name.map_err(|_| InvalidName)
}

pub async fn run(command: QuestionCommand) -> Result<(), CliError> {
    match command {
        QuestionCommand::Questions(args) => {
            let (node, avs) = args.connect()?;
            print_lists(&node.get::<Questions>(&format!("/v1/avs/{avs}/questions")).await?);
        }
        QuestionCommand::Unlock(args) => unlock::run(&args).await?,
        QuestionCommand::Retry(args) => {
            let (node, avs) = args.avs.connect()?;
            let Retried { questions } =
                node.admin()?.post(&format!("/v1/avs/{avs}/questions/retry"), &args.question).await?;
            println!("questions whose next attempt is due now: {questions}");
        }
        QuestionCommand::Abandon(AbandonArgs { before: Some(block), avs, .. }) => abandon_before(&avs, block).await?,
        QuestionCommand::Abandon(args) => {
            let (node, avs) = args.avs.connect()?;
            let Abandoned { voters_missing } =
                node.admin()?.post(&format!("/v1/avs/{avs}/questions/abandon"), &args.question).await?;
            match voters_missing {
                0 => println!("the question gets no further attempt"),
                more => println!("the operators of {more} more of the voters must run the same command"),
            }
        }
    }
    Ok(())
}

async fn abandon_before(args: &AvsArgs, block: u64) -> Result<(), CliError> {
    let (node, avs) = args.connect()?;
    let admin = node.admin()?;
    let path = format!("/v1/avs/{avs}/questions/abandon-before");
    let mut total = 0_usize;
    let mut missing = 0_usize;
    loop {
        let AbandonedBefore { questions, voters_missing } = admin.post(&path, &AbandonBefore { block }).await?;
        if questions == 0 {
            break;
        }
        total += questions;
        missing = missing.max(voters_missing);
        println!("voted to abandon {total} questions");
    }
    match (total, missing) {
        (0, _) => println!("no waiting question before block {block} lacks this node's vote"),
        (_, 0) => println!("they get no further attempt"),
        (_, more) => println!("the operators of {more} more of the voters must run the same command"),
    }
    Ok(())
}

fn print_lists(Questions { open, closed, unlisted, declined, triggers, closed_triggers, summary }: &Questions) {
    println!("{} open; `eigenshift status` also counts those that are on chain only", open.len() + unlisted);
    open.iter().for_each(print_question);
    if *unlisted > 0 {
        println!("  and {unlisted} newer ones");
    }
    if !triggers.is_empty() {
        println!("\nwaiting slots and requests");
    }
    for WaitingTrigger { name, task, attempts, reason, cause, remedy } in triggers {
        let task = task.unwrap_or_default();
        println!("  {}: task {task}, failed attempts: {attempts}; {}", one_line(name), one_line(reason));
        print_remedy(*cause, remedy.as_deref());
    }
    if !declined.is_empty() {
        println!("\ndeclined: the plugin rejects them");
    }
    for question in declined {
        println!("  question {:<14} transaction {}; {}", question.id, question.tx, one_line(&question.reason));
    }
    if !closed.is_empty() || !closed_triggers.is_empty() {
        println!("\nclosed without a result");
    }
    for closed in closed {
        println!("  question {:<14} {}; transaction {}", closed.id, closed.why, closed.tx);
    }
    for closed in closed_triggers {
        println!("  {}: task {}; {}", one_line(&closed.name), closed.task, closed.why.for_trigger());
    }
    print_notes(summary);
}

fn print_question(QuestionStatus { id, task, age_seconds, attempts, reason, cause, remedy, .. }: &QuestionStatus) {
    let task = task.map_or("no task".to_owned(), |index| format!("task {index}"));
    println!("  question {id:<14} {task}, {age_seconds} s old, failed attempts: {attempts}; {}", one_line(reason));
    print_remedy(*cause, remedy.as_deref());
}

fn print_remedy(cause: Option<Cause>, remedy: Option<&str>) {
    if let Some((cause, remedy)) = cause.zip(remedy) {
        println!("    {}: {}", cause.name(), one_line(remedy));
    }
}

/// Prints what concerns the queue as a whole.
fn print_notes(status: &QuestionsStatus) {
    match status.sweep {
        Some(SweepStatus { floor, next: Some(next), cursor }) => {
            println!("\nsweep: looking for unanswered events in blocks {floor} to {cursor}, now at block {next}");
        }
        Some(SweepStatus { floor, .. }) => println!("\nsweep: idle; the next one reaches back to block {floor}"),
        None => {}
    }
    if status.declined > 0 {
        let next = if status.sweep.is_some() { "; the next activation reopens them" } else { "" };
        println!("questions that the plugin has declined: {}{next}", status.declined);
    }
    if let Some(calls) = status.long_calls {
        println!("long calls on this node: {} running, {} queued", calls.running, calls.queued);
    }
    if status.ignored_events > 0 {
        println!("events that the plugin has ignored on this node: {}", status.ignored_events);
    }
    if status.waiting_triggers > 0 {
        println!("slots and requests that wait after a failed attempt: {}", status.waiting_triggers);
    }
    if status.is_intake_paused {
        println!("INTAKE PAUSED: too many questions wait, so new ones stay on chain");
        println!("  fix what makes them fail, or run `eigenshift task abandon --before BLOCK`");
    }
    if status.has_pruned_logs {
        println!("PRUNED LOGS: some blocks cannot be searched for questions; add an endpoint that serves old logs");
    }
    for BlockedStatus { cause, count, oldest, remedy } in &status.blocked {
        println!("BLOCKED by {}: {count}, beginning with {oldest}; {}", cause.name(), one_line(remedy));
    }
}

/// Prints the part of `eigenshift status` about questions.
pub fn print(status: &QuestionsStatus) {
    let QuestionsStatus { open, waiting, backlog, .. } = status;
    if let Some((age, reason)) = status.oldest_age_seconds.zip(status.reason.as_ref()) {
        println!(
            "\nquestions: {open} open, of which {waiting} wait after a failed attempt, and about {backlog} are on chain only"
        );
        println!("  the oldest is {age} s old: {}", one_line(reason));
    }
    status.oldest.iter().filter(|question| question.attempts > 0).for_each(print_question);
    if let Some(block) = status.unreadable_block {
        println!("NO ARCHIVE: {}", archive_advice(block));
    }
    print_notes(status);
}
