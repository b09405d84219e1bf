//! The documentation: pages made from the sources, and checks of all pages.
//!
//! - `configuration`, `manifest`: a committed reference page each.
//! - `command_line`, `errors` with `message`, `interfaces`, `routes`, `planted`: lists that only the book has.
//! - `links`: checks that all references in Markdown files resolve. `rust` reads the host's sources.
//! - `guarantees`: checks that each test cited by the threat model exists.

mod command_line;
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

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::packages::{self, Tool};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::{self, Workspace};

use crate::suite;

/// Builds the book. It is installed without its web server.
const MDBOOK: Tool = Tool {
    name: "mdbook",
    version: "0.5.4",
    options: &["--no-default-features", "--features", "search"],
    purpose: "builds the documentation",
};

type Page = fn(&Path) -> Result<String>;

/// The text of each page, by its path in the repository.
pub type Pages = BTreeMap<&'static str, String>;

pub const COMMAND_LINE: &str = "docs/reference/command-line.md";
pub const ERRORS: &str = "docs/reference/errors.md";
pub const ROUTES: &str = "docs/reference/routes.md";

/// The generated pages that are committed, because the program does not print them.
const COMMITTED: [(&str, Page); 2] =
    [("docs/reference/avs-toml.md", manifest::page), ("docs/reference/configuration.md", configuration::page)];

/// Rewrites the generated files of `docs/reference` that are committed.
pub fn write(workspace: &Workspace) -> Result<()> {
    routes::write_documents(workspace)?;
    for (path, page) in COMMITTED {
        let changed = workspace::write_if_changed(&workspace.root.join(path), page(&workspace.root)?.as_bytes())?;
        println!("docs: {path} is {}", if changed { "written" } else { "unchanged" });
    }
    Ok(())
}

/// Compares the committed pages with the sources, and checks that all references resolve in a clone. A test of the first tier checks the
/// OpenAPI documents instead.
pub fn stage(workspace: &Workspace) -> Result<()> {
    links::check(&workspace.root, &Pages::new())?;
    guarantees::check(&workspace.root)?;
    for (path, page) in COMMITTED {
        let committed = std::fs::read_to_string(workspace.root.join(path)).unwrap_or_default();
        ensure!(
            committed == page(&workspace.root)?,
            "{path} does not match the sources: write it with `cargo xtask docs`"
        );
    }
    Ok(())
}

/// Returns the pages that only the book has in full: a committed introduction, then a generated list. `program` is built from `root`.
pub fn complete_pages(root: &Path, program: &Path) -> Result<Pages> {
    let lists = [
        (COMMAND_LINE, command_line::page(program)?),
        (ERRORS, errors::page(root)?),
        (ROUTES, routes::page(root)?),
        ("docs/reference/wit.md", interfaces::page(root)?),
        ("docs/reference/planted-bugs.md", planted::page(root)?),
    ];
    let mut pages = Pages::new();
    for (path, list) in lists {
        let mut page = std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))?;
        page.push_str(&list);
        pages.insert(path, page);
    }
    Ok(pages)
}

/// Checks the links, paths and commands of the result of [`complete_pages`]. This covers the commands that error messages recommend.
pub fn check_pages(root: &Path, pages: &Pages) -> Result<()> {
    let commands = pages.get(COMMAND_LINE).context("the command line has no page")?;
    for (path, text) in pages {
        let unknown = command_line::unknown_commands(commands, text);
        ensure!(unknown.is_empty(), "the sources of {path} name unknown commands:\n  {}", unknown.join("\n  "));
    }
    links::check(root, pages)
}

/// Builds the book into `target/book`, from a copy of `docs` with the complete pages. Any warning fails the build.
pub fn book(workspace: &Workspace) -> Result<()> {
    let mdbook = packages::cargo_tool(workspace, &MDBOOK)?;
    let pages = complete_pages(&workspace.root, &suite::build_binary(workspace, "eigenshift")?)?;
    check_pages(&workspace.root, &pages)?;
    let target = workspace.root.join("target");
    let copy = target.join("book-sources");
    workspace::remove_folder(&copy)?;
    for file in sources::list(&workspace.root, &["docs"])? {
        let to = copy.join(&file);
        std::fs::create_dir_all(to.parent().unwrap_or(&copy))?;
        let written = match pages.get(file.as_str()) {
            Some(text) => std::fs::write(&to, text),
            None => std::fs::copy(workspace.root.join(&file), &to).map(drop),
        };
        written.with_context(|| format!("cannot write {}", to.display()))?;
    }
    let mut build = workspace.child(mdbook, &copy);
    build.args(["build", "docs", "--dest-dir"]).arg(target.join("book"));
    let mdbook_log = workspace::run_quietly(&mut build, "mdbook build docs")?;
    ensure!(!mdbook_log.contains("WARN") && !mdbook_log.contains("ERROR"), "mdbook warns:\n{mdbook_log}");
    // `docs/diagrams.js` loads this file.
    let modules = packages::npm(workspace, &workspace.root.join("xtask/book"), "book", "Mermaid (draws diagrams)")?;
    let mermaid = modules.join("node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js");
    std::fs::copy(mermaid, target.join("book/mermaid.js")).context("cannot add Mermaid to the book")?;
    println!("docs: the book is in target/book");
    Ok(())
}
