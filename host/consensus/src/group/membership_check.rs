//! Asks the other members for the current membership when this node's own view may be stale.
//!
//! That happens in three cases. A removed node may never receive the log entry that removes it. A node that was offline during a membership
//! change may not know the new leader's key, and then refuses its calls. And a new member does not know who was removed before it joined,
//! so it cannot tell those nodes about their removal.
//!
//! This node acts only on what a majority of the other voters reports. No single member can make a node leave the cluster or trust an
//! unknown peer. Voters that have themselves left the cluster do not count.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::NodeId;
use futures::future::join_all;
use tokio::sync::watch;

use super::network::GroupClient;
use crate::peers::{MAX_URL_BYTES, Peer, PeerBook};
use crate::transport::rpc::{Call, CallReply, code};
use crate::transport::{CallError, Lane};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of polling rounds per check. The node polls again while a minority reports that it was removed, because it takes time for
/// every member to apply a removal.
const MAX_ROUNDS: u32 = 20;

pub(super) struct MembershipCheck {
    pub(super) env: Env,
    pub(super) client: Arc<GroupClient>,
    pub(super) book: PeerBook,
    pub(super) voters: watch::Receiver<Vec<NodeId>>,
    pub(super) removed: Arc<watch::Sender<bool>>,
    /// Minimum time between two polling rounds. Unauthenticated clients can trigger checks at will.
    pub(super) poll_interval: Duration,
}

/// The replies of one round.
#[derive(Default)]
struct Poll {
    /// How many members were asked, excluding those that have left.
    asked: usize,
    /// How many members say that this node was removed.
    removed: usize,
    /// How many members reported each membership, keyed by its log index and members.
    members: BTreeMap<(u64, Vec<Peer>), usize>,
    /// The removed nodes that the members remember.
    former: Vec<Peer>,
}

impl MembershipCheck {
    pub(super) async fn run(self) {
        loop {
            self.client.recheck_members.notified().await;
            for _ in 0..MAX_ROUNDS {
                let poll = self.ask_voters().await;
                let nobody_says_removed = poll.removed == 0;
                let decided = self.decide(poll);
                self.env.clock.sleep(self.poll_interval).await;
                if decided || nobody_says_removed {
                    break;
                }
            }
        }
    }

    async fn ask_voters(&self) -> Poll {
        let own = self.client.identity.node;
        let voters = self.voters.borrow().clone();
        let mut others = self.book.members();
        // A node that has not applied a membership knows no voters yet. It asks all members that can be voters.
        others.retain(|peer| {
            peer.node != own && if voters.is_empty() { !peer.is_outbound_only() } else { voters.contains(&peer.node) }
        });
        let mut poll = Poll { asked: others.len(), ..Poll::default() };
        let lane = if voters.is_empty() { Lane::Discovery } else { Lane::Application };
        let replies = join_all(others.into_iter().map(|peer| async move {
            self.client.call(peer.node, &peer.into(), lane, Call::Probe, PROBE_TIMEOUT).await
        }));
        for reply in replies.await {
            match reply {
                Ok(CallReply::Probe { as_of: Some(as_of), members, former }) => {
                    *poll.members.entry((as_of, members)).or_default() += 1;
                    // A node with a higher id may be about to join, and must not be told that it was removed.
                    let newest = self.book.select(|peer| Some(peer.node)).pop();
                    let is_possible = |peer: &Peer| Some(peer.node) < newest && peer.raft_url.len() <= MAX_URL_BYTES;
                    poll.former.extend(former.into_iter().filter(is_possible));
                }
                // That member no longer exists: its operator has rejoined under another node id.
                Err(CallError::Refused(refusal)) if refusal.code == code::WRONG_RECEIVER => poll.asked -= 1,
                Err(CallError::Refused(refusal)) if refusal.code == code::REMOVED => poll.removed += 1,
                _ => {}
            }
        }
        poll
    }

    /// Acts on the reply that a majority gave. Returns false if no reply has a majority.
    fn decide(&self, poll: Poll) -> bool {
        let is_majority = |votes: usize| votes * 2 > poll.asked;
        if is_majority(poll.removed) {
            tracing::warn!(group = %self.client.group, node = %self.client.identity.node, "this node was removed from its cluster");
            self.removed.send_replace(true);
            return true;
        }
        // A report of a former member needs no majority: it only allows that node to connect, and the node verifies its removal with the
        // other members.
        self.book.remember_former(poll.former);
        let agreed = poll.members.iter().find(|(_, votes)| is_majority(**votes));
        if let Some(((as_of, members), _)) = agreed {
            self.book.set(*as_of, members.clone());
        }
        agreed.is_some()
    }
}
