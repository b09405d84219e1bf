//! Hand leadership to a chosen voter.
//!
//! openraft's transfer is only a request: once it is sent, the leader takes no writes and sends no heartbeats until some node is
//! elected. So [`Group::hand_over`] first checks everything that it can check, and then waits for the result. If nobody is elected
//! in time, this node asks for an election itself.

use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::NodeId;
use tokio::sync::watch;

use super::Group;
use super::leadership::step_down;
use super::membership::progress;
use crate::error::{HandOverError, MembershipError};
use crate::raft::Metrics;

/// Lets proposals continue when this guard is dropped. That also happens if the caller cancels the hand-over.
struct ResumeProposals<'a>(&'a watch::Sender<bool>);

impl Drop for ResumeProposals<'_> {
    fn drop(&mut self) {
        self.0.send_replace(false);
    }
}

/// The question of [`Group::can_win`], a kind of [`Group::ask`], and the two answers.
pub(crate) const REACHES_VOTERS: &str = "reaches-voters";
pub(crate) const YES: &[u8] = b"true";
pub(crate) const NO: &[u8] = b"false";

impl Group {
    /// Hands leadership to another voter, which must be alive and have the whole log. Proposals wait in the meantime.
    ///
    /// After the error `Elsewhere`, another node leads. After `TimedOut`, this node has asked for an election, and may lead again. All
    /// other errors come before the transfer is requested.
    pub async fn hand_over(&self, to: NodeId) -> Result<(), HandOverError> {
        // This also finishes a change of voters that an earlier leader began. Otherwise a node that only wants to leave could
        // not, because it makes no changes of its own.
        let (_changing, metrics) = match self.begin_change().await {
            Ok(begun) => begun,
            Err(MembershipError::NotLeader { .. }) => return Err(HandOverError::NotLeader),
            Err(_) => return Err(HandOverError::InFlight),
        };
        let is_voter = metrics.membership_config.voter_ids().any(|voter| voter == to.0);
        if to == self.0.node || !is_voter {
            return Err(HandOverError::NotVoter(to));
        }
        if !self.is_alive(to).await {
            return Err(HandOverError::Unreachable { node: to, silent_for: progress(&self.metrics(), to).silent_for });
        }
        self.0.paused.send_replace(true);
        let _resume = ResumeProposals(&self.0.paused);
        self.wait_whole_log(to).await?;
        self.0.endpoint.elections.come_back_to(to);
        self.0.raft.trigger().transfer_leader(to.0).await.map_err(|_| HandOverError::Stopped)?;
        // In a task of its own, because the group would stand still if the caller gave up before the end.
        let group = self.clone();
        let ending = self.0.env.spawn(async move {
            let elected = group.wait_elected(to).await;
            if matches!(elected, Err(HandOverError::TimedOut(_))) {
                // If the group has stopped, its own end says so.
                let _ = step_down(&group.0.raft).await && group.0.raft.trigger().elect(true).await.is_ok();
            }
            elected
        });
        ending.await.unwrap_or(Err(HandOverError::Stopped))
    }

    /// Whether a voter reaches enough others to be elected, as it says itself. True if it does not say so: nodes of release 0.1 do not
    /// know the question.
    pub async fn can_win(&self, to: NodeId) -> bool {
        let limit = self.0.timing.election_max * 2;
        let answer = self.ask(to, REACHES_VOTERS, Bytes::new(), limit).await;
        !answer.is_ok_and(|answer| answer.as_ref() == NO)
    }

    /// Returns the other voters that answered this leader lately. The one that answered last comes first.
    #[must_use]
    pub fn successors(&self) -> Vec<NodeId> {
        let lately = self.0.timing.election_max * 2;
        let health = self.health();
        let others = health.members.iter().filter(|(node, peer)| peer.voter && **node != self.0.node);
        let mut others: Vec<(Duration, NodeId)> = others
            .filter_map(|(node, peer)| Some((peer.silent_for?, *node)))
            .filter(|(silent_for, _)| *silent_for <= lately)
            .collect();
        others.sort();
        others.into_iter().map(|(_, node)| node).collect()
    }

    /// Tries [`Group::hand_over`] with each of [`Group::successors`]. Returns true if this node no longer leads.
    pub async fn hand_on(&self) -> bool {
        for to in self.successors() {
            if !self.can_win(to).await {
                tracing::info!("leadership not handed to node {to}: it does not reach enough voters");
                continue;
            }
            match self.hand_over(to).await {
                Ok(()) | Err(HandOverError::NotLeader | HandOverError::Elsewhere(_)) => return true,
                Err(error) => tracing::info!("leadership not handed to node {to}: {error}"),
            }
        }
        false
    }

    /// Waits briefly until the target has every entry. Proposals are paused, so that the log does not grow.
    async fn wait_whole_log(&self, to: NodeId) -> Result<(), HandOverError> {
        let whole = |metrics: &Metrics| progress(metrics, to).behind == 0 || !metrics.state.is_leader();
        let waited =
            self.0.raft.wait(Some(self.0.timing.election_min)).metrics(whole, "the target has the whole log").await;
        match waited {
            Ok(metrics) if metrics.state.is_leader() => Ok(()),
            Ok(_) => Err(HandOverError::NotLeader),
            Err(_) => Err(HandOverError::Lagging { node: to, behind: progress(&self.metrics(), to).behind }),
        }
    }

    async fn wait_elected(&self, to: NodeId) -> Result<(), HandOverError> {
        let own = self.0.node.0;
        let elected = |metrics: &Metrics| metrics.current_leader.is_some_and(|leader| leader != own);
        // If the target fails, the others elect another node. They can do so when this leader's lease has ended, which
        // takes up to `election_max`. The second `election_max` is for that election.
        let limit = self.0.timing.election_max * 2;
        match self.0.raft.wait(Some(limit)).metrics(elected, "the target leads").await {
            Ok(metrics) if metrics.current_leader == Some(to.0) => Ok(()),
            Ok(metrics) => Err(HandOverError::Elsewhere(NodeId(metrics.current_leader.unwrap_or_default()))),
            Err(_) => Err(HandOverError::TimedOut(to)),
        }
    }
}
