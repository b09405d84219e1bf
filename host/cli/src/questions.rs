//! `eigenshift task questions`, `explain`, `retry`, `abandon` and `unlock`. A *question* is a contract event that the
//! plugin turns into a task. The cluster retries a question until the question is closed.
//!
//! - `list` and `explain` need no token. `source` asks the nodes, and `agreement` chooses among their replies.
//! - `summary`, `story` and `json` format the replies, and `replay` builds the command that reproduces a failure.
//! - `entry` is `eigenshift state`, and `map` downloads the shared map for it.

mod agreement;
pub mod entry;
mod error;
mod explain;
mod list;
mod map;
mod name;
mod replay;
mod source;
mod story;
mod summary;
#[cfg(test)]
mod tests;
mod unlock;

use clap::{Args, Subcommand};
use eigenshift_api::admin::{AbandonBefore, Abandoned, AbandonedBefore, Retried};
use eigenshift_config::number_parser;
use eigenshift_engine::avs::questions::QuestionName;

pub(crate) use self::error::LookupError;
pub(crate) use self::explain::row_of;
pub(crate) use self::map::StateError;
use self::name::parse_question;
pub(crate) use self::source::quoted;
pub(crate) use self::story::version;
pub(crate) use self::summary::{print, print_diagnoses};
use crate::CliError;
use crate::client::AvsArgs;

#[derive(Subcommand, Debug)]
pub enum QuestionCommand {
    /// Show whether questions (contract events that need an answer) are being answered, why some are stuck, and who must
    /// act. Also list the oldest open questions, and the newest that were closed without a result.
    Questions(list::QuestionsArgs),
    /// Tell the story of one question: its diagnosis, attempts, operators and answer, and the command that replays it.
    Explain(explain::ExplainArgs),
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
    #[arg(value_parser = parse_question)]
    question: Option<QuestionName>,
    #[command(flatten)]
    avs: AvsArgs,
}

#[derive(Args, Debug)]
pub struct AbandonArgs {
    /// The question: its task index, or BLOCK:LOG_INDEX of its event.
    #[arg(value_parser = parse_question, required_unless_present = "before", conflicts_with = "before")]
    question: Option<QuestionName>,
    /// Abandon all waiting questions that were asked before this block of the AVS's chain.
    #[arg(long, value_name = "BLOCK", value_parser = number_parser::<u64>(0, None))]
    before: Option<u64>,
    #[command(flatten)]
    avs: AvsArgs,
}

pub async fn run(command: QuestionCommand) -> Result<(), CliError> {
    match command {
        QuestionCommand::Questions(args) => list::run(&args).await?,
        QuestionCommand::Explain(args) => explain::run(&args).await?,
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
