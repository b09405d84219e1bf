//! Refusals: an HTTP status with a code for programs and a message for people.

use std::error::Error;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde::{Deserialize, Serialize};

/// What a handler returns: a JSON body or a refusal.
pub(crate) type ApiResult<T> = Result<Json<T>, ApiError>;

/// A refused request: the HTTP status and the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    status: u16,
    body: ErrorBody,
}

/// The JSON body of every refusal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorBody {
    /// Stable, for programs, for example `unknown-avs`.
    pub code: String,
    /// For people: what happened, and what to do.
    pub message: String,
}

impl ApiError {
    /// A refusal with an HTTP status of 400 or above.
    #[must_use]
    pub fn new(status: u16, code: impl Into<String>, message: impl Into<String>) -> Self {
        Self { status, body: ErrorBody { code: code.into(), message: message.into() } }
    }

    /// The code of the body.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.body.code
    }

    /// 400: a part of the request cannot be read.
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
        let cure = match name {
            "found" | "force" => format!("write {name} as true or false"),
            "signature" => "write signature as 0x and two hexadecimal digits for each byte".to_owned(),
            _ => format!("write {name} as a whole number"),
        };
        Self::malformed(format!("the query cannot be read: {}", field(why).unwrap_or(&cure)))
    }
}

/// Returns a parser's words if they name a field that is missing, unknown or there twice. Its other words do not say what to write.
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
    ApiError::new(405, "wrong-method", "this path does not take this method")
}
