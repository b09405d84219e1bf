//! ECDSA clusters certify tasks on ledger version 4, and BLS clusters treat ECDSA values as release 0.2 does.

use alloy_primitives::{Address, U256};
use eigenshift_aggregation::error::{Error, Group};
use eigenshift_bls::DecodeError;
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::reply::Refusal;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, LedgerEntry, Payload, Reply, Settings, SignedCommand};
use eigenshift_testing::ledger::{CLUSTER, EPOCH, Sim, block, ecdsa_registries, outcome};
use eigenshift_types::{CommandId, Registry};

use crate::table::{certified, must};

const SIGNATURE_BYTES: usize = 65;

/// The order of secp256k1's group.
const ORDER: &str = "115792089237316195423570985008687907852837564279074904382605163141518161494337";

/// Changes the signatures of a valid certificate with three signers.
type Defect = fn(&mut Vec<u8>);

const DEFECTS: [(&str, Defect); 5] = [
    ("a high s", |bytes| {
        let high = U256::from_str_radix(ORDER, 10).unwrap() - U256::from_be_slice(&bytes[32..64]);
        bytes[32..64].copy_from_slice(&high.to_be_bytes::<32>());
        bytes[64] = 27 + 28 - bytes[64];
    }),
    ("a signature too many", |bytes| bytes.extend_from_within(..SIGNATURE_BYTES)),
    ("a signature too few", |bytes| bytes.truncate(2 * SIGNATURE_BYTES)),
    ("the first two in the wrong order", |bytes| bytes[..2 * SIGNATURE_BYTES].rotate_left(SIGNATURE_BYTES)),
    ("the last two in the wrong order", |bytes| bytes[SIGNATURE_BYTES..].rotate_left(SIGNATURE_BYTES)),
];

fn bls_registry() -> Registry {
    Address::repeat_byte(9).into()
}

/// Operator 0 leads.
fn cluster(version: u32, registry: Registry) -> Sim {
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.registry = registry;
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
    })
}

fn settings_with(sim: &Sim, version: u32, registry: Registry) -> Settings {
    Settings { ledger_version: version, registry, ..sim.state().settings.clone().unwrap() }
}

/// The command that replaces the settings, approved by all voters.
fn replace(sim: &Sim, settings: Settings) -> Command {
    let revision = sim.state().settings_revision + 1;
    let approvals = sim.approvals(Claim::settings(&settings, None, revision));
    Command::ClusterSettings { settings: Box::new(settings), revision, approvals }
}

/// Applies commands of operator 0 in one batch. Without `is_prepared`, each entry is checked only when it is applied.
fn apply(sim: &mut Sim, commands: &[Command], is_prepared: bool) -> Vec<Reply> {
    let entry = |command: &Command| {
        let payload = Payload::Command(sim.signed(0, command).encode().into());
        sim.index += 1;
        LedgerEntry { index: sim.index, term: sim.term, leader: sim.leader, payload }
    };
    let entries: Vec<LedgerEntry> = commands.iter().map(entry).collect();
    let prepared = sim.machine.prepare(if is_prepared { entries.as_slice() } else { &[] });
    sim.machine.apply_prepared(prepared, &entries)
}

#[test]
fn an_ecdsa_cluster_certifies_a_task() {
    for registry in ecdsa_registries() {
        let mut sim = cluster(4, registry);
        certified(&mut sim, true);
        let intent = sim.intent(0, 5, 0xaa);
        must(&mut sim, 0, &intent);
    }
}

#[test]
fn a_defective_certificate_is_refused_and_does_not_affect_its_batch() {
    for (name, defect) in DEFECTS {
        for is_prepared in [false, true] {
            let mut sim = cluster(4, ecdsa_registries()[0]);
            let Command::CreateTask(mut create) = sim.create(0, true) else { panic!("another command") };
            create.spec.keys_expected = 2;
            must(&mut sim, 0, &Command::CreateTask(create));
            let mut defective = sim.certify(0, "b", &[0, 1, 3], 2);
            let Command::Certificate { certificate, .. } = &mut defective else { panic!("another command") };
            let mut bytes = certificate.signature.to_vec();
            defect(&mut bytes);
            certificate.signature = bytes.into();

            let alone = apply(&mut sim, std::slice::from_ref(&defective), is_prepared);
            assert_eq!(outcome(&alone[0]), "invalid-certificate", "{name}");
            let batch = [sim.certify(0, "a", &[0, 1, 2, 3], 1), defective, sim.certify(0, "b", &[0, 1, 3], 2)];
            let replies = apply(&mut sim, &batch, is_prepared);
            let outcomes: Vec<&str> = replies.iter().map(outcome).collect();
            assert_eq!(outcomes, ["accepted", "invalid-certificate", "accepted"], "{name}");
        }
    }
}

#[test]
fn an_ecdsa_cluster_cannot_bootstrap_below_version_4() {
    for registry in ecdsa_registries() {
        for ledger_version in [2, 3] {
            let mut sim = Sim::empty();
            sim.operators[0].node = sim.leader;
            let bootstrap = sim.bootstrap(Settings { ledger_version, ..Settings::new(registry) });
            let expected = Refusal::InvalidSettings { why: "ECDSA registries need ledger-version 4" };
            assert_eq!(sim.log_as(0, &bootstrap), Reply::from(expected));
        }
    }
}

#[test]
fn below_version_4_a_command_with_an_ecdsa_registry_is_unknown_and_leaves_its_id_unused() {
    for registry in ecdsa_registries() {
        for (version, proposed) in [(2, 2), (2, 4), (3, 3), (3, 4)] {
            let mut sim = cluster(version, bls_registry());
            let settings = settings_with(&sim, proposed, registry);
            let commands = [replace(&sim, settings.clone()), sim.bootstrap(settings), sim.create(0, true)];
            let id = CommandId(sim.next_id + 1);
            let outcomes = commands.map(|command| {
                let author = &sim.operators[0];
                let signed = SignedCommand::new(&author.key, CLUSTER, EPOCH, author.node, id, &command);
                outcome(&sim.append(Payload::Command(signed.encode().into()))).to_owned()
            });
            assert_eq!(outcomes, ["unknown-command", "unknown-command", "accepted"]);
        }
    }
}

#[test]
fn a_bls_cluster_refuses_ecdsa_keys_as_malformed_points_whether_or_not_they_are_cached() {
    let source = DecodeError::Length { expected: 64, found: 20 };
    let why = Error::OperatorKey { position: 0, group: Group::G1, source }.to_string();
    let expected = [Reply::from(Refusal::InvalidOperatorSet { why })];
    for version in [2, 3, 4] {
        let mut sim = cluster(version, bls_registry());
        let command = [Command::OperatorSet(Box::new(sim.ecdsa_set(block(6))))];
        // Preparing caches the decoded set, so the last attempt finds it too.
        for is_prepared in [false, true, false] {
            assert_eq!(apply(&mut sim, &command, is_prepared), expected);
        }
    }
}

#[test]
fn an_ecdsa_cluster_refuses_bls_keys() {
    let mut sim = cluster(4, ecdsa_registries()[0]);
    let command = [Command::OperatorSet(Box::new(Sim::empty().set))];
    let uncached = apply(&mut sim, &command, false);
    assert_eq!(outcome(&uncached[0]), "invalid-operator-set");
    assert_eq!(apply(&mut sim, &command, true), uncached);
}

#[test]
fn the_registry_never_changes_from_or_to_ecdsa() {
    let [operator_set, stake_registry] = ecdsa_registries();
    let registries = [bls_registry(), operator_set, stake_registry];
    for from in registries {
        for to in registries {
            let mut sim = cluster(4, from);
            let command = replace(&sim, Settings { retention: 9, ..settings_with(&sim, 4, to) });
            let expected = if from == to { "accepted" } else { "invalid-settings" };
            assert_eq!(outcome(&sim.log_as(0, &command)), expected, "from {from:?} to {to:?}");
        }
    }
}
