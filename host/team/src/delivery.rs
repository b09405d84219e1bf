//! The owner's transactions, and the ways to deliver them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use alloy_sol_types::SolCall;
use eigenshift_chain::{Signer, TransactionRequest};
use eigenshift_env::files::FileError;
use eigenshift_service::operator::safe;
use eigenshift_types::Address;

/// One transaction of the owner.
#[derive(Clone, Debug)]
pub struct Step {
    /// An imperative phrase, such as "create the operator set".
    pub what: String,
    pub chain_id: u64,
    pub request: TransactionRequest,
}

/// What happens to a command's transactions.
#[derive(Clone)]
pub enum Delivery {
    /// Lists them, and changes no file.
    DryRun,
    /// Prints `cast send` commands for the owner's wallet.
    Wallet,
    /// Writes a batch for Safe's Transaction Builder. With steps on two chains, each file's name gets its chain id.
    Safe(PathBuf),
    /// Sends them one by one with the owner's key, and waits for each.
    Key(Arc<dyn Signer>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivered {
    /// Every step is mined, and the endpoints show its effects. Also the result if there was no step.
    Mined,
    /// Somebody must execute the steps, and then run the command again.
    HandedOver,
}

impl Delivered {
    pub(crate) fn of(handed_over: &[Step]) -> Self {
        if handed_over.is_empty() { Self::Mined } else { Self::HandedOver }
    }
}

impl Step {
    pub(crate) fn on(what: impl Into<String>, chain_id: u64, to: Address, call: &impl SolCall) -> Self {
        Self { what: what.into(), chain_id, request: TransactionRequest::call(to, call.abi_encode()) }
    }
}

/// Returns a numbered line for each step.
pub(crate) fn list(steps: &[Step]) -> String {
    let line = |(index, step): (usize, &Step)| format!("{:>3}. {} (chain {})", index + 1, step.what, step.chain_id);
    steps.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

/// Writes one batch for each chain. Returns the chains' ids with their files. Blocks.
pub(crate) fn write_batches(
    name: &str,
    steps: &[Step],
    owner: Address,
    path: &Path,
    unix_ms: u64,
) -> Result<Vec<(u64, PathBuf)>, FileError> {
    let mut by_chain: BTreeMap<u64, Vec<TransactionRequest>> = BTreeMap::new();
    for step in steps {
        by_chain.entry(step.chain_id).or_default().push(step.request.clone());
    }
    let mut written = Vec::new();
    for (&chain_id, requests) in &by_chain {
        let file = if by_chain.len() == 1 { path.to_owned() } else { with_chain_id(path, chain_id) };
        safe::write(&file, &safe::batch(name, chain_id, owner, requests, unix_ms))?;
        written.push((chain_id, file));
    }
    Ok(written)
}

fn with_chain_id(path: &Path, chain_id: u64) -> PathBuf {
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    name.push(format!("-{chain_id}"));
    if let Some(extension) = path.extension() {
        name.push(".");
        name.push(extension);
    }
    path.with_file_name(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_chain_gets_one_batch_and_only_two_chains_change_the_name() {
        let folder = tempfile::tempdir().unwrap();
        let batches = |chain_ids: &[u64]| -> Vec<(String, usize)> {
            let step = |&chain_id: &u64| Step { what: String::new(), chain_id, request: TransactionRequest::default() };
            let steps: Vec<Step> = chain_ids.iter().map(step).collect();
            let written = write_batches("launch", &steps, Address::ZERO, &folder.path().join("b.json"), 0).unwrap();
            let summary = |(_, path): (u64, PathBuf)| {
                let batch: serde_json::Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
                (path.file_name().unwrap().display().to_string(), batch["transactions"].as_array().unwrap().len())
            };
            written.into_iter().map(summary).collect()
        };
        assert_eq!(batches(&[1, 1]), [("b.json".to_owned(), 2)]);
        assert_eq!(batches(&[1, 8453, 1]), [("b-1.json".to_owned(), 2), ("b-8453.json".to_owned(), 1)]);
    }
}
