//! The public listener: joining, responses, status, tasks, certificates, evidence and metrics.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use eigenshift_engine::answers::Answer;
use eigenshift_engine::avs::join::{Challenge, ChallengeRequest, JoinError, Joined};
use eigenshift_engine::avs::statement::ProvenJoin;
use eigenshift_engine::evidence::Evidence;
use eigenshift_engine::status::{AvsStatus, ObservationStatus, Questions, TaskStatus};
use eigenshift_engine::{Ack, Rejection};
use eigenshift_env::{Env, Pool};
use eigenshift_types::{Certificate, NodeId, ResponseEnvelope, SignedJoin, TaskIndex};
use http::header;
use serde::Deserialize;
use tokio::sync::Mutex;

use crate::admin::AvsPath;
use crate::error::{ApiResult, ListenerError, unknown_path, wrong_method};
use crate::health::{self, HealthChecker, HealthReport};
use crate::{ApiError, Avss, body, metrics, page};

/// Maximum size of a join request.
const MAX_JOIN_BYTES: usize = 16 * 1024;

/// Maximum size of an operator's response. The cluster's settings allow payloads of up to 64 KiB. Hex encoding doubles that, and the
/// envelope adds to it.
const MAX_RESPONSE_BYTES: usize = 160 * 1024;

/// Maximum pieces of evidence in one reply. Lower than for tasks, because each piece holds two payloads.
const MAX_EVIDENCE: usize = 16;

/// Maximum tasks in one reply.
const MAX_TASKS: usize = 100;

#[derive(Clone)]
struct Public {
    env: Env,
    avss: Avss,
    checker: HealthChecker,
    /// Held during a query and during the idle time that follows it. See [`throttle`].
    query_lock: Arc<Mutex<()>>,
    /// Held while the node queries the other members.
    peer_query_lock: Arc<Mutex<()>>,
}

impl From<JoinError> for ApiError {
    fn from(error: JoinError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        Self::new(rejection.status(), rejection.code(), rejection.to_string())
    }
}

/// Builds the public listener's routes.
pub fn router(env: Env, avss: Avss, data_dir: &std::path::Path, io_pool: Pool) -> Router {
    let checker = HealthChecker::new(env.clone(), avss.clone(), data_dir, io_pool);
    let health = Router::new()
        .route("/healthz", get(health::alive))
        .route("/readyz", get(health::ready))
        .route("/eigen/node", get(health::node))
        .route("/eigen/node/health", get(health::node_health))
        .route("/eigen/node/services", get(health::services))
        .route("/eigen/node/services/{avs}/health", get(health::service_health))
        .with_state(checker.clone());
    let public = Public { env, avss, checker, query_lock: Arc::default(), peer_query_lock: Arc::default() };
    // These routes wait for a health check before they take the throttle lock: the wait uses no CPU, and must not block other queries.
    let reports = Router::new()
        .route("/v1/avs/{avs}/status", get(status))
        .route("/metrics", get(metrics))
        .route_layer(middleware::from_fn_with_state(public.clone(), throttle))
        .route_layer(middleware::from_fn_with_state(public.clone(), with_health_report));
    let queries = Router::new()
        .route("/v1/avs", get(list))
        .route("/v1/avs/{avs}/tasks", get(tasks))
        .route("/v1/avs/{avs}/tasks/{index}", get(task))
        .route("/v1/avs/{avs}/tasks/{index}/observations", get(observations))
        .route("/v1/avs/{avs}/questions", get(open_questions))
        .route("/v1/avs/{avs}/certificates", get(certificates))
        .route("/v1/avs/{avs}/evidence", get(evidence))
        .route_layer(middleware::from_fn_with_state(public.clone(), throttle));
    Router::new()
        .route("/v1/avs/{avs}/tasks/{index}/answers", get(answers))
        .route("/v1/avs/{avs}/join/challenge", post(challenge))
        .route("/v1/avs/{avs}/join", post(join))
        .route("/v1/avs/{avs}/join/statement", post(join_with_statement))
        .route("/v1/avs/{avs}/responses", post(response))
        .merge(queries)
        .merge(reports)
        .merge(page::routes())
        .with_state(public)
        .merge(health)
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
}

/// Serves one query at a time, then idles for as long as it took. Queries therefore use at most half a core, which leaves the rest to
/// tasks.
async fn throttle(State(public): State<Public>, request: Request, next: Next) -> Response {
    let query_lock = public.query_lock.lock_owned().await;
    let clock = &public.env.clock;
    let since = clock.monotonic();
    let reply = next.run(request).await;
    let idle = clock.sleep(clock.monotonic().saturating_sub(since));
    public.env.spawn(async move {
        idle.await;
        drop(query_lock);
    });
    reply
}

/// Runs a health check and attaches the report to the request.
async fn with_health_report(State(public): State<Public>, mut request: Request, next: Next) -> Response {
    let report = public.checker.check().await;
    request.extensions_mut().insert(report);
    next.run(request).await
}

async fn list(State(public): State<Public>) -> Json<Vec<String>> {
    Json(public.avss.handles().iter().map(|avs| avs.service().avs.to_string()).collect())
}

async fn status(State(public): State<Public>, avs: AvsPath) -> ApiResult<AvsStatus> {
    Ok(Json(public.avss.get(&avs?)?.status()))
}

async fn open_questions(State(public): State<Public>, avs: AvsPath) -> ApiResult<Questions> {
    Ok(Json(public.avss.get(&avs?)?.questions()))
}

/// Pagination: selects up to `limit` tasks with an index below `before`, newest first.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct PageQuery {
    before: Option<TaskIndex>,
    limit: Option<usize>,
}

impl PageQuery {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(MAX_TASKS).min(MAX_TASKS)
    }
}

type Page = Result<Query<PageQuery>, QueryRejection>;

async fn tasks(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<TaskStatus>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    Ok(Json(avs.tasks(page.before, page.limit())))
}

type TaskPath = Result<Path<(String, TaskIndex)>, PathRejection>;

async fn task(State(public): State<Public>, path: TaskPath) -> ApiResult<TaskStatus> {
    let Path((avs, index)) = path?;
    Ok(Json(public.avss.get(&avs)?.task(index).ok_or(ListenerError::UnknownTask { index })?))
}

async fn observations(State(public): State<Public>, path: TaskPath) -> ApiResult<Vec<ObservationStatus>> {
    let Path((avs, index)) = path?;
    let avs = public.avss.get(&avs)?;
    avs.task(index).ok_or(ListenerError::UnknownTask { index })?;
    Ok(Json(avs.observations(index)))
}

/// Asks all members whether and how their operators responded to a task. Serves one request at a time, so that unauthenticated clients
/// cannot make the node flood its peers.
async fn answers(State(public): State<Public>, path: TaskPath) -> ApiResult<BTreeMap<NodeId, Answer>> {
    let Path((avs, index)) = path?;
    let avs = public.avss.get(&avs)?;
    let _peer_query_guard = public.peer_query_lock.lock().await;
    avs.task(index).ok_or(ListenerError::UnknownTask { index })?;
    Ok(Json(avs.answers(index).await))
}

async fn certificates(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<Certificate>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    Ok(Json(avs.tasks(page.before, page.limit()).into_iter().flat_map(|task| task.certificates).collect()))
}

/// Returns evidence, newest first. For this route, `before` is a position in the evidence list, counted from the oldest entry.
async fn evidence(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<Evidence>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    let before = page.before.map_or(usize::MAX, |before| before as usize);
    let mut pieces: Vec<Evidence> = avs.evidence().into_iter().take(before).collect();
    pieces.reverse();
    pieces.truncate(page.limit().min(MAX_EVIDENCE));
    Ok(Json(pieces))
}

async fn challenge(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Challenge> {
    let avs = public.avss.get(&avs?)?;
    let request = serde_json::from_slice(&body::bytes(&public.env, body, MAX_JOIN_BYTES).await?);
    // A node of release 0.1 supports ledger version 2, but sends no version in its request.
    avs.check_newcomer(request.map_or(2, |request: ChallengeRequest| request.ledger))?;
    Ok(Json(avs.challenge()))
}

async fn join(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Joined> {
    let avs = public.avss.get(&avs?)?;
    let signed: SignedJoin = body::json(&public.env, body, MAX_JOIN_BYTES).await.inspect_err(|error| {
        avs.counters().count("join-refused", error.code());
    })?;
    Ok(Json(avs.join(signed).await?))
}

async fn join_with_statement(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Joined> {
    let avs = public.avss.get(&avs?)?;
    let proven: ProvenJoin = body::json(&public.env, body, MAX_JOIN_BYTES).await.inspect_err(|error| {
        avs.counters().count("join-refused", error.code());
    })?;
    Ok(Json(avs.join_with_statement(proven).await?))
}

async fn response(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Ack> {
    let avs = public.avss.get(&avs?)?;
    let envelope: ResponseEnvelope = body::json(&public.env, body, MAX_RESPONSE_BYTES).await.inspect_err(|error| {
        avs.counters().count("response-refused", error.code());
    })?;
    Ok(Json(avs.receive(envelope).await?))
}

async fn metrics(State(public): State<Public>, Extension(report): Extension<HealthReport>) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], metrics::text(&public.avss, &report))
}
