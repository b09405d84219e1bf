//! The routes through which other operators' nodes join the cluster, and deliver their responses.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use eigenshift_engine::avs::join::{Challenge, ChallengeRequest, JoinError, Joined};
use eigenshift_engine::avs::statement::ProvenJoin;
use eigenshift_engine::counters::Counter;
use eigenshift_engine::{Ack, Rejection};
use eigenshift_types::{ResponseEnvelope, SignedJoin};

use super::Public;
use crate::admin::AvsPath;
use crate::error::ApiResult;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::{ApiError, body};

/// Maximum size of a join request.
const MAX_JOIN_BYTES: usize = 16 * 1024;

/// Maximum size of an operator's response. The cluster's settings allow payloads of up to 64 KiB. Hex encoding doubles that, and the
/// envelope adds to it.
const MAX_RESPONSE_BYTES: usize = 160 * 1024;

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

/// Issues a challenge for a joining operator.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/join/challenge",
    operation_id = "createChallenge",
    request_body = Option<ChallengeRequest>,
    responses(
        (status = 200, description = "The challenge.", body = Challenge),
        (
            status = 409,
            description = "The joining node does not support the cluster's ledger version.",
            body = ErrorBody
        ),
    )
))]
pub(super) async fn challenge(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Challenge> {
    let avs = public.avss.get(&avs?)?;
    let request = serde_json::from_slice(&body::bytes(&public.env, body, MAX_JOIN_BYTES).await?);
    // A request without a version counts as that of the oldest release.
    avs.check_newcomer(request.map_or(2, |request: ChallengeRequest| request.ledger))?;
    Ok(Json(avs.challenge()))
}

/// Adds an operator's node to the cluster.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/join",
    operation_id = "join",
    request_body = SignedJoin,
    responses(
        (status = 200, description = "The node is a member.", body = Joined),
        (
            status = 403,
            description = "The challenge or a signature is invalid, or the operator is not registered.",
            body = ErrorBody
        ),
        (
            status = 409,
            description = "The request is stale, is for another cluster, or conflicts with the ledger.",
            body = ErrorBody
        ),
        (status = 422, description = "A URL of the node is invalid or unreachable.", body = ErrorBody),
        (status = 429, description = "`too-many-joins`: retry.", body = ErrorBody),
    )
))]
pub(super) async fn join(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Joined> {
    let avs = public.avss.get(&avs?)?;
    let signed: SignedJoin = body::json(&public.env, body, MAX_JOIN_BYTES).await.inspect_err(|error| {
        avs.counters().add(Counter::JoinRefused, error.code());
    })?;
    Ok(Json(avs.join(signed).await?))
}

/// Adds a node that does not hold its operator's key, using a join authorization.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/join/statement",
    operation_id = "joinWithStatement",
    request_body = ProvenJoin,
    responses(
        (status = 200, description = "The node is a member.", body = Joined),
        (
            status = 403,
            description = "The challenge or a signature is invalid, or the operator is not registered.",
            body = ErrorBody
        ),
        (
            status = 409,
            description = "The request is stale, is for another cluster, or conflicts with the ledger.",
            body = ErrorBody
        ),
        (status = 422, description = "A URL of the node is invalid or unreachable.", body = ErrorBody),
        (status = 429, description = "`too-many-joins`: retry.", body = ErrorBody),
    )
))]
pub(super) async fn join_with_statement(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Joined> {
    let avs = public.avss.get(&avs?)?;
    let proven: ProvenJoin = body::json(&public.env, body, MAX_JOIN_BYTES).await.inspect_err(|error| {
        avs.counters().add(Counter::JoinRefused, error.code());
    })?;
    Ok(Json(avs.join_with_statement(proven).await?))
}

/// Delivers an operator's signed response to the task's aggregator.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/responses",
    operation_id = "postResponse",
    request_body = ResponseEnvelope,
    responses(
        (status = 200, description = "The response is counted or buffered.", body = Ack),
        (status = 403, description = "`not-a-member`, `bad-envelope` or `not-in-operator-set`.", body = ErrorBody),
        (status = 409, description = "`wrong-cluster` or `not-aggregator`.", body = ErrorBody),
        (status = 410, description = "`task-ended`.", body = ErrorBody),
        (
            status = 422,
            description = "`wrong-digest`, a code for an invalid signature, or one of the plugin's own codes.",
            body = ErrorBody
        ),
        (status = 429, description = "`too-many-responses`.", body = ErrorBody),
    )
))]
pub(super) async fn response(State(public): State<Public>, avs: AvsPath, body: Body) -> ApiResult<Ack> {
    let avs = public.avss.get(&avs?)?;
    let envelope: ResponseEnvelope = body::json(&public.env, body, MAX_RESPONSE_BYTES).await.inspect_err(|error| {
        avs.counters().add(Counter::ResponseRefused, error.code());
    })?;
    Ok(Json(avs.receive(envelope).await?))
}
