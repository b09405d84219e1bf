//! A release's public interface: commands, flags, configuration keys, routes, error codes, environment variables and the plugin interface.
//!
//! The lists come from the generated reference pages, and from the sources.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use eigenshift_testing::setup::packages::short_hash;
use eigenshift_testing::setup::sources;

use crate::docs::{self, Pages};

fn read(root: &Path, file: &str) -> Result<String> {
    std::fs::read_to_string(root.join(file)).with_context(|| format!("cannot read {file}"))
}

/// Calls `found` with each line that follows a heading of the second level, and with that heading.
fn lines(text: &str, mut found: impl FnMut(&str, &str)) {
    let mut heading = "";
    for line in text.lines() {
        match line.strip_prefix("## ") {
            Some(next) => heading = next,
            None => found(heading, line),
        }
    }
}

/// The flags and arguments of each command: `eigenshift run --config <FILE>`.
fn command_line(text: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    lines(text, |command, line| {
        let words = line.trim_start();
        let is_flag = words.starts_with("--") || (words.starts_with('-') && words.get(2..4) == Some(", "));
        let is_argument = line.starts_with("  ") && (words.starts_with('<') || words.starts_with('['));
        if command.starts_with("eigenshift") && (is_flag || is_argument) {
            // The description follows after two spaces.
            let name = words.split("  ").next().unwrap_or(words);
            if !name.starts_with("[default") && !name.starts_with("[possible") {
                all.insert(format!("{command} {name}"));
            }
        }
        if command.starts_with("eigenshift") {
            all.insert(command.to_owned());
        }
    });
    all
}

/// The keys in the tables of a page: `[node] data-dir`.
fn keys(text: &str, file: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    lines(text, |table, line| {
        if let Some(key) = line.strip_prefix("| `").and_then(|rest| rest.split('`').next()) {
            all.insert(format!("{file} {} {key}", table.trim_matches('`')));
        }
    });
    all
}

/// The routes that the route reference lists: `GET /healthz`.
fn routes(text: &str) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    lines(text, |listener, line| {
        let route = line.strip_prefix("| `").and_then(|rest| rest.split('`').next());
        if let Some(route) = route.filter(|route| route.starts_with("GET /") || route.starts_with("POST /")) {
            all.insert(format!("{listener}: {route}"));
        }
    });
    all
}

/// The environment variables of this project that the program reads.
fn variables(root: &Path) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    let mut folders = vec![root.join("host")];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).with_context(|| format!("cannot list {}", folder.display()))? {
            let path = entry?.path();
            if path.is_dir() && path.file_name().is_some_and(|name| name != "tests" && name != "target") {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path)?;
                let names = text.split("\"EIGENSHIFT_").skip(1).filter_map(|rest| rest.split('"').next());
                all.extend(names.map(|name| format!("EIGENSHIFT_{name}")));
            }
        }
    }
    Ok(all)
}

/// The files of all WIT packages, each with a hash of its content.
fn interface(root: &Path) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for file in sources::list(root, &["wit"])?.into_iter().filter(|file| file.ends_with(".wit")) {
        all.insert(format!("{file} {}", short_hash(read(root, &file)?.as_bytes())));
    }
    Ok(all)
}

/// Returns the public interface of the sources in `root`, one line for each item. `pages` are those of [`docs::complete_pages`].
pub fn of(root: &Path, pages: &Pages) -> Result<BTreeSet<String>> {
    let page = |path: &'static str| pages.get(path).with_context(|| format!("{path} was not generated"));
    let mut all = command_line(page(docs::COMMAND_LINE)?);
    all.extend(keys(&read(root, "docs/reference/configuration.md")?, "eigenshift.toml"));
    all.extend(keys(&read(root, "docs/reference/avs-toml.md")?, "avs.toml"));
    all.extend(routes(page(docs::ROUTES)?));
    lines(page(docs::ERRORS)?, |code, _| {
        all.insert(format!("code {code}"));
    });
    all.remove("code ");
    all.extend(variables(root)?);
    all.extend(interface(root)?);
    Ok(all)
}

/// Whether `surface` still has an item of a release. A required argument may have become optional.
pub fn offers(surface: &BTreeSet<String>, item: &str) -> bool {
    let argument = item.strip_suffix('>').and_then(|item| item.rsplit_once(" <"));
    surface.contains(item) || argument.is_some_and(|(command, name)| surface.contains(&format!("{command} [{name}]")))
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::releases::PREVIOUS;

    use super::*;

    fn words(all: &BTreeSet<String>) -> Vec<&str> {
        all.iter().map(String::as_str).collect()
    }

    #[test]
    fn an_argument_may_become_optional_but_not_required() {
        let surface = ["eigenshift a [X]", "eigenshift b <X>"].map(str::to_owned).into();
        assert!(offers(&surface, "eigenshift a <X>"));
        assert!(offers(&surface, "eigenshift b <X>"));
        assert!(!offers(&surface, "eigenshift b [X]"));
        assert!(!offers(&surface, "eigenshift a <Y>"));
    }

    #[test]
    fn the_surface_of_the_previous_release_covers_each_of_its_wit_packages() {
        let files = interface(&PREVIOUS.frozen()).unwrap();
        for package in ["wit/v0.1/", "wit/observation-v0.1/", "wit/chains-v0.1/", "wit/deps/secrets/"] {
            assert!(files.iter().any(|file| file.starts_with(package)), "{package}");
        }
        let surface = read(&PREVIOUS.frozen(), "surface.txt").unwrap();
        let listed: Vec<&str> = surface.lines().filter(|line| line.starts_with("wit/")).collect();
        assert_eq!(listed, words(&files));
    }

    #[test]
    fn flags_arguments_keys_and_routes_are_found_and_their_descriptions_are_not() {
        let help = "## eigenshift dev\n```text\nArguments:\n  [PLUGIN]  The folder [default: .]\n\nOptions:\n      --tasks <N>  Stop\n      \
                    --chain <CHAIN>\n          The chain\n\n          Possible values:\n          - anvil: one\n\n          [default: x]\n  \
                    -h, --help  Print help\n```\n";
        assert_eq!(
            words(&command_line(help)),
            [
                "eigenshift dev",
                "eigenshift dev --chain <CHAIN>",
                "eigenshift dev --tasks <N>",
                "eigenshift dev -h, --help",
                "eigenshift dev [PLUGIN]"
            ]
        );
        assert_eq!(words(&keys("## `[node]`\n| Key |\n|---|\n| `http` | ...\n", "x.toml")), ["x.toml [node] http"]);
        assert_eq!(words(&routes("## Public\n| `GET /a` | b |\n| `node` | c |\n")), ["Public: GET /a"]);
    }
}
