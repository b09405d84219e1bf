//! Members without a listener. Before ledger version 4, their reserved URL is one like any other.

use alloy_primitives::B256;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Payload, Settings, rotation};
use eigenshift_testing::ledger::{Sim, outcome, sign_hash};
use eigenshift_types::join::{OUTBOUND_HTTP_URL, OUTBOUND_RAFT_URL};
use eigenshift_types::{Address, NodeId, SignedJoin};

use crate::table::{must, open};

fn on(version: u32) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
    })
}

fn without_listener(sim: &Sim, operator: usize) -> SignedJoin {
    let mut join = sim.join(operator, B256::repeat_byte(0x99)).join;
    join.raft_url = OUTBOUND_RAFT_URL.to_owned();
    join.http_url = OUTBOUND_HTTP_URL.to_owned();
    SignedJoin { signature: sign_hash(&sim.operators[operator].account, join.signing_hash()), join }
}

fn close_ports(sim: &mut Sim, operator: usize) -> String {
    let command = Command::ChangeUrls { join: Box::new(without_listener(sim, operator)) };
    outcome(&sim.log_as(operator, &command)).to_owned()
}

fn has_turn(sim: &Sim, operator: usize, mode: Mode) -> bool {
    rotation::ring(sim.state(), &sim.set, mode).iter().any(|member| member.node == sim.operators[operator].node)
}

#[test]
fn an_outbound_only_member_has_no_turn_even_if_nobody_else_is_healthy() {
    for (version, expected) in [(2, true), (3, true), (4, false)] {
        let mut sim = on(version);
        assert_eq!(close_ports(&mut sim, 1), "accepted");
        assert_eq!([Mode::Assignment, Mode::Leadership].map(|mode| has_turn(&sim, 1, mode)), [expected; 2]);
        for operator in 0..4 {
            let unhealthy =
                Command::Fitness { node: sim.operators[operator].node, obstacle: Some(HealthIssue::NoFunds) };
            must(&mut sim, operator, &unhealthy);
        }
        assert_eq!([0, 1].map(|operator| has_turn(&sim, operator, Mode::Assignment)), [true, expected]);
    }
}

#[test]
fn a_task_is_assigned_to_an_outbound_only_member_only_when_it_has_a_listener_again() {
    for (version, expected) in [(3, "accepted"), (4, "unknown-member")] {
        let mut sim = on(version);
        open(&mut sim, true);
        close_ports(&mut sim, 1);
        let assign = Command::Assign { task: 0, aggregator: sim.operators[1].node, assignment_epoch: 1, idle: true };
        assert_eq!(outcome(&sim.log_as(0, &assign)), expected);
        if version == 4 {
            let back = Command::ChangeUrls { join: Box::new(sim.join(1, B256::repeat_byte(0x98))) };
            must(&mut sim, 1, &back);
            must(&mut sim, 0, &assign);
        }
    }
}

#[test]
fn a_leader_that_becomes_outbound_only_must_transfer_leadership() {
    let mut sim = on(4);
    close_ports(&mut sim, 0);
    assert_eq!(sim.state().rotation.due, Some(sim.operators[1].node));
}

#[test]
fn the_last_voter_with_a_listener_keeps_it() {
    for (version, expected) in [(3, "accepted"), (4, "invalid-join")] {
        let mut sim = on(version);
        sim.append(Payload::Voters([sim.operators[0].node, sim.operators[1].node].into()));
        assert_eq!(close_ports(&mut sim, 1), "accepted");
        assert_eq!(close_ports(&mut sim, 0), expected);
        let replacement = sim.add(without_listener(&sim, 0));
        assert_eq!(outcome(&sim.log_as(0, &replacement)), expected);
    }
}

#[test]
fn an_outbound_only_node_bootstraps_no_cluster() {
    for (ledger_version, expected) in [(3, "accepted"), (4, "invalid-join")] {
        let mut sim = Sim::empty();
        sim.operators[0].node = NodeId(1);
        let mut command = sim.bootstrap(Settings { ledger_version, ..Settings::new(Address::repeat_byte(9)) });
        let Command::Bootstrap(bootstrap) = &mut command else { panic!("another command") };
        bootstrap.join = without_listener(&sim, 0);
        assert_eq!(outcome(&sim.log_as(0, &command)), expected);
    }
}
