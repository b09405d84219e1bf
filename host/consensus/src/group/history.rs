//! Tells other members whether this node's committed log produces a given membership entry or snapshot.
//!
//! The voters have usually moved past a snapshot's index. A voter therefore *replays*: it restores its own snapshot into a second state
//! machine, applies its log up to that index, and hashes the result. This works for any index, and so for a leader of any release. It costs
//! nothing until a member asks.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_types::{B256, NodeId, frame, keccak256};
use openraft::RaftLogReader;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::LogCheck;
use super::query::{Query, answer};
use crate::machine::{CommittedEntry, Machine};
use crate::record::{EntryRecord, LogIdRecord, MembershipRecord, PayloadRecord, committed_entry};
use crate::store::GroupStore;
use crate::transport::rpc::{Call, CallReply};

/// The pause after a replay, as a multiple of its duration. Members can thus occupy at most a quarter of one core.
const PAUSE_FACTOR: u32 = 3;

pub(super) fn membership_digest(id: LogIdRecord, membership: &MembershipRecord) -> B256 {
    keccak256(frame::canonical(&(id, membership)))
}

pub(super) fn snapshot_digest(last: Option<LogIdRecord>, body: &[u8]) -> B256 {
    keccak256(frame::canonical(&(last, keccak256(body))))
}

/// Builds a [`Query::HasMembership`] or [`Query::HasSnapshot`].
pub(super) fn claim(query: Query, index: u64, digest: B256) -> Call {
    query.with(Bytes::from([index.to_be_bytes().as_slice(), digest.as_slice()].concat()))
}

struct Replay {
    from: NodeId,
    index: u64,
    reply: oneshot::Sender<B256>,
}

/// Only [`History::run`] holds a lasting reference, so that a stopped group releases its store.
pub(super) struct History {
    store: GroupStore,
    machine: Machine,
    env: Env,
    /// At most one for each member, oldest first.
    waiting: Mutex<VecDeque<Replay>>,
    enqueued: Notify,
}

impl History {
    pub(super) fn new(store: GroupStore, machine: Machine, env: Env) -> Arc<Self> {
        Arc::new(Self { store, machine, env, waiting: Mutex::default(), enqueued: Notify::new() })
    }

    /// Runs one replay at a time.
    pub(super) async fn run(self: Arc<Self>) {
        // Several members may receive the same snapshot, or ask again after a timeout.
        let mut latest: Option<(u64, B256)> = None;
        loop {
            let next = self.waiting.lock().pop_front();
            let Some(Replay { index, reply, .. }) = next else {
                self.enqueued.notified().await;
                continue;
            };
            let started_at = self.env.clock.monotonic();
            if latest.is_none_or(|(known, _)| known != index) {
                match self.replay(index).await {
                    Ok(digest) => latest = digest.map(|digest| (index, digest)).or(latest),
                    Err(error) => tracing::warn!("this node cannot confirm a snapshot for another member: {error}"),
                }
            }
            match latest {
                // An error means that the member has stopped waiting.
                Some((known, digest)) if known == index => reply.send(digest).unwrap_or_default(),
                _ => drop(reply),
            }
            let elapsed = self.env.clock.monotonic().saturating_sub(started_at);
            self.env.clock.sleep(elapsed.saturating_mul(PAUSE_FACTOR)).await;
        }
    }

    /// Requests the [`snapshot_digest`] at an applied index. This replaces the member's waiting request.
    fn enqueue(self: Arc<Self>, from: NodeId, index: u64) -> oneshot::Receiver<B256> {
        let (reply, digest) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        waiting.retain(|replay| replay.from != from);
        waiting.push_back(Replay { from, index, reply });
        self.enqueued.notify_one();
        digest
    }

    /// Returns `None` if this node's own snapshot is newer, or if it purges the entries meanwhile.
    async fn replay(&self, index: u64) -> io::Result<Option<B256>> {
        let file = self.store.snapshot().await?;
        let mut last: Option<LogIdRecord> = file.as_ref().and_then(|file| file.last);
        if last.is_some_and(|last| last.index > index) {
            return Ok(None);
        }
        let machine = self.machine.start_blank(&self.env).await?;
        if let Some(file) = file {
            machine.restore(file.body, last.map(|last| last.index)).await?;
        }
        let mut log = self.store.clone();
        while last.is_none_or(|last| last.index < index) {
            let next = last.map_or(0, |last| last.index + 1);
            let entries = log.limited_get_log_entries(next, index + 1).await?;
            if entries.first().is_none_or(|entry| entry.log_id.index != next) {
                return Ok(None);
            }
            last = entries.last().map(|entry| LogIdRecord::from(entry.log_id));
            let entries: Vec<CommittedEntry> = entries.iter().map(committed_entry).collect();
            machine.apply(entries).await?;
        }
        let body = machine.snapshot().await?;
        machine.compute(move || Some(snapshot_digest(last, &body))).await
    }

    /// Returns `None` if the entry is purged, or is no membership.
    async fn membership_at(&self, index: u64) -> Option<B256> {
        let mut log = self.store.clone();
        let entries = log.limited_get_log_entries(index, index + 1).await.ok()?;
        let EntryRecord { id, payload } = EntryRecord::from(entries.first()?);
        let PayloadRecord::Membership(membership) = payload else { return None };
        Some(membership_digest(id, &membership))
    }
}

impl LogCheck {
    /// Replies to a [`claim`], or returns `None` if it is malformed. A node objects to what it no longer knows: otherwise a leader would
    /// only have to wait until the voters purge their logs.
    pub(super) async fn confirm(&self, from: NodeId, query: Query, body: &[u8]) -> Option<CallReply> {
        let (index, digest) = body.split_first_chunk::<8>()?;
        let index = u64::from_be_bytes(*index);
        let claimed = B256::try_from(digest).ok()?;
        let applied = *self.applied.borrow();
        // A member that has applied nothing yet can neither confirm nor object.
        let Some(applied) = applied else { return Some(CallReply::Ask(Bytes::new())) };
        let own = match self.history.upgrade().filter(|_| index <= applied) {
            Some(history) if query == Query::HasMembership => history.membership_at(index).await,
            Some(history) => history.enqueue(from, index).await.ok(),
            None => None,
        };
        Some(answer(own == Some(claimed)))
    }
}
