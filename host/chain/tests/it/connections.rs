//! Connections to endpoints and signers: stalled ones, proxies and headers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use alloy_primitives::Address;
use alloy_primitives::bytes::Bytes;
use eigenshift_chain::{Chain, Error, EthereumChain, EthereumOptions, Signer, Web3Signer};
use eigenshift_env::proxy::Proxies;
use eigenshift_env::{Clock, Env};
use eigenshift_testing::chain::endpoint::{Reply, serve};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::endpoint::{KEY, at, healthy, idle, local_authority, until};
use crate::world::within;

/// Handles each connection to a new loopback port in a task of its own.
async fn listen<F>(handle: impl Fn(TcpStream) -> F + Send + 'static) -> SocketAddr
where
    F: Future<Output: Send> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle(stream));
        }
    });
    address
}

/// A healthy endpoint that speaks HTTP/2, behind a load balancer that can stall the open connections.
#[derive(Default)]
struct Balancer {
    stall: Notify,
    stalled: AtomicUsize,
    /// Stalled connections that the client has closed.
    closed: AtomicUsize,
    headers: Mutex<HeaderMap>,
}

impl Balancer {
    async fn start() -> (Arc<Self>, SocketAddr, EthereumOptions) {
        let (authority, tls) = local_authority("h2");
        let balancer = Arc::new(Self::default());
        let shared = Arc::clone(&balancer);
        let server = listen(move |stream| {
            let balancer = Arc::clone(&shared);
            let tls = tls.clone();
            async move {
                let service = service_fn(move |request| Arc::clone(&balancer).reply(request));
                let stream = TokioIo::new(tls.accept(stream).await.unwrap());
                http2::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await
            }
        });
        let server = server.await;
        let shared = Arc::clone(&balancer);
        let address = listen(move |stream| Arc::clone(&shared).forward(stream, server)).await;
        (balancer, address, EthereumOptions { extra_roots_pem: Some(authority), ..idle() })
    }

    async fn reply(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        request.headers().clone_into(&mut self.headers.lock());
        let request: Value = serde_json::from_slice(&request.collect().await?.to_bytes()).unwrap();
        let Reply::Result(result) = healthy(request["method"].as_str().unwrap()) else { panic!("{request}") };
        Ok(Response::new(json!({ "jsonrpc": "2.0", "id": request["id"], "result": result }).to_string().into()))
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream, server: SocketAddr) {
        let mut server = TcpStream::connect(server).await.unwrap();
        tokio::select! {
            _ = copy_bidirectional(&mut client, &mut server) => return,
            () = self.stall.notified() => {}
        }
        self.stalled.fetch_add(1, Ordering::SeqCst);
        let _ = tokio::io::copy(&mut client, &mut tokio::io::sink()).await;
        self.closed.fetch_add(1, Ordering::SeqCst);
    }

    async fn stall(&self) {
        self.stall.notify_waiters();
        until("the connection stalls", || self.stalled.load(Ordering::SeqCst) > 0).await;
    }
}

/// A clock that jumps by a minute when its flag is set.
struct Jumping(AtomicBool);

impl Clock for Jumping {
    fn unix_ms(&self) -> u64 {
        eigenshift_env::sim::WALL_START_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::from_secs(60) * u32::from(self.0.load(Ordering::SeqCst))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_request_after_a_timeout_uses_a_new_connection() {
    let (balancer, address, options) = Balancer::start().await;
    let clock = Arc::new(Jumping(AtomicBool::new(false)));
    let env = Env { clock: Arc::clone(&clock) as _, ..Env::real() };
    let chain = EthereumChain::connect(&at(&format!("https://{address}")), options, &env).await.unwrap();
    balancer.stall().await;
    tokio::select! {
        head = chain.head() => panic!("{head:?}"),
        () = async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            clock.0.store(true, Ordering::SeqCst);
        } => {}
    }
    assert_eq!(chain.head().await.unwrap().block.number, 100);
}

#[tokio::test]
async fn an_idle_connection_that_has_stalled_is_closed() {
    let (balancer, address, options) = Balancer::start().await;
    let chain = EthereumChain::connect(&at(&format!("https://{address}")), options, &Env::real()).await.unwrap();
    balancer.stall().await;
    // Less than the 90 s after which the pool drops an idle connection anyway.
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(15)).await;
    tokio::time::resume();
    until("the client closes it", || balancer.closed.load(Ordering::SeqCst) > 0).await;
    assert_eq!(chain.head().await.unwrap().block.number, 100);
}

/// Starts a proxy that gives each client `reply`. If that is a success or none, it connects the client to `server`. Records the heads.
async fn proxy(reply: Option<&'static str>, server: SocketAddr) -> (Proxies, Arc<Mutex<Vec<String>>>) {
    let heads = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&heads);
    let address = listen(move |mut client| {
        let record = Arc::clone(&record);
        async move {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(client.read_u8().await?);
            }
            record.lock().push(String::from_utf8_lossy(&head).into_owned());
            let mut server = TcpStream::connect(server).await?;
            match reply {
                Some(reply) => client.write_all(reply.as_bytes()).await?,
                None => server.write_all(&head).await?,
            }
            if reply.is_some_and(|reply| reply != CONNECTED) {
                return tokio::io::copy(&mut client, &mut tokio::io::sink()).await.map(drop);
            }
            copy_bidirectional(&mut client, &mut server).await.map(drop)
        }
    });
    (Proxies::all(format!("http://me:p@s/s#{KEY}@{}", address.await).parse().unwrap()), heads)
}

const CONNECTED: &str = "HTTP/1.1 200 Connection established\r\n\r\n";

#[tokio::test(flavor = "multi_thread")]
async fn an_https_endpoint_behind_a_proxy_gets_its_headers_and_the_proxy_only_its_own() {
    let (balancer, address, options) = Balancer::start().await;
    let (proxies, heads) = proxy(Some(CONNECTED), address).await;
    let url = at("https://rpc.invalid/path").with_header("X-Token", b"token").unwrap();
    let chain = EthereumChain::connect(&url, EthereumOptions { proxies, ..options }, &Env::real()).await.unwrap();
    assert_eq!(chain.head().await.unwrap().block.number, 100);
    let head = heads.lock()[0].clone();
    assert!(head.starts_with("CONNECT rpc.invalid:443 ") && head.contains("proxy-authorization: Basic "), "{head}");
    assert!(!head.contains("token") && !head.contains("path"), "{head}");
    let headers = balancer.headers.lock();
    assert!(headers["x-token"] == "token" && !headers.contains_key("proxy-authorization"), "{headers:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_http_requests_to_endpoints_and_signers_go_to_the_proxy() {
    let (proxies, heads) = proxy(None, serve(None, |method, _| healthy(method)).await).await;
    let url = at("http://rpc.invalid:8545");
    let env = Env::real();
    let options = EthereumOptions { proxies: proxies.clone(), ..idle() };
    EthereumChain::connect(&url, options, &env).await.unwrap();
    let head = heads.lock()[0].clone();
    assert!(head.starts_with("POST http://rpc.invalid:8545/ ") && head.contains("proxy-authorization"), "{head}");
    // The server is no signer: only the request counts.
    Web3Signer::with_proxies(url, Address::ZERO, &proxies, &env).unwrap().health().await;
    until("the signer's request", || heads.lock().iter().any(|head| head.contains(":8545/api/v1/eth1/"))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_that_refuses_or_never_replies_is_named_without_its_credentials() {
    let (_balancer, server, options) = Balancer::start().await;
    for (reply, words, is_transient) in [
        ("HTTP/1.1 407 Who\r\ncontent-length: 0\r\n\r\n", "check the user name and password", false),
        ("HTTP/1.1 403 No\r\ncontent-length: 0\r\n\r\n", "`no-proxy`", false),
        ("HTTP/1.1 502 Down\r\ncontent-length: 0\r\n\r\n", "HTTP status 502", true),
        ("", "did not reply", true),
    ] {
        let options = EthereumOptions { proxies: proxy(Some(reply), server).await.0, ..options.clone() };
        let url = at("https://rpc.invalid");
        let env = Env::real();
        let error: Error = within(words, EthereumChain::connect(&url, options.clone(), &env)).await.err().unwrap();
        let text = format!("{error} {error:?} {options:?}");
        assert!(text.contains("the proxy at 127.0.0.1:") && text.contains(words) && !text.contains(KEY), "{text}");
        assert_eq!((error.is_transient(), text.contains("try again")), (is_transient, is_transient), "{text}");
    }
}
