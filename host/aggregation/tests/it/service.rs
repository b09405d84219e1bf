//! The async service: batches, callers that give up, slow readers, floods.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::core::MAX_INVALID_SIGNATURES;
use eigenshift_aggregation::{Accepted, Event, Events, Handle, Options, Response, ResponseError, Service};
use eigenshift_bls::Curve;
use eigenshift_env::threads::Job;
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{Bytes, Certificate};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared, join_all};
use tokio::sync::mpsc;

use crate::fixture::{CURVES, Cluster, both_curves, digest, held_pool, in_time, key, ms, quorums};

fn start(options: Options, pool: Pool) -> (Handle, Events, Env) {
    let env = Env::simulated(&World::default(), 1);
    let (handle, events) = Service::start(options, &env, pool);
    (handle, events, env)
}

async fn certified(events: &mut Events) -> Certificate {
    match events.next().await {
        Some(Event::Certified(certificate)) => certificate,
        other => panic!("{other:?}"),
    }
}

async fn a_batch_counts_its_valid_responses_and_refuses_the_invalid_ones(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 24);
    let (handle, mut events, _) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[80], ms(10))).unwrap();
    let bad = [3, 11, 12];
    let responses = (0..24).map(|operator| {
        let mut response = cluster.response(1, "k", operator, 1);
        if bad.contains(&operator) {
            response.signature = cluster.response(1, "k", operator, 2).signature;
        }
        response
    });
    let outcomes = join_all(responses.map(|response| handle.add(response))).await;
    for (operator, outcome) in outcomes.into_iter().enumerate() {
        let expected = if bad.contains(&operator) { Err(ResponseError::Incorrect) } else { Ok(Accepted::Counted) };
        assert_eq!(outcome, expected, "operator {operator}");
    }
    let certificate = certified(&mut events).await;
    let expected: Vec<usize> = (0..24).filter(|operator| !bad.contains(operator)).collect();
    assert_eq!(cluster.signers(&quorums(&[80]), &certificate), expected);
}

#[tokio::test(start_paused = true)]
async fn responses_that_queue_up_are_verified_in_one_batch() {
    let cluster = Cluster::equal(6);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options { concurrency: 1, ..Options::default() }, pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let submit = |operator| {
        let handle = handle.clone();
        let response = cluster.response(1, "k", operator, 1);
        env.spawn(async move { handle.add(response).await })
    };
    let mut callers = vec![submit(0)];
    let first = jobs.recv().await.unwrap();
    callers.extend((1..6).map(submit));
    while handle.waiting() < 6 {
        tokio::task::yield_now().await;
    }
    assert!(jobs.try_recv().is_err(), "one batch at a time");
    first();
    let rest = jobs.recv().await.unwrap();
    rest();
    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(Accepted::Counted));
    }
    assert!(jobs.try_recv().is_err(), "the other five are one batch");
    assert_eq!(cluster.signers(&quorums(&[100]), &certified(&mut events).await).len(), 6);
}

async fn a_lone_response_is_verified_at_once(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, _events, env) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[100], ms(1000))).unwrap();
    let before = env.clock.monotonic();
    assert_eq!(handle.add(cluster.response(1, "k", 0, 1)).await, Ok(Accepted::Counted));
    assert_eq!(env.clock.monotonic(), before);
    assert_eq!(handle.progress(1).unwrap()[0].percent, [50]);
}

#[tokio::test(start_paused = true)]
async fn batch_delay_defers_only_responses_below_the_threshold() {
    let cluster = Cluster::equal(4);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options { batch_delay: ms(5), ..Options::default() }, pool);
    handle.open(cluster.task(1, &[67], ms(0))).unwrap();
    let submit = |operator, value| {
        let handle = handle.clone();
        let response = cluster.response(1, "k", operator, value);
        env.spawn(async move { handle.add(response).await })
    };
    let begin = env.clock.monotonic();
    let other = submit(3, 2);
    let first = submit(0, 1);
    let late = jobs.recv().await.unwrap();
    assert_eq!(env.clock.monotonic() - begin, ms(5), "two different digests meet no threshold");
    late();
    assert_eq!((other.await.unwrap(), first.await.unwrap()), (Ok(Accepted::Counted), Ok(Accepted::Counted)));

    let callers = [submit(1, 1), submit(2, 1)];
    let both = jobs.recv().await.unwrap();
    assert_eq!(env.clock.monotonic() - begin, ms(5), "with the first, these reach the quorum");
    assert!(jobs.try_recv().is_err(), "one check for both");
    both();
    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(Accepted::Counted));
    }
    assert_eq!(cluster.signers(&quorums(&[67]), &certified(&mut events).await), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_response_beyond_the_threshold_is_verified_only_if_an_earlier_one_is_invalid() {
    for is_third_valid in [true, false] {
        let cluster = Cluster::equal(4);
        let (pool, mut jobs) = held_pool();
        let (handle, mut events, env) = start(Options { batch_delay: ms(50), ..Options::default() }, pool);
        handle.open(cluster.task(1, &[67], ms(0))).unwrap();
        let submit = |operator, signed_value| {
            let handle = handle.clone();
            let signature = cluster.response(1, "k", operator, signed_value).signature;
            let response = Response { signature, ..cluster.response(1, "k", operator, 1) };
            env.spawn(async move { handle.add(response).await })
        };
        let begin = env.clock.monotonic();
        let _callers = [submit(0, 1), submit(1, 1), submit(2, if is_third_valid { 1 } else { 2 })];
        let aggregate = jobs.recv().await.unwrap();
        let last = submit(3, 1);
        env.clock.sleep(ms(1)).await;
        assert!(jobs.try_recv().is_err(), "the last response waits for the verdict");
        aggregate();
        if !is_third_valid {
            // That job has also found the invalid signature. The next one checks the last response.
            in_time(jobs.recv()).await.unwrap()();
        }
        let signers = cluster.signers(&quorums(&[67]), &certified(&mut events).await);
        assert_eq!(signers, [0, 1, if is_third_valid { 2 } else { 3 }]);
        assert_eq!(in_time(last).await.unwrap() == Ok(Accepted::Counted), !is_third_valid);
        assert!(jobs.try_recv().is_err());
        assert_eq!(env.clock.monotonic() - begin, ms(1), "nobody waits for the delay");
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_that_arrives_during_verification_ends_the_window_without_delay() {
    let cluster = Cluster::equal(4);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options { batch_delay: ms(250), ..Options::default() }, pool);
    handle.open(cluster.task(1, &[67], ms(100))).unwrap();
    let submit = |operator| assert!(handle.add(cluster.response(1, "k", operator, 1)).now_or_never().is_none());
    let begin = env.clock.monotonic();
    (0..3).for_each(submit);
    let aggregate = jobs.recv().await.unwrap();
    submit(3);
    aggregate();
    jobs.recv().await.unwrap()();
    assert_eq!(cluster.signers(&quorums(&[67]), &certified(&mut events).await), [0, 1, 2, 3]);
    assert_eq!(env.clock.monotonic(), begin);
}

#[tokio::test(start_paused = true)]
async fn tasks_that_reach_their_thresholds_one_after_another_share_a_check() {
    let cluster = Cluster::equal(2);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options { batch_delay: ms(250), ..Options::default() }, pool);
    (1..=3).for_each(|task| handle.open(cluster.task(task, &[100], ms(0))).unwrap());
    for operator in 0..2 {
        for task in 1..=3 {
            assert!(handle.add(cluster.response(task, "k", operator, 1)).now_or_never().is_none());
            env.clock.sleep(ms(1)).await;
        }
    }
    jobs.recv().await.unwrap()();
    for task in 1..=3 {
        assert_eq!(certified(&mut events).await.task, task);
    }
}

#[tokio::test(start_paused = true)]
async fn suspects_are_still_verified_with_a_batch_delay() {
    let cluster = Cluster::equal(4);
    let (handle, _events, _) = start(Options { batch_delay: ms(5), ..Options::default() }, Pool::inline());
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let wrong = Response { signature: cluster.response(1, "k", 0, 2).signature, ..cluster.response(1, "k", 0, 1) };
    for _ in 0..3 {
        assert_eq!(in_time(handle.add(wrong.clone())).await, Err(ResponseError::Incorrect));
    }
    assert_eq!(in_time(handle.add(cluster.response(1, "k", 0, 1))).await, Ok(Accepted::Counted));
}

async fn the_window_ends_by_the_clock(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let (handle, mut events, env) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[30], ms(700))).unwrap();
    let before = env.clock.monotonic();
    handle.add(cluster.response(1, "k", 0, 1)).await.unwrap();
    let certificate = certified(&mut events).await;
    let waited = env.clock.monotonic() - before;
    assert!(waited >= ms(700) && waited < ms(710), "{waited:?}");
    assert_eq!(cluster.signers(&quorums(&[30]), &certificate), [0]);
    assert_eq!(handle.add(cluster.response(1, "k", 1, 1)).await, Ok(Accepted::AlreadyCertified { digest: digest(1) }));
}

#[tokio::test(start_paused = true)]
async fn the_response_of_a_caller_that_gives_up_counts() {
    let cluster = Cluster::equal(2);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, _) = start(Options::default(), pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let mut caller = Box::pin(handle.add(cluster.response(1, "k", 0, 1)));
    assert!(caller.as_mut().now_or_never().is_none());
    drop(caller);
    let other = handle.add(cluster.response(1, "k", 1, 1));
    let work = async {
        while let Some(job) = jobs.recv().await {
            job();
        }
    };
    tokio::select! {
        outcome = in_time(other) => assert_eq!(outcome, Ok(Accepted::Counted)),
        () = work => panic!("the pool ended"),
    }
    assert_eq!(cluster.signers(&quorums(&[100]), &certified(&mut events).await), [0, 1]);
}

/// The caller gives up while the response is decoded or verified, and sends it again later.
async fn a_caller_may_give_up_at_any_moment(curve: Curve) {
    let cluster = Arc::new(Cluster::equal_on(curve, 3));
    for jobs_before in 0..3 {
        let (pool, mut jobs) = held_pool();
        let (handle, mut events, env) = start(Options::default(), pool);
        handle.open(cluster.task(1, &[100], ms(0))).unwrap();
        let mut caller = Box::pin(handle.add(cluster.response(1, "k", 0, 1)));
        assert!(caller.as_mut().now_or_never().is_none());
        for _ in 0..jobs_before {
            tokio::task::yield_now().await;
            if let Ok(job) = jobs.try_recv() {
                job();
            }
            if caller.as_mut().now_or_never().is_some() {
                break;
            }
        }
        drop(caller);
        drop(env.spawn(async move {
            while let Some(job) = jobs.recv().await {
                job();
            }
        }));
        for operator in [1, 2] {
            let outcome = in_time(handle.add(cluster.response(1, "k", operator, 1))).await;
            assert_eq!(outcome, Ok(Accepted::Counted));
        }
        let again = in_time(handle.add(cluster.response(1, "k", 0, 1))).await;
        assert!(matches!(again, Ok(Accepted::Counted | Accepted::Duplicate)), "{again:?}");
        let certificate = in_time(certified(&mut events)).await;
        assert_eq!(cluster.signers(&quorums(&[100]), &certificate), [0, 1, 2]);
    }
}

async fn late_responses_and_a_slow_reader_of_events_delay_nobody(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, mut events, _) = start(Options::default(), Pool::inline());
    for task in 0..50 {
        handle.open(cluster.task(task, &[100], ms(0))).unwrap();
        for operator in 0..2 {
            assert_eq!(handle.add(cluster.response(task, "k", operator, 1)).await, Ok(Accepted::Counted));
        }
        handle.close(task);
        let late = handle.add(cluster.response(task, "k", 0, 1)).await;
        assert_eq!(late, Err(ResponseError::NotOpen(task)));
    }
    for task in 0..50 {
        assert_eq!(certified(&mut events).await.task, task);
    }
    assert!(events.next().now_or_never().is_none());
}

async fn a_verdict_after_the_task_was_closed_does_not_count(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options::default(), pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let caller = handle.clone();
    let response = cluster.response(1, "k", 0, 1);
    let caller = env.spawn(async move { caller.add(response).await });
    let job = jobs.recv().await.unwrap();
    handle.close(1);
    job();
    assert_eq!(caller.await.unwrap(), Err(ResponseError::NotOpen(1)));
    assert!(events.next().now_or_never().is_none());
}

async fn the_same_response_twice_at_once_counts_once_and_both_are_answered(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, _events, _) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let outcomes = join_all((0..3).map(|_| handle.add(cluster.response(1, "k", 0, 1)))).await;
    assert_eq!(outcomes, [Ok(Accepted::Counted), Ok(Accepted::Duplicate), Ok(Accepted::Duplicate)]);
    let forged = Response { digest: digest(9), ..cluster.response(1, "k", 1, 1) };
    let outcomes = join_all((0..2).map(|_| handle.add(forged.clone()))).await;
    assert_eq!(outcomes, [Err(ResponseError::Incorrect); 2]);
}

async fn callers_are_refused_while_the_queue_is_full(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let options = Options { max_waiting: 2, ..Options::default() };
    let (handle, _events, _) = start(options, Pool::inline());
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let outcomes = join_all((0..4).map(|operator| handle.add(cluster.response(1, "k", operator, 1)))).await;
    assert_eq!(
        outcomes,
        [Ok(Accepted::Counted), Ok(Accepted::Counted), Err(ResponseError::Busy), Err(ResponseError::Busy)]
    );
    // When the queue is empty, there is capacity again.
    assert_eq!(handle.add(cluster.response(1, "k", 2, 1)).await, Ok(Accepted::Counted));
    assert_eq!(handle.waiting(), 0);
}

async fn one_operator_has_one_response_per_key_in_the_queue(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 2);
    let (handle, _events, _) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let responses = [1, 2].map(|value| handle.add(cluster.response(1, "k", 0, value)));
    assert_eq!(join_all(responses).await, [Ok(Accepted::Counted), Err(ResponseError::Busy)]);
}

async fn callers_get_an_error_if_the_pool_drops_the_work(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 1);
    let (pool, jobs) = held_pool();
    drop(jobs);
    let (handle, _events, _) = start(Options::default(), pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    assert_eq!(handle.add(cluster.response(1, "k", 0, 1)).await, Err(ResponseError::Closed));
    assert_eq!(handle.waiting(), 0);
}

#[tokio::test(start_paused = true)]
async fn the_service_ends_with_its_last_handle() {
    let (handle, mut events, _) = start(Options::default(), Pool::inline());
    let second = handle.clone();
    drop(handle);
    assert!(events.next().now_or_never().is_none());
    drop(second);
    assert_eq!(events.next().await, None);
}

async fn a_key_certified_elsewhere_is_not_certified_here(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let (handle, mut events, env) = start(Options::default(), Pool::inline());
    handle.open(cluster.task(1, &[30], ms(100))).unwrap();
    assert!(handle.is_open(1));
    handle.add(cluster.response(1, "k", 0, 1)).await.unwrap();
    handle.mark_certified(1, &key("k"), digest(1));
    env.clock.sleep(Duration::from_secs(1)).await;
    handle.close(1);
    assert!(events.next().now_or_never().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_tasks_at_once_on_real_threads_are_all_certified() {
    for curve in CURVES {
        let cluster = Arc::new(Cluster::equal_on(curve, 8));
        let env = Env::real();
        let pool = env.threads.pool("bls", 2, 64).unwrap();
        let (handle, mut events) = Service::start(Options { max_batch: 16, ..Options::default() }, &env, pool);
        for task in 0..12 {
            handle.open(cluster.task(task, &[100], ms(0))).unwrap();
        }
        let mut callers = Vec::new();
        for operator in 0..8 {
            let handle = handle.clone();
            let cluster = Arc::clone(&cluster);
            callers.push(env.spawn(async move {
                for task in 0..12 {
                    let outcome = handle.add(cluster.response(task, "k", operator, 1)).await;
                    assert_eq!(outcome, Ok(Accepted::Counted));
                }
            }));
        }
        for caller in callers {
            caller.await.unwrap();
        }
        let mut tasks = Vec::new();
        for _ in 0..12 {
            let certificate = certified(&mut events).await;
            assert_eq!(cluster.signers(&quorums(&[100]), &certificate).len(), 8);
            tasks.push(certificate.task);
        }
        tasks.sort_unstable();
        assert_eq!(tasks, (0..12).collect::<Vec<_>>());
    }
}

#[tokio::test(start_paused = true)]
async fn one_operator_cannot_fill_the_queue_with_invented_keys() {
    let cluster = Cluster::equal(2);
    let (pool, jobs) = held_pool();
    let (handle, _, _) = start(Options::default(), pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    let mut tried = Vec::new();
    for n in 0..200 {
        let mut response = cluster.response(1, &format!("k{n}"), 0, 1);
        response.signature = cluster.response(1, "k", 0, 2).signature;
        tried.push(handle.add(response).boxed().shared());
        let _ = tried.last().unwrap().clone().now_or_never();
    }
    let refused = tried.iter().filter(|outcome| outcome.peek() == Some(&Err(ResponseError::Busy))).count();
    assert_eq!((refused, handle.waiting()), (168, 32));
    drop(jobs);
}

/// The test runs the jobs of the pool one by one, to see how many of them an honest quorum waits for.
#[tokio::test(start_paused = true)]
async fn responses_from_suspects_are_verified_separately_and_last() {
    let cluster = Cluster::equal(8);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, _) = start(Options { concurrency: 1, ..Options::default() }, pool);
    let mut run = async || {
        let job = jobs.recv().await.unwrap();
        job();
        // The driver needs this time to count the verdicts.
        tokio::time::sleep(ms(1)).await;
    };
    let bad = |task: u32, n: u32| {
        let mut response = cluster.response(task, &format!("made-up-{n}"), 7, 1);
        response.signature = cluster.response(task, "k", 7, 2).signature;
        handle.add(response).boxed().shared()
    };
    handle.open(cluster.task(1, &[75], ms(0))).unwrap();
    let found_out = bad(1, 0);
    assert!(found_out.clone().now_or_never().is_none());
    run().await;
    assert_eq!(found_out.await, Err(ResponseError::Incorrect));
    for task in 2..12 {
        handle.open(cluster.task(task, &[75], ms(0))).unwrap();
        let flood: Vec<_> = (0..1000).map(|n| bad(task, n)).collect();
        for sent in &flood {
            let _ = sent.clone().now_or_never();
        }
        let honest: Vec<_> =
            (0..6).map(|operator| handle.add(cluster.response(task, "k", operator, 1)).boxed().shared()).collect();
        for sent in &honest {
            assert!(sent.clone().now_or_never().is_none());
        }
        tokio::time::sleep(ms(1)).await;
        // At most one small batch of the flood comes first. Then all honest responses are verified in one batch.
        run().await;
        if honest.iter().any(|sent| sent.clone().now_or_never().is_none()) {
            run().await;
        }
        let counted = |sent: &Shared<BoxFuture<'_, Result<Accepted, ResponseError>>>| {
            sent.clone().now_or_never() == Some(Ok(Accepted::Counted))
        };
        assert!(honest.iter().all(counted), "task {task}");
        let certificate = certified(&mut events).await;
        assert_eq!(cluster.signers(&quorums(&[75]), &certificate), [0, 1, 2, 3, 4, 5]);
        handle.close(task);
        drop(flood);
    }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_wrong_signatures_costs_only_a_few_verifications() {
    const FLOOD: u32 = 100_000;
    for curve in [Curve::Bn254, Curve::Bls12381] {
        let stakes: &[u128] = &[100];
        let cluster = Cluster::on(curve, &[stakes; 4]);
        let (sender, mut jobs) = mpsc::channel::<Job>(16);
        let (handle, mut events, env) = start(Options::default(), Pool::over(sender));
        for task in 1..=3 {
            handle.open(cluster.task(task, &[75], ms(0))).unwrap();
        }
        let worker = env.spawn(async move {
            let mut done = 0;
            while let Some(job) = jobs.recv().await {
                job();
                done += 1;
            }
            done
        });
        // A signature over another digest, and bytes that are no signature.
        let wrong = cluster.response(1, "k", 3, 2).signature;
        let none = Bytes::from_static(&[0xff; 64]);
        let flood = (0..FLOOD).map(|number| {
            let signature = if number % 2 == 0 { wrong.clone() } else { none.clone() };
            Response { signature, ..cluster.unsigned_response(1 + number % 3, "k", 3, 1) }
        });
        for (number, response) in flood.enumerate() {
            let outcome = handle.add(response).await;
            assert!(matches!(
                outcome,
                Err(ResponseError::Incorrect | ResponseError::Malformed(_) | ResponseError::TooManyIncorrect { .. })
            ));
            // The other operators respond during the flood.
            if number == 50_000 {
                for operator in 0..3 {
                    assert_eq!(handle.add(cluster.response(1, "k", operator, 1)).await, Ok(Accepted::Counted));
                }
                assert_eq!(cluster.signers(&quorums(&[75]), &certified(&mut events).await), [0, 1, 2]);
            }
        }
        drop(handle);
        let verified = worker.await.unwrap();
        // Per task, at most `MAX_INVALID_SIGNATURES` invalid responses are checked. Each takes two jobs at most, one to decode and
        // one to verify. So do the three valid responses.
        assert!(verified <= 2 * (3 * MAX_INVALID_SIGNATURES + 3), "{verified} jobs over {curve}");
    }
}

both_curves! {
    ;
    a_batch_counts_its_valid_responses_and_refuses_the_invalid_ones,
    a_lone_response_is_verified_at_once,
    the_window_ends_by_the_clock,
    a_caller_may_give_up_at_any_moment,
    late_responses_and_a_slow_reader_of_events_delay_nobody,
    a_verdict_after_the_task_was_closed_does_not_count,
    the_same_response_twice_at_once_counts_once_and_both_are_answered,
    callers_are_refused_while_the_queue_is_full,
    one_operator_has_one_response_per_key_in_the_queue,
    callers_get_an_error_if_the_pool_drops_the_work,
    a_key_certified_elsewhere_is_not_certified_here
}

#[tokio::test(start_paused = true)]
async fn the_response_of_a_caller_that_gives_up_during_decoding_counts() {
    let cluster = Cluster::equal_on(Curve::Bls12381, 2);
    let (pool, mut jobs) = held_pool();
    let (handle, mut events, env) = start(Options::default(), pool);
    handle.open(cluster.task(1, &[100], ms(0))).unwrap();
    assert!(handle.add(cluster.response(1, "k", 0, 1)).now_or_never().is_none());
    drop(env.spawn(async move {
        while let Some(job) = jobs.recv().await {
            job();
        }
    }));
    assert_eq!(handle.add(cluster.response(1, "k", 1, 1)).await, Ok(Accepted::Counted));
    assert_eq!(cluster.signers(&quorums(&[100]), &in_time(certified(&mut events)).await), [0, 1]);
}
