//! The state of a group, as one node sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_types::{CollectTree, NodeId};
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::Group;
use super::membership::progress;

/// This node's Raft role in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node is not a voter, or is not a member yet.
    Learner,
    Follower,
    Candidate,
    Leader,
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Health {
    pub role: Role,
    pub term: u64,
    pub leader: Option<NodeId>,
    /// Index of the last entry in the log.
    pub last_log: Option<u64>,
    /// Entries up to this index have been compacted into a snapshot.
    pub purged: Option<u64>,
    /// All members, including this node.
    pub members: BTreeMap<NodeId, PeerHealth>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerHealth {
    /// False for a learner.
    pub voter: bool,
    /// Time since the member last replied to this leader. `None` if it has never replied, or if this node is not the leader.
    pub silent_for: Option<Duration>,
}

impl Group {
    /// The members whose hosts have repeatedly refused this node's connections, which shows that their processes have ended. A member that
    /// is merely silent is not included. Only a leader calls all members regularly.
    #[must_use]
    pub fn stopped_members(&self) -> BTreeSet<NodeId> {
        self.0.client.stopped_members()
    }

    /// The previous leader, if a majority of voters gave up on it before its lease had expired, and it has not replied since.
    #[must_use]
    pub fn abandoned_leader(&self) -> Option<NodeId> {
        self.0.endpoint.elections.failover.abandoned_leader()
    }

    /// The leader of the previous term, and the time since this node last got a message or a reply from it. `None` if this node did not
    /// follow it, or if it has transferred leadership, and so had a reason to fall silent.
    #[must_use]
    pub fn predecessor(&self) -> Option<(NodeId, Duration)> {
        let elections = &self.0.endpoint.elections;
        let heard = elections.heartbeater.last_heard()?;
        let term = heard.leader.term;
        if term.saturating_add(1) != elections.vote().term || self.0.client.has_seen_transfer_in(term) {
            return None;
        }
        let node = NodeId(heard.leader.node);
        let replied_at = self.0.client.replies.lock().get(&node).copied().unwrap_or_default();
        Some((node, self.0.env.clock.monotonic().saturating_sub(heard.at.max(replied_at))))
    }

    #[must_use]
    pub fn health(&self) -> Health {
        let receiver = self.0.raft.metrics();
        let metrics = receiver.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: Vec<u64> = membership.voter_ids().collect();
        let members = membership.nodes().map(|(id, _)| {
            let silent_for = progress(&metrics, NodeId(*id)).silent_for;
            (NodeId(*id), PeerHealth { voter: voters.contains(id), silent_for })
        });
        Health {
            role: match metrics.state {
                ServerState::Learner => Role::Learner,
                ServerState::Follower => Role::Follower,
                ServerState::Candidate => Role::Candidate,
                ServerState::Leader => Role::Leader,
                ServerState::Shutdown => Role::Stopped,
            },
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            last_log: metrics.last_log_index,
            purged: metrics.purged.map(|id| id.index),
            members: members.collect_tree(),
        }
    }
}
