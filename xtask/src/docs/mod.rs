//! The documentation: pages made from the sources, and checks of all pages.
//!
//! - `configuration`, `errors` with `message`, `manifest`, `interfaces`, `routes`, `planted`: a reference page each.
//! - `links`: checks that all references in Markdown files resolve. `rust` reads the host's sources.
//! - `guarantees`: checks that each test cited by the threat model exists.

mod configuration;
mod errors;
mod guarantees;
mod interfaces;
mod links;
mod manifest;
mod message;
mod planted;
mod routes;
mod rust;

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::docs::command_line;
use eigenshift_testing::setup::packages::{self, Tool};
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite::Suite;

/// Builds the book. It is installed without its web server.
const MDBOOK: Tool = Tool {
    name: "mdbook",
    version: "0.5.4",
    options: &["--no-default-features", "--features", "search"],
    purpose: "builds the documentation",
};

type Page = fn(&Path) -> Result<String>;

/// The pages that are made from files of the repository.
const PAGES: [(&str, Page); 6] = [
    ("docs/reference/avs-toml.md", manifest::page),
    ("docs/reference/wit.md", interfaces::page),
    ("docs/reference/errors.md", errors::page),
    ("docs/reference/configuration.md", configuration::page),
    ("docs/reference/routes.md", routes::page),
    ("docs/reference/planted-bugs.md", planted::page),
];

/// Rewrites the generated pages of `docs/reference`.
pub fn write(workspace: &Workspace) -> Result<()> {
    routes::write_documents(workspace)?;
    for (path, page) in PAGES {
        put(workspace, path, &page(&workspace.root)?)?;
    }
    // Use the binary of the test build: a build with different features would be compiled again.
    Suite::build(workspace)?;
    let mut failure = None;
    let text = command_line::page(&mut |words| match help(workspace, words) {
        Ok(text) => text,
        Err(error) => {
            failure.get_or_insert(error);
            String::new()
        }
    });
    match failure {
        Some(error) => Err(error),
        None => put(workspace, command_line::PAGE, &text),
    }
}

fn put(workspace: &Workspace, path: &str, text: &str) -> Result<()> {
    let changed = workspace::write_if_changed(&workspace.root.join(path), text.as_bytes())?;
    println!("docs: {path} is {}", if changed { "written" } else { "unchanged" });
    Ok(())
}

/// Runs a command of the binary with `--help`.
fn help(workspace: &Workspace, words: &[&str]) -> Result<String> {
    let mut run = workspace.child(workspace.target().join("debug/eigenshift"), &workspace.root);
    run.args(words).arg("--help");
    let output = run.stderr(Stdio::inherit()).output().context("cannot start eigenshift")?;
    ensure!(output.status.success(), "eigenshift {} --help failed", words.join(" "));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Compares the committed pages with the sources, and checks all references. Tests of the first tier check the command-line page and the
/// OpenAPI documents instead.
pub fn stage(workspace: &Workspace) -> Result<()> {
    links::check(&workspace.root)?;
    guarantees::check(&workspace.root)?;
    for (path, page) in PAGES {
        let committed = std::fs::read_to_string(workspace.root.join(path)).unwrap_or_default();
        ensure!(
            committed == page(&workspace.root)?,
            "{path} does not match the sources: write it with `cargo xtask docs`"
        );
    }
    Ok(())
}

/// Builds the book into `target/book`. Any warning fails the build.
pub fn book(workspace: &Workspace) -> Result<()> {
    let mdbook = packages::cargo_tool(workspace, &MDBOOK)?;
    let mdbook_log =
        workspace::run_quietly(workspace.child(mdbook, &workspace.root).args(["build", "docs"]), "mdbook build docs")?;
    ensure!(!mdbook_log.contains("WARN") && !mdbook_log.contains("ERROR"), "mdbook warns:\n{mdbook_log}");
    // `docs/diagrams.js` loads this file.
    let modules = packages::npm(workspace, &workspace.root.join("xtask/book"), "book", "Mermaid (draws diagrams)")?;
    let mermaid = modules.join("node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js");
    std::fs::copy(mermaid, workspace.root.join("target/book/mermaid.js")).context("cannot add Mermaid to the book")?;
    println!("docs: the book is in target/book");
    Ok(())
}
