//! A plugin must not reach blocked addresses. The tests replace the network with a [`Recorder`]: it records what the
//! client dials, and replies from memory. So no test opens a real connection, even when the tested check is broken.
//! The exception are tests that use [`loopback`]: they name only servers that they have started themselves.
mod blame;
mod gzip;
mod limits;
mod loopback;
mod redirects;
mod requests;
mod tls;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::sim::SimClock;
use eigenshift_env::{Env, Listener, Net, Stream};
use futures::FutureExt;
use futures::future::BoxFuture;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Empty};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::send::{CallRequests, Exchange, SendError, to_wasi_error};
use super::{Client, HttpPolicy};
use crate::capability::ErrorHint;
use crate::egress::{Pattern, Policy, Rule, Target};
use crate::manifest::Http;

type Serve = Arc<dyn Fn(DuplexStream) -> BoxFuture<'static, ()> + Send + Sync>;

/// The network of a test. `serve` replies at every address.
#[derive(Clone)]
struct Recorder {
    /// The resolver's results, one per lookup. The last one is repeated.
    answers: Arc<Mutex<Vec<Vec<&'static str>>>>,
    lookup_time: Duration,
    /// An address of the machine that the client runs on.
    own: Option<IpAddr>,
    looked_up: Arc<Mutex<Vec<String>>>,
    dialled: Arc<Mutex<Vec<SocketAddr>>>,
    serve: Serve,
}

const PUBLIC: &str = "93.184.216.34";
const PROXY: &str = "192.0.2.1:3128";
/// An address that drops packets.
const SILENT: &str = "2606:2800:220:1::1";

impl Recorder {
    fn new(serve: Serve) -> Self {
        let answers = Arc::new(Mutex::new(vec![vec![PUBLIC]]));
        Self {
            answers,
            lookup_time: Duration::ZERO,
            own: None,
            looked_up: Arc::default(),
            dialled: Arc::default(),
            serve,
        }
    }

    fn resolving_to(self, answers: &[&[&'static str]]) -> Self {
        *self.answers.lock() = answers.iter().map(|answer| answer.to_vec()).collect();
        self
    }

    fn dialled(&self) -> Vec<String> {
        self.dialled.lock().iter().map(ToString::to_string).collect()
    }
}

impl Net for Recorder {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        assert_eq!(authority, PROXY, "the client dials by name: that looks the name up a second time");
        self.dial(PROXY.parse().unwrap())
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        self.looked_up.lock().push(host.to_owned());
        let mut answers = self.answers.lock();
        let answer = if answers.len() > 1 { answers.remove(0) } else { answers[0].clone() };
        let found = answer.into_iter().map(|ip| SocketAddr::new(ip.parse().unwrap(), port)).collect();
        let lookup_time = self.lookup_time;
        async move {
            tokio::time::sleep(lookup_time).await;
            Ok(found)
        }
        .boxed()
    }

    fn is_own(&self, address: IpAddr) -> bool {
        self.own == Some(address)
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.dialled.lock().push(address);
        if address.ip().to_string() == SILENT {
            return std::future::pending().boxed();
        }
        let (near, far) = tokio::io::duplex(16 * 1024);
        tokio::spawn((self.serve)(far));
        std::future::ready(Ok(Box::new(near) as Box<dyn Stream>)).boxed()
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        panic!("a client does not listen");
    }
}

/// Reads the head of a request.
async fn head(stream: &mut DuplexStream) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        match stream.read_u8().await {
            Ok(byte) => head.push(byte),
            Err(_) => break,
        }
    }
    String::from_utf8(head).unwrap()
}

/// Returns a server that replies with these bytes and closes the connection, and the heads of the requests that it
/// receives.
fn replying(reply: &'static [u8]) -> (Serve, Arc<Mutex<Vec<String>>>) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let kept = Arc::clone(&seen);
    let serve: Serve = Arc::new(move |mut stream| {
        let kept = Arc::clone(&kept);
        async move {
            let head = head(&mut stream).await;
            kept.lock().push(head);
            // The client may have closed the connection.
            let _ = stream.write_all(reply).await;
        }
        .boxed()
    });
    (serve, seen)
}

const HELLO: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhello";

fn rules(texts: &[&str]) -> Vec<Rule> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn limits() -> Http {
    Http {
        allow: rules(&["http://api.example.org", "http://api.example.org:8080", "https://api.example.org"]),
        request_bytes: 1000,
        response_bytes: 1000,
        timeout: Duration::from_secs(5),
        concurrency: 4,
        requests_per_call: 8,
        ..Http::default()
    }
}

fn client(net: &Recorder, policy: HttpPolicy) -> Arc<Client> {
    let env = Env { net: Arc::new(net.clone()), clock: Arc::new(SimClock::default()), ..Env::real() };
    Arc::new(Client::new(&env, policy))
}

fn empty() -> WasiBody {
    Empty::<Bytes>::new().map_err(|never| match never {}).boxed_unsync()
}

fn get(url: &str) -> Request<WasiBody> {
    Request::get(url).body(empty()).unwrap()
}

type Fetched = (StatusCode, HeaderMap, Vec<u8>);

/// Checks and sends a request as the hooks do, then reads the whole response as a guest does.
async fn fetch(client: &Arc<Client>, limits: Http, request: Request<WasiBody>) -> Result<Fetched, Error> {
    let url = request.uri().to_string();
    let target = client.decide(&limits, request.method().as_str(), &url).map_err(|denied| to_wasi_error(&denied))?;
    let call = Arc::new(CallRequests::new(&limits, 1, Arc::default(), ErrorHint::default()));
    let options = RequestOptions::default();
    let exchange = Exchange { target, request, options, limits: Arc::new(limits), call, redactor: Arc::default() };
    let answered = client.send(exchange).await.map_err(|failed| match failed {
        SendError::Denied(denied) | SendError::Redirect(denied) => to_wasi_error(&denied),
        SendError::Error(error) => error,
    })?;
    let driving = tokio::spawn(answered.connection);
    let (parts, body) = answered.response.into_parts();
    let body = body.collect().await?.to_bytes().to_vec();
    driving.abort();
    Ok((parts.status, parts.headers, body))
}

#[tokio::test]
async fn a_request_goes_to_the_checked_target_and_names_it_in_its_host_header() {
    let (serve, seen) = replying(HELLO);
    let net = Recorder::new(serve);
    let client = client(&net, HttpPolicy::default());
    let mut request = get("http://API.example.org:8080/v1?x=1");
    request.headers_mut().insert("accept", "text/plain".parse().unwrap());
    let (status, _, body) = fetch(&client, limits(), request).await.unwrap();
    assert_eq!((status, body.as_slice()), (StatusCode::OK, b"hello".as_slice()));
    let head = seen.lock()[0].to_lowercase();
    assert!(head.starts_with("get /v1?x=1 http/1.1\r\n"), "{head}");
    assert_eq!(head.matches("host:").count(), 1, "{head}");
    assert!(head.contains("host: api.example.org:8080\r\n"), "{head}");
    assert_eq!(*net.looked_up.lock(), ["api.example.org"], "one look-up");
    assert_eq!(net.dialled(), ["93.184.216.34:8080"]);
}

#[tokio::test]
async fn the_blocked_addresses_of_a_name_are_never_dialled() {
    for blocked in [
        "127.0.0.1",
        "127.8.8.8",
        "0.0.0.0",
        "10.0.0.5",
        "172.16.0.1",
        "192.168.1.1",
        "169.254.169.254",
        "169.254.1.1",
        "100.64.0.1",
        "100.100.100.200",
        "168.63.129.16",
        "224.0.0.1",
        "255.255.255.255",
        "::1",
        "::",
        "::ffff:127.0.0.1",
        "::ffff:169.254.169.254",
        "fe80::1",
        "fd00::1",
        "fd00:ec2::254",
        "64:ff9b::7f00:1",
        "2002:7f00:1::",
        "ff02::1",
    ] {
        let net = Recorder::new(replying(HELLO).0).resolving_to(&[&[blocked]]);
        let error = fetch(&client(&net, HttpPolicy::default()), limits(), get("http://api.example.org/")).await;
        assert!(matches!(error, Err(Error::DestinationIpProhibited)), "{blocked}: {error:?}");
        assert!(net.dialled().is_empty(), "{blocked}");
    }
    // If the name also has a public address, the client dials only that one.
    let net = Recorder::new(replying(HELLO).0).resolving_to(&[&["10.0.0.5", "127.0.0.1", PUBLIC, "::1"]]);
    fetch(&client(&net, HttpPolicy::default()), limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!(net.dialled(), ["93.184.216.34:80"]);
}

#[tokio::test]
async fn a_request_does_not_reach_the_node_itself() {
    let own_hosts = |url| vec![Target::of(url).unwrap().0.host];
    let ours = [
        HttpPolicy { own_hosts: own_hosts("http://node.example.org:9001"), ..HttpPolicy::default() },
        HttpPolicy { own_hosts: own_hosts(&format!("http://{PUBLIC}:9001")), ..HttpPolicy::default() },
    ];
    for policy in ours {
        let net = Recorder::new(replying(HELLO).0).resolving_to(&[&[PUBLIC]]);
        let error = fetch(&client(&net, policy), limits(), get("http://api.example.org/")).await;
        assert!(matches!(error, Err(Error::DestinationIpProhibited)), "{error:?}");
        assert!(net.dialled().is_empty());
    }
    let net = Recorder { own: Some(PUBLIC.parse().unwrap()), ..Recorder::new(replying(HELLO).0) };
    let net = net.resolving_to(&[&[PUBLIC]]);
    let error = fetch(&client(&net, HttpPolicy::default()), limits(), get("http://api.example.org/")).await;
    assert!(matches!(error, Err(Error::DestinationIpProhibited)), "{error:?}");
}

#[tokio::test]
async fn each_request_resolves_its_host_once_and_checks_the_result() {
    let net = Recorder::new(replying(HELLO).0).resolving_to(&[&[PUBLIC], &["127.0.0.1"]]);
    let client = client(&net, HttpPolicy::default());
    fetch(&client, limits(), get("http://api.example.org/")).await.unwrap();
    let again = fetch(&client, limits(), get("http://api.example.org/")).await;
    assert!(matches!(again, Err(Error::DestinationIpProhibited)), "{again:?}");
    assert_eq!((net.dialled().len(), net.looked_up.lock().len()), (1, 2));
}

#[tokio::test]
async fn an_address_in_the_url_is_checked_like_a_resolved_one() {
    let listed = [
        "http://127.0.0.1",
        "http://[::1]",
        "http://[::ffff:127.0.0.1]",
        "http://169.254.169.254",
        "http://10.1.2.3",
        "http://0.0.0.0",
    ];
    for address in listed {
        let net = Recorder::new(replying(HELLO).0);
        let limits = Http { allow: rules(&listed), ..limits() };
        let error = fetch(&client(&net, HttpPolicy::default()), limits, get(address)).await;
        assert!(matches!(error, Err(Error::DestinationIpProhibited)), "{address}: {error:?}");
        assert!(net.dialled().is_empty() && net.looked_up.lock().is_empty(), "{address}");
    }
}

#[tokio::test]
async fn a_request_with_a_denied_url_or_method_causes_no_look_up() {
    let net = Recorder::new(replying(HELLO).0);
    let client = client(&net, HttpPolicy::default());
    for url in [
        "http://evil.org/",
        "http://api.example.org@evil.org/",
        "http://2130706433/",
        "http://0x7f000001/",
        "http://017700000001/",
        "http://127.1/",
        "http://api.example.org.evil.org/",
        "http://api.example.org:81/",
        "https://api.example.org:8080/",
    ] {
        assert!(fetch(&client, limits(), get(url)).await.is_err(), "{url}");
    }
    for (method, url) in [("CONNECT", "http://api.example.org/"), ("TRACE", "http://api.example.org/")] {
        let request = Request::builder().method(method).uri(url).body(empty()).unwrap();
        let error = fetch(&client, limits(), request).await;
        assert!(matches!(error, Err(Error::HttpRequestMethodInvalid)), "{method}: {error:?}");
    }
    assert!(net.dialled().is_empty() && net.looked_up.lock().is_empty());
}

#[tokio::test]
async fn a_version_that_is_not_active_sends_only_get_and_head() {
    let net = Recorder::new(replying(HELLO).0).resolving_to(&[&["93.184.215.14"]]);
    let reads = client(&net, HttpPolicy { reads_only: true, ..HttpPolicy::default() });
    for method in ["POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        let request = Request::builder().method(method).uri("http://api.example.org/").body(empty()).unwrap();
        let error = fetch(&reads, limits(), request).await;
        assert!(matches!(error, Err(Error::HttpRequestMethodInvalid)), "{method}: {error:?}");
    }
    assert!(net.dialled().is_empty());
    fetch(&reads, limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!(net.dialled().len(), 1);
}

#[tokio::test]
async fn the_operator_can_forbid_targets_and_allow_single_blocked_addresses() {
    let net = Recorder::new(replying(HELLO).0).resolving_to(&[&["127.0.0.1"]]);
    let narrow = HttpPolicy { allow: Some(rules(&["http://api.example.org:8080"])), ..HttpPolicy::default() };
    let error = fetch(&client(&net, narrow), limits(), get("http://api.example.org/")).await;
    assert!(matches!(error, Err(Error::HttpRequestDenied)), "{error:?}");

    let host = crate::egress::Host::Name("api.example.org".to_owned());
    let allow = vec![(Pattern::Exact(host), "127.0.0.1".parse().unwrap())];
    let open = HttpPolicy { addresses: Policy { allow, ..Policy::default() }, ..HttpPolicy::default() };
    fetch(&client(&net, open.clone()), limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!(net.dialled(), ["127.0.0.1:80"]);
    let other = Recorder::new(replying(HELLO).0).resolving_to(&[&["127.0.0.2"]]);
    assert!(fetch(&client(&other, open), limits(), get("http://api.example.org/")).await.is_err());
    assert!(other.dialled().is_empty());
}

#[tokio::test]
async fn a_redirect_is_returned_and_not_followed() {
    let (serve, _) = replying(b"HTTP/1.1 302 Found\r\nlocation: http://169.254.169.254/\r\ncontent-length: 0\r\n\r\n");
    let net = Recorder::new(serve);
    let (status, headers, _) =
        fetch(&client(&net, HttpPolicy::default()), limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!((status, &headers["location"]), (StatusCode::FOUND, &"http://169.254.169.254/".parse().unwrap()));
    assert_eq!((net.dialled().len(), net.looked_up.lock().len()), (1, 1));
}

#[tokio::test]
async fn connection_headers_the_host_header_and_too_many_headers_are_refused() {
    let net = Recorder::new(replying(HELLO).0);
    let client = client(&net, HttpPolicy::default());
    for name in [
        "host",
        "connection",
        "keep-alive",
        "proxy-connection",
        "proxy-authorization",
        "transfer-encoding",
        "upgrade",
        "te",
        "trailer",
        "expect",
        "http2-settings",
    ] {
        let mut request = get("http://api.example.org/");
        request.headers_mut().insert(name, "evil.org".parse().unwrap());
        assert!(fetch(&client, limits(), request).await.is_err(), "{name}");
    }
    for many in [65, 1000] {
        let mut request = get("http://api.example.org/");
        for number in 0..many {
            let name: http::HeaderName = format!("x-{number}").parse().unwrap();
            request.headers_mut().insert(name, "y".parse().unwrap());
        }
        let error = fetch(&client, limits(), request).await;
        assert!(matches!(error, Err(Error::HttpRequestHeaderSectionSize(_))), "{error:?}");
    }
    let mut request = get("http://api.example.org/");
    request.headers_mut().insert("x", "y".repeat(33 * 1024).parse().unwrap());
    assert!(fetch(&client, limits(), request).await.is_err());
    assert!(net.dialled().is_empty());
}

#[test]
fn the_public_address_of_these_tests_is_valid() {
    assert!(PUBLIC.parse::<IpAddr>().is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_address_that_drops_packets_does_not_use_up_the_timeout() {
    let net = Recorder::new(replying(HELLO).0).resolving_to(&[&[SILENT, PUBLIC]]);
    fetch(&client(&net, HttpPolicy::default()), limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!(net.dialled().len(), 2);
}

#[tokio::test]
async fn a_proxy_gets_only_addresses_that_have_passed_the_filter() {
    let (origin, seen) = replying(HELLO);
    let heads = Arc::clone(&seen);
    let proxy: Serve = Arc::new(move |mut stream| {
        let origin = Arc::clone(&origin);
        let heads = Arc::clone(&heads);
        async move {
            let head = head(&mut stream).await;
            heads.lock().push(head);
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            origin(stream).await;
        }
        .boxed()
    });
    let net = Recorder::new(proxy).resolving_to(&[&["10.0.0.1"], &["10.0.0.1", PUBLIC]]);
    let proxies = eigenshift_env::proxy::Proxies::all(format!("me:secret@{PROXY}").parse().unwrap());
    let client = client(&net, HttpPolicy { proxies, ..HttpPolicy::default() });
    let blocked = fetch(&client, limits(), get("http://api.example.org/")).await;
    assert!(matches!(blocked, Err(Error::DestinationIpProhibited)) && net.dialled().is_empty());
    let (_, _, body) = fetch(&client, limits(), get("http://api.example.org/")).await.unwrap();
    assert_eq!((body.as_slice(), net.dialled()), (b"hello".as_slice(), vec![PROXY.to_owned()]));
    let seen = seen.lock();
    assert!(seen[0].starts_with("CONNECT 93.184.216.34:80 ") && seen[0].contains("proxy-authorization"), "{seen:?}");
    assert!(seen[1].starts_with("GET / ") && !seen[1].contains("proxy-authorization"), "{seen:?}");
}
