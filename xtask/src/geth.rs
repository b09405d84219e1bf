//! The stage `geth` and the `rpc-` benchmarks: real nodes on a production client without archive state.
//!
//! Both run the debug build, or the program in `EIGENSHIFT_PROGRAM`. `EIGENSHIFT_GETH` names an existing geth.
//! The benchmarks that depend on speed run the release build.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use eigenshift_build::go::check_version;
use eigenshift_testing::nodes::Geth;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::node;
use crate::suite::{Group, Options, Suite};

/// Needs Go 1.25. Go's checksum database verifies the download.
const VERSION: &str = "v1.17.10";

/// The tests that CI runs. The stage `geth` has the others.
fn is_in_ci(test: &str) -> bool {
    test == "geth::questions_outlive_an_outage_beyond_the_state_of_a_full_node::batched"
        || test.starts_with("geth::refunds::")
        || test.starts_with("geth::launch::a_launch_beyond")
}

pub fn prepare(workspace: &Workspace) -> Result<()> {
    program(workspace).map(drop)
}

pub fn in_ci(workspace: &Workspace) -> Result<()> {
    let options = options(workspace)?;
    Suite::build(workspace)?.run_group(Group::Geth, is_in_ci, &options)
}

pub fn stage(workspace: &Workspace) -> Result<()> {
    let options = options(workspace)?;
    Suite::build(workspace)?.run_group(Group::Geth, |test| !is_in_ci(test), &options)
}

/// Runs the benchmark whose function has this name.
pub fn bench(workspace: &Workspace, function: &str) -> Result<()> {
    let options = options(workspace)?;
    Suite::build(workspace)?.run_group(Group::GethBench, |test| test.ends_with(function), &options)
}

/// As [`bench()`], with the release build unless `EIGENSHIFT_PROGRAM` is set.
pub fn bench_release(workspace: &Workspace, function: &str) -> Result<()> {
    let mut options = options(workspace)?;
    if std::env::var_os("EIGENSHIFT_PROGRAM").is_none() {
        options.variables.push(("EIGENSHIFT_PROGRAM", node::build_release(workspace)?));
    }
    Suite::build(workspace)?.run_group(Group::GethBench, |test| test.ends_with(function), &options)
}

fn options(workspace: &Workspace) -> Result<Options> {
    let mut variables = vec![(Geth::VARIABLE, program(workspace)?)];
    variables.extend(path_in("EIGENSHIFT_PROGRAM")?.map(|path| ("EIGENSHIFT_PROGRAM", path)));
    Ok(Options { variables, serial: true })
}

/// Reads a path from the environment, and makes it absolute, because the tests run in other folders.
fn path_in(variable: &str) -> Result<Option<PathBuf>> {
    let path = std::env::var_os(variable).map(std::fs::canonicalize).transpose();
    path.with_context(|| format!("{variable} must be the path of a program"))
}

/// Returns the path of geth. Builds it into the cache folder if it is missing.
fn program(workspace: &Workspace) -> Result<PathBuf> {
    if let Some(path) = path_in(Geth::VARIABLE)? {
        return Ok(path);
    }
    let what = format!("geth {VERSION} (an Ethereum client)");
    let folder = packages::cached(workspace, &format!("geth-{VERSION}"), &what, |folder| {
        check_version(&workspace.root)?;
        let mut go = crate::go::command(workspace, Path::new("go"), &workspace.root);
        go.args(["install", "-ldflags=-s -w", &format!("github.com/ethereum/go-ethereum/cmd/geth@{VERSION}")]);
        go.env("GOBIN", folder).env("GOTOOLCHAIN", "local");
        workspace::run_quietly(&mut go, "go install").map(drop)
    })?;
    Ok(folder.join("geth"))
}
