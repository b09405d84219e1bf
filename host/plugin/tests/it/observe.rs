//! The interface `observer` and the table `[observe]`.

use std::time::Duration;

use eigenshift_plugin::{Grants, Manifest, SecretValue, TenantOptions};
use eigenshift_testing::sandbox::fixtures::{BLOCK, chain, host, load, service, task};
use eigenshift_testing::sandbox::guest::{
    ADDRESS, ANSWER, Guest, IMPORT_CALL, IMPORT_SECRETS, KEY, SCRATCH, SECRETS, manifest, result,
};
use eigenshift_types::logic::{CallError, Observation, ObserveSettings, Question};
use eigenshift_types::{B256, Bytes, OperatorId, U256};
use zeroize::Zeroizing;

fn question() -> Question {
    Question { request: Bytes::new(), service: service(), reference_block: BLOCK, reference_time: 1_700_000_000 }
}

fn seen(operators: u8, bytes: usize) -> Vec<Observation> {
    let one = |number: u8| Observation {
        operator_id: OperatorId(B256::repeat_byte(number)),
        stakes: vec![U256::from(number)],
        value: vec![number; bytes].into(),
    };
    (1..=operators).map(one).collect()
}

/// Returns instructions that trap unless an expression has this value.
fn require(expression: &str, value: u32) -> String {
    format!("(if (i32.ne {expression} (i32.const {value})) (then unreachable))")
}

#[test]
fn the_table_has_defaults_and_ranges_and_excludes_golden_tasks() {
    let parse = |keys: &str| Manifest::parse(&manifest("", &format!("[observe]\n{keys}")));
    assert_eq!(parse("").unwrap().observe, Some(ObserveSettings::default()));
    let edge = ObserveSettings { max_bytes: 4096, wait: Duration::ZERO };
    assert_eq!(parse("max-bytes = 4096\nwait = \"0s\"").unwrap().observe, Some(edge));
    let golden = format!("[[golden]]\nrequest = \"0x\"\ndigest = \"{}\"", B256::ZERO);
    for wrong in ["max-bytes = 0", "max-bytes = 4097", "wait = \"10001ms\"", "wait = 3", &golden] {
        assert_eq!(parse(wrong).unwrap_err().code(), "manifest-value", "{wrong}");
    }
    assert_eq!(parse("window = 1").unwrap_err().code(), "manifest-unknown-key");
}

#[tokio::test]
async fn the_observe_table_and_the_observer_export_require_each_other() {
    assert_eq!(load(&Guest::default().limits("[observe]")).await.unwrap_err().code(), "observe-without-observer");
    assert_eq!(load(&Guest::observing("", "").limits("")).await.unwrap_err().code(), "observer-without-observe");
    assert_eq!(load(&Guest::observing("", "")).await.unwrap().observe_settings(), Some(ObserveSettings::default()));
    let plain = load(&Guest::default()).await.unwrap();
    assert_eq!(plain.observe_settings(), None);
    assert_eq!(plain.observe(&question(), chain()).await, Err(CallError::Unsupported));
    assert_eq!(plain.combine(&task(), &[]).await, Err(CallError::Unsupported));
}

#[tokio::test]
async fn an_oversized_value_and_too_many_responses_are_bad_output() {
    let guest = Guest::observing("", &format!("{} return", result(&[0, SCRATCH + 12, 2, ANSWER, 4, ANSWER, 4])));
    let fits = load(&guest.clone().limits("[observe]\nmax-bytes = 4")).await.unwrap();
    assert_eq!(fits.observe(&question(), chain()).await, Ok(Bytes::from_static(&[1, 2, 3, 4])));
    let plugin = load(&guest.limits("[observe]\nmax-bytes = 3")).await.unwrap();
    assert!(matches!(plugin.observe(&question(), chain()).await, Err(CallError::BadOutput(_))));
    assert!(matches!(plugin.combine(&task(), &seen(3, 1)).await, Err(CallError::BadOutput(_))));
}

#[tokio::test]
async fn a_combine_that_traps_ends_only_its_own_call() {
    // Parameters 12 and 13 are address and length of the list of observations.
    let plugin = load(&Guest::observing("", &require("(local.get 13)", 3))).await.unwrap();
    assert!(matches!(plugin.combine(&task(), &seen(4, 1)).await, Err(CallError::Trap(_))));
    plugin.combine(&task(), &seen(3, 1)).await.unwrap();
}

#[tokio::test]
async fn two_hundred_of_the_longest_values_reach_combine() {
    // An observation has 24 bytes. The address of its value is at 16.
    let last_byte = format!("(i32.load8_u offset=4095 (i32.load offset={} (local.get 12)))", 199 * 24 + 16);
    let guest = Guest::observing("", &require(&last_byte, 200)).limits("[observe]\nmax-bytes = 4096");
    load(&guest).await.unwrap().combine(&task(), &seen(200, 4096)).await.unwrap();
}

#[tokio::test]
async fn impure_imports_work_in_observe_and_are_denied_in_combine() {
    // Reads the chain and the secret `k`. The first byte of a result is 1 for an error.
    let reads = |expected: u32| {
        let check = require("(i32.load8_u (i32.const 8192))", expected);
        format!(
            "(call $call (i32.const {ADDRESS}) (i32.const 20) (i32.const {ANSWER}) (i32.const 4)
               (i32.const 0) (i64.const 0) (i32.const 8192)) {check}
             (call $secret_open (i32.const {KEY}) (i32.const 1) (i32.const 8192)) {check}"
        )
    };
    let mut guest = Guest::observing(&reads(0), &reads(1));
    guest.imports = format!("{IMPORT_CALL} {IMPORT_SECRETS}");
    guest.world.push_str(&format!("import {SECRETS};"));
    guest.manifest = manifest("imports = [\"chain\", \"secrets\"]\nsecrets = [\"k\"]", "[observe]");
    let secret = SecretValue::new(Zeroizing::new(b"not-a-real-one".to_vec())).unwrap();
    let secrets = [("k".to_owned(), secret)].into_iter().collect();
    let host = host();
    let tenant = host.tenant_with(TenantOptions { secrets, ..TenantOptions::default() });
    let plugin = host.load_for(&tenant, guest.bundle(), &Grants::all()).await.unwrap();
    plugin.observe(&question(), chain()).await.unwrap();
    plugin.combine(&task(), &seen(3, 1)).await.unwrap();
}
