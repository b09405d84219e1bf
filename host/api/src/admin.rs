//! The admin listener: it creates tasks, transfers leadership (or the aggregator's role) to the next operator, and manages members,
//! settings, plugin bundles and AVSs.
//!
//! It listens on loopback only, and every request needs the node's admin token, except those for the page's static files.

mod audit;
mod checks;
mod metrics;
mod overview;
mod questions;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use eigenshift_engine::results::ReplyWhen;
use eigenshift_engine::settings::{Proposal, SettingsError};
use eigenshift_engine::status::TaskStatus;
use eigenshift_engine::{AvsHandle, Publication, RequestError, Shadow, Triggered};
use eigenshift_env::Env;
use eigenshift_types::{B256, Bytes, NodeId};
use futures::future::OptionFuture;
use http::{HeaderMap, header};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use self::audit::{AuditFilter, Shed};
use self::checks::Checks;
pub use self::overview::{AvsOverview, Overview};
pub use self::questions::{AbandonBefore, Abandoned, AbandonedBefore, Retried};
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::error::{ApiResult, ListenerError, unknown_path, wrong_method};
use crate::hosting::{self, Hosting};
#[cfg(feature = "openapi")]
use crate::openapi::{complete, require_admin_token};
use crate::routes::{Routes, committed_document, route};
#[cfg(feature = "openapi")]
use crate::schemas;
use crate::{ApiError, Avss, Logs, body, page};

/// Maximum size of a task request. The cluster's settings allow requests of up to 256 KiB. Hex encoding doubles that, and JSON adds to it.
const MAX_TASK_BYTES: usize = 520 * 1024;

/// Maximum size of a plugin bundle. The ledger (the Raft state machine) accepts components of up to 64 MiB and manifests of up to 256 KiB.
const MAX_BUNDLE_BYTES: usize = 65 << 20;

/// Maximum size of the other request bodies, which hold at most a digest, a number and a signature.
const MAX_SMALL_BODY_BYTES: usize = 4096;

/// Maximum size of a settings proposal.
const MAX_SETTINGS_BYTES: usize = 16 * 1024;

/// Long-poll timeout for a replacement transaction.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time that a task request waits for certificates.
const MAX_TASK_WAIT: Duration = Duration::from_secs(20);

/// Concurrent task requests. Equals the default limit of open tasks, so more would only queue.
const MAX_TASK_REQUESTS: usize = 256;

/// The admin token. It cannot be printed.
#[derive(Clone)]
pub struct Token(Arc<Zeroizing<String>>);

impl Token {
    /// Returns `None` for a token of fewer than 32 characters.
    #[must_use]
    pub fn new(text: String) -> Option<Self> {
        (text.len() >= 32).then(|| Self(Arc::new(Zeroizing::new(text))))
    }

    fn matches(&self, provided: &str) -> bool {
        self.0.as_bytes().ct_eq(provided.as_bytes()).into()
    }
}

/// Whether the admin listener may use this address: only loopback.
#[must_use]
pub fn may_listen(address: SocketAddr) -> bool {
    address.ip().is_loopback()
}

#[derive(Clone)]
pub(crate) struct Admin {
    pub(crate) env: Env,
    pub(crate) avss: Avss,
    pub(crate) logs: Logs,
    pub(crate) hosting: Arc<dyn Hosting>,
    token: Token,
    checks: Checks,
    audit: Arc<AuditFilter>,
    task_requests: Arc<Semaphore>,
}

/// The body of `POST /v1/avs/{avs}/tasks`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TaskRequest {
    /// The input of the plugin's `task-source`, or the task's request if the plugin has no `task-source`. Encoded as 0x-prefixed hex.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub payload: Bytes,
}

/// The query of `POST /v1/avs/{avs}/tasks`.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct TaskQuery {
    /// How long to wait for the task's certificates, in seconds. Values above 20 count as 20.
    wait: Option<u64>,
    /// Reply as soon as this node has verified the certificates, even if they are not committed yet.
    early: Option<bool>,
}

/// The reply to `POST /v1/avs/{avs}/tasks`.
#[derive(Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct TaskReply {
    #[serde(flatten)]
    triggered: Triggered,
    /// Only with `wait`.
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<TaskStatus>,
}

/// The query of `POST /v1/avs/{avs}/bundles`, whose body is the bundle.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", into_params(parameter_in = Query))]
struct DeployQuery {
    /// The number of bundle activations so far. The publisher's signature covers this number.
    sequence: u64,
    /// The publisher's signature, as 0x-prefixed hex.
    #[cfg_attr(feature = "openapi", param(value_type = String, pattern = "^0x([0-9a-fA-F]{2})*$"))]
    signature: Bytes,
    /// The number of tasks on which the bundle first runs alongside the active one. This is called a shadow run, and is skipped if the
    /// value is omitted.
    shadow_tasks: Option<u32>,
    /// In how many of these tasks the bundle's responses may differ. Default: 0.
    shadow_differences: Option<u32>,
}

/// The body of `POST /v1/avs/{avs}/bundles/rollback`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RollbackRequest {
    /// The previously active bundle to roll back to.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
    /// The number of bundle activations so far. The publisher's signature covers this number.
    pub sequence: u64,
    /// The publisher's signature, as 0x-prefixed hex.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub signature: Bytes,
}

/// The body of `POST /v1/avs/{avs}/bundles/approve` and of `POST /v1/avs/{avs}/settings/approve`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ApproveRequest {
    /// The digest of the proposed bundle or settings that this node's operator approves.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
}

/// The body of `POST /v1/avs/{avs}/members/remove`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveMemberRequest {
    /// A member whose operator is no longer registered.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
}

/// The reply to `POST /v1/avs/{avs}/bundles`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Deployed {
    /// sha256 of the bundle.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
}

impl From<RequestError> for ApiError {
    fn from(error: RequestError) -> Self {
        let status = if error.is_transient() { 503 } else { 422 };
        Self::new(status, error.code(), error.to_string())
    }
}

impl From<SettingsError> for ApiError {
    fn from(error: SettingsError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

fn all_routes() -> Routes<Admin> {
    hosting::routes()
        .with(route!(get, "/openapi.json", document))
        .with(route!(post, "/v1/avs/{avs}/tasks", create_task))
        .with(route!(get, "/v1/avs/{avs}/replacements/{tx}", replacements))
        .merge(questions::routes())
        .merge(overview::routes())
        .merge(metrics::routes())
        .with(route!(post, "/v1/avs/{avs}/rotate", rotate))
        .with(route!(post, "/v1/avs/{avs}/members/remove", remove_member))
        .with(route!(post, "/v1/avs/{avs}/bundles", deploy))
        .with(route!(post, "/v1/avs/{avs}/bundles/rollback", rollback))
        .with(route!(post, "/v1/avs/{avs}/bundles/approve", approve))
        .with(route!(post, "/v1/avs/{avs}/settings", propose_settings))
        .with(route!(post, "/v1/avs/{avs}/settings/approve", approve_settings))
        .with(route!(post, "/v1/avs/{avs}/settings/withdraw", withdraw_settings))
}

/// Builds the admin listener's routes.
pub fn router(env: Env, avss: Avss, logs: Logs, hosting: Arc<dyn Hosting>, token: Token) -> Router {
    let task_requests = Arc::new(Semaphore::new(MAX_TASK_REQUESTS));
    let admin =
        Admin { env, avss, logs, hosting, token, checks: Checks::default(), audit: Arc::default(), task_requests };
    // A browser cannot send the token when it loads the page.
    let page_files = page::routes::<Admin>().router.method_not_allowed_fallback(wrong_method);
    all_routes()
        .router
        .fallback(unknown_path)
        .method_not_allowed_fallback(wrong_method)
        .layer(from_fn_with_state(admin.clone(), authorize))
        .merge(page_files)
        .with_state(admin)
}

/// Describes the admin listener's routes.
#[cfg(feature = "openapi")]
#[must_use]
pub fn openapi() -> utoipa::openapi::OpenApi {
    let description = "For the node's operator. It listens on loopback only, and every request needs the admin token.";
    require_admin_token(complete(all_routes().into_openapi(), "EigenShift admin listener", description))
}

/// Returns this listener's OpenAPI document.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/openapi.json",
    operation_id = "getOpenApi",
    responses((status = 200, description = "An OpenAPI 3.1 document.", body = Object))
))]
async fn document() -> Response {
    committed_document(include_str!("../../../docs/reference/openapi/admin.json"))
}

async fn authorize(State(admin): State<Admin>, request: Request, next: Next) -> Response {
    let provided = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    match provided.and_then(|value| value.strip_prefix("Bearer ")) {
        Some(token) if admin.token.matches(token) => {
            let method = request.method().clone();
            let path = request.uri().path().to_owned();
            let response = next.run(request).await;
            let status = response.status().as_u16();
            if admin.audit.records(&path, &response, admin.env.clock.monotonic()) {
                tracing::info!(target: "eigenshift::audit", event = "admin-call", %method, path, status);
            }
            response
        }
        _ => ApiError::from(ListenerError::Unauthorized).into_response(),
    }
}

/// Extracts the AVS id from a request's path.
pub(crate) type AvsPath = Result<Path<String>, PathRejection>;

fn avs_handle(admin: &Admin, path: AvsPath) -> Result<AvsHandle, ApiError> {
    admin.avss.get(&path?)
}

/// Requests a task.
///
/// The command is `eigenshift task send`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/tasks",
    operation_id = "createTask",
    params(
        TaskQuery,
        (
            "Idempotency-Key" = String,
            Header,
            description = "A repeated key does not create a second task.",
            min_length = 1,
            max_length = 128
        ),
    ),
    request_body = TaskRequest,
    responses(
        (status = 200, description = "What the leader did about the request.", body = TaskReply),
        (status = 400, description = "`malformed`, or `no-idempotency-key`.", body = ErrorBody),
        (
            status = 422,
            description = "The plugin, the contract or the cluster rejects the request: fix it.",
            body = ErrorBody
        ),
        (status = 503, description = "The failure is transient: retry with the same key.", body = ErrorBody),
    )
))]
async fn create_task(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<TaskQuery>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ApiError> {
    let avs = avs_handle(&admin, path)?;
    let Query(TaskQuery { wait, early }) = query?;
    let when = ReplyWhen::early(early == Some(true));
    let wait = wait.map(|seconds| Duration::from_secs(seconds).min(MAX_TASK_WAIT));
    let key = headers.get("idempotency-key").and_then(|value| value.to_str().ok()).map(str::to_owned);
    let key = key.filter(|key| (1..=128).contains(&key.len())).ok_or(ListenerError::NoIdempotencyKey)?;
    let TaskRequest { payload } = body::json(&admin.env, body, MAX_TASK_BYTES).await?;
    let Ok(_permit) = admin.task_requests.try_acquire() else {
        let refusal = ApiError::from(ListenerError::Overloaded { max: MAX_TASK_REQUESTS });
        return Ok((Extension(Shed), refusal).into_response());
    };
    if let Some(refusal) = admin.hosting.refusal(&avs, &payload).await {
        return Err(refusal);
    }
    let triggered = avs.request_task_within(key.clone(), payload.clone(), MAX_TASK_WAIT).await?;
    avs.check_key(key.clone(), payload, triggered.clone()).await?;
    let index = match triggered {
        Triggered::Task { index } => Some(index),
        Triggered::Used => avs.requested_task(key),
        Triggered::Planned { .. } | Triggered::Ignored { .. } => None,
    };
    let certified = index.zip(wait).map(|(index, wait)| avs.certified_task_when(index, wait, when));
    let task = OptionFuture::from(certified).await.flatten();
    Ok(Json(TaskReply { triggered, task }).into_response())
}

/// Waits until the leader replaces a `planned` transaction.
///
/// This is a long poll: the ledger drops the replacements once one is confirmed, so a client that polled periodically could miss them.
/// `eigenshift task send --wait` uses it.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/replacements/{tx}",
    operation_id = "awaitReplacements",
    params(("tx" = String, Path, description = "The transaction's hash.", pattern = "^0x[0-9a-fA-F]{64}$")),
    responses(
        (
            status = 200,
            description = "The hashes of the replacements, or none after 30 seconds.",
            body = Vec<schemas::Hex32>
        ),
    )
))]
async fn replacements(
    State(admin): State<Admin>,
    path: Result<Path<(String, B256)>, PathRejection>,
) -> ApiResult<Vec<B256>> {
    let Path((avs, tx)) = path?;
    let mut changes = admin.avss.get(&avs)?.changes();
    let mut timeout = admin.env.clock.sleep(REPLACEMENT_TIMEOUT);
    loop {
        let replacement_txs: Vec<B256> = admin.avss.get(&avs)?.read(|state| {
            let plans = state.plans.values();
            plans.flat_map(|plan| plan.txs.iter().skip_while(|known| **known != tx).skip(1)).copied().collect()
        });
        if !replacement_txs.is_empty() {
            return Ok(Json(replacement_txs));
        }
        tokio::select! {
            Ok(()) = changes.changed() => {}
            () = &mut timeout => return Ok(Json(replacement_txs)),
        }
    }
}

/// Proposes a bundle.
///
/// The command is `eigenshift plugin deploy`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/bundles",
    operation_id = "proposeBundle",
    params(DeployQuery),
    request_body(content = schemas::Bundle, content_type = "application/octet-stream"),
    responses(
        (status = 200, description = "The bundle is proposed.", body = Deployed),
        (status = 422, description = "The bundle or its signature is refused.", body = ErrorBody),
    )
))]
async fn deploy(
    State(admin): State<Admin>,
    path: AvsPath,
    query: Result<Query<DeployQuery>, QueryRejection>,
    body: Body,
) -> ApiResult<Deployed> {
    let avs = avs_handle(&admin, path)?;
    let Query(DeployQuery { sequence, signature, shadow_tasks, shadow_differences }) = query?;
    let bundle = body::bytes(&admin.env, body, MAX_BUNDLE_BYTES).await?;
    let shadow = shadow_tasks.map(|tasks| Shadow { tasks, differences: shadow_differences.unwrap_or_default() });
    let digest = avs.propose_bundle(bundle.into(), Publication { sequence, shadow, signature }).await?;
    Ok(Json(Deployed { digest }))
}

/// Proposes a previous bundle.
///
/// The command is `eigenshift plugin rollback`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/bundles/rollback",
    operation_id = "proposeRollback",
    request_body = RollbackRequest,
    responses(
        (status = 200, description = "The bundle is proposed.", body = schemas::Null),
        (status = 422, description = "The bundle or its signature is refused.", body = ErrorBody),
    )
))]
async fn rollback(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<()> {
    let avs = avs_handle(&admin, path)?;
    let request: RollbackRequest = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    let publication = Publication { sequence: request.sequence, shadow: None, signature: request.signature };
    Ok(Json(avs.propose_former(request.digest, publication).await?))
}

/// Lets this node run a bundle that awaits its operator's approval.
///
/// The node rereads the plugin's configuration first, because the operator may have added what the bundle needs. The command is
/// `eigenshift plugin approve`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/bundles/approve",
    operation_id = "approveBundle",
    request_body = ApproveRequest,
    responses(
        (status = 200, description = "The bundle is approved.", body = schemas::Null),
        (status = 409, description = "Another operation on the AVS is in progress.", body = ErrorBody),
        (
            status = 422,
            description = "The configuration is invalid, or the bundle is unknown or untrusted.",
            body = ErrorBody
        ),
        (status = 500, description = "The node failed, for example to write to its disk.", body = ErrorBody),
    )
))]
async fn approve(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<()> {
    let avs = avs_handle(&admin, path)?;
    let request: ApproveRequest = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    admin.hosting.reconfigure(&avs.service().avs).await?;
    Ok(Json(avs.approve_bundle(request.digest).await?))
}

/// Proposes new settings.
///
/// Other operators approve them by posting the reply to `settings/approve`. The commands are `eigenshift cluster set` and
/// `eigenshift cluster upgrade`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/settings",
    operation_id = "proposeSettings",
    request_body = Proposal,
    responses(
        (status = 200, description = "The proposal's digest.", body = ApproveRequest),
        (status = 409, description = "The revision is outdated, or nothing would change.", body = ErrorBody),
        (status = 422, description = "The settings are invalid, or this change is not allowed.", body = ErrorBody),
    )
))]
async fn propose_settings(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<ApproveRequest> {
    let avs = avs_handle(&admin, path)?;
    let proposal: Proposal = body::json(&admin.env, body, MAX_SETTINGS_BYTES).await?;
    Ok(Json(ApproveRequest { digest: avs.propose_settings(proposal).await? }))
}

/// Approves proposed settings.
///
/// The command is `eigenshift cluster approve`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/settings/approve",
    operation_id = "approveSettings",
    request_body = ApproveRequest,
    responses(
        (status = 200, description = "The approval is recorded.", body = schemas::Null),
        (status = 404, description = "There is no such proposal, AVS or path.", body = ErrorBody),
        (status = 409, description = "The revision is outdated, or nothing would change.", body = ErrorBody),
        (status = 422, description = "The settings are invalid, or this change is not allowed.", body = ErrorBody),
    )
))]
async fn approve_settings(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<()> {
    let avs = avs_handle(&admin, path)?;
    let request: ApproveRequest = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    Ok(Json(avs.approve_settings(request.digest).await?))
}

/// Withdraws this node's approval of proposed settings.
///
/// The command is `eigenshift cluster withdraw`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/settings/withdraw",
    operation_id = "withdrawSettings",
    responses((status = 200, description = "This node approves no proposal.", body = schemas::Null))
))]
async fn withdraw_settings(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(avs_handle(&admin, path)?.withdraw_settings().await?))
}

/// Removes a member whose operator is no longer registered.
///
/// The command is `eigenshift cluster remove`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/members/remove",
    operation_id = "removeMember",
    request_body = RemoveMemberRequest,
    responses(
        (status = 200, description = "The member is removed.", body = schemas::Null),
        (
            status = 422,
            description = "There is no such member, or its operator is still registered.",
            body = ErrorBody
        ),
    )
))]
async fn remove_member(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<()> {
    let avs = avs_handle(&admin, path)?;
    let request: RemoveMemberRequest = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    Ok(Json(avs.remove_member(request.node).await?))
}

/// Transfers leadership, or the aggregator's role, to the next operator.
///
/// The command is `eigenshift cluster rotate`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/rotate",
    operation_id = "rotate",
    responses(
        (status = 200, description = "The rotation is committed.", body = schemas::Null),
        (
            status = 422,
            description = "The cluster refuses, for example because no other member can take over.",
            body = ErrorBody
        ),
    )
))]
async fn rotate(State(admin): State<Admin>, path: AvsPath) -> ApiResult<()> {
    Ok(Json(avs_handle(&admin, path)?.rotate().await?))
}

#[cfg(test)]
mod tests {
    use eigenshift_engine::TriggerError;
    use eigenshift_types::logic::CallError;

    use super::*;

    #[test]
    fn a_task_request_gets_503_only_if_a_retry_can_help() {
        let cases = [
            (TriggerError::Plugin(CallError::Busy), 503, "plugin-busy"),
            (TriggerError::Plugin(CallError::RetryAfter(Duration::from_secs(1))), 503, "plugin-retry-after"),
            (TriggerError::Plugin(CallError::Unavailable("timeout".to_owned())), 503, "plugin-chain-unavailable"),
            (TriggerError::Plugin(CallError::OutOfFuel), 422, "plugin-out-of-fuel"),
            (TriggerError::Reverted("Paused()".to_owned()), 422, "transaction-reverted"),
        ];
        for (error, status, code) in cases {
            let expected = ApiError::new(status, code, error.to_string());
            assert_eq!(ApiError::from(RequestError::from(error)), expected);
        }
    }
}
