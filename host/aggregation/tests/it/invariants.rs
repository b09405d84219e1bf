//! For any inputs in any order, each key gets one final event and its certificate is valid.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use eigenshift_aggregation::core::{Admission, Core};
use eigenshift_aggregation::{Event, Response};
use eigenshift_bls::Curve;
use eigenshift_types::ResponseKey;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::fixture::{Cluster, ms, quorums};

const KEYS: [&str; 2] = ["a", "b"];
const VALUES: u8 = 3;

/// Keyed by operator, response key index and signed value.
type Responses = BTreeMap<(usize, usize, u8), Response>;

/// All responses that a test may use, signed once because signing is slow.
static BN254: LazyLock<(Cluster, Responses)> = LazyLock::new(|| responses(Curve::Bn254));
static BLS12381: LazyLock<(Cluster, Responses)> = LazyLock::new(|| responses(Curve::Bls12381));

fn responses(curve: Curve) -> (Cluster, Responses) {
    let cluster = Cluster::on(curve, &[&[40, 10], &[30, 0], &[20, 60], &[10, 30]]);
    let mut responses = BTreeMap::new();
    for operator in 0..4 {
        for (index, name) in KEYS.iter().enumerate() {
            for value in 0..VALUES {
                responses.insert((operator, index, value), cluster.response(1, name, operator, value));
            }
        }
    }
    (cluster, responses)
}

#[derive(Clone, Copy, Debug)]
enum Input {
    Response { operator: usize, key: usize, value: u8, valid: bool },
    Wait(u64),
    Close,
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        12 => (0_usize..4, 0_usize..2, 0..VALUES, prop::bool::weighted(0.9))
            .prop_map(|(operator, key, value, valid)| Input::Response { operator, key, value, valid }),
        3 => (0_u64..60).prop_map(Input::Wait),
        1 => Just(Input::Close),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 96, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_response_key_ends_once_with_a_valid_certificate_over_bn254(
        inputs in prop::collection::vec(input(), 1..60),
        threshold in 20_u8..100,
        window in 0_u64..80,
    ) {
        holds(&BN254, inputs, threshold, window)?;
    }

    #[test]
    fn a_response_key_ends_once_with_a_valid_certificate_over_bls12381(
        inputs in prop::collection::vec(input(), 1..60),
        threshold in 20_u8..100,
        window in 0_u64..80,
    ) {
        holds(&BLS12381, inputs, threshold, window)?;
    }
}

fn holds(
    (cluster, responses): &(Cluster, Responses),
    inputs: Vec<Input>,
    threshold: u8,
    window: u64,
) -> Result<(), TestCaseError> {
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[threshold, threshold], ms(window))).unwrap();
    let mut now = 0;
    let mut events = Vec::new();
    // For each key, the first digest that was seen in its window.
    let mut winners = BTreeMap::new();
    for input in inputs {
        match input {
            Input::Response { operator, key, value, valid } => {
                if let Ok(Admission::Verify(admitted)) = core.admit(&responses[&(operator, key, value)]) {
                    events.extend(core.count(&admitted, valid, ms(now)).1);
                }
            }
            Input::Wait(time) => {
                now += time;
                events.extend(core.tick(ms(now)));
                prop_assert!(core.next_deadline().is_none_or(|deadline| deadline > ms(now)));
            }
            Input::Close => events.extend(core.close(1)),
        }
        for key in core.progress(1).unwrap_or_default() {
            if key.stage == eigenshift_aggregation::KeyStage::Window {
                prop_assert_eq!(*winners.entry(key.key).or_insert(key.digest), key.digest);
            }
        }
    }
    events.extend(core.close(1));

    let mut ended: BTreeMap<ResponseKey, usize> = BTreeMap::new();
    for event in &events {
        match event {
            Event::Certified(certificate) => {
                *ended.entry(certificate.key.clone()).or_default() += 1;
                cluster.signers(&quorums(&[threshold, threshold]), certificate);
                prop_assert!(winners.get(&certificate.key).is_none_or(|winner| *winner == certificate.digest));
            }
            Event::Expired { key, .. } => *ended.entry(key.clone()).or_default() += 1,
            Event::Equivocation(_) => {}
        }
    }
    prop_assert!(ended.values().all(|count| *count == 1), "{:?}", ended);
    prop_assert!(winners.keys().all(|key| ended.contains_key(key)));
    Ok(())
}
