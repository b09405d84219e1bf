//! Lets a voter tell the other voters its URL directly. A new URL enters the log only with a quorum, which may need that very voter.

use bytes::Bytes;
use futures::future::join_all;

use super::Group;
use super::query::Query;
use crate::transport::Lane;

impl Group {
    /// Asks the other voters to call this node at `raft_url`, until a call to it fails. Does nothing on a learner.
    #[eigenshift_env::boxed]
    pub async fn announce_url(&self, raft_url: &str) {
        let client = &self.0.client;
        let own = self.0.node;
        if !client.is_voter(own) {
            return;
        }
        let call = &Query::Announce.with(Bytes::copy_from_slice(raft_url.as_bytes()));
        let voters = client.book.members().into_iter().filter(|peer| peer.node != own && client.is_voter(peer.node));
        let calls = voters.map(|peer| async move {
            client.call(peer.node, &peer.into(), Lane::Control, call.clone(), client.timing.election_min).await
        });
        join_all(calls).await;
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_env::sim::World;

    use super::*;
    use crate::Peer;
    use crate::group::tests::{LATENCY, TIMING, Told, three};
    use crate::transport::rpc::Call;

    const NOWHERE: &str = "https://127.0.0.2:1";

    #[tokio::test(start_paused = true)]
    async fn a_voter_is_called_at_its_announced_url_until_a_call_fails() {
        let world = World::steady(LATENCY);
        let [_leader, (moved, peer), (other, _)] = three(&world, &Told::default()).await;
        let is_reached = async || {
            let member = peer.clone().into();
            other.0.client.call(peer.node, &member, Lane::Control, Call::LastVote, TIMING.election_min).await.is_ok()
        };
        other.peers().anticipate(&[Peer { raft_url: NOWHERE.to_owned(), ..peer.clone() }]);
        assert!(!is_reached().await);
        moved.announce_url(&peer.raft_url).await;
        assert!(is_reached().await);

        other.peers().anticipate(&[]);
        for malformed in ["", "https://a\nb", &"a".repeat(1000)] {
            moved.announce_url(malformed).await;
            assert!(is_reached().await);
        }
        moved.announce_url(NOWHERE).await;
        assert_eq!([is_reached().await, is_reached().await], [false, true]);
    }
}
