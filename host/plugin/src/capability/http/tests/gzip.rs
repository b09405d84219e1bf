//! Responses in gzip, for a plugin that asks for it.

use std::io::Write;

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::Response;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use wasmtime_wasi_http::Error;

use super::loopback::{Call, Server, reply, request};
use crate::capability::http::gzip::decompress;

const GZIP: &str = "content-encoding: gzip\r\n";

pub(super) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

async fn serve(reply: Vec<u8>) -> (Server, Call) {
    let server = Server::start(vec![reply]).await;
    let mut call = Call::to(&[&server.url]);
    call.limits.gzip = true;
    (server, call)
}

#[tokio::test]
async fn all_members_are_decompressed_and_the_headers_corrected() {
    let members = [compress(b"one "), compress(b""), compress(b"two")].concat();
    let (server, call) = serve(reply(200, GZIP, &members)).await;
    let response = call.get(&server.url).await.unwrap();
    assert_eq!(response.body().as_ref(), b"one two");
    assert!(response.headers().is_empty(), "{response:?}");
    assert!(server.seen()[0].contains("accept-encoding: gzip\r\n"));
}

#[tokio::test]
async fn the_result_does_not_depend_on_how_the_stream_is_split() {
    let compressed = [compress(&[b'x'; 40_000]), compress(b"y")].concat();
    for len in 1..=compressed.len() {
        let frames: Vec<Result<_, Error>> =
            compressed.chunks(len).map(|part| Ok(Frame::data(Bytes::copy_from_slice(part)))).collect();
        let body = StreamBody::new(futures::stream::iter(frames)).boxed_unsync();
        let body = decompress(Response::new(body)).into_body().collect().await.unwrap().to_bytes();
        assert_eq!((body.len(), body.last()), (40_001, Some(&b'y')), "{len}");
    }
}

#[tokio::test]
async fn a_corrupt_or_truncated_stream_fails_with_its_cause() {
    let whole = compress(b"some text");
    let mut wrong_checksum = whole.clone();
    wrong_checksum[whole.len() - 8] ^= 1;
    let truncated = (1..whole.len()).map(|len| whole[..len].to_vec());
    for body in truncated.chain([wrong_checksum, b"this is plain text".to_vec(), [&whole[..], &b"junk"[..]].concat()]) {
        let (server, call) = serve(reply(200, GZIP, &body)).await;
        let error = call.get(&server.url).await;
        assert!(matches!(error, Err(Error::HttpResponseContentCoding(_))), "{body:?}: {error:?}");
        assert!(call.why().contains("not valid gzip"), "{}", call.why());
    }
}

#[tokio::test]
async fn the_limit_applies_to_the_decompressed_size() {
    // The compressed form is longer than the limit.
    let (server, mut call) = serve(reply(200, GZIP, &compress(b"12345"))).await;
    call.limits.response_bytes = 5;
    assert_eq!(call.get(&server.url).await.unwrap().body().as_ref(), b"12345");

    let (server, mut call) = serve(reply(200, GZIP, &compress(b"123456"))).await;
    call.limits.response_bytes = 5;
    assert!(matches!(call.get(&server.url).await, Err(Error::HttpResponseBodySize(_))));

    // 1 GiB, from fewer bytes than the connection may carry.
    let bomb = compress(&vec![0; 256 * 1024]).repeat(4096);
    let (server, call) = serve(reply(200, GZIP, &bomb)).await;
    assert!((bomb.len() as u64) < 2 * call.limits.response_bytes);
    assert!(matches!(call.get(&server.url).await, Err(Error::HttpResponseBodySize(_))));
    assert!(call.why().contains("`http.response-bytes`"), "{}", call.why());
}

#[tokio::test]
async fn absent_and_partial_bodies_and_other_codings_are_unchanged() {
    for (method, status, headers, body) in [
        ("HEAD", 200, GZIP, ""),
        ("GET", 204, GZIP, ""),
        ("GET", 304, GZIP, ""),
        ("GET", 206, GZIP, "part"),
        ("GET", 200, "content-encoding: br\r\n", "other"),
    ] {
        let (server, call) = serve(reply(status, headers, body.as_bytes())).await;
        let response = call.send(request(method, &server.url, &[], "")).await.unwrap();
        assert!(response.headers().contains_key("content-encoding"), "{method} {status}");
        assert_eq!(response.body().as_ref(), body.as_bytes());
    }
    let (server, call) = serve(reply(200, GZIP, b"")).await;
    assert!(call.get(&server.url).await.unwrap().body().is_empty());
}
