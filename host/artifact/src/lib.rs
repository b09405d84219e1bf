//! Reads a compiled contract: the JSON of Foundry, Hardhat or solc, or a bare ABI. Every command that builds for, tests or
//! deploys a team's contract uses it.
//!
//! # Layout
//! - this file: [`Artifact`], and the formats of the compilers.
//! - `freshness`: compares an artifact with its Solidity sources. `schema`: the structs of a contract on `AvsBase`.
//! - `constructor`: infers the arguments for the checker and the owner.
//!
//! # Guarantees
//! - [`Artifact::read`] refuses an artifact whose sources have changed, or whose `avsSchemaHash` does not match its structs.
//! - An artifact is untrusted: its size is bounded, and its names cannot end a comment or a string.
//!
//! # Not here
//! Bindings (`eigenshift-devkit`), and the encoding of a constructor's arguments.

mod constructor;
mod error;
mod freshness;
mod schema;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use alloy_json_abi::{Function, JsonAbi, Param, StateMutability};
use alloy_primitives::{B256, Bytes, hex};
use eigenshift_env::files::{file_error, read_text};
use serde_json::{Value, json};

pub use constructor::infer_arguments;
pub use error::ArtifactError;
use freshness::Provenance;
pub use schema::{Schema, to_param};

/// The function of `AvsBase` that operators call.
pub const ANSWER: &str = "answer((uint32,uint32,uint64,address,uint32,bytes),bytes,bytes)";
const ASKED: &str = "Asked(uint32,(uint32,uint32,uint64,address,uint32,bytes))";
const IS_ANSWERED: &str = "isAnswered(uint32)";

const MAX_ARTIFACT_BYTES: u64 = 8 * 1024 * 1024;
/// The longest name or type in an ABI.
const MAX_WORD_BYTES: usize = 256;
/// Nodes read this much of the section `eigenshift:errors`.
const MAX_ERRORS_BYTES: usize = 64 * 1024;

#[derive(Debug, thiserror::Error)]
enum FormatError {
    #[error("invalid JSON: {0}")]
    Json(serde_json::Error),
    #[error("expected one contract with bytecode, found {0}")]
    ContractCount(usize),
    #[error("there is no `abi`")]
    NoAbi,
    #[error("invalid `abi`: {0}")]
    Abi(serde_json::Error),
    #[error("invalid `abi`: {0:?} is not a Solidity name or type of at most {MAX_WORD_BYTES} characters")]
    Word(String),
    #[error("the bytecode is not hexadecimal")]
    Bytecode,
}

/// A compiled contract. The names and canonical types in its ABI have no quotes, white space or comment markers.
#[derive(Clone, Debug)]
pub struct Artifact {
    pub path: PathBuf,
    pub abi: JsonAbi,
    /// Not yet checked, because bindings need no bytecode.
    bytecode: String,
    provenance: Provenance,
    is_unoptimized: bool,
}

impl Artifact {
    /// Reads and checks an artifact. One whose sources cannot be found counts as fresh. Blocks.
    pub fn read(path: &Path) -> Result<Self, ArtifactError> {
        if matches!(path.try_exists(), Ok(false)) {
            return Err(ArtifactError::Missing(path.to_owned()));
        }
        let mut artifact = Self::parse(path, &read_text(path, MAX_ARTIFACT_BYTES)?)?;
        if let Some(metadata) = artifact.provenance.metadata(path) {
            if let Some(changed) = metadata.changed_source(path) {
                return Err(ArtifactError::Stale { artifact: path.to_owned(), changed });
            }
            artifact.is_unoptimized = metadata.is_unoptimized();
        }
        artifact.check_schema_hash()?;
        Ok(artifact)
    }

    /// Parses the text of the file at `path`, without the checks of [`Self::read`].
    pub fn parse(path: &Path, text: &str) -> Result<Self, ArtifactError> {
        Self::from_json(path, text).map_err(|error| ArtifactError::Invalid(file_error(path, error)))
    }

    fn from_json(path: &Path, text: &str) -> Result<Self, FormatError> {
        let json = serde_json::from_str(text).map_err(FormatError::Json)?;
        let mut contract = only_contract(json)?;
        let abi = contract.get_mut("abi").map(Value::take).ok_or(FormatError::NoAbi)?;
        check_words(&abi)?;
        Ok(Self {
            path: path.to_owned(),
            abi: serde_json::from_value(abi).map_err(FormatError::Abi)?,
            bytecode: bytecode_of(&contract).to_owned(),
            provenance: Provenance::of(&contract),
            is_unoptimized: false,
        })
    }

    /// Returns the creation code, without the constructor's arguments.
    pub fn bytecode(&self) -> Result<Bytes, ArtifactError> {
        match hex::decode(&self.bytecode) {
            Ok(code) if code.is_empty() => Err(ArtifactError::NoBytecode(self.path.clone())),
            Ok(code) => Ok(code.into()),
            // solc writes `__$HASH$__` in place of a library's address.
            Err(_) if self.bytecode.contains("__") => Err(ArtifactError::Unlinked(self.path.clone())),
            Err(_) => Err(ArtifactError::Invalid(file_error(&self.path, FormatError::Bytecode))),
        }
    }

    /// Whether the contract inherits `AvsBase`.
    pub fn has_base(&self) -> bool {
        let has_function = |signature: &str| self.abi.functions().any(|function| function.signature() == signature);
        has_function(ANSWER) && has_function(IS_ANSWERED) && self.abi.events().any(|event| event.signature() == ASKED)
    }

    /// None without the base, or without a valid event `Schema`.
    pub fn schema(&self) -> Option<Schema> {
        Schema::of(&self.abi).filter(|_| self.has_base())
    }

    /// What the contract's `avsSchemaHash` returns, unless that is zero. A function that returns zero must be `view`.
    pub fn schema_hash(&self) -> Option<B256> {
        let schema = self.schema()?;
        let is_pure = self.abi.function("avsSchemaHash")?.first()?.state_mutability == StateMutability::Pure;
        (is_pure || self.bytecode().is_ok_and(|code| schema.is_stated_in(&code))).then(|| schema.hash())
    }

    fn check_schema_hash(&self) -> Result<(), ArtifactError> {
        match (self.schema(), self.bytecode()) {
            (Some(schema), Ok(code)) if self.schema_hash().is_some() && !schema.is_stated_in(&code) => {
                Err(ArtifactError::SchemaHash { artifact: self.path.clone(), names: schema.names() })
            }
            _ => Ok(()),
        }
    }

    /// What a team should fix before it deploys the contract.
    pub fn warnings(&self) -> Vec<String> {
        let path = self.path.display();
        let mut warnings = Vec::new();
        if self.is_unoptimized {
            warnings.push(format!(
                "{path} was compiled without the optimizer, so every answer costs more gas: set `optimizer = true` in foundry.toml, \
                 or use Hardhat's `--build-profile production`"
            ));
        }
        if let Some(schema) = self.schema().filter(|_| self.schema_hash().is_none()) {
            warnings.push(format!(
                "{path} accepts answers from a plugin for other structs: before you deploy it, write `function avsSchemaHash() public \
                 pure override returns (bytes32) {{ return Schema.selector ^ keccak256(\"{}\"); }}`",
                schema.names()
            ));
        }
        warnings
    }

    /// Returns the component's section `eigenshift:errors`: one custom error per line, as many as fit.
    pub fn errors(&self) -> String {
        let line = |error: &alloy_json_abi::Error| {
            let parameters: Vec<String> = error.inputs.iter().map(declaration).collect();
            format!("{}({})\n", error.name, parameters.join(","))
        };
        let lines: BTreeSet<String> = self.abi.errors().map(line).collect();
        let mut section = String::new();
        for line in lines {
            if section.len() + line.len() <= MAX_ERRORS_BYTES {
                section += &line;
            }
        }
        section
    }

    /// Returns the `[[transactions]]` table of a new `avs.toml`. Without the base, only the author knows which function
    /// takes the answer, so the table is commented out.
    pub fn permissions(&self) -> String {
        const HEADING: &str = "# The only functions that the operators' accounts may call for this plugin.";
        const CONTRACT: &str = "contract = \"service-manager\"";
        if self.has_base() {
            return format!("{HEADING}\n[[transactions]]\n{CONTRACT}\nfunctions = [\"{ANSWER}\"]\n");
        }
        let mut table = format!(
            "{HEADING}\n# TODO: uncomment this table, and keep what the plugin calls. Without it, all are allowed.\n\
             # [[transactions]]\n# {CONTRACT}\n# functions = [\n"
        );
        for signature in self.mutating_functions() {
            table += &format!("#     \"{signature}\",\n");
        }
        table + "# ]\n"
    }

    /// Returns the signatures of the functions that need a transaction.
    pub fn mutating_functions(&self) -> Vec<String> {
        self.abi
            .functions()
            .filter(|function| !matches!(function.state_mutability, StateMutability::Pure | StateMutability::View))
            .map(Function::signature)
            .collect()
    }
}

/// Formats a parameter with its canonical type, such as `(uint32,string)[] given`.
pub fn declaration(param: &Param) -> String {
    format!("{} {}", param.selector_type(), param.name).trim_end().to_owned()
}

/// Returns the object that has the contract's `abi`.
fn only_contract(json: Value) -> Result<Value, FormatError> {
    if json.is_array() {
        return Ok(json!({ "abi": json }));
    }
    let Some(entries) = json.get("contracts").and_then(Value::as_object) else { return Ok(json) };
    // solc's `--combined-json` lists the contracts directly, and `--standard-json` groups them by source file.
    let grouped = entries.values().filter_map(Value::as_object).flat_map(serde_json::Map::values);
    let contracts: Vec<&Value> = entries
        .values()
        .chain(grouped)
        .filter(|entry| entry.get("abi").is_some() && !bytecode_of(entry).is_empty())
        .collect();
    match contracts.as_slice() {
        [only] => Ok(Value::clone(only)),
        _ => Err(FormatError::ContractCount(contracts.len())),
    }
}

fn bytecode_of(contract: &Value) -> &str {
    ["/bytecode", "/bytecode/object", "/bin", "/evm/bytecode/object"]
        .into_iter()
        .find_map(|pointer| contract.pointer(pointer)?.as_str())
        .map_or("", |code| code.strip_prefix("0x").unwrap_or(code))
}

/// Checks every string of an ABI, because alloy accepts any text after `tuple`. The JSON parser bounds the recursion.
fn check_words(json: &Value) -> Result<(), FormatError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_$.[]".contains(&byte);
    match json {
        Value::Array(items) => items.iter().try_for_each(check_words),
        // An `internalType` is free text. It is only used to derive an identifier.
        Value::Object(entries) => {
            entries.iter().filter(|(key, _)| *key != "internalType").try_for_each(|(_, value)| check_words(value))
        }
        Value::String(word) if word.len() > MAX_WORD_BYTES || !word.bytes().all(is_allowed) => {
            Err(FormatError::Word(word.chars().take(MAX_WORD_BYTES).collect()))
        }
        _ => Ok(()),
    }
}
