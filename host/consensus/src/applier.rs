//! Connects openraft to the state machine: applies entries, saves and installs snapshots, and handles membership changes.

use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use eigenshift_env::disk::is_corruption;
use eigenshift_types::NodeId;
use futures::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tokio::sync::watch;

use crate::machine::{CommittedEntry, Machine};
use crate::peers::PeerBook;
use crate::raft::{
    LogEntry, LogId, LogPayload, MachineReply, Membership, Snapshot, SnapshotMeta, StoredMembership, Types,
};
use crate::record::{committed_entry, peers};
use crate::store::{GroupStore, SnapshotFile};

/// A batch for the state machine is full when it reaches one of these limits.
const MAX_BATCH_ENTRIES: usize = 512;
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Tracing target that logs each applied entry. The simulator uses it to compare the logs of all members.
const APPLIED_TARGET: &str = "eigenshift_consensus::applied";

pub(crate) type Raft = openraft::Raft<Types, Applier>;

pub(crate) struct Applier {
    pub(crate) machine: Machine,
    pub(crate) store: GroupStore,
    pub(crate) node: u64,
    pub(crate) book: PeerBook,
    pub(crate) last_applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
    pub(crate) was_member: bool,
    /// Reports the newest entry that is known to be committed.
    pub(crate) committed: watch::Sender<Option<LogId>>,
    /// Reports the index of the last applied entry.
    pub(crate) applied: watch::Sender<Option<u64>>,
    /// Becomes true when a committed membership removes this node.
    pub(crate) removed: Arc<watch::Sender<bool>>,
    pub(crate) voters: watch::Sender<Vec<NodeId>>,
}

impl Applier {
    async fn apply_membership(&mut self, index: u64, membership: &Membership) -> io::Result<()> {
        if membership.get_node(&self.node).is_some() {
            self.was_member = true;
        } else if self.was_member {
            self.removed.send_replace(true);
        }
        let former = self.book.former();
        self.book.set(index, peers(membership));
        self.voters.send_replace(membership.voter_ids().map(NodeId).collect());
        let now = self.book.former();
        if now == former { Ok(()) } else { self.store.save_former_members(&now).await }
    }

    async fn apply_batch(&mut self, batch: Batch) -> io::Result<()> {
        let Some(last) = batch.last else { return Ok(()) };
        self.committed.send_replace(Some(last));
        for CommittedEntry { index, term, leader, payload } in &batch.entries {
            tracing::trace!(target: APPLIED_TARGET, node = self.node, index, term, leader = leader.0, ?payload);
        }
        let replies = self.machine.apply(batch.entries).await?;
        self.last_applied = Some(last);
        for (id, membership) in batch.memberships {
            self.apply_membership(id.index, &membership).await?;
            self.membership = StoredMembership::new(Some(id), membership);
        }
        self.applied.send_replace(Some(last.index));
        for (responder, reply) in batch.responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(MachineReply(reply));
            }
        }
        Ok(())
    }
}

#[derive(Default)]
struct Batch {
    entries: Vec<CommittedEntry>,
    /// One per entry: where to send the reply. `None` if nobody on this node waits for it.
    responders: Vec<Option<ApplyResponder<Types>>>,
    memberships: Vec<(LogId, Membership)>,
    bytes: usize,
    last: Option<LogId>,
}

impl Batch {
    fn push(&mut self, entry: &LogEntry, responder: Option<ApplyResponder<Types>>) {
        match &entry.payload {
            LogPayload::Blank => {}
            LogPayload::Normal(command) => self.bytes += command.0.len(),
            LogPayload::Membership(membership) => self.memberships.push((entry.log_id(), membership.clone())),
        }
        self.entries.push(committed_entry(entry));
        self.responders.push(responder);
        self.last = Some(entry.log_id());
    }

    fn is_full(&self) -> bool {
        self.entries.len() >= MAX_BATCH_ENTRIES || self.bytes >= MAX_BATCH_BYTES
    }
}

/// Writes a snapshot to disk while the state machine continues to apply entries.
pub(crate) struct SnapshotBuilder {
    store: GroupStore,
    meta: SnapshotMeta,
    /// `None` after the snapshot was built.
    body: Option<io::Result<Bytes>>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let body = self.body.take().ok_or_else(|| io::Error::other("the snapshot was built already"))??;
        match self.store.save_snapshot(SnapshotFile::new(&self.meta, body.clone())).await {
            Ok(()) => Ok(Snapshot { meta: self.meta.clone(), snapshot: body }),
            Err(error) if is_corruption(&error) => Err(error),
            // Return an empty snapshot, because an error would stop the group permanently. openraft ignores an empty snapshot: it keeps the
            // log, and requests the next snapshot as usual.
            Err(error) => {
                tracing::error!(
                    "no snapshot was written, so the log grows until the next one: {error}; free some disk space"
                );
                Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: Bytes::new() })
            }
        }
    }
}

impl RaftStateMachine<Types> for Applier {
    type SnapshotData = Bytes;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.last_applied, self.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = pin!(entries);
        let mut batch = Batch::default();
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            batch.push(&entry, responder);
            if batch.is_full() {
                self.apply_batch(std::mem::take(&mut batch)).await?;
            }
        }
        self.apply_batch(batch).await
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let body = self.machine.snapshot().await.map(Bytes::from);
        let meta = SnapshotMeta { last_log_id: self.last_applied, last_membership: self.membership.clone() };
        SnapshotBuilder { store: self.store.clone(), meta, body: Some(body) }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, body: Bytes) -> Result<(), io::Error> {
        // The state machine checks the snapshot first: a refused snapshot must not replace the one on disk.
        self.machine.restore(body.clone(), meta.last_log_id.map(|id| id.index)).await?;
        let on_disk = self.store.snapshot().await?;
        if on_disk.is_none_or(|file| file.last.map(LogId::from) != meta.last_log_id) {
            // Raft has truncated any entries that conflict with the snapshot. If a crash kept them beside it, the store would be invalid.
            self.store.flush().await?;
            // An error here stops only this group. The log is purged only after a successful save, so when the group restarts, the leader
            // sends the snapshot again.
            self.store.save_snapshot(SnapshotFile::new(meta, body)).await?;
        }
        self.last_applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        if let Some(id) = *meta.last_membership.log_id() {
            self.apply_membership(id.index, meta.last_membership.membership()).await?;
        }
        self.applied.send_replace(meta.last_log_id.map(|id| id.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let Some(file) = self.store.snapshot().await? else { return Ok(None) };
        let meta = file.meta().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
        Ok(Some(Snapshot { meta, snapshot: file.body }))
    }
}
