//! The history of a run, and the invariants that are checked against it continuously.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine::settings::Proposal;
use eigenshift_env::sim::WALL_START_MS;
use eigenshift_ledger::queue::Intake;
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, Settings, State, TriggerId};
use eigenshift_types::{B256, Certificate, NodeId, Outcome, ResponseKey, TaskIndex};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cosigners;
use crate::report::fail;

/// How far the time on which the operators agree may be from the true time.
const MAX_CLOCK_SKEW_MS: u64 = 10_000;

/// The minimum delay between two changes of the settings. It is short, so that a run can have several.
pub const SETTINGS_DELAY: Duration = Duration::from_secs(20);

/// The calldata hash of an `Intents` command that lists an invalid task. No task may get such an intent.
pub const INVALID_INTENTS: B256 = B256::repeat_byte(0x66);

/// A check takes linear time, so a ledger with more waiting questions than this is checked only at some entries.
const MAX_WAITING_FOR_EVERY_CHECK: usize = 128;
const SPARSE_CHECK_INTERVAL: u64 = 64;

/// A log entry.
///
/// A term can have several leaders: a leader with a higher node id replaces the others, just as one with a higher term does. So the pair
/// (term, leader id) never decreases in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub term: u64,
    pub leader: u64,
    pub payload: String,
}

#[derive(Default)]
struct History {
    /// Applied log entries by index.
    applied: BTreeMap<u64, Entry>,
    /// The last entry after which a ledger was checked.
    checked: u64,
    /// The terms in which the ledger has scheduled a transfer away from a healthy leader: for rotation, or at the voters' request.
    transfer_terms: BTreeSet<u64>,
    /// Signed digests, keyed by operator, task and response key.
    signed: BTreeMap<(String, String, String), String>,
    /// All signed digests, keyed by operator.
    digests: BTreeMap<String, BTreeSet<String>>,
    /// Whether operators may run unlocks. The run's own judge then decides which second answers are allowed.
    has_unlocks: bool,
    /// The tasks in the batches that operators have signed, each with the number of the operator.
    batched: BTreeSet<(u64, TaskIndex)>,
    certificates: BTreeMap<(TaskId, ResponseKey), Certificate>,
    /// The log index of each slot's first attempt.
    timed: BTreeMap<TriggerId, u64>,
    /// The permanent outcome of each task, and the first log entry after which a node showed it.
    outcomes: BTreeMap<TaskId, (u64, Outcome)>,
    /// The settings of each revision, and when a node first showed them.
    settings: BTreeMap<u64, (u64, Settings)>,
    /// The proposals that an honest operator has proposed or approved.
    wanted: BTreeSet<B256>,
    /// The versions that enough publishers have signed. `None` if the cluster has one publisher.
    fully_signed: Option<BTreeSet<B256>>,
    /// Whether a majority of the operators lowers the cluster's publisher threshold.
    lowers_publisher_threshold: bool,
    /// The nodes whose votes were lost with their disks.
    lost_votes: BTreeSet<NodeId>,
    /// Whether an adversary proposes commands. It can violate the invariants about timers, certificates and outcomes in the ledger.
    is_attacked: bool,
    /// Whether an adversary overwrites the ledgers. No invariant of this module holds from then on.
    is_captured: bool,
    /// The number of signatures, including repeated ones.
    signatures: watch::Sender<u64>,
}

/// The history of all operators. Clones share it.
#[derive(Clone, Default)]
pub struct Truth(Arc<Mutex<History>>);

/// Inserts a value. Returns the earlier one if it differs.
fn differs<K: Ord, V: PartialEq + Clone>(map: &mut BTreeMap<K, V>, key: K, value: V) -> Option<V> {
    let known = map.entry(key).or_insert_with(|| value.clone());
    (*known != value).then(|| known.clone())
}

impl History {
    /// The digests that an operator has signed for any task with this index.
    fn responses(&self, operator: &str, index: TaskIndex) -> Vec<&str> {
        // A task is identified by the `Debug` output of its `GuardedTask`.
        let field = format!(" index: {index},");
        let own = self.signed.iter().filter(|((signer, task, _), _)| signer == operator && task.contains(&field));
        own.map(|(_, digest)| digest.as_str()).collect()
    }

    fn check_publishers(&self, node: NodeId, state: &State) {
        let Some(signed) = self.fully_signed.as_ref().filter(|_| state.settings.is_some()) else { return };
        if !self.lowers_publisher_threshold && state.publisher_threshold != Some(cosigners::THRESHOLD) {
            fail("settings change only as operators want", format_args!("node {node} has another publisher threshold"));
        }
        let is_loaded =
            |digest: &B256| state.bundle_reports.get(digest).is_some_and(|reports| !reports.ready.is_empty());
        let proposed = state.proposals.keys().filter(|digest| !self.lowers_publisher_threshold || is_loaded(digest));
        if let Some(digest) = proposed.chain(state.publications.keys()).find(|digest| !signed.contains(*digest)) {
            fail(cosigners::RULE, format_args!("the ledger of node {node} has {digest}"));
        }
    }

    fn check_settings(&mut self, revision: u64, settings: &Settings, now: u64) {
        if self.settings.contains_key(&revision) {
            return;
        }
        self.settings.insert(revision, (now, settings.clone()));
        let Some((since, before)) = revision.checked_sub(1).and_then(|before| self.settings.get(&before)) else {
            return;
        };
        let is_upgrade = *settings == Settings { ledger_version: before.ledger_version + 1, ..before.clone() };
        let is_wanted = self.wanted.contains(&Proposal::new(revision, settings.clone()).digest());
        let mut thresholds = settings.quorums.thresholds.iter().zip(&before.quorums.thresholds);
        let rules = [
            (is_upgrade || is_wanted, "settings change only as operators want"),
            (thresholds.all(|(now, before)| *now > 50 && now + 10 >= *before), "thresholds fall slowly"),
            // A node that has just started is only observed after a short delay.
            (
                revision == 1
                    || !before.rules().is_runnable()
                    || Duration::from_millis(now + 2000 - since) >= SETTINGS_DELAY,
                "settings rest after a change",
            ),
        ];
        if let Some((_, rule)) = rules.into_iter().find(|(holds, _)| !holds) {
            fail(rule, format_args!("revision {revision} has {settings:?}, {} ms after {before:?}", now - since));
        }
    }
}

impl Truth {
    pub fn expect_attacks(&self) {
        self.0.lock().is_attacked = true;
    }

    pub fn capture(&self) {
        self.0.lock().is_captured = true;
    }

    /// Lets the run replace the settings of the current revision.
    pub fn forget_settings(&self) {
        self.0.lock().settings.clear();
    }

    pub fn is_captured(&self) -> bool {
        self.0.lock().is_captured
    }

    pub fn expect_unlocks(&self) {
        self.0.lock().has_unlocks = true;
    }

    /// All digests that an operator has signed.
    pub fn digests_of(&self, operator: &str) -> BTreeSet<String> {
        self.0.lock().digests.get(operator).cloned().unwrap_or_default()
    }

    pub fn has_responded(&self, operator: &str, index: TaskIndex) -> bool {
        !self.0.lock().responses(operator, index).is_empty()
    }

    /// Records that the operator with this number has signed a batch of these tasks.
    pub fn signed_batch(&self, number: u64, tasks: Vec<TaskIndex>) {
        self.0.lock().batched.extend(tasks.into_iter().map(|index| (number, index)));
    }

    /// Returns a task that an operator has signed in a batch, although its own response is not the certified one. Only for runs without an
    /// adversary, whose batches list only certified responses.
    pub fn batched_despite_dissent(&self, number: u64, operator: &str) -> Option<TaskIndex> {
        let history = self.0.lock();
        let certified: BTreeSet<String> = history.certificates.values().map(|known| known.digest.to_string()).collect();
        let dissents = |index: &TaskIndex| {
            let own = history.responses(operator, *index);
            // The log line of a response is lost if the node crashes right after storing it.
            !own.is_empty() && own.iter().all(|digest| !certified.contains(*digest))
        };
        history.batched.iter().filter(|(signer, _)| *signer == number).map(|(_, index)| *index).find(dissents)
    }

    /// Resets the log history, because a successor cluster starts a new log.
    pub fn begin_successor(&self) {
        let mut history = self.0.lock();
        history.applied.clear();
        history.checked = 1;
    }

    pub fn has_lost_votes(&self, node: NodeId) {
        self.0.lock().lost_votes.insert(node);
    }

    /// Records that a node has started with this id.
    pub fn runs(&self, node: NodeId) {
        if self.0.lock().lost_votes.contains(&node) {
            fail("nobody votes twice under one id", format_args!("node {node} runs again without its votes"));
        }
    }

    /// Records that an honest operator has proposed or approved these settings.
    pub fn wanted(&self, proposal: &Proposal) {
        self.0.lock().wanted.insert(proposal.digest());
    }

    pub fn expect_several_publishers(&self) {
        self.0.lock().fully_signed.get_or_insert_default();
    }

    pub fn expect_lower_publisher_threshold(&self) {
        self.0.lock().lowers_publisher_threshold = true;
    }

    /// Records that enough publishers have signed a version.
    pub fn fully_signed(&self, digest: B256) {
        self.0.lock().fully_signed.get_or_insert_default().insert(digest);
    }

    /// Records that a node has applied a log entry.
    pub fn applied(&self, node: u64, index: u64, entry: Entry) {
        let mut history = self.0.lock();
        if history.is_captured {
            return;
        }
        let other = differs(&mut history.applied, index, entry.clone());
        let leader_id = |entry: &Entry| (entry.term, entry.leader);
        let before = history.applied.range(..index).next_back().map_or((0, 0), |(_, before)| leader_id(before));
        drop(history);
        if before > leader_id(&entry) {
            fail(
                "leadership never goes back",
                format_args!(
                    "entry {index} is of (term, leader) {:?}, the one before of {before:?}",
                    leader_id(&entry)
                ),
            );
        }
        if let Some(other) = other {
            fail(
                "a committed entry never changes",
                format_args!("node {node} applied {entry:?} as entry {index}, before it was {other:?}"),
            );
        }
    }

    /// Records that an operator has signed a response.
    pub fn signed(&self, operator: String, task: String, key: String, digest: String) {
        let mut history = self.0.lock();
        let other = differs(&mut history.signed, (operator.clone(), task.clone(), key), digest.clone());
        let other = other.filter(|_| !history.has_unlocks && !history.is_captured);
        history.digests.entry(operator.clone()).or_default().insert(digest.clone());
        history.signatures.send_modify(|count| *count += 1);
        drop(history);
        if let Some(other) = other {
            fail(
                "nobody signs two answers",
                format_args!("operator {operator} signed {digest} for {task}, before {other}"),
            );
        }
    }

    /// Changes whenever an operator signs, before the signature leaves the node.
    pub fn signatures(&self) -> watch::Receiver<u64> {
        self.0.lock().signatures.subscribe()
    }

    /// Index of the last entry that any node has applied.
    pub fn last_applied(&self) -> u64 {
        let history = self.0.lock();
        history.applied.last_key_value().map_or(history.checked, |(index, _)| *index)
    }

    /// How many of these terms were meant to end. Each explains one further term.
    pub fn planned_transfers(&self, terms: Range<u64>) -> u64 {
        self.0.lock().transfer_terms.iter().filter(|term| terms.contains(*term)).count() as u64
    }

    /// Checks a node's copy of the ledger. `now` is the true time, in milliseconds since 1970.
    pub fn check(&self, node: NodeId, state: &State, now: u64) {
        let mut history = self.0.lock();
        if history.is_captured {
            return;
        }
        history.checked = history.checked.max(state.applied);
        if state.rotation.is_moving() && state.is_healthy(state.leader) {
            history.transfer_terms.insert(state.term);
        }
        if let Some(settings) = &state.settings {
            history.check_settings(state.settings_revision, settings, now);
        }
        history.check_publishers(node, state);
        if state.queue.waiting.len() > MAX_WAITING_FOR_EVERY_CHECK
            && !state.applied.is_multiple_of(SPARSE_CHECK_INTERVAL)
        {
            return;
        }
        if let Some(broken) = violated_invariant(state, history.is_attacked) {
            fail("the ledger is consistent", format_args!("at node {node}, entry {}: {broken}", state.applied));
        }
        if history.is_attacked {
            return;
        }
        for slot in state.triggers.iter().chain(state.plans.keys()) {
            if slot.begins_after(now + MAX_CLOCK_SKEW_MS)
                || matches!(slot, TriggerId::Timer { start, .. } if *start < WALL_START_MS - MAX_CLOCK_SKEW_MS)
            {
                fail("timers follow the time", format_args!("node {node} has a task for {slot:?} at {now}"));
            }
        }
        for task in state.tasks.values() {
            if let (TriggerId::Timer { .. }, Some(other)) =
                (&task.trigger, differs(&mut history.timed, task.trigger.clone(), task.first_created_at))
            {
                fail(
                    "a timer's slot makes one task",
                    format_args!("{:?} made {:?} at node {node}, before {other:?}", task.trigger, task.id()),
                );
            }
            for (key, certificate) in &task.certificates {
                if let Some(other) = differs(&mut history.certificates, (task.id(), key.clone()), certificate.clone()) {
                    fail(
                        "a certificate never changes",
                        format_args!("task {:?} has {certificate:?} at node {node}, before {other:?}", task.id()),
                    );
                }
            }
            let Phase::Closed(outcome) = &task.phase else { continue };
            let is_final = !matches!(outcome, Outcome::Finalized { .. });
            let broken = match history.outcomes.get(&task.id()) {
                Some((_, before)) if before == outcome => false,
                // A reorg can drop the receipt, and the task then gets a different outcome. A lagging node sees that change later.
                Some((since, _)) => is_final || *since <= state.applied,
                None => false,
            };
            if broken {
                let before = history.outcomes.get(&task.id());
                fail(
                    "a task ends once",
                    format_args!("task {:?} ended as {outcome:?} at node {node}, before {before:?}", task.id()),
                );
            }
            if is_final {
                let (since, _) = history.outcomes.entry(task.id()).or_insert_with(|| (state.applied, outcome.clone()));
                *since = state.applied.min(*since);
            }
        }
    }
}

/// Returns the first violated invariant of [`State`].
fn violated_invariant(state: &State, is_attacked: bool) -> Option<&'static str> {
    let settings = state.settings.as_ref()?;
    let ended: BTreeSet<TaskIndex> = state.ended.iter().copied().collect();
    let closed: BTreeSet<TaskIndex> =
        state.tasks.iter().filter(|(_, task)| !task.is_live()).map(|(index, _)| *index).collect();
    let unsettled: BTreeSet<TaskIndex> =
        state.tasks.iter().filter(|(_, task)| task.is_unsettled()).map(|(index, _)| *index).collect();
    let durable = &state.queue.durable;
    let positions = [durable.floor, durable.sweep, state.queue.cursor];
    // A waiting task may lose its set, and may then be closed without it.
    let mut with_sets = state.tasks.values().filter(|task| task.is_live());
    let rules = [
        // The voters reopen a task with a false certificate, even beyond the limit of open tasks.
        (is_attacked || state.live_tasks().count() <= settings.max_open_tasks as usize, "too many tasks are open"),
        (ended.len() == state.ended.len(), "a task is twice in the list of ended ones"),
        (ended == closed, "the list of ended tasks is not that of the closed ones"),
        (state.queue.marks.len() <= settings.max_marks(), "too many events are marked"),
        (positions.into_iter().flatten().is_sorted(), "floor, sweep and cursor are out of order"),
        (durable.declined.len() <= settings.max_declined(), "too many declined questions are kept"),
        (
            state.queue.waiting.keys().all(|id| {
                state.intake(id) == Intake::Deferred || state.task_of(id).is_some() || !state.plans.is_empty()
            }),
            "the task of a waiting question is missing",
        ),
        (
            state
                .unsettled_tasks()
                .flat_map(|task| &task.intents)
                .all(|intent| intent.calldata_hash != INVALID_INTENTS),
            "a batch's intent is recorded for only some of its tasks",
        ),
        (unsettled == state.unsettled, "the index of unsettled tasks is wrong"),
        (with_sets.all(|task| state.sets.contains_key(&task.spec.set_digest)), "an operator set is missing"),
    ];
    rules.into_iter().find(|(holds, _)| !holds).map(|(_, broken)| broken)
}
