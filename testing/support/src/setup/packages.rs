//! Install packages into the user's cache folder, in exact versions.
//!
//! The name of a folder in the cache identifies its content, by a version or by the hash of a lock file. The folder never changes.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail, ensure};
use sha2::{Digest, Sha256};

use super::workspace::{self, Workspace};

/// Returns the first digits of the sha256 of some bytes.
pub fn short_hash(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().take(8).map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the folder `name` in the cache. If it is missing, prints a message about `what`, and calls `fill` to create its content.
///
/// If several processes call this, one runs `fill` and the others wait. The folder gets its final name only when `fill` has succeeded.
pub fn cached(
    workspace: &Workspace,
    name: &str,
    what: &str,
    fill: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let folder = workspace.cache.join(name);
    if folder.is_dir() {
        return Ok(folder);
    }
    let _lock = workspace::lock(&workspace.cache.join("locks").join(name), &format!("installing {what}"))?;
    if folder.is_dir() {
        return Ok(folder);
    }
    eprintln!("setup: installing {what} into {}", folder.display());
    let _step = super::progress::step(&format!("installing {what}"));
    // The child of a killed process may still write to its folder, so each attempt gets its own folder.
    let attempts = workspace.cache.join(format!("{name}.partial"));
    drop(workspace::remove_folder(&attempts));
    let attempt = attempts.join(std::process::id().to_string());
    std::fs::create_dir_all(&attempt).with_context(|| format!("cannot create {}", attempt.display()))?;
    let filled = fill(&attempt).and_then(|()| Ok(std::fs::rename(&attempt, &folder)?));
    drop(workspace::remove_folder(&attempts));
    filled.with_context(|| format!("cannot install {what}")).map(|()| folder)
}

/// Like [`cached`], for the packages that the file `lock` pins.
pub fn pinned(
    workspace: &Workspace,
    lock: &Path,
    name: &str,
    what: &str,
    fill: impl FnOnce(&Path) -> Result<()>,
) -> Result<PathBuf> {
    let bytes = std::fs::read(lock).with_context(|| format!("cannot read {}", lock.display()))?;
    cached(workspace, &format!("{name}-{}", short_hash(&bytes)), what, fill)
}

/// Installs the packages of `source/package-lock.json`. Returns the folder that has them in `node_modules`.
pub fn npm(workspace: &Workspace, source: &Path, name: &str, what: &str) -> Result<PathBuf> {
    pinned(workspace, &source.join("package-lock.json"), name, &format!("{what} from npm"), |folder| {
        needs_node()?;
        for file in ["package-lock.json", "package.json"] {
            std::fs::copy(source.join(file), folder.join(file))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]).current_dir(folder);
        // Installs only what the lock lists. Safe's artifacts declare a library as a peer dependency.
        npm.arg("--legacy-peer-deps");
        // `cargo xtask anvil` prints a path for scripts, so npm must not write to standard output.
        workspace::run(npm.stdout(std::io::stderr()), "npm ci")
    })
}

/// Installs the packages of `source/requirements.txt`. Returns the folder of their virtual environment. Start its scripts through its
/// `bin/python3`: the folder was moved after its creation, so their shebang lines have the old path.
pub fn python(workspace: &Workspace, source: &Path, name: &str, what: &str) -> Result<PathBuf> {
    let requirements = source.join("requirements.txt");
    pinned(workspace, &requirements, name, &format!("{what} from PyPI"), |folder| {
        needs_python()?;
        let mut venv = Command::new("python3");
        workspace::run(venv.args(["-m", "venv"]).arg(folder).stdout(std::io::stderr()), "python3 -m venv")?;
        let mut pip = Command::new(folder.join("bin/python3"));
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-deps"]);
        pip.args(["--require-hashes", "--only-binary=:all:", "-r"]).arg(&requirements);
        workspace::run(pip.stdout(std::io::stderr()), "pip install")
    })
}

/// A program that cargo installs.
pub struct Tool {
    /// Name of the crate and of its program.
    pub name: &'static str,
    pub version: &'static str,
    /// Further arguments of `cargo install`, such as features.
    pub options: &'static [&'static str],
    /// Shown when it is installed: "checks licences".
    pub purpose: &'static str,
}

/// Returns the path of a program in exactly this version. Installs it into the cache folder if it is missing.
pub fn cargo_tool(workspace: &Workspace, tool: &Tool) -> Result<PathBuf> {
    let Tool { name, version, options, purpose } = tool;
    let folder = cached(workspace, &format!("{name}-{version}"), &format!("{name} {version} ({purpose})"), |folder| {
        let mut install = workspace.cargo(&workspace.root);
        install.args(["install", "--locked", name, "--version", &format!("={version}"), "--root"]);
        // Most tools run for a second, so a fast build matters more than a fast program.
        install.arg(folder).args(*options).args(["--debug", "--config", "profile.dev.debug=false"]);
        workspace::run(install.env_remove("CARGO_TARGET_DIR"), "cargo install")
    })?;
    Ok(folder.join("bin").join(name))
}

/// The packages need Node.js 20 or later.
pub fn needs_node() -> Result<()> {
    const ADVICE: &str = "install Node.js 20 or later with npm (https://nodejs.org, or your distribution's packages)";
    for program in ["node", "npm"] {
        let output = Command::new(program).arg("--version").stderr(Stdio::null()).output();
        let Ok(output) = output else { bail!("{program} is missing; {ADVICE}") };
        let version = String::from_utf8_lossy(&output.stdout).trim().trim_start_matches('v').to_owned();
        let major = version.split('.').next().and_then(|major| major.parse::<u32>().ok());
        if program == "node" && major.is_none_or(|major| major < 20) {
            bail!("node is version {version:?}; {ADVICE}");
        }
    }
    Ok(())
}

/// The packages need Python 3.11 or later.
pub fn needs_python() -> Result<()> {
    const ADVICE: &str = "install Python 3.11 or later with venv (Debian: `apt-get install python3-venv`)";
    // Debian has ensurepip in a package of its own. Without it, virtual environments have no pip.
    const PROBE: &str = "import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 11))";
    let status = Command::new("python3").args(["-c", PROBE]).stderr(Stdio::null()).status();
    let Ok(status) = status else { bail!("python3 is missing; {ADVICE}") };
    ensure!(status.success(), "python3 is too old or has no venv; {ADVICE}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    fn workspace(cache: &Path) -> Workspace {
        Workspace { root: crate::root(), cache: cache.to_owned() }
    }

    #[test]
    fn concurrent_users_install_once_and_all_see_the_whole_result() {
        let cache = tempfile::tempdir().unwrap();
        let installations = AtomicUsize::new(0);
        let fill = |folder: &Path| {
            installations.fetch_add(1, Ordering::Relaxed);
            (0..100).try_for_each(|number| Ok(std::fs::write(folder.join(number.to_string()), "")?))
        };
        // File locks exclude open files, not processes, so threads contend as processes do.
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| {
                    let folder = cached(&workspace(cache.path()), "tool", "a tool", fill).unwrap();
                    assert_eq!(folder.read_dir().unwrap().count(), 100);
                });
            }
        });
        assert_eq!(installations.into_inner(), 1);
    }

    #[test]
    fn an_interrupted_installation_is_discarded_and_repeated() {
        let cache = tempfile::tempdir().unwrap();
        let workspace = workspace(cache.path());
        // Like a killed process, a panic skips the cleanup.
        let interrupted = std::panic::catch_unwind(|| {
            cached(&workspace, "tool", "a tool", |folder| {
                std::fs::write(folder.join("half"), "")?;
                panic!("interrupted");
            })
        });
        assert!(interrupted.is_err());
        let failed = cached(&workspace, "tool", "a tool", |_| bail!("no network"));
        assert_eq!(format!("{:#}", failed.unwrap_err()), "cannot install a tool: no network");
        let folder =
            cached(&workspace, "tool", "a tool", |folder| Ok(std::fs::write(folder.join("whole"), "")?)).unwrap();
        assert!(folder.join("whole").exists() && !folder.join("half").exists());
        assert!(!cache.path().join("tool.partial").exists());
    }
}
