//! The admin routes that add, pause, resume, remove and recover AVSs and show their logs.
//!
//! A request identifies an AVS only by its id. The node takes the AVS's files and keys from its own
//! configuration, so a request cannot make the node read other files.

use async_trait::async_trait;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use eigenshift_engine::AvsHandle;
use eigenshift_engine::avs::succession::OpenAtLoss;
use eigenshift_types::ids::InvalidId;
use eigenshift_types::{AvsId, Bytes, ClusterId, Epoch};
use serde::{Deserialize, Serialize};

use crate::admin::{Admin, AvsPath};
use crate::avss::{AvsEntry, unknown_avs};
use crate::error::ApiResult;
use crate::logs::Page;
use crate::{ApiError, body};

/// The operations on AVSs that the admin listener starts on the node. The node finishes an operation even if the
/// request's connection breaks.
#[async_trait]
pub trait Hosting: Send + Sync + 'static {
    /// Starts, in the background, an AVS that is configured but not on the node yet. If `bootstrap` is true, the node bootstraps the AVS's
    /// cluster.
    ///
    /// # Errors
    /// The AVS is already on the node or is not configured, or the node is shutting down.
    async fn add(&self, avs: &AvsId, bootstrap: bool) -> Result<(), ApiError>;

    /// Stops an AVS on this node, and returns when it has stopped.
    ///
    /// # Errors
    /// The AVS is unknown, another operation on it is in progress, or the disk fails.
    async fn pause(&self, avs: &AvsId) -> Result<(), ApiError>;

    /// Restarts a paused or failed AVS in the background.
    ///
    /// # Errors
    /// As [`Hosting::pause`]; also when the AVS is neither paused nor failed.
    async fn resume(&self, avs: &AvsId) -> Result<(), ApiError>;

    /// Takes this node out of the cluster of a paused or failed AVS, then erases the AVS's data on this node. If `force` is true, the node
    /// does not ask the cluster to remove it.
    ///
    /// # Errors
    /// As [`Hosting::resume`]; also when the cluster cannot remove this node now.
    async fn remove(&self, avs: &AvsId, force: bool) -> Result<(), ApiError>;

    /// Starts the recovery of a running AVS whose cluster has lost its majority. The AVS moves to a successor: a new cluster that replaces
    /// the old one.
    ///
    /// # Errors
    /// As [`Hosting::pause`]; also when the cluster still has its majority, or the successor is invalid.
    async fn recover(&self, avs: &AvsId, request: RecoverRequest) -> Result<Recovering, ApiError>;

    /// Rereads what the operator provides to the plugin of a running AVS, so that a waiting version can load.
    ///
    /// # Errors
    /// The configuration, or a file that it refers to, is invalid. The AVS then keeps what it had.
    async fn reconfigure(&self, _avs: &AvsId) -> Result<(), ApiError> {
        Ok(())
    }

    /// Returns an error if the AVS's plugin definitely cannot decode a task's request.
    async fn refusal(&self, _avs: &AvsHandle, _request: &Bytes) -> Option<ApiError> {
        None
    }
}

/// The body of `POST /v1/avs/{avs}/recover`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RecoverRequest {
    /// The public API URL of a member of the successor cluster. If omitted, this node bootstraps the successor.
    pub join: Option<String>,
    /// The id that the successor at `join` must have.
    pub cluster_id: Option<ClusterId>,
    /// Whether to only check that a recovery is possible, without changing anything.
    pub dry_run: bool,
}

/// The reply to `POST /v1/avs/{avs}/recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovering {
    /// The successor's epoch.
    pub epoch: Epoch,
    /// The questions (contract events that become tasks) that were unanswered when the majority was lost. Only the node that bootstraps the
    /// successor reports them.
    pub open: Option<OpenAtLoss>,
}

/// Maximum size of a [`RecoverRequest`].
const MAX_RECOVER_BYTES: usize = 4096;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AddQuery {
    #[serde(default)]
    found: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RemoveQuery {
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LogsQuery {
    /// Only lines with a line number greater than this are returned.
    #[serde(default)]
    after: u64,
}

pub(crate) fn routes() -> Router<Admin> {
    Router::new()
        .route("/v1/avs", get(list))
        .route("/v1/avs/{avs}/add", post(add))
        .route("/v1/avs/{avs}/pause", post(pause))
        .route("/v1/avs/{avs}/resume", post(resume))
        .route("/v1/avs/{avs}/remove", post(remove))
        .route("/v1/avs/{avs}/recover", post(recover))
        .route("/v1/avs/{avs}/logs", get(logs))
}

async fn list(State(admin): State<Admin>) -> Json<Vec<AvsEntry>> {
    Json(admin.avss.entries())
}

fn parse_avs_id(path: AvsPath) -> Result<AvsId, ApiError> {
    path?.parse().map_err(|error: InvalidId| ApiError::malformed(error.to_string()))
}

async fn add(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<AddQuery>, QueryRejection>,
) -> ApiResult<()> {
    let Query(AddQuery { found }) = query?;
    Ok(Json(admin.hosting.add(&parse_avs_id(path)?, found).await?))
}

async fn pause(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(admin.hosting.pause(&parse_avs_id(path)?).await?))
}

async fn resume(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(admin.hosting.resume(&parse_avs_id(path)?).await?))
}

async fn remove(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<RemoveQuery>, QueryRejection>,
) -> ApiResult<()> {
    let Query(RemoveQuery { force }) = query?;
    Ok(Json(admin.hosting.remove(&parse_avs_id(path)?, force).await?))
}

async fn recover(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<Recovering> {
    let avs = parse_avs_id(path)?;
    let request = body::json(&admin.env, body, MAX_RECOVER_BYTES).await?;
    Ok(Json(admin.hosting.recover(&avs, request).await?))
}

async fn logs(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<LogsQuery>, QueryRejection>,
) -> ApiResult<Page> {
    let Query(LogsQuery { after }) = query?;
    admin.logs.page(&parse_avs_id(path)?, after).map(Json).ok_or_else(unknown_avs)
}
