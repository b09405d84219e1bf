//! The files of a new project: a copy of one of this repository's plugins, with another name.

use clap::ValueEnum;

use super::ruint::Ruint;

/// Programming language of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    Rust,
    /// TypeScript or JavaScript.
    Js,
    Python,
}

/// What a new project has besides the logic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Template {
    /// Nothing: you send the requests.
    #[default]
    Plain,
    /// A contract that asks and keeps the answers, with a timer. Only in Rust.
    Onchain,
    /// Operators that see different values: each asks a service, and all sign the median.
    Observe,
}

type Files = &'static [(&'static str, &'static str)];

/// Embeds files of a folder in this repository, each with its path in the folder.
macro_rules! files {
    ($folder:literal: $($path:literal),+ $(,)?) => {
        &[$(($path, include_str!(concat!("../../../../", $folder, "/", $path)))),+]
    };
}

const RUST: Files = files!("plugins/incredible-squaring": "avs.toml", "src/lib.rs", "tests/it/main.rs");

const ONCHAIN: Files =
    files!("plugins/onchain-squares": "avs.toml", "contracts/Squares.sol", "src/lib.rs", "tests/it/main.rs");

/// Files of the template `onchain` that live at a different path in this repository.
const CONTRACTS: [(&str, &str); 2] = [
    ("contracts/ICertificateChecker.sol", include_str!("../../../../contracts/ICertificateChecker.sol")),
    ("contract.json", include_str!("../../../../plugins/onchain-squares/contracts/out/Squares.json")),
];

const JS: Files = files!("plugins/incredible-squaring-js":
    "avs.toml", "package.json", "package-lock.json", "tsconfig.json", "src/keccak.ts", "src/plugin.ts",
    "src/squaring.ts", "test/squaring.test.js");

const PYTHON: Files = files!("plugins/incredible-squaring-py":
    "avs.toml", "requirements.txt", "src/fetch.py", "src/keccak.py", "src/plugin.py", "src/squaring.py", "test/test_squaring.py");

/// The template `observe` has the same manifest and tasks in all languages.
const OBSERVE: Files = files!("plugins/median-weather": "avs.toml");
const OBSERVE_TASKS: &str = include_str!("../../../../plugins/median-weather/tasks.toml");
const OBSERVE_RUST: Files = files!("plugins/median-weather": "src/lib.rs");
const OBSERVE_JS: Files =
    files!("plugins/median-weather-js": "src/observations.ts", "src/plugin.ts", "test/observations.test.js");
const OBSERVE_PYTHON: Files =
    files!("plugins/median-weather-py": "src/observations.py", "src/plugin.py", "test/test_observations.py");
const WORLD_JS: Files = files!("plugins/median-weather-js": "world.wit");
const WORLD_PYTHON: Files = files!("plugins/median-weather-py": "world.wit");

/// The files that the `observe` template shares with the plain template.
const TOOLS_JS: Files =
    files!("plugins/incredible-squaring-js": "package.json", "package-lock.json", "tsconfig.json", "src/keccak.ts");
const TOOLS_PYTHON: Files =
    files!("plugins/incredible-squaring-py": "requirements.txt", "src/fetch.py", "src/keccak.py");

const WIT: Files = files!("wit/v0.1": "imports.wit", "lifecycle.wit", "optional.wit", "types.wit", "world.wit");

const WIT_OBSERVATION: Files = files!("wit/observation-v0.1": "observer.wit");

/// A world with the third-party interfaces, for languages without an SDK.
const SERVICES: &str = include_str!("../../../../wit/services.wit");

/// The third-party interfaces that the SDK uses.
const WIT_DEPS: Files = files!("wit/deps":
    "README.md", "config/store.wit", "config/world.wit", "http/http.wit", "io/io.wit", "keyvalue/atomics.wit",
    "keyvalue/store.wit", "keyvalue/world.wit", "secrets/secrets.wit");

const SDK: Files = files!("sdk-guest/rust":
    "Cargo.toml", "src/avs.rs", "src/chain.rs", "src/codec.rs", "src/config.rs", "src/error.rs", "src/glue/chain.rs",
    "src/glue/convert.rs", "src/glue/mod.rs", "src/glue/outside.rs", "src/http.rs", "src/keyvalue.rs", "src/lib.rs",
    "src/log.rs", "src/observe.rs", "src/optional.rs", "src/secrets.rs", "src/testing/mod.rs", "src/testing/outside.rs",
    "src/types.rs", "src/wit.rs");

const LICENCES: Files = files!(".": "LICENSE-APACHE", "LICENSE-MIT");

/// One file for all languages: the plugin gives the same responses in each.
const TASKS: &str = include_str!("../../../../plugins/incredible-squaring/tasks.toml");
const ONCHAIN_TASKS: &str = include_str!("../../../../plugins/onchain-squares/tasks.toml");

const WORKSPACE: &str = include_str!("../../../../plugins/Cargo.toml");
const LOCK: &str = include_str!("../../../../plugins/Cargo.lock");

/// The folder of a Rust project that holds the vendored SDK. It must be inside the project: the path of an external crate becomes part of
/// that crate's symbols, so the component would differ from machine to machine.
const SDK_FOLDER: &str = "eigenshift";

const IGNORED_RUST: &str = "/target\n/plugin.wasm\n";
const IGNORED_JS: &str = "/build\n/node_modules\n/types\n/plugin.wasm\n";
const IGNORED_PYTHON: &str = "/.venv\n/types\n__pycache__\n/plugin.wasm\n";

impl Language {
    fn readme(self, template: Template) -> &'static str {
        match self {
            _ if template == Template::Observe => include_str!("../../../../examples/plugin-observe/README.md"),
            Self::Rust if template == Template::Onchain => {
                include_str!("../../../../examples/plugin-rust-onchain/README.md")
            }
            Self::Rust => include_str!("../../../../examples/plugin-rust/README.md"),
            Self::Js => include_str!("../../../../examples/plugin-js/README.md"),
            Self::Python => include_str!("../../../../examples/plugin-python/README.md"),
        }
    }
}

/// Returns the files of a new project: pairs of path and text. `ruint` matters only in Rust.
pub fn project(language: Language, template: Template, name: &str, ruint: Ruint) -> Vec<(String, String)> {
    let mut files: Vec<(String, String)> = Vec::new();
    let mut add = |folder: &str, from: Files| {
        for (path, text) in from {
            files.push((format!("{folder}{path}"), (*text).to_owned()));
        }
    };
    match language {
        Language::Rust => {
            match template {
                Template::Plain => add("", RUST),
                Template::Onchain => add("", ONCHAIN),
                Template::Observe => {
                    add("", OBSERVE);
                    add("", OBSERVE_RUST);
                }
            }
            // The same folders as in this repository: the SDK finds the WIT files by a relative path.
            add(&format!("{SDK_FOLDER}/sdk-guest/rust/"), SDK);
            add(&format!("{SDK_FOLDER}/wit/v0.1/"), WIT);
            add(&format!("{SDK_FOLDER}/wit/observation-v0.1/"), WIT_OBSERVATION);
            add(&format!("{SDK_FOLDER}/wit/deps/"), WIT_DEPS);
            add(&format!("{SDK_FOLDER}/"), LICENCES);
        }
        Language::Js | Language::Python if template == Template::Observe => {
            let (tools, sources, world) = if language == Language::Js {
                (TOOLS_JS, OBSERVE_JS, WORLD_JS)
            } else {
                (TOOLS_PYTHON, OBSERVE_PYTHON, WORLD_PYTHON)
            };
            for part in [OBSERVE, tools, sources] {
                add("", part);
            }
            // `eigenshift:observation` depends on `eigenshift:avs`. So both are dependencies of the project's own world.
            add("wit/", world);
            add("wit/deps/", WIT_DEPS);
            add("wit/deps/avs/", WIT);
            add("wit/deps/observation/", WIT_OBSERVATION);
        }
        Language::Js | Language::Python => {
            add("", if language == Language::Js { JS } else { PYTHON });
            add("wit/", WIT);
            add("wit/deps/", WIT_DEPS);
            files.push(("wit/services.wit".to_owned(), SERVICES.to_owned()));
        }
    }
    for (path, text) in &mut files {
        if !path.starts_with(SDK_FOLDER) {
            *text = rename_plugin(text, name);
        }
        if template == Template::Observe && path.as_str() == "package.json" {
            // The build option `-d http` disables `fetch`, so remove it.
            *text = text.replace(" -d http", "").replace("Square a number", "Agree on a temperature");
        }
    }
    let ignored = match language {
        Language::Rust => {
            files.push(("Cargo.toml".to_owned(), crate_manifest(name, ruint)));
            files.push(("Cargo.lock".to_owned(), ruint.lock(lock(name))));
            IGNORED_RUST
        }
        Language::Js => IGNORED_JS,
        Language::Python => IGNORED_PYTHON,
    };
    files.push((".gitignore".to_owned(), ignored.to_owned()));
    if template == Template::Onchain {
        files.extend(CONTRACTS.map(|(path, text)| (path.to_owned(), text.to_owned())));
    }
    let tasks = match template {
        Template::Plain => TASKS,
        Template::Onchain => ONCHAIN_TASKS,
        Template::Observe => OBSERVE_TASKS,
    };
    files.push(("tasks.toml".to_owned(), tasks.to_owned()));
    files.push(("README.md".to_owned(), language.readme(template).replace("my-avs", name)));
    files
}

/// Replaces the template plugin's name in `text` with the project's name.
fn rename_plugin(text: &str, name: &str) -> String {
    // The Rust type is always called `Plugin`, so that every project name works.
    text.replace("IncredibleSquaring", "Plugin")
        .replace("OnchainSquares", "Plugin")
        .replace("median-weather", name)
        .replace("onchain-squares", name)
        .replace("onchain_squares", &name.replace('-', "_"))
        .replace("../../../contracts/", "./")
        .replace("incredible-squaring-js", name)
        .replace("incredible-squaring-py", name)
        .replace("incredible-squaring", name)
        .replace("incredible_squaring", &name.replace('-', "_"))
}

/// The project's `Cargo.toml`, with the lints and the profile of the plugins in this repository.
fn crate_manifest(name: &str, ruint: Ruint) -> String {
    let (_, settings) = WORKSPACE.split_once("[workspace.lints.rust]").unwrap_or_default();
    let settings = settings.replace("[workspace.lints.", "[lints.");
    let rust_version = ruint.rust_version();
    let requirement = ruint.requirement();
    format!(
        "[workspace]\n\n\
         [package]\n\
         name = \"{name}\"\n\
         version = \"0.1.0\"\n\
         edition = \"2024\"\n\
         rust-version = \"{rust_version}\"\n\
         publish = false\n\n\
         [lib]\n\
         crate-type = [\"cdylib\", \"rlib\"]\n\n\
         [dependencies]\n\
         eigenshift-guest = {{ path = \"{SDK_FOLDER}/sdk-guest/rust\" }}\n\n\
         {requirement}[lints.rust]{settings}"
    )
}

/// The project's `Cargo.lock`: the versions with which the plugins in this repository are tested. Cargo removes
/// packages that the project does not need.
fn lock(name: &str) -> String {
    // Another plugin in the lock file could have the same name as the project.
    let is_kept = |package: &&str| {
        let own = ["name = \"eigenshift-guest\"\n", "name = \"incredible-squaring\"\n"];
        package.contains("\nsource = ") || own.iter().any(|start| package.starts_with(start))
    };
    let (head, packages) = LOCK.split_once("[[package]]\n").unwrap_or_default();
    let kept = packages.split("[[package]]\n").filter(is_kept);
    let kept = kept.map(|package| package.replace("\"incredible-squaring\"", &format!("{name:?}")));
    std::iter::once(head.to_owned()).chain(kept).collect::<Vec<_>>().join("[[package]]\n")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::{Path, PathBuf};

    use super::*;

    fn listed(folder: &Path, below: &Path, found: &mut BTreeSet<PathBuf>) {
        for entry in std::fs::read_dir(folder.join(below)).unwrap() {
            let (entry, name) = entry.map(|entry| (entry.file_type().unwrap(), entry.file_name())).unwrap();
            let path = below.join(name);
            if entry.is_dir() {
                listed(folder, &path, found);
            } else {
                found.insert(path);
            }
        }
    }

    #[test]
    fn every_file_of_the_sdk_the_interface_and_the_sources_is_embedded() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap();
        for (folder, below, files) in [
            ("sdk-guest/rust", "src", SDK),
            ("wit/v0.1", "", WIT),
            ("wit/observation-v0.1", "", WIT_OBSERVATION),
            ("wit/deps", "", WIT_DEPS),
            ("plugins/onchain-squares", "src", ONCHAIN),
            ("plugins/incredible-squaring", "src", RUST),
            ("plugins/incredible-squaring-js", "src", JS),
            ("plugins/incredible-squaring-js", "test", JS),
            ("plugins/incredible-squaring-py", "src", PYTHON),
            ("plugins/incredible-squaring-py", "test", PYTHON),
            ("plugins/median-weather", "src", OBSERVE_RUST),
            ("plugins/median-weather-js", "src", OBSERVE_JS),
            ("plugins/median-weather-py", "src", OBSERVE_PYTHON),
        ] {
            let mut there = BTreeSet::new();
            listed(&root.join(folder), Path::new(below), &mut there);
            there.retain(|path| !path.components().any(|part| part.as_os_str() == "__pycache__"));
            let embedded: BTreeSet<PathBuf> =
                files.iter().map(|(path, _)| PathBuf::from(path)).filter(|path| path.starts_with(below)).collect();
            assert_eq!(embedded, there, "{folder}/{below}");
        }
    }

    #[test]
    fn a_project_does_not_mention_the_copied_plugin_and_its_manifests_are_valid() {
        let onchain = (Language::Rust, Template::Onchain);
        for (language, template) in [Language::Rust, Language::Js, Language::Python]
            .into_iter()
            .flat_map(|language| [(language, Template::Plain), (language, Template::Observe)])
            .chain([onchain])
        {
            let files = project(language, template, "my-own-avs", Ruint::Fixed);
            for (path, text) in &files {
                assert!(Path::new(path).is_relative() && !path.contains("//"), "{path}");
                if !path.starts_with(SDK_FOLDER) && path != "README.md" {
                    let text = text.to_lowercase();
                    for copied in ["incredible-squaring", "incredible_squaring", "onchain-squares", "onchain_squares"] {
                        assert!(!text.contains(copied), "{path}");
                    }
                }
            }
            let text = |name: &str| files.iter().find(|(path, _)| path == name).map(|(_, text)| text.as_str());
            let manifest = eigenshift_plugin::Manifest::parse(text("avs.toml").unwrap()).unwrap();
            assert_eq!(manifest.name, "my-own-avs");
            assert_eq!(text("Cargo.toml").is_some(), language == Language::Rust);
            for name in ["Cargo.toml", "Cargo.lock"] {
                assert!(text(name).is_none_or(|text| text.parse::<toml::Table>().is_ok()), "{name}");
            }
        }
        let manifest: toml::Table = crate_manifest("a", Ruint::Compatible).parse().unwrap();
        assert!(manifest["profile"]["release"]["lto"].as_bool().unwrap() && manifest["lints"].get("clippy").is_some());
    }

    #[test]
    fn manifest_and_lock_agree_on_ruint_and_the_lock_is_complete() {
        for (ruint, rust_version, locked) in [(Ruint::Compatible, "1.85", "1.17.2"), (Ruint::Fixed, "1.90", "1.21.1")] {
            let manifest: toml::Table = crate_manifest("a", ruint).parse().unwrap();
            assert_eq!(manifest["package"]["rust-version"].as_str(), Some(rust_version));
            assert_eq!(manifest.contains_key("target"), ruint == Ruint::Fixed);

            let file: toml::Table = ruint.lock(lock("a")).parse().unwrap();
            let packages = file["package"].as_array().unwrap();
            let id = |package: &toml::Value| {
                format!("{} {}", package["name"].as_str().unwrap(), package["version"].as_str().unwrap())
            };
            let ids: Vec<String> = packages.iter().map(id).collect();
            // A lock file refers to a package by its name, and adds the version if that is ambiguous.
            let count = |reference: &str| {
                ids.iter().filter(|id| id.as_str() == reference || id.split(' ').next() == Some(reference)).count()
            };
            assert_eq!(count(&format!("ruint {locked}")), 1, "{ruint:?}");
            for dependencies in packages.iter().filter_map(|package| package.get("dependencies")) {
                for reference in dependencies.as_array().unwrap() {
                    assert_eq!(count(reference.as_str().unwrap()), 1, "{ruint:?}: {reference:?}");
                }
            }
        }
    }
}
