//! Sends a request to another member, and decodes the reply.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{AskError, Group};
use eigenshift_types::NodeId;
use futures::future::BoxFuture;

use super::messages::RequestKind;
use super::request::{DecodeError, Encoding, Request, Timed};
use crate::rpc::requests::{RequestCode, RequestError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error(transparent)]
    Ask(#[from] AskError),
    /// The member is reachable, but faulty.
    #[error("invalid reply: {0}")]
    InvalidReply(#[from] DecodeError),
}

impl From<PeerError> for RequestError {
    fn from(error: PeerError) -> Self {
        match error {
            PeerError::Ask(error) => error.into(),
            PeerError::InvalidReply(_) => RequestCode::Malformed.error("its reply cannot be decoded"),
        }
    }
}

pub(crate) type Pending<'a, T> = BoxFuture<'a, Result<T, PeerError>>;

pub(crate) fn ask<'a, R: Timed>(group: &'a Group, node: NodeId, body: &R::Body) -> Pending<'a, R::Reply> {
    ask_within::<R>(group, node, body, R::TIMEOUT)
}

pub(crate) fn ask_within<'a, R: Request>(
    group: &'a Group,
    node: NodeId,
    body: &R::Body,
    timeout: Duration,
) -> Pending<'a, R::Reply> {
    send(group, node, R::KIND, R::BodyEncoding::encode(body), timeout, R::ReplyEncoding::decode)
}

/// Compiled once for each type of reply, not for each request.
fn send<T: 'static>(
    group: &Group,
    node: NodeId,
    kind: RequestKind,
    body: Bytes,
    timeout: Duration,
    decode: fn(&[u8]) -> Result<T, DecodeError>,
) -> Pending<'_, T> {
    Box::pin(async move {
        let reply = group.ask(node, kind.name(), body, timeout).await?;
        decode(&reply).map_err(PeerError::InvalidReply)
    })
}

/// Whether the member served the request, even if its reply is invalid.
pub(crate) const fn has_replied<T>(reply: &Result<T, PeerError>) -> bool {
    !matches!(reply, Err(PeerError::Ask(_)))
}
