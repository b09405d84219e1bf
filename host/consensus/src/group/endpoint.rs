//! Handles requests from other members. The transport has already authenticated the sender.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::{AvsId, NodeId, NodePublicKey};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::failover::SUSPECTS_LEADER;
use super::{ElectionCheck, LogCheck, NO, Proposer, REACHES_VOTERS, YES};
use crate::applier::Raft;
use crate::error::ProposeError;
use crate::peers::PeerBook;
use crate::raft::{Member, Snapshot, SnapshotMeta, Types};
use crate::record::{EntryRecord, Invalid, LogIdRecord, PayloadRecord, VoteRecord};
use crate::store::{Identity, MAX_SNAPSHOT_BYTES};
use crate::transport::Handler;
use crate::transport::rpc::{
    AppendCall, AppendReply, CHUNK_BYTES, Call, CallReply, CallResult, ProposeReply, Refusal, SnapshotChunk,
    TransferReply, VoteCall, code,
};

/// Handles the requests of [`crate::Group::ask`]. The arguments are the authenticated sender, and the request's kind and body.
pub type AskHandler = Arc<dyn Fn(NodeId, String, Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> + Send + Sync>;

/// When the target of a leadership transfer requests a vote, this node waits this long for the old leader's transfer message.
const TRANSFER_NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a granted [`Call::PreVote`] stays valid. During this time, this node votes for that candidate despite the leader's lease.
const PRE_VOTE_TTL: Duration = Duration::from_millis(500);

/// How long an append that arrived out of order waits for the preceding append.
const REORDER_TIMEOUT: Duration = Duration::from_millis(20);

/// A partially received snapshot.
struct PartialSnapshot {
    from: NodeId,
    last: Option<LogIdRecord>,
    total: u64,
    checksum: u32,
    bytes: Vec<u8>,
}

pub(crate) struct Endpoint {
    group: AvsId,
    identity: Identity,
    pub(crate) book: PeerBook,
    /// Notified when this node's list of members may be out of date. The group then asks the other members.
    recheck_members: Arc<Notify>,
    raft: Raft,
    proposer: Proposer,
    pub(crate) elections: ElectionCheck,
    log: LogCheck,
    pub(crate) ask_handler: RwLock<Option<AskHandler>>,
    incoming_snapshot: Mutex<Option<PartialSnapshot>>,
    /// Each append holds a clone while it runs, so that the reference count shows whether any append is in progress.
    appends_in_progress: Arc<()>,
    /// The last member that was granted a pre-vote, and when (monotonic).
    last_pre_vote: Mutex<Option<(NodeId, Duration)>>,
}

fn malformed(why: &str) -> Refusal {
    Refusal::new(code::MALFORMED, why)
}

fn stopped(fatal: impl std::fmt::Display) -> Refusal {
    Refusal::new(code::STOPPED, fatal.to_string())
}

fn vote_request(call: VoteCall) -> VoteRequest<Types> {
    VoteRequest::new(call.vote.into(), call.last.map(Into::into))
}

fn vote_reply(response: VoteResponse<Types>) -> CallReply {
    CallReply::Vote {
        vote: response.vote.into(),
        granted: response.vote_granted,
        last: response.last_log_id.map(Into::into),
    }
}

/// Checks that an honest leader could have sent these entries.
fn check_entries(call: &AppendCall) -> Result<(), Refusal> {
    let leader = (call.vote.term, call.vote.node);
    let mut last = call.prev;
    for EntryRecord { id, payload } in &call.entries {
        if id.index != last.map_or(0, |last| last.index.saturating_add(1)) {
            return Err(malformed("the entries are not consecutive"));
        }
        if (id.term, id.node) > leader || last.is_some_and(|last| (id.term, id.node) < (last.term, last.node)) {
            return Err(malformed("an entry's term is above its leader's, or below that of the previous entry"));
        }
        if matches!(payload, PayloadRecord::Command(command) if command.len() > crate::MAX_COMMAND_BYTES) {
            return Err(malformed("a command is too large"));
        }
        last = Some(*id);
    }
    Ok(())
}

impl Handler for Endpoint {
    fn group(&self) -> &AvsId {
        &self.group
    }

    fn identity(&self) -> &Identity {
        &self.identity
    }

    fn book(&self) -> &PeerBook {
        &self.book
    }

    fn recheck_members(&self) {
        self.recheck_members.notify_one();
    }

    fn hears_leader(&self) -> bool {
        self.elections.hears_leader()
    }

    fn callers(&self) -> Vec<Member> {
        self.elections.callers()
    }

    fn connection_closed(&self, key: Option<&NodePublicKey>) {
        self.elections.failover.connection_closed(key);
    }

    fn handle(&self, from: NodeId, call: Call) -> BoxFuture<'_, CallResult> {
        Box::pin(self.serve(from, call))
    }
}

impl Endpoint {
    pub(crate) fn new(
        group: AvsId,
        identity: Identity,
        book: PeerBook,
        recheck_members: Arc<Notify>,
        proposer: Proposer,
        elections: ElectionCheck,
        log: LogCheck,
    ) -> Self {
        let raft = proposer.raft.clone();
        Self {
            group,
            identity,
            book,
            recheck_members,
            raft,
            proposer,
            elections,
            log,
            ask_handler: RwLock::default(),
            incoming_snapshot: Mutex::default(),
            appends_in_progress: Arc::default(),
            last_pre_vote: Mutex::default(),
        }
    }

    async fn serve(&self, from: NodeId, call: Call) -> CallResult {
        match call {
            Call::Append(call) => self.append(from, call).await,
            Call::Vote(call) => {
                self.check_vote(from, call.vote)?;
                let bypasses_lease = self.has_pre_voted_for(from)
                    || self.elections.failover.has_abandoned_leader()
                    || (call.transfer && self.is_transfer_target(from).await);
                let mut request = vote_request(call);
                if bypasses_lease {
                    // openraft waives the lease only if the request names this node's current vote.
                    let current = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
                    request.leadership_transfer_from = Some(current);
                }
                self.raft.vote(request).await.map(vote_reply).map_err(stopped)
            }
            Call::PreVote(call) => {
                self.check_vote(from, call.vote)?;
                let mut response = self.raft.pre_vote(vote_request(call.clone())).await.map_err(stopped)?;
                if !response.vote_granted {
                    response.vote_granted =
                        self.elections.failover.supports(&call, response.last_log_id.map(Into::into));
                }
                if response.vote_granted {
                    *self.last_pre_vote.lock() = Some((from, self.proposer.env.clock.monotonic()));
                }
                Ok(vote_reply(response))
            }
            Call::Transfer { from: vote, to, last } => self.transfer(from, vote, to, last).await,
            Call::Snapshot(chunk) => self.snapshot(from, chunk).await,
            Call::Propose(command) => Ok(CallReply::Propose(match self.proposer.propose_forwarded(command).await {
                Ok(applied) => ProposeReply::Applied { index: applied.index, reply: applied.reply },
                Err(ProposeError::NotLeader { leader }) => ProposeReply::NotLeader { leader },
                Err(ProposeError::Uncertain) => ProposeReply::Uncertain,
                Err(ProposeError::TooLarge { .. }) => ProposeReply::TooLarge,
                Err(ProposeError::Invalid { why }) => ProposeReply::Invalid { why },
                Err(ProposeError::Stopped | ProposeError::Unreachable { .. }) => ProposeReply::Stopped,
            })),
            Call::Ask { kind, .. } if kind == REACHES_VOTERS => {
                let reply = if self.elections.reaches_voters().await { YES } else { NO };
                Ok(CallReply::Ask(Bytes::from_static(reply)))
            }
            Call::Ask { kind, body } if kind == SUSPECTS_LEADER => {
                let reply = if self.elections.failover.suspects_leader_of(&body).await { YES } else { NO };
                Ok(CallReply::Ask(Bytes::from_static(reply)))
            }
            Call::Ask { kind, body } => self.ask(from, kind, body).await,
            Call::Probe => {
                let (as_of, members) = self.book.view();
                Ok(CallReply::Probe { as_of, members, former: self.book.former() })
            }
            Call::Goodbye => {
                // A single member's removal notice is not trusted: this node verifies it with the other members.
                self.recheck_members.notify_one();
                Ok(CallReply::Goodbye)
            }
            Call::LastVote => Ok(CallReply::LastVote(self.elections.vote())),
            Call::Approved => self.log.approved().await,
        }
    }

    /// Refuses a vote that names a node other than its sender, comes from a leader that this node has stopped following, or has an
    /// implausibly high term.
    fn check_vote(&self, from: NodeId, vote: VoteRecord) -> Result<(), Refusal> {
        if vote.node != from.0 {
            return Err(Refusal::new(code::WRONG_SENDER, "the vote names another node"));
        }
        if self.elections.is_shunned(from) {
            return Err(Refusal::new(code::NOT_ELECTED, "this node temporarily refuses you as its leader"));
        }
        let own_term = self.raft.metrics().borrow_watched().current_term;
        if vote.is_plausible(own_term) { Ok(()) } else { Err(malformed("the term is far above that of this node")) }
    }

    /// Refuses a node that claims to be leader but was not elected.
    async fn check_leader(&self, from: NodeId, vote: VoteRecord) -> Result<(), Refusal> {
        self.check_vote(from, vote)?;
        if self.elections.is_elected(vote).await {
            Ok(())
        } else {
            Err(Refusal::new(code::NOT_ELECTED, "a majority of voters did not confirm your election in this term"))
        }
    }

    /// Whether the leader has transferred leadership to `to`. Only then may `to` be elected while the leader is alive. The leader's message
    /// may arrive slightly after the vote request.
    async fn is_transfer_target(&self, to: NodeId) -> bool {
        let mut transfer_target = self.elections.client.transfer_target.subscribe();
        let named = transfer_target.wait_for(|last| *last == Some(to.0));
        matches!(self.proposer.env.timeout(TRANSFER_NOTICE_TIMEOUT, named).await, Some(Ok(_)))
    }

    /// Whether this node has just granted `to` a pre-vote. If so, `to` has already started a new term, and this node must vote even if its
    /// old leader's heartbeat was merely late. Otherwise `to` would be unable to follow any leader for a while.
    fn has_pre_voted_for(&self, to: NodeId) -> bool {
        let now = self.proposer.env.clock.monotonic();
        self.last_pre_vote.lock().is_some_and(|(node, since)| node == to && now.saturating_sub(since) < PRE_VOTE_TTL)
    }

    async fn ask(&self, from: NodeId, kind: String, body: Bytes) -> CallResult {
        let handler = self.ask_handler.read().clone();
        let handler =
            handler.ok_or_else(|| Refusal::new(code::NO_HANDLER, "this node does not accept requests yet"))?;
        let reply = handler(from, kind, body).await?;
        if reply.len() > crate::MAX_ASK_BYTES {
            return Err(malformed("the handler's reply is too large"));
        }
        Ok(CallReply::Ask(reply))
    }

    /// Waits briefly if the preceding entry is not in the log yet. That entry may be in an append that arrives late, or is still in
    /// progress. A new member does not wait, so that the leader quickly learns that its log is empty.
    async fn wait_for_preceding_entry(&self, before: Option<LogIdRecord>) {
        let Some(before) = before else { return };
        let mut metrics = self.raft.metrics();
        let env = &self.proposer.env;
        let logged = async {
            while metrics.borrow_and_update().last_log_index.is_some_and(|last| last < before.index) {
                let changed = env.timeout(REORDER_TIMEOUT, metrics.changed()).await;
                let is_idle = Arc::strong_count(&self.appends_in_progress) == 1;
                if matches!(changed, Some(Err(_))) || (changed.is_none() && is_idle) {
                    return;
                }
            }
        };
        // If the entry never arrives, the append reports a conflict to the leader.
        env.timeout(self.elections.client.timing.election_min, logged).await;
    }

    async fn append(&self, from: NodeId, call: AppendCall) -> CallResult {
        self.check_leader(from, call.vote).await?;
        check_entries(&call)?;
        self.wait_for_preceding_entry(call.prev).await;
        let _in_progress = Arc::clone(&self.appends_in_progress);
        // A deposed leader may have uncommitted entries. It must learn that another leader was elected.
        let own = self.elections.vote();
        if (call.vote.term, call.vote.node) < (own.term, own.node) {
            return Ok(CallReply::Append(AppendReply::HigherVote(own)));
        }
        let claimed = call.prev.into_iter().chain(call.entries.iter().map(|entry| entry.id));
        self.log.check_committed(claimed).await.map_err(|refusal| self.stop_following_if_faulty(from, refusal))?;

        // A membership change can be checked only once all earlier entries are in the log. So split the entries into parts, with each
        // change at the start of a part.
        let AppendCall { vote, mut prev, entries, commit } = call;
        let clock = &self.proposer.env.clock;
        let started_at = clock.monotonic();
        let mut entries = entries.into_iter().peekable();
        let is_change = |entry: &EntryRecord| matches!(entry.payload, PayloadRecord::Membership(_));
        loop {
            let mut part: Vec<EntryRecord> = entries.next().into_iter().collect();
            part.extend(std::iter::from_fn(|| entries.next_if(|entry| !is_change(entry))));
            let last = part.last().map_or(prev, |entry| Some(entry.id));
            let reply = self.append_part(from, AppendCall { vote, prev, entries: part, commit }).await?;
            if reply != AppendReply::Success || entries.peek().is_none() {
                return Ok(CallReply::Append(reply));
            }
            prev = last;
            // The leader's request is about to time out. It will resend the rest.
            if clock.monotonic().saturating_sub(started_at) > self.elections.client.timing.election_min {
                return Ok(CallReply::Append(AppendReply::Partial(prev)));
            }
        }
    }

    /// Appends entries, of which only the first may be a membership change.
    async fn append_part(&self, from: NodeId, call: AppendCall) -> Result<AppendReply, Refusal> {
        if let Some(EntryRecord { id, payload: PayloadRecord::Membership(members) }) = call.entries.first() {
            // Advance the commit index first: the newly committed entries may include the approval of this change.
            let AppendCall { vote, prev, commit, .. } = call;
            let reply = self.append_to_log(AppendCall { vote, prev, entries: Vec::new(), commit }).await?;
            if reply != AppendReply::Success {
                return Ok(reply);
            }
            let checked = self.log.check_members(&self.elections, from, *id, members, call.commit).await;
            checked.map_err(|refusal| self.stop_following_if_faulty(from, refusal))?;
        }
        self.append_to_log(call).await
    }

    /// Stops following a leader that sends entries which the voters do not confirm.
    fn stop_following_if_faulty(&self, leader: NodeId, refusal: Refusal) -> Refusal {
        if matches!(refusal.code.as_str(), code::CONTRADICTION | code::NOT_APPROVED) {
            tracing::warn!(group = %self.group, "this node stops following its leader, node {leader}: {}", refusal.message);
            self.elections.stop_following(leader);
        }
        refusal
    }

    /// Returns the id of the entry at the leader's commit index, capped at the last entry of this message. The id is looked up in the
    /// message or in this node's log, because a Byzantine leader could report a committed id that never existed.
    async fn committed(&self, call: &AppendCall) -> Result<Option<LogIdRecord>, Refusal> {
        let Some(last) = call.entries.last().map(|entry| entry.id).or(call.prev) else { return Ok(None) };
        let Some(index) = call.commit.map(|commit| commit.index.min(last.index)) else { return Ok(None) };
        let mut sent = call.prev.into_iter().chain(call.entries.iter().map(|entry| entry.id));
        match (sent.find(|id| id.index == index), call.prev) {
            (Some(id), _) => Ok(Some(id)),
            (None, Some(prev)) => self.log.entry_before(index, prev).await,
            (None, None) => Ok(None),
        }
    }

    async fn append_to_log(&self, call: AppendCall) -> Result<AppendReply, Refusal> {
        let commit = self.committed(&call).await?;
        let entries: Result<_, Invalid> = call.entries.into_iter().map(EntryRecord::into_entry).collect();
        let request = AppendEntriesRequest::<Types> {
            vote: call.vote.into(),
            prev_log_id: call.prev.map(Into::into),
            entries: entries.map_err(|error| malformed(&error.to_string()))?,
            leader_commit: commit.map(Into::into),
        };
        let reply = match self.raft.append_entries(request).await.map_err(stopped)? {
            // openraft accepts all entries or none.
            Ok(_) => AppendReply::Success,
            Err(AppendError::Conflict { .. }) => AppendReply::Conflict,
            Err(AppendError::HigherVote(vote)) => return Ok(AppendReply::HigherVote(vote.into())),
        };
        self.elections.heartbeater.heard();
        Ok(reply)
    }

    async fn transfer(&self, from: NodeId, vote: VoteRecord, to: u64, last: Option<LogIdRecord>) -> CallResult {
        self.check_leader(from, vote).await?;
        let leader = self.elections.vote();
        if (vote.term, vote.node) == (leader.term, leader.node) {
            self.elections.client.transfer_target.send_replace(Some(to));
            self.elections.stop_shunning(NodeId(to));
        }
        let request = TransferLeaderRequest::<Types>::new(vote.into(), to, last.map(Into::into));
        let response = self.raft.handle_transfer_leader(request).await.map_err(stopped)?;
        Ok(CallReply::Transfer(match response {
            Ok(()) => TransferReply::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferReply::VoteChanged { expected: expected.into(), actual: actual.into() }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => {
                TransferReply::LogNotFlushed { expected: expected.map(Into::into), actual: actual.map(Into::into) }
            }
        }))
    }

    async fn snapshot(&self, from: NodeId, chunk: SnapshotChunk) -> CallResult {
        self.check_leader(from, chunk.vote).await?;
        let vote = chunk.vote;
        let last = chunk.last;
        let membership = chunk.membership.clone();
        let is_later = |at: LogIdRecord| last.is_none_or(|last| at > last);
        if last.is_none_or(|last| (last.term, last.node) > (vote.term, vote.node))
            || membership.at.is_some_and(is_later)
        {
            return Err(malformed(
                "the snapshot's term is above its leader's, or its membership is newer than its last entry",
            ));
        }
        let Some(snapshot) = self.assemble(from, chunk)? else { return Ok(CallReply::More) };
        let members = membership.clone();
        let last_membership = membership.try_into().map_err(|error: Invalid| malformed(&error.to_string()))?;
        self.log.check_snapshot(&self.elections, from, last, &members, snapshot.clone()).await?;
        let meta = SnapshotMeta { last_log_id: last.map(Into::into), last_membership };
        let response =
            self.raft.install_full_snapshot(vote.into(), Snapshot { meta, snapshot }).await.map_err(stopped)?;
        Ok(CallReply::Snapshot(response.vote.into()))
    }

    /// Adds a chunk to the incoming snapshot, and returns the snapshot once it is complete. A chunk at offset 0 starts a new snapshot and
    /// discards an unfinished one.
    fn assemble(&self, from: NodeId, chunk: SnapshotChunk) -> Result<Option<Bytes>, Refusal> {
        let mut incoming_snapshot = self.incoming_snapshot.lock();
        if chunk.total > MAX_SNAPSHOT_BYTES as u64 || chunk.bytes.len() > CHUNK_BYTES {
            return Err(malformed("the snapshot or its chunk is too large"));
        }
        if chunk.offset == 0 {
            let SnapshotChunk { last, total, checksum, .. } = chunk;
            *incoming_snapshot = Some(PartialSnapshot { from, last, total, checksum, bytes: Vec::new() });
        }
        let mut partial =
            incoming_snapshot.take().ok_or_else(|| malformed("the first chunk of the snapshot is missing"))?;
        let expected = (partial.from, partial.last, partial.total, partial.checksum, partial.bytes.len() as u64);
        if expected != (from, chunk.last, chunk.total, chunk.checksum, chunk.offset) {
            return Err(malformed("this is not the next chunk of the snapshot"));
        }
        partial.bytes.extend_from_slice(&chunk.bytes);
        let length = partial.bytes.len() as u64;
        // An empty chunk before the end is an error: it fails the length check below.
        if length < partial.total && !chunk.bytes.is_empty() {
            *incoming_snapshot = Some(partial);
            return Ok(None);
        }
        if length != partial.total || crc32fast::hash(&partial.bytes) != partial.checksum {
            return Err(malformed("the snapshot's length or checksum is wrong"));
        }
        Ok(Some(partial.bytes.into()))
    }
}
