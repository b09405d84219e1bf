//! `cargo xtask bench attacks`: measure how much each attack slows down another tenant's calls. A tenant is one AVS on
//! the plugin host.
//!
//! Prints three figures for each attack: the p99 of the other tenant's calls during the attack, divided by the p99
//! without it, the difference of the two in milliseconds, and the same ratio for the median.
//!
//! An attack is *noticeable* when it more than doubles the p99 and adds more than a millisecond. With four operators, the
//! aggregator waits for six calls per task, so a smaller effect makes a task of 18 ms (the p99 of `bench hosting`) at
//! most a third longer. Other programs and the kernel can also slow down calls. So after one pass over all attacks, the
//! bench repeats those that were noticeable or had no valid measurement. It fails when an attack stays so, misses its
//! expected outcome, or times out. A summary at the end names these attacks, and the worst one for each figure.
//!
//! Arguments: names of attacks, in quotation marks. Without arguments, all attacks run.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a surprise ends the measurement of one attack"
)]

use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eigenshift_plugin::Compiler;
use eigenshift_testing::sandbox::attacks::{Attack, attacks};
use eigenshift_testing::sandbox::fixtures::{chain, task};
use eigenshift_testing::sandbox::greedy::staged;
use eigenshift_testing::sandbox::stage::Stage;
use futures::FutureExt;
use tokio::task::JoinSet;

/// Calls of the other tenant during one attack.
const CALLS: usize = 300;
/// Delay between two calls.
const CALL_INTERVAL: Duration = Duration::from_millis(2);
/// Maximum number of further measurements of one attack.
const MAX_REPEATS: usize = 4;
/// How long all further measurements together may take.
const REPEAT_PERIOD: Duration = Duration::from_secs(90);
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// An attack is noticeable when it slows calls down by more than this factor, and by more than this time.
const MAX_FACTOR: f64 = 2.0;
const MAX_ADDED: Duration = Duration::from_millis(1);
/// Deadline of a call.
const DEADLINE: Duration = Duration::from_secs(3);
/// With this argument, the program runs as the compiler's child process.
const COMPILE: &str = "compile-child";

/// How much an attack slows down calls.
#[derive(Clone, Copy)]
struct Slowdown {
    times: f64,
    added: Duration,
    median_times: f64,
}

/// A figure's name, unit and accessor.
type Figure = (&'static str, &'static str, fn(Slowdown) -> f64);

impl Slowdown {
    fn between([quiet_median, quiet]: Latency, [median, p99]: Latency) -> Self {
        Self {
            times: p99.div_duration_f64(quiet),
            added: p99.saturating_sub(quiet),
            median_times: median.div_duration_f64(quiet_median),
        }
    }

    fn is_noticeable(self) -> bool {
        self.times > MAX_FACTOR && self.added > MAX_ADDED
    }
}

/// The median and the p99 of the other tenant's calls.
type Latency = [Duration; 2];

async fn latency(stage: &Stage) -> Latency {
    let mut times = Vec::with_capacity(CALLS);
    for _ in 0..CALLS {
        let start = Instant::now();
        stage.other.on_task_request(&task(), chain()).await.expect("a call of the other tenant");
        times.push(start.elapsed());
        tokio::time::sleep(CALL_INTERVAL).await;
    }
    times.sort();
    [50, 99].map(|percent| times[CALLS * percent / 100])
}

struct Measurement {
    /// `None` when the machine's own noise is noticeable.
    slowdown: Option<Slowdown>,
    /// How the attack has missed its expected outcome.
    wrong: Vec<String>,
    /// The quiet phase after the attack, which is also the one before the next.
    after: Latency,
}

async fn measure(stage: Stage, attack: Arc<Attack>, before: Option<Latency>) -> Measurement {
    let stage = Arc::new(stage);
    let before = match before {
        Some(before) => before,
        None => latency(&stage).await,
    };
    let loaded = stage.load(&attack).await.ok();
    let stop = Arc::new(AtomicBool::new(false));
    // A set aborts its task when the measurement is dropped.
    let mut attacker = JoinSet::new();
    attacker.spawn({
        let stage = Arc::clone(&stage);
        let attack = Arc::clone(&attack);
        let stop = Arc::clone(&stop);
        async move { stage.attack(&attack, loaded.as_ref(), &stop).await }
    });
    let during = latency(&stage).await;
    stop.store(true, Ordering::Release);
    let wrong = attacker.join_next().await.unwrap().unwrap();
    let after = latency(&stage).await;
    eprintln!("{}: {:?} before it, {:?} during it, {:?} after it", attack.name, before[1], during[1], after[1]);
    // Compare with the slower of the two quiet phases: the machine's own noise is not the attack's effect.
    let quiet = [before[0], before[1].max(after[1])];
    let noise = Slowdown::between([before[0], before[1].min(after[1])], quiet);
    Measurement { slowdown: (!noise.is_noticeable()).then(|| Slowdown::between(quiet, during)), wrong, after }
}

/// An attack, and what is known about it so far.
struct Row {
    attack: Arc<Attack>,
    /// The best valid measurement.
    best: Option<Slowdown>,
    wrong: Vec<String>,
}

impl Row {
    fn needs_measurement(&self) -> bool {
        self.wrong.is_empty() && self.best.is_none_or(Slowdown::is_noticeable)
    }

    /// Returns the quiet phase after the attack, unless the measurement has panicked or timed out.
    async fn measure(&mut self, stage: &Stage, before: Option<Latency>) -> Option<Latency> {
        let measuring = measure(stage.with_new_attacker(), Arc::clone(&self.attack), before);
        let why = match AssertUnwindSafe(tokio::time::timeout(MEASUREMENT_TIMEOUT, measuring)).catch_unwind().await {
            Ok(Ok(Measurement { slowdown, wrong, after })) => {
                let rank = |slowdown: &Slowdown| (slowdown.is_noticeable(), slowdown.added);
                self.best = self.best.into_iter().chain(slowdown).min_by_key(rank);
                self.wrong = wrong;
                return Some(after);
            }
            Ok(Err(_)) => format!("no result within {MEASUREMENT_TIMEOUT:?}"),
            Err(_) => "the measurement has panicked, see above".to_owned(),
        };
        self.wrong.push(format!("{}: {why}", self.attack.name));
        None
    }
}

/// Prints the figures of each attack, and the summary. Returns whether the bench passes.
fn report(rows: &[Row]) -> bool {
    let figures: [Figure; 3] = [
        ("p99_times", "x", |slowdown| slowdown.times),
        ("p99_added_ms", "ms", |slowdown| slowdown.added.as_secs_f64() * 1e3),
        ("p50_times", "x", |slowdown| slowdown.median_times),
    ];
    let measured: Vec<(&str, Slowdown)> = rows.iter().filter_map(|row| Some((row.attack.name, row.best?))).collect();
    for (name, best) in &measured {
        for (figure, unit, read) in figures {
            println!("attack_{}_others_{figure} {:.2} {unit}", name.replace(' ', "_"), read(*best));
        }
    }
    rows.iter().flat_map(|row| &row.wrong).for_each(|wrong| eprintln!("{wrong}"));
    println!("attacks_run {} attacks", rows.len());
    for (figure, unit, read) in figures {
        if let Some((name, worst)) = measured.iter().max_by(|one, other| read(one.1).total_cmp(&read(other.1))) {
            println!("attack_worst_others_{figure} {:.2} {unit} ({name})", read(*worst));
        }
    }
    let count = |label: &str, holds: fn(&Row) -> bool| {
        let names: Vec<&str> = rows.iter().filter(|row| holds(row)).map(|row| row.attack.name).collect();
        println!("attacks_{label} {} attacks {names:?}", names.len());
        names.len()
    };
    let noticeable = count("noticeable", |row| row.best.is_some_and(Slowdown::is_noticeable));
    let failed = count("failed", |row| !row.wrong.is_empty());
    let unmeasured = count("unmeasured_on_a_busy_machine", |row| row.best.is_none() && row.wrong.is_empty());
    noticeable + failed + unmeasured == 0
}

async fn run(names: &[String]) -> bool {
    let wanted = |attack: &Attack| names.is_empty() || names.iter().any(|name| name == attack.name);
    let selected = attacks().into_iter().chain(staged()).filter(wanted);
    let mut rows: Vec<Row> =
        selected.map(|attack| Row { attack: Arc::new(attack), best: None, wrong: Vec::new() }).collect();
    if rows.is_empty() {
        eprintln!("no attack has one of these names: {}", names.join(", "));
        return false;
    }
    let directory = tempfile::tempdir().unwrap();
    let compiler = Compiler::Child { program: std::env::current_exe().unwrap(), args: vec![COMPILE.into()] };
    let stage = Stage::new(directory.path(), compiler, DEADLINE).await;
    let mut quiet = None;
    for row in &mut rows {
        quiet = row.measure(&stage, quiet).await;
    }
    let end = Instant::now() + REPEAT_PERIOD;
    for _ in 0..MAX_REPEATS {
        for row in rows.iter_mut().filter(|row| row.needs_measurement() && Instant::now() < end) {
            quiet = row.measure(&stage, quiet).await;
        }
    }
    report(&rows)
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == COMPILE) {
        return eigenshift_plugin::compile::child(std::env::args_os().skip(2));
    }
    // `cargo xtask bench` also passes the name of the bench.
    let names: Vec<String> = arguments.into_iter().filter(|name| name != "attacks").collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    if runtime.block_on(run(&names)) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
