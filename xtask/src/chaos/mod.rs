//! Runs four node processes in network namespaces, injects faults from a seed, and checks the result at the contract.
//!
//! # Layout
//! - `plan` generates the faults. `run` injects them while it asks the contract questions. `checker` checks the contract's events.
//! - `network`, `endpoint`, `chain` and `nodes` are the parts that a run consists of.
//!
//! # Isolation
//! This program executes itself again as process 1 of new network, mount and PID namespaces. When that process exits, for any reason,
//! the kernel removes all processes, devices and mounts of the run. So there is no cleanup code, and concurrent runs can use the same
//! names and addresses.

mod chain;
mod checker;
mod endpoint;
mod network;
mod nodes;
mod plan;
mod run;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::search::Search;
use crate::stages::needs::{Need, require_programs};

/// `eigenshift devnet` registers this many operators, with equal stakes. Nodes are numbered from 1.
const NODES: u8 = 4;

const DEFAULT_MINUTES: u16 = 10;

#[derive(Args)]
pub struct Options {
    /// Seed of the fault plan
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,
    /// How long faults are injected
    #[arg(long, value_name = "M", default_value_t = DEFAULT_MINUTES, value_parser = clap::value_parser!(u16).range(1..))]
    minutes: u16,
    /// Use this `eigenshift` binary instead of building one
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// This process is inside the new namespaces, and writes into this folder.
    #[arg(long, hide = true, requires = "program")]
    isolated: Option<PathBuf>,
}

pub fn command(workspace: &Workspace, options: &Options) -> Result<()> {
    if options.isolated.is_none() {
        require_tools(workspace)?;
    }
    let program = match &options.program {
        Some(path) => path.canonicalize().with_context(|| format!("cannot find {}", path.display()))?,
        None => crate::suite::build_binary(workspace, "eigenshift")?,
    };
    let Some(folder) = &options.isolated else { return isolate(workspace, &program, options.seed, options.minutes) };
    ensure!(std::process::id() == 1, "`--isolated` is internal: it would change this machine's network and mounts");
    // Standard input closes when the parent ends, even by SIGKILL.
    std::thread::spawn(|| {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        std::process::exit(1);
    });
    run::run(workspace, &program, folder, options.seed, Duration::from_mins(options.minutes.into()))
}

/// The search `chaos`. A trial is a seed.
pub fn search(workspace: &Workspace) -> Result<Search<'_>> {
    let program = crate::suite::build_binary(workspace, "eigenshift")?;
    let trial = move |number: u64, time_left: Duration| {
        let minutes = u16::try_from(time_left.as_secs().div_ceil(60)).unwrap_or(u16::MAX).clamp(1, DEFAULT_MINUTES);
        let seed = number + 1;
        isolate(workspace, &program, seed, minutes)
            .with_context(|| format!("`cargo xtask chaos --seed {seed} --minutes {minutes}`"))
    };
    Ok(Search { threads: 1, trial: Box::new(trial) })
}

pub fn require_tools(workspace: &Workspace) -> Result<()> {
    let user = std::fs::metadata("/proc/self").context("`chaos` needs Linux with /proc")?.uid();
    ensure!(user == 0, "`chaos` creates network namespaces, which needs root: run it as root");
    require_programs(&[("ip", "iproute2"), ("unshare", "util-linux")])?;
    Need::Tests.provide(workspace)
}

/// Runs one seed in new namespaces. Its folder is removed only if it passes.
fn isolate(workspace: &Workspace, program: &Path, seed: u64, minutes: u16) -> Result<()> {
    let mut unshare = workspace.child("unshare", &workspace.root);
    // Nothing can be downloaded from inside.
    unshare.env("ANVIL", std::path::absolute(eigenshift_testing::anvil_program())?);
    unshare.env("EIGENSHIFT_COMPONENTS", std::path::absolute(eigenshift_testing::components())?);

    let process = std::process::id();
    let folder = workspace.target().join(format!("xtask/chaos/seed-{seed}-{process}"));
    workspace::remove_folder(&folder)?;
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    println!("seed {seed}: {minutes} min, logs in {}", folder.display());

    // This path stays valid when cargo replaces the program.
    unshare.args(["--net", "--mount", "--pid", "--fork", "--kill-child", &format!("/proc/{process}/exe"), "chaos"]);
    unshare.args(["--seed", &seed.to_string(), "--minutes", &minutes.to_string()]);
    unshare.arg("--program").arg(program).arg("--isolated").arg(&folder).stdin(Stdio::piped());
    let mut child = unshare.spawn().with_context(|| workspace::cannot_start(&unshare, "chaos"))?;
    // `wait` would close the pipe, which ends the run.
    let _pipe = child.stdin.take();
    ensure!(child.wait()?.success(), "seed {seed} failed; the logs are in {}", folder.display());
    workspace::remove_folder(&folder)
}
