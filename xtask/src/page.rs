//! Check what an operator sees of a node: the page in a browser, the metrics, the dashboard and the alerts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::Suite;

/// Files in `docs/monitoring` that refer to metrics.
const MONITORING: [&str; 2] = ["alerts.yml", "dashboard.json"];

/// Number of tasks that fill the charts of the screenshot. The stage runs fewer.
const PICTURE_TASKS: &str = "90";

/// The step `page`.
pub fn stage(workspace: &Workspace) -> Result<()> {
    let modules = install(workspace)?;
    check_sources(workspace, &modules)?;
    let folder = workspace.root.join("target/xtask/page");
    let mut test = browser_test(workspace, &modules, &folder)?;
    workspace::run_quietly(&mut test, "the page in Chromium")?;
    let metrics = std::fs::read_to_string(folder.join("metrics.txt")).context("the page's test left no metrics")?;
    monitoring(workspace, &folder.join("metrics.txt"), &metrics)
}

/// Runs the test of the healthy cluster, and copies its screenshot into the documentation.
pub fn command(workspace: &Workspace) -> Result<()> {
    let modules = install(workspace)?;
    let folder = workspace.root.join("target/xtask/page");
    let mut test = browser_test(workspace, &modules, &folder)?;
    workspace::run_quietly(test.arg("demo").env("PAGE_DEMO_TASKS", PICTURE_TASKS), "the page in Chromium")?;
    let picture = workspace.root.join("docs/images/page.png");
    std::fs::copy(folder.join("page.png"), &picture).with_context(|| format!("cannot write {}", picture.display()))?;
    println!("the screenshot of the page is in {}", picture.display());
    Ok(())
}

/// Installs the packages of `xtask/page`, and returns their `node_modules`.
fn install(workspace: &Workspace) -> Result<PathBuf> {
    let what = "Chromium, puppeteer, oxlint and TypeScript (to check the page)";
    Ok(packages::npm(workspace, &workspace.root.join("xtask/page"), "page", what)?.join("node_modules"))
}

/// Lints the page and its tests, checks the page's types, and compares the vendored library with its package.
fn check_sources(workspace: &Workspace, modules: &Path) -> Result<()> {
    let library = modules.join("htm/preact/standalone.module.js");
    ensure!(
        std::fs::read(&library)? == std::fs::read(workspace.root.join("host/api/page/preact.js"))?,
        "host/api/page/preact.js is not {}: copy it",
        library.display()
    );
    let mut lint = workspace.child(modules.join(".bin/oxlint"), &workspace.root);
    lint.args(["--deny-warnings", "--config", "xtask/page/oxlintrc.json", "--ignore-pattern", "preact.js"]);
    workspace::run_quietly(lint.args(["host/api/page", "xtask/page"]), "linting the page")?;
    let mut check = workspace.child(modules.join(".bin/tsc"), &workspace.root);
    workspace::run_quietly(check.args(["--project", "xtask/page"]), "checking the page's types").map(drop)
}

/// Builds what the tests need, and returns the command that runs them. They write their pictures into `folder`.
fn browser_test(workspace: &Workspace, modules: &Path, folder: &Path) -> Result<Command> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    std::fs::create_dir_all(folder)?;
    // Node.js looks for packages beside the scripts.
    for entry in std::fs::read_dir(workspace.root.join("xtask/page"))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "mjs") {
            std::fs::copy(entry.path(), folder.join(entry.file_name()))?;
        }
    }
    let link = folder.join("node_modules");
    drop(std::fs::remove_file(&link));
    std::os::unix::fs::symlink(modules, &link)?;
    let mut node = workspace.child("node", folder);
    node.arg("test.mjs");
    node.env("EIGENSHIFT", workspace.target().join("debug/eigenshift"));
    node.env("EIGENSHIFT_COMPONENTS", workspace.components());
    node.env("ANVIL", chain_tools::install(workspace)?.anvil);
    node.env("PAGE_KEYS", workspace.root.join("examples/price-oracle/keys"));
    node.env("PAGE_OUTPUT", folder);
    // The package then brings the system libraries that Chromium needs.
    node.env("AWS_EXECUTION_ENV", "AWS_Lambda_nodejs20.x");
    Ok(node)
}

/// Checks the format of the metrics, that the rules and the dashboard use only existing ones, and that each alert fires.
fn monitoring(workspace: &Workspace, file: &Path, metrics: &str) -> Result<()> {
    let promtool = promtool(workspace)?;
    let input = std::fs::File::open(file)?;
    let mut check = Command::new(&promtool);
    let output = workspace::run_quietly(check.args(["check", "metrics"]).stdin(input), "promtool check metrics")?;
    ensure!(output.trim().is_empty(), "promtool reports problems in the metrics: {output}");
    let exported = exported(metrics);
    let folder = workspace.root.join("docs/monitoring");
    for name in MONITORING {
        let text = std::fs::read_to_string(folder.join(name)).with_context(|| format!("cannot read {name}"))?;
        let unknown: Vec<&str> = names(&text).into_iter().filter(|name| !exported.contains(*name)).collect();
        ensure!(unknown.is_empty(), "docs/monitoring/{name} has metrics that no node exports: {}", unknown.join(", "));
    }
    let mut test = Command::new(&promtool);
    test.current_dir(&folder).args(["test", "rules", "alerts-test.yml"]);
    workspace::run_quietly(&mut test, "the test of the alerts").map(drop)
}

/// The names of all series in the text of `/metrics`.
fn exported(metrics: &str) -> BTreeSet<String> {
    let families = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    families
        .flat_map(|(name, kind)| {
            let parts: &[&str] = if kind == "histogram" { &["_bucket", "_sum", "_count"] } else { &[""] };
            parts.iter().map(move |part| format!("{name}{part}"))
        })
        .collect()
}

/// Returns the metric names that occur in `text`.
fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'));
    words.filter(|word| word.starts_with("eigenshift_")).collect()
}

/// Returns the path of Prometheus's promtool. Takes it from Debian's packages if it is not installed.
pub fn promtool(workspace: &Workspace) -> Result<PathBuf> {
    const ADVICE: &str = "promtool is missing: install Prometheus (https://prometheus.io/download)";
    let asked = Command::new("promtool").arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status();
    if asked.is_ok_and(|status| status.success()) {
        return Ok("promtool".into());
    }
    let fetch = |folder: &Path| {
        let script = "apt-get download prometheus && dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x ./usr/bin/promtool && rm *.deb";
        workspace::run_quietly(Command::new("sh").args(["-c", script]).current_dir(folder), "fetching promtool")
            .map(drop)
    };
    let folder =
        packages::cached(workspace, "prometheus", "promtool (checks metrics and alerts)", fetch).context(ADVICE)?;
    Ok(folder.join("usr/bin/promtool"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_series_are_found_in_metrics_and_in_expressions() {
        let metrics =
            "# HELP eigenshift_a_total A.\n# TYPE eigenshift_a_total counter\n# TYPE eigenshift_b histogram\n";
        let exported = exported(metrics);
        for name in names("rate(eigenshift_a_total[5m]) + sum by (le) (eigenshift_b_bucket{x=\"1\"})") {
            assert!(exported.contains(name), "{name}");
        }
        assert!(!exported.contains("eigenshift_b"));
    }
}
