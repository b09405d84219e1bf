//! `cargo xtask bench hosting`: measures task latency among many AVSs. Prints one figure on each line: `name value unit`.
//!
//! Three nodes run in this process, over mutual TLS on loopback, with their files on disk and an embedded chain. Each
//! node runs the same AVSs. The AVSs use three plugins in turn: incredible-squaring, price-oracle with its contracts on
//! the chain, and a hand-written one. On request, the hand-written plugin loops for ever or fills its memory. Each AVS
//! has its own contracts, operator keys and Raft group. Each node leads a third of the groups.
//!
//! A task's time runs from its creation to its end, as its leader applies them. A price-oracle task ends when its
//! transaction is in a block, so its time includes the wait for blocks. During the attack, every task of the last AVS is
//! an attack. For a node's memory, idle CPU time and start time, see `cargo xtask bench hosting-node`.
//!
//! Arguments: number of AVSs (default 100), tasks per second over all AVSs (5), seconds of each load (60).
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first error"
)]

mod load;
mod stage;

use std::process::ExitCode;
use std::time::Duration;

use eigenshift_env::Env;

use load::{Load, Times};
use stage::{Kind, Stage};

fn print(name: &str, value: f64, unit: &str) {
    println!("hosting_{name} {value:.2} {unit}");
}

fn print_times(prefix: &str, times: &Times) {
    print(&format!("{prefix}task_p50_ms"), times.percentile(None, 50), "ms");
    print(&format!("{prefix}task_p99_ms"), times.percentile(None, 99), "ms");
    for kind in Kind::ALL {
        print(&format!("{prefix}{}_task_p99_ms", kind.name()), times.percentile(Some(kind), 99), "ms");
    }
    print(&format!("{prefix}tasks"), times.count() as f64, "tasks");
    print(&format!("{prefix}tasks_failed"), times.failed as f64, "tasks");
}

async fn bench(count: usize, rate: f64, seconds: u64) {
    let env = Env::real();
    let mut stage = Stage::set(&env, count).await;
    stage.start().await;
    print("avs_count", count as f64, "AVSs");
    print("tasks_per_second", rate, "1/s");
    let load = Load::new(&stage, rate, Duration::from_secs(seconds));
    // The first load opens connections and fills caches. Its times do not count.
    load.run("warm-up").await;
    let quiet = load.run("quiet").await;
    print_times("", &quiet);
    let attack = load::Attack::start(&stage).await;
    let attacked = load.run("attacked").await;
    print("attack_calls_failed", attack.stop() as f64, "calls");
    print_times("attacked_", &attacked);
    print("attacked_over_quiet", attacked.percentile(None, 99) / quiet.percentile(None, 99), "x");
    stage.stop().await;
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|first| first == stage::COMPILE) {
        return eigenshift_plugin::compile::child(std::env::args_os().skip(2));
    }
    eigenshift_env::memory::pin_mmap_threshold();
    let numbers: Vec<f64> = arguments.iter().filter_map(|argument| argument.parse().ok()).collect();
    let number = |at: usize, default| numbers.get(at).copied().unwrap_or(default);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    runtime.block_on(bench(number(0, 100.0) as usize, number(1, 5.0), number(2, 60.0) as u64));
    ExitCode::SUCCESS
}
