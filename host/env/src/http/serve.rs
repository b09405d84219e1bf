//! The HTTP server of all listeners. [`connections`] enforces the connection limits.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Router;
use axum::body::{Bytes, HttpBody};
use futures::future::BoxFuture;
use http::{Request, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::connections::{self, ConnectionPermit, Origin};
use crate::{Env, Listener, Stream};

/// Many systems give a process 1,024 file descriptors, and peer connections and storage need some of them.
pub const MAX_CONNECTIONS: usize = 256;
/// The admin listener is on loopback. An overloading client must be able to keep its connections and read refusals,
/// because reconnecting for each request would cost more than the tasks do.
const MAX_ADMIN_CONNECTIONS: usize = 4096;

/// Timeout for receiving a request's headers. It also closes idle connections.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// The connection on which a request arrived. Every request has it as an extension.
#[derive(Clone)]
pub struct Connection(Arc<ConnectionPermit<Origin>>);

impl Connection {
    /// Protects the connection from eviction until the reply is sent. A streamed reply stays protected until the connection closes, so it
    /// must have the header `Connection: close`. The caller limits how many connections it protects.
    pub fn protect(&self) {
        self.0.requested();
    }
}

/// Serves `router` until `stop` is cancelled. Open connections are closed then.
pub async fn serve(env: Env, listener: Box<dyn Listener>, router: Router, stop: CancellationToken) {
    serve_with(env, listener, None, MAX_CONNECTIONS, router, stop).await;
}

/// Like [`serve`], with the admin listener's limit on connections.
pub async fn serve_admin(env: Env, listener: Box<dyn Listener>, router: Router, stop: CancellationToken) {
    serve_with(env, listener, None, MAX_ADMIN_CONNECTIONS, router, stop).await;
}

/// Like [`serve`], but over TLS if there is an acceptor.
#[crate::boxed]
pub async fn serve_with(
    env: Env,
    listener: Box<dyn Listener>,
    tls: Option<TlsAcceptor>,
    max_connections: usize,
    router: Router,
    stop: CancellationToken,
) {
    connections::accept(&env, listener, max_connections, stop.cancelled(), |stream, _, permit| {
        let env = env.clone();
        let tls = tls.clone();
        let router = router.clone();
        async move {
            let stream: Box<dyn Stream> = match tls {
                Some(tls) => match env.timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
                    Some(Ok(stream)) => Box::new(stream),
                    Some(Err(_)) | None => return,
                },
                None => stream,
            };
            serve_connection(stream, router, Arc::new(permit)).await;
        }
    })
    .await;
}

fn serve_connection(
    stream: Box<dyn Stream>,
    router: Router,
    permit: Arc<ConnectionPermit<Origin>>,
) -> BoxFuture<'static, ()> {
    let service = TowerToHyperService::new(router);
    let handler = service_fn(move |mut request: Request<Incoming>| {
        let permit = Arc::clone(&permit);
        request.extensions_mut().insert(Connection(Arc::clone(&permit)));
        let reply = service.call(request.map(|body| TrackedBody { body, permit: Arc::clone(&permit) }));
        async move {
            reply.await.inspect(|reply: &Response<_>| {
                // A streamed reply has no size.
                if let Some(bytes) = reply.body().size_hint().upper() {
                    permit.answered(usize::try_from(bytes).unwrap_or(usize::MAX));
                }
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_READ_TIMEOUT)
        .max_buf_size(64 * 1024)
        .serve_connection(TokioIo::new(stream), handler);
    Box::pin(async move {
        // An error here means that the client closed the connection early: nothing to do.
        let _ = connection.await;
    })
}

/// A request body. Once it has been received in full, the client is waiting for this node, so its connection stays open.
///
/// The end of the body is detected only if the handler reads the body. Handlers that do not read it reply immediately.
struct TrackedBody {
    body: Incoming,
    permit: Arc<ConnectionPermit<Origin>>,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if frame.is_none() {
            self.permit.requested();
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
