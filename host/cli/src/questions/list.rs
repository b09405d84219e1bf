//! `eigenshift task questions`: list or search the questions.

use std::collections::BTreeSet;

use clap::Args;
use eigenshift_config::number_parser;
use eigenshift_engine::status::{Cause, QuestionPage, Questions, WaitingTrigger};
use eigenshift_service::diagnosis::{excerpt, title};
use serde_json::json;

use super::source::{QuestionSourceArgs, Source};
use super::{story, summary};
use crate::{CliError, json};

/// Maximum length of each list in the overview.
const MAX_LISTED: usize = 20;
/// A node returns no more rows.
const PAGE_ROWS: usize = 100;

#[derive(Args, Debug)]
pub struct QuestionsArgs {
    #[command(flatten)]
    source: QuestionSourceArgs,
    /// Search open and ended questions for the start of an id or a transaction's hash, a task's index, or a part of a
    /// cause, error, version, request or result.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// List only the open questions with this cause, such as panic.
    #[arg(long, value_parser = parse_cause)]
    cause: Option<Cause>,
    /// Skip this many questions of a search. Without --search and --cause, page through all questions, newest first.
    #[arg(long, value_name = "COUNT", value_parser = number_parser::<usize>(0, None))]
    offset: Option<usize>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("write one of: {0}")]
struct InvalidCause(String);

fn parse_cause(text: &str) -> Result<Cause, InvalidCause> {
    Cause::ALL.iter().copied().find(|cause| cause.name() == text).ok_or_else(|| {
        let names: Vec<&str> = Cause::ALL.iter().copied().map(Cause::name).collect();
        InvalidCause(names.join(", "))
    })
}

impl QuestionsArgs {
    /// The query string of the search. None for the overview.
    fn query(&self) -> Option<String> {
        let encode = |text: &str| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
        let parts = [
            self.search.as_deref().map(|text| format!("text={}", encode(text))),
            self.cause.map(|cause| format!("cause={}", cause.name())),
            self.offset.map(|offset| format!("offset={offset}")),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        (!parts.is_empty()).then(|| parts.join("&"))
    }
}

pub(super) async fn run(args: &QuestionsArgs) -> Result<(), CliError> {
    let source = Source::open(&args.source).await?;
    let agreement = if let Some(query) = args.query() {
        let attempts = source.ask::<QuestionPage>(&format!("questions/search?{query}")).await;
        let (page, agreement) = source.choose(attempts)?;
        if args.json {
            json::print(&json!({ "rows": page.rows, "total": page.total, "members": agreement }));
            return Ok(());
        }
        print_page(&page, args.offset.unwrap_or_default());
        agreement
    } else {
        let (questions, agreement) = source.choose(source.ask::<Questions>("questions").await)?;
        if args.json {
            json::print(&json!({ "questions": questions, "members": agreement }));
            return Ok(());
        }
        print_overview(&questions);
        agreement
    };
    if let Some(agreement) = agreement {
        println!("\n{}", agreement.lines().join("\n"));
    }
    Ok(())
}

fn print_page(QuestionPage { rows, total }: &QuestionPage, offset: usize) {
    println!("matching questions, newest first: {total}");
    for row in rows.iter().take(PAGE_ROWS) {
        println!("  {}", story::row(row));
    }
    let next = offset.saturating_add(rows.len().min(PAGE_ROWS));
    if next < *total {
        println!("the next page is at --offset {next}");
    }
}

fn print_overview(questions: &Questions) {
    let Questions { open, closed, unlisted, declined, triggers, closed_triggers, summary } = questions;
    summary::print_diagnoses(summary, |_| true);
    let count = open.len().saturating_add(*unlisted);
    println!("{count} open, besides those that the cluster has not read yet");
    print_list(open.iter().map(summary::question), count);
    if !triggers.is_empty() {
        println!("\nwaiting slots and requests");
    }
    print_list(triggers.iter().map(trigger), triggers.len());
    if !declined.is_empty() {
        println!("\ndeclined: the plugin rejects them");
    }
    let lines = declined.iter().rev().map(|it| {
        let request = summary::payload("request", it.request.as_deref());
        format!("question {:<14} transaction {}; {}{request}", excerpt(&it.id), it.tx, excerpt(&it.reason))
    });
    print_list(lines, declined.len());
    // A declined question is closed too.
    let mut listed: BTreeSet<_> = declined.iter().map(|it| (&it.id, it.tx)).collect();
    let closed: Vec<_> = closed.iter().rev().filter(|&it| listed.insert((&it.id, it.tx))).collect();
    if !closed.is_empty() || !closed_triggers.is_empty() {
        println!("\nclosed without a result");
    }
    let lines = closed.iter().map(|it| {
        let request = summary::payload("request", it.request.as_deref());
        format!("question {:<14} {}; transaction {}{request}", excerpt(&it.id), it.why, it.tx)
    });
    print_list(lines, closed.len());
    let lines = closed_triggers
        .iter()
        .rev()
        .map(|it| format!("{}: task {}; {}", excerpt(&it.name), it.task, it.why.for_trigger()));
    print_list(lines, closed_triggers.len());
    summary::print_notes(summary);
}

fn print_list(lines: impl Iterator<Item = String>, total: usize) {
    for line in lines.take(MAX_LISTED) {
        println!("  {line}");
    }
    if total > MAX_LISTED {
        println!("  and {} more: use --search, --cause, --offset or --json", total - MAX_LISTED);
    }
}

fn trigger(WaitingTrigger { name, task, attempts, reason, diagnosis }: &WaitingTrigger) -> String {
    let why = diagnosis.as_ref().map_or_else(|| excerpt(reason), title);
    let attempts = summary::attempt_count(*attempts, diagnosis.as_ref());
    format!("{}: task {}, {attempts}; {why}", excerpt(name), task.unwrap_or_default())
}
