//! Stores the operators of BN254 operator tables.
//!
//! A verifier keeps only a table's Merkle root, and the source chain has no history of weights. Once they have changed
//! and the source block's state is pruned, only an archive endpoint or this store can list the table's operators.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_chain::registry::table::Table;
use eigenshift_env::disk::write_if_space;
use eigenshift_env::{Env, Pool};
use eigenshift_types::question::DEFAULT_DEADLINE_MS;
use eigenshift_types::{B256, OperatorSet};

/// Tables stay until one of these bounds is reached, whatever the deadline is: the voters may extend it later.
const MAX_TABLES: usize = 1024;
const MAX_TOTAL_BYTES: u64 = 128 << 20;
const MAX_TABLE_BYTES: u64 = 4 << 20;

/// A directory with one file for each table, named `TIME-ROOT.json`.
pub struct TableStore {
    pub env: Env,
    /// Threads that may block on disk I/O.
    pub pool: Pool,
    pub directory: PathBuf,
    /// Reads the cluster's deadline. It only decides whether a removal is logged.
    pub deadline_ms: Box<dyn Fn() -> Option<u64> + Send + Sync>,
}

impl TableStore {
    pub(super) async fn read(&self, root: B256) -> Option<OperatorSet> {
        let env = self.env.clone();
        let directory = self.directory.clone();
        self.pool.run(move || read(&env, &directory, root)).await.ok().flatten()
    }

    pub(super) async fn write(&self, table: &Table, set: Arc<OperatorSet>) {
        let env = self.env.clone();
        let directory = self.directory.clone();
        let Table { time, root, .. } = *table;
        let deadline_seconds = (self.deadline_ms)().unwrap_or(DEFAULT_DEADLINE_MS) / 1000;
        match self.pool.run(move || write(&env, &directory, time, root, &set)).await {
            Ok(Ok(Some(seconds))) if u64::from(seconds) < deadline_seconds => tracing::warn!(
                "the store of operator tables is full, and covers only {seconds} s of the deadline of {deadline_seconds} s: add \
                 an archive endpoint of EigenLayer's chain to `source-rpc` or `rpc`, or older questions may get no answer"
            ),
            Ok(Err(error)) => {
                tracing::warn!("failed to store an operator table in {}: {error}", self.directory.display());
            }
            _ => {}
        }
    }
}

/// Returns `None` if the table is missing or damaged.
fn read(env: &Env, directory: &Path, root: B256) -> Option<OperatorSet> {
    let suffix = format!("-{root}.json");
    let path = env.disk.list(directory).ok()?.into_iter().rfind(|path| path.to_string_lossy().ends_with(&suffix))?;
    let set: OperatorSet = serde_json::from_slice(&env.disk.read(&path, MAX_TABLE_BYTES).ok()??).ok()?;
    (set.digest == set.compute_digest()).then_some(set)
}

/// Leaves an identical file alone. Returns what [`prune`] does.
fn write(env: &Env, directory: &Path, time: u32, root: B256, set: &OperatorSet) -> io::Result<Option<u32>> {
    let path = directory.join(format!("{time:010}-{root}.json"));
    let bytes = serde_json::to_vec(set)?;
    if env.disk.read(&path, MAX_TABLE_BYTES).ok().flatten().is_some_and(|stored| stored == bytes) {
        return Ok(None);
    }
    env.disk.create_dir_all(directory)?;
    write_if_space(&*env.disk, &path, &bytes)?;
    prune(env, directory, MAX_TABLES, MAX_TOTAL_BYTES)
}

/// Removes the oldest tables, until the others are within both bounds. Reads only names and sizes. If it has removed
/// one, returns the seconds between the oldest and the newest table that remain.
fn prune(env: &Env, directory: &Path, max_tables: usize, max_bytes: u64) -> io::Result<Option<u32>> {
    let mut bytes = 0_u64;
    let mut kept_times: Vec<u32> = Vec::new();
    let mut has_removed = false;
    for (newer, path) in env.disk.list(directory)?.iter().rev().enumerate() {
        bytes = bytes.saturating_add(env.disk.usage(path)?.map_or(0, |usage| usage.len));
        if newer >= max_tables || bytes > max_bytes {
            env.disk.remove(path)?;
            has_removed = true;
        } else {
            kept_times.extend(time_of(path));
        }
    }
    let span = kept_times.first().zip(kept_times.last()).map(|(newest, oldest)| newest.saturating_sub(*oldest));
    Ok(span.filter(|_| has_removed))
}

fn time_of(path: &Path) -> Option<u32> {
    path.file_name()?.to_str()?.split_once('-')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use eigenshift_types::BlockRef;

    use super::*;

    #[test]
    fn the_newest_tables_are_kept_and_a_damaged_one_is_ignored() {
        let folder = tempfile::tempdir().unwrap();
        let env = Env::real();
        let block = BlockRef { number: 1, hash: B256::ZERO };
        let damaged = OperatorSet { digest: B256::ZERO, block, quorums: Vec::new(), operators: Vec::new() };
        let set = OperatorSet { digest: damaged.compute_digest(), ..damaged.clone() };
        let last = 33_u8;
        for time in 0..=last {
            let stored = if time == last { &damaged } else { &set };
            write(&env, folder.path(), time.into(), B256::repeat_byte(time), stored).unwrap();
        }
        let found = |time: u8| read(&env, folder.path(), B256::repeat_byte(time));
        assert_eq!([0, last].map(found), [Some(set.clone()), None]);

        // A table that arrives late is still removed before the newer ones.
        write(&env, folder.path(), 0, B256::ZERO, &damaged).unwrap();
        write(&env, folder.path(), 0, B256::ZERO, &set).unwrap();
        assert_eq!(found(0), Some(set.clone()), "a damaged file is replaced");
        assert_eq!(prune(&env, folder.path(), MAX_TABLES, u64::MAX).unwrap(), None);
        assert_eq!(prune(&env, folder.path(), last.into(), u64::MAX).unwrap(), Some(32));
        assert_eq!([0, 1].map(found), [None, Some(set.clone())]);

        let table_bytes = serde_json::to_vec(&set).unwrap().len() as u64;
        assert_eq!(prune(&env, folder.path(), MAX_TABLES, 2 * table_bytes).unwrap(), Some(1));
        assert_eq!([last - 2, last - 1].map(found), [None, Some(set)]);
    }
}
