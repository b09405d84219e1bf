//! Which thread runs a call, and in which order.

use eigenshift_env::real::OsThreads;
use futures::FutureExt;

use super::*;
use crate::sandbox::tenant::{MAX_CREDIT, TenantId};

/// Uses `time` of CPU time without waiting.
async fn compute(time: Duration) {
    let begun = Env::real().threads.cpu_time();
    while Env::real().threads.cpu_time().saturating_sub(begun) < time {}
}

#[tokio::test]
async fn a_call_that_computes_for_long_is_noted_and_a_short_one_is_not() {
    let threads = GuestThreads::start(&Env::real(), &Engine::default(), 1).unwrap();
    let tenant = Arc::new(SandboxTenant::new(TenantId(1)));
    let end = Env::real().clock.monotonic() + Duration::from_secs(300);
    let run = async |time| threads.run(&tenant, None, end, &Arc::default(), compute(time)).await.is_ok();
    assert!(run(Duration::ZERO).await);
    assert!(run(FAST_CPU_BUDGET).await);
    // The caller has the result a moment before the time is noted.
    while !tenant.costly_call_state().0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(tenant.costly_call_state(), (true, 0), "one costly call alone");
}

/// The system's threads. They note the name of a thread that would pause, instead of pausing.
#[derive(Default)]
struct Noting(Mutex<Vec<Option<String>>>);

impl env::Threads for Noting {
    fn spawn(&self, name: &str, body: env::threads::Job) -> io::Result<()> {
        OsThreads.spawn(name, body)
    }

    fn rest(&self) {
        self.0.lock().push(std::thread::current().name().map(str::to_owned));
    }

    fn cores(&self) -> usize {
        OsThreads.cores()
    }

    fn pool(&self, name: &str, threads: usize, queue: usize) -> io::Result<env::Pool> {
        OsThreads.pool(name, threads, queue)
    }
}

#[tokio::test]
async fn slow_threads_pause_between_turns_and_fast_ones_never() {
    let noting = Arc::new(Noting::default());
    let env = Env { threads: Arc::clone(&noting) as Arc<dyn env::Threads>, ..Env::real() };
    let threads = GuestThreads::start(&env, &Engine::default(), 1).unwrap();
    let end = env.clock.monotonic() + Duration::from_secs(300);
    const TURNS: usize = 5;
    for tenant in [SandboxTenant::always_slow(TenantId(1)), SandboxTenant::new(TenantId(2))] {
        let work = async {
            for _ in 1..TURNS {
                tokio::task::yield_now().await;
            }
        };
        assert!(threads.run(&Arc::new(tenant), None, end, &Arc::default(), work).await.is_ok());
    }
    let rested = noting.0.lock();
    assert!(rested.len() >= TURNS, "{rested:?}");
    assert!(rested.iter().all(|name| name.as_deref() != Some("guest-0")), "{rested:?}");
}

/// Advances by [`STARVATION_THRESHOLD`] whenever it is read, so each turn seems to take that long.
#[derive(Default)]
struct Starving(Mutex<Duration>);

impl env::Clock for Starving {
    fn unix_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        let mut now = self.0.lock();
        *now += STARVATION_THRESHOLD;
        *now
    }
}

#[tokio::test]
async fn a_slow_call_that_is_starved_continues_on_the_thread_that_shares_the_cores() {
    let env = Env { clock: Arc::new(Starving::default()), ..Env::real() };
    let threads = GuestThreads::start(&env, &Engine::default(), 1).unwrap();
    let tenant = Arc::new(SandboxTenant::new(TenantId(1)));
    let work = async {
        // The first turn makes it a costly call, and the second one is starved.
        compute(MEDIUM_CPU_BUDGET).await;
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        std::thread::current().name().map(str::to_owned)
    };
    let totals = Arc::default();
    let name = threads.run(&tenant, None, Duration::MAX, &totals, work).await.unwrap();
    assert_eq!(name.as_deref(), Some("guest-starved"));
}

#[tokio::test]
async fn the_caller_of_a_call_that_panics_is_told() {
    let threads = GuestThreads::start(&Env::real(), &Engine::default(), 1).unwrap();
    let tenant = Arc::new(SandboxTenant::new(TenantId(1)));
    let end = Env::real().clock.monotonic() + Duration::from_secs(300);
    let totals = Arc::default();
    let panics = async { panic!("on purpose") };
    assert!(threads.run(&tenant, None, end, &totals, panics).await.is_err());
    assert_eq!(threads.run(&tenant, None, end, &totals, async { 7 }).await, Ok(7), "the thread still runs");
}

/// Never advances, so that no turn seems starved.
struct Stopped;

impl env::Clock for Stopped {
    fn unix_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

#[tokio::test]
async fn heavy_calls_run_oldest_first_and_delay_neither_other_calls_nor_cancellation() {
    let env = Env { clock: Arc::new(Stopped), ..Env::real() };
    let threads = GuestThreads::start(&env, &Engine::default(), 1).unwrap();
    let tenant = Arc::new(SandboxTenant::always_slow(TenantId(1)));
    let long = LongCalls::new(Duration::from_secs(60));
    let totals = Arc::default();
    let endless = |turns: Arc<AtomicU64>| async move {
        compute(Duration::from_millis(100)).await;
        while turns.fetch_add(1, Ordering::SeqCst) < u64::MAX {
            tokio::task::yield_now().await;
        }
    };
    let turns = Arc::new(AtomicU64::new(0));
    let mut older = Box::pin(threads.run(&tenant, Some(&long), long.time, &totals, endless(Arc::default())));
    let later = long.time * 2;
    let mut younger = Box::pin(threads.run(&tenant, Some(&long), later, &totals, endless(Arc::clone(&turns))));
    assert!(older.as_mut().now_or_never().is_none());
    assert!(younger.as_mut().now_or_never().is_none());
    for kind in [Some(&long), None, Some(&long), None] {
        assert_eq!(threads.run(&tenant, kind, later, &totals, tokio::task::yield_now()).await, Ok(()));
    }
    assert_eq!(turns.load(Ordering::SeqCst), 1, "the younger call waits once it is heavy");
    drop(younger);
    while Arc::strong_count(&turns) > 1 {
        tokio::time::sleep(TICK_INTERVAL).await;
    }
}

#[tokio::test]
async fn a_caller_times_out_while_all_guest_threads_are_blocked() {
    let env = Env::real();
    // The ticker ends with the engine.
    let engine = Engine::default();
    let threads = GuestThreads::start(&env, &engine, 1).unwrap();
    let tenant = Arc::new(SandboxTenant::new(TenantId(1)));
    let totals = Arc::default();
    let (release, released) = std::sync::mpsc::channel();
    let mut blocking = pin!(threads.run(&tenant, None, Duration::MAX, &totals, async move { released.recv() }));
    assert!(blocking.as_mut().now_or_never().is_none());
    let end = env.clock.monotonic() + TICK_INTERVAL;
    assert_eq!(threads.run(&tenant, None, end, &totals, async {}).await, Err(Unfinished::CrowdedOut));
    release.send(()).unwrap();
    assert_eq!(blocking.await, Ok(Ok(())));
}

#[tokio::test]
async fn a_costly_call_keeps_the_normal_priority_within_its_budget_and_its_tenants_credit() {
    let env = Env { clock: Arc::new(Stopped), ..Env::real() };
    let threads = GuestThreads::start(&env, &Engine::default(), 1).unwrap();
    let tenant = Arc::new(SandboxTenant::new(TenantId(1)));
    let thread_after = async |time| {
        let work = async move {
            compute(time).await;
            tokio::task::yield_now().await;
            std::thread::current().name().unwrap().to_owned()
        };
        threads.run(&tenant, None, Duration::MAX, &Arc::default(), work).await.unwrap()
    };
    assert_eq!(thread_after(FAST_CPU_BUDGET).await, "guest-medium-0");
    assert_eq!(thread_after(MEDIUM_CPU_BUDGET).await, "guest-slow-0");
    tenant.spend_credit(MAX_CREDIT - FAST_CPU_BUDGET, Duration::ZERO);
    assert_eq!(thread_after(FAST_CPU_BUDGET).await, "guest-slow-0", "its first turn has used up the credit");
}
