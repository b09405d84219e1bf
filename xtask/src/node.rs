//! `cargo xtask bench node`: the size of the program, how fast a node starts, and what an idle one costs.
//!
//! The node is operator 1 of the price oracle, alone, on a local chain.

use std::fs;
use std::path::PathBuf;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use eigenshift_testing::nodes::{Anvil, ChainNode, Mining, Node, example};
use eigenshift_testing::process::{Running, free_port};
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::wait::Wait;

/// The interval is the resolution of the measured start time.
const READY_WAIT: Wait = Wait { timeout: Duration::from_secs(60), interval: Duration::from_millis(5) };
/// The wait before the idle node is measured, and the duration of the measurement.
const SETTLE_DELAY: Duration = Duration::from_secs(10);
const IDLE_DURATION: Duration = Duration::from_secs(30);

fn cpu_seconds(process: &Running) -> Result<f64> {
    let text = process.proc("stat");
    // The program's name is in parentheses, and may contain spaces.
    let (_, fields) = text.rsplit_once(')').context("unexpected format in /proc")?;
    let ticks = fields.split_whitespace().skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / 100.0)
}

/// Builds the program as it is released, checks its budgets of machine code, and returns its path.
pub fn build_release(workspace: &Workspace) -> Result<PathBuf> {
    let mut build = workspace.cargo(&workspace.root);
    build.args(["build", "--release", "--locked", "--package", "eigenshift"]);
    crate::machine_code::build_within_budgets(workspace, &mut build, "building eigenshift")?;
    Ok(workspace.target().join("release/eigenshift"))
}

pub fn bench(workspace: &Workspace) -> Result<()> {
    let program = build_release(workspace)?;
    println!("binary_mib {:.1} MiB", fs::metadata(&program)?.len() as f64 / f64::from(1 << 20));

    let folder = workspace.root.join("target/xtask/node");
    workspace::remove_folder(&folder)?;
    fs::create_dir_all(&folder)?;
    let chain = ChainNode::start(Anvil::MAINNET_FINALITY, free_port(), &folder);
    example::deploy(&program, chain.url());
    chain.set_mining(Mining::EverySecond);

    let mut node = Node::new(&program, &folder);
    example::configure(&node, 1, chain.url());
    node.start(&["--bootstrap", "price-oracle"]);
    READY_WAIT.until("the cluster is bootstrapped", || node.get("/readyz"))?;
    node.stop();

    let start = Instant::now();
    node.start(&[]);
    READY_WAIT.until("the node is ready", || node.get("/readyz"))?;
    println!("start_ready_ms {} ms", start.elapsed().as_millis());
    let process = node.process.as_ref().context("the node is not running")?;
    sleep(SETTLE_DELAY);
    let before = cpu_seconds(process)?;
    sleep(IDLE_DURATION);
    println!("idle_cpu_percent {:.2} %", (cpu_seconds(process)? - before) / IDLE_DURATION.as_secs_f64() * 100.0);
    println!("idle_rss_mib {:.1} MiB", process.memory_kib("VmRSS") as f64 / 1024.0);
    node.stop();
    Ok(())
}
