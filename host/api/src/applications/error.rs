//! The refusals of the application listener.

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::response::{IntoResponse, Response};
use eigenshift_engine::ApplicationError;
use eigenshift_engine::results::ResultError;
use http::{HeaderValue, StatusCode, header};

use crate::ApiError;

/// Why the application listener rejects a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AccessError {
    /// The request has no API key, or the key is wrong or revoked. Each operator issues its own keys.
    #[error("send a valid API key of this node's operator in the header `Authorization: Bearer KEY`")]
    InvalidKey,
    /// The AVS is not in the `avs` list of the client's `[[applications.client]]`.
    #[error("this API key is not valid for this AVS; check the AVS's name, or ask the operator to add it")]
    OtherAvs,
    /// The client has exceeded its `requests-per-minute`.
    #[error("this client has reached its limit of {per_minute} requests per minute; retry in {seconds} s")]
    OverRate { per_minute: u32, seconds: u64 },
    /// The client has 32 requests in progress, or its share of the listener's 128.
    #[error(
        "this client has too many requests in progress; retry when one has finished, or follow the results instead of waiting"
    )]
    TooManyRequests,
    /// The client has 8 open streams, or its share of the listener's 96.
    #[error("this client has too many open streams; close one")]
    TooManyStreams,
}

impl AccessError {
    pub const fn code(self) -> &'static str {
        match self {
            Self::InvalidKey => "invalid-api-key",
            Self::OtherAvs => "avs-not-allowed",
            Self::OverRate { .. } => "rate-limit",
            Self::TooManyRequests => "too-many-requests",
            Self::TooManyStreams => "too-many-streams",
        }
    }

    const fn status(self) -> u16 {
        match self {
            Self::InvalidKey => 401,
            Self::OtherAvs => 403,
            Self::OverRate { .. } | Self::TooManyRequests | Self::TooManyStreams => 429,
        }
    }
}

/// An error reply, with the headers that its status calls for.
pub(super) struct Refusal {
    error: ApiError,
    /// For the statuses 429 and 503.
    retry_after_seconds: u64,
}

impl From<ApiError> for Refusal {
    fn from(error: ApiError) -> Self {
        Self { error, retry_after_seconds: 1 }
    }
}

impl From<AccessError> for Refusal {
    fn from(error: AccessError) -> Self {
        let retry_after_seconds = if let AccessError::OverRate { seconds, .. } = error { seconds } else { 1 };
        Self { error: ApiError::new(error.status(), error.code(), error.to_string()), retry_after_seconds }
    }
}

impl From<ApplicationError> for Refusal {
    fn from(error: ApplicationError) -> Self {
        let retry_after_seconds = if let ApplicationError::OverRate { seconds, .. } = &error { *seconds } else { 1 };
        Self { error: ApiError::new(error.status(), error.code(), error.to_string()), retry_after_seconds }
    }
}

impl From<ResultError> for Refusal {
    fn from(error: ResultError) -> Self {
        let status = if error.is_transient() { 503 } else { 409 };
        ApiError::new(status, error.code(), error.to_string()).into()
    }
}

impl From<PathRejection> for Refusal {
    fn from(_: PathRejection) -> Self {
        ApiError::malformed("invalid path: expected the name of an AVS, and a task index such as 7").into()
    }
}

impl From<QueryRejection> for Refusal {
    fn from(rejection: QueryRejection) -> Self {
        ApiError::from(rejection).into()
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let mut response = self.error.into_response();
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if status == StatusCode::TOO_MANY_REQUESTS || status == StatusCode::SERVICE_UNAVAILABLE {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(self.retry_after_seconds));
        }
        response
    }
}
