#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests panic on unexpected values")]

use eigenshift_ledger::command::{Cause, PlanTask};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::state::PlannedTask;
use eigenshift_ledger::{Command, Phase};
use eigenshift_testing::ledger::{Sim, block};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{Address, B256, Bytes, Outcome};

use super::*;

/// What the test's nodes know besides the ledger.
#[derive(Default)]
struct Nodes {
    first_seen: Since<TaskId>,
    is_starting: bool,
    second: u64,
}

impl Nodes {
    fn duties(&mut self, state: &State, node: NodeId) -> Duties {
        let leads = state.leader == node;
        let now = Duration::from_secs(self.second);
        let local = LocalState { node, leads, caught_up: !self.is_starting, now };
        next(state, &local, &mut self.first_seen)
    }
}

/// How many tasks a node responds to, aggregates and submits, and how many plans it follows.
fn count(state: &State, node: NodeId) -> [usize; 4] {
    let Duties { respond, aggregate, submit, follow } = Nodes::default().duties(state, node);
    [respond.len(), aggregate.len(), submit.len(), follow.values().filter(|leads| **leads).count()]
}

/// A cluster with one open task, its aggregator, and another node.
fn with_task(submits: bool) -> (Sim, NodeId, NodeId) {
    let mut sim = Sim::new(Mode::Leadership);
    sim.log_as(0, &sim.create(0, submits));
    let aggregator = sim.operators[0].node;
    let other = sim.operators[1].node;
    (sim, aggregator, other)
}

#[test]
fn all_members_respond_and_only_the_aggregator_aggregates_and_submits() {
    let (sim, aggregator, other) = with_task(true);
    let mut state = sim.state().clone();
    assert_eq!([aggregator, other].map(|node| count(&state, node)), [[1, 1, 1, 0], [1, 0, 0, 0]]);
    let task = state.tasks.get_mut(&0).unwrap();
    (task.phase, task.disputed) = (Phase::Closed(Outcome::Finalized { tx: B256::ZERO, block: block(9) }), true);
    assert_eq!([aggregator, other].map(|node| count(&state, node)), [[0, 0, 1, 0], [0; 4]], "its receipt is disputed");

    let (mut sim, aggregator, _) = with_task(false);
    assert_eq!(count(sim.state(), aggregator), [1, 1, 0, 0], "the result stays off chain");
    sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
    assert_eq!(count(sim.state(), aggregator), [0; 4]);
}

#[test]
fn a_node_that_has_not_caught_up_skips_only_responding() {
    let (sim, aggregator, _) = with_task(true);
    let duties = Nodes { is_starting: true, ..Nodes::default() }.duties(sim.state(), aggregator);
    assert_eq!((duties.respond.len(), duties.aggregate.len(), duties.submit.len()), (0, 1, 1));
}

#[test]
fn reassignment_moves_the_duties_but_keeps_the_task_age() {
    let (mut sim, aggregator, other) = with_task(true);
    let mut nodes = Nodes { second: 10, ..Nodes::default() };
    let id = sim.state().tasks[&0].id();
    assert_eq!(nodes.duties(sim.state(), other).respond[&id].aggregator, aggregator);
    sim.elect(1);
    sim.log_as(1, &Command::Down { node: aggregator });
    sim.log_as(1, &Command::Assign { task: 0, aggregator: other, assignment_epoch: 1, idle: false });
    nodes.second = 50;
    let duties = nodes.duties(sim.state(), other);
    let destination = &duties.respond[&id];
    assert_eq!((destination.aggregator, destination.assignment_epoch, duties.aggregate[&0].0), (other, 1, 1));
    assert_eq!(destination.url.as_ref(), Some(&sim.state().members[&other].join.join.http_url));
    assert_eq!(duties.submit[&id].since, Duration::from_secs(10));
    assert_eq!(count(sim.state(), aggregator), [1, 0, 0, 0]);
}

#[test]
fn a_certificate_and_an_intent_wake_their_workers() {
    let (mut sim, aggregator, _) = with_task(true);
    let mut nodes = Nodes::default();
    let id = sim.state().tasks[&0].id();
    let counts = |nodes: &mut Nodes, sim: &Sim| {
        let duties = nodes.duties(sim.state(), aggregator);
        (duties.respond[&id].certified.len(), duties.submit[&id].certificates, duties.submit[&id].intents)
    };
    assert_eq!(counts(&mut nodes, &sim), (0, 0, 0));
    sim.log_as(0, &sim.certify(0, "k", &[0, 1, 2], 1));
    sim.log_as(0, &sim.intent(0, 3, 1));
    assert_eq!(counts(&mut nodes, &sim), (1, 1, 1));
}

#[test]
fn only_the_leader_follows_a_plan() {
    let sim = Sim::new(Mode::Assignment);
    let mut state = sim.state().clone();
    let id = TriggerId::Request { key: "a".to_owned() };
    let cause = Cause { id: id.clone(), trigger: Trigger::Request(Bytes::new()), block: block(1) };
    let latest = PlanTask { cause, sender: Address::ZERO, nonce: 0, tx: B256::ZERO };
    state.plans.insert(id, PlannedTask { latest, txs: vec![B256::ZERO] });
    assert_eq!([0, 1].map(|operator| count(&state, sim.operators[operator].node)), [[0, 0, 0, 1], [0; 4]]);
}
