//! The development chain as a [`Chain`], for demos and tests. [`eigenshift_devchain`] lists how it differs from a real chain.

use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256};
use async_trait::async_trait;
use eigenshift_devchain::{Blockchain, DevChain, Error as DevChainError, SERVER_ERROR, TIP};
pub use eigenshift_devchain::{Fork, GasProfile, Landmarks, Options as EmbeddedOptions};
use eigenshift_env::Env;
use eigenshift_types::EventLog;
use serde_json::Value;
use tokio::sync::watch;

use crate::chain::{READER, check_blocks, check_range};
use crate::fees::{Bid, GasPrice, Payment, gas_limit};
use crate::signer::sign_transaction;
use crate::{Chain, Error, Header, LogFilter, LogQuery, Receipt, SignedTransaction, Signer, TransactionRequest};

/// A handle to a chain in this process. Clones are cheap. The chain ends when the last handle is dropped.
#[derive(Clone)]
pub struct EmbeddedChain(DevChain);

impl EmbeddedChain {
    /// Starts a chain. Must be called within a tokio runtime.
    pub fn start(options: EmbeddedOptions, env: &Env) -> Result<Self, Error> {
        Ok(Self(DevChain::start(options, env)?))
    }

    /// Mines a block with the pending transactions.
    #[eigenshift_env::boxed]
    pub async fn mine_now(&self) -> Result<Header, Error> {
        self.run(Blockchain::mine).await
    }

    /// If `automine` is true, the chain also mines each transaction immediately, which speeds up deployments.
    #[eigenshift_env::boxed]
    pub async fn set_automine(&self, automine: bool) -> Result<(), Error> {
        self.run(move |blockchain| blockchain.automine = automine).await
    }

    /// Sets the base fee of all following blocks, in wei per gas. It starts at 1 gwei. Transactions with a lower fee
    /// cap wait in the pool.
    #[eigenshift_env::boxed]
    pub async fn set_base_fee(&self, base_fee: u64) -> Result<(), Error> {
        self.run(move |blockchain| blockchain.set_base_fee(base_fee)).await
    }

    /// Sets the fork of all following blocks, and of all reads. A chain starts under [`Fork::Osaka`].
    #[eigenshift_env::boxed]
    pub async fn set_fork(&self, fork: Fork) -> Result<(), Error> {
        self.run(move |blockchain| blockchain.set_fork(fork)).await
    }

    /// Measures a transaction in the next block under any fork, without sending it.
    #[eigenshift_env::boxed]
    pub async fn profile(
        &self,
        fork: Fork,
        from: Address,
        request: TransactionRequest,
        landmarks: Landmarks,
    ) -> Result<GasProfile, Error> {
        Ok(self.run(move |blockchain| blockchain.profile(fork, from, &request, landmarks)).await??)
    }

    /// Sets the time between blocks, at least a millisecond. The next block keeps its schedule.
    pub fn set_block_interval(&self, interval: Duration) -> Result<(), Error> {
        Ok(self.0.set_block_interval(interval)?)
    }

    /// Drops an account's pending transactions, as a full pool does.
    #[eigenshift_env::boxed]
    pub async fn evict(&self, account: Address) -> Result<(), Error> {
        self.run(move |blockchain| blockchain.evict(account)).await
    }

    /// Mines a block in which the unused address `to` gets the code and the storage of the contract `from`. A contract can
    /// thus have the address that it has on a real chain.
    #[eigenshift_env::boxed]
    pub async fn copy_contract(&self, from: Address, to: Address) -> Result<Header, Error> {
        self.run(move |blockchain| blockchain.copy_contract(from, to)).await
    }

    /// Executes a rollup's deposit: a call without signature and fee, with the request's gas. Returns whether it succeeded.
    #[eigenshift_env::boxed]
    pub async fn deposit(&self, from: Address, request: TransactionRequest) -> Result<bool, Error> {
        self.run(move |blockchain| blockchain.deposit(from, &request)).await
    }

    /// Mines a block in which a funded account gets another nonce, which decides the address of its next contract.
    #[eigenshift_env::boxed]
    pub async fn set_nonce(&self, account: Address, nonce: u64) -> Result<Header, Error> {
        self.run(move |blockchain| blockchain.set_nonce(account, nonce)).await
    }

    /// Forces a reorg: replaces the newest `depth` blocks with `depth + 1` new ones. The first new block has none of the replaced
    /// transactions; they are mined again in the following blocks. Finalized blocks cannot be replaced: `depth` is at most
    /// [`EmbeddedOptions::finality_depth`].
    #[eigenshift_env::boxed]
    pub async fn reorganise(&self, depth: u64) -> Result<Header, Error> {
        Ok(self.run(move |blockchain| blockchain.reorganise(depth)).await??)
    }

    /// Serves a JSON-RPC request or batch. The chain holds no keys: senders sign their own transactions.
    #[eigenshift_env::boxed]
    pub async fn answer(&self, request: &[u8]) -> Value {
        self.0.serve(request, rpc_message).await
    }

    fn price(&self) -> GasPrice {
        GasPrice { base_fee: self.0.base_fee().into(), tip: TIP }
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Blockchain) -> T + Send + 'static,
    ) -> Result<T, Error> {
        self.0.run(work).await.map_err(Error::from)
    }
}

impl From<DevChainError> for Error {
    fn from(error: DevChainError) -> Self {
        match error {
            DevChainError::BlockInterval | DevChainError::ReorgDepth { .. } => Self::InvalidInput(error.to_string()),
            DevChainError::NoThread(_) | DevChainError::PoolFull => Self::Unavailable(error.to_string()),
            DevChainError::Reverted(data) => Self::Reverted(data),
            DevChainError::UnknownBlock(hash) => Self::UnknownBlock(hash),
            DevChainError::NonceUsed { from, nonce } => Self::NonceUsed { from, nonce },
            DevChainError::TooManyLogs { max } => Self::TooLarge { max, unit: "logs" },
            DevChainError::Refused(refusal) => Self::refused(SERVER_ERROR, &refusal.to_string()),
            DevChainError::Stopped => Self::Stopped,
        }
    }
}

/// Formats an error for JSON-RPC clients with this crate's messages, which decode revert data.
fn rpc_message(error: DevChainError) -> String {
    match Error::from(error) {
        Error::Refused { message, .. } => message,
        // Clients recognize this error by geth's words.
        used @ Error::NonceUsed { .. } => format!("nonce too low: {used}"),
        other => other.to_string(),
    }
}

#[async_trait]
impl Chain for EmbeddedChain {
    fn chain_id(&self) -> u64 {
        self.0.chain_id()
    }

    async fn head(&self) -> Result<Header, Error> {
        Ok(*self.0.heads().borrow())
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.run(|blockchain| blockchain.finalized()).await?.ok_or(Error::NotFinalized)
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.run(move |blockchain| blockchain.header_by_number(number)).await
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.run(move |blockchain| blockchain.header_by_hash(hash)).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        Ok(self.run(move |blockchain| blockchain.call(to, data, at, None)).await??)
    }

    async fn call_with_gas(&self, to: Address, data: Bytes, at: B256, gas: u64) -> Result<Bytes, Error> {
        Ok(self.run(move |blockchain| blockchain.call_with_gas(to, data, at, gas)).await??)
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        Ok(self.run(move |blockchain| blockchain.call(READER, data, at, Some(code))).await??)
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        check_range(filter)?;
        let filter = filter.clone();
        Ok(self.run(move |blockchain| blockchain.logs(&filter)).await??)
    }

    async fn read_logs(&self, query: &LogQuery) -> Result<Vec<EventLog>, Error> {
        let mut logs = query.merge(|filter| async move { self.logs(&filter).await }).await?;
        if !query.open_topics.is_empty() {
            let LogQuery { from, to, .. } = *query;
            check_blocks(from, to)?;
            let topics = query.open_topics.clone();
            let is_open = move |log: &EventLog| log.topics.first().is_some_and(|topic| topics.contains(topic));
            let open = self.run(move |blockchain| blockchain.select_logs(from, to, is_open)).await??;
            logs = query.union(logs, open)?;
        }
        match query.bound {
            Some(bound) if !self.is_canonical(bound).await? => Err(Error::UnknownBlock(bound.hash)),
            _ => Ok(logs),
        }
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.run(move |blockchain| blockchain.nonce(account)).await
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        self.run(move |blockchain| blockchain.next_nonce(account)).await
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        self.run(move |blockchain| blockchain.balance(account)).await
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        self.prepare_bid(signer, request, nonce, Bid { bump, ..Bid::default() }).await
    }

    async fn prepare_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        let from = signer.address();
        let simulated = request.clone();
        let estimate = self.run(move |blockchain| blockchain.estimate_gas(from, simulated)).await??;
        let gas = request.gas.unwrap_or_else(|| gas_limit(estimate));
        let gas = gas.max(bid.min_gas);
        let payment = Payment { account: from, balance: self.balance(from).await?, gas, value: request.value };
        let fees = bid.offer(self.price(), payment)?;
        sign_transaction(signer, self.0.chain_id(), request, nonce, gas, fees).await
    }

    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        Ok(Some(self.price()))
    }

    fn base_fee(&self) -> Option<u128> {
        Some(self.price().base_fee)
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        transaction.check_hash()?;
        let raw = transaction.raw.clone();
        Ok(self.run(move |blockchain| blockchain.receive(&raw)).await??)
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.run(move |blockchain| blockchain.receipt(tx)).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.0.heads().clone()
    }
}
