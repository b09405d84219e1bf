//! A chain that one operator sees differently from the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use eigenshift_chain::{
    Bid, Chain, EndpointStatus, Error, GasPrice, Header, LogFilter, Receipt, SignedTransaction, Signer,
    TransactionRequest,
};
use eigenshift_types::{Address, B256, Bytes, EventLog, U256, keccak256};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task;

/// Hides parts of the chain from one operator. Without receipts, its chain looks reorganised. Without a block, its endpoint appears to lag.
#[derive(Clone, Default)]
pub struct Sight(Arc<Mutex<Hidden>>, Arc<Mutex<Sent>>);

/// Hashes of all transactions that the operators of one cluster have sent, keyed by the hash of their calldata.
type Sent = BTreeMap<B256, BTreeSet<B256>>;

#[derive(Default)]
struct Hidden {
    /// Hides all receipts.
    all: bool,
    /// All receipts say that their transactions reverted.
    reverted: bool,
    /// When the endpoint went down.
    dead_since: Option<Instant>,
    /// How many of the newest blocks the endpoint lacks.
    lag: u64,
    /// The operator's account is empty.
    poor: bool,
    /// The operator's `max-fee-per-gas`, in wei.
    fee_limit: Option<u128>,
    /// Another program's transaction has the account's next nonce, and is never mined.
    has_foreign_transaction: bool,
    /// The endpoint has the state of only this many recent blocks.
    kept_states: Option<u64>,
    /// The endpoint refuses to estimate, or to send.
    refuses: Option<Refuses>,
    /// Hides the receipts of these transactions.
    some: BTreeSet<B256>,
    /// Hides the next block that is looked up by its hash.
    next_block: bool,
    /// The block that `next_block` has hidden.
    block: Option<B256>,
    /// Called with each transaction's hash before the transaction is sent.
    witness: Option<Box<dyn Fn(B256) + Send>>,
    /// How often the operator has queried events.
    scans: u64,
    /// Replacement hashes for the blocks with these numbers.
    replaced: BTreeMap<u64, B256>,
    /// The block whose state the first of equal contract reads returns, and the reads so far.
    misread: Option<(B256, BTreeSet<(B256, Bytes)>)>,
    /// The block that the endpoint calls finalized, however the chain grows.
    finalized: Option<u64>,
    /// The endpoint has pruned the logs before this block.
    first_logs: u64,
    /// `None` unless a test records them.
    reads: Option<Vec<Read>>,
}

/// A request for a header, logs, a receipt or a contract's output.
#[derive(Clone, Debug)]
pub struct Read {
    /// The task that has sent it. Each of a node's loops has its own.
    pub task: Option<task::Id>,
    /// The name in [`Chain`].
    pub method: &'static str,
    /// Empty except for `call`.
    pub calldata: Vec<u8>,
}

/// What an endpoint refuses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refuses {
    /// Reads of this contract revert, as if it had no such functions.
    Getters(Address),
    Estimates,
    Events,
    Transactions,
}

impl Sight {
    /// A view that hides nothing yet, for another operator of the same cluster.
    pub fn for_another_operator(&self) -> Self {
        Self(Arc::default(), Arc::clone(&self.1))
    }

    pub fn witness(&self, witness: impl Fn(B256) + Send + 'static) {
        self.0.lock().witness = Some(Box::new(witness));
    }

    pub fn scans(&self) -> u64 {
        self.0.lock().scans
    }

    /// Returns the reads since the last call. The first call starts the recording.
    pub fn take_reads(&self) -> Vec<Read> {
        self.0.lock().reads.replace(Vec::new()).unwrap_or_default()
    }

    fn record(&self, method: &'static str, calldata: &[u8]) {
        if let Some(reads) = &mut self.0.lock().reads {
            reads.push(Read { task: task::try_id(), method, calldata: calldata.to_vec() });
        }
    }

    /// Keeps finality at this block. `None` lets it follow the chain again.
    pub fn stall_finality(&self, block: Option<u64>) {
        self.0.lock().finalized = block;
    }

    pub fn prune_logs_before(&self, block: u64) {
        self.0.lock().first_logs = block;
    }

    pub fn refuse(&self, what: Option<Refuses>) {
        self.0.lock().refuses = what;
    }

    fn check_refusal(&self, what: Refuses) -> Result<(), Error> {
        let refused = || Error::Refused { code: -32_601, message: "not in your plan".to_owned() };
        if self.0.lock().refuses == Some(what) { Err(refused()) } else { Ok(()) }
    }

    pub fn hide_all(&self) {
        self.0.lock().all = true;
    }

    pub fn revert_all(&self) {
        self.0.lock().reverted = true;
    }

    pub fn show_all(&self) {
        *self.0.lock() = Hidden::default();
    }

    /// Hides the next block that is looked up by hash. The operator then does not respond to the next task, because it does not know the
    /// task's reference block.
    pub fn hide_next_block(&self) {
        self.0.lock().next_block = true;
    }

    /// Hides the receipt of this transaction, and shows the others.
    pub fn hide_only(&self, tx: B256) {
        let mut hidden = self.0.lock();
        hidden.all = false;
        hidden.some.insert(tx);
    }

    /// Switches the endpoint off, or on again.
    pub fn kill(&self, dead: bool) {
        self.0.lock().dead_since = dead.then(Instant::now);
    }

    /// Gives the blocks before `end` a hash that they have not had before, as a reorg would.
    pub fn replace_blocks(&self, end: u64) {
        let replaced = &mut self.0.lock().replaced;
        for number in 0..end {
            let hash = replaced.entry(number).or_default();
            *hash = keccak256(*hash);
        }
    }

    /// Makes each contract read return the state of `block` the first time. A repeated read is correct.
    pub fn misread(&self, block: B256) {
        self.0.lock().misread = Some((block, BTreeSet::new()));
    }

    fn block_to_read(&self, at: B256, data: &Bytes) -> B256 {
        let mut hidden = self.0.lock();
        let Some((block, reads)) = &mut hidden.misread else { return at };
        if reads.insert((at, data.clone())) { *block } else { at }
    }

    pub fn lag(&self, blocks: u64) {
        self.0.lock().lag = blocks;
    }

    pub fn limit_fee(&self, wei: u128) {
        self.0.lock().fee_limit = Some(wei);
    }

    pub fn block_nonce(&self) {
        self.0.lock().has_foreign_transaction = true;
    }

    pub fn prune(&self, kept_states: u64) {
        self.0.lock().kept_states = Some(kept_states);
    }

    pub fn impoverish(&self, poor: bool) {
        self.0.lock().poor = poor;
    }

    fn check(&self) -> Result<(), Error> {
        match self.0.lock().dead_since {
            Some(_) => Err(Error::Unavailable("the endpoint is dead".to_owned())),
            None => Ok(()),
        }
    }

    fn hides(&self, tx: B256) -> bool {
        let hidden = self.0.lock();
        hidden.all || hidden.some.contains(&tx)
    }
}

/// The embedded chain, without the parts that `sight` hides.
#[derive(Clone)]
pub struct Forgetful {
    pub chain: Arc<dyn Chain>,
    pub sight: Sight,
}

impl Forgetful {
    /// Whether the operator sees a successful transaction with this calldata.
    pub async fn has_mined(&self, calldata: &[u8]) -> bool {
        let sent = self.sight.1.lock().get(&keccak256(calldata)).cloned().unwrap_or_default();
        for tx in sent {
            if self.receipt(tx).await.is_ok_and(|receipt| receipt.is_some_and(|receipt| receipt.success)) {
                return true;
            }
        }
        false
    }

    /// Fails if the endpoint has pruned the state of the block.
    async fn check_state(&self, at: B256) -> Result<(), Error> {
        let kept_states = self.sight.0.lock().kept_states;
        if let Some(kept) = kept_states
            && let Some(header) = self.chain.header_by_hash(at).await?
            && header.block.number + kept < self.chain.heads().borrow().block.number
        {
            return Err(Error::Refused { code: -32_000, message: "missing trie node".to_owned() });
        }
        Ok(())
    }
}

#[async_trait]
impl Chain for Forgetful {
    fn chain_id(&self) -> u64 {
        self.chain.chain_id()
    }

    async fn head(&self) -> Result<Header, Error> {
        self.sight.record("head", &[]);
        self.sight.check()?;
        let head = self.chain.head().await?;
        let lag = self.sight.0.lock().lag;
        if lag == 0 {
            return Ok(head);
        }
        let known = self.chain.header_by_number(head.block.number.saturating_sub(lag)).await?;
        Ok(known.unwrap_or(head))
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.sight.record("finalized", &[]);
        let stalled = self.sight.0.lock().finalized;
        match stalled {
            Some(number) => self.chain.header_by_number(number).await?.ok_or(Error::NotFinalized),
            None => self.chain.finalized().await,
        }
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.sight.record("header_by_number", &[]);
        let mut header = self.chain.header_by_number(number).await?;
        if let Some(header) = &mut header
            && let Some(hash) = self.sight.0.lock().replaced.get(&number)
        {
            header.block.hash = *hash;
        }
        Ok(header)
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.sight.record("header_by_hash", &[]);
        self.sight.check()?;
        let is_hidden = {
            let mut hidden = self.sight.0.lock();
            if std::mem::take(&mut hidden.next_block) {
                hidden.block = Some(hash);
            }
            hidden.block == Some(hash)
        };
        if is_hidden { Ok(None) } else { self.chain.header_by_hash(hash).await }
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.sight.record("run_code", &[]);
        let at = self.sight.block_to_read(at, &data);
        self.check_state(at).await?;
        self.chain.run_code(code, data, at).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.sight.record("call", &data);
        self.sight.check_refusal(Refuses::Getters(to)).map_err(|_| Error::Reverted(Bytes::new()))?;
        let at = self.sight.block_to_read(at, &data);
        self.check_state(at).await?;
        self.chain.call(to, data, at).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.sight.0.lock().scans += 1;
        self.sight.record("logs", &[]);
        self.sight.check_refusal(Refuses::Events)?;
        if filter.from < self.sight.0.lock().first_logs {
            return Err(Error::Refused { code: 4444, message: "pruned history unavailable".to_owned() });
        }
        self.chain.logs(filter).await
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.chain.transaction_count(account).await
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        if self.sight.0.lock().poor {
            return Ok(U256::ZERO);
        }
        self.chain.balance(account).await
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
        self.sight.check()?;
        if self.sight.0.lock().poor {
            return Err(Error::NoFunds { account: signer.address(), have: U256::ZERO, need: U256::from(1) });
        }
        self.sight.check_refusal(Refuses::Estimates)?;
        self.chain.prepare_bid(signer, request, nonce, bid).await
    }

    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        self.sight.check()?;
        self.chain.gas_price().await
    }

    fn pace(&self) -> Option<eigenshift_chain::pace::Pace> {
        self.chain.pace()
    }

    fn base_fee(&self) -> Option<u128> {
        self.chain.base_fee()
    }

    fn max_fee_per_gas(&self) -> Option<u128> {
        self.sight.0.lock().fee_limit.or_else(|| self.chain.max_fee_per_gas())
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.sight.check_refusal(Refuses::Transactions)?;
        if let Some(witness) = &self.sight.0.lock().witness {
            witness(transaction.hash);
        }
        self.sight.1.lock().entry(transaction.calldata_hash).or_default().insert(transaction.hash);
        self.chain.send(transaction).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.sight.record("receipt", &[]);
        let receipt = if self.sight.hides(tx) { None } else { self.chain.receipt(tx).await? };
        Ok(receipt.map(|receipt| Receipt { success: receipt.success && !self.sight.0.lock().reverted, ..receipt }))
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        let count = self.chain.pending_count(account).await?;
        Ok(count + u64::from(self.sight.0.lock().has_foreign_transaction))
    }

    fn endpoints(&self) -> Vec<EndpointStatus> {
        self.chain.endpoints()
    }

    fn silent_for(&self) -> Duration {
        self.sight.0.lock().dead_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn take_requests(&self) -> eigenshift_chain::RequestCounts {
        self.chain.take_requests()
    }

    fn heads(&self) -> watch::Receiver<Header> {
        let mut real = self.chain.heads();
        if self.sight.0.lock().lag == 0 {
            return real;
        }
        let sight = self.sight.clone();
        let lagging = move |mut head: Header| {
            head.block.number = head.block.number.saturating_sub(sight.0.lock().lag);
            head
        };
        let (sender, receiver) = watch::channel(lagging(*real.borrow_and_update()));
        // A subscriber may outlast the lag.
        tokio::spawn(async move {
            while real.changed().await.is_ok() && !sender.is_closed() {
                sender.send_replace(lagging(*real.borrow_and_update()));
            }
        });
        receiver
    }
}
