//! The files of a project for a team's own contract: bindings, and a plugin whose logic is still to be written.

use super::{Language, RECIPES, assemble, question};
use crate::author::bindings::{self, Artifact, BindingsError, CONTRACT_FILE, ContractFile};

const NUMBERING: &str = "numbering = \"contract\"  # tasks that the cluster numbers never take a question's index\n";

const BATCH: &str = "\
# Questions of one block share a transaction, which saves most of their gas. A lone question does not wait.
[batch]
size = 64               # maximum number of answers in a transaction

";

const OBSERVE: &str = "
[observe]
max-bytes = 1024        # maximum size of one operator's observation
wait = \"300ms\"          # how long the leader waits for more observations once it has enough stake
";

/// What `eigenshift plugin new --contract` was asked for.
pub struct Starter<'a> {
    pub artifact: &'a Artifact,
    /// The artifact's path, relative to the project's folder.
    pub path: &'a str,
    pub observes: bool,
}

impl Starter<'_> {
    /// Returns pairs of path and text.
    pub fn project(&self, language: Language, name: &str) -> Result<Vec<(String, String)>, BindingsError> {
        let generated = bindings::generate(self.artifact, language)?;
        let sources = bindings::starter(self.artifact, language, name, self.observes)?;
        let [_, squares, _, weather, ..] = &RECIPES;
        let recipe = if self.observes { weather } else { squares };
        let mut files = assemble(language, recipe, recipe.tool_files(language), name);
        let readme = include_str!("starter.md").replace("BINDINGS", generated.0).replace("my-avs", name);
        files.add("README.md", &readme);
        for (path, text) in sources.into_iter().chain([generated]) {
            files.add(path, &text);
        }
        files.add("avs.toml", &self.manifest(name));
        files.add("tasks.toml", &question::tasks(&self.artifact.abi));
        files.add(CONTRACT_FILE, &ContractFile::text(self.path, self.artifact));
        Ok(files.0.into_iter().collect())
    }

    fn manifest(&self, name: &str) -> String {
        let observe = if self.observes { OBSERVE } else { "" };
        let numbering = if self.artifact.has_base() { NUMBERING } else { "" };
        let batch = if self.artifact.has_base() { BATCH } else { "" };
        let permissions = self.artifact.permissions();
        format!(
            r#"name = "{name}"
version = "0.1.0"
world = "0.1"
{numbering}imports = ["chain", "log"]
call-gas = 16_000_000  # for each contract call; some clients grant no more

# To call a web service with each operator's own key, add "http" and "secrets" to `imports`, and uncomment these lines.
# secrets = ["api-key"]
# [http]
# allow = ["https://api.example.org"]
{observe}
[limits]
fuel = 2_000_000_000

{batch}{permissions}"#
        )
    }
}
