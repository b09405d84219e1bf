//! Compares the documentation with the binary: the commands exist, the binary accepts the configurations, and the
//! reference is complete.
//!
//! `cargo xtask test walkthroughs` runs the walkthroughs of `plugins/templates`. `cargo xtask test docs` checks links.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use eigenshift_engine::counters::Counter;
use eigenshift_engine::status::Cause;
use eigenshift_plugin::Manifest;
use eigenshift_testing::docs::markdown;
use eigenshift_testing::process::{finish, free_port};
use eigenshift_testing::root;

use crate::program::eigenshift;

const TIMEOUT: Duration = Duration::from_secs(300);
const CONFIGURATION: &str = "docs/reference/configuration.md";

/// Commands of other programs. The tests do not check a command that begins with one of these texts.
const OTHERS: &[&str] = &[
    ".ci/run",
    ".venv/bin/",
    "apt install ./eigenshift_",
    "auth=$(printf ",
    "bash .ci/run",
    "cargo add ",
    "cargo build ",
    "cargo install --locked --path host/cli",
    "cargo run ",
    "cargo test",
    "cast ",
    "cd my-avs",
    "cd squares",
    "chmod ",
    "chown ",
    "cp -r eigenshift/plugins/classifier my-avs",
    "cp -r eigenshift/plugins/points my-avs",
    "cp -r eigenshift/wit/deps weather/wit",
    "cp -rL eigenshift/examples/http-bridge squares",
    "cp eigenshift/plugins/target/components/classifier.wasm my-avs/plugin.wasm",
    "cp eigenshift/plugins/target/components/http-bridge.wasm squares/plugin.wasm",
    "cp eigenshift/plugins/target/components/points.wasm my-avs/plugin.wasm",
    "curl ",
    "docker ",
    "echo \"whsec_",
    "examples/price-mirror/run.sh",
    "export ANVIL=",
    "fee=$(cast call ",
    "go test ",
    "kill $!",
    "mv registry.json.new ",
    "openssl req ",
    "pip download ",
    "printf ",
    "python3 make-ecb.py",
    "python3 service.py",
    "rm -r tests",
    "set -e; umask ",
    "systemctl ",
    "token=$(aws ecr ",
    "unzip ",
    "useradd ",
];

/// Returns every Markdown file of the repository with its text.
fn documents() -> BTreeMap<PathBuf, String> {
    let read = |path: PathBuf| {
        let text = std::fs::read_to_string(root().join(&path)).unwrap();
        (path, text)
    };
    markdown::files(&root()).unwrap().into_iter().map(read).collect()
}

type Commands = BTreeSet<Vec<String>>;

/// The programs whose commands the tests check.
enum Program {
    Xtask,
    Eigenshift,
}

/// Returns a command's program and the words after its name. Returns `None` for other programs.
fn parse(command: &str) -> Option<(Program, Vec<String>)> {
    let words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
    match words.first()?.as_str() {
        "cargo" if words.get(1).is_some_and(|word| word == "xtask") => Some((Program::Xtask, words[2..].to_vec())),
        "eigenshift" | "target/debug/eigenshift" => Some((Program::Eigenshift, words[1..].to_vec())),
        _ => None,
    }
}

/// Returns the commands of xtask and of the binary in all documents: in `sh` blocks and in code spans.
fn commands() -> (Commands, Commands) {
    let mut xtask = Commands::new();
    let mut binary = Commands::new();
    let mut add = |command: &str| {
        let Some((program, words)) = parse(command) else { return false };
        match program {
            Program::Xtask => xtask.insert(words),
            Program::Eigenshift => binary.insert(words),
        };
        true
    };
    for (path, text) in documents() {
        // `cargo xtask test operators` runs every line of these pages.
        let is_run = ["web-service.md", "tutorial.md", "rollup.md"].iter().any(|page| path.ends_with(page));
        let text = text.replace("\\\n", " ");
        let blocks = markdown::blocks(&text);
        for line in blocks.iter().filter(|block| block.info == "sh").flat_map(|block| &block.lines) {
            let command = line.split(" #").next().unwrap().trim();
            // In `"$(cargo xtask anvil)" --hardfork ...`, check only the command in the parentheses: the rest are
            // arguments of anvil.
            let inner = command.strip_prefix("\"$(").and_then(|rest| rest.split_once(")\""));
            let command = inner.map_or(command, |(inner, _)| inner);
            let known = is_run || command.is_empty() || OTHERS.iter().any(|other| command.starts_with(other));
            assert!(add(command) || known, "{}: unknown command {command:?}", path.display());
        }
        for (_, span) in markdown::spans(&text) {
            add(&span);
        }
    }
    (xtask, binary)
}

/// Checks the words of an `eigenshift` command: its help has each subcommand and flag, and each file exists.
fn check_binary(words: &[String]) {
    let groups =
        ["task", "plugin", "avs", "operator", "keys", "cluster", "team", "rewards", "state", "relay", "registry"];
    let depth = 1 + words.iter().take_while(|word| groups.contains(&word.as_str())).count();
    let path: Vec<&str> =
        words.iter().take(depth).map(String::as_str).take_while(|word| !word.starts_with('-')).collect();
    let help = finish(eigenshift(&root(), &path).arg("--help"), TIMEOUT).success();
    for used in words.iter().filter(|word| word.starts_with('-')) {
        let listed = help.split_whitespace().any(|word| word.trim_end_matches(',') == used);
        assert!(listed, "eigenshift {} has no {used}:\n{help}", path.join(" "));
    }
    for file in words.iter().filter(|word| word.contains("examples/")) {
        assert!(root().join(file).is_file(), "{file} does not exist");
    }
}

#[test]
fn every_command_in_the_documents_exists() {
    let (xtask, binary) = commands();
    let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
    for expected in ["demo", "test", "anvil", "setup --anvil"] {
        assert!(xtask.contains(&words(expected)), "`cargo xtask {expected}` is no longer documented");
    }
    assert!(
        binary.contains(&words("run")) && binary.iter().any(|words| words.first().is_some_and(|word| word == "task"))
    );

    // xtask checks its own arguments. Those after `demo --` go to the binary.
    for words in xtask.iter().filter(|words| words.first().is_some_and(|word| word == "demo")) {
        if let Some(at) = words.iter().position(|word| word == "--") {
            check_binary(&[&words[..1], &words[at + 1..]].concat());
        }
    }
    for words in &binary {
        check_binary(words);
    }
}

#[test]
fn every_counter_is_explained() {
    let page = std::fs::read_to_string(root().join("docs/reference/metrics.md")).unwrap();
    let mut events: Vec<&str> = Counter::ALL.iter().map(|counter| counter.name()).collect();
    events.retain(|event| !page.contains(&format!("`{event}`")));
    assert!(events.is_empty(), "docs/reference/metrics.md does not explain {events:?}");
}

#[test]
fn every_cause_is_listed_with_its_title_and_next_step() {
    let page = std::fs::read_to_string(root().join("docs/reference/causes.md")).unwrap();
    for cause in Cause::ALL {
        let row = format!("| `{}` | {} | {} |", cause.name(), cause.title(), cause.next_step());
        assert!(page.contains(&row), "docs/reference/causes.md lacks this row:\n{row}");
    }
    assert_eq!(page.lines().filter(|line| line.starts_with("| `")).count(), Cause::ALL.len());
}

type Keys = BTreeMap<String, BTreeSet<String>>;

/// Returns the keys of the reference, by section.
fn documented() -> Keys {
    let mut keys = Keys::new();
    let mut section = String::new();
    for line in std::fs::read_to_string(root().join(CONFIGURATION)).unwrap().lines() {
        if let Some(title) = line.strip_prefix("## ") {
            section = title.trim_matches('`').to_owned();
        } else if let Some((key, _)) = line.strip_prefix("| `").and_then(|row| row.split_once('`')) {
            assert!(keys.entry(section.clone()).or_default().insert(key.to_owned()), "{key} is documented twice");
        }
    }
    keys
}

#[test]
fn every_key_of_the_example_configurations_is_documented() {
    let documented = documented();
    let mut seen = 0;
    let mut check = |section: &str, table: &toml::Table| {
        for key in table.keys().filter(|key| !["timer", "cluster"].contains(&key.as_str())) {
            assert!(documented[section].contains(key), "{section} {key}");
            seen += 1;
        }
    };
    for number in 1..=4 {
        let file = root().join(format!("examples/price-oracle/operator-{number}.toml"));
        let config: toml::Table = std::fs::read_to_string(&file).unwrap().parse().unwrap();
        assert_eq!(config.keys().collect::<Vec<_>>(), ["avs", "node"]);
        check("[node]", config["node"].as_table().unwrap());
        for avs in config["avs"].as_array().unwrap() {
            let avs = avs.as_table().unwrap();
            check("[[avs]]", avs);
            if let Some(cluster) = avs.get("cluster") {
                check("[avs.cluster]", cluster.as_table().unwrap());
            }
        }
    }
    assert!(seen > 4 * 10, "the keys were not seen: {seen}");
}

#[test]
fn whole_configurations_and_manifests_in_the_documents_are_accepted() {
    let folder = tempfile::tempdir().unwrap();
    let mut seen = (0, 0);
    for (path, text) in documents() {
        for block in markdown::blocks(&text).iter().filter(|block| block.info == "toml") {
            let text = block.lines.join("\n");
            let location = format!("{}:{}", path.display(), block.line);
            if block.lines.contains(&"[node]") {
                // A developer's own node may be listening on the documented port.
                let text = text.replace(":7190", &format!(":{}", free_port()));
                std::fs::write(folder.path().join("eigenshift.toml"), text).unwrap();
                let said = finish(&mut eigenshift(folder.path(), ["status"]), TIMEOUT).refused();
                assert!(said.contains("is the node running"), "{location}: {said}");
                seen.0 += 1;
            } else if block.lines.iter().any(|line| line.starts_with("world = ")) {
                Manifest::parse(&text).unwrap_or_else(|error| panic!("{location}: {error}"));
                seen.1 += 1;
            }
        }
    }
    assert!(seen.0 >= 2 && seen.1 >= 3, "the blocks were not seen: {seen:?}");
}
