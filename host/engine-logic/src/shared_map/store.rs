//! The versions of an AVS's shared map on this node: one immutable file for each, named `BLOCK-ROOT`.
//!
//! `BLOCK` is the block of the step that has produced the version, or the newest block when it was downloaded.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_env::disk::{is_corruption, remove_temporary, write_if_space};
use eigenshift_env::{Env, Pool};
use eigenshift_state::{Draft, FileError, MAX_BYTES, Map};
use eigenshift_types::{B256, Bytes};
use parking_lot::Mutex;

use super::MapError;

/// The files may take this many times the map's maximum size. Two finality periods of Ethereum have 30 steps at most.
const MAX_FULL_VERSIONS: u64 = 64;

/// Charges bytes of memory to the AVS, until the returned value is dropped.
pub type Meter = Box<dyn Fn(u64) -> Box<dyn Send + Sync> + Send + Sync>;

struct Cached {
    map: Arc<Map>,
    _charge: Box<dyn Send + Sync>,
}

#[derive(Default)]
struct Cache {
    /// The version whose root the contract has.
    current: Option<Cached>,
    /// The result of this node's latest step, until it becomes the current one.
    next: Option<Cached>,
}

struct File {
    path: PathBuf,
    block: u64,
    root: B256,
}

fn parse_name(path: &Path) -> Option<(u64, B256)> {
    let (block, root) = path.file_name()?.to_str()?.split_once('-')?;
    Some((block.parse().ok()?, root.parse().ok()?))
}

/// Like [`Store::read_part`], for a version in memory.
pub fn part_of(map: &Map, offset: usize, max: usize) -> (Bytes, usize) {
    let length = map.file().len();
    let start = offset.min(length);
    (map.file().slice(start..length.min(start + max)), length)
}

/// An AVS's files, and the two versions that it keeps in memory.
pub struct Store {
    env: Env,
    pool: Pool,
    directory: PathBuf,
    meter: Meter,
    cache: Mutex<Cache>,
}

impl Store {
    /// `pool` hashes maps and accesses the files. It must have one thread, so that no two jobs overlap.
    #[must_use]
    pub fn new(env: Env, pool: Pool, directory: PathBuf, meter: Meter) -> Arc<Self> {
        Arc::new(Self { env, pool, directory, meter, cache: Mutex::default() })
    }

    async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, MapError> + Send + 'static,
    ) -> Result<T, MapError> {
        let store = Arc::clone(self);
        self.pool.run(move || work(&store)).await?
    }

    /// Returns a version if it is in memory.
    pub fn cached(&self, root: B256) -> Option<Arc<Map>> {
        if root.is_zero() {
            return Some(Arc::default());
        }
        let cache = self.cache.lock();
        cache.current.iter().chain(&cache.next).find(|own| own.map.root() == root).map(|own| Arc::clone(&own.map))
    }

    /// Returns a version from memory or from disk. Removes a damaged file, so that the version is downloaded again.
    pub async fn load(self: &Arc<Self>, root: B256) -> Result<Option<Arc<Map>>, MapError> {
        if let Some(map) = self.cached(root) {
            return Ok(Some(map));
        }
        self.run(move |store| {
            for File { path, .. } in store.files()?.into_iter().filter(|file| file.root == root) {
                let why = match store.env.disk.read(&path, MAX_BYTES) {
                    Ok(bytes) => match Map::verify(bytes.unwrap_or_default().into(), root) {
                        Ok(map) => return Ok(Some(Arc::new(map))),
                        Err(error) => error.to_string(),
                    },
                    Err(error) if is_corruption(&error) => error.to_string(),
                    Err(error) => return Err(error.into()),
                };
                tracing::warn!(file = %path.display(), "a file of the shared map is damaged, and is removed: {why}");
                store.env.disk.remove(&path)?;
            }
            Ok(None)
        })
        .await
    }

    /// Returns up to `max` bytes of a version's file from `offset` on, and the file's length. It hashes nothing and caches nothing,
    /// so that readers of old versions cannot delay a step. The bytes may therefore be damaged.
    pub async fn read_part(
        self: &Arc<Self>,
        root: B256,
        offset: usize,
        max: usize,
    ) -> Result<Option<(Bytes, usize)>, MapError> {
        if let Some(map) = self.cached(root) {
            return Ok(Some(part_of(&map, offset, max)));
        }
        self.run(move |store| {
            let Some(File { path, .. }) = store.files()?.into_iter().find(|file| file.root == root) else {
                return Ok(None);
            };
            let file = store.env.disk.open(&path)?;
            let length = file.len()?.min(MAX_BYTES) as usize;
            let start = offset.min(length);
            let mut part = vec![0; max.min(length - start)];
            file.read_at(start as u64, &mut part)?;
            Ok(Some((Bytes::from(part), length)))
        })
        .await
    }

    /// Checks a file from another member.
    pub async fn verify(&self, file: Bytes, root: B256) -> Result<Result<Map, FileError>, MapError> {
        Ok(self.pool.run(move || Map::verify(file, root)).await?)
    }

    /// Returns the root of a step's result. If the step's `block` is given, the result is then durable.
    pub(super) async fn commit(
        self: &Arc<Self>,
        draft: Draft,
        start: B256,
        block: Option<u64>,
        max_bytes: u64,
    ) -> Result<B256, MapError> {
        self.run(move |store| {
            let map = draft.commit();
            let root = map.root();
            // Whatever keeps the file of the start from being removed also keeps an equal result.
            if let Some(block) = block.filter(|_| root != start) {
                let files = store.files()?;
                let used = store.bytes_of(&files)?;
                if used >= MAX_FULL_VERSIONS * max_bytes.max(map.file().len() as u64) {
                    return Err(MapError::TooManyVersions(used));
                }
                store.write(&map, block, &files)?;
                let next = store.charge(map);
                let _replaced = store.cache.lock().next.replace(next);
            }
            Ok(root)
        })
        .await
    }

    /// Keeps the contract's version in memory, and writes its file if there is none. Returns the size of all files.
    pub async fn set_current(self: &Arc<Self>, map: Arc<Map>, head: u64) -> Result<u64, MapError> {
        self.run(move |store| {
            let root = map.root();
            let current = store.charge(Arc::clone(&map));
            let _replaced = {
                let mut cache = store.cache.lock();
                (cache.next.take_if(|next| next.map.root() == root), cache.current.replace(current))
            };
            let mut files = store.files()?;
            if files.iter().all(|file| file.root != root) {
                store.write(&map, head, &files)?;
                files = store.files()?;
            }
            store.bytes_of(&files)
        })
        .await
    }

    /// Removes the versions from before the block `first_block`, except those with the roots `kept`.
    pub async fn remove_before(self: &Arc<Self>, first_block: u64, kept: [B256; 2]) -> Result<(), MapError> {
        self.run(move |store| {
            for file in store.files()?.iter().filter(|file| file.block < first_block && !kept.contains(&file.root)) {
                let _dropped = store.cache.lock().next.take_if(|next| next.map.root() == file.root);
                store.env.disk.remove(&file.path)?;
            }
            Ok(remove_temporary(&*store.env.disk, &store.directory)?)
        })
        .await
    }

    fn charge(&self, map: Arc<Map>) -> Cached {
        Cached { _charge: (self.meter)(map.memory_bytes()), map }
    }

    fn files(&self) -> Result<Vec<File>, MapError> {
        let file = |path: PathBuf| parse_name(&path).map(|(block, root)| File { path, block, root });
        Ok(self.env.disk.list(&self.directory)?.into_iter().filter_map(file).collect())
    }

    fn bytes_of(&self, files: &[File]) -> Result<u64, MapError> {
        files.iter().map(|file| Ok(self.env.disk.usage(&file.path)?.map_or(0, |usage| usage.len))).sum()
    }

    /// Writes a version even if it has a file: that may be damaged, or a crash may have interrupted its sync.
    fn write(&self, map: &Map, block: u64, files: &[File]) -> Result<(), MapError> {
        let disk = &self.env.disk;
        let root = map.root();
        if root.is_zero() {
            return Ok(());
        }
        disk.create_dir_all(&self.directory)?;
        let copies = || files.iter().filter(|file| file.root == root);
        let block = copies().map(|file| file.block).fold(block, u64::max);
        write_if_space(&**disk, &self.directory.join(format!("{block}-{root:x}")), map.file())?;
        Ok(copies().filter(|file| file.block < block).try_for_each(|file| disk.remove(&file.path))?)
    }
}

#[cfg(test)]
mod tests;
