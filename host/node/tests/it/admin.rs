//! Both listeners of a running node: paths, methods, the admin token, idempotency keys.

use eigenshift_node::{Logic, identity};
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::{Cluster, Plan, shared_plugins};
use eigenshift_testing::sandbox::shipped;
use eigenshift_types::{Bytes, Outcome, U256};
use serde_json::json;

use crate::http::{Answer, ask};

async fn alone() -> (Cluster, String, String) {
    with_admin(Cluster::start(Plan { admin: true, ..Plan::of(1) }).await)
}

fn with_admin(cluster: Cluster) -> (Cluster, String, String) {
    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[0].directory).unwrap().to_string();
    (cluster, admin, token)
}

/// A refusal has no words of a parser.
fn assert_plain(answer: &Answer) {
    let message = answer.body["message"].as_str().unwrap();
    assert!(["u32", "struct", "deserialize"].iter().all(|word| !message.contains(word)), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_paths_methods_and_names_are_refused_with_codes() {
    let (cluster, admin, token) = alone().await;
    let public = cluster.http_url(0);
    let authorized = format!("Bearer {token}");
    let headers = [("authorization", authorized.as_str())];
    let own = |rest: &str| cluster.path(rest);
    let cases: Vec<(&str, &str, String, u16, &str)> = vec![
        (&public, "GET", "/page".into(), 404, "unknown-path"),
        (&public, "GET", "/v2/health".into(), 404, "unknown-path"),
        (&public, "GET", own("join/challenge/x"), 404, "unknown-path"),
        (&public, "POST", own("rotate"), 404, "unknown-path"),
        (&public, "DELETE", "/readyz".into(), 405, "wrong-method"),
        (&public, "GET", own("join"), 405, "wrong-method"),
        (&public, "POST", own("tasks"), 405, "wrong-method"),
        (&public, "GET", own("responses"), 405, "wrong-method"),
        (&public, "GET", "/v1/avs/nobody/status".into(), 404, "unknown-avs"),
        (&public, "POST", "/v1/avs/NO!/join".into(), 404, "unknown-avs"),
        (&public, "GET", own("tasks/9"), 404, "unknown-task"),
        (&public, "GET", own("tasks/many"), 400, "malformed"),
        (&public, "GET", own("tasks/-1"), 400, "malformed"),
        (&public, "GET", own("tasks?limit=x"), 400, "malformed"),
        (&public, "GET", own("tasks?colour=red"), 400, "malformed"),
        (&admin, "GET", own("replacements/0x12"), 400, "malformed"),
        (&admin, "GET", "/page".into(), 404, "unknown-path"),
        (&admin, "GET", own("rotate"), 405, "wrong-method"),
        (&admin, "POST", "/v1/avs/nobody/rotate".into(), 404, "unknown-avs"),
    ];
    for (base, method, path, status, code) in cases {
        let answer = ask(&cluster.env, base, method, &path, &headers, b"").await;
        assert_eq!(answer.refusal(), (status, code.to_owned()), "{method} {path}");
        assert_plain(&answer);
    }
    let ready = ask(&cluster.env, &public, "GET", "/readyz", &[], b"").await;
    assert_eq!((ready.status, &ready.body["ready"]), (200, &json!(true)), "{:?}", ready.body);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_listener_requires_its_token() {
    let (cluster, admin, token) = alone().await;
    let path = cluster.path("tasks");
    let body = br#"{"payload":"0x01"}"#;
    let wrong = format!("Bearer {}", "0".repeat(token.len()));
    let cut = format!("Bearer {}", &token[..token.len() - 1]);
    let basic = format!("Basic {token}");
    for given in [None, Some(wrong.as_str()), Some(cut.as_str()), Some(basic.as_str()), Some(token.as_str()), Some("")]
    {
        let mut headers = vec![("idempotency-key", "k")];
        headers.extend(given.map(|given| ("authorization", given)));
        for (method, path) in [("POST", path.as_str()), ("GET", "/v1/avs"), ("GET", "/nowhere")] {
            let answer = ask(&cluster.env, &admin, method, path, &headers, body).await;
            assert_eq!(answer.refusal(), (401, "unauthorized".to_owned()), "{given:?} {method} {path}");
        }
    }
    assert_eq!(cluster.handle(0).read(|state| state.tasks.len()), 0);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_idempotency_key_makes_one_task() {
    let (cluster, admin, token) = alone().await;
    let authorized = format!("Bearer {token}");
    let path = cluster.path("tasks");
    let create = async |key: Option<&str>, body: &[u8]| -> Answer {
        let mut headers = vec![("authorization", authorized.as_str())];
        headers.extend(key.map(|key| ("idempotency-key", key)));
        ask(&cluster.env, &admin, "POST", &path, &headers, body).await
    };
    let body = br#"{"payload":"0x0102"}"#.as_slice();
    let long = "k".repeat(129);
    for key in [None, Some(""), Some(long.as_str())] {
        assert_eq!(create(key, body).await.refusal(), (400, "no-idempotency-key".to_owned()), "{key:?}");
    }
    for bad in [b"".as_slice(), b"{}", br#"{"payload":"0xzz"}"#, br#"{"payload":"0x01","more":1}"#, b"12", b"[]"] {
        let answer = create(Some("key"), bad).await;
        assert_eq!(answer.refusal(), (400, "malformed".to_owned()));
        assert_plain(&answer);
    }
    let large = format!(r#"{{"payload":"0x{}"}}"#, "00".repeat(300 * 1024));
    assert_eq!(create(Some("key"), large.as_bytes()).await.refusal(), (413, "too-large".to_owned()));

    let first = create(Some("key"), body).await;
    assert_eq!((first.status, &first.body["outcome"]), (200, &json!("task")), "{first:?}");
    let index = u32::try_from(first.body["index"].as_u64().unwrap()).unwrap();
    // The key is used now. It makes no second task, not even with another payload or after the first task has ended.
    let again = create(Some("key"), body).await;
    assert_eq!((again.status, &again.body["outcome"]), (200, &json!("used")), "{again:?}");
    let changed = create(Some("key"), br#"{"payload":"0x03"}"#).await;
    assert_eq!(changed.refusal(), (422, "idempotency-key-reused".to_owned()));
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    assert_eq!(cluster.handle(0).read(|state| state.tasks.len()), 1);
    // Three requests with one key at the same time.
    let (a, b, c) = tokio::join!(create(Some("other"), body), create(Some("other"), body), create(Some("other"), body));
    let made = [&a, &b, &c].iter().filter(|answer| answer.body["outcome"] == json!("task")).count();
    assert!(made >= 1, "{a:?} {b:?} {c:?}");
    assert_eq!(cluster.handle(0).read(|state| state.tasks.len()), 2);
    // Of two payloads that race for one key, one is refused.
    let (a, b) = tokio::join!(create(Some("raced"), body), create(Some("raced"), br#"{"payload":"0x04"}"#));
    assert_eq!([a.status.min(b.status), a.status.max(b.status)], [200, 422], "{a:?} {b:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_waits_returns_its_certificate_also_when_it_is_repeated() {
    let (cluster, admin, token) = alone().await;
    let authorized = format!("Bearer {token}");
    let headers = [("authorization", authorized.as_str()), ("idempotency-key", "key")];
    let create =
        async |path| ask(&cluster.env, &admin, "POST", &cluster.path(path), &headers, br#"{"payload":"0x01"}"#).await;
    assert_eq!(create("tasks?wait=soon").await.refusal(), (400, "malformed".to_owned()));
    let first = create("tasks?wait=18446744073709551615").await.body;
    assert_eq!((&first["task"]["index"], &first["task"]["phase"]), (&first["index"], &json!("done")), "{first}");
    let again = create("tasks?wait=20").await.body;
    assert_eq!((&again["outcome"], &again["task"]["certificates"]), (&json!("used"), &first["task"]["certificates"]));
    assert_eq!(create("tasks").await.body, json!({ "outcome": "used" }));
    cluster.end().await;
}

/// On one thread, the request continues before the certificate's commit, which takes several turns.
#[tokio::test]
async fn an_early_reply_has_the_certificate_that_is_committed_after_it() {
    let (cluster, admin, token) = alone().await;
    let authorized = format!("Bearer {token}");
    let headers = [("authorization", authorized.as_str()), ("idempotency-key", "key")];
    let create =
        async |path| ask(&cluster.env, &admin, "POST", &cluster.path(path), &headers, br#"{"payload":"0x01"}"#).await;
    assert_eq!(create("tasks?early=soon").await.refusal(), (400, "malformed".to_owned()));
    let early = create("tasks?wait=20&early=true").await.body;
    let committed = create("tasks?wait=20").await.body;
    assert_eq!([&early["task"]["phase"], &committed["task"]["phase"]], ["open", "done"]);
    assert_eq!(early["task"]["certificates"], committed["task"]["certificates"]);
    assert_eq!(create("tasks?wait=20&early=true").await.body["task"]["phase"], "done");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_the_plugin_cannot_read_becomes_no_task() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..Plan::of(1) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    cluster.run(0, Logic::plugin(shipped("incredible-squaring"), Grants::all())).await;
    let (cluster, admin, token) = with_admin(cluster);
    let authorized = format!("Bearer {token}");
    let mut answers = Vec::new();
    // One key for all: a refusal does not use it up.
    let headers = [("authorization", authorized.as_str()), ("idempotency-key", "key")];
    // The last one does not fit the schema either, but the plugin reads it.
    let longer = [&U256::from(12).to_be_bytes::<32>()[..], b"!"].concat();
    for payload in [Bytes::from_static(b"12"), Bytes::new(), longer.into()] {
        let body = json!({ "payload": payload }).to_string();
        answers.push(ask(&cluster.env, &admin, "POST", &cluster.path("tasks"), &headers, body.as_bytes()).await);
    }
    assert_eq!(cluster.ended(0).await.1, Outcome::Done, "{answers:?}");
    cluster.end().await;
    for answer in &answers[..2] {
        assert_eq!(answer.refusal(), (422, "plugin-invalid-task".to_owned()));
        let message = answer.body["message"].as_str().unwrap();
        assert!(message.ends_with("send the ABI encoding of (uint256 numberToBeSquared)"), "{message}");
    }
    assert_eq!(answers[2].body, json!({ "outcome": "task", "index": 0 }));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_with_an_out_of_range_number_creates_no_task() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..Plan::of(1) }).await;
    cluster.plugins = shared_plugins(&cluster.env);
    cluster.run(0, Logic::plugin(shipped("median-weather"), Grants::all())).await;
    let (cluster, admin, token) = with_admin(cluster);
    let authorized = format!("Bearer {token}");
    let body = json!({ "payload": Bytes::from([1; 32]) }).to_string();
    let headers = [("authorization", authorized.as_str()), ("idempotency-key", "key")];
    let answer = ask(&cluster.env, &admin, "POST", &cluster.path("tasks"), &headers, body.as_bytes()).await;
    assert_eq!(answer.refusal(), (422, "plugin-invalid-task".to_owned()));
    assert!(cluster.handle(0).read(|state| state.tasks.is_empty()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_body_or_query_is_refused_with_the_expected_format() {
    let (cluster, admin, token) = with_admin(Cluster::start(Plan { admin: true, ..Plan::of(1) }).await);
    let authorized = format!("Bearer {token}");
    let headers = [("authorization", authorized.as_str()), ("idempotency-key", "key")];
    for (method, path, body, end) in [
        ("POST", "tasks", r#"{"payload":"0x123"}"#, "two hex digits per byte, and numbers without quotes"),
        ("POST", "tasks", r#"{"payload":12}"#, "two hex digits per byte, and numbers without quotes"),
        ("POST", "tasks", "{}", "missing field `payload`"),
        ("POST", "tasks", "payload=12", "it is not valid JSON"),
        ("GET", "logs?after=x", "", "write after as a whole number"),
        ("GET", "logs?afer=1", "", "unknown field `afer`, expected `after`"),
    ] {
        let answer = ask(&cluster.env, &admin, method, &cluster.path(path), &headers, body.as_bytes()).await;
        assert!(answer.body["message"].as_str().unwrap().ends_with(end), "{path} {body}: {answer:?}");
    }
    cluster.end().await;
}
