//! Cases that the tests of eigensdk's aggregation services lack. More of them are in `cases::ours`, `defects` and
//! `restarts`.
//!
//! Each case runs through the service, which must still work afterwards.

use std::sync::Arc;

use eigenshift_aggregation::core::{Core, MAX_INVALID_SIGNATURES};
use eigenshift_aggregation::{
    Accepted, Error, Event, Events, Handle, KeyStage, Operators, Options, Response, ResponseError, Service,
    TaskAggregation,
};
use eigenshift_bls::Curve;
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{B256, Bytes, Certificate, OperatorId, OperatorSet, Quorums, Stake};
use futures::FutureExt;

use crate::fixture::{Cluster, both_curves, digest, in_time, malformed, ms, quorums};

fn service() -> (Handle, Events, Env) {
    let env = Env::simulated(&World::default(), 1);
    let (handle, events) = Service::start(Options::default(), &env, Pool::inline());
    (handle, events, env)
}

async fn certificate(events: &mut Events) -> Certificate {
    match in_time(events.next()).await {
        Some(Event::Certified(certificate)) => certificate,
        other => panic!("{other:?}"),
    }
}

/// All callers give up before there is a verdict.
async fn responses_count_even_if_their_callers_give_up(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let (handle, mut events, _) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    for operator in 0..4 {
        assert!(handle.add(cluster.response(1, "k", operator, 1)).now_or_never().is_none());
    }
    assert_eq!(cluster.signers(&quorums(&[100]), &certificate(&mut events).await), [0, 1, 2, 3]);
    assert_eq!(handle.waiting(), 0);
}

/// Without an operator set, the task cannot be opened, and its responses come too early. Other tasks go on.
async fn registry_failure_that_leaves_no_operator_set(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, mut events, _) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let early = cluster.response(2, "k", 0, 1);
    assert_eq!(in_time(handle.add(early.clone())).await, Err(ResponseError::NotOpen(2)));
    for operator in [0, 1] {
        assert_eq!(in_time(handle.add(cluster.response(1, "k", operator, 1))).await, Ok(Accepted::Counted));
    }
    assert_eq!(certificate(&mut events).await.task, 1);
    // Later there is a set. The task can be opened, and the early response counts when it is sent again.
    handle.open(cluster.task(2, &[50], ms(0))).unwrap();
    assert_eq!(in_time(handle.add(early)).await, Ok(Accepted::Counted));
    assert_eq!(certificate(&mut events).await.task, 2);
}

async fn registry_failure_that_gives_a_wrong_operator_set(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, mut events, _) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    assert_eq!(in_time(handle.add(cluster.response(1, "k", 0, 1))).await, Ok(Accepted::Counted));
    let broken: [fn(&mut OperatorSet); 5] = [
        |set| set.operators[1].g1 = Bytes::from(vec![1; set.operators[1].g1.len()]),
        |set| set.operators[1].g1 = set.operators[1].g1.slice(1..),
        |set| set.operators[1].id = OperatorId(B256::repeat_byte(0xff)),
        |set| set.quorums[0].total_stake = Stake::from(1),
        |set| set.operators.clear(),
    ];
    for change in broken {
        let mut set = cluster.set.clone();
        change(&mut set);
        for honest_digest in [false, true] {
            if honest_digest {
                set.digest = set.compute_digest();
            }
            Operators::from_set(&set).unwrap_err();
        }
    }
    let operators = Arc::new(Operators::from_set(&cluster.set).unwrap());
    handle.open(TaskAggregation { operators, ..cluster.task(2, &[100], ms(0)) }).unwrap();
    for (task, operator) in [(2, 0), (2, 1), (1, 1)] {
        assert_eq!(in_time(handle.add(cluster.response(task, "k", operator, 1))).await, Ok(Accepted::Counted));
    }
    assert_eq!([certificate(&mut events).await.task, certificate(&mut events).await.task], [2, 1]);
}

/// During the window, only signatures over the winning digest are added.
async fn minority_digest_in_the_window(curve: Curve) {
    let cluster = Cluster::on(curve, &[&[100], &[100], &[100], &[10], &[10]]);
    let (handle, mut events, env) = service();
    handle.open(cluster.task(1, &[60], ms(100))).unwrap();
    for (operator, value) in [(3, 6), (0, 5), (1, 5), (4, 6)] {
        assert_eq!(in_time(handle.add(cluster.response(1, "k", operator, value))).await, Ok(Accepted::Counted));
    }
    let progress = handle.progress(1).unwrap();
    assert_eq!((progress[0].stage, progress[0].digest, progress[0].signers), (KeyStage::Window, digest(5), 2));
    env.clock.sleep(ms(50)).await;
    // A signer of the winning digest also signs the other one. This is evidence, but the certificate stays the same.
    let outcome = in_time(handle.add(cluster.response(1, "k", 0, 6))).await;
    assert_eq!(outcome, Err(ResponseError::Equivocation { first: digest(5) }));
    assert!(matches!(in_time(events.next()).await, Some(Event::Equivocation(evidence)) if evidence.holds()));
    let made = certificate(&mut events).await;
    assert_eq!((made.digest, cluster.signers(&quorums(&[60]), &made)), (digest(5), vec![0, 1]));
    handle.close(1);
    assert!(events.next().now_or_never().is_none());
}

/// Each kind of wrong bytes gives its own error, and the task goes on.
async fn malformed_signatures(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let (handle, mut events, _) = service();
    handle.open(cluster.task(1, &[60], ms(0))).unwrap();
    let valid = cluster.response(1, "k", 0, 1);
    let cases = malformed(curve, &valid.signature);
    assert!(cases.len() > MAX_INVALID_SIGNATURES as usize);
    for (number, (what, signature, expected)) in cases.into_iter().enumerate() {
        // One operator may send only a few wrong signatures, so a second one sends the rest.
        let operator = cluster.operators.all()[usize::from(number >= MAX_INVALID_SIGNATURES as usize)].id;
        let response = Response { signature: signature.into(), operator, ..valid.clone() };
        assert_eq!(in_time(handle.add(response)).await, Err(ResponseError::Malformed(expected)), "{what}");
    }
    for operator in [1, 2] {
        assert_eq!(in_time(handle.add(cluster.response(1, "k", operator, 1))).await, Ok(Accepted::Counted));
    }
    assert_eq!(cluster.signers(&quorums(&[60]), &certificate(&mut events).await), [1, 2]);
}

async fn unknown_operator_and_operator_without_stake(curve: Curve) {
    let cluster = Cluster::on(curve, &[&[100, 0], &[0, 100], &[100, 0]]);
    let (handle, mut events, _) = service();
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let outsider = OperatorId(B256::repeat_byte(9));
    let unknown = Response { operator: outsider, ..cluster.response(1, "k", 0, 1) };
    let without = cluster.response(1, "k", 1, 1);
    for _ in 0..=MAX_INVALID_SIGNATURES {
        assert_eq!(in_time(handle.add(unknown.clone())).await, Err(ResponseError::UnknownOperator(outsider)));
        let refused = Err(ResponseError::NoStake(without.operator));
        assert_eq!(in_time(handle.add(without.clone())).await, refused);
    }
    for operator in [0, 2] {
        assert_eq!(in_time(handle.add(cluster.response(1, "k", operator, 1))).await, Ok(Accepted::Counted));
    }
    assert_eq!(cluster.signers(&quorums(&[100]), &certificate(&mut events).await), [0, 2]);
}

/// Checks that the state machine and the service refuse a task with these quorums, and then accept a valid one.
async fn refused(curve: Curve, numbers: &[u8], thresholds: &[u8], expected: Error) {
    let cluster = Cluster::on(curve, &[&[100, 100]]);
    let quorums = Quorums { numbers: numbers.to_vec(), thresholds: thresholds.to_vec() };
    let task = TaskAggregation { quorums, ..cluster.task(1, &[100], ms(0)) };
    let mut core = Core::new(1);
    assert_eq!(core.open(task.clone()), Err(expected.clone()));
    let (handle, mut events, _) = service();
    assert_eq!(handle.open(task), Err(expected));
    assert!(!core.is_open(1) && !handle.is_open(1));
    handle.open(cluster.task(1, &[100, 100], ms(0))).unwrap();
    assert_eq!(in_time(handle.add(cluster.response(1, "k", 0, 1))).await, Ok(Accepted::Counted));
    assert_eq!(certificate(&mut events).await.task, 1);
}

async fn fewer_thresholds_than_quorums(curve: Curve) {
    refused(curve, &[0, 1], &[100], Error::ThresholdCount { quorums: 2, thresholds: 1 }).await;
}

async fn more_thresholds_than_quorums(curve: Curve) {
    refused(curve, &[0], &[100, 100], Error::ThresholdCount { quorums: 1, thresholds: 2 }).await;
}

async fn threshold_over_100_percent(curve: Curve) {
    refused(curve, &[0, 1], &[100, 101], Error::Threshold { quorum: 1, threshold: 101 }).await;
}

async fn threshold_of_0_percent(curve: Curve) {
    refused(curve, &[0, 1], &[0, 100], Error::Threshold { quorum: 0, threshold: 0 }).await;
}

async fn unsorted_quorums(curve: Curve) {
    refused(curve, &[1, 0], &[50, 50], Error::QuorumOrder { quorum: 0 }).await;
}

async fn repeated_quorums(curve: Curve) {
    refused(curve, &[0, 0], &[50, 50], Error::QuorumOrder { quorum: 0 }).await;
}

async fn no_quorums(curve: Curve) {
    refused(curve, &[], &[], Error::NoQuorum).await;
}

async fn quorum_that_is_not_in_the_set(curve: Curve) {
    refused(curve, &[0, 2], &[50, 50], Error::UnknownQuorum { quorum: 2 }).await;
}

both_curves! {
    ;
    responses_count_even_if_their_callers_give_up,
    registry_failure_that_leaves_no_operator_set,
    registry_failure_that_gives_a_wrong_operator_set,
    minority_digest_in_the_window,
    malformed_signatures,
    unknown_operator_and_operator_without_stake,
    fewer_thresholds_than_quorums,
    more_thresholds_than_quorums,
    threshold_over_100_percent,
    threshold_of_0_percent,
    unsorted_quorums,
    repeated_quorums,
    no_quorums,
    quorum_that_is_not_in_the_set
}
