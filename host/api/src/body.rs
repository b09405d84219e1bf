//! Request bodies with size and time limits.

use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use eigenshift_env::Env;
use serde::de::DeserializeOwned;

use crate::ApiError;
use crate::error::{ListenerError, field_error_message};

/// Timeout for receiving a body. A slow client must not hold a connection forever.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads a body of at most `max` bytes.
///
/// # Errors
/// 413 `too-large`, 408 `too-slow`.
pub async fn bytes(env: &Env, body: Body, max: usize) -> Result<Bytes, ApiError> {
    let bytes = tokio::select! {
        bytes = to_bytes(body, max) => bytes,
        () = env.clock.sleep(BODY_TIMEOUT) => {
            return Err(ListenerError::TooSlow.into());
        }
    };
    bytes.map_err(|_| ListenerError::TooLarge { max }.into())
}

/// Reads a JSON body of at most `max` bytes.
///
/// # Errors
/// 413 `too-large`, 408 `too-slow`, 400 `malformed`.
pub async fn json<T: DeserializeOwned>(env: &Env, body: Body, max: usize) -> Result<T, ApiError> {
    let bytes = bytes(env, body, max).await?;
    serde_json::from_slice(&bytes).map_err(|error| {
        let position = format!(" at line {} column {}", error.line(), error.column());
        let text = error.to_string();
        let hint = "write a JSON object, with bytes as \"0x\" and two hex digits per byte, and numbers without quotes";
        let why = if error.is_data() {
            field_error_message(text.trim_end_matches(&position)).unwrap_or(hint)
        } else {
            "it is not valid JSON"
        };
        ApiError::malformed(format!("invalid body{position}: {why}"))
    })
}
