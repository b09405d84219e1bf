use std::future::{pending, ready};

use eigenshift_env::Clock;
use eigenshift_testing::releases::Release;
use eigenshift_testing::test_each_release;
use futures::FutureExt;

use super::*;

const TIME: Duration = Duration::from_secs(120);

struct ManualClock(watch::Sender<Duration>);

impl Clock for ManualClock {
    fn unix_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        *self.0.borrow()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let end = self.monotonic() + duration;
        let mut time = self.0.subscribe();
        async move { drop(time.wait_for(|now| *now >= end).await) }.boxed()
    }
}

struct Fixture {
    calls: LongCalls,
    clock: Arc<ManualClock>,
    limits: Limits,
}

fn key(index: TaskIndex) -> CallKey {
    CallKey { index: Some(index), ..CallKey::first_of(TriggerId::Request { key: index.to_string() }) }
}

impl Fixture {
    fn new(capacity: usize) -> Self {
        let clock = Arc::new(ManualClock(watch::Sender::new(Duration::ZERO)));
        let mut env = Env::real();
        env.clock = clock.clone();
        Self {
            calls: LongCalls::new(env, CancellationToken::new(), SavedResults::new()),
            clock,
            limits: Limits { time: TIME, capacity },
        }
    }

    fn hang(&self, index: TaskIndex) -> Ticket {
        self.calls.request(key(index), self.limits, None, pending().boxed())
    }

    async fn advance(&self, duration: Duration) {
        tokio::task::yield_now().await;
        self.clock.0.send_modify(|now| *now += duration);
        tokio::task::yield_now().await;
    }

    fn running(&self) -> Vec<TaskIndex> {
        (0..20)
            .filter(|index| self.calls.progress(&key(*index)).is_some_and(|own| own.stage == Stage::Running))
            .collect()
    }

    fn holds_bundle(&self, index: TaskIndex) -> bool {
        self.calls.progress(&key(index)).unwrap().holds_bundle
    }
}

#[tokio::test]
async fn a_call_outlives_its_ticket_and_serves_only_the_same_input() {
    let test = Fixture::new(1);
    let work = test.clock.sleep(TIME).map(|()| Ok(vec![Bytes::new()]));
    drop(test.calls.request(key(0), test.limits, None, work.boxed()));
    test.calls.review(&BTreeMap::new(), |_| Demand::Needed);
    test.advance(TIME).await;
    assert_eq!(test.hang(0).finished().await.result, Ok(vec![Bytes::new()]));
    let other = CallKey { bundle: B256::repeat_byte(1), ..key(0) };
    assert_eq!(test.calls.request(other, test.limits, None, pending().boxed()).success(), None);
    assert!(test.holds_bundle(0));
    test.advance(HOLD_TIMEOUT).await;
    assert!(!test.holds_bundle(0));
}

#[tokio::test]
async fn the_oldest_question_in_demand_starts_next_and_gets_its_full_time() {
    let test = Fixture::new(1);
    let _tickets = [5, 10, 9, 2].map(|index| test.hang(index));
    drop(test.hang(1));
    test.advance(TIME).await;
    test.calls.review(&BTreeMap::new(), |key| match key.index {
        Some(5) => Demand::Gone,
        Some(2) => Demand::Unlikely,
        _ => Demand::Needed,
    });
    test.advance(TIME).await;
    assert_eq!(test.running(), [9]);
}

#[tokio::test]
async fn questions_that_hang_give_way_to_other_questions_and_bundles() {
    let test = Fixture::new(4);
    let first = [0, 1, 2, 3].map(|index| test.hang(index));
    assert!(test.holds_bundle(0));
    test.advance(TIME + TIMEOUT_MARGIN).await;
    for ticket in first {
        assert_eq!(ticket.finished().await.result, Err(CallError::Deadline));
    }
    test.advance(TIME).await;
    let _tickets = [0, 1, 2, 3, 4, 5, 6].map(|index| test.hang(index));
    assert_eq!(test.running(), [0, 1, 4, 5]);
    assert!(!test.holds_bundle(0));
    test.advance(TIME + TIMEOUT_MARGIN).await;
    assert_eq!(test.running(), [2, 3, 6]);
}

#[tokio::test]
async fn a_failing_service_is_called_seven_times_in_seven_minutes() {
    let test = Fixture::new(1);
    let mut starts = Vec::new();
    for _ in 0..420 {
        let work = ready(Err(CallError::Guest(String::new()))).boxed();
        starts.push(test.calls.request(key(0), test.limits, None, work).finished().await.started_at.as_secs());
        test.advance(Duration::from_secs(1)).await;
    }
    starts.dedup();
    assert_eq!(starts, [0, 5, 15, 35, 75, 155, 315]);
}

#[tokio::test]
async fn stopping_drops_running_and_queued_work() {
    let test = Fixture::new(1);
    let (mut senders, receivers): (Vec<_>, Vec<_>) = (0..2).map(|_| oneshot::channel::<CallResult>()).unzip();
    for (index, receiver) in (0..).zip(receivers) {
        test.calls.request(key(index), test.limits, None, receiver.map(Result::unwrap).boxed());
    }
    test.advance(Duration::ZERO).await;
    test.calls.stop.cancel();
    for sender in &mut senders {
        sender.closed().await;
    }
}

#[tokio::test]
async fn no_call_starts_that_would_end_after_its_deadline() {
    let test = Fixture::new(2);
    let work = test.clock.sleep(TIME / 2).map(|()| Ok(Vec::new()));
    let first = test.calls.request(key(0), test.limits, None, work.boxed());
    test.advance(TIME / 2).await;
    first.finished().await.result.unwrap();
    let _tickets = [(1, TIME / 3), (2, TIME)]
        .map(|(index, left)| test.calls.request(key(index), test.limits, Some(left), pending().boxed()));
    assert_eq!([1, 2].map(|index| test.calls.progress(&key(index)).unwrap().stage), [Stage::Queued, Stage::Running]);
    assert_eq!([1, 2, 6].map(|ahead| test.calls.time_needed(ahead, 2).as_secs()), [60, 150, 300]);
    test.advance(HOLD_TIMEOUT).await;
    assert_eq!(test.calls.time_needed(1, 2), Duration::ZERO);
}

#[tokio::test]
async fn an_unused_result_survives_a_restart_until_it_is_forgotten() {
    let test = Fixture::new(1);
    let env = test.calls.env.clone();
    let folder = tempfile::tempdir().unwrap();
    let store = store::ResultStore {
        env: env.clone(),
        pool: env.threads.pool("disk", 1, 1).unwrap(),
        directory: folder.path().join("results"),
    };
    let paid = vec![Bytes::from_static(b"paid")];
    test.calls.request(key(0), test.limits, None, ready(Ok(paid.clone())).boxed()).finished().await;
    let saved = test.calls.results();
    store.update(&SavedResults::new(), &saved).await.unwrap();
    std::fs::write(store.directory.join(key(1).digest().to_string()), "damaged").unwrap();

    let restarted = LongCalls::new(env, CancellationToken::new(), store.read().await);
    let result = |index| restarted.request(key(index), test.limits, None, pending().boxed()).success();
    assert_eq!([0, 1].map(result), [Some(paid), None]);
    restarted.forget(&key(0));
    store.update(&saved, &restarted.results()).await.unwrap();
    assert_eq!(std::fs::read_dir(&store.directory).unwrap().count(), 0);
}

#[tokio::test]
async fn a_result_serves_a_question_that_only_seemed_settled() {
    let test = Fixture::new(1);
    test.calls.request(key(0), test.limits, None, ready(Ok(vec![Bytes::new()])).boxed()).finished().await;
    test.calls.review(&BTreeMap::new(), |_| Demand::Gone);
    assert!(test.hang(0).success().is_some() && test.calls.results().is_empty());
    test.advance(HOLD_TIMEOUT).await;
    test.calls.review(&BTreeMap::new(), |_| Demand::Gone);
    assert_eq!(test.hang(0).success(), None);
}

/// The store in a release's frozen folder, and what it holds.
fn frozen_store(release: Release) -> (store::ResultStore, SavedResults) {
    let env = Env::real();
    let pool = env.threads.pool("disk", 1, 1).unwrap();
    let responses = vec![Bytes::from_static(b"paid"), Bytes::new()];
    let results = [(B256::repeat_byte(1), SavedResult { finished_at_ms: 1_700_000_000_000, responses })];
    (store::ResultStore { env, pool, directory: release.frozen().join("long-results") }, results.into())
}

/// This checkout writes the file, so a release is frozen before the format changes.
#[test]
#[ignore = "`cargo xtask freeze` runs this"]
fn leaves_the_result_of_a_long_call() {
    let (store, results) = frozen_store(Release::selected());
    futures::executor::block_on(store.update(&SavedResults::new(), &results)).unwrap();
}

test_each_release!(V0_5.., a_stored_result_is_read);

fn a_stored_result_is_read(release: Release) {
    let (store, results) = frozen_store(release);
    assert_eq!(futures::executor::block_on(store.read()), results);
}
