//! The files of a new project: a copy of one of this repository's plugins, with another name.
//!
//! A [`Recipe`] names the plugin, whose sources are in `plugins/templates/<name>/<language>`. The Rust folder also has
//! the files that all languages share: `avs.toml`, `tasks.toml` and the contract.

mod cargo;
mod embedded;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use clap::ValueEnum;

use super::ruint::Ruint;

/// Programming language of a plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Language {
    Rust,
    /// TypeScript or JavaScript.
    Js,
    Python,
    Go,
}

/// What a new project has besides the logic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Template {
    /// Nothing: you send the requests.
    Plain,
    /// A contract that asks and keeps the answers, with a timer.
    Onchain,
    /// Operators that see different values: each asks a service, and all sign the median.
    Observe,
}

/// The project for one combination of templates.
#[derive(Debug)]
pub struct Recipe {
    templates: &'static [Template],
    /// The folder in `plugins/templates`.
    plugin: &'static str,
    /// The name of the plugin's type in Rust. Projects call it `Plugin`, so that every project name works.
    rust_type: Option<&'static str>,
    /// Completes the sentence "The project is …".
    pub summary: &'static str,
}

/// Embeds a file of this repository.
macro_rules! repository_file {
    ($path:literal) => {
        include_str!(concat!("../../../../../", $path))
    };
}

/// Each recipe comes after those that it builds on.
static RECIPES: [Recipe; 4] = [
    Recipe {
        templates: &[Template::Plain],
        plugin: "incredible-squaring",
        rust_type: Some("IncredibleSquaring"),
        summary: "a plugin that squares numbers",
    },
    Recipe {
        templates: &[Template::Onchain],
        plugin: "onchain-squares",
        rust_type: Some("OnchainSquares"),
        summary: "a contract that asks for squares, and the plugin that answers",
    },
    Recipe {
        templates: &[Template::Observe],
        plugin: "median-weather",
        rust_type: None,
        summary: "a plugin whose operators agree on the median of their temperatures",
    },
    Recipe {
        templates: &[Template::Onchain, Template::Observe],
        plugin: "onchain-weather",
        rust_type: Some("OnchainWeather"),
        summary: "a contract that asks for temperatures, and the plugin that answers with the operators' median",
    },
];

impl Recipe {
    /// Returns the recipe with exactly these templates, in any order. There is none for `plain` with another template.
    pub fn of(templates: &[Template]) -> Option<&'static Self> {
        RECIPES.iter().find(|recipe| recipe.is_within(templates) && templates.iter().all(|given| recipe.has(*given)))
    }

    pub fn has(&self, template: Template) -> bool {
        self.templates.contains(&template)
    }

    fn is_within(&self, templates: &[Template]) -> bool {
        self.templates.iter().all(|own| templates.contains(own))
    }

    fn sources(&self, language: Language) -> Vec<(&'static str, &'static str)> {
        embedded::folder(&format!("plugins/templates/{}/{}", self.plugin, language.folder()))
    }
}

impl Language {
    /// The command for the project's unit tests, unless `eigenshift plugin build` runs them.
    pub const fn test_command(self) -> Option<&'static str> {
        match self {
            Self::Rust => Some("cargo test"),
            Self::Go => Some("go test ./logic"),
            Self::Js | Self::Python => None,
        }
    }

    const fn folder(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Js => "typescript",
            Self::Python => "python",
            Self::Go => "go",
        }
    }

    /// The end of the names of the templates' components and modules.
    const fn suffix(self) -> &'static str {
        match self {
            Self::Rust => "",
            Self::Js => "-js",
            Self::Python => "-py",
            Self::Go => "-go",
        }
    }

    const fn gitignore(self) -> &'static str {
        match self {
            Self::Rust => "/target\n/plugin.wasm\n*.key\n*.avs/\n",
            Self::Js => "/build\n/node_modules\n/types\n/plugin.wasm\n*.key\n*.avs/\n",
            Self::Python => "/.venv\n/types\n__pycache__\n/plugin.wasm\n*.key\n*.avs/\n",
            Self::Go => "/plugin.wasm\n*.key\n*.avs/\n",
        }
    }
}

/// The folder of a Rust or Go project that holds the vendored SDK. It must be inside the project: the path of an external crate becomes
/// part of that crate's symbols, so the component would differ from machine to machine.
pub(super) const SDK_FOLDER: &str = "eigenshift";

/// The beginnings of the paths that belong to the plain plugin in TypeScript or Python. All templates share its other files.
const PLAIN_ONLY: [&str; 4] = ["avs.toml", "src/plugin.", "src/squaring.", "test/"];

/// The texts of a project's files, by path. A file replaces an earlier one with the same path.
#[derive(Default)]
struct Files(BTreeMap<String, String>);

impl Files {
    fn add(&mut self, path: &str, text: &str) {
        self.0.insert(path.to_owned(), text.to_owned());
    }

    fn add_all(&mut self, files: impl IntoIterator<Item = (&'static str, &'static str)>) {
        for (path, text) in files {
            self.add(path, text);
        }
    }

    /// Copies a folder of this repository.
    fn vendor(&mut self, from: &str, to: &str) {
        for (path, text) in embedded::folder(from) {
            self.add(&format!("{to}/{path}"), text);
        }
    }

    fn edit(&mut self, path: &str, change: impl FnOnce(&str) -> String) {
        if let Some(text) = self.0.get_mut(path) {
            *text = change(text);
        }
    }
}

/// Returns the files of a new project: pairs of path and text. `ruint` matters only in Rust.
pub fn project(language: Language, recipe: &Recipe, name: &str, ruint: Ruint) -> Vec<(String, String)> {
    let mut files = shared(recipe);
    if matches!(language, Language::Js | Language::Python) {
        add_helpers(&mut files, language, recipe);
    }
    files.add_all(recipe.sources(language).into_iter().filter(|(path, _)| !path.starts_with("contracts/")));
    for text in files.0.values_mut() {
        *text = rename_plugin(text, language, name);
    }
    match language {
        Language::Rust => add_rust_sdk(&mut files, recipe, name, ruint),
        Language::Go => add_go_sdk(&mut files),
        Language::Js | Language::Python => add_wit(&mut files),
    }
    files.add(".gitignore", language.gitignore());
    files.add("README.md", &readme(language, recipe).replace("my-avs", name));
    files.0.into_iter().collect()
}

/// Returns the files that are the same in all languages.
fn shared(recipe: &Recipe) -> Files {
    let mut files = Files::default();
    for (path, text) in recipe.sources(Language::Rust) {
        if path.starts_with("contracts/out/") {
            files.add("contract.json", text);
        } else if path.starts_with("contracts/") {
            files.add(path, &text.replace("../../../../../contracts/", "./"));
            files.add("contracts/Batches.sol", repository_file!("contracts/Batches.sol"));
            files.add("contracts/ICertificateChecker.sol", repository_file!("contracts/ICertificateChecker.sol"));
            files.add("contracts/NotesTables.sol", repository_file!("contracts/NotesTables.sol"));
        } else if ["avs.toml", "tasks.toml"].contains(&path) {
            files.add(path, text);
        }
    }
    files
}

/// TypeScript and Python have no SDK. A project gets its build tools from the plain plugin, and its helper modules from the
/// plugin of each of its templates.
fn add_helpers(files: &mut Files, language: Language, recipe: &Recipe) {
    for base in &RECIPES {
        if base.has(Template::Plain) {
            let is_shared = |path: &str| !PLAIN_ONLY.iter().any(|start| path.starts_with(start));
            files.add_all(base.sources(language).into_iter().filter(|(path, _)| is_shared(path)));
        } else if base.is_within(recipe.templates) {
            files.add_all(base.sources(language));
        }
    }
    if recipe.has(Template::Observe) {
        // The build option `-d http` disables `fetch`, so remove it.
        files.edit("package.json", |text| {
            text.replace(" -d http", "").replace("Square a number", "Agree on a temperature")
        });
    }
}

/// The project's own world is the root package, and all of ours are its dependencies.
fn add_wit(files: &mut Files) {
    if let Some(world) = files.0.remove("world.wit") {
        files.add("wit/world.wit", &world);
    } else {
        files.add("wit/world.wit", include_str!("plain.wit"));
        // In the project's package, these worlds extend the project's own `avs-plugin`.
        let services = repository_file!("wit/services.wit");
        files.add("wit/services.wit", &services.replace("package eigenshift:avs@0.1.0;", "package local:plugin;"));
    }
    files.vendor("wit/deps", "wit/deps");
    files.vendor("wit/v0.1", "wit/deps/avs");
    files.vendor("wit/chains-v0.1", "wit/deps/chains");
    files.vendor("wit/observation-v0.1", "wit/deps/observation");
}

fn add_rust_sdk(files: &mut Files, recipe: &Recipe, name: &str, ruint: Ruint) {
    // The same folders as in this repository: the SDK finds the WIT files by a relative path.
    for folder in ["sdk-guest/rust/src", "wit/v0.1", "wit/chains-v0.1", "wit/observation-v0.1", "wit/deps"] {
        files.vendor(folder, &format!("{SDK_FOLDER}/{folder}"));
    }
    files.add(&format!("{SDK_FOLDER}/sdk-guest/rust/Cargo.toml"), repository_file!("sdk-guest/rust/Cargo.toml"));
    add_licences(files);
    files.edit("Cargo.toml", |original| cargo::manifest(original, name, ruint));
    files.add("Cargo.lock", &ruint.lock(cargo::lock(recipe.plugin, name)));
}

fn add_go_sdk(files: &mut Files) {
    files.vendor("sdk-guest/go", SDK_FOLDER);
    add_licences(files);
    files.edit("go.mod", |text| text.replace("../../../../sdk-guest/go", &format!("./{SDK_FOLDER}")));
}

fn add_licences(files: &mut Files) {
    files.add(&format!("{SDK_FOLDER}/LICENSE-APACHE"), repository_file!("LICENSE-APACHE"));
    files.add(&format!("{SDK_FOLDER}/LICENSE-MIT"), repository_file!("LICENSE-MIT"));
}

fn readme(language: Language, recipe: &Recipe) -> String {
    let mut files = recipe.sources(language);
    files.extend(embedded::folder(&format!("plugins/templates/{}", recipe.plugin)));
    let (_, text) = files.into_iter().find(|(path, _)| *path == "README.md").unwrap_or_default();
    // A README that all languages share shows its commands for Rust.
    let option = language.to_possible_value().map(|value| format!("--lang {}", value.get_name())).unwrap_or_default();
    let test = language.test_command().map(|command| format!("\n{command}")).unwrap_or_default();
    text.replace("--lang rust", &option).replace("\ncargo test", &test)
}

/// Replaces the names of the templates' plugins in `text` with the project's name.
fn rename_plugin(text: &str, language: Language, name: &str) -> String {
    // The project's name may contain a plugin's name, so it goes in last. No source file has these characters.
    const KEBAB_CASE: &str = "\u{0}";
    const SNAKE_CASE: &str = "\u{1}";
    let mut text = text.to_owned();
    for Recipe { plugin, rust_type, .. } in &RECIPES {
        text = text
            .replace(&format!("{plugin}{}", language.suffix()), KEBAB_CASE)
            .replace(*plugin, KEBAB_CASE)
            .replace(&plugin.replace('-', "_"), SNAKE_CASE);
        if let Some(rust_type) = *rust_type {
            text = text.replace(rust_type, "Plugin");
        }
    }
    text.replace(KEBAB_CASE, name).replace(SNAKE_CASE, &name.replace('-', "_"))
}
