//! Golden encodings of everything in log entries, replies and snapshots: nodes of one cluster read each other's bytes.
//!
//! Each case has a name, a value and a hash of the value's canonical encoding. A hash that changes means that nodes of
//! two versions no longer understand each other.

use alloy_primitives::{Address, B256, Bytes, hex, keccak256};
use eigenshift_ledger::command::{
    Cause, ComplaintKind, HealthIssue, PlanTask, ProposeBundle, Publication, Shadow, activation_hash,
};
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy};
use eigenshift_ledger::{Accepted, Command, Reply, Settings, State, TriggerId};
use eigenshift_testing::ledger::{Sim, block, digest, key, service, sign_hash};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{NodeId, NodeSignature, OperatorId, Outcome, frame};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::table::must;

type Case<T> = (&'static str, T, &'static str);

/// The first 8 bytes of keccak256.
fn hash(bytes: &[u8]) -> String {
    hex::encode(&keccak256(bytes)[..8])
}

/// Compares all cases before it fails, so that one run shows every hash that changed.
fn check<T: Serialize + DeserializeOwned + PartialEq>(cases: impl IntoIterator<Item = Case<T>>) {
    let mut changed = Vec::new();
    for (name, value, expected) in cases {
        let bytes = frame::canonical(&value);
        assert!(frame::from_canonical::<T>(&bytes).unwrap() == value, "{name} does not decode to itself");
        let found = hash(&bytes);
        if found != expected {
            changed.push(format!("{name}: {found}"));
        }
    }
    assert!(changed.is_empty(), "encodings changed:\n{}", changed.join("\n"));
}

fn event() -> TriggerId {
    TriggerId::Event { chain_id: 31_337, block_hash: B256::repeat_byte(1), tx: B256::repeat_byte(2), log_index: 3 }
}

pub fn plan(trigger: TriggerId) -> Command {
    Command::PlanTask(Box::new(PlanTask {
        cause: Cause { id: trigger, trigger: Trigger::Request(Bytes::from_static(b"create")), block: block(5) },
        sender: Address::repeat_byte(5),
        nonce: 6,
        tx: B256::repeat_byte(7),
    }))
}

pub fn proposal(sim: &Sim, bundle: B256, shadow: Option<Shadow>) -> Command {
    Command::ProposeBundle(Box::new(ProposeBundle {
        digest: bundle,
        component_bytes: 1000,
        manifest_bytes: 100,
        publication: Publication {
            sequence: 0,
            shadow,
            signature: sign_hash(&sim.operators[3].account, activation_hash(&service(), bundle, 0)),
        },
    }))
}

fn complaint(kind: ComplaintKind, task: Option<u32>) -> Command {
    Command::Complaint { term: 1, kind, task, evidence: "seen".into() }
}

fn close(outcome: Outcome) -> Command {
    Command::Close { task: 1, outcome, at: Some(block(7)) }
}

#[test]
fn every_command() {
    let sim = Sim::on_version_2(Mode::Leadership);
    let settings = Settings { ledger_version: 2, ..Settings::new(Address::repeat_byte(9)) };
    let approvals = vec![(NodeId(3), NodeSignature::default())];
    let finalized = Outcome::Finalized { tx: B256::repeat_byte(1), block: block(2) };
    let node = NodeId(3);
    let bundle = B256::repeat_byte(0xb1);
    check([
        ("Bootstrap", sim.bootstrap(settings.clone()), "1b3d376b83124c07"),
        ("AddOperator", sim.add(sim.join(1, B256::repeat_byte(9))), "bca292e4469e56fa"),
        ("ChangeUrls", Command::ChangeUrls { join: Box::new(sim.join(1, B256::repeat_byte(9))) }, "1b18b28133e7162d"),
        ("RemoveOperator", sim.remove(1), "61feebb4c88309bb"),
        (
            "ClusterSettings",
            Command::ClusterSettings { settings: Box::new(settings), revision: 1, approvals: approvals.clone() },
            "0fe308d0b1ca66bf",
        ),
        ("OperatorSet", Command::OperatorSet(Box::new(sim.set.clone())), "769c1b1121a2f8d2"),
        ("PlanTask", plan(event()), "f667be4544a5d915"),
        (
            "ClosePlan",
            Command::ClosePlan {
                trigger: TriggerId::Timer { name: "hourly".into(), start: 5 },
                approvals: approvals.clone(),
            },
            "55aa276dc2aba0c6",
        ),
        ("FreeTimers", Command::FreeTimers { after: 5 }, "5035a276e48ba7c0"),
        ("CreateTask", sim.create(1, true), "cbe60e291be8881e"),
        ("Assign", Command::Assign { task: 1, aggregator: node, assignment_epoch: 2, idle: true }, "7e43198d5845fa79"),
        ("Certificate", sim.certify(1, "k", &[0, 1, 2], 1), "58bd0a678a2ab435"),
        ("Intent", sim.intent(1, 5, 0xaa), "7018ab27311e1be9"),
        ("Close, finalized", close(finalized), "3bff28d95971cac5"),
        ("Close, done", close(Outcome::Done), "8c5195f218e49434"),
        ("Close, expired", close(Outcome::Expired), "a6bc5ea33de50a8a"),
        ("Close, failed", close(Outcome::Failed { reason: "because".into() }), "f2de8dd6210ab43b"),
        ("ProposeBundle", proposal(&sim, bundle, None), "6e910cc4154749a2"),
        (
            "ProposeBundle, shadow",
            proposal(&sim, bundle, Some(Shadow { tasks: 10, differences: 1 })),
            "59f47fd226f7cadd",
        ),
        ("BundleReady", Command::BundleReady { digest: bundle }, "54da994a96f6b5fc"),
        ("BundleRefused", Command::BundleRefused { digest: bundle, why: "fuel".into() }, "996ce71bc6366aaa"),
        ("BundleWaiting", Command::BundleWaiting { digest: bundle, why: "secret".into() }, "0d4b32d3f633c2ab"),
        ("Activate", Command::Activate { digest: bundle, approvals: approvals.clone() }, "d7bddc647f0aed56"),
        ("NoAnswer", Command::NoAnswer { task: 1, reason: "trap".into() }, "c128bfd4a68ca4a4"),
        ("Disagreement", Command::Disagreement { task: 1, key: key("k"), digest: digest(2) }, "ad66289dced051df"),
        ("Down", Command::Down { node }, "ec0d8755026a5558"),
        ("Up", Command::Up { node }, "d7caf5ef39927fbd"),
        (
            "Turn",
            Command::Turn { seed: B256::repeat_byte(1), operator: OperatorId(B256::repeat_byte(2)) },
            "4cc88a06a4e4e8f4",
        ),
        ("Fitness, none", Command::Fitness { node, obstacle: None }, "391f6ad32835b15e"),
        ("Fitness, stopping", Command::Fitness { node, obstacle: Some(HealthIssue::Stopping) }, "d039db9e78ff121b"),
        (
            "Fitness, chain silent",
            Command::Fitness { node, obstacle: Some(HealthIssue::ChainSilent) },
            "39d4fa14f71f16a8",
        ),
        (
            "Fitness, chain behind",
            Command::Fitness { node, obstacle: Some(HealthIssue::ChainBehind) },
            "0999744ac02cd406",
        ),
        ("Fitness, no funds", Command::Fitness { node, obstacle: Some(HealthIssue::NoFunds) }, "558abc80b217339c"),
        ("Fitness, no bundle", Command::Fitness { node, obstacle: Some(HealthIssue::NoBundle) }, "823229a49264da8c"),
        (
            "Fitness, unreachable",
            Command::Fitness { node, obstacle: Some(HealthIssue::Unreachable) },
            "1a2a0eea9b1280aa",
        ),
        ("Rotate", Command::Rotate, "36ba9beeb3ecb0d4"),
        ("Complaint, withholding", complaint(ComplaintKind::Withholding, None), "deda5b6d01767a71"),
        ("Complaint, operator set", complaint(ComplaintKind::OperatorSet, Some(1)), "f910054d85f85983"),
        ("Complaint, certificate", complaint(ComplaintKind::Certificate, Some(1)), "0a971ca8ff5920f6"),
        ("Complaint, receipt", complaint(ComplaintKind::Receipt, Some(1)), "13041cde83c60ee9"),
        ("Complaint, expiry", complaint(ComplaintKind::Expiry, Some(1)), "05817864e30a9a52"),
        ("Complaint, rotation", complaint(ComplaintKind::Rotation, None), "e3380c4ea2b7324d"),
        ("StateDigest", Command::StateDigest { index: 256, digest: B256::repeat_byte(1) }, "7198fd79cb4540e9"),
    ]);
}

#[test]
fn every_reply() {
    check([
        ("Accepted, plain", Reply::Accepted(Accepted::Plain), "65b403a0a65e7a02"),
        ("Accepted, member", Reply::Accepted(Accepted::Member(NodeId(3))), "3b234e39ae2f2cf1"),
        ("Accepted, task", Reply::Accepted(Accepted::Task { index: 1, aggregator: NodeId(3) }), "5d98d671b2e9b19e"),
        ("NoOp", Reply::NoOp, "e2930938f24f08e4"),
        ("Group", Reply::Group(vec![Reply::NoOp.encode().into()]), "01f680558aa06550"),
        (
            "Refused",
            Reply::Refused { code: "not-leader".into(), message: "only the leader may".into() },
            "4b156f669386774f",
        ),
    ]);
}

#[test]
fn settings() {
    let changed = |change: fn(&mut Settings)| {
        let mut settings = Settings { ledger_version: 2, ..Settings::new(Address::repeat_byte(9)) };
        change(&mut settings);
        settings
    };
    check([
        ("the defaults", changed(|_| {}), "455399ab6bf7c590"),
        ("expiry in blocks", changed(|settings| settings.expiry = Expiry::Blocks(7)), "c6a89e114f2462a8"),
        ("confirmations", changed(|settings| settings.confirmations = Some(3)), "b565ae15b48f6061"),
        ("publishers", changed(|settings| settings.publishers = vec![Address::repeat_byte(1)]), "73b848327fa672a9"),
        ("BLS12-381", changed(|settings| settings.curve = eigenshift_bls::Curve::Bls12381), "511467abd5c2108c"),
        ("every", changed(|settings| settings.rotation.policy = Policy::Every(2)), "f83bdb394dab6bc9"),
        ("interval", changed(|settings| settings.rotation.policy = Policy::IntervalMs(2)), "7f63d7eea770bb9f"),
        ("sticky", changed(|settings| settings.rotation.policy = Policy::Sticky), "5481ed3aa6232403"),
        ("assignment", changed(|settings| settings.rotation.mode = Mode::Assignment), "29c8f74269dba6c1"),
        ("block hash", changed(|settings| settings.rotation.order = Order::BlockHash), "dd315ac2727af58b"),
        ("stake", changed(|settings| settings.rotation.order = Order::Stake), "b17174266a470fd3"),
        ("plugin", changed(|settings| settings.rotation.order = Order::Plugin), "c7f979c4700622d9"),
    ]);
}

/// Returns a state in which no part is empty.
fn full_state() -> State {
    let publishers = vec![Sim::empty().operators[3].address()];
    let mut sim = Sim::from_version_2(|settings| {
        settings.publishers = publishers;
        settings.rotation.order = Order::Plugin;
    });
    let old = sim.state().bundle;
    let new = B256::repeat_byte(0xb1);
    let log = |sim: &mut Sim, operator: usize, command: Command| must(sim, operator, &command);
    // Task 0 is confirmed, and its receipt is disputed. A second certificate for its key is a fault.
    let create = sim.create(0, true);
    log(&mut sim, 0, create);
    let certify = sim.certify(0, "k", &[0, 1, 2], 1);
    log(&mut sim, 0, certify);
    let conflicting = sim.certify(0, "k", &[0, 1, 2], 2);
    sim.log_as(0, &conflicting);
    let intent = sim.intent(0, 5, 0xaa);
    log(&mut sim, 0, intent);
    let finalized = Outcome::Finalized { tx: B256::repeat_byte(0xaa), block: block(3) };
    log(&mut sim, 0, Command::Close { task: 0, outcome: finalized, at: None });
    for operator in 1..4 {
        log(&mut sim, operator, complaint(ComplaintKind::Receipt, Some(0)));
    }
    // The leader logs the plugin's choice of the next leader, and that one takes over.
    let seed = sim.state().rotation.undecided.unwrap();
    let operator = sim.operators[1].bls.operator_id();
    log(&mut sim, 0, Command::Turn { seed, operator });
    sim.elect(1);
    // Task 1 expired with an uncertified response. In task 2, a response differs from the certified result.
    let create = sim.create(1, false);
    log(&mut sim, 1, create);
    log(&mut sim, 1, Command::Close { task: 1, outcome: Outcome::Expired, at: None });
    log(&mut sim, 2, Command::Disagreement { task: 1, key: key("k"), digest: digest(2) });
    log(&mut sim, 3, Command::NoAnswer { task: 1, reason: "trap".into() });
    sim.elect(2);
    let mut create = sim.create(2, false);
    if let Command::CreateTask(create) = &mut create {
        create.trigger = TriggerId::Timer { name: "hourly".into(), start: 5 };
    }
    log(&mut sim, 2, create);
    let certify = sim.certify(2, "k", &[0, 1, 2], 1);
    log(&mut sim, 2, certify);
    log(&mut sim, 3, Command::Disagreement { task: 2, key: key("k"), digest: digest(2) });
    sim.elect(0);
    log(&mut sim, 0, plan(event()));
    let propose = proposal(&sim, new, None);
    log(&mut sim, 1, propose);
    log(&mut sim, 1, Command::BundleReady { digest: new });
    log(&mut sim, 2, Command::BundleRefused { digest: new, why: "fuel".into() });
    let node = sim.operators[3].node;
    log(&mut sim, 0, Command::Down { node });
    log(&mut sim, 2, Command::Fitness { node, obstacle: Some(HealthIssue::Unreachable) });
    let mut state = sim.state().clone();
    state.former_bundles.push_back(old);
    let publication = state.publication(new).unwrap().clone();
    state.publications.insert(old, publication);
    state.checkpoint = (256, B256::repeat_byte(1));
    state
}

#[test]
fn a_state_with_something_in_every_part() {
    let state = full_state();
    assert!(!state.trial.dissents.is_empty() && !state.trial.uncertified.is_empty());
    assert!(!state.faults.is_empty() && !state.complaints.is_empty() && !state.plans.is_empty());
    assert!(!state.proposals.is_empty() && !state.bundle_reports.is_empty() && !state.no_answers.is_empty());
    assert!(state.rotation.choice.is_some());
    let bytes = state.snapshot();
    assert!(State::restore(&bytes).unwrap() == state);
    assert_eq!(hash(&bytes), "dc992dc0dc3ddc82");
}
