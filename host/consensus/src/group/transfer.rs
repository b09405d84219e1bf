//! Transfers leadership to a chosen voter.
//!
//! openraft's transfer is only a request: once it is sent, the leader accepts no writes and sends no heartbeats until some node is elected.
//! So [`Group::transfer_leadership`] checks all preconditions first, and then waits for the outcome. If no node is elected in time, this node starts
//! an election itself.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::NodeId;
use tokio::sync::watch;

use super::Group;
use super::leadership::step_down;
use super::membership::progress;
use super::query::{Query, verdict};
use crate::error::{MembershipError, TransferError};
use crate::raft::Metrics;
use crate::transport::Lane;

/// Resumes proposals on drop, including when the caller cancels the transfer.
struct ResumeProposals<'a>(&'a watch::Sender<bool>);

impl Drop for ResumeProposals<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

impl Group {
    /// Transfers leadership to another voter, which must be alive and have the whole log. Proposals are paused meanwhile.
    ///
    /// [`TransferError::Elsewhere`] means that a different node was elected. After [`TransferError::TimedOut`], this node has started an
    /// election, and may become leader again. All other errors occur before the transfer is requested.
    #[eigenshift_env::boxed]
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), TransferError> {
        // This also completes a change of voters that an earlier leader began. Otherwise a leader that only wants to step down would be
        // stuck, because it starts no membership change that would complete the earlier one.
        let (_changing, metrics) = match self.begin_change().await {
            Ok(begun) => begun,
            Err(MembershipError::NotLeader { .. }) => return Err(TransferError::NotLeader),
            Err(_) => return Err(TransferError::InFlight),
        };
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == to.0);
        if to == self.0.node || !is_voter {
            return Err(TransferError::NotVoter(to));
        }
        if !self.is_alive(to).await {
            return Err(TransferError::Unreachable { node: to, silent_for: progress(&self.metrics(), to).silent_for });
        }
        self.0.paused.send_replace(true);
        let _resume = ResumeProposals(&self.0.paused);
        self.wait_until_caught_up(to).await?;
        self.0.endpoint.elections.stop_shunning(to);
        self.0.raft.trigger().transfer_leader(to.0).await.map_err(|_| TransferError::Stopped)?;
        // Spawned, because the group would stall if the caller cancelled this part.
        let group = self.clone();
        let election = self.0.env.spawn(async move {
            let elected = group.wait_elected(to).await;
            if matches!(elected, Err(TransferError::TimedOut(_))) {
                // Errors are ignored: they mean that the group has stopped, which is reported separately.
                let _ = step_down(&group.0.raft).await && group.0.raft.trigger().elect(true).await.is_ok();
            }
            elected
        });
        election.await.unwrap_or(Err(TransferError::Stopped))
    }

    /// Whether a voter reports that it can reach enough other voters to be elected. Returns true if the voter does not reply: the
    /// transfer then finds out.
    #[eigenshift_env::boxed]
    pub async fn can_win(&self, to: NodeId) -> bool {
        let timeout = self.0.timing.election_max * 2;
        let Some(member) = self.member(to) else { return true };
        let call = Query::ReachesVoters.with(Bytes::new());
        verdict(&self.0.client.call(to, &member, Lane::Application, call, timeout).await) != Some(false)
    }

    /// Returns the candidates for a leadership transfer: the other voters that recently replied to this leader, most recent first.
    #[must_use]
    pub fn successors(&self) -> Vec<NodeId> {
        let max_silence = self.0.timing.election_max * 2;
        let health = self.health();
        let others = health.members.iter().filter(|(node, peer)| peer.voter && **node != self.0.node);
        let mut others: Vec<(Duration, NodeId)> = others
            .filter_map(|(node, peer)| Some((peer.silent_for?, *node)))
            .filter(|(silent_for, _)| *silent_for <= max_silence)
            .collect();
        others.sort_unstable();
        others.into_iter().map(|(_, node)| node).collect()
    }

    /// Tries [`Group::transfer_leadership`] with each of [`Group::successors`]. Returns true if this node is no longer the leader.
    #[eigenshift_env::boxed]
    pub async fn transfer_to_successor(&self) -> bool {
        for to in self.successors() {
            if !self.can_win(to).await {
                tracing::info!("leadership not transferred to node {to}: it does not reach enough voters");
                continue;
            }
            match self.transfer_leadership(to).await {
                Ok(()) | Err(TransferError::NotLeader | TransferError::Elsewhere(_)) => return true,
                Err(error) => tracing::info!("leadership not transferred to node {to}: {error}"),
            }
        }
        false
    }

    /// Waits briefly until the target has every entry. Proposals are paused, so that the log does not grow.
    async fn wait_until_caught_up(&self, to: NodeId) -> Result<(), TransferError> {
        let is_caught_up = |metrics: &Metrics| progress(metrics, to).behind == 0 || !metrics.state.is_leader();
        let waited = self
            .0
            .raft
            .wait(Some(self.0.timing.election_min))
            .metrics(is_caught_up, "the target has the whole log")
            .await;
        match waited {
            Ok(metrics) if metrics.state.is_leader() => Ok(()),
            Ok(_) => Err(TransferError::NotLeader),
            Err(_) => Err(TransferError::Lagging { node: to, behind: progress(&self.metrics(), to).behind }),
        }
    }

    async fn wait_elected(&self, to: NodeId) -> Result<(), TransferError> {
        let own = self.0.node.0;
        let elected = |metrics: &Metrics| metrics.current_leader.is_some_and(|leader| leader != own);
        // If the target fails, the others elect another node once this leader's lease expires, which takes up to `election_max`. The second
        // `election_max` is for that election.
        let timeout = self.0.timing.election_max * 2;
        match self.0.raft.wait(Some(timeout)).metrics(elected, "the target leads").await {
            Ok(metrics) if metrics.current_leader == Some(to.0) => Ok(()),
            Ok(metrics) => Err(TransferError::Elsewhere(NodeId(metrics.current_leader.unwrap_or_default()))),
            Err(_) => Err(TransferError::TimedOut(to)),
        }
    }
}
