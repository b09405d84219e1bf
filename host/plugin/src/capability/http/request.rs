//! Complete a guest's request with the headers that servers expect from any client.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Clock;
use futures::future::{Either, select};
use futures::{StreamExt, stream};
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH, HeaderValue, RANGE, USER_AGENT};
use http::{Method, Request};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Frame;
use wasmtime_wasi_http::{Error, WasiBody};

use super::wire::{AbortSignal, LimitedBody, content_length, in_memory};
use crate::manifest::Http;

/// It has no version, so that operators on different releases send the same request.
const DEFAULT_USER_AGENT: &str = "eigenshift";

/// How long the host waits for the end of a body of unknown length before it sends the body in chunks, as release 0.2 always did. A guest
/// may wait for the response before it finishes its body.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds the headers that the guest has not set. Also returns the body if it was buffered, as it is whenever a redirect may need it again.
pub(super) async fn complete(
    request: Request<WasiBody>,
    limits: &Http,
    abort: &Arc<AbortSignal>,
    clock: &dyn Clock,
) -> Result<(Request<WasiBody>, Bytes), Error> {
    let (mut head, body) = request.into_parts();
    head.headers.entry(USER_AGENT).or_insert(HeaderValue::from_static(DEFAULT_USER_AGENT));
    // A range of a gzip stream cannot be decompressed.
    if limits.gzip && !head.headers.contains_key(RANGE) {
        head.headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("gzip"));
    }
    let needs_buffer = match content_length(&head.headers) {
        Some(bytes) => bytes > 0 && limits.redirects > 0,
        // hyper sends these without a body, so a guest may wait for the response without finishing its body.
        None => head.method != Method::GET && head.method != Method::HEAD,
    };
    if !needs_buffer {
        return Ok((Request::from_parts(head, body), Bytes::new()));
    }
    let mut body = LimitedBody::request(body, limits.request_bytes, Arc::clone(abort));
    let mut buffer = Vec::new();
    if limits.redirects > 0 {
        body.read_into(&mut buffer).await?;
    } else {
        let timeout = clock.sleep(BODY_TIMEOUT.min(limits.timeout / 2));
        let has_ended = match select(pin!(body.read_into(&mut buffer)), timeout).await {
            Either::Left((read, _)) => read.map(|()| true)?,
            Either::Right(_) => false,
        };
        if !has_ended {
            let start = stream::iter([Ok::<_, Error>(Frame::data(Bytes::from(buffer)))]);
            let body = StreamBody::new(start.chain(BodyStream::new(body))).boxed_unsync();
            return Ok((Request::from_parts(head, body), Bytes::new()));
        }
    }
    let body = Bytes::from(buffer);
    // RFC 9110, section 8.6.
    if !body.is_empty() || [Method::POST, Method::PUT, Method::PATCH].contains(&head.method) {
        head.headers.entry(CONTENT_LENGTH).or_insert(HeaderValue::from(body.len()));
    }
    Ok((Request::from_parts(head, in_memory(body.clone())), body))
}
