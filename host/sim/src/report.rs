//! What a run prints: each operator's last log lines, the violated invariant, and the seed.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use eigenshift_chain::Error;
use eigenshift_env::sim::World;
use parking_lot::Mutex;

/// How many log lines are kept for each operator.
const MAX_KEPT_LINES: usize = 12;
const MAX_TIMELINE_LINES: usize = 200;

/// Exit code of a run that violated an invariant.
const EXIT_VIOLATION: i32 = 1;
/// Exit code of a run that never reached the situation under test.
const EXIT_UNTESTED: i32 = 3;

/// Log lines that show whether faults have had an effect, each with its name in a run's summary.
const COUNTED_LINES: [(&str, &str); 3] = [
    ("shared map downloaded", "downloads"),
    ("has sent a false shared map", "false downloads"),
    ("a file of the shared map is damaged", "damaged files"),
];

static LINE_COUNTS: Mutex<BTreeMap<&str, u64>> = Mutex::new(BTreeMap::new());

struct Run {
    name: String,
    world: World,
    /// The last log lines, by operator.
    lines: Mutex<BTreeMap<u64, VecDeque<String>>>,
    timeline: Mutex<VecDeque<String>>,
}

static RUN: OnceLock<Run> = OnceLock::new();

/// Reports a violated invariant, and exits.
pub fn fail(rule: &str, what: fmt::Arguments<'_>) -> ! {
    if let Some(run) = RUN.get() {
        let age = run.world.age();
        // A hung thread may hold the lock.
        if let Some(lines) = run.lines.try_lock_for(Duration::from_secs(1)) {
            for (operator, lines) in &*lines {
                println!("last lines of operator {operator}:");
                lines.iter().for_each(|line| println!("  {line}"));
            }
        }
        if let Some(timeline) = run.timeline.try_lock().filter(|timeline| !timeline.is_empty()) {
            println!("timeline:");
            timeline.iter().for_each(|line| println!("  {line}"));
        }
        println!("FAILED after {age:.3?} of simulated time: {}\n  rule: {rule}\n  {what}", run.name);
    } else {
        println!("FAILED: {rule}\n  {what}");
    }
    std::process::exit(EXIT_VIOLATION);
}

/// Exits because the run never reached the situation under test. No invariant is violated, but the run must not pass either.
pub fn untested(what: &str) -> ! {
    println!("UNTESTED: this did not happen: {what}");
    std::process::exit(EXIT_UNTESTED);
}

/// Names the run. Returns false if one has already started.
pub fn start(name: String, world: &World) -> bool {
    RUN.set(Run { name, world: world.clone(), lines: Mutex::default(), timeline: Mutex::default() }).is_ok()
}

/// Adds a line to the timeline in the report of a failure, and to the verbose log.
pub fn note(what: fmt::Arguments<'_>) {
    let Some(run) = RUN.get() else { return };
    tracing::debug!("{what}");
    let mut timeline = run.timeline.lock();
    timeline.push_back(format!("{:.1?} {what}", run.world.age()));
    if timeline.len() > MAX_TIMELINE_LINES {
        timeline.pop_front();
    }
}

/// How often the nodes have logged each of [`COUNTED_LINES`].
pub fn line_counts() -> BTreeMap<&'static str, u64> {
    LINE_COUNTS.lock().clone()
}

/// Keeps an operator's log line for the report of a failure.
pub fn keep(operator: u64, line: String) {
    let Some(run) = RUN.get() else { return };
    if let Some((_, name)) = COUNTED_LINES.into_iter().find(|(text, _)| line.contains(text)) {
        *LINE_COUNTS.lock().entry(name).or_default() += 1;
    }
    let mut lines = run.lines.lock();
    let kept = lines.entry(operator).or_default();
    kept.push_back(line);
    if kept.len() > MAX_KEPT_LINES {
        kept.pop_front();
    }
}

/// Ends the run as untested if the simulator's own request to the chain has failed.
pub fn required<T>(result: Result<T, Error>) -> T {
    result.unwrap_or_else(|error| untested(&format!("the chain serves the simulator: {error}")))
}
