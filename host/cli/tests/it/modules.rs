//! The layout of the sources: top-level modules never depend on each other in a circle, and the signing authority cannot read the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use eigenshift_testing::root;

/// The crates that are checked.
const CRATES: [&str; 2] = ["plugin", "engine"];

/// What the authority may name after `crate::`.
const AUTHORITY_USES: [&str; 7] = ["authority", "chain", "logic", "signing", "telemetry", "util", "Identity"];
/// What the authority may take from the ledger's crate. None of these holds or reads the ledger's state.
const LEDGER_VALUES: [&str; 8] =
    ["CLUSTER_INDEX_FLAG", "Publication", "Publishers", "QuestionId", "Rules", "Shortfall", "TriggerId", "first_index"];
/// The types through which code can read the ledger.
const LEDGER_HANDLES: [&str; 3] = ["AvsContext", "LedgerClient", "Replica"];

/// The modules that each module uses.
type Uses = BTreeMap<String, BTreeSet<String>>;

#[test]
fn top_level_modules_do_not_depend_on_each_other_in_a_circle() {
    for name in CRATES {
        let uses = read(&root().join("host").join(name).join("src"));
        assert!(uses.values().any(|used| !used.is_empty()), "host/{name}: no dependencies were found");
        if let Some(circle) = circle(&uses) {
            panic!("modules of host/{name} depend on each other in a circle: {}", circle.join(" -> "));
        }
    }
}

#[test]
fn ledger_versions_are_compared_only_in_the_rules() {
    let compares = |line: &&str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_version = |word: &str| {
            let name = word.trim_end_matches([')', '(', ',', ';']);
            name.ends_with("version") || name.contains("LEDGER_VERSION")
        };
        words.windows(3).any(|words| match words[1] {
            "<" | "<=" | ">" | ">=" => is_version(words[0]) || is_version(words[2]),
            "==" | "!=" => is_version(words[0]) && words[2].starts_with(|first: char| first.is_ascii_digit()),
            _ => false,
        })
    };
    for name in ["ledger", "engine", "api", "node", "service", "cli"] {
        for (module, code) in sources(&root().join("host").join(name).join("src")) {
            let found = code.lines().find(compares);
            let is_owner = name == "ledger" && module == "rules";
            assert_eq!(found.is_some(), is_owner, "host/{name}, {module}: name the rule in `Rules`: {found:?}");
        }
    }
}

#[test]
fn no_source_file_has_more_than_600_lines_before_its_tests() {
    let mut paths: Vec<_> =
        std::fs::read_dir(root().join("host")).unwrap().map(|entry| entry.unwrap().path().join("src")).collect();
    while let Some(path) = paths.pop() {
        if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            paths.extend(std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let lines = text.split("#[cfg(test)]\nmod tests {").next().unwrap().lines().count();
            assert!(lines <= 600, "{} has {lines} lines: split it by job", path.display());
        }
    }
}

#[test]
fn the_authority_cannot_name_the_ledger() {
    let src = root().join("host/engine/src");
    let sources = sources(&src);
    let found = forbidden_in_authority(&sources["authority"]);
    assert!(found.is_empty(), "the authority names {found:?}: pass the value in a `Candidate`, and verify it");
    let top = code(&std::fs::read_to_string(src.join("authority/mod.rs")).unwrap());
    assert!(!top.contains("super::"), "authority/mod.rs: write `crate::`, so that this test sees the path");
    for module in ["chain", "logic", "signing"] {
        let found: Vec<&str> = words(&sources[module]).filter(|word| LEDGER_HANDLES.contains(word)).collect();
        assert!(found.is_empty(), "the authority relies on `{module}`, which names {found:?}");
    }
}

#[test]
fn the_ledger_is_found_in_imports_aliases_and_inline_paths_but_not_in_tests() {
    let cases: [(&str, &[&str]); 13] = [
        ("use crate::{Identity, chain::{feed, pruned},};\nuse eigenshift_ledger::{Rules, queue::QuestionId};", &[]),
        ("// State\n#[cfg(test)]\nfn sample(state: State) {\n    crate::avs::f();\n}", &[]),
        ("#[cfg(test)]\nfn sample() {\n}\nfn f(state: &State, settings: Settings) {}", &["Settings", "State"]),
        ("use crate::{logic::Callbacks, context::AvsContext};", &["AvsContext", "context"]),
        ("fn f() { crate::replication::read() }", &["replication"]),
        ("use crate::*;", &["crate::*"]),
        ("use super::super::context;", &["super::super"]),
        ("use eigenshift_ledger::{\n    Rules,\n    state::{first_index, Task as TriggerId},\n};", &["Task", "as"]),
        ("fn f(member: eigenshift_ledger::Member) {}", &["Member"]),
        ("use eigenshift_ledger::state::*;", &["*"]),
        ("use eigenshift_ledger::state;", &["state"]),
        ("use eigenshift_ledger as ledger;", &["eigenshift_ledger"]),
        ("use eigenshift_consensus::Group;", &["eigenshift_consensus"]),
    ];
    for (source, expected) in cases {
        let found: Vec<String> = forbidden_in_authority(&code(source)).into_iter().collect();
        assert_eq!(found, expected, "{source}");
    }
}

/// Returns the names in `code` that the authority must not use.
fn forbidden_in_authority(code: &str) -> BTreeSet<String> {
    let types = words(code)
        .filter(|word| LEDGER_HANDLES.contains(word) || ["Settings", "State", "eigenshift_consensus"].contains(word));
    let values = code.match_indices("eigenshift_ledger").flat_map(|(at, _)| last_names(&code[at..]));
    let values = values.filter(|name| !LEDGER_VALUES.contains(name));
    let detours = ["crate::*", "super::super"].into_iter().filter(|path| code.contains(path));
    let modules = code.split("crate::").skip(1).flat_map(first_names);
    let modules = modules.filter(|name| !name.is_empty() && !AUTHORITY_USES.contains(&name.as_str()));
    let mut found: BTreeSet<String> = modules.collect();
    found.extend(types.chain(values).map(str::to_owned));
    found.extend(detours.map(str::to_owned));
    found
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !is_of_name(letter))
}

/// Returns the last names of the path at the start of `code`: `b` of `a::b`, `c` and `*` of `a::{b::c, d::*}`.
fn last_names(code: &str) -> Vec<&str> {
    let mut depth = 0;
    let end = code.find(|letter: char| {
        match letter {
            '{' => depth += 1,
            '}' if depth > 0 => depth -= 1,
            ':' | '*' => {}
            _ => return depth == 0 && !is_of_name(letter),
        }
        false
    });
    let parts = code[..end.unwrap_or(code.len())].split(['{', '}', ',', ' ', '\n']);
    parts.filter_map(|part| part.rsplit("::").next()).filter(|name| !name.is_empty()).collect()
}

/// The production code of each top-level module.
fn sources(src: &Path) -> BTreeMap<String, String> {
    let mut sources = BTreeMap::<String, String>::new();
    let mut folders = vec![src.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let module = path.strip_prefix(src).unwrap().iter().next().unwrap().to_str().unwrap();
            let module = module.trim_end_matches(".rs").to_owned();
            let is_test = path.file_stem().unwrap() == "tests";
            if path.is_dir() && !is_test {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") && !is_test {
                sources.entry(module).or_default().push_str(&code(&std::fs::read_to_string(path).unwrap()));
            }
        }
    }
    sources
}

/// Reads which top-level modules the files of each top-level module use. `lib.rs` does not count, because it may use
/// all of them.
fn read(src: &Path) -> Uses {
    let mut sources = sources(src);
    // `crate::Name` means the module that `lib.rs` takes the name from.
    let mut homes: BTreeMap<String, String> = sources.keys().map(|module| (module.clone(), module.clone())).collect();
    let lib = sources.remove("lib").unwrap();
    for (module, names) in lib.split("pub use ").skip(1).filter_map(|path| path.split(';').next()?.split_once("::")) {
        for name in names.split(|letter: char| !is_of_name(letter)) {
            homes.entry(name.to_owned()).or_insert_with(|| module.to_owned());
        }
    }
    let uses = sources.iter().map(|(module, code)| {
        let used = code.split("crate::").skip(1).flat_map(first_names);
        let used = used.filter_map(|name| homes.get(&name)).filter(|used| *used != module);
        (module.clone(), used.cloned().collect())
    });
    uses.collect()
}

/// Returns a source without its comments and its `#[cfg(test)]` items. Relies on the layout that rustfmt produces.
fn code(source: &str) -> String {
    let mut code = String::new();
    let mut lines = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    while let Some(line) = lines.next() {
        let Some(indent) = line.strip_suffix("#[cfg(test)]") else {
            code.push_str(line);
            code.push('\n');
            continue;
        };
        let first = lines.find(|line| !line.trim_start().starts_with("#[")).unwrap();
        if !first.ends_with([';', ',', '}']) {
            lines.find(|line| line.strip_prefix(indent) == Some("}")).unwrap();
        }
    }
    code
}

fn is_of_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the first names of a path: `a` of `a::b`, `a` and `c` of `{a::b, c::{d, e}}`.
fn first_names(path: &str) -> Vec<String> {
    let first = |path: &str| path.trim_start().chars().take_while(|letter| is_of_name(*letter)).collect();
    let Some(group) = path.strip_prefix('{') else { return vec![first(path)] };
    let mut names = vec![first(group)];
    let mut depth = 1;
    for (at, letter) in group.char_indices() {
        match letter {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 1 => names.push(first(&group[at + 1..])),
            _ => {}
        }
        if depth == 0 {
            break;
        }
    }
    names
}

/// Returns the path of a circle, if there is one.
fn circle(uses: &Uses) -> Option<Vec<String>> {
    // Remove the modules that use no other one, again and again. Each module that is left leads to a circle.
    let mut left = uses.clone();
    loop {
        let before = left.len();
        let names: BTreeSet<String> = left.keys().cloned().collect();
        left.retain(|_, used| !used.is_disjoint(&names));
        if left.len() == before {
            break;
        }
    }
    let mut path = vec![left.keys().next()?.clone()];
    loop {
        let next = left[path.last()?].iter().find(|used| left.contains_key(*used))?.clone();
        let start = path.iter().position(|module| *module == next);
        path.push(next);
        if let Some(start) = start {
            return Some(path.split_off(start));
        }
    }
}

#[test]
fn a_circle_is_found_in_imports_and_inline_paths_but_not_in_tests() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    write("lib.rs", "mod a;\nmod b;\nmod c;\npub use c::{Thing, Other};\n");
    write("a.rs", "use crate::{\n    b::{x, y},\n};\n");
    write("b.rs", "// crate::a\nfn f() -> crate::Thing {}\n");
    write("c.rs", "#[cfg(test)]\nmod tests {\n    use crate::a;\n}\n");
    assert_eq!(circle(&read(folder.path())), None);
    write("c.rs", "#[cfg(test)]\nmod tests;\nfn f() { crate::a::g() }\n");
    assert_eq!(circle(&read(folder.path())).unwrap(), ["a", "b", "c", "a"]);
}
