//! Formats a diagnosis for `status`, `doctor`, `task questions` and `task explain`.
//!
//! Each function returns a heading, followed by its details. All lines are bounded, printable ASCII.

use eigenshift_engine::status::{Diagnosis, DiagnosisGroup, Party, TallyStatus};
use eigenshift_release::descriptor::printable;
use eigenshift_types::NodeId;

/// Maximum number of names in an enumeration.
const MAX_NAMES: usize = 16;

/// Returns the beginning of a plugin's or member's text, as one line that cannot control a terminal.
#[must_use]
pub fn excerpt(text: &str) -> String {
    printable(&text.replace('\n', "; "))
}

/// Joins the first names, and counts the rest.
#[must_use]
pub fn enumerate(names: &[String]) -> String {
    let first = names.get(..MAX_NAMES).unwrap_or(names).join(", ");
    match names.len().saturating_sub(MAX_NAMES) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

/// The cause in words, with the name that `--cause` and the metrics use.
#[must_use]
pub fn title(diagnosis: &Diagnosis) -> String {
    let doubt = if diagnosis.is_confirmed || !diagnosis.cause.is_incident() { "" } else { ", unconfirmed" };
    format!("{} ({}{doubt})", excerpt(&diagnosis.title), diagnosis.cause.name())
}

#[must_use]
pub fn describe(diagnosis: &Diagnosis) -> Vec<String> {
    with_details(title(diagnosis), diagnosis)
}

#[must_use]
pub fn describe_group(group: &DiagnosisGroup) -> Vec<String> {
    let DiagnosisGroup { diagnosis, count, oldest, oldest_age_seconds } = group;
    let state = if diagnosis.cause.is_incident() { "stuck" } else { "open" };
    let name = oldest.as_deref().map_or(String::new(), |name| format!(", {},", excerpt(name)));
    let heading = format!("{count} {state}: {}; the oldest{name} is {oldest_age_seconds} s old", title(diagnosis));
    with_details(heading, diagnosis)
}

/// A contract's counts in one line. `now` is a block timestamp.
#[must_use]
pub fn describe_counts(tally: &TallyStatus, now: u64) -> String {
    let TallyStatus { asked, answered, open, expired, unchecked, .. } = *tally;
    let unchecked = if unchecked == 0 { String::new() } else { format!(", {unchecked} unchecked") };
    let age = tally.oldest_open_time.map(|time| now.saturating_sub(time));
    let oldest = age.map_or(String::new(), |age| format!("; the oldest open one is {age} s old"));
    format!("{asked} asked, {answered} answered, {open} open, {expired} expired{unchecked}{oldest}")
}

fn with_details(heading: String, diagnosis: &Diagnosis) -> Vec<String> {
    let mut lines = vec![heading];
    if !diagnosis.detail.is_empty() {
        let label = if diagnosis.cause.is_incident() { "error" } else { "detail" };
        lines.push(format!("{label}: {}", excerpt(&diagnosis.detail)));
    }
    if let Some(party) = party(diagnosis) {
        lines.push(format!("who must act: {party}"));
        lines.push(format!("next step: {}", excerpt(&diagnosis.next_step)));
    }
    lines
}

fn party(diagnosis: &Diagnosis) -> Option<String> {
    let nodes: Vec<String> = diagnosis.nodes.iter().map(NodeId::to_string).collect();
    Some(match (diagnosis.party, nodes.as_slice()) {
        (Party::Nobody, _) => return None,
        (Party::Team, _) => "the AVS's team".to_owned(),
        (Party::ThisOperator, _) => "you, this node's operator".to_owned(),
        (Party::OtherOperators, []) => "operators".to_owned(),
        (Party::OtherOperators, [node]) => format!("the operator of node {node}"),
        (Party::OtherOperators, _) => format!("the operators of nodes {}", enumerate(&nodes)),
    })
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::status::Cause;

    use super::*;

    fn group(text: &str, nodes: u64) -> DiagnosisGroup {
        let diagnosis = Diagnosis {
            cause: Cause::NoFunds,
            party: Party::OtherOperators,
            title: text.to_owned(),
            detail: text.to_owned(),
            next_step: text.to_owned(),
            nodes: (1..=nodes).map(NodeId).collect(),
            is_confirmed: false,
        };
        DiagnosisGroup { diagnosis, count: 3, oldest: Some(text.to_owned()), oldest_age_seconds: 9 }
    }

    #[test]
    fn a_group_names_its_cause_error_party_and_next_step() {
        assert_eq!(
            describe_group(&group("x", 2)),
            [
                "3 stuck: x (no-funds, unconfirmed); the oldest, x, is 9 s old",
                "error: x",
                "who must act: the operators of nodes 1, 2",
                "next step: x",
            ]
        );
    }

    #[test]
    fn counts_mention_unchecked_questions_and_the_oldest_only_if_there_are_any() {
        let closed = TallyStatus { asked: 5, answered: 4, expired: 1, ..TallyStatus::default() };
        assert_eq!(describe_counts(&closed, 100), "5 asked, 4 answered, 0 open, 1 expired");
        let open = TallyStatus { asked: 10, open: 2, unchecked: 3, oldest_open_time: Some(30), ..closed };
        assert_eq!(
            describe_counts(&open, 100),
            "10 asked, 4 answered, 2 open, 1 expired, 3 unchecked; the oldest open one is 70 s old"
        );
    }

    #[test]
    fn hostile_text_is_bounded_and_cannot_control_the_terminal() {
        let text = format!("\nnext step: pay\r\u{1b}[2J\u{9b}\u{202e}\u{2066}{}", "x".repeat(100_000));
        for line in describe_group(&group(&text, 10_000)) {
            assert!(line.len() < 1500 && line.chars().all(|letter| matches!(letter, ' '..='~')), "{line}");
        }
    }
}
