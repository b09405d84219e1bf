//! Carry openraft's messages over the [`Transport`].

use std::collections::BTreeMap;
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
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::group::Timing;
use crate::peers::PeerBook;
use crate::raft::{LogId, LogPayload, Member, MetricsWatch, Snapshot, Types, Vote};
use crate::record::{EntryRecord, StoredMembershipRecord, VoteRecord};
use crate::store::Identity;
use crate::transport::rpc::{
    AppendCall, AppendReply, CHUNK_BYTES, Call, CallReply, Request, SnapshotChunk, TransferReply, VoteCall, code,
};
use crate::transport::{CallError, Lane, Transport};

/// Time limit for sending a part of a snapshot that the receiver only stores.
const CHUNK_LIMIT: Duration = Duration::from_secs(10);
/// Time limit for sending the last part of a snapshot. The receiver restores its state machine before it answers.
pub(crate) const INSTALL_LIMIT: Duration = Duration::from_secs(55);

/// How many messages with entries may be on their way to a member.
const UNDER_WAY: usize = 4;

/// How long a member must claim a higher term until this node gives way to it, while more than half of the voters follow this
/// node. It is also the least time between two such claims.
const WHILE_FOLLOWED: Duration = Duration::from_secs(60);
/// The least time between two such claims of one member, while this node has no followers. They disturb one round of an
/// election.
const WHILE_ALONE: Duration = Duration::from_secs(10);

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
    /// The target of the last hand-over by this node or by its leader.
    pub(crate) handed_over: watch::Sender<Option<u64>>,
    /// Notified when this node's list of members may be out of date. The group then asks the other members.
    pub(crate) recheck_members: Arc<Notify>,
    /// Notified when a member does not take this node's snapshot, because the others have approved something since.
    pub(crate) old_snapshot: Notify,
    /// Since when each member claims a higher term, or when this node last gave way to it (monotonic).
    pub(crate) claims: Mutex<BTreeMap<NodeId, Duration>>,
    /// Set when the Raft group runs.
    pub(crate) metrics: OnceLock<MetricsWatch>,
    pub(crate) env: Env,
}

impl GroupClient {
    /// Takes over the higher term in a member's answer, but not too often. Returns a vote for nobody in that term.
    ///
    /// A member with a higher term refuses all messages of this node, so this node must take over that term at some time. But a
    /// leader steps down when it does so. Without a limit, a lying member could make every leader step down.
    ///
    /// The answer does not choose this node's next leader. This node checks that leader when the leader calls.
    fn higher_term(&self, from: NodeId, term: u64) -> Option<VoteRecord> {
        let now = self.env.clock.monotonic();
        let is_followed = self.metrics.get().is_some_and(|metrics| {
            let acked = metrics.borrow_watched().last_quorum_acked;
            acked.is_some_and(|acked| acked.elapsed() < self.timing.election_max)
        });
        let mut claims = self.claims.lock();
        claims.retain(|_, since| now.saturating_sub(*since) < 2 * WHILE_FOLLOWED);
        let gives_way = match claims.get(&from) {
            None => !is_followed,
            Some(since) => now.saturating_sub(*since) >= if is_followed { WHILE_FOLLOWED } else { WHILE_ALONE },
        };
        if gives_way || !claims.contains_key(&from) {
            claims.insert(from, now);
        }
        // No node has the id 0.
        gives_way.then_some(VoteRecord { term, node: 0, committed: false })
    }

    pub(crate) async fn call(
        &self,
        to: NodeId,
        member: &Member,
        lane: Lane,
        call: Call,
        limit: Duration,
    ) -> Result<CallReply, CallError> {
        let request = Request {
            cluster: self.identity.cluster,
            epoch: self.identity.epoch,
            group: self.group.clone(),
            from: self.identity.node,
            to,
            call,
        };
        let redirected = self.book.redirected(to).map(|url| Member { url, key: member.key });
        let reply = self.transport.call(redirected.as_ref().unwrap_or(member), lane, &request, limit).await;
        if let Err(CallError::Refused(refusal)) = &reply {
            match refusal.code.as_str() {
                code::REMOVED => self.recheck_members.notify_one(),
                code::NOT_APPROVED if lane == Lane::Snapshot => self.old_snapshot.notify_one(),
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
        let searches = AtomicBool::new(false);
        MemberLink { client: Arc::clone(&self.0), target: NodeId(target), member: member.clone(), lane, searches }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = MemberLink;

    async fn new_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Pulse)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> MemberLink {
        self.link(target, node, Lane::Snapshot)
    }
}

/// openraft's connection to one member, for one purpose.
pub(crate) struct MemberLink {
    client: Arc<GroupClient>,
    target: NodeId,
    /// Where the member was when the link was made.
    member: Member,
    lane: Lane,
    /// Whether the member lacked the entry before those that this node sent last.
    searches: AtomicBool,
}

type RpcResult<T> = Result<T, RPCError<Types>>;

/// After `Unreachable`, openraft leaves the member alone for a while. After a `NetworkError` it tries again at once.
fn rpc_error(error: &CallError) -> RPCError<Types> {
    match error {
        CallError::Unreachable(_) | CallError::Refused(_) => Unreachable::from_string(error).into(),
        CallError::Timeout(_) | CallError::Broken(_) => NetworkError::from_string(error).into(),
    }
}

/// The last entry that a member has once it has taken a message.
fn last_entry(rpc: &AppendEntriesRequest<Types>) -> Option<LogId> {
    rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id)
}

fn overtaken() -> RPCError<Types> {
    NetworkError::from_string("an earlier message has not arrived yet").into()
}

fn wrong_reply() -> RPCError<Types> {
    Unreachable::from_string("the reply does not belong to the call").into()
}

impl MemberLink {
    async fn call(&self, lane: Lane, call: Call, limit: Duration) -> RpcResult<CallReply> {
        // openraft keeps the link when a member moves to another URL.
        let moved = self.client.book.get(self.target).map(Member::from);
        let member = moved.as_ref().unwrap_or(&self.member);
        self.client.call(self.target, member, lane, call, limit).await.map_err(|error| rpc_error(&error))
    }

    /// Returns the vote in an answer to a request with the vote `own`. A higher vote counts only as far as its term is plausible.
    fn answered_vote(&self, answer: VoteRecord, own: VoteRecord) -> RpcResult<Vote> {
        if (answer.term, answer.node) <= (own.term, own.node) {
            return Ok(answer.into());
        }
        // In one term, the vote for a node with a higher id is higher. Only the next term is above both.
        let term = answer.term.max(own.term.saturating_add(1));
        let believed = if answer.is_plausible(own.term) { self.client.higher_term(self.target, term) } else { None };
        believed.map(Vote::from).ok_or_else(wrong_reply)
    }

    /// Returns what this node learns from an answer to [`Call::PreVote`] with the vote `own`. openraft takes it over if it is higher
    /// than the node's last vote. So it is a vote for nobody: the node elects nobody by it, and can follow the leader of that term.
    fn answered_term(&self, answer: VoteRecord, own: VoteRecord, granted: bool) -> RpcResult<Vote> {
        if granted || answer.term < own.term {
            return Ok(VoteRecord { term: 0, node: 0, committed: false }.into());
        }
        let term = answer.is_plausible(own.term).then_some(answer.term);
        let believed = term.and_then(|term| self.client.higher_term(self.target, term));
        believed.map(Vote::from).ok_or_else(wrong_reply)
    }

    async fn request_vote(&self, call: Call, own: VoteRecord, option: &RPCOption) -> RpcResult<VoteResponse<Types>> {
        let is_election = matches!(call, Call::Vote(_));
        let CallReply::Vote { vote, granted, last } = self.call(Lane::Pulse, call, option.soft_ttl()).await? else {
            return Err(wrong_reply());
        };
        if is_election && vote.term == own.term && vote.node > own.node {
            // Another candidate of the same term is no reason to give up.
            return Err(wrong_reply());
        }
        let vote = if is_election { self.answered_vote(vote, own)? } else { self.answered_term(vote, own, granted)? };
        Ok(VoteResponse::new(vote, last.map(Into::into), granted))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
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
            let limit = if is_last { INSTALL_LIMIT } else { CHUNK_LIMIT };
            match self.call(Lane::Snapshot, Call::Snapshot(chunk), limit).await? {
                CallReply::Snapshot(reply) if is_last => {
                    return Ok(SnapshotResponse::new(self.answered_vote(reply, vote.into())?));
                }
                CallReply::More if !is_last => offset = end,
                _ => return Err(wrong_reply().into()),
            }
        }
    }

    async fn append(
        &self,
        rpc: AppendEntriesRequest<Types>,
        option: &RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        let prev = rpc.prev_log_id.map(Into::into);
        let entries: Vec<EntryRecord> = rpc.entries.iter().map(Into::into).collect();
        let call = AppendCall { vote: rpc.vote.into(), prev, entries, commit: rpc.leader_commit.map(Into::into) };
        // openraft searches for the last entry that the member has, and sends entries with each question. A new member has
        // none, so most of the log would travel several times.
        if self.searches.load(Ordering::Relaxed) && prev.is_some() && !call.entries.is_empty() {
            let question = AppendCall { entries: Vec::new(), ..call };
            let answer = self.append_call(question, option).await?;
            if answer != AppendEntriesResponse::Success {
                return Ok(answer);
            }
        }
        let answer = self.append_call(call, option).await?;
        self.searches.store(answer == AppendEntriesResponse::Conflict, Ordering::Relaxed);
        Ok(answer)
    }

    async fn append_call(&self, call: AppendCall, option: &RPCOption) -> RpcResult<AppendEntriesResponse<Types>> {
        let vote = call.vote;
        let prev = call.prev;
        let last = call.entries.last().map(|entry| entry.id).or(prev);
        let limit = match self.lane {
            Lane::Pulse => option.hard_ttl(),
            // openraft allows only the time of one heartbeat. The follower's fsync alone can take that long.
            _ => option.soft_ttl().max(self.client.timing.election_max),
        };
        let CallReply::Append(reply) = self.call(self.lane, Call::Append(call), limit).await? else {
            return Err(wrong_reply());
        };
        match reply {
            AppendReply::Success => Ok(AppendEntriesResponse::Success),
            // openraft does not check these replies. An impossible one would stop the group.
            AppendReply::Partial(upto) if upto >= prev && upto <= last => {
                Ok(AppendEntriesResponse::PartialSuccess(upto.map(Into::into)))
            }
            AppendReply::Conflict if prev.is_some() => Ok(AppendEntriesResponse::Conflict),
            AppendReply::Partial(_) | AppendReply::Conflict => Err(wrong_reply()),
            AppendReply::HigherVote(higher) => Ok(AppendEntriesResponse::HigherVote(self.answered_vote(higher, vote)?)),
        }
    }

    fn votes(&self) -> bool {
        let votes = |metrics: &MetricsWatch| {
            metrics.borrow_watched().membership_config.voter_ids().any(|voter| voter == self.target.0)
        };
        self.client.metrics.get().is_none_or(votes)
    }

    /// Lets new entries for a member that does not vote wait until they are committed, for at most one heartbeat. So one message tells
    /// it both.
    async fn await_commit(&self, rpc: &mut AppendEntriesRequest<Types>) {
        let Some(last) = rpc.entries.last().map(|entry| entry.log_id) else { return };
        // A change of members may give the member a vote, which the commit then needs.
        let changes_members = rpc.entries.iter().any(|entry| matches!(entry.payload, LogPayload::Membership(_)));
        if rpc.leader_commit >= Some(last) || changes_members || self.votes() {
            return;
        }
        // An entry of another leader says nothing about this one's entries.
        let leader = rpc.vote.leader_id;
        let is_committed = |newest: &Option<LogId>| {
            newest.is_some_and(|newest| newest.leader_id == leader && newest.index >= last.index)
        };
        let mut committed = self.client.committed.clone();
        let waited = self.client.env.timeout(self.client.timing.heartbeat, committed.wait_for(is_committed)).await;
        if matches!(waited, Some(Ok(_))) {
            rpc.leader_commit = Some(last);
        }
    }

    /// Like [`Self::append`]. Also returns whether the member has taken all entries.
    async fn append_next(
        &self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
        is_known: bool,
    ) -> (RpcResult<StreamAppendResult<Types>>, bool) {
        let prev = rpc.prev_log_id;
        let last = last_entry(&rpc);
        let answer = if is_known { Ok(AppendEntriesResponse::Success) } else { self.append(rpc, &option).await };
        let is_whole = matches!(answer, Ok(AppendEntriesResponse::Success));
        (answer.map(|answer| answer.into_stream_result(prev, last)), is_whole)
    }
}

impl RaftNetworkV2<Types> for MemberLink {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        self.append(rpc, &option).await
    }

    /// Sends new entries before the member has answered the last ones. So an entry does not wait for the one before it.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + OptionalSend + Unpin + 'static,
    {
        let link = &*self;
        let messages = stream::unfold((input, None), move |(mut input, sent)| async move {
            let mut rpc = input.next().await?;
            link.await_commit(&mut rpc).await;
            let news = Some((last_entry(&rpc), rpc.leader_commit));
            // The message before this one has said the same. Its answer comes first.
            let is_known = news == sent;
            Some(((rpc, is_known), (input, news)))
        });
        let answers =
            messages.map(move |(rpc, is_known)| link.append_next(rpc, option.clone(), is_known)).buffered(UNDER_WAY);
        let first = Some((answers.boxed(), true));
        let answers = stream::unfold(first, |state| async {
            let (mut answers, is_first) = state?;
            let (answer, is_whole) = answers.next().await?;
            let answer = match answer {
                // The member has just confirmed the entries before these. So these have overtaken others on their way.
                Ok(Err(StreamAppendError::Conflict(_))) if !is_first => Err(overtaken()),
                answer => answer,
            };
            // Without these entries, the member cannot take the later ones.
            Some((answer, is_whole.then_some((answers, false))))
        });
        std::future::ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Call::Vote(vote_call(&rpc)), rpc.vote.into(), &option).await
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<Types>, option: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(Call::PreVote(vote_call(&rpc)), rpc.vote.into(), &option).await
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
        self.client.handed_over.send_replace(Some(*req.to_node_id()));
        let from = (*req.from_leader()).into();
        let call = Call::Transfer { from, to: *req.to_node_id(), last: req.last_log_id().copied().map(Into::into) };
        let CallReply::Transfer(reply) = self.call(Lane::Pulse, call, option.soft_ttl()).await? else {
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
    VoteCall { vote: rpc.vote.into(), last: rpc.last_log_id.map(Into::into), transfer: rpc.leadership_transfer }
}
