//! The routes that reply once: request a task, get a result, get the OpenAPI description.

use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use eigenshift_engine::Triggered;
use eigenshift_engine::results::{ReplyWhen, ResultState, TaskResult};
use eigenshift_types::{B256, Bytes, TaskIndex, sha256};
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

use super::Applications;
use super::caller::Caller;
use super::clients::{Client, Resource};
use super::error::Refusal;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::error::ListenerError;
use crate::{ApiError, body};

/// The longest time that a request waits for a result.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Allowance for the JSON around a payload.
const JSON_OVERHEAD_BYTES: usize = 1024;

/// A request for a task.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ApplicationRequest {
    /// The input of the plugin's `task-source`, or the task's request if the plugin has no `task-source`.
    #[cfg_attr(feature = "openapi", schema(pattern = "^0x([0-9a-fA-F]{2})*$", example = "0x2a"))]
    payload: String,
}

impl ApplicationRequest {
    /// Accepts only what the schema allows. [`Bytes`] also parses other forms.
    fn payload(&self) -> Result<Bytes, ApiError> {
        let digits = self.payload.strip_prefix("0x").filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
        let payload = digits.and_then(|digits| digits.parse::<Bytes>().ok());
        payload.ok_or_else(|| ApiError::malformed("invalid payload: write \"0x\" and two hex digits per byte"))
    }
}

#[derive(Deserialize)]
pub(super) struct WaitQuery {
    /// In seconds.
    wait: Option<u64>,
}

impl WaitQuery {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.wait.unwrap_or(0)).min(MAX_WAIT)
    }
}

#[derive(Deserialize)]
pub(super) struct EarlyQuery {
    #[serde(default)]
    early: bool,
}

fn reply(result: TaskResult) -> Response {
    let status = if result.state == ResultState::Open { StatusCode::ACCEPTED } else { StatusCode::OK };
    (status, Json(result)).into_response()
}

/// Scopes an idempotency key to the client's API key, which no other client or operator knows.
fn scoped_key(client: &Client, key: &[u8]) -> B256 {
    sha256(&[client.key_sha256.as_slice(), key].concat())
}

/// Logs an accepted request. One that repeats an idempotency key has neither `task` nor `tx`.
fn audit(client: &str, avs: &str, triggered: &Triggered) {
    let task = if let Triggered::Task { index } = triggered { Some(*index) } else { None };
    let tx = if let Triggered::Planned { tx } = triggered { Some(tx.to_string()) } else { None };
    tracing::info!(target: "eigenshift::audit", event = "application-request", %client, %avs, task, tx = tx.as_deref());
}

/// Request a task
///
/// Creates a task from the payload, and waits up to `wait` seconds for its result. The AVS must allow applications in its `avs.toml`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/tasks",
    operation_id = "requestTask",
    tag = "applications",
    params(
        ("avs" = String, Path, description = "The name of the AVS on this node."),
        ("wait" = Option<u64>, Query, description = "How long to wait for the result, in seconds. Default: 0. More than 60 counts as 60."),
        ("early" = Option<bool>, Query, description = "Reply as soon as this node has verified the certificates, even if they are not committed yet."),
        ("Idempotency-Key" = Option<String>, Header, nullable = false, description = "A request that repeats this key, with the same API key at the same operator, gets the first request's task."),
    ),
    request_body = ApplicationRequest,
    responses(
        (status = 200, description = "The task is certified, or has ended.", body = TaskResult),
        (status = 202, description = "The task is open. Get its result by its index.", body = TaskResult),
        (status = 400, description = "The request is malformed.", body = ErrorBody),
        (status = 401, description = "The API key is missing, wrong or revoked.", body = ErrorBody),
        (status = 403, description = "The key is not valid for this AVS, or the AVS does not allow applications.", body = ErrorBody),
        (status = 404, description = "This node has no such AVS.", body = ErrorBody),
        (status = 408, description = "The body arrived too slowly.", body = ErrorBody),
        (status = 409, description = "The request was accepted, now or earlier, but this node does not have its task.", body = ErrorBody),
        (status = 413, description = "The payload exceeds the cluster's `max-request-bytes`.", body = ErrorBody),
        (status = 422, description = "The plugin creates no task from this payload, or the `Idempotency-Key` was used with another one.", body = ErrorBody),
        (status = 429, description = "A limit of the client or of the cluster is reached. See `Retry-After`.", body = ErrorBody),
        (status = 503, description = "No task can be created now. Retry with the same `Idempotency-Key`.", body = ErrorBody),
    ),
    security(("apiKey" = [])),
))]
pub(super) async fn request_task(
    State(state): State<Applications>,
    caller: Caller,
    path: Result<Path<String>, PathRejection>,
    query: Result<Query<WaitQuery>, QueryRejection>,
    option: Result<Query<EarlyQuery>, QueryRejection>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Refusal> {
    let Path(name) = path?;
    let access = caller.access(&state, &name, Resource::Request)?;
    let avs = &access.avs;
    let wait = query?.duration();
    let when = ReplyWhen::early(option?.early);
    let max = avs.read(|ledger| ledger.settings.as_ref().map_or(0, |settings| settings.max_request_bytes as usize));
    let request: ApplicationRequest = body::json(&state.env, body, 2 * max + JSON_OVERHEAD_BYTES).await?;
    let payload = request.payload()?;
    if payload.len() > max {
        return Err(ApiError::from(ListenerError::TooLarge { max: 2 * max }).into());
    }
    avs.check_applications()?;
    if let Some(refusal) = state.hosting.refusal(avs, &payload).await {
        return Err(refusal.into());
    }
    let key = match headers.get("idempotency-key").filter(|key| !key.is_empty()) {
        Some(key) => scoped_key(&access.client, key.as_bytes()),
        None => B256::from(state.env.random_32()),
    };
    let client = access.client.name.clone();
    let on_accepted = move |triggered: &Triggered| audit(&client, &name, triggered);
    let requesting = Box::pin(avs.request_for_application_when(key, payload, wait, when, on_accepted));
    Ok(reply(access.until_revoked(requesting).await??))
}

/// Get a result
///
/// Waits up to `wait` seconds until the task is certified or has ended. Works for every retained task of the AVS, whatever created it.
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/v1/avs/{avs}/results/{index}",
    operation_id = "getResult",
    tag = "applications",
    params(
        ("avs" = String, Path, description = "The name of the AVS on this node."),
        ("index" = u64, Path, description = "The index of the task."),
        ("wait" = Option<u64>, Query, description = "How long to wait for the result, in seconds. Default: 0. More than 60 counts as 60."),
    ),
    responses(
        (status = 200, description = "The task is certified, or has ended.", body = TaskResult),
        (status = 202, description = "The task is open.", body = TaskResult),
        (status = 400, description = "The request is malformed.", body = ErrorBody),
        (status = 401, description = "The API key is missing, wrong or revoked.", body = ErrorBody),
        (status = 403, description = "The key is not valid for this AVS.", body = ErrorBody),
        (status = 404, description = "This node has no such AVS or task.", body = ErrorBody),
        (status = 409, description = "This node finds the result invalid.", body = ErrorBody),
        (status = 429, description = "A limit of the client is reached. See `Retry-After`.", body = ErrorBody),
        (status = 503, description = "The AVS is not running, or this node cannot verify the result now.", body = ErrorBody),
    ),
    security(("apiKey" = [])),
))]
pub(super) async fn get_result(
    State(state): State<Applications>,
    caller: Caller,
    path: Result<Path<(String, u64)>, PathRejection>,
    query: Result<Query<WaitQuery>, QueryRejection>,
) -> Result<Response, Refusal> {
    let Path((name, index)) = path?;
    let access = caller.access(&state, &name, Resource::Request)?;
    let wait = query?.duration();
    let index = TaskIndex::try_from(index).map_err(|_| ApiError::from(ListenerError::UnknownPath))?;
    let found = access.until_revoked(Box::pin(access.avs.result(index, wait))).await?;
    let result = found.ok_or_else(|| ApiError::from(ListenerError::UnknownTask { index }))??;
    Ok(reply(result))
}

/// Get this description
#[cfg_attr(feature = "openapi", utoipa::path(
    get,
    path = "/openapi.json",
    operation_id = "getOpenApi",
    tag = "applications",
    responses((status = 200, description = "The OpenAPI description of this listener.", content_type = "application/json", body = Object)),
))]
pub(super) async fn get_openapi() -> Response {
    crate::routes::committed_document(include_str!("../../../../docs/reference/openapi/applications.json"))
}
