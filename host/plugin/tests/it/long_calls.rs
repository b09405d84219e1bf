//! Long calls, and the operator's limits for one AVS. The service is simulated in memory.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_env::{Clock, Env, Listener, Net, Pool, Stream};
use eigenshift_plugin::{Grants, Host, HostOptions, LoadError, Plugin, Tenant, TenantLimits, TenantOptions};
use eigenshift_testing::sandbox::asking::asking;
use eigenshift_testing::sandbox::fixtures::{chain, task, until};
use eigenshift_types::Bytes;
use eigenshift_types::logic::CallError;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// A network that hands each connection to the test, and a clock that only the test advances.
struct World {
    connections: mpsc::UnboundedSender<DuplexStream>,
    seconds: AtomicU64,
}

impl Net for World {
    fn connect(&self, authority: &str) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        panic!("{authority} is dialled by its name");
    }

    fn resolve(&self, _: &str, port: u16) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        std::future::ready(Ok(vec![SocketAddr::from(([93, 184, 216, 34], port))])).boxed()
    }

    fn is_own(&self, _: IpAddr) -> bool {
        false
    }

    fn dial(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Stream>>> {
        let (near, far) = tokio::io::duplex(1024);
        self.connections.send(far).unwrap();
        std::future::ready(Ok(Box::new(near) as Box<dyn Stream>)).boxed()
    }

    fn listen(&self, _: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        panic!("nobody listens");
    }
}

impl Clock for World {
    fn unix_ms(&self) -> u64 {
        self.seconds.load(Ordering::SeqCst) * 1000
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.unix_ms())
    }
}

type Call = JoinHandle<Result<Vec<Bytes>, CallError>>;

/// A host with the default slots and memory, and one guest thread of each kind.
struct Node {
    host: Host,
    world: Arc<World>,
    connections: mpsc::UnboundedReceiver<DuplexStream>,
}

impl Node {
    fn new() -> Self {
        let (sender, connections) = mpsc::unbounded_channel();
        let world = Arc::new(World { connections: sender, seconds: AtomicU64::new(0) });
        let env = Env { net: world.clone(), clock: world.clone(), ..Env::real() };
        let options = HostOptions { guest_threads: 1, slot_wait: Duration::from_millis(50), ..HostOptions::default() };
        Self { host: Host::new(options, &env).unwrap(), world, connections }
    }

    fn tenant(&self, change: impl FnOnce(&mut TenantLimits)) -> Tenant {
        let tenant = self.host.tenant_with(TenantOptions::default());
        let mut limits = tenant.limits();
        change(&mut limits);
        tenant.set_limits(limits);
        tenant
    }

    /// Loads a guest that responds with the service's reply, or with a fallback after any HTTP error.
    async fn load(&self, tenant: &Tenant, seconds: u64) -> Result<Plugin, LoadError> {
        let mut guest = asking("api.example.org");
        let limits = format!("[limits]\ntime = \"{seconds}s\"\nmemory-bytes = 16777216");
        guest.manifest = format!("{}timeout = \"{seconds}s\"\n", guest.manifest.replace("[limits]", &limits));
        self.host.load_for(tenant, guest.bundle(), &Grants::all()).await
    }

    /// Starts a call, and waits until the service has its request.
    async fn start(&mut self, plugin: &Plugin) -> (Call, DuplexStream) {
        let plugin = plugin.clone();
        let mut call = tokio::spawn(async move { plugin.on_task_request(&task(), chain()).await });
        let mut stream = tokio::select! {
            stream = self.connections.recv() => stream.unwrap(),
            ended = &mut call => panic!("no request was sent: {ended:?}"),
        };
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        (call, stream)
    }
}

async fn finish((call, mut stream): (Call, DuplexStream)) {
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 6\r\n\r\nanswer").await.unwrap();
    assert_eq!(call.await.unwrap().unwrap()[0].to_vec(), b"answer");
}

#[tokio::test]
async fn waiting_calls_hold_no_thread_slot_or_connection_that_other_calls_need() {
    let mut node = Node::new();
    let tenant = node.tenant(|_| ());
    let slow = node.load(&tenant, 900).await.unwrap();
    assert_eq!(slow.long_call_capacity(), 32);
    let mut calls = Vec::new();
    for _ in 0..32 {
        calls.push(node.start(&slow).await);
    }
    assert_eq!(slow.on_task_request(&task(), chain()).await, Err(CallError::Busy));
    node.world.seconds.store(899, Ordering::SeqCst);
    slow.on_submit_task_to_leader(&task(), &[]).await.unwrap();
    let neighbour = node.tenant(|_| ());
    for (tenant, seconds) in [(&tenant, 10), (&neighbour, 10), (&neighbour, 900)] {
        let other = node.load(tenant, seconds).await.unwrap();
        finish(node.start(&other).await).await;
    }
    for call in calls {
        finish(call).await;
    }
}

#[tokio::test]
async fn a_timeout_or_a_cancellation_frees_socket_and_slot_of_a_silent_or_stalled_service() {
    let mut node = Node::new();
    let plugin = node.load(&node.tenant(|_| ()), 900).await.unwrap();
    for sent in ["", "HTTP/1.1 200 OK\r\ncontent-length: 900\r\n\r\n"] {
        for is_cancelled in [false, true] {
            let (call, mut stream) = node.start(&plugin).await;
            stream.write_all(sent.as_bytes()).await.unwrap();
            // Lets the guest read the head. The outcome is the same if it has not.
            tokio::time::sleep(Duration::from_millis(20)).await;
            if is_cancelled {
                call.abort();
            } else {
                node.world.seconds.fetch_add(900, Ordering::SeqCst);
                assert_eq!(call.await.unwrap(), Err(CallError::Deadline));
            }
            stream.read_to_end(&mut Vec::new()).await.unwrap();
            until("the slot is free", || plugin.usage().calls_running == 0).await;
        }
    }
}

#[tokio::test]
async fn the_operator_caps_time_and_concurrent_calls_but_not_short_callbacks() {
    let mut node = Node::new();
    let tenant = node.tenant(|limits| {
        limits.max_time = Duration::from_secs(600);
        limits.max_concurrent_calls = Some(1);
    });
    let refused = node.load(&tenant, 601).await.unwrap_err();
    assert_eq!(refused, LoadError::LimitNotGranted { limit: "time", wanted: 601, granted: 600 });
    for seconds in [10, 600] {
        let plugin = node.load(&tenant, seconds).await.unwrap();
        assert_eq!(plugin.long_call_capacity(), 1);
        let call = node.start(&plugin).await;
        assert_eq!(plugin.on_task_request(&task(), chain()).await, Err(CallError::Busy));
        plugin.on_submit_task_to_leader(&task(), &[]).await.unwrap();
        finish(call).await;
    }
}

#[tokio::test]
async fn an_explicit_http_concurrency_bounds_long_calls_even_at_the_default_value() {
    let node = Node::new();
    let tenant = node.tenant(|limits| limits.strict_http_concurrency = true);
    assert_eq!(node.load(&tenant, 900).await.unwrap().long_call_capacity(), 16);
}

#[tokio::test]
async fn an_exhausted_daily_budget_yields_no_fallback_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::new();
    let [first, restarted] = [(); 2].map(|()| {
        let tenant = node.tenant(|limits| limits.max_http_requests_per_day = Some(1));
        tenant.persist_http_count(directory.path().join("count"), Pool::inline());
        tenant
    });
    let plugin = node.load(&first, 900).await.unwrap();
    finish(node.start(&plugin).await).await;
    let shadow = node.host.shadow_of(&first, TenantOptions::default(), true);
    for (tenant, seconds) in [(&first, 900), (&first, 10), (&shadow, 900), (&restarted, 900)] {
        let plugin = node.load(tenant, seconds).await.unwrap();
        let error = plugin.on_task_request(&task(), chain()).await.unwrap_err();
        let text = error.to_string();
        assert!(
            error.is_transient() && text.contains("max-http-requests-per-day") && text.contains("86400 s"),
            "{text}"
        );
        until("the slot is free", || plugin.usage().calls_running == 0).await;
    }
    assert!(node.connections.try_recv().is_err());
    node.world.seconds.store(86_400, Ordering::SeqCst);
    finish(node.start(&plugin).await).await;
}
