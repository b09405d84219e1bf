//! Who gets slots and memory, and in which order.

use eigenshift_env::Env;
use eigenshift_types::B256;
use futures::FutureExt;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::Class::{Long, Short};
use super::*;

fn accounts<const N: usize>(slots: u64, memory_bytes: u64) -> [Arc<Account>; N] {
    accounts_on(Env::real().clock, slots, memory_bytes)
}

fn accounts_on<const N: usize>(clock: Arc<dyn Clock>, slots: u64, memory_bytes: u64) -> [Arc<Account>; N] {
    let ceilings = Ceilings { slots, slots_per_tenant: slots, guest_bytes: u64::MAX, guest_bytes_per_tenant: u64::MAX };
    let limits = HostBudget { memory_bytes, ..HostBudget::for_machine(None) };
    let budget = Budget::new(clock, limits, ceilings, ceilings);
    std::array::from_fn(|id| budget.open_account(TenantId(id as u64)))
}

fn claim(account: &Account, class: Class, guest_bytes: u64) -> Claim {
    Claim {
        avs: account.id,
        tenant: account.id,
        class,
        guest_bytes,
        host_bytes: 0,
        component: B256::ZERO,
        code_bytes: 0,
    }
}

type Call = Result<Lease, oneshot::Receiver<Lease>>;

fn call(account: &Account, class: Class, bytes: u64) -> Call {
    account.admit(claim(account, class, bytes))
}

fn has_started(call: &Call) -> bool {
    call.as_ref().err().is_none_or(|receiver| !receiver.is_empty())
}

fn take_all(account: &Account, claim: Claim) -> Vec<Call> {
    std::iter::repeat_with(|| account.admit(claim)).take_while(has_started).collect()
}

fn compiler_at_once(account: &Account, bytes: u64) -> (Lease, u64) {
    account.reserve_for_compiler(bytes, Duration::ZERO).now_or_never().unwrap()
}

const HOUR: Duration = Duration::from_secs(3600);

#[test]
fn an_avs_borrows_what_is_unused_but_leaves_enough_for_others() {
    let count = |account: &Account, class| take_all(account, claim(account, class, 10)).len();
    assert_eq!(count(&accounts::<1>(8, 800)[0], Short), 6, "a quarter of the slots is kept");
    assert_eq!(count(&accounts::<1>(100, 800)[0], Short), 60, "and of the memory");
    assert_eq!(count(&accounts::<1>(100, 800)[0], Long), 30);
    let [hog, second, third] = accounts(100, 800);
    let held = [&hog, &second].map(|account| take_all(account, claim(account, Short, 10)));
    assert_eq!(held.each_ref().map(Vec::len), [40, 20]);
    assert_eq!(hog.shortage(&claim(&hog, Short, 10)), MEMORY);
    assert!(has_started(&call(&third, Short, 200)));
    drop(held);
    for (max, calls) in [(1, 1), (50, 5), (550, 55)] {
        hog.set_limits(TenantLimits { max_memory_bytes: Some(max), ..TenantLimits::default() });
        assert_eq!(count(&hog, Short), calls);
    }
}

#[test]
fn one_call_of_each_class_fits_the_smallest_budget() {
    let [account] = accounts(8, 1);
    let calls = [Short, Short, Long, Long].map(|class| call(&account, class, 1000));
    assert_eq!(calls.each_ref().map(has_started), [true, false, true, false]);
}

#[test]
fn small_calls_do_not_starve_a_large_one() {
    let [hog, other] = accounts(100, 80);
    let mut held = take_all(&hog, claim(&hog, Short, 10));
    let backlog = call(&hog, Short, 10);
    let large = call(&other, Short, 60);
    held.pop();
    assert!(!has_started(&large) && !has_started(&backlog));
    held.pop();
    assert!(has_started(&large));
}

#[test]
fn tenants_are_served_in_turn_and_a_call_that_stops_waiting_takes_nothing() {
    let [hog, other] = accounts(1, 1000);
    let [first, cancelled, second, fourth, third] = [&hog, &hog, &hog, &hog, &other].map(|avs| call(avs, Short, 1));
    assert_eq!(hog.shortage(&claim(&hog, Short, 1)), CALLS);
    drop(cancelled);
    for next in [first, second, third, fourth] {
        assert!(has_started(&next));
        assert_eq!(hog.memory_bytes() + other.memory_bytes(), 1);
    }
}

#[test]
fn a_tenant_that_came_first_falls_back_to_an_equal_share_as_its_long_calls_end() {
    for (slots, memory) in [(16, 1000), (1000, 32)] {
        let [hog, other] = accounts(slots, memory);
        let running = || [&hog, &other].map(|account| account.calls_of(account.id).0);
        assert_eq!(hog.capacity(&claim(&hog, Long, 1)), 12);
        let first = take_all(&hog, claim(&hog, Long, 1));
        let _backlog: Vec<_> = [&hog, &other].repeat(20).into_iter().map(|account| call(account, Long, 1)).collect();
        assert_eq!(running(), [12, 1]);
        drop(first);
        assert_eq!(running(), [6, 6]);
        assert_eq!(other.capacity(&claim(&other, Long, 1)), 6);
    }
}

#[test]
fn calls_pay_for_their_code_once_and_give_way_to_a_compiler_but_not_to_caches() {
    let [account] = accounts(100, 800);
    let _cached = account.cache(800);
    assert!(!account.is_overdrawn());
    let with_code = Claim { code_bytes: 100, ..claim(&account, Short, 10) };
    let held = take_all(&account, with_code);
    assert_eq!((held.len(), account.is_overdrawn()), (50, true));
    assert_eq!(compiler_at_once(&account, 400).1, 150);
    drop(held);
    let _compiler = compiler_at_once(&account, 400);
    assert_eq!(take_all(&account, with_code).len(), 20);
}

#[test]
fn maps_and_events_keep_further_calls_waiting_but_never_the_first() {
    let [account] = accounts(100, 800);
    let map = account.hold(400);
    assert_eq!(take_all(&account, claim(&account, Short, 10)).len(), 20);
    assert_eq!(compiler_at_once(&account, 800).1, 300);
    let events = account.hold(4000);
    let calls = [Short, Short, Long, Long].map(|class| call(&account, class, 10));
    assert_eq!(calls.each_ref().map(has_started), [true, false, true, false]);
    drop((map, events));
    assert!(calls.iter().all(has_started));
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_calls_does_not_starve_the_compiler() {
    for class in [Short, Long] {
        let [hog, other] = accounts(100, 800);
        let mut running = take_all(&hog, claim(&hog, class, 100));
        let backlog = call(&hog, class, 100);
        let mut compiler = pin!(other.reserve_for_compiler(800, HOUR));
        while running.len() > 2 {
            assert!(compiler.as_mut().now_or_never().is_none());
            running.pop();
            assert!(!has_started(&backlog));
        }
        assert_eq!(compiler.now_or_never().unwrap().1, 600);
    }
}

#[tokio::test(start_paused = true)]
async fn a_compiler_that_waits_for_long_calls_delays_only_further_long_calls_and_not_for_ever() {
    let [hog, other] = accounts(100, 800);
    let _running = [100, 150].map(|bytes| call(&hog, Long, bytes));
    let mut compiler = pin!(hog.reserve_for_compiler(800, HOUR));
    assert!(compiler.as_mut().now_or_never().is_none());
    let further = call(&hog, Long, 10);
    assert!(!has_started(&further) && has_started(&call(&other, Long, 100)));
    assert_eq!(take_all(&other, claim(&other, Short, 10)).len(), 35);
    assert_eq!(compiler.await.1, 411, "three quarters of what is free");
    assert!(has_started(&further));
}

#[tokio::test(start_paused = true)]
async fn a_compiler_that_stops_waiting_holds_nothing_back() {
    let [account] = accounts(100, 800);
    let _running = call(&account, Short, 300);
    let mut compiler = Box::pin(account.reserve_for_compiler(600, HOUR));
    assert!(compiler.as_mut().now_or_never().is_none());
    let further = call(&account, Short, 100);
    assert!(!has_started(&further));
    drop(compiler);
    assert!(has_started(&further));
}

#[test]
fn a_running_compiler_does_not_starve_first_long_calls() {
    let [deploying, slow, second] = accounts(100, 1536);
    let _compiler = compiler_at_once(&deploying, 1000);
    let calls = [(&slow, 269), (&slow, 10), (&second, 200)].map(|(account, bytes)| call(account, Long, bytes));
    assert_eq!(calls.each_ref().map(has_started), [true, false, true]);
}

#[test]
fn a_call_grows_only_within_its_share() {
    let [account, _neighbour] = accounts(100, 800);
    let mut first = call(&account, Short, 100).ok().unwrap();
    let _second = call(&account, Short, 100);
    assert_eq!([201, 200].map(|bytes| first.try_grow(bytes)), [false, true]);
    assert_eq!(account.memory_bytes(), 400);
}

#[derive(Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn unix_ms(&self) -> u64 {
        0
    }

    fn monotonic(&self) -> Duration {
        *self.0.lock()
    }
}

/// Returns an AVS that may send 20 requests a second, and a function that advances its clock by 100 ms.
fn limited_account() -> (Arc<Account>, impl Fn()) {
    let clock = Arc::new(ManualClock::default());
    let [account] = accounts_on(Arc::clone(&clock) as Arc<dyn Clock>, 8, 800);
    account.set_limits(TenantLimits { max_chain_reads_per_second: Some(20), ..TenantLimits::default() });
    (account, move || *clock.0.lock() += Duration::from_millis(100))
}

#[test]
fn a_backlog_of_costly_work_keeps_to_the_rate() {
    let (account, tick) = limited_account();
    let mut requests = 0;
    for round in 0..1000_usize {
        // One call finds the bucket full, and then 30 are always waiting. Each sends 100 requests.
        let waiting = if round == 0 { 1 } else { 30 };
        let running: Vec<_> = (0..waiting).filter_map(|_| account.start_work()).collect();
        account.charge_requests(100 * running.len() as u64, true);
        requests += 100 * running.len();
        tick();
    }
    assert_eq!(requests, 20 * 100 + 100);
}

#[test]
fn requests_that_never_wait_leave_half_of_the_rate_to_work() {
    for is_plugin in [false, true] {
        let (account, tick) = limited_account();
        let mut requests = 0;
        for _ in 0..1000 {
            account.charge_requests(1000, is_plugin);
            while let Some(_working) = account.start_work() {
                account.charge_requests(1, true);
                requests += 1;
            }
            tick();
        }
        assert!((1000..1100).contains(&requests), "{requests} in 100 seconds");
    }
}

#[test]
fn the_nodes_requests_never_delay_a_plugin_that_reads_nothing() {
    let (account, tick) = limited_account();
    let _running = account.start_work().unwrap();
    for _ in 0..1000 {
        account.charge_requests(1000, false);
        assert!(account.start_work().is_some());
        tick();
    }
    account.charge_chain_read();
    assert!(account.usage().limits_reached.is_empty());
}

#[test]
fn callbacks_that_never_wait_are_reported_beyond_the_rate() {
    let (account, _) = limited_account();
    (0..100).for_each(|_| account.charge_chain_read());
    assert!(account.usage().limits_reached.is_empty());
    account.charge_chain_read();
    assert_eq!(account.usage().limits_reached, [CHAIN_READS]);
}

#[test]
fn a_read_is_charged_only_if_its_chain_charges_no_requests() {
    let (account, _) = limited_account();
    let _running = account.start_work().unwrap();
    for chains_charge in [true, false] {
        BudgetHandle(Arc::downgrade(&account)).set_chains_charge(chains_charge);
        (0..200).for_each(|_| account.charge_chain_read());
        assert_eq!(account.chain_delay().is_zero(), chains_charge);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn limits_hold_and_every_call_starts_once_the_others_end(
        steps in proptest::collection::vec((0..4_usize, 1..16_u64, 0..3_u8), 1..100),
    ) {
        let accounts = accounts::<4>(3, 60);
        let memory = || accounts.iter().map(|account| account.memory_bytes()).sum::<u64>();
        let mut calls = Vec::new();
        for (avs, bytes, what) in steps {
            match what {
                0 if avs < calls.len() => drop(calls.remove(avs)),
                1 => calls.push(call(&accounts[avs], Long, bytes)),
                _ => calls.push(call(&accounts[avs], Short, bytes)),
            }
            prop_assert!(memory() <= 60 && calls.iter().filter(|call| has_started(call)).count() <= 6);
        }
        while let Some(running) = calls.iter().position(has_started) {
            drop(calls.remove(running));
        }
        prop_assert_eq!((calls.len(), memory()), (0, 0));
    }
}
