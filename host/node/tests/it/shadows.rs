//! Bundles that first run in the shadow of the active one.

use eigenshift_engine::Publication;
use eigenshift_ledger::State;
use eigenshift_ledger::command::{Shadow, shadow_hash};
use eigenshift_node::{Approval, Logic, identity};
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::rounds::{publisher, wait_active};
use eigenshift_testing::cluster::versions::{keeper, observer, same_answers, scribbler, version as numbered};
use eigenshift_testing::cluster::{Cluster, Plan, until, wait};
use eigenshift_types::{Bundle, Outcome};
use serde_json::json;

use crate::http::ask;
use crate::swap::start;

async fn deploy_shadowed(cluster: &Cluster, bundle: &Bundle, shadow: Shadow) {
    let sequence = cluster.handle(0).read(|state| state.activations);
    let hash = shadow_hash(&cluster.service, bundle.digest(), sequence, shadow);
    let signature = publisher().sign_hash(hash).unwrap();
    let proposed = cluster
        .handle(0)
        .propose_bundle(bundle.to_bytes(), Publication { sequence, shadow: Some(shadow), signature })
        .await
        .unwrap();
    assert_eq!(proposed, bundle.digest());
    for number in cluster.live() {
        let started = || cluster.handle(number).status().bundles.shadows.contains_key(&bundle.digest());
        until("it runs in the shadow", started).await;
    }
}

/// Returns how many tasks an operator compared, and in how many of them the responses differ.
fn compared(cluster: &Cluster, number: usize, bundle: &Bundle) -> (u32, u32) {
    let shadows = cluster.handle(number).status().bundles.shadows;
    shadows.get(&bundle.digest()).map_or((0, 0), |shadow| (shadow.compared, shadow.different))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_test_passes_unless_too_many_responses_differ() {
    let first = numbered(0, 0);
    let cluster = start(&first).await;
    let ask = async |request_key: String| {
        let index = cluster.request(&request_key, [7; 32]).await;
        let (task, outcome) = cluster.ended(index).await;
        assert_eq!(outcome, Outcome::Done, "{request_key}");
        task.spec.bundle_digest
    };
    let other = numbered(1, 0);
    deploy_shadowed(&cluster, &other, Shadow { tasks: 9, differences: 1 }).await;
    for task in 1..=2 {
        assert_eq!(ask(format!("against another-{task}")).await, first.digest());
        for number in cluster.live() {
            until("it is compared", || compared(&cluster, number, &other) == (task, task)).await;
        }
    }
    for number in cluster.live() {
        let refused = |state: &State| (state.bundle_reports.get(&other.digest())?.refused.len() == 3).then_some(());
        wait(cluster.handle(number), "everybody refuses it", refused).await;
    }
    let why = cluster.handle(0).read(|state| state.bundle_reports[&other.digest()].refused.values().next().cloned());
    assert!(why.as_ref().is_some_and(|why| why.contains("2 of 2 tasks")), "{why:?}");

    let same = same_answers(1);
    deploy_shadowed(&cluster, &same, Shadow { tasks: 2, differences: 0 }).await;
    assert_eq!(ask("one".to_owned()).await, first.digest());
    for number in cluster.live() {
        until("it is compared", || compared(&cluster, number, &same) == (1, 0)).await;
    }
    assert_eq!(ask("two".to_owned()).await, first.digest(), "one was not enough");
    wait_active(&cluster, same.digest()).await;
    assert_eq!(ask("three".to_owned()).await, same.digest());
    // The first one was active before, and everybody reported then that it works. It has a trial all the same.
    deploy_shadowed(&cluster, &first, Shadow { tasks: 1, differences: 0 }).await;
    assert_eq!(ask("four".to_owned()).await, same.digest());
    wait_active(&cluster, first.digest()).await;
    for number in cluster.live() {
        until("nothing runs in the shadow", || cluster.handle(number).status().bundles.shadows.is_empty()).await;
        assert_eq!(cluster.handle(number).evidence().len(), 0, "nothing of it was signed");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bundle_in_the_shadow_reads_what_is_kept_and_writes_to_a_copy() {
    // `keeper` stores only the first text and responds with it. `scribbler` stores every text and responds with the one
    // before.
    let first = keeper(0);
    let cluster = start(&first).await;
    let ask = async |text: &str| {
        let index = cluster.request(text, text.as_bytes().to_vec()).await;
        let task = cluster.ended(index).await.0;
        String::from_utf8(task.certificates.values().next().unwrap().payload.to_vec()).unwrap()
    };
    assert_eq!(ask("first").await, "first");
    let second = scribbler(1);
    deploy_shadowed(&cluster, &second, Shadow { tasks: 2, differences: 1 }).await;
    assert_eq!(ask("not kept").await, "first");
    for number in cluster.live() {
        until("it found the same", || compared(&cluster, number, &second) == (1, 0)).await;
    }
    assert_eq!(ask("nor this").await, "first");
    wait_active(&cluster, second.digest()).await;
    // In the shadow test, it responded "not kept" to the second task. Now it is active, and finds only what the first bundle has kept.
    assert_eq!(ask("kept").await, "first");
    assert_eq!(ask("last").await, "kept");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_listener_accepts_bundles_with_a_shadow_run_and_an_operators_approval() {
    let plan =
        Plan { settings: |settings| settings.publishers = vec![publisher().address()], admin: true, ..Plan::of(1) };
    let mut cluster = Cluster::prepare(&plan).await;
    cluster.operators[0].approval = Approval::Manual;
    cluster.run(0, Logic::plugin(numbered(0, 0), Grants::all())).await;
    cluster.wait_voters(1).await;
    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[0].directory).unwrap();
    let authorized = format!("Bearer {}", token.as_str());
    let post = async |rest: &str, body: &[u8]| {
        let headers = [("authorization", authorized.as_str())];
        ask(&cluster.env, &admin, "POST", &cluster.path(rest), &headers, body).await
    };
    let next = same_answers(1);
    let shadow = Shadow { tasks: 1, differences: 0 };
    let signature = publisher().sign_hash(shadow_hash(&cluster.service, next.digest(), 0, shadow)).unwrap();
    let signed = format!("bundles?sequence=0&signature={signature}");
    let terms = format!("{signed}&shadow_tasks=1&shadow_differences=0");
    let bytes = next.to_bytes();
    for (rest, status, code) in [
        ("bundles".to_owned(), 400, "malformed"),
        (format!("{signed}&shadow_tasks=many"), 400, "malformed"),
        (format!("{signed}&colour=red"), 400, "malformed"),
        // The publisher's signature covers the terms of the shadow run. It is invalid without them, or with others.
        (signed.clone(), 422, "invalid-bundle"),
        (format!("{signed}&shadow_tasks=2"), 422, "invalid-bundle"),
    ] {
        assert_eq!(post(&rest, &bytes).await.refusal(), (status, code.to_owned()), "{rest}");
    }
    let approval = json!({ "digest": next.digest() }).to_string();
    assert_eq!(post("bundles/approve", approval.as_bytes()).await.refusal(), (422, "unknown-bundle".to_owned()));
    assert_eq!(post("bundles/approve", b"{}").await.refusal(), (400, "malformed".to_owned()));

    let proposed = post(&terms, &bytes).await;
    assert_eq!((proposed.status, &proposed.body["digest"]), (200, &json!(next.digest())));
    assert_eq!(post("bundles/approve", approval.as_bytes()).await.status, 200);
    until("it runs in the shadow", || cluster.handle(0).status().bundles.shadows.contains_key(&next.digest())).await;
    let index = cluster.request("compared", [7; 32]).await;
    assert_eq!(cluster.ended(index).await.0.spec.bundle_digest, numbered(0, 0).digest());
    wait_active(&cluster, next.digest()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shadow_test_combines_the_public_observations_in_the_ledger() {
    let cluster = start(&observer(0, "", 3)).await;
    let blind = observer(1, "unreachable", 3);
    let good = observer(2, "", 3);
    deploy_shadowed(&cluster, &blind, Shadow { tasks: 1, differences: 0 }).await;
    let index = cluster.request("first", [7; 32]).await;
    until("its observe has failed", || compared(&cluster, 0, &blind) == (1, 1)).await;
    deploy_shadowed(&cluster, &good, Shadow { tasks: 1, differences: 0 }).await;
    cluster.request("second", [7; 32]).await;
    wait_active(&cluster, good.digest()).await;
    let path = cluster.path(&format!("tasks/{index}/observations"));
    let seen = ask(&cluster.env, &cluster.http_url(1), "GET", &path, &[], b"").await.body;
    for (number, operator) in cluster.operators.iter().enumerate() {
        let expected = json!({
            "node": cluster.handle(number).identity().node,
            "operator": operator.keys.wallet.address(),
            "operator_id": operator.keys.bls.operator_id(),
            "stakes": ["0x64"],
            "value": "0x01020304",
        });
        assert!(seen.as_array().unwrap().contains(&expected), "{seen}");
    }
    cluster.end().await;
}
