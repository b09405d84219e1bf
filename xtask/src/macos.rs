//! Type-check the program for macOS, on Linux. `xtask/macos/check.sh` has the compilers' settings.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use eigenshift_testing::setup::packages;
use eigenshift_testing::setup::workspace::{self, Workspace};

/// Of conda-forge's packages. A standard library works only with the compiler that built it.
const RUST_VERSION: &str = "1.96.0";

/// Returns a conda prefix with rustc and the standard library for macOS.
pub fn rust(workspace: &Workspace) -> Result<PathBuf> {
    let name = format!("rust-macos-{RUST_VERSION}");
    let folder = packages::cached(workspace, &name, "Rust for macOS from conda-forge", |folder| {
        let downloads = folder.join("downloads");
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--no-rc", "--override-channels", "--channel", "conda-forge"]);
        create.env("MAMBA_ROOT_PREFIX", &downloads).arg("--prefix").arg(folder.join("prefix"));
        create.args(["rust", "rust-std-aarch64-apple-darwin"].map(|package| format!("{package}={RUST_VERSION}")));
        workspace::run(&mut create, "micromamba create")?;
        workspace::remove_folder(&downloads)
    })?;
    Ok(folder.join("prefix"))
}

/// The stage `macos`.
pub fn stage(workspace: &Workspace) -> Result<()> {
    let source = workspace.root.join("xtask/macos");
    let zig = packages::python(workspace, &source, "zig", "Zig (compiles C for macOS)")?;
    let mut check = workspace.child(source.join("check.sh"), &workspace.root);
    check.arg(rust(workspace)?).arg(zig).args(["--locked", "--package", "eigenshift"]);
    workspace::run(&mut check, "cargo check for macOS")
}
