//! Membership changes. Only the leader can make them, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{CollectTree, NodeId};
use futures::future::join_all;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::membership::{RaftMembership, RaftMembershipEdit};
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, Instant};
use tokio::sync::MutexGuard;

use super::membership_rule::Violation;
use super::{Endpoint, Group};
use crate::error::MembershipError;
use crate::peers::{MAX_URL_BYTES, Peer};
use crate::raft::{LogPayload, Member, Membership, Metrics, Types};
use crate::transport::Lane;
use crate::transport::rpc::{Call, CallReply};

/// A learner can be promoted if it lags by at most this many entries.
const MAX_PROMOTION_LAG: u64 = 64;
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(2);

/// What happens to a voter that a membership change removes.
enum RemovedVoter {
    StaysLearner,
    Leaves,
}

type ChangeResult = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

/// A member's replication progress, as this leader sees it.
pub(super) struct Progress {
    /// How many log entries the member is missing.
    pub(super) behind: u64,
    /// Time since the member last replied, or `None` if it never replied to this leader.
    pub(super) silent_for: Option<Duration>,
}

pub(super) fn progress(metrics: &Metrics, node: NodeId) -> Progress {
    let matched = metrics.replication.as_ref().and_then(|all| all.get(&node.0).copied().flatten());
    let length = |last: Option<u64>| last.map_or(0, |index| index.saturating_add(1));
    let behind = length(metrics.last_log_index).saturating_sub(length(matched.map(|id| id.index)));
    let replied = metrics.heartbeat.as_ref().and_then(|all| all.get(&node.0).copied().flatten());
    Progress { behind, silent_for: replied.map(|time| time.elapsed()) }
}

impl Group {
    /// Adds a node as a learner: it receives the log and does not vote. Node ids are never reused.
    #[eigenshift_env::boxed]
    pub async fn add_learner(&self, peer: Peer) -> Result<(), MembershipError> {
        check_url(&peer)?;
        let (_changing, metrics) = self.begin_change().await?;
        if metrics.membership_config.get_node(&peer.node.0).is_some() {
            return Err(MembershipError::AlreadyMember(peer.node));
        }
        let changes = ChangeMembers::AddNodes([(peer.node.0, peer.into())].into_iter().collect_tree());
        self.change(changes, RemovedVoter::StaysLearner, &metrics).await
    }

    /// Promotes a learner to voter. It must be alive and nearly caught up, and must not be outbound-only.
    #[eigenshift_env::boxed]
    pub async fn promote(&self, node: NodeId) -> Result<(), MembershipError> {
        let (_changing, metrics) = self.begin_change().await?;
        if metrics.membership_config.get_node(&node.0).is_none() {
            return Err(MembershipError::Unknown(node));
        }
        if metrics.membership_config.voter_ids().any(|voter| voter == node.0) {
            return Err(MembershipError::AlreadyVoter(node));
        }
        if metrics.membership_config.get_node(&node.0).is_some_and(Member::is_outbound_only) {
            return Err(MembershipError::Invalid(format!("node {node} is outbound-only, and cannot vote")));
        }
        // A new voter that is down could cost the group its quorum.
        let is_alive = self.is_alive(node).await;
        let Progress { behind, silent_for } = progress(&self.metrics(), node);
        if !is_alive || behind > MAX_PROMOTION_LAG {
            return Err(MembershipError::NotCaughtUp { node, behind, silent_for });
        }
        let changes = ChangeMembers::AddVoterIds([node.0].into_iter().collect_tree());
        self.change(changes, RemovedVoter::StaysLearner, &metrics).await
    }

    /// Demotes a voter to learner. It must be outbound-only, or absent while a learner needs its seat.
    #[eigenshift_env::boxed]
    pub async fn demote(&self, node: NodeId) -> Result<(), MembershipError> {
        let (_changing, metrics) = self.begin_change().await?;
        if metrics.membership_config.get_node(&node.0).is_none() {
            return Err(MembershipError::Unknown(node));
        }
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect_tree();
        if !voters.contains(&node.0) {
            return Err(MembershipError::AlreadyLearner(node));
        }
        if voters.len() == 1 {
            return Err(MembershipError::LastVoter(node));
        }
        let changes = ChangeMembers::RemoveVoters([node.0].into_iter().collect_tree());
        self.change(changes, RemovedVoter::StaysLearner, &metrics).await
    }

    /// Replaces the URL of a member. Its key must not change.
    #[eigenshift_env::boxed]
    pub async fn move_member(&self, peer: Peer) -> Result<(), MembershipError> {
        check_url(&peer)?;
        let (_changing, metrics) = self.begin_change().await?;
        match metrics.membership_config.get_node(&peer.node.0) {
            Some(member) if member.key == peer.key => {}
            _ => return Err(MembershipError::Unknown(peer.node)),
        }
        let changes = ChangeMembers::SetNodes([(peer.node.0, peer.into())].into_iter().collect_tree());
        self.change(changes, RemovedVoter::StaysLearner, &metrics).await
    }

    /// Removes a member and informs that node. If the leader removes itself, the others elect a new leader.
    #[eigenshift_env::boxed]
    pub async fn remove(&self, node: NodeId) -> Result<(), MembershipError> {
        let (_changing, metrics) = self.begin_change().await?;
        let Some(member) = metrics.membership_config.get_node(&node.0).cloned() else {
            return Err(MembershipError::Unknown(node));
        };
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect_tree();
        let ids: BTreeSet<u64> = [node.0].into_iter().collect_tree();
        let changes = if !voters.contains(&node.0) {
            ChangeMembers::RemoveNodes(ids)
        } else if voters.len() > 1 {
            ChangeMembers::RemoveVoters(ids)
        } else {
            return Err(MembershipError::LastVoter(node));
        };
        self.change(changes, RemovedVoter::Leaves, &metrics).await?;
        let client = Arc::clone(&self.0.client);
        self.0.env.spawn(async move {
            // This fails if the node is down. It then learns of its removal when it calls a member.
            let _ = client.call(node, &member, Lane::Application, Call::Goodbye, GOODBYE_TIMEOUT).await;
        });
        Ok(())
    }

    /// Returns the metrics, after a short wait if they still show a membership change in progress.
    async fn settled_metrics(&self) -> Metrics {
        let settled = |metrics: &Metrics| is_settled(metrics) || !metrics.state.is_leader();
        let timeout = self.0.timing.election_min;
        let waited = Box::pin(self.0.raft.wait(Some(timeout)).metrics(settled, "no change of members")).await;
        waited.unwrap_or_else(|_| self.metrics())
    }

    /// Completes a joint consensus that an earlier leader began. Does nothing if there is no such change, or if this node is not the
    /// leader.
    #[eigenshift_env::boxed]
    pub async fn finish_change(&self) -> Result<(), MembershipError> {
        let is_due = is_half_done(&self.0.raft.metrics().borrow_watched());
        if is_due { self.begin_change().await.map(drop) } else { Ok(()) }
    }

    pub(super) async fn begin_change(&self) -> Result<(MutexGuard<'_, ()>, Metrics), MembershipError> {
        let change_guard = self.0.changes.try_lock().map_err(|_| MembershipError::ChangeInFlight)?;
        let mut metrics = self.settled_metrics().await;
        if !metrics.state.is_leader() {
            return Err(MembershipError::NotLeader { leader: metrics.current_leader.map(NodeId) });
        }
        if is_half_done(&metrics) {
            // An empty change completes the joint consensus. Nodes that are no longer voters stay learners.
            let second_step = ChangeMembers::AddVoterIds(BTreeSet::new());
            self.change(second_step, RemovedVoter::StaysLearner, &metrics).await?;
            metrics = self.settled_metrics().await;
        }
        // The wait may have timed out while the earlier change was still in progress.
        if !is_settled(&metrics) {
            return Err(MembershipError::ChangeInFlight);
        }
        Ok((change_guard, metrics))
    }

    /// Checks a step as the followers will. They would stop following this leader for one that they refuse.
    async fn check_step(&self, before: &Membership, next: &Membership) -> Result<(), MembershipError> {
        let Endpoint { log, elections, .. } = &*self.0.endpoint;
        let approved = log.machine.approved_members().await.map_err(|_| MembershipError::Stopped)?;
        let judged = log.judge_change(elections, self.0.node, (&before.into(), &next.into()), approved.as_ref()).await;
        judged.map_err(|violation| match violation {
            Violation::NotAbsent(node) => MembershipError::NotAbsent(NodeId(node)),
            violation => MembershipError::Invalid(violation.to_string()),
        })
    }

    /// Proposes a membership change, on condition that the membership is still the one in `metrics`.
    async fn change(
        &self,
        changes: ChangeMembers<u64, Member>,
        removed: RemovedVoter,
        metrics: &Metrics,
    ) -> Result<(), MembershipError> {
        let retain = matches!(removed, RemovedVoter::StaysLearner);
        let current = metrics.membership_config.membership();
        let target =
            changes.clone().apply(current, retain).map_err(|error| MembershipError::Invalid(error.to_string()))?;
        // openraft would add or remove a single voter in one step, but followers require joint consensus.
        let changes_voters = target.get_joint_config().last() != current.get_joint_config().last();
        let joint = changes_voters.then(|| current.joint_with(&target));
        if let Some(joint) = &joint {
            Box::pin(self.check_step(current, joint)).await?;
        }
        Box::pin(self.check_step(joint.as_ref().unwrap_or(current), &target)).await?;
        // Boxed, because each AVS has three async tasks that can change the membership but rarely do.
        let change = Box::pin(async move {
            // Another leader may have changed the members after `metrics` was read.
            let mut last_membership_log_id = *metrics.membership_config.log_id();
            if let Some(joint) = joint {
                let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
                let written = self.0.raft.append_membership(joint, LogPayload::Blank, [unchanged]).await?;
                last_membership_log_id = Some(written.log_id);
            }
            let unchanged = Precondition::LastMembershipLogId { last_membership_log_id };
            self.0.raft.change_membership_if(changes, retain, [unchanged]).await
        });
        match self.0.env.timeout(self.0.timeout, change).await {
            Some(result) => change_result(result),
            None => Err(MembershipError::Uncertain),
        }
    }

    /// Whether the other voters can continue without this node, that is, whether a majority of them replies to a probe.
    #[eigenshift_env::boxed]
    pub async fn is_dispensable(&self) -> bool {
        let this = self.node().0;
        let others: BTreeSet<u64> =
            self.metrics().membership_config.voter_ids().filter(|voter| *voter != this).collect_tree();
        let replies = join_all(others.iter().map(|voter| self.replies_to_probe(NodeId(*voter)))).await;
        replies.into_iter().filter(|replies| *replies).count() * 2 > others.len()
    }

    /// Whether a member is currently responsive. Its last heartbeat reply may date from just before it crashed, so this also sends a probe.
    pub(super) async fn is_alive(&self, node: NodeId) -> bool {
        self.wait_heartbeat(node).await && self.replies_to_probe(node).await
    }

    async fn replies_to_probe(&self, node: NodeId) -> bool {
        let Some(member) = self.member(node) else { return false };
        let timeout = self.0.timing.election_min;
        let reply = self.0.client.call(node, &member, Lane::Control, Call::Probe, timeout).await;
        matches!(reply, Ok(CallReply::Probe { .. }))
    }

    /// Waits briefly until the member's last reply is younger than the lease.
    async fn wait_heartbeat(&self, node: NodeId) -> bool {
        let lease = self.0.timing.election_max;
        let is_fresh = |metrics: &Metrics| progress(metrics, node).silent_for.is_some_and(|age| age < lease);
        if is_fresh(&self.metrics()) {
            return true;
        }
        // This fails only if the group stopped. The wait below then ends too.
        let _ = self.0.raft.trigger().heartbeat().await;
        let mut metrics = self.0.raft.metrics();
        let wait = async {
            while !is_fresh(&metrics.borrow_watched()) {
                if metrics.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        self.0.env.timeout(self.0.timing.election_min, wait).await.unwrap_or(false)
    }
}

fn check_url(peer: &Peer) -> Result<(), MembershipError> {
    if peer.raft_url.is_empty() || peer.raft_url.len() > MAX_URL_BYTES {
        return Err(MembershipError::Invalid(format!("a URL must have 1 to {MAX_URL_BYTES} bytes")));
    }
    Ok(())
}

/// Whether the current membership is committed and not in joint consensus.
fn is_settled(metrics: &Metrics) -> bool {
    metrics.membership_config == metrics.committed_membership_config
        && metrics.membership_config.get_joint_config().len() <= 1
}

/// Whether an earlier leader failed during joint consensus. Until a leader takes the second step, every decision needs a majority of both
/// the old and the new voters.
fn is_half_done(metrics: &Metrics) -> bool {
    metrics.state.is_leader()
        && metrics.membership_config == metrics.committed_membership_config
        && metrics.membership_config.get_joint_config().len() > 1
}

fn change_result(result: ChangeResult) -> Result<(), MembershipError> {
    let error = match result {
        Ok(_) => return Ok(()),
        Err(RaftError::Fatal(_)) => return Err(MembershipError::Stopped),
        Err(RaftError::APIError(error)) => error,
    };
    Err(match error {
        ClientWriteError::ForwardToLeader(forward) => {
            MembershipError::NotLeader { leader: forward.leader_id.map(NodeId) }
        }
        ClientWriteError::LogEntryDiscarded(_) => MembershipError::Uncertain,
        ClientWriteError::PreconditionFailed(_)
        | ClientWriteError::ChangeMembershipError(
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
        ) => MembershipError::ChangeInFlight,
        ClientWriteError::ChangeMembershipError(other) => MembershipError::Invalid(other.to_string()),
    })
}
