//! The list of planted bugs, from the first lines of their patches.

use std::path::Path;

use anyhow::Result;

use crate::sim::planted::{Bug, bugs};

const INTRODUCTION: &str = "\
# Planted bugs

[The simulator](../internals/simulation.md#planted-bugs) must find each of these deliberate bugs.
`cargo xtask docs` generates this list from the patches in `host/sim/planted`.

| Bug | What it does | Scenario |
|---|---|---|
";

pub fn page(root: &Path) -> Result<String> {
    let mut page = INTRODUCTION.to_owned();
    for Bug { name, what, scenario, .. } in bugs(root)? {
        let scenario = scenario.map_or_else(|| "none: random seeds".to_owned(), |name| format!("`{name}`"));
        page.push_str(&format!("| `{name}` | {} | {scenario} |\n", what.replace('|', "\\|")));
    }
    Ok(page)
}
