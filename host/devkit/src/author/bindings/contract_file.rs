//! `contract.toml`: a project's contract, and how tests deploy it.

use std::path::{Path, PathBuf};

use alloy_json_abi::JsonAbi;
use eigenshift_artifact::infer_arguments;
use eigenshift_env::files::{file_error, read_text};
use eigenshift_types::Amount;
use serde::Deserialize;

use super::{Artifact, BindingsError};

pub const CONTRACT_FILE: &str = "contract.toml";

/// As an argument, this word stands for the certificate checker, whose address is known only once it is deployed.
pub const CHECKER: &str = "$checker";

const MAX_CONTRACT_FILE_BYTES: u64 = 256 * 1024;

/// The content of `contract.toml`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContractFile {
    /// The compiler's JSON. [`Self::read`] resolves a relative path against the project's folder.
    pub artifact: PathBuf,
    /// The constructor's arguments, not yet checked against its types.
    pub constructor: Option<Vec<toml::Value>>,
    #[serde(default)]
    pub before: Vec<SetupTable>,
    #[serde(default)]
    pub after: Vec<SetupTable>,
}

/// A deployment or a call, before or after the contract is deployed.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetupTable {
    /// Names the contract that the entry deploys, or whose address its call returns.
    pub name: Option<String>,
    /// The compiler's JSON of that contract, relative to the project's folder.
    pub artifact: Option<PathBuf>,
    pub to: Option<String>,
    pub call: Option<String>,
    #[serde(default)]
    pub args: Vec<toml::Value>,
    #[serde(default, with = "eigenshift_config::text")]
    pub value: Amount,
}

impl ContractFile {
    /// Reads the file of the project in `folder`, if it has one.
    pub fn read(folder: &Path) -> Result<Option<Self>, BindingsError> {
        let path = folder.join(CONTRACT_FILE);
        if path.symlink_metadata().is_err() {
            return Ok(None);
        }
        let file: Self = eigenshift_config::toml::from_str_strict(&read_text(&path, MAX_CONTRACT_FILE_BYTES)?)
            .map_err(|error| BindingsError::ContractFile(file_error(&path, error)))?;
        Ok(Some(Self { artifact: folder.join(&file.artifact), ..file }))
    }

    /// Returns the default of `constructor`, if there is one. The account that deploys the contract owns it.
    pub fn default_constructor(abi: &JsonAbi) -> Option<Vec<toml::Value>> {
        let words = match abi.constructor.as_ref().map(|constructor| constructor.inputs.as_slice()) {
            Some([only]) if only.ty == "address" => vec![CHECKER],
            _ => infer_arguments(abi, CHECKER, "$sender")?,
        };
        Some(words.into_iter().map(toml::Value::from).collect())
    }

    /// Returns the file of a new project, which finds `artifact` at `path`.
    pub fn text(path: &str, artifact: &Artifact) -> String {
        let mut text = format!(
            "# The compiled contract. `eigenshift plugin build` generates the bindings from it.\nartifact = {}\n",
            toml::Value::from(path)
        );
        if Self::default_constructor(&artifact.abi).is_none() {
            let inputs = artifact.abi.constructor.iter().flat_map(|item| &item.inputs);
            let parameters: Vec<String> = inputs.map(eigenshift_artifact::declaration).collect();
            text += &format!(
                "\n# TODO: `eigenshift plugin test` and `eigenshift dev` need the constructor's arguments:\n\
                 # ({})\n\
                 # \"{CHECKER}\" stands for the address of the certificate checker.\n\
                 # constructor = [\"{CHECKER}\", ...]\n",
                parameters.join(", ")
            );
        }
        text
    }
}
