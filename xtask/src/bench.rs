//! Run the benchmarks.

use std::process::Command;

use anyhow::Result;
use clap::Args;
use clap::builder::PossibleValuesParser;
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::{Group, Options, Suite};
use crate::{geth, mcl, node, peers, sim};

/// For each benchmark: its package, the example that prints the figures, and the names of its groups.
const BENCHES: [(&str, &str, &[&str]); 8] = [
    ("eigenshift-aggregation", "signatures", &["bls", "aggregation"]),
    ("eigenshift-state", "maps", &["state"]),
    ("eigenshift-plugin", "figures", &["plugin"]),
    ("eigenshift-plugin", "attacks", &["attacks"]),
    ("eigenshift-devkit", "bench", &["cluster", "scale"]),
    ("eigenshift-devkit", "swap", &["swap"]),
    ("eigenshift-devkit", "hosting", &["hosting"]),
    ("eigenshift-devkit", "chain", &["chain"]),
];

type Bench = fn(&Workspace) -> Result<()>;
/// Benchmark groups that are not measured by an example, but by other programs.
const OTHER_BENCHES: [(&str, Bench); 13] = [
    ("node", node::bench),
    ("rounds", sim::rounds),
    ("mcl", mcl::bench),
    ("peers", peers::bench),
    ("hosting-node", peers::hosting),
    ("rpc-idle-1", |workspace| geth::bench(workspace, "idle_with_one_avs")),
    ("rpc-idle-10", |workspace| geth::bench(workspace, "idle_with_ten_avss")),
    ("rpc-questions", |workspace| geth::bench(workspace, "requests_per_question")),
    ("rpc-backlog", |workspace| geth::bench(workspace, "backlog_throughput")),
    ("answers-per-block", |workspace| geth::bench_release(workspace, "answers_per_block")),
    ("next-block", |workspace| geth::bench_release(workspace, "answers_in_the_next_block")),
    ("question-cost", |workspace| geth::bench_release(workspace, "cost_of_a_question")),
    ("timing", timing),
];

/// Builds and runs an example that prints figures. The caller adds the groups.
pub fn example(workspace: &Workspace, package: &str, example: &str) -> Command {
    let mut bench = workspace.cargo(&workspace.root);
    bench.args(["run", "--release", "--locked", "--package", package, "--example", example, "--"]);
    bench
}

#[derive(Args)]
pub struct BenchArgs {
    /// Run only these groups; `timing`, which compares times with targets, runs only when it is named
    #[arg(value_parser = PossibleValuesParser::new(groups()))]
    groups: Vec<String>,
}

fn groups() -> impl Iterator<Item = &'static str> {
    let examples = BENCHES.iter().flat_map(|(_, _, groups)| groups.iter().copied());
    examples.chain(OTHER_BENCHES.iter().map(|(name, _)| *name))
}

pub fn command(workspace: &Workspace, BenchArgs { groups: names }: &BenchArgs) -> Result<()> {
    let is_wanted = |group: &str| (names.is_empty() && group != "timing") || names.iter().any(|name| name == group);
    guests::build(workspace)?;
    for (package, name, groups) in BENCHES {
        let wanted: Vec<&str> = groups.iter().copied().filter(|group| is_wanted(group)).collect();
        if !wanted.is_empty() {
            workspace::run(example(workspace, package, name).args(wanted), "the bench")?;
        }
    }
    OTHER_BENCHES.iter().filter(|(name, _)| is_wanted(name)).try_for_each(|(_, bench)| bench(workspace))
}

/// Runs the tests that compare times with targets, one at a time. They need an otherwise idle machine.
fn timing(workspace: &Workspace) -> Result<()> {
    let variables = vec![("EIGENSHIFT_OPTIMISED", node::build_release(workspace)?)];
    Suite::build(workspace)?.run_group(Group::Timing, |_| true, &Options { variables, serial: true })
}
