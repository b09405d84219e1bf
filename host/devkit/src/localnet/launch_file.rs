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
use crate::author::gas::GasRules;

const MAX_FILE_BYTES: u64 = 256 * 1024;
const STAKE: i64 = 100;

pub(super) struct LaunchFile(Table);

fn set(table: &mut Table, key: &str, value: impl Into<Value>) {
    table.insert(key.to_owned(), value.into());
}

/// `contract.toml` calls the deploying account `$sender`, and a launch file `$owner`.
fn rename_sender(value: &mut Value) {
    match value {
        Value::String(word) if word.as_str() == "$sender" => *word = "$owner".to_owned(),
        Value::Array(items) => items.iter_mut().for_each(rename_sender),
        Value::Table(fields) => fields.iter_mut().for_each(|(_, field)| rename_sender(field)),
        _ => {}
    }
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
                rename_sender(&mut arguments);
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
