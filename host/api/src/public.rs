//! The public listener: joining, responses, status, tasks, certificates, evidence and metrics.

mod members;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use eigenshift_engine::answers::Answer;
use eigenshift_engine::avs::questions::Lookup;
use eigenshift_engine::evidence::Evidence;
use eigenshift_engine::status::{
    AvsStatus, Explanation, FilterStatus, History, ObservationStatus, QuestionPage, QuestionSearch, Questions, Range,
    TaskStatus,
};
use eigenshift_env::{Env, Pool};
use eigenshift_types::{B256, Certificate, NodeId, TaskIndex};
use futures::future::join;
use http::header;
use serde::Deserialize;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::admin::AvsPath;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::error::{ApiResult, ListenerError, unknown_path, wrong_method};
use crate::health::{self, HealthChecker, HealthReport};
#[cfg(feature = "openapi")]
use crate::openapi::complete;
use crate::routes::{Routes, committed_document, route};
use crate::{ApiError, Avss, metrics, page};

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
    /// Throttles listings of shared maps, so that a client that pages in a loop never holds `query_lock`.
    listing_lock: Arc<Mutex<()>>,
}

/// The listener's routes, grouped by the middleware that they need.
struct Groups {
    health: Routes<HealthChecker>,
    /// Throttled, and in need of a health check.
    reports: Routes<Public>,
    /// Throttled.
    queries: Routes<Public>,
    others: Routes<Public>,
}

fn all_routes() -> Groups {
    Groups {
        health: health::routes(),
        reports: Routes::new()
            .with(route!(get, "/v1/avs/{avs}/status", status))
            .with(route!(get, "/v1/avs/{avs}/questions", open_questions))
            .with(route!(get, "/v1/avs/{avs}/questions/search", search_questions))
            .with(route!(get, "/metrics", metrics_text)),
        queries: Routes::new()
            .with(route!(get, "/openapi.json", document))
            .with(route!(get, "/v1/avs", list))
            .with(route!(get, "/v1/avs/{avs}/tasks", tasks))
            .with(route!(get, "/v1/avs/{avs}/tasks/{index}", task))
            .with(route!(get, "/v1/avs/{avs}/tasks/{index}/observations", observations))
            .with(route!(get, "/v1/avs/{avs}/history", history))
            .with(route!(get, "/v1/avs/{avs}/filters/{bundle}", event_filters))
            .with(route!(get, "/v1/avs/{avs}/state/{key}", state::state_entry))
            .with(route!(get, "/v1/avs/{avs}/certificates", certificates))
            .with(route!(get, "/v1/avs/{avs}/evidence", evidence)),
        others: page::routes::<Public>()
            .with(route!(get, "/v1/avs/{avs}/tasks/{index}/answers", answers))
            .with(route!(get, "/v1/avs/{avs}/questions/explain", explain))
            .with(route!(get, "/v1/avs/{avs}/state", state::list_entries))
            .with(route!(post, "/v1/avs/{avs}/join/challenge", members::challenge))
            .with(route!(post, "/v1/avs/{avs}/join", members::join))
            .with(route!(post, "/v1/avs/{avs}/join/statement", members::join_with_statement))
            .with(route!(post, "/v1/avs/{avs}/responses", members::response)),
    }
}

/// Builds the public listener's routes.
pub fn router(env: Env, avss: Avss, data_dir: &std::path::Path, io_pool: Pool) -> Router {
    let Groups { health, reports, queries, others } = all_routes();
    let checker = HealthChecker::new(env.clone(), avss.clone(), data_dir, io_pool);
    let health: Router = health.router.with_state(checker.clone());
    let public = Public {
        env,
        avss,
        checker,
        query_lock: Arc::default(),
        peer_query_lock: Arc::default(),
        listing_lock: Arc::default(),
    };
    // These routes wait for a health check before they take the throttle lock: the wait uses no CPU, and must not block other queries.
    let reports = reports
        .router
        .route_layer(middleware::from_fn_with_state(public.clone(), throttle))
        .route_layer(middleware::from_fn_with_state(public.clone(), with_health_report));
    let queries = queries.router.route_layer(middleware::from_fn_with_state(public.clone(), throttle));
    others
        .router
        .merge(queries)
        .merge(reports)
        .with_state(public)
        .merge(health)
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(middleware::from_fn(state::allow_any_origin))
}

/// Describes the public listener's routes.
#[cfg(feature = "openapi")]
#[must_use]
pub fn openapi() -> utoipa::openapi::OpenApi {
    let Groups { health, reports, queries, others } = all_routes();
    let described = others.merge(queries).merge(reports).into_openapi().merge_from(health.into_openapi());
    complete(
        described,
        "EigenShift public listener",
        "For the other operators, monitoring and the public. It is open to all.",
    )
}

/// Returns this listener's OpenAPI document.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/openapi.json",
    operation_id = "getOpenApi",
    responses((status = 200, description = "An OpenAPI 3.1 document.", body = Object))
))]
async fn document() -> Response {
    committed_document(include_str!("../../../docs/reference/openapi/public.json"))
}

/// Serves one query at a time, then idles for as long as it took. Queries therefore use at most half a core, which leaves the rest to
/// tasks.
async fn throttle(State(public): State<Public>, request: Request, next: Next) -> Response {
    let _turn = Turn::take(&public.env, public.query_lock).await;
    next.run(request).await
}

/// Holds a lock. When it is dropped, also by a disconnect, the lock stays held for as long again.
struct Turn {
    env: Env,
    /// Monotonic.
    since: Duration,
    lock: Option<OwnedMutexGuard<()>>,
}

impl Turn {
    async fn take(env: &Env, lock: Arc<Mutex<()>>) -> Self {
        let lock = Some(lock.lock_owned().await);
        Self { env: env.clone(), since: env.clock.monotonic(), lock }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // The runtime may be shutting down.
        if tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let clock = &self.env.clock;
        let idle = clock.sleep(clock.monotonic().saturating_sub(self.since));
        let lock = self.lock.take();
        self.env.spawn(async move {
            idle.await;
            drop(lock);
        });
    }
}

/// Runs a health check and attaches the report to the request. If the path names an AVS, its tally is refreshed too. That costs RPC
/// requests, so `/metrics` and the health check itself must not do it.
async fn with_health_report(State(public): State<Public>, avs: AvsPath, mut request: Request, next: Next) -> Response {
    let avs = avs.ok().and_then(|avs| public.avss.get(&avs).ok());
    let tally = async {
        if let Some(avs) = &avs {
            avs.refresh_tally().await;
        }
    };
    let (report, ()) = join(public.checker.check(), tally).await;
    request.extensions_mut().insert(report);
    next.run(request).await
}

/// Lists the running AVSs.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs",
    operation_id = "listAvss",
    responses((status = 200, description = "Their ids.", body = Vec<String>))
))]
async fn list(State(public): State<Public>) -> Json<Vec<String>> {
    Json(public.avss.handles().iter().map(|avs| avs.service().avs.to_string()).collect())
}

/// Returns the leader, members, settings, bundles and counters.
///
/// `eigenshift status --json` prints the same data.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/status",
    operation_id = "getStatus",
    responses((status = 200, description = "This node's view of the AVS.", body = AvsStatus))
))]
async fn status(State(public): State<Public>, avs: AvsPath) -> ApiResult<AvsStatus> {
    Ok(Json(public.avss.get(&avs?)?.status()))
}

/// Lists the open questions, and the last ones that were closed without a result.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/questions",
    operation_id = "listQuestions",
    responses((status = 200, description = "Bounded lists, and a summary.", body = Questions))
))]
async fn open_questions(State(public): State<Public>, avs: AvsPath) -> ApiResult<Questions> {
    Ok(Json(public.avss.get(&avs?)?.questions()))
}

/// Searches the open questions, slots and requests, and the ended ones that the ledger retains.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/questions/search",
    operation_id = "searchQuestions",
    params(QuestionSearch),
    responses((status = 200, description = "One page, newest first.", body = QuestionPage))
))]
async fn search_questions(
    State(public): State<Public>,
    avs: AvsPath,
    search: Result<Query<QuestionSearch>, QueryRejection>,
) -> ApiResult<QuestionPage> {
    Ok(Json(public.avss.get(&avs?)?.search_questions(&search?.0)))
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct ExplainQuery {
    /// The hash of the transaction that asked or answered, `BLOCK:LOG_INDEX` of the event, or a task's index.
    #[cfg_attr(feature = "openapi", param(pattern = "^(0x[0-9a-fA-F]{64}|[0-9]{1,19}:[0-9]{1,9}|[0-9]{1,9})$"))]
    question: String,
}

/// Tells the story of a question: its diagnosis, its attempts, and each operator's outcome.
///
/// The node asks all members, for one client at a time.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/questions/explain",
    operation_id = "explainQuestion",
    params(ExplainQuery),
    responses((status = 200, description = "The story, if the ledger has the question.", body = Explanation))
))]
async fn explain(
    State(public): State<Public>,
    avs: AvsPath,
    query: Result<Query<ExplainQuery>, QueryRejection>,
) -> ApiResult<Explanation> {
    let avs = public.avss.get(&avs?)?;
    let lookup =
        query?.question.parse::<Lookup>().map_err(|error| ApiError::malformed(format!("question: {error}")))?;
    let _turn = Turn::take(&public.env, public.peer_query_lock).await;
    Ok(Json(avs.explain(lookup).await))
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct HistoryQuery {
    /// How far back the history reaches. Default: `1h`.
    #[cfg_attr(feature = "openapi", param(inline))]
    range: Option<Range>,
}

/// Returns answers, latency and backlog over time, and the activations. A node keeps them in memory.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/history",
    operation_id = "getHistory",
    params(HistoryQuery),
    responses((status = 200, description = "At most 96 points.", body = History))
))]
async fn history(
    State(public): State<Public>,
    avs: AvsPath,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> ApiResult<History> {
    Ok(Json(public.avss.get(&avs?)?.history(query?.range.unwrap_or_default())))
}

/// Lists the contract events that a bundle subscribes to.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/filters/{bundle}",
    operation_id = "listFilters",
    params(("bundle" = String, Path, description = "The bundle's digest.", pattern = "^0x[0-9a-fA-F]{64}$")),
    responses(
        (
            status = 200,
            description = "Null if this node has not loaded the bundle, or the bundle fails.",
            body = Option<Vec<FilterStatus>>
        ),
    )
))]
async fn event_filters(
    State(public): State<Public>,
    path: Result<Path<(String, B256)>, PathRejection>,
) -> ApiResult<Option<Vec<FilterStatus>>> {
    let Path((avs, bundle)) = path?;
    let avs = public.avss.get(&avs)?;
    Ok(Json(avs.event_filters(bundle).await))
}

/// Pagination: selects up to `limit` tasks with an index below `before`, newest first.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct PageQuery {
    /// Selects only entries with an index below this one.
    #[cfg_attr(feature = "openapi", param(value_type = Option<u32>))]
    before: Option<TaskIndex>,
    /// The maximum number of entries: at most 100, which is the default.
    limit: Option<usize>,
}

impl PageQuery {
    fn limit(&self) -> usize {
        self.limit.unwrap_or(MAX_TASKS).min(MAX_TASKS)
    }
}

type Page = Result<Query<PageQuery>, QueryRejection>;

/// Lists the newest tasks.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/tasks",
    operation_id = "listTasks",
    params(PageQuery),
    responses((status = 200, description = "The tasks, newest first.", body = Vec<TaskStatus>))
))]
async fn tasks(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<TaskStatus>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    Ok(Json(avs.verified(avs.tasks(page.before, page.limit())).await))
}

type TaskPath = Result<Path<(String, TaskIndex)>, PathRejection>;

/// Returns one task.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/tasks/{index}",
    operation_id = "getTask",
    params(("index" = u32, Path, description = "The task's index.")),
    responses(
        (status = 200, description = "The task.", body = TaskStatus),
        (
            status = 404,
            description = "`unknown-task`, `unknown-avs` or `unknown-path`: this node has no such task, AVS or path.",
            body = ErrorBody
        ),
    )
))]
async fn task(State(public): State<Public>, path: TaskPath) -> ApiResult<TaskStatus> {
    let Path((avs, index)) = path?;
    let avs = public.avss.get(&avs)?;
    let task = avs.verified(avs.task(index).into_iter().collect()).await.pop();
    Ok(Json(task.ok_or(ListenerError::UnknownTask { index })?))
}

/// Lists the observations in a task.
///
/// The operators are known to have checked them only if the task has a certificate.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/tasks/{index}/observations",
    operation_id = "listObservations",
    params(("index" = u32, Path, description = "The task's index.")),
    responses(
        (status = 200, description = "The observations.", body = Vec<ObservationStatus>),
        (
            status = 404,
            description = "`unknown-task`, `unknown-avs` or `unknown-path`: this node has no such task, AVS or path.",
            body = ErrorBody
        ),
    )
))]
async fn observations(State(public): State<Public>, path: TaskPath) -> ApiResult<Vec<ObservationStatus>> {
    let Path((avs, index)) = path?;
    let avs = public.avss.get(&avs)?;
    avs.task(index).ok_or(ListenerError::UnknownTask { index })?;
    Ok(Json(avs.observations(index)))
}

/// Returns each operator's response to a task, or why it is missing.
///
/// The node asks all members. It serves one request at a time, so that unauthenticated clients cannot make it flood its peers.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/tasks/{index}/answers",
    operation_id = "getAnswers",
    params(("index" = u32, Path, description = "The task's index.")),
    responses(
        (status = 200, description = "The reports, by node id.", body = BTreeMap<String, Answer>),
        (
            status = 404,
            description = "`unknown-task`, `unknown-avs` or `unknown-path`: this node has no such task, AVS or path.",
            body = ErrorBody
        ),
    )
))]
async fn answers(State(public): State<Public>, path: TaskPath) -> ApiResult<BTreeMap<NodeId, Answer>> {
    let Path((avs, index)) = path?;
    let avs = public.avss.get(&avs)?;
    let _peer_query_guard = public.peer_query_lock.lock().await;
    avs.task(index).ok_or(ListenerError::UnknownTask { index })?;
    Ok(Json(avs.answers(index).await))
}

/// Lists the certificates of the newest tasks.
///
/// `before` and `limit` select tasks, and a task can have several certificates. Those that this node cannot verify are left out.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/certificates",
    operation_id = "listCertificates",
    params(PageQuery),
    responses((status = 200, description = "The certificates, newest first.", body = Vec<Certificate>))
))]
async fn certificates(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<Certificate>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    let tasks = avs.verified(avs.tasks(page.before, page.limit())).await;
    Ok(Json(tasks.into_iter().flat_map(|task| task.certificates).collect()))
}

/// Lists the evidence of operators that signed conflicting responses.
///
/// `before` is a position in the list, counted from the oldest entry. A reply has at most 16 entries.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/evidence",
    operation_id = "listEvidence",
    params(PageQuery),
    responses((status = 200, description = "The evidence, newest first.", body = Vec<Evidence>))
))]
async fn evidence(State(public): State<Public>, avs: AvsPath, page: Page) -> ApiResult<Vec<Evidence>> {
    let avs = public.avss.get(&avs?)?;
    let page = page?;
    let before = page.before.map_or(usize::MAX, |before| before as usize);
    let mut pieces: Vec<Evidence> = avs.evidence().into_iter().take(before).collect();
    pieces.reverse();
    pieces.truncate(page.limit().min(MAX_EVIDENCE));
    Ok(Json(pieces))
}

/// Returns the metrics in Prometheus's text format.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/metrics",
    operation_id = "getMetrics",
    responses((status = 200, description = "The metrics, each with a help line.", body = String))
))]
async fn metrics_text(State(public): State<Public>, Extension(report): Extension<HealthReport>) -> impl IntoResponse {
    let now = Duration::from_millis(public.env.clock.unix_ms());
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], metrics::text(&public.avss, &report, now))
}
