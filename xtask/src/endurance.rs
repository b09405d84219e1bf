//! Runs four tests for much longer than their stage does.

use anyhow::Result;
use clap::Args;
use eigenshift_testing::setup::workspace::Workspace;

use crate::stages::needs::Need;
use crate::suite::{Options, Suite};

/// For each endurance run: its name, its test, the environment variable that sets its length, and that variable's value.
const ENDURANCE: [(&str, &str, &str, &str); 4] = [
    ("rhythm", "each_slots_task_is_answered_on_chain", "EIGENSHIFT_TASKS", "200"),
    ("kills", "every_task_is_confirmed_once", "EIGENSHIFT_KILLS", "50"),
    ("hand-overs", "soon_after_each_leadership_transfer", "EIGENSHIFT_HAND_OVERS", "100"),
    ("collections", "while_garbage_is_collected", "EIGENSHIFT_QUESTIONS", "1000"),
];

#[derive(Args)]
pub struct EnduranceArgs {
    /// Run only these: 200 tasks in a row, 50 killed leaders, 100 leadership transfers while links are broken, 1,000
    /// questions for a plugin in Go
    #[arg(value_parser = ENDURANCE.map(|(name, ..)| name))]
    names: Vec<String>,
}

pub fn command(workspace: &Workspace, EnduranceArgs { names }: &EnduranceArgs) -> Result<()> {
    if names.is_empty() || names.iter().any(|name| name == "collections") {
        Need::Go.provide(workspace)?;
    }
    Need::Tests.provide(workspace)?;
    let suite = Suite::build(workspace)?;
    for (name, test, variable, value) in ENDURANCE {
        if names.is_empty() || names.iter().any(|wanted| wanted == name) {
            suite.run_named(test, &Options { variables: vec![(variable, value.into())], serial: true })?;
        }
    }
    Ok(())
}
