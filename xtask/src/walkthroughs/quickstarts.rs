//! Follow both quickstarts in one shell: a team ships a plugin, an operator joins and signs, and the team upgrades it.

use anyhow::{Context, Result};
use eigenshift_testing::setup::chain_tools;
use eigenshift_testing::setup::workspace::Workspace;

use super::{read, run_script, script};
use crate::shipping;

const TEAM: &str = "docs/teams/quickstart.md";
const OPERATOR: &str = "docs/operators/quickstart.md";
/// Before this heading, the team's page sends its reader through the operator's page.
const RETURN_HEADING: &str = "## Publish the descriptor";
const READER: &str = include_str!("quickstarts.sh");

pub fn follow(workspace: &Workspace) -> Result<()> {
    let team = read(workspace, TEAM)?;
    let operator = read(workspace, OPERATOR)?;
    let (before, after) =
        team.split_once(RETURN_HEADING).with_context(|| format!("{TEAM} has no heading \"{RETURN_HEADING}\""))?;
    let commands = script(&format!("{before}{operator}{after}"));
    let tools = chain_tools::install(workspace)?;
    let variables = format!(
        "anvil='{}' cast='{}' docker_registry='{}'\nexport CARGO_TARGET_DIR='{}'",
        tools.anvil.display(),
        tools.cast.display(),
        shipping::registry(workspace)?.display(),
        // The SDK's macros are already compiled there.
        workspace.root.join("plugins/target").display(),
    );
    run_script(workspace, "the commands of the quickstarts", &format!("{variables}\n{READER}\n{commands}check_outcome"))
}
