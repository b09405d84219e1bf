//! Responses that are verified only as part of an aggregate. They count together, and are no evidence.

use std::time::Duration;

use eigenshift_aggregation::core::{Admission, AdmittedResponse, Core, Verdict};
use eigenshift_aggregation::{Accepted, Event, Response, ResponseError};
use eigenshift_bls::any::verify;
use eigenshift_bls::{Curve, PublicKey, SecretKey, Signature};
use eigenshift_types::U256;

use crate::fixture::{Cluster, both_curves, digest, give, ms, quorums};

const NOW: Duration = Duration::ZERO;

fn admit(core: &Core, response: &Response) -> AdmittedResponse {
    match core.admit(response) {
        Ok(Admission::Verify(admitted)) => *admitted,
        other => panic!("{other:?}"),
    }
}

/// Returns two responses that are individually invalid but have a valid aggregate. One is signed with a secret that is too large by
/// one, the other with a secret that is too small by one.
fn cancelling(cluster: &Cluster, first: usize, second: usize) -> [Response; 2] {
    let mut responses = [first, second].map(|operator| cluster.response(1, "k", operator, 1));
    for (response, (operator, up)) in responses.iter_mut().zip([(first, true), (second, false)]) {
        let own = U256::from_be_bytes(*cluster.secrets[operator].to_bytes());
        let other = if up { own + U256::ONE } else { own - U256::ONE };
        let other = SecretKey::from_bytes(cluster.curve(), &other.to_be_bytes()).unwrap();
        response.signature = other.sign(digest(1)).encode();
    }
    responses
}

fn verified_individually(admitted: &AdmittedResponse) -> bool {
    verify(&admitted.public_key, admitted.digest, &admitted.signature)
}

fn a_valid_sum_gives_a_valid_certificate_even_if_its_parts_are_invalid(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[75], ms(0))).unwrap();
    let [first, second] = cancelling(&cluster, 0, 1);
    let batch = [first, second, cluster.response(1, "k", 2, 1)].map(|response| admit(&core, &response));
    assert!(!verified_individually(&batch[0]) && !verified_individually(&batch[1]));
    let key = PublicKey::weighted_sum(curve, batch.iter().map(|admitted| (admitted.public_key, 1)));
    let signature = Signature::weighted_sum(curve, batch.iter().map(|admitted| (admitted.signature, 1)));
    assert!(verify(&key, digest(1), &signature));
    let (outcomes, events) = core.count_aggregate(&batch, NOW);
    assert_eq!(outcomes, Some(vec![Ok(Accepted::Counted); 3]));
    let [Event::Certified(certificate)] = events.as_slice() else { panic!("{events:?}") };
    // The third response reaches the quorum, and all three are in the certificate.
    assert_eq!(cluster.signers(&quorums(&[75]), certificate), [0, 1, 2]);
}

fn a_sum_is_not_counted_if_one_part_cannot_be_counted_any_more(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[50], ms(0))).unwrap();
    let batch = cancelling(&cluster, 0, 1).map(|response| admit(&core, &response));
    // Meanwhile another response of the first operator is counted.
    assert_eq!(give(&mut core, &cluster.response(1, "k", 0, 2), NOW).0, Ok(Accepted::Counted));
    assert_eq!(core.count_aggregate(&batch, NOW), (None, vec![]));
    // Verified alone, the second response is invalid, so it is in no certificate.
    let (outcome, _) = core.count(&batch[1], verified_individually(&batch[1]), NOW);
    assert_eq!(outcome, Err(ResponseError::Incorrect));
    let honest = [2, 3].map(|operator| admit(&core, &cluster.response(1, "k", operator, 1)));
    let (_, events) = core.count_aggregate(&honest, NOW);
    let [Event::Certified(certificate)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(cluster.signers(&quorums(&[50]), certificate), [2, 3]);
}

fn a_sum_needs_equal_weights_and_different_operators(curve: Curve) {
    // Operator 0 is in two quorums and operator 1 in one, so their signatures have different weights.
    let cluster = Cluster::on(curve, &[&[100, 100], &[100, 0], &[100, 100]]);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[100, 100], ms(0))).unwrap();
    let responses = [0, 1, 2].map(|operator| admit(&core, &cluster.response(1, "k", operator, 1)));
    assert_eq!(core.count_aggregate(&responses, NOW).0, None, "two weights");
    let other = admit(&core, &cluster.response(1, "k", 2, 2));
    assert_eq!(core.count_aggregate(&[responses[0].clone(), other], NOW).0, None, "two digests");
    let twice = [responses[0].clone(), responses[0].clone()];
    assert_eq!(core.count_aggregate(&twice, NOW).0, None, "one operator twice");
    let (outcomes, events) = core.count_aggregate(&[responses[0].clone(), responses[2].clone()], NOW);
    assert_eq!((outcomes, events), (Some(vec![Ok(Accepted::Counted); 2]), vec![]));
    let (_, events) = core.count(&responses[1], true, NOW);
    let [Event::Certified(certificate)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!(cluster.signers(&quorums(&[100, 100]), certificate), [0, 1, 2]);
}

fn a_response_from_a_sum_is_evidence_only_after_it_was_verified_alone(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    for honest in [true, false] {
        let mut core = Core::new(1);
        core.open(cluster.task(1, &[100], ms(0))).unwrap();
        let responses = if honest {
            [0, 1].map(|operator| cluster.response(1, "k", operator, 1))
        } else {
            cancelling(&cluster, 0, 1)
        };
        let late = admit(&core, &cluster.response(1, "k", 0, 2));
        let batch = responses.map(|response| admit(&core, &response));
        assert!(core.count_aggregate(&batch, NOW).0.is_some());
        // This response was admitted before the aggregate was counted, so the first response was not verified with it.
        assert_eq!(core.count(&late, true, NOW), (Err(ResponseError::Busy), vec![]));
        let second = admit(&core, &cluster.response(1, "k", 0, 2));
        assert_eq!(second.first, Some((digest(1), batch[0].signature)));
        let verdict = Verdict { valid: true, first: Some(verified_individually(&batch[0])) };
        let (outcome, events) = core.count(&second, verdict, NOW);
        assert_eq!(outcome, Err(ResponseError::Equivocation { first: digest(1) }));
        match events.as_slice() {
            [Event::Equivocation(evidence)] if honest => assert!(evidence.holds()),
            [] if !honest => {}
            other => panic!("{other:?}"),
        }
        // Evidence is reported once per operator and key.
        let again = core.admit(&cluster.response(1, "k", 0, 3));
        assert_eq!(again.unwrap_err(), ResponseError::Equivocation { first: digest(1) });
    }
}

fn a_late_sum_gets_the_outcome_of_late_responses(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[50], ms(0))).unwrap();
    let batch = [0, 1].map(|operator| admit(&core, &cluster.response(1, "k", operator, 1)));
    let others = [2, 3].map(|operator| admit(&core, &cluster.response(1, "k", operator, 1)));
    assert_eq!(core.count_aggregate(&others, NOW).1.len(), 1);
    let (outcomes, events) = core.count_aggregate(&batch, NOW);
    assert_eq!(outcomes, Some(vec![Ok(Accepted::AlreadyCertified { digest: digest(1) }); 2]));
    assert_eq!(events, []);
    core.close(1);
    assert_eq!(core.count_aggregate(&batch, NOW).0, Some(vec![Err(ResponseError::NotOpen(1)); 2]));
    assert_eq!(core.count_aggregate(&[], NOW).0, Some(vec![]));
}

both_curves! {
    a_valid_sum_gives_a_valid_certificate_even_if_its_parts_are_invalid,
    a_sum_is_not_counted_if_one_part_cannot_be_counted_any_more,
    a_sum_needs_equal_weights_and_different_operators,
    a_response_from_a_sum_is_evidence_only_after_it_was_verified_alone,
    a_late_sum_gets_the_outcome_of_late_responses
}
