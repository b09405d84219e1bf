//! Compare this checkout with earlier releases.
//!
//! `testing/releases` holds each release's frozen files and public interface. The releases' binaries are built from the git history.

pub mod api;
mod programs;
mod signatures;
pub mod solidity;
mod surface;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::{PREVIOUS, PROGRAMS_VARIABLE, RELEASE_VARIABLE, RELEASES, Release};
use eigenshift_testing::setup::guests;
use eigenshift_testing::setup::workspace::{self, Workspace};

use self::programs::Libraries;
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
    mixed(workspace, PREVIOUS, Libraries::Shared)
}

/// The releases that [`older`] runs. That includes the previous one only if [`previous`] has built it with other libraries than its own.
fn older_releases(workspace: &Workspace) -> impl Iterator<Item = Release> {
    RELEASES
        .into_iter()
        .rev()
        .filter(|release| *release != PREVIOUS || !programs::has_same_libraries(workspace, *release))
}

/// Builds what [`older`] runs.
pub fn prepare_older(workspace: &Workspace) -> Result<()> {
    older_releases(workspace).try_for_each(|release| programs::find(workspace, release, Libraries::Locked).map(drop))
}

/// Runs each release beside this checkout, with exactly the libraries that it was released with. A failure does not stop the others.
pub fn older(workspace: &Workspace) -> Result<()> {
    let run = |release: Release| {
        println!("with release {}:", release.version);
        mixed(workspace, release, Libraries::Locked).with_context(|| format!("with release {}", release.version))
    };
    Vec::from_iter(older_releases(workspace).map(run)).into_iter().collect()
}

/// Compares the ledger with that of a release on random commands, and runs its nodes beside new ones.
fn mixed(workspace: &Workspace, release: Release, libraries: Libraries) -> Result<()> {
    let programs = programs::find(workspace, release, libraries)?;
    let options = Options { variables: variables(release, programs), ..Options::default() };
    Suite::build(workspace)?.run_group(Group::Mixed, |test| release.runs(test), &options)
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

/// Fails if this checkout lacks any part of a release's public interface. Also checks the pages that describe it, which need the program.
pub fn check_surface(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let program = workspace.target().join("debug/eigenshift");
    let pages = docs::complete_pages(&workspace.root, &program)?;
    docs::check_pages(&workspace.root, &pages)?;
    let now = surface::of(&workspace.root, &pages)?;
    for release in &RELEASES {
        let path = release.frozen().join("surface.txt");
        let offered = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let undocumented = offered.lines().filter(|line| !surface::offers(&now, line));
        let mut gone = Vec::new();
        for line in undocumented {
            if !is_hidden_alias(workspace, &program, line)? {
                gone.push(line);
            }
        }
        ensure!(gone.is_empty(), "users of {} lose:\n  {}", release.version, gone.join("\n  "));
    }
    Ok(())
}

/// Asks the program whether it still accepts a command, flag or argument that the reference omits. `line` is from `surface.txt`, such
/// as `eigenshift run --config <FILE>`. Every call ends with `--help`, so no command runs.
fn is_hidden_alias(workspace: &Workspace, program: &Path, line: &str) -> Result<bool> {
    let Some(line) = line.strip_prefix("eigenshift ") else { return Ok(false) };
    let words: Vec<&str> = line.split(' ').collect();
    let (command, argument) =
        words.split_at(words.iter().take_while(|word| !word.starts_with(['-', '<', '['])).count());
    let help = |flag: Option<&str>| {
        let mut child = workspace.child(program, &workspace.root);
        child.args(command).args(flag).arg("--help").output().context("cannot start eigenshift")
    };
    let page = help(None)?;
    let name = argument.join(" ");
    // The description follows after two spaces.
    let lists_it = |line: &str| line.trim_start().split("  ").next() == Some(name.as_str());
    if page.status.success() && (argument.is_empty() || String::from_utf8_lossy(&page.stdout).lines().any(lists_it)) {
        return Ok(true);
    }
    match *argument {
        [flag] if flag.starts_with("--") => Ok(help(Some(flag))?.status.success()),
        // The parser asks for a missing value only if it knows the flag: "a value is required for '--config <FILE>'".
        [flag, value] if flag.starts_with("--") => {
            let error = String::from_utf8_lossy(&help(Some(flag))?.stderr).into_owned();
            Ok(error.contains("a value is required for") && error.contains(&format!(" {value}'")))
        }
        _ => Ok(false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cargo compiles only the targets that a manifest lists.
    #[test]
    fn every_frozen_program_is_a_target_of_its_package() {
        for release in RELEASES {
            for (sources, name) in
                SOURCES.iter().filter(|(_, name)| release.frozen().join("sources").join(name).exists())
            {
                let path = eigenshift_testing::root().join(sources).with_file_name("Cargo.toml");
                let manifest = std::fs::read_to_string(&path).unwrap();
                let target = manifest.split_once(&format!("name = \"{name}-{}\"\n", release.version.replace('.', "-")));
                let source = target.and_then(|(_, rest)| rest.lines().next()).unwrap_or_default();
                let frozen = format!("testing/releases/{}/sources/{name}/", release.version);
                assert!(source.contains(&frozen), "{} has no target for {frozen}", path.display());
            }
        }
    }
}
