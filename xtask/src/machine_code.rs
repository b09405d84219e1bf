//! Keeps the release build short: each crate has a budget of optimized machine code.
//!
//! The optimizer takes about a minute for each megabyte that it emits. Unlike that time, the size does not depend on the machine's load.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite;

const BUDGETS: &str = "xtask/machine-code.txt";
/// All third-party crates share this budget, so that a new one counts too.
const DEPENDENCIES: &str = "dependencies";

/// KiB, by crate.
type Sizes = BTreeMap<String, u64>;

/// Runs a cargo command that builds the release program, and fails if a crate exceeds its budget.
pub fn build_within_budgets(workspace: &Workspace, cargo: &mut Command, what: &str) -> Result<()> {
    let messages = suite::build_messages(cargo, what)?;
    if !cfg!(all(target_arch = "x86_64", target_os = "linux")) {
        eprintln!("the budgets in {BUDGETS} are not checked: they are for Linux on x86_64");
        return Ok(());
    }
    let budgets =
        std::fs::read_to_string(workspace.root.join(BUDGETS)).with_context(|| format!("cannot read {BUDGETS}"))?;
    let budgets = parse_budgets(&budgets)?;
    let sizes = measure(&messages)?;
    eprintln!("{:<28}{:>8}{:>8}", "optimized machine code", "KiB", "budget");
    for (name, size) in &sizes {
        eprintln!("{name:<28}{size:>8}{:>8}", budgets.get(name).unwrap_or(&0));
    }
    compare(&sizes, &budgets)
}

fn parse_budgets(text: &str) -> Result<Sizes> {
    let parse = |line: &str| {
        let budget = line.split_once(' ').and_then(|(name, size)| Some((name.to_owned(), size.trim().parse().ok()?)));
        budget.with_context(|| format!("{BUDGETS}: expected a crate's name and a number of KiB, found {line:?}"))
    };
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#')).map(parse).collect()
}

/// The budget's name and the file of an optimized library or program, from one of cargo's JSON messages.
fn optimized_artifact(line: &str) -> Option<(String, PathBuf)> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    let text = |pointer: &str| message.pointer(pointer)?.as_str();
    let name = if text("/package_id")?.starts_with("registry+") { DEPENDENCIES } else { text("/target/name")? };
    (text("/profile/opt_level")? != "0").then_some((name.replace('_', "-"), text("/filenames/0")?.into()))
}

fn measure(messages: &str) -> Result<Sizes> {
    let mut bytes = Sizes::new();
    for (name, file) in messages.lines().filter_map(optimized_artifact) {
        *bytes.entry(name).or_default() += code_bytes(&file)?;
    }
    Ok(bytes.into_iter().map(|(name, bytes)| (name, bytes.div_ceil(1024))).collect())
}

/// The size of all `.text` sections in a library or a program.
fn code_bytes(file: &Path) -> Result<u64> {
    let sections = workspace::run_quietly(Command::new("size").arg("-A").arg(file), "`size`, from binutils")?;
    let code = sections.lines().filter(|line| line.starts_with(".text"));
    Ok(code.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum())
}

fn compare(sizes: &Sizes, budgets: &Sizes) -> Result<()> {
    let mut faults = Vec::new();
    for (name, size) in sizes {
        let budget = budgets.get(name).copied().unwrap_or_default();
        faults.extend((*size > budget).then(|| format!("{name} has {size} KiB, and a budget of {budget} KiB")));
    }
    // Otherwise the check would pass if it measured nothing.
    let unused = budgets.keys().filter(|name| sizes.get(*name).is_none_or(|size| *size == 0));
    faults.extend(unused.map(|name| format!("{name} has a budget, but no optimized code")));
    ensure!(
        faults.is_empty(),
        "the optimized machine code does not match {BUDGETS}; see \"Keep builds fast\" in CONTRIBUTING.md:\n  {}",
        faults.join("\n  ")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_crate_fails_above_its_budget_or_without_one() {
        let artifact = |id: &str, name: &str, level: &str| {
            let filenames = [std::env::current_exe().unwrap()];
            json!({ "package_id": id, "target": { "name": name }, "profile": { "opt_level": level }, "filenames": filenames })
        };
        let messages = [
            artifact("path+file:///host/ledger#eigenshift-ledger@0.6.0", "eigenshift_ledger", "3"),
            artifact("git+file:///clone#eigenshift-team@0.6.0", "eigenshift_team", "0"),
            artifact("registry+index#serde@1.0.0", "serde", "3"),
            artifact("registry+index#tokio@1.0.0", "tokio", "z"),
        ];
        let sizes = measure(&messages.map(|message| message.to_string()).join("\n")).unwrap();
        let size = sizes["eigenshift-ledger"];
        assert!(size > 100 && sizes[DEPENDENCIES] >= 2 * size - 1, "{sizes:?}");
        let check = |budgets: &str| {
            let budgets = parse_budgets(&format!("# KiB\n{DEPENDENCIES} {}\n{budgets}", 2 * size)).unwrap();
            compare(&sizes, &budgets).map_err(|error| error.to_string())
        };
        assert_eq!(check(&format!("eigenshift-ledger   {size}")), Ok(()));
        for budgets in [format!("eigenshift-ledger {}", size - 1), String::new()] {
            assert!(check(&budgets).unwrap_err().contains(&format!("eigenshift-ledger has {size} KiB")));
        }
        assert!(
            check(&format!("eigenshift-ledger {size}\neigenshift-team 1")).unwrap_err().contains("no optimized code")
        );
    }

    #[test]
    fn each_crate_of_the_program_has_a_budget_or_is_not_optimized() {
        let read = |file: &str| std::fs::read_to_string(eigenshift_testing::root().join(file)).unwrap();
        let budgets = parse_budgets(&read(BUDGETS)).unwrap();
        let manifest = read("Cargo.toml");
        let crates =
            manifest.lines().filter(|line| line.contains("path = \"host/")).filter_map(|line| line.split(' ').next());
        for name in crates.chain(["eigenshift"]) {
            assert_ne!(budgets.contains_key(name), manifest.contains(&format!("\n{name}.opt-level = 0\n")), "{name}");
        }
    }
}
