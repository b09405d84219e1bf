//! HTTP/2 over mutual TLS 1.3 between hosts. All groups of a host share one listener and its connections.

mod client;
mod error;
mod reverse;
pub(crate) mod rpc;
mod server;
mod tls;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::join::OUTBOUND_RAFT_URL;
use eigenshift_types::{AvsId, NodeId, NodeKey, NodePublicKey};
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use crate::error::Error;
use crate::peers::PeerBook;
use crate::raft::Member;
use crate::store::Identity;
use client::Client;
pub(crate) use client::{CallError, Lane};
use reverse::Dialer;
use rpc::{Call, CallReply, CallResult, Refusal, Request, code};
use server::Server;
use tls::Credentials;

/// A host whose groups have at most this many distinct members keeps its idle connections, so that no task waits for a handshake.
const MAX_MESH_HOSTS: usize = 32;
/// A host with more peers closes a connection that it has not used during a whole such interval.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(15);

/// How hosts authenticate each other.
pub enum Security<'a> {
    /// Mutual TLS 1.3 with this node key. Only keys in the groups' [`PeerBook`]s are accepted.
    Tls(&'a NodeKey),
    /// Plain text on loopback, for development. Senders are not authenticated.
    InsecureLoopback,
}

pub struct TransportOptions<'a> {
    /// The address to listen on. Port 0 picks a free port.
    pub listen: SocketAddr,
    pub security: Security<'a>,
}

/// A host's connections to its peers, for all its groups. Clones share it. It stops at [`Transport::stop`], or when
/// the last clone is dropped. Every running group has a clone.
#[derive(Clone)]
pub struct Transport(Arc<TransportInner>);

eigenshift_env::thread_safe!(Transport: 0);

struct TransportInner {
    /// `None` without a listener.
    address: Option<SocketAddr>,
    secure: bool,
    client: Client,
    routes: Arc<Routes>,
    stop: watch::Sender<bool>,
    /// The accept loop or, on a host without a listener, the loop that opens reversed connections. It ends when the transport has stopped.
    listening: Mutex<Option<JoinHandle<()>>>,
}

impl Drop for TransportInner {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}

/// The receiving side of a group: who may call it, and how it replies.
pub(crate) trait Handler: Send + Sync {
    fn group(&self) -> &AvsId;
    fn identity(&self) -> &Identity;
    fn book(&self) -> &PeerBook;
    /// Reports that the group's list of members may be out of date.
    fn recheck_members(&self);
    fn hears_leader(&self) -> bool;
    /// Returns the members that may need to call this node. An outbound-only node keeps a reversed connection open to each of them.
    fn callers(&self) -> Vec<Member>;
    /// Reports that a connection which a peer opened has closed. The key is `None` in insecure mode.
    fn connection_closed(&self, key: Option<&NodePublicKey>);
    /// Handles a call from an authenticated member.
    fn handle(&self, from: NodeId, call: Call) -> BoxFuture<'_, CallResult>;
}

/// The groups of this host. They decide who may connect and send requests.
#[derive(Default)]
pub(super) struct Routes {
    groups: RwLock<BTreeMap<AvsId, Arc<dyn Handler>>>,
}

impl Routes {
    /// Whether the owner of this key may connect.
    fn may_connect(&self, key: &NodePublicKey) -> bool {
        let groups = self.groups.read();
        let is_known = groups.values().any(|endpoint| endpoint.book().may_connect(key));
        if !is_known {
            // The peer may be a member that joined while this host was offline. Each group asks its known members for the current
            // membership.
            for endpoint in groups.values() {
                endpoint.recheck_members();
            }
        }
        is_known
    }

    fn largest_group_size(&self) -> usize {
        self.groups.read().values().map(|endpoint| endpoint.book().len()).max().unwrap_or_default()
    }

    /// Whether the groups have more than [`MAX_MESH_HOSTS`] distinct members.
    fn has_many_hosts(&self) -> bool {
        let mut hosts = BTreeSet::new();
        self.groups.read().values().any(|endpoint| {
            hosts.extend(endpoint.book().select(|peer| Some(peer.key)));
            hosts.len() > MAX_MESH_HOSTS
        })
    }

    fn connection_closed(&self, key: Option<&NodePublicKey>) {
        for endpoint in self.groups.read().values() {
            endpoint.connection_closed(key);
        }
    }

    /// Returns the peers that may need to call this host, each with all URLs that the groups have for it.
    fn callers(&self) -> BTreeMap<NodePublicKey, BTreeSet<Arc<str>>> {
        let mut hosts: BTreeMap<NodePublicKey, BTreeSet<Arc<str>>> = BTreeMap::new();
        for endpoint in self.groups.read().values() {
            if !endpoint.hears_leader() {
                // The leader may have joined while this host was offline, and cannot call this host until this host dials it.
                endpoint.recheck_members();
            }
            for member in endpoint.callers() {
                hosts.entry(member.key).or_default().insert(member.url);
            }
        }
        hosts
    }

    /// Returns the group that a request is for, if the sender may send it.
    fn route(&self, key: Option<&NodePublicKey>, request: &Request) -> Result<Arc<dyn Handler>, Refusal> {
        let endpoint = self.groups.read().get(&request.group).cloned();
        let endpoint = endpoint.ok_or_else(|| Refusal::new(code::UNKNOWN_GROUP, "this host does not run the group"))?;
        let identity = endpoint.identity();
        if request.cluster != identity.cluster {
            return Err(Refusal::new(code::WRONG_CLUSTER, "this node belongs to another cluster"));
        }
        if request.epoch != identity.epoch {
            return Err(Refusal::new(code::WRONG_EPOCH, format!("this node is in epoch {}", identity.epoch)));
        }
        if request.to != identity.node {
            return Err(Refusal::new(code::WRONG_RECEIVER, format!("this is node {}", identity.node)));
        }
        match endpoint.book().get(request.from) {
            Some(peer) if request.from != identity.node && key.is_none_or(|key| *key == peer.key) => Ok(endpoint),
            Some(_) => Err(Refusal::new(code::WRONG_SENDER, format!("you are not node {}", request.from))),
            None if endpoint.book().is_former(request.from) => {
                Err(Refusal::new(code::REMOVED, "you were removed from the cluster"))
            }
            None => {
                endpoint.recheck_members();
                Err(Refusal::new(code::STRANGER, format!("node {} is not a member", request.from)))
            }
        }
    }
}

/// Runs until the transport stops. Without this, rotating aggregators would leave each member connected to all others.
async fn close_idle_connections(env: Env, client: Client, routes: Arc<Routes>, mut stop: watch::Receiver<bool>) {
    loop {
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            () = env.clock.sleep(IDLE_SWEEP_INTERVAL) => {}
        }
        if routes.has_many_hosts() {
            client.close_unused();
        }
    }
}

impl Transport {
    /// Starts listening for connections from peers.
    #[eigenshift_env::boxed]
    pub async fn start<'a>(options: TransportOptions<'a>, env: &'a Env) -> Result<Self, Error> {
        let credentials = match options.security {
            Security::Tls(key) => Some(Arc::new(Credentials::new(key)?)),
            Security::InsecureLoopback if options.listen.ip().is_loopback() => None,
            Security::InsecureLoopback => return Err(Error::PlainTextOffLoopback(options.listen)),
        };
        let routes = Arc::new(Routes::default());
        let acceptor = match &credentials {
            None => None,
            Some(credentials) => {
                let routes = Arc::clone(&routes);
                Some(TlsAcceptor::from(credentials.server(Arc::new(move |key| routes.may_connect(key)))?))
            }
        };
        let listener = env.net.listen(options.listen).await?;
        let address = Some(listener.local_addr());
        let (stop, stopped) = watch::channel(false);
        let secure = credentials.is_some();
        let client = Client::new(env.clone(), credentials);
        env.spawn(close_idle_connections(env.clone(), client.clone(), Arc::clone(&routes), stopped.clone()));
        let reversed_connections = Arc::clone(&client.reversed_connections);
        let server = Arc::new(Server::new(env.clone(), Arc::clone(&routes), acceptor, stopped, reversed_connections));
        let listening = Mutex::new(Some(env.spawn(server.run(listener))));
        Ok(Self(Arc::new(TransportInner { address, secure, client, routes, stop, listening })))
    }

    /// Starts without a listener. The transport keeps a connection open to each voter of its groups, and serves their calls on it.
    pub fn outbound_only(key: &NodeKey, env: &Env) -> Result<Self, Error> {
        let credentials = Arc::new(Credentials::new(key)?);
        let routes = Arc::new(Routes::default());
        let (stop, stopped) = watch::channel(false);
        let client = Client::new(env.clone(), Some(Arc::clone(&credentials)));
        env.spawn(close_idle_connections(env.clone(), client.clone(), Arc::clone(&routes), stopped.clone()));
        let server = Arc::new(Server::new(env.clone(), Arc::clone(&routes), None, stopped.clone(), Arc::default()));
        let dialer = Arc::new(Dialer { env: env.clone(), routes: Arc::clone(&routes), server, credentials });
        let listening = Mutex::new(Some(env.spawn(dialer.run(stopped))));
        Ok(Self(Arc::new(TransportInner { address: None, secure: true, client, routes, stop, listening })))
    }

    /// The listener's address, or `0.0.0.0:0` if there is none.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.0.address.unwrap_or(SocketAddr::from(([0, 0, 0, 0], 0)))
    }

    /// The URL for [`crate::Peer::raft_url`] if peers can reach [`Transport::local_addr`].
    #[must_use]
    pub fn local_url(&self) -> String {
        let Some(address) = self.0.address else { return OUTBOUND_RAFT_URL.to_owned() };
        format!("{}://{address}", if self.0.secure { "https" } else { "http" })
    }

    /// Stops listening, closes the connections that peers opened, and makes no more calls.
    pub fn stop(&self) {
        self.0.stop.send_replace(true);
    }

    /// Stops as [`Transport::stop`] does, and waits until another transport can listen at the same address.
    #[eigenshift_env::boxed]
    pub async fn shutdown(&self) {
        self.stop();
        let listening = self.0.listening.lock().take();
        if let Some(listening) = listening {
            // An error means that the loop has already ended abnormally.
            let _ = listening.await;
        }
    }

    pub(crate) fn register(&self, endpoint: Arc<dyn Handler>) -> Result<(), Error> {
        let mut groups = self.0.routes.groups.write();
        if groups.contains_key(endpoint.group()) {
            return Err(Error::AlreadyRunning(endpoint.group().clone()));
        }
        groups.insert(endpoint.group().clone(), endpoint);
        Ok(())
    }

    pub(crate) fn deregister(&self, endpoint: &dyn Handler) {
        let mut groups = self.0.routes.groups.write();
        if groups.get(endpoint.group()).is_some_and(|registered| std::ptr::addr_eq(Arc::as_ptr(registered), endpoint)) {
            groups.remove(endpoint.group());
        }
    }

    pub(crate) async fn call(
        &self,
        to: &Member,
        lane: Lane,
        request: &Request,
        timeout: Duration,
    ) -> Result<CallReply, CallError> {
        if *self.0.stop.borrow() {
            return Err(CallError::Unreachable("the transport is stopped".into()));
        }
        self.0.client.call(to, lane, request, timeout).await
    }
}
