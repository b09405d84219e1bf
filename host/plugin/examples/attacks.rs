//! `cargo xtask bench attacks`: measure how much each attack slows down another tenant's calls. A tenant is one AVS on
//! the plugin host.
//!
//! Prints three figures for each attack: the p99 of the other tenant's calls during the attack, divided by the p99
//! without it, the difference of the two in milliseconds, and the same ratio for the median.
//!
//! An attack is *noticeable* when it more than doubles the p99 and adds more than a millisecond. With four operators, the
//! aggregator waits for six calls per task, so a smaller effect makes a task of 18 ms (the p99 of `bench hosting`) at
//! most a third longer. Other programs and the kernel can also slow down calls. So the bench repeats a measurement in
//! which an attack is noticeable. It fails when the attack is noticeable each time, or when there is no valid measurement.
//!
//! Arguments: names of attacks, in quotation marks. Without arguments, all attacks run.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first surprise"
)]

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eigenshift_plugin::Compiler;
use eigenshift_testing::sandbox::attacks::{Attack, attacks};
use eigenshift_testing::sandbox::fixtures::{chain, task};
use eigenshift_testing::sandbox::stage::Stage;

/// Calls of the other tenant during one attack.
const CALLS: usize = 300;
/// Delay between two calls.
const CALL_INTERVAL: Duration = Duration::from_millis(2);
/// The bench fails when an attack is noticeable in this many valid measurements.
const TRIES: usize = 4;
/// Maximum number of measurements of one attack, valid and invalid ones together.
const MEASUREMENTS: usize = 8;
/// An attack is noticeable when it slows calls down by more than this factor, and by more than this time.
const MAX_FACTOR: f64 = 2.0;
const MAX_ADDED: Duration = Duration::from_millis(1);
/// A measurement is valid when the p99 before and after the attack differ by less than this factor.
const MAX_BASELINE_DRIFT: f64 = 2.0;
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

impl Slowdown {
    fn is_noticeable(self) -> bool {
        self.times > MAX_FACTOR && self.added > MAX_ADDED
    }
}

struct Others(Arc<Stage>);

impl Others {
    /// Returns the median and the p99 of the other tenant's calls.
    async fn latency(&self) -> [Duration; 2] {
        let mut times = Vec::with_capacity(CALLS);
        for _ in 0..CALLS {
            let start = Instant::now();
            self.0.other.on_task_request(&task(), chain()).await.unwrap();
            times.push(start.elapsed());
            tokio::time::sleep(CALL_INTERVAL).await;
        }
        times.sort();
        [50, 99].map(|percent| times[CALLS * percent / 100])
    }

    /// Measures how much the attack slows down the other tenant's calls. Returns `None` when the measurement is
    /// invalid. Adds a message to `wrong` when the attack itself does not end with its expected outcome.
    async fn slowed(&self, attack: &Arc<Attack>, wrong: &mut Vec<String>) -> Option<Slowdown> {
        let loaded = self.0.load(attack).await.ok();
        let [quiet_median, before] = self.latency().await;
        let stop = Arc::new(AtomicBool::new(false));
        let attacker = tokio::spawn({
            let stage = Arc::clone(&self.0);
            let attack = Arc::clone(attack);
            let stop = Arc::clone(&stop);
            async move { stage.attack(&attack, loaded.as_ref(), &stop).await }
        });
        let [median, during] = self.latency().await;
        stop.store(true, Ordering::Release);
        wrong.extend(attacker.await.unwrap());
        let [_, after] = self.latency().await;
        eprintln!("{}: {before:?} before it, {during:?} during it, {after:?} after it", attack.name);
        // Compare with the slower of the two quiet phases: the machine's own noise is not the attack's effect.
        let least = before.min(after);
        let quiet = before.max(after);
        let times = during.as_secs_f64() / quiet.as_secs_f64();
        let steady = quiet.as_secs_f64() <= MAX_BASELINE_DRIFT * least.as_secs_f64();
        steady.then_some(Slowdown {
            times,
            added: during.saturating_sub(quiet),
            median_times: median.div_duration_f64(quiet_median),
        })
    }
}

async fn measure(names: &[String]) -> bool {
    let directory = tempfile::tempdir().unwrap();
    let compiler = Compiler::Child { program: std::env::current_exe().unwrap(), args: vec![COMPILE.into()] };
    let others = Others(Arc::new(Stage::new(directory.path(), compiler, DEADLINE).await));
    let mut worst = 0.0_f64;
    let mut max_added = Duration::ZERO;
    let mut fine = true;
    let wanted = |attack: &Attack| names.is_empty() || names.iter().any(|name| name == attack.name);
    let attacks: Vec<Attack> = attacks().into_iter().filter(wanted).collect();
    if attacks.is_empty() {
        eprintln!("no attack has one of these names: {}", names.join(", "));
        return false;
    }
    for attack in attacks.into_iter().map(Arc::new) {
        let mut measured = Vec::new();
        let mut wrong = Vec::new();
        for _ in 0..MEASUREMENTS {
            measured.extend(others.slowed(&attack, &mut wrong).await);
            if measured.iter().any(|slowed: &Slowdown| !slowed.is_noticeable())
                || measured.len() >= TRIES
                || !wrong.is_empty()
            {
                break;
            }
        }
        let name = attack.name.replace(' ', "_");
        match measured.into_iter().min_by(|one, other| one.times.total_cmp(&other.times)) {
            Some(best) => {
                println!("attack_{name}_others_p99_times {:.2} x", best.times);
                println!("attack_{name}_others_p99_added_ms {:.2} ms", best.added.as_secs_f64() * 1e3);
                println!("attack_{name}_others_p50_times {:.2} x", best.median_times);
                (worst, max_added) = (worst.max(best.times), max_added.max(best.added));
                fine &= !best.is_noticeable();
            }
            None => wrong.push(format!("{name}: no valid measurement, because the machine is too busy")),
        }
        for wrong in wrong {
            eprintln!("{wrong}");
            fine = false;
        }
    }
    println!("attack_worst_others_p99_times {worst:.2} x");
    println!("attack_worst_others_p99_added_ms {:.2} ms", max_added.as_secs_f64() * 1e3);
    fine
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == COMPILE) {
        return eigenshift_plugin::compile::child(std::env::args_os().skip(2));
    }
    // `cargo xtask bench` also passes the name of the bench.
    let names: Vec<String> = arguments.into_iter().filter(|name| name != "attacks").collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    if runtime.block_on(measure(&names)) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
