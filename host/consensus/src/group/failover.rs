//! Replaces a leader whose process has ended, or that is silent, without waiting for its lease.
//!
//! 1. A voter *suspects* its leader when a connection from the leader closes and the leader's host refuses new ones. It also does when the
//!    leader sends nothing for an [adaptive timeout](super::silence), and does not reply to a probe.
//! 2. It *abandons* the leader when a majority of voters suspects it. It then votes and grants pre-votes despite the lease.
//! 3. The voters take turns at a pre-vote. The first that a majority supports starts an election.
//!
//! Any message from the leader ends the suspicion. openraft's lease is waived for single requests and never dropped, because openraft could
//! not restore it within the same term. A wrong suspicion costs an election, but not safety: commits and reads need a quorum of their term.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{NodeId, NodePublicKey};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::heartbeater::{Heard, until_next};
use super::network::GroupClient;
use super::query::{Query, answer};
use super::refusals::REDIAL_INTERVAL;
use super::silence::{MAX_GAP, MIN_TIMEOUT, is_adaptive};
use super::{Heartbeater, until_stopped};
use crate::applier::Raft;
use crate::raft::Member;
use crate::record::{LogIdRecord, VoteRecord};
use crate::transport::rpc::{Call, CallReply, VoteCall, code};
use crate::transport::{CallError, Lane};

/// The kernel closes the sockets of a killed process one by one, so the first dials may still succeed or break.
const MAX_DIALS: usize = 6;
/// How long a voter that is asked about the leader waits for evidence of its own.
const EVIDENCE_TIMEOUT: Duration = Duration::from_millis(500);
/// A turn lasts this long, plus the time that the voters took to agree, which reflects their distance.
const MIN_TURN: Duration = Duration::from_millis(50);
/// If a timer fires later than this, this node has stalled, and the leader's messages may be waiting in its sockets.
const MAX_TIMER_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
struct Suspicion {
    leader: VoteRecord,
    /// Monotonic.
    since: Duration,
    /// Whether a majority of voters shares it.
    is_shared: bool,
}

pub(crate) struct Failover {
    client: Arc<GroupClient>,
    raft: Raft,
    heartbeater: Arc<Heartbeater>,
    voters: watch::Receiver<Vec<NodeId>>,
    connection_closed: Notify,
    suspicion: watch::Sender<Option<Suspicion>>,
    /// When this node last granted a pre-vote despite the lease (monotonic).
    supported_at: Mutex<Option<Duration>>,
}

/// Whether the result of a probe shows that the member runs the group. One that [recovers](super::recovery) withholds its vote.
fn is_sign_of_life(reply: &Result<CallReply, CallError>) -> bool {
    reply.is_ok() || matches!(reply, Err(CallError::Refused(refusal)) if refusal.code == code::BEHIND)
}

impl Failover {
    pub(super) fn new(
        client: Arc<GroupClient>,
        raft: Raft,
        heartbeater: Arc<Heartbeater>,
        voters: watch::Receiver<Vec<NodeId>>,
    ) -> Self {
        Self {
            client,
            raft,
            heartbeater,
            voters,
            connection_closed: Notify::new(),
            suspicion: watch::Sender::new(None),
            supported_at: Mutex::default(),
        }
    }

    /// Reports that a connection from a peer has closed. In insecure mode the peer is unknown, and may be the leader.
    pub(super) fn connection_closed(&self, key: Option<&NodePublicKey>) {
        let leader = self.client.book.get(NodeId(self.vote().node));
        if leader.is_some_and(|leader| key.is_none_or(|key| *key == leader.key)) {
            self.connection_closed.notify_one();
        }
    }

    /// Whether this node and a majority of voters suspect the leader.
    pub(super) fn has_abandoned_leader(&self) -> bool {
        self.current_suspicion().is_some_and(|suspicion| suspicion.is_shared)
    }

    /// The last leader that this node has abandoned, unless that has replied, or this node has followed any leader, since.
    pub(super) fn abandoned_leader(&self) -> Option<NodeId> {
        let last = *self.suspicion.borrow();
        let last = last.filter(|known| known.is_shared && !self.heartbeater.has_heard_since(known.since))?;
        let node = NodeId(last.leader.node);
        self.client.replies.lock().get(&node).is_none_or(|at| *at <= last.since).then_some(node)
    }

    /// Answers [`Query::SuspectsLeader`].
    pub(super) async fn suspects_leader_of(&self, term: u64) -> bool {
        let mut changes = self.suspicion.subscribe();
        let suspects = async {
            while self.current_suspicion().is_none_or(|known| known.leader.term != term) {
                if changes.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        self.client.env.timeout(EVIDENCE_TIMEOUT, suspects).await.unwrap_or(false)
    }

    /// Whether to grant a pre-vote that openraft has refused, because only the lease of an abandoned leader stands against it.
    pub(super) fn supports(&self, candidate: &VoteCall, own_last: Option<LogIdRecord>) -> bool {
        let supports =
            self.has_abandoned_leader() && candidate.vote.term > self.vote().term && candidate.last >= own_last;
        if supports {
            *self.supported_at.lock() = Some(self.now());
        }
        supports
    }

    pub(super) async fn run(self: Arc<Self>) {
        loop {
            let silent = tokio::select! {
                biased;
                () = self.connection_closed.notified() => None,
                leader = self.until_silent() => Some(leader),
            };
            // Boxed, because this task is idle nearly all the time.
            let check = Box::pin(async {
                match silent {
                    Some(leader) => self.replace(leader, "is silent to").await,
                    None => self.check_leader().await,
                }
            });
            // After this time, the lease has expired and openraft's own timer takes over.
            self.client.env.timeout(self.client.timing.election_max, check).await;
            self.client.env.clock.sleep(REDIAL_INTERVAL).await;
        }
    }

    /// The leader's last message and the timeout for its next one, if silence would now make this node suspect that leader.
    fn watched(&self) -> Option<(Heard, Duration)> {
        let heard = self.heartbeater.last_heard()?;
        let timeout = self.heartbeater.silence_timeout();
        let lease = self.client.timing.election_max;
        let is_voter = self.voters.borrow().contains(&self.client.identity.node);
        let is_sooner = timeout < lease && self.now() < heard.at + lease;
        let is_watched = is_voter && is_sooner && heard.leader == self.vote() && self.current_suspicion().is_none();
        is_watched.then_some((heard, timeout))
    }

    /// Returns the leader once it has been silent for the timeout. In the last quarter of that time, it can reply to a probe.
    async fn until_silent(self: &Arc<Self>) -> VoteRecord {
        if !is_adaptive(self.client.timing) {
            std::future::pending::<()>().await;
        }
        let env = &self.client.env;
        loop {
            let Some((heard, timeout)) = self.watched() else {
                env.clock.sleep(until_next(self.now(), MIN_TIMEOUT / 2)).await;
                continue;
            };
            let probe_time = timeout / 4;
            let remaining = (heard.at + timeout - probe_time).saturating_sub(self.now());
            if !remaining.is_zero() {
                env.clock.sleep(remaining).await;
                continue;
            }
            // If this node has overslept, the leader may have stalled with it, and needs time to catch up.
            let probe_time = if self.now() > heard.at + timeout { timeout } else { probe_time };
            env.spawn(until_stopped(self.client.stop.clone(), Arc::clone(self).probe(heard)));
            let latest = self.now() + probe_time + MAX_TIMER_DELAY;
            env.clock.sleep(probe_time).await;
            // A reply to the probe has raised the timeout.
            let is_silent = self.watched().is_some_and(|(last, current)| last.at == heard.at && current <= timeout);
            if is_silent && self.now() <= latest {
                return heard.leader;
            }
        }
    }

    /// Calls an overdue leader. A reply ends the suspicion, and raises the timeout even if it comes after an election. Also connects to the
    /// other voters, so that an election and the first commit need no handshakes.
    async fn probe(self: Arc<Self>, heard: Heard) {
        let node = NodeId(heard.leader.node);
        let Some(member) = self.client.book.get(node).map(Member::from) else { return };
        let probe = async {
            if is_sign_of_life(&self.client.call(node, &member, Lane::Control, Call::LastVote, MAX_GAP).await) {
                self.heartbeater.proved_alive(heard);
                self.suspicion.send_if_modified(|last| last.take_if(|known| known.leader == heard.leader).is_some());
            }
        };
        let voters = self.voters.borrow().clone();
        let request = Call::LastVote;
        let control = self.majority_agrees(&voters, heard.leader, Lane::Control, &request, |_| true);
        let log = self.majority_agrees(&voters, heard.leader, Lane::Log, &request, |_| true);
        futures::future::join3(probe, control, log).await;
    }

    async fn check_leader(&self) {
        let own = self.client.identity.node;
        let leader = self.vote();
        // The vote may be uncommitted: with rotation, a node is often killed before its first append as leader has arrived.
        let is_following = leader.node != own.0 && self.voters.borrow().contains(&own);
        if is_following && self.has_stopped(NodeId(leader.node)).await {
            self.replace(leader, "refuses connections from").await;
        }
    }

    /// Suspects the leader, and campaigns once a majority does.
    async fn replace(&self, leader: VoteRecord, symptom: &str) {
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        self.suspicion.send_replace(Some(Suspicion { leader, since: self.now(), is_shared: false }));
        let question = Query::SuspectsLeader.about(leader.term);
        let agrees = |reply| reply == answer(true);
        // Repeated, because the other voters may have longer timeouts.
        let turn = loop {
            let asked_at = self.now();
            if self.majority_agrees(&voters, leader, Lane::Control, &question, agrees).await {
                break MIN_TURN + self.now().saturating_sub(asked_at);
            }
            self.client.env.clock.sleep(MIN_TURN).await;
            if self.current_suspicion().is_none() {
                return;
            }
        };
        self.suspicion.send_modify(|last| *last = last.map(|known| Suspicion { is_shared: true, ..known }));
        tracing::info!(group = %self.client.group, "the leader, node {}, {symptom} a majority of voters", leader.node);
        let mut candidates = voters.clone();
        candidates.retain(|voter| voter.0 != leader.node);
        candidates.sort_unstable();
        // The first voter waits a turn too, so that the others have abandoned the leader by then.
        for candidate in candidates.into_iter().cycle() {
            self.client.env.clock.sleep(turn).await;
            if !self.has_abandoned_leader() {
                return;
            }
            // A recovery may begin during the pre-vote, and openraft's switch for elections does not hold back a trigger.
            if candidate == own && self.wins_pre_vote(&voters, leader, turn).await && self.client.fence.may_vote() {
                // An error means that the group has stopped, which is reported separately.
                let _ = self.raft.trigger().elect(false).await;
                return;
            }
        }
    }

    /// Dials a member until it replies, is silent, or has refused repeatedly.
    async fn has_stopped(&self, node: NodeId) -> bool {
        let Some(member) = self.client.book.get(node).map(Member::from) else { return false };
        let timeout = self.client.timing.election_min;
        for _ in 0..MAX_DIALS {
            match self.client.call(node, &member, Lane::Control, Call::LastVote, timeout).await {
                Ok(_) | Err(CallError::Refused(_) | CallError::Timeout(_)) => return false,
                Err(CallError::NotListening(_)) if self.client.stopped_members().contains(&node) => return true,
                Err(_) => {}
            }
            self.client.env.clock.sleep(REDIAL_INTERVAL).await;
        }
        false
    }

    /// Runs a pre-vote, which openraft would skip during the lease. Yields to a rival that this node has just supported, so that two voters
    /// do not start the same term.
    async fn wins_pre_vote(&self, voters: &[NodeId], leader: VoteRecord, turn: Duration) -> bool {
        let recently = self.now().saturating_sub(turn);
        let has_rival = || self.supported_at.lock().is_some_and(|at| at > recently);
        if has_rival() {
            return false;
        }
        let vote =
            VoteRecord { term: leader.term.saturating_add(1), node: self.client.identity.node.0, committed: false };
        let last: Option<LogIdRecord> = self.raft.data_metrics().borrow_watched().last_log.map(Into::into);
        let request = Call::PreVote(VoteCall { vote, last, transfer: false });
        let grants = |reply: CallReply| matches!(reply, CallReply::Vote { granted: true, .. });
        self.majority_agrees(voters, leader, Lane::Control, &request, grants).await
            && !has_rival()
            && self.has_abandoned_leader()
    }

    /// Whether this node, and the voters whose reply `agrees`, are a majority. The leader is not asked.
    async fn majority_agrees(
        &self,
        voters: &[NodeId],
        leader: VoteRecord,
        lane: Lane,
        request: &Call,
        agrees: fn(CallReply) -> bool,
    ) -> bool {
        let client = &self.client;
        let mut replies = FuturesUnordered::new();
        for voter in voters {
            let Some(peer) = client.book.get(*voter) else { continue };
            if peer.node != client.identity.node && peer.node.0 != leader.node {
                replies.push(async move {
                    let node = peer.node;
                    let member = Member::from(peer);
                    client.call(node, &member, lane, request.clone(), client.timing.election_min).await
                });
            }
        }
        let mut agreeing = 1;
        while agreeing * 2 <= voters.len() {
            let Some(reply) = replies.next().await else { return false };
            agreeing += usize::from(reply.is_ok_and(agrees));
        }
        true
    }

    /// The last suspicion, unless this node has voted or heard from its leader since.
    fn current_suspicion(&self) -> Option<Suspicion> {
        let last = *self.suspicion.borrow();
        last.filter(|known| known.leader == self.vote() && !self.heartbeater.has_heard_since(known.since))
    }

    fn vote(&self) -> VoteRecord {
        self.raft.server_metrics().borrow_watched().vote.into()
    }

    fn now(&self) -> Duration {
        self.client.env.clock.monotonic()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::World;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::group::Timing;
    use crate::group::tests::{LATENCY, TIMING, Told, another_leads, three, three_with};
    use crate::transport::rpc::Refusal;

    #[test]
    fn the_refusal_of_a_recovering_member_is_not_silence() {
        let is_alive = |code| is_sign_of_life(&Err(CallError::Refused(Refusal::new(code, "no vote"))));
        assert_eq!([code::BEHIND, code::REMOVED].map(is_alive), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_claims_silence_and_a_paused_voter_do_not_depose_the_leader() {
        let world = World::steady(LATENCY);
        let [(leader, _), _paused, (byzantine, _)] = three_with(&world, &Told::default(), Timing::default()).await;
        let before = *leader.leadership().borrow();
        // No message is later than this suspicion, so the member confirms every poll, and grants every pre-vote.
        let failover = &byzantine.0.endpoint.elections.failover;
        sleep(MIN_TIMEOUT).await;
        let claim = Suspicion { leader: failover.vote(), since: Duration::MAX, is_shared: true };
        failover.suspicion.send_replace(Some(claim));
        world.pause(2, true);
        sleep(MIN_TIMEOUT * 2).await;
        world.pause(2, false);
        sleep(MAX_GAP).await;
        assert!(failover.has_abandoned_leader());
        assert_eq!(*leader.leadership().borrow(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_that_wakes_last_from_a_stall_of_all_nodes_stays() {
        let world = World::steady(LATENCY);
        let [(leader, _), _second, _third] = three_with(&world, &Told::default(), Timing::default()).await;
        let before = *leader.leadership().borrow();
        sleep(MIN_TIMEOUT).await;
        world.pause(1, true);
        sleep(LATENCY * 2).await;
        tokio::time::advance(MIN_TIMEOUT * 5 / 4).await;
        sleep(MIN_TIMEOUT * 3 / 4).await;
        world.pause(1, false);
        sleep(MAX_GAP).await;
        assert_eq!(*leader.leadership().borrow(), before);
    }

    #[tokio::test(start_paused = true)]
    async fn a_killed_leader_is_replaced_before_an_election_timeout_and_is_known_to_have_stopped() {
        let world = World::steady(LATENCY);
        let [(leader, _), (second, _), (third, _)] = three(&world, &Told::default()).await;
        let before = *second.leadership().borrow();
        let start = Instant::now();
        leader.kill();
        leader.0.client.transport.shutdown().await;
        world.break_connections(1, 2);
        world.break_connections(1, 3);
        let after = another_leads(&second).await;
        assert!(start.elapsed() < TIMING.election_min, "{:?}", start.elapsed());
        assert_eq!(after.term, before.term + 1);
        assert!(second.stopped_members().contains(&NodeId(1)) && third.stopped_members().contains(&NodeId(1)));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_leader_keeps_its_lease_if_the_election_timeout_is_not_the_default() {
        let world = World::steady(LATENCY);
        let [_leader, (second, _), _third] = three(&world, &Told::default()).await;
        let start = Instant::now();
        for follower in [2, 3] {
            world.cut(1, follower, true);
            world.cut(follower, 1, true);
            world.break_connections(1, follower);
        }
        another_leads(&second).await;
        assert!(start.elapsed() > TIMING.election_max, "{:?}", start.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn one_voter_gets_no_vote_from_a_follower_that_alone_is_refused_by_the_leader() {
        let world = World::steady(LATENCY);
        let [(leader, _), (_follower, second), (byzantine, _)] = three(&world, &Told::default()).await;
        let before = *leader.leadership().borrow();
        world.firewall(1, true);
        world.break_connections(1, 2);
        let vote = VoteRecord { term: before.term + 1, node: 3, committed: false };
        let last = Some(LogIdRecord { term: before.term, node: 3, index: u64::MAX });
        let request = VoteCall { vote, last, transfer: false };
        let member = Member::from(second);
        for _ in 0..50 {
            for call in [Call::PreVote(request.clone()), Call::Vote(request.clone())] {
                let reply = byzantine.0.client.call(NodeId(2), &member, Lane::Control, call, TIMING.election_max).await;
                assert!(matches!(reply, Ok(CallReply::Vote { granted: false, .. })), "{reply:?}");
            }
            sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(*leader.leadership().borrow(), before);
    }
}
