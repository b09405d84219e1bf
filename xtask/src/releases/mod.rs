//! Compare this checkout with earlier releases.
//!
//! `testing/releases` holds each release's frozen files and public interface. The releases' binaries are built from the git history.

pub mod api;
mod merge;
mod programs;
mod removals;
mod signatures;
pub mod solidity;
mod surface;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::{PREVIOUS, PROGRAMS_VARIABLE, RELEASE_VARIABLE, Release};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::{self, Workspace};

use self::programs::Libraries;
use self::removals::Removals;
use crate::docs;
use crate::stages::needs::Need;
use crate::stages::run::Skipped;
use crate::suite::{Group, Options, Suite};

/// Plugins whose components are frozen.
const PLUGINS: [&str; 5] =
    ["incredible-squaring", "median-weather", "message-attestor", "onchain-squares", "shared-scores"];

/// Programs that were written for a release, and their folders in `sources`. They are targets of the packages that they come from.
const SOURCES: [(&str, &str); 8] = [
    ("examples/native-callbacks/src", "native-callbacks"),
    ("plugins/http-bridge/src", "http-bridge"),
    ("plugins/templates/median-weather/rust/src", "median-weather"),
    ("plugins/message-attestor/src", "message-attestor"),
    ("plugins/onchain-squares/src", "onchain-squares"),
    ("plugins/templates/weather/rust/src", "onchain-weather"),
    ("plugins/price-oracle/src", "price-oracle"),
    ("plugins/templates/scores/rust/src", "shared-scores"),
];

/// Type and name of the key files that the frozen configuration refers to.
const KEY_FILES: [(&str, &str); 5] = [
    ("ecdsa", "operator.json"),
    ("ecdsa", "retired.json"),
    ("ecdsa", "sender.json"),
    ("ecdsa", "signing.json"),
    ("bls", "operator.bls.json"),
];

/// The tests that run a release's programs to write frozen files, each with the file that it writes last.
const WRITERS: [(&str, &str); 17] = [
    ("leaves_a_log_and_the_answers_to_it", "ledger.tar.gz"),
    ("leaves_a_pending_batch", "pending-batch.tar.gz"),
    ("leaves_a_shared_map", "shared-map.tar.gz"),
    ("leaves_the_result_of_a_long_call", "long-results"),
    ("leaves_new_projects", "projects.tar.gz"),
    ("leaves_questions_of_a_source_chain", "source-chain.tar.gz"),
    ("leaves_questions_of_an_operator_set", "operator-set.tar.gz"),
    ("leaves_release_files_and_descriptors", "shipping-format-2/descriptor.toml"),
    ("leaves_the_cursor_of_a_relay", "relay/shop.cursor"),
    ("leaves_the_files_of_a_team", "team/plan.json"),
    ("leaves_the_requests_between_members", "requests.txt"),
    ("leaves_the_files_of_a_node", "killed.tar.gz"),
    ("leaves_the_http_answers", "answers.txt"),
    ("leaves_the_messages_between_nodes", "messages.gz"),
    ("leaves_the_results_of_its_plugins", "plugins/shared-scores/tested.txt"),
    ("leaves_three_members", "three-members.tar.gz"),
    ("leaves_waiting_questions", "waiting-questions.tar.gz"),
];

fn no_history(release: Release) -> Skipped {
    Skipped(format!(
        "release {} is not in the git history: clone the repository, or run `git fetch --unshallow`",
        release.version
    ))
}

fn variables(release: Release, programs: PathBuf) -> Vec<(&'static str, PathBuf)> {
    vec![(RELEASE_VARIABLE, release.version.into()), (PROGRAMS_VARIABLE, programs)]
}

/// Builds what [`previous`] runs.
pub fn prepare_previous(workspace: &Workspace) -> Result<()> {
    programs::find(workspace, PREVIOUS, Libraries::Shared).map(drop)
}

/// Runs the previous release beside this checkout.
pub fn previous(workspace: &Workspace) -> Result<()> {
    mixed(workspace, Libraries::Shared)
}

/// Builds what [`locked`] runs.
pub fn prepare_locked(workspace: &Workspace) -> Result<()> {
    programs::find(workspace, PREVIOUS, Libraries::Locked).map(drop)
}

/// Like [`previous`], with exactly the libraries that the release had.
pub fn locked(workspace: &Workspace) -> Result<()> {
    mixed(workspace, Libraries::Locked)
}

/// Compares the ledger with that of the previous release on random commands, and runs its nodes beside new ones.
fn mixed(workspace: &Workspace, libraries: Libraries) -> Result<()> {
    let programs = programs::find(workspace, PREVIOUS, libraries)?;
    let options = Options { variables: variables(PREVIOUS, programs), ..Options::default() };
    Suite::build(workspace)?.run_group(Group::Mixed, |_| true, &options)
}

/// Freezes a new release: records its on-disk formats, wire formats and public interface.
///
/// After a failure, the next run writes only what is missing. `surface.txt` comes last, and marks the release complete.
pub fn freeze(workspace: &Workspace, release: Release) -> Result<()> {
    let frozen = release.frozen();
    let done = frozen.join("surface.txt");
    ensure!(!done.exists(), "{} exists: the frozen files of a release never change", done.display());
    ensure!(
        frozen.join("config/every-key.toml").is_file(),
        "{} has no config/every-key.toml: copy that of the last release, and add the new keys",
        frozen.display()
    );
    [Need::Tests, Need::Node].into_iter().try_for_each(|need| need.provide(workspace))?;
    let programs = programs::find(workspace, release, Libraries::Locked)?;
    let sources = programs::unpack(workspace, release)?;
    let unpacked = Workspace { root: sources.clone(), cache: workspace.cache.clone() };
    guests::build(&unpacked).context("cannot build the release's plugins")?;
    let components = unpacked.components();
    for name in PLUGINS {
        let folder = frozen.join("plugins").join(name);
        if folder.join("plugin.wasm").exists() {
            continue;
        }
        std::fs::create_dir_all(&folder)?;
        for file in ["avs.toml", "tasks.toml"] {
            std::fs::copy(unpacked.plugin(name).join(file), folder.join(file))?;
        }
        // Its recorded questions run on its contract.
        if unpacked.plugin(name).join("contract.toml").exists() {
            std::fs::copy(unpacked.plugin(name).join("contract.toml"), folder.join("contract.toml"))?;
            copy(&unpacked.plugin(name).join("contracts/out"), &folder.join("contracts/out"))?;
        }
        let component = std::fs::read(components.join(format!("{name}.wasm")))?;
        workspace::write_if_changed(&folder.join("plugin.wasm"), &component)?;
    }
    for (from, to) in SOURCES {
        copy(&sources.join(from), &frozen.join("sources").join(to))?;
    }
    copy(&sources.join("wit"), &frozen.join("wit"))?;
    workspace::write_if_changed(&frozen.join(solidity::FILE), solidity::text(workspace, &sources)?.as_bytes())?;
    let config = frozen.join("config");
    for (kind, file) in KEY_FILES {
        if config.join(file).exists() {
            continue;
        }
        let mut keys = workspace.child(programs.join("eigenshift"), &config);
        keys.args(["keys", "new", "--password-file", "password", kind, file]);
        workspace::run(&mut keys, "making a key file")?;
    }
    let pages = docs::complete_pages(&sources, &programs.join("eigenshift"))?;
    let mut variables = variables(release, programs);
    variables.push(("EIGENSHIFT_COMPONENTS", components));
    run_writers(workspace, &frozen, &Options { variables, serial: false })?;
    let offered: Vec<String> = surface::of(&sources, &pages)?.into_iter().collect();
    workspace::write_if_changed(&done, (offered.join("\n") + "\n").as_bytes()).map(drop)
}

/// Runs those of [`WRITERS`] whose files are missing.
fn run_writers(workspace: &Workspace, frozen: &Path, options: &Options) -> Result<()> {
    let pending: Vec<(&str, &str)> = WRITERS.into_iter().filter(|(_, file)| !frozen.join(file).exists()).collect();
    if pending.is_empty() {
        return Ok(());
    }
    let is_pending = |test: &str| pending.iter().any(|(writer, _)| test.ends_with(*writer));
    Suite::build(workspace)?.run_group(Group::Freeze, is_pending, options)?;
    for (writer, file) in pending {
        ensure!(frozen.join(file).exists(), "{file} is missing: was the test {writer} renamed?");
    }
    Ok(())
}

/// Copies the files of a folder that have changed.
fn copy(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from).with_context(|| format!("cannot list {}", from.display()))? {
        let path = entry?.path();
        let copy = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            self::copy(&path, &copy)?;
        } else {
            workspace::write_if_changed(&copy, &std::fs::read(&path)?)?;
        }
    }
    Ok(())
}

/// Fails if this checkout lacks a part of the previous release's public interface that the changelog does not list. Also checks the pages
/// that describe the interface, which need the program.
pub fn check_surface(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let program = workspace.target().join("debug/eigenshift");
    let pages = docs::complete_pages(&workspace.root, &program)?;
    docs::check_pages(&workspace.root, &pages)?;
    let now = surface::of(&workspace.root, &pages)?;
    let path = PREVIOUS.frozen().join("surface.txt");
    let offered = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Removals::read(&workspace.root)?.check("users", offered.lines().filter(|line| !surface::offers(&now, line)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cargo compiles only the targets that a manifest lists.
    #[test]
    fn every_frozen_program_is_a_target_of_its_package() {
        for (sources, name) in SOURCES {
            let path = eigenshift_testing::root().join(sources).with_file_name("Cargo.toml");
            let manifest = std::fs::read_to_string(&path).unwrap();
            let target = manifest.split_once(&format!("name = \"{name}-{}\"\n", PREVIOUS.version.replace('.', "-")));
            let source = target.and_then(|(_, rest)| rest.lines().next()).unwrap_or_default();
            let frozen = format!("testing/releases/{}/sources/{name}/", PREVIOUS.version);
            assert!(source.contains(&frozen), "{} has no target for {frozen}", path.display());
        }
    }
}
