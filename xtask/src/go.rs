//! The stage `go`: lints and tests the SDK and the plugins in Go, and runs the host's tests that need Go.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_build::go::{TARGET_ENV, check_version};
use eigenshift_testing::setup::workspace::{self, Workspace};
use eigenshift_testing::setup::{packages, sources};

use crate::peers;
use crate::suite::{Group, Options, Suite};

/// Staticcheck 2026.1, the newest release that builds with Go 1.25. Go's checksum database verifies the download.
const STATICCHECK_VERSION: &str = "v0.7.0";

/// The folders that contain Go modules.
const PARENTS: [&str; 3] = ["sdk-guest", "plugins", "testing/go"];

pub fn stage(workspace: &Workspace) -> Result<()> {
    check_version(&workspace.root)?;
    let staticcheck = staticcheck(workspace)?;
    for module in modules(&workspace.root)? {
        let checked =
            check(workspace, &module, &staticcheck).and_then(|()| lint_wasip1(workspace, &module, &staticcheck));
        checked.with_context(|| format!("in {}", module.display()))?;
    }
    check(workspace, &workspace.root.join(peers::MODULE), &staticcheck)
        .with_context(|| format!("in {}", peers::MODULE))?;
    Suite::build(workspace)?.run_group(Group::Go, |_| true, &Options::default())
}

/// Returns the folders of the Go modules that plugins are built from.
fn modules(root: &Path) -> Result<Vec<PathBuf>> {
    let files = sources::list(root, &PARENTS)?;
    Ok(files.iter().filter_map(|file| file.strip_suffix("/go.mod")).map(|folder| root.join(folder)).collect())
}

/// Returns a command that shares compiled packages with the builds of plugins: Go's cache keys include these settings.
pub fn command(workspace: &Workspace, program: &Path, folder: &Path) -> Command {
    let mut command = workspace.child(program, folder);
    let flags = std::env::var("GOFLAGS").unwrap_or_default();
    command.env("GOFLAGS", format!("{flags} -trimpath")).env("CGO_ENABLED", "0");
    // By default, the compiler and the linters spend much of their time collecting garbage.
    command.env("GOGC", "800").env("GOMEMLIMIT", "2GiB");
    command
}

/// Returns the path of staticcheck. Installs it into the cache folder if it is missing.
fn staticcheck(workspace: &Workspace) -> Result<PathBuf> {
    let go = || command(workspace, Path::new("go"), &workspace.root);
    // Staticcheck cannot read the standard library of a later Go than the one that built it.
    let toolchain = workspace::run_quietly(go().arg("version"), "go version")?;
    let name = format!("staticcheck-{STATICCHECK_VERSION}-{}", packages::short_hash(toolchain.as_bytes()));
    let folder =
        packages::cached(workspace, &name, &format!("staticcheck {STATICCHECK_VERSION} (lints Go)"), |folder| {
            let package = format!("honnef.co/go/tools/cmd/staticcheck@{STATICCHECK_VERSION}");
            workspace::run_quietly(go().args(["install", &package]).env("GOBIN", folder), "go install").map(drop)
        })?;
    Ok(folder.join("staticcheck"))
}

fn check(workspace: &Workspace, module: &Path, staticcheck: &Path) -> Result<()> {
    let native = |program: &Path| command(workspace, program, module);
    let go = Path::new("go");
    let unformatted = workspace::run_quietly(native(Path::new("gofmt")).args(["-s", "-l", "."]), "gofmt")?;
    ensure!(unformatted.is_empty(), "run `gofmt -s -w .`; these files are not formatted:\n{unformatted}");
    workspace::run(native(go).args(["vet", "./..."]), "go vet")?;
    workspace::run(native(staticcheck).arg("./..."), "staticcheck")?;
    workspace::run_quietly(native(go).args(["test", "./..."]), "go test").map(drop)
}

/// Build tags select other files for plugins than for their tests, so both targets are linted.
fn lint_wasip1(workspace: &Workspace, module: &Path, staticcheck: &Path) -> Result<()> {
    let native = |program: &Path| command(workspace, program, module);
    let go = Path::new("go");
    // The generated bindings convert addresses of the canonical ABI to pointers.
    workspace::run(native(go).envs(TARGET_ENV).args(["vet", "-unsafeptr=false", "./..."]), "go vet for wasip1")?;
    workspace::run(native(staticcheck).envs(TARGET_ENV).arg("./..."), "staticcheck for wasip1")
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_sdk_the_plugins_and_the_fixtures_are_checked() {
        let root = eigenshift_testing::root();
        let modules = super::modules(&root).unwrap();
        for expected in ["sdk-guest/go", "plugins/templates/incredible-squaring/go", "testing/go/faults"] {
            assert!(modules.contains(&root.join(expected)), "{expected}: {modules:?}");
        }
        assert!(!modules.contains(&root.join("sdk-guest/rust")));
    }
}
