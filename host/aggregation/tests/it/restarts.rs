//! An aggregator that is killed at any step and started again. Only the ledger's certificates survive, and the
//! operators send their responses again. eigensdk's services lose everything at a restart.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_aggregation::core::Core;
use eigenshift_aggregation::{Accepted, Event, Events, Handle, KeyStage, Options, Response, Service, TaskAggregation};
use eigenshift_bls::Curve;
use eigenshift_env::{Env, Pool, sim::World};
use eigenshift_types::{B256, ResponseKey};
use futures::FutureExt;

use crate::fixture::{Cluster, both_curves, digest, give, in_time, key, ms, quorums};

const OPERATORS: usize = 5;
const KEYS: [&str; 2] = ["eur", "usd"];
const WINDOW: Duration = Duration::from_millis(20);

/// The digests of the logged certificates, by key.
#[derive(Default)]
struct Ledger(BTreeMap<ResponseKey, Vec<B256>>);

impl Ledger {
    /// Checks that the events are valid certificates over the same digest, and logs them.
    fn log(&mut self, cluster: &Cluster, events: &[Event]) {
        for event in events {
            let Event::Certified(certificate) = event else { panic!("{event:?}") };
            assert!(cluster.signers(&quorums(&[60]), certificate).len() >= 3);
            let logged = self.0.entry(certificate.key.clone()).or_default();
            assert_eq!(certificate.digest, digest(1));
            logged.push(certificate.digest);
        }
    }

    /// Returns the certified keys, which a new aggregator must know.
    fn certified(&self) -> Vec<(ResponseKey, B256)> {
        self.0.iter().map(|(key, digests)| (key.clone(), digests[0])).collect()
    }

    fn assert_one_of_each_key(&self, when: &str) {
        let count = |name: &str| self.0.get(&key(name)).map_or(0, Vec::len);
        assert_eq!((KEYS.map(count), self.0.len()), ([1, 1], 2), "{when}");
    }
}

/// Returns all responses, sorted by operator and then by key.
fn responses(cluster: &Cluster) -> Vec<Response> {
    (0..OPERATORS).flat_map(|operator| KEYS.map(|name| cluster.response(1, name, operator, 1))).collect()
}

fn task(cluster: &Cluster, ledger: &Ledger, window: Duration) -> TaskAggregation {
    TaskAggregation { certified: ledger.certified(), ..cluster.task(1, &[60], window) }
}

/// `killed` is the number of responses before the kill. `lost` means that the last events were not logged.
fn a_state_machine_killed_at_any_step_loses_and_repeats_no_certificate(curve: Curve) {
    let cluster = Cluster::equal_on(curve, OPERATORS);
    let responses = responses(&cluster);
    for window in [Duration::ZERO, WINDOW] {
        for (killed, lost) in (0..=responses.len()).flat_map(|killed| [(killed, false), (killed, true)]) {
            let when = format!("killed after {killed}, lost: {lost}, window: {window:?}");
            let mut ledger = Ledger::default();
            let mut core = Core::new(1);
            core.open(task(&cluster, &ledger, window)).unwrap();
            for (number, response) in responses[..killed].iter().enumerate() {
                let events = give(&mut core, response, ms(0)).1;
                if !lost || number + 1 < killed {
                    ledger.log(&cluster, &events);
                }
            }
            let mut core = Core::new(1);
            core.open(task(&cluster, &ledger, window)).unwrap();
            for response in &responses {
                let (outcome, events) = give(&mut core, response, ms(5));
                assert!(outcome.is_ok(), "{when}: {outcome:?}");
                ledger.log(&cluster, &events);
            }
            ledger.log(&cluster, &core.tick(ms(5) + WINDOW));
            ledger.assert_one_of_each_key(&when);
            assert!(core.close(1).is_empty(), "{when}");
        }
    }
}

fn service() -> (Handle, Events, Env) {
    let env = Env::simulated(&World::default(), 1);
    let (handle, events) = Service::start(Options::default(), &env, Pool::inline());
    (handle, events, env)
}

/// Returns the events that can be read without waiting.
fn drain(events: &mut Events) -> Vec<Event> {
    std::iter::from_fn(|| events.next().now_or_never().flatten()).collect()
}

async fn a_service_killed_at_any_step_loses_and_repeats_no_certificate(curve: Curve) {
    let cluster = Cluster::equal_on(curve, OPERATORS);
    let responses = responses(&cluster);
    for window in [Duration::ZERO, WINDOW] {
        for (killed, lost) in (0..=responses.len()).flat_map(|killed| [(killed, false), (killed, true)]) {
            let when = format!("killed after {killed}, lost: {lost}, window: {window:?}");
            let mut ledger = Ledger::default();
            let (handle, mut events, _) = service();
            handle.open(task(&cluster, &ledger, window)).unwrap();
            for (number, response) in responses[..killed].iter().enumerate() {
                in_time(handle.add(response.clone())).await.unwrap();
                if !lost || number + 1 < killed {
                    ledger.log(&cluster, &drain(&mut events));
                }
            }
            drop(handle);
            let (handle, mut events, env) = service();
            handle.open(task(&cluster, &ledger, window)).unwrap();
            for response in &responses {
                let outcome = in_time(handle.add(response.clone())).await;
                assert!(outcome.is_ok(), "{when}: {outcome:?}");
            }
            env.clock.sleep(WINDOW + ms(2)).await;
            ledger.log(&cluster, &drain(&mut events));
            ledger.assert_one_of_each_key(&when);
            handle.close(1);
            assert_eq!(drain(&mut events), [], "{when}");
        }
    }
}

/// The service reported the certificate, but nobody logged it.
async fn a_certificate_that_was_not_logged_is_made_again(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let mut made = Vec::new();
    for _ in 0..2 {
        let (handle, mut events, _) = service();
        handle.open(cluster.task(1, &[100], ms(0))).unwrap();
        for operator in 0..3 {
            assert_eq!(handle.add(cluster.response(1, "k", operator, 1)).await, Ok(Accepted::Counted));
        }
        drop(handle);
        // The event can still be read after the service has ended.
        let Some(Event::Certified(certificate)) = in_time(events.next()).await else { panic!("no certificate") };
        assert_eq!(in_time(events.next()).await, None);
        assert_eq!(cluster.signers(&quorums(&[100]), &certificate), [0, 1, 2]);
        made.push(certificate);
    }
    // Both certificates are equal, so logging both does no harm.
    assert_eq!(made[0], made[1]);
}

/// The key was in its window when the service was killed.
async fn a_service_killed_within_the_window_starts_the_window_again(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 4);
    let (handle, mut events, env) = service();
    handle.open(cluster.task(1, &[50], ms(500))).unwrap();
    for operator in [0, 1] {
        assert_eq!(handle.add(cluster.response(1, "k", operator, 1)).await, Ok(Accepted::Counted));
    }
    env.clock.sleep(ms(100)).await;
    assert_eq!(handle.progress(1).unwrap()[0].stage, KeyStage::Window);
    drop(handle);
    assert_eq!(in_time(events.next()).await, None, "a window that was killed certifies nothing");

    let (handle, mut events, env) = service();
    handle.open(cluster.task(1, &[50], ms(500))).unwrap();
    let began = env.clock.monotonic();
    for operator in [2, 1, 0] {
        assert_eq!(handle.add(cluster.response(1, "k", operator, 1)).await, Ok(Accepted::Counted));
    }
    let Some(Event::Certified(certificate)) = in_time(events.next()).await else { panic!("no certificate") };
    assert_eq!(cluster.signers(&quorums(&[50]), &certificate), [0, 1, 2]);
    assert!(env.clock.monotonic() - began >= ms(500));
    handle.close(1);
    assert_eq!(drain(&mut events), []);
}

/// The killed aggregator made a certificate, and the ledger has it.
async fn a_new_service_does_not_certify_keys_that_the_ledger_has(curve: Curve) {
    let cluster = Cluster::equal_on(curve, 3);
    let (handle, mut events, env) = service();
    let mut opened = cluster.task(1, &[60], ms(50));
    opened.certified = vec![(key("k"), digest(1))];
    handle.open(opened).unwrap();
    for operator in 0..3 {
        let outcome = handle.add(cluster.response(1, "k", operator, 1)).await;
        assert_eq!(outcome, Ok(Accepted::AlreadyCertified { digest: digest(1) }));
    }
    env.clock.sleep(ms(100)).await;
    handle.close(1);
    assert_eq!(drain(&mut events), []);
}

both_curves! {
    a_state_machine_killed_at_any_step_loses_and_repeats_no_certificate;
    a_service_killed_at_any_step_loses_and_repeats_no_certificate,
    a_certificate_that_was_not_logged_is_made_again,
    a_service_killed_within_the_window_starts_the_window_again,
    a_new_service_does_not_certify_keys_that_the_ledger_has
}
