//! Byte streams between hosts.

use std::io;
use std::net::{IpAddr, SocketAddr};

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};

pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Opens and accepts connections. The caller sets the timeouts.
pub trait Net: Send + Sync {
    /// Connects to `host:port`. If the host has several addresses, connection attempts to them [race](crate::dial::race).
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Returns every address of a host name, or the address itself if `host` is an IP address.
    ///
    /// A caller that checks addresses resolves the name once and then passes the checked address to [`Net::dial`]: a
    /// second lookup could return another address.
    ///
    /// Fails with `NotFound` if DNS replies that the name has no address, and with `TimedOut` if DNS does not reply, or replies with a
    /// failure of its own. Any other error is this machine's.
    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

    /// Like [`Net::resolve`], but never falls back to earlier addresses, so it shows whether DNS works.
    fn resolve_fresh(&self, host: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        self.resolve(host, 0)
    }

    /// Whether the address belongs to this machine. Sends nothing.
    fn is_own(&self, address: IpAddr) -> bool;

    /// Connects to exactly this address.
    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>>;

    /// Listens on this address. Port 0 picks a free port.
    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>>;
}

pub trait Listener: Send + Sync {
    fn local_addr(&self) -> SocketAddr;

    /// Returns the next connection and the peer's address.
    fn accept(&self) -> BoxFuture<'_, io::Result<(Box<dyn Stream>, SocketAddr)>>;
}
