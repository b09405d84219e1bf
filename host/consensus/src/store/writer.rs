//! The thread that writes the database. One commit carries the changes of many groups.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use eigenshift_env::database::Journaled;
use eigenshift_types::frame;
use redb::{ReadableTable, WriteTransaction};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use super::{LOG, META};

/// Once a group has this many bytes in a commit, its remaining changes wait for the next one, so that a busy group does not delay the
/// others.
const GROUP_BYTES_PER_COMMIT: usize = 4 << 20;

/// The writer calls this with the result of the commit that contains the write.
pub(super) type OnWritten = Box<dyn FnOnce(io::Result<()>) + Send>;

/// A change to the records of one group.
#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    /// Adds log entries: their indices and records.
    Append(Vec<(u64, Bytes)>),
    /// Sets one of the keys in [`super::key`].
    SetMeta(Cow<'static, str>, Bytes),
    /// Removes the log entries from this index on.
    Truncate(u64),
    /// Removes the log entries up to this index, and stores the record for [`super::key::PURGED`].
    Purge(u64, Bytes),
    /// Removes everything.
    Forget,
    /// Changes nothing. A caller that waits for it knows that all earlier writes of the group are durable.
    Barrier,
}

/// A change that waits for the writer. The changes of one group are written in the order of the queue.
pub(super) struct Write {
    pub(super) group: Arc<str>,
    pub(super) change: Change,
    /// `None` if no caller waits for the change. It is then written with the next awaited change, which saves an fsync.
    pub(super) on_written: Option<OnWritten>,
}

impl Write {
    fn bytes(&self) -> usize {
        match &self.change {
            Change::Append(entries) => entries.iter().map(|(_, record)| record.len()).sum(),
            Change::SetMeta(_, record) | Change::Purge(_, record) => record.len(),
            Change::Truncate(_) | Change::Forget | Change::Barrier => 0,
        }
    }
}

/// Dropped when the writer's thread ends. Reports that the store is closed, and after a panic that it is poisoned.
struct ExitGuard<'a> {
    poisoned: &'a watch::Sender<Option<String>>,
    closed: &'a watch::Sender<bool>,
}

impl Drop for ExitGuard<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.poisoned.send_replace(Some("the writer's thread panicked".into()));
        }
        self.closed.send_replace(true);
    }
}

#[derive(Default)]
struct Pending {
    groups: BTreeMap<Arc<str>, VecDeque<Write>>,
    /// Number of writes that a caller waits for, that is, writes with an `on_written` callback.
    awaited: usize,
}

impl Pending {
    fn push(&mut self, write: Write) {
        self.awaited += usize::from(write.on_written.is_some());
        self.groups.entry(Arc::clone(&write.group)).or_default().push_back(write);
    }

    /// Takes the writes for the next commit: the oldest ones of every group, up to [`GROUP_BYTES_PER_COMMIT`].
    fn take_batch(&mut self) -> Vec<Write> {
        let mut batch = Vec::new();
        for writes in self.groups.values_mut() {
            let mut bytes = 0;
            while bytes < GROUP_BYTES_PER_COMMIT
                && let Some(write) = writes.pop_front()
            {
                bytes += write.bytes();
                self.awaited -= usize::from(write.on_written.is_some());
                batch.push(write);
            }
        }
        self.groups.retain(|_, writes| !writes.is_empty());
        batch
    }
}

/// Writes until every sender of the queue is dropped and the queue is empty.
pub(super) async fn run(
    db: Arc<Journaled>,
    mut queue: mpsc::Receiver<Write>,
    poisoned: watch::Sender<Option<String>>,
    closed: watch::Sender<bool>,
) {
    let poisoned = &poisoned;
    let closed = &closed;
    // Rust drops local variables in reverse order. `db` is rebound after `_exit_guard`, so that the database is closed before `_exit_guard`
    // reports the store as closed.
    let _exit_guard = ExitGuard { poisoned, closed };
    let db = db;
    let mut pending = Pending::default();
    loop {
        if pending.awaited == 0 {
            let Some(write) = queue.recv().await else { break };
            pending.push(write);
        }
        while let Ok(write) = queue.try_recv() {
            pending.push(write);
        }
        if pending.awaited > 0 {
            write_batch(&db, pending.take_batch(), poisoned);
        }
    }
    while !pending.groups.is_empty() {
        write_batch(&db, pending.take_batch(), poisoned);
    }
}

/// Commits a batch and reports the result to the waiting groups. After one failed commit, every later batch fails too.
fn write_batch(db: &Journaled, batch: Vec<Write>, poisoned: &watch::Sender<Option<String>>) {
    let earlier_failure = poisoned.borrow().clone();
    let failure = earlier_failure.or_else(|| {
        let why = commit(db, &batch).err()?.to_string();
        tracing::error!(%why, "the Raft store failed to commit: it takes no more writes");
        poisoned.send_replace(Some(why.clone()));
        Some(why)
    });
    for on_written in batch.into_iter().filter_map(|write| write.on_written) {
        on_written(match &failure {
            None => Ok(()),
            Some(why) => Err(io::Error::other(format!("the Raft store is poisoned: {why}"))),
        });
    }
}

fn commit(db: &Journaled, batch: &[Write]) -> Result<(), redb::Error> {
    let changes: Vec<(&str, &Change)> = batch.iter().map(|write| (&*write.group, &write.change)).collect();
    db.write(|transaction| {
        apply(transaction, changes.iter().copied())?;
        Ok(Some(frame::canonical(&changes)))
    })
}

/// Replays a journaled commit after a crash.
pub(super) fn replay(transaction: &WriteTransaction, record: &[u8]) -> Result<(), redb::Error> {
    let changes: Vec<(String, Change)> =
        frame::from_canonical(record).map_err(|error| redb::Error::Corrupted(error.to_string()))?;
    apply(transaction, changes.iter().map(|(group, change)| (group.as_str(), change)))
}

fn apply<'a>(
    transaction: &WriteTransaction,
    changes: impl Iterator<Item = (&'a str, &'a Change)>,
) -> Result<(), redb::Error> {
    let mut log = transaction.open_table(LOG)?;
    let mut meta = transaction.open_table(META)?;
    for (group, change) in changes {
        match change {
            Change::Append(entries) => {
                for (index, record) in entries {
                    log.insert((group, *index), record.as_ref())?;
                }
            }
            Change::SetMeta(key, record) => {
                meta.insert((group, key.as_ref()), record.as_ref())?;
            }
            Change::Truncate(from) => remove(&mut log, group, *from, u64::MAX)?,
            Change::Purge(upto, record) => {
                meta.insert((group, super::key::PURGED), record.as_ref())?;
                remove(&mut log, group, 0, *upto)?;
            }
            Change::Forget => {
                for key in super::key::ALL {
                    meta.remove((group, key))?;
                }
                remove(&mut log, group, 0, u64::MAX)?;
            }
            Change::Barrier => {}
        }
    }
    Ok(())
}

fn remove(log: &mut redb::Table<'_, (&str, u64), &[u8]>, group: &str, from: u64, to: u64) -> Result<(), redb::Error> {
    let indices = log
        .range((group, from)..=(group, to))?
        .map(|row| row.map(|(key, _)| key.value().1))
        .collect::<Result<Vec<_>, _>>()?;
    for index in indices {
        log.remove((group, index))?;
    }
    Ok(())
}
