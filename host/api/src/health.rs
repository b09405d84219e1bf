//! Whether the node is alive, and what keeps it from its duty. Also in the form of EigenLayer's AVS Node API.
//!
//! <https://eigen.nethermind.io/docs/spec/api/> describes that API.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{self, State};
use eigenshift_env::{Env, Pool};
use eigenshift_types::AvsId;
use futures::future::{join, join_all};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::avss::{AvsEntry, AvsState, Phase, unknown_avs};
use crate::{ApiError, Avss};

/// With less free space than this, a node soon cannot store what it acknowledges.
pub const LEAST_FREE: u64 = 1 << 30;

/// How long the condition of a running AVS counts. So any number of requests ask its members once a second.
const FRESH: Duration = Duration::from_secs(1);
/// The same if it has problems. They may be over soon, above all after a start.
const FRESH_PROBLEMS: Duration = Duration::from_millis(100);

/// The version of EigenLayer's AVS Node API.
const SPEC: &str = "v0.0.1";

/// What keeps an AVS from its duty on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Condition {
    phase: Phase,
    problems: Vec<String>,
    warnings: Vec<String>,
    /// The condition is reused until this time (monotonic).
    fresh_until: Duration,
}

/// What a look at the node found.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    avss: BTreeMap<AvsId, Condition>,
    /// Free space on the disk with the node's data, in bytes. None if it is not known.
    pub disk_free: Option<u64>,
    /// When the look ended (monotonic).
    at: Duration,
}

impl Findings {
    /// Number of problems of each AVS.
    pub fn problems(&self) -> impl Iterator<Item = (&AvsId, usize)> {
        self.avss.iter().map(|(avs, condition)| (avs, condition.problems.len()))
    }

    /// What keeps the node from all its duties.
    fn of_node(&self) -> Vec<String> {
        let full = self.disk_free.filter(|free| *free < LEAST_FREE);
        let full =
            full.map(|free| format!("the disk with the node's data has only {} MiB left: make room", free >> 20));
        // A node that has just started has read no AVS yet.
        let idle = self.avss.is_empty().then(|| "it has no AVS yet: `eigenshift avs add` adds one".to_owned());
        full.into_iter().chain(idle).collect()
    }
}

/// Finds out how well the AVSs are. Clones share the last result.
#[derive(Clone)]
pub(crate) struct Checkup {
    env: Env,
    avss: Avss,
    data_dir: Arc<Path>,
    /// Threads that may wait for the disk.
    io_pool: Pool,
    last: Arc<Mutex<Findings>>,
}

/// The answer to `GET /readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ready {
    /// Whether neither the node nor an AVS has a problem.
    pub ready: bool,
    /// What keeps the node from all its duties.
    #[serde(default)]
    pub node: Vec<String>,
    /// What keeps AVSs from their duty on this node. Paused AVSs have no problems.
    pub problems: BTreeMap<AvsId, Vec<String>>,
    /// What the operator should look at, although the AVSs do their duty.
    #[serde(default)]
    pub warnings: BTreeMap<AvsId, Vec<String>>,
}

impl Checkup {
    pub fn new(env: Env, avss: Avss, data_dir: &Path, io_pool: Pool) -> Self {
        Self { env, avss, data_dir: data_dir.into(), io_pool, last: Arc::default() }
    }

    /// Finds out how well the node and its AVSs are. Takes up to a second if a member does not answer.
    pub async fn look(&self) -> Findings {
        let now = self.env.clock.monotonic();
        let mut last = self.last.lock().await;
        // All requests that have waited for a look share it.
        if now < last.at {
            return last.clone();
        }
        let looks = self.avss.entries().into_iter().map(async |entry| {
            let fresh = last.avss.get(&entry.avs).filter(|known| now < known.fresh_until);
            let condition = self.condition(&entry, fresh).await;
            (entry.avs, condition)
        });
        let disk = self.env.disk.clone();
        let data_dir = Arc::clone(&self.data_dir);
        let (avss, disk) = join(join_all(looks), self.io_pool.run(move || disk.free(&data_dir))).await;
        let disk_free = disk.ok().and_then(Result::ok).flatten();
        *last = Findings { avss: avss.into_iter().collect(), disk_free, at: self.env.clock.monotonic() };
        last.clone()
    }

    /// Only a running AVS asks its members. An AVS that starts, or has problems, does not make the others ask more often.
    async fn condition(&self, entry: &AvsEntry, fresh: Option<&Condition>) -> Condition {
        let phase = entry.phase;
        let clock = &self.env.clock;
        let problems = match self.avss.state(&entry.avs) {
            Some(AvsState::Running(avs)) => {
                if let Some(fresh) = fresh {
                    return fresh.clone();
                }
                let warnings = avs.warnings();
                let problems = avs.problems().await;
                let fresh_until = clock.monotonic() + if problems.is_empty() { FRESH } else { FRESH_PROBLEMS };
                return Condition { phase: Phase::Running, problems, warnings, fresh_until };
            }
            Some(AvsState::Starting) => vec!["it is starting".to_owned()],
            Some(AvsState::Failed(failure)) => vec![format!("{}: {}", failure.code, failure.message)],
            _ => Vec::new(),
        };
        Condition { phase, problems, warnings: Vec::new(), fresh_until: Duration::ZERO }
    }
}

/// The process answers.
pub(crate) async fn alive() -> &'static str {
    "ok"
}

pub(crate) async fn ready(State(checkup): State<Checkup>) -> (StatusCode, Json<Ready>) {
    let found = checkup.look().await;
    let node = found.of_node();
    let mut problems = BTreeMap::new();
    let mut warnings = BTreeMap::new();
    for (avs, state) in found.avss {
        problems.insert(avs.clone(), state.problems);
        warnings.insert(avs, state.warnings);
    }
    for lists in [&mut problems, &mut warnings] {
        lists.retain(|_, list| !list.is_empty());
    }
    let ready = node.is_empty() && problems.is_empty();
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (code, Json(Ready { ready, node, problems, warnings }))
}

/// The answer to `GET /eigen/node`.
#[derive(Serialize)]
pub(crate) struct NodeInfo {
    node_name: &'static str,
    spec_version: &'static str,
    node_version: &'static str,
}

pub(crate) async fn node() -> Json<NodeInfo> {
    Json(NodeInfo { node_name: "eigenshift", spec_version: SPEC, node_version: env!("CARGO_PKG_VERSION") })
}

/// 200: healthy, 206: partly healthy, 503: unhealthy.
fn code<'a>(states: impl Iterator<Item = &'a Condition>) -> StatusCode {
    let (well, ill): (Vec<_>, Vec<_>) = states.partition(|state| state.problems.is_empty());
    let starts = ill.iter().any(|state| state.phase == Phase::Starting);
    match (well.is_empty(), ill.is_empty()) {
        (_, true) => StatusCode::OK,
        (true, false) if !starts => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::PARTIAL_CONTENT,
    }
}

pub(crate) async fn node_health(State(checkup): State<Checkup>) -> StatusCode {
    let found = checkup.look().await;
    if found.of_node().is_empty() { code(found.avss.values()) } else { StatusCode::SERVICE_UNAVAILABLE }
}

/// An AVS, as EigenLayer's API calls it.
#[derive(Serialize)]
pub(crate) struct NodeService {
    id: AvsId,
    name: AvsId,
    /// What keeps it from its duty.
    description: String,
    status: &'static str,
}

#[derive(Serialize)]
pub(crate) struct NodeServices {
    services: Vec<NodeService>,
}

pub(crate) async fn services(State(checkup): State<Checkup>) -> Json<NodeServices> {
    let found = checkup.look().await;
    let node = found.of_node();
    let service = |(avs, state): (AvsId, Condition)| {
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
    Json(NodeServices { services: found.avss.into_iter().map(service).collect() })
}

pub(crate) async fn service_health(
    State(checkup): State<Checkup>,
    extract::Path(avs): extract::Path<String>,
) -> Result<StatusCode, ApiError> {
    let states = checkup.look().await.avss;
    let state = states.iter().find(|(id, _)| id.as_str() == avs);
    state.map(|(_, state)| code(std::iter::once(state))).ok_or_else(unknown_avs)
}
