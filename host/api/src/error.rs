//! Error replies: an HTTP status, a machine-readable code and a human-readable message.

use std::error::Error;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::response::{IntoResponse, Response};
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

    /// The code of the body.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.body.code
    }

    /// 400: part of the request cannot be parsed.
    pub(crate) fn malformed(message: impl Into<String>) -> Self {
        Self::new(400, "malformed", message)
    }
}

impl From<PathRejection> for ApiError {
    fn from(_: PathRejection) -> Self {
        Self::malformed("the path cannot be read: write a task as its index, like 7, and a transaction as its hash")
    }
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        let text = rejection.source().unwrap_or(&rejection).to_string();
        let (name, why) = text.split_once(": ").unwrap_or(("a value", &text));
        let hint = match name {
            "found" | "force" => format!("write {name} as true or false"),
            "signature" => "write signature as 0x and two hexadecimal digits for each byte".to_owned(),
            _ => format!("write {name} as a whole number"),
        };
        Self::malformed(format!("the query cannot be read: {}", field(why).unwrap_or(&hint)))
    }
}

/// Returns a parser's message if it names a missing, unknown or duplicate field. Its other messages do not say what to write.
pub(crate) fn field(text: &str) -> Option<&str> {
    ["missing field", "unknown field", "duplicate field"].iter().any(|words| text.starts_with(words)).then_some(text)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(self.body)).into_response()
    }
}

pub(crate) async fn unknown_path() -> ApiError {
    ApiError::new(404, "unknown-path", "there is nothing at this path")
}

pub(crate) async fn wrong_method() -> ApiError {
    ApiError::new(405, "wrong-method", "this path does not support this method")
}
