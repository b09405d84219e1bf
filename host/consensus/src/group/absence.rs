//! Decides with the other voters whether a voter is absent, so that a learner may take its seat.
//!
//! The leader polls the voters before it demotes one, and each follower polls them again. A voter stands by its verdict meanwhile.
//! Otherwise a Byzantine voter could reply just in time, and the followers would depose every honest leader for demoting it.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;

use super::election_check::{ElectionCheck, Poll};
use super::query::{Query, verdict};
use crate::transport::Lane;
use crate::transport::rpc::Call;

/// The voters that this node has found absent, each with the monotonic time until which that verdict holds.
#[derive(Default)]
pub(super) struct Absences(Mutex<BTreeMap<NodeId, Duration>>);

impl Absences {
    /// This node's own verdict. It does not object to a demotion that its log already has.
    pub(super) async fn is_absent(&self, elections: &ElectionCheck, node: NodeId) -> bool {
        let client = &elections.client;
        let now = client.env.clock.monotonic();
        let newest = elections.raft.metrics().borrow_watched().membership_config.get_joint_config().last().cloned();
        let Some(peer) = client.book.get(node).filter(|_| newest.is_some_and(|voters| voters.contains(&node.0))) else {
            return true;
        };
        if node != client.identity.node && !client.has_recently_reached(node) {
            // A node that refuses the probe is absent too: it has stopped the group, or does not belong to it.
            let member = peer.into();
            // The voter that asks waits for `election_min`, which must also cover its round trip.
            let timeout = client.timing.election_min / 3;
            if client.call(node, &member, Lane::Control, Call::LastVote, timeout).await.is_err() {
                self.0.lock().insert(node, now + elections.ban() * 2);
            }
        }
        let mut absent = self.0.lock();
        absent.retain(|_, until| now < *until);
        absent.contains_key(&node)
    }

    /// Whether more of the other voters find `node` absent than present.
    pub(super) async fn is_agreed(&self, elections: &ElectionCheck, leader: NodeId, node: NodeId) -> bool {
        let client = &elections.client;
        let own = client.identity.node;
        let is_absent = self.is_absent(elections, node).await;
        let head_start = match (own == leader, is_absent) {
            (true, false) => return false,
            // The leader needs a margin, because each further Byzantine voter may tell the followers the opposite.
            (true, true) => -2 * (elections.voters.borrow().len().saturating_sub(4) / 3).cast_signed(),
            (false, true) => isize::from(client.is_voter(own)),
            (false, false) => -isize::from(client.is_voter(own)),
        };
        let agrees = |voter, reply| match reply {
            _ if voter == node => None,
            Err(_) => client.has_recently_reached(voter).then_some(false),
            Ok(_) => verdict(&reply),
        };
        // Together with the probe above, this fits into the timeout of the leader's append.
        let timeout = client.timing.election_min;
        elections
            .voters_confirm(
                Poll { claimant: leader, request: Query::IsAbsent.about(node.0), timeout, head_start },
                agrees,
            )
            .await
    }
}
