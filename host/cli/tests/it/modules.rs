//! The layout of the sources: top-level modules never depend on each other in a circle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use eigenshift_testing::root;

/// The crates that are checked.
const CRATES: [&str; 2] = ["plugin", "engine"];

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
    let parts = ["engine-authority", "engine-diagnosis", "engine-logic", "engine-outbox", "engine-reads"];
    for name in ["ledger", "engine", "api", "node", "service", "cli"].into_iter().chain(parts) {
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
