//! Sends the owner's transactions, or hands them to a Safe or an external wallet.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::{Chain, Error, EthereumChain, Signer, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_env::files::FileError;
use eigenshift_service::Progress;
use eigenshift_service::operator::safe;
use eigenshift_types::Address;

use crate::TeamError;

/// Timeout for one transaction to be mined.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(300);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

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

impl Step {
    pub(crate) fn on(what: impl Into<String>, chain_id: u64, to: Address, call: &impl SolCall) -> Self {
        Self { what: what.into(), chain_id, request: TransactionRequest::call(to, call.abi_encode()) }
    }
}

/// Waits until an account has no pending transaction. Returns whether it had one.
pub(crate) async fn wait_for_pending(
    env: &Env,
    chain: &EthereumChain,
    account: Address,
    progress: Progress,
) -> Result<bool, TeamError> {
    if chain.waiting(account).await? == 0 {
        return Ok(false);
    }
    progress("waiting for an earlier transaction of the owner");
    let deadline = env.clock.monotonic() + TRANSACTION_TIMEOUT;
    while chain.waiting(account).await? > 0 {
        if env.clock.monotonic() >= deadline {
            return Err(TeamError::Stuck(account));
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
    Ok(true)
}

/// Sends a step, and waits until the endpoint shows its effects.
pub(crate) async fn send(
    env: &Env,
    chain: &EthereumChain,
    signer: &dyn Signer,
    step: &Step,
    progress: Progress,
) -> Result<(), Error> {
    let nonce = chain.transaction_count(signer.address()).await?;
    let transaction = chain.prepare(signer, &step.request, nonce, 0).await?;
    progress(&format!("{}: transaction {} on chain {}", step.what, transaction.hash, step.chain_id));
    let receipt = send_and_wait(chain, env, &transaction, TRANSACTION_TIMEOUT).await?;
    if !receipt.success {
        return Err(Error::TransactionFailed(receipt.tx));
    }
    // Behind a load balancer, the next request may reach a server that lacks the block.
    let deadline = env.clock.monotonic() + TRANSACTION_TIMEOUT;
    while chain.head().await?.block.number < receipt.block.number {
        if env.clock.monotonic() >= deadline {
            return Err(Error::Timeout { what: "reading the transaction's block" });
        }
        env.clock.sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Returns a numbered line for each step.
pub(crate) fn list(steps: &[Step]) -> String {
    let line = |(index, step): (usize, &Step)| format!("{:>3}. {} (chain {})", index + 1, step.what, step.chain_id);
    steps.iter().enumerate().map(line).collect::<Vec<_>>().join("\n")
}

/// Returns a `cast send` command for each step. Omits the endpoints' URLs, which may hold access keys. Each command names its nonce,
/// so it works only once. `nonces` has the owner's next one on each chain.
pub(crate) fn cast_commands(
    steps: &[Step],
    owner: Address,
    avs_chain_id: u64,
    mut nonces: BTreeMap<u64, u64>,
) -> String {
    let command = |Step { what, chain_id, request }: &Step| {
        let to = request.to.unwrap_or_default();
        let next = nonces.entry(*chain_id).or_default();
        let nonce = std::mem::replace(next, next.saturating_add(1));
        let variable = if *chain_id == avs_chain_id { "EIGENSHIFT_RPC" } else { "EIGENSHIFT_SOURCE_RPC" };
        format!(
            "# {what}\ncast send {to} {} --from {owner} --nonce {nonce} --chain {chain_id} --rpc-url \"${variable}\" --ledger",
            request.data
        )
    };
    steps.iter().map(command).collect::<Vec<_>>().join("\n")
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
