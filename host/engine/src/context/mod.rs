//! The context that all components of one AVS share: the ledger, the chain client, the AVS's logic (a plugin or
//! native callbacks), and the timeouts.

pub(crate) mod applications;
pub(crate) mod blocked;
pub(crate) mod blocks;
pub(crate) mod claims;
pub(crate) mod fees;
pub(crate) mod members;
pub(crate) mod pruned;
pub(crate) mod refusals;
pub(crate) mod sightings;
pub(crate) mod since;
pub(crate) mod slow;
pub(crate) mod trial;

use std::collections::BTreeSet;
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_consensus::{Group, Leadership};
use eigenshift_engine_authority::Authority;
use eigenshift_engine_authority::versions::LoadedVersions;
use eigenshift_engine_diagnosis::counters::{Counter, Counters};
use eigenshift_engine_diagnosis::{Event, Reporter};
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_logic::long_calls::LongCalls;
use eigenshift_engine_logic::observed::Observed;
use eigenshift_engine_reads::Reads;
use eigenshift_env::{Backoff, Env, Pool};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Rules, Settings, State};
use eigenshift_types::{
    Address, B256, CollectTree, Identity, NodeId, Service, SigningDomain, TaskIndex, TaskSpec, logic,
};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Span;

use crate::context::applications::ApplicationTasks;
use crate::context::refusals::Refusals;
use crate::context::sightings::Sightings;
use crate::context::slow::SlowWork;
use crate::context::trial::Trial;
use crate::replication::ledger::LedgerClient;

/// How long work waits for a new head. It is half the time in which a member must reply to a ping.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeouts and intervals of this node. They may differ between nodes, because they do not affect results that nodes must agree on.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// The leader marks a member as down when it has not heard from that member for this long. With the default, a leader that the voters
    /// have replaced for its silence is marked down at once. Any other value is a lower bound for that leader too.
    pub down_after: Duration,
    /// The leader reassigns an open task to another aggregator when the task has made no progress for this long.
    pub idle_after: Duration,
    /// Interval at which an operator resends its response until the response key is certified.
    pub resend: Duration,
    /// Initial backoff after a failure. It doubles with each further failure, up to `retry_most`.
    pub retry_first: Duration,
    /// Maximum backoff between attempts.
    pub retry_most: Duration,
    /// After this time, pending transactions are replaced with higher fees even if they meet the gas price.
    pub stuck_after: Duration,
    /// This long before a task expires, the aggregator asks the plugin one last time whether to submit a result. Ignored for tasks that
    /// expire by block count.
    pub final_call: Duration,
    /// Interval at which members, expiries, timers and transactions are checked while there is work.
    pub tick: Duration,
    /// Timeout of one HTTP request to another node.
    pub request: Duration,
    /// When a voter has been down for this long, the leader replaces it with a learner.
    pub replace_after: Duration,
    /// When no task has started or ended for this long, members request a leadership transfer.
    pub idle_turn: Duration,
    /// Members stop following a leader whose leadership transfer is overdue by this long. The delays before members accuse (request a
    /// replacement for) or suspend a leader that stalls tasks are multiples of this value.
    /// Retries of questions, and the accusation of a leader that neglects them, have fixed delays.
    pub overdue: Duration,
}

impl Timeouts {
    pub(crate) const fn backoff(&self) -> Backoff {
        Backoff::new(self.retry_first, self.retry_most)
    }

    /// How long a fault must persist before it counts against the leader. Until then, this node's endpoint may be behind.
    pub(crate) fn suspicion_delay(&self) -> Duration {
        self.overdue / 2
    }

    /// Interval at which members search the chain for events without a task, and the leader advances the cursor.
    pub(crate) fn scan_interval(&self) -> Duration {
        self.overdue / 2
    }

    /// Interval at which members compare an `AvsBase` contract's questions with the ledger. By default, 240 times a day.
    pub(crate) fn tally_interval(&self) -> Duration {
        self.overdue * 6
    }

    /// How long the voters get to reject an invalid task.
    pub(crate) fn rejection_period(&self) -> Duration {
        self.suspicion_delay() * 4
    }

    /// Interval at which members check for work that the leader withholds. At most one signed task is sampled in each.
    pub(crate) fn audit_interval(&self) -> Duration {
        self.overdue / 12
    }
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

#[derive(Clone)]
pub(crate) struct Pools {
    /// Threads for curve arithmetic.
    pub bls: Pool,
    /// Threads for calls that block on an fsync.
    pub io: Pool,
}

/// The handles that all components of one AVS share. None of them can sign, spend, or make the authority accept something: the outbox
/// and the operator's control go only to the components that need them.
pub(crate) struct AvsContext {
    pub env: Env,
    pub pools: Pools,
    pub timeouts: Timeouts,
    pub stop: CancellationToken,
    pub service: Service,
    pub identity: Identity,
    pub ledger: LedgerClient,
    pub group: Group,
    pub chain: Arc<dyn Chain>,
    pub reads: Arc<Reads>,
    pub authority: Arc<Authority>,
    pub diagnosis: Reporter,
    pub long_calls: LongCalls,
    pub slow: SlowWork,
    pub trial: Trial,
    pub refusals: Refusals,
    pub sightings: Sightings,
    pub application_tasks: ApplicationTasks,
}

eigenshift_env::thread_safe!(
    AvsContext: env, pools, timeouts, stop, service, identity, ledger, group, chain, reads, authority, diagnosis,
    long_calls, slow, trial, refusals, sightings, application_tasks,
);

impl AvsContext {
    pub fn versions(&self) -> &LoadedVersions {
        self.authority.versions()
    }

    /// Tells the diagnostic records and the health checks what has happened.
    pub fn report(&self, event: Event<'_>) {
        self.diagnosis.report(event);
    }

    pub const fn counters(&self) -> &Counters {
        &self.diagnosis.counters
    }

    /// Whether a later version has `rollback = false`, and so bars operators from signing anything new under `bundle`.
    pub fn is_barred(&self, state: &State, bundle: B256) -> bool {
        self.versions()
            .is_barred(std::iter::once(&state.bundle).chain(state.former_bundles.iter().rev()).copied(), bundle)
    }

    /// Spawns a background job. When the AVS stops, the job is cancelled at its next `await`, as in a crash. All durable state is in the
    /// ledger or the signing guard.
    pub fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<Option<T>> {
        self.env.spawn(self.stop.clone().run_until_cancelled_owned(work.boxed()))
    }

    /// Spawns a component that runs until the AVS stops, and restarts it if it panics.
    pub fn spawn_supervised<Component: Clone + Send + 'static, W: Future<Output = ()> + Send + 'static>(
        self: &Arc<Self>,
        component: Component,
        work: impl Fn(Component) -> W + Send + 'static,
    ) {
        // With its type erased, all components share one copy of the supervisor's code.
        let work: Box<dyn Fn() -> BoxFuture<'static, ()> + Send> = Box::new(move || work(component.clone()).boxed());
        self.spawn(Arc::clone(self).restart_on_panic(work));
    }

    /// Runs `work` to completion. After a panic, backs off and restarts it.
    pub async fn restart_on_panic<W: Future<Output = ()>>(self: Arc<Self>, work: impl Fn() -> W) {
        let mut backoff = self.timeouts.backoff();
        loop {
            let attempt = work();
            if AssertUnwindSafe(attempt).catch_unwind().await.is_ok() {
                return;
            }
            self.counters().add(Counter::Panic, "began-again");
            tracing::error!("a component of this AVS panicked and will restart: please report the panic message");
            self.env.clock.sleep(backoff.next_delay()).await;
        }
    }

    /// The span for the work of one role on one task.
    ///
    /// The span's level is `ERROR`, so that every line that passes the log filter includes the span. The span repeats the `avs` field,
    /// because a JSON line shows only its innermost span.
    pub fn task_span(&self, index: TaskIndex, role: &'static str) -> Span {
        tracing::error_span!("task", avs = %self.service.avs, index, role)
    }

    /// Updates the polled head if this node has been idle. Call it before work that may follow an idle period.
    pub async fn refresh_head(&self) {
        if self.chain.is_resting() {
            self.env.timeout(REFRESH_TIMEOUT, self.chain.refresh_head()).await;
        }
    }

    /// This node's monotonic time.
    pub fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// Time since this node first saw an unsettled task.
    pub fn age(&self, task: TaskId) -> Duration {
        self.sightings.tasks.lock().age(&task, self.now())
    }

    /// Converts a task to the form that callbacks receive.
    pub fn task(&self, spec: &TaskSpec) -> logic::Task {
        logic::Task {
            index: spec.index,
            request: self.observed(spec).map_or_else(|| spec.request.clone(), |observed| observed.request),
            service: self.service.clone(),
            reference_block: spec.reference_block,
            reference_time: spec.reference_time,
        }
    }

    /// Decodes a task's request if it carries observations (values that operators fetched and signed before the task was created). Returns
    /// none if the task's logic uses no observations, because a user's request may merely happen to have the same encoding.
    pub fn observed(&self, spec: &TaskSpec) -> Option<Observed> {
        Observed::decode(&spec.request).filter(|_| self.logic_of(spec).is_none_or(|logic| logic.observer().is_some()))
    }

    /// A task's observations in the form that callbacks receive. Their stakes are the ledger's, so use them only for dry runs.
    pub fn observations(&self, spec: &TaskSpec) -> Vec<logic::Observation> {
        let convert = |observed: Observed| {
            self.ledger.read(|state| Some(observed.seen(state.sets.get(&spec.set_digest)?, &spec.quorums)))
        };
        self.observed(spec).and_then(convert).unwrap_or_default()
    }

    /// The version of the logic that must run a task, if it is loaded.
    pub fn logic_of(&self, spec: &TaskSpec) -> Option<Arc<dyn Callbacks>> {
        self.versions().get(spec.bundle_digest)
    }

    /// The version of the logic that runs new tasks, if it is loaded.
    pub fn active_logic(&self) -> Option<Arc<dyn Callbacks>> {
        self.versions().get(self.ledger.read(|state| state.bundle))
    }

    /// The longest time that a certified answer may wait for its batch, among the loaded versions of the logic.
    pub fn batch_wait(&self) -> Duration {
        let waits =
            self.versions().digests().into_iter().filter_map(|digest| Some(self.versions().get(digest)?.batch()?.wait));
        waits.max().unwrap_or_default()
    }

    /// Reads one of the cluster's settings. Returns the type's default while this node has no settings yet.
    pub fn setting<T: Default>(&self, value: impl FnOnce(&Settings) -> T) -> T {
        self.ledger.read(|state| state.settings.as_ref().map(value).unwrap_or_default())
    }

    /// The rules of the cluster's ledger version. Do not call this inside a ledger read.
    pub fn rules(&self) -> Rules {
        self.ledger.read(State::rules)
    }

    /// What the host adds to the digests of a task before operators sign them.
    pub fn signing_domain(&self, spec: &TaskSpec) -> SigningDomain {
        let domain = self.setting(|settings| Some(SigningDomain::of(&settings.registry, spec.table_time)));
        domain.unwrap_or(SigningDomain::of_bls(spec.table_time))
    }

    /// The operators whose nodes receive the Raft log from this leader. Includes members that are marked down only because they cannot be
    /// elected leader, since those members still sign responses.
    pub fn reachable_operators(&self) -> BTreeSet<Address> {
        let peers = self.group.health().members;
        let is_responsive = |node: NodeId| {
            peers.get(&node).and_then(|peer| peer.silent_for).is_some_and(|silence| silence < self.timeouts.down_after)
        };
        self.ledger.read(|state| {
            let reachable = state.members.iter().filter(|(node, member)| !member.down || is_responsive(**node));
            reachable.map(|(_, member)| member.operator()).collect_tree()
        })
    }

    /// Whether this node is the leader: a majority of the voters has confirmed its leadership, and this node has applied all earlier
    /// entries.
    pub fn leads(&self) -> bool {
        leads(self.identity.node, &self.group.leadership().borrow())
    }

    /// Waits until this node leads, and returns the term. Returns none when the Raft group stops.
    pub async fn wait_to_lead(&self) -> Option<u64> {
        let mut leadership = self.group.leadership();
        Some(leadership.wait_for(|leadership| leads(self.identity.node, leadership)).await.ok()?.term)
    }
}

fn leads(node: NodeId, leadership: &Leadership) -> bool {
    leadership.ready && leadership.leader == Some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_elected_node_leads_only_once_it_is_ready() {
        let is_leading =
            |(leader, ready)| leads(NodeId(1), &Leadership { term: 2, leader: Some(NodeId(leader)), ready });
        assert_eq!([(1, true), (1, false), (2, true)].map(is_leading), [true, false, false]);
    }
}
