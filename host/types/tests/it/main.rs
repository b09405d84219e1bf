//! Properties of the shared types, and golden encodings. If a golden value changes, nodes of different versions can no
//! longer read each other's data.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests stop at the first surprise"
)]

mod avs_base;
mod domains;
mod printable;
mod text;

use alloy_primitives::{Address, B256, Bytes, U256, U512, address, b256, hex, keccak256};
use eigenshift_types::frame::{self, FrameError};
use eigenshift_types::{
    AvsId, Bitmap, BlockRef, Certificate, ClusterId, Epoch, Join, NodeId, NodeKey, NodeSignature, Registry,
    ResponseEnvelope, ResponseKey, Service, SignedJoin, Stake, TableRegistry, certificate_digest,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

fn key() -> NodeKey {
    NodeKey::from_seed(&[7; 32])
}

fn service() -> Service {
    Service {
        avs: "price-oracle".parse().unwrap(),
        chain_id: 31_337,
        service_manager: address!("00000000000000000000000000000000000000aa"),
    }
}

fn join() -> Join {
    Join {
        service: service(),
        cluster_id: ClusterId(B256::repeat_byte(1)),
        operator: address!("f39Fd6e51aad88F6F4ce6aB8827279cffFb92266"),
        raft_url: "https://127.0.0.1:1".into(),
        http_url: "http://127.0.0.1:2".into(),
        node_key: key().public(),
        block: BlockRef { number: 9, hash: B256::repeat_byte(9) },
        issuer: NodeId(1),
        challenge: B256::repeat_byte(3),
    }
}

fn envelope() -> ResponseEnvelope {
    ResponseEnvelope {
        cluster_id: ClusterId(B256::repeat_byte(1)),
        epoch: Epoch(0),
        node: NodeId(4),
        task: 7,
        assignment_epoch: 2,
        key: ResponseKey::new(b"ecb".to_vec()).unwrap(),
        payload: Bytes::from_static(b"payload"),
        digest: B256::repeat_byte(5),
        extension: Bytes::new(),
        signature: Bytes::from(vec![6; 64]),
        envelope_signature: NodeSignature::default(),
    }
    .signed(&key())
}

fn certificate() -> Certificate {
    Certificate {
        task: 3,
        key: ResponseKey::new(b"k".to_vec()).unwrap(),
        payload: Bytes::from_static(b"p"),
        digest: B256::repeat_byte(1),
        signers: Bitmap::from_fn(9, |position| position != 3),
        signature: Bytes::from(vec![2; 64]),
    }
}

#[test]
fn golden_frame_of_a_certificate() {
    let bytes = frame::encode(1, &certificate());
    let golden = concat!(
        "01a07103d586a47461736b03a36b6579c4016ba77061796c6f6164c40170a6646967657374c420010101010101010101010101010101010101",
        "0101010101010101010101010101a77369676e657273c402f701a97369676e6174757265c440",
        "02020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202020202",
    );
    assert_eq!(hex::encode(&bytes), golden);
    assert_eq!(frame::decode::<Certificate>(1, &bytes, 1024).unwrap(), certificate());
}

#[test]
fn golden_signing_hash_of_a_join() {
    // Computed with another implementation of EIP-712 (the Python package eth-account).
    assert_eq!(join().signing_hash(), b256!("41683ac058bc6496491ac9ad069277b91dd71a7affdc628deecf539cd5fb4c46"));
}

#[test]
fn a_certificate_digest_is_that_of_eigenlayers_contract() {
    // Computed by the contract's own function `calculateCertificateDigest`.
    let expected = b256!("5d5c3ff1d99c634b65a3e05dd294c4d28983ff6e097967a0ebd6aadc65436862");
    assert_eq!(certificate_digest(1_700_000_000, keccak256("hello world")), expected);
}

#[test]
fn golden_encodings_of_registries() {
    let address = Address::repeat_byte(1);
    let set =
        TableRegistry { registry: address, verifier: Address::repeat_byte(2), avs: Address::repeat_byte(3), id: 4 };
    let bytes = |byte: &str| format!("c414{}", byte.repeat(20));
    let cases = [
        (Registry::OperatorRegistry(address), bytes("01")),
        (
            Registry::Middleware { address },
            // {"kind": "middleware", "address": ..}
            format!("82a46b696e64aa6d6964646c6577617265a761646472657373{}", bytes("01")),
        ),
        (
            Registry::OperatorSet(set),
            // {"kind": "operator-set", "registry": .., "verifier": .., "avs": .., "id": 4}
            format!(
                "85a46b696e64ac6f70657261746f722d736574a87265676973747279{}a87665726966696572{}a3617673{}a2696404",
                bytes("01"),
                bytes("02"),
                bytes("03")
            ),
        ),
    ];
    for (registry, golden) in cases {
        let encoded = frame::canonical(&registry);
        assert_eq!(hex::encode(&encoded), golden);
        assert_eq!(frame::from_canonical::<Registry>(&encoded).unwrap(), registry);
        let json = serde_json::to_string(&registry).unwrap();
        assert_eq!(serde_json::from_str::<Registry>(&json).unwrap(), registry);
    }
}

struct Unserializable;

impl serde::Serialize for Unserializable {
    fn serialize<S: serde::Serializer>(&self, _: S) -> Result<S::Ok, S::Error> {
        Err(serde::ser::Error::custom("not representable"))
    }
}

#[test]
fn a_failed_serialization_never_becomes_bytes() {
    let error = frame::try_canonical(&(1, Unserializable)).unwrap_err();
    assert_eq!(error.to_string(), "the value cannot be encoded: not representable");
    assert!(std::panic::catch_unwind(|| frame::canonical(&Unserializable)).is_err());
    assert!(std::panic::catch_unwind(|| frame::encode(1, &Unserializable)).is_err());
}

#[test]
fn the_fallible_encoding_is_the_canonical_one() {
    assert_eq!(frame::try_canonical(&certificate()).unwrap(), frame::canonical(&certificate()));
}

#[test]
fn a_frame_that_is_not_whole_is_refused() {
    let bytes = frame::encode(1, &certificate());
    assert!(matches!(
        frame::decode::<Certificate>(2, &bytes, 1024),
        Err(FrameError::Version { found: 1, expected: 2 })
    ));
    assert!(matches!(frame::decode::<Certificate>(1, &bytes, 10), Err(FrameError::Length { .. })));
    assert!(matches!(frame::decode::<Certificate>(1, &bytes[..3], 1024), Err(FrameError::Length { .. })));
    for at in 5..bytes.len() {
        let mut torn = bytes.clone();
        torn[at] ^= 1;
        assert!(matches!(frame::decode::<Certificate>(1, &torn, 1024), Err(FrameError::Checksum)));
    }
}

#[test]
fn an_envelope_is_bound_to_every_field_and_to_its_sender() {
    let valid = envelope();
    assert!(valid.is_signed_by(&key().public()));
    assert!(!valid.is_signed_by(&NodeKey::from_seed(&[8; 32]).public()));
    type Change = fn(&mut ResponseEnvelope);
    let changes: [Change; 9] = [
        |e| e.cluster_id = ClusterId(B256::repeat_byte(2)),
        |e| e.epoch = Epoch(1),
        |e| e.node = NodeId(5),
        |e| e.task = 8,
        |e| e.assignment_epoch = 3,
        |e| e.key = ResponseKey::new(b"other".to_vec()).unwrap(),
        |e| e.payload = Bytes::from_static(b"other"),
        |e| e.digest = B256::ZERO,
        |e| e.extension = Bytes::from_static(b"x"),
    ];
    for change in changes {
        let mut changed = valid.clone();
        change(&mut changed);
        assert!(!changed.is_signed_by(&key().public()));
    }
    let json = serde_json::to_string(&valid).unwrap();
    assert_eq!(serde_json::from_str::<ResponseEnvelope>(&json).unwrap(), valid);
}

#[test]
fn a_join_is_authentic_only_under_its_operators_signature() {
    // The secret key of anvil's first development account. `join` names this account as the operator.
    let secret = hex!("ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80");
    let signer = k256::ecdsa::SigningKey::from_bytes(&secret.into()).unwrap();
    let sign = |join: &Join| {
        let (signature, recovery) = signer.sign_prehash_recoverable(join.signing_hash().as_slice()).unwrap();
        let mut bytes = signature.to_bytes().to_vec();
        bytes.push(27 + recovery.to_byte());
        Bytes::from(bytes)
    };
    let valid = SignedJoin { join: join(), signature: sign(&join()) };
    assert!(valid.is_authentic());
    let mut other = valid.clone();
    other.join.raft_url.push('9');
    assert!(!other.is_authentic());
    let mut other = valid.clone();
    other.join.operator = Address::repeat_byte(1);
    assert!(!other.is_authentic());
    assert!(!SignedJoin { join: join(), signature: Bytes::from_static(b"short") }.is_authentic());
    // The same signature with s negated recovers to the same account, but is a second encoding of it.
    let signature = alloy_primitives::Signature::from_raw(&valid.signature).unwrap();
    let order = U256::from_be_bytes(hex!("fffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141"));
    let malleated = alloy_primitives::Signature::new(signature.r(), order - signature.s(), !signature.v());
    assert_eq!(malleated.recover_address_from_prehash(&join().signing_hash()).unwrap(), join().operator);
    assert!(!SignedJoin { join: join(), signature: malleated.as_bytes().to_vec().into() }.is_authentic());
}

#[test]
fn a_node_key_never_prints_its_secret() {
    let printed = format!("{:?}", key());
    assert!(printed.contains(&key().public().to_string()));
    assert!(!printed.contains("0707"));
}

#[test]
fn ids_are_checked() {
    for valid in ["a", "price-oracle", "a1-"] {
        valid.parse::<AvsId>().unwrap();
    }
    for bad in ["", "1a", "A", "a/b", "a b", &"a".repeat(65)] {
        assert!(bad.parse::<AvsId>().is_err(), "{bad:?}");
        assert!(serde_json::from_value::<AvsId>(serde_json::json!(bad)).is_err());
    }
    assert!(ResponseKey::new(Vec::new()).is_err());
    assert!(ResponseKey::new(vec![0; 65]).is_err());
    assert_eq!(serde_json::from_str::<Stake>(&format!("\"{}\"", U256::MAX)).unwrap(), Stake::MAX);
    for bad in ["", "0x10", "1_000", "-1", &format!("{}0", U256::MAX)] {
        assert!(serde_json::from_value::<Stake>(serde_json::json!(bad)).is_err(), "{bad}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_bitmap_contains_exactly_the_given_positions(present in proptest::collection::vec(any::<bool>(), 0..80)) {
        let bitmap = Bitmap::from_fn(present.len(), |position| present[position]);
        prop_assert!(bitmap.fits(present.len()));
        prop_assert_eq!(bitmap.count(), present.iter().filter(|bit| **bit).count());
        for (position, bit) in present.iter().enumerate() {
            prop_assert_eq!(bitmap.contains(position), *bit);
        }
        prop_assert!(!bitmap.fits(present.len() + 8));
    }

    #[test]
    fn the_integer_rule_is_eigenlayers(words in any::<[[u8; 32]; 2]>(), shift in 0_usize..256, percent in 0_u8..=100) {
        let [signed, total] = words.map(|word| U256::from_be_bytes(word) >> shift);
        let rule = U512::from(signed) * U512::from(100) >= U512::from(total) * U512::from(percent);
        prop_assert_eq!(Stake::from(signed).reaches(total.into(), percent), rule);
    }

    #[test]
    fn decoding_garbage_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = frame::decode::<Certificate>(1, &bytes, 1024);
        let _ = frame::decode::<ResponseEnvelope>(1, &frame::encode(1, &bytes), 1024);
        let _ = frame::from_canonical::<SignedJoin>(&bytes);
    }
}

/// Members exchange MessagePack, and a reader skips the fields that it does not know.
#[test]
fn a_deeply_nested_unknown_field_is_refused() {
    // A map with the key "x", whose value is an array in an array, and so on.
    let bytes = [&b"\x81\xa1x"[..], &vec![0x91; 500_000], &[0]].concat();
    let error = frame::from_canonical::<BlockRef>(&bytes).unwrap_err();
    assert!(error.to_string().contains("depth limit"), "{error}");
}
