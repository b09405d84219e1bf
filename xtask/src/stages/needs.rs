//! What stages need besides Rust. Each tool is installed, or named with its remedy, before anything is built.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use eigenshift_testing::setup::workspace::Workspace;
use eigenshift_testing::setup::{chain_tools, eigenlayer, guests, packages};

use crate::{checks, macos, packaged, page, shipping};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Need {
    /// rustfmt and clippy.
    Linters,
    Node,
    Python,
    Go,
    Promtool,
    /// An OCI registry and a client for it.
    Registry,
    Packaging,
    /// A Rust compiler with the standard library for macOS.
    MacosRust,
    /// A copy of RustSec's database. Without one, the stage is skipped.
    Advisories,
    /// The workspace's tests and programs. Their tools are installed at once; they are built before the first stage that needs them.
    /// This comes last, because it may compile the standard library for plugins.
    Tests,
}

impl Need {
    pub fn provide(self, workspace: &Workspace) -> Result<()> {
        match self {
            Self::Linters => checks::require_linters(workspace),
            Self::Tests => {
                require_programs(&[("cc", "gcc"), ("c++", "g++"), ("timeout", "coreutils")])?;
                if std::env::var_os("ANVIL").is_none() {
                    chain_tools::install(workspace)?;
                }
                guests::standard_library(workspace)?;
                eigenlayer::contracts(workspace).map(drop)
            }
            Self::Node => packages::needs_node(),
            Self::Python => packages::needs_python(),
            Self::Go => Ok(eigenshift_build::go::check_version(&workspace.root)?),
            Self::Promtool => page::promtool(workspace).map(drop),
            Self::Registry => shipping::registry(workspace).and_then(|_| shipping::skopeo(workspace)).map(drop),
            Self::MacosRust => macos::rust(workspace).map(drop),
            Self::Packaging => packaged::require_stage_tools(workspace),
            Self::Advisories => Ok(()),
        }
    }

    /// Names the version of what the machine provides. Lock files pin the other tools.
    pub fn version(self, root: &Path) -> Option<String> {
        match self {
            Self::Node => Some(format!("node {}", printed(root, "node", "--version"))),
            Self::Python => Some(printed(root, "python3", "--version")),
            Self::Go => Some(printed(root, "go", "version")),
            Self::Advisories => Some(format!("RustSec of {}", checks::advisory_time().unwrap_or_default())),
            _ => None,
        }
    }
}

/// Returns what a program prints, or nothing if it is missing.
pub fn printed(folder: &Path, program: &str, argument: &str) -> String {
    let output = Command::new(program).arg(argument).current_dir(folder).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

/// Fails if one of the programs is not on the `PATH`. Each comes with its Debian package.
pub fn require_programs(programs: &[(&str, &str)]) -> Result<()> {
    let is_missing = |(program, _): &&(&str, &str)| {
        Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_err()
    };
    let (missing, packages): (Vec<&str>, Vec<&str>) = programs.iter().filter(is_missing).copied().unzip();
    ensure!(missing.is_empty(), "missing: {}; on Debian, `apt-get install {}`", missing.join(", "), packages.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn all_missing_programs_are_named_with_their_packages() {
        let error = super::require_programs(&[("no-such-a", "a"), ("cargo", "cargo"), ("no-such-b", "b")]).unwrap_err();
        assert_eq!(error.to_string(), "missing: no-such-a, no-such-b; on Debian, `apt-get install a b`");
    }
}
