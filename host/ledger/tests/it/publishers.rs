//! Proposals that several publishers sign, and the threshold in the settings.

use alloy_primitives::{Address, B256, Bytes, Signature, U256, address, b256, hex};
use eigenshift_ledger::command::{Claim, ProposeBundle, Publication, Shadow, activation_hash};
use eigenshift_ledger::publishers::NotAdded;
use eigenshift_ledger::{Command, SignedCommand};
use eigenshift_testing::ledger::{Sim, outcome, service, sign_hash};
use eigenshift_types::{Service, frame};

use crate::table::must;

const NEW: B256 = B256::repeat_byte(0xb1);

/// A cluster whose publishers are the accounts of operators 1 to 3.
fn cluster(version: u32) -> Sim {
    let publishers = Sim::empty().operators[1..4].iter().map(|operator| operator.address()).collect();
    Sim::from_version_2(|settings| {
        settings.ledger_version = version;
        settings.publishers = publishers;
    })
}

fn threshold_command(sim: &Sim, signed: u32, publisher_threshold: u32) -> Command {
    let settings = Box::new(sim.state().settings.clone().unwrap());
    let revision = sim.state().settings_revision + 1;
    let approvals = sim.approvals(Claim::settings_with(&settings, None, Some(signed), revision));
    Command::SettingsWithThreshold { settings, deadline_ms: None, publisher_threshold, revision, approvals }
}

pub fn set_threshold(sim: &mut Sim, threshold: u32) -> String {
    let command = threshold_command(sim, threshold, threshold);
    outcome(&sim.log_as(0, &command)).to_owned()
}

fn two_of_three() -> Sim {
    let mut sim = cluster(5);
    assert_eq!(set_threshold(&mut sim, 2), "accepted");
    sim
}

pub fn signed_by(sim: &Sim, operators: &[usize]) -> Publication {
    let mut publication = Publication::unsigned(0, None);
    let hash = publication.typed_hash(&service(), NEW);
    for operator in operators {
        publication.add_signature(&service(), NEW, &sign_hash(&sim.operators[*operator].account, hash)).unwrap();
    }
    publication
}

pub fn proposal(publication: Publication) -> Command {
    Command::ProposeBundle(Box::new(ProposeBundle { digest: NEW, component_bytes: 1, manifest_bytes: 1, publication }))
}

/// A typed publication with exactly these signatures, in this order.
fn raw(signatures: &[&[u8]]) -> Publication {
    Publication { sequence: 0, shadow: None, signature: [vec![2], signatures.concat()].concat().into() }
}

fn malleated(signature: &[u8]) -> [u8; 65] {
    let order = U256::from_be_bytes(hex!("fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141"));
    let signature = Signature::from_raw(signature).unwrap();
    Signature::new(signature.r(), order - signature.s(), !signature.v()).as_bytes()
}

/// ethers 6 computed the hash. The signature is from `cast wallet sign --data`, with a key whose bytes are all 7.
#[test]
fn the_typed_hash_is_the_one_that_wallets_sign() {
    let service =
        Service { avs: "oracle".parse().unwrap(), chain_id: 8453, service_manager: Address::repeat_byte(0x11) };
    let digest = B256::repeat_byte(0x22);
    let mut publication = Publication::unsigned(3, Some(Shadow { tasks: 5, differences: 1 }));
    let hash = b256!("bec13bb2814ea051e34f9af2572f45a614beb3e5d1448cbc0e5aef1ba3f54154");
    assert_eq!(publication.typed_hash(&service, digest), hash);
    let signature = hex!(
        "b5a7d3f8c87c025327bec788076c17cd0e183be181a3be5a1c78a3ce23cbc1f7"
        "50abb71612bfc40e94c5a2935df57f21c04c9aada82f41a47b0c980de9e58d421b"
    );
    let signer = address!("4a62316623ad457F02cDC5D997deD67a383EC569");
    assert_eq!(publication.add_signature(&service, digest, &signature), Ok(signer));
}

#[test]
fn every_encoding_of_a_signature_is_added_in_one_form_and_only_once() {
    let sim = Sim::empty();
    let expected = signed_by(&sim, &[1]);
    let canonical: [u8; 65] = expected.signature[1..].try_into().unwrap();
    let mut with_parity = canonical;
    with_parity[64] -= 27;
    for signature in [canonical, with_parity, malleated(&canonical)] {
        let mut publication = Publication::unsigned(0, None);
        let signer = publication.add_signature(&service(), NEW, &signature).unwrap();
        assert_eq!(publication, expected);
        assert_eq!(publication.add_signature(&service(), NEW, &signature), Err(NotAdded::Duplicate(signer)));
        assert_eq!(raw(&[&signature]).signers(&service(), NEW).is_some(), signature == canonical);
    }
    assert_eq!(signed_by(&sim, &[1, 2, 3]), signed_by(&sim, &[3, 1, 2]));
}

#[test]
fn a_proposal_needs_the_threshold_of_distinct_publishers() {
    let mut sim = two_of_three();
    let both = signed_by(&sim, &[1, 2]);
    let (first, second) = both.signature[1..].split_at(65);
    let single = sign_hash(&sim.operators[1].account, activation_hash(&service(), NEW, 0));
    for (case, publication) in [
        ("unsigned", signed_by(&sim, &[])),
        ("one signature", signed_by(&sim, &[1])),
        ("format 1", Publication { sequence: 0, shadow: None, signature: single }),
        ("a wrong signer", signed_by(&sim, &[0, 1])),
        ("repeated", raw(&[first, first])),
        ("malleated", raw(&[first, &malleated(first)])),
        ("out of order", raw(&[second, first])),
        ("truncated", raw(&[first, &second[..64]])),
        ("empty", Publication { sequence: 0, shadow: None, signature: Bytes::new() }),
    ] {
        assert_eq!(outcome(&sim.log_as(0, &proposal(publication))), "invalid-bundle", "{case}");
    }
    must(&mut sim, 0, &proposal(both));
}

#[test]
fn a_signature_over_other_terms_does_not_count() {
    let mut sim = two_of_three();
    let plain = Publication::unsigned(0, None);
    for hash in [
        plain.typed_hash(&Service { avs: "another".parse().unwrap(), ..service() }, NEW),
        plain.typed_hash(&Service { chain_id: service().chain_id + 1, ..service() }, NEW),
        plain.typed_hash(&Service { service_manager: Address::repeat_byte(0xee), ..service() }, NEW),
        plain.typed_hash(&service(), B256::repeat_byte(0xb2)),
        Publication::unsigned(1, None).typed_hash(&service(), NEW),
        Publication::unsigned(0, Some(Shadow { tasks: 1, differences: 0 })).typed_hash(&service(), NEW),
        activation_hash(&service(), NEW, 0),
    ] {
        let mut publication = signed_by(&sim, &[1]);
        publication.add_signature(&service(), NEW, &sign_hash(&sim.operators[2].account, hash)).unwrap();
        assert_eq!(outcome(&sim.log_as(0, &proposal(publication))), "invalid-bundle", "{hash}");
    }
    let empty_run = Publication { shadow: Some(Shadow { tasks: 0, differences: 0 }), ..signed_by(&sim, &[1, 2]) };
    assert_eq!(empty_run.signers(&service(), NEW), None);
}

#[test]
fn a_publication_is_stale_after_its_activation() {
    let mut sim = two_of_three();
    let command = proposal(signed_by(&sim, &[1, 2]));
    must(&mut sim, 0, &command);
    let first = sim.state().bundle;
    for (sequence, digest) in (0..).zip([NEW, first]) {
        let approvals = sim.approvals(Claim::Activation { digest, sequence });
        must(&mut sim, 0, &Command::Activate { digest, approvals });
    }
    assert_eq!(outcome(&sim.log_as(0, &command)), "invalid-bundle");
}

#[test]
fn more_signatures_replace_fewer_and_never_the_reverse() {
    let mut sim = cluster(5);
    let one = signed_by(&sim, &[1]);
    let two = signed_by(&sim, &[1, 2]);
    let padded = signed_by(&sim, &[0, 1, 3]);
    for (proposed, kept) in [(&one, &one), (&two, &two), (&one, &two), (&padded, &two)] {
        must(&mut sim, 0, &proposal(proposed.clone()));
        assert_eq!(sim.state().publication(NEW), Some(kept));
    }
}

#[test]
fn the_threshold_is_approved_and_within_the_number_of_publishers() {
    let mut sim = two_of_three();
    assert_eq!([0, 4].map(|threshold| set_threshold(&mut sim, threshold)), ["invalid-settings"; 2]);
    let forged = threshold_command(&sim, 3, 1);
    assert_ne!(outcome(&sim.log_as(0, &forged)), "accepted");

    let mut settings = Box::new(sim.state().settings.clone().unwrap());
    settings.publishers = vec![settings.publishers[0]; 2];
    let approvals = sim.approvals(Claim::settings(&settings, None, 2));
    let too_few = Command::ClusterSettings { settings, revision: 2, approvals };
    assert_eq!(outcome(&sim.log_as(0, &too_few)), "invalid-settings");
    assert_eq!(sim.state().publisher_threshold, Some(2));

    let mut lowered = sim.state().clone();
    lowered.publisher_threshold = None;
    assert_ne!(lowered.approved_digest(), sim.state().approved_digest());
    assert_eq!(set_threshold(&mut sim, 1), "accepted");
    assert_eq!(sim.state().publisher_threshold, None);
}

#[test]
fn version_4_knows_neither_typed_publications_nor_thresholds() {
    let mut sim = cluster(4);
    let typed = proposal(signed_by(&sim, &[1]));
    let foreign = sign_hash(&sim.operators[0].account, activation_hash(&service(), NEW, 0));
    let foreign = proposal(Publication { sequence: 0, shadow: None, signature: foreign });
    let reply = sim.log_as(0, &typed);
    assert_eq!(outcome(&reply), "invalid-bundle");
    assert_eq!(reply, sim.log_as(0, &foreign));
    assert_eq!(set_threshold(&mut sim, 2), "unknown-command");
}

#[test]
fn foreign_signatures_do_not_invalidate_a_proposal() {
    let mut sim = two_of_three();
    let command = proposal(signed_by(&sim, &[0, 1, 2, 3]));
    assert_eq!(outcome(&sim.log_as(0, &command)), "accepted");
}

#[test]
fn the_threshold_never_decides_whether_a_bootstrap_decodes() {
    let mut sim = cluster(4);
    let plain = sim.bootstrap(sim.state().settings.clone().unwrap());
    let signed = sim.signed(0, &plain);
    let with_values = |values: &[Vec<u8>]| {
        let mut body = signed.body.to_vec();
        // The variant's name is followed by a map header that holds the number of fields.
        body[1 + frame::canonical("Bootstrap").len()] += u8::try_from(values.len()).unwrap();
        for value in values {
            body.extend(frame::canonical("publisher_threshold"));
            body.extend(value);
        }
        SignedCommand { body: body.into(), ..signed.clone() }.command().unwrap()
    };
    let two = frame::canonical(&2_u32);
    for value in [frame::canonical("two"), frame::canonical(&-1_i8), frame::canonical(&u64::MAX)] {
        assert_eq!(with_values(&[value]), plain);
    }
    assert_eq!(with_values(&[two.clone(), two.clone()]), plain);
    let Command::Bootstrap(bootstrap) = with_values(&[two]) else { unreachable!() };
    assert_eq!(bootstrap.publisher_threshold, Some(2));
}
