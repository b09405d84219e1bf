//! `eigenshift plugin update`: bring a project's SDK and Solidity library to this program's release.
//!
//! This file finds both, and prints. `plan` compares and writes their files.

mod plan;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use clap::Args;

use self::plan::{Action, Change, Vendored};
use super::bindings::ContractFile;
use super::error::AuthorError;
use super::project;
use super::template::checksums::CHECKSUMS_FILE;
use super::template::foundry::{LIBRARY_FOLDER, library};
use super::template::{self, SDK_FOLDER, check_sdk_release, formatters};

#[derive(Args, Debug)]
pub struct UpdateArgs {
    /// The folder of a plugin's project, of a contract's project, or of the Solidity library.
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// Show what would change, and write nothing.
    #[arg(long)]
    dry_run: bool,
    /// Update the other files even if some conflict with your edits. This release's version of such a file is written to
    /// FILE.new, for you to merge.
    #[arg(long)]
    keep_edits: bool,
    /// Replace the files of the SDK and the library that you, or a formatter, have edited. Your own sources, and files that you
    /// have added, stay.
    #[arg(long, conflicts_with = "keep_edits")]
    discard_edits: bool,
    /// Leave the Solidity library as it is, so that the contract stays the one that you have deployed.
    #[arg(long)]
    no_library: bool,
}

/// Foundry's project is the third ancestor of `out/NAME.sol/NAME.json`, and Hardhat's the fourth of its artifact.
const MAX_ARTIFACT_DEPTH: usize = 4;

fn find_sdk(folder: &Path) -> Option<Vendored> {
    let language = project::language(folder).ok()?;
    let files = template::sdk(language);
    let is_there = files.iter().any(|(path, _)| path.starts_with(SDK_FOLDER) && folder.join(path).exists());
    (is_there && folder.join("avs.toml").exists()).then(|| Vendored {
        is_library: false,
        root: folder.to_owned(),
        prefix: "",
        checksums: format!("{SDK_FOLDER}/{CHECKSUMS_FILE}"),
        files,
    })
}

fn find_library(folder: &Path) -> Result<Option<Vendored>, AuthorError> {
    let artifact = ContractFile::read(folder)?.map(|file| file.artifact);
    let around_artifact = artifact.iter().flat_map(|path| path.ancestors().skip(1).take(MAX_ARTIFACT_DEPTH));
    let projects = std::iter::once(folder).chain(around_artifact).map(|root| (root, LIBRARY_FOLDER));
    let mut places = std::iter::once((folder, "")).chain(projects);
    let found = places.find(|(root, prefix)| root.join(prefix).join("avs/AvsBase.sol").exists());
    Ok(found.map(|(root, prefix)| Vendored {
        is_library: true,
        root: root.to_owned(),
        prefix,
        checksums: CHECKSUMS_FILE.to_owned(),
        files: library(),
    }))
}

/// Adds the formatter settings of a new project's root, unless they would replace or shadow a file of the author.
fn missing_settings(folder: &Path) -> Option<Change> {
    let (name, text) = formatters::root_settings(project::language(folder).ok()?)?;
    let is_taken = folder.canonicalize().ok()?.ancestors().any(|above| above.join(name).symlink_metadata().is_ok());
    (!is_taken).then(|| Change::add(folder.join(name), text))
}

/// Blocks the thread.
pub fn update(args: &UpdateArgs) -> Result<(), AuthorError> {
    let folder = &args.folder;
    let sdk = find_sdk(folder);
    if sdk.is_some() {
        check_sdk_release(folder)?;
    }
    let library = if args.no_library { None } else { find_library(folder)? };
    if sdk.is_none() && library.is_none() {
        project::language(folder)?;
        println!("{} has no copy of the SDK or the library, so there is nothing to update", folder.display());
        return Ok(());
    }
    let plan = |vendored: &Vendored| vendored.plan(args.discard_edits);
    let mut changes = library.as_ref().map(plan).transpose()?.unwrap_or_default();
    let changes_library = changes.iter().any(|change| change.action != Action::Keep);
    let sdk_changes = sdk.as_ref().map(plan).transpose()?.unwrap_or_default();
    // A project that is up to date stays so, even if its author has deleted the settings.
    if sdk_changes.iter().any(|change| change.action != Action::Keep) {
        changes.extend(missing_settings(folder));
    }
    changes.extend(sdk_changes);
    for change in &changes {
        println!("  {change}");
    }
    changes.retain(|change| change.action != Action::Keep);
    let conflicts = changes.iter().filter(|change| change.action == Action::Conflict).count();
    if conflicts > 0 && !args.keep_edits {
        return Err(AuthorError::UpdateConflicts(conflicts));
    }
    let release = env!("CARGO_PKG_VERSION");
    if changes.is_empty() {
        println!("up to date with release {release}");
        return Ok(());
    }
    if args.dry_run {
        println!("nothing was written: without --dry-run, this updates to release {release}");
        return Ok(());
    }
    for change in &changes {
        change.apply()?;
    }
    println!("updated to release {release}");
    if conflicts > 0 {
        println!("- Merge each FILE.new into your FILE, and delete it. Until then, the project mixes two releases.");
    }
    if changes_library {
        println!("- Compile the contract again. A deployed contract stays as it is.");
    }
    if sdk.is_some() {
        println!("- Run `eigenshift plugin build` and `eigenshift plugin test`.");
    }
    Ok(())
}
