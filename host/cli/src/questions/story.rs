//! Formats a question's row and its story. Every text and list in them may come from a malicious member.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use eigenshift_engine::status::{
    AttemptRecord, Cause, OperatorOutcome, OperatorState, QuestionKind, QuestionRow, QuestionState, Story,
};
use eigenshift_service::diagnosis::{describe, enumerate, excerpt, title};
use eigenshift_service::replies::most_common;
use eigenshift_types::{B256, Bytes};

use super::summary::{attempt_count, payload};

/// Maximum number of attempts, of distinct outcomes, and of other questions.
const MAX_LISTED: usize = 12;
/// Maximum number of one operator's responses.
const MAX_RESPONSES: usize = 4;

fn short(digest: B256) -> String {
    digest.to_string().chars().take(10).collect()
}

/// A bundle's name, or else the start of its digest.
pub(crate) fn version(name: Option<&str>, bundle: B256) -> String {
    name.map_or_else(|| short(bundle), excerpt)
}

/// One line about a question, then its request and result.
pub(super) fn row(row: &QuestionRow) -> String {
    let cause = row.diagnosis.as_ref().map_or(String::new(), |diagnosis| format!("; {}", title(diagnosis)));
    let request = payload("request", row.request.as_deref());
    format!("{}{cause}{request}{}", summary(row), payload("result", row.result.as_deref()))
}

fn summary(row: &QuestionRow) -> String {
    let kind = match row.kind {
        QuestionKind::Event | QuestionKind::SourceEvent => "question",
        QuestionKind::Slot => "slot",
        QuestionKind::Request => "request",
    };
    let state = match row.state {
        QuestionState::Open => "open",
        QuestionState::Answered => "answered",
        QuestionState::Closed => "closed without an answer",
    };
    let parts = [
        Some(state.to_owned()),
        Some(row.task.map_or("no task".to_owned(), |index| format!("task {index}"))),
        row.age_seconds.map(|seconds| format!("{seconds} s old")),
        row.bundle.map(|bundle| format!("version {}", version(row.version.as_deref(), bundle))),
        (row.failed_attempts > 0).then(|| attempt_count(row.failed_attempts, row.diagnosis.as_ref())),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let ending = row.ending.as_deref().map_or(String::new(), |ending| format!("; {}", excerpt(ending)));
    format!("{kind} {}: {}{ending}", excerpt(&row.id), parts.join(", "))
}

/// Adds the plugin's own message, as most operators report it. The result is not yet printable.
pub(super) fn ending_with_rejection(ending: Option<&str>, operators: &[OperatorOutcome]) -> Option<String> {
    let ending = ending?;
    let rejections = operators.iter().filter(|operator| operator.cause == Some(Cause::Rejected));
    let messages: Vec<&str> = rejections.filter_map(|operator| operator.detail.as_deref()).collect();
    let message = most_common(&messages).filter(|message| !ending.contains(**message));
    Some(message.map_or_else(|| ending.to_owned(), |message| format!("{ending}: {message}")))
}

fn decoded_or_hex(decoded: Option<&String>, bytes: Option<&Bytes>) -> Option<String> {
    let text =
        decoded.filter(|text| !text.is_empty()).cloned().or_else(|| Some(format!("(not decoded) {}", bytes?)))?;
    Some(excerpt(&text))
}

/// `others` are the other questions of its transaction.
pub(super) fn tell(story: &Story, others: &[QuestionRow]) -> Vec<String> {
    let question = &story.question;
    let mut lines = vec![summary(question)];
    let request = decoded_or_hex(story.decoded_request.as_ref(), story.request.as_ref());
    lines.extend(request.map(|text| format!("  request: {text}")));
    let chain = if question.kind == QuestionKind::SourceEvent { " of a source chain" } else { "" };
    lines.extend(question.tx.map(|tx| format!("  asked in transaction {tx}{chain}")));
    lines.extend(story.reference_block.map(|block| format!("  reference block {block}")));
    let verb = if question.state == QuestionState::Answered { "answered" } else { "answer sent" };
    lines.extend(question.answer_tx.map(|tx| format!("  {verb} in transaction {tx}")));
    lines.extend(question.latency_ms.map(|ms| format!("  {ms} ms from its task to its answer")));
    if let Some(diagnosis) = &question.diagnosis {
        lines.push(format!("\n{}", describe(diagnosis).join("\n  ")));
    }
    let results = story.certificates.iter().enumerate();
    let results =
        results.filter_map(|(at, result)| decoded_or_hex(story.decoded_results.get(at), Some(&result.payload)));
    lines.extend(section("certified results", results.collect()));
    let running = story.is_running.then(|| "one is running".to_owned());
    lines.extend(section("attempts", story.attempts.iter().map(attempt).chain(running).collect()));
    lines.extend(section("operators", operators(&story.operators)));
    lines.extend(section("other questions of the transaction", others.iter().map(row).collect()));
    lines
}

fn section(heading: &str, items: Vec<String>) -> Vec<String> {
    if items.is_empty() {
        return Vec::new();
    }
    let omitted = items.len().saturating_sub(MAX_LISTED);
    let mut lines = vec![format!("\n{heading}")];
    lines.extend(items.into_iter().take(MAX_LISTED).map(|item| format!("  {item}")));
    lines.extend((omitted > 0).then(|| format!("  and {omitted} more, which --json shows")));
    lines
}

fn attempt(attempt: &AttemptRecord) -> String {
    format!(
        "{}. version {}, aggregator node {}: {}{}{}",
        attempt.number,
        version(attempt.version.as_deref(), attempt.bundle),
        attempt.aggregator,
        if attempt.is_certified { "certified, then " } else { "" },
        if attempt.is_delayed { "postponed".to_owned() } else { excerpt(&attempt.outcome) },
        attempt.detail.as_deref().map_or(String::new(), |detail| format!("; {}", excerpt(detail))),
    )
}

/// One item for each distinct outcome, the most common first.
fn operators(operators: &[OperatorOutcome]) -> Vec<String> {
    let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for operator in operators {
        let name = operator.node.map_or_else(|| operator.operator.to_string(), |node| format!("node {node}"));
        groups.entry(outcome(operator)).or_default().push(name);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, names)| Reverse(names.len()));
    let item = |(outcome, names): (String, Vec<String>)| {
        format!("{} of {}: {outcome}\n    {}", names.len(), operators.len(), enumerate(&names))
    };
    groups.into_iter().map(item).collect()
}

fn outcome(operator: &OperatorOutcome) -> String {
    let state = match operator.state {
        OperatorState::Certified => "in the certificate",
        OperatorState::Signed => "signed",
        OperatorState::Missing => "no response",
        OperatorState::Unknown => "no report",
    };
    let mut parts = vec![operator.cause.map_or(state.to_owned(), |cause| format!("{state} ({})", cause.name()))];
    // The digest comes first, so that responses which differ only in their omitted end stay apart.
    for (at, response) in operator.responses.iter().take(MAX_RESPONSES).enumerate() {
        let decoded = operator.decoded_responses.get(at).filter(|text| !text.is_empty());
        let text = decoded.cloned().unwrap_or_else(|| response.to_string());
        parts.push(excerpt(&format!("digest {}, {text}", short(response.digest))));
    }
    parts.extend(operator.detail.as_deref().map(excerpt));
    parts.join("; ")
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, NodeId};

    use super::super::tests::story;
    use super::*;

    fn missing(node: u64, detail: String) -> OperatorOutcome {
        OperatorOutcome {
            node: Some(NodeId(node)),
            operator: Address::ZERO,
            stake_percent: None,
            state: OperatorState::Missing,
            cause: None,
            detail: Some(detail),
            responses: Vec::new(),
            decoded_responses: Vec::new(),
        }
    }

    #[test]
    fn an_ending_names_a_rejection_with_the_plugins_message() {
        let rejects = |text: &str| OperatorOutcome { cause: Some(Cause::Rejected), ..missing(1, text.to_owned()) };
        let operators = [rejects("forged"), rejects("not zero"), rejects("not zero"), missing(4, "down".to_owned())];
        let bare = Some("the plugin rejects it");
        let complete = Some("the plugin rejects it: not zero");
        assert_eq!(ending_with_rejection(bare, &[]).as_deref(), Some("the plugin rejects it"));
        assert_eq!(ending_with_rejection(bare, &operators).as_deref(), complete);
        assert_eq!(ending_with_rejection(complete, &operators).as_deref(), complete);
    }

    #[test]
    fn a_request_is_shown_decoded_or_else_in_hexadecimal() {
        let mut story = story("day 4");
        assert_eq!(tell(&story, &[])[1], "  request: day 4");
        assert!(row(&story.question).ends_with("\n    request: day 4\n    result: day 4"));
        story.decoded_request = None;
        assert_eq!(tell(&story, &[])[1], "  request: (not decoded) 0x2a");
    }

    #[test]
    fn the_attempts_of_a_postponed_question_are_not_called_failed() {
        let mut question = story("").question;
        assert!(row(&question).contains("failed attempts: 1"));
        question.diagnosis.as_mut().unwrap().cause = Cause::Delayed;
        assert!(row(&question).contains("earlier attempts: 1"));
    }

    #[test]
    fn two_hundred_operators_take_one_item_for_each_outcome() {
        let detail = |node: u64| String::from(if node == 9 { "asleep" } else { "boom" });
        let all: Vec<_> = (1..=200).map(|node| missing(node, detail(node))).collect();
        let items = operators(&all);
        assert_eq!(items.len(), 2);
        assert!(items[0].starts_with("199 of 200: no response; boom") && items[0].ends_with("and 183 more"));
        assert_eq!(items[1], "1 of 200: no response; asleep\n    node 9");
    }

    #[test]
    fn a_hostile_story_is_bounded_and_can_neither_add_a_line_nor_control_the_terminal() {
        let text = format!("\nforged\r\u{1b}[2J\u{202e}{}", "x".repeat(2_000));
        let mut story = story(&text);
        story.question.id.clone_from(&text);
        story.operators = (0..200).map(|node| missing(node, format!("{node}{text}"))).collect();
        let attempt = AttemptRecord {
            number: 1,
            bundle: B256::ZERO,
            version: Some(text.clone()),
            aggregator: NodeId(1),
            ended_at_ms: u64::MAX,
            outcome: text.clone(),
            is_certified: false,
            is_delayed: false,
            detail: Some(text),
        };
        story.attempts = vec![attempt; 200];
        let others = vec![story.question.clone(); 200];
        let told = tell(&story, &others).join("\n");
        assert!(told.len() < 100_000 && told.chars().all(|letter| matches!(letter, '\n' | ' '..='~')), "{told}");
        assert!(!told.lines().any(|line| line.trim_start().starts_with("forged")), "{told}");
    }
}
