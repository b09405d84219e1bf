//! A chain in this process, for demos and tests. It runs the EVM (revm) and makes blocks on a timer.
//!
//! The EVM runs on a thread of its own, so that it never blocks the async runtime. The state of the last
//! [`EmbeddedOptions::history`] blocks is kept.
//!
//! The embedded chain follows the rules of a real chain for execution, gas, signatures, nonces, fees, receipts, logs
//! and parent hashes. The fork is Prague, without the precompile for blobs. There are these differences from a real
//! chain:
//! - The roots in a block's header are plain hashes, not roots of Merkle tries.
//! - The base fee is constant.
//! - A reorganisation happens only when [`EmbeddedChain::reorganise`] is called.
//! - The chain ends with the process.

mod accounts;
mod blockchain;
mod blocks;
mod evm;
mod pool;
mod rpc;

use std::sync::Arc;
use std::time::Duration;

use alloy_primitives::{Address, B256, Bytes, U256};
use async_trait::async_trait;
use eigenshift_env::{Env, Pool};
use eigenshift_types::EventLog;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::blockchain::Blockchain;
use crate::chain::READER;
use crate::fees::{Fees, gas_limit};
use crate::signer::sign_transaction;
use crate::{Chain, Error, Header, LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest};

/// Maximum number of jobs queued for the chain's thread. When the queue is full, callers wait.
const MAX_QUEUED_JOBS: usize = 256;

/// Priority fee of prepared transactions, wei per gas.
const TIP: u128 = 1_000_000_000;

#[derive(Clone, Debug)]
pub struct EmbeddedOptions {
    pub chain_id: u64,
    /// Time between blocks, at least a millisecond. The chain also makes blocks without transactions, so that older
    /// blocks become final.
    pub block_interval: Duration,
    /// A block is final when this many blocks follow it.
    pub finality_depth: u64,
    /// Accounts that start with a million ether each.
    pub funded: Vec<Address>,
    /// Timestamp of block 0, in Unix seconds. Later timestamps follow the monotonic clock.
    pub start_time: u64,
    /// Number of blocks that are kept with state, logs and receipts; at least 256.
    pub history: u64,
}

impl Default for EmbeddedOptions {
    fn default() -> Self {
        Self {
            chain_id: 31337,
            block_interval: Duration::from_millis(200),
            finality_depth: 2,
            funded: Vec::new(),
            // 2026-01-01, 00:00 UTC.
            start_time: 1_767_225_600,
            history: 16_384,
        }
    }
}

/// A handle to an embedded chain. Clones are cheap. The chain ends when the last handle is dropped.
#[derive(Clone)]
pub struct EmbeddedChain {
    chain_id: u64,
    blockchain: Arc<Mutex<Blockchain>>,
    /// The chain's only thread.
    pool: Pool,
    heads: watch::Receiver<Header>,
}

impl EmbeddedChain {
    /// Starts a chain. Must be called within a tokio runtime.
    pub fn start(options: EmbeddedOptions, env: &Env) -> Result<Self, Error> {
        if options.block_interval < Duration::from_millis(1) {
            return Err(Error::InvalidInput("block_interval must be at least a millisecond".to_owned()));
        }
        let chain_id = options.chain_id;
        let interval = options.block_interval;
        let pool = env
            .threads
            .pool("embedded-chain", 1, MAX_QUEUED_JOBS)
            .map_err(|error| Error::Unavailable(format!("no thread for the embedded chain: {error}")))?;
        let (blockchain, heads) = Blockchain::new(options, env);
        let chain = Self { chain_id, blockchain: Arc::new(Mutex::new(blockchain)), pool, heads };

        // A weak reference, so that this timer does not keep the chain alive.
        let weak = Arc::downgrade(&chain.blockchain);
        let pool = chain.pool.clone();
        let clock = Arc::clone(&env.clock);
        env.spawn(async move {
            loop {
                clock.sleep(interval).await;
                let Some(blockchain) = weak.upgrade() else { return };
                if pool.run(move || blockchain.lock().mine()).await.is_err() {
                    return;
                }
            }
        });
        Ok(chain)
    }

    /// Mines a block with the pending transactions.
    pub async fn mine_now(&self) -> Result<Header, Error> {
        self.run(Blockchain::mine).await
    }

    /// With `true`, the chain also mines each transaction immediately, which speeds up deployments.
    pub async fn set_automine(&self, automine: bool) -> Result<(), Error> {
        self.run(move |blockchain| blockchain.automine = automine).await
    }

    /// Replaces the newest `depth` blocks, and adds one. The first new block has none of the replaced transactions; they
    /// are in the next ones. Final blocks stay: `depth` is at most [`EmbeddedOptions::finality_depth`].
    pub async fn reorganise(&self, depth: u64) -> Result<Header, Error> {
        self.run(move |blockchain| blockchain.reorganise(depth)).await?
    }

    /// Runs `work` on the chain's thread.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Blockchain) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let blockchain = Arc::clone(&self.blockchain);
        self.pool.run(move || work(&mut blockchain.lock())).await.map_err(|_| Error::Stopped)
    }
}

#[async_trait]
impl Chain for EmbeddedChain {
    fn chain_id(&self) -> u64 {
        self.chain_id
    }

    async fn head(&self) -> Result<Header, Error> {
        Ok(*self.heads.borrow())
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
        self.run(move |blockchain| blockchain.call(to, data, at, None)).await?
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.run(move |blockchain| blockchain.call(READER, data, at, Some(code))).await?
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        let filter = filter.clone();
        self.run(move |blockchain| blockchain.logs(&filter)).await?
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.run(move |blockchain| blockchain.nonce(account)).await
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
        let from = signer.address();
        let simulated = request.clone();
        let estimate = self.run(move |blockchain| blockchain.estimate_gas(from, simulated)).await??;
        let gas = request.gas.unwrap_or_else(|| gas_limit(estimate));
        let fees = Fees::for_base_fee(evm::BASE_FEE.into(), TIP).bumped(bump);
        fees.check_funds(from, self.balance(from).await?, gas, request.value)?;
        sign_transaction(signer, self.chain_id, request, nonce, gas, fees).await
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        let transaction = transaction.clone();
        self.run(move |blockchain| blockchain.receive(&transaction)).await?
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.run(move |blockchain| blockchain.receipt(tx)).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.heads.clone()
    }
}
