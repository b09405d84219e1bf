//! Liveness and readiness checks, also in the format of EigenLayer's AVS Node API.
//!
//! <https://eigen.nethermind.io/docs/spec/api/> describes that API.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{self, State};
use eigenshift_env::{Env, Pool};
use eigenshift_types::{AvsId, CollectTree};
use futures::future::{join, join_all};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::avss::{AvsEntry, AvsState, Phase, unknown_avs};
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::routes::{Routes, route};
use crate::{ApiError, Avss};

/// Below this much free disk space, a node will soon be unable to persist what it acknowledges.
pub const MIN_FREE_BYTES: u64 = 1 << 30;

/// How long the health of a running AVS is cached, so that any number of requests probe its members only once a second.
const HEALTHY_TTL: Duration = Duration::from_secs(1);
/// How long the health of an AVS with problems is cached. It is short because problems may clear soon, especially after startup.
const UNHEALTHY_TTL: Duration = Duration::from_millis(100);

/// The version of EigenLayer's AVS Node API.
const SPEC_VERSION: &str = "v0.0.1";

/// The health of one AVS on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct AvsHealth {
    phase: Phase,
    problems: Vec<String>,
    warnings: Vec<String>,
    /// When the cached value expires (monotonic).
    fresh_until: Duration,
}

/// The result of a health check.
#[derive(Clone, Debug, Default)]
pub(crate) struct HealthReport {
    avss: BTreeMap<AvsId, AvsHealth>,
    /// Free space on the data disk, in bytes, if known.
    pub disk_free: Option<u64>,
    /// When the check finished (monotonic).
    at: Duration,
}

impl HealthReport {
    /// Number of problems of each AVS.
    pub fn problems(&self) -> impl Iterator<Item = (&AvsId, usize)> {
        self.avss.iter().map(|(avs, health)| (avs, health.problems.len()))
    }

    /// Problems that affect the whole node.
    fn node_problems(&self) -> Vec<String> {
        let disk_full = self.disk_free.filter(|free| *free < MIN_FREE_BYTES);
        let disk_full = disk_full.map(|free| format!("the data disk has only {} MiB left: free up space", free >> 20));
        // A node that has just started has not loaded any AVS yet.
        let no_avs = self.avss.is_empty().then(|| "it has no AVS yet: `eigenshift avs add` adds one".to_owned());
        disk_full.into_iter().chain(no_avs).collect()
    }
}

/// Runs health checks. Clones share the last report.
#[derive(Clone)]
pub(crate) struct HealthChecker {
    env: Env,
    avss: Avss,
    data_dir: Arc<Path>,
    /// Threads for blocking disk I/O.
    io_pool: Pool,
    last: Arc<Mutex<HealthReport>>,
}

/// The reply to `GET /readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Ready {
    /// True if the node and all its AVSs have no problems.
    pub ready: bool,
    /// Problems that affect the whole node.
    #[serde(default)]
    pub node: Vec<String>,
    /// Health issues of each AVS on this node. Paused AVSs have none.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Vec<String>>))]
    pub problems: BTreeMap<AvsId, Vec<String>>,
    /// Conditions that need the operator's attention, although the AVS still works.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Vec<String>>))]
    pub warnings: BTreeMap<AvsId, Vec<String>>,
}

impl HealthChecker {
    pub fn new(env: Env, avss: Avss, data_dir: &Path, io_pool: Pool) -> Self {
        Self { env, avss, data_dir: data_dir.into(), io_pool, last: Arc::default() }
    }

    /// Checks the health of the node and its AVSs. Takes up to a second if a member does not respond.
    pub async fn check(&self) -> HealthReport {
        let now = self.env.clock.monotonic();
        let mut last = self.last.lock().await;
        // Requests that waited for a check in progress share its report.
        if now < last.at {
            return last.clone();
        }
        let checks = self.avss.entries().into_iter().map(async |entry| {
            let cached = last.avss.get(&entry.avs).filter(|health| now < health.fresh_until);
            let health = self.health(&entry, cached).await;
            (entry.avs, health)
        });
        let disk = self.env.disk.clone();
        let data_dir = Arc::clone(&self.data_dir);
        let (avss, disk) = join(join_all(checks), self.io_pool.run(move || disk.free(&data_dir))).await;
        let disk_free = disk.ok().and_then(Result::ok).flatten();
        *last = HealthReport { avss: avss.into_iter().collect_tree(), disk_free, at: self.env.clock.monotonic() };
        last.clone()
    }

    /// Returns the health of one AVS. Members are probed only for a running AVS. Each AVS is cached separately, so a starting or unhealthy
    /// AVS does not make the other AVSs probe more often.
    async fn health(&self, entry: &AvsEntry, cached: Option<&AvsHealth>) -> AvsHealth {
        let phase = entry.phase;
        let clock = &self.env.clock;
        let problems = match self.avss.state(&entry.avs) {
            Some(AvsState::Running(avs)) => {
                if let Some(cached) = cached {
                    return cached.clone();
                }
                let warnings = avs.warnings();
                let (problems, ()) = join(avs.problems(), avs.refresh_diagnosis()).await;
                let fresh_until = clock.monotonic() + if problems.is_empty() { HEALTHY_TTL } else { UNHEALTHY_TTL };
                return AvsHealth { phase: Phase::Running, problems, warnings, fresh_until };
            }
            Some(AvsState::Starting) => vec!["it is starting".to_owned()],
            Some(AvsState::Failed(failure)) => vec![format!("{}: {}", failure.code, failure.message)],
            _ => Vec::new(),
        };
        AvsHealth { phase, problems, warnings: Vec::new(), fresh_until: Duration::ZERO }
    }
}

pub(crate) fn routes() -> Routes<HealthChecker> {
    Routes::new()
        .with(route!(get, "/healthz", alive))
        .with(route!(get, "/readyz", ready))
        .with(route!(get, "/eigen/node", node))
        .with(route!(get, "/eigen/node/health", node_health))
        .with(route!(get, "/eigen/node/services", services))
        .with(route!(get, "/eigen/node/services/{avs}/health", service_health))
}

/// Reports that the process is alive.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/healthz",
    operation_id = "getLiveness",
    responses((status = 200, description = "The text `ok`.", body = String))
))]
async fn alive() -> &'static str {
    "ok"
}

/// Lists the health issues of this node and its AVSs.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/readyz",
    operation_id = "getReadiness",
    responses(
        (status = 200, description = "Every AVS that is not paused is healthy.", body = Ready),
        (status = 503, description = "The node or an AVS has a health issue.", body = Ready),
    )
))]
async fn ready(State(checker): State<HealthChecker>) -> (StatusCode, Json<Ready>) {
    let report = checker.check().await;
    let node = report.node_problems();
    let mut problems = BTreeMap::new();
    let mut warnings = BTreeMap::new();
    for (avs, state) in report.avss {
        problems.insert(avs.clone(), state.problems);
        warnings.insert(avs, state.warnings);
    }
    for lists in [&mut problems, &mut warnings] {
        lists.retain(|_, list| !list.is_empty());
    }
    let ready = node.is_empty() && problems.is_empty();
    let status_code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status_code, Json(Ready { ready, node, problems, warnings }))
}

/// The reply to `GET /eigen/node`.
#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct NodeInfo {
    node_name: &'static str,
    spec_version: &'static str,
    node_version: &'static str,
}

/// Names the node's software, for EigenLayer's AVS Node API.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/eigen/node",
    operation_id = "getNode",
    responses((status = 200, description = "Name and version.", body = NodeInfo))
))]
async fn node() -> Json<NodeInfo> {
    Json(NodeInfo { node_name: "eigenshift", spec_version: SPEC_VERSION, node_version: env!("CARGO_PKG_VERSION") })
}

/// Maps the health of AVSs to an HTTP status: 200 if healthy, 206 if partly healthy or starting, 503 if unhealthy.
fn status_code<'a>(states: impl Iterator<Item = &'a AvsHealth>) -> StatusCode {
    let (healthy, unhealthy): (Vec<_>, Vec<_>) = states.partition(|state| state.problems.is_empty());
    let is_starting = unhealthy.iter().any(|state| state.phase == Phase::Starting);
    match (healthy.is_empty(), unhealthy.is_empty()) {
        (_, true) => StatusCode::OK,
        (true, false) if !is_starting => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::PARTIAL_CONTENT,
    }
}

/// Reports the node's health, for EigenLayer's AVS Node API.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/eigen/node/health",
    operation_id = "getNodeHealth",
    responses(
        (status = 200, description = "Healthy."),
        (status = 206, description = "Partly healthy, or starting."),
        (status = 503, description = "Unhealthy."),
    )
))]
async fn node_health(State(checker): State<HealthChecker>) -> StatusCode {
    let report = checker.check().await;
    if report.node_problems().is_empty() { status_code(report.avss.values()) } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// An AVS, which EigenLayer's API calls a service.
#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct NodeService {
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    id: AvsId,
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    name: AvsId,
    /// The health issues of the node and the AVS, separated by semicolons.
    description: String,
    /// `Up`, `Down` or `Initializing`.
    status: &'static str,
}

#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct NodeServices {
    services: Vec<NodeService>,
}

/// Lists the AVSs, for EigenLayer's AVS Node API.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/eigen/node/services",
    operation_id = "listServices",
    responses((status = 200, description = "All AVSs of this node.", body = NodeServices))
))]
async fn services(State(checker): State<HealthChecker>) -> Json<NodeServices> {
    let report = checker.check().await;
    let node = report.node_problems();
    let service = |(avs, state): (AvsId, AvsHealth)| {
        let problems = [node.as_slice(), &state.problems].concat();
        NodeService {
            id: avs.clone(),
            name: avs,
            status: match state.phase {
                Phase::Starting => "Initializing",
                Phase::Running if problems.is_empty() => "Up",
                _ => "Down",
            },
            description: problems.join("; "),
        }
    };
    Json(NodeServices { services: report.avss.into_iter().map(service).collect() })
}

/// Reports an AVS's health, for EigenLayer's AVS Node API.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/eigen/node/services/{avs}/health",
    operation_id = "getServiceHealth",
    responses(
        (status = 200, description = "Healthy."),
        (status = 206, description = "Starting."),
        (status = 400, description = "The path is not valid UTF-8.", body = String),
        (status = 503, description = "Unhealthy."),
        (status = 404, description = "`unknown-avs`: this node has no such AVS.", body = ErrorBody),
    )
))]
async fn service_health(
    State(checker): State<HealthChecker>,
    extract::Path(avs): extract::Path<String>,
) -> Result<StatusCode, ApiError> {
    let states = checker.check().await.avss;
    let state = states.iter().find(|(id, _)| id.as_str() == avs);
    state.map(|(_, state)| status_code(std::iter::once(state))).ok_or_else(unknown_avs)
}
