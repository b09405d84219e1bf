//! The admin routes that retry, abandon and unlock questions.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use eigenshift_engine::avs::questions::QuestionName;
use eigenshift_engine::avs::unlock::{Unlock, Unlocked};
use serde::{Deserialize, Serialize};

use super::{Admin, AvsPath, MAX_SMALL_BODY_BYTES, avs_handle};
use crate::body;
use crate::error::ApiResult;
#[cfg(feature = "openapi")]
use crate::error::ErrorBody;
use crate::routes::{Routes, route};
#[cfg(feature = "openapi")]
use crate::schemas;

/// The reply to `POST /v1/avs/{avs}/questions/retry`. A question is a contract event that becomes a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Retried {
    /// How many questions will now be retried without waiting for their backoff.
    pub questions: usize,
}

/// The reply to `POST /v1/avs/{avs}/questions/abandon`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Abandoned {
    /// How many more voters must agree to abandon the question.
    pub voters_missing: usize,
}

/// The body of `POST /v1/avs/{avs}/questions/abandon-before`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct AbandonBefore {
    /// The first block of the AVS's chain whose questions stay open.
    pub block: u64,
}

/// The reply to `POST /v1/avs/{avs}/questions/abandon-before`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AbandonedBefore {
    /// How many questions got this voter's vote: at most 256. Repeat the request until it is 0.
    pub questions: usize,
    /// How many more voters must agree to abandon all of them.
    pub voters_missing: usize,
}

pub(super) fn routes() -> Routes<Admin> {
    Routes::new()
        .with(route!(post, "/v1/avs/{avs}/questions/retry", retry_questions))
        .with(route!(post, "/v1/avs/{avs}/questions/abandon", abandon_question))
        .with(route!(post, "/v1/avs/{avs}/questions/abandon-before", abandon_before))
        .with(route!(post, "/v1/avs/{avs}/questions/unlock", unlock))
}

/// Skips the backoff of a waiting question, or of all if the body is `null`.
///
/// The command is `eigenshift task retry`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/questions/retry",
    operation_id = "retryQuestions",
    request_body = Option<schemas::QuestionName>,
    responses(
        (status = 200, description = "The number of questions that are now due.", body = Retried),
        (
            status = 422,
            description = "`unknown-question`: no such question waits.",
            body = ErrorBody
        ),
    )
))]
async fn retry_questions(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<Retried> {
    let avs = avs_handle(&admin, path)?;
    let name: Option<QuestionName> = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    Ok(Json(Retried { questions: avs.retry_questions(name).await? }))
}

/// Commits this voter's vote to abandon a waiting question.
///
/// The command is `eigenshift task abandon`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/questions/abandon",
    operation_id = "abandonQuestion",
    request_body = schemas::QuestionName,
    responses(
        (status = 200, description = "The number of further voters that must abandon it.", body = Abandoned),
        (
            status = 422,
            description = "`unknown-question`, or `invalid-question`: this node is not a voter, or the wait has just ended.",
            body = ErrorBody
        ),
    )
))]
async fn abandon_question(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<Abandoned> {
    let avs = avs_handle(&admin, path)?;
    let name: QuestionName = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    Ok(Json(Abandoned { voters_missing: avs.abandon_question(name).await? }))
}

/// Commits this voter's votes to abandon the waiting questions before a block.
///
/// The command is `eigenshift task abandon`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/questions/abandon-before",
    operation_id = "abandonQuestionsBefore",
    request_body = AbandonBefore,
    responses(
        (status = 200, description = "The number of votes cast.", body = AbandonedBefore),
        (status = 422, description = "`invalid-question`: this node is not a voter.", body = ErrorBody),
    )
))]
async fn abandon_before(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<AbandonedBefore> {
    let avs = avs_handle(&admin, path)?;
    let AbandonBefore { block } = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    let (questions, voters_missing) = avs.abandon_questions_before(block).await?;
    Ok(Json(AbandonedBefore { questions, voters_missing }))
}

/// Lets this operator sign a second answer to open questions.
///
/// Without `accept_two_answers`, it changes nothing. The command is `eigenshift task unlock`.
#[cfg_attr(feature = "openapi", utoipa::path(
    post,
    path = "/v1/avs/{avs}/questions/unlock",
    operation_id = "unlockQuestions",
    request_body = Unlock,
    responses(
        (status = 200, description = "The questions, with their old and new answers.", body = Unlocked),
        (
            status = 422,
            description = "`unknown-question`: there is nothing to unlock.",
            body = ErrorBody
        ),
    )
))]
async fn unlock(State(admin): State<Admin>, path: AvsPath, body: Body) -> ApiResult<Unlocked> {
    let avs = avs_handle(&admin, path)?;
    let request: Unlock = body::json(&admin.env, body, MAX_SMALL_BODY_BYTES).await?;
    Ok(Json(avs.unlock(request).await?))
}
