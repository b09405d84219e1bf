//! Bundles: proposals, activation, and the return to a former bundle when the active one fails.

use std::collections::BTreeSet;

use alloy_primitives::B256;
use eigenshift_ledger::apply::bundles::{active_bundle_fails_at, check_activation, check_activation_without};
use eigenshift_ledger::command::{Claim, ProposeBundle, Publication, Shadow, activation_hash, shadow_hash};
use eigenshift_ledger::failure::{FailedCall, FailureReport, REPORT_LIFETIME_MS};
use eigenshift_ledger::settings::{Mode, TrialSettings};
use eigenshift_ledger::{Command, Machine, TriggerId};
use eigenshift_testing::ledger::{Sim, digest, key, outcome, service, sign_hash};
use eigenshift_types::Outcome;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::authors::with;
use crate::table::must;

const NEW: B256 = B256::repeat_byte(0xb1);

/// A cluster in which operator 3's account is a publisher.
fn with_publisher() -> Sim {
    let publishers = vec![Sim::empty().operators[3].address()];
    Sim::from_version_2(|settings| settings.publishers = publishers)
}

fn proposal(sim: &Sim, digest: B256, publisher: usize, sequence: u64) -> Command {
    let hash = activation_hash(&service(), digest, sequence);
    Command::ProposeBundle(Box::new(ProposeBundle {
        digest,
        component_bytes: 1000,
        manifest_bytes: 100,
        publication: Publication {
            sequence,
            shadow: None,
            signature: sign_hash(&sim.operators[publisher].account, hash),
        },
    }))
}

const SHADOW: Shadow = Shadow { tasks: 10, differences: 1 };

/// A proposal with one shadow test and a signature for another.
fn proposal_with_shadow(sim: &Sim, proposed: Shadow, signed: Shadow) -> Command {
    let mut proposal = proposal(sim, NEW, 3, 0);
    if let Command::ProposeBundle(bundle) = &mut proposal {
        bundle.publication.shadow = Some(proposed);
        let hash = shadow_hash(&service(), NEW, 0, signed);
        bundle.publication.signature = sign_hash(&sim.operators[3].account, hash);
    }
    proposal
}

fn with_shadow(sim: &Sim, shadow: Shadow) -> Command {
    proposal_with_shadow(sim, shadow, shadow)
}

/// What happens when a leader wants to activate a bundle. The voters sign only if the stakes on chain allow it.
fn try_to_activate(sim: &mut Sim, leader: usize, digest: B256) -> String {
    let claim = Claim::Activation { digest, sequence: sim.state().activations };
    let is_allowed = check_activation(sim.state(), digest, &sim.set).is_ok();
    let approvals = if is_allowed { sim.approvals(claim) } else { Vec::new() };
    outcome(&sim.log_as(leader, &Command::Activate { digest, approvals })).to_owned()
}

fn activate(sim: &mut Sim, digest: B256) {
    assert_eq!(try_to_activate(sim, 0, digest), "accepted");
}

fn ready(sim: &mut Sim, digest: B256, operators: usize) {
    for operator in 0..operators {
        must(sim, operator, &Command::BundleReady { digest });
    }
}

#[test]
fn a_proposal_needs_a_publishers_signature_for_the_next_activation() {
    let mut sim = with_publisher();
    let valid = proposal(&sim, NEW, 3, 0);
    let Command::ProposeBundle(bundle) = &valid else { unreachable!() };
    let with = |change: fn(&mut ProposeBundle)| {
        let mut bundle = bundle.clone();
        change(&mut bundle);
        Command::ProposeBundle(bundle)
    };
    let active = sim.state().bundle;
    let cases = [
        ("somebody else's signature", proposal(&sim, NEW, 2, 0), "invalid-bundle"),
        ("for a later activation", proposal(&sim, NEW, 3, 1), "invalid-bundle"),
        ("the active one", proposal(&sim, active, 3, 0), "invalid-bundle"),
        ("a digest that was not signed", with(|bundle| bundle.digest = B256::repeat_byte(9)), "invalid-bundle"),
        ("a sequence that was not signed", with(|bundle| bundle.publication.sequence = 7), "invalid-bundle"),
        ("a huge component", with(|bundle| bundle.component_bytes = u32::MAX), "too-large"),
        ("a huge manifest", with(|bundle| bundle.manifest_bytes = u32::MAX), "too-large"),
        (
            "a shadow test that was not signed",
            with(|bundle| bundle.publication.shadow = Some(SHADOW)),
            "invalid-bundle",
        ),
        (
            "another shadow test than the signed one",
            proposal_with_shadow(&sim, Shadow { tasks: 9, ..SHADOW }, SHADOW),
            "invalid-bundle",
        ),
        ("a shadow test without tasks", with_shadow(&sim, Shadow { tasks: 0, differences: 0 }), "invalid-bundle"),
        (
            "a shadow test with too many tasks",
            with_shadow(&sim, Shadow { tasks: 10_001, differences: 0 }),
            "invalid-bundle",
        ),
        ("more differences than tasks", with_shadow(&sim, Shadow { tasks: 5, differences: 6 }), "invalid-bundle"),
        ("a report on a bundle that nobody proposed", Command::BundleReady { digest: NEW }, "invalid-bundle"),
    ];
    for (name, command, expected) in cases {
        assert_eq!(outcome(&sim.log_as(1, &command)), expected, "{name}");
    }
    assert!(sim.state().proposals.is_empty());
    // Every member may log the proposal, even if it was logged before.
    must(&mut sim, 1, &valid);
    must(&mut sim, 2, &valid);
    assert_eq!(sim.state().proposals.len(), 1);
    let other = with_shadow(&sim, SHADOW);
    assert_eq!(outcome(&sim.log_as(1, &other)), "invalid-bundle", "it is proposed already, without a shadow test");
    // Eight proposals fit. A ninth removes the oldest.
    for number in 0..8 {
        let next = proposal(&sim, B256::repeat_byte(number), 3, 0);
        must(&mut sim, 1, &next);
    }
    assert_eq!(sim.state().proposals.len(), 8);
    assert!(!sim.state().proposals.contains_key(&NEW));
}

#[test]
fn a_proposal_keeps_its_shadow_test() {
    let mut sim = with_publisher();
    let proposal = with_shadow(&sim, SHADOW);
    must(&mut sim, 1, &proposal);
    assert_eq!(sim.state().proposals[&NEW].publication.shadow, Some(SHADOW));
}

#[test]
fn activation_needs_enough_ready_stake_and_uses_up_the_publisher_signature() {
    // Number of operators that are ready, author of the activation, expected result.
    for (name, operators, author, expected) in [
        ("all ready", 4, 0, "accepted"),
        ("three of four are below threshold and margin", 3, 0, "not-approved"),
        ("a follower", 4, 1, "not-leader"),
        ("none ready", 0, 0, "not-approved"),
    ] {
        let mut sim = with_publisher();
        let old = sim.state().bundle;
        let propose = proposal(&sim, NEW, 3, 0);
        must(&mut sim, 1, &propose);
        ready(&mut sim, NEW, operators);
        assert_eq!(try_to_activate(&mut sim, author, NEW), expected, "{name}");
        assert_eq!(sim.state().bundle == NEW, expected == "accepted", "{name}");
        if expected == "accepted" {
            assert_eq!(sim.state().former_bundles, [old]);
            assert_eq!(outcome(&sim.log_as(1, &propose)), "invalid-bundle", "the signature is used up");
            assert_eq!(try_to_activate(&mut sim, 0, old), "not-approved", "the old one needs a reason");
        }
    }
    let mut sim = with_publisher();
    let propose = proposal(&sim, NEW, 3, 0);
    must(&mut sim, 1, &propose);
    must(&mut sim, 1, &Command::BundleRefused { digest: NEW, why: "too hungry".into() });
    assert_eq!(outcome(&sim.log_as(1, &Command::BundleReady { digest: NEW })), "invalid-bundle", "once per digest");
}

#[test]
fn rollback_needs_no_signature_when_a_third_of_the_stake_cannot_respond() {
    let mut sim = with_publisher();
    let old = sim.state().bundle;
    let propose = proposal(&sim, NEW, 3, 0);
    must(&mut sim, 1, &propose);
    ready(&mut sim, NEW, 4);
    activate(&mut sim, NEW);
    let mut create = sim.create(0, false);
    if let Command::CreateTask(create) = &mut create {
        create.spec.bundle_digest = NEW;
    }
    must(&mut sim, 0, &create);
    let complaint = |task| Command::NoAnswer { task, reason: "it trapped".into() };
    assert_eq!(outcome(&sim.log_as(1, &complaint(7))), "invalid-task");
    // Two reports of one member count once, and a quarter of the stake is not enough.
    must(&mut sim, 1, &complaint(0));
    must(&mut sim, 1, &complaint(0));
    assert_eq!(try_to_activate(&mut sim, 0, old), "not-approved");
    must(&mut sim, 2, &complaint(0));
    assert_eq!(try_to_activate(&mut sim, 1, old), "not-leader");
    activate(&mut sim, old);
    assert_eq!(sim.state().bundle, old);
    assert!(sim.state().no_answers.is_empty(), "they were about the other bundle");
    assert_eq!(sim.state().activations, 2);
    assert_eq!(outcome(&sim.log_as(1, &complaint(0))), "invalid-bundle", "that task runs a bundle that is not active");
}

/// A cluster in which `NEW` is active, and a member counts against it when its responses to two tasks differ.
fn on_trial(tasks: u32) -> Sim {
    let publishers = vec![Sim::empty().operators[3].address()];
    let mut sim = Sim::from_version_2(|settings| {
        settings.publishers = publishers;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
        settings.trial = TrialSettings { tasks, disagreements: 2 };
    });
    let propose = proposal(&sim, NEW, 3, 0);
    must(&mut sim, 1, &propose);
    ready(&mut sim, NEW, 4);
    activate(&mut sim, NEW);
    sim
}

fn new_task(sim: &mut Sim, index: u32) {
    let create = with(sim.create(index, false), |create| create.spec.bundle_digest = NEW);
    must(sim, 0, &create);
}

fn expire(sim: &mut Sim, index: u32) {
    must(sim, 0, &Command::Close { task: index, outcome: Outcome::Expired, at: None });
}

/// Certifies a result that operators 0, 1 and 2 signed. That ends the task.
fn certify(sim: &mut Sim, index: u32) {
    let aggregator = sim.state().tasks[&index].aggregator;
    let aggregator = sim.operators.iter().position(|operator| operator.node == aggregator).unwrap();
    let certificate = sim.certify(index, "k", &[0, 1, 2], 1);
    must(sim, aggregator, &certificate);
}

fn answered(task: u32, answer: u8) -> Command {
    Command::Disagreement { task, key: key("k"), digest: digest(answer) }
}

#[test]
fn a_disagreement_counts_only_for_an_ended_task_during_the_trial() {
    let mut sim = on_trial(3);
    new_task(&mut sim, 0);
    assert_eq!(outcome(&sim.log_as(1, &answered(7, 2))), "unknown-task");
    assert_eq!(outcome(&sim.log_as(1, &answered(0, 2))), "wrong-phase", "it is open");
    certify(&mut sim, 0);
    assert_eq!(outcome(&sim.log_as(1, &answered(0, 1))), "invalid-bundle", "it agrees");
    must(&mut sim, 1, &answered(0, 2));
    let other = Command::Disagreement { task: 0, key: key("other"), digest: digest(2) };
    assert_eq!(outcome(&sim.log_as(1, &other)), "wrong-phase", "the task may have had no such key");
    for index in 1..=3 {
        new_task(&mut sim, index);
    }
    assert_eq!(outcome(&sim.log_as(2, &answered(0, 2))), "invalid-bundle", "four tasks were created");
}

#[test]
fn rollback_is_allowed_when_a_third_of_the_stake_disagrees_repeatedly() {
    let mut sim = on_trial(100);
    let old = sim.state().former_bundles[0];
    for index in 0..3 {
        new_task(&mut sim, index);
        certify(&mut sim, index);
    }
    // Operator 2 disagrees in one task only, and operator 3 alone has less than a third of the stake.
    for operator in [2, 3] {
        must(&mut sim, operator, &answered(0, 2));
        must(&mut sim, operator, &answered(0, 3));
    }
    must(&mut sim, 3, &answered(1, 2));
    must(&mut sim, 3, &answered(2, 2));
    assert_eq!(try_to_activate(&mut sim, 0, old), "not-approved");
    assert_eq!(sim.state().trial.dissents.values().map(BTreeSet::len).collect::<Vec<_>>(), [1, 2], "bounded");
    must(&mut sim, 2, &answered(1, 2));
    activate(&mut sim, old);
    assert_eq!(sim.state().bundle, old);
    assert_eq!(sim.state().former_bundles, [NEW]);
    assert_eq!(sim.state().trial, Default::default());
}

#[test]
fn minority_and_missing_responses_to_uncertified_tasks_count_against_the_bundle() {
    // Each operator's response to two tasks that expired, and whether the former bundle may come back.
    for (name, answers, expected) in [
        ("all agree, and only the network was slow", [Some(1), Some(1), Some(1), Some(1)], "not-approved"),
        ("one of four", [Some(1), Some(1), Some(1), Some(2)], "not-approved"),
        ("half", [Some(1), Some(1), Some(2), Some(2)], "accepted"),
        ("four different responses", [Some(1), Some(2), Some(3), Some(4)], "accepted"),
        ("one has no response, one a different one", [Some(1), Some(1), Some(2), None], "accepted"),
    ] {
        let mut sim = on_trial(100);
        let old = sim.state().former_bundles[0];
        for index in 0..2 {
            new_task(&mut sim, index);
            expire(&mut sim, index);
            for (operator, answer) in answers.iter().enumerate() {
                match answer {
                    Some(answer) => must(&mut sim, operator, &answered(index, *answer)),
                    None => must(&mut sim, operator, &Command::NoAnswer { task: index, reason: "a trap".into() }),
                }
            }
            if index == 0 {
                assert_eq!(try_to_activate(&mut sim, 0, old), "not-approved", "{name}: one task is not enough");
            }
        }
        assert_eq!(try_to_activate(&mut sim, 0, old), expected, "{name}");
    }
}

#[test]
fn a_failed_bundle_is_the_last_to_come_back() {
    let mut sim = on_trial(100);
    let newer = B256::repeat_byte(0xb2);
    let old = sim.state().former_bundles[0];
    let propose = proposal(&sim, newer, 3, 1);
    must(&mut sim, 1, &propose);
    ready(&mut sim, newer, 4);
    activate(&mut sim, newer);
    assert_eq!(sim.state().former_bundles, [old, NEW]);
    let create = with(sim.create(0, false), |create| create.spec.bundle_digest = B256::repeat_byte(0xb2));
    must(&mut sim, 0, &create);
    for operator in [1, 2] {
        must(&mut sim, operator, &Command::NoAnswer { task: 0, reason: "a trap".into() });
    }
    activate(&mut sim, NEW);
    assert_eq!(sim.state().former_bundles, [newer, old]);
}

#[derive(Clone, Copy, Debug)]
struct Report {
    operator: usize,
    task: u32,
    answer: u8,
}

const TASKS: u32 = 4;

fn report() -> impl Strategy<Value = Report> {
    (0..4_usize, 0..TASKS, 1..4_u8).prop_map(|(operator, task, answer)| Report { operator, task, answer })
}

/// Counts for each operator the tasks in which its response counts against the bundle. The first `certified` tasks have
/// the certified result 1. In the other tasks, the most frequent response takes its place.
fn against(reports: &[Report], certified: u32) -> [usize; 4] {
    let first = |operator: usize, task: u32| {
        reports.iter().find(|report| (report.operator, report.task) == (operator, task)).map(|report| report.answer)
    };
    let mut counts = [0; 4];
    for task in 0..TASKS {
        let said: Vec<Option<u8>> = (0..4).map(|operator| first(operator, task)).collect();
        let votes = |answer: u8| said.iter().filter(|said| **said == Some(answer)).count();
        // If several responses are equally frequent, the highest one counts.
        let most_frequent = (1..4).max_by_key(|answer| votes(*answer)).unwrap();
        for operator in 0..4 {
            let mine = |report: &&Report| (report.operator, report.task) == (operator, task);
            let differs = if task < certified {
                reports.iter().filter(mine).any(|report| report.answer != 1)
            } else {
                said[operator].is_some_and(|answer| answer != most_frequent)
            };
            counts[operator] += usize::from(differs);
        }
    }
    counts
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn rollback_is_allowed_exactly_when_a_third_of_the_stake_disagrees(
        reports in proptest::collection::vec(report(), 0..24),
        certified in 0..=TASKS,
    ) {
        let mut sim = on_trial(100);
        for index in 0..TASKS {
            new_task(&mut sim, index);
            if index < certified { certify(&mut sim, index) } else { expire(&mut sim, index) }
        }
        for Report { operator, task, answer } in &reports {
            sim.log_as(*operator, &answered(*task, *answer));
        }
        let differing = against(&reports, certified).into_iter().filter(|tasks| *tasks >= 2).count();
        let old = sim.state().former_bundles[0];
        let expected = if differing * 3 >= 4 { "accepted" } else { "not-approved" };
        prop_assert_eq!(try_to_activate(&mut sim, 0, old), expected, "{} operators differ", differing);
        let mut again = Machine::default();
        again.apply(&sim.log);
        prop_assert_eq!(again.snapshot(), sim.machine.snapshot());
    }
}

/// A cluster of this ledger version in which `NEW` is proposed.
fn proposed_on(version: u32) -> Sim {
    let publishers = vec![Sim::empty().operators[3].address()];
    let mut sim = Sim::from_version_2(|settings| {
        settings.publishers = publishers;
        settings.ledger_version = version;
    });
    let propose = proposal(&sim, NEW, 3, 0);
    must(&mut sim, 1, &propose);
    sim
}

fn waiting(why: &str) -> Command {
    Command::BundleWaiting { digest: NEW, why: why.to_owned() }
}

#[test]
fn a_report_replaces_the_previous_one_only_from_version_4() {
    let ready = || Command::BundleReady { digest: NEW };
    let refused = || Command::BundleRefused { digest: NEW, why: "no component".into() };
    // Each command, with its outcome before version 4 and on it.
    let steps = [
        (waiting("no secret"), "unknown-command", "accepted"),
        (waiting("no secret"), "unknown-command", "invalid-bundle"),
        (waiting("no grant"), "unknown-command", "accepted"),
        (waiting(&"x".repeat(1025)), "unknown-command", "too-large"),
        (refused(), "accepted", "accepted"),
        (refused(), "invalid-bundle", "invalid-bundle"),
        (ready(), "invalid-bundle", "accepted"),
        (ready(), "invalid-bundle", "invalid-bundle"),
        (refused(), "invalid-bundle", "invalid-bundle"),
        (waiting("no secret"), "unknown-command", "accepted"),
    ];
    for version in [2, 3, 4] {
        let mut sim = proposed_on(version);
        for (command, before, on_4) in &steps {
            let expected = if version < 4 { before } else { on_4 };
            assert_eq!(outcome(&sim.log_as(1, command)), *expected, "version {version}: {command:?}");
            let reports = sim.state().bundle_reports.get(&NEW).cloned().unwrap_or_default();
            assert!(reports.ready.len() + reports.refused.len() + reports.waiting.len() <= 1, "{reports:?}");
        }
    }
}

#[test]
fn a_reason_for_waiting_survives_a_snapshot_and_leaves_with_its_member() {
    let mut sim = proposed_on(4);
    must(&mut sim, 1, &waiting("no secret"));
    let restored = eigenshift_ledger::State::restore(&sim.state().snapshot()).unwrap();
    assert_eq!(restored.bundle_reports[&NEW].waiting[&sim.operators[1].node], "no secret");
    let remove = sim.remove(1);
    must(&mut sim, 0, &remove);
    assert!(sim.state().bundle_reports[&NEW].waiting.is_empty());
}

#[test]
fn from_version_4_the_members_that_are_up_suffice_if_all_are_ready_and_reach_the_threshold() {
    for (name, version, operators, down, expected) in [
        ("the only unready member is down", 4, 3, vec![3_usize], true),
        ("the same on version 3", 3, 3, vec![3], false),
        ("the same on version 2", 2, 3, vec![3], false),
        ("the unready member is up", 4, 3, vec![], false),
        ("half of the stake is down", 4, 2, vec![2, 3], false),
        ("a ready member is down too", 4, 3, vec![2, 3], false),
        ("the margin is reached", 4, 4, vec![2, 3], true),
    ] {
        let mut sim = proposed_on(version);
        ready(&mut sim, NEW, operators);
        // The leader's word has no effect.
        let node = sim.operators[3].node;
        must(&mut sim, 0, &Command::Down { node });
        let down: BTreeSet<_> = down.iter().map(|operator| sim.operators[*operator].node).collect();
        assert_eq!(check_activation_without(sim.state(), NEW, &sim.set, &down).is_ok(), expected, "{name}");
    }
}

fn failure(unix_ms: u64) -> FailureReport {
    FailureReport { activations: 0, unix_ms, call: None, reason: "a trap".into() }
}

#[test]
fn failures_far_apart_do_not_add_up_to_a_rollback() {
    let mut sim = Sim::from_version_2(|settings| settings.ledger_version = 5);
    let later = 1000 * REPORT_LIFETIME_MS;
    for (operator, time, fails) in [(1, 0, false), (2, later, false), (2, later, false), (1, later, true)] {
        must(&mut sim, operator, &Command::BundleFailure(Box::new(failure(time))));
        assert_eq!(active_bundle_fails_at(sim.state(), &sim.set, time), fails);
    }
    assert!(!active_bundle_fails_at(sim.state(), &sim.set, later + REPORT_LIFETIME_MS));
    assert!(!active_bundle_fails_at(sim.state(), &sim.set, 0), "the reports are dated in the future");
}

#[test]
fn a_failure_report_is_bounded_and_needs_version_5_and_the_current_activation() {
    let call = FailedCall::Trigger { id: TriggerId::Request { key: "x".repeat(1025) }, block: 0 };
    for (version, report) in [
        (4, failure(0)),
        (5, FailureReport { activations: 1, ..failure(0) }),
        (5, FailureReport { reason: "x".repeat(1025), ..failure(0) }),
        (5, FailureReport { call: Some(call), ..failure(0) }),
    ] {
        let mut sim = Sim::from_version_2(|settings| settings.ledger_version = version);
        assert_ne!(outcome(&sim.log_as(1, &Command::BundleFailure(Box::new(report)))), "accepted");
        assert!(sim.state().trial.failures.is_empty() && sim.state().no_answers.is_empty());
    }
}
