//! Limits on size, time, redirects and addresses.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use eigenshift_env::real::Tcp;
use eigenshift_env::{Env, Listener, Net, Stream};
use eigenshift_plugin::Manifest;
use eigenshift_release::{Client, ClientOptions, Descriptor, Source};
use eigenshift_testing::nested;
use eigenshift_testing::registry::{Reply, Server};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};

use crate::{COMPONENT, MANIFEST_PATH, assert_fails, client, options, registry, release, tag, web};

/// A network in which only the test's server exists. It records every attempt to connect elsewhere, and refuses it.
struct FakeNet {
    server: SocketAddr,
    dialled: Mutex<Vec<String>>,
}

impl FakeNet {
    fn client(server: &Server, options: ClientOptions) -> (Client, Arc<Self>) {
        let net = Arc::new(Self { server: server.address(), dialled: Mutex::default() });
        (Client::new(&Env { net: net.clone(), ..Env::real() }, options).unwrap(), net)
    }

    fn dialled(&self) -> Vec<String> {
        self.dialled.lock().unwrap().clone()
    }
}

impl Net for FakeNet {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        if authority == self.server.to_string() {
            return Tcp.dial(self.server);
        }
        self.dialled.lock().unwrap().push(authority.to_owned());
        ready(Err(io::ErrorKind::ConnectionRefused.into())).boxed()
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let address: [u8; 4] = if host == "private.test" { [10, 0, 0, 1] } else { [11, 0, 0, 1] };
        ready(Ok(vec![SocketAddr::from((address, port))])).boxed()
    }

    fn is_own(&self, _: IpAddr) -> bool {
        false
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.connect(&address.to_string())
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        ready(Err(io::ErrorKind::Unsupported.into())).boxed()
    }
}

#[tokio::test]
async fn a_reply_without_end_is_aborted() {
    let server = registry().await;
    let client = client(options());
    for (part, source) in [("/manifests/", tag(&server)), ("/blobs/", tag(&server)), ("/file", web(&server, "/file"))] {
        server.intercept(move |request| request.path.contains(part).then_some(Reply::Endless));
        assert_fails(client.pull(&source).await, "source-invalid", "more than");
    }
    server.intercept(|request| match request.path.starts_with("/token") {
        true => Some(Reply::Endless),
        false => Some(Reply::status(401).header("www-authenticate", "Bearer realm=\"/token\"")),
    });
    assert_fails(client.pull(&tag(&server)).await, "source-invalid", "more than");
}

#[tokio::test]
async fn a_deeply_nested_reply_of_a_registry_is_refused() {
    let server = registry().await;
    for json in nested::json() {
        server.put(MANIFEST_PATH, format!(r#"{{"layers":[{{"annotations":{json}}}]}}"#));
        assert_fails(client(options()).pull(&tag(&server)).await, "source-invalid", "invalid manifest");
    }
}

#[tokio::test]
async fn a_deeply_nested_reply_of_a_web_server_is_refused() {
    let server = Server::registry();
    let client = client(options());
    let file = web(&server, "/file");
    server.put("/file", format!("format = 1\ncluster = {}\n", nested::toml()));
    let error = Descriptor::parse(&client.download(&file, 64 * 1024).await.unwrap().bytes).unwrap_err();
    assert!(error.code() == "descriptor-invalid" && error.to_string().contains("nested"), "{error}");

    let manifest = format!("name = {}\n", nested::toml());
    assert_eq!(Manifest::parse(&manifest).unwrap_err().code(), "manifest-syntax");
    for json in nested::json() {
        let content = format!("\x12eigenshift-release{{\"format\":1,\"manifest\":\"\",\"service\":{json}}}");
        // A custom section, whose length has three bytes in LEB128.
        let [low, middle, high] = [0, 7, 14].map(|shift| u8::try_from(content.len() >> shift & 0x7f).unwrap());
        server.put("/file", [COMPONENT, &[0, low | 0x80, middle | 0x80, high], content.as_bytes()].concat());
        assert_fails(client.pull(&file).await, "no-release", "corrupt");
    }
}

#[tokio::test]
async fn a_download_may_have_exactly_its_limit() {
    let server = Server::registry();
    server.put("/file", "12345");
    let client = client(options());
    assert_eq!(client.download(&web(&server, "/file"), 5).await.unwrap().bytes.len(), 5);
    assert_fails(client.download(&web(&server, "/file"), 4).await, "source-invalid", "more than 4 bytes");
}

#[tokio::test]
async fn a_stalled_reply_ends_at_the_earlier_of_the_two_timeouts() {
    let server = Server::registry();
    server.intercept(|_| Some(Reply::Stalled));
    let short = Duration::from_millis(50);
    for (options, fragment) in [
        (ClientOptions { stall_timeout: short, ..options() }, "stalled"),
        (ClientOptions { total_timeout: short, ..options() }, "did not finish"),
    ] {
        assert_fails(client(options).pull(&tag(&server)).await, "source-unavailable", fragment);
    }
}

#[tokio::test]
async fn five_redirects_are_followed_but_not_six() {
    let server = Server::registry();
    server.put("/hops/0", release(0).encode());
    server.intercept(|request| {
        let left: u32 = request.path.strip_prefix("/hops/")?.parse().ok()?;
        Some(Reply::redirect(left.checked_sub(1)?.to_string()))
    });
    let client = client(options());
    assert_eq!(client.pull(&web(&server, "/hops/5")).await.unwrap().release, release(0));
    assert_fails(client.pull(&web(&server, "/hops/6")).await, "source-invalid", "redirects too often");
}

#[tokio::test]
async fn loopback_is_reached_only_if_the_user_named_it() {
    let server = Server::registry();
    server.put("/file", release(0).encode());
    let source = web(&server, "/file");
    assert_fails(client(ClientOptions::default()).pull(&source).await, "source-invalid", "channel-addresses");
    assert!(server.requests().is_empty());
    assert_eq!(client(ClientOptions::default().allowing(&source)).pull(&source).await.unwrap().release, release(0));
}

#[tokio::test]
async fn no_redirect_token_server_or_upload_leads_to_a_private_address_or_to_plain_http() {
    let server = Server::registry();
    let (client, net) = FakeNet::client(&server, options());
    for (url, fragment) in [
        ("https://private.test/", "a private address"),
        ("http://public.test/", "does not use TLS"),
        ("http://localhost/", "does not use TLS"),
    ] {
        server.intercept(move |_| Some(Reply::redirect(url)));
        assert_fails(client.pull(&tag(&server)).await, "source-invalid", fragment);
        server
            .intercept(move |_| Some(Reply::status(401).header("www-authenticate", format!("Bearer realm=\"{url}\""))));
        assert_fails(client.pull(&tag(&server)).await, "source-invalid", fragment);
        server.intercept(move |_| Some(Reply::status(202).header("location", url)));
        assert_fails(client.push(&release(0), &tag(&server)).await, "source-invalid", fragment);
    }
    assert_eq!(net.dialled(), Vec::<String>::new());
}

#[tokio::test]
async fn the_checked_address_is_dialled_or_given_to_the_proxy() {
    let server = Server::registry();
    let source: Source = "oci://public.test/oracle:main".parse().unwrap();
    // The client needs an authority, and the machine may have none.
    let extra_roots = rcgen::generate_simple_self_signed(vec!["public.test".to_owned()]).unwrap().cert.pem();
    let options = ClientOptions { extra_roots, ..options() };
    let (direct, net) = FakeNet::client(&server, options.clone());
    assert_fails(direct.pull(&source).await, "source-unavailable", "refused");
    assert_eq!(net.dialled(), ["11.0.0.1:443"]);

    server.intercept(|_| Some(Reply::status(403)));
    let proxies = eigenshift_env::proxy::Proxies::all(server.url("").parse().unwrap());
    let (proxied, net) = FakeNet::client(&server, ClientOptions { proxies, ..options });
    assert_fails(proxied.pull(&source).await, "source-unavailable", "proxy");
    let request = &server.requests()[0];
    assert_eq!((request.method.as_str(), request.path.as_str()), ("CONNECT", "11.0.0.1:443"));
    assert_eq!(net.dialled(), Vec::<String>::new());
}
