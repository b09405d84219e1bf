//! Every member's part in a batch: sign a list of digests, each of which this operator has already signed for its task.
//!
//! The signature commits the operator to nothing new, so it is not stored in the signing guard. The guard holds only
//! the responses of the locked answer, under the table for which they were last checked and signed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_chain::batch::Statement;
use eigenshift_ledger::state::MAX_BATCH_SIZE;
use eigenshift_ledger::{State, Task};
use eigenshift_types::{Address, B256, CollectTree, NodeId, Quorums, SigningDomain, TaskIndex, TaskSpec};
use futures::future::join_all;
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::peers::bodies::{BatchEntry, BatchReply};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::signing::guard::{GuardError, GuardedTask};
use crate::tasks::signer::keys::SigningKeys;
use crate::tasks::validate::check::check_against_chain;

/// Maximum number of digests in a batch. A task has one for each of its certificates.
pub(crate) const MAX_DIGESTS: usize = 256;
/// Minimum time between two requests of one member. Each reads the signing guard on threads that all AVSs share.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
/// A request that would have to wait longer is refused.
const MAX_REQUEST_DELAY: Duration = Duration::from_secs(1);

/// What the tasks of a batch must have in common, so that the stakes behind the batch's signature are those of each task.
pub(crate) fn committee(spec: &TaskSpec) -> (B256, Option<u32>, &Quorums) {
    (spec.set_digest, spec.table_time, &spec.quorums)
}

/// Returns what operators sign. `newest` is the task with the highest reference block. `None` if a contract cannot name that block.
pub(crate) fn statement(ctx: &AvsContext, newest: &TaskSpec, entries: &[BatchEntry]) -> Option<Statement> {
    Some(Statement {
        chain_id: ctx.service.chain_id,
        service_manager: ctx.service.service_manager,
        reference_block: newest.reference_block.number.try_into().ok()?,
        digests: entries.iter().flat_map(|entry| entry.digests.iter().copied()).collect(),
    })
}

/// Returns the task with the highest reference block. `None` if the tasks cannot share a batch.
fn newest(tasks: &[Task]) -> Option<&Task> {
    let newest = tasks.iter().max_by_key(|task| task.spec.reference_block.number)?;
    tasks.iter().all(|task| committee(&task.spec) == committee(&newest.spec)).then_some(newest)
}

fn is_within_limits(entries: &[BatchEntry]) -> bool {
    (1..=MAX_BATCH_SIZE as usize).contains(&entries.len())
        && entries.iter().map(|entry| entry.task.0).collect_tree::<BTreeSet<_>>().len() == entries.len()
        && entries.iter().all(|entry| !entry.digests.is_empty())
        && entries.iter().map(|entry| entry.digests.len()).sum::<usize>() <= MAX_DIGESTS
}

pub(crate) struct BatchSigner {
    pub ctx: Arc<AvsContext>,
    keys: SigningKeys,
    /// The operator's account.
    account: Address,
    /// When the next request may begin (monotonic), by sender and aggregator: a relay that repeats a request must not
    /// use up the aggregator's other routes.
    turns: Mutex<BTreeMap<(NodeId, NodeId), Duration>>,
}

impl BatchSigner {
    pub fn new(ctx: Arc<AvsContext>, keys: SigningKeys, account: Address) -> Self {
        Self { ctx, keys, account, turns: Mutex::default() }
    }

    /// How long operators have to sign a batch: 2 s by default.
    pub fn timeout(&self) -> Duration {
        self.ctx.timeouts.request / 5
    }

    /// Returns how long a member's request must wait. `None` if too many of its requests wait.
    fn take_turn(&self, sender: NodeId, from: NodeId) -> Option<Duration> {
        let now = self.ctx.now();
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| *turn > now);
        let turn = turns.entry((sender, from)).or_insert(now);
        let delay = Some(turn.saturating_sub(now)).filter(|delay| *delay <= MAX_REQUEST_DELAY)?;
        *turn += REQUEST_INTERVAL;
        Some(delay)
    }

    /// Signs a batch for `from`, which must be the aggregator of its tasks.
    pub(crate) async fn sign(&self, from: NodeId, entries: &[BatchEntry]) -> Result<BatchReply, RequestError> {
        self.sign_via(from, from, entries).await
    }

    /// Like [`BatchSigner::sign`], for a request that `sender` has delivered.
    pub(super) async fn sign_via(
        &self,
        sender: NodeId,
        from: NodeId,
        entries: &[BatchEntry],
    ) -> Result<BatchReply, RequestError> {
        let ctx = &self.ctx;
        if !is_within_limits(entries) {
            return Err(RequestCode::Malformed.error("a batch has 1 to 64 different tasks, and 1 to 256 digests"));
        }
        let delay = self.take_turn(sender, from).ok_or_else(|| RequestError::not_now("too many batches at once"))?;
        ctx.env.clock.sleep(delay).await;
        let find = |state: &State, entry: &BatchEntry| {
            state.unsettled_task(entry.task).filter(|task| task.aggregator == from && task.batch_size > 1).cloned()
        };
        let tasks: Vec<Option<Task>> =
            ctx.ledger.read(|state| entries.iter().map(|entry| find(state, entry)).collect());
        let lacking = self.lacking(&tasks, entries).await.map_err(RequestError::not_now)?;
        if !lacking.is_empty() {
            return Ok(BatchReply::Lacks(lacking));
        }
        let tasks: Vec<Task> = tasks.into_iter().flatten().collect();
        let newest = newest(&tasks).ok_or_else(|| RequestCode::Malformed.error("the tasks' operators differ"))?;
        // The batch's signature names a block and its stakes, unlike a response's. A leader can create a task again with other ones, after
        // this operator has checked and signed it.
        let checked: Vec<&Task> =
            tasks.iter().filter(|task| task.created_at != task.first_created_at).chain([newest]).collect();
        let keys = self.keys.for_task(ctx, &newest.spec, self.account);
        let checks = join_all(
            checked.iter().map(|task| check_against_chain(ctx, task, keys.bls.scheme(), keys.id, self.account)),
        );
        let failed = checks.await.iter().position(Result::is_err);
        if let Some(task) = failed.and_then(|at| checked.get(at)) {
            return Ok(BatchReply::Lacks(vec![task.spec.index]));
        }
        let statement = statement(ctx, &newest.spec, entries);
        let message = statement.ok_or_else(|| RequestCode::Malformed.error("the block number is too high"))?.digest();
        let domain = keys.domain(ctx, &newest.spec).map_err(RequestError::not_now)?;
        let digest = domain.signed_digest(message);
        let preimage = domain.preimage(message).filter(|_| keys.bls.scheme() == Scheme::Ecdsa);
        let signature = keys.sign(ctx, digest, preimage.as_deref()).await.map_err(RequestError::not_now)?;
        let avs = ctx.service.avs.as_str();
        let tasks: Vec<TaskIndex> = entries.iter().map(|entry| entry.task.0).collect();
        tracing::info!(target: "eigenshift::audit", event = "batch-signature", avs, ?tasks, %digest);
        Ok(BatchReply::Signed(signature))
    }

    /// Returns the entries whose task is unknown, or that have a digest which the signing guard does not hold for their task.
    async fn lacking(&self, tasks: &[Option<Task>], entries: &[BatchEntry]) -> Result<Vec<TaskIndex>, GuardError> {
        let key = |task: &Task| (GuardedTask::of(task), self.ctx.signing_domain(&task.spec));
        let keys: Vec<Option<(GuardedTask, SigningDomain)>> = tasks.iter().map(|task| task.as_ref().map(key)).collect();
        let entries = entries.to_vec();
        let guard = self.keys.guard.clone();
        let read = move || {
            let mut lacking = Vec::new();
            for (entry, key) in entries.iter().zip(keys) {
                let Some((task, domain)) = key else {
                    lacking.push(entry.task.0);
                    continue;
                };
                let signed = guard.signed(task)?;
                let is_signed = |digest: &B256| signed.iter().any(|own| own.digest == domain.signed_digest(*digest));
                if !entry.digests.iter().all(is_signed) {
                    lacking.push(entry.task.0);
                }
            }
            Ok(lacking)
        };
        self.ctx.io_pool.run(read).await.unwrap_or(Err(GuardError::Closed))
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::{Sim, block};

    use super::*;

    #[test]
    fn tasks_share_a_batch_only_with_equal_operators_table_and_quorums() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let first = sim.state().tasks[&0].clone();
        let newest_block = |change: fn(&mut TaskSpec)| {
            let mut second = first.clone();
            second.spec.reference_block = block(12);
            change(&mut second.spec);
            newest(&[first.clone(), second, first.clone()]).map(|task| task.spec.reference_block.number)
        };
        assert_eq!(newest_block(|_| {}), Some(12));
        assert_eq!(newest_block(|spec| spec.set_digest = B256::ZERO), None);
        assert_eq!(newest_block(|spec| spec.table_time = Some(1)), None);
        assert_eq!(newest_block(|spec| spec.quorums.numbers = vec![1]), None);
    }

    #[test]
    fn a_request_is_limited_in_tasks_and_digests() {
        let fits = |(tasks, digests)| {
            let entry = |index| BatchEntry { task: (index, 0), digests: vec![B256::ZERO; digests] };
            is_within_limits(&(0..tasks).map(entry).collect::<Vec<_>>())
        };
        assert_eq!([(1, 1), (64, 4), (1, 256)].map(fits), [true; 3]);
        assert_eq!([(0, 1), (1, 0), (65, 1), (64, 5)].map(fits), [false; 4]);
        assert!(!is_within_limits(&vec![BatchEntry { task: (0, 0), digests: vec![B256::ZERO] }; 2]), "one task twice");
    }
}
