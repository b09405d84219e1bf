//! The order of the host's crates and folders, which keeps their dependencies free of cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use eigenshift_testing::process::finish;
use eigenshift_testing::root;
use serde_json::Value;

/// Cargo may have to wait for another cargo's lock, or download packages that no build has needed.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A crate may depend only on those before it; `docs/internals/architecture.md` has the same list.
const ORDER: [&str; 32] = [
    "types",
    "config",
    "env",
    "bls",
    "aggregation",
    "ledger",
    "consensus",
    "devchain",
    "chain",
    "state",
    "plugin",
    "engine-reads",
    "engine-logic",
    "engine-authority",
    "engine-diagnosis",
    "engine-outbox",
    "engine",
    "api",
    "logs",
    "node",
    "sim",
    "release",
    "keys",
    "service",
    "artifact",
    "team",
    "relay",
    "build",
    "eigenlayer-code",
    "eigenlayer",
    "devkit",
    "cli",
];

/// What a crate must not depend on, even through others. A malicious leader can forge the ledger, so the authority cannot name it.
const WALLS: [(&str, &str); 3] =
    [("engine-authority", "ledger"), ("engine-authority", "consensus"), ("relay", "engine")];

#[test]
fn no_host_crate_depends_on_one_that_comes_after_it_or_lies_behind_a_wall() {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--format-version", "1", "--no-deps", "--offline"]).current_dir(root());
    let metadata: Value = serde_json::from_str(&finish(&mut cargo, TIMEOUT).success()).unwrap();
    let host = root().join("host");
    // The crate's position in the order, or `None` for a path outside `host/`.
    let position_of = |path: &Path| {
        let folder = path.strip_prefix(&host).ok()?.components().next()?.as_os_str().to_str()?.to_owned();
        Some(
            ORDER
                .iter()
                .position(|name| *name == folder)
                .unwrap_or_else(|| panic!("host/{folder} is not in the order")),
        )
    };
    let mut uses = BTreeMap::<usize, BTreeSet<usize>>::new();
    for package in metadata["packages"].as_array().unwrap() {
        let Some(own) = position_of(Path::new(package["manifest_path"].as_str().unwrap())) else { continue };
        let used = uses.entry(own).or_default();
        let name = package["name"].as_str().unwrap();
        assert_eq!(
            name,
            if ORDER[own] == "cli" { "eigenshift".to_owned() } else { format!("eigenshift-{}", ORDER[own]) }
        );
        for dependency in package["dependencies"].as_array().unwrap() {
            // Tests may depend on any crate.
            if dependency["kind"] == "dev" {
                continue;
            }
            let Some(path) = dependency["path"].as_str() else { continue };
            let needed =
                position_of(Path::new(path)).unwrap_or_else(|| panic!("{name} depends on {path}, not of the host"));
            assert!(needed < own, "{name} depends on {}, which comes after it", ORDER[needed]);
            used.insert(needed);
        }
    }
    assert_eq!(uses.len(), ORDER.len(), "crates of the order that do not exist");
    // In this order, the crates that one uses have their complete lists already.
    for own in 0..ORDER.len() {
        let indirect: Vec<usize> = uses[&own].iter().flat_map(|used| &uses[used]).copied().collect();
        uses.entry(own).or_default().extend(indirect);
    }
    let reaches = |from: &str, to: &str| {
        uses.iter().any(|(own, used)| ORDER[*own] == from && used.iter().any(|used| ORDER[*used] == to))
    };
    assert!(reaches("engine-authority", "plugin"), "indirect dependencies were not seen");
    for (from, to) in WALLS {
        assert!(ORDER.contains(&from) && ORDER.contains(&to) && !reaches(from, to), "{from} depends on {to}");
    }

    let architecture = std::fs::read_to_string(root().join("docs/internals/architecture.md")).unwrap();
    let rows = architecture.lines().filter_map(|line| line.strip_prefix("| `host/")?.split('`').next());
    assert_eq!(rows.collect::<Vec<_>>(), ORDER, "the crates in docs/internals/architecture.md");
}

#[test]
fn the_library_without_its_features_needs_neither_wasmtime_nor_revm() {
    let packages = |features: &[&str]| {
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["tree", "--package", "eigenshift-node", "--edges", "normal,build", "--prefix", "none", "--locked"]);
        finish(cargo.args(features).current_dir(root()), TIMEOUT).success()
    };
    let all = packages(&[]);
    let few = packages(&["--no-default-features"]);
    for name in ["wasmtime v", "revm v"] {
        let has = |packages: &str| packages.lines().any(|line| line.starts_with(name));
        assert!(has(&all) && !has(&few), "{name}");
    }
}

/// Returns the code in a file or folder, without comments and tests.
fn code_of(path: &Path) -> String {
    if path.file_stem().unwrap().to_str().unwrap().contains("tests") {
        return String::new();
    }
    if path.is_dir() {
        return path.read_dir().unwrap().map(|entry| code_of(&entry.unwrap().path())).collect();
    }
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
    lines.flat_map(|line| [line.split("//").next().unwrap(), "\n"]).collect()
}

/// Returns the names that follow `prefix` in `code`: `a` for `prefix::a::b`, and both names for `prefix::{a, b}`.
fn imports<'a>(code: &'a str, prefix: &str) -> Vec<&'a str> {
    let paths = code.split(prefix).skip(1).flat_map(|rest| match rest.strip_prefix('{') {
        Some(list) => list.split(';').next().unwrap().split(',').collect(),
        None => vec![rest],
    });
    paths.filter_map(|path| path.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next()).collect()
}

#[test]
fn no_two_folders_of_a_crate_import_each_other() {
    let crates = ORDER.map(|name| (format!("host/{name}/src"), "crate::"));
    for (parent, prefix) in crates.into_iter().chain([("host/engine/src/tasks".to_owned(), "crate::tasks::")]) {
        let mut code = BTreeMap::<String, String>::new();
        for entry in root().join(&parent).read_dir().unwrap() {
            let path = entry.unwrap().path();
            code.entry(path.file_stem().unwrap().to_str().unwrap().to_owned()).or_default().push_str(&code_of(&path));
        }
        let reaches = |from: &str, to: &str| {
            let mut seen = BTreeSet::new();
            let mut pending = imports(&code[from], prefix);
            while let Some(module) = pending.pop() {
                if seen.insert(module) && code.contains_key(module) {
                    pending.extend(imports(&code[module], prefix));
                }
            }
            seen.contains(to)
        };
        let folders: Vec<_> = code.keys().filter(|name| root().join(&parent).join(name).is_dir()).collect();
        for (at, a) in folders.iter().enumerate() {
            for b in &folders[..at] {
                assert!(!(reaches(a, b) && reaches(b, a)), "in {parent}, {a} and {b} import each other");
            }
        }
    }
}

/// Cargo would ignore them silently.
#[test]
fn a_library_whose_unit_tests_are_off_has_none() {
    for name in ORDER {
        let folder = root().join("host").join(name);
        if std::fs::read_to_string(folder.join("Cargo.toml")).unwrap().contains("[lib]\ntest = false") {
            let grep = Command::new("grep")
                .args(["-rlE", r"#\[(cfg\(|tokio::)?test"])
                .arg(folder.join("src"))
                .output()
                .unwrap();
            assert_eq!(grep.status.code(), Some(1), "move to `tests`: {}", String::from_utf8_lossy(&grep.stdout));
        }
    }
}
