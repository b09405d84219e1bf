//! `eigenshift plugin build`: build a project into `plugin.wasm`, and check the component against `avs.toml`.

mod embed;
mod go;
mod npm;
mod rust;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::Args;
use eigenshift_env::files::{file_error, read_bounded};
use eigenshift_plugin::capability::Verdict;
use eigenshift_plugin::inspect::{Report, inspect};
use eigenshift_plugin::{Grants, Import, LoadError, Manifest};

use super::bindings::{self, Artifact};
use super::defaults;
use super::error::AuthorError;
use super::inspect::print_effects;
use super::project::{self, COMPONENT, Project, ProjectBundle};
use super::python;
use super::template::{Language, check_sdk_release};

#[derive(Args, Debug)]
pub struct BuildArgs {
    /// The project's folder.
    #[arg(default_value = ".")]
    folder: PathBuf,
}

/// Size limit for a `Cargo.toml` or lock file.
pub(super) const MAX_LOCK_BYTES: u64 = 4 * 1024 * 1024;

/// The interface that turns triggers into tasks.
const TASK_SOURCE: &str = "eigenshift:avs/task-source@";

const NODE_ADVICE: &str = "install Node.js 20 or later with npm (https://nodejs.org, or your distribution's packages)";

/// Builds a project, and prints the component's size, digest and imports. Blocks the thread, for minutes at the first
/// build.
pub fn build(args: &BuildArgs) -> Result<(), AuthorError> {
    let folder = std::fs::canonicalize(&args.folder).map_err(|error| file_error(&args.folder, error))?;
    let language = project::language(&folder)?;
    check_sdk_release(&folder)?;
    // Report an invalid manifest now, not after a long build.
    Project::at(&folder).manifest()?;
    eprintln!("building {}", folder.display());
    let artifact = sync_contract(&folder, language)?;
    match language {
        Language::Rust => rust::build(&folder)?,
        Language::Js => javascript(&folder)?,
        Language::Python => python::build(&folder)?,
        Language::Go => go::build(&folder)?,
    }
    if let Some(artifact) = artifact {
        embed::embed(&folder, &artifact)?;
        for warning in artifact.warnings() {
            eprintln!("warning: {warning}");
        }
    }
    defaults::pin(&Project::at(&folder))?;
    show(&folder, language)
}

/// Returns the project's compiled contract, if it has one, and brings the bindings up to date.
fn sync_contract(folder: &Path, language: Language) -> Result<Option<Artifact>, AuthorError> {
    if let Some(synced) = bindings::sync(folder, language)? {
        if let Some(file) = synced.rewritten {
            eprintln!("regenerated {file} from {}", synced.artifact.path.display());
        }
        return Ok(Some(synced.artifact));
    }
    let path = Project::at(folder).contract;
    if !path.exists() {
        return Ok(None);
    }
    // No code depends on `contract.json`, so an invalid one does not fail the build.
    let artifact = Artifact::read(&path);
    Ok(artifact.inspect_err(|error| eprintln!("warning: the contract's errors are not embedded: {error}")).ok())
}

/// Runs a program. Its output goes to standard error: standard output is for this command's result.
pub(super) fn run(command: &mut Command, what: &'static str, advice: &'static str) -> Result<(), AuthorError> {
    command.stdin(Stdio::null()).stdout(std::io::stderr());
    let missing = |error| AuthorError::Tool { what: format!("{what} cannot be started: {error}"), advice };
    let status = command.status().map_err(missing)?;
    if status.success() { Ok(()) } else { Err(AuthorError::Failed { what, status: status.to_string() }) }
}

/// The path to which a build writes the component first. `finish` then renames the file, so that `plugin.wasm` is
/// always complete.
pub(super) fn temp_component_path(folder: &Path) -> PathBuf {
    folder.join(format!(".{COMPONENT}"))
}

pub(super) fn finish(folder: &Path) -> Result<(), AuthorError> {
    let path = folder.join(COMPONENT);
    Ok(std::fs::rename(temp_component_path(folder), &path).map_err(|error| file_error(&path, error))?)
}

/// Calls `install`, unless the packages of this lock file are installed already. After the installation, the file
/// `stamp` gets a copy of the lock file.
pub(super) fn install_once(
    folder: &Path,
    lock: &str,
    stamp: &str,
    install: impl FnOnce() -> Result<(), AuthorError>,
) -> Result<(), AuthorError> {
    let lock = read_bounded(&folder.join(lock), MAX_LOCK_BYTES)?;
    let stamp = folder.join(stamp);
    if std::fs::read(&stamp).is_ok_and(|old| old == lock) {
        return Ok(());
    }
    install()?;
    Ok(std::fs::write(&stamp, lock).map_err(|error| file_error(&stamp, error))?)
}

fn javascript(folder: &Path) -> Result<(), AuthorError> {
    let version = Command::new("node").arg("--version").output();
    let version = version.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned());
    if version.as_ref().ok().and_then(|version| major(version)).is_none_or(|major| major < 20) {
        let what = match version {
            Ok(version) => format!("node is version {version:?}"),
            Err(error) => format!("node cannot be started: {error}"),
        };
        return Err(AuthorError::Tool { what, advice: NODE_ADVICE });
    }
    let npm = || {
        let mut npm = Command::new("npm");
        npm.current_dir(folder);
        npm
    };
    install_once(folder, "package-lock.json", "node_modules/.installed", || {
        let mut install = npm();
        install.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]);
        run(&mut install, "npm ci", NODE_ADVICE)
    })?;
    npm::build(&mut npm())
}

/// Returns the major version: 20 for `v20.1.2`.
fn major(version: &str) -> Option<u32> {
    version.strip_prefix('v')?.split('.').next()?.parse().ok()
}

pub(super) fn is_task_source(report: &Report) -> bool {
    report.exports.iter().any(|export| export.name.starts_with(TASK_SOURCE))
}

/// Fails if a node would refuse the component even with all grants.
fn check(report: &Report, manifest: &Manifest) -> Result<(), LoadError> {
    if !manifest.triggers.is_empty() && !is_task_source(report) {
        return Err(LoadError::TriggerWithoutSource);
    }
    report.check_chain_events(manifest)?;
    report.check_observer(manifest)?;
    report.check_fold(manifest)?;
    for (import, verdict) in report.verdicts(manifest, &Grants::all()) {
        let name = import.name.clone();
        match verdict {
            Verdict::Unknown => return Err(LoadError::UnknownImport { name }),
            Verdict::OtherTrack { expected } => return Err(LoadError::OtherTrack { found: name, expected }),
            _ => {}
        }
    }
    Ok(())
}

/// Returns the imports that the component uses but the manifest does not list.
fn unlisted_imports(report: &Report, manifest: &Manifest) -> BTreeSet<Import> {
    let verdicts = report.verdicts(manifest, &Grants::all()).into_iter();
    let import = |verdict| match verdict {
        Verdict::NotListed(import) => Some(import),
        _ => None,
    };
    verdicts.filter_map(|(_, verdict)| import(verdict)).collect()
}

/// Returns the message about imports that the manifest does not list, if there are any.
fn unlisted_message(unlisted: &BTreeSet<Import>, language: Language) -> Option<String> {
    let names = Vec::from_iter(unlisted.iter().map(|import| format!("`{import}`"))).join(", ");
    let (level, condition) = match language {
        Language::Rust | Language::Go => ("warning", ""),
        // Their tools may also import interfaces that the code does not use.
        Language::Js | Language::Python => ("note", " if your code makes such calls"),
    };
    (!unlisted.is_empty()).then(|| {
        format!("{level}: avs.toml does not list {names}, so calls get access-denied: extend `imports`{condition}")
    })
}

/// Prints the component's size, digest and permissions. Warnings come last, where the author sees them.
fn show(folder: &Path, language: Language) -> Result<(), AuthorError> {
    let project = Project::at(folder);
    let ProjectBundle { bundle, manifest } = project.bundle()?;
    let refused = |error| AuthorError::Refused { path: project.component.clone(), error };
    let report = inspect(bundle.component()).map_err(refused)?;
    println!("{}  {} KB", project.component.display(), bundle.component().len().div_ceil(1024));
    println!("bundle {}: {} {}", bundle.digest(), manifest.name, manifest.version);
    let imports = Vec::from_iter(manifest.imports.iter().map(|import| import.as_str())).join(", ");
    println!("  imports: {}", if imports.is_empty() { "none" } else { &imports });
    if !manifest.http.allow.is_empty() {
        println!("  HTTP servers: {}", Vec::from_iter(manifest.http.allow.iter().map(ToString::to_string)).join(", "));
    }
    if !manifest.secrets.is_empty() {
        println!("  secrets: {}", Vec::from_iter(manifest.secrets.iter().map(String::as_str)).join(", "));
    }
    print_effects(&report, &manifest);
    check(&report, &manifest).map_err(refused)?;
    if let Some(message) = unlisted_message(&unlisted_imports(&report, &manifest), language) {
        eprintln!("{message}");
    }
    if let Some(warning) = defaults::gas_warning(&manifest) {
        eprintln!("warning: {warning}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn triggers_need_a_task_source_and_unlisted_imports_are_found() {
        let report = |export: &str| {
            let import = r#"(import "eigenshift:avs/chain@0.1.0" (instance $chain (export "head" (func))))"#;
            inspect(&wat::parse_str(format!("(component {import} {export})")).unwrap()).unwrap()
        };
        let manifest = |imports: &str, more: &str| {
            let top = "name = \"probe\"\nversion = \"1.0.0\"\nworld = \"0.1\"";
            Manifest::parse(&format!("{top}\nimports = [{imports}]\n{more}\n[limits]\n")).unwrap()
        };
        let timer = manifest("\"chain\"", "[[trigger]]\ntype = \"timer\"\nname = \"ask\"\nevery = \"5s\"");
        assert_eq!(check(&report(""), &timer), Err(LoadError::TriggerWithoutSource));
        let source = report(r#"(export "eigenshift:avs/task-source@0.1.0" (instance $chain))"#);
        assert_eq!(check(&source, &timer), Ok(()));
        assert_eq!(check(&report(""), &manifest("", "")), Ok(()));
        assert_eq!(unlisted_imports(&source, &timer), BTreeSet::new());
        assert_eq!(unlisted_imports(&source, &manifest("\"log\"", "")), BTreeSet::from([Import::Chain]));
    }

    #[test]
    fn an_unlisted_import_is_a_warning_where_the_compiler_drops_unused_ones() {
        let message = |language| unlisted_message(&BTreeSet::from([Import::Chain]), language).unwrap();
        assert!(message(Language::Go).starts_with("warning: avs.toml does not list `chain`"));
        assert!(message(Language::Python).starts_with("note: "));
        assert_eq!(unlisted_message(&BTreeSet::new(), Language::Rust), None);
    }

    #[test]
    fn the_version_of_node_is_read() {
        assert_eq!(major("v20.11.1"), Some(20));
        for none in ["", "20.1", "v", "vx.1"] {
            assert_eq!(major(none), None, "{none}");
        }
    }
}
