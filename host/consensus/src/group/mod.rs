//! One AVS's Raft group on this host.

mod absence;
mod announce;
mod ballot;
#[cfg(any(test, feature = "byzantine"))]
pub mod byzantine;
#[cfg(test)]
mod capture_tests;
mod election_check;
mod endpoint;
mod failover;
mod gate;
mod health;
mod heartbeater;
mod history;
#[cfg(test)]
mod latency_tests;
mod leadership;
mod log_check;
mod membership;
mod membership_check;
mod membership_rule;
mod network;
mod options;
mod progress;
mod propose;
mod query;
mod recovery;
mod refusals;
mod silence;
#[cfg(test)]
pub(crate) mod tests;
mod transfer;
mod watermark;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::{AvsId, B256, ClusterId, Epoch, NodeId, NodeKey};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::{Notify, mpsc, watch};

use crate::applier::{Applier, Raft};
use crate::error::{AskError, Error, ProposeError};
use crate::machine::{Inspect, Machine, StateMachine};
use crate::peers::{MAX_URL_BYTES, Peer, PeerBook};
use crate::raft::{Member, Metrics, StoredMembership};
use crate::store::{Identity, Store};
use crate::transport::rpc::{Call, CallReply, Refusal, code};
use crate::transport::{CallError, Lane, Transport};
pub use eigenshift_types::recovery::{Recovery, RecoveryStage};
pub(crate) use election_check::ElectionCheck;
pub use endpoint::AskHandler;
use endpoint::Endpoint;
use failover::Failover;
use gate::Gate;
pub use gate::{Charge, Screen, Sender};
pub use health::{Health, PeerHealth, Role};
pub(crate) use heartbeater::Heartbeater;
pub use leadership::Leadership;
use leadership::LeadershipWatcher;
pub(crate) use log_check::LogCheck;
use log_check::renew_snapshots;
use membership_check::MembershipCheck;
use network::{GroupClient, Network};
use options::raft_config;
pub use progress::Stall;
pub(crate) use propose::Proposer;
use recovery::Fence;
use watermark::{GuardCheck, ReversionCheck};

/// Raft timeouts. All members of a group must use the same values.
///
/// With the default `election_min` and `election_max`, voters on good links replace a silent leader after about a second. Any other value
/// turns that off, and is a lower bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Time between two heartbeats of the leader. No timeout depends on it.
    pub heartbeat: Duration,
    /// A follower that receives no message from a leader for a random time between `election_min` and `election_max` starts an election.
    pub election_min: Duration,
    /// Upper bound of the election timeout. It is also the leader's lease: a leader without a quorum acknowledgement for this long accepts
    /// no proposals.
    pub election_max: Duration,
}

impl Default for Timing {
    /// Suits operators on different continents: a silent leader is replaced within six seconds. The lease must cover two round
    /// trips, which leaves a margin at round trips of a second.
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self { heartbeat: ms(500), election_min: ms(1500), election_max: ms(3000) }
    }
}

#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// The name of the group, the same on every host.
    pub avs: AvsId,
    /// Members of another cluster are refused.
    pub cluster: ClusterId,
    /// Members of another epoch are refused.
    pub epoch: Epoch,
    /// This node's id.
    pub node: NodeId,
    /// Signs what this node has stored. See [`Group::reverted`].
    pub key: Arc<NodeKey>,
    /// Whether the node may have voted before. If true, the group refuses to start when its log is missing.
    pub has_voted: bool,
    pub timing: Timing,
    /// This node objects to the demotion of a voter that has replied to it within this time.
    pub min_absence: Duration,
    /// The group takes a snapshot after this many entries.
    pub snapshot_every: u64,
    /// How many entries before a snapshot stay in the log, for members that lag slightly.
    pub keep_logs: u64,
    /// The trusted members. A joining node fills this list from the reply to its join request.
    pub peers: PeerBook,
}

/// A command that was committed and applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The command's log index.
    pub index: u64,
    /// The state machine's reply.
    pub reply: Bytes,
}

/// One AVS's Raft group on this host. Clones share it. Dropping the last clone stops it, like [`Group::kill`].
#[derive(Clone)]
pub struct Group(Arc<GroupInner>);

eigenshift_env::thread_safe!(Group: 0);

struct GroupInner {
    node: NodeId,
    timing: Timing,
    /// Timeout of one proposal or membership change.
    timeout: Duration,
    env: Env,
    raft: Raft,
    endpoint: Arc<Endpoint>,
    client: Arc<GroupClient>,
    proposer: Proposer,
    paused: watch::Sender<bool>,
    /// Held during a membership change or a leadership transfer.
    changes: tokio::sync::Mutex<()>,
    write_ms: Arc<AtomicU64>,
    leadership: watch::Receiver<Leadership>,
    applied: watch::Receiver<Option<u64>>,
    removed: watch::Receiver<bool>,
    guard_check: mpsc::Sender<GuardCheck>,
    stopped: watch::Receiver<Option<String>>,
    stop: watch::Sender<bool>,
}

impl GroupInner {
    /// Refuses the requests of other members from now on, and stops the group's background tasks.
    fn disconnect_and_stop(&self) {
        self.client.transport.deregister(&*self.endpoint);
        self.stop.send_replace(true);
    }
}

impl Drop for GroupInner {
    fn drop(&mut self) {
        self.disconnect_and_stop();
        // openraft's tasks keep each other alive: they end only on shutdown.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let raft = self.raft.clone();
            runtime.spawn(async move { raft.shutdown().await });
        }
    }
}

/// Campaigns as soon as a member's higher term has ended this node's leadership. Its followers vote for no other candidate until their
/// leases expire, so that member causes no outage, and gets no chance to lead.
async fn regain_leadership(raft: Raft, client: Arc<GroupClient>) {
    loop {
        client.outbid.notified().await;
        let wait = raft.wait(Some(client.timing.election_min));
        let has_adopted = wait.metrics(|metrics| metrics.vote.leader_id.node_id == 0, "the term is adopted");
        let may_campaign = Box::pin(has_adopted).await.is_ok() && !client.fence.is_recovering();
        if may_campaign && raft.trigger().elect(false).await.is_err() {
            return;
        }
    }
}

/// Runs a background task until the group stops.
async fn until_stopped(mut stop: watch::Receiver<bool>, task: impl Future<Output = ()>) {
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = task => {}
    }
}

impl Group {
    /// Starts the group: restores its newest snapshot and applies the entries that are known to be committed.
    ///
    /// A new group has no members: call [`Group::bootstrap`] on this node, or [`Group::add_learner`] on the leader.
    pub async fn start<M: StateMachine>(
        options: GroupOptions,
        store: &Store,
        transport: &Transport,
        machine: M,
        env: &Env,
    ) -> Result<Self, Error> {
        Self::start_erased(options, store, transport, Box::new(machine), M::check, M::approved_digest_in, env).await
    }

    /// Not generic, so that openraft is compiled in this crate and not in each caller's.
    #[eigenshift_env::boxed]
    async fn start_erased(
        options: GroupOptions,
        store: &Store,
        transport: &Transport,
        machine: Box<dyn StateMachine>,
        check: Inspect<()>,
        approved_digest_in: Inspect<B256>,
        env: &Env,
    ) -> Result<Self, Error> {
        let mut config = raft_config(&options)?;
        let GroupOptions { avs, cluster, epoch, node, key, has_voted, timing, min_absence, peers: book, .. } = options;
        let identity = Identity { cluster, epoch, node };
        let group_store = store.open_group(&avs, &identity, has_voted).await?;
        book.remember_former(group_store.former_members());
        config.enable_elect = !group_store.was_recovering();
        let (reverted_sender, reverted) = watch::channel(None);
        let (applied_sender, applied) = watch::channel(None);
        let (committed_sender, committed) = watch::channel(None);
        let (removed_sender, removed) = watch::channel(false);
        let (voters_sender, voters) = watch::channel(Vec::new());
        let removed_sender = Arc::new(removed_sender);
        let machine = Machine::start(env, &format!("ledger-{avs}"), machine)?;
        let applier = Applier {
            machine: machine.clone(),
            store: group_store.clone(),
            node: node.0,
            book: book.clone(),
            last_applied: None,
            membership: StoredMembership::default(),
            was_member: false,
            committed: committed_sender,
            applied: applied_sender,
            removed: Arc::clone(&removed_sender),
            voters: voters_sender,
        };
        let recheck_members = Arc::new(Notify::new());
        let (stop, stop_receiver) = watch::channel(false);
        let client = Arc::new(GroupClient {
            transport: transport.clone(),
            group: avs.clone(),
            identity: identity.clone(),
            timing,
            book: book.clone(),
            committed,
            transfer: watch::Sender::new(None),
            recheck_members: Arc::clone(&recheck_members),
            unconfirmed: Notify::new(),
            claims: parking_lot::Mutex::default(),
            outbid: Notify::new(),
            refusals: parking_lot::Mutex::default(),
            replies: parking_lot::Mutex::default(),
            min_absence,
            gate: Gate::new(env.clone()),
            fence: Fence::new(reverted, group_store.was_recovering(), env.clock.unix_ms()),
            metrics: std::sync::OnceLock::new(),
            stop: stop_receiver.clone(),
            env: env.clone(),
        });
        let raft = Raft::new(node.0, Arc::new(config), Network(Arc::clone(&client)), group_store.clone(), applier)
            .await
            .map_err(|fatal| Error::Stopped(fatal.to_string()))?;
        // This cannot fail, because nothing else sets the cell.
        let _ = client.metrics.set(raft.metrics());
        // Read before a leader can add to the log.
        let found = raft.with_raft_state(|state| state.log_ids.last().map(|id| id.index)).await;
        let found = found.map_err(|fatal| Error::Stopped(fatal.to_string()))?;

        let timeout = (timing.election_max * 4).max(Duration::from_secs(2));
        let (paused, paused_receiver) = watch::channel(false);
        let proposer = Proposer {
            raft: raft.clone(),
            env: env.clone(),
            timeout,
            paused: paused_receiver,
            check,
            machine: machine.clone(),
        };
        let heartbeater = Arc::new(Heartbeater::new(raft.clone(), env.clone(), timing));
        let failover =
            Arc::new(Failover::new(Arc::clone(&client), raft.clone(), Arc::clone(&heartbeater), voters.clone()));
        let elections = ElectionCheck {
            failover: Arc::clone(&failover),
            client: Arc::clone(&client),
            raft: raft.clone(),
            heartbeater: Arc::clone(&heartbeater),
            voters: voters.clone(),
            confirmed: parking_lot::Mutex::default(),
            shunned: parking_lot::Mutex::default(),
        };
        let history = history::History::new(group_store.clone(), machine.clone(), env.clone());
        let log = LogCheck {
            raft: raft.clone(),
            machine,
            applied: applied.clone(),
            env: env.clone(),
            absences: absence::Absences::default(),
            history: Arc::downgrade(&history),
            approved_digest_in,
        };
        let endpoint = Endpoint::new(avs, identity, book.clone(), recheck_members, proposer.clone(), elections, log);
        let endpoint = Arc::new(endpoint);
        if let Err(error) = transport.register(Arc::<Endpoint>::clone(&endpoint)) {
            // A failed shutdown adds nothing to this error.
            let _ = raft.shutdown().await;
            return Err(error);
        }

        let (leadership_sender, leadership) = watch::channel(Leadership::default());
        let (stopped_sender, stopped) = watch::channel(None);
        let watcher = LeadershipWatcher {
            raft: raft.clone(),
            env: env.clone(),
            node,
            timeout,
            lease: timing.election_max,
            leadership: leadership_sender,
            stopped: stopped_sender,
        };
        env.spawn(watcher.run(stop_receiver.clone()));
        let check = MembershipCheck {
            env: env.clone(),
            client: Arc::clone(&client),
            book,
            voters,
            removed: removed_sender,
            poll_interval: timing.election_max,
        };
        let (guard_check, guard_check_receiver) = mpsc::channel(1);
        let reversion = ReversionCheck::new(&endpoint.elections, group_store, key, reverted_sender);
        env.spawn(until_stopped(stop_receiver.clone(), check.run()));
        env.spawn(until_stopped(stop_receiver.clone(), failover.run()));
        env.spawn(until_stopped(stop_receiver.clone(), heartbeater.run(Arc::clone(&client))));
        env.spawn(reversion.run(found, applied.clone(), guard_check_receiver));
        env.spawn(until_stopped(stop_receiver.clone(), history.run()));
        env.spawn(until_stopped(stop_receiver.clone(), regain_leadership(raft.clone(), Arc::clone(&client))));
        env.spawn(until_stopped(stop_receiver, renew_snapshots(raft.clone(), Arc::clone(&client))));
        Ok(Self(Arc::new(GroupInner {
            node,
            timing,
            timeout,
            env: env.clone(),
            raft,
            endpoint,
            client,
            proposer,
            paused,
            changes: tokio::sync::Mutex::default(),
            write_ms: store.write_ms(),
            leadership,
            applied,
            removed,
            guard_check,
            stopped,
            stop,
        })))
    }

    fn metrics(&self) -> Metrics {
        self.0.raft.metrics().borrow_watched().clone()
    }

    /// Makes this node the only voter of a new group. Do this once in a cluster's life, on one node.
    #[eigenshift_env::boxed]
    pub async fn bootstrap(&self, peer: Peer) -> Result<(), Error> {
        if peer.node != self.0.node || peer.raft_url.is_empty() || peer.raft_url.len() > MAX_URL_BYTES {
            let why = format!("use this node's id, {}, and a URL of 1 to {MAX_URL_BYTES} bytes", self.0.node);
            return Err(Error::Setting { setting: "bootstrap peer", why });
        }
        let stopped = |error: &dyn std::fmt::Display| Error::Stopped(error.to_string());
        if self.0.raft.is_initialized().await.map_err(|fatal| stopped(&fatal))? {
            return Err(Error::AlreadyInitialized);
        }
        match self.0.raft.initialize(BTreeMap::from([(peer.node.0, Member::from(peer))])).await {
            Ok(()) => Ok(()),
            Err(openraft::errors::RaftError::Fatal(fatal)) => Err(stopped(&fatal)),
            // openraft also refuses a membership that lacks this node, but the check above rules that out.
            Err(openraft::errors::RaftError::APIError(_)) => Err(Error::AlreadyInitialized),
        }
    }

    /// Proposes a command and waits until this node has applied it. Only the leader can do this.
    #[eigenshift_env::boxed]
    pub async fn propose(&self, command: Bytes) -> Result<Applied, ProposeError> {
        self.0.proposer.propose(command).await
    }

    /// Looks up a member in the log's current membership, and falls back to the [`PeerBook`].
    fn member(&self, node: NodeId) -> Option<Member> {
        let in_log = self.0.raft.metrics().borrow_watched().membership_config.get_node(&node.0).cloned();
        in_log.or_else(|| self.0.endpoint.book.get(node).map(Into::into))
    }

    /// Sends a request to another member and returns the reply of its [`Group::on_ask`] handler.
    #[eigenshift_env::boxed]
    pub async fn ask(&self, to: NodeId, kind: &str, body: Bytes, timeout: Duration) -> Result<Bytes, AskError> {
        if body.len() > crate::MAX_ASK_BYTES {
            return Err(AskError::TooLarge { bytes: body.len() });
        }
        let member = self.member(to).ok_or(AskError::Unknown(to))?;
        let call = Call::Ask { kind: kind.to_owned(), body };
        match self.0.client.call(to, &member, Lane::Application, call, timeout).await {
            Ok(CallReply::Ask(reply)) => Ok(reply),
            Ok(_) => Err(AskError::NoAnswer { node: to, why: "the reply does not belong to the request".into() }),
            Err(CallError::Unreachable(why) | CallError::NotListening(why)) => {
                Err(AskError::Unreachable { node: to, why })
            }
            Err(CallError::Refused(Refusal { code, message })) => match code.as_str() {
                code::UNKNOWN_GROUP | code::NO_HANDLER => Err(AskError::Unreachable { node: to, why: message }),
                _ => Err(AskError::Refused { node: to, code, message }),
            },
            Err(error @ (CallError::Timeout(_) | CallError::Broken(_))) => {
                Err(AskError::NoAnswer { node: to, why: error.to_string() })
            }
        }
    }

    /// Sets the handler for requests from other members, replacing any earlier one.
    pub fn on_ask(&self, handler: AskHandler) {
        *self.0.endpoint.ask_handler.write() = Some(handler);
    }

    #[must_use]
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.clone()
    }

    /// Asks a quorum whether this node is still the leader. If this returns true, the node was the leader when the call began, and has
    /// applied all entries that were committed by then.
    #[eigenshift_env::boxed]
    pub async fn confirm_leadership(&self) -> bool {
        self.0.env.timeout(self.0.timeout, leadership::confirm(&self.0.raft)).await.unwrap_or(false)
    }

    /// Moving average of the time to persist log entries on this node, across all groups.
    #[must_use]
    pub fn write_time(&self) -> Duration {
        Duration::from_millis(self.0.write_ms.load(Ordering::Relaxed))
    }

    /// The index of the last applied entry, or `None` while nothing is applied.
    #[must_use]
    pub fn applied_index(&self) -> watch::Receiver<Option<u64>> {
        self.0.applied.clone()
    }

    /// Whether this node was removed from the cluster. Becomes true when the log or a majority of the other voters says so, and never
    /// resets. To rejoin, the host must join with a new node id.
    #[must_use]
    pub fn removed(&self) -> watch::Receiver<bool> {
        self.0.removed.clone()
    }

    /// Holds the error message if the group has stopped because of an error: the store failed, or the state machine panicked or refused
    /// a snapshot. The host must start the group again.
    #[must_use]
    pub fn stopped(&self) -> watch::Receiver<Option<String>> {
        self.0.stopped.clone()
    }

    /// Whether this node has recently accepted a message from this leader.
    #[must_use]
    pub fn follows(&self, leader: NodeId) -> bool {
        let is_heard = self.0.endpoint.elections.heartbeater.has_heard_within(self.0.timing.election_max);
        is_heard && self.0.leadership.borrow().leader == Some(leader)
    }

    /// Whether this node is the leader, or has accepted a message from any leader within `election_max`.
    #[must_use]
    pub fn hears_leader(&self) -> bool {
        self.0.endpoint.elections.hears_leader()
    }

    /// The current leader or, during an election, the one that this node has just followed. A Byzantine leader cannot hide from blame by
    /// campaigning all the time.
    #[must_use]
    pub fn recent_leader(&self) -> Option<NodeId> {
        let elections = &self.0.endpoint.elections;
        self.0.leadership.borrow().leader.or_else(|| elections.heartbeater.leader_within(elections.ban()))
    }

    /// Refuses to follow or vote for a node for four times `election_max`. If a majority of voters does the same, they elect another
    /// leader. Use this against a leader that neglects its duties.
    pub fn stop_following(&self, leader: NodeId) {
        self.0.endpoint.elections.stop_following(leader);
    }

    #[must_use]
    pub fn peers(&self) -> PeerBook {
        self.0.endpoint.book.clone()
    }

    #[must_use]
    pub fn node(&self) -> NodeId {
        self.0.node
    }

    /// Asks the other voters to elect this node now. They decline if they can reach the leader.
    #[eigenshift_env::boxed]
    pub async fn trigger_election(&self) -> Result<(), Error> {
        // A sole voter would win its pre-vote without a call.
        if self.0.client.fence.is_recovering() {
            return Ok(());
        }
        self.0.raft.trigger().elect(true).await.map_err(|fatal| Error::Stopped(fatal.to_string()))
    }

    /// Starts a snapshot and does not wait until it is finished.
    #[eigenshift_env::boxed]
    pub async fn snapshot_now(&self) -> Result<(), Error> {
        self.0.raft.trigger().snapshot().await.map_err(|fatal| Error::Stopped(fatal.to_string()))
    }

    /// Stops the group and waits until it has stopped. Call [`Group::transfer_to_successor`] first, to spare the others an election timeout.
    #[eigenshift_env::boxed]
    pub async fn shutdown(&self) {
        self.0.disconnect_and_stop();
        if let Err(error) = self.0.raft.shutdown().await {
            tracing::warn!(%error, "the group did not stop cleanly");
        }
    }

    /// Stops the group without waiting. To the other members this looks like a crash.
    pub fn kill(&self) {
        self.0.disconnect_and_stop();
        let raft = self.0.raft.clone();
        self.0.env.spawn(async move { raft.shutdown().await });
    }
}
