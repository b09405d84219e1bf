//! Clusters for the tests.

use std::future::Future;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{
    CommittedEntry, EntryPayload, Group, GroupOptions, Leadership, MachineError, MembershipError, Peer, PeerBook,
    Security, StateMachine, Store, Timing, Transport, TransportOptions,
};
use eigenshift_env::Env;
use eigenshift_env::sim::{Slowness, World};
use eigenshift_types::{AvsId, B256, ClusterId, Epoch, NodeId, NodeKey, frame};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::sync::watch;

/// A time limit that no step reaches, even on a loaded machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

pub const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(800),
    election_max: Duration::from_millis(1600),
};

/// For real clusters whose leader must stay: no stall of the machine is as long as an election timeout.
pub const NO_ELECTIONS: Timing = Timing {
    heartbeat: Duration::from_millis(500),
    election_min: Duration::from_secs(30),
    election_max: Duration::from_secs(60),
};

/// How long a simulated message or disk write takes. With zero, a retry loop could stop the paused clock.
const LATENCY: Duration = Duration::from_millis(1);

/// A simulated node listens on this port plus its id. A free port could be that of a crashed node.
const BASE_PORT: u16 = 7000;

/// A node that is to listen here is outbound-only.
pub const NO_LISTENER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// A command that the state machine's check refuses.
pub const INVALID: &[u8] = b"invalid";

/// Waits for `work`. Fails the test if it does not end in time.
pub async fn soon<T>(what: &str, work: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_TIMEOUT, work).await.unwrap_or_else(|_| panic!("{what} did not happen"))
}

/// What a node's state machine has applied and restored.
#[derive(Default)]
pub struct History {
    pub commands: Vec<Bytes>,
    /// The voters and the learners of each membership.
    pub memberships: Vec<(Vec<u64>, Vec<u64>)>,
    pub restores: usize,
}

/// Keeps every command. The reply is the number of commands so far.
struct Recorder {
    history: Arc<Mutex<History>>,
    /// A simulation runs everything on the runtime.
    simulated: bool,
}

impl StateMachine for Recorder {
    fn check(command: &[u8]) -> Result<(), MachineError> {
        if command == INVALID { Err("this command is not valid".into()) } else { Ok(()) }
    }

    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Vec<Bytes> {
        let on_runtime = tokio::runtime::Handle::try_current().is_ok();
        assert!(self.simulated || !on_runtime, "called on a thread of the async runtime");
        let mut history = self.history.lock();
        let one = |entry: CommittedEntry| match entry.payload {
            EntryPayload::Blank => Bytes::new(),
            EntryPayload::Command(command) => {
                assert_ne!(command, "panic", "told to panic");
                history.commands.push(command);
                Bytes::from(history.commands.len().to_string())
            }
            EntryPayload::Membership { voters, learners } => {
                let ids = |nodes: std::collections::BTreeSet<NodeId>| nodes.into_iter().map(|node| node.0).collect();
                history.memberships.push((ids(voters), ids(learners)));
                Bytes::new()
            }
        };
        entries.into_iter().map(one).collect()
    }

    fn snapshot(&self) -> Vec<u8> {
        frame::encode(1, &self.history.lock().commands)
    }

    fn restore(&mut self, bytes: &[u8]) -> Result<(), MachineError> {
        let mut history = self.history.lock();
        history.commands = frame::decode(1, bytes, 64 << 20)?;
        history.restores += 1;
        Ok(())
    }

    fn blank(&self) -> Box<dyn StateMachine> {
        Box::new(Self { history: Arc::default(), simulated: self.simulated })
    }

    fn approved_members(&self) -> Option<eigenshift_consensus::ApprovedMembers> {
        None
    }

    fn approved_digest(&self) -> B256 {
        B256::ZERO
    }

    fn approved_digest_in(_snapshot: &[u8]) -> Result<B256, MachineError> {
        Ok(B256::ZERO)
    }
}

/// The settings that all nodes of a cluster share.
#[derive(Clone)]
pub struct ClusterOptions {
    pub avs: AvsId,
    pub cluster: ClusterId,
    pub epoch: Epoch,
    pub snapshot_every: u64,
    pub keep_logs: u64,
    pub secure: bool,
    pub timing: Timing,
    /// `None` uses real files, sockets and clocks.
    pub world: Option<World>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            avs: "oracle".parse().unwrap(),
            cluster: ClusterId(B256::repeat_byte(1)),
            epoch: Epoch(0),
            snapshot_every: 1000,
            keep_logs: 1000,
            secure: true,
            timing: TIMING,
            world: None,
        }
    }
}

impl ClusterOptions {
    /// For a test with a paused clock.
    pub fn simulated() -> Self {
        Self { world: Some(World::steady(LATENCY)), ..Self::default() }
    }
}

pub fn key_of(seed: u8) -> NodeKey {
    NodeKey::from_seed(&[seed; 32])
}

pub fn loopback() -> SocketAddr {
    "127.0.0.1:0".parse().unwrap()
}

/// A running node. Its files stay after it is dropped.
pub struct Node {
    pub id: NodeId,
    pub options: ClusterOptions,
    pub group: Group,
    pub history: Arc<Mutex<History>>,
    seed: u8,
    env: Env,
    store: Store,
    transport: Transport,
    directory: PathBuf,
}

pub struct StoppedNode {
    id: NodeId,
    seed: u8,
    /// Holds the files of a simulated node.
    env: Env,
    options: ClusterOptions,
    address: SocketAddr,
    directory: PathBuf,
}

impl Node {
    /// Starts node `id` with the key of `seed`.
    pub async fn start(
        options: &ClusterOptions,
        id: u64,
        seed: u8,
        mut listen: SocketAddr,
        directory: &Path,
        book: PeerBook,
    ) -> Self {
        let env = match &options.world {
            Some(world) => {
                world.slow_down(id, Slowness { disk: LATENCY, ..Slowness::default() });
                if listen.port() == 0 {
                    listen.set_port(BASE_PORT + u16::try_from(id).unwrap());
                }
                Env::simulated(world, id)
            }
            None => Env::real(),
        };
        Self::start_in(env, options, id, seed, listen, directory, book).await
    }

    async fn start_in(
        env: Env,
        options: &ClusterOptions,
        id: u64,
        seed: u8,
        listen: SocketAddr,
        directory: &Path,
        book: PeerBook,
    ) -> Self {
        let store = Store::open(&env, directory).unwrap();
        let key = key_of(seed);
        let security = if options.secure { Security::Tls(&key) } else { Security::InsecureLoopback };
        let transport = if listen.ip().is_unspecified() {
            Transport::outbound_only(&key, &env).unwrap()
        } else {
            Transport::start(TransportOptions { listen, security }, &env).await.unwrap()
        };
        let history = Arc::new(Mutex::new(History::default()));
        let group_options = GroupOptions {
            avs: options.avs.clone(),
            cluster: options.cluster,
            epoch: options.epoch,
            node: NodeId(id),
            key: Arc::new(key_of(seed)),
            has_voted: false,
            min_absence: Duration::ZERO,
            timing: options.timing,
            snapshot_every: options.snapshot_every,
            keep_logs: options.keep_logs,
            peers: book,
        };
        let recorder = Recorder { history: Arc::clone(&history), simulated: options.world.is_some() };
        let group = Group::start(group_options, &store, &transport, recorder, &env).await.unwrap();
        Self {
            id: NodeId(id),
            options: options.clone(),
            group,
            history,
            seed,
            env,
            store,
            transport,
            directory: directory.to_owned(),
        }
    }

    pub fn peer(&self) -> Peer {
        Peer { node: self.id, raft_url: self.transport.local_url(), key: key_of(self.seed).public() }
    }

    pub fn url(&self) -> String {
        self.transport.local_url()
    }

    pub fn commands(&self) -> Vec<Bytes> {
        self.history.lock().commands.clone()
    }

    pub async fn leadership(&self, what: &str, wanted: impl FnMut(&Leadership) -> bool) -> Leadership {
        *soon(what, self.group.leadership().wait_for(wanted)).await.unwrap()
    }

    pub async fn leads(&self) {
        self.leadership("leading", |seen| seen.ready).await;
    }

    pub async fn applied(&self, index: u64) {
        soon("applying", self.group.applied_index().wait_for(|applied| *applied >= Some(index))).await.unwrap();
    }

    /// Makes a learner a voter. On a busy machine, the learner may be silent for longer than the leader allows.
    pub async fn promote(&self, learner: NodeId) {
        soon("a promotion", async {
            while let Err(error) = self.group.promote(learner).await {
                assert!(matches!(error, MembershipError::NotCaughtUp { .. }), "{error}");
                tokio::time::sleep(TIMING.heartbeat).await;
            }
        })
        .await;
    }

    /// Proposes to the leader and repeats that until it succeeds. An election may be in progress.
    pub async fn propose(&self, command: &str) -> u64 {
        let mut leadership = self.group.leadership();
        soon("a proposal", async {
            loop {
                leadership.wait_for(|seen| seen.leader.is_some()).await.unwrap();
                match self.group.propose_at_leader(Bytes::copy_from_slice(command.as_bytes())).await {
                    Ok(applied) => return applied.index,
                    Err(error) => {
                        // Wait for a new leader, but not longer than one heartbeat.
                        let _ = tokio::time::timeout(TIMING.heartbeat, leadership.changed()).await;
                        eprintln!("{command}: {error}");
                    }
                }
            }
        })
        .await
    }

    /// Stops the node as a crash would: at once and without telling the others.
    pub async fn crash(self) -> StoppedNode {
        let Self { id, options, group, seed, env, store, transport, directory, .. } = self;
        let address = transport.local_addr();
        transport.stop();
        group.kill();
        // A restart needs the address.
        soon("closing the listener", transport.shutdown()).await;
        drop((group, transport));
        soon("closing the files", store.close()).await;
        StoppedNode { id, seed, env, options, address, directory }
    }
}

impl StoppedNode {
    pub async fn restart(self) -> Node {
        let Self { id, seed, env, options, address, directory } = self;
        Node::start_in(env, &options, id.0, seed, address, &directory, PeerBook::default()).await
    }
}

pub struct Cluster {
    pub options: ClusterOptions,
    pub directory: TempDir,
}

impl Cluster {
    pub fn new(options: ClusterOptions) -> Self {
        Self { options, directory: TempDir::new().unwrap() }
    }

    pub async fn first(&self) -> Node {
        self.first_at(None).await
    }

    /// Bootstraps the cluster. The first node advertises `url`.
    pub async fn first_at(&self, url: Option<&str>) -> Node {
        let node =
            Node::start(&self.options, 1, 1, loopback(), &self.directory.path().join("1"), PeerBook::default()).await;
        let peer = node.peer();
        let raft_url = url.map_or(peer.raft_url, str::to_owned);
        node.group.bootstrap(Peer { raft_url, ..peer }).await.unwrap();
        node.leads().await;
        node
    }

    pub async fn learner(&self, id: u64, leader: &Node) -> Node {
        self.join(id, u8::try_from(id).unwrap(), loopback(), leader).await
    }

    pub async fn outbound_only(&self, id: u64, leader: &Node) -> Node {
        self.join(id, u8::try_from(id).unwrap(), NO_LISTENER, leader).await
    }

    /// The node's operator joins again: the address and the key are the same, the node's id is not.
    pub async fn join_again(&self, former: StoppedNode, id: u64, leader: &Node) -> Node {
        self.join(id, former.seed, former.address, leader).await
    }

    /// Starts a node and adds it as a learner. Its peer book contains the members, as after a reply to a join request.
    async fn join(&self, id: u64, seed: u8, listen: SocketAddr, leader: &Node) -> Node {
        let book = PeerBook::default();
        let known = leader.group.peers();
        book.set(known.as_of().unwrap(), known.members());
        let directory = self.directory.path().join(id.to_string());
        let node = Node::start(&self.options, id, seed, listen, &directory, book).await;
        leader.group.add_learner(node.peer()).await.unwrap();
        let caught_up = leader.group.health().last_log.unwrap();
        node.applied(caught_up).await;
        node
    }

    pub async fn voter(&self, id: u64, leader: &Node) -> Node {
        let node = self.learner(id, leader).await;
        leader.promote(node.id).await;
        node
    }

    /// Three voters; the first leads.
    pub async fn three(&self) -> [Node; 3] {
        let first = self.first().await;
        let second = self.voter(2, &first).await;
        let third = self.voter(3, &first).await;
        [first, second, third]
    }
}

pub async fn is_true(what: &str, mut flag: watch::Receiver<bool>) {
    soon(what, flag.wait_for(|flag| *flag)).await.unwrap();
}
