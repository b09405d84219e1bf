//! Verifies with the voters that a node claiming to be leader was really elected. Also *shuns* a leader that misbehaves, which means that
//! this node temporarily refuses to follow it or vote for it.
//!
//! A node follows the leader that it voted for. It follows another leader in two cases:
//! - A majority of voters has voted for that leader.
//! - Too few voters reply to form a majority, but more of the replies confirm that leader than contradict it.
//!
//! So a member that falsely claims to be elected cannot lead a node that can reach the other voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Heartbeater;
use super::failover::Failover;
use super::network::GroupClient;
use crate::applier::Raft;
use crate::peers::Peer;
use crate::raft::Member;
use crate::record::VoteRecord;
use crate::transport::rpc::{Call, CallReply, code};
use crate::transport::{CallError, Lane};

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the voters about a member's claim.
pub(super) struct Poll {
    /// Counts as one confirmation if it votes, and is not asked.
    pub(super) claimant: NodeId,
    pub(super) request: Call,
    pub(super) timeout: Duration,
    /// Further confirmations that are counted in advance, or objections if negative.
    pub(super) head_start: isize,
}

impl Poll {
    pub(super) const fn new(claimant: NodeId, request: Call) -> Self {
        Self { claimant, request, timeout: REPLY_TIMEOUT, head_start: 0 }
    }
}

pub(crate) struct ElectionCheck {
    pub(crate) client: Arc<GroupClient>,
    pub(super) raft: Raft,
    pub(super) failover: Arc<Failover>,
    pub(crate) heartbeater: Arc<Heartbeater>,
    pub(super) voters: watch::Receiver<Vec<NodeId>>,
    /// Term and node of the last leader that the voters confirmed.
    pub(super) confirmed: Mutex<Option<(u64, u64)>>,
    /// The leaders that this node refuses to follow, each with the monotonic time at which the ban ends.
    pub(super) shunned: Mutex<BTreeMap<NodeId, Duration>>,
}

impl ElectionCheck {
    /// This node's last vote.
    pub(crate) fn vote(&self) -> VoteRecord {
        self.raft.server_metrics().borrow_watched().vote.into()
    }

    /// How long a misbehaving leader or candidate is refused. The other voters elect a leader in less time.
    pub(super) fn ban(&self) -> Duration {
        self.client.timing.election_max * 4
    }

    /// Whether this node is the leader, or has recently accepted a message from a leader.
    pub(crate) fn hears_leader(&self) -> bool {
        let leads = self.raft.metrics().borrow_watched().state.is_leader();
        leads || self.heartbeater.has_heard_within(self.client.timing.election_max)
    }

    /// The members that an outbound-only node (one without a listener) must stay connected to: the voters and its leader. While the node
    /// has no contact with a leader, its list of voters may be stale, so this returns all members with a listener.
    pub(crate) fn callers(&self) -> Vec<Member> {
        let book = &self.client.book;
        let voters = self.voters.borrow().clone();
        let leader = NodeId(self.vote().node);
        let wants_all = !self.hears_leader();
        let mut peers = book.members();
        peers.retain(|peer| {
            peer.node != self.client.identity.node && (wants_all || peer.node == leader || voters.contains(&peer.node))
        });
        let member = |peer: Peer| match book.redirected(peer.node) {
            Some(url) => Member { url, key: peer.key },
            None => Member::from(peer),
        };
        peers.into_iter().map(member).filter(|member| !member.is_outbound_only()).collect()
    }

    /// Temporarily refuses to follow or vote for this leader. If a majority of voters does the same, there is enough time to elect another
    /// leader. Otherwise this node follows the same leader again.
    pub(crate) fn stop_following(&self, leader: NodeId) {
        let now = self.client.env.clock.monotonic();
        let mut shunned = self.shunned.lock();
        shunned.retain(|_, until| now < *until);
        shunned.insert(leader, now + self.ban());
    }

    /// Stops shunning the target of a leadership transfer. Otherwise this node would follow no leader, and block the next election.
    pub(crate) fn stop_shunning(&self, leader: NodeId) {
        self.shunned.lock().remove(&leader);
    }

    pub(crate) fn is_shunned(&self, leader: NodeId) -> bool {
        let now = self.client.env.clock.monotonic();
        self.shunned.lock().get(&leader).is_some_and(|until| now < *until)
    }

    pub(crate) async fn is_elected(&self, claim: VoteRecord) -> bool {
        let own = self.vote();
        let leader = claim.leader();
        // The caller tells an earlier leader about the later vote.
        if leader <= own.leader() || *self.confirmed.lock() == Some(leader) {
            return true;
        }
        let has_voted_for = |_, reply| match reply {
            // A member that has never voted or followed may have just joined.
            Ok(CallReply::LastVote(vote)) if vote.term > 0 => Some(vote.leader() == leader),
            _ => None,
        };
        let is_elected = self.voters_confirm(Poll::new(NodeId(claim.node), Call::LastVote), has_voted_for).await;
        if is_elected {
            *self.confirmed.lock() = Some(leader);
        } else {
            tracing::debug!(group = %self.client.group, leader = claim.node, term = claim.term, "the voters do not confirm the leader");
            self.client.recheck_members.notify_one();
        }
        is_elected
    }

    /// Whether this node reaches a majority of voters, counting itself. Only then can it be elected.
    pub(crate) async fn reaches_voters(&self) -> bool {
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        let members = self.client.book.members().into_iter();
        let others = members.filter(|peer| peer.node != own && voters.contains(&peer.node));
        let mut requests: FuturesUnordered<_> = others
            .map(|peer| async move {
                let timeout = self.client.timing.election_max;
                self.client.call(peer.node, &peer.into(), Lane::Control, Call::LastVote, timeout).await.is_ok()
            })
            .collect();
        let mut reached = usize::from(voters.contains(&own));
        while reached * 2 <= voters.len() {
            match requests.next().await {
                Some(has_replied) => reached += usize::from(has_replied),
                None => return false,
            }
        }
        true
    }

    /// Whether more voters confirm a claim than object to it. `classify` returns `Some(true)` for a confirmation, and `Some(false)` for an
    /// objection. The poll ends as soon as the missing replies cannot change its outcome.
    ///
    /// A majority is not required, because silent voters may have left the cluster. This node could then never follow the leader, and
    /// learn of their removal.
    pub(super) async fn voters_confirm(
        &self,
        poll: Poll,
        classify: impl Fn(NodeId, Result<CallReply, CallError>) -> Option<bool>,
    ) -> bool {
        let Poll { claimant, ref request, timeout, head_start } = poll;
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        let members = self.client.book.members();
        // A new node does not know the voters, and after a long absence a node may know none of the current ones.
        let knows_voters = members.iter().any(|peer| voters.contains(&peer.node));
        let may_vote = |peer: &Peer| if knows_voters { voters.contains(&peer.node) } else { !peer.is_outbound_only() };
        let lane = if knows_voters { Lane::Control } else { Lane::Discovery };
        let others = members.into_iter().filter(|peer| may_vote(peer) && peer.node != claimant && peer.node != own);
        let mut replies: FuturesUnordered<_> = others
            .map(|peer| async move {
                (peer.node, self.client.call(peer.node, &peer.into(), lane, request.clone(), timeout).await)
            })
            .collect();
        let mut lead = head_start + isize::from(!knows_voters || voters.contains(&claimant));
        loop {
            let missing = replies.len().cast_signed();
            if lead > missing || lead + missing <= 0 {
                return lead > 0;
            }
            let verdict = match replies.next().await {
                // Otherwise a claimant could silence the voters by making this node exhaust its budget with them.
                Some((_, Err(CallError::Refused(refusal)))) if refusal.code == code::NOT_NOW => Some(false),
                reply => reply.and_then(|(voter, reply)| classify(voter, reply)),
            };
            lead += verdict.map_or(0, |confirms| if confirms { 1 } else { -1 });
        }
    }
}
