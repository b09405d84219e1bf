//! Handles requests from other members. The transport has already authenticated the sender.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_types::{AvsId, NodeId, NodePublicKey};
use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::ballot::Ballot;
use super::gate::{Charge, Sender};
use super::membership_rule::is_well_formed;
use super::query::{CHECKS, QUERIES, Query, answer};
use super::watermark::Witness;
use super::{Applied, ElectionCheck, LogCheck, Proposer};
use crate::applier::Raft;
use crate::error::ProposeError;
use crate::peers::PeerBook;
use crate::raft::{Member, Snapshot, SnapshotMeta, Types};
use crate::record::{EntryRecord, Invalid, LogIdRecord, PayloadRecord, VoteRecord};
use crate::store::{Identity, MAX_SNAPSHOT_BYTES};
use crate::transport::Handler;
use crate::transport::rpc::{
    AppendCall, AppendReply, CHUNK_BYTES, Call, CallReply, CallResult, ProposeReply, Refusal, SnapshotChunk,
    TransferReply, code,
};

/// Handles the requests of [`crate::Group::ask`]. The arguments are the authenticated sender, and the request's kind and body.
pub type AskHandler = Arc<dyn Fn(NodeId, String, Bytes) -> BoxFuture<'static, Result<Bytes, Refusal>> + Send + Sync>;

/// For votes, and for the messages of a leader that this node does not follow yet. A false claim makes this node poll the voters.
const ELECTIONS: Charge = Charge::per_second("elections", 1000).failing(50);
/// For the application's calls, until it has set a [`Screen`](super::Screen).
const UNSCREENED: Charge = Charge::per_second("requests", 2000);
/// For each KiB of a forwarded command.
const PROPOSED_KIB: Charge = Charge::per_second("bytes of commands", 16 << 10);
/// A reply to [`Call::Probe`] costs as much as one query for this many members.
const MEMBERS_PER_QUERY: usize = 32;

/// How long an append that arrived out of order waits for the preceding append.
const REORDER_TIMEOUT: Duration = Duration::from_millis(20);

/// No log reaches this index. openraft adds to indices without checking for overflow.
const MAX_INDEX: u64 = 1 << 62;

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
    pub(super) log: LogCheck,
    pub(crate) ask_handler: RwLock<Option<AskHandler>>,
    incoming_snapshot: Mutex<Option<PartialSnapshot>>,
    /// Each append holds a clone while it runs, so that the reference count shows whether any append is in progress.
    appends_in_progress: Arc<()>,
    ballot: Ballot,
    witness: Witness,
    guard_witness: Witness,
}

fn malformed(why: &str) -> Refusal {
    Refusal::new(code::MALFORMED, why)
}

pub(super) fn stopped(fatal: impl std::fmt::Display) -> Refusal {
    Refusal::new(code::STOPPED, fatal.to_string())
}

/// Checks that an honest leader could have sent these entries.
fn check_entries(call: &AppendCall) -> Result<(), Refusal> {
    let leader = call.vote.leader();
    let mut last = call.prev;
    if last.is_some_and(|prev| (prev.term, prev.node) > leader || prev.index > MAX_INDEX) {
        return Err(malformed("the preceding entry's term is above its leader's, or its index is too high"));
    }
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
            ballot: Ballot::default(),
            witness: Witness::default(),
            guard_witness: Witness::default(),
        }
    }

    /// The gate: checks the sender's role and charges its budget, before the call is dispatched.
    async fn serve(&self, from: NodeId, call: Call) -> CallResult {
        let client = &self.elections.client;
        let gate = &client.gate;
        let screen = gate.screen.get();
        let is_leader = self.elections.vote().node == from.0;
        let mut outcome = None;
        let (sender, charge) = match &call {
            // Replication is as fast as this node can follow. The voters replace a leader that abuses it.
            Call::Append(AppendCall { vote, .. }) | Call::Snapshot(SnapshotChunk { vote, .. })
                if is_leader && vote.leader() == self.elections.vote().leader() =>
            {
                return self.dispatch(from, call).await;
            }
            // This node may not know the sender's role yet, so the handlers ask the voters.
            Call::Append(_) | Call::Snapshot(_) | Call::Transfer { .. } | Call::Vote(_) | Call::PreVote(_) => {
                (Sender::Member, ELECTIONS)
            }
            Call::LastVote | Call::Goodbye => (Sender::Member, QUERIES),
            Call::Probe => {
                let queries = u32::try_from(1 + self.book.len() / MEMBERS_PER_QUERY).unwrap_or(u32::MAX);
                (Sender::Member, Charge { cost: QUERIES.cost * queries, ..QUERIES })
            }
            Call::Approved => (Sender::Member, CHECKS),
            Call::Ask { kind, body } => match Query::from_name(kind).map(Query::declaration) {
                Some((_, sender, charge)) => (sender, charge),
                None => screen.map_or((Sender::Member, UNSCREENED), |screen| screen.request(kind, body)),
            },
            Call::Propose(command) => {
                // The screen decodes the command, so its bytes are paid for first.
                let blocks = u32::try_from(command.len() >> 10).unwrap_or(u32::MAX);
                gate.admit(from, Charge { cost: PROPOSED_KIB.cost * blocks, ..PROPOSED_KIB }).await?;
                let is_current = self.proposer.has_applied_own_entry();
                let (charge, known) = screen.map_or((UNSCREENED, None), |screen| screen.proposal(from, command));
                outcome = known.filter(|_| is_current);
                (Sender::Member, charge)
            }
        };
        let missing_role = match sender {
            Sender::Member => None,
            Sender::Voter => (!client.is_voter(from)).then_some("a voter"),
            Sender::Leader => (!is_leader).then_some("this node's leader"),
        };
        if let Some(role) = missing_role {
            gate.admit(from, Charge::REFUSED).await?;
            return Err(Refusal::new(code::NOT_NOW, format!("only {role} may send this request; try again")));
        }
        gate.admit(from, charge).await?;
        let reply = match outcome {
            Some(Applied { index, reply }) => CallReply::Propose(ProposeReply::Applied { index, reply }),
            None => self.dispatch(from, call).await?,
        };
        let is_waste = match &reply {
            CallReply::Propose(ProposeReply::Applied { reply, .. }) => screen.is_some_and(|it| !it.is_accepted(reply)),
            CallReply::Propose(other) => !matches!(other, ProposeReply::NotLeader { .. }),
            _ => false,
        };
        if !is_waste {
            gate.refund(from, charge);
        }
        Ok(reply)
    }

    async fn dispatch(&self, from: NodeId, call: Call) -> CallResult {
        self.elections.client.fence.admit(self.identity.node, &call).await?;
        match call {
            Call::Append(call) => self.append(from, call).await,
            Call::Vote(call) => {
                self.check_vote(from, call.vote)?;
                self.ballot.vote(&self.elections, from, call).await
            }
            Call::PreVote(call) => {
                self.check_vote(from, call.vote)?;
                self.ballot.pre_vote(&self.elections, from, call).await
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
            Call::Ask { kind, body } => match Query::from_name(&kind) {
                Some(query) => self.query(from, query, &body).await.ok_or_else(|| malformed("the query is malformed")),
                None => self.ask(from, kind, body).await,
            },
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

    async fn query(&self, from: NodeId, query: Query, body: &[u8]) -> Option<CallReply> {
        let number = body.try_into().ok().map(u64::from_be_bytes);
        Some(answer(match query {
            Query::ReachesVoters => {
                !self.elections.client.fence.is_recovering() && self.elections.reaches_voters().await
            }
            Query::SuspectsLeader => self.elections.failover.suspects_leader_of(number?).await,
            Query::IsVoter => self.elections.client.is_voter(NodeId(number?)),
            Query::IsAbsent => self.log.absences.is_absent(&self.elections, NodeId(number?)).await,
            Query::Announce => self.book.announce(from, std::str::from_utf8(body).ok()?),
            Query::IsHalted => self.is_halted(),
            Query::HasMembership | Query::HasSnapshot => return self.log.confirm(from, query, body).await,
            Query::Watermark => return self.witness.exchange(&self.book, from, body).map(CallReply::Ask),
            Query::GuardWatermark => return self.guard_witness.exchange(&self.book, from, body).map(CallReply::Ask),
        }))
    }

    pub(super) fn is_halted(&self) -> bool {
        let voters = self.raft.metrics().borrow_watched().membership_config.get_joint_config().clone();
        self.elections.heartbeater.is_stuck() || !(voters.is_empty() || is_well_formed(&voters))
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
        if !vote.is_plausible(self.proposer.env.clock.unix_ms()) {
            return Err(malformed("the term is implausibly high, or this node's clock is behind"));
        }
        Ok(())
    }

    /// Refuses a node that claims to be leader but was not elected. Returns this node's vote if that is later: the sender has then proved
    /// nothing, and only learns that it is deposed.
    async fn check_leader(&self, from: NodeId, vote: VoteRecord) -> Result<Option<VoteRecord>, Refusal> {
        self.check_vote(from, vote)?;
        if !vote.committed || !self.elections.is_elected(vote).await {
            return Err(Refusal::new(
                code::NOT_ELECTED,
                "a majority of voters did not confirm your election in this term",
            ));
        }
        Ok(Some(self.elections.vote()).filter(|own| own.leader() > vote.leader()))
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
        if let Some(later) = self.check_leader(from, call.vote).await? {
            return Ok(CallReply::Append(AppendReply::HigherVote(later)));
        }
        check_entries(&call)?;
        self.wait_for_preceding_entry(call.prev).await;
        let _in_progress = Arc::clone(&self.appends_in_progress);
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
            let appended = self.append_part(from, AppendCall { vote, prev, entries: part, commit }).await;
            let reply = appended.map_err(|refusal| self.stop_following_if_faulty(from, refusal))?;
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
            self.log.check_members(&self.elections, from, *id, members, call.commit).await?;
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

    async fn append_to_log(&self, call: AppendCall) -> Result<AppendReply, Refusal> {
        let commit = self.log.check_append(&call).await?;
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
        self.elections.heartbeater.heard(call.vote, call.commit.map(|commit| commit.index));
        Ok(reply)
    }

    async fn transfer(&self, from: NodeId, vote: VoteRecord, to: u64, last: Option<LogIdRecord>) -> CallResult {
        if let Some(actual) = self.check_leader(from, vote).await? {
            return Ok(CallReply::Transfer(TransferReply::VoteChanged { expected: vote, actual }));
        }
        // A leader transfers only once its membership is committed, so a majority knows the target.
        if to == from.0 || !self.elections.client.is_voter(NodeId(to)) {
            return Err(Refusal::new(code::NOT_APPROVED, format!("node {to} is not another voter")));
        }
        if vote.leader() == self.elections.vote().leader() {
            self.elections.client.transfer.send_replace(Some((vote, to)));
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
        if let Some(later) = self.check_leader(from, chunk.vote).await? {
            return Ok(CallReply::Snapshot(later));
        }
        let vote = chunk.vote;
        let last = chunk.last;
        let membership = chunk.membership.clone();
        let is_later = |at: LogIdRecord| last.is_none_or(|last| at > last);
        if last.is_none_or(|last| (last.term, last.node) > vote.leader() || last.index > MAX_INDEX)
            || membership.at.is_some_and(is_later)
        {
            return Err(malformed(
                "the snapshot's term is above its leader's, or its membership is newer than its last entry",
            ));
        }
        let Some(snapshot) = self.assemble(from, chunk)? else { return Ok(CallReply::More) };
        let members = membership.clone();
        let last_membership = membership.try_into().map_err(|error: Invalid| malformed(&error.to_string()))?;
        self.log.check_snapshot(&self.elections, vote, last, &members, snapshot.clone()).await?;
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
