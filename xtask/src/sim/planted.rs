//! Plants bugs into a copy of the sources, and checks that the simulator finds them.
//!
//! Each patch in `host/sim/planted` adds one bug behind a switch. The copy contains all bugs and is built once. An environment variable
//! enables one of them for a run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};

use super::{OPTIMISED_BUILD_ARGS, Options, RunResult, build, check, refresh, run_all, sim_command};
use crate::parallel;
use crate::search::Search;

/// The environment variable that selects a run's bug. `switch.rs` reads it.
const BUG_ENV_VAR: &str = "EIGENSHIFT_PLANTED";
/// The folder of the copy.
const COPY_FOLDER: &str = "target/planted";
/// The scratch folder in which the patches are applied. Only files that changed are then written to the copy.
const PATCH_FOLDER: &str = "target/planted-files";

/// An empty test that exists only in the copy. Selecting it with `--workspace` makes cargo build the simulator with the same features as
/// the normal test build, so compiled dependencies are reused.
const TEST: (&str, &str) = ("host/sim/tests/planted.rs", "//! Empty: cargo builds the simulator for this test.\n");
const DEBUG_BUILD_ARGS: [&str; 5] = ["test", "--workspace", "--no-run", "--test", "planted"];

/// Prefix of a patch's optional second line, which names a scenario that finds the bug faster than random seeds.
const SCENARIO_PREFIX: &str = "Scenario: ";

pub struct Bug {
    pub name: String,
    /// A description of the bug.
    pub what: String,
    pub scenario: Option<String>,
    patch: PathBuf,
}

impl Bug {
    fn read(patch: PathBuf) -> Result<Self> {
        let text = std::fs::read_to_string(&patch).with_context(|| format!("cannot read {}", patch.display()))?;
        let mut lines = text.lines();
        let what = lines.next().unwrap_or_default().to_owned();
        let scenario = lines.next().and_then(|line| line.strip_prefix(SCENARIO_PREFIX)).map(str::to_owned);
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { name, what, scenario, patch })
    }
}

pub fn bugs(root: &Path) -> Result<Vec<Bug>> {
    let folder = root.join("host/sim/planted");
    let entries = folder.read_dir().with_context(|| format!("cannot read {}", folder.display()))?;
    let mut paths = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "patch"));
    paths.sort();
    paths.into_iter().map(Bug::read).collect()
}

/// Runs `git apply` with all patches. They may change the same files.
fn apply(workspace: &Workspace, bugs: &[Bug], option: &str) -> Result<String> {
    let mut git = workspace.child("git", &workspace.root);
    git.args(["apply", option]).args(bugs.iter().map(|bug| &bug.patch));
    workspace::run_quietly(&mut git, "applying the patches of host/sim/planted")
}

/// Fails if a patch no longer applies, or could apply in more than one place.
pub fn check_patches(workspace: &Workspace) -> Result<()> {
    let bugs = bugs(&workspace.root)?;
    let mut stale: Vec<&str> = Vec::new();
    for bug in &bugs {
        if !refresh::is_current(&workspace.root, &bug.patch).with_context(|| bug.name.clone())? {
            stale.push(&bug.name);
        }
    }
    ensure!(stale.is_empty(), "stale patches: {}; run `cargo xtask sim --refresh-planted`", stale.join(", "));
    apply(workspace, &bugs, "--check").map(drop).context(
        "each patch matches the sources, but git rejects the set: correct the line counts of the hunk that it names, \
         or move that hunk away from another bug's lines",
    )
}

/// Rewrites the stale patches. Fails if some need a manual fix, after it has rewritten the others.
pub fn refresh_patches(workspace: &Workspace) -> Result<()> {
    let mut rewritten = 0;
    let mut manual: Vec<String> = Vec::new();
    for bug in bugs(&workspace.root)? {
        match refresh::rewrite(&workspace.root, &bug.patch) {
            Ok(places) if places.is_empty() => {}
            Ok(places) => {
                println!("{}: now at {}", bug.name, places.join(", "));
                rewritten += 1;
            }
            Err(error) => manual.push(format!("  {}: {error:#}\n", bug.name)),
        }
    }
    println!("patches rewritten: {rewritten}");
    if rewritten > 0 {
        println!("review `git diff host/sim/planted`, and run `cargo xtask sim --planted --build-only`");
    }
    ensure!(
        manual.is_empty(),
        "these patches in host/sim/planted need a manual fix:\n{}\
         For each: stage your work, add the bug to the sources again, replace the patch's diff with the output of \
         `git diff -U1 -- FILES`, and run `git restore FILES`",
        manual.concat()
    );
    check_patches(workspace)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    }
    workspace::write_if_changed(path, bytes).map(drop)
}

/// Returns the files in which the copy differs from the original sources, keyed by their path in the repository.
fn changed_files(workspace: &Workspace, bugs: &[Bug]) -> Result<BTreeMap<String, Vec<u8>>> {
    let folder = workspace.root.join(PATCH_FOLDER);
    // The patches apply only to unpatched files.
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    let counts = apply(workspace, bugs, "--numstat")?;
    let paths: BTreeSet<&str> = counts.lines().filter_map(|line| line.split('\t').nth(2)).collect();
    for path in &paths {
        write(&folder.join(path), &read(&workspace.root.join(path))?)?;
    }
    apply(workspace, bugs, &format!("--directory={PATCH_FOLDER}"))?;
    let mut changed = BTreeMap::from([(TEST.0.to_owned(), TEST.1.as_bytes().to_vec())]);
    for path in &paths {
        changed.insert((*path).to_owned(), read(&folder.join(path))?);
    }
    // Both trees share their build artifacts. Without a distinct version, cargo would reuse the patched crates in the normal build.
    for path in ["Cargo.toml", "Cargo.lock"] {
        let text = String::from_utf8(read(&workspace.root.join(path))?)?;
        changed.insert(path.to_owned(), with_distinct_version(&text).into_bytes());
    }
    // Append switch.rs to every patched crate: they share no dependency that could hold it.
    let switch = read(&workspace.root.join("host/sim/planted/switch.rs"))?;
    let crates: BTreeSet<&str> = paths.iter().filter_map(|path| Some(path.split_once("/src/")?.0)).collect();
    for name in crates {
        let root = format!("{name}/src/lib.rs");
        let bytes = match changed.remove(&root) {
            Some(bytes) => bytes,
            None => read(&workspace.root.join(&root))?,
        };
        changed.insert(root, [bytes, switch.clone()].concat());
    }
    Ok(changed)
}

/// Changes the version of the workspace in its manifest, or in its lock file. Third-party packages have a `source` there, and are skipped.
fn with_distinct_version(text: &str) -> String {
    let version = |end| format!("\nversion = \"{}{end}\"", env!("CARGO_PKG_VERSION"));
    let parts = text.split("\n\n").map(|part| {
        if part.contains("\nsource = ") { part.to_owned() } else { part.replace(&version(""), &version("+planted")) }
    });
    parts.collect::<Vec<_>>().join("\n\n")
}

/// Brings the copy up to date. A file that has not changed keeps its modification time, which minimizes rebuilds.
fn copy_sources(workspace: &Workspace, bugs: &[Bug]) -> Result<PathBuf> {
    let copy = workspace.root.join(COPY_FOLDER);
    let changed = changed_files(workspace, bugs)?;
    let files = sources::list(&workspace.root, &[""])?;
    let mut kept = BTreeSet::new();
    for file in files.iter().filter(|file| !changed.contains_key(*file)) {
        write(&copy.join(file), &read(&workspace.root.join(file))?)?;
        kept.insert(copy.join(file));
    }
    for (file, bytes) in &changed {
        write(&copy.join(file), bytes)?;
        kept.insert(copy.join(file));
    }
    // Remove files that were deleted from the original sources, or cargo would discover crates and tests among them.
    for stale in sources::list(&copy, &[""])?.iter().map(|file| copy.join(file)).filter(|path| !kept.contains(path)) {
        std::fs::remove_file(&stale).with_context(|| format!("cannot remove {}", stale.display()))?;
        // Cargo takes even an empty folder for a member. The first folder that is not empty ends this.
        let _ = stale.ancestors().skip(1).try_for_each(std::fs::remove_dir);
    }
    Ok(copy)
}

/// Builds the simulator with all bugs.
fn build_copy(workspace: &Workspace, bugs: &[Bug], arguments: &[&str]) -> Result<PathBuf> {
    let _lock = workspace::lock(&workspace.root.join("target/xtask/planted.lock"), "planting bugs")?;
    build(workspace, &copy_sources(workspace, bugs)?, arguments)
}

/// The maximum number of seeds for each bug in the search `planted`.
const MAX_SEEDS: u64 = 12;

/// The search `planted`. A trial must find one bug with its scenario, or with one of the first seeds.
pub fn search(workspace: &Workspace) -> Result<Search<'_>> {
    let bugs = bugs(&workspace.root)?;
    let program = build_copy(workspace, &bugs, &DEBUG_BUILD_ARGS)?;
    // If the copy failed without a bug, the other failures would mean nothing.
    check(&program, 0..2, &Options::default())?;
    let trial = move |number, _| {
        let (Bug { name, scenario, .. }, _) = Search::in_turn(&bugs, number)?;
        for seed in 0..MAX_SEEDS {
            let mut run = sim_command(&program, seed, &Options { scenario: scenario.clone(), ..Options::default() });
            if let Some(rule) = RunResult::of(run.env(BUG_ENV_VAR, name))?.violated_invariant() {
                let scenario = scenario.as_ref().map_or_else(String::new, |name| format!(", scenario {name}"));
                println!("{name}: found by seed {seed}{scenario}: {rule}");
                return Ok(());
            }
        }
        bail!("{MAX_SEEDS} seeds did not find the bug; try more with `cargo xtask sim --planted {name}`")
    };
    Ok(Search { threads: parallel::cores(), trial: Box::new(trial) })
}

/// Plants the named bugs, or all, and counts how many seeds it takes to find each. Fails if one is not found.
pub fn command(workspace: &Workspace, options: &Options) -> Result<()> {
    let bugs = bugs(&workspace.root)?;
    if options.build_only {
        check_patches(workspace)?;
        build_copy(workspace, &bugs, &DEBUG_BUILD_ARGS)?;
        println!("all {} planted bugs compile", bugs.len());
        return Ok(());
    }
    let unknown = options.names.iter().find(|name| bugs.iter().all(|bug| bug.name != **name));
    ensure!(unknown.is_none(), "there is no planted bug {:?}", unknown.map_or("", String::as_str));
    let program = build_copy(workspace, &bugs, &OPTIMISED_BUILD_ARGS)?;
    let mut missed = Vec::new();
    for bug in bugs.iter().filter(|bug| options.names.is_empty() || options.names.contains(&bug.name)) {
        let mut tried = 0;
        let mut found = None;
        let run = |seed| {
            let mut run = sim_command(&program, seed, options);
            run.env(BUG_ENV_VAR, &bug.name);
            (seed, run)
        };
        run_all(options.range().map(run), |seed, result| {
            tried += 1;
            found = result.violated_invariant().map(|rule| (seed, rule.to_owned()));
            found.is_none()
        })?;
        match found {
            Some((seed, rule)) => {
                println!("{}: found after {tried} seeds, by seed {seed}: {rule} ({})", bug.name, bug.what);
            }
            None => {
                println!("{}: not found in {tried} seeds ({})", bug.name, bug.what);
                missed.push(bug.name.as_str());
            }
        }
    }
    ensure!(missed.is_empty(), "not found: {}", missed.join(", "));
    Ok(())
}
