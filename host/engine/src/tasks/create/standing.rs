//! Asks the members what their operators can still sign for a task. The ledger knows neither locks nor failures.
//!
//! The leader and each voter poll for themselves. Every conclusion needs either the threshold's stake or enough stake
//! to block it, so a malicious minority cannot force one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eigenshift_engine_logic::long_calls::{CallKey, Stage};
use eigenshift_engine_reads::delegations::Purpose;
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, Task};
use eigenshift_types::{Address, CollectTree, NodeId, OperatorSet, Quorums};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::context::AvsContext;
use crate::context::refusals::Refusal;
use crate::peers::bodies::Standing;
use crate::peers::{self, messages};
use crate::rpc::requests::RequestError;
use crate::tasks::signer::lock_status::{has_lost_guard, lock_status};
use crate::tasks::submit::is_disposable;

/// How this node's plugin has failed on a task. Once the attempt has ended, only a failure that would recur counts.
pub(crate) fn own_failure(ctx: &AvsContext, task: &Task) -> Option<Refusal> {
    let (at, refusal) = ctx.refusals.under(task.spec.bundle_digest, &task.trigger)?;
    let now = ctx.now();
    let applies = match refusal {
        _ if !task.is_live() => matches!(refusal, Refusal::Failed | Refusal::Invalid),
        Refusal::Until(until) => until > now,
        _ => now.saturating_sub(at) <= ctx.age(task.id()),
    };
    (applies && !ctx.long_calls.is_working_on(&task.trigger, &task.spec)).then_some(refusal)
}

/// This member's reply to a poll.
pub(crate) async fn own(ctx: &AvsContext, id: TaskId) -> Result<Standing, RequestError> {
    let known = ctx.ledger.read(|state| {
        let task = state.tasks.get(&id.0).filter(|task| task.id() == id)?;
        let is_guard_lost =
            has_lost_guard(state, ctx.identity.node, ctx.authority.guard().predecessor, task.first_created_at)
                || ctx.authority.guard().may_have_forgotten(&task.trigger, &task.spec);
        Some((task.clone(), state.bundle, is_guard_lost))
    });
    let (task, active, is_guard_lost) = known.ok_or_else(|| RequestError::not_now("this node has no such task"))?;
    // Read before the guard, because a result leaves the registry once it is signed.
    let is_former = task.spec.bundle_digest != active;
    let former_call =
        if is_former { ctx.long_calls.progress(&CallKey::of_response(&task.trigger, &task.spec)) } else { None };
    let is_barred = ctx.ledger.read(|state| ctx.is_barred(state, task.spec.bundle_digest));
    let holds_work = !is_barred && former_call.is_some_and(|call| call.holds_bundle);
    // One slow failure ends the attempt. It takes a second one to overrule the operators that have a result.
    let tolerated_failures = u32::from(!task.is_live());
    let hangs =
        former_call.is_some_and(|call| call.stage != Stage::Succeeded && call.slow_failures > tolerated_failures);
    let lock = lock_status(ctx, &task).await?;
    // A former node of this operator may have taken the lock with it.
    let may_have_signed = is_guard_lost && !task.certificates.is_empty();
    let is_bound = if lock.is_locked { lock.bundle != Some(active) } else { may_have_signed || holds_work };
    // No unlock helps a former bundle, while the active one may derive the locked answer again.
    let is_blocked = is_former && ctx.refusals.blocked.contradicts_lock(&task);
    Ok(Standing {
        is_free: lock.is_unlocked || !is_bound,
        is_locked: lock.is_locked,
        is_unlocked: lock.is_unlocked,
        has_failed: is_barred || is_blocked || hangs || own_failure(ctx, &task).is_some(),
        unlocked_table: lock.unlocked_table,
    })
}

async fn ask(ctx: &AvsContext, node: NodeId, account: Address, id: TaskId) -> (Address, Option<Standing>) {
    if node == ctx.identity.node {
        return (account, own(ctx, id).await.ok());
    }
    (account, peers::ask::<messages::TaskStanding>(&ctx.group, node, &id).await.ok())
}

/// The members' replies, weighed by the stakes in `set`.
#[derive(Clone)]
pub(super) struct Poll {
    pub set: Arc<OperatorSet>,
    quorums: Quorums,
    replies: BTreeMap<Address, Standing>,
    /// The operators whose replies are outstanding.
    pending: BTreeSet<Address>,
}

impl Poll {
    pub const fn new(set: Arc<OperatorSet>, quorums: Quorums) -> Self {
        Self { set, quorums, replies: BTreeMap::new(), pending: BTreeSet::new() }
    }

    /// Collects replies until `is_decided`, so that a silent member rarely causes a delay.
    pub async fn run(&mut self, ctx: &AvsContext, id: TaskId, is_decided: impl Fn(&Self) -> bool) {
        // A member that is marked as down may still sign.
        let members = ctx.counted_members(Purpose::Accept).await;
        let mut pending = FuturesUnordered::new();
        for (node, member) in members {
            self.pending.insert(member.operator);
            pending.push(ask(ctx, node, member.operator, id));
        }
        while let Some((account, reply)) = pending.next().await {
            self.pending.remove(&account);
            self.replies.extend(reply.map(|standing| (account, standing)));
            if is_decided(self) {
                return;
            }
        }
    }

    /// Whether the outstanding replies cannot change `holds`. A flag that a reply sets must never make `holds` false.
    fn has_decided(&self, holds: impl Fn(&Self) -> bool) -> bool {
        let all =
            Standing { is_free: true, is_locked: true, is_unlocked: true, has_failed: true, unlocked_table: None };
        let mut best_case = self.clone();
        best_case.replies.extend(self.pending.iter().map(|account| (*account, all)));
        holds(self) || !holds(&best_case)
    }

    /// Whether the operators with such a standing reach the thresholds.
    pub fn reaches(&self, has: impl Fn(&Standing) -> bool) -> bool {
        let accounts = self.replies.iter().filter(|(_, standing)| has(standing)).map(|(account, _)| *account);
        missing_stake(&self.set, &self.quorums, accounts).is_none()
    }

    /// Whether the thresholds cannot be reached without the operators with such a standing.
    fn blocks(&self, has: impl Fn(&Standing) -> bool) -> bool {
        let accounts = self.set.operators.iter().map(|record| record.address);
        let others = accounts.filter(|account| !self.replies.get(account).is_some_and(&has));
        missing_stake(&self.set, &self.quorums, others).is_some()
    }

    /// Whether enough operators may sign whatever the active bundle answers.
    pub fn is_free(&self) -> bool {
        self.reaches(|standing| standing.is_free)
    }

    /// Whether enough operators have signed nothing.
    pub fn is_unsigned(&self) -> bool {
        self.reaches(|standing| !standing.is_locked)
    }

    /// Whether enough operators have signed nothing, and no other reports a signature.
    pub fn is_signed_by_nobody(&self) -> bool {
        self.is_unsigned() && self.replies.values().all(|standing| !standing.is_locked)
    }

    /// Whether the task's bundle fails on too many operators.
    pub fn has_failed(&self) -> bool {
        self.blocks(|standing| standing.has_failed)
    }

    /// Whether unlocks have cleared the way for another answer.
    pub fn is_released(&self) -> bool {
        self.is_free() && self.blocks(|standing| standing.is_unlocked)
    }

    pub fn unlocked_tables(&self) -> BTreeSet<u32> {
        self.replies.values().filter_map(|standing| standing.unlocked_table).collect_tree()
    }
}

/// Whether operators that reach the thresholds have signed an answer to a task's question.
pub(crate) async fn is_signed(ctx: &AvsContext, task: &Task) -> bool {
    let Some(set) = ctx.ledger.read(|state| state.sets.get(&task.spec.set_digest).cloned()) else { return false };
    let has_signatures = |poll: &Poll| poll.reaches(|standing| standing.is_locked);
    let mut poll = Poll::new(Arc::new(set), task.spec.quorums.clone());
    poll.run(ctx, task.id(), |poll| poll.has_decided(has_signatures)).await;
    has_signatures(&poll)
}

/// Whether an open task should make way for its next attempt before it expires.
pub(crate) async fn is_stalled(ctx: &AvsContext, task: &Task) -> bool {
    let set = ctx.ledger.read(|state| {
        state
            .sets
            .get(&task.spec.set_digest)
            .filter(|_| task.phase == Phase::Open && is_disposable(state, task))
            .cloned()
    });
    let Some(set) = set else { return false };
    let mut poll = Poll::new(Arc::new(set), task.spec.quorums.clone());
    let is_stalled = |poll: &Poll| poll.is_released() || (task.certificates.is_empty() && poll.has_failed());
    poll.run(ctx, task.id(), |poll| poll.has_decided(is_stalled)).await;
    is_stalled(&poll)
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_silent_operator_is_awaited_only_if_its_reply_decides() {
        let set = Arc::new(Sim::with(|_| {}).set);
        let has_decided = |failures: usize| {
            let mut poll = Poll::new(Arc::clone(&set), Quorums { numbers: vec![0], thresholds: vec![67] });
            let reply =
                |at: usize| (set.operators[at].address, Standing { has_failed: at < failures, ..Standing::default() });
            poll.replies = (0..3).map(reply).collect();
            poll.pending.insert(set.operators[3].address);
            poll.has_decided(Poll::has_failed)
        };
        assert_eq!([0, 1, 2].map(has_decided), [true, false, true]);
    }

    #[test]
    fn one_signature_or_too_few_replies_keep_a_former_bundles_observations() {
        let set = Arc::new(Sim::with(|_| {}).set);
        let free = Standing { is_free: true, ..Standing::default() };
        let locked = Standing { is_locked: true, ..Standing::default() };
        for (replies, expected) in
            [(vec![free, free, free], true), (vec![free, free, free, locked], false), (vec![free, free], false)]
        {
            let mut poll = Poll::new(Arc::clone(&set), Quorums { numbers: vec![0], thresholds: vec![67] });
            poll.replies = set.operators.iter().map(|record| record.address).zip(replies).collect();
            assert_eq!(poll.is_signed_by_nobody(), expected, "{:?}", poll.replies);
        }
    }

    #[test]
    fn no_single_operator_decides_a_poll_and_silence_counts_for_nothing() {
        let set = Arc::new(Sim::with(|_| {}).set);
        let free = Standing { is_free: true, ..Standing::default() };
        let failed = Standing { has_failed: true, ..free };
        let locked = Standing { is_locked: true, ..Standing::default() };
        let unlocked = Standing { is_free: true, is_unlocked: true, ..locked };
        for (replies, expected) in [
            (vec![free, free, failed, locked], [true, false, false]),
            (vec![free, failed], [false, false, false]),
            (vec![locked, locked, free, free], [false, false, false]),
            (vec![locked, locked, failed, failed], [false, true, false]),
            (vec![unlocked, free, free, free], [true, false, false]),
            (vec![unlocked, unlocked, locked, locked], [false, false, false]),
            (vec![unlocked, unlocked, free, locked], [true, false, true]),
        ] {
            let mut poll = Poll::new(Arc::clone(&set), Quorums { numbers: vec![0], thresholds: vec![67] });
            poll.replies = set.operators.iter().map(|record| record.address).zip(replies).collect();
            assert_eq!([poll.is_free(), poll.has_failed(), poll.is_released()], expected, "{:?}", poll.replies);
        }
    }
}
