//! A new launch file, as `team init` fills it in.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use eigenshift_config::toml::from_str;
use eigenshift_env::files::{file_error, file_io_error, read_text};
use toml::{Table, Value};

use super::presets::NAMES;
use super::{LaunchFile, MAX_FILE_BYTES};
use crate::TeamError;

const HEADING: &str = "# The launch file, which the `eigenshift team` commands read. Keep it under version control.\n";

/// The keys in their order, each with its comment. Other keys follow them.
const KEYS: [(&str, &str); 16] = [
    ("id", "The AVS's name."),
    ("chain-id", "The chain of your contract."),
    ("owner", "Owns every contract. EigenLayer knows the AVS by this address."),
    ("registry-kind", "Where operators register, and with which kind of keys."),
    ("publishers", "The accounts that may sign releases of the plugin. A Safe cannot."),
    ("publisher-threshold", "How many of them must sign each release."),
    ("channel", "Where nodes look for new releases."),
    ("contract.artifact", "The compiled contract."),
    (
        "contract.arguments",
        "For its constructor. $checker stands for the checker, and $owner or $sender for the owner.",
    ),
    ("eigenlayer.chain-id", "The chain where operators stake."),
    ("eigenlayer.metadata-url", "Describes the AVS in EigenLayer's app."),
    ("eigenlayer.strategies", "The staked assets that count."),
    ("eigenlayer.equal-shares", "A share of each strategy has the same value."),
    ("eigenlayer.min-stake", "With fewer shares in total, the AVS answers nothing. `ether` stands for 10^18."),
    ("eigenlayer.slasher", "The account that may slash operators, or \"none\"."),
    ("operators.address", "May register as an operator."),
];

/// The keys of a launch file that is not checked yet. A key in a section is written `section.key`.
#[derive(Clone, Debug)]
pub struct Draft {
    keys: Table,
    is_built_in: bool,
}

impl Draft {
    /// Starts from a built-in network, or from a file with some keys of a launch file. Blocks.
    pub fn of_network(network: &str) -> Result<Self, TeamError> {
        if let Some(&(_, chain_id, source_id)) = NAMES.iter().find(|(name, _, _)| *name == network) {
            let mut draft = Self { keys: Table::new(), is_built_in: true };
            draft.set("chain-id", i64::from(chain_id));
            draft.set("registry-kind", "stake-registry");
            draft.set("eigenlayer.chain-id", i64::from(source_id));
            return Ok(draft);
        }
        let path = Path::new(network);
        if !path.is_file() {
            return Err(TeamError::UnknownNetwork(NAMES.map(|(name, _, _)| name).join(", ")));
        }
        let keys: Table = from_str(&read_text(path, MAX_FILE_BYTES)?).map_err(|why| file_error(path, why))?;
        Ok(Self { keys, is_built_in: false })
    }

    /// Whether the network is a built-in one, and thus public.
    #[must_use]
    pub const fn is_built_in(&self) -> bool {
        self.is_built_in
    }

    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Value> {
        match key.split_once('.') {
            Some((section, key)) => self.keys.get(section)?.get(key),
            None => self.keys.get(key),
        }
    }

    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        let (table, key) = match key.split_once('.') {
            Some((section, key)) => {
                (self.keys.entry(section).or_insert(Value::Table(Table::new())).as_table_mut(), key)
            }
            None => (Some(&mut self.keys), key),
        };
        // A section that is no table fails the check in `write`.
        if let Some(table) = table {
            table.insert(key.to_owned(), value.into());
        }
    }

    /// Checks the file, and writes it, unless another one exists. Blocks.
    pub fn write(&self, path: &Path) -> Result<LaunchFile, TeamError> {
        let text = self.text();
        let file = LaunchFile::parse(path, &text).map_err(|error| match error {
            TeamError::InvalidFile(problems) => TeamError::InvalidFile(format!(
                "{problems}\nnothing was written: correct these values, and run `eigenshift team init` again"
            )),
            error => error,
        })?;
        if path.symlink_metadata().is_err() {
            let written = File::create_new(path).and_then(|mut new| new.write_all(text.as_bytes()));
            written.map_err(|error| file_io_error(path, &error))?;
        } else if !read_text(path, MAX_FILE_BYTES).is_ok_and(|existing| existing == text) {
            return Err(TeamError::FileExists { path: path.to_owned() });
        }
        Ok(file)
    }

    fn text(&self) -> String {
        let mut top = Table::new();
        let mut sections = String::new();
        for (name, value) in &self.keys {
            let lines = |table: &Table| entries(&format!("{name}."), table);
            match value {
                Value::Table(table) => sections += &format!("\n[{}]\n{}", quoted_key(name), lines(table)),
                Value::Array(items) if !items.is_empty() && items.iter().all(Value::is_table) => {
                    for table in items.iter().filter_map(Value::as_table) {
                        sections += &format!("\n[[{}]]\n{}", quoted_key(name), lines(table));
                    }
                }
                _ => {
                    top.insert(name.clone(), value.clone());
                }
            }
        }
        format!("{HEADING}\n{}{sections}", entries("", &top))
    }
}

fn entries(prefix: &str, table: &Table) -> String {
    let mut lines = Vec::new();
    for (key, value) in table {
        let known = KEYS.iter().enumerate().find(|(_, (name, _))| name.strip_prefix(prefix) == Some(key.as_str()));
        let (position, comment) =
            known.map_or((KEYS.len(), String::new()), |(position, (_, text))| (position, format!("# {text}\n")));
        lines.push((position, format!("{comment}{} = {value}\n", quoted_key(key))));
    }
    lines.sort();
    lines.into_iter().map(|(_, line)| line).collect()
}

fn quoted_key(key: &str) -> String {
    let is_bare = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if is_bare { key.to_owned() } else { Value::from(key).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::tests::EXAMPLE;

    fn example() -> Draft {
        Draft { keys: EXAMPLE.parse().unwrap(), is_built_in: false }
    }

    #[test]
    fn each_built_in_network_has_all_of_eigenlayers_addresses() {
        for (name, chain_id, _) in NAMES {
            let mut draft = Draft::of_network(name).unwrap();
            let in_sections =
                ["contract.artifact", "eigenlayer.metadata-url", "eigenlayer.strategies", "eigenlayer.slasher"];
            for key in ["id", "owner", "publishers"].into_iter().chain(in_sections) {
                draft.set(key, example().get(key).unwrap().clone());
            }
            draft.set("eigenlayer.min-stake", "1 ether");
            let folder = tempfile::tempdir().unwrap();
            assert_eq!(draft.write(&folder.path().join("launch.toml")).unwrap().chain_id, u64::from(chain_id));
        }
        assert_eq!(Draft::of_network("bsae").unwrap_err().code(), "init-unknown-network");
    }

    #[test]
    fn no_value_or_key_can_add_another_key() {
        let mut draft = example();
        draft.set("contract.artifact", "a\"\n[fees]\npremium = '1 ether'\\");
        draft.set("contract.arguments", vec![Value::Table("x = [1, 'y']".parse().unwrap())]);
        draft.set("events-only = false #", true);
        assert_eq!(draft.text().parse::<Table>().unwrap(), draft.keys);
    }

    #[test]
    fn only_a_valid_file_is_written_and_another_one_is_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("launch.toml");
        let mut draft = example();
        draft.set("publisher-threshold", 2_i64);
        assert_eq!(draft.write(&path).unwrap_err().code(), "launch-file-invalid");
        assert!(!path.exists());
        example().write(&path).unwrap();
        example().write(&path).unwrap();
        draft.set("publisher-threshold", 1_i64);
        assert_eq!(draft.write(&path).unwrap_err().code(), "init-file-exists");
        assert_eq!(std::fs::read_to_string(&path).unwrap(), example().text());
    }
}
