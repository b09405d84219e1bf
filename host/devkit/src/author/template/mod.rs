//! The files of a new project: a copy of one of this repository's plugins, with another name.
//!
//! A [`Recipe`] names the plugin, whose sources are in `plugins/templates/<name>/<language>`. The Rust folder also has
//! the files that all languages share: `avs.toml`, `tasks.toml` and the contract. Every source file is copied.
//! `foundry` adds what the contract needs, and `starter` assembles a project for a team's own contract.

mod cargo;
pub mod checksums;
mod embedded;
pub mod formatters;
pub mod foundry;
mod question;
pub mod starter;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use clap::ValueEnum;

use super::error::AuthorError;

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
    /// A contract that charges for questions and refunds the operators' gas, as a Foundry project with tests.
    Paid,
    /// Nothing: you send the requests.
    Plain,
    /// Like `paid`, but questions are free, so the operators pay for the answers.
    Onchain,
    /// Operators that see different values: each asks a service, and all sign the median.
    Observe,
    /// A map that operators share from task to task, and a contract that keeps its Merkle root.
    State,
    /// Only in Rust: runs contracts that have `checkUpkeep` and `performUpkeep`.
    Keeper,
}

/// The project for one combination of templates.
#[derive(Debug)]
pub struct Recipe {
    templates: &'static [Template],
    /// The folder in `plugins/templates`.
    folder: &'static str,
    /// Another folder in `plugins/templates`, whose contract and README replace those of `folder`.
    overlay: Option<&'static str>,
    /// The plugin's name. It is replaced throughout the sources, so it must not be an ordinary word.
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

static RECIPES: [Recipe; 7] = [
    Recipe {
        templates: &[Template::Plain],
        folder: "incredible-squaring",
        overlay: None,
        plugin: "incredible-squaring",
        rust_type: Some("IncredibleSquaring"),
        summary: "a plugin that squares numbers",
    },
    Recipe {
        templates: &[Template::Onchain],
        folder: "squares",
        overlay: None,
        plugin: "squares-avs",
        rust_type: None,
        summary: "a contract that asks for squares, and the plugin that answers",
    },
    Recipe {
        templates: &[Template::Observe],
        folder: "median-weather",
        overlay: None,
        plugin: "median-weather",
        rust_type: None,
        summary: "a plugin whose operators agree on the median of their temperatures",
    },
    Recipe {
        templates: &[Template::Onchain, Template::Observe],
        folder: "weather",
        overlay: None,
        plugin: "onchain-weather",
        rust_type: None,
        summary: "a contract that asks for temperatures, and the plugin that answers with the operators' median",
    },
    Recipe {
        templates: &[Template::State],
        folder: "scores",
        overlay: None,
        plugin: "shared-scores",
        rust_type: None,
        summary: "a contract that awards points, and the plugin that keeps everybody's score in a shared map",
    },
    Recipe {
        templates: &[Template::Paid],
        folder: "squares",
        overlay: Some("paid"),
        plugin: "squares-avs",
        rust_type: None,
        summary: "a contract that charges for squares, and the plugin that answers",
    },
    Recipe {
        templates: &[Template::Keeper],
        folder: "keeper",
        overlay: None,
        plugin: "contract-keeper",
        rust_type: Some("ContractKeeper"),
        summary: "a plugin that performs the upkeep of contracts",
    },
];

impl Recipe {
    /// Returns the recipe with exactly these templates, in any order. Only `onchain` and `observe` combine.
    pub fn of(templates: &[Template]) -> Option<&'static Self> {
        RECIPES.iter().find(|recipe| recipe.is_within(templates) && templates.iter().all(|given| recipe.has(*given)))
    }

    pub fn has(&self, template: Template) -> bool {
        self.templates.contains(&template)
    }

    pub fn has_contract(&self) -> bool {
        self.has(Template::Paid) || self.has(Template::Onchain) || self.has(Template::State)
    }

    fn is_within(&self, templates: &[Template]) -> bool {
        self.templates.iter().all(|own| templates.contains(own))
    }

    fn sources(&self, language: Language) -> Vec<(&'static str, &'static str)> {
        embedded::folder(&format!("plugins/templates/{}/{}", self.folder, language.folder()))
    }

    /// The files that configure the language's tools, such as `package.json`.
    fn tool_files(&self, language: Language) -> Vec<(&'static str, &'static str)> {
        let mut files = self.sources(language);
        files.retain(|(path, _)| !(path.contains('/') || path.ends_with(".go") || is_shared(path)));
        files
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

    pub(super) const fn folder(self) -> &'static str {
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
            Self::Rust => "/target\n/plugin.wasm\n/release.wasm\n*.key\n*.avs/\n",
            Self::Js => "/build\n/node_modules\n/types\n/plugin.wasm\n/release.wasm\n*.key\n*.avs/\n",
            Self::Python => "/.venv\n/types\n__pycache__\n/plugin.wasm\n/release.wasm\n*.key\n*.avs/\n",
            Self::Go => "/plugin.wasm\n/release.wasm\n*.key\n*.avs/\n",
        }
    }
}

/// The folder of a project that holds the vendored SDK. It must be inside the project: the path of an external crate
/// becomes part of that crate's symbols, so the component would differ from machine to machine.
pub(super) const SDK_FOLDER: &str = "eigenshift";

/// Names the release that has written the SDK's folder.
pub(super) const SDK_RELEASE_FILE: &str = "RELEASE";

/// Refuses a project whose copy of the SDK is older than release 0.5. A build would silently make its operators agree before they sign.
pub(super) fn check_sdk_release(project: &Path) -> Result<(), AuthorError> {
    let sdk = project.join(SDK_FOLDER);
    // A link leads to a checkout, not to a copy.
    if sdk.is_dir() && !sdk.is_symlink() && !sdk.join(SDK_RELEASE_FILE).exists() {
        return Err(AuthorError::OldProject(
            "this project's SDK is older than release 0.5: run `eigenshift plugin update` of release 0.6 first",
        ));
    }
    Ok(())
}

/// Whether a file of a template's Rust folder belongs to all languages.
fn is_shared(path: &str) -> bool {
    ["avs.toml", "contract.toml", "tasks.toml"].contains(&path) || path.starts_with("contracts/")
}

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

/// Returns the files of a new project: pairs of path and text.
pub fn project(language: Language, recipe: &Recipe, name: &str) -> Vec<(String, String)> {
    let mut sources = recipe.sources(Language::Rust);
    sources.retain(|(path, _)| is_shared(path));
    sources.extend(recipe.sources(language));
    if let Some(overlay) = recipe.overlay {
        sources.extend(embedded::folder(&format!("plugins/templates/{overlay}")));
    }
    let mut files = assemble(language, recipe, sources, name);
    foundry::complete(&mut files);
    files.add("README.md", &readme(language, recipe).replace("my-avs", name));
    files.0.into_iter().collect()
}

/// Gives `sources` the project's name, and adds the SDK. Tool files that they lack come from the plain template.
fn assemble(language: Language, recipe: &Recipe, sources: Vec<(&'static str, &'static str)>, name: &str) -> Files {
    let [plain, ..] = &RECIPES;
    let mut files = Files::default();
    files.add_all(plain.tool_files(language));
    files.add_all(sources);
    let sdk = format!("sdk-guest/{}", language.folder());
    // The artifact has a hash of the contract's source, which must therefore stay as it is.
    for (_, text) in files.0.iter_mut().filter(|(path, _)| !path.starts_with("contracts/")) {
        *text = rename_plugin(text, language, name).replace(&format!("../../../../{sdk}"), &format!("./{SDK_FOLDER}"));
    }
    match language {
        Language::Rust => add_rust_sdk(&mut files, recipe, name),
        Language::Go => files.vendor(&sdk, SDK_FOLDER),
        Language::Js | Language::Python => {
            files.vendor(&sdk, SDK_FOLDER);
            add_wit(&mut files);
        }
    }
    add_licences(&mut files, SDK_FOLDER);
    formatters::exclude_sdk(&mut files, language);
    files.add(&format!("{SDK_FOLDER}/{SDK_RELEASE_FILE}"), concat!(env!("CARGO_PKG_VERSION"), "\n"));
    let vendored = files.0.iter().filter(|(path, _)| is_sdk(path));
    let record = checksums::text(vendored.map(|(path, text)| (path.as_str(), text.as_str())));
    files.add(&format!("{SDK_FOLDER}/{}", checksums::CHECKSUMS_FILE), &record);
    files.add(".gitignore", language.gitignore());
    files
}

pub(super) fn is_sdk(path: &str) -> bool {
    [SDK_FOLDER, "wit/deps"].iter().any(|folder| Path::new(path).starts_with(folder))
}

/// Returns the SDK's files, which all projects of a language share: pairs of a path in the project and text.
pub fn sdk(language: Language) -> Vec<(String, String)> {
    let [plain, ..] = &RECIPES;
    let files = assemble(language, plain, Vec::new(), plain.plugin);
    files.0.into_iter().filter(|(path, _)| is_sdk(path)).collect()
}

/// The SDK derives the project's world from its code. These packages are that world's dependencies.
fn add_wit(files: &mut Files) {
    files.vendor("wit/deps", "wit/deps");
    files.vendor("wit/v0.1", "wit/deps/avs");
    files.vendor("wit/chains-v0.1", "wit/deps/chains");
    files.vendor("wit/observation-v0.1", "wit/deps/observation");
    files.vendor("wit/state-v0.1", "wit/deps/state");
}

fn add_rust_sdk(files: &mut Files, recipe: &Recipe, name: &str) {
    // The same folders as in this repository: the SDK finds the WIT files by a relative path.
    for folder in
        ["sdk-guest/rust/src", "wit/v0.1", "wit/chains-v0.1", "wit/observation-v0.1", "wit/state-v0.1", "wit/deps"]
    {
        files.vendor(folder, &format!("{SDK_FOLDER}/{folder}"));
    }
    files.add(&format!("{SDK_FOLDER}/sdk-guest/rust/Cargo.toml"), repository_file!("sdk-guest/rust/Cargo.toml"));
    files.edit("Cargo.toml", |original| cargo::manifest(original, name));
    files.add("Cargo.lock", &cargo::lock(recipe.plugin, name));
}

fn add_licences(files: &mut Files, folder: &str) {
    files.add(&format!("{folder}/LICENSE-APACHE"), repository_file!("LICENSE-APACHE"));
    files.add(&format!("{folder}/LICENSE-MIT"), repository_file!("LICENSE-MIT"));
}

fn readme(language: Language, recipe: &Recipe) -> String {
    let mut files = recipe.sources(language);
    files.extend(embedded::folder(&format!("plugins/templates/{}", recipe.overlay.unwrap_or(recipe.folder))));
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
