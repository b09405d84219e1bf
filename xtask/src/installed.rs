//! Installs the program from this clone's last commit, as a user would, and tries it in an empty folder.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::workspace::{self, Workspace};

pub fn check(workspace: &Workspace) -> Result<()> {
    // Both builds share their artifacts. Afterwards, cargo would take the commit's program for that of the edited sources.
    let mut status = workspace.child("git", &workspace.root);
    let edits = workspace::run_quietly(status.args(["status", "--porcelain", "--untracked-files=no"]), "git status")?;
    ensure!(edits.trim().is_empty(), "this installs your last commit: commit or stash your changes first");
    let folder = workspace.target().join("installed");
    let home = folder.join("empty");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    std::fs::create_dir_all(&home).with_context(|| format!("cannot create {}", home.display()))?;
    let mut install = workspace.cargo(&folder);
    install.env("CARGO_TARGET_DIR", workspace.target()).args(["install", "--locked", "--git"]);
    install.arg(format!("file://{}", workspace.root.display())).arg("--root").arg(&folder).arg("eigenshift");
    crate::machine_code::build_within_budgets(workspace, &mut install, "cargo install")?;
    // The demo must need neither the repository nor a compiler.
    let mut demo = Command::new(folder.join("bin/eigenshift"));
    demo.env_clear().env("HOME", &home).current_dir(&home).args(["demo", "--tasks", "4"]);
    workspace::run(&mut demo, "the installed program's demo")
}
