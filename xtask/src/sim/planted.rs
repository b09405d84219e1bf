//! Plants bugs into a copy of the sources, and checks that the simulator finds them.
//!
//! Each patch in `host/sim/planted` adds one bug behind a switch. The copy has all bugs and is built once. A variable
//! switches one of them on for a run.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};

use super::{OPTIMISED, Options, build, check, run_all, start};

/// The variable that names a run's bug. `switch.rs` reads it.
const VARIABLE: &str = "EIGENSHIFT_PLANTED";
/// The folder of the copy.
const COPY: &str = "target/planted";
/// Where the patches are applied. The copy then gets only what differs.
const PATCHED: &str = "target/planted-files";

/// An empty test that only the copy has. Its name selects one test in the whole workspace, and cargo builds the simulator
/// for it. So the copy has the features of the other builds, and uses their dependencies.
const TEST: (&str, &str) = ("host/sim/tests/planted.rs", "//! Empty: cargo builds the simulator for this test.\n");
const QUICK: [&str; 5] = ["test", "--workspace", "--no-run", "--test", "planted"];

/// How the second line of a patch begins, if a scenario finds the bug sooner than a seed.
const SCENARIO: &str = "Scenario: ";

struct Bug {
    name: String,
    /// A description of the bug.
    what: String,
    scenario: Option<String>,
    patch: PathBuf,
}

impl Bug {
    fn read(patch: PathBuf) -> Result<Self> {
        let text = std::fs::read_to_string(&patch).with_context(|| format!("cannot read {}", patch.display()))?;
        let mut lines = text.lines();
        let what = lines.next().unwrap_or_default().to_owned();
        let scenario = lines.next().and_then(|line| line.strip_prefix(SCENARIO)).map(str::to_owned);
        let name = patch.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Self { name, what, scenario, patch })
    }
}

fn bugs(workspace: &Workspace) -> Result<Vec<Bug>> {
    let folder = workspace.root.join("host/sim/planted");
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

/// Fails if a patch no longer applies.
pub fn check_patches(workspace: &Workspace) -> Result<()> {
    apply(workspace, &bugs(workspace)?, "--check").map(drop)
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

/// The files in which the copy differs from the product, by their path in the repository.
fn changed_files(workspace: &Workspace, bugs: &[Bug]) -> Result<BTreeMap<String, Vec<u8>>> {
    let folder = workspace.root.join(PATCHED);
    // The patches apply only to unpatched files.
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    let counts = apply(workspace, bugs, "--numstat")?;
    let paths: BTreeSet<&str> = counts.lines().filter_map(|line| line.split('\t').nth(2)).collect();
    for path in &paths {
        write(&folder.join(path), &read(&workspace.root.join(path))?)?;
    }
    apply(workspace, bugs, &format!("--directory={PATCHED}"))?;
    let mut changed = BTreeMap::from([(TEST.0.to_owned(), TEST.1.as_bytes().to_vec())]);
    for path in &paths {
        changed.insert((*path).to_owned(), read(&folder.join(path))?);
    }
    // Cargo tells crates of two folders apart by their versions only. It would link the bugs into the product.
    for path in ["Cargo.toml", "Cargo.lock"] {
        let text = String::from_utf8(read(&workspace.root.join(path))?)?;
        changed.insert(path.to_owned(), with_own_version(&text).into_bytes());
    }
    // Each of these crates gets the switch, because they have no other crate in common.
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
fn with_own_version(text: &str) -> String {
    let version = |end| format!("\nversion = \"{}{end}\"", env!("CARGO_PKG_VERSION"));
    let parts = text.split("\n\n").map(|part| {
        if part.contains("\nsource = ") { part.to_owned() } else { part.replace(&version(""), &version("+planted")) }
    });
    parts.collect::<Vec<_>>().join("\n\n")
}

/// Brings the copy up to date. A file that has not changed keeps its modification time, which minimizes rebuilds.
fn copy_sources(workspace: &Workspace, bugs: &[Bug]) -> Result<PathBuf> {
    let copy = workspace.root.join(COPY);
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
    // Cargo would find crates and tests among files that the product no longer has.
    for stale in sources::list(&copy, &[""])?.iter().map(|file| copy.join(file)).filter(|path| !kept.contains(path)) {
        std::fs::remove_file(&stale).with_context(|| format!("cannot remove {}", stale.display()))?;
    }
    Ok(copy)
}

/// Builds the simulator with all bugs.
fn build_copy(workspace: &Workspace, bugs: &[Bug], arguments: &[&str]) -> Result<PathBuf> {
    build(workspace, &copy_sources(workspace, bugs)?, arguments)
}

/// The maximum number of seeds for each bug in the stage `found`.
const MAX_SEEDS: u64 = 12;

/// A stage of `cargo xtask test`: finds each planted bug with its scenario, or with one of the first seeds.
pub fn find(workspace: &Workspace) -> Result<()> {
    let bugs = bugs(workspace)?;
    let program = build_copy(workspace, &bugs, &QUICK)?;
    let options = Options::default();
    // If the copy failed without a bug, the other failures would mean nothing.
    check(&program, 0..2, &options)?;
    let mut missed: Vec<&Bug> = bugs.iter().collect();
    for seed in 0..MAX_SEEDS {
        let mut found = Vec::new();
        let runs = missed.iter().map(|bug| {
            let mut run = start(&program, seed, &Options { scenario: bug.scenario.clone(), ..Options::default() });
            run.env(VARIABLE, &bug.name);
            (*bug, run)
        });
        run_all(runs, |bug, ended| {
            if let Some(rule) = ended.broken_rule() {
                let scenario = bug.scenario.as_ref().map_or_else(String::new, |name| format!(", scenario {name}"));
                println!("{}: found by seed {seed}{scenario}: {rule}", bug.name);
                found.push(&bug.name);
            }
            true
        })?;
        missed.retain(|bug| !found.contains(&&bug.name));
        if missed.is_empty() {
            return Ok(());
        }
    }
    let names: Vec<&str> = missed.iter().map(|bug| bug.name.as_str()).collect();
    let names = names.join(" ");
    bail!("{MAX_SEEDS} seeds did not find every planted bug; try more with `cargo xtask sim --planted {names}`")
}

/// Plants the named bugs, or all, and counts how many seeds it takes to find each. Fails if one is not found.
pub fn command(workspace: &Workspace, options: &Options) -> Result<()> {
    let bugs = bugs(workspace)?;
    let unknown = options.names.iter().find(|name| bugs.iter().all(|bug| bug.name != **name));
    ensure!(unknown.is_none(), "there is no planted bug {:?}", unknown.map_or("", String::as_str));
    let program = build_copy(workspace, &bugs, &OPTIMISED)?;
    let mut missed = Vec::new();
    for bug in bugs.iter().filter(|bug| options.names.is_empty() || options.names.contains(&bug.name)) {
        let mut tried = 0;
        let mut found = None;
        let run = |seed| {
            let mut run = start(&program, seed, options);
            run.env(VARIABLE, &bug.name);
            (seed, run)
        };
        run_all(options.range().map(run), |seed, ended| {
            tried += 1;
            found = ended.broken_rule().map(|rule| (seed, rule.to_owned()));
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
