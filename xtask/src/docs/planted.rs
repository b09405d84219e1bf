//! The list of planted bugs, from the first lines of their patches.

use std::path::Path;

use anyhow::Result;

use crate::sim::planted::{Bug, bugs};

const TABLE_HEAD: &str = "\n| Bug | What it does | Scenario |\n|---|---|---|\n";

pub fn page(root: &Path) -> Result<String> {
    let mut page = TABLE_HEAD.to_owned();
    for Bug { name, what, scenario, .. } in bugs(root)? {
        let scenario = scenario.map_or_else(|| "none: random seeds".to_owned(), |name| format!("`{name}`"));
        page.push_str(&format!("| `{name}` | {} | {scenario} |\n", what.replace('|', "\\|")));
    }
    Ok(page)
}
