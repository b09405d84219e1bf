//! The file with one AVS's keys and values, and the operations on it.

use std::fmt;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_env::disk::{SpaceError, check_space};
use eigenshift_env::{Disk, Env, Pool, database};
use eigenshift_types::{Bytes, frame};
use redb::{Database, Durability, ReadOnlyTable, ReadableDatabase, ReadableTable, TableDefinition};
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};

use super::quota::{Change, Usage};
use super::{KeyValueError, MAX_KEY_BYTES, Swap, Versioned};
use crate::manifest::Keyvalue;

const ENTRIES: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("entries");
const USAGE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("usage");
/// The only key of the usage table.
const TOTAL: &str = "total";
/// Version of the records' format.
const FRAME_VERSION: u8 = 1;
/// Longest record, in bytes. A manifest allows values of at most 1 MiB.
const MAX_RECORD_BYTES: usize = 2 * 1024 * 1024;

/// Maximum total size of keys and values for which a store is copied.
const MAX_COPY_BYTES: u64 = 64 * 1024 * 1024;
/// Size of a copy's page cache.
const COPY_CACHE_BYTES: usize = 1024 * 1024;

/// [`KeyValueStore::keys`] returns one page of keys. A page ends at this many keys or this many bytes.
const MAX_PAGE_KEYS: usize = 1_000;
const MAX_PAGE_BYTES: usize = 64 * 1024;

/// A record of the table `entries`.
#[derive(Debug, Serialize, Deserialize)]
struct StoredValue {
    version: u64,
    value: Bytes,
}

/// What a write does to a key.
enum Write {
    Keep,
    Put(Vec<u8>),
    Remove,
}

type Table = ReadOnlyTable<&'static str, &'static [u8]>;

fn storage(error: impl fmt::Display) -> KeyValueError {
    KeyValueError::Storage(error.to_string())
}

fn decode(bytes: &[u8]) -> Result<StoredValue, KeyValueError> {
    Ok(frame::decode(FRAME_VERSION, bytes, MAX_RECORD_BYTES)?)
}

fn check_key(key: &str) -> Result<(), KeyValueError> {
    if (1..=MAX_KEY_BYTES).contains(&key.len()) { Ok(()) } else { Err(KeyValueError::Key { len: key.len() }) }
}

fn usage(table: &impl ReadableTable<&'static str, &'static [u8]>) -> Result<Usage, KeyValueError> {
    match table.get(TOTAL).map_err(storage)? {
        Some(record) => Ok(frame::decode(FRAME_VERSION, record.value(), MAX_RECORD_BYTES)?),
        None => Ok(Usage::default()),
    }
}

/// Where a store's file is.
struct Folder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Folder {
    fn check_space(&self, bytes: u64) -> Result<(), SpaceError> {
        check_space(&*self.disk, &self.path, bytes)
    }
}

/// Reads a key, lets `decide` choose what to write, and writes it, all in one transaction.
fn transact<T>(
    database: &Database,
    key: &str,
    quota: &Keyvalue,
    folder: &Folder,
    decide: impl FnOnce(Option<&StoredValue>) -> Result<(T, Write), KeyValueError>,
) -> Result<T, KeyValueError> {
    let write = database.begin_write().map_err(storage)?;
    let result = {
        let mut entries = write.open_table(ENTRIES).map_err(storage)?;
        let mut totals = write.open_table(USAGE).map_err(storage)?;
        let found = match entries.get(key).map_err(storage)? {
            Some(record) => Some(decode(record.value())?),
            None => None,
        };
        let (result, decision) = decide(found.as_ref())?;
        let value = match decision {
            Write::Keep => return Ok(result),
            Write::Put(value) => Some(value),
            Write::Remove => None,
        };
        if let Some(value) = &value
            && value.len() as u64 > quota.value_bytes
        {
            return Err(KeyValueError::Value { len: value.len(), max: quota.value_bytes });
        }
        let change = Change {
            key: key.len(),
            before: found.as_ref().map(|found| found.value.len()),
            after: value.as_ref().map(Vec::len),
        };
        let after = usage(&totals)?.after(change, quota)?;
        if change.after > change.before {
            folder.check_space((change.key + change.after.unwrap_or(0)) as u64)?;
        }
        match value {
            Some(value) => {
                let stored = StoredValue { version: after.version, value: value.into() };
                entries.insert(key, frame::encode(FRAME_VERSION, &stored).as_slice()).map_err(storage)?;
            }
            None => drop(entries.remove(key).map_err(storage)?),
        }
        totals.insert(TOTAL, frame::encode(FRAME_VERSION, &after).as_slice()).map_err(storage)?;
        result
    };
    database::commit_durably(write).map_err(storage)?;
    Ok(result)
}

/// The store of one AVS. Cheap to clone. Operations wait for the disk, so they run on the threads of a pool. When a
/// write returns, the value is on disk (fsync).
#[derive(Clone)]
pub struct KeyValueStore {
    database: database::Shared,
    folder: Arc<Folder>,
    pool: Pool,
    /// `writer` and `reader` each allow one operation at a time. So a busy AVS takes at most two threads of the pool.
    writer: Arc<Semaphore>,
    reader: Arc<Semaphore>,
    writable: bool,
}

eigenshift_env::thread_safe!(KeyValueStore: database, folder, pool, writer, reader, writable);

impl fmt::Debug for KeyValueStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyValueStore").finish_non_exhaustive()
    }
}

impl KeyValueStore {
    /// Opens or creates the store's file, and keeps at most `cache_bytes` of it in memory. Blocks the calling thread.
    /// The caller must hold the lock on the file's directory. Several stores may share a pool.
    pub fn open(env: &Env, path: &Path, pool: Pool, cache_bytes: usize) -> Result<Self, KeyValueError> {
        let database = database::Shared::open(env.disk.as_ref(), path, cache_bytes)?;
        let write = database.get().ok_or(KeyValueError::Closed)?.begin_write().map_err(storage)?;
        write.open_table(ENTRIES).map_err(storage)?;
        // Read the usage now: a file in another format must fail here, not at the first task.
        usage(&write.open_table(USAGE).map_err(storage)?)?;
        database::commit_durably(write).map_err(storage)?;
        let single_permit = || Arc::new(Semaphore::new(1));
        let folder = Arc::new(Folder { disk: Arc::clone(&env.disk), path: path.parent().unwrap_or(path).to_owned() });
        Ok(Self { database, folder, pool, writer: single_permit(), reader: single_permit(), writable: true })
    }

    /// Returns a private copy of the store. Its file is unlinked at once, so the data disappears when the last clone is dropped. `path`
    /// must be in the store's directory. A store that is too large to copy is shared instead, and writes fail with
    /// [`KeyValueError::ReadOnly`].
    #[eigenshift_env::boxed]
    pub async fn copy(&self, env: &Env, path: &Path) -> Result<Self, KeyValueError> {
        let bytes = self.usage().await?.bytes;
        if bytes > MAX_COPY_BYTES {
            return Ok(Self { writable: false, ..self.clone() });
        }
        let env = env.clone();
        let path = path.to_owned();
        let pool = self.pool.clone();
        let original = self.database.clone();
        let folder = Arc::clone(&self.folder);
        let work = move || {
            // A crash may have left an earlier copy behind.
            env.disk.remove(&path).map_err(storage)?;
            folder.check_space(bytes)?;
            let copy = Self::open(&env, &path, pool, COPY_CACHE_BYTES)?;
            env.disk.remove(&path).map_err(storage)?;
            let read = original.get().ok_or(KeyValueError::Closed)?.begin_read().map_err(storage)?;
            let mut write = copy.database.get().ok_or(KeyValueError::Closed)?.begin_write().map_err(storage)?;
            write.set_durability(Durability::None).map_err(storage)?;
            for table in [ENTRIES, USAGE] {
                let mut into = write.open_table(table).map_err(storage)?;
                for record in read.open_table(table).map_err(storage)?.iter().map_err(storage)? {
                    let (key, value) = record.map_err(storage)?;
                    into.insert(key.value(), value.value()).map_err(storage)?;
                }
            }
            write.commit().map_err(storage)?;
            Ok(copy)
        };
        self.pool.run(work).await.unwrap_or(Err(KeyValueError::Closed))
    }

    /// Waits for running operations and closes the file, so that it can be opened again. Later operations, including those on clones, fail
    /// with [`KeyValueError::Closed`]. Blocks the calling thread.
    pub fn close(&self) {
        self.database.close();
    }

    /// Returns a channel that holds the error once the disk has failed. All operations then fail until the node restarts.
    #[must_use]
    pub fn failure(&self) -> watch::Receiver<Option<String>> {
        self.database.failure()
    }

    async fn run<T: Send + 'static>(
        &self,
        permits: &Arc<Semaphore>,
        work: impl FnOnce(&Database) -> Result<T, KeyValueError> + Send + 'static,
    ) -> Result<T, KeyValueError> {
        let permit = Arc::clone(permits).acquire_owned().await.map_err(|_| KeyValueError::Closed)?;
        let database = self.database.clone();
        let work = move || {
            // Keep the permit until the work is done, even if the caller has stopped waiting.
            let _permit = permit;
            // `close` waits for this guard.
            let database = database.get().ok_or(KeyValueError::Closed)?;
            work(&database)
        };
        self.pool.run(work).await.unwrap_or(Err(KeyValueError::Closed))
    }

    async fn read<T: Send + 'static>(
        &self,
        table: TableDefinition<'static, &'static str, &'static [u8]>,
        work: impl FnOnce(&Table) -> Result<T, KeyValueError> + Send + 'static,
    ) -> Result<T, KeyValueError> {
        let read = move |database: &Database| {
            let transaction = database.begin_read().map_err(storage)?;
            work(&transaction.open_table(table).map_err(storage)?)
        };
        self.run(&self.reader, read).await
    }

    async fn write<T: Send + 'static>(
        &self,
        key: String,
        quota: Keyvalue,
        decide: impl FnOnce(Option<&StoredValue>) -> Result<(T, Write), KeyValueError> + Send + 'static,
    ) -> Result<T, KeyValueError> {
        if !self.writable {
            return Err(KeyValueError::ReadOnly);
        }
        check_key(&key)?;
        let folder = Arc::clone(&self.folder);
        self.run(&self.writer, move |database| transact(database, &key, &quota, &folder, decide)).await
    }

    #[eigenshift_env::boxed]
    pub async fn usage(&self) -> Result<Usage, KeyValueError> {
        self.read(USAGE, usage).await
    }

    pub async fn get(&self, key: String) -> Result<Option<Versioned>, KeyValueError> {
        check_key(&key)?;
        self.read(ENTRIES, move |table| {
            let Some(record) = table.get(key.as_str()).map_err(storage)? else { return Ok(None) };
            let found = decode(record.value())?;
            Ok(Some(Versioned { version: found.version, value: found.value.to_vec() }))
        })
        .await
    }

    pub async fn exists(&self, key: String) -> Result<bool, KeyValueError> {
        check_key(&key)?;
        self.read(ENTRIES, move |table| Ok(table.get(key.as_str()).map_err(storage)?.is_some())).await
    }

    /// Returns the keys after `after` in byte order, and whether more keys follow. One page has at most 1,000 keys and about 64 KiB.
    pub async fn keys(&self, after: Option<String>) -> Result<(Vec<String>, bool), KeyValueError> {
        after.as_deref().map_or(Ok(()), check_key)?;
        self.read(ENTRIES, move |table| {
            let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
            let mut keys = Vec::new();
            let mut bytes = 0;
            for record in table.range::<&str>((from, Bound::Unbounded)).map_err(storage)? {
                let (key, _) = record.map_err(storage)?;
                if keys.len() >= MAX_PAGE_KEYS || bytes >= MAX_PAGE_BYTES {
                    return Ok((keys, true));
                }
                bytes += key.value().len();
                keys.push(key.value().to_owned());
            }
            Ok((keys, false))
        })
        .await
    }

    pub async fn set(&self, key: String, value: Vec<u8>, quota: Keyvalue) -> Result<(), KeyValueError> {
        self.write(key, quota, move |_| Ok(((), Write::Put(value)))).await
    }

    /// Removes a key. Succeeds if the key does not exist.
    pub async fn delete(&self, key: String, quota: Keyvalue) -> Result<(), KeyValueError> {
        self.write(key, quota, |found| Ok(((), if found.is_some() { Write::Remove } else { Write::Keep }))).await
    }

    /// Adds `delta` to the number stored under `key`, and returns the sum. A missing key counts as 0. The file holds the number in decimal,
    /// so plugins in every language can read it with `get`.
    pub async fn increment(&self, key: String, delta: i64, quota: Keyvalue) -> Result<i64, KeyValueError> {
        self.write(key, quota, move |found| {
            let before = match found {
                None => 0,
                Some(found) => std::str::from_utf8(&found.value)
                    .ok()
                    .and_then(|text| text.parse::<i64>().ok())
                    .ok_or(KeyValueError::NoNumber)?,
            };
            let after = before.checked_add(delta).ok_or(KeyValueError::Overflow)?;
            Ok((after, Write::Put(after.to_string().into_bytes())))
        })
        .await
    }

    /// Writes a value if the key still has the expected version, in one transaction. If `expected` is `None`, the key must not exist.
    pub async fn swap(
        &self,
        key: String,
        expected: Option<u64>,
        value: Vec<u8>,
        quota: Keyvalue,
    ) -> Result<Swap, KeyValueError> {
        self.write(key, quota, move |found| {
            let version = found.map(|found| found.version);
            if version == expected {
                Ok((Swap::Done, Write::Put(value)))
            } else {
                Ok((Swap::Changed(version), Write::Keep))
            }
        })
        .await
    }
}
