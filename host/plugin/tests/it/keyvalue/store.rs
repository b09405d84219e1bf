//! The key-value store itself: quotas, versions, races, restarts.

use std::collections::BTreeMap;

use eigenshift_env::Env;
use eigenshift_env::sim::{Machine, World};
use eigenshift_plugin::capability::keyvalue::{KeyValueError, KeyValueStore, MAX_KEY_BYTES, Swap};
use eigenshift_plugin::manifest::Keyvalue;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::open;

const QUOTA: Keyvalue = Keyvalue { bytes: 100_000, keys: 2000, value_bytes: 1000, operations_per_call: 10 };

fn in_memory() -> KeyValueStore {
    let env = Env::simulated(&World::default(), 1);
    let pool = env.threads.pool("kv", 1, 1).unwrap();
    KeyValueStore::open(&env, std::path::Path::new("/kv"), pool, 1024 * 1024).unwrap()
}

fn key(name: &str) -> String {
    name.to_owned()
}

#[tokio::test]
async fn values_and_versions_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir, "a");
    store.set(key("a"), b"one".to_vec(), QUOTA).await.unwrap();
    store.set(key("b"), b"two".to_vec(), QUOTA).await.unwrap();
    store.delete(key("b"), QUOTA).await.unwrap();
    let before = (store.get(key("a")).await.unwrap(), store.usage().await.unwrap());
    assert_eq!((before.1.bytes, before.1.keys, before.1.version), (4, 1, 3));
    // The store is not closed, because a process may end at any moment.
    drop(store);
    let store = open(&dir, "a");
    assert_eq!((store.get(key("a")).await.unwrap(), store.usage().await.unwrap()), before);
    assert!(!store.exists(key("b")).await.unwrap());
    store.close();
    assert!(matches!(store.get(key("a")).await, Err(KeyValueError::Closed)));
    assert!(matches!(store.set(key("a"), vec![], QUOTA).await, Err(KeyValueError::Closed)));
}

#[tokio::test]
async fn within_the_disks_reserve_only_writes_that_enlarge_the_store_fail() {
    let machine = Machine::new(&World::default(), 1);
    let env = machine.env();
    let pool = env.threads.pool("kv", 1, 1).unwrap();
    let store = KeyValueStore::open(&env, std::path::Path::new("/kv"), pool, 1024 * 1024).unwrap();
    store.set(key("a"), b"one".to_vec(), QUOTA).await.unwrap();
    machine.disk.set_capacity(Some(1));
    for name in ["a", "b"] {
        assert_eq!(store.set(key(name), b"longer".to_vec(), QUOTA).await.unwrap_err().code(), "disk-reserve");
    }
    assert_eq!(store.copy(&env, std::path::Path::new("/copy")).await.unwrap_err().code(), "disk-reserve");
    store.set(key("a"), b"two".to_vec(), QUOTA).await.unwrap();
    store.delete(key("a"), QUOTA).await.unwrap();
    machine.disk.set_capacity(None);
    store.set(key("b"), b"longer".to_vec(), QUOTA).await.unwrap();
}

#[tokio::test]
async fn a_key_that_is_created_again_has_a_new_version() {
    let store = in_memory();
    store.set(key("a"), b"x".to_vec(), QUOTA).await.unwrap();
    let seen = store.get(key("a")).await.unwrap().unwrap();
    store.delete(key("a"), QUOTA).await.unwrap();
    store.set(key("a"), b"x".to_vec(), QUOTA).await.unwrap();
    let swap = store.swap(key("a"), Some(seen.version), b"y".to_vec(), QUOTA).await.unwrap();
    let now = store.get(key("a")).await.unwrap().unwrap();
    assert_eq!((swap, now.value.as_slice()), (Swap::Changed(Some(now.version)), b"x".as_slice()));
    assert_eq!(
        store.swap(key("b"), Some(1), vec![], QUOTA).await.unwrap(),
        Swap::Changed(None),
        "the key never existed"
    );
    assert_eq!(store.swap(key("b"), None, vec![], QUOTA).await.unwrap(), Swap::Done);
    assert!(matches!(store.swap(key("b"), None, vec![], QUOTA).await.unwrap(), Swap::Changed(Some(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_writes_never_exceed_the_quota() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir, "a");
    let few = Keyvalue { keys: 5, ..QUOTA };
    let writes = (0..20).map(|n| store.set(format!("key-{n:02}"), vec![0; 10], few));
    let results = futures::future::join_all(writes).await;
    assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 5);
    assert!(
        results.iter().filter_map(|result| result.as_ref().err()).all(|error| error.code() == "keyvalue-quota-keys")
    );

    let small = Keyvalue { bytes: 500, ..QUOTA };
    let writes = (0..20).map(|n| store.set(format!("more-{n:04}"), vec![0; 91], small));
    let results = futures::future::join_all(writes).await;
    let won = results.iter().filter(|result| result.is_ok()).count();
    assert_eq!(won, 4, "100 bytes each, beside 80 bytes that were there");
    assert_eq!(store.usage().await.unwrap().bytes, 480);

    let swaps = (0..20).map(|n| store.swap(key("one"), None, vec![n], QUOTA));
    let results = futures::future::join_all(swaps).await;
    assert_eq!(results.iter().filter(|result| matches!(result, Ok(Swap::Done))).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_counting_by_swap_loses_no_count() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir, "a");
    let count = async |store: KeyValueStore| {
        loop {
            let seen = store.get(key("n")).await.unwrap();
            let number = seen.as_ref().map_or(0, |seen| String::from_utf8_lossy(&seen.value).parse::<u64>().unwrap());
            let value = (number + 1).to_string().into_bytes();
            let version = seen.map(|seen| seen.version);
            if store.swap(key("n"), version, value, QUOTA).await.unwrap() == Swap::Done {
                return;
            }
        }
    };
    futures::future::join_all((0..16).map(|_| count(store.clone()))).await;
    assert_eq!(store.get(key("n")).await.unwrap().unwrap().value, b"16");
}

#[tokio::test]
async fn only_numbers_can_be_incremented() {
    let store = in_memory();
    assert_eq!(store.increment(key("n"), 5, QUOTA).await.unwrap(), 5);
    assert_eq!(store.increment(key("n"), -7, QUOTA).await.unwrap(), -2);
    assert_eq!(store.get(key("n")).await.unwrap().unwrap().value, b"-2");
    store.set(key("n"), i64::MAX.to_string().into_bytes(), QUOTA).await.unwrap();
    assert!(matches!(store.increment(key("n"), 1, QUOTA).await, Err(KeyValueError::Overflow)));
    for text in [&b""[..], b"1.5", b" 1", b"\xff", b"one"] {
        store.set(key("n"), text.to_vec(), QUOTA).await.unwrap();
        assert!(matches!(store.increment(key("n"), 1, QUOTA).await, Err(KeyValueError::NoNumber)), "{text:?}");
        assert_eq!(store.get(key("n")).await.unwrap().unwrap().value, text);
    }
}

#[tokio::test]
async fn keys_and_values_are_limited_and_refused_writes_change_nothing() {
    let store = in_memory();
    let before = store.usage().await.unwrap();
    for name in ["".to_owned(), "k".repeat(MAX_KEY_BYTES + 1)] {
        assert!(matches!(store.get(name.clone()).await, Err(KeyValueError::Key { .. })));
        assert!(matches!(store.set(name.clone(), vec![], QUOTA).await, Err(KeyValueError::Key { .. })));
        assert!(matches!(store.keys(Some(name)).await, Err(KeyValueError::Key { .. })));
    }
    store.set("k".repeat(MAX_KEY_BYTES), vec![0; 1000], QUOTA).await.unwrap();
    let large = store.set(key("a"), vec![0; 1001], QUOTA).await.unwrap_err();
    assert_eq!(large.code(), "keyvalue-value-too-large");
    let usage = store.usage().await.unwrap();
    assert_eq!((usage.keys, usage.bytes), (before.keys + 1, 2024));
    assert_eq!(store.usage().await.unwrap(), usage);
}

#[tokio::test]
async fn pages_are_limited_and_have_every_key_once() {
    let store = in_memory();
    for n in 0..1005 {
        store.set(format!("{n:04}"), vec![], QUOTA).await.unwrap();
    }
    let (first, more) = store.keys(None).await.unwrap();
    assert_eq!((first.len(), more), (1000, true));
    let (second, more) = store.keys(first.last().cloned()).await.unwrap();
    assert_eq!((second.len(), more), (5, false));
    assert!(first.iter().chain(&second).enumerate().all(|(n, key)| *key == format!("{n:04}")));
    for n in 0..70 {
        store.set(format!("x{n:02}{}", "y".repeat(1000)), vec![], QUOTA).await.unwrap();
    }
    let (long, more) = store.keys(Some(key("x"))).await.unwrap();
    assert!(more && long.iter().map(String::len).sum::<usize>() <= 66 * 1024, "{}", long.len());
}

#[derive(Clone, Debug)]
enum Op {
    Set(u8, usize),
    Delete(u8),
    Swap(u8, bool, usize),
    Add(u8, i64),
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        (0..6_u8, 0..60_usize).prop_map(|(key, len)| Op::Set(key, len)),
        (0..6_u8).prop_map(Op::Delete),
        (0..6_u8, any::<bool>(), 0..60_usize).prop_map(|(key, fresh, len)| Op::Swap(key, fresh, len)),
        (0..6_u8, -5..5_i64).prop_map(|(key, delta)| Op::Add(key, delta)),
    ]
}

type Model = BTreeMap<String, Vec<u8>>;

fn bytes(model: &Model) -> u64 {
    model.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
}

/// Writes a value into the model, if the quota allows it.
fn put(model: &mut Model, key: &str, value: Vec<u8>, quota: Keyvalue) -> bool {
    let mut after = model.clone();
    after.insert(key.to_owned(), value.clone());
    let fits =
        value.len() as u64 <= quota.value_bytes && after.len() as u64 <= quota.keys && bytes(&after) <= quota.bytes;
    if fits {
        *model = after;
    }
    fits
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_operations_have_the_results_of_a_simple_map(ops in prop::collection::vec(op(), 1..60)) {
        let tight = Keyvalue { bytes: 150, keys: 4, value_bytes: 50, operations_per_call: 1 };
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let store = in_memory();
            let mut model = Model::new();
            for op in ops {
                // Whether the store has written the value, and whether it had to.
                let (done, expected) = match op.clone() {
                    Op::Set(key, len) => {
                        let name = format!("k{key}");
                        let value = vec![b'v'; len];
                        let done = store.set(name.clone(), value.clone(), tight).await.is_ok();
                        (done, put(&mut model, &name, value, tight))
                    }
                    Op::Swap(key, fresh, len) => {
                        let name = format!("k{key}");
                        let value = vec![b'w'; len];
                        let version = store.get(name.clone()).await.unwrap().map(|seen| seen.version);
                        let version = if fresh { version } else { version.map(|version| version + 1000) };
                        let done = store.swap(name.clone(), version, value.clone(), tight).await;
                        let matches = fresh || !model.contains_key(&name);
                        (matches!(done, Ok(Swap::Done)), matches && put(&mut model, &name, value, tight))
                    }
                    Op::Add(key, delta) => {
                        let name = format!("k{key}");
                        let before = model.get(&name).map_or(Some(0), |value| str::from_utf8(value).unwrap().parse().ok());
                        let sum = before.map(|before: i64| before + delta);
                        let done = store.increment(name.clone(), delta, tight).await.ok();
                        assert!(done.is_none() || done == sum, "{op:?}: {done:?}, not {sum:?}");
                        let value = sum.map(|sum| sum.to_string().into_bytes());
                        (done.is_some(), value.is_some_and(|value| put(&mut model, &name, value, tight)))
                    }
                    Op::Delete(key) => {
                        let name = format!("k{key}");
                        model.remove(&name);
                        (store.delete(name, tight).await.is_ok(), true)
                    }
                };
                assert_eq!(done, expected, "{op:?} with {model:?}");
                let usage = store.usage().await.unwrap();
                assert_eq!((usage.keys, usage.bytes), (model.len() as u64, bytes(&model)), "{op:?}");
                for (key, value) in &model {
                    assert_eq!(&store.get(key.clone()).await.unwrap().unwrap().value, value);
                }
            }
        });
    }
}
