//! Derives the local launch file from the team's, which is only read. `team launch` checks the result.

use std::path::Path;

use alloy_primitives::Address;
use eigenshift_chain::Fork;
use eigenshift_config::toml::from_str;
use eigenshift_env::files::{file_error, file_io_error, read_text};
use toml::{Table, Value};

use super::operator::Operator;
use super::{CHAIN_ID, LocalnetError};
use crate::Error;
use crate::author::AuthorError;
use crate::author::bindings::ContractFile;
use crate::author::contract::Names;
use crate::author::gas::GasRules;

const MAX_FILE_BYTES: u64 = 256 * 1024;
const STAKE: i64 = 100;

pub(super) struct LaunchFile(Table);

fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.insert(key.to_owned(), value.into());
}

/// Replaces each text in `value` for which `replacement` returns another.
fn replace_words(value: &mut Value, replacement: &dyn Fn(&str) -> Option<String>) {
    match value {
        Value::String(word) => {
            if let Some(new) = replacement(word.as_str()) {
                *word = new;
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| replace_words(item, replacement)),
        Value::Table(fields) => fields.iter_mut().for_each(|(_, field)| replace_words(field, replacement)),
        _ => {}
    }
}

/// Adds the addresses in a launch's lock file to `names`. Blocks.
pub(super) fn launched(names: Names, lock: &Path) -> Result<Names, Error> {
    let file: Table = from_str(&read_text(lock, MAX_FILE_BYTES)?).map_err(|why| file_error(lock, why))?;
    let address = |key: &str| {
        let address = file.get(key).and_then(Value::as_str).and_then(|text| text.parse::<Address>().ok());
        address.ok_or_else(|| file_error(lock, format!("`{key}` is not an address")))
    };
    Ok(names.launched(address("checker")?, address("service-manager")?))
}

impl LaunchFile {
    /// Reads the team's file, if there is one. The project supplies a missing id or artifact. Blocks.
    pub(super) fn read(path: Option<&Path>, project: &Path, name: &str) -> Result<Self, Error> {
        let mut file: Table = match path {
            Some(path) => from_str(&read_text(path, MAX_FILE_BYTES)?).map_err(|why| file_error(path, why))?,
            None => Table::new(),
        };
        if !file.contains_key("id") {
            set(&mut file, "id", name);
        }
        let mut contract = file.get("contract").and_then(Value::as_table).cloned().unwrap_or_default();
        let artifact = match contract.get("artifact").and_then(Value::as_str) {
            Some(artifact) => path.and_then(Path::parent).unwrap_or(project).join(artifact),
            None => {
                let own = ContractFile::read(project).map_err(AuthorError::from)?.ok_or(LocalnetError::NoContract)?;
                let mut arguments = Value::Array(own.constructor.unwrap_or_default());
                // `contract.toml` calls the deploying account `$sender`, and a launch file `$owner`.
                replace_words(&mut arguments, &|word| (word == "$sender").then(|| "$owner".to_owned()));
                set(&mut contract, "arguments", arguments);
                own.artifact
            }
        };
        let absolute = std::fs::canonicalize(&artifact).map_err(|error| file_io_error(&artifact, &error))?;
        set(&mut contract, "artifact", absolute.display().to_string());
        contract.remove("address");
        set(&mut file, "contract", contract);
        Ok(Self(file))
    }

    /// Replaces the names in the constructor's arguments with their addresses.
    pub(super) fn resolve(&mut self, names: &Names) {
        if let Some(arguments) = self.0.get_mut("contract").and_then(|contract| contract.get_mut("arguments")) {
            replace_words(arguments, &|word| names.get(word).map(|address| address.to_string()));
        }
    }

    /// Returns the text of a key, or an empty one.
    pub(super) fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the newest fork of the file's real chain.
    pub(super) fn fork(&self) -> Fork {
        GasRules::from_launch_file(&self.0).newest()
    }

    /// Replaces everything that names an account, a chain or a server. `eigenlayer` is the section of a rehearsal.
    pub(super) fn localize(
        self,
        team: Address,
        channel: &str,
        operators: &[Operator],
        eigenlayer: Option<&str>,
    ) -> String {
        let mut file = self.0;
        set(&mut file, "chain-id", i64::from(CHAIN_ID));
        set(&mut file, "owner", team.to_string());
        set(&mut file, "publishers", vec![team.to_string()]);
        set(&mut file, "channel", channel);
        file.remove("publisher-threshold");
        file.remove("eigenlayer");
        if let Some(cluster) = file.get_mut("cluster").and_then(Value::as_table_mut) {
            cluster.remove("start-block");
        }
        if eigenlayer.is_none() {
            set(&mut file, "registry-kind", "operator-registry");
        }
        let entry = |operator: &Operator| {
            let mut entry = Table::new();
            set(&mut entry, "address", operator.account.address().to_string());
            set(&mut entry, "sender", operator.sender.address().to_string());
            if eigenlayer.is_none() {
                set(&mut entry, "stake", STAKE);
            }
            Value::Table(entry)
        };
        set(&mut file, "operators", Value::Array(operators.iter().map(entry).collect()));
        format!("{file}\n{}", eigenlayer.unwrap_or_default())
    }
}
