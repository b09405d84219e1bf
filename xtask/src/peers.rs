//! `cargo xtask peers`: measures EigenShift and etcd with the Go program `testing/peers`, prints a table, and draws the chart in `docs/`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{chain_tools, guests};
use plotters::prelude::*;

use crate::{go, node};

/// The folder of the Go module.
pub const MODULE: &str = "testing/peers";

/// For each system: its name in the figures, its label, and the colour of its bars.
const SYSTEMS: [(&str, &str, RGBColor); 2] =
    [("eigenshift", "EigenShift", RGBColor(37, 99, 235)), ("etcd", "etcd, two writes", RGBColor(154, 165, 177))];

/// For each row of the table: the figure's name and its label.
const ROWS: [(&str, &str); 10] = [
    ("idle_p50_ms", "idle latency, median (ms)"),
    ("idle_p99_ms", "idle latency, 99th percentile (ms)"),
    ("load_clients", "concurrent clients under load"),
    ("load_p50_ms", "latency under load, median (ms)"),
    ("load_p99_ms", "latency under load, 99th percentile (ms)"),
    ("tasks_per_second", "tasks per second"),
    ("lost_tasks", "lost tasks"),
    ("cpu_ms_per_task", "CPU time per task, all nodes (ms)"),
    ("rss_mib", "resident memory, all nodes (MiB)"),
    ("failover_ms", "from `kill -9` of the leader to the next result (ms)"),
];

/// For each chart: the figure's name and the title.
const CHARTS: [(&str, &str); 2] = [
    ("idle_p50_ms", "Median latency when idle, in ms (lower is better)"),
    ("tasks_per_second", "Tasks per second (higher is better)"),
];
const SIZE: (u32, u32) = (974, 190);
const FONT: &str = "system-ui, Helvetica, Arial, sans-serif";

/// The values that the program has printed, by name.
struct Figures(BTreeMap<String, f64>);

impl Figures {
    /// Reads lines such as `peers_etcd_idle_p50_ms 5.20 ms`.
    fn parse(text: &str) -> Self {
        let figures = text.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?.to_owned(), words.next()?.parse::<f64>().ok()?))
        });
        Self(figures.collect())
    }

    fn get(&self, system: &str, figure: &str) -> Result<f64> {
        let name = format!("peers_{system}_{figure}");
        self.0.get(&name).copied().with_context(|| format!("the bench printed no {name}"))
    }
}

/// Builds the node and the Go program, and returns the command that measures. The caller builds the plugins.
fn program(workspace: &Workspace) -> Result<Command> {
    // The nodes' data goes here too: the system's temporary folder may be in memory, where a sync costs nothing.
    let folder = workspace.root.join("target/xtask/peers");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let executable = folder.join("peers");
    let mut build = go::command(workspace, Path::new("go"), &workspace.root.join(MODULE));
    workspace::run(build.args(["build", "-o"]).arg(&executable), "go build")?;

    let mut peers = Command::new(executable);
    peers.arg("-eigenshift").arg(node::build_release(workspace)?);
    peers.arg("-plugin").arg(workspace.components().join("incredible-squaring.wasm"));
    peers.arg("-anvil").arg(chain_tools::install(workspace)?.anvil);
    peers.arg("-keys").arg(workspace.root.join("examples/price-oracle/keys"));
    peers.arg("-dir").arg(folder);
    Ok(peers)
}

/// `cargo xtask bench peers`: only prints the figures.
pub fn bench(workspace: &Workspace) -> Result<()> {
    workspace::run(&mut program(workspace)?, "the bench")
}

pub fn command(workspace: &Workspace, flags: &[String]) -> Result<()> {
    guests::build(workspace)?;
    let mut peers = program(workspace)?;
    // Flags change the method, so such a run must not replace the published chart.
    if !flags.is_empty() {
        return workspace::run(peers.args(flags), "the bench");
    }
    let output = peers.stderr(Stdio::inherit()).output().context("cannot start the bench")?;
    ensure!(output.status.success(), "the bench failed");
    let text = String::from_utf8_lossy(&output.stdout);
    println!("{text}");
    let figures = Figures::parse(&text);
    println!("{}", table(&figures)?);
    let picture = workspace.root.join("docs/images/peers.svg");
    let drawn = draw(&figures).map_err(|error| anyhow!("cannot draw: {error}"))?;
    std::fs::write(&picture, drawn).with_context(|| format!("cannot write {}", picture.display()))?;
    println!("the picture is in {}", picture.display());
    Ok(())
}

/// Returns a Markdown table with a column for each system.
fn table(figures: &Figures) -> Result<String> {
    let labels = SYSTEMS.map(|(_, label, _)| label).join(" | ");
    let mut lines = vec![format!("| Figure | {labels} |"), format!("|---|{}", "---|".repeat(SYSTEMS.len()))];
    for (figure, label) in ROWS {
        let cells = SYSTEMS.iter().map(|(system, _, _)| figures.get(system, figure).map(rounded));
        lines.push(format!("| {label} | {} |", cells.collect::<Result<Vec<_>>>()?.join(" | ")));
    }
    Ok(lines.join("\n"))
}

/// Drops the decimals that differ between runs.
fn rounded(value: f64) -> String {
    let decimals: usize = if value >= 100.0 || value.fract() == 0.0 {
        0
    } else if value >= 1.0 {
        1
    } else {
        2
    };
    format!("{value:.decimals$}")
}

fn draw(figures: &Figures) -> Result<String, Box<dyn std::error::Error>> {
    let mut picture = String::new();
    {
        let area = SVGBackend::with_string(&mut picture, SIZE).into_drawing_area();
        area.fill(&WHITE)?;
        for ((figure, title), area) in CHARTS.into_iter().zip(area.split_evenly((1, CHARTS.len()))) {
            let values = SYSTEMS.iter().map(|(system, _, _)| figures.get(system, figure));
            let values = values.collect::<Result<Vec<f64>>>()?;
            let longest = values.iter().copied().fold(0.0, f64::max);
            let height = SYSTEMS.len() as f64;
            let mut chart = ChartBuilder::on(&area)
                .caption(title, (FONT, 18))
                .margin(14)
                .build_cartesian_2d(0.0..longest, 0.0..height)?;
            // Each system has a row of height 1: its label with the value, and below that its bar.
            for (row, ((_, label, colour), value)) in SYSTEMS.into_iter().zip(values).enumerate() {
                let top = height - row as f64;
                let text = format!("{label}: {}", rounded(value));
                chart.draw_series([Text::new(text, (0.0, top - 0.15), (FONT, 16))])?;
                chart.draw_series([Rectangle::new([(0.0, top - 0.45), (value, top - 0.9)], colour.filled())])?;
            }
        }
        area.present()?;
    }
    Ok(picture)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_and_the_chart_need_every_system() {
        let lines =
            |system: &str, value: f64| ROWS.map(|(name, _)| format!("peers_{system}_{name} {value} ms\n")).concat();
        let figures = Figures::parse(&[lines("eigenshift", 9.04), lines("etcd", 520.4)].concat());
        assert!(table(&figures).unwrap().contains("| tasks per second | 9.0 | 520 |"));
        let picture = draw(&figures).unwrap_or_else(|error| error.to_string());
        assert!(picture.starts_with("<svg") && picture.contains("EigenShift: 9.0"), "{picture}");

        let incomplete = Figures::parse(&lines("eigenshift", 9.04));
        assert!(table(&incomplete).is_err());
        assert!(draw(&incomplete).is_err());
    }
}
