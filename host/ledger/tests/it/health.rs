//! Who leads and aggregates when members cannot do the work.

use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Payload};
use eigenshift_testing::ledger::{Sim, outcome};
use eigenshift_types::{NodeId, frame};

use crate::table::{must, open};

fn report(sim: &mut Sim, author: usize, about: usize, obstacle: Option<HealthIssue>) {
    let node = sim.operators[about].node;
    must(sim, author, &Command::Fitness { node, obstacle });
}

fn due(sim: &Sim) -> Option<usize> {
    let due = sim.state().rotation.due?;
    sim.operators.iter().position(|operator| operator.node == due)
}

/// Each issue, and the variant that stands for it on ledger versions 2 and 3.
const ISSUES: [(HealthIssue, HealthIssue); 11] = [
    (HealthIssue::Stopping, HealthIssue::Stopping),
    (HealthIssue::ChainSilent, HealthIssue::ChainSilent),
    (HealthIssue::ChainBehind, HealthIssue::ChainBehind),
    (HealthIssue::NoFunds, HealthIssue::NoFunds),
    (HealthIssue::NoBundle, HealthIssue::NoBundle),
    (HealthIssue::Unreachable, HealthIssue::Unreachable),
    (HealthIssue::Obstructive, HealthIssue::Unreachable),
    (HealthIssue::WrongClock, HealthIssue::ChainBehind),
    (HealthIssue::SignerFails, HealthIssue::NoFunds),
    (HealthIssue::EndpointRefuses, HealthIssue::NoFunds),
    (HealthIssue::ConfigurationRefuses, HealthIssue::NoFunds),
];

#[test]
fn an_issue_is_encoded_as_its_name() {
    for (issue, older) in ISSUES {
        assert_eq!(issue.prevents_payment(), older == HealthIssue::NoFunds, "{issue:?}");
        assert_eq!(frame::canonical(&issue), frame::canonical(issue.name()), "{issue:?}");
    }
}

#[test]
fn a_newer_issue_is_an_unknown_command_before_version_4() {
    for version in [2, 3, 4] {
        for (issue, older) in ISSUES {
            let mut sim = Sim::from_version_2(|settings| settings.ledger_version = version);
            let node = sim.operators[1].node;
            let is_known = version == 4 || issue == older;
            let reply = sim.log_as(1, &Command::Fitness { node, obstacle: Some(issue) });
            assert_eq!(
                outcome(&reply),
                if is_known { "accepted" } else { "unknown-command" },
                "{issue:?} on {version}"
            );
            assert_eq!(sim.state().is_healthy(node), !is_known, "{issue:?} on {version}");
        }
    }
}

#[test]
fn an_unhealthy_leader_yields_to_the_next_healthy_voter_in_every_rotation_mode() {
    for mode in [Mode::Leadership, Mode::Assignment] {
        let mut sim = Sim::on_version_2(mode);
        report(&mut sim, 1, 1, Some(HealthIssue::ChainBehind));
        assert_eq!(due(&sim), None, "a follower that is unhealthy changes nothing");
        report(&mut sim, 0, 0, Some(HealthIssue::ChainSilent));
        assert_eq!(due(&sim), Some(2));
        let create = sim.create(0, false);
        assert_eq!(outcome(&sim.log_as(0, &create)), "hand-over-due");
        report(&mut sim, 2, 2, Some(HealthIssue::NoFunds));
        assert_eq!(due(&sim), Some(3), "the next leader became unhealthy before the transfer");
        sim.elect(3);
        assert_eq!(due(&sim), None);
    }
}

#[test]
fn leadership_stays_while_nobody_is_healthy_and_moves_to_the_first_that_recovers() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    for operator in [1, 2, 3, 0] {
        report(&mut sim, operator, operator, Some(HealthIssue::ChainSilent));
    }
    assert_eq!(due(&sim), None);
    open(&mut sim, false);
    report(&mut sim, 2, 2, None);
    assert_eq!(due(&sim), Some(2));
}

#[test]
fn a_task_leaves_an_aggregator_that_is_up_but_unhealthy() {
    let mut sim = Sim::on_version_2(Mode::Assignment);
    open(&mut sim, false);
    let aggregator = sim.state().tasks[&0].aggregator;
    let at = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
    let next = sim.operators[(at + 1) % 4].node;
    let assign = Command::Assign { task: 0, aggregator: next, assignment_epoch: 1, idle: false };
    assert_eq!(outcome(&sim.log_as(0, &assign)), "aggregator-lives");
    report(&mut sim, at, at, Some(HealthIssue::NoFunds));
    must(&mut sim, 0, &assign);
}

#[test]
fn aggregator_rotation_skips_unhealthy_members_unless_all_are_unhealthy() {
    let mut sim = Sim::on_version_2(Mode::Assignment);
    for operator in 0..3 {
        report(&mut sim, operator, operator, Some(HealthIssue::NoFunds));
    }
    sim.elect(3);
    let mut aggregators = Vec::new();
    for task in 0..4 {
        if task == 2 {
            report(&mut sim, 3, 3, Some(HealthIssue::NoFunds));
        }
        let create = sim.create(task, false);
        must(&mut sim, 3, &create);
        aggregators.push(sim.state().tasks[&task].aggregator);
    }
    let last = sim.operators[3].node;
    assert_eq!(aggregators[..2], [last, last]);
    assert_ne!(aggregators[2], aggregators[3], "all of them must try");
}

#[test]
fn marking_another_member_unhealthy_needs_a_majority_of_voters() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let about = sim.operators[1].node;
    report(&mut sim, 2, 1, Some(HealthIssue::Unreachable));
    report(&mut sim, 3, 1, Some(HealthIssue::Unreachable));
    assert!(sim.state().is_healthy(about), "two of four");
    report(&mut sim, 0, 1, Some(HealthIssue::Unreachable));
    assert!(!sim.state().is_healthy(about));
    must(&mut sim, 0, &Command::Up { node: about });
    assert!(!sim.state().is_healthy(about), "a heartbeat says nothing about health");
    report(&mut sim, 3, 1, None);
    assert!(sim.state().is_healthy(about));
}

#[test]
fn what_a_learner_says_about_others_is_refused() {
    let mut sim = Sim::on_version_2(Mode::Leadership);
    let voters = sim.operators[..3].iter().map(|operator| operator.node).collect();
    sim.append(Payload::Voters(voters));
    let about = |node: NodeId| Command::Fitness { node, obstacle: Some(HealthIssue::Unreachable) };
    let own = sim.operators[3].node;
    let other = sim.operators[1].node;
    assert_eq!(outcome(&sim.log_as(3, &about(other))), "not-yours");
    assert_eq!(outcome(&sim.log_as(3, &about(own))), "accepted");
}
