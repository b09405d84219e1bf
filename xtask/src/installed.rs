//! Installs the program from this clone's last commit, as a user would, and tries it in an empty folder.

use std::process::Command;

use anyhow::{Context, Result};
use eigenshift_testing::setup::workspace::{self, Workspace};

pub fn check(workspace: &Workspace) -> Result<()> {
    let folder = workspace.target().join("installed");
    let home = folder.join("empty");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    std::fs::create_dir_all(&home).with_context(|| format!("cannot create {}", home.display()))?;
    let mut install = workspace.cargo(&folder);
    install.env("CARGO_TARGET_DIR", workspace.target()).args(["install", "--locked", "--git"]);
    install.arg(format!("file://{}", workspace.root.display())).arg("--root").arg(&folder).arg("eigenshift");
    workspace::run(&mut install, "cargo install")?;
    // The demo must need neither the repository nor a compiler.
    let mut demo = Command::new(folder.join("bin/eigenshift"));
    demo.env_clear().env("HOME", &home).current_dir(&home).args(["demo", "--tasks", "4"]);
    workspace::run(&mut demo, "the installed program's demo")
}
