//! Prints the figures of `cargo xtask bench swap`, one on each line: `name value unit`.
//!
//! Runs twenty swaps and five roll-backs at fifty tasks per second. A test does the same with less load. The program
//! fails if a task is lost, fails, or is answered by a version other than its own.
#![allow(clippy::expect_used, reason = "a bench stops at the first error")]

use std::process::ExitCode;
use std::time::Duration;

use eigenshift_plugin::Compiler;
use eigenshift_testing::cluster::rounds::{self, Scale};

/// The argument with which this program is started to compile a plugin, as a node does.
const COMPILE: &str = "compile-plugin";

/// The 50 tasks between two swaps take one second.
const SCALE: Scale =
    Scale { operators: 4, tasks_per_second: 50, open: 128, swaps: 20, roll_backs: 5, functions: 16, between: 50 };

fn print(name: &str, value: Duration) {
    println!("{name} {:.1} ms", value.as_secs_f64() * 1e3);
}

fn percentile(sorted: &[Duration], percent: usize) -> Duration {
    let at = (sorted.len() * percent / 100).min(sorted.len().saturating_sub(1));
    sorted.get(at).copied().unwrap_or_default()
}

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next().is_some_and(|first| first == COMPILE) {
        return eigenshift_plugin::compile::child(arguments);
    }
    let compiler = Compiler::this_executable([COMPILE.into()]).expect("this program has a path");
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let figures = runtime.block_on(rounds::run(&SCALE, compiler));
    // The longest gap between two tasks during a version change, minus the usual gap.
    let usual = percentile(&figures.usual_gaps, 50);
    print("swap_pause_ms", figures.gaps.last().copied().unwrap_or_default().saturating_sub(usual));
    print("swap_ready_ms", percentile(&figures.ready, 50));
    print("swap_task_p99_ms", percentile(&figures.swapping, 99));
    print("swap_steady_task_p99_ms", percentile(&figures.steady, 99));
    println!("swap_tasks_per_second {:.1} 1/s", figures.rate);
    ExitCode::SUCCESS
}
