//! Classify an endpoint's replies: which ones end the request, and which ones are worth retrying at another endpoint.

use alloy::rpc::json_rpc::{ErrorPayload, ResponsePacket, ResponsePayload, RpcError};
use alloy::transports::{TransportError, TransportErrorKind};

use super::convert::is_revert;
use crate::Error;
use crate::error::{PRUNED_HISTORY, sanitize_message};

pub(super) type Reply = Result<ResponsePacket, TransportError>;

pub(super) const SEND: &str = "eth_sendRawTransaction";
pub(super) const GET_LOGS: &str = "eth_getLogs";
pub(super) const BLOCK_RECEIPTS: &str = "eth_getBlockReceipts";

// The codes are those of EIP-1474.
pub(super) const METHOD_NOT_FOUND: i64 = -32601;
const METHOD_NOT_SUPPORTED: i64 = -32004;
/// What geth returns for missing state or a rejected transaction.
pub(super) const INVALID_INPUT: i64 = -32000;
/// "Limit exceeded", and an HTTP status that some providers put into the body.
pub(super) const OVERLOADED: [i64; 2] = [-32005, 429];
/// "Internal error" and "resource unavailable". reth, Nethermind and Besu also use them for a missing state or a call that halts.
pub(super) const AMBIGUOUS: [i64; 2] = [-32603, -32002];

/// Whether the same request can succeed later.
pub(super) fn is_busy(code: i64) -> bool {
    OVERLOADED.contains(&code) || AMBIGUOUS.contains(&code)
}

/// Wraps an error of this crate for alloy. [`exchange_error`] unwraps it.
pub(super) fn custom(error: Error) -> TransportError {
    TransportErrorKind::custom(error)
}

/// The quality of a reply, from worst to best. Other endpoints are tried unless the reply is `Final`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReplyQuality {
    /// There was no reply, or it was not JSON-RPC.
    NoReply,
    /// The endpoint is overloaded, is out of quota, or does not have the block.
    Unavailable,
    /// The endpoint rejects the request. Another one may have different limits, or keep older state.
    Refusal,
    /// A result, a revert, or the acceptance or rejection of a transaction. No other endpoint is tried.
    Final,
}

pub(super) fn error_of(reply: &Reply) -> Option<&ErrorPayload> {
    reply.as_ref().ok()?.first_payload()?.as_error()
}

pub(super) fn is_pruned(reply: &Reply) -> bool {
    let error = match reply {
        Err(RpcError::ErrorResp(error)) => Some(error),
        _ => error_of(reply),
    };
    error.is_some_and(|error| error.code == PRUNED_HISTORY)
}

/// Returns the result of a successful reply, unless it is null.
pub(super) fn result_of(reply: &Reply) -> Option<&str> {
    Some(reply.as_ref().ok()?.first_payload()?.as_success()?.get()).filter(|result| *result != "null")
}

/// Returns the endpoint's message if it rejected the request.
pub(super) fn refusal(reply: &Reply) -> Option<String> {
    match reply {
        Ok(reply) => reply.first_payload()?.as_error().map(|error| error.message.to_string()),
        Err(error) => is_request_at_fault(error).then(|| error.to_string()),
    }
}

pub(super) fn quality(method: &str, reply: &Reply) -> ReplyQuality {
    let payload = match reply {
        Ok(reply) => reply.first_payload(),
        Err(error) if is_request_at_fault(error) => return ReplyQuality::Refusal,
        Err(_) => return ReplyQuality::NoReply,
    };
    match payload {
        Some(ResponsePayload::Success(result)) => {
            // A transaction may be unknown to all endpoints, so a null result for it is normal. Everything else that the node asks for
            // exists.
            let may_be_unknown = method.starts_with("eth_getTransaction");
            if result.get() == "null" && !may_be_unknown { ReplyQuality::Unavailable } else { ReplyQuality::Final }
        }
        Some(ResponsePayload::Failure(error)) if is_revert(error) => ReplyQuality::Final,
        Some(ResponsePayload::Failure(error)) if is_busy(error.code) => ReplyQuality::Unavailable,
        // "Already known", "nonce too low", "underpriced". The next endpoint may be a public one, and must not see the transaction.
        Some(ResponsePayload::Failure(error))
            if method == SEND && ![METHOD_NOT_FOUND, METHOD_NOT_SUPPORTED].contains(&error.code) =>
        {
            ReplyQuality::Final
        }
        Some(ResponsePayload::Failure(_)) => ReplyQuality::Refusal,
        None => ReplyQuality::NoReply,
    }
}

/// Whether the request itself is at fault: the endpoint rejected it, or the reply is too large.
pub(super) fn is_request_at_fault(error: &TransportError) -> bool {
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
            Err(other) => Error::Unavailable(sanitize_message(&other.to_string())),
        },
        other => Error::Unavailable(sanitize_message(&other.to_string())),
    }
}
