//! Keeps the unused results of long calls on disk, so that a restart does not make the operator pay for them again.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use eigenshift_env::disk::write_if_space;
use eigenshift_env::{Env, Pool};
use eigenshift_types::{B256, Bytes, CollectTree, frame};
use serde::{Deserialize, Serialize};

const VERSION: u8 = 1;
const MAX_FILE_BYTES: usize = 8 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedResult {
    /// The Unix time in milliseconds at which the call ended.
    pub finished_at_ms: u64,
    pub responses: Vec<Bytes>,
}

/// Keyed by the digest of the call's key.
pub type SavedResults = BTreeMap<B256, SavedResult>;

/// A directory with one file for each result. The AVS can run without it.
#[derive(Clone)]
pub struct ResultStore {
    pub env: Env,
    /// Threads that may block on disk I/O.
    pub pool: Pool,
    pub directory: PathBuf,
}

fn digest_of(path: &Path) -> Option<B256> {
    path.file_name()?.to_str()?.parse().ok()
}

impl ResultStore {
    /// Skips damaged files.
    pub async fn read(&self) -> SavedResults {
        let Self { env, directory, .. } = self.clone();
        let read_all = move || {
            let read = |path: PathBuf| {
                let bytes = env.disk.read(&path, MAX_FILE_BYTES as u64).ok()??;
                Some((digest_of(&path)?, frame::decode(VERSION, &bytes, MAX_FILE_BYTES).ok()?))
            };
            env.disk.list(&directory).unwrap_or_default().into_iter().filter_map(read).collect_tree()
        };
        self.pool.run(read_all).await.unwrap_or_default()
    }

    /// Makes the directory hold `new` instead of `old`.
    pub async fn update(&self, old: &SavedResults, new: &SavedResults) -> io::Result<()> {
        let Self { env, directory, .. } = self.clone();
        let kept: BTreeSet<B256> = new.keys().copied().collect_tree();
        let changed = new.iter().filter(|(digest, result)| old.get(*digest) != Some(*result));
        let changed: Vec<_> = changed.map(|(digest, result)| (*digest, result.clone())).collect();
        let write = move || {
            env.disk.create_dir_all(&directory)?;
            let files = env.disk.list(&directory)?;
            let mut obsolete = files.iter().filter(|path| digest_of(path).is_none_or(|digest| !kept.contains(&digest)));
            obsolete.try_for_each(|path| env.disk.remove(path))?;
            changed.iter().try_for_each(|(digest, result)| {
                write_if_space(&*env.disk, &directory.join(digest.to_string()), &frame::encode(VERSION, result))
            })
        };
        self.pool.run(write).await.map_err(io::Error::other)?
    }
}
