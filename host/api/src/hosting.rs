//! The admin routes that add, pause, resume, remove and recover AVSs and show their logs.
//!
//! A request identifies an AVS only by its id. The node takes the AVS's files and keys from its own
//! configuration, so a request cannot make the node read other files.

use async_trait::async_trait;
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use eigenshift_engine::AvsHandle;
use eigenshift_engine::avs::succession::OpenAtLoss;
use eigenshift_engine::settings::Terms;
use eigenshift_types::ids::InvalidId;
use eigenshift_types::{AvsId, B256, Bytes, ClusterId, Epoch};
use serde::{Deserialize, Serialize};

use crate::admin::{Admin, AvsPath};
use crate::avss::{AvsEntry, unknown_avs};
use crate::costs::Costs;
use crate::error::ApiResult;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::logs::Page;
use crate::routes::{Routes, route};
#[cfg(feature = "openapi")]
use crate::schemas;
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

    /// Like [`Hosting::recover`], for a cluster that a malicious member controls. The AVS may also be paused or failed.
    ///
    /// # Errors
    /// As [`Hosting::pause`]; also when the pinned terms are needed but damaged, or the successor is invalid.
    async fn recover_captured(
        &self,
        _avs: &AvsId,
        _request: RecoverRequest,
        _resets_terms: bool,
    ) -> Result<Recovering, ApiError> {
        Err(ApiError::new(409, "no-recovery", "this node does not support the recovery of a captured cluster"))
    }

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

    /// Returns the current costs of the node and its AVSs, without waiting for the network.
    async fn costs(&self) -> Costs {
        Costs::default()
    }

    /// Returns the URL of the node's public listener, if others can reach it.
    fn public_url(&self) -> Option<String> {
        None
    }
}

/// The body of `POST /v1/avs/{avs}/recover`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RecoverRequest {
    /// The public API URL of a member of the successor cluster. If omitted, this node bootstraps the successor.
    #[serde(default)]
    pub join: Option<String>,
    /// The id that the successor at `join` must have.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<schemas::Hex32>))]
    pub cluster_id: Option<ClusterId>,
    /// Whether to only check that a recovery is possible, without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

/// The reply to `POST /v1/avs/{avs}/recover`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Recovering {
    /// The successor's epoch.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub epoch: Epoch,
    /// The questions (contract events that become tasks) that were unanswered when the majority was lost. Only the node that bootstraps the
    /// successor reports them.
    pub open: Option<OpenAtLoss>,
    /// Only the node that bootstraps the successor of a captured cluster reports this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub captured: Option<CapturedStart>,
}

/// What the successor of a captured cluster starts with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CapturedStart {
    /// The pinned terms, or the configured ones after a reset.
    pub terms: Terms,
    /// The newest signed release that this node has seen active, or else the configured bundle.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub bundle: B256,
    /// The first block whose events create tasks. If the configured plugin submits no results, the successor skips all past blocks instead.
    pub start_block: u64,
}

/// Maximum size of a [`RecoverRequest`].
const MAX_RECOVER_BYTES: usize = 4096;

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct AddQuery {
    /// Whether this node bootstraps the AVS's cluster.
    #[serde(default)]
    found: bool,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct RemoveQuery {
    /// Whether to remove the AVS locally, without asking the cluster.
    #[serde(default)]
    force: bool,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct CapturedQuery {
    /// Whether the configured terms replace the pinned ones. Only for the node that bootstraps the successor.
    #[serde(default)]
    reset_terms: bool,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct LogsQuery {
    /// Only lines with a line number greater than this are returned.
    #[serde(default)]
    after: u64,
}

pub(crate) fn routes() -> Routes<Admin> {
    Routes::new()
        .with(route!(get, "/v1/avs", list))
        .with(route!(post, "/v1/avs/{avs}/add", add))
        .with(route!(post, "/v1/avs/{avs}/pause", pause))
        .with(route!(post, "/v1/avs/{avs}/resume", resume))
        .with(route!(post, "/v1/avs/{avs}/remove", remove))
        .with(route!(post, "/v1/avs/{avs}/recover", recover))
        .with(route!(post, "/v1/avs/{avs}/recover/captured", recover_captured))
        .with(route!(get, "/v1/avs/{avs}/logs", logs))
}

/// Lists all AVSs of the node with their phase.
///
/// The command is `eigenshift avs list`.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs",
    operation_id = "listAvss",
    responses((status = 200, description = "The AVSs.", body = Vec<AvsEntry>))
))]
async fn list(State(admin): State<Admin>) -> Json<Vec<AvsEntry>> {
    Json(admin.avss.entries())
}

fn parse_avs_id(path: AvsPath) -> Result<AvsId, ApiError> {
    path?.parse().map_err(|error: InvalidId| ApiError::malformed(error.to_string()))
}

/// Starts an AVS that is in the configuration.
///
/// The command is `eigenshift avs add`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/add",
    operation_id = "addAvs",
    params(AddQuery),
    responses(
        (status = 200, description = "The AVS is starting. `GET /v1/avs` shows the progress.", body = schemas::Null),
        (status = 404, description = "The configuration has no such AVS.", body = ErrorBody),
        (
            status = 409,
            description = "Another operation is in progress, or the AVS's phase does not allow this one.",
            body = ErrorBody
        ),
        (status = 422, description = "The AVS's configuration is invalid.", body = ErrorBody),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn add(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<AddQuery>, QueryRejection>,
) -> ApiResult<()> {
    let Query(AddQuery { found }) = query?;
    Ok(Json(admin.hosting.add(&parse_avs_id(path)?, found).await?))
}

/// Pauses the AVS on this node.
///
/// The command is `eigenshift avs pause`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/pause",
    operation_id = "pauseAvs",
    responses(
        (status = 200, description = "The AVS has stopped.", body = schemas::Null),
        (
            status = 409,
            description = "Another operation is in progress, or the AVS's phase does not allow this one.",
            body = ErrorBody
        ),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn pause(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(admin.hosting.pause(&parse_avs_id(path)?).await?))
}

/// Starts a paused or failed AVS.
///
/// The command is `eigenshift avs resume`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/resume",
    operation_id = "resumeAvs",
    responses(
        (status = 200, description = "The AVS is starting. `GET /v1/avs` shows the progress.", body = schemas::Null),
        (
            status = 409,
            description = "Another operation is in progress, or the AVS's phase does not allow this one.",
            body = ErrorBody
        ),
        (status = 422, description = "The AVS's configuration is invalid.", body = ErrorBody),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn resume(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(admin.hosting.resume(&parse_avs_id(path)?).await?))
}

/// Leaves the cluster of a paused or failed AVS, and erases the AVS's data.
///
/// The command is `eigenshift avs remove`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/remove",
    operation_id = "removeAvs",
    params(RemoveQuery),
    responses(
        (status = 200, description = "The AVS is removed.", body = schemas::Null),
        (
            status = 409,
            description = "The AVS is not paused, another operation is in progress, or this node is the last member.",
            body = ErrorBody
        ),
        (status = 422, description = "The AVS's configuration is invalid.", body = ErrorBody),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn remove(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<RemoveQuery>, QueryRejection>,
) -> ApiResult<()> {
    let Query(RemoveQuery { force }) = query?;
    Ok(Json(admin.hosting.remove(&parse_avs_id(path)?, force).await?))
}

/// Moves to the successor of a cluster that has lost its majority.
///
/// The command is `eigenshift cluster recover`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/recover",
    operation_id = "recoverCluster",
    request_body = RecoverRequest,
    responses(
        (
            status = 200,
            description = "The checks have passed. Without `dry_run`, the AVS restarts.",
            body = Recovering
        ),
        (
            status = 409,
            description = "A check failed (`no-recovery`), or another operation is in progress. Nothing has changed.",
            body = ErrorBody
        ),
        (status = 422, description = "The AVS's configuration is invalid.", body = ErrorBody),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn recover(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<Recovering> {
    let avs = parse_avs_id(path)?;
    let request = body::json(&admin.env, body, MAX_RECOVER_BYTES).await?;
    Ok(Json(admin.hosting.recover(&avs, request).await?))
}

/// Moves to the successor of a cluster that a malicious member controls.
///
/// The command is `eigenshift cluster recover --captured`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/recover/captured",
    operation_id = "recoverCapturedCluster",
    params(CapturedQuery),
    request_body = RecoverRequest,
    responses(
        (
            status = 200,
            description = "The checks have passed. Without `dry_run`, the AVS restarts.",
            body = Recovering
        ),
        (
            status = 409,
            description = "A check failed (`no-recovery`), or another operation is in progress. Nothing has changed.",
            body = ErrorBody
        ),
        (status = 422, description = "The AVS's configuration is invalid.", body = ErrorBody),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn recover_captured(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<CapturedQuery>, QueryRejection>,
    body: Body,
) -> ApiResult<Recovering> {
    let Query(CapturedQuery { reset_terms }) = query?;
    let avs = parse_avs_id(path)?;
    let request = body::json(&admin.env, body, MAX_RECOVER_BYTES).await?;
    Ok(Json(admin.hosting.recover_captured(&avs, request, reset_terms).await?))
}

/// Returns the AVS's newest log lines.
///
/// The command is `eigenshift avs logs`.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/logs",
    operation_id = "getLogs",
    params(LogsQuery),
    responses((status = 200, description = "The lines, oldest first.", body = Page))
))]
async fn logs(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<LogsQuery>, QueryRejection>,
) -> ApiResult<Page> {
    let Query(LogsQuery { after }) = query?;
    admin.logs.page(&parse_avs_id(path)?, after).map(Json).ok_or_else(unknown_avs)
}
