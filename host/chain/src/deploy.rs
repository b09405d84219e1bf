//! Deploys contracts and sends transactions sequentially, waiting for each receipt.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes};
use eigenshift_env::Env;
use futures::future::{Either, select};
use serde::Deserialize;
use tokio::sync::watch;

use crate::{Chain, Error, Header, Receipt, SignedTransaction, Signer, TransactionRequest};

#[derive(Deserialize)]
struct Compiled {
    bytecode: String,
}

/// The deterministic deployment proxy. Its calldata is the salt, followed by the creation code.
pub const FACTORY: Address = alloy_primitives::address!("0x4e59b44847b379578588920cA78FbF26c0B4956C");

/// Reads the init code from a compiler's output `{"abi": .., "bytecode": "0x.."}`.
pub fn init_code(compiled: &str) -> Result<Bytes, Error> {
    let compiled: Compiled =
        serde_json::from_str(compiled).map_err(|error| Error::InvalidInput(format!("compiled contract: {error}")))?;
    let code: Bytes = compiled.bytecode.parse().map_err(|_| {
        Error::InvalidInput("compiled contract: the bytecode is not hexadecimal; link its libraries first".to_owned())
    })?;
    if code.is_empty() {
        return Err(Error::InvalidInput("compiled contract: no bytecode; an interface cannot be deployed".to_owned()));
    }
    Ok(code)
}

/// Sends the transactions of one account and waits for each. Nothing else may send from the account at the same time,
/// because two transactions would get the same nonce.
pub struct Setup<'a> {
    pub chain: &'a dyn Chain,
    pub env: &'a Env,
    pub wallet: &'a dyn Signer,
    /// How long to wait for each receipt.
    pub timeout: Duration,
}

impl Setup<'_> {
    /// Deploys a contract. `compiled` is the compiler's JSON, `arguments` are the ABI-encoded constructor arguments.
    pub async fn deploy(&self, compiled: &str, arguments: &[u8]) -> Result<Address, Error> {
        let mut data = init_code(compiled)?.to_vec();
        data.extend_from_slice(arguments);
        let receipt = self.run(&TransactionRequest { data: data.into(), ..TransactionRequest::default() }).await?;
        receipt.contract.ok_or_else(|| Error::malformed("the receipt of a deployment names no contract"))
    }

    pub async fn send(&self, to: Address, data: impl Into<Bytes>) -> Result<Receipt, Error> {
        self.run(&TransactionRequest::call(to, data)).await
    }

    /// Sends a transaction and waits until it is mined. Fails if the transaction reverts.
    #[eigenshift_env::boxed]
    pub async fn run(&self, request: &TransactionRequest) -> Result<Receipt, Error> {
        let nonce = self.chain.transaction_count(self.wallet.address()).await?;
        let transaction = self.chain.prepare(self.wallet, request, nonce, 0).await?;
        let receipt = send_and_wait(self.chain, self.env, &transaction, self.timeout).await?;
        if receipt.success { Ok(receipt) } else { Err(Error::TransactionFailed(receipt.tx)) }
    }
}

/// Sends a transaction and waits until it is mined. Returns the receipt even if it reverted.
#[eigenshift_env::boxed]
pub async fn send_and_wait(
    chain: &dyn Chain,
    env: &Env,
    transaction: &SignedTransaction,
    timeout: Duration,
) -> Result<Receipt, Error> {
    // Subscribe before sending, so that the block with the transaction is not missed.
    let heads = chain.heads();
    chain.send(transaction).await?;
    let waiting = Box::pin(wait_for_receipt(chain, heads, transaction.hash));
    match select(waiting, env.clock.sleep(timeout)).await {
        Either::Left((receipt, _)) => receipt,
        Either::Right(_) => Err(Error::Timeout { what: "mining a transaction" }),
    }
}

async fn wait_for_receipt(chain: &dyn Chain, mut heads: watch::Receiver<Header>, tx: B256) -> Result<Receipt, Error> {
    loop {
        // Mark the head as seen before the request, so that a block that arrives during the request ends the wait below.
        heads.mark_unchanged();
        match chain.receipt(tx).await {
            Ok(Some(receipt)) => return Ok(receipt),
            Ok(None) => {}
            Err(error) if error.is_transient() => {}
            Err(error) => return Err(error),
        }
        heads.changed().await.map_err(|_| Error::Stopped)?;
    }
}
