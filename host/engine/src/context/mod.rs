//! What every part of one AVS works with: the ledger, the chain, the logic, and how long it waits.

pub(crate) mod blocks;

use std::collections::BTreeSet;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_consensus::{Group, Leadership};
use eigenshift_env::{Env, Pool};
use eigenshift_ledger::Settings;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::{Address, NodeId, OperatorId, Service, TaskSpec, logic};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::chain::event_log::EventFinder;
use crate::chain::operator_sets::OperatorSets;
use crate::logic::Callbacks;
use crate::logic::observed::Observed;
use crate::logic::refusals::Refusals;
use crate::logic::versions::LoadedVersions;
use crate::replication::ledger::{Identity, LedgerClient};
use crate::rpc::requests;
use crate::signing::guard::Guard;
use crate::telemetry::counters::Counters;
use crate::util::since::Since;

/// How long this node waits. Each node may have its own values: they do not change the results on which nodes must
/// agree.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The leader marks a member as down when it has not heard from the member for this long.
    pub down_after: Duration,
    /// The leader gives an open task to another aggregator when the task made no progress for this long.
    pub idle_after: Duration,
    /// An operator sends its response again after this time, until the response is certified.
    pub resend: Duration,
    /// Pause after a first failure. It doubles with each further one, up to `retry_most`.
    pub retry_first: Duration,
    /// Longest pause between tries.
    pub retry_most: Duration,
    /// After this time, a transaction without a receipt is replaced by one with a higher fee.
    pub stuck_after: Duration,
    /// This long before a task expires, the aggregator tells the plugin to decide now. Tasks that expire by blocks
    /// ignore it.
    pub final_call: Duration,
    /// Pause between two checks of members, expiries, timers and transactions while there is work.
    pub tick: Duration,
    /// Limit for one HTTP request to another node.
    pub request: Duration,
    /// After this time, the leader gives the vote of a member that is down to a learner.
    pub replace_after: Duration,
    /// After this time without a task that begins or ends, members ask for another leader.
    pub idle_turn: Duration,
    /// Members leave a leader that is due to hand over and has not done so for this long. The times in which they accuse a leader that
    /// holds up tasks, and suspend it, are multiples of this.
    pub overdue: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            down_after: Duration::from_secs(3),
            idle_after: Duration::from_secs(15),
            resend: Duration::from_secs(5),
            retry_first: Duration::from_millis(50),
            retry_most: Duration::from_secs(5),
            stuck_after: Duration::from_secs(60),
            final_call: Duration::from_secs(5),
            tick: Duration::from_millis(100),
            request: Duration::from_secs(10),
            replace_after: Duration::from_secs(600),
            idle_turn: Duration::from_secs(600),
            overdue: Duration::from_secs(60),
        }
    }
}

/// What every part of one AVS gets. The operator's keys and money are not here: only the parts that need them get them.
pub(crate) struct AvsContext {
    pub env: Env,
    pub service: Service,
    pub identity: Identity,
    /// The operator's id, which follows from its BLS key.
    pub operator_id: OperatorId,
    pub ledger: LedgerClient,
    pub group: Group,
    pub chain: Arc<dyn Chain>,
    pub guard: Guard,
    pub versions: LoadedVersions,
    pub operator_sets: OperatorSets,
    /// Threads for curve arithmetic.
    pub bls_pool: Pool,
    /// Threads for calls that wait for an fsync.
    pub io_pool: Pool,
    pub timeouts: Timeouts,
    /// Whether only contract events create tasks.
    pub events_only: bool,
    /// When this node first saw each unsettled task. Lock it only while the ledger is read, or alone.
    pub first_seen: Mutex<Since<TaskId>>,
    pub events: EventFinder,
    pub refusals: Refusals,
    pub counters: Counters,
    pub stop: CancellationToken,
}

impl AvsContext {
    /// Starts some work apart from the caller. When the AVS stops, the work ends at its next `await`, as in a crash: what counts is in
    /// the ledger or in the guard.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<Option<T>> {
        self.env.spawn(self.stop.clone().run_until_cancelled_owned(work))
    }

    /// Starts a part of the AVS that runs until the AVS stops. If it panics, it begins again.
    pub fn drive<Part: Clone + Send + 'static, W: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        part: Part,
        work: impl Fn(Part) -> W + Send + 'static,
    ) {
        self.spawn(Arc::clone(self).despite_panics(move || work(part.clone())));
    }

    /// Does some work to its end. After a panic, waits and begins again.
    pub async fn despite_panics<W: Future<Output = ()>>(self: Arc<Self>, work: impl Fn() -> W) {
        let mut backoff = Backoff::new(&self.timeouts);
        loop {
            let working = work();
            if AssertUnwindSafe(working).catch_unwind().await.is_ok() {
                return;
            }
            self.counters.count("panic", "began-again");
            tracing::error!("a part of this AVS panicked and begins again: please report the panic's message");
            self.env.clock.sleep(backoff.next()).await;
        }
    }

    /// This node's monotonic time.
    pub fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// How long this node has known an unsettled task.
    pub fn age(&self, task: TaskId) -> Duration {
        self.first_seen.lock().age(&task, self.now())
    }

    /// The task in the form that callbacks get.
    pub fn task(&self, spec: &TaskSpec) -> logic::Task {
        logic::Task {
            index: spec.index,
            request: self.observed(spec).map_or_else(|| spec.request.clone(), |observed| observed.request),
            service: self.service.clone(),
            reference_block: spec.reference_block,
            reference_time: spec.reference_time,
        }
    }

    /// The parts of a task's request, if it has observations. Users of other logic can send requests that only look so.
    pub fn observed(&self, spec: &TaskSpec) -> Option<Observed> {
        Observed::decode(&spec.request).filter(|_| self.logic_of(spec).is_none_or(|logic| logic.observer().is_some()))
    }

    /// The observations of a task in the form that callbacks get.
    pub fn seen(&self, spec: &TaskSpec) -> Vec<logic::Observation> {
        let seen = |observed: Observed| {
            self.ledger.read(|state| Some(observed.seen(state.sets.get(&spec.set_digest)?, &spec.quorums)))
        };
        self.observed(spec).and_then(seen).unwrap_or_default()
    }

    /// The version of the logic that must run a task, if it is loaded.
    pub fn logic_of(&self, spec: &TaskSpec) -> Option<Arc<dyn Callbacks>> {
        self.versions.get(spec.bundle_digest)
    }

    /// The version of the logic that runs new tasks, if it is loaded.
    pub fn active_logic(&self) -> Option<Arc<dyn Callbacks>> {
        self.versions.get(self.ledger.read(|state| state.bundle))
    }

    /// Reads a value of the cluster's settings. Returns the type's default while this node has no settings yet.
    pub fn setting<T: Default>(&self, value: impl FnOnce(&Settings) -> T) -> T {
        self.ledger.read(|state| state.settings.as_ref().map(value).unwrap_or_default())
    }

    /// The operators whose nodes get the log from this leader. A member that is marked down because it cannot be elected still signs.
    pub fn reachable_operators(&self) -> BTreeSet<Address> {
        let peers = self.group.health().members;
        let is_heard = |node: NodeId| {
            peers.get(&node).and_then(|peer| peer.silent_for).is_some_and(|silence| silence < self.timeouts.down_after)
        };
        self.ledger.read(|state| {
            let reached = state.members.iter().filter(|(node, member)| !member.down || is_heard(**node));
            reached.map(|(_, member)| member.operator()).collect()
        })
    }

    /// Whether this node leads: a majority has confirmed it, and this node has applied all earlier entries.
    pub fn leads(&self) -> bool {
        leads(self.identity.node, &self.group.leadership().borrow())
    }

    /// Waits until this node leads. Returns the term, or none when the Raft group stops.
    pub async fn wait_to_lead(&self) -> Option<u64> {
        let mut leadership = self.group.leadership();
        Some(leadership.wait_for(|leadership| leads(self.identity.node, leadership)).await.ok()?.term)
    }

    /// Asks the leader for its last applied entry, and waits until this node has applied that entry, too. Returns false
    /// if this takes longer than [`Timeouts::down_after`].
    ///
    /// Without this, a node that was offline would see tasks as open that ended long ago, and answer them.
    pub async fn catch_up(&self) -> bool {
        let catching_up = async {
            let Some(leaders) = self.index_at_leader().await else { return true };
            // An error means that this node applies no more entries.
            self.ledger.changes().wait_for(|applied| *applied >= leaders).await.is_ok()
        };
        self.env.timeout(self.timeouts.down_after, catching_up).await.unwrap_or(false)
    }

    /// Index of the last entry that the leader has applied. None when this node leads, or when the Raft group stops.
    async fn index_at_leader(&self) -> Option<u64> {
        let mut backoff = Backoff::new(&self.timeouts);
        let mut leadership = self.group.leadership();
        loop {
            let known = leadership.borrow_and_update().leader;
            let Some(leader) = known else {
                leadership.changed().await.ok()?;
                continue;
            };
            if leader == self.identity.node {
                return None;
            }
            let asked =
                self.group.ask(leader, requests::APPLIED, bytes::Bytes::new(), self.timeouts.request).await.ok();
            if let Some(applied) = asked.and_then(|answer| serde_json::from_slice(&answer).ok()) {
                return Some(applied);
            }
            self.env.clock.sleep(backoff.next()).await;
        }
    }
}

fn leads(node: NodeId, leadership: &Leadership) -> bool {
    leadership.ready && leadership.leader == Some(node)
}

/// An error as text, for work that only logs it and tries again.
pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Pauses between tries. Each is twice as long as the one before, up to a limit.
pub(crate) struct Backoff {
    next: Duration,
    most: Duration,
}

impl Backoff {
    pub fn new(timeouts: &Timeouts) -> Self {
        Self::up_to(timeouts.retry_most, timeouts)
    }

    pub fn up_to(most: Duration, timeouts: &Timeouts) -> Self {
        Self { next: timeouts.retry_first, most }
    }

    pub fn next(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.most);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_elected_node_leads_only_when_it_is_confirmed_and_has_applied_all_earlier_entries() {
        let works = |(leader, ready)| leads(NodeId(1), &Leadership { term: 2, leader: Some(NodeId(leader)), ready });
        assert_eq!([(1, true), (1, false), (2, true)].map(works), [true, false, false]);
    }

    #[test]
    fn the_pause_after_a_failure_doubles_up_to_a_limit() {
        let mut backoff = Backoff::new(&Timeouts::default());
        let pauses: Vec<u128> = (0..9).map(|_| backoff.next().as_millis()).collect();
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1600, 3200, 5000, 5000]);
    }
}
