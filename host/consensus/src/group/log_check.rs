//! Validates what a leader sends before this node appends it to its log.
//!
//! Raft trusts its leader. A Byzantine leader could contradict committed entries, make itself the only voter, or replace the whole state.
//! The *approved state* is the part of the state that a leader cannot change alone, such as the list of members. A node checks incoming
//! entries against its own committed entries, and membership changes against the approved members. It accepts a snapshot only if the other
//! voters have the same approved state, and their [history](super::history) produces the same snapshot.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::{B256, NodeId};
use futures::future::{Either, join, select};
use openraft::RaftState;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use super::absence::Absences;
use super::election_check::{ElectionCheck, Poll};
use super::history::{History, claim, membership_digest, snapshot_digest};
use super::membership_rule::{self, Violation};
use super::network::GroupClient;
use super::query::{Query, verdict};
use crate::applier::Raft;
use crate::machine::{ApprovedMembers, Machine, MachineError};
use crate::raft::{LogId, Types};
use crate::record::{LogIdRecord, MembershipRecord, StoredMembershipRecord, VoteRecord};
use crate::transport::CallError;
use crate::transport::rpc::{AppendCall, Call, CallReply, CallResult, Refusal, code};

/// How long this node waits for committed entries to be applied before it checks a membership change.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);
/// How long this node waits for the voters to replay their logs. It is below the leader's timeout for installing a snapshot.
const REPLAY_TIMEOUT: Duration = Duration::from_secs(40);

pub(crate) struct LogCheck {
    pub(super) raft: Raft,
    pub(super) machine: Machine,
    pub(super) applied: watch::Receiver<Option<u64>>,
    pub(super) env: Env,
    pub(super) absences: Absences,
    pub(super) history: Weak<History>,
    /// [`StateMachine::approved_digest_in`](crate::StateMachine::approved_digest_in) of the group's state machine.
    pub(super) approved_digest_in: fn(&[u8]) -> Result<B256, MachineError>,
}

fn stopped(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(code::STOPPED, error.to_string())
}

/// Refuses log ids that contradict what this node's log cannot lose: committed entries, and those that `leader` itself has written.
fn check_ids(state: &RaftState<Types>, leader: VoteRecord, claimed: &[LogIdRecord]) -> Result<(), Refusal> {
    let own_entry =
        state.log_ids.last().filter(|last| (last.leader_id.term, last.leader_id.node_id) == leader.leader());
    // openraft takes a membership for committed once another one follows it.
    let membership = state.membership_state.committed().log_id().as_ref();
    let Some(firm) = state.local_committed().max(membership).max(own_entry) else { return Ok(()) };
    let firm = LogIdRecord::from(*firm);
    for id in claimed {
        let known = state.log_ids.get(id.index).map(LogIdRecord::from).filter(|_| id.index <= firm.index);
        // Terms rise with the index. This check works even if this node has purged the entry.
        if id.cmp(&firm) != id.index.cmp(&firm.index) || known.is_some_and(|known| known != *id) {
            let why = format!("entry {id} contradicts entry {}", known.unwrap_or(firm));
            return Err(Refusal::new(code::CONTRADICTION, why));
        }
    }
    Ok(())
}

/// Whether the voters confirm the content in a [`claim`].
async fn voters_confirm_content(elections: &ElectionCheck, poll: Poll) -> bool {
    let classify = |voter: NodeId, reply: Result<CallReply, CallError>| match &reply {
        Ok(_) => verdict(&reply),
        Err(_) => elections.client.has_recently_reached(voter).then_some(false),
    };
    elections.voters_confirm(poll, classify).await
}

/// Takes a new snapshot when a member refuses the last one, or a membership entry. The new snapshot includes all changes that the members
/// have approved in the meantime, and is not older than the voters' own snapshots.
pub(super) async fn renew_snapshots(raft: Raft, client: Arc<GroupClient>) {
    loop {
        client.unconfirmed.notified().await;
        if raft.trigger().snapshot().await.is_err() {
            return;
        }
        client.env.clock.sleep(client.timing.election_max).await;
        // The voters cannot confirm a membership entry that they have purged. Purge it too, so that the member gets the snapshot instead.
        let change = raft.metrics().borrow_watched().committed_membership_config.log_id().map(|id| id.index);
        if let Some(index) = change
            && raft.trigger().purge_log(index).await.is_err()
        {
            return;
        }
    }
}

impl LogCheck {
    /// Checks the log ids of an append. Returns the id of the entry at the leader's commit index, capped at the append's last entry. The
    /// id is looked up in the append or in the log, because a Byzantine leader could name one that never existed.
    pub(crate) async fn check_append(&self, call: &AppendCall) -> Result<Option<LogIdRecord>, Refusal> {
        let AppendCall { vote, prev, commit, .. } = *call;
        let claimed: Vec<LogIdRecord> = prev.into_iter().chain(call.entries.iter().map(|entry| entry.id)).collect();
        let check = move |state: &RaftState<Types>| {
            // A deposed leader may have uncommitted entries. openraft tells it about the later vote.
            if vote.leader() < VoteRecord::from(*state.vote_ref()).leader() {
                return Ok(None);
            }
            check_ids(state, vote, &claimed)?;
            let known = |index| state.log_ids.get(index).map(LogIdRecord::from);
            let committed = state.local_committed().map(|id| id.index);
            // openraft would take the commit index even from an append that conflicts with the log.
            let fits = prev.is_none_or(|prev| Some(prev.index) <= committed || known(prev.index) == Some(prev));
            let index = commit.zip(claimed.last()).filter(|_| fits).map(|(commit, last)| commit.index.min(last.index));
            Ok(index.and_then(|index| claimed.iter().copied().find(|id| id.index == index).or_else(|| known(index))))
        };
        self.raft.with_raft_state(check).await.map_err(stopped)?
    }

    /// Decides whether `leader`, which may be this node, may replace the membership `before` with `next`.
    pub(super) async fn judge_change(
        &self,
        elections: &ElectionCheck,
        leader: NodeId,
        (before, next): (&MembershipRecord, &MembershipRecord),
        approved: Option<&ApprovedMembers>,
    ) -> Result<(), Violation> {
        match membership_rule::check(before, next, approved)? {
            Some(voter) if !self.absences.is_agreed(elections, leader, NodeId(voter)).await => {
                Err(Violation::NotAbsent(voter))
            }
            _ => Ok(()),
        }
    }

    /// Checks the membership change in log entry `id`. `commit` is the leader's last committed entry.
    pub(crate) async fn check_members(
        &self,
        elections: &ElectionCheck,
        leader: NodeId,
        id: LogIdRecord,
        next: &MembershipRecord,
        commit: Option<LogIdRecord>,
    ) -> Result<(), Refusal> {
        let index = id.index;
        let before = self.raft.with_raft_state(move |state| {
            let effective = state.membership_state.effective();
            let committed = state.membership_state.committed();
            let is_other = |at: LogId| at.index >= index && LogIdRecord::from(at) != id;
            // The entry may replace an uncommitted membership entry.
            let last = if effective.log_id().is_some_and(is_other) { committed } else { effective };
            StoredMembershipRecord::from(last.as_ref())
        });
        let before = before.await.map_err(stopped)?;
        if before.at.is_some_and(|at| at.index >= index) {
            return Ok(());
        }
        // The leader changes the membership only after it has applied the entry that approves the change, so wait for that entry.
        let approval = commit.map(|commit| commit.index).min(index.checked_sub(1));
        let mut applied = self.applied.clone();
        if !matches!(
            self.env.timeout(APPLY_TIMEOUT, applied.wait_for(|applied| *applied >= approval)).await,
            Some(Ok(_))
        ) {
            return Err(Refusal::new(code::BEHIND, "this node has not applied the log up to the membership change"));
        }
        let approved = self.machine.approved_members().await.map_err(stopped)?;
        let judged = self.judge_change(elections, leader, (&before.membership, next), approved.as_ref());
        // This node may be catching up on an old change. Accept the change if the voters have applied the same entry.
        let has_applied = |voter, reply| match reply {
            Ok(CallReply::Probe { as_of, .. }) => Some(as_of >= Some(index)),
            // The leader's word must not suffice whenever another voter restarts.
            _ => elections.client.has_recently_reached(voter).then_some(false),
        };
        let has_index = elections.voters_confirm(Poll::new(leader, Call::Probe), has_applied);
        let content = Poll::new(leader, claim(Query::HasMembership, index, membership_digest(id, next)));
        let is_past = async {
            let (has_index, has_content) = join(has_index, voters_confirm_content(elections, content)).await;
            has_index && has_content
        };
        // If both wait for silent voters in turn, the leader's append times out. A verdict without I/O comes first.
        let (judged, is_past) = match select(pin!(judged), pin!(is_past)).await {
            Either::Left((Err(violation), is_past)) if !violation.is_certain() => (Err(violation), is_past.await),
            Either::Left((judged, _)) => (judged, false),
            Either::Right((true, _)) => return Ok(()),
            Either::Right((false, judged)) => (judged.await, false),
        };
        let Some(violation) = judged.err().filter(|_| !is_past) else { return Ok(()) };
        Err(Refusal::new(code::NOT_APPROVED, format!("the membership change is not approved: {violation}")))
    }

    /// Reports this node's view of the approved state.
    pub(crate) async fn approved(&self) -> CallResult {
        let applied = *self.applied.borrow();
        let digest = self.machine.approved_digest().await.map_err(stopped)?;
        let members =
            StoredMembershipRecord::from(self.raft.metrics().borrow_watched().committed_membership_config.as_ref());
        Ok(CallReply::Approved { applied, digest, members })
    }

    /// Checks a snapshot that ends at log entry `last`. The other voters must have applied at least that far, have the same membership and
    /// approved state, and have had the same whole state at `last`.
    pub(crate) async fn check_snapshot(
        &self,
        elections: &ElectionCheck,
        leader: VoteRecord,
        last: Option<LogIdRecord>,
        claimed_members: &StoredMembershipRecord,
        snapshot: Bytes,
    ) -> Result<(), Refusal> {
        self.raft.with_raft_state(move |state| check_ids(state, leader, last.as_slice())).await.map_err(stopped)??;
        if !membership_rule::is_well_formed(&claimed_members.membership.configs) {
            return Err(Refusal::new(code::NOT_APPROVED, Violation::NotOneStep.to_string()));
        }
        let digest_in = self.approved_digest_in;
        let digests = move || (digest_in(&snapshot), snapshot_digest(last, &snapshot));
        let (claimed, whole) = self.machine.compute(digests).await.map_err(stopped)?;
        let claimed = claimed.map_err(|error| Refusal::new(code::MALFORMED, error.to_string()))?;
        let own_members = MembershipRecord::from(self.raft.metrics().borrow_watched().membership_config.membership());
        let own_digest = self.machine.approved_digest().await.map_err(stopped)?;
        // A new member has nothing to compare the snapshot with.
        let is_change =
            !own_members.configs.is_empty() && (own_members != claimed_members.membership || own_digest != claimed);
        let has_timed_out = AtomicBool::new(false);
        let is_same = |voter, reply| match reply {
            Ok(CallReply::Approved { applied: Some(applied), digest, members }) => {
                let is_caught_up = last.is_none_or(|last| applied >= last.index);
                Some(is_caught_up && digest == claimed && members == *claimed_members)
            }
            Err(error) => {
                has_timed_out.fetch_or(matches!(error, CallError::Timeout(_)), Ordering::Relaxed);
                (is_change && elections.client.has_recently_reached(voter)).then_some(false)
            }
            // A member that has applied nothing yet can neither confirm nor contradict the snapshot.
            _ => None,
        };
        let leader = NodeId(leader.node);
        if !elections.voters_confirm(Poll::new(leader, Call::Approved), is_same).await {
            return Err(Refusal::new(
                code::NOT_APPROVED,
                "the voters do not confirm the snapshot's members and settings",
            ));
        }
        let mut content = Poll::new(leader, claim(Query::HasSnapshot, last.map_or(0, |last| last.index), whole));
        // If the outcome depends on silent voters, the group may need this node for its quorum. The others keep their digest for a retry.
        if !has_timed_out.load(Ordering::Relaxed) {
            content.timeout = REPLAY_TIMEOUT;
        }
        if voters_confirm_content(elections, content).await {
            return Ok(());
        }
        Err(Refusal::new(code::NOT_APPROVED, "the voters do not confirm the snapshot's content"))
    }
}
