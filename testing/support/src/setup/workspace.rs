//! The project's folders, and child processes.

use std::ffi::OsStr;
use std::fmt;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use anyhow::{Context, Result};

/// Whether clippy compiles the host's crates, so that one pass lints and builds them. CI sets the variable: in a fresh clone, a
/// separate pass would analyse every library twice.
pub fn lints_in_build() -> bool {
    std::env::var_os("EIGENSHIFT_LINT_IN_BUILD").is_some()
}

/// The cache folder, relative to the repository, if the user's is read-only.
const FALLBACK_CACHE: &str = "target/cache/eigenshift";

/// The folders of the repository and of the user's cache.
pub struct Workspace {
    pub root: PathBuf,
    /// Tools and packages by exact version. All clones of the repository share them.
    pub cache: PathBuf,
}

impl Workspace {
    pub fn find() -> Result<Self> {
        let cache = eigenshift_build::cache_folder()
            .context("neither XDG_CACHE_HOME nor HOME is set, so there is no cache folder")?;
        Self::with_cache(crate::root(), cache)
    }

    /// If `cache` cannot be written, uses a folder in `target` instead, with links to the packages that `cache` has.
    fn with_cache(root: PathBuf, cache: PathBuf) -> Result<Self> {
        let open_lock = |cache: &Path| {
            std::fs::create_dir_all(cache.join("locks"))?;
            File::options().create(true).append(true).open(cache.join("locks/writable"))
        };
        if open_lock(&cache).is_ok() {
            return Ok(Self { root, cache });
        }
        let own = root.join(FALLBACK_CACHE);
        open_lock(&own)
            .with_context(|| format!("cannot write {} or {}: set XDG_CACHE_HOME", cache.display(), own.display()))?;
        for entry in cache.read_dir().into_iter().flatten().flatten() {
            let name = entry.file_name();
            // Only finished packages never change. The link exists after the first call.
            if name != "wasm-std" && !name.to_string_lossy().ends_with(".partial") {
                drop(std::os::unix::fs::symlink(entry.path(), own.join(name)));
            }
        }
        Ok(Self { root, cache: own })
    }

    /// The workspace of the plugins.
    pub fn plugins(&self) -> PathBuf {
        self.root.join("plugins")
    }

    /// The folder with the sources of a component, such as `price-oracle` or `incredible-squaring-go`.
    pub fn plugin(&self, component: &str) -> PathBuf {
        let (name, language) = match component.rsplit_once('-') {
            Some((name, "go")) => (name, "go"),
            Some((name, "js")) => (name, "typescript"),
            Some((name, "py")) => (name, "python"),
            _ => (component, "rust"),
        };
        let folder = match name {
            "contract-keeper" => "templates/keeper".to_owned(),
            "flights" => "flights".to_owned(),
            "onchain-weather" => "templates/weather".to_owned(),
            "shared-scores" => "templates/scores".to_owned(),
            "squares-avs" => "templates/squares".to_owned(),
            _ => format!("templates/{name}"),
        };
        let in_language = self.plugins().join(folder).join(language);
        if in_language.is_dir() { in_language } else { self.plugins().join(component) }
    }

    /// The folder of the finished components and their manifests.
    pub fn components(&self) -> PathBuf {
        self.plugins().join("target/components")
    }

    /// Returns a cargo command that runs in `folder`.
    pub fn cargo(&self, folder: &Path) -> Command {
        let mut cargo = self.child(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()), folder);
        if folder == self.root && lints_in_build() {
            cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver");
        }
        cargo
    }

    /// Returns a cargo command for a copy of the workspace with another version. It reuses the workspace's compiled dependencies, and
    /// leaves its programs in the copy's own `target`, so that they do not replace those that tests are running.
    pub fn cargo_in_copy(&self, copy: &Path) -> Command {
        let mut cargo = self.cargo(copy);
        cargo.env("CARGO_BUILD_BUILD_DIR", self.target()).env("CARGO_TARGET_DIR", copy.join("target"));
        cargo
    }

    /// The folder in which cargo builds the workspace.
    pub fn target(&self) -> PathBuf {
        self.root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
    }

    /// Returns a command that runs in `folder` and may run cargo.
    pub fn child(&self, program: impl AsRef<OsStr>, folder: &Path) -> Command {
        let mut child = Command::new(program);
        child.current_dir(folder);
        // `eigenshift plugin build` and Go have caches too.
        if self.cache.ends_with(FALLBACK_CACHE) {
            child.envs(self.cache.parent().map(|caches| ("XDG_CACHE_HOME", caches)));
        }
        // Cargo sets these for the programs and tests that it runs. Some build scripts read them, and would run again after every change.
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") || text == "CARGO_BIN_NAME" {
                child.env_remove(name);
            }
        }
        child
    }
}

/// Takes an exclusive lock, which is released when the file is dropped or the process ends. If another process holds the lock, says
/// `what` that process is doing, and waits.
pub fn lock(path: &Path, what: &str) -> Result<File> {
    let cannot_lock = || format!("cannot lock {}: check the folder's permissions and free space", path.display());
    std::fs::create_dir_all(path.parent().unwrap_or(path)).with_context(cannot_lock)?;
    let file = File::options().create(true).append(true).open(path).with_context(cannot_lock)?;
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            eprintln!("waiting for another process that is {what}");
            file.lock()
        }
        result => result.map_err(Into::into),
    }
    .with_context(cannot_lock)?;
    Ok(file)
}

/// Removes a folder with its content, if it exists.
pub fn remove_folder(folder: &Path) -> Result<()> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove {}", folder.display())),
    }
}

/// A child process that failed.
#[derive(Debug)]
pub struct Failed {
    what: String,
    /// The exit code; 1 if a signal ended the process.
    pub code: u8,
}

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} failed with exit code {}", self.what, self.code)
    }
}

impl std::error::Error for Failed {}

/// Runs a command. Its output is shown.
pub fn run(command: &mut Command, what: &str) -> Result<()> {
    let status = command.status().with_context(|| cannot_start(command, what))?;
    succeeded(status, what)
}

/// Runs a command and returns its output, which is shown only if the command fails.
pub fn run_quietly(command: &mut Command, what: &str) -> Result<String> {
    let _step = super::progress::step(what);
    let output = command.output().with_context(|| cannot_start(command, what))?;
    let said = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    if !output.status.success() {
        eprintln!("{said}");
    }
    succeeded(output.status, what).map(|()| said.into_owned())
}

/// The message for a program that is missing.
pub fn cannot_start(command: &Command, what: &str) -> String {
    format!("{what}: cannot start {:?}; install it, or add it to PATH", command.get_program())
}

fn succeeded(status: ExitStatus, what: &str) -> Result<()> {
    if status.success() {
        return Ok(());
    }
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(1);
    Err(Failed { what: what.to_owned(), code }.into())
}

/// Returns the path of a program in cargo's messages (`--message-format json`).
pub fn executable(messages: &str, name: &str) -> Option<PathBuf> {
    messages.lines().find_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let is_named = message.pointer("/target/name")? == name;
        let is_program = is_named && message.pointer("/profile/test")? == false;
        message.get("executable")?.as_str().filter(|_| is_program).map(PathBuf::from)
    })
}

/// Writes a file, unless it has these bytes already: a new modification time would make cargo rebuild. Returns whether it wrote.
pub fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<bool> {
    if std::fs::read(path).is_ok_and(|old| old == bytes) {
        return Ok(false);
    }
    // A concurrent reader sees the old file or the new one, never a partial one.
    let mut partial = path.as_os_str().to_owned();
    partial.push(format!(".{}.tmp", std::process::id()));
    std::fs::write(&partial, bytes)
        .and_then(|()| std::fs::rename(&partial, path))
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::packages::cached;

    #[test]
    fn a_cache_that_is_missing_or_cannot_be_written_still_provides_packages() {
        let folder = tempfile::tempdir().unwrap();
        let user_cache = folder.path().join("missing/cache");
        let find = || Workspace::with_cache(folder.path().join("clone"), user_cache.clone()).unwrap();
        let install = |name: &str, text: &str| {
            let package = cached(&find(), name, name, |folder| Ok(std::fs::write(folder.join("file"), text)?)).unwrap();
            std::fs::read_to_string(package.join("file")).unwrap()
        };
        assert_eq!((install("old", "first").as_str(), find().cache), ("first", user_cache.clone()));
        // Permissions do not stop root, but a file in the place of a folder does.
        remove_folder(&user_cache.join("locks")).unwrap();
        std::fs::write(user_cache.join("locks"), "").unwrap();
        assert_eq!([install("old", "second"), install("new", "second")], ["first", "second"]);
        assert!(!user_cache.join("new").exists());
    }
}
