//! One group's log: openraft's storage interface over the shared database.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_types::{AvsId, frame};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use redb::ReadTransaction;
use serde::Serialize;

use super::load::{self, Identity};
use super::writer::{Change, OnWritten};
use super::{GroupLock, LOG, Store, key};
use crate::error::Error;
use crate::peers::Peer;
use crate::raft::{LogEntry, LogId, Types, Vote};
use crate::record::{DISK_VERSION, EntryRecord, LogIdRecord, VoteRecord};

/// Maximum size of the entries in one append to a follower.
const MAX_APPEND_BYTES: usize = 4 << 20;
/// How many bytes at the end of a log stay in memory after they are durable. The limit is low, because a host can have
/// a hundred groups.
const MAX_RECENT_BYTES: usize = 1 << 20;

pub(super) struct RecentEntry {
    entry: LogEntry,
    /// Length of the entry's record.
    bytes: usize,
    /// Sequence number of the append that added the entry.
    append: u64,
}

/// The log as the group sees it. The database may lag behind, because the writer thread persists changes asynchronously.
///
/// Invariants: `recent` is a contiguous tail of the log, and contains at least all entries that are not durable yet. An index in `recent`
/// is never read from the database. An index outside `first..=last` is never read at all, because the database may still hold a stale entry
/// there.
#[derive(Default)]
pub(super) struct LogView {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// Removed members, as they were when the log was opened.
    pub(super) former: Vec<Peer>,
    /// The signing guard's highest write count.
    pub(super) guard_writes: u64,
    /// Whether a recovery was unfinished when the log was opened.
    pub(super) was_recovering: bool,
    /// The lowest index that the log can contain.
    pub(super) first: u64,
    pub(super) last: Option<LogId>,
    pub(super) recent: BTreeMap<u64, RecentEntry>,
    /// The sum of all `bytes` in `recent`.
    pub(super) recent_bytes: usize,
    /// Number of appends so far.
    pub(super) appends: u64,
    /// Appends up to this number are durable.
    pub(super) durable_appends: u64,
}

impl LogView {
    /// One past the last index.
    fn end(&self) -> u64 {
        self.last.map_or(0, |last| last.index.saturating_add(1))
    }

    fn append(&mut self, entry: LogEntry, bytes: usize) {
        let index = entry.index();
        if self.first >= self.end() {
            // The log is empty, so this entry is its first.
            self.first = index;
        }
        self.last = Some(entry.log_id());
        self.recent_bytes += bytes;
        if let Some(old) = self.recent.insert(index, RecentEntry { entry, bytes, append: self.appends }) {
            self.recent_bytes -= old.bytes;
        }
    }

    /// Marks an append as durable, and drops the oldest durable entries from memory.
    fn set_durable(&mut self, append: u64) {
        self.durable_appends = self.durable_appends.max(append);
        while self.recent_bytes > MAX_RECENT_BYTES
            && let Some(oldest) = self.recent.first_entry()
            && oldest.get().append <= self.durable_appends
        {
            self.recent_bytes -= oldest.remove().bytes;
        }
    }
}

/// Returns the change that stores `record` under one of the metadata keys in [`key`].
fn set<T: Serialize + ?Sized>(key: &'static str, record: &T) -> Change {
    Change::SetMeta(key.into(), frame::encode(DISK_VERSION, record).into())
}

/// The log and the snapshots of an open group. Clones share them. The group is closed when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct GroupStore {
    /// The group's name, for the keys of the database.
    name: Arc<str>,
    pub(super) store: Store,
    pub(super) lock: Arc<GroupLock>,
    view: Arc<Mutex<LogView>>,
}

impl Store {
    /// Opens a group and checks every entry of its log. An existing log must belong to `identity`. If the node `has_voted`,
    /// there must be a log.
    pub(crate) async fn open_group(
        &self,
        group: &AvsId,
        identity: &Identity,
        has_voted: bool,
    ) -> Result<GroupStore, Error> {
        let lock = Arc::new(GroupLock::take(self, group)?);
        let opened = GroupStore { name: Arc::from(group.as_str()), store: self.clone(), lock, view: Arc::default() };
        let is_first_time = self.0.known_groups.lock().insert(group.clone());
        if !is_first_time {
            // The writer may still have changes from the last time the group was open.
            opened.flush().await?;
        }
        let db = Arc::clone(&self.0.db);
        let owner = group.clone();
        let loading = move || {
            let loaded = load::load(&db, &owner);
            // Release the memory that checking the log has freed.
            eigenshift_env::memory::trim_heap();
            loaded
        };
        let loaded = self.0.pool.run(loading).await.map_err(io::Error::other)?;
        let (found, view) = loaded?;
        match found {
            Some(found) if found != *identity => {
                return Err(Error::OtherIdentity {
                    group: group.clone(),
                    found: found.to_string(),
                    expected: identity.to_string(),
                });
            }
            Some(_) => {}
            None if has_voted => return Err(Error::LogLost(group.clone())),
            None => opened.write(set(key::IDENTITY, identity)).await?,
        }
        *opened.view.lock() = view;
        Ok(opened)
    }
}

impl GroupStore {
    /// Returns the removed members that were stored before the log was opened.
    pub(crate) fn former_members(&self) -> Vec<Peer> {
        std::mem::take(&mut self.view.lock().former)
    }

    /// Stores the removed members. They are persisted together with the next write that a caller waits for.
    pub(crate) async fn save_former_members(&self, former: &[Peer]) -> io::Result<()> {
        self.enqueue(set(key::FORMER, former), None).await
    }

    /// Returns the signing guard's highest stored write count.
    pub(crate) fn guard_writes(&self) -> u64 {
        self.view.lock().guard_writes
    }

    /// Raises the signing guard's stored write count. It is persisted together with the next write that a caller waits for.
    pub(crate) async fn save_guard_writes(&self, owner: &Identity, count: u64) -> io::Result<()> {
        let highest = {
            let mut view = self.view.lock();
            view.guard_writes = view.guard_writes.max(count);
            view.guard_writes
        };
        self.enqueue(set(key::GUARD_WRITES, &(owner, highest)), None).await
    }

    /// Whether a recovery was unfinished when the log was opened.
    pub(crate) fn was_recovering(&self) -> bool {
        self.view.lock().was_recovering
    }

    /// Waits until this and all earlier changes are durable.
    pub(crate) async fn save_recovering(&self, owner: &Identity, is_recovering: bool) -> io::Result<()> {
        self.write(set(key::RECOVERING, &(owner, is_recovering))).await
    }

    async fn enqueue(&self, change: Change, on_written: Option<OnWritten>) -> io::Result<()> {
        self.store.enqueue(&self.name, change, on_written).await
    }

    /// Waits until all earlier changes are durable, including the commit index.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        self.write(Change::Barrier).await
    }

    async fn write(&self, change: Change) -> io::Result<()> {
        self.store.write(&self.name, change).await
    }

    /// Returns the entries of `start..end` that the log has: as many as fit into `max_bytes`, but at least one.
    async fn read(&self, start: u64, end: u64, max_bytes: usize) -> io::Result<Vec<LogEntry>> {
        let (transaction, older, recent) = {
            let view = self.view.lock();
            let start = start.max(view.first);
            let end = end.min(view.end());
            if start >= end {
                return Ok(Vec::new());
            }
            let recent: Vec<_> =
                view.recent.range(start..end).map(|(_, kept)| (kept.entry.clone(), kept.bytes)).collect();
            let older = start..recent.first().map_or(end, |(entry, _)| entry.index());
            // Begin the transaction under the lock. It then sees every entry that is not in `recent`.
            let transaction =
                if older.is_empty() { None } else { Some(self.store.0.db.begin_read().map_err(io::Error::other)?) };
            (transaction, older, recent)
        };
        let mut remaining = max_bytes;
        let mut entries = Vec::new();
        if let Some(transaction) = transaction {
            let name = Arc::clone(&self.name);
            let expected = older.end - older.start;
            let read = self.store.0.pool.run(move || read_older(&transaction, &name, older, max_bytes)).await;
            let bytes;
            (entries, bytes) = read.map_err(io::Error::other)??;
            if (entries.len() as u64) < expected {
                return Ok(entries);
            }
            remaining = remaining.saturating_sub(bytes);
        }
        for (entry, bytes) in recent {
            if bytes > remaining && !entries.is_empty() {
                break;
            }
            remaining = remaining.saturating_sub(bytes);
            entries.push(entry);
        }
        Ok(entries)
    }
}

/// Reads entries from the database. Returns them with the sum of their records' lengths.
fn read_older(
    transaction: &ReadTransaction,
    group: &str,
    range: Range<u64>,
    max_bytes: usize,
) -> io::Result<(Vec<LogEntry>, usize)> {
    let corrupt =
        |what: String| io::Error::new(io::ErrorKind::InvalidData, format!("the log of {group} is corrupt: {what}"));
    let log = transaction.open_table(LOG).map_err(io::Error::other)?;
    let rows = log.range((group, range.start)..(group, range.end)).map_err(io::Error::other)?;
    let mut entries: Vec<LogEntry> = Vec::new();
    let mut total = 0;
    let mut expected = range.start;
    for row in rows {
        let (key, value) = row.map_err(io::Error::other)?;
        let index = key.value().1;
        let bytes = value.value();
        if index != expected {
            return Err(corrupt(format!("entry {expected} is missing")));
        }
        if total + bytes.len() > max_bytes && !entries.is_empty() {
            return Ok((entries, total));
        }
        total += bytes.len();
        entries.push(load::decode_entry(bytes, index).map_err(|error| corrupt(error.to_string()))?);
        expected = index.saturating_add(1);
    }
    if expected != range.end {
        return Err(corrupt(format!("entry {expected} is missing")));
    }
    Ok((entries, total))
}

impl RaftLogReader<Types> for GroupStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.read(start, end, MAX_APPEND_BYTES).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.view.lock().vote)
    }
}

impl RaftLogStorage<Types> for GroupStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let view = self.view.lock();
        Ok(LogState { last_purged_log_id: view.purged, last_log_id: view.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.write(set(key::VOTE, &VoteRecord::from(*vote))).await?;
        self.view.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let Some(committed) = committed else { return Ok(()) };
        self.view.lock().committed = Some(committed);
        self.enqueue(set(key::COMMITTED, &LogIdRecord::from(committed)), None).await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.view.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (append, records) = {
            let mut view = self.view.lock();
            view.appends += 1;
            let mut records = Vec::new();
            for entry in entries {
                let record = frame::encode(DISK_VERSION, &EntryRecord::from(&entry));
                let index = entry.index();
                view.append(entry, record.len());
                records.push((index, record.into()));
            }
            (view.appends, records)
        };
        let view = Arc::clone(&self.view);
        let write_ms = Arc::clone(&self.store.0.write_ms);
        let clock = Arc::clone(&self.store.0.env.clock);
        let start = clock.monotonic();
        let on_written: OnWritten = Box::new(move |result| {
            let elapsed_ms = u64::try_from(clock.monotonic().saturating_sub(start).as_millis()).unwrap_or(u64::MAX);
            // A separate load and store is safe, because only the writer thread updates the average.
            let average_ms = write_ms.load(Ordering::Relaxed);
            write_ms.store((average_ms.saturating_mul(3).saturating_add(elapsed_ms)) / 4, Ordering::Relaxed);
            if result.is_ok() {
                view.lock().set_durable(append);
            }
            callback.io_completed(result);
        });
        self.enqueue(Change::Append(records), Some(on_written)).await
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let from = last.map_or(0, |last| last.index.saturating_add(1));
        {
            let mut view = self.view.lock();
            let removed = view.recent.split_off(&from);
            view.recent_bytes -= removed.values().map(|entry| entry.bytes).sum::<usize>();
            // Truncation never extends the log, and never moves its end below the last purged entry.
            view.last = view.last.min(last).max(view.purged);
        }
        // No need to wait: later appends are written after this change.
        self.enqueue(Change::Truncate(from), None).await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        {
            let mut view = self.view.lock();
            let kept = view.recent.split_off(&upto.index.saturating_add(1));
            let removed = std::mem::replace(&mut view.recent, kept);
            view.recent_bytes -= removed.values().map(|entry| entry.bytes).sum::<usize>();
            view.purged = Some(upto);
            view.first = view.first.max(upto.index.saturating_add(1));
            view.last = view.last.max(Some(upto));
        }
        let record = frame::encode(DISK_VERSION, &LogIdRecord::from(upto)).into();
        self.enqueue(Change::Purge(upto.index, record), None).await
    }
}
