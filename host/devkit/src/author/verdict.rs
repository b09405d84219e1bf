//! Judges and prints the runs of `eigenshift plugin test`.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_ledger::Settings;
use eigenshift_plugin::Limits;
use eigenshift_types::Address;
use eigenshift_types::logic::CallError;

use super::event::Submission;
use super::runner::{Run, RunPair, Step, TestedVersion};
use super::schema::Schema;
use super::tasks::{self, RecordedTask, TaskResult, Tasks};

fn format_result(schema: &Schema, result: &TaskResult) -> String {
    match result {
        TaskResult::Refused(code) => format!("refused, {code}"),
        TaskResult::Responses(responses) if responses.is_empty() => "no responses".to_owned(),
        TaskResult::Responses(responses) => {
            let one = |response: &tasks::Response| {
                let answer = schema.format_response(&response.payload.0);
                let digest = response.digest.to_string();
                format!("key {}: {answer}; digest {digest:.18}", response.key.to_text())
            };
            responses.iter().map(one).collect::<Vec<_>>().join("; ")
        }
    }
}

fn format_run(schema: &Schema, run: &Run) -> String {
    let result = format_result(schema, &run.result);
    // The host has escaped the line breaks of a stack trace.
    let why = run.why.replace("\\u{a}", "\n        ");
    if why.is_empty() { result } else { format!("{result}: {why}") }
}

fn format_submission(submission: Option<&Submission>) -> String {
    submission.map_or_else(|| "no transaction".to_owned(), |Submission { to, data }| format!("to {to}: {}", data.0))
}

/// The verdict on one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    AsRecorded,
    /// A golden task of `avs.toml`. The plugin host has already checked its digest.
    Golden,
    NotRecorded,
    /// The plugin crashed, or asked for data that the file does not have.
    Failed,
    /// The two runs differ.
    Nondeterministic,
    Unexpected,
}

impl Verdict {
    fn of(runs: &RunPair, task: Option<&RecordedTask>) -> Self {
        let is_same_submission = task.is_some_and(|task| task.submission == runs.first.submission);
        match task.and_then(|task| task.expected.as_ref()) {
            _ if runs.first.is_broken() => Self::Failed,
            _ if !runs.agrees() => Self::Nondeterministic,
            None if task.is_none() => Self::Golden,
            None => Self::NotRecorded,
            Some(expected) if *expected == runs.first.result && is_same_submission => Self::AsRecorded,
            Some(_) => Self::Unexpected,
        }
    }

    const fn label(self, is_recording: bool) -> &'static str {
        match self {
            Self::NotRecorded if is_recording => "new",
            Self::Unexpected if is_recording => "changed",
            Self::AsRecorded => "as recorded",
            Self::Golden => "golden",
            Self::NotRecorded => "NOT RECORDED",
            Self::Failed => "FAILED",
            Self::Nondeterministic => "TWO RESULTS",
            Self::Unexpected => "UNEXPECTED",
        }
    }
}

fn percent(part: u64, whole: u64) -> u64 {
    u64::try_from(u128::from(part) * 100 / u128::from(whole.max(1))).unwrap_or(u64::MAX)
}

fn print_task(runs: &RunPair, label: &str, limits: &Limits) {
    let Run { fuel, memory, wall, .. } = &runs.first;
    println!(
        "  {label:<13} {:<24} fuel {fuel:>12} ({:>2} %)  memory {:>6} KiB ({:>2} %)  {:>9.3} ms",
        runs.name,
        percent(*fuel, limits.fuel),
        memory.div_ceil(1024),
        percent(*memory, limits.memory_bytes),
        wall.as_secs_f64() * 1e3,
    );
}

/// Prints the results behind a verdict, and the entries that are missing from `tasks.toml` or `avs.toml`.
fn print_details(schema: &Schema, runs: &RunPair, verdict: Verdict, task: Option<&RecordedTask>) {
    let RunPair { first, second, .. } = runs;
    let expected = task.and_then(|task| task.expected.as_ref());
    match verdict {
        Verdict::Nondeterministic if first.result == second.result && first.submission != second.submission => {
            println!("      first run   {}", format_submission(first.submission.as_ref()));
            println!("      second run  {}", format_submission(second.submission.as_ref()));
        }
        Verdict::Unexpected if expected == Some(&first.result) => {
            println!("      recorded    {}", format_submission(task.and_then(|task| task.submission.as_ref())));
            println!("      submitted   {}", format_submission(first.submission.as_ref()));
        }
        // The steps have shown the responses.
        Verdict::NotRecorded if task.is_some_and(RecordedTask::has_event) && first.why.is_empty() => {}
        Verdict::Nondeterministic if first.result == second.result => {
            println!("      fuel {} in the first run, {} in the second", first.fuel, second.fuel);
        }
        Verdict::Nondeterministic => {
            println!("      first run   {}", format_run(schema, first));
            println!("      second run  {}", format_run(schema, second));
        }
        Verdict::Unexpected => {
            println!("      recorded    {}", expected.map(|result| format_result(schema, result)).unwrap_or_default());
            println!("      answered    {}", format_run(schema, first));
        }
        Verdict::NotRecorded | Verdict::Golden => println!("      answered    {}", format_run(schema, first)),
        Verdict::Failed => println!("      {}", format_run(schema, first)),
        Verdict::AsRecorded => {}
    }
    for why in &first.denied {
        println!("      a request was refused: {why}");
    }
    for missed in &first.missed {
        println!(
            "      the plugin asked for data that is not recorded; add this entry to the task, with the right values:"
        );
        missed.lines().for_each(|line| println!("        {line}"));
    }
}

/// Prints what the live run of a task got, if the replay cannot show it.
fn print_live_run(schema: &Schema, live: &Run, replay: &Run) {
    for why in live.denied.iter().filter(|why| !replay.denied.contains(why)) {
        println!("      a live request was refused: {why}");
    }
    if live.result == replay.result && replay.missed.is_empty() {
        return;
    }
    // A response of the live run may contain a real secret. The plugin host has redacted only the errors.
    match &live.result {
        TaskResult::Refused(_) => println!("      live run    {}", format_run(schema, live)),
        TaskResult::Responses(_) => println!(
            "      the live run responded differently: a replay has no cookies or credentials, and secrets have their test values"
        ),
    }
}

/// Prints the live runs that failed while a request had no reply, and returns their number. Replaying them would only
/// report the missing recording, and hide the cause.
pub fn print_live_failures(runs: &BTreeMap<String, Run>) -> usize {
    let mut count = 0;
    for (name, run) in runs {
        if !run.lacks_reply || matches!(run.result, TaskResult::Responses(_)) {
            continue;
        }
        count += 1;
        println!("  {:<13} {name}", Verdict::Failed.label(false));
        println!("      live run    {}", format_run(&Schema::default(), run));
        for why in &run.denied {
            println!("      a live request was refused: {why}");
        }
        println!("      an HTTP request got no complete reply: check the service, and [http] in avs.toml");
    }
    count
}

fn has_real_replies(task: &RecordedTask) -> bool {
    !task.reads.exchanges.is_empty() && !task.reads.has_staged_reply()
}

/// Says why a cluster would not end a task with this result.
fn warning(result: &TaskResult, is_being_recorded: bool) -> Option<String> {
    let transient =
        [CallError::RetryAfter(Duration::ZERO), CallError::Unavailable(String::new()), CallError::Guest(String::new())];
    let max = Settings::new(Address::ZERO).keys_per_task as usize;
    match result {
        TaskResult::Refused(code)
            if is_being_recorded && transient.iter().any(|error| error.code() == code.as_str()) =>
        {
            Some(format!(
                "recording the transient error `{code}`, which a cluster would retry: unless you mean to test it, record again later"
            ))
        }
        TaskResult::Responses(responses) if !(1..=max).contains(&responses.len()) => Some(format!(
            "there are {} responses, but with a cluster's default `keys-per-task`, operators sign only 1 to {max}",
            responses.len()
        )),
        _ => None,
    }
}

/// Number of tasks with each failing verdict.
#[derive(Default)]
pub struct Failures {
    pub failed: usize,
    pub not_recorded: usize,
    pub nondeterministic: usize,
    pub unexpected: usize,
}

/// Prints a version's tasks, and counts the failures. `live_runs` has the runs against a real chain or real servers, by task name.
pub fn print_version(
    version: &TestedVersion,
    tasks: &Tasks,
    live_runs: &BTreeMap<String, Run>,
    is_recording: bool,
    failures: &mut Failures,
) {
    let limits = &version.manifest.limits;
    println!("{}  bundle {}", version.label, version.digest);
    println!("  limits of a call: fuel {}, memory {} KiB", limits.fuel, limits.memory_bytes / 1024);
    if tasks.tasks.is_empty() {
        println!("  these are the golden tasks of avs.toml; their digests are right");
    }
    for (number, runs) in version.runs.iter().enumerate() {
        let task = tasks.tasks.get(number);
        let verdict = Verdict::of(runs, task);
        failures.failed += usize::from(verdict == Verdict::Failed);
        failures.not_recorded += usize::from(verdict == Verdict::NotRecorded);
        failures.nondeterministic += usize::from(verdict == Verdict::Nondeterministic);
        failures.unexpected += usize::from(verdict == Verdict::Unexpected);
        print_task(runs, verdict.label(is_recording), limits);
        let live = live_runs.get(&runs.name);
        let shows_steps =
            verdict != Verdict::AsRecorded || live.is_some() || task.is_some_and(|task| task.question.is_some());
        for Step { name, outcome } in runs.first.steps.iter().filter(|step| shows_steps || step.is_warning()) {
            println!("      {name:<11} {outcome}");
        }
        print_details(&version.schema, runs, verdict, task);
        let is_new = matches!(verdict, Verdict::NotRecorded | Verdict::Unexpected);
        let is_fetched = verdict == Verdict::AsRecorded && live.is_some() && task.is_some_and(has_real_replies);
        if let Some(warning) = warning(&runs.first.result, is_recording && (is_new || is_fetched)) {
            eprintln!("warning: task {:?}: {warning}", runs.name);
        }
        if let Some(live) = live {
            print_live_run(&version.schema, live, &runs.first);
        }
    }
}

/// Prints the tasks whose results differ between versions, and returns their number.
pub fn compare(versions: &[TestedVersion]) -> usize {
    let Some((first, others)) = versions.split_first() else { return 0 };
    let mut differing = 0;
    for (number, runs) in first.runs.iter().enumerate() {
        let same =
            |other: &TestedVersion| other.runs.get(number).is_none_or(|other| other.first.result == runs.first.result);
        if others.iter().all(same) {
            continue;
        }
        if differing == 0 {
            println!("\ntasks whose results differ between versions");
        }
        differing += 1;
        println!("  {}", runs.name);
        for version in versions {
            if let Some(runs) = version.runs.get(number) {
                let shown = format_run(&version.schema, &runs.first);
                println!("    {:<20} {:.18}  {shown}", version.label, version.digest.to_string());
            }
        }
    }
    differing
}
