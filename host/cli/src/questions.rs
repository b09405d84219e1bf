//! `eigenshift task questions`, `retry` and `abandon`: manage open questions. A *question* is a contract event that the plugin turns
//! into a task. The cluster retries a question until the question is closed.

use clap::{Args, Subcommand};
use eigenshift_api::admin::{Abandoned, Retried};
use eigenshift_engine::avs::questions::QuestionName;
use eigenshift_engine::status::{QuestionStatus, Questions, QuestionsStatus, archive_advice};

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
    #[arg(value_parser = name)]
    question: QuestionName,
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
            let Questions { open, closed } = node.get(&format!("/v1/avs/{avs}/questions")).await?;
            println!("{} open; `eigenshift status` also counts those that are on chain only", open.len());
            open.iter().for_each(print_question);
            if !closed.is_empty() {
                println!("\nclosed without a result");
            }
            closed
                .iter()
                .for_each(|closed| println!("  question {:<14} {}; transaction {}", closed.id, closed.why, closed.tx));
        }
        QuestionCommand::Retry(args) => {
            let (node, avs) = args.avs.connect()?;
            let Retried { questions } =
                node.admin()?.post(&format!("/v1/avs/{avs}/questions/retry"), &args.question).await?;
            println!("questions whose next attempt is due now: {questions}");
        }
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

fn print_question(QuestionStatus { id, task, age_seconds, attempts, reason, .. }: &QuestionStatus) {
    let task = task.map_or("no task".to_owned(), |index| format!("task {index}"));
    println!("  question {id:<14} {task}, {age_seconds} s old, failed attempts: {attempts}; {reason}");
}

/// Prints the part of `eigenshift status` about questions.
pub fn print(status: &QuestionsStatus) {
    let QuestionsStatus { open, waiting, backlog, .. } = status;
    if let Some((age, reason)) = status.oldest_age_seconds.zip(status.reason.as_ref()) {
        println!(
            "\nquestions: {open} open, of which {waiting} wait after a failed attempt, and about {backlog} are on chain only"
        );
        println!("  the oldest is {age} s old: {reason}");
    }
    status.oldest.iter().filter(|question| question.attempts > 0).for_each(print_question);
    if let Some(block) = status.unreadable_block {
        println!("NO ARCHIVE: {}", archive_advice(block));
    }
}
