//! Decides which work gets the cluster's capacity. The functions here do no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_reads::operator_sets;
use eigenshift_engine_reads::source_events::is_of_chain;
use eigenshift_ledger::queue::{Position, QuestionId};
use eigenshift_ledger::{Member, State, Task, TriggerId};
use eigenshift_types::{Address, OperatorSet, Quorums};

use crate::context::fees::nobody_can_pay;

/// Half of the plans that the ledger holds.
const MAX_APPLICATION_PLANS: usize = 32;

/// What waits for capacity at this leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Demand {
    /// The term in which this node leads, provided that no event or timer is waiting.
    pub idle_term: Option<u64>,
    /// For each chain, the position of the waiting event. The key is none for the AVS's own chain.
    events: BTreeMap<Option<u64>, Position>,
    /// Whether a retry is waiting. Capacity for one task is then reserved.
    pub has_retry: bool,
    /// Whether a slot is due. Events and requests then leave capacity for its task.
    pub has_slot: bool,
    /// Whether the last task that this node created came from a request.
    pub last_was_request: bool,
}

impl Demand {
    pub fn set_event(&mut self, chain_id: Option<u64>, position: Option<Position>) {
        self.events.remove(&chain_id);
        self.events.extend(position.map(|position| (chain_id, position)));
    }

    /// Whether an event or a timer is waiting. A new leader assumes so until it has looked.
    pub fn has_triggers(&self, term: u64) -> bool {
        self.idle_term != Some(term) || !self.events.is_empty()
    }
}

/// Work that asks for capacity.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// An event that a reorg has moved. Its task replaces a live one.
    Replacement,
    /// A waiting question.
    Retry,
    Event(Position),
    Timer,
    /// `has_task_source` says whether the plugin can have events or timers.
    Request {
        has_task_source: bool,
    },
    /// An application's request, before it competes as a [`Work::Request`].
    Application(ApplicationShare),
}

impl Work {
    /// `block` is the number of an event's block.
    pub fn of(state: &State, id: &TriggerId, block: u64, has_task_source: bool) -> Self {
        match QuestionId::of_trigger(id, block) {
            Some(_) if state.live_tasks().any(|task| is_previous(task, id)) => Self::Replacement,
            Some(question) if state.queue.waiting.contains_key(&question) => Self::Retry,
            Some(question) => Self::Event(question.position),
            None if matches!(id, TriggerId::Timer { .. }) => Self::Timer,
            None => Self::Request { has_task_source },
        }
    }
}

/// The capacity that applications use.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ApplicationShare {
    /// Their live tasks, including those that their transactions have created on chain.
    pub tasks: usize,
    pub plans: usize,
    /// Requests that are becoming a task or a plan.
    pub creating: usize,
    /// Whether an event, a timer or an administrator's request is waiting.
    pub is_contested: bool,
}

/// The ledger's limit on open tasks, and its use.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Capacity {
    term: u64,
    max_open: usize,
    live: usize,
    is_transfer_due: bool,
}

impl Capacity {
    pub fn of(state: &State) -> Self {
        Self {
            term: state.term,
            max_open: state.settings.as_ref().map_or(0, |settings| settings.max_open_tasks as usize),
            live: state.live_tasks().count(),
            is_transfer_due: state.rotation.is_moving(),
        }
    }

    /// How many more tasks may be open.
    pub const fn free(self) -> usize {
        self.max_open.saturating_sub(self.live)
    }

    /// How many more tasks the ledger would accept now.
    pub const fn available(self) -> usize {
        if self.is_transfer_due { 0 } else { self.free() }
    }
}

/// Whether the leader may start `work` now.
pub(crate) fn admits(capacity: Capacity, demand: &Demand, work: Work) -> bool {
    let for_retries = usize::from(demand.has_retry);
    let has_unreserved = capacity.available() > for_retries + usize::from(demand.has_slot);
    match work {
        Work::Replacement => true,
        Work::Retry => capacity.available() > 0,
        Work::Timer => capacity.available() > for_retries,
        // An older event of another chain goes first, or the voters would take it for withheld.
        Work::Event(own) => {
            has_unreserved
                && demand.events.iter().all(|(chain, other)| own <= *other || is_of_chain(own.log_index, *chain))
        }
        // Any member may send requests, so they get at most every second task while events or timers wait.
        Work::Request { has_task_source } => {
            has_unreserved && !(has_task_source && demand.last_was_request && demand.has_triggers(capacity.term))
        }
        // Applications get at most half of the tasks, but at least one. While others wait, they get none of the second half.
        Work::Application(ApplicationShare { tasks, plans, creating, is_contested }) => {
            let half = capacity.max_open / 2;
            tasks + plans + creating < half.max(1)
                && plans + creating < MAX_APPLICATION_PLANS
                && (!is_contested || capacity.live + creating < half)
        }
    }
}

/// Whether `task` was created for an event of the same transaction as `id`, before a reorg moved that transaction to
/// another block or dropped its answer.
pub(super) fn is_previous(task: &Task, id: &TriggerId) -> bool {
    match (&task.trigger, id) {
        (
            TriggerId::Event { tx: former, block_hash: before, .. },
            TriggerId::Event { tx: current, block_hash: now, .. },
        ) => {
            former == current
                && task.trigger.source_event() == id.source_event()
                && (before != now || (task.trigger == *id && !task.certificates.is_empty()))
        }
        _ => false,
    }
}

/// Returns a message if the current members cannot reach the stake threshold in some quorum. Only current members count, because an
/// operator that joins later does not respond to earlier tasks.
fn missing_stake(state: &State, set: &OperatorSet, quorums: &Quorums) -> Option<Reason> {
    let missing = operator_sets::missing_stake(set, quorums, state.members.values().map(Member::operator))?;
    let absent =
        set.operators.iter().map(|record| record.address).filter(|account| state.member_of(*account).is_none());
    let absent: Vec<String> = absent.take(3).map(|account| account.to_string()).collect();
    Some(Reason::new(Cause::DepartedStake, format_args!("{missing}; not members: {}", absent.join(", "))))
}

/// Returns a message if the members, or the operators among them that are `up`, cannot reach the stake threshold in some quorum.
pub(crate) fn lacks_stake(state: &State, set: &OperatorSet, up: &BTreeSet<Address>) -> Option<Reason> {
    let quorums = &state.settings.as_ref()?.quorums;
    let missing_while_up = || operator_sets::missing_stake(set, quorums, up.iter().copied());
    missing_stake(state, set, quorums)
        .or_else(|| Some(Reason::plain(format_args!("too few operators are up: {}", missing_while_up()?))))
}

/// Returns a reason if no member can pay for a transaction. New tasks would then only fail, and fill the queue of waiting questions.
pub(crate) fn lacks_funds(state: &State) -> Option<Reason> {
    (state.deadline_ms().is_some() && nobody_can_pay(state))
        .then(|| Reason::plain("no operator can pay for a transaction"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::Sim;

    const EIGHT: Capacity = Capacity { term: 2, max_open: 8, live: 0, is_transfer_due: false };
    const REQUEST: Work = Work::Request { has_task_source: true };

    #[test]
    fn a_due_slot_gets_the_last_task_before_events_and_requests() {
        let demand = Demand { has_slot: true, ..Demand::default() };
        let all = [Work::Timer, Work::Event(Position::start_of(1)), REQUEST];
        assert_eq!(all.map(|work| admits(Capacity { live: 7, ..EIGHT }, &demand, work)), [true, false, false]);
    }

    #[test]
    fn a_waiting_retry_gets_the_last_task_and_a_replacement_needs_none() {
        let all = [Work::Replacement, Work::Retry, Work::Event(Position::start_of(1)), Work::Timer, REQUEST];
        let admitted =
            |capacity, has_retry| all.map(|work| admits(capacity, &Demand { has_retry, ..Demand::default() }, work));
        assert_eq!(admitted(Capacity { live: 7, ..EIGHT }, false), [true; 5]);
        assert_eq!(admitted(Capacity { live: 7, ..EIGHT }, true), [true, true, false, false, false]);
        for full in [Capacity { live: 8, ..EIGHT }, Capacity { is_transfer_due: true, ..EIGHT }] {
            assert_eq!(admitted(full, false), [true, false, false, false, false]);
        }
    }

    #[test]
    fn an_event_waits_only_for_older_events_of_other_chains() {
        let mut demand = Demand::default();
        demand.set_event(None, Some(Position::start_of(1)));
        demand.set_event(Some(10), Some(Position::start_of(5)));
        assert_eq!([4, 6].map(|block| admits(EIGHT, &demand, Work::Event(Position::start_of(block)))), [true, false]);
    }

    #[test]
    fn requests_alternate_with_waiting_triggers() {
        let admitted = |idle_term, last_was_request, work| {
            admits(EIGHT, &Demand { idle_term, last_was_request, ..Demand::default() }, work)
        };
        assert_eq!([None, Some(1), Some(2)].map(|term| admitted(term, true, REQUEST)), [false, false, true]);
        assert!(admitted(None, false, REQUEST));
        assert!(admitted(None, true, Work::Request { has_task_source: false }));
    }

    #[test]
    fn applications_get_half_of_the_capacity_and_yield_to_other_triggers() {
        let none = ApplicationShare::default();
        let contested = ApplicationShare { is_contested: true, ..none };
        let cases = [
            (8, 7, ApplicationShare { tasks: 3, ..none }, true),
            (8, 4, ApplicationShare { tasks: 4, ..none }, false),
            (8, 2, ApplicationShare { tasks: 2, plans: 1, creating: 1, ..none }, false),
            (8, 3, contested, true),
            (8, 4, contested, false),
            (1, 0, none, true),
            (1, 0, ApplicationShare { creating: 1, ..none }, false),
            (1, 0, contested, false),
            (256, 0, ApplicationShare { plans: MAX_APPLICATION_PLANS, ..none }, false),
        ];
        for (max_open, live, share, expected) in cases {
            let capacity = Capacity { max_open, live, ..EIGHT };
            assert_eq!(
                admits(capacity, &Demand::default(), Work::Application(share)),
                expected,
                "{capacity:?} {share:?}"
            );
        }
    }

    #[test]
    fn no_task_is_created_while_members_lack_the_stake() {
        let mut sim = Sim::with(|_| {});
        let quorums = Quorums { numbers: vec![0], thresholds: vec![67] };
        let missing = |sim: &Sim| missing_stake(sim.state(), &sim.set, &quorums);
        // Each of the four has 100. It does not matter whether a member is up.
        sim.log_as(0, &sim.remove(1));
        assert_eq!(missing(&sim), None);
        sim.log_as(0, &sim.remove(2));
        let why = missing(&sim).unwrap().to_string();
        assert!(why.contains("their stake in quorum 0 is 200 of 400, and 67 % are needed"), "{why}");
    }
}
