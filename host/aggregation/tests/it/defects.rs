//! Defects of the aggregation services in eigensdk-go and eigensdk-rs, with one test each. Restarts are tested in
//! `restarts`.

use std::sync::Arc;

use eigenshift_aggregation::core::Core;
use eigenshift_aggregation::{
    Accepted, Error, Event, Events, Evidence, Handle, Options, Response, ResponseError, Service,
};
use eigenshift_bls::{Curve, SecretKey};
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{Bytes, Certificate, OperatorId, Quorums, keccak256};
use futures::FutureExt;

use crate::fixture::{
    CURVES, Cluster, both_curves, digest, give, held_pool, in_time, key, malformed, ms, quorums, secret, verification,
};

fn certified(event: &Event) -> Option<&Certificate> {
    match event {
        Event::Certified(certificate) => Some(certificate),
        _ => None,
    }
}

fn certificates(events: &[Event]) -> Vec<&Certificate> {
    events.iter().filter_map(certified).collect()
}

fn service() -> (Handle, Events) {
    Service::start(Options::default(), &Env::simulated(&World::default(), 1), Pool::inline())
}

/// In eigensdk-go, any valid signature during the window replaces the winner, even that of a minority.
fn another_digest_in_the_window_does_not_replace_the_winner(curve: Curve) {
    let cluster = Cluster::on(curve, &[&[40], &[40], &[60]]);
    let mut core = Core::new(1);
    // The threshold is 40 percent, so the last response reaches it alone, but later.
    core.open(cluster.task(1, &[40], ms(50))).unwrap();
    let mut events = Vec::new();
    for (operator, value) in [(0, 1), (1, 1), (2, 2)] {
        let (counted, made) = give(&mut core, &cluster.response(1, "k", operator, value), ms(1));
        assert_eq!(counted, Ok(Accepted::Counted));
        events.extend(made);
    }
    events.extend(core.tick(ms(100)));
    events.extend(core.close(1));
    let certificates = certificates(&events);
    assert_eq!((events.len(), certificates.len()), (1, 1));
    assert_eq!(certificates[0].digest, digest(1));
}

/// eigensdk-go reports the response, and then also that the task has expired.
fn a_task_that_is_closed_in_its_window_is_certified_and_not_reported_as_expired(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[60], ms(500))).unwrap();
    for operator in [0, 1] {
        give(&mut core, &cluster.response(1, "k", operator, 1), ms(1)).0.unwrap();
    }
    let events = core.close(1);
    assert!(matches!(events.as_slice(), [Event::Certified(_)]), "{events:?}");
    assert_eq!(core.next_deadline(), None);
    assert!(core.tick(ms(1000)).is_empty() && core.close(1).is_empty());
}

/// In eigensdk-go, a late signature for a finished task blocks the whole service forever.
async fn a_late_signature_for_an_ended_task_is_answered_and_delays_nobody(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, mut events) = service();
    in_time(async {
        handle.open(cluster.task(1, &[50], ms(0))).unwrap();
        handle.open(cluster.task(2, &[100], ms(0))).unwrap();
        for task in [1, 2] {
            handle.add(cluster.response(task, "k", 0, 1)).await.unwrap();
        }
        handle.close(1);
        handle.close(2);
        // Nobody has read an event so far.
        for _ in 0..3 {
            assert_eq!(handle.add(cluster.response(1, "k", 1, 1)).await, Err(ResponseError::NotOpen(1)));
            assert_eq!(handle.add(cluster.response(2, "k", 1, 1)).await, Err(ResponseError::NotOpen(2)));
        }
        handle.open(cluster.task(3, &[100], ms(0))).unwrap();
        for operator in [0, 1] {
            assert_eq!(handle.add(cluster.response(3, "k", operator, 1)).await, Ok(Accepted::Counted));
        }
        assert!(matches!(events.next().await, Some(Event::Certified(certificate)) if certificate.task == 1));
        assert_eq!(events.next().await, Some(Event::Expired { task: 2, key: key("k") }));
        assert!(matches!(events.next().await, Some(Event::Certified(certificate)) if certificate.task == 3));
    })
    .await;
}

/// In eigensdk-go, the caller of some refused signatures waits forever.
async fn every_refused_signature_is_answered(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, _events) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let valid = cluster.response(1, "k", 0, 1);
    let refused = [
        (Response { task: 9, ..valid.clone() }, "not-open"),
        (Response { operator: OperatorId::default(), ..valid.clone() }, "unknown-operator"),
        (Response { signature: Bytes::from_static(&[1]), ..valid.clone() }, "malformed-signature"),
        (Response { digest: digest(2), ..valid.clone() }, "incorrect-signature"),
        (Response { operator: cluster.operators.all()[1].id, ..valid.clone() }, "incorrect-signature"),
    ];
    for (response, code) in refused {
        assert_eq!(in_time(handle.add(response)).await.unwrap_err().code(), code);
    }
    assert_eq!(in_time(handle.add(valid)).await, Ok(Accepted::Counted));
}

/// A caller that gives up blocks the task in eigensdk-go. In eigensdk-rs it ends the task without a response.
async fn a_caller_that_gives_up_waiting_harms_no_task(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, mut events) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    // The caller gives up before the outcome is known.
    assert!(handle.add(cluster.response(1, "k", 0, 1)).now_or_never().is_none());
    assert_eq!(in_time(handle.add(cluster.response(1, "k", 1, 1))).await, Ok(Accepted::Counted));
    assert!(matches!(in_time(events.next()).await, Some(Event::Certified(_))));
    // The response was counted anyway.
    let again = in_time(handle.add(cluster.response(1, "k", 0, 1))).await;
    assert_eq!(again, Ok(Accepted::Duplicate));
}

/// In eigensdk-go, a task blocks if nobody reads its result.
async fn a_reader_of_events_that_is_gone_stops_no_task(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let (handle, events) = service();
    drop(events);
    for task in 1..4 {
        handle.open(cluster.task(task, &[100], ms(0))).unwrap();
        assert_eq!(in_time(handle.add(cluster.response(task, "k", 0, 1))).await, Ok(Accepted::Counted));
    }
}

/// eigensdk-rs only prints the error, and the index of the task cannot be used again.
fn a_task_that_was_refused_can_be_opened_again(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let mut core = Core::new(1);
    let mut task = cluster.task(1, &[100], ms(0));
    task.quorums.numbers = vec![7];
    assert_eq!(core.open(task), Err(Error::UnknownQuorum { quorum: 7 }));
    core.open(cluster.task(1, &[100], ms(0))).unwrap();
    assert_eq!(give(&mut core, &cluster.response(1, "k", 0, 1), ms(0)).0, Ok(Accepted::Counted));
}

/// In eigensdk-rs, finished tasks stay in memory, and their indices cannot be used again.
fn ended_tasks_leave_nothing_behind_and_their_indices_can_be_used_again(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let mut core = Core::new(1);
    let response = cluster.response(1, "k", 0, 1);
    for _ in 0..50 {
        core.open(cluster.task(1, &[100], ms(0))).unwrap();
        assert_eq!(give(&mut core, &response, ms(0)).1.len(), 1);
        assert!(core.close(1).is_empty());
        assert!(!core.is_open(1) && core.progress(1).is_none() && core.next_deadline().is_none());
    }
}

/// eigensdk-rs 0.4 verifies one signature at a time, over all tasks.
async fn a_slow_verification_delays_no_other_task(curve: Curve) {
    let cluster = Arc::new(Cluster::equal_on(curve, 1));
    let (pool, mut jobs) = held_pool();
    let env = Env::simulated(&World::default(), 1);
    let (handle, mut events) = Service::start(Options { concurrency: 2, ..Options::default() }, &env, pool);
    let mut callers = Vec::new();
    let mut work = Vec::new();
    for task in [1, 2] {
        handle.open(cluster.task(task, &[100], ms(0))).unwrap();
        let own = handle.clone();
        let response = cluster.response(task, "k", 0, 1);
        callers.push(env.spawn(async move { own.add(response).await }));
        work.push(in_time(verification(&handle, &mut jobs, callers.len())).await);
    }
    // The response to task 1 is still being verified.
    let second = callers.pop().unwrap();
    work.pop().unwrap()();
    assert_eq!(in_time(second).await.unwrap(), Ok(Accepted::Counted));
    let event = in_time(events.next()).await;
    assert!(matches!(&event, Some(Event::Certified(certificate)) if certificate.task == 2), "{event:?}");
    assert_eq!((handle.waiting(), handle.progress(1)), (1, Some(vec![])));
    work.pop().unwrap()();
    assert_eq!(in_time(callers.pop().unwrap()).await.unwrap(), Ok(Accepted::Counted));
    let event = in_time(events.next()).await;
    assert!(matches!(&event, Some(Event::Certified(certificate)) if certificate.task == 1), "{event:?}");
}

#[tokio::test(start_paused = true)]
async fn signatures_of_different_tasks_are_verified_in_one_batch() {
    let cluster = Cluster::equal(4);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events) = Service::start(Options::default(), &Env::simulated(&World::default(), 1), pool);
    for task in [1, 2] {
        handle.open(cluster.task(task, &[100], ms(0))).unwrap();
    }
    let mut waiting = Vec::new();
    for operator in 0..4 {
        waiting.push(handle.add(cluster.response(1, "k", operator, 1)).boxed());
        waiting.push(handle.add(cluster.response(2, "k", operator, 1)).boxed());
    }
    for waiting in &mut waiting {
        assert!(waiting.now_or_never().is_none());
    }
    in_time(jobs.recv()).await.unwrap()();
    for _ in 0..2 {
        assert!(matches!(in_time(events.next()).await, Some(Event::Certified(_))));
    }
}

/// eigensdk panics if a threshold is missing. It accepts thresholds above 100 percent and unsorted quorums.
fn each_wrong_threshold_or_quorum_gives_its_own_error(curve: Curve) {
    // Quorums 0 and 2 have stake, quorum 1 has none.
    let cluster = Cluster::on(curve, &[&[100, 0, 50]]);
    let mut core = Core::new(1);
    let cases: [(&[u8], &[u8], Error); 14] = [
        (&[], &[], Error::NoQuorum),
        (&[], &[50], Error::NoQuorum),
        (&[0], &[], Error::ThresholdCount { quorums: 1, thresholds: 0 }),
        (&[0, 2], &[50], Error::ThresholdCount { quorums: 2, thresholds: 1 }),
        (&[0], &[50, 50], Error::ThresholdCount { quorums: 1, thresholds: 2 }),
        (&[2, 0], &[50, 50], Error::QuorumOrder { quorum: 0 }),
        (&[0, 0], &[50, 50], Error::QuorumOrder { quorum: 0 }),
        (&[0, 2, 2], &[50, 50, 50], Error::QuorumOrder { quorum: 2 }),
        (&[0], &[0], Error::Threshold { quorum: 0, threshold: 0 }),
        (&[0, 2], &[50, 0], Error::Threshold { quorum: 2, threshold: 0 }),
        (&[0], &[101], Error::Threshold { quorum: 0, threshold: 101 }),
        (&[0, 2], &[100, 255], Error::Threshold { quorum: 2, threshold: 255 }),
        (&[0, 7], &[50, 50], Error::UnknownQuorum { quorum: 7 }),
        (&[0, 1], &[50, 50], Error::EmptyQuorum { quorum: 1 }),
    ];
    for (numbers, thresholds, expected) in cases {
        let mut task = cluster.task(1, &[50], ms(0));
        task.quorums = Quorums { numbers: numbers.to_vec(), thresholds: thresholds.to_vec() };
        assert_eq!(core.open(task), Err(expected), "{numbers:?} {thresholds:?}");
    }
    // Both ends of the range are valid.
    for threshold in [1, 100] {
        core.open(cluster.task(1, &[threshold], ms(0))).unwrap();
        assert_eq!(give(&mut core, &cluster.response(1, "k", 0, 1), ms(0)).1.len(), 1);
        core.close(1);
    }
}

/// eigensdk-rs calls the chain during the window. If the call fails, the response is lost.
fn a_certificate_has_the_signers_that_came_before_the_end_of_the_window(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[60], ms(20))).unwrap();
    for operator in [0, 1] {
        assert!(give(&mut core, &cluster.response(1, "k", operator, 1), ms(1)).1.is_empty());
    }
    assert!(core.tick(ms(20)).is_empty());
    let events = core.tick(ms(21));
    assert_eq!(cluster.signers(&quorums(&[60]), certificates(&events)[0]), [0, 1]);
}

/// eigensdk-go overwrites the first operator's signature with the sum.
fn summing_up_does_not_change_the_first_operators_signature(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[100], ms(0))).unwrap();
    let responses = [0, 1, 2].map(|operator| cluster.response(1, "k", operator, 1));
    let kept = responses[0].signature.to_vec();
    let events: Vec<Event> = responses.iter().flat_map(|response| give(&mut core, response, ms(0)).1).collect();
    let sum = &certificates(&events)[0].signature;
    assert_ne!(sum.to_vec(), kept);
    assert_eq!(responses[0].signature.to_vec(), kept);
    // The state machine has kept the signature too: it recognises the duplicate, and the evidence has it.
    assert_eq!(give(&mut core, &responses[0], ms(0)).0, Ok(Accepted::Duplicate));
    let of_the_sum = Response { signature: sum.clone(), ..responses[0].clone() };
    assert_eq!(give(&mut core, &of_the_sum, ms(0)).0, Err(ResponseError::Incorrect));
    let second = cluster.response(1, "k", 0, 2);
    let (outcome, events) = give(&mut core, &second, ms(0));
    assert_eq!(outcome, Err(ResponseError::Equivocation { first: digest(1) }));
    let [Event::Equivocation(evidence)] = events.as_slice() else { panic!("{events:?}") };
    assert_eq!((evidence.first.digest, &evidence.first.signature), (digest(1), &Bytes::from(kept)));
    assert_eq!((evidence.second.digest, &evidence.second.signature), (digest(2), &second.signature));
    assert!(evidence.holds());
    let json = serde_json::to_string(&evidence).unwrap();
    assert_eq!(serde_json::from_str::<Evidence>(&json).unwrap(), *evidence);
}

/// eigensdk-go does not check points. eigensdk-rs panics if a point is not on the curve.
fn each_malformed_signature_gives_its_own_error_and_changes_nothing(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let mut core = Core::new(1);
    core.open(cluster.task(1, &[100], ms(0))).unwrap();
    let valid = cluster.response(1, "k", 0, 1);
    for (what, bytes, expected) in malformed(curve, &valid.signature) {
        let response = Response { signature: bytes.into(), ..valid.clone() };
        assert_eq!(core.admit(&response).unwrap_err(), ResponseError::Malformed(expected), "{what}");
    }
    assert_eq!(give(&mut core, &valid, ms(0)).0, Ok(Accepted::Counted));
}

/// eigensdk-rs's eigen-cli hashes the coordinates without their leading zeros, which gives another id.
#[test]
fn an_operators_id_is_the_hash_of_padded_coordinates() {
    for curve in CURVES {
        let coordinate = match curve {
            Curve::Bn254 => 32,
            Curve::Bls12381 => 48,
        };
        for first_of in [0, coordinate] {
            let short = |secret: &SecretKey| secret.contract_key().encode()[first_of] == 0;
            let short = (1..).map(|n| secret(curve, n)).find(short).unwrap();
            assert_eq!(short.operator_id().0, keccak256(short.contract_key().encode()), "{curve}");
            // The operator is in the set under the id of the padded key only.
            let cluster = Cluster::of(vec![short], &[0], &[&[100]]);
            let mut core = Core::new(1);
            core.open(cluster.task(1, &[100], ms(0))).unwrap();
            let response = cluster.response(1, "k", 0, 1);
            let bytes = cluster.secrets[0].contract_key().encode();
            let (x, y) = bytes.split_at(coordinate);
            let digits = |part: &[u8]| part[part.iter().take_while(|byte| **byte == 0).count()..].to_vec();
            let unpadded = OperatorId(keccak256([digits(x), digits(y)].concat()));
            let wrong = Response { operator: unpadded, ..response.clone() };
            assert_eq!(core.admit(&wrong).unwrap_err(), ResponseError::UnknownOperator(unpadded));
            assert_eq!(give(&mut core, &response, ms(0)).0, Ok(Accepted::Counted));
        }
    }
}

both_curves! {
    another_digest_in_the_window_does_not_replace_the_winner,
    a_task_that_is_closed_in_its_window_is_certified_and_not_reported_as_expired,
    a_task_that_was_refused_can_be_opened_again,
    ended_tasks_leave_nothing_behind_and_their_indices_can_be_used_again,
    each_wrong_threshold_or_quorum_gives_its_own_error,
    a_certificate_has_the_signers_that_came_before_the_end_of_the_window,
    summing_up_does_not_change_the_first_operators_signature,
    each_malformed_signature_gives_its_own_error_and_changes_nothing;
    a_late_signature_for_an_ended_task_is_answered_and_delays_nobody,
    every_refused_signature_is_answered,
    a_caller_that_gives_up_waiting_harms_no_task,
    a_reader_of_events_that_is_gone_stops_no_task,
    a_slow_verification_delays_no_other_task
}
