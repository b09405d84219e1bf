//! `cargo xtask peers`: measures EigenShift, a central aggregator and etcd with the Go program `testing/peers`, prints a table, and draws
//! the chart in `docs/`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, anyhow, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{chain_tools, guests};
use plotters::prelude::*;

use crate::{go, languages, node};

/// The folder of the Go module.
pub const MODULE: &str = "testing/peers";

const PLUGIN: &str = "incredible-squaring";

/// A system's name in the figures, its label, and the colour of its bars.
type System = (&'static str, &'static str, RGBColor);

const SYSTEMS: [System; 4] = [
    ("eigenshift", "EigenShift", RGBColor(37, 99, 235)),
    ("baseline", "EigenShift, earlier release", RGBColor(147, 180, 245)),
    ("central", "central aggregator", RGBColor(100, 112, 125)),
    ("etcd", "etcd, two writes", RGBColor(154, 165, 177)),
];

/// The plugins of the hosting benchmark, and the number of AVSs for each. The large ones take long to compile.
const HOSTED: [(&str, &str); 3] = [(PLUGIN, "100"), ("incredible-squaring-go", "20"), ("incredible-squaring-js", "10")];

/// For each row of the table: the figure's name and its label.
const ROWS: [(&str, &str); 22] = [
    ("idle_p50_ms", "idle latency, median (ms)"),
    ("idle_p99_ms", "idle latency, 99th percentile (ms)"),
    ("early_p50_ms", "idle latency with `early=true`, median (ms)"),
    ("load_clients", "concurrent clients under load"),
    ("load_p50_ms", "latency under load, median (ms)"),
    ("load_p99_ms", "latency under load, 99th percentile (ms)"),
    ("tasks_per_second", "tasks per second"),
    ("lost_tasks", "lost tasks"),
    ("cpu_ms_per_task", "CPU time per task, all nodes (ms)"),
    ("rss_mib", "resident memory, all nodes (MiB)"),
    ("failover_first_ms", "from `kill -9` of the leader to the first new result (ms)"),
    ("failover_last_ms", "from `kill -9` to the end of the last open task (ms)"),
    ("failover_lost_tasks", "tasks lost in the failover"),
    ("overload_offered_per_second", "overload: requests per second"),
    ("overload_results_per_second", "overload: results per second"),
    ("overload_refused", "overload: refused requests"),
    ("overload_refusal_p99_ms", "overload: latency of a refusal, 99th percentile (ms)"),
    ("overload_closed", "overload: connections closed without a reply"),
    ("overload_close_p99_ms", "overload: time until such a close, 99th percentile (ms)"),
    ("overload_unanswered", "overload: timeouts and other errors"),
    ("overload_unsent", "overload: requests that the client had no capacity to send"),
    ("overload_peak_rss_mib", "overload: peak resident memory, all nodes (MiB)"),
];

/// For each chart: the figure's name and the title.
const CHARTS: [(&str, &str); 2] = [
    ("idle_p50_ms", "Median latency when idle, in ms (lower is better)"),
    ("tasks_per_second", "Tasks per second (higher is better)"),
];
const WIDTH: u32 = 974;
const TITLE_HEIGHT: u32 = 66;
const ROW_HEIGHT: u32 = 62;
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

    /// Returns the systems of the run. Only the baseline is optional.
    fn systems(&self) -> Vec<System> {
        let has_baseline = self.0.keys().any(|name| name.starts_with("peers_baseline_"));
        SYSTEMS.into_iter().filter(|(name, _, _)| has_baseline || *name != "baseline").collect()
    }

    /// Returns a figure, or the reason why the system has none.
    fn cell(&self, system: &str, figure: &str) -> Result<String> {
        if system == "central" && figure.starts_with("failover_") {
            Ok("no failover".to_owned())
        } else if matches!(system, "central" | "etcd") && (figure.starts_with("overload_") || figure == "early_p50_ms")
        {
            Ok("not measured".to_owned())
        } else if figure.starts_with("overload_refusal_") && self.get(system, "overload_refused")? < 1.0 {
            Ok("no refusals".to_owned())
        } else if figure.starts_with("overload_close_") && self.get(system, "overload_closed")? < 1.0 {
            Ok("none closed".to_owned())
        } else {
            self.get(system, figure).map(rounded)
        }
    }
}

/// Builds the node and the Go program, and returns the command that measures. The caller builds the plugins.
fn program(workspace: &Workspace, plugin: &str) -> Result<Command> {
    // The nodes' data goes here too: the system's temporary folder may be in memory, where a sync costs nothing.
    let folder = workspace.root.join("target/xtask/peers");
    std::fs::create_dir_all(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let executable = folder.join("peers");
    let mut build = go::command(workspace, Path::new("go"), &workspace.root.join(MODULE));
    workspace::run(build.args(["build", "-o"]).arg(&executable), "go build")?;

    let mut peers = Command::new(executable);
    peers.arg("-eigenshift").arg(node::build_release(workspace)?);
    peers.arg("-plugin").arg(workspace.components().join(format!("{plugin}.wasm")));
    peers.arg("-anvil").arg(chain_tools::install(workspace)?.anvil);
    peers.arg("-keys").arg(workspace.root.join("examples/price-oracle/keys"));
    peers.arg("-dir").arg(folder);
    Ok(peers)
}

/// `cargo xtask bench peers`: only prints the figures.
pub fn bench(workspace: &Workspace) -> Result<()> {
    workspace::run(&mut program(workspace, PLUGIN)?, "the bench")
}

/// `cargo xtask bench hosting-node`: one node process whose AVSs all have distinct components.
pub fn hosting(workspace: &Workspace) -> Result<()> {
    languages::build(workspace)?;
    for (plugin, count) in HOSTED {
        workspace::run(program(workspace, plugin)?.args(["-hosting", count, "-load-time", "30s"]), "the bench")?;
    }
    Ok(())
}

/// Returns whether a run with these flags uses the published method.
fn is_standard(flags: &[String]) -> bool {
    match flags {
        [] => true,
        [flag, _] => flag == "--baseline" || flag == "-baseline",
        _ => false,
    }
}

pub fn command(workspace: &Workspace, flags: &[String]) -> Result<()> {
    guests::build(workspace)?;
    let mut peers = program(workspace, PLUGIN)?;
    peers.args(flags);
    // A run with another method must not replace the published chart.
    if !is_standard(flags) {
        return workspace::run(&mut peers, "the bench");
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
    let systems = figures.systems();
    let labels = systems.iter().map(|(_, label, _)| *label).collect::<Vec<_>>().join(" | ");
    let mut lines = vec![format!("| Figure | {labels} |"), format!("|---|{}", "---|".repeat(systems.len()))];
    for (figure, label) in ROWS {
        let cells = systems.iter().map(|(system, _, _)| figures.cell(system, figure));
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
    let systems = figures.systems();
    let size = (WIDTH, TITLE_HEIGHT + ROW_HEIGHT * u32::try_from(systems.len())?);
    let mut picture = String::new();
    {
        let area = SVGBackend::with_string(&mut picture, size).into_drawing_area();
        area.fill(&WHITE)?;
        for ((figure, title), area) in CHARTS.into_iter().zip(area.split_evenly((1, CHARTS.len()))) {
            let values = systems.iter().map(|(system, _, _)| figures.get(system, figure));
            let values = values.collect::<Result<Vec<f64>>>()?;
            let longest = values.iter().copied().fold(0.0, f64::max);
            let height = systems.len() as f64;
            let mut chart = ChartBuilder::on(&area)
                .caption(title, (FONT, 18))
                .margin(14)
                .build_cartesian_2d(0.0..longest, 0.0..height)?;
            // Each system has a row of height 1: its label with the value, and below that its bar.
            for (row, ((_, label, colour), value)) in systems.iter().copied().zip(values).enumerate() {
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

    fn lines(system: &str, value: f64) -> String {
        ROWS.map(|(name, _)| format!("peers_{system}_{name} {value} ms\n")).concat()
    }

    #[test]
    fn the_table_and_the_chart_need_every_system() {
        let figures =
            Figures::parse(&[lines("eigenshift", 9.04), lines("central", 7.0), lines("etcd", 520.4)].concat());
        let text = table(&figures).unwrap();
        assert!(text.contains("| tasks per second | 9.0 | 7 | 520 |"), "{text}");
        assert!(text.contains("| tasks lost in the failover | 9.0 | no failover | 520 |"), "{text}");
        let picture = draw(&figures).unwrap_or_else(|error| error.to_string());
        assert!(picture.starts_with("<svg") && picture.contains("EigenShift: 9.0"), "{picture}");

        let incomplete = Figures::parse(&lines("eigenshift", 9.04));
        assert!(table(&incomplete).is_err());
        assert!(draw(&incomplete).is_err());
    }

    #[test]
    fn a_baseline_is_a_further_system_of_the_published_run() {
        let figures = Figures::parse(&SYSTEMS.map(|(system, _, _)| lines(system, 3.0)).concat());
        assert!(table(&figures).unwrap().contains("| tasks per second | 3 | 3 | 3 | 3 |"));
        assert!(draw(&figures).unwrap().contains("EigenShift, earlier release: 3"));
        assert!(is_standard(&["--baseline", "old"].map(String::from)));
        assert!(!is_standard(&["-rounds", "1"].map(String::from)));
    }
}
