//! Error replies: an HTTP status, a machine-readable code and a human-readable message.

use std::error::Error;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::response::{IntoResponse, Response};
use eigenshift_types::TaskIndex;
use http::StatusCode;
use serde::{Deserialize, Serialize};

/// What a handler returns: a JSON body or an error.
pub(crate) type ApiResult<T> = Result<Json<T>, ApiError>;

/// An error reply: the HTTP status and the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    status: u16,
    body: ErrorBody,
}

/// The JSON body of every error reply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorBody {
    /// Stable and machine-readable, for example `unknown-avs`.
    pub code: String,
    /// Human-readable: what happened, and how to fix it.
    pub message: String,
}

impl ApiError {
    /// Creates an error with an HTTP status of 400 or above.
    #[must_use]
    pub fn new(status: u16, code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { status, body: ErrorBody { code: code.into(), message: message.into() } }
    }

    /// The machine-readable error code.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.body.code
    }

    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        ListenerError::Malformed(message.into()).into()
    }
}

/// Why an HTTP listener rejects a request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListenerError {
    /// The path, the query or the body cannot be parsed. The message gives the expected format.
    #[error("{0}")]
    Malformed(String),
    /// The admin listener requires the node's admin token with every request.
    #[error("send the token from the file admin.token in this node's data directory as bearer token")]
    Unauthorized,
    /// A task request has no valid `Idempotency-Key` header.
    #[error(
        "send an Idempotency-Key header of 1 to 128 ASCII characters: a repeated request with the same key does not create a second task"
    )]
    NoIdempotencyKey,
    /// The path is misspelled, belongs to the other listener (admin or public), or was added in a later release.
    #[error("there is nothing at this path")]
    UnknownPath,
    /// The id in the path is misspelled, or the AVS was removed.
    #[error("this node has no AVS with that id; `eigenshift avs list` and GET /v1/avs list its AVSs")]
    UnknownAvs,
    /// This node's copy of the ledger does not have the task.
    #[error("this node has no task {index}: it does not exist yet, or ended long ago")]
    UnknownTask { index: TaskIndex },
    /// The path exists, but for another HTTP method.
    #[error("this path does not support this method")]
    WrongMethod,
    /// The client sent the body too slowly.
    #[error("the body did not arrive within 10 seconds")]
    TooSlow,
    /// The body exceeds the route's size limit, or the client disconnected while sending it.
    #[error("the body exceeds {max} bytes, or the connection broke")]
    TooLarge { max: usize },
    /// The AVS is starting, paused or failed on this node.
    #[error(
        "this AVS is not running on this node: send the request to another member; \
         this node's operator sees the reason with `eigenshift avs list`"
    )]
    AvsNotRunning,
    /// Task requests arrive faster than the clusters finish them. This request has created no task.
    #[error("{max} task requests are already waiting on this node; retry later, or send fewer at once")]
    Overloaded { max: usize },
}

impl ListenerError {
    const fn code(&self) -> &'static str {
        match self {
            Self::Malformed(_) => "malformed",
            Self::Unauthorized => "unauthorized",
            Self::NoIdempotencyKey => "no-idempotency-key",
            Self::UnknownPath => "unknown-path",
            Self::UnknownAvs => "unknown-avs",
            Self::UnknownTask { .. } => "unknown-task",
            Self::WrongMethod => "wrong-method",
            Self::TooSlow => "too-slow",
            Self::TooLarge { .. } => "too-large",
            Self::AvsNotRunning => "avs-not-running",
            Self::Overloaded { .. } => "too-many-task-requests",
        }
    }

    const fn status(&self) -> u16 {
        match self {
            Self::Malformed(_) | Self::NoIdempotencyKey => 400,
            Self::Unauthorized => 401,
            Self::UnknownPath | Self::UnknownAvs | Self::UnknownTask { .. } => 404,
            Self::WrongMethod => 405,
            Self::TooSlow => 408,
            Self::TooLarge { .. } => 413,
            Self::AvsNotRunning | Self::Overloaded { .. } => 503,
        }
    }
}

impl From<ListenerError> for ApiError {
    fn from(error: ListenerError) -> Self {
        Self::new(error.status(), error.code(), error.to_string())
    }
}

impl From<PathRejection> for ApiError {
    fn from(_: PathRejection) -> Self {
        Self::malformed("invalid path: expected a task index, such as 7, or a transaction hash")
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        let text = rejection.source().unwrap_or(&rejection).to_string();
        let (name, why) = text.split_once(": ").unwrap_or(("a value", &text));
        let hint = match name {
            "found" | "force" => format!("write {name} as true or false"),
            "root" => "write root as 0x and 64 hexadecimal digits".to_owned(),
            "signature" => "write signature as 0x and two hexadecimal digits for each byte".to_owned(),
            _ => format!("write {name} as a whole number"),
        };
        Self::malformed(format!("invalid query: {}", field_error_message(why).unwrap_or(&hint)))
    }
}

/// Returns a parser's message if it reports a missing, unknown or duplicate field. The parser's other messages do not give the expected
/// format.
pub(crate) fn field_error_message(text: &str) -> Option<&str> {
    ["missing field", "unknown field", "duplicate field"].iter().any(|words| text.starts_with(words)).then_some(text)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(self.body)).into_response()
    }
}

pub(crate) async fn unknown_path() -> ApiError {
    ListenerError::UnknownPath.into()
}

pub(crate) async fn wrong_method() -> ApiError {
    ListenerError::WrongMethod.into()
}
