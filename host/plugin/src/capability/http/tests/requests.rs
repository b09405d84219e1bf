//! The headers that the host adds to a request.

use bytes::Bytes;
use futures::{StreamExt, stream};
use http::Request;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use wasmtime_wasi_http::{Error, WasiBody};

use super::loopback::{Call, Server, reply, request};
use super::{HELLO, Recorder, client, fetch, limits, replying};
use crate::capability::http::HttpPolicy;

/// Returns a body of unknown length, as a guest writes it.
fn streamed(parts: Vec<&'static str>, is_finished: bool) -> WasiBody {
    let frames = stream::iter(parts).map(|part| Ok::<_, Error>(Frame::data(Bytes::from(part))));
    if is_finished {
        StreamBody::new(frames).boxed_unsync()
    } else {
        StreamBody::new(frames.chain(stream::pending())).boxed_unsync()
    }
}

#[tokio::test]
async fn the_user_agent_has_no_version_and_the_plugins_own_wins() {
    let server = Server::start(vec![reply(200, "", b""); 2]).await;
    let call = Call::to(&[&server.url]);
    call.get(&server.url).await.unwrap();
    call.send(request("GET", &server.url, &[("user-agent", "mine/1")], "")).await.unwrap();
    let seen = server.seen();
    assert!(seen[0].contains("user-agent: eigenshift\r\n") && !seen[0].contains("accept-encoding"), "{seen:?}");
    assert!(seen[1].contains("user-agent: mine/1\r\n") && !seen[1].contains("eigenshift"), "{seen:?}");
}

#[tokio::test]
async fn a_finished_body_is_sent_with_its_length() {
    for (method, parts, is_finished, length) in [
        ("POST", vec![], true, Some("0")),
        ("PUT", vec![], true, Some("0")),
        ("PATCH", vec![], true, Some("0")),
        ("POST", vec!["ab", "cde"], true, Some("5")),
        ("DELETE", vec!["ab"], true, Some("2")),
        ("DELETE", vec![], true, None),
        ("GET", vec![], false, None),
    ] {
        let server = Server::start(vec![reply(200, "", b"")]).await;
        let ending = format!("\r\n\r\n{}", parts.concat());
        let request = Request::builder().method(method).uri(server.url.as_str()).body(streamed(parts, is_finished));
        Call::to(&[&server.url]).send(request.unwrap()).await.unwrap();
        let seen = server.seen().remove(0);
        assert_eq!(seen.lines().find_map(|line| line.strip_prefix("content-length: ")), length, "{seen}");
        assert!(seen.ends_with(&ending) && !seen.contains("transfer-encoding"), "{seen}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_waits_before_it_finishes_its_body_gets_the_response() {
    for parts in [vec![], vec!["ab"]] {
        let (serve, seen) = replying(HELLO);
        let client = client(&Recorder::new(serve), HttpPolicy::default());
        let request = Request::post("http://api.example.org/").body(streamed(parts, false)).unwrap();
        let (_, _, body) = fetch(&client, limits(), request).await.unwrap();
        assert_eq!(body, b"hello");
        let head = seen.lock().remove(0);
        assert!(head.contains("transfer-encoding: chunked\r\n") && !head.contains("content-length"), "{head}");
    }
}
