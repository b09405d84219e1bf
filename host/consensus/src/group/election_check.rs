//! Ask the voters whether a node that claims to lead was elected, and stop following a leader that misbehaves.
//!
//! A node follows the leader that it voted for. It follows another leader in two cases:
//! - More than half of the voters have voted for that leader.
//! - Not enough voters answer for that, but more answers name that leader than another one.
//!
//! So a member that lies about its election cannot lead a node that reaches the other voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::NodeId;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::Pulse;
use crate::network::GroupClient;
use crate::peers::Peer;
use crate::raft::{Member, Raft};
use crate::record::VoteRecord;
use crate::transport::Lane;
use crate::transport::rpc::{Call, CallReply};

const ANSWER: Duration = Duration::from_secs(2);

pub(crate) struct ElectionCheck {
    pub(crate) client: Arc<GroupClient>,
    pub(super) raft: Raft,
    pub(crate) pulse: Arc<Pulse>,
    pub(super) voters: watch::Receiver<Vec<NodeId>>,
    /// Term and node of the last leader that the voters confirmed.
    pub(super) confirmed: Mutex<Option<(u64, u64)>>,
    /// The leaders that this node left, and until when (monotonic).
    pub(super) left: Mutex<BTreeMap<NodeId, Duration>>,
}

impl ElectionCheck {
    /// This node's last vote.
    pub(crate) fn vote(&self) -> VoteRecord {
        self.raft.server_metrics().borrow_watched().vote.into()
    }

    /// Whether this node leads, or has lately taken a message of a leader.
    pub(crate) fn hears_leader(&self) -> bool {
        let leads = self.raft.metrics().borrow_watched().state.is_leader();
        leads || self.pulse.has_heard_within(self.client.timing.election_max)
    }

    /// The members that this node must be connected to if it has no listener: the voters and its leader. While it hears no leader, its
    /// list of voters may be out of date, so these are all members with a listener.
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

    /// Stops following and electing this leader for some time. If more than half of the voters do the same, the time is enough to
    /// elect another leader. Otherwise this node follows the same leader again.
    pub(crate) fn stop_following(&self, leader: NodeId) {
        let now = self.client.env.clock.monotonic();
        let mut left = self.left.lock();
        left.retain(|_, until| now < *until);
        left.insert(leader, now + self.client.timing.election_max * 4);
    }

    /// Comes back to a node that leadership is handed to. Otherwise this node would follow nobody, and stop the next election.
    pub(crate) fn come_back_to(&self, leader: NodeId) {
        self.left.lock().remove(&leader);
    }

    pub(crate) fn has_left(&self, leader: NodeId) -> bool {
        let now = self.client.env.clock.monotonic();
        self.left.lock().get(&leader).is_some_and(|until| now < *until)
    }

    pub(crate) async fn is_elected(&self, claim: VoteRecord) -> bool {
        let own = self.vote();
        let leader = (claim.term, claim.node);
        // The Raft group itself refuses a leader of an earlier term.
        if claim.term < own.term || leader == (own.term, own.node) || *self.confirmed.lock() == Some(leader) {
            return true;
        }
        let has_voted_for = |reply| match reply {
            CallReply::LastVote(vote) if (vote.term, vote.node) == leader => Some(true),
            // Members that follow nobody yet may be as new as this node.
            CallReply::LastVote(vote) if vote.committed => Some(false),
            _ => None,
        };
        let is_elected = self.voters_confirm(NodeId(claim.node), &Call::LastVote, has_voted_for).await;
        if is_elected {
            *self.confirmed.lock() = Some(leader);
        } else {
            tracing::debug!(group = %self.client.group, leader = claim.node, term = claim.term, "the voters do not confirm the leader");
            self.client.recheck_members.notify_one();
        }
        is_elected
    }

    /// Whether more than half of the voters answer this node, itself included. Only then can it be elected.
    pub(crate) async fn reaches_voters(&self) -> bool {
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        let members = self.client.book.members().into_iter();
        let others = members.filter(|peer| peer.node != own && voters.contains(&peer.node));
        let mut asked: FuturesUnordered<_> = others
            .map(|peer| async move {
                let limit = self.client.timing.election_max;
                self.client.call(peer.node, &peer.into(), Lane::Pulse, Call::LastVote, limit).await.is_ok()
            })
            .collect();
        let mut reached = usize::from(voters.contains(&own));
        while reached * 2 <= voters.len() {
            match asked.next().await {
                Some(answers) => reached += usize::from(answers),
                None => return false,
            }
        }
        true
    }

    /// Asks the voters whether what a leader says is true. `judge` says whether an answer confirms it, contradicts it, or
    /// neither. The leader's own word counts as one.
    pub(crate) async fn voters_confirm(
        &self,
        leader: NodeId,
        question: &Call,
        judge: impl Fn(CallReply) -> Option<bool>,
    ) -> bool {
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        let members = self.client.book.members();
        // A new node does not know who votes, and a node that was away for long knows nobody who still does.
        let knows_voters = members.iter().any(|peer| voters.contains(&peer.node));
        let may_vote = |peer: &Peer| if knows_voters { voters.contains(&peer.node) } else { !peer.is_outbound_only() };
        let electorate: Vec<Peer> = members.into_iter().filter(may_vote).collect();
        let all = electorate.len();
        let lane = if knows_voters { Lane::Pulse } else { Lane::Census };
        let mut votes = usize::from(!knows_voters || voters.contains(&leader));
        let others = electorate.into_iter().filter(|peer| peer.node != leader && peer.node != own);
        let mut asked: FuturesUnordered<_> = others
            .map(|peer| async move { self.client.call(peer.node, &peer.into(), lane, question.clone(), ANSWER).await })
            .collect();
        let mut against = 0;
        while votes * 2 <= all {
            match asked.next().await {
                Some(Ok(reply)) => match judge(reply) {
                    Some(true) => votes += 1,
                    Some(false) => against += 1,
                    None => {}
                },
                Some(Err(_)) => {}
                // Those that do not answer may have left. If this node waited for them, it could never learn that.
                None => return votes > against,
            }
        }
        true
    }
}
