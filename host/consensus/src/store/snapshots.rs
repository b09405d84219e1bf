//! Snapshots, one file each. A group keeps only the newest.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use eigenshift_types::{AvsId, frame};
use serde::{Deserialize, Serialize};

use super::{GroupStore, Store};
use crate::raft::SnapshotMeta;
use crate::record::{DISK_VERSION, Invalid, LogIdRecord, StoredMembershipRecord};

/// The largest snapshot of a state machine.
pub const MAX_SNAPSHOT_BYTES: usize = 64 << 20;
/// Larger than [`MAX_SNAPSHOT_BYTES`], because a snapshot file also contains the membership and the log id.
const MAX_FILE_BYTES: usize = MAX_SNAPSHOT_BYTES + (1 << 20);

/// The content of a snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotFile {
    pub(crate) last: Option<LogIdRecord>,
    pub(crate) membership: StoredMembershipRecord,
    pub(crate) body: Bytes,
}

impl SnapshotFile {
    pub(crate) fn new(meta: &SnapshotMeta, body: Bytes) -> Self {
        Self { last: meta.last_log_id.map(Into::into), membership: (&meta.last_membership).into(), body }
    }

    pub(crate) fn meta(&self) -> Result<SnapshotMeta, Invalid> {
        Ok(SnapshotMeta {
            last_log_id: self.last.map(Into::into),
            last_membership: self.membership.clone().try_into()?,
        })
    }

    fn index(&self) -> u64 {
        self.last.map_or(0, |last| last.index)
    }
}

/// Reads the index in a snapshot's name, `snap-<group>-<index>`. `None` for the files of other groups.
fn index_in(name: &str, group: &AvsId) -> Option<u64> {
    let (name, index) = name.rsplit_once('-')?;
    (name.strip_prefix("snap-")? == group.as_str()).then(|| index.parse().ok())?
}

/// Finds the snapshots of a group, newest first.
fn files(store: &Store, group: &AvsId) -> io::Result<Vec<(u64, PathBuf)>> {
    let index = |path: &Path| index_in(path.file_name()?.to_str()?, group);
    let paths = store.0.env.disk.list(&store.0.snapshots)?;
    let mut found: Vec<_> = paths.into_iter().filter_map(|path| Some((index(&path)?, path))).collect();
    found.sort_unstable_by(|a, b| b.cmp(a));
    Ok(found)
}

fn newest(store: &Store, group: &AvsId) -> io::Result<Option<SnapshotFile>> {
    while let Some((_, path)) = files(store, group)?.into_iter().next() {
        // If the file is gone, another thread has replaced it with a newer snapshot, so list the files again.
        let Some(bytes) = store.0.env.disk.read(&path, MAX_FILE_BYTES as u64)? else { continue };
        let decoded = frame::decode(DISK_VERSION, &bytes, MAX_FILE_BYTES);
        return decoded
            .map(Some)
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, format!("{}: {error}", path.display())));
    }
    Ok(None)
}

fn save(store: &Store, group: &AvsId, file: &SnapshotFile) -> io::Result<()> {
    if file.body.len() > MAX_SNAPSHOT_BYTES {
        let why = format!("the snapshot has {} bytes; at most {MAX_SNAPSHOT_BYTES} are allowed", file.body.len());
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    let path = store.0.snapshots.join(format!("snap-{group}-{}", file.index()));
    store.0.env.disk.write_atomic(&path, &frame::encode(DISK_VERSION, file))?;
    for (index, old) in files(store, group)? {
        if index < file.index() {
            store.0.env.disk.remove(&old)?;
        }
    }
    Ok(())
}

impl Store {
    pub(super) async fn remove_snapshots(&self, group: &AvsId) -> io::Result<()> {
        let store = self.clone();
        let group = group.clone();
        let removing = move || files(&store, &group)?.iter().try_for_each(|(_, path)| store.0.env.disk.remove(path));
        self.0.pool.run(removing).await.map_err(io::Error::other)?
    }
}

impl GroupStore {
    /// Returns the newest snapshot.
    pub(crate) async fn snapshot(&self) -> io::Result<Option<SnapshotFile>> {
        let group = self.clone();
        self.store.0.pool.run(move || newest(&group.store, &group.lock.group)).await.map_err(io::Error::other)?
    }

    /// Writes a snapshot durably, then removes the older ones.
    pub(crate) async fn save_snapshot(&self, file: SnapshotFile) -> io::Result<()> {
        let group = self.clone();
        self.store.0.pool.run(move || save(&group.store, &group.lock.group, &file)).await.map_err(io::Error::other)?
    }
}
