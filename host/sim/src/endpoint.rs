//! The chain as one operator sees it: the endpoint can be down, lagging or on another fork, and the account can be empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use async_trait::async_trait;
use eigenshift_chain::pace::{Pace, PaceMeter};
use eigenshift_chain::{
    Bid, Chain, Error, GasPrice, Header, LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest, Wallet,
};
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog, U256, keccak256};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cluster::limits::{Limits, WITHIN_LIMITS};
use crate::contract::{is_failed_call, submitBatchCall};
use crate::replacements::Replacements;
use crate::report::fail;
use crate::unsteady::{FEED, FailingReads};

/// A transaction that the operator has broadcast.
#[derive(Clone, Copy)]
struct Sent {
    nonce: u64,
    /// The time of its first broadcast.
    at: Instant,
    broadcasts: usize,
    is_empty: bool,
}

/// The history that an endpoint lacks, whatever its [`Health`].
#[derive(Clone, Copy, Default)]
pub struct Missing {
    /// It is building its transaction index. Like geth, it returns an error instead of "no receipt".
    pub index: bool,
    /// It has only the state of the last 128 blocks.
    pub old_state: bool,
    /// It has pruned the logs before this block.
    pub logs_before: u64,
    /// It silently omits the logs from the first of these blocks until before the second.
    pub logs_between: (u64, u64),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Health {
    #[default]
    Healthy,
    /// Every request fails.
    Dead,
    /// It lags by this many blocks.
    Behind(u64),
    /// It has no block after this one.
    Frozen(u64),
    /// Its latest blocks are on another fork, without transactions or events.
    Wrong(u64),
    /// The account cannot pay for transactions.
    NoGas,
    /// It reports a nonce that is too high, because it still counts a transaction that a reorg has dropped.
    Ahead,
    /// It omits events.
    OmitsEvents,
    /// A third party copies the operator's transactions and front-runs them.
    Copied,
    /// It refuses to estimate and to send transactions.
    ReadOnly,
    /// It has no state, and refuses contract reads.
    Stateless,
    /// It refuses event queries.
    RefusesLogs,
    /// It has only the state of the last 128 blocks.
    Pruned,
    /// It accepts transactions, but does not pass them on.
    DropsTransactions,
    /// Its pending nonce counts only mined transactions.
    HidesPool,
}

/// What an operator's mined transactions have cost and achieved.
#[derive(Debug, Default)]
pub struct Bill {
    /// In wei.
    pub paid: U256,
    /// Transactions without an effect: reverted and empty ones.
    pub useless: usize,
    /// Includes batches whose calls have all reverted.
    pub reverted: usize,
    /// Empty transactions that have replaced a call.
    pub cancellations: usize,
}

/// An operator's endpoint. Clones share their state.
#[derive(Clone)]
pub struct Endpoint {
    chain: Arc<dyn Chain>,
    /// The account that sends copies of the operator's transactions.
    front_runner: Wallet,
    health: Arc<Mutex<Health>>,
    dead_since: Arc<Mutex<Option<Instant>>>,
    heads: Arc<watch::Sender<Header>>,
    meter: Arc<Mutex<PaceMeter>>,
    /// The chain's base fee when `heads` last changed.
    base_fee: Arc<Mutex<Option<u128>>>,
    pub limits: Limits,
    pub missing: Arc<Mutex<Missing>>,
    pub failing_reads: Arc<Mutex<Option<FailingReads>>>,
    /// The replies of functions that every contract appears to have, by calldata.
    pub getters: Arc<Mutex<BTreeMap<Bytes, Bytes>>>,
    sent: Arc<Mutex<BTreeMap<B256, Sent>>>,
    pub replacements: Arc<Mutex<Replacements>>,
    /// Events that [`Health::OmitsEvents`] has omitted.
    left_out: Arc<Mutex<Vec<EventLog>>>,
    /// Hashes of the front-runner's copies.
    copies: Arc<Mutex<BTreeSet<B256>>>,
    /// The maximum number of events in a reply that covers several blocks.
    max_logs: Arc<Mutex<usize>>,
}

impl Endpoint {
    pub fn new(chain: Arc<dyn Chain>, front_runner: Wallet) -> Self {
        let mut real = chain.heads();
        let heads = Arc::new(watch::Sender::new(*real.borrow_and_update()));
        let endpoint = Self {
            base_fee: Arc::new(Mutex::new(chain.base_fee())),
            chain,
            front_runner,
            health: Arc::default(),
            dead_since: Arc::default(),
            heads,
            meter: Arc::default(),
            sent: Arc::default(),
            limits: Limits::default(),
            missing: Arc::default(),
            failing_reads: Arc::default(),
            getters: Arc::default(),
            replacements: Arc::default(),
            left_out: Arc::default(),
            copies: Arc::default(),
            max_logs: Arc::new(Mutex::new(usize::MAX)),
        };
        let follower = endpoint.clone();
        tokio::spawn(async move {
            while real.changed().await.is_ok() {
                if let Ok(Some(price)) = follower.chain.gas_price().await {
                    follower.replacements.lock().note_price(price);
                }
                let Ok(head) = follower.head().await else { continue };
                follower.meter.lock().record(head);
                if follower.heads.send_if_modified(|known| std::mem::replace(known, head) != head) {
                    *follower.base_fee.lock() = follower.chain.base_fee();
                }
            }
        });
        endpoint
    }

    pub fn with_limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    pub fn set(&self, health: Health) {
        *self.health.lock() = health;
        *self.dead_since.lock() = (health == Health::Dead).then(Instant::now);
    }

    /// Injects a fault, and repairs it after `length`.
    pub async fn set_for(&self, health: Health, length: Duration) {
        self.set(health);
        sleep(length).await;
        self.set(Health::Healthy);
    }

    pub fn limit_logs(&self, max: usize) {
        *self.max_logs.lock() = max;
    }

    /// When the operator sent its first new transaction after `start`.
    pub fn sent_after(&self, start: Instant) -> Option<Instant> {
        self.sent.lock().values().map(|sent| sent.at).filter(|at| *at >= start).min()
    }

    /// Whether the account's transactions are stuck behind a nonce gap: the operator has sent a later nonce, but not the next one.
    pub async fn has_gap(&self, account: Address) -> Result<bool, Error> {
        let next = self.chain.transaction_count(account).await?;
        let sent = self.sent.lock();
        let mut nonces = sent.values().map(|sent| sent.nonce);
        Ok(nonces.clone().any(|nonce| nonce > next) && nonces.all(|nonce| nonce != next))
    }

    /// The nonces of the transactions that the operator first sent after `start`.
    pub fn nonces_after(&self, start: Instant) -> BTreeSet<u64> {
        self.sent.lock().values().filter(|sent| sent.at >= start).map(|sent| sent.nonce).collect()
    }

    /// The highest nonce that the operator has sent a transaction with.
    pub fn last_nonce(&self) -> Option<u64> {
        self.sent.lock().values().map(|sent| sent.nonce).max()
    }

    /// How often the operator has broadcast a transaction that it had broadcast before.
    pub fn rebroadcasts(&self) -> usize {
        self.sent.lock().values().map(|sent| sent.broadcasts - 1).sum()
    }

    /// Sums up the receipts of the transactions that the operator has sent through this endpoint.
    pub async fn bill(&self) -> Bill {
        let all = self.sent.lock().clone();
        let mut bill = Bill::default();
        for (tx, sent) in &all {
            let Ok(Some(receipt)) = self.chain.receipt(*tx).await else { continue };
            let is_useless = receipt.logs.iter().all(is_failed_call);
            let had_call = all.values().any(|other| other.nonce == sent.nonce && !other.is_empty);
            bill.paid += receipt.fee;
            bill.useless += usize::from(is_useless);
            bill.reverted += usize::from(is_useless && !sent.is_empty);
            bill.cancellations += usize::from(sent.is_empty && had_call);
        }
        bill
    }

    pub fn left_out(&self) -> Vec<EventLog> {
        self.left_out.lock().clone()
    }

    pub fn has_copy(&self, tx: B256) -> bool {
        self.copies.lock().contains(&tx)
    }

    fn health(&self) -> Result<Health, Error> {
        match *self.health.lock() {
            Health::Dead => Err(Error::Unavailable("the endpoint is dead".to_owned())),
            health => Ok(health),
        }
    }

    /// Fails if the endpoint is down, or in the state `kind`.
    fn allows(&self, kind: Health) -> Result<(), Error> {
        let refused = || Error::Refused { code: -32_601, message: "not in your plan".to_owned() };
        if self.health()? == kind { Err(refused()) } else { Ok(()) }
    }

    /// The last block that this endpoint and the chain have in common.
    fn shared(&self) -> Result<u64, Error> {
        let head = self.chain.heads().borrow().block.number;
        Ok(match self.health()? {
            Health::Behind(blocks) | Health::Wrong(blocks) => head.saturating_sub(blocks),
            Health::Frozen(last) => head.min(last),
            _ => head,
        })
    }

    /// Returns this endpoint's version of a header, or `None` if it does not know the block.
    fn seen(&self, header: Header) -> Result<Option<Header>, Error> {
        let shared = self.shared()?;
        if header.block.number <= shared {
            return Ok(Some(header));
        }
        let fork = |hash: B256| keccak256([hash.as_slice(), b"fork"].concat());
        let parent = if header.block.number == shared + 1 { header.parent } else { fork(header.parent) };
        let block = BlockRef { hash: fork(header.block.hash), ..header.block };
        Ok(matches!(self.health()?, Health::Wrong(_)).then_some(Header { block, parent, ..header }))
    }

    fn knows(&self, block: u64) -> Result<bool, Error> {
        Ok(block <= self.shared()?)
    }

    /// Fails if this endpoint does not have the state of a block.
    async fn check(&self, at: B256) -> Result<(), Error> {
        let is_pruned = self.health()? == Health::Pruned || self.missing.lock().old_state;
        let is_kept =
            |header: &Header| !is_pruned || header.block.number + 128 > self.chain.heads().borrow().block.number;
        self.header_by_hash(at).await?.filter(is_kept).map(drop).ok_or(Error::UnknownBlock(at))
    }
}

#[async_trait]
impl Chain for Endpoint {
    fn chain_id(&self) -> u64 {
        self.chain.chain_id()
    }

    async fn head(&self) -> Result<Header, Error> {
        let head = self.chain.head().await?;
        match self.seen(head)? {
            Some(head) => Ok(head),
            None => self.chain.header_by_number(self.shared()?).await?.ok_or(Error::NotFinalized),
        }
    }

    async fn finalized(&self) -> Result<Header, Error> {
        let finalized = self.chain.finalized().await?;
        let shared = self.shared()?;
        if finalized.block.number <= shared {
            return Ok(finalized);
        }
        self.chain.header_by_number(shared).await?.ok_or(Error::NotFinalized)
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.health()?;
        self.chain.header_by_number(number).await?.map_or(Ok(None), |header| self.seen(header))
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.health()?;
        let header = self.chain.header_by_hash(hash).await?;
        Ok(header.map_or(Ok(None), |header| self.seen(header))?.filter(|header| header.block.hash == hash))
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.allows(Health::Stateless)?;
        self.check(at).await?;
        self.chain.run_code(code, data, at).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.allows(Health::Stateless)?;
        self.check(at).await?;
        self.failing_reads.lock().as_mut().filter(|_| to == FEED).map_or(Ok(()), FailingReads::read)?;
        let emulated = self.getters.lock().get(&data).cloned();
        if let Some(reply) = emulated {
            return Ok(reply);
        }
        self.chain.call(to, data, at).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.allows(Health::RefusesLogs)?;
        if filter.from < self.missing.lock().logs_before {
            return Err(Error::Refused { code: 4444, message: "pruned history unavailable".to_owned() });
        }
        let to = filter.to.min(self.shared()?);
        if to < filter.from {
            return Ok(Vec::new());
        }
        let mut logs = self.chain.logs(&LogFilter { to, ..filter.clone() }).await?;
        let (first, end) = self.missing.lock().logs_between;
        logs.retain(|log| !(first..end).contains(&log.block.number));
        let max = *self.max_logs.lock();
        if logs.len() > max && filter.from < to {
            return Err(Error::TooLarge { max, unit: "logs" });
        }
        if self.health()? == Health::OmitsEvents {
            self.left_out.lock().extend(logs);
            return Ok(Vec::new());
        }
        Ok(logs)
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        let dropped = u64::from(self.health()? == Health::Ahead);
        Ok(self.chain.transaction_count(account).await? + dropped)
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        match self.health()? {
            Health::Ahead | Health::HidesPool => self.transaction_count(account).await,
            _ => self.chain.pending_count(account).await,
        }
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        if self.health()? == Health::NoGas { Ok(U256::ZERO) } else { self.chain.balance(account).await }
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        let mut bid = Bid::default();
        bid.bump = bump;
        bid.max_fee_per_gas = self.max_fee_per_gas();
        self.prepare_bid(signer, request, nonce, bid).await
    }

    async fn prepare_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        self.allows(Health::ReadOnly)?;
        let prepared = self.chain.prepare_bid(signer, request, nonce, bid).await?;
        if self.health()? == Health::NoGas {
            let gas = prepared.fees_and_gas().map_or(1, |(_, gas)| gas);
            let price = self.chain.gas_price().await?.map_or(1, GasPrice::total);
            let need = U256::from(gas) * U256::from(price);
            return Err(Error::NoFunds { account: signer.address(), have: U256::ZERO, need });
        }
        self.replacements.lock().signed += usize::from(bid.bump > 0);
        if request.data.starts_with(&submitBatchCall::SELECTOR) {
            let price = self.chain.gas_price().await?;
            self.replacements.lock().note_batch(&prepared, bid.bump, price);
        }
        if self.health()? == Health::Copied {
            let nonce = self.chain.transaction_count(self.front_runner.address()).await?;
            let copy = self.chain.prepare(&self.front_runner, request, nonce, 0).await?;
            self.chain.send(&copy).await?;
            self.copies.lock().insert(copy.hash);
        }
        Ok(prepared)
    }

    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        self.health()?;
        self.chain.gas_price().await
    }

    fn base_fee(&self) -> Option<u128> {
        *self.base_fee.lock()
    }

    fn max_fee_per_gas(&self) -> Option<u128> {
        self.limits.per_gas.map(u128::from)
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.allows(Health::ReadOnly)?;
        let SignedTransaction { hash, nonce, from, calldata_hash, .. } = *transaction;
        let cap = transaction.fees_and_gas().map_or(0, |(fees, _)| fees.max);
        if self.max_fee_per_gas().is_some_and(|limit| cap > limit) {
            fail(WITHIN_LIMITS, format_args!("transaction {nonce} of {from} offers {cap} wei per gas"));
        }
        let new = Sent { nonce, at: Instant::now(), broadcasts: 0, is_empty: calldata_hash == keccak256(b"") };
        self.sent.lock().entry(hash).or_insert(new).broadcasts += 1;
        if self.health()? == Health::DropsTransactions {
            return Ok(());
        }
        self.chain.send(transaction).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.health()?;
        match self.chain.receipt(tx).await? {
            Some(receipt) if self.knows(receipt.block.number)? => Ok(Some(receipt)),
            _ if self.missing.lock().index => {
                Err(Error::Refused { code: -32_000, message: "transaction indexing is in progress".to_owned() })
            }
            _ => Ok(None),
        }
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.heads.subscribe()
    }

    fn pace(&self) -> Option<Pace> {
        self.meter.lock().pace()
    }

    fn silent_for(&self) -> Duration {
        self.dead_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }
}
