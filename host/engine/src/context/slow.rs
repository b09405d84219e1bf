//! How much longer the cluster waits for a slow bundle: one whose `on-task-request` and `observe` may take more than
//! [`DEFAULT_CALL_TIME`]. Each node takes that time from the bundle, never from the leader.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_engine_logic::extra_time;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::duration::millis;
use eigenshift_types::logic::DEFAULT_CALL_TIME;
use eigenshift_types::{B256, CollectTree, TaskSpec};

use super::AvsContext;

const MAX_FETCHED: usize = 64;
const MAX_ASKED: usize = 1024;

/// Never read the ledger while holding one of these locks.
#[derive(Default)]
pub(crate) struct SlowWork {
    /// The extra time of each slow bundle on disk. A node that may not run a bundle still leads and votes.
    fetched: Cache<B256, Duration, MAX_FETCHED>,
    /// For each observation that is slow, or met a busy node: the number of its block, and when a leader last asked (monotonic).
    asked: Cache<TriggerId, (u64, Duration), MAX_ASKED>,
}

impl SlowWork {
    pub fn note_fetched(&self, bundle: B256, call_time: Duration) {
        if call_time > DEFAULT_CALL_TIME {
            self.fetched.put(bundle, extra_time(call_time));
        }
    }

    pub fn note_asked(&self, trigger: &TriggerId, block: u64, now: Duration) {
        self.asked.put(trigger.clone(), (block, now));
    }
}

/// How far the chain has advanced since a task's reference block, and in what time.
#[derive(Clone, Copy)]
pub(crate) struct Elapsed {
    blocks: u64,
    time: Duration,
}

impl Elapsed {
    /// The time is at least the task's `age`, so that a forged timestamp cannot keep the task open.
    pub fn since(spec: &TaskSpec, age: Duration, head_number: u64, head_time: u64) -> Self {
        Self {
            blocks: head_number.saturating_sub(spec.reference_block.number),
            time: Duration::from_secs(head_time.saturating_sub(spec.reference_time)).max(age),
        }
    }
}

/// Adds `extra` to an expiry. It converts to blocks at the rate that `elapsed` shows, which needs no RPC request.
pub(crate) fn extend(expiry: Expiry, extra: Duration, elapsed: impl FnOnce() -> Elapsed) -> Expiry {
    match expiry {
        _ if extra.is_zero() => expiry,
        Expiry::Ms(ms) => Expiry::Ms(ms.saturating_add(millis(extra))),
        Expiry::Blocks(limit) => {
            let Elapsed { blocks, time } = elapsed();
            Expiry::Blocks(limit.saturating_add(blocks.max(1).saturating_mul(millis(extra)) / millis(time).max(1)))
        }
    }
}

impl AvsContext {
    /// The time until the deadline of an event whose block has the timestamp `asked_at`. None for other triggers.
    pub fn time_left(&self, trigger: &TriggerId, asked_at: u64) -> Option<Duration> {
        let now = self.chain.heads().borrow().timestamp;
        self.ledger.read(|state| state.time_left(asked_at, now)).filter(|_| matches!(trigger, TriggerId::Event { .. }))
    }

    /// Whether a question's long call would end after its deadline, if `ahead` calls come first.
    pub fn is_too_late(&self, asked_at: u64, ahead: usize) -> bool {
        let Some(logic) = self.active_logic().filter(|logic| logic.call_time() > DEFAULT_CALL_TIME) else {
            return false;
        };
        let now = self.chain.heads().borrow().timestamp;
        let needed = self.long_calls.time_needed(ahead, logic.long_call_capacity());
        self.ledger.read(|state| state.time_left(asked_at, now)).is_some_and(|left| left <= needed)
    }
}

/// These may be called inside a ledger read.
impl AvsContext {
    /// The time limit of a bundle's long calls. Zero unless the bundle is slow.
    pub fn extra_time(&self, bundle: B256) -> Duration {
        match self.versions().get(bundle) {
            Some(logic) => extra_time(logic.call_time()),
            None => self.slow.fetched.get(&bundle).unwrap_or_default(),
        }
    }

    /// The [`Self::extra_time`] of all slow bundles.
    pub fn extra_times(&self) -> BTreeMap<B256, Duration> {
        let mut bundles = self.versions().digests();
        bundles.extend(self.slow.fetched.lock().iter().map(|(bundle, _)| *bundle));
        let times = bundles.into_iter().map(|bundle| (bundle, self.extra_time(bundle)));
        times.filter(|(_, extra)| !extra.is_zero()).collect_tree()
    }

    /// How much longer the creation of a task may take. Zero unless the bundle is slow and may observe.
    pub fn observe_time(&self, bundle: B256) -> Duration {
        let may_observe = self.versions().get(bundle).is_none_or(|logic| logic.observer().is_some());
        if may_observe { self.extra_time(bundle) } else { Duration::ZERO }
    }

    /// How much longer the response to a task may take. Zero if the bundle observes, because `combine` is no long call.
    pub fn response_time(&self, bundle: B256) -> Duration {
        let observes = self.versions().get(bundle).is_some_and(|logic| logic.observer().is_some());
        if observes { Duration::ZERO } else { self.extra_time(bundle) }
    }

    /// The expiry of a task's attempt, given the cluster's setting.
    pub fn expiry_of(&self, task: &Task, expiry: Expiry) -> Expiry {
        extend(expiry, self.extra_time(task.spec.bundle_digest), || {
            let head = *self.chain.heads().borrow();
            Elapsed::since(&task.spec, self.age(task.id()), head.block.number, head.timestamp)
        })
    }

    /// The triggers without a task for which a leader may still be gathering slow or queued observations. This node's own call
    /// may have ended long before those of the others, which may first wait for a slot.
    pub fn observed_triggers(&self, state: &State) -> Vec<TriggerId> {
        let since = self.now().saturating_sub(self.observe_time(state.bundle) * 2 + self.timeouts.overdue);
        let asked = self.slow.asked.lock();
        let open = asked.iter().filter(|(trigger, (block, at))| *at >= since && !state.is_used_at(trigger, *block));
        open.map(|(trigger, _)| trigger.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_slow_bundle_gets_extra_time() {
        let extra = |seconds| extra_time(Duration::from_secs(seconds)).as_secs();
        assert_eq!([10, 11, 900, u64::MAX].map(extra), [0, 11, 900, 900]);
    }

    #[test]
    fn an_expiry_in_blocks_grows_by_the_same_time_on_any_chain() {
        let extended = |block_ms: u64| {
            let elapsed = Elapsed { blocks: 8, time: Duration::from_millis(8 * block_ms) };
            extend(Expiry::Blocks(5), Duration::from_secs(120), || elapsed)
        };
        assert_eq!([12_000, 2_000, 250].map(extended), [15, 65, 485].map(Expiry::Blocks));
    }
}
