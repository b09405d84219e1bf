//! Take each template in each language from `plugin new` to a first answer, and run its tests.

use anyhow::{Context, Result, ensure};
use eigenshift_testing::setup::workspace::Workspace;

use super::run_script_in;
use crate::stages::run::Skipped;
use crate::suite::Suite;

pub(super) const TEMPLATES: [&str; 6] = ["paid", "plain", "onchain", "observe", "onchain,observe", "state"];

/// Each language, with the command that runs the unit tests of a built project.
const LANGUAGES: [(&str, &str); 4] = [
    ("rust", "cargo test"),
    ("js", "npm test"),
    ("python", ".venv/bin/python3 -m unittest discover -s test"),
    ("go", "go test ./logic"),
];

/// Selects combinations. Its words are languages, templates, or both: `go observe js:onchain,observe`.
const FILTER: &str = "EIGENSHIFT_TEMPLATES";

/// Starts the line on which a script reports its time.
const MARK: &str = "seconds to the first answer: ";

/// Builds what `plugin new --contract` generates, with and without the base. Starts in a template's project.
const STARTERS: &str = r#"
cd ..
for artifact in my-*/out/*/*.json eigenshift/plugins/onchain-squares/contracts/out/Squares.json; do
    eigenshift plugin new starter --lang "$language" --template "$template" --contract "$artifact"
    eigenshift plugin build starter
    rm -rf starter
done
"#;

/// Adds everyday calls of the standard library to the template `onchain`, so that CI checks them without another build.
const EVERYDAY_CALLS: &str = r#"
if [ -f src/plugin.py ]; then
    sed -i 's/^from bindings/import logging, uuid\nfrom datetime import datetime\n&/
        s/^        square = /        logging.warning("everyday %s", (datetime.now(), datetime.strptime("2024", "%Y"), uuid.uuid4()))\n&/' src/plugin.py
else
    sed -i 's/^    const square = /    console.error("everyday", Date.now(), crypto.randomUUID());\n&/' src/plugin.ts
fi
"#;

/// The host speaks to the contract, so a question calls the plugin only for its response.
const ONE_CALL: &str = "; grep -Eq 'calls.* 1 of the plugin' test.log";

#[derive(Clone, Copy, Debug)]
struct Combination {
    language: &'static str,
    template: &'static str,
    unit_tests: &'static str,
}

impl Combination {
    fn label(self) -> String {
        format!("{}:{}", self.language, self.template)
    }

    fn matches(self, word: &str) -> bool {
        word == self.language || word == self.template || word == self.label()
    }

    /// The tests come last, so that the time is that of an author who wants to see an answer first.
    fn script(self, with_starters: bool) -> String {
        let Self { language, template, unit_tests } = self;
        // The Rust projects share a target folder, so each needs its own package name.
        let name = format!("my-{}", template.replace(',', "-"));
        let recorded = if template.contains("observe") { " --recorded" } else { "" };
        let starters = if with_starters && template.contains("onchain") { STARTERS } else { "" };
        let is_edited = !with_starters && template == "onchain" && ["js", "python"].contains(&language);
        let edit = if is_edited { EVERYDAY_CALLS } else { "" };
        let check = if is_edited { "; grep -q everyday test.log" } else { "" };
        let count = if ["paid", "onchain"].contains(&template) { ONE_CALL } else { "" };
        format!(
            "eigenshift plugin new {name} --lang {language} --template {template}\n\
             cd {name}{edit}\n\
             eigenshift plugin build\n\
             timeout 600 eigenshift dev --tasks 1{recorded}\n\
             echo \"{MARK}$SECONDS\"\n\
             {unit_tests}\n\
             eigenshift plugin test 2>&1 | tee test.log{check}{count}\n\
             language={language} template={template}{starters}"
        )
    }
}

/// Returns the combinations that a word of `filter` names, or all if it has no words.
fn select(filter: &str) -> Result<Vec<Combination>> {
    let all = LANGUAGES
        .map(|(language, unit_tests)| TEMPLATES.map(|template| Combination { language, template, unit_tests }));
    let mut selected = all.concat();
    let words: Vec<&str> = filter.split_whitespace().collect();
    for word in &words {
        ensure!(
            selected.iter().any(|combination| combination.matches(word)),
            "{FILTER} has the unknown word {word:?}: write a language, a template, or both, as in js:onchain,observe"
        );
    }
    selected.retain(|combination| words.is_empty() || words.iter().any(|word| combination.matches(word)));
    Ok(selected)
}

pub fn stage(workspace: &Workspace) -> Result<()> {
    let filter = std::env::var(FILTER).unwrap_or_default();
    run(workspace, select(&filter)?, true)?;
    ensure!(filter.trim().is_empty(), Skipped(format!("{FILTER} selects only some templates")));
    Ok(())
}

/// What CI runs: a plugin in TypeScript and one in Python answer a contract. Other stages of CI do so in Rust and Go.
pub fn in_scripting_languages(workspace: &Workspace) -> Result<()> {
    run(workspace, select("js:onchain python:onchain")?, false)
}

/// Runs the combinations one at a time, so that their times are comparable. A failure does not stop the others.
fn run(workspace: &Workspace, selected: Vec<Combination>, with_starters: bool) -> Result<()> {
    Suite::build(workspace)?;
    println!("time from `plugin new` to the end of `dev --tasks 1`, with a debug build and this machine's caches:");
    let mut failed = Vec::new();
    for combination in selected {
        let label = combination.label();
        match seconds_to_answer(workspace, &label, &combination.script(with_starters)) {
            Ok(seconds) => println!("{label:<24}{seconds:>5} s"),
            Err(error) => {
                println!("{label:<24}{error:#}");
                failed.push(label);
            }
        }
    }
    ensure!(failed.is_empty(), "some templates failed; repeat them with {FILTER}='{}'", failed.join(" "));
    Ok(())
}

fn seconds_to_answer(workspace: &Workspace, label: &str, script: &str) -> Result<u64> {
    let output = run_script_in(workspace, "template", label, script)?;
    output.lines().find_map(|line| line.strip_prefix(MARK)?.parse().ok()).context("the script printed no time")
}

#[cfg(test)]
mod tests {
    use super::{Combination, select};

    #[test]
    fn a_filter_selects_by_language_template_or_both_and_refuses_unknown_words() {
        let labels =
            |filter: &str| select(filter).ok().map(|all| Vec::from_iter(all.into_iter().map(Combination::label)));
        assert_eq!(labels(" ").map(|all| all.len()), Some(24));
        assert_eq!(labels("go onchain").map(|all| all.len()), Some(9));
        assert_eq!(labels("js:onchain,observe"), Some(vec!["js:onchain,observe".to_owned()]));
        assert_eq!(labels("go golang"), None);
    }
}
