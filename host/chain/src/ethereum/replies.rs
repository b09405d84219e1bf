//! Classify an endpoint's replies: which are final, and which another endpoint may improve.

use alloy::rpc::json_rpc::{ErrorPayload, ResponsePacket, ResponsePayload, RpcError};
use alloy::transports::{TransportError, TransportErrorKind};

use super::convert::is_revert;
use crate::Error;
use crate::error::shortened;

pub(super) type Reply = Result<ResponsePacket, TransportError>;

pub(super) const SEND: &str = "eth_sendRawTransaction";

// The codes are those of EIP-1474.
pub(super) const METHOD_NOT_FOUND: i64 = -32601;
const METHOD_NOT_SUPPORTED: i64 = -32004;
/// What geth returns for a missing state or a rejected transaction.
pub(super) const INVALID_INPUT: i64 = -32000;
/// "Limit exceeded", and an HTTP status that some providers put into the body.
pub(super) const OVERLOADED: [i64; 2] = [-32005, 429];
/// "Internal error" and "resource unavailable". reth, Nethermind and Besu also use them for a missing state or a call that halts.
pub(super) const AMBIGUOUS: [i64; 2] = [-32603, -32002];

/// Whether the same request can succeed later.
pub(super) fn is_busy(code: i64) -> bool {
    OVERLOADED.contains(&code) || AMBIGUOUS.contains(&code)
}

/// Carries an error of this crate through alloy. [`exchange_error`] takes it out again.
pub(super) fn custom(error: Error) -> TransportError {
    TransportErrorKind::custom(error)
}

/// What an endpoint's answer is worth. Others are asked for a better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Worth {
    /// The endpoint gave no answer, or one that is no JSON-RPC.
    Nothing,
    /// It is overloaded, its plan is used up, or it does not have the block.
    Excuse,
    /// It refuses the request. Another one may have other limits, or keep older states.
    Refusal,
    /// A result, a revert, or the verdict on a transaction.
    Answer,
}

pub(super) fn error_of(reply: &Reply) -> Option<&ErrorPayload> {
    reply.as_ref().ok()?.first_payload()?.as_error()
}

/// Returns the result of a successful reply, unless it is null.
pub(super) fn result_of(reply: &Reply) -> Option<&str> {
    Some(reply.as_ref().ok()?.first_payload()?.as_success()?.get()).filter(|result| *result != "null")
}

/// An endpoint's words if it refuses a request.
pub(super) fn refusal(answer: &Reply) -> Option<String> {
    match answer {
        Ok(answer) => answer.first_payload()?.as_error().map(|error| error.message.to_string()),
        Err(error) => is_about_request(error).then(|| error.to_string()),
    }
}

pub(super) fn worth(method: &str, answer: &Reply) -> Worth {
    let payload = match answer {
        Ok(answer) => answer.first_payload(),
        Err(error) if is_about_request(error) => return Worth::Refusal,
        Err(_) => return Worth::Nothing,
    };
    match payload {
        Some(ResponsePayload::Success(result)) => {
            // A transaction may be unknown everywhere. Nothing else that the node asks for is.
            let may_be_unknown = method.starts_with("eth_getTransaction");
            if result.get() == "null" && !may_be_unknown { Worth::Excuse } else { Worth::Answer }
        }
        Some(ResponsePayload::Failure(error)) if is_revert(error) => Worth::Answer,
        Some(ResponsePayload::Failure(error)) if is_busy(error.code) => Worth::Excuse,
        // "Already known", "nonce too low", "underpriced". The next endpoint may be a public one, and must not see the transaction.
        Some(ResponsePayload::Failure(error))
            if method == SEND && ![METHOD_NOT_FOUND, METHOD_NOT_SUPPORTED].contains(&error.code) =>
        {
            Worth::Answer
        }
        Some(ResponsePayload::Failure(_)) => Worth::Refusal,
        None => Worth::Nothing,
    }
}

/// Whether the endpoint has read the request, and refuses it or has too long an answer.
pub(super) fn is_about_request(error: &TransportError) -> bool {
    match error {
        RpcError::ErrorResp(_) => true,
        RpcError::Transport(TransportErrorKind::Custom(source)) => {
            matches!(source.downcast_ref::<Error>(), Some(Error::TooLarge { .. }))
        }
        _ => false,
    }
}

pub(super) fn exchange_error(kind: TransportErrorKind) -> Error {
    match kind {
        TransportErrorKind::Custom(source) => match source.downcast::<Error>() {
            Ok(error) => *error,
            Err(other) => Error::Unavailable(shortened(&other.to_string())),
        },
        other => Error::Unavailable(shortened(&other.to_string())),
    }
}
