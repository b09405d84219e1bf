//! The checks that are single commands of cargo: formatting, lints, licences, advisories, and the tests outside the suite.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::stages::inputs::git;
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
    let host = if workspace::lints_in_build() { lint_build(workspace) } else { clippy(workspace, &workspace.root) };
    host.and(clippy(workspace, &workspace.plugins()))
}

/// Builds all targets, and fails on any warning. Cargo repeats the warnings of a target that is already built.
fn lint_build(workspace: &Workspace) -> Result<()> {
    let mut build = workspace.cargo(&workspace.root);
    build.args(["build", "--workspace", "--all-targets", "--locked", "--keep-going", "--message-format", "json"]);
    let output = build.stderr(Stdio::inherit()).output().with_context(|| workspace::cannot_start(&build, "linting"))?;
    let diagnostics = diagnostics(&String::from_utf8_lossy(&output.stdout));
    diagnostics.iter().for_each(|text| eprintln!("{text}"));
    ensure!(output.status.success() && diagnostics.is_empty(), "the build with clippy has errors or warnings");
    Ok(())
}

/// The distinct warnings and errors in cargo's JSON messages.
fn diagnostics(messages: &str) -> BTreeSet<String> {
    let rendered = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(message.pointer("/message/rendered")?.as_str()?.to_owned())
    };
    messages.lines().filter_map(rendered).collect()
}

/// Lints all targets of the workspace in `folder`. Clippy keeps its results apart from those of builds, so neither invalidates the other.
pub fn clippy(workspace: &Workspace, folder: &Path) -> Result<()> {
    let mut clippy = workspace.cargo(folder);
    clippy.args(["clippy", "--workspace", "--all-targets", "--locked", "--keep-going", "--", "-D", "warnings"]);
    workspace::run(&mut clippy, &format!("cargo clippy in {}", folder.display()))
}

/// Lints the program with the features that `cargo install` selects. The tests enable more, such as `openapi`.
pub fn installed_features(workspace: &Workspace) -> Result<()> {
    let mut check = workspace.cargo(&workspace.root);
    check.args(["clippy", "--package", "eigenshift", "--locked", "--", "-D", "warnings"]);
    workspace::run(&mut check, "cargo clippy for the installed program")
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

/// Returns the path of `cargo-deny` or `shellcheck`.
fn tool(workspace: &Workspace, name: &str) -> Result<PathBuf> {
    let what = "cargo-deny (checks licences) and shellcheck (a linter)";
    Ok(packages::python(workspace, &workspace.root.join("xtask/tools"), "tools", what)?.join("bin").join(name))
}

pub fn ci_scripts(workspace: &Workspace) -> Result<()> {
    let mut shellcheck = workspace.child(tool(workspace, "shellcheck")?, &workspace.root);
    workspace::run(shellcheck.args([".ci/run", ".ci/dependencies", "examples/price-mirror/run.sh"]), "shellcheck")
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

/// RustSec publishes several advisories a week.
const MAX_ADVISORY_AGE_DAYS: u64 = 14;

/// The Unix time of the newest database in this folder, if it has a recent commit. The time of its download would not reveal a stale mirror.
fn recent_database(folder: &Path, now: SystemTime) -> Option<u64> {
    let committed = |database: PathBuf| git(&database, &["log", "-1", "--format=%ct"])?.parse::<u64>().ok();
    let newest = folder.read_dir().into_iter().flatten().flatten().filter_map(|entry| committed(entry.path())).max();
    newest.filter(|time| now <= SystemTime::UNIX_EPOCH + Duration::from_secs(time + MAX_ADVISORY_AGE_DAYS * 86_400))
}

/// The Unix time of this machine's RustSec database, if that is recent.
pub fn advisory_time() -> Option<u64> {
    let cargo_home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let cargo_home = cargo_home.or_else(|| Some(std::env::home_dir()?.join(".cargo")))?;
    recent_database(&cargo_home.join("advisory-dbs"), SystemTime::now())
}

/// Returns what a release says about its dependencies. Fails if an advisory applies.
pub fn advisory_statement(workspace: &Workspace) -> Result<String> {
    let database = format!("a RustSec database of the last {MAX_ADVISORY_AGE_DAYS} days");
    match advisories(workspace) {
        Ok(()) => Ok(format!("The dependencies of this release passed a check against {database}.\n")),
        Err(error) if error.is::<Skipped>() => Ok(format!(
            "The dependencies of this release were NOT CHECKED for vulnerabilities: the build lacked {database}.\n"
        )),
        Err(error) => Err(error),
    }
}

/// Checks the dependencies against RustSec's database, if this machine has a recent copy. No stage downloads one.
pub fn advisories(workspace: &Workspace) -> Result<()> {
    if advisory_time().is_none() {
        bail!(Skipped(format!(
            "there is no advisory database of the last {MAX_ADVISORY_AGE_DAYS} days; `cargo deny fetch db` downloads it"
        )));
    }
    // Offline, cargo-deny cannot download crates either.
    for folder in [&workspace.root, &workspace.plugins()] {
        workspace::run(workspace.cargo(folder).args(["fetch", "--locked", "--quiet"]), "cargo fetch")?;
    }
    deny(workspace, &["--offline", "check", "advisories"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_reported_once_for_a_library_and_its_tests() {
        let warning = r#"{"reason":"compiler-message","message":{"level":"warning","rendered":"warning: unused"}}"#;
        let finished = r#"{"reason":"build-finished","success":true}"#;
        assert!(diagnostics(finished).is_empty());
        assert_eq!(Vec::from_iter(diagnostics(&[warning, warning, finished].join("\n"))), ["warning: unused"]);
    }

    #[test]
    fn only_a_database_with_a_recent_commit_counts() {
        let folder = tempfile::tempdir().unwrap();
        let counts_after = |days: u64| {
            recent_database(folder.path(), SystemTime::now() + Duration::from_secs(days * 86_400)).is_some()
        };
        std::fs::create_dir(folder.path().join("db")).unwrap();
        assert!(!counts_after(0));
        for command in
            ["init -q", "-c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -q --allow-empty -m a"]
        {
            assert!(
                Command::new("git")
                    .current_dir(folder.path().join("db"))
                    .args(command.split(' '))
                    .status()
                    .unwrap()
                    .success()
            );
        }
        assert_eq!([13, 15].map(counts_after), [true, false]);
    }
}
