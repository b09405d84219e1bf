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
use eigenshift_types::{B256, OperatorSet};

/// As many as the waiting questions can refer to. The oldest table is removed first.
const MAX_TABLES: usize = 32;
const MAX_TABLE_BYTES: u64 = 4 << 20;

/// A directory with one file for each table, named `TIME-ROOT.json`.
pub(crate) struct TableStore {
    pub env: Env,
    /// Threads that may block on disk I/O.
    pub pool: Pool,
    pub directory: PathBuf,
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
        if let Ok(Err(error)) = self.pool.run(move || write(&env, &directory, time, root, &set)).await {
            tracing::warn!("failed to store an operator table in {}: {error}", self.directory.display());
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

fn write(env: &Env, directory: &Path, time: u32, root: B256, set: &OperatorSet) -> io::Result<()> {
    env.disk.create_dir_all(directory)?;
    write_if_space(&*env.disk, &directory.join(format!("{time:010}-{root}.json")), &serde_json::to_vec(set)?)?;
    env.disk.list(directory)?.iter().rev().skip(MAX_TABLES).try_for_each(|path| env.disk.remove(path))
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
        let last = u8::try_from(MAX_TABLES).unwrap();
        for time in 0..=last {
            let stored = if time == last { &damaged } else { &set };
            write(&env, folder.path(), time.into(), B256::repeat_byte(time), stored).unwrap();
        }
        let found = [0, 1, last].map(|time| read(&env, folder.path(), B256::repeat_byte(time)));
        assert_eq!(found, [None, Some(set), None]);
    }
}
