//! Carries openraft's messages over the [`Transport`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::{AvsId, NodeId};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::Timing;
use super::gate::{Charge, Gate};
use super::recovery::Fence;
use super::refusals::Refusals;
use crate::peers::PeerBook;
use crate::raft::{LogId, LogPayload, Member, MetricsWatch, Snapshot, Types, Vote};
use crate::record::{EntryRecord, LogIdRecord, StoredMembershipRecord, VoteRecord};
use crate::store::Identity;
use crate::transport::rpc::{
    AppendCall, AppendReply, CHUNK_BYTES, Call, CallReply, Request, SnapshotChunk, TransferReply, VoteCall, code,
};
use crate::transport::{CallError, Lane, Transport};

/// Timeout for a snapshot chunk that the receiver only buffers.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the last chunk of a snapshot. The receiver restores its state machine before it replies.
pub(crate) const INSTALL_TIMEOUT: Duration = Duration::from_secs(55);

/// Maximum number of pipelined appends per member.
const MAX_APPENDS_IN_FLIGHT: usize = 4;

/// With this many uncommitted entries, the group is under load. One task alone never has so many.
const LOAD_ENTRIES: u64 = 4;
/// Under load, the pause between two appends to a member. Each append then carries more entries, which share one fsync, and whose
/// certificates share one pairing check.
const GATHER_INTERVAL: Duration = Duration::from_millis(4);

/// If a majority follows this node, a member must keep claiming a higher term for this long before this node adopts that term. This is also
/// the minimum time between two adoptions.
const TERM_ADOPTION_INTERVAL: Duration = Duration::from_secs(60);
/// If this node is not followed by a majority, it adopts a higher term from the same member at most once in this interval. Each adoption
/// disrupts one election round.
const ISOLATED_TERM_ADOPTION_INTERVAL: Duration = Duration::from_secs(10);

/// Bounds how often a member can make the leader send its log again, or a snapshot.
const RESENDING: Charge = Charge::per_second("resent entries", 1);
const SNAPSHOT_BYTES_PER_SECOND: usize = 4 << 20;
/// Bounds how often the leader repeats a broken call without a backoff.
const RETRIES: Charge = Charge::per_second("retries", 10);

/// A member's claim of a higher term.
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    /// When this node last adopted the member's term, or else when the claim began (monotonic).
    since: Duration,
    was_adopted: bool,
}

/// Whether to adopt a member's higher term. The voters can replace a leader before its lease ends. A claim from that time must not delay
/// the leader once it has lost its majority.
fn is_adoption_due(earlier: Option<Claim>, is_followed: bool, now: Duration) -> bool {
    let has_lasted = |claim: Claim, interval: Duration| now.saturating_sub(claim.since) >= interval;
    if is_followed {
        earlier.is_some_and(|claim| has_lasted(claim, TERM_ADOPTION_INTERVAL))
    } else {
        earlier.is_none_or(|claim| !claim.was_adopted || has_lasted(claim, ISOLATED_TERM_ADOPTION_INTERVAL))
    }
}

/// Calls other members on behalf of one group.
pub(crate) struct GroupClient {
    pub(crate) transport: Transport,
    pub(crate) group: AvsId,
    pub(crate) identity: Identity,
    pub(crate) timing: Timing,
    /// The members' current URLs.
    pub(crate) book: PeerBook,
    /// The newest entry that this node knows to be committed.
    pub(crate) committed: watch::Receiver<Option<LogId>>,
    /// The leader and the target of the last leadership transfer by this node or its leader.
    pub(crate) transfer: watch::Sender<Option<(VoteRecord, u64)>>,
    /// Notified when this node's list of members may be out of date. The group then asks the other members.
    pub(crate) recheck_members: Arc<Notify>,
    /// Notified when a member refuses this node's snapshot or membership entry, because the voters do not confirm it.
    pub(crate) unconfirmed: Notify,
    /// The members that have recently claimed a higher term.
    pub(crate) claims: Mutex<BTreeMap<NodeId, Claim>>,
    /// Notified when this node adopts a member's term although a majority follows it.
    pub(crate) outbid: Notify,
    pub(crate) refusals: Mutex<Refusals>,
    /// When each member last replied (monotonic).
    pub(crate) replies: Mutex<BTreeMap<NodeId, Duration>>,
    /// See [`crate::GroupOptions::min_absence`].
    pub(crate) min_absence: Duration,
    pub(crate) gate: Gate,
    pub(crate) fence: Fence,
    /// Set once openraft has started.
    pub(crate) metrics: OnceLock<MetricsWatch>,
    pub(crate) stop: watch::Receiver<bool>,
    pub(crate) env: Env,
}

impl GroupClient {
    /// The members whose hosts keep refusing connections.
    pub(super) fn stopped_members(&self) -> BTreeSet<NodeId> {
        self.refusals.lock().stopped(self.env.clock.monotonic())
    }

    pub(super) fn has_recently_reached(&self, node: NodeId) -> bool {
        self.replies.lock().get(&node).is_some_and(|at| self.env.clock.monotonic() < *at + self.min_absence)
    }

    /// Whether the leader of this term has handed leadership over, as far as this node knows.
    pub(super) fn has_seen_transfer_in(&self, term: u64) -> bool {
        self.transfer.borrow().is_some_and(|(leader, _)| leader.term == term)
    }

    /// Whether a node votes in the newest membership of this node's log, or in the committed one. Either lets it campaign.
    pub(super) fn is_voter(&self, node: NodeId) -> bool {
        self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
            memberships.iter().flat_map(|known| known.get_joint_config()).any(|voters| voters.contains(&node.0))
        })
    }

    /// Adopts a higher term from a member's reply, subject to a rate limit. Returns a vote in that term for node 0, which does not exist,
    /// or `None` if the rate limit applies.
    ///
    /// A member with a higher term refuses all messages from this node, so this node must adopt the term eventually. But adopting a term
    /// makes a leader step down, so without a limit, a Byzantine member could depose every leader.
    ///
    /// The reply does not determine this node's next leader. That leader is verified when it first calls.
    fn adopt_higher_term(&self, from: NodeId, term: u64) -> Option<VoteRecord> {
        let now = self.env.clock.monotonic();
        let is_followed = self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            // A new leader has a majority's votes, but no acknowledgement yet.
            metrics
                .last_quorum_acked
                .map_or(metrics.state.is_leader(), |acked| acked.elapsed() < self.timing.election_max)
        });
        let mut claims = self.claims.lock();
        claims.retain(|_, claim| now.saturating_sub(claim.since) < 2 * TERM_ADOPTION_INTERVAL);
        let should_adopt = is_adoption_due(claims.get(&from).copied(), is_followed, now);
        if should_adopt || !claims.contains_key(&from) {
            claims.insert(from, Claim { since: now, was_adopted: should_adopt });
        }
        if should_adopt && is_followed {
            self.outbid.notify_one();
        }
        // No node has the id 0.
        should_adopt.then_some(VoteRecord { term, node: 0, committed: false })
    }

    #[eigenshift_env::boxed]
    pub(crate) async fn call(
        &self,
        to: NodeId,
        member: &Member,
        lane: Lane,
        call: Call,
        timeout: Duration,
    ) -> Result<CallReply, CallError> {
        // A candidate votes for itself. Every campaign passes here.
        if matches!(call, Call::Vote(_) | Call::PreVote(_)) && !self.fence.may_vote() {
            return Err(CallError::Unreachable("this node's log may have reverted".to_owned()));
        }
        let request = Request {
            cluster: self.identity.cluster,
            epoch: self.identity.epoch,
            group: self.group.clone(),
            from: self.identity.node,
            to,
            call,
        };
        let redirected = self.book.redirected(to).map(|url| Member { url, key: member.key });
        let reply = self.transport.call(redirected.as_ref().unwrap_or(member), lane, &request, timeout).await;
        if let Some(Member { url, .. }) = &redirected
            && !matches!(reply, Ok(_) | Err(CallError::Refused(_)))
        {
            self.book.forget_announcement(to, url);
        }
        match &reply {
            Ok(_) => {
                self.refusals.lock().replied(to);
                self.replies.lock().insert(to, self.env.clock.monotonic());
            }
            // A refusal on another lane proves less: heartbeats may still pass over an older connection.
            Err(CallError::NotListening(_)) if lane == Lane::Control => {
                self.refusals.lock().refused(to, self.env.clock.monotonic());
            }
            Err(_) => {}
        }
        if let Err(CallError::Refused(refusal)) = &reply {
            match refusal.code.as_str() {
                code::REMOVED => self.recheck_members.notify_one(),
                code::NOT_APPROVED if matches!(lane, Lane::Log | Lane::Snapshot) => self.unconfirmed.notify_one(),
                _ => {}
            }
        }
        reply
    }
}

#[derive(Clone)]
pub(crate) struct Network(pub(crate) Arc<GroupClient>);

impl Network {
    fn link(&self, target: u64, member: &Member, lane: Lane) -> MemberLink {
        let is_probing = AtomicBool::new(false);
        MemberLink { client: Arc::clone(&self.0), target: NodeId(target), member: member.clone(), lane, is_probing }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberLink;

    async fn new_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Snapshot)
    }
}

/// openraft's connection to one member, for one purpose.
pub(crate) struct MemberLink {
    client: Arc<GroupClient>,
    target: NodeId,
    /// The member's address and key when the link was created.
    member: Member,
    lane: Lane,
    /// Whether the last append was a conflict, so that openraft is still searching for the member's last matching entry.
    is_probing: AtomicBool,
}

type RpcResult<T> = Result<T, RPCError<Types>>;

/// After `Unreachable`, openraft backs off. After a `NetworkError`, it retries immediately.
fn rpc_error(error: &CallError) -> RPCError<Types> {
    match error {
        CallError::Unreachable(_) | CallError::NotListening(_) | CallError::Refused(_) => {
            Unreachable::from_string(error).into()
        }
        CallError::Timeout(_) | CallError::Broken(_) => NetworkError::from_string(error).into(),
    }
}

fn is_under_load((last, committed): (Option<LogId>, Option<LogId>)) -> bool {
    last.zip(committed).is_some_and(|(last, committed)| last.index.saturating_sub(committed.index) >= LOAD_ENTRIES)
}

fn reordered_error() -> RPCError<Types> {
    NetworkError::from_string("an earlier message has not arrived yet").into()
}

fn wrong_reply() -> RPCError<Types> {
    Unreachable::from_string("the reply does not belong to the call").into()
}

fn over_budget() -> RPCError<Types> {
    Unreachable::from_string("the member causes too many retransmissions").into()
}

impl MemberLink {
    async fn call(&self, lane: Lane, call: Call, timeout: Duration) -> RpcResult<CallReply> {
        // The book may know a member's new URL before this node's log does.
        let moved = self.client.book.get(self.target).map(Member::from);
        let member = moved.as_ref().unwrap_or(&self.member);
        self.client.call(self.target, member, lane, call, timeout).await.map_err(|error| match error {
            CallError::Broken(_) if !self.client.gate.take(self.target, RETRIES) => over_budget(),
            error => rpc_error(&error),
        })
    }

    /// Returns the vote in a reply to a request that carried the vote `own`. A higher vote counts only if its term is plausible.
    fn vote_in_reply(&self, reply: VoteRecord, own: VoteRecord) -> RpcResult<Vote> {
        if (reply.term, reply.node) <= (own.term, own.node) {
            return Ok(reply.into());
        }
        // Within a term, votes are ordered by node id. A vote for the nonexistent node 0 is therefore above `own` only in a later term.
        let term = reply.term.max(own.term.saturating_add(1));
        let adopted = if reply.is_plausible(self.client.env.clock.unix_ms()) {
            self.client.adopt_higher_term(self.target, term)
        } else {
            None
        };
        adopted.map(Vote::from).ok_or_else(wrong_reply)
    }

    /// Returns what this node learns from a reply to a [`Call::PreVote`] that carried the vote `own`. openraft adopts the result if it is
    /// higher than this node's last vote. The result is therefore a vote for the nonexistent node 0, which elects nobody and lets this node
    /// follow that term's leader.
    fn term_in_reply(&self, reply: VoteRecord, own: VoteRecord, granted: bool) -> RpcResult<Vote> {
        if granted || reply.term < own.term {
            return Ok(VoteRecord { term: 0, node: 0, committed: false }.into());
        }
        let term = reply.is_plausible(self.client.env.clock.unix_ms()).then_some(reply.term);
        let adopted = term.and_then(|term| self.client.adopt_higher_term(self.target, term));
        adopted.map(Vote::from).ok_or_else(wrong_reply)
    }

    async fn request_vote(&self, call: Call, own: VoteRecord) -> RpcResult<VoteResponse<Types>> {
        let is_election = matches!(call, Call::Vote(_));
        // Voters may have no connection to each other yet, so this can take three round trips. openraft accepts a late reply.
        let timeout = self.client.timing.election_max;
        let CallReply::Vote { vote, granted, .. } = self.call(Lane::Control, call, timeout).await? else {
            return Err(wrong_reply());
        };
        if is_election && vote.term == own.term && vote.node > own.node {
            // Ignore the reply: this node remains a candidate despite a rival in the same term.
            return Err(wrong_reply());
        }
        let vote = if is_election { self.vote_in_reply(vote, own)? } else { self.term_in_reply(vote, own, granted)? };
        // A claim of a longer log would delay all later campaigns of this node. With pre-votes, a hopeless campaign does no harm.
        Ok(VoteResponse::new(vote, None, granted))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        if !self.client.gate.take(self.target, Charge { cost: Duration::ZERO, ..RESENDING }) {
            return Err(over_budget().into());
        }
        let body = snapshot.snapshot;
        let total = body.len() as u64;
        let checksum = crc32fast::hash(&body);
        let mut offset = 0;
        loop {
            let end = body.len().min(offset + CHUNK_BYTES);
            let is_last = end == body.len();
            let chunk = SnapshotChunk {
                vote: vote.into(),
                last: snapshot.meta.last_log_id.map(Into::into),
                membership: StoredMembershipRecord::from(&snapshot.meta.last_membership),
                offset: offset as u64,
                total,
                checksum,
                bytes: body.slice(offset..end),
            };
            let timeout = if is_last { INSTALL_TIMEOUT } else { CHUNK_TIMEOUT };
            let cost = RESENDING.cost.mul_f64((end - offset) as f64 / SNAPSHOT_BYTES_PER_SECOND as f64);
            self.client.gate.fine(self.target, RESENDING.account, cost);
            match self.call(Lane::Snapshot, Call::Snapshot(chunk), timeout).await? {
                CallReply::Snapshot(reply) if is_last => {
                    return Ok(SnapshotResponse::new(self.vote_in_reply(reply, vote.into())?));
                }
                CallReply::More if !is_last => offset = end,
                _ => return Err(wrong_reply().into()),
            }
        }
    }

    async fn append(&self, rpc: AppendEntriesRequest<Types>) -> RpcResult<AppendResult<Types>> {
        let prev = rpc.prev_log_id.map(Into::into);
        let entries: Vec<EntryRecord> = rpc.entries.iter().map(Into::into).collect();
        let call = AppendCall { vote: rpc.vote.into(), prev, entries, commit: rpc.leader_commit.map(Into::into) };
        // openraft searches for the member's last matching entry, and attaches entries to each probe. A new member has no matching entry,
        // so most of the log would be sent several times. Probe without entries first.
        if self.is_probing.load(Ordering::Relaxed) && prev.is_some() && !call.entries.is_empty() {
            let probe = AppendCall { entries: Vec::new(), ..call };
            let reply = self.append_call(probe).await?;
            if reply.is_err() {
                return Ok(reply);
            }
        }
        let reply = self.append_call(call).await?;
        self.is_probing.store(matches!(reply, Err(AppendError::Conflict { .. })), Ordering::Relaxed);
        Ok(reply)
    }

    async fn append_call(&self, call: AppendCall) -> RpcResult<AppendResult<Types>> {
        let vote = call.vote;
        let prev = call.prev;
        let sent: Vec<LogIdRecord> = call.entries.iter().map(|entry| entry.id).collect();
        let last = sent.last().copied().or(prev);
        let matched = self.matched();
        // openraft suggests one heartbeat interval, but accepts a later reply, which renews the lease from when the request was sent.
        // It has one heartbeat in flight per member, so the newest acknowledgement is up to two round trips old.
        let timeout = self.client.timing.election_max;
        // openraft awaits pending appends even after shutdown. It keeps the log open meanwhile, which blocks a restart.
        let mut stop = self.client.stop.clone();
        let reply = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return Err(Unreachable::from_string("the group is stopped").into()),
            reply = self.call(self.lane, Call::Append(call), timeout) => reply?,
        };
        let CallReply::Append(reply) = reply else { return Err(wrong_reply()) };
        match reply {
            AppendReply::Success => Ok(Ok(last.map(Into::into))),
            // openraft does not check these replies. An impossible one would stop the group.
            AppendReply::Partial(Some(upto)) if sent.contains(&upto) => Ok(Ok(Some(upto.into()))),
            AppendReply::Conflict => {
                let log_id = LogId::from(prev.ok_or_else(wrong_reply)?);
                // The member has lost entries that it had acknowledged, or says so.
                if Some(log_id) <= matched && !self.client.gate.take(self.target, RESENDING) {
                    return Err(over_budget());
                }
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            AppendReply::HigherVote(higher) if higher.leader() > vote.leader() => {
                Ok(Err(AppendError::HigherVote(self.vote_in_reply(higher, vote)?)))
            }
            AppendReply::Partial(_) | AppendReply::HigherVote(_) => Err(wrong_reply()),
        }
    }

    /// The last entry that the member has acknowledged to this leader.
    fn matched(&self) -> Option<LogId> {
        *self.client.metrics.get()?.borrow_watched().replication.as_ref()?.get(&self.target.0)?
    }

    /// Holds back new entries for a learner until they are committed, for at most a third of `election_min`. One message then carries both
    /// the entries and the commit index.
    async fn await_commit(&self, rpc: &mut AppendEntriesRequest<Types>) {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else { return };
        // A membership change may make the learner a voter, and the commit would then need its acknowledgement.
        let changes_members = rpc.entries.iter().any(|entry| matches!(entry.payload, LogPayload::Membership(_)));
        if rpc.leader_commit >= Some(last) || changes_members || self.client.is_voter(self.target) {
            return;
        }
        // A committed entry from another leader does not prove that this leader's entries are committed.
        let leader = rpc.vote.leader_id;
        let is_committed = |newest: &Option<LogId>| {
            newest.is_some_and(|newest| newest.leader_id == leader && newest.index >= last.index)
        };
        let mut committed = self.client.committed.clone();
        let waited =
            self.client.env.timeout(self.client.timing.election_min / 3, committed.wait_for(is_committed)).await;
        if matches!(waited, Some(Ok(_))) {
            rpc.leader_commit = Some(last);
        }
    }

    /// Like [`Self::append`]. Also returns whether the member accepted all entries.
    async fn append_next(
        &self,
        rpc: AppendEntriesRequest<Types>,
        is_duplicate: bool,
    ) -> (RpcResult<AppendResult<Types>>, bool) {
        let last = rpc.last_log_id();
        let reply = if is_duplicate { Ok(Ok(last)) } else { self.append(rpc).await };
        let is_fully_accepted = matches!(reply, Ok(Ok(accepted)) if accepted == last);
        (reply, is_fully_accepted)
    }
}

impl RaftNetworkV2<Types> for MemberLink {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<AppendResult<Types>> {
        self.append(rpc).await
    }

    /// Pipelines appends: sends new entries before the member has acknowledged the previous ones.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<AppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let link = &*self;
        let messages = stream::unfold((input, None), move |(mut input, sent)| async move {
            if sent.is_some_and(is_under_load) {
                link.client.env.clock.sleep(GATHER_INTERVAL).await;
            }
            let mut rpc = input.next().await?;
            link.await_commit(&mut rpc).await;
            let content = Some((rpc.last_log_id(), rpc.leader_commit));
            // A duplicate is not sent: the previous message carried the same information, and its reply is handled first.
            let is_duplicate = content == sent;
            Some(((rpc, is_duplicate), (input, content)))
        });
        let replies = messages
            .map(move |(rpc, is_duplicate)| link.append_next(rpc, is_duplicate))
            .buffered(MAX_APPENDS_IN_FLIGHT);
        let first = Some((replies.boxed(), true));
        let replies = stream::unfold(first, |state| async {
            let (mut replies, is_first) = state?;
            let (reply, is_fully_accepted) = replies.next().await?;
            let reply = match reply {
                // The member has just acknowledged the preceding entries, so the conflict means that messages were reordered.
                Ok(Err(AppendError::Conflict { .. })) if !is_first => Err(reordered_error()),
                reply => reply,
            };
            // End the stream unless the member accepted all entries, because it could not accept the later ones.
            Some((reply, is_fully_accepted.then_some((replies, false))))
        });
        std::future::ready(Ok(replies.boxed())).boxed()
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, _option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Call::Vote(vote_call(&rpc)), rpc.vote.into()).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<Types>, _option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Call::PreVote(vote_call(&rpc)), rpc.vote.into()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let cancel = pin!(cancel);
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        let from = (*req.from_leader()).into();
        self.client.transfer.send_replace(Some((from, *req.to_node_id())));
        let call = Call::Transfer { from, to: *req.to_node_id(), last: req.last_log_id().copied().map(Into::into) };
        let CallReply::Transfer(reply) = self.call(Lane::Control, call, option.soft_ttl()).await? else {
            return Err(wrong_reply());
        };
        Ok(match reply {
            TransferReply::Accepted => Ok(()),
            TransferReply::VoteChanged { expected, actual } => {
                Err(TransferLeaderError::VoteChanged { expected: expected.into(), actual: actual.into() })
            }
            TransferReply::LogNotFlushed { expected, actual } => Err(TransferLeaderError::LogNotFlushed {
                expected: expected.map(Into::into),
                actual: actual.map(Into::into),
            }),
        })
    }
}

fn vote_call(rpc: &VoteRequest<Types>) -> VoteCall {
    VoteCall {
        vote: rpc.vote.into(),
        last: rpc.last_log_id.map(Into::into),
        transfer: rpc.leadership_transfer_from.is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_adoption_delays_the_next_one_of_a_leader_without_a_majority() {
        let soon = Duration::from_secs(2);
        let refused = Some(Claim { since: Duration::ZERO, was_adopted: false });
        assert!(!is_adoption_due(refused, true, soon));
        assert!(is_adoption_due(refused, false, soon));
        let adopted = Some(Claim { since: Duration::ZERO, was_adopted: true });
        assert!(!is_adoption_due(adopted, false, soon));
        assert!(is_adoption_due(adopted, false, ISOLATED_TERM_ADOPTION_INTERVAL));
    }
}
