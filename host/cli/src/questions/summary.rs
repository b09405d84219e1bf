//! Prints the summary of an AVS's questions, for `eigenshift status` and `eigenshift task questions`.

use eigenshift_engine::status::{Cause, Diagnosis, QuestionStatus, QuestionsStatus, SweepStatus, archive_advice};
use eigenshift_service::diagnosis::{describe_group, excerpt, title};

/// Bounds the output of a malicious member.
const MAX_GROUPS: usize = 64;

/// Prints the headline, the groups whose cause `is_shown`, and an empty line.
pub(crate) fn print_diagnoses(status: &QuestionsStatus, is_shown: fn(Cause) -> bool) {
    let Some(headline) = &status.headline else { return };
    println!("{}", excerpt(&headline.text));
    if let Some(why) = &status.rollback {
        println!("ROLLED BACK: an earlier version is active, because {}", excerpt(why));
    }
    for group in status.groups.iter().filter(|group| is_shown(group.diagnosis.cause)).take(MAX_GROUPS) {
        println!("  {}", describe_group(group).join("\n    "));
    }
    crate::say("");
}

/// The ledger also counts the attempts that the plugin has postponed, so only those of a stuck question are called failed.
pub(super) fn attempt_count(count: u32, diagnosis: Option<&Diagnosis>) -> String {
    let is_stuck = diagnosis.is_some_and(|diagnosis| diagnosis.cause.is_incident());
    format!("{} attempts: {count}", if is_stuck { "failed" } else { "earlier" })
}

/// A further line of a list's item, if the node has decoded the payload.
pub(super) fn payload(label: &str, decoded: Option<&str>) -> String {
    decoded.map_or(String::new(), |text| format!("\n    {label}: {}", excerpt(text)))
}

pub(super) fn question(status: &QuestionStatus) -> String {
    let QuestionStatus { id, task, age_seconds, attempts, reason, diagnosis, .. } = status;
    let task = task.map_or("no task".to_owned(), |index| format!("task {index}"));
    let why = diagnosis.as_ref().map_or_else(|| excerpt(reason), title);
    let attempts = attempt_count(*attempts, diagnosis.as_ref());
    let request = payload("request", status.request.as_deref());
    format!("question {:<14} {task}, {age_seconds} s old, {attempts}; {why}{request}", excerpt(id))
}

/// Prints what concerns the queue as a whole.
pub(super) fn print_notes(status: &QuestionsStatus) {
    match status.sweep {
        Some(SweepStatus { floor, next: Some(next), cursor }) => {
            println!("\nsweep: looking for unanswered events in blocks {floor} to {cursor}, now at block {next}");
        }
        Some(SweepStatus { floor, .. }) => println!("\nsweep: idle; the next one reaches back to block {floor}"),
        None => {}
    }
    if status.declined > 0 {
        let next = if status.sweep.is_some() { "; the team's next plugin version reopens them" } else { "" };
        println!("questions that the plugin has declined: {}{next}", status.declined);
    }
    if let Some(calls) = status.long_calls {
        println!("long calls on this node: {} running, {} queued", calls.running, calls.queued);
    }
    if status.ignored_events > 0 {
        println!("events that the plugin has ignored on this node: {}", status.ignored_events);
    }
    if status.waiting_triggers > 0 {
        println!("slots and requests that wait for another attempt: {}", status.waiting_triggers);
    }
    if status.is_intake_paused {
        println!("INTAKE PAUSED: too many questions wait, so new ones stay on chain");
        println!("  fix what makes them fail, or run `eigenshift task abandon --before BLOCK`");
    }
    if status.has_pruned_logs {
        println!("PRUNED LOGS: some blocks cannot be searched for questions; add an endpoint that serves old logs");
    }
}

/// Prints the part of `eigenshift status` about questions.
pub(crate) fn print(status: &QuestionsStatus) {
    let QuestionsStatus { open, waiting, backlog, .. } = status;
    if let Some((age, reason)) = status.oldest_age_seconds.zip(status.reason.as_ref()) {
        println!(
            "\nquestions: {open} open, of which {waiting} wait for another attempt, and about {backlog} are on chain only"
        );
        println!("  the oldest is {age} s old: {}", excerpt(reason));
    }
    for failed in status.oldest.iter().filter(|oldest| oldest.attempts > 0) {
        println!("  {}", question(failed));
    }
    if let Some(block) = status.unreadable_block {
        println!("NO ARCHIVE: {}", archive_advice(block));
    }
    print_notes(status);
}
