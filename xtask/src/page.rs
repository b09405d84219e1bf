//! Check what an operator sees of a node: the page in a browser, the metrics, the dashboard and the alerts.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::Suite;

/// Files in `docs/monitoring` that refer to metrics.
const MONITORING: [&str; 2] = ["alerts.yml", "dashboard.json"];

/// The stage `page`.
pub fn stage(workspace: &Workspace) -> Result<()> {
    let folder = workspace.root.join("target/xtask/page");
    open_page(workspace, &folder)?;
    let metrics = std::fs::read_to_string(folder.join("metrics.txt")).context("the page's test left no metrics")?;
    monitoring(workspace, &folder.join("metrics.txt"), &metrics)
}

/// Runs the stage's test, and copies its screenshot into the documentation.
pub fn command(workspace: &Workspace) -> Result<()> {
    let folder = workspace.root.join("target/xtask/page");
    open_page(workspace, &folder)?;
    let picture = workspace.root.join("docs/images/page.png");
    std::fs::copy(folder.join("page.png"), &picture).with_context(|| format!("cannot write {}", picture.display()))?;
    println!("the screenshot of the page is in {}", picture.display());
    Ok(())
}

/// Opens the page of a node in Chromium while the demo runs.
fn open_page(workspace: &Workspace, folder: &Path) -> Result<()> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    let source = workspace.root.join("xtask/page");
    let modules = packages::npm(workspace, &source, "page", "Chromium and puppeteer (to look at the page)")?;
    let library = modules.join("node_modules/htm/preact/standalone.module.js");
    ensure!(
        std::fs::read(&library)? == std::fs::read(workspace.root.join("host/api/page/preact.js"))?,
        "host/api/page/preact.js is not {}: copy it",
        library.display()
    );
    std::fs::create_dir_all(folder)?;
    // Node.js looks for packages beside the script.
    let script = folder.join("test.mjs");
    std::fs::copy(source.join("test.mjs"), &script)?;
    let link = folder.join("node_modules");
    drop(std::fs::remove_file(&link));
    std::os::unix::fs::symlink(modules.join("node_modules"), &link)?;
    let mut node = workspace.child("node", folder);
    node.arg(&script).arg(workspace.target().join("debug/eigenshift")).arg(folder);
    node.env("EIGENSHIFT_COMPONENTS", workspace.components());
    // The package then brings the system libraries that Chromium needs.
    node.env("AWS_EXECUTION_ENV", "AWS_Lambda_nodejs20.x");
    workspace::run_quietly(&mut node, "the page in Chromium").map(drop)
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
fn promtool(workspace: &Workspace) -> Result<PathBuf> {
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
