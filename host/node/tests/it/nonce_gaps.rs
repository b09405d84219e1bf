//! What a node does about its own transactions that wait with too low a fee, and that no task follows any more.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::{Chain, Error, Header, LogFilter, Receipt, SignedTransaction, Signer, TransactionRequest};
use eigenshift_ledger::Command;
use eigenshift_ledger::command::{Claim, EndTask};
use eigenshift_testing::cluster::{Cluster, Plan, until};
use eigenshift_types::{Address, B256, Bytes, EventLog, Outcome, U256};
use parking_lot::Mutex;
use tokio::sync::watch;

/// A chain on which gas gets ever more expensive. The first transaction that could be mined stays pending, and so does its first
/// replacement until it is sent again.
struct Congested {
    chain: Arc<dyn Chain>,
    pending: Mutex<Vec<SignedTransaction>>,
    /// Whether another program's transaction has the next nonce. The endpoint drops it when the node sends its first one.
    has_foreign: AtomicBool,
}

impl Congested {
    fn stays_pending(&self, transaction: &SignedTransaction, is_next: bool) -> bool {
        let mut pending = self.pending.lock();
        let is_new = match pending.as_slice() {
            [first, ..] if first.hash == transaction.hash => return true,
            [] => is_next,
            [first] => first.nonce == transaction.nonce,
            _ => false,
        };
        if is_new {
            pending.push(transaction.clone());
        }
        is_new
    }
}

#[async_trait]
impl Chain for Congested {
    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.has_foreign.store(false, Ordering::SeqCst);
        let is_next = self.chain.transaction_count(transaction.from).await? == transaction.nonce;
        if self.stays_pending(transaction, is_next) { Ok(()) } else { self.chain.send(transaction).await }
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        let count = self.chain.pending_count(account).await? + u64::from(self.has_foreign.load(Ordering::SeqCst));
        Ok(self.pending.lock().first().map_or(count, |first| count.max(first.nonce + 1)))
    }

    fn chain_id(&self) -> u64 {
        self.chain.chain_id()
    }

    async fn head(&self) -> Result<Header, Error> {
        self.chain.head().await
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.chain.finalized().await
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.chain.header_by_number(number).await
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.chain.header_by_hash(hash).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.chain.call(to, data, at).await
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.chain.run_code(code, data, at).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.chain.logs(filter).await
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.chain.transaction_count(account).await
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        self.chain.balance(account).await
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        self.chain.prepare(signer, request, nonce, bump).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        self.chain.receipt(tx).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.chain.heads()
    }
}

/// Starts one node that never raises the fee of a task's transaction.
async fn start(has_foreign: bool) -> (Cluster, Arc<Congested>) {
    let plan = Plan {
        timeouts: |timeouts| {
            timeouts.stuck_after = Duration::from_secs(600);
            timeouts.retry_most = Duration::from_millis(200);
        },
        submits: true,
        ..Plan::of(1)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    let congested = Arc::new(Congested {
        chain: Arc::clone(&cluster.chain),
        pending: Mutex::default(),
        has_foreign: AtomicBool::new(has_foreign),
    });
    cluster.operators[0].chain = Some(Arc::clone(&congested) as _);
    cluster.run(0, cluster.native(0)).await;
    cluster.wait_voters(1).await;
    (cluster, congested)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stuck_empty_transaction_is_replaced_although_no_task_had_its_nonce() {
    let (cluster, congested) = start(true).await;
    let task = cluster.request("behind a gap", []).await;
    assert!(matches!(cluster.ended(task).await.1, Outcome::Finalized { .. }));
    assert_eq!(congested.pending.lock().len(), 2, "the empty transaction and its first replacement were stuck");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_nonce_that_another_program_took_since_the_last_transaction_is_skipped() {
    let (cluster, congested) = start(true).await;
    cluster.ended(cluster.request("first", []).await).await;
    let account = congested.pending.lock()[0].from;
    let taken = cluster.chain.pending_count(account).await.unwrap();
    congested.has_foreign.store(true, Ordering::SeqCst);
    let (task, _) = cluster.ended(cluster.request("second", []).await).await;
    assert_eq!(task.intents[0].nonce, taken + 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_an_abandoned_transaction_nor_its_stuck_replacement_holds_up_later_tasks() {
    let (cluster, congested) = start(false).await;
    let task = cluster.request("abandoned", []).await;
    until("a pending transaction", || !congested.pending.lock().is_empty()).await;
    let outcome = Outcome::Failed { reason: "nobody follows its transaction".to_owned() };
    let handle = cluster.handle(0);
    let identity = handle.identity();
    let key = eigenshift_node::identity::node_key(&cluster.env, &cluster.operators[0].directory).unwrap();
    let id = handle.read(|state| state.tasks[&task].id());
    let approvals = vec![(identity.node, key.sign(&Claim::Unanswered(id).approval(identity.cluster, identity.epoch)))];
    let end = EndTask { task, created_at: id.1, outcome, at: None, approvals };
    handle.propose(&Command::EndTask(Box::new(end))).await.unwrap();

    let later = cluster.request("later", []).await;
    assert!(matches!(cluster.ended(later).await.1, Outcome::Finalized { .. }));
    assert_eq!(congested.pending.lock().len(), 2, "the first replacement was stuck, too");
    cluster.end().await;
}
