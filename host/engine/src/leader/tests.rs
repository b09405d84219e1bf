//! The leader's rules, on a cluster of four operators whose log the test writes.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests stop at the first surprise")]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_consensus::{Peer, PeerHealth};
use eigenshift_ledger::command::{ComplaintKind, HealthIssue};
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy, Settings};
use eigenshift_ledger::{Command, State};
use eigenshift_testing::ledger::{Sim, block, sign_hash};
use eigenshift_types::join::OUTBOUND_RAFT_URL;
use eigenshift_types::{B256, NodeId, Outcome};

use super::membership::{Change, Group, missing_changes};
use super::next::{LeaderState, LeaderView, next, next_check_delay, successor};
use crate::context::Timeouts;
use crate::context::since::Since;
use crate::replication::replica::peer;

const TIMEOUTS: Timeouts = Timeouts {
    down_after: Duration::from_secs(3),
    idle_after: Duration::from_secs(15),
    tick: Duration::from_millis(100),
    resend: Duration::ZERO,
    retry_first: Duration::ZERO,
    retry_most: Duration::ZERO,
    stuck_after: Duration::from_secs(60),
    final_call: Duration::ZERO,
    request: Duration::ZERO,
    replace_after: Duration::ZERO,
    idle_turn: Duration::ZERO,
    overdue: Duration::ZERO,
};

/// A leader, which runs operator 0's node, at second 100.
struct Leader {
    sim: Sim,
    local: LeaderState,
    view: LeaderView,
}

impl Leader {
    /// All members have just replied.
    fn of(sim: Sim) -> Self {
        let responsive = PeerHealth { voter: true, silent_for: Some(Duration::ZERO) };
        let peers = sim.operators.iter().map(|operator| (operator.node, responsive.clone())).collect();
        let now = Duration::from_secs(100);
        let view = LeaderView {
            node: sim.operators[0].node,
            peers,
            stopped: BTreeSet::new(),
            predecessor: None,
            head: block(10),
            head_time: 0,
            pace: None,
            extra_times: BTreeMap::new(),
            working: BTreeSet::new(),
            first_seen: Since::default(),
            batch_wait: Duration::ZERO,
            fees_calm_for: Duration::MAX,
            now,
        };
        let mut local = LeaderState::default();
        local.lead(1, now);
        Self { sim, local, view }
    }

    fn with(change: impl FnOnce(&mut Settings)) -> Self {
        Self::of(Sim::with(|settings| {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 8;
            change(settings);
        }))
    }

    fn node(&self, operator: usize) -> NodeId {
        self.sim.operators[operator].node
    }

    fn hears(&mut self, operator: usize, silent_for: Option<u64>) {
        let node = self.node(operator);
        self.view.peers.get_mut(&node).unwrap().silent_for = silent_for.map(Duration::from_secs);
    }

    /// Creates a task, and returns the operator that aggregates it.
    fn create(&mut self, index: u32) -> usize {
        let create = self.sim.create(index, true);
        self.sim.log_as(0, &create);
        let aggregator = self.sim.state().tasks[&index].aggregator;
        self.sim.operators.iter().position(|operator| operator.node == aggregator).unwrap()
    }

    /// Creates tasks until another operator aggregates one. Returns that task and the operator.
    fn create_for_another(&mut self) -> (u32, usize) {
        let create = |index| {
            self.sim.log_as(0, &Command::Rotate);
            (index, self.create(index))
        };
        (0..8).map(create).find(|(_, aggregator)| *aggregator != 0).unwrap()
    }

    /// Creates a task for another aggregator, of a bundle whose calls may take 300 s. The leader's own call is running.
    fn create_slow(&mut self) -> u32 {
        let (index, _) = self.create_for_another();
        let task = self.sim.state().tasks[&index].clone();
        self.view.extra_times.insert(task.spec.bundle_digest, Duration::from_secs(300));
        self.view.working.insert(task.id());
        self.view.first_seen.see([task.id()], self.view.now);
        index
    }

    /// What the leader logs after so many more seconds. Digests of the state are left out.
    fn after(&mut self, seconds: u64) -> Vec<Command> {
        self.view.now += Duration::from_secs(seconds);
        let commands = next(self.sim.state(), &self.view, &mut self.local, &TIMEOUTS, |_| false);
        commands.into_iter().filter(|command| !matches!(command, Command::StateDigest { .. })).collect()
    }

    fn log(&mut self, commands: &[Command]) {
        for command in commands {
            self.sim.log_as(0, command);
        }
    }

    fn sleeps(&self) -> Duration {
        next_check_delay(self.sim.state(), &self.view, &self.local, &TIMEOUTS)
    }
}

#[test]
fn a_silent_member_is_marked_as_down_and_one_at_a_time() {
    let mut leader = Leader::with(|_| {});
    let [second, third] = [1, 2].map(|operator| Command::Down { node: leader.node(operator) });
    leader.hears(1, Some(2));
    // Nobody has ever heard operator 2. It counts from when the leader began.
    leader.hears(2, None);
    assert_eq!(leader.after(0), []);
    leader.hears(1, Some(3));
    assert_eq!(leader.after(2), std::slice::from_ref(&second));
    leader.log(&[second]);
    assert_eq!(leader.after(0), []);
    assert_eq!(leader.after(1), std::slice::from_ref(&third));
    leader.log(&[third]);
    assert_eq!(leader.after(9), [], "nobody has heard them since");
    leader.local.lead(2, leader.view.now);
    assert_eq!(leader.after(0), [], "a new leader waits for a sign of life, too");
    let unknown = leader.node(2);
    leader.view.peers.remove(&unknown);
    assert_eq!(leader.after(0), []);
    leader.hears(1, Some(0));
    assert_eq!(leader.after(0), [Command::Up { node: leader.node(1) }]);
    leader.hears(3, Some(3));
    assert_eq!(leader.after(0).len(), 1, "the other member may reply while this is committed");
}

#[test]
fn a_predecessors_silence_counts_from_when_it_began() {
    let mut leader = Leader::with(|_| {});
    let node = leader.node(2);
    leader.hears(1, None);
    leader.hears(2, None);
    leader.view.predecessor = Some((node, TIMEOUTS.down_after));
    assert_eq!(leader.after(0), [Command::Down { node }]);
}

#[test]
fn the_leader_counts_as_up_without_a_heartbeat_from_itself() {
    let mut leader = Leader::with(|_| {});
    leader.hears(0, None);
    assert_eq!((leader.after(0), leader.after(9)), (vec![], vec![]));
    leader.sim.elect(1);
    leader.sim.log_as(1, &Command::Down { node: leader.node(0) });
    assert_eq!(leader.after(0), [Command::Up { node: leader.node(0) }]);
}

#[test]
fn a_member_that_could_not_be_elected_stays_down_during_its_cooldown() {
    let mut leader = Leader::with(|_| {});
    let node = leader.node(3);
    let mut marks = |in_cooldown: bool| {
        next(leader.sim.state(), &leader.view, &mut leader.local, &TIMEOUTS, |_| in_cooldown)[0].clone()
    };
    assert!(matches!(marks(true), Command::Down { .. }));
    leader.log(&[Command::Down { node }]);
    assert_eq!(leader.after(0), [Command::Up { node }]);
}

#[test]
fn tasks_are_reassigned_from_a_missing_or_unhealthy_aggregator_but_not_a_stopping_one() {
    let mut leader = Leader::with(|_| {});
    let (index, aggregator) = leader.create_for_another();
    let node = leader.node(aggregator);
    let moves = |commands: Vec<Command>| {
        let moves = |command: &Command| match command {
            Command::Assign { task, aggregator, idle: false, .. } => *task == index && *aggregator != node,
            _ => false,
        };
        commands.iter().any(moves)
    };
    let unhealthy = |obstacle| Command::Fitness { node, obstacle: Some(obstacle) };
    leader.sim.log_as(aggregator, &unhealthy(HealthIssue::Stopping));
    assert_eq!(leader.after(0), []);
    leader.sim.log_as(aggregator, &unhealthy(HealthIssue::NoFunds));
    assert!(moves(leader.after(0)));
    // If nobody is fit, it keeps the task.
    for other in 0..4 {
        let health_report = Command::Fitness { node: leader.node(other), obstacle: Some(HealthIssue::NoFunds) };
        leader.sim.log_as(other, &health_report);
    }
    assert_eq!((leader.after(0), leader.after(20)), (vec![], vec![]));
    leader.sim.log_as(aggregator, &unhealthy(HealthIssue::Stopping));
    leader.log(&[Command::Down { node }]);
    leader.hears(aggregator, Some(9));
    assert!(moves(leader.after(0)));
    let mut state = leader.sim.state().clone();
    state.members.remove(&node);
    assert!(moves(next(&state, &leader.view, &mut leader.local, &TIMEOUTS, |_| false)), "it is no member any more");
}

#[test]
fn a_pending_transaction_keeps_its_aggregator_through_a_fee_spike() {
    let mut leader = Leader::with(|_| {});
    let (index, aggregator) = leader.create_for_another();
    leader.sim.log_as(aggregator, &leader.sim.certify(index, "k", &[0, 1, 2], 1));
    leader.sim.log_as(aggregator, &leader.sim.intent(index, 3, 1));
    let moves = |leader: &mut Leader, seconds| {
        leader.after(seconds).iter().any(|command| matches!(command, Command::Assign { task, .. } if *task == index))
    };
    let report = |leader: &mut Leader, operator, obstacle| {
        leader.sim.log_as(operator, &Command::Fitness { node: leader.node(operator), obstacle });
    };
    let too_high = Some(HealthIssue::ConfigurationRefuses);
    report(&mut leader, aggregator, too_high);
    assert!(!moves(&mut leader, 0) && !moves(&mut leader, 4), "the others have not seen the block yet");
    (0..4).for_each(|operator| report(&mut leader, operator, too_high));
    leader.view.fees_calm_for = Duration::ZERO;
    assert!(!moves(&mut leader, 3600));
    report(&mut leader, 0, None);
    assert!(!moves(&mut leader, 0) && !moves(&mut leader, 4));
    assert!(moves(&mut leader, 1), "another member has a higher limit");
}

#[test]
fn a_task_without_progress_is_reassigned_after_a_timeout() {
    let mut leader = Leader::with(|settings| settings.expiry = Expiry::Ms(600_000));
    // The leader's own tasks stay with it.
    let (index, operator) = leader.create_for_another();
    let moved = |commands: Vec<Command>| {
        let is_idle = |command: &Command| matches!(command, Command::Assign { task, idle: true, .. } if *task == index);
        commands.iter().any(is_idle)
    };
    assert!(!moved(leader.after(0)));
    assert!(!moved(leader.after(14)));
    assert!(!leader.local.lead(1, leader.view.now));
    let assign = leader.after(1);
    let next = leader.node((operator + 1) % 4);
    assert_eq!(assign, [Command::Assign { task: index, aggregator: next, assignment_epoch: 1, idle: true }]);
    leader.log(&assign);
    assert!(!moved(leader.after(0)), "the next aggregator has as much time");
    assert_eq!([1, 2].map(|term| leader.local.lead(term, leader.view.now)), [false, true]);
    assert!(!moved(leader.after(15)), "so it has under a new leader");
}

#[test]
fn the_aggregator_of_a_slow_task_is_idle_from_the_end_of_the_leaders_own_call_or_of_the_limit() {
    for (call_seconds, expected) in [(1, 16), (90, 105), (1000, 315)] {
        let mut leader = Leader::with(|_| {});
        let index = leader.create_slow();
        let is_move = |command: &Command| matches!(command, Command::Assign { task, .. } if *task == index);
        let moved_at = (1..400).find(|second| {
            if *second == call_seconds {
                leader.view.working.clear();
            }
            leader.after(1).iter().any(is_move)
        });
        assert_eq!(moved_at, Some(expected));
    }
}

#[test]
fn a_slow_task_expires_later_by_its_bundles_time() {
    // The chain has a block every second, and its timestamps are of no use.
    for expiry in [Expiry::Ms(60_000), Expiry::Blocks(60)] {
        let mut leader = Leader::with(|settings| {
            settings.expiry = expiry;
        });
        let index = leader.create_slow();
        let is_end = |command: &Command| matches!(command, Command::EndTask(end) if end.task == index);
        let ends_after = |seconds: u64| {
            leader.view.head.number += seconds;
            leader.after(seconds).iter().any(is_end)
        };
        assert_eq!([0, 60, 299, 1].map(ends_after), [false, false, false, true], "{expiry:?}");
    }
}

#[test]
fn only_a_certified_answer_that_may_join_a_batch_gets_the_batchs_wait_before_it_is_reassigned() {
    // With a short lifetime, the wait ends at half of it.
    for (batch_size, is_certified, lifetime, seconds) in
        [(16, true, 600, 25), (16, false, 600, 15), (0, true, 600, 15), (16, true, 40, 20)]
    {
        let mut leader = Leader::with(|settings| {
            settings.expiry = Expiry::Ms(lifetime * 1000);
        });
        leader.view.batch_wait = Duration::from_secs(10);
        let (index, operator) = leader.create_for_another();
        if is_certified {
            let certify = leader.sim.certify(index, "k", &[0, 1, 2], 1);
            leader.sim.log_as(operator, &certify);
        }
        let mut state = leader.sim.state().clone();
        state.tasks.get_mut(&index).unwrap().batch_size = batch_size;
        leader.view.first_seen.see([state.tasks[&index].id()], leader.view.now);
        let is_moved_after = |seconds| {
            leader.view.now += Duration::from_secs(seconds);
            let commands = next(&state, &leader.view, &mut leader.local, &TIMEOUTS, |_| false);
            commands.iter().any(|command| matches!(command, Command::Assign { task, idle: true, .. } if *task == index))
        };
        assert_eq!([0, seconds - 1, 1].map(is_moved_after), [false, false, true], "{batch_size}, {is_certified}");
    }
}

#[test]
fn an_idle_task_goes_to_the_next_in_the_ring_and_an_orphan_by_the_clusters_order() {
    let mut leader = Leader::with(|settings| {
        settings.expiry = Expiry::Ms(600_000);
        settings.rotation.order = Order::BlockHash;
    });
    let (index, operator) = leader.create_for_another();
    let mut state = leader.sim.state().clone();
    let mut goes_to = |state: &State, seconds| {
        leader.view.now += Duration::from_secs(seconds);
        next(state, &leader.view, &mut leader.local, &TIMEOUTS, |_| false).into_iter().find_map(|command| match command
        {
            Command::Assign { task, aggregator, .. } if task == index => Some(aggregator),
            _ => None,
        })
    };
    goes_to(&state, 0);
    let mut idle = BTreeSet::new();
    let mut orphan = BTreeSet::new();
    for (is_down, found) in [(false, &mut idle), (true, &mut orphan)] {
        state.members.get_mut(&leader.sim.operators[operator].node).unwrap().down = is_down;
        for hash in 0..16 {
            state.tasks.get_mut(&index).unwrap().spec.reference_block.hash = B256::repeat_byte(hash);
            found.insert(goes_to(&state, 15).unwrap());
        }
    }
    assert!(idle.len() == 1 && orphan.len() > 1, "{idle:?} {orphan:?}");
}

#[test]
fn a_transaction_intent_holds_its_task_for_90_seconds_however_often_it_or_the_leader_is_replaced() {
    let mut leader = Leader::with(|settings| settings.expiry = Expiry::Ms(600_000));
    let (index, operator) = leader.create_for_another();
    for command in [leader.sim.certify(index, "k", &[0, 1, 2], 1), leader.sim.intent(index, 1, 1)] {
        leader.sim.log_as(operator, &command);
    }
    assert_eq!((leader.after(0), leader.after(60)), (vec![], vec![]));
    leader.sim.log_as(operator, &leader.sim.intent(index, 1, 2));
    leader.local.lead(2, leader.view.now);
    assert_eq!(leader.after(29), []);
    assert!(matches!(leader.after(1)[..], [Command::Assign { task, idle: true, .. }] if task == index));
}

#[test]
fn an_aggregator_that_claims_to_stop_keeps_its_task_no_longer_than_an_idle_one() {
    let mut leader = Leader::with(|_| {});
    let (index, operator) = leader.create_for_another();
    leader
        .sim
        .log_as(operator, &Command::Fitness { node: leader.node(operator), obstacle: Some(HealthIssue::Stopping) });
    assert_eq!((leader.after(0), leader.after(14)), (vec![], vec![]));
    assert!(matches!(leader.after(1)[..], [Command::Assign { task, .. }] if task == index));
}

#[test]
fn leader_changes_extend_a_task_to_about_twice_its_expiry() {
    let mut leader = Leader::with(|_| {});
    leader.create(0);
    leader.view.first_seen.see([leader.sim.state().tasks[&0].id()], leader.view.now);
    let expires_in = |term| {
        leader.local.lead(term, leader.view.now);
        leader.after(0);
        leader
            .after(50)
            .iter()
            .any(|command| matches!(command, Command::EndTask(end) if end.outcome == Outcome::Expired))
    };
    assert_eq!([2, 3, 4].map(expires_in), [false, false, true]);
}

#[test]
fn short_terms_do_not_keep_an_old_task_open() {
    let mut leader = Leader::with(|_| {});
    leader.create(0);
    leader.view.first_seen.see([leader.sim.state().tasks[&0].id()], leader.view.now);
    leader.view.now += Duration::from_secs(600);
    let expires_in = |term| {
        leader.local.lead(term, leader.view.now);
        leader.after(0);
        leader
            .after(8)
            .iter()
            .any(|command| matches!(command, Command::EndTask(end) if end.outcome == Outcome::Expired))
    };
    assert_eq!([2, 3].map(expires_in), [false, true]);
}

#[test]
fn an_accused_leader_tries_the_next_voter_when_the_due_one_fails() {
    let mut leader = Leader::with(|_| {});
    let complaint =
        Command::Complaint { term: 1, kind: ComplaintKind::Withholding, task: None, evidence: String::new() };
    for operator in 1..4 {
        assert_eq!(successor(leader.sim.state()), None);
        leader.sim.log_as(operator, &complaint);
    }
    assert_eq!(successor(leader.sim.state()), Some(leader.node(1)));
    leader.log(&[Command::Down { node: leader.node(1) }]);
    assert_eq!((leader.sim.state().rotation.due, successor(leader.sim.state())), (None, Some(leader.node(2))));
}

#[test]
fn the_digest_of_each_checkpoint_is_proposed_once() {
    let mut leader = Leader::with(|_| {});
    let mut state = leader.sim.state().clone();
    state.checkpoint = (64, B256::repeat_byte(1));
    assert_eq!(next_check_delay(&state, &leader.view, &leader.local, &TIMEOUTS), TIMEOUTS.tick);
    let mut logged = || next(&state, &leader.view, &mut leader.local, &TIMEOUTS, |_| false);
    assert_eq!(logged(), [Command::StateDigest { index: 64, digest: B256::repeat_byte(1) }]);
    assert_eq!(logged(), []);
}

#[test]
fn a_task_expires_after_its_time_or_blocks() {
    let expired = |leader: &Leader, at| {
        let state = leader.sim.state();
        Command::ending(state, state.tasks[&0].id(), Outcome::Expired, at)
    };
    let mut leader = Leader::with(|settings| settings.expiry = Expiry::Ms(5_000));
    leader.create(0);
    assert_eq!((leader.after(0), leader.after(4)), (vec![], vec![]));
    assert_eq!(leader.after(1), [expired(&leader, None)]);
    // A new leader does not know since when the task is open.
    assert!(leader.local.lead(2, leader.view.now));
    assert_eq!((leader.after(0), leader.after(4)), (vec![], vec![]));

    let mut leader = Leader::with(|settings| settings.expiry = Expiry::Blocks(5));
    leader.create(0);
    leader.view.head = block(14);
    assert_eq!(leader.after(0), []);
    leader.view.head = block(15);
    assert_eq!(leader.after(0), [expired(&leader, Some(block(15)))]);
}

#[test]
fn a_task_whose_reference_block_is_far_in_the_future_fails() {
    let mut leader = Leader::with(|settings| settings.expiry = Expiry::Blocks(5));
    // Its reference block is 110.
    leader.create(100);
    leader.view.head = block(46);
    let is_failed = |commands: Vec<Command>| {
        commands
            .iter()
            .any(|command| matches!(command, Command::EndTask(end) if matches!(end.outcome, Outcome::Failed { .. })))
    };
    assert!(!is_failed(leader.after(0)) && !is_failed(leader.after(20)), "an endpoint may be 64 blocks behind");
    leader.view.head = block(45);
    assert!(is_failed(leader.after(0)));
    leader.local.lead(2, leader.view.now);
    assert_eq!([0, 14, 1].map(|seconds| is_failed(leader.after(seconds))), [false, false, true]);
}

#[test]
fn task_commands_are_proposed_before_leadership_rotation() {
    let mut leader = Leader::with(|settings| {
        settings.expiry = Expiry::Ms(1_000);
        settings.rotation.policy = Policy::IntervalMs(2_000);
    });
    let (_, aggregator) = leader.create_for_another();
    assert_eq!(leader.after(0), []);
    let health_report = Command::Fitness { node: leader.node(aggregator), obstacle: Some(HealthIssue::NoFunds) };
    leader.sim.log_as(aggregator, &health_report);
    let silent = (1..4).find(|operator| *operator != aggregator).unwrap();
    leader.hears(silent, Some(5));
    let commands = leader.after(2);
    assert!(
        matches!(
            &commands[..],
            [Command::Down { .. }, Command::Assign { .. }, Command::EndTask(_), .., Command::Rotate]
        ),
        "{commands:?}"
    );
    assert_ne!(leader.after(1).last(), Some(&Command::Rotate), "the interval restarts");
    let state = State { checkpoint: (64, B256::ZERO), ..leader.sim.state().clone() };
    leader.view.now += Duration::from_secs(2);
    let commands = next(&state, &leader.view, &mut leader.local, &TIMEOUTS, |_| false);
    assert!(matches!(&commands[..], [.., Command::Rotate, Command::StateDigest { .. }]), "{commands:?}");
}

#[test]
fn a_leader_without_work_sleeps_until_the_next_member_can_be_down_or_the_next_rotation() {
    let mut leader = Leader::with(|settings| settings.rotation.policy = Policy::IntervalMs(60_000));
    leader.after(0);
    assert_eq!(leader.sleeps(), Duration::from_secs(3));
    leader.hears(2, Some(1));
    assert_eq!(leader.sleeps(), Duration::from_secs(2));
    leader.view.now += Duration::from_secs(59);
    assert_eq!(leader.sleeps(), Duration::from_secs(1));
    let unhealthy = Command::Fitness { node: leader.node(1), obstacle: Some(HealthIssue::NoFunds) };
    leader.sim.log_as(1, &unhealthy);
    assert_eq!(leader.sleeps(), TIMEOUTS.tick);
    leader.sim.log_as(1, &Command::Fitness { node: leader.node(1), obstacle: None });
    assert_eq!(leader.sleeps(), Duration::from_secs(1));
    let mut moving = leader.sim.state().clone();
    moving.rotation.due = Some(leader.node(1));
    assert_eq!(next_check_delay(&moving, &leader.view, &leader.local, &TIMEOUTS), TIMEOUTS.tick);
    leader.create(0);
    assert_eq!(leader.sleeps(), TIMEOUTS.tick);
}

#[test]
fn a_stopped_member_is_marked_down_at_once_and_loses_its_task() {
    let mut leader = Leader::with(|_| {});
    let (index, aggregator) = leader.create_for_another();
    let node = leader.node(aggregator);
    leader.hears(aggregator, None);
    assert_eq!(leader.after(0), [], "silence takes time");
    leader.hears(aggregator, Some(0));
    leader.view.stopped.insert(node);
    let down = leader.after(0);
    assert_eq!(down, [Command::Down { node }]);
    leader.log(&down);
    let moves = leader.after(0);
    leader.log(&moves);
    assert_ne!(leader.sim.state().tasks[&index].aggregator, node);
    assert!(leader.sim.state().members[&node].down, "its last reply is older than the refusals");
    leader.view.stopped.clear();
    assert_eq!(leader.after(0), [Command::Up { node }]);
}

#[test]
fn members_join_the_raft_group_and_are_promoted_only_to_free_seats() {
    let mut sim = Sim::with(|settings| settings.max_voters = 4);
    let group = |sim: &Sim| {
        let health = PeerHealth { voter: true, silent_for: None };
        let peers = sim.state().members.iter().map(|(node, member)| peer(*node, member)).collect();
        Group { members: sim.operators.iter().map(|operator| (operator.node, health.clone())).collect(), peers }
    };
    let [second, third] = [1, 2].map(|operator: usize| sim.operators[operator].node);
    let missing = |sim: &Sim, group: &Group, absent| missing_changes(sim.state(), group, absent);

    let mut whole = group(&sim);
    assert_eq!(missing(&sim, &whole, Some(second)), [], "nobody needs the vote of an absent member");
    assert_eq!(missing_changes(&State::default(), &whole, None), [], "an empty ledger removes nobody");
    let former: Peer = whole.peers[1].clone();
    whole.peers[1].raft_url = "https://127.0.0.1:1".to_owned();
    assert_eq!(missing(&sim, &whole, None), [Change::Move(former.clone())]);
    whole.peers[1] = former.clone();

    whole.members.get_mut(&third).unwrap().voter = false;
    assert_eq!(missing(&sim, &whole, None), [Change::Promote(third)]);
    whole.members.insert(NodeId(99), PeerHealth { voter: true, silent_for: None });
    assert_eq!(missing(&sim, &whole, None), [Change::Remove(NodeId(99))], "there are four voters");
    assert_eq!(missing(&sim, &whole, Some(second)), [Change::Demote(second), Change::Remove(NodeId(99))]);
    whole.members.remove(&NodeId(99));

    sim.log_as(0, &Command::Down { node: third });
    assert_eq!(missing(&sim, &whole, None), [], "a learner that is down gets no vote");
    whole.members.remove(&second);
    assert_eq!(missing(&sim, &whole, None), [Change::Add(former)]);
}

#[test]
fn an_outbound_only_voter_is_permanently_demoted_if_a_majority_remains() {
    let mut sim = Sim::with(|_| {});
    let [second, third, fourth] = [1, 2, 3].map(|operator: usize| sim.operators[operator].node);
    let health = PeerHealth { voter: true, silent_for: None };
    let mut group = Group {
        members: sim.operators.iter().map(|operator| (operator.node, health.clone())).collect(),
        peers: sim.state().members.iter().map(|(node, member)| peer(*node, member)).collect(),
    };
    let mut join = sim.join(1, B256::repeat_byte(9));
    join.join.raft_url = OUTBOUND_RAFT_URL.to_owned();
    join.signature = sign_hash(&sim.operators[1].account, join.join.signing_hash());
    sim.log_as(1, &Command::ChangeUrls { join: Box::new(join) });

    let moved = peer(second, &sim.state().members[&second]);
    assert_eq!(missing_changes(sim.state(), &group, None), [Change::Move(moved.clone())]);
    group.peers[1] = moved;
    assert_eq!(missing_changes(sim.state(), &group, None), [Change::Demote(second)]);
    for node in [third, fourth] {
        sim.log_as(0, &Command::Down { node });
    }
    assert_eq!(missing_changes(sim.state(), &group, None), [], "the remaining voters would have no majority");
    group.members.get_mut(&second).unwrap().voter = false;
    assert_eq!(missing_changes(sim.state(), &group, None), []);
}
