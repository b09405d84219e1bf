//! `eigenshift task explain`: tell the story of one question.

use clap::Args;
use eigenshift_engine::avs::questions::Lookup;
use eigenshift_engine::status::{Explanation, QuestionRow};
use eigenshift_release::Descriptor;
use eigenshift_types::B256;
use serde_json::json;

use super::agreement::Agreement;
use super::error::LookupError;
use super::name::parse_lookup;
use super::replay::Replay;
use super::source::{QuestionSourceArgs, Source};
use super::story;
use crate::{CliError, json};

#[derive(Args, Debug)]
pub struct ExplainArgs {
    /// The hash of the transaction that asked the question, BLOCK:LOG_INDEX of its event, or its task index.
    #[arg(value_parser = parse_lookup)]
    question: Lookup,
    #[command(flatten)]
    source: QuestionSourceArgs,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

fn route(subject: Lookup) -> String {
    format!("questions/explain?question={subject}")
}

/// Returns what most members report about the question in a transaction. None if they do not reply, or do not know it.
pub(crate) async fn row_of(descriptor: &Descriptor, tx: B256) -> Option<QuestionRow> {
    let source = Source::of(descriptor).await.ok()?;
    let attempts = source.ask::<Explanation>(&route(Lookup::Transaction(tx))).await;
    let story = source.choose(attempts).ok()?.0.story?;
    let ending = story::ending_with_rejection(story.question.ending.as_deref(), &story.operators);
    Some(QuestionRow { ending, ..story.question })
}

pub(super) async fn run(args: &ExplainArgs) -> Result<(), CliError> {
    let subject = args.question;
    let source = Source::open(&args.source).await?;
    let attempts = source.ask::<Explanation>(&route(subject)).await;
    let (Explanation { story, others }, agreement) = source.choose(attempts)?;
    let source_chains = source.source_chains();
    let has_state = source.members.iter().any(|(_, view)| view.state.is_some());
    let map_source = has_state.then(|| args.source.for_shell());
    let replay = Replay { service: &source.service, source_chains: &source_chains, map_source };
    let Some(story) = story else {
        let tx = match subject {
            Lookup::Transaction(tx) => Some(tx),
            Lookup::Question(_) => None,
        };
        let members = agreement.as_ref().map_or("says this node".to_owned(), Agreement::summary);
        let replay = replay.of_transaction(tx);
        let start = source.start_block().map_or("unknown".to_owned(), |block| block.to_string());
        return Err(LookupError::UnknownQuestion { name: subject.to_string(), members, start, replay }.into());
    };
    let commands = replay.of_story(&story);
    if args.json {
        json::print(&json!({ "story": story, "others": others, "replay": commands, "members": agreement }));
        return Ok(());
    }
    println!("{}", story::tell(&story, &others).join("\n"));
    if let Some(agreement) = agreement {
        println!("\n{}", agreement.lines().join("\n"));
    }
    match commands {
        Some(commands) => println!("\n{}\n{commands}", replay.instructions()),
        None => println!(
            "\nits request is unknown: to replay it, describe it as a [[task]] in tasks.toml, and run `eigenshift \
             plugin test --record`"
        ),
    }
    Ok(())
}
