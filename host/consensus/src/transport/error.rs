//! Why a connection to a peer could not be opened, or has ended.

use std::io;
use std::sync::Arc;

use super::client::CONNECT_TIMEOUT;

#[derive(Debug, thiserror::Error)]
pub(super) enum ConnectionError {
    #[error(transparent)]
    InvalidUrl(#[from] http::uri::InvalidUri),
    #[error("the URL names no host")]
    NoHost,
    #[error("{0} is not https")]
    NotHttps(Arc<str>),
    #[error("{0}: plain text is allowed only for http:// on loopback")]
    PlainText(Arc<str>),
    /// This node's own TLS configuration is invalid.
    #[error(transparent)]
    TlsSetup(#[from] crate::error::Error),
    /// Includes a failed TLS handshake.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    /// The task that opens the connection panicked or was cancelled.
    #[error(transparent)]
    Task(tokio::task::JoinError),
    #[error("no connection within {:?}", CONNECT_TIMEOUT)]
    ConnectTimeout,
    #[error("the handshake took too long")]
    HandshakeTimeout,
    #[error("the peer has no Ed25519 key")]
    NoPeerKey,
    #[error("there are too many connections")]
    TooManyConnections,
    #[error("evicted to admit another host")]
    Evicted,
    #[error("a newer connection of the same host replaces it")]
    Replaced,
}
