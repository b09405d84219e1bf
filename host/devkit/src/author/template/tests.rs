use std::path::Path;

use eigenshift_plugin::Manifest;

use super::*;

type Project = BTreeMap<String, String>;

/// Returns a project for each recipe, in each language that has it.
fn all(name: &str) -> Vec<(Language, &'static Recipe, Project)> {
    let mut all = Vec::new();
    for &language in Language::value_variants() {
        let is_offered = |recipe: &&Recipe| language == Language::Rust || !recipe.has(Template::Keeper);
        for recipe in RECIPES.iter().filter(is_offered) {
            all.push((language, recipe, project(language, recipe, name).into_iter().collect()));
        }
    }
    all
}

#[test]
fn a_project_has_its_own_name_and_does_not_mention_the_copied_plugin() {
    for (language, recipe, files) in all("my-own-avs") {
        let case = format!("{language:?} {}", recipe.plugin);
        assert_eq!(Manifest::parse(&files["avs.toml"]).unwrap().name, "my-own-avs", "{case}");
        for (path, text) in files.iter().filter(|(path, _)| !path.starts_with(SDK_FOLDER) && *path != "README.md") {
            let text = text.to_lowercase().replace(['-', '_'], "");
            for copied in RECIPES.iter().map(|recipe| recipe.plugin.replace('-', "")) {
                assert!(!text.contains(&copied), "{case}: {path}");
            }
        }
    }
}

#[test]
fn a_name_may_contain_the_name_of_a_copied_plugin() {
    let name = "my-onchain-weather-go";
    for (language, recipe, files) in all(name) {
        assert_eq!(Manifest::parse(&files["avs.toml"]).unwrap().name, name, "{language:?} {}", recipe.plugin);
    }
}

#[test]
fn a_project_has_the_files_of_its_language_and_no_build_output() {
    for (language, recipe, files) in all("a") {
        let case = format!("{language:?} {}", recipe.plugin);
        for (owner, paths) in [
            (Language::Rust, ["Cargo.toml", "Cargo.lock", "src/lib.rs", "eigenshift/wit/deps/cli/cli.wit"]),
            (Language::Js, ["package.json", "package-lock.json", "src/plugin.ts", "eigenshift/tool.js"]),
            (
                Language::Python,
                ["requirements.txt", "pyrightconfig.json", "src/plugin.py", "eigenshift/eigenshift/__init__.py"],
            ),
            (Language::Go, ["go.mod", "main.go", "eigenshift/go.mod", "eigenshift/avs/avs.go"]),
        ] {
            for path in paths {
                assert_eq!(files.contains_key(path), owner == language, "{case}: {path}");
            }
        }
        for path in files.keys() {
            assert!(Path::new(path).is_relative() && !path.contains("//"), "{case}: {path}");
            assert!(!(path.starts_with(SDK_FOLDER) && path.ends_with("_test.go")), "{case}: {path}");
            for output in ["build/", "node_modules/", "target/", "types/", "contracts/out/", "plugin.wasm"] {
                assert!(!path.starts_with(output), "{case}: {path}");
            }
        }
        for path in ["Cargo.toml", "Cargo.lock", "tasks.toml"] {
            assert!(files.get(path).is_none_or(|text| text.parse::<toml::Table>().is_ok()), "{case}: {path}");
        }
    }
}

#[test]
fn every_project_can_use_source_chains_without_further_files() {
    for (language, recipe, files) in all("a") {
        let paths = match language {
            Language::Rust => ["eigenshift/wit/chains-v0.1/chains.wit", "eigenshift/wit/v0.1/types.wit"],
            Language::Js | Language::Python => ["wit/deps/chains/chains.wit", "wit/deps/avs/types.wit"],
            Language::Go => ["eigenshift/chains/chains.go", "eigenshift/chainevents/bindings_wasip1.go"],
        };
        for path in paths {
            assert!(files.contains_key(path), "{language:?} {}: {path}", recipe.plugin);
        }
    }
}

#[test]
fn templates_decide_on_the_contract_and_on_observations() {
    for (language, recipe, files) in all("a") {
        let case = format!("{language:?} {}", recipe.plugin);
        let manifest = Manifest::parse(&files["avs.toml"]).unwrap();
        assert_eq!(manifest.observe.is_some(), recipe.has(Template::Observe), "{case}");
        assert_eq!(manifest.state.is_some(), recipe.has(Template::State), "{case}");
        assert_eq!(files.contains_key("contract.toml"), recipe.has_contract(), "{case}");
        // The keeper's contract is a forwarder, which asks no questions.
        let has_solidity = recipe.has_contract() || recipe.has(Template::Keeper);
        for path in ["foundry.toml", "lib/eigenshift/avs/AvsBase.sol"] {
            assert_eq!(files.contains_key(path), has_solidity, "{case}: {path}");
        }
    }
}

#[test]
fn a_template_s_first_build_finds_a_fresh_artifact_and_current_bindings() {
    for (language, recipe, files) in all("a").into_iter().filter(|(_, recipe, _)| recipe.has_contract()) {
        let temp = tempfile::tempdir().unwrap();
        let folder = temp.path().join("a");
        let own = files.into_iter().filter(|(path, _)| !path.starts_with(SDK_FOLDER));
        crate::author::new::write(&folder, &Vec::from_iter(own)).unwrap();
        let synced = crate::author::bindings::sync(&folder, language).unwrap().unwrap();
        assert_eq!(synced.rewritten, None, "{language:?} {}", recipe.plugin);
        assert!(synced.artifact.has_base() && synced.artifact.path.starts_with(folder.join("out")));
    }
}

#[test]
fn a_contract_that_asks_questions_gets_its_answers_in_batches() {
    for (language, recipe, files) in all("a") {
        let size = Manifest::parse(&files["avs.toml"]).unwrap().batch.map(|batch| batch.size);
        let asks = recipe.has(Template::Onchain) || recipe.has(Template::Paid);
        assert_eq!(size, asks.then_some(64), "{language:?} {:?}", recipe.templates);
    }
}

#[test]
fn paid_differs_from_onchain_only_in_its_contract_and_its_readme() {
    for &language in Language::value_variants() {
        let [paid, free] = [Template::Paid, Template::Onchain]
            .map(|template| Project::from_iter(project(language, Recipe::of(&[template]).unwrap(), "a")));
        assert!(paid.keys().eq(free.keys()), "{language:?}");
        let differing: Vec<&String> = paid.keys().filter(|path| paid[*path] != free[*path]).collect();
        let own =
            ["README.md", "contracts/Squares.sol", "contracts/test/Squares.t.sol", "out/Squares.sol/Squares.json"];
        assert_eq!(differing, own, "{language:?}");
    }
}

#[test]
fn all_languages_share_the_recorded_tasks_and_the_contract() {
    for (language, recipe, files) in all("a") {
        let rust: Project = project(Language::Rust, recipe, "a").into_iter().collect();
        for path in ["tasks.toml", "contract.toml"] {
            assert_eq!(files.get(path), rust.get(path), "{language:?} {}: {path}", recipe.plugin);
        }
    }
}

#[test]
fn a_project_refers_to_no_file_outside_its_folder() {
    for (language, recipe, files) in all("a") {
        for (path, text) in files.iter().filter(|(path, _)| !path.contains('/') && *path != "README.md") {
            assert!(!text.contains("../"), "{language:?} {}: {path}", recipe.plugin);
        }
    }
}

#[test]
fn the_readme_has_the_commands_of_the_project_s_language() {
    for (language, recipe, files) in all("a") {
        let case = format!("{language:?} {}", recipe.plugin);
        let command = format!("eigenshift plugin new a --lang {}", language.to_possible_value().unwrap().get_name());
        assert!(files["README.md"].contains(&command), "{case}");
        assert!(language == Language::Rust || !files["README.md"].contains("\ncargo test"), "{case}");
    }
}
