//! The durable store of all groups of a host.

mod load;
mod log;
mod snapshots;
#[cfg(test)]
pub(crate) mod tests;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use eigenshift_env::database::Journaled;
use eigenshift_env::disk::{is_corruption, remove_temporary};
use eigenshift_env::{Env, Pool};
use eigenshift_types::AvsId;
use futures::FutureExt;
use parking_lot::Mutex;
use redb::TableDefinition;
use tokio::sync::{mpsc, oneshot, watch};

use crate::error::Error;
pub(crate) use load::Identity;
pub(crate) use log::GroupStore;
pub use snapshots::MAX_SNAPSHOT_BYTES;
pub(crate) use snapshots::SnapshotFile;
use writer::{Change, OnWritten, Write};

/// (group, index) -> framed [`crate::record::EntryRecord`].
pub(crate) const LOG: TableDefinition<(&str, u64), &[u8]> = TableDefinition::new("log");
/// (group, one of the keys in [`key`]) -> framed record.
pub(crate) const META: TableDefinition<(&str, &str), &[u8]> = TableDefinition::new("meta");

pub(crate) mod key {
    //! The keys of a group in [`super::META`].
    pub(crate) const VOTE: &str = "vote";
    pub(crate) const COMMITTED: &str = "committed";
    pub(crate) const PURGED: &str = "purged";
    pub(crate) const IDENTITY: &str = "identity";
    /// The removed members. Without this record, a member that restarts could not tell them about their removal.
    pub(crate) const FORMER: &str = "former";
    /// The write count of the host's signing guard, with the identity that it belongs to. Releases before 0.6 leave this record behind
    /// when they erase a log.
    pub(crate) const GUARD_WRITES: &str = "guard writes";
    /// Whether the node is recovering from a reversion of its log. It has an identity for the same reason.
    pub(crate) const RECOVERING: &str = "recovering";
    pub(crate) const ALL: [&str; 7] = [VOTE, COMMITTED, PURGED, IDENTITY, FORMER, GUARD_WRITES, RECOVERING];
}

/// Capacity of the writer's queue. When it is full, the groups' tasks wait without blocking the runtime's threads.
const QUEUE_CAPACITY: usize = 1024;
const READER_THREADS: usize = 2;
/// Memory for database pages. Most reads do not need them: the groups keep the ends of their logs in memory.
const CACHE_BYTES: usize = 16 << 20;
/// Enough for 256 commits.
const JOURNAL_BYTES: usize = 1 << 20;

/// `raft.redb` and the snapshots of all groups of a host. Clones share it.
///
/// A single thread writes: it collects the pending writes of all groups, persists them in one group commit, and then notifies the groups.
/// The caller must hold the directory lock, because a second store on the same directory would corrupt the log.
#[derive(Clone)]
pub struct Store(Arc<StoreInner>);

eigenshift_env::thread_safe!(Store: 0);

struct StoreInner {
    // Rust drops fields from top to bottom, so `db` must come before `queue`. The writer's thread ends when `queue` is
    // dropped. It must then hold the last reference to the database, so that it closes the files.
    db: Arc<Journaled>,
    queue: mpsc::Sender<Write>,
    /// Exponential moving average of the time until log entries are durable. Each new sample has a weight of one quarter.
    write_ms: Arc<AtomicU64>,
    env: Env,
    snapshots: PathBuf,
    pool: Pool,
    open_groups: watch::Sender<BTreeSet<AvsId>>,
    /// Groups that were opened on this store before. The writer's queue may still contain their changes.
    known_groups: Mutex<BTreeSet<AvsId>>,
    poisoned: watch::Sender<Option<String>>,
    closed: watch::Receiver<bool>,
}

impl Store {
    /// Opens the store in a directory. Creates it if it does not exist. This blocks: call it at start-up.
    pub fn open(env: &Env, directory: &Path) -> Result<Self, Error> {
        let snapshots = directory.join("snapshots");
        env.disk.create_dir_all(&snapshots)?;
        // Remove leftover temporary files first: they may have filled the disk, and the database may need free space to open.
        [directory, &snapshots].into_iter().try_for_each(|directory| remove_temporary(env.disk.as_ref(), directory))?;
        let path = directory.join("raft.redb");
        let db = Journaled::open(env, &path, CACHE_BYTES, JOURNAL_BYTES, writer::replay)
            .and_then(|db| create_tables(&db).map(|()| db))
            .map_err(|source| match source {
                redb::Error::Io(error) if !is_corruption(&error) => Error::Io(error),
                source => Error::Open { path, source },
            })?;
        let db = Arc::new(db);
        let (queue, writes) = mpsc::channel(QUEUE_CAPACITY);
        let poisoned = watch::Sender::new(None);
        let (closed_sender, closed) = watch::channel(false);
        let writer_db = Arc::clone(&db);
        let writer = writer::run(writer_db, writes, poisoned.clone(), closed_sender);
        env.threads.serve("raft-writer", writer.boxed())?;
        let pool = env.threads.pool("raft-reader", READER_THREADS, QUEUE_CAPACITY)?;
        Ok(Self(Arc::new(StoreInner {
            db,
            queue,
            write_ms: Arc::default(),
            env: env.clone(),
            snapshots,
            pool,
            open_groups: watch::Sender::default(),
            known_groups: Mutex::default(),
            poisoned,
            closed,
        })))
    }

    /// Holds the error message once the store can no longer be written. The host must then exit: after a failed fsync, only a restart
    /// reveals what is on disk.
    #[must_use]
    pub fn poisoned(&self) -> watch::Receiver<Option<String>> {
        self.0.poisoned.subscribe()
    }

    pub(crate) fn write_ms(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.0.write_ms)
    }

    /// Waits until a group that was shut down has closed its files. Only then can it start again.
    #[eigenshift_env::boxed]
    pub async fn released(&self, group: &AvsId) {
        let mut open = self.0.open_groups.subscribe();
        // Waiting cannot fail, because this store has the sender.
        let _ = open.wait_for(|open| !open.contains(group)).await;
    }

    /// Erases a group's log, vote and snapshots. The group must be closed. A disk failure may leave some of the data behind.
    ///
    /// The node then no longer knows what it acknowledged, so it must not rejoin the cluster with the same node id.
    #[eigenshift_env::boxed]
    pub async fn forget(&self, group: &AvsId) -> Result<(), Error> {
        let _lock = GroupLock::take(self, group)?;
        self.remove_snapshots(group).await?;
        self.write(&Arc::from(group.as_str()), Change::Forget).await?;
        Ok(())
    }

    /// Drops this handle and waits until the files are closed. Stop all groups and drop the other handles first.
    pub async fn close(self) {
        let mut closed = self.0.closed.clone();
        drop(self);
        // An error means that the writer's thread has ended. The files are closed then too.
        let _ = closed.wait_for(|closed| *closed).await;
    }

    /// Queues a change for the writer, which calls `on_written` after the commit.
    async fn enqueue(&self, group: &Arc<str>, change: Change, on_written: Option<OnWritten>) -> io::Result<()> {
        self.0.queue.send(Write { group: Arc::clone(group), change, on_written }).await.map_err(writer_ended)
    }

    /// Writes a change and waits until it is durable.
    async fn write(&self, group: &Arc<str>, change: Change) -> io::Result<()> {
        let (sender, written) = oneshot::channel();
        self.enqueue(group, change, Some(Box::new(move |result| drop(sender.send(result))))).await?;
        written.await.map_err(writer_ended)?
    }
}

fn writer_ended<E>(_: E) -> io::Error {
    io::Error::other("the Raft store's writer thread has ended")
}

fn create_tables(db: &Journaled) -> Result<(), redb::Error> {
    db.write(|transaction| {
        transaction.open_table(LOG)?;
        transaction.open_table(META)?;
        Ok(None)
    })
}

/// Marks a group as open until it is dropped. A group cannot be opened twice at the same time.
struct GroupLock {
    group: AvsId,
    store: Store,
}

impl GroupLock {
    fn take(store: &Store, group: &AvsId) -> Result<Self, Error> {
        if store.0.open_groups.send_if_modified(|open| open.insert(group.clone())) {
            Ok(Self { group: group.clone(), store: store.clone() })
        } else {
            Err(Error::AlreadyRunning(group.clone()))
        }
    }
}

impl Drop for GroupLock {
    fn drop(&mut self) {
        self.store.0.open_groups.send_if_modified(|open| open.remove(&self.group));
    }
}
