//! The development chain: an Ethereum chain in this process, for demos, tests and the simulator.
//!
//! It runs the EVM (revm) and mines blocks on a timer. The host uses it through `eigenshift_chain::EmbeddedChain`, whose tests cover it.
//!
//! # Layout
//! - [`DevChain`]: the handle. It owns the chain's thread and the block timer, and serves JSON-RPC.
//! - [`Blockchain`]: accounts, blocks, mempool and block production, all synchronous.
//! - [`Fork`]: the gas prices. [`GasProfile`], [`Landmarks`]: what the parts of a transaction cost.
//! - [`Error`], [`RefusalReason`]: why an operation fails.
//!
//! # Guarantees
//! - The EVM runs on a dedicated thread, so it never blocks the async runtime.
//! - The state of the last [`Options::history`] blocks is kept.
//! - Execution, gas, signatures, nonces, fees, receipts, logs and parent hashes follow Ethereum's rules. The fork is Osaka until
//!   [`Blockchain::set_fork`] is called, without the precompile for blobs.
//!
//! # Differences from a real chain
//! - The roots in a block's header are plain hashes, not roots of Merkle tries.
//! - The base fee changes only when [`Blockchain::set_base_fee`] is called.
//! - Under Amsterdam, state gas and other gas share one limit per block.
//! - A reorg happens only when [`Blockchain::reorganise`] is called, and JSON-RPC filters do not report it.
//! - Transactions with blobs (EIP-4844) or authorizations (EIP-7702) are refused.
//! - The chain ends with the process.

mod accounts;
mod blockchain;
mod blocks;
mod error;
mod evm;
mod filters;
mod pool;
mod profile;
mod rpc;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use alloy_primitives::Address;
use eigenshift_env::{Env, Pool};
use eigenshift_types::chain::Header;
use parking_lot::Mutex;
use tokio::sync::watch;

pub use self::blockchain::Blockchain;
pub use self::error::{Error, RefusalReason, SERVER_ERROR};
pub use self::evm::{BASE_FEE, Fork};
pub use self::profile::{GasProfile, Landmarks};

/// Maximum number of jobs queued for the chain's thread. When the queue is full, callers wait.
const MAX_QUEUED_JOBS: usize = 256;

const MIN_BLOCK_INTERVAL: Duration = Duration::from_millis(1);

/// The priority fee that the chain suggests, in wei per gas.
pub const TIP: u128 = 1_000_000_000;

#[derive(Clone, Debug)]
pub struct Options {
    pub chain_id: u64,
    /// Time between blocks, at least a millisecond. The chain also makes blocks without transactions, so that older
    /// blocks become final.
    pub block_interval: Duration,
    /// A block is final when this many blocks follow it.
    pub finality_depth: u64,
    /// Accounts that start with a million ether each.
    pub funded: Vec<Address>,
    /// Timestamp of block 0, in Unix seconds. Later timestamps follow the monotonic clock, so the blocks of one second share one.
    pub start_time: u64,
    /// Number of blocks that are kept with state, logs and receipts; at least 256.
    pub history: u64,
}

impl Default for Options {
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

/// A handle to a development chain. Clones are cheap. The chain ends when the last handle is dropped.
#[derive(Clone)]
pub struct DevChain {
    chain_id: u64,
    blockchain: Arc<Mutex<Blockchain>>,
    /// The chain's only thread.
    pool: Pool,
    heads: watch::Receiver<Header>,
    base_fee: Arc<AtomicU64>,
    block_interval: Arc<Mutex<Duration>>,
}

impl DevChain {
    /// Starts a chain. Must be called within a tokio runtime.
    pub fn start(options: Options, env: &Env) -> Result<Self, Error> {
        if options.block_interval < MIN_BLOCK_INTERVAL {
            return Err(Error::BlockInterval);
        }
        let chain_id = options.chain_id;
        let block_interval = Arc::new(Mutex::new(options.block_interval));
        let pool = env.threads.pool("embedded-chain", 1, MAX_QUEUED_JOBS).map_err(Error::NoThread)?;
        let (blockchain, heads) = Blockchain::new(options, env);
        let base_fee = Arc::clone(&blockchain.head_base_fee);
        let chain =
            Self { chain_id, blockchain: Arc::new(Mutex::new(blockchain)), pool, heads, base_fee, block_interval };

        // A weak reference, so that this timer does not keep the chain alive.
        let weak = Arc::downgrade(&chain.blockchain);
        let pool = chain.pool.clone();
        let clock = Arc::clone(&env.clock);
        let block_interval = Arc::clone(&chain.block_interval);
        env.spawn(async move {
            loop {
                let interval = *block_interval.lock();
                clock.sleep(interval).await;
                let Some(blockchain) = weak.upgrade() else { return };
                if pool.run(move || blockchain.lock().mine()).await.is_err() {
                    return;
                }
            }
        });
        Ok(chain)
    }

    #[must_use]
    pub fn chain_id(&self) -> u64 {
        self.chain_id
    }

    /// Returns the channel that holds the newest block.
    #[must_use]
    pub fn heads(&self) -> &watch::Receiver<Header> {
        &self.heads
    }

    /// Returns the base fee of the newest block, in wei per gas.
    #[must_use]
    pub fn base_fee(&self) -> u64 {
        self.base_fee.load(Ordering::SeqCst)
    }

    /// Sets the time between blocks. The next block keeps its schedule.
    pub fn set_block_interval(&self, interval: Duration) -> Result<(), Error> {
        if interval < MIN_BLOCK_INTERVAL {
            return Err(Error::BlockInterval);
        }
        *self.block_interval.lock() = interval;
        Ok(())
    }

    /// Runs `work` on the chain's thread.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Blockchain) -> T + Send + 'static,
    ) -> Result<T, Error> {
        let blockchain = Arc::clone(&self.blockchain);
        self.pool.run(move || work(&mut blockchain.lock())).await.map_err(|_| Error::Stopped)
    }
}
