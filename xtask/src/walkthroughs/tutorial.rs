//! Follow the tutorial from an empty folder to a paid answer, on EigenLayer's contracts, and its variant on a rollup.

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::markdown;
use eigenshift_testing::eigenlayer_contracts;
use eigenshift_testing::process::default_ports;
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::Workspace;

use super::script::script;
use super::{read, run_script};
use crate::suite::Suite;

const PAGE: &str = "docs/teams/tutorial.md";
/// The first heading after the paid answer.
const NEXT_HEADING: &str = "## Ship the next version";
const READER: &str = include_str!("tutorial.sh");

/// What production adds to the page: a Safe executes two batches for the launch and one for each `team sync`, two publishers sign, and
/// four operators copy a file to their wallets.
const WALLET_ACTIONS: usize = 4 + 2 + 4;
const MAX_COMMANDS: usize = 35;

pub fn follow(workspace: &Workspace) -> Result<()> {
    let page = read(workspace, PAGE)?;
    let (to_answer, _) =
        page.split_once(NEXT_HEADING).with_context(|| format!("{PAGE} has no heading \"{NEXT_HEADING}\""))?;
    let commands = count_commands(to_answer) + WALLET_ACTIONS;
    ensure!(commands <= MAX_COMMANDS, "a paid answer takes {commands} commands, more than {MAX_COMMANDS}");
    println!("a paid answer takes {commands} commands, of which {WALLET_ACTIONS} are production's wallet actions");

    run(workspace, "the tutorial", &page)
}

pub fn follow_on_rollup(workspace: &Workspace) -> Result<()> {
    run(workspace, "an AVS on a rollup", &read(workspace, "docs/how-to/rollup.md")?)
}

fn run(workspace: &Workspace, what: &str, page: &str) -> Result<()> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    let _ports = default_ports();
    let variables = format!(
        "export EIGENSHIFT_EIGENLAYER='{}' CARGO_TARGET_DIR='{}'",
        eigenlayer_contracts().display(),
        // The SDK's macros are already compiled there.
        workspace.root.join("plugins/target").display(),
    );
    run_script(workspace, what, &format!("{variables}\n{READER}\n{}", script(page)))
}

/// Counts the commands that run a program. A line that ends with a backslash continues on the next.
fn count_commands(page: &str) -> usize {
    let blocks = markdown::blocks(page);
    let lines = blocks.iter().filter(|block| block.info == "sh").flat_map(|block| &block.lines);
    lines.filter(|line| !(line.ends_with('\\') || line.starts_with("cd ") || line.starts_with("source "))).count()
}
