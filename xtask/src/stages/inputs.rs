//! The files on which a stage's result depends.
//!
//! A file counts as the product's unless a rule here says otherwise, so a new folder outdates too many stages rather than too few.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::sources;
use eigenshift_testing::setup::workspace::Workspace;

use super::needs::Need;
use super::record::PASSES;
use super::{STAGES, Stage};
use crate::suite::Suite;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// What runs the stages. It is an input of each.
    Harness,
    /// The program, and everything that it embeds or that ships with it.
    Product,
    /// The integration tests of the host's crates.
    Tests,
    Simulator,
    /// The manual, and the other Markdown files that the program does not embed.
    Pages,
    /// One file, or all files in a folder.
    At(&'static str),
}

pub const EVERYTHING: &[Input] = &[Input::Product, Input::Tests, Input::Simulator, Input::Pages];

const HARNESS: [&str; 7] =
    [".cargo", "Cargo.lock", "Cargo.toml", "host/build", "rust-toolchain.toml", "testing", "xtask"];
/// The program embeds every file in these folders.
const EMBEDDED: [&str; 5] = ["docs/reference/openapi", "host/devkit/src", "plugins/templates", "sdk-guest", "wit/deps"];

fn kind(file: &Path) -> Input {
    let is_in = |folders: &[&str]| folders.iter().any(|folder| file.starts_with(folder));
    let is_markdown = file.extension().is_some_and(|extension| extension == "md");
    if is_in(&EMBEDDED) {
        Input::Product
    } else if is_markdown || file.starts_with("docs") {
        Input::Pages
    } else if is_in(&HARNESS) {
        Input::Harness
    } else if file.starts_with("host/sim") {
        Input::Simulator
    } else if file.starts_with("host") && file.iter().nth(2).is_some_and(|folder| folder == "tests") {
        Input::Tests
    } else {
        Input::Product
    }
}

pub fn has(inputs: &[Input], file: &str) -> bool {
    let path = Path::new(file);
    let kind = kind(path);
    let selects = |input: &Input| matches!(input, Input::At(prefix) if path.starts_with(prefix)) || *input == kind;
    file != PASSES && (kind == Input::Harness || inputs.iter().any(selects))
}

/// Returns git's output, or none outside a clone.
pub fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let output = std::process::Command::new("git").args(arguments).current_dir(root).output().ok()?;
    let is_clone = root.join(".git").exists() && output.status.success();
    is_clone.then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

/// Lists all files that git does not ignore: tests leave some of the others among the sources.
pub fn files(root: &Path) -> Result<Vec<String>> {
    let Some(listed) = git(root, &["ls-files", "-z", "--cached", "--others", "--exclude-standard"]) else {
        return Ok(sources::list(root, &[""])?.into_iter().collect());
    };
    Ok(listed.split_terminator('\0').filter(|file| root.join(file).is_file()).map(str::to_owned).collect())
}

/// Fails if a stage that builds the program lacks one of its `sources`.
fn check_sources<'a>(stages: &[Stage], sources: impl Iterator<Item = &'a String>) -> Result<()> {
    let builds = |stage: &&Stage| {
        stage.needs.iter().any(|need| matches!(need, Need::Tests | Need::Linters | Need::Packaging | Need::MacosRust))
    };
    for file in sources {
        for stage in stages.iter().filter(builds) {
            ensure!(has(stage.inputs, file), "the stage {} builds {file}: add that to its inputs", stage.name);
        }
    }
    Ok(())
}

/// Compares the stages' inputs with the files that the compiler has read for the program.
pub fn check(workspace: &Workspace) -> Result<()> {
    Suite::build(workspace)?;
    let path = workspace.target().join("debug/eigenshift.d");
    let rule = std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    // The format is that of a Makefile, which escapes spaces.
    let rule = rule.replace("\\ ", "\0");
    let read =
        Vec::from_iter(rule.split_whitespace().filter_map(|file| std::fs::canonicalize(file.replace('\0', " ")).ok()));
    let root = std::fs::canonicalize(&workspace.root)?;
    let mut sources = files(&root)?;
    sources.retain(|file| read.contains(&root.join(file)));
    ensure!(sources.iter().any(|file| file == "host/cli/src/main.rs"), "{} lists no sources", path.display());
    check_sources(STAGES, sources.iter())
}

#[cfg(test)]
mod tests {
    use super::super::{Tier, stage};
    use super::*;

    fn readers(file: &str) -> Vec<&'static str> {
        STAGES.iter().filter(|stage| has(stage.inputs, file)).map(|stage| stage.name).collect()
    }

    #[test]
    fn a_page_is_an_input_only_of_the_stages_that_read_it() {
        assert_eq!(readers("docs/internals/protocol.md"), ["docs", "test", "walkthroughs"]);
        assert_eq!(readers("docs/teams/tutorial.md"), ["docs", "test", "operators", "walkthroughs"]);
        assert_eq!(
            readers("plugins/templates/paid/README.md"),
            readers("plugins/templates/paid/contracts/Squares.sol")
        );
        assert!(readers(PASSES).is_empty());
    }

    #[test]
    fn every_source_of_the_product_is_an_input_of_the_stages_that_build_it() {
        let mut sources = files(&eigenshift_testing::root()).unwrap();
        let is_code =
            |file: &str| file.starts_with("host/") && !file.starts_with("host/sim/") && file.contains("/src/");
        sources.retain(|file| is_code(file) || file.starts_with("wit/") && file.ends_with(".wit"));
        check_sources(STAGES, sources.iter()).unwrap();
        let forgetful = [stage(Tier::First, "forgetful", &[Need::Tests], &[Input::At("host")], &[])];
        let error = check_sources(&forgetful, sources.iter()).unwrap_err().to_string();
        assert!(error.starts_with("the stage forgetful builds wit/"), "{error}");
    }

    #[test]
    fn every_named_input_exists() {
        for input in STAGES.iter().flat_map(|stage| stage.inputs) {
            assert!(!matches!(input, Input::At(path) if !eigenshift_testing::root().join(path).exists()), "{input:?}");
        }
    }
}
