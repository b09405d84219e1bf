//! The checks that are single commands of cargo: formatting, lints, licences, advisories, and the tests outside the suite.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, bail};
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::stages::run::Skipped;
use crate::{demo_plugin, fuzz, mcl};

/// Fails if a toolchain component is missing. `subcommand` is the cargo subcommand that the component provides.
fn require(workspace: &Workspace, subcommand: &str, component: &str) -> Result<()> {
    let what = format!("`cargo {subcommand}` is needed (`rustup component add {component}` installs it), but it");
    workspace::run_quietly(workspace.cargo(&workspace.root).args([subcommand, "--version"]), &what).map(drop)
}

pub fn require_linters(workspace: &Workspace) -> Result<()> {
    require(workspace, "fmt", "rustfmt")?;
    require(workspace, "clippy", "clippy")
}

pub fn formatting(workspace: &Workspace) -> Result<()> {
    for folder in [&workspace.root, &workspace.plugins(), &fuzz::folder(workspace), &mcl::folder(workspace)] {
        let what = format!("cargo fmt in {} (run `cargo fmt --all` there)", folder.display());
        workspace::run(workspace.cargo(folder).args(["fmt", "--all", "--check"]), &what)?;
    }
    Ok(())
}

pub fn lints(workspace: &Workspace) -> Result<()> {
    clippy(workspace, &workspace.root).and(clippy(workspace, &workspace.plugins()))
}

/// Lints all targets of the workspace in `folder`. Clippy keeps its results apart from those of builds, so neither invalidates the other.
pub fn clippy(workspace: &Workspace, folder: &Path) -> Result<()> {
    let mut clippy = workspace.cargo(folder);
    clippy.args(["clippy", "--workspace", "--all-targets", "--locked", "--keep-going", "--", "-D", "warnings"]);
    workspace::run(&mut clippy, &format!("cargo clippy in {}", folder.display()))
}

pub fn doctests(workspace: &Workspace) -> Result<()> {
    let mut cargo = workspace.cargo(&workspace.root);
    workspace::run_quietly(cargo.args(["test", "--workspace", "--locked", "--doc"]), "the examples in comments")
        .map(drop)
}

/// Tests the plugins natively: their logic does not need WebAssembly. This also compiles the frozen sources of each release.
pub fn plugin_tests(workspace: &Workspace) -> Result<()> {
    demo_plugin::check(workspace)?;
    let mut cargo = workspace.cargo(&workspace.plugins());
    workspace::run_quietly(cargo.args(["test", "--workspace", "--locked"]), "the plugins' tests").map(drop)
}

/// Returns the path of `cargo-deny` or `cargo-nextest`.
pub fn tool(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    let what = "cargo-deny (checks licences) and cargo-nextest (runs tests)";
    Ok(packages::python(workspace, &workspace.root.join("xtask/tools"), "tools", what)?.join("bin").join(name))
}

fn deny(workspace: &Workspace, arguments: &[&str]) -> Result<()> {
    let deny = tool(workspace, "cargo-deny")?;
    for folder in [&workspace.root, &workspace.plugins()] {
        let mut check = Command::new(&deny);
        check.current_dir(folder).arg("--locked").arg("--manifest-path").arg(folder.join("Cargo.toml"));
        check.arg("--config").arg(workspace.root.join("deny.toml")).args(arguments);
        workspace::run(&mut check, &format!("cargo-deny in {}", folder.display()))?;
    }
    Ok(())
}

pub fn licences(workspace: &Workspace) -> Result<()> {
    deny(workspace, &["check", "licenses", "bans", "sources"])
}

/// Checks the dependencies against RustSec's database, if this machine has a copy. No stage downloads one.
pub fn advisories(workspace: &Workspace) -> Result<()> {
    let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo"))).unwrap_or_default();
    let mut entries = cargo_home.join("advisory-dbs").read_dir().into_iter().flatten().flatten();
    if !entries.any(|entry| entry.path().is_dir()) {
        let deny = tool(workspace, "cargo-deny")?;
        bail!(Skipped(format!("there is no advisory database; `{} fetch db` downloads it", deny.display())));
    }
    // Offline, cargo-deny cannot download crates either.
    for folder in [&workspace.root, &workspace.plugins()] {
        workspace::run(workspace.cargo(folder).args(["fetch", "--locked", "--quiet"]), "cargo fetch")?;
    }
    deny(workspace, &["--offline", "check", "advisories"])
}
