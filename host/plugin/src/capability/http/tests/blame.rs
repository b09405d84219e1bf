//! Which failed requests are this node's failure, and which the service's.

use std::sync::atomic::{AtomicBool, Ordering};

use eigenshift_env::proxy::Proxies;
use rustix::io::Errno;

use super::*;

/// A [`Recorder`] with faults. The first label of a name says how its lookup ends.
struct Faulty {
    net: Recorder,
    /// How dialling an IPv4 and an IPv6 address fails.
    errors: [Option<Errno>; 2],
    has_recovered: AtomicBool,
}

impl Net for Faulty {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        self.dial(authority.parse().unwrap())
    }

    fn resolve(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let found = self.net.resolve(host, port);
        let kind = match host.split('.').next().unwrap() {
            "nxdomain" => io::ErrorKind::NotFound,
            "servfail" => io::ErrorKind::TimedOut,
            "once" if !self.has_recovered.swap(true, Ordering::Relaxed) => io::ErrorKind::TimedOut,
            "emfile" => io::ErrorKind::Other,
            "silent" => return std::future::pending().boxed(),
            _ => return found,
        };
        std::future::ready(Err(io::Error::from(kind))).boxed()
    }

    fn is_own(&self, _: IpAddr) -> bool {
        false
    }

    fn dial(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        match self.errors[usize::from(address.is_ipv6())] {
            Some(errno) => std::future::ready(Err(io::Error::from(errno))).boxed(),
            None => self.net.dial(address),
        }
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        self.net.listen(address)
    }
}

fn faulty(net: &Recorder, errors: [Option<Errno>; 2], policy: HttpPolicy) -> Client {
    let net = Arc::new(Faulty { net: net.clone(), errors, has_recovered: AtomicBool::new(false) });
    Client::new(&Env { net, clock: Arc::new(SimClock::default()), ..Env::real() }, policy)
}

/// Requests the first of the allowed URLs, which must fail. Returns the code of this node's failure, or `service`.
async fn culprit(client: &Client, allow: &[&str]) -> String {
    let limits = Arc::new(Http { allow: rules(allow), ..limits() });
    let hint = ErrorHint::default();
    let exchange = Exchange {
        target: client.decide(&limits, "GET", allow[0]).unwrap(),
        request: get(allow[0]),
        options: RequestOptions::default(),
        call: Arc::new(CallRequests::new(&limits, 1, Arc::default(), hint.clone())),
        limits,
        redactor: Arc::default(),
    };
    assert!(client.send(exchange).await.is_err(), "{allow:?}");
    let Some(error) = hint.aborted() else { return "service".to_owned() };
    assert!(error.is_transient() && !error.to_string().contains(PROXY), "{error}");
    error.to_string().split(": ").nth(1).unwrap().to_owned()
}

const API: &str = "http://api.example.org";

#[tokio::test(start_paused = true)]
async fn a_dead_name_is_the_services_failure_only_while_the_resolver_works() {
    for (allow, expected) in [
        (&["http://nxdomain.example.org"][..], "service"),
        (&["http://servfail.example.org", API], "service"),
        (&["http://silent.example.org", "http://silent.example.com", API], "service"),
        (&["http://servfail.example.org", "http://servfail.example.com"], "egress-resolver"),
        (&["http://silent.example.org", "http://silent.example.com"], "egress-resolver"),
        (&["http://servfail.example.org"], "egress-resolver"),
        (&["http://once.example.org", API], "egress-resolver"),
        (&["http://emfile.example.org", API], "egress-resolver"),
    ] {
        let client = faulty(&Recorder::new(replying(HELLO).0), [None; 2], HttpPolicy::default());
        assert_eq!(culprit(&client, allow).await, expected, "{allow:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_name_whose_lookups_hang_does_not_starve_the_others() {
    let client = Arc::new(faulty(&Recorder::new(replying(HELLO).0), [None; 2], HttpPolicy::default()));
    for _ in 0..10 {
        assert_eq!(culprit(&client, &["http://silent.example.org", API]).await, "service");
    }
    fetch(&client, limits(), get(API)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_resolver_is_probed_only_with_names_that_the_operator_allows() {
    let net = Recorder::new(replying(HELLO).0);
    let allow = ["http://servfail.example.org", API];
    let client = faulty(&net, [None; 2], HttpPolicy { allow: Some(rules(&allow[..1])), ..HttpPolicy::default() });
    assert_eq!(culprit(&client, &allow).await, "egress-resolver");
    assert_eq!(*net.looked_up.lock(), ["servfail.example.org"]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_connection_is_the_nodes_failure_if_it_has_no_socket_or_no_route() {
    for (errors, expected) in [
        ([Some(Errno::CONNREFUSED), Some(Errno::NETUNREACH)], "service"),
        ([Some(Errno::HOSTUNREACH), Some(Errno::NETUNREACH)], "service"),
        ([Some(Errno::CONNREFUSED), None], "service"),
        ([Some(Errno::NETUNREACH), Some(Errno::ADDRNOTAVAIL)], "egress-network"),
        ([Some(Errno::MFILE), Some(Errno::CONNREFUSED)], "egress-network"),
        ([Some(Errno::MFILE), None], "egress-network"),
    ] {
        let net = Recorder::new(replying(HELLO).0).resolving_to(&[&[SILENT, PUBLIC]]);
        assert_eq!(culprit(&faulty(&net, errors, HttpPolicy::default()), &[API]).await, expected, "{errors:?}");
    }
}

/// A proxy with these replies to `CONNECT` and to `OPTIONS *`. With `None`, it stays silent.
fn proxy(connect: Option<&'static str>, options: Option<&'static str>) -> Serve {
    Arc::new(move |mut stream| {
        async move {
            let is_probe = head(&mut stream).await.starts_with("OPTIONS * ");
            let reply = if is_probe { options } else { connect };
            match reply {
                Some(reply) => stream.write_all(format!("HTTP/1.1 {reply} X\r\n\r\n").as_bytes()).await.unwrap(),
                None => std::future::pending().await,
            }
        }
        .boxed()
    })
}

#[tokio::test(start_paused = true)]
async fn a_failing_proxy_is_the_nodes_failure_and_a_dead_service_behind_it_is_not() {
    let policy = HttpPolicy { proxies: Proxies::all(PROXY.parse().unwrap()), ..HttpPolicy::default() };
    let alive = Some("400");
    for (error, connect, options, expected) in [
        (None, Some("502"), None, "service"),
        (None, Some("503"), None, "service"),
        (None, Some("504"), None, "service"),
        (None, None, alive, "service"),
        // The tunnel closes before the service's response.
        (None, Some("200"), alive, "service"),
        (None, Some("200"), None, "egress-proxy"),
        (None, None, None, "egress-proxy"),
        (None, Some("407"), alive, "egress-proxy"),
        (None, Some("403"), alive, "egress-proxy"),
        (None, Some("not a status"), alive, "egress-proxy"),
        (Some(Errno::CONNREFUSED), None, alive, "egress-proxy"),
    ] {
        let net = Recorder::new(proxy(connect, options));
        let client = faulty(&net, [error; 2], policy.clone());
        assert_eq!(culprit(&client, &[API]).await, expected, "{error:?}, {connect:?}, {options:?}");
        assert!(net.dialled().iter().all(|address| address == PROXY));
    }
}
