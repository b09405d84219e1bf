//! Installs the program from this clone's last commit, as a user would, and tries it in an empty folder.

use std::process::Command;

use anyhow::{Context, Result};
use eigenshift_testing::setup::place::{self, Place};

pub fn check(place: &Place) -> Result<()> {
    let folder = place.target().join("installed");
    let home = folder.join("empty");
    if folder.exists() {
        std::fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    }
    std::fs::create_dir_all(&home).with_context(|| format!("cannot create {}", home.display()))?;
    let mut install = place.cargo(&folder);
    install.env("CARGO_TARGET_DIR", place.target()).args(["install", "--locked", "--git"]);
    install.arg(format!("file://{}", place.root.display())).arg("--root").arg(&folder).arg("eigenshift");
    place::run(&mut install, "cargo install")?;
    // Neither the repository nor a compiler.
    let mut demo = Command::new(folder.join("bin/eigenshift"));
    demo.env_clear().env("HOME", &home).current_dir(&home).args(["demo", "--tasks", "4"]);
    place::run(&mut demo, "the installed program's demo")
}
