//! The routes that list, abandon and unlock questions, and the one that lists a bundle's filters.

use std::time::Duration;

use eigenshift_engine::avs::unlock::{Unlock, UnlockScope};
use eigenshift_engine::status::Cause;
use eigenshift_ledger::queue::Closing;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::identity;
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within};
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{Address, B256, Bytes};
use serde_json::{Value, json};

use crate::events::{emit, listening};
use crate::health::take_turns;
use crate::http::{Answer, ask};
use crate::waiting::Alone;

fn with_deadline() -> Plan {
    // With the default expiry, the cluster has a deadline.
    let settings = |settings: &mut Settings| settings.expiry = Settings::new(settings.registry).expiry;
    Plan { settings, admin: true, ..Plan::of(1) }
}

async fn post(cluster: &Cluster, route: &str, body: &Value) -> Answer {
    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[0].directory).unwrap().to_string();
    let bearer = format!("Bearer {token}");
    let path = cluster.path(&format!("questions/{route}"));
    ask(&cluster.env, &admin, "POST", &path, &[("authorization", bearer.as_str())], body.to_string().as_bytes()).await
}

async fn assert_unlock_refused(cluster: &Cluster, scope: Value, why: &str) {
    let reply = post(cluster, "unlock", &json!({ "scope": scope, "accept_two_answers": true })).await;
    assert_eq!(reply.refusal(), (422, "unknown-question".to_owned()), "{scope}");
    assert!(reply.body["message"].as_str().unwrap().contains(why), "{scope}: {reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoning_before_a_block_spares_the_questions_of_that_block() {
    let (Alone { cluster, probe, .. }, [contract, _]) = listening(with_deadline()).await;
    probe.on_triggers(|_| Some(Err(CallError::RetryAfter(Duration::from_secs(60)))));
    let mut ids = Vec::new();
    for number in 0..2 {
        emit(&cluster, &[contract]).await;
        let newest = |state: &State| state.queue.waiting.keys().nth(number).copied();
        ids.push(wait(cluster.handle(0), "a waiting question", newest).await);
    }
    for (id, votes) in [(ids[0], 0), (ids[1], 1), (ids[1], 0)] {
        let reply = post(&cluster, "abandon-before", &json!({ "block": id.position.block })).await;
        assert_eq!(reply.body, json!({ "questions": votes, "voters_missing": 0 }), "before {id}");
    }
    let listed = cluster.handle(0).questions();
    assert_eq!(Vec::from_iter(listed.open.iter().map(|open| open.tx)), [ids[1].tx]);
    assert_eq!((listed.closed[0].tx, listed.closed[0].why), (ids[0].tx, Closing::Abandoned));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoning_and_unlocking_need_the_admin_token_and_a_valid_body() {
    let cluster = Cluster::start(with_deadline()).await;
    for (route, body) in [
        ("abandon-before", json!({})),
        ("abandon-before", json!({ "block": -1 })),
        ("abandon-before", json!({ "block": "latest" })),
        ("abandon-before", json!({ "block": 1, "chain": 1 })),
        ("unlock", json!({ "accept_two_answers": true })),
        ("unlock", json!({ "scope": "all" })),
        ("unlock", json!({ "scope": { "from": "0x12" } })),
        ("unlock", json!({ "scope": { "table": u64::MAX } })),
        ("unlock", json!({ "scope": { "from": B256::ZERO, "table": 1 } })),
        ("unlock", json!({ "scope": "lost-guard", "accept_two_answers": "false" })),
        ("unlock", json!({ "scope": "lost-guard", "task": 7 })),
    ] {
        assert_eq!(post(&cluster, route, &body).await.refusal(), (400, "malformed".to_owned()), "{route} {body}");
    }
    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    for route in ["abandon-before", "unlock"] {
        assert_eq!(post(&cluster, route, &json!("x".repeat(5000))).await.refusal(), (413, "too-large".to_owned()));
        let path = cluster.path(&format!("questions/{route}"));
        assert_eq!(ask(&cluster.env, &admin, "POST", &path, &[], b"").await.status, 401, "{route}");
        assert_eq!(ask(&cluster.env, &cluster.http_url(0), "POST", &path, &[], b"").await.status, 404, "{route}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlock_is_refused_for_the_active_bundle_and_where_no_open_question_needs_it() {
    let cluster = Cluster::start(Plan { admin: true, ..Plan::of(1) }).await;
    cluster.request("ended", []).await;
    cluster.ended(0).await;
    cluster.hold_answers();
    cluster.request("open", []).await;
    let active = cluster.handle(0).read(|state| state.bundle);
    assert_unlock_refused(&cluster, json!({ "from": active }), "deploy the fix first").await;
    for scope in [json!({ "from": B256::repeat_byte(0x77) }), json!({ "table": u32::MAX }), json!("lost-guard")] {
        assert_unlock_refused(&cluster, scope, "no open question needs this unlock").await;
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_preview_of_an_unlock_obeys_the_delay_that_the_plugin_has_requested() {
    let cluster = Cluster::start(Plan { settings: with_deadline().settings, ..Plan::of(2) }).await;
    cluster.operators[1].probe.hold_answers();
    cluster.request("open", []).await;
    let (handle, probe) = (cluster.handle(0), &cluster.operators[0].probe);
    let scope = UnlockScope::From(handle.read(|state| state.bundle));
    let preview = || handle.unlock(Unlock { scope, accept_two_answers: false });
    let signed = async {
        while preview().await.is_err() {
            cluster.blocks(1).await;
        }
    };
    within("the operator signs", signed).await;
    probe.fail_tasks(Some(CallError::RetryAfter(Duration::from_secs(600))));
    let calls = probe.calls();
    for _ in 0..3 {
        assert!(preview().await.unwrap().questions[0].problem.is_some());
    }
    assert_eq!(probe.calls(), calls + 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_loaded_bundle_has_filters() {
    let (Alone { cluster, .. }, contracts) = listening(Plan::of(1)).await;
    let get = async |bundle: String| {
        ask(&cluster.env, &cluster.http_url(0), "GET", &cluster.path(&format!("filters/{bundle}")), &[], b"").await
    };
    let active = cluster.handle(0).read(|state| state.bundle);
    let filters =
        contracts.map(|address| json!({ "chain": null, "address": address, "topics": [], "from_block": null }));
    assert_eq!(get(active.to_string()).await, Answer { status: 200, body: json!(filters) });
    assert_eq!(get(B256::repeat_byte(0x77).to_string()).await, Answer { status: 200, body: Value::Null });
    assert_eq!(get("0x12".to_owned()).await.refusal(), (400, "malformed".to_owned()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_question_with_a_repeated_index_stays_open_and_names_the_cause() {
    let (Alone { mut cluster, .. }, [contract, _]) = listening(Plan { settings: take_turns, ..Plan::of(2) }).await;
    cluster.operators[1].probe = cluster.operators[1].probe.clone().timed();
    cluster.operators[1].probe.hear(contract);
    cluster.run(1, cluster.native(1)).await;
    cluster.wait_voters(2).await;
    assert_repeated_index_is_refused(&cluster, contract).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_voter_does_not_replace_a_genuine_task() {
    let (Alone { cluster, .. }, [contract, _]) = listening(with_deadline()).await;
    assert_repeated_index_is_refused(&cluster, contract).await;
    cluster.end().await;
}

async fn assert_repeated_index_is_refused(cluster: &Cluster, contract: Address) {
    for operator in &cluster.operators {
        operator.probe.on_triggers(|trigger| {
            let Trigger::Event(event) = trigger else { return None };
            let request = Bytes::copy_from_slice(event.tx.as_slice());
            Some(Ok(TriggerPlan::Create(NewTask { index: Some(0), request, keys_expected: 1 })))
        });
    }
    emit(cluster, &[contract]).await;
    cluster.ended(0).await;
    let tx = emit(cluster, &[contract]).await[0];
    let is_listed = || {
        let listed = cluster.handle(0).questions();
        listed
            .open
            .iter()
            .any(|open| open.tx == tx && open.diagnosis.as_ref().is_some_and(|it| it.cause == Cause::IndexTaken))
    };
    until("the second question is listed as index-taken", is_listed).await;
}
