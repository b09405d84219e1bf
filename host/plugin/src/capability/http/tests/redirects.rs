//! Redirects, for a plugin that asks the host to follow them.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::Bytes;
use futures::FutureExt;
use http::{HeaderValue, Request, Response, StatusCode};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use wasmtime_wasi_http::Error;

use super::gzip::compress;
use super::loopback::{Call, Server, redirect, reply, request};
use super::{Recorder, Serve, client, fetch, get, head, limits};
use crate::capability::http::redirect::{Hop, Redirect};
use crate::capability::http::{Answers, HttpPolicy};
use crate::capability::secrets::Redactor;
use crate::egress::{Denied, Target};
use crate::manifest::Http;

const SECRET: &str = "s3cr3t-of-the-operator";

fn following(urls: &[&str]) -> Call {
    let mut call = Call::to(urls);
    call.limits.redirects = 3;
    call
}

#[tokio::test]
async fn method_and_body_follow_the_status() {
    for (status, method, next, body) in [
        (301, "POST", "GET", ""),
        (302, "POST", "GET", ""),
        (302, "PUT", "PUT", "data"),
        (303, "PUT", "GET", ""),
        (307, "POST", "POST", "data"),
        (308, "POST", "POST", "data"),
    ] {
        let server = Server::start(vec![redirect(status, "../c?d#e"), reply(200, "", b"done")]).await;
        let headers = [("content-length", "4"), ("content-type", "text/plain"), ("authorization", "mine")];
        let request = request(method, &format!("{}/a/b/", server.url), &headers, "data");
        assert_eq!(following(&[&server.url]).send(request).await.unwrap().body().as_ref(), b"done");
        let seen = server.seen().remove(1);
        assert!(seen.starts_with(&format!("{next} /a/c?d ")) && seen.ends_with(&format!("\r\n\r\n{body}")), "{seen}");
        assert_eq!(seen.contains("content-"), !body.is_empty(), "{seen}");
        assert!(seen.contains("authorization: mine"), "the same origin: {seen}");
    }
}

#[tokio::test]
async fn other_statuses_and_redirects_without_a_location_are_final() {
    for (status, reply) in [(300, redirect(300, "/a")), (201, redirect(201, "/a")), (302, reply(302, "", b""))] {
        let server = Server::start(vec![reply]).await;
        assert_eq!(following(&[&server.url]).get(&server.url).await.unwrap().status().as_u16(), status);
    }
}

#[tokio::test]
async fn a_loop_ends_at_the_lower_of_both_limits() {
    for (requests_per_call, requests, setting) in [(8, 4, "`http.redirects`"), (2, 2, "`http.requests-per-call`")] {
        let server = Server::start(vec![redirect(302, "/"); 9]).await;
        let mut call = following(&[&server.url]);
        call.limits.requests_per_call = requests_per_call;
        assert!(matches!(call.get(&server.url).await, Err(Error::LoopDetected | Error::ConnectionLimitReached)));
        assert_eq!(server.seen().len(), requests);
        assert!(call.why().contains(setting), "{}", call.why());
    }
}

#[tokio::test]
async fn a_redirect_passes_both_allow_lists_and_the_address_filter() {
    // The operator allows only the address 127.0.0.1.
    for (address, in_manifest, is_granted, cause) in [
        ("127.0.0.1:0", false, true, "not on the allow-list"),
        ("127.0.0.1:0", true, false, "`http-allow`"),
        ("127.0.0.2:0", true, true, "`http-addresses`"),
    ] {
        let forbidden = std::net::TcpListener::bind(address).unwrap();
        forbidden.set_nonblocking(true).unwrap();
        let url = format!("http://{}", forbidden.local_addr().unwrap());
        let server = Server::start(vec![redirect(302, &url)]).await;
        let mut call = following(&[&server.url]);
        if !is_granted {
            call.policy.allow = Some(call.limits.allow.clone());
        }
        if in_manifest {
            call.limits.allow.push(url.parse().unwrap());
        }
        let error = call.get(&server.url).await;
        assert!(matches!(error, Err(Error::HttpRequestDenied | Error::DestinationIpProhibited)), "{error:?}");
        assert!(call.why().contains("a redirect was not followed") && call.why().contains(cause), "{}", call.why());
        assert_eq!(forbidden.accept().unwrap_err().kind(), ErrorKind::WouldBlock, "no connection");
    }
}

#[tokio::test]
async fn another_origin_gets_no_credentials() {
    let other = Server::start(vec![reply(200, "", b""); 3]).await;
    let with_secret = format!("{}/?key={SECRET}", other.url);
    let server =
        Server::start(vec![redirect(302, &other.url), redirect(307, &other.url), redirect(302, &with_secret)]).await;
    let mut call = following(&[&server.url, &other.url]);
    call.secrets.push(SECRET);
    let headers =
        [("authorization", "mine"), ("cookie", "mine"), ("x-key", "mine"), ("user-agent", SECRET), ("accept", "a/b")];
    call.send(request("GET", &server.url, &headers, "")).await.unwrap();
    let seen = other.seen().remove(0);
    assert!(seen.contains("accept: a/b") && !seen.contains("mine") && !seen.contains(SECRET), "{seen}");

    for (method, body) in [("POST", "signed"), ("GET", "")] {
        let error = call.send(request(method, &server.url, &[], body)).await;
        assert!(
            matches!(&error, Err(Error::InternalError(Some(why))) if why.starts_with("egress-redirect-secret")),
            "{error:?}"
        );
    }
    assert_eq!(other.seen().len(), 1);
}

#[test]
fn a_downgrade_and_malformed_locations_are_refused() {
    let follow = |location: &'static str| {
        let url = "https://api.example.org/a";
        let hop = Hop::first(Target::of(url).unwrap().0, &get(url), bytes::Bytes::new());
        let redirect = Redirect { status: StatusCode::FOUND, location: HeaderValue::from_static(location) };
        hop.follow(&redirect, &Redactor::default()).map(|hop| hop.uri.to_string())
    };
    assert_eq!(follow("//www.example.org/b c").unwrap(), "https://www.example.org/b%20c");
    assert!(matches!(follow("http://api.example.org/"), Err(Denied::RedirectDowngrade(_))));
    assert!(matches!(follow("ftp://api.example.org/"), Err(Denied::Scheme(_))));
    assert_eq!(follow("https://me:pw@api.example.org/"), Err(Denied::UserInfo));
    assert_eq!(follow("https://["), Err(Denied::RedirectLocation));
}

#[tokio::test(start_paused = true)]
async fn all_redirects_share_one_timeout() {
    let slow: Serve = Arc::new(|mut stream| {
        async move {
            head(&mut stream).await;
            tokio::time::sleep(Duration::from_secs(2)).await;
            let _ = stream.write_all(&redirect(302, "/")).await;
        }
        .boxed()
    });
    let net = Recorder::new(slow);
    let limits = Http { redirects: 5, ..limits() };
    let error = fetch(&client(&net, HttpPolicy::default()), limits, get("http://api.example.org/")).await;
    assert!(matches!(error, Err(Error::HttpResponseTimeout)), "{error:?}");
    assert_eq!(net.dialled().len(), 3);
}

/// Records responses by URL, and replays them.
#[derive(Debug, Default)]
struct Recordings(Mutex<Vec<(String, Response<Bytes>)>>);

impl Answers for Recordings {
    fn answer(&self, request: &Request<Bytes>) -> Option<Response<Bytes>> {
        self.0.lock().iter().find(|(url, _)| request.uri() == url.as_str()).map(|(_, response)| response.clone())
    }

    fn is_online(&self) -> bool {
        true
    }

    fn learn(&self, request: &Request<Bytes>, response: &Response<Bytes>) {
        self.0.lock().push((request.uri().to_string(), response.clone()));
    }

    fn denied(&self, why: &str) {
        panic!("{why}");
    }
}

#[tokio::test]
async fn each_redirect_is_recorded_and_replayed_with_decompressed_bodies() {
    let server =
        Server::start(vec![redirect(302, "/b"), reply(200, "content-encoding: gzip\r\n", &compress(b"done"))]).await;
    let recordings = Arc::new(Recordings::default());
    let mut call = following(&[&server.url]);
    call.limits.gzip = true;
    call.policy.answers = Some(Arc::<Recordings>::clone(&recordings));
    for _ in ["live", "replayed"] {
        assert_eq!(call.get(&server.url).await.unwrap().body().as_ref(), b"done");
    }
    assert_eq!(server.seen().len(), 2);
    let bodies: Vec<Vec<u8>> = recordings.0.lock().iter().map(|(_, response)| response.body().to_vec()).collect();
    assert_eq!(bodies, [b"moved".to_vec(), b"done".to_vec()]);
}
