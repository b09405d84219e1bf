//! The entries `[[before]]` and `[[after]]` of `contract.toml`: deployments and calls around the AVS's contract.
//!
//! [`sender`] sends each entry with a nonce that follows from the entry's name, and gets its own nonce back afterwards.
//! A deployed contract's address therefore depends only on its name, in every command, and no entry moves the checker
//! or the AVS's contract. A manifest can contain such an address.

use std::path::{Path, PathBuf};

use alloy_json_abi::{JsonAbi, StateMutability};
use alloy_primitives::{Address, Bytes, keccak256};
use alloy_sol_types::SolValue;
use eigenshift_chain::{Chain, EmbeddedChain, Error as ChainError, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use eigenshift_node::local::setup;
use serde_json::{Value, json};

use super::arguments::{self, ArgumentError, Names};
use super::{CallDataError, Contract, SENDER, constructor_inputs, sender};
use crate::author::bindings::{Artifact, ArtifactError, CONTRACT_FILE, ContractFile, SetupTable};
use crate::author::error::AuthorError;
use crate::author::tasks::QuestionCall;

/// Each entry takes two blocks, and a test asks its question in block 100.
const MAX_ENTRIES: usize = 40;

/// `owner` is a launch file's word for `sender`.
const RESERVED_NAMES: [&str; 4] = ["checker", "contract", "owner", "sender"];

/// Why an entry is invalid, or has failed.
#[derive(Debug, thiserror::Error)]
enum EntryError {
    #[error("there are more than {MAX_ENTRIES} entries: let a contract of your own make some of the calls")]
    TooMany,
    #[error("give `name` and `artifact` to deploy a contract, or `call` to call one")]
    NoAction,
    #[error("give both `name` and `artifact`, or neither")]
    HalfNamed,
    #[error("write `name` with letters, digits, `-` and `_`, and without `$`")]
    InvalidName,
    #[error("the name is reserved, or that of an earlier entry: choose another")]
    NameTaken,
    #[error(transparent)]
    Artifact(#[from] ArtifactError),
    #[error("the constructor's `args`: {0}")]
    Constructor(ArgumentError),
    #[error("the constructor is not payable: remove `value`")]
    NotPayable,
    #[error(transparent)]
    CallData(#[from] CallDataError),
    #[error("the transaction failed: {0}; check `args`, `value`, and the order of the entries")]
    Failed(#[from] ChainError),
    #[error("the call does not return a contract's address: remove `name` and `artifact`")]
    NoContract,
}

/// Whether an entry runs before or after the AVS's contract is deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Before,
    After,
}

#[derive(Debug)]
struct Entry {
    phase: Phase,
    /// Such as `[[before]] 2`.
    place: String,
    table: SetupTable,
    /// The contract that the entry deploys, or that its call returns: its name with `$`, and its artifact.
    named: Option<(String, Artifact)>,
}

/// The entries of a file, in the order in which they run.
#[derive(Debug, Default)]
pub(super) struct Entries {
    path: PathBuf,
    entries: Vec<Entry>,
}

impl Entry {
    fn nonce(&self) -> u64 {
        let seed = self.named.as_ref().map_or(&self.place, |(name, _)| name);
        // 48 bits, because JavaScript clients read a nonce as a float.
        keccak256(seed).into_iter().take(6).fold(0, |nonce, byte| (nonce << 8) | u64::from(byte))
    }

    fn request(&self, contract: &Contract, names: &Names) -> Result<TransactionRequest, EntryError> {
        let SetupTable { to, call, args, value, .. } = self.table.clone();
        if let Some(call) = call {
            let call = QuestionCall { to, call, args, value: Some(value.0) };
            return Ok(contract.transaction(&call, names, |inputs| arguments::encode(inputs, &call.args, names))?);
        }
        let (_, artifact) = self.named.as_ref().ok_or(EntryError::NoAction)?;
        let mutability = artifact.abi.constructor.as_ref().map(|constructor| constructor.state_mutability);
        if !value.0.is_zero() && mutability != Some(StateMutability::Payable) {
            return Err(EntryError::NotPayable);
        }
        let encoded = arguments::encode(constructor_inputs(&artifact.abi), &args, names);
        let data = [artifact.bytecode()?.to_vec(), encoded.map_err(EntryError::Constructor)?].concat();
        Ok(TransactionRequest { data: data.into(), value: value.0, ..TransactionRequest::default() })
    }

    /// Sends the entry, and adds the name that it defines.
    async fn run(
        &self,
        contract: &Contract,
        chain: &EmbeddedChain,
        env: &Env,
        names: &mut Names,
    ) -> Result<(), EntryError> {
        let request = self.request(contract, names)?;
        let wallet = sender()?;
        chain.set_nonce(SENDER, self.nonce()).await?;
        // A receipt does not have the call's return value.
        let returned = match (&self.named, request.to) {
            (Some(_), Some(to)) => {
                let call = json!({ "from": SENDER, "to": to, "input": request.data, "value": request.value });
                read(chain, "eth_call", call).await
            }
            _ => Bytes::new(),
        };
        let receipt = setup(chain, env, &wallet).run(&request).await?;
        let Some((name, _)) = &self.named else { return Ok(()) };
        let address = receipt.contract.or_else(|| Address::abi_decode(&returned).ok()).unwrap_or_default();
        if read(chain, "eth_getCode", json!(address)).await.is_empty() {
            return Err(EntryError::NoContract);
        }
        names.insert(name, address);
        Ok(())
    }
}

/// Reads bytes at the latest block. They are empty if the request fails.
async fn read(chain: &EmbeddedChain, method: &str, subject: Value) -> Bytes {
    let request = json!({ "method": method, "params": [subject, "latest"] }).to_string();
    let reply = chain.answer(request.as_bytes()).await;
    reply.get("result").and_then(Value::as_str).and_then(|hex| hex.parse().ok()).unwrap_or_default()
}

impl Entries {
    /// Checks the entries of the file in `folder`, and reads their artifacts. Blocks the thread.
    pub(super) fn read(folder: &Path, file: &ContractFile) -> Result<Self, AuthorError> {
        let mut read = Self { path: folder.join(CONTRACT_FILE), entries: Vec::new() };
        for (phase, key, tables) in [(Phase::Before, "before", &file.before), (Phase::After, "after", &file.after)] {
            for (position, table) in tables.iter().enumerate() {
                let place = format!("[[{key}]] {}", position + 1);
                let named = read.check(folder, table).map_err(|why| read.error(&place, table, &why))?;
                read.entries.push(Entry { phase, place, table: table.clone(), named });
            }
        }
        Ok(read)
    }

    /// Checks the next entry, and returns what it names.
    fn check(&self, folder: &Path, table: &SetupTable) -> Result<Option<(String, Artifact)>, EntryError> {
        if self.entries.len() == MAX_ENTRIES {
            return Err(EntryError::TooMany);
        }
        if table.call.is_none() && (table.to.is_some() || table.name.is_none() || table.artifact.is_none()) {
            return Err(EntryError::NoAction);
        }
        let (name, artifact) = match (&table.name, &table.artifact) {
            (Some(name), Some(artifact)) => (name, artifact),
            (None, None) => return Ok(None),
            _ => return Err(EntryError::HalfNamed),
        };
        if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
            return Err(EntryError::InvalidName);
        }
        let word = format!("${name}");
        if RESERVED_NAMES.contains(&name.as_str()) || self.abi(&word).is_some() {
            return Err(EntryError::NameTaken);
        }
        Ok(Some((word, Artifact::read(&folder.join(artifact))?)))
    }

    fn error(&self, place: &str, table: &SetupTable, why: &EntryError) -> AuthorError {
        let subject = table.name.as_ref().or(table.call.as_ref());
        let subject = subject.map(|subject| format!(" ({subject:.80})")).unwrap_or_default();
        AuthorError::Setup(file_error(&self.path, format!("{place}{subject}: {why}")))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns each name, with `$`, and the artifact of its contract.
    pub(super) fn named(&self) -> impl Iterator<Item = &(String, Artifact)> {
        self.entries.iter().filter_map(|entry| entry.named.as_ref())
    }

    pub(super) fn abi(&self, word: &str) -> Option<&JsonAbi> {
        self.named().find(|(name, _)| name == word).map(|(_, artifact)| &artifact.abi)
    }
}

impl Contract {
    /// Runs the entries of one phase, and adds the names that they define. Without entries, it mines no block. The
    /// chain must mine each transaction at once, and nothing else may send from [`sender`] meanwhile.
    #[eigenshift_env::boxed]
    pub async fn set_up(
        &self,
        phase: Phase,
        chain: &EmbeddedChain,
        env: &Env,
        names: &mut Names,
    ) -> Result<(), AuthorError> {
        let entries: Vec<&Entry> = self.setup.entries.iter().filter(|entry| entry.phase == phase).collect();
        if entries.is_empty() {
            return Ok(());
        }
        let chain_error = |error: ChainError| AuthorError::Setup(file_error(&self.setup.path, error));
        let own_nonce = chain.transaction_count(SENDER).await.map_err(chain_error)?;
        for entry in entries {
            let ended = entry.run(self, chain, env, names).await;
            ended.map_err(|why| self.setup.error(&entry.place, &entry.table, &why))?;
        }
        chain.set_nonce(SENDER, own_nonce).await.map_err(chain_error)?;
        Ok(())
    }

    /// Returns a line with the address of each contract that the entries name.
    pub fn describe_setup(&self, names: &Names) -> Vec<String> {
        let line = |(name, _): &(String, Artifact)| Some(format!("{name} is at {}", names.get(name)?));
        self.setup.named().filter_map(line).collect()
    }
}
