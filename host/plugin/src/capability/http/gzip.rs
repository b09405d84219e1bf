//! Decompress a response while the guest reads it.
//!
//! Each poll takes at most one frame of input and produces at most [`STEP_BYTES`]. So a response that expands enormously neither holds a
//! thread nor fills memory: the limit on the decompressed body ends it first.

use std::io::{self, BufRead, Read};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use flate2::bufread::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame};
use wasmtime_wasi_http::{Error, WasiBody};

const STEP_BYTES: usize = 32 * 1024;

/// Whether the response's body is a complete gzip stream, with no other coding.
pub(super) fn is_compressed(method: &Method, response: &Response<WasiBody>) -> bool {
    // The headers of these describe a body that is absent or partial.
    let incomplete = [StatusCode::NO_CONTENT, StatusCode::PARTIAL_CONTENT, StatusCode::NOT_MODIFIED];
    if *method == Method::HEAD || incomplete.contains(&response.status()) {
        return false;
    }
    let mut codings = response.headers().get_all(CONTENT_ENCODING).iter();
    let (Some(coding), None) = (codings.next(), codings.next()) else { return false };
    coding.as_bytes().eq_ignore_ascii_case(b"gzip") || coding.as_bytes().eq_ignore_ascii_case(b"x-gzip")
}

/// Decompresses the body, and removes the headers that describe its compressed form. The caller must limit the new body.
pub(super) fn decompress(mut response: Response<WasiBody>) -> Response<WasiBody> {
    response.headers_mut().remove(CONTENT_ENCODING);
    response.headers_mut().remove(CONTENT_LENGTH);
    response.map(|body| GzipBody { body, decoder: MultiGzDecoder::new(Input::default()) }.boxed_unsync())
}

/// The compressed bytes that have arrived. The decoder resumes after `WouldBlock`.
#[derive(Default)]
struct Input {
    bytes: Bytes,
    has_started: bool,
    has_ended: bool,
}

impl BufRead for Input {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.bytes.is_empty() && !self.has_ended {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        Ok(self.bytes.chunk())
    }

    fn consume(&mut self, len: usize) {
        self.bytes.advance(len);
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut available = self.fill_buf()?;
        let len = Read::read(&mut available, buffer)?;
        self.consume(len);
        Ok(len)
    }
}

struct GzipBody {
    body: WasiBody,
    decoder: MultiGzDecoder<Input>,
}

impl Body for GzipBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let Self { body, decoder } = self.get_mut();
        let input = decoder.get_mut();
        if input.bytes.is_empty() && !input.has_ended {
            match ready!(Pin::new(body).poll_frame(cx)) {
                Some(Ok(frame)) => input.bytes = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => input.has_ended = true,
            }
            input.has_started |= !input.bytes.is_empty();
        }
        // Some servers label an empty body as gzip.
        if input.has_ended && !input.has_started {
            return Poll::Ready(None);
        }
        let mut output = vec![0; STEP_BYTES];
        match decoder.read(&mut output) {
            Ok(0) => Poll::Ready(None),
            Ok(len) => {
                output.truncate(len);
                output.shrink_to_fit();
                Poll::Ready(Some(Ok(Frame::data(Bytes::from(output)))))
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                // Yield instead of looping: a server can send any amount of input that produces no output.
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Err(_) => Poll::Ready(Some(Err(Error::HttpResponseContentCoding(Some("gzip".to_owned()))))),
        }
    }
}
