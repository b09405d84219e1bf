//! The listeners' routes without a running AVS. `eigenshift-node` tests them with one.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

mod connections;
mod openapi;
mod origins;
mod overview;
mod replies;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use eigenshift_api::admin::{self, Token};
use eigenshift_api::avss::{AvsEntry, AvsState, Phase};
use eigenshift_api::error::ErrorBody;
use eigenshift_api::health::Ready;
use eigenshift_api::hosting::{Hosting, RecoverRequest, Recovering};
use eigenshift_api::logs::Page;
use eigenshift_api::{ApiError, Avss, Logs, public};
use eigenshift_env::disk::{Disk, Lock, RandomAccess};
use eigenshift_env::{Env, Pool};
use eigenshift_types::AvsId;
use http::{Request, header};
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tower::ServiceExt;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn public_router() -> Router {
    public::router(Env::real(), Avss::default(), Path::new("."), Pool::inline())
}

/// Records the operations that the admin listener starts, and refuses those on the AVS `busy`.
#[derive(Default)]
struct RecordedOperations(Mutex<Vec<String>>);

impl RecordedOperations {
    fn record(&self, what: &str, avs: &AvsId) -> Result<(), ApiError> {
        self.0.lock().push(format!("{what} {avs}"));
        if avs.as_str() == "busy" { Err(ApiError::new(409, "operation-under-way", "wait")) } else { Ok(()) }
    }
}

#[async_trait]
impl Hosting for RecordedOperations {
    async fn add(&self, avs: &AvsId, _: bool) -> Result<(), ApiError> {
        self.record("add", avs)
    }
    async fn pause(&self, avs: &AvsId) -> Result<(), ApiError> {
        self.record("pause", avs)
    }
    async fn resume(&self, avs: &AvsId) -> Result<(), ApiError> {
        self.record("resume", avs)
    }
    async fn remove(&self, avs: &AvsId, force: bool) -> Result<(), ApiError> {
        self.record(if force { "force" } else { "remove" }, avs)
    }
    async fn recover(&self, avs: &AvsId, _: RecoverRequest) -> Result<Recovering, ApiError> {
        self.record("recover", avs).map(|()| Recovering {
            epoch: eigenshift_types::Epoch(1),
            open: None,
            captured: None,
        })
    }
}

fn admin_over(avss: Avss, logs: Logs, hosting: Arc<RecordedOperations>) -> Router {
    admin::router(Env::real(), avss, logs, hosting, Token::new(TOKEN.to_owned()).unwrap())
}

fn admin_router() -> Router {
    admin_over(Avss::default(), Logs::default(), Arc::default())
}

async fn ask(router: Router, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, Vec<u8>) {
    let mut request = Request::builder().method(method).uri(path);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let reply = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let status = reply.status().as_u16();
    (status, reply.into_body().collect().await.unwrap().to_bytes().to_vec())
}

async fn refusal(router: Router, method: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let (status, body) = ask(router, method, path, headers).await;
    let body: ErrorBody = serde_json::from_slice(&body).unwrap();
    assert!(!body.message.is_empty());
    (status, body.code)
}

fn refused(status: u16, code: &str) -> (u16, String) {
    (status, code.to_owned())
}

#[tokio::test]
async fn unknown_paths_are_refused_with_a_code() {
    for path in ["/page", "/v1", "/v1/avs/", "/v1/avs/a/b/c/d", "/v1/../etc", "/metrics/x"] {
        assert_eq!(refusal(public_router(), "GET", path, &[]).await, refused(404, "unknown-path"), "{path}");
    }
}

#[tokio::test]
async fn wrong_methods_are_refused_with_a_code() {
    for (method, path) in [
        ("POST", "/readyz"),
        ("PUT", "/v1/avs"),
        ("DELETE", "/v1/avs/a/tasks/1"),
        ("GET", "/v1/avs/a/join"),
        ("GET", "/v1/avs/a/join/challenge"),
        ("PATCH", "/v1/avs/a/responses"),
        ("POST", "/metrics"),
    ] {
        let found = refusal(public_router(), method, path, &[]).await;
        assert_eq!(found, refused(405, "wrong-method"), "{method} {path}");
    }
}

#[tokio::test]
async fn an_avs_that_is_not_on_the_node_is_unknown() {
    let long = format!("/v1/avs/{}/status", "a".repeat(65));
    for path in ["/v1/avs/absent/status", "/v1/avs/ABSENT/tasks", "/v1/avs/%00/certificates", &long] {
        assert_eq!(refusal(public_router(), "GET", path, &[]).await, refused(404, "unknown-avs"), "{path}");
    }
    for path in ["/v1/avs/absent/join", "/v1/avs/absent/join/challenge", "/v1/avs/absent/responses"] {
        assert_eq!(refusal(public_router(), "POST", path, &[]).await, refused(404, "unknown-avs"), "{path}");
    }
}

#[tokio::test]
async fn wrong_encodings_and_indices_are_malformed() {
    for path in ["/v1/avs/%ff/status", "/v1/avs/a/tasks/x", "/v1/avs/a/tasks/4294967296"] {
        assert_eq!(refusal(public_router(), "GET", path, &[]).await, refused(400, "malformed"), "{path}");
    }
}

#[tokio::test]
async fn a_node_without_avss_is_live_but_not_ready() {
    assert_eq!(ask(public_router(), "GET", "/healthz", &[]).await, (200, b"ok".to_vec()));
    let (status, body) = ask(public_router(), "GET", "/readyz", &[]).await;
    let ready: Ready = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, ready.ready, ready.problems.len()), (503, false, 0));
    assert!(ready.node[0].contains("it has no AVS yet"), "{:?}", ready.node);
    assert_eq!(ask(public_router(), "GET", "/eigen/node/health", &[]).await.0, 503);
    assert_eq!(ask(public_router(), "GET", "/v1/avs", &[]).await, (200, b"[]".to_vec()));
}

/// A disk with little space. It does nothing else.
struct FullDisk;

impl Disk for FullDisk {
    fn create_dir_all(&self, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }
    fn read(&self, _: &Path, _: u64) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }
    fn write_atomic(&self, _: &Path, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }
    fn remove(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }
    fn free(&self, _: &Path) -> io::Result<Option<u64>> {
        Ok(Some(7 << 20))
    }
    fn list(&self, _: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(Vec::new())
    }
    fn lock(&self, _: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        Ok(None)
    }
    fn open(&self, _: &Path) -> io::Result<Box<dyn RandomAccess>> {
        Err(io::ErrorKind::StorageFull.into())
    }
}

#[tokio::test]
async fn a_node_whose_disk_is_nearly_full_is_not_ready() {
    let env = Env { disk: Arc::new(FullDisk), ..Env::real() };
    let router = public::router(env, Avss::default(), Path::new("."), Pool::inline());
    let (status, body) = ask(router.clone(), "GET", "/readyz", &[]).await;
    let ready: Ready = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, ready.ready), (503, false));
    assert!(ready.node[0].contains("7 MiB left"), "{:?}", ready.node);
    assert_eq!(ask(router, "GET", "/eigen/node/health", &[]).await.0, 503);
}

#[tokio::test]
async fn the_page_may_load_only_its_own_files() {
    for path in ["/", "/page/app.js", "/page/preact.js", "/page/style.css", "/page/licences.txt"] {
        let request = Request::get(path).body(Body::empty()).unwrap();
        let reply = public_router().oneshot(request).await.unwrap();
        assert_eq!(reply.status(), 200, "{path}");
        let policy = reply.headers()[header::CONTENT_SECURITY_POLICY].to_str().unwrap();
        assert!(policy.starts_with("default-src 'none';") && !policy.contains("unsafe"), "{policy}");
    }
}

#[tokio::test]
async fn the_admin_listener_refuses_every_request_without_the_token() {
    let auth = header::AUTHORIZATION.as_str();
    let right = format!("Bearer {TOKEN}");
    let short = &right[..right.len() - 1];
    let lower = right.replace("Bearer", "bearer");
    for (method, path) in [("GET", "/v1/avs"), ("POST", "/v1/avs/a/tasks"), ("GET", "/nowhere"), ("PUT", "/v1/avs")] {
        for headers in
            [&[][..], &[(auth, "")], &[(auth, "Bearer ")], &[(auth, TOKEN)], &[(auth, short)], &[(auth, &*lower)]]
        {
            let found = refusal(admin_router(), method, path, headers).await;
            assert_eq!(found, refused(401, "unauthorized"), "{method} {path} {headers:?}");
        }
    }
    assert_eq!(ask(admin_router(), "GET", "/v1/avs", &[(auth, &right)]).await, (200, b"[]".to_vec()));
    assert_eq!(refusal(admin_router(), "GET", "/nowhere", &[(auth, &right)]).await, refused(404, "unknown-path"));
    assert_eq!(refusal(admin_router(), "PUT", "/v1/avs", &[(auth, &right)]).await, refused(405, "wrong-method"));
    let absent = refusal(admin_router(), "POST", "/v1/avs/absent/rotate", &[(auth, &right)]).await;
    assert_eq!(absent, refused(404, "unknown-avs"));
}

fn failed(code: &str) -> AvsState {
    AvsState::Failed(ErrorBody { code: code.to_owned(), message: "why".to_owned() })
}

/// One AVS in each phase in which it does not serve requests.
fn not_running() -> Avss {
    let avss = Avss::default();
    for (avs, state) in [
        ("failed", failed("plugin-refused")),
        ("paused", AvsState::Paused),
        ("starting", AvsState::Starting),
        ("stopping", AvsState::Stopping(None)),
    ] {
        avss.set(&avs.parse().unwrap(), state);
    }
    avss
}

#[tokio::test]
async fn an_avs_that_does_not_run_has_its_own_code_and_a_paused_one_does_not_degrade_the_node() {
    let router = || public::router(Env::real(), not_running(), Path::new("."), Pool::inline());
    for avs in ["failed", "paused", "starting", "stopping"] {
        let path = format!("/v1/avs/{avs}/status");
        assert_eq!(refusal(router(), "GET", &path, &[]).await, refused(503, "avs-not-running"), "{avs}");
    }
    let (status, body) = ask(router(), "GET", "/readyz", &[]).await;
    let ready: Ready = serde_json::from_slice(&body).unwrap();
    let degraded: Vec<String> = ready.problems.keys().map(ToString::to_string).collect();
    assert_eq!((status, degraded), (503, vec!["failed".to_owned(), "starting".to_owned()]));
    for (path, code) in [
        ("/eigen/node/health", 206),
        ("/eigen/node/services/failed/health", 503),
        ("/eigen/node/services/starting/health", 206),
        ("/eigen/node/services/paused/health", 200),
        ("/eigen/node/services/absent/health", 404),
    ] {
        assert_eq!(ask(router(), "GET", path, &[]).await.0, code, "{path}");
    }
    assert_eq!(ask(router(), "GET", "/v1/avs", &[]).await, (200, b"[]".to_vec()), "no AVS serves requests");
}

#[tokio::test]
async fn metrics_show_the_avss_of_the_node_without_removed_ones() {
    let avss = not_running();
    let samples = async || {
        let text =
            ask(public::router(Env::real(), avss.clone(), Path::new("."), Pool::inline()), "GET", "/metrics", &[])
                .await
                .1;
        let text = String::from_utf8(text).unwrap();
        text.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect::<String>()
    };
    let phases = |all: &str| all.lines().filter(|line| line.starts_with("eigenshift_avs_phase")).count();
    let all = samples().await;
    assert!(all.contains("eigenshift_avs_phase{avs=\"failed\",phase=\"failed\"} 1\n"), "{all}");
    assert!(all.contains("eigenshift_disk_free_bytes "), "{all}");
    assert_eq!(phases(&all), 4, "one line each: {all}");
    avss.remove(&"failed".parse().unwrap());
    let rest = samples().await;
    assert!(!rest.contains("avs=\"failed\"") && phases(&rest) == 3, "{rest}");
}

#[tokio::test]
async fn the_admin_listener_lists_avss_with_reasons_and_passes_operations_on() {
    let right = format!("Bearer {TOKEN}");
    let headers = [(header::AUTHORIZATION.as_str(), right.as_str())];
    let hosting = Arc::<RecordedOperations>::default();
    let logs = Logs::default();
    logs.open(&"a".parse().unwrap());
    logs.write("a", "first".to_owned());
    let router = || admin_over(not_running(), logs.clone(), Arc::clone(&hosting));
    let (status, body) = ask(router(), "GET", "/v1/avs", &headers).await;
    let entries: Vec<AvsEntry> = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, entries.len()), (200, 4));
    assert_eq!(entries[0].failure.as_ref().unwrap().code, "plugin-refused");
    assert_eq!((entries[1].phase, &entries[1].failure), (Phase::Paused, &None));
    for path in ["a/add", "a/pause", "a/resume", "a/remove", "a/remove?force=false", "a/remove?force=true"] {
        assert_eq!(ask(router(), "POST", &format!("/v1/avs/{path}"), &headers).await.0, 200, "{path}");
    }
    assert_eq!(hosting.0.lock().join(", "), "add a, pause a, resume a, remove a, remove a, force a");
    assert_eq!(refusal(router(), "POST", "/v1/avs/busy/pause", &headers).await, refused(409, "operation-under-way"));
    for path in ["..%2Fetc/add", "A/pause", "a/remove?force=maybe", "a/remove?config=x", "%ff/resume"] {
        let found = refusal(router(), "POST", &format!("/v1/avs/{path}"), &headers).await;
        assert_eq!(found, refused(400, "malformed"), "{path}");
    }
    let (status, body) = ask(router(), "GET", "/v1/avs/a/logs?after=0", &headers).await;
    let page: Page = serde_json::from_slice(&body).unwrap();
    assert_eq!((status, page.lines[0].text.as_str(), page.lost), (200, "first", 0));
    assert_eq!(refusal(router(), "GET", "/v1/avs/b/logs", &headers).await, refused(404, "unknown-avs"));
    assert_eq!(refusal(router(), "GET", "/v1/avs/a/logs?after=-1", &headers).await, refused(400, "malformed"));
    for path in ["/v1/avs/a/add", "/v1/avs/a/logs"] {
        assert_eq!(refusal(public_router(), "POST", path, &headers).await, refused(404, "unknown-path"), "{path}");
    }
}

#[test]
fn a_token_has_at_least_32_characters() {
    assert!(Token::new(TOKEN.to_owned()).is_some());
    assert!(Token::new(TOKEN[1..].to_owned()).is_none());
    assert!(Token::new(String::new()).is_none());
}

#[test]
fn the_admin_listener_stays_on_loopback() {
    let listens = |address: &str| admin::may_listen(address.parse::<SocketAddr>().unwrap());
    assert!(listens("127.0.0.1:1") && listens("127.8.8.8:0") && listens("[::1]:1"));
    assert!(!listens("0.0.0.0:1") && !listens("[::]:1") && !listens("192.168.0.1:1") && !listens("8.8.8.8:1"));
}
