//! Count and limit the bytes of a request and its response: those on the connection, and those of each body.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use eigenshift_env::Stream;
use http::header::{CONTENT_LENGTH, HeaderMap};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use wasmtime_wasi_http::{Error, WasiBody};

/// Allowance for headers, chunk framing and TLS. Each direction of a connection may carry twice the body limit plus this allowance.
const OVERHEAD_BYTES: u64 = 256 * 1024;

pub(super) fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

pub(super) fn in_memory(body: Bytes) -> WasiBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

/// Why this host aborted an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AbortReason {
    TimedOut,
    RequestTooLarge,
    ResponseTooLarge,
}

impl AbortReason {
    fn error(self) -> Error {
        match self {
            Self::TimedOut => Error::HttpResponseTimeout,
            Self::RequestTooLarge => Error::HttpRequestBodySize(None),
            Self::ResponseTooLarge => Error::HttpResponseBodySize(None),
        }
    }
}

/// Tells the readers and writers of an exchange why this host aborted it. hyper only reports that the exchange ended.
#[derive(Debug, Default)]
pub(super) struct AbortSignal(OnceLock<AbortReason>);

impl AbortSignal {
    /// Records the reason. A later reason does not replace it.
    pub(super) fn set(&self, why: AbortReason) {
        let _ = self.0.set(why);
    }

    pub(super) fn error(&self) -> Option<Error> {
        self.0.get().map(|why| why.error())
    }
}

/// A connection that fails when it has carried too many bytes in one direction.
pub(super) struct MeteredStream {
    stream: Box<dyn Stream>,
    read_budget: u64,
    write_budget: u64,
    abort: Arc<AbortSignal>,
}

impl MeteredStream {
    /// `request_bytes` and `response_bytes` are the limits on the bodies.
    pub(super) fn new(
        stream: Box<dyn Stream>,
        request_bytes: u64,
        response_bytes: u64,
        abort: Arc<AbortSignal>,
    ) -> Self {
        let budget = |body: u64| body.saturating_mul(2).saturating_add(OVERHEAD_BYTES);
        Self { stream, read_budget: budget(response_bytes), write_budget: budget(request_bytes), abort }
    }

    fn quota_exceeded(&self, why: AbortReason) -> io::Error {
        self.abort.set(why);
        io::Error::new(io::ErrorKind::QuotaExceeded, "the connection exceeded its byte limit")
    }
}

impl AsyncRead for MeteredStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let read = (buffer.filled().len() - before) as u64;
        match self.read_budget.checked_sub(read) {
            Some(left) => {
                self.read_budget = left;
                Poll::Ready(Ok(()))
            }
            None => Poll::Ready(Err(self.quota_exceeded(AbortReason::ResponseTooLarge))),
        }
    }
}

impl AsyncWrite for MeteredStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if bytes.len() as u64 > self.write_budget {
            return Poll::Ready(Err(self.quota_exceeded(AbortReason::RequestTooLarge)));
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes))?;
        self.write_budget = self.write_budget.saturating_sub(written as u64);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// A body that fails when it becomes too long. Trailers are dropped.
pub(super) struct LimitedBody {
    body: WasiBody,
    left: u64,
    /// The reason to record when the body becomes too long.
    too_large: AbortReason,
    abort: Arc<AbortSignal>,
}

impl LimitedBody {
    pub(super) fn request(body: WasiBody, max: u64, abort: Arc<AbortSignal>) -> Self {
        Self { body, left: max, too_large: AbortReason::RequestTooLarge, abort }
    }

    pub(super) fn response(body: WasiBody, max: u64, abort: Arc<AbortSignal>) -> Self {
        Self { body, left: max, too_large: AbortReason::ResponseTooLarge, abort }
    }

    /// Appends the rest of the body to `bytes`. Dropping the future loses nothing.
    ///
    /// Unlike `collect`, this does not keep each frame: for a guest that writes single bytes, they would take far more memory than the limit.
    pub(super) async fn read_into(&mut self, bytes: &mut Vec<u8>) -> Result<(), Error> {
        while let Some(frame) = self.frame().await {
            bytes.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
        Ok(())
    }

    pub(super) async fn read_all(mut self) -> Result<Bytes, Error> {
        let mut bytes = Vec::new();
        self.read_into(&mut bytes).await?;
        Ok(Bytes::from(bytes))
    }
}

impl Body for LimitedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            ended => return Poll::Ready(ended),
        };
        let Ok(data) = frame.into_data() else { return Poll::Ready(None) };
        match self.left.checked_sub(data.len() as u64) {
            Some(left) => {
                self.left = left;
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
            None => {
                self.abort.set(self.too_large);
                Poll::Ready(Some(Err(self.too_large.error())))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
