//! Builds the binaries of a release from the git history, once. They are kept in the cache folder.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::releases::Release;
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{packages, sources};

/// Helper programs from this checkout that are built against a release's crates, each with its test target.
const HELPERS: [(&str, &str); 2] = [("replay", "replays"), ("member", "members")];

/// The libraries that define formats on disk or between nodes. A release always gets its own versions of these.
/// Each comes before its dependencies, which it could otherwise hold at today's version.
const FORMAT_LIBRARIES: [&str; 6] =
    ["openraft", "openraft-rt-tokio", "openraft-rt", "openraft-macros", "redb", "rmp-serde"];

/// The versions of libraries that a release is built with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Libraries {
    /// The versions in the release's own lock file.
    Locked,
    /// This checkout's versions, which are already compiled, except for [`FORMAT_LIBRARIES`].
    Shared,
}

pub fn is_in_history(workspace: &Workspace, release: Release) -> bool {
    let mut known = workspace.child("git", &workspace.root);
    known.args(["cat-file", "-e", &format!("{}^{{commit}}", release.commit)]).stderr(Stdio::null());
    known.status().is_ok_and(|status| status.success())
}

/// Unpacks the release's sources, and returns their folder.
pub fn unpack(workspace: &Workspace, release: Release) -> Result<PathBuf> {
    let folder = workspace.root.join("target/releases").join(release.version);
    std::fs::create_dir_all(&folder)?;
    // The files get the commit's timestamp, so that cargo does not rebuild them.
    let mut unpack = workspace.child("bash", &workspace.root);
    unpack.args(["-o", "pipefail", "-c", "git archive \"$0\" | tar -x -C \"$1\"", release.commit]).arg(&folder);
    workspace::run(&mut unpack, &format!("unpacking the sources of {}", release.version))?;
    Ok(folder)
}

/// Whether this checkout's lock file has all third-party crates of the release's, in the same versions.
fn has_same_libraries(workspace: &Workspace, release: Release) -> bool {
    let checksums =
        |lock: &str| BTreeSet::from_iter(lock.lines().filter(|line| line.starts_with("checksum")).map(str::to_owned));
    let theirs =
        workspace.child("git", &workspace.root).args(["show", &format!("{}:Cargo.lock", release.commit)]).output();
    let ours = read(&workspace.root.join("Cargo.lock")).unwrap_or_default();
    theirs.is_ok_and(|theirs| checksums(&String::from_utf8_lossy(&theirs.stdout)).is_subset(&checksums(&ours)))
}

/// Returns the folder with the release's `eigenshift`, `member` and `replay`.
pub fn find(workspace: &Workspace, release: Release, libraries: Libraries) -> Result<PathBuf> {
    let libraries = if has_same_libraries(workspace, release) { Libraries::Locked } else { libraries };
    let helpers = sources::hash(&workspace.root, &["testing/member/src", "testing/replay/src"])?;
    let inputs = packages::short_hash(format!("{} {helpers}", release.commit).as_bytes());
    let name = format!("release-{}-{libraries:?}-{inputs}", release.version).to_lowercase();
    ensure!(workspace.cache.join(&name).is_dir() || is_in_history(workspace, release), super::no_history(release));
    let what = format!("the programs of release {}", release.version);
    packages::cached(workspace, &name, &what, |folder| build(workspace, release, libraries, folder))
}

/// Unpacks the release's sources, and prepares them for [`Workspace::cargo_in_copy`]. Returns their folder.
pub fn check_out(workspace: &Workspace, release: Release, libraries: Libraries) -> Result<PathBuf> {
    // Cargo distinguishes the crates of the two checkouts only by their versions.
    let is_current = env!("CARGO_PKG_VERSION").starts_with(&format!("{}.", release.version));
    ensure!(!is_current, "raise the version of this checkout first");
    let folder = unpack(workspace, release)?;
    add_helpers(workspace, &folder)?;
    adopt_profiles(workspace, &folder)?;
    if libraries == Libraries::Shared {
        adopt_libraries(workspace, &folder)?;
    }
    Ok(folder)
}

fn build(workspace: &Workspace, release: Release, libraries: Libraries, into: &Path) -> Result<()> {
    let folder = check_out(workspace, release, libraries)?;
    let programs = ["eigenshift", "member", "replay"];
    let mut cargo = workspace.cargo_in_copy(&folder);
    cargo.args(["build", "--workspace"]).args(programs.iter().flat_map(|program| ["--bin", program]));
    // Selecting a test target gives the libraries the same features as in this checkout's tests.
    cargo.args(HELPERS.iter().flat_map(|(_, test)| ["--test", test]));
    workspace::run(&mut cargo, &format!("building release {}", release.version))?;
    for program in programs {
        let built = folder.join("target/debug").join(program);
        std::fs::copy(&built, into.join(program)).with_context(|| format!("cannot copy {}", built.display()))?;
    }
    Ok(())
}

fn read(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

/// Puts the helpers into the release's workspace, with empty tests: the real ones need this checkout's crates.
fn add_helpers(workspace: &Workspace, folder: &Path) -> Result<()> {
    for (program, test) in HELPERS {
        let from = workspace.root.join("testing").join(program);
        let to = folder.join("testing").join(program);
        workspace::remove_folder(&to)?;
        super::copy(&from.join("src"), &to.join("src"))?;
        let manifest = read(&from.join("Cargo.toml"))?;
        let tables: Vec<&str> =
            manifest.split("\n\n").filter(|table| !table.starts_with("[dev-dependencies]")).collect();
        std::fs::write(to.join("Cargo.toml"), tables.join("\n\n"))?;
        std::fs::create_dir_all(to.join("tests").join(test))?;
        std::fs::write(to.join("tests").join(test).join("main.rs"), "")?;
    }
    Ok(())
}

/// Gives the release this checkout's compiler settings, so that identical libraries are compiled only once. The profiles are the last
/// section of both manifests.
fn adopt_profiles(workspace: &Workspace, folder: &Path) -> Result<()> {
    const FIRST: &str = "\n[profile.dev]\n";
    let ours = read(&workspace.root.join("Cargo.toml"))?;
    let theirs = read(&folder.join("Cargo.toml"))?;
    let (_, profiles) = ours.split_once(FIRST).context("Cargo.toml has no [profile.dev]")?;
    let (rest, _) = theirs.split_once(FIRST).context("the release's Cargo.toml has no [profile.dev]")?;
    // Without a hook, this feature changes nothing. Without the feature, wasmtime would be compiled again.
    let rest = rest.replace(r#""async", "component-model""#, r#""async", "call-hook", "component-model""#);
    Ok(std::fs::write(folder.join("Cargo.toml"), [&rest, FIRST, profiles].concat())?)
}

fn adopt_libraries(workspace: &Workspace, folder: &Path) -> Result<()> {
    // With its exact version of alloy, the release would compile another copy of it.
    let alloy = |manifest: &str| manifest.lines().find(|line| line.starts_with("alloy = ")).map(str::to_owned);
    let manifest = read(&folder.join("Cargo.toml"))?;
    let lines = alloy(&manifest).zip(alloy(&read(&workspace.root.join("Cargo.toml"))?));
    let (old, new) = lines.context("a Cargo.toml does not list alloy")?;
    std::fs::write(folder.join("Cargo.toml"), manifest.replace(&old, &new))?;
    let lock = folder.join("Cargo.lock");
    let theirs = read(&lock)?;
    std::fs::copy(workspace.root.join("Cargo.lock"), &lock)?;
    for library in FORMAT_LIBRARIES {
        let entry = theirs.split_once(&format!("name = \"{library}\"\nversion = \""));
        let version = entry.and_then(|(_, rest)| rest.split('"').next());
        let version = version.with_context(|| format!("the release does not use {library}"))?;
        let mut update = workspace.cargo(folder);
        update.args(["update", "--package", library, "--precise", version]);
        workspace::run_quietly(&mut update, &format!("selecting {library} {version}"))?;
    }
    Ok(())
}
