//! Follow the web service's example in one language, and compare the output with the page. Also run `team localnet` with a production
//! launch file, with shared state, and in the example `price-mirror`.

use anyhow::{Context, Result};
use eigenshift_testing::eigenlayer_contracts;
use eigenshift_testing::process::default_ports;
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::setup::{chain_tools, guests};

use super::script::{script, script_for};
use super::{read, run_script_in, section};
use crate::suite::Suite;

const PAGE: &str = "docs/teams/web-service.md";
/// At this heading, the example's network has a declined question.
const FIX_HEADING: &str = "## Ship a fix";
const READER: &str = include_str!("localnet.sh");

/// Also follows the two guides whose examples run on this network.
pub fn in_rust(workspace: &Workspace) -> Result<()> {
    let diagnose = script(&read(workspace, "docs/teams/diagnose.md")?);
    let release = script(section(&read(workspace, "docs/teams/release.md")?, "## The next version", "## Roll back")?);
    follow(workspace, "rust", &format!("before_diagnose\n{diagnose}"), &format!("before_release\n{release}"))
}

pub fn in_other_languages(workspace: &Workspace) -> Result<()> {
    ["go", "typescript", "python"].into_iter().try_for_each(|language| follow(workspace, language, "", ""))
}

pub fn launch_file(workspace: &Workspace) -> Result<()> {
    run(workspace, "a local network", "unset EIGENSHIFT_EIGENLAYER\ncheck_launch_file operator-set").map(drop)
}

pub fn shared_state(workspace: &Workspace) -> Result<()> {
    run(workspace, "a local network with shared state", "check_shared_state").map(drop)
}

pub fn price_mirror(workspace: &Workspace) -> Result<()> {
    let commands = script(&read(workspace, "examples/price-mirror/README.md")?);
    let tools = chain_tools::install(workspace)?;
    let variables = format!("export ANVIL='{}' CAST='{}'", tools.anvil.display(), tools.cast.display());
    run(workspace, "the example price-mirror", &format!("{variables}\ncd eigenshift\n{commands}")).map(drop)
}

pub fn launch_file_on_eigenlayer(workspace: &Workspace) -> Result<()> {
    for kind in ["stake-registry", "operator-set", "ecdsa-operator-set"] {
        let commands = format!(
            "export EIGENSHIFT_EIGENLAYER='{}'\ncheck_launch_file {kind}\ngrep '\"{kind}\"' localnet/my-avs.toml",
            eigenlayer_contracts().display()
        );
        run(workspace, &format!("a local network of the kind {kind}"), &commands)?;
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
    run_script_in(workspace, "localnet", what, &script)
}

fn follow(workspace: &Workspace, language: &str, before_fix: &str, after_fix: &str) -> Result<()> {
    let page = read(workspace, PAGE)?;
    let (start, fix) =
        page.split_once(FIX_HEADING).with_context(|| format!("{PAGE} has no heading \"{FIX_HEADING}\""))?;
    let start = script_for(start, Some(language));
    let fix = script_for(fix, Some(language));
    let commands = format!("{start}{before_fix}{fix}{after_fix}stop_network INT\ncheck_no_node_compiled");
    run(workspace, &format!("the web service's example in {language}"), &commands).map(drop)
}
