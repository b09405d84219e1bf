//! Follow the tutorial in one language, and compare the output with the page. Also run `team localnet` with a production launch file,
//! and with shared state.
//!
//! A command that ends in a comment is for the language that the comment names. Each line of a `text` block must be in the output of the
//! `sh` block before it.

use anyhow::{Result, ensure};
use eigenshift_testing::docs::markdown;
use eigenshift_testing::eigenlayer_contracts;
use eigenshift_testing::process::default_ports;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::setup::{chain_tools, guests};

use super::{named_file, read, run_script_in};
use crate::suite::Suite;

const PAGE: &str = "docs/teams/tutorial.md";
const READER: &str = include_str!("localnet.sh");
/// Precedes the output of each `sh` block.
const MARK: &str = "@@ next block";

pub fn in_rust(workspace: &Workspace) -> Result<()> {
    follow(workspace, "rust")
}

pub fn in_other_languages(workspace: &Workspace) -> Result<()> {
    ["go", "typescript", "python"].into_iter().try_for_each(|language| follow(workspace, language))
}

pub fn launch_file(workspace: &Workspace) -> Result<()> {
    run(workspace, "a local network", "unset EIGENSHIFT_EIGENLAYER\ncheck_launch_file operator-set").map(drop)
}

pub fn shared_state(workspace: &Workspace) -> Result<()> {
    run(workspace, "a local network with shared state", "check_shared_state").map(drop)
}

pub fn launch_file_on_eigenlayer(workspace: &Workspace) -> Result<()> {
    for kind in ["operator-set", "ecdsa-operator-set"] {
        let commands = format!(
            "export EIGENSHIFT_EIGENLAYER='{}'\ncheck_launch_file {kind}\ngrep '\"{kind}\"' localnet/my-avs.toml",
            eigenlayer_contracts().display()
        );
        run(workspace, &format!("a local network with an {kind}"), &commands)?;
    }
    Ok(())
}

fn run(workspace: &Workspace, what: &str, commands: &str) -> Result<String> {
    guests::build(workspace)?;
    Suite::build(workspace)?;
    let _ports = default_ports();
    let script = format!(
        "cast='{}'\nexport CARGO_TARGET_DIR='{}'\n{READER}\n{commands}",
        chain_tools::install(workspace)?.cast.display(),
        // The SDK's macros are already compiled there.
        workspace.root.join("plugins/target").display(),
    );
    run_script_in(workspace, "tutorial", what, &script)
}

fn follow(workspace: &Workspace, language: &str) -> Result<()> {
    let page = read(workspace, PAGE)?;
    let mut script = String::new();
    let mut steps = 0;
    let mut expected = Vec::new();
    for block in markdown::blocks(&page) {
        let file = block.lines.first().and_then(|line| named_file(line));
        if block.info == "sh" {
            let mut lines = block.lines;
            lines.retain(|line| line.rsplit_once("  # ").is_none_or(|(_, name)| name.eq_ignore_ascii_case(language)));
            script.push_str(&format!("echo '{MARK}'\n{}\n", lines.join("\n")));
            steps += 1;
        } else if block.info == "text" {
            expected.push((steps, block));
        } else if let Some(file) = file.filter(|file| block.info == language || !file.contains('/')) {
            script.push_str(&format!("cat > {file} <<'END_OF_FILE'\n{}\nEND_OF_FILE\n", block.lines.join("\n")));
        }
    }
    script.push_str("stop_network INT\ncheck_no_node_compiled");
    let output = run(workspace, &format!("the tutorial in {language}"), &script)?;
    let mut report = String::new();
    for (step, block) in expected {
        let real = output.split(MARK).nth(step).unwrap_or_default();
        if let Some(shown) = block.lines.iter().find(|shown| !real.lines().any(|line| fits(shown, line))) {
            report.push_str(&format!("\n{PAGE}:{} shows {shown:?}, but the output is:{real}", block.line));
        }
    }
    ensure!(report.is_empty(), "the tutorial in {language}:{report}");
    Ok(())
}

/// Whether a line is the one that the page shows, where `…` stands for any text.
fn fits(shown: &str, line: &str) -> bool {
    let Some((start, more)) = shown.split_once('…') else { return shown == line };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|end| fits(more, end))
}

#[cfg(test)]
mod tests {
    use super::fits;

    #[test]
    fn only_an_ellipsis_stands_for_other_text() {
        assert!(fits("in … ms, …", "in 651 ms, my-avs"));
        assert!(!fits("in … ms", "in 651 s"));
        assert!(!fits("144", "1440"));
    }
}
