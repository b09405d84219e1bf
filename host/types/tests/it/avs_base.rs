//! A question's form in a task, and its digest.

use alloy_primitives::{Address, B256, Bytes};
use alloy_sol_types::{SolCall, SolValue};
use eigenshift_types::avs_base::{Envelope, Question, answerCall};
use proptest::prelude::*;
use serde_json::Value;

const STRUCT_OFFSET: [u8; 32] = B256::with_last_byte(32).0;

#[test]
fn request_digest_and_calldata_equal_those_of_ethers() {
    let vectors: Value = serde_json::from_str(include_str!("../../../../sdk-guest/testdata/onchain.json")).unwrap();
    let cases: Vec<&Value> = vectors.as_object().unwrap().values().filter(|case| case.is_object()).collect();
    assert!(cases.len() >= 2);
    for case in cases {
        let bytes = |name: &str| case[name].as_str().unwrap().parse::<Bytes>().unwrap();
        let question = Question::abi_decode_validate(&bytes("event")).unwrap();
        let envelope = Envelope { contract: Address::with_last_byte(7), question };
        let request = bytes("request");
        assert_eq!(envelope.encode(request.starts_with(&STRUCT_OFFSET)), Some(request));
        assert_eq!(envelope.digest(1, B256::ZERO, &bytes("payload")), B256::from_slice(&bytes("digest")));
        let call = answerCall { question: envelope.question, response: bytes("payload"), proof: [1, 2, 3].into() };
        assert_eq!(call.abi_encode(), bytes("calldata"));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(7), ..ProptestConfig::default() })]

    #[test]
    fn each_question_has_exactly_one_encoding(
        index: u32,
        tail: Vec<u8>,
        is_dynamic: bool,
        altered: prop::sample::Index,
    ) {
        let request = [if is_dynamic { &STRUCT_OFFSET[..] } else { &[] }, &tail].concat().into();
        let question = Question { index, request, ..Question::default() };
        let envelope = Envelope { contract: Address::repeat_byte(7), question };
        let mut encoded = envelope.encode(is_dynamic).unwrap().to_vec();
        prop_assert_eq!(Envelope::decode(&encoded), Some(envelope.clone()));
        *altered.get_mut(&mut encoded) ^= 1;
        prop_assert_ne!(Envelope::decode(&encoded), Some(envelope));
    }
}
