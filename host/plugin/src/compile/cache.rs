//! Keep compiled code on disk.
//!
//! The host executes any machine code that it loads. So each file carries an HMAC-SHA256 of its name and content under
//! a random key that only this host has, and the host ignores a file that does not verify.
//!
//! A file's name contains the identity of the engine (version, settings, processor features) and the component's
//! digest. So the host never loads code that was compiled before an upgrade or on another machine. It removes such files at the
//! next start.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_env::disk::write_if_space;
use eigenshift_env::{Clock, Disk, Env};
use eigenshift_types::{B256, CollectTree};
use hmac::{Hmac, Mac};
use sha2::Sha256;
use wasmtime::Engine;
use wasmtime::component::Component;
use zeroize::Zeroizing;

use super::MAX_CODE_BYTES;

const KEY_FILE: &str = "cache.key";
const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 32;
const EXTENSION: &str = "cwasm";
/// Suffix of a file that is being written. Such a file found at startup is incomplete.
const TEMPORARY: &str = "cwasm.tmp";
const MAX_FILE_BYTES: u64 = (MAX_CODE_BYTES + TAG_BYTES) as u64;

/// How much the cache keeps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CacheLimits {
    /// Maximum number of files. Each version of each plugin has one file. Old versions stay until they are evicted.
    pub files: usize,
    /// Maximum total size of all files, in bytes.
    pub bytes: u64,
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self { files: 256, bytes: 4 * 1024 * 1024 * 1024 }
    }
}

/// A file with compiled code. The least recently used file sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CachedFile {
    /// When the file was last used, in milliseconds since 1970.
    used_ms: u64,
    len: u64,
    path: PathBuf,
}

/// Compiled code in a directory that only this host uses. Its methods block the calling thread.
pub(crate) struct Cache {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    directory: PathBuf,
    key: Zeroizing<[u8; KEY_BYTES]>,
    /// File name prefix of this engine.
    engine: String,
    limits: CacheLimits,
}

impl Cache {
    /// Opens the cache in a directory, for the engine with this identity. Creates the directory and the key if
    /// necessary, and removes the files of other engines.
    pub(crate) fn open(env: &Env, directory: &Path, engine: B256, limits: CacheLimits) -> io::Result<Self> {
        env.disk.create_dir_all(directory)?;
        let was_private = env.disk.is_private(directory)?;
        // Kubernetes gives the group of a volume (`fsGroup`) access to everything on it.
        if !was_private && !env.disk.make_private(directory)? {
            let fix = format!(
                "other users can access {}: `chown` it to this user and `chmod 700` it, or use another cache directory",
                directory.display()
            );
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, fix));
        }
        let path = directory.join(KEY_FILE);
        // A key file of the wrong length is corrupt. Replace it: the files authenticated with the old key no longer verify and are
        // removed.
        let found = match env.disk.read(&path, KEY_BYTES as u64) {
            // Another user may have read the key.
            Ok(_) if !was_private => None,
            Ok(found) => found.map(Zeroizing::new),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => None,
            Err(error) => return Err(error),
        };
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        match found.and_then(|bytes| <[u8; KEY_BYTES]>::try_from(bytes.as_slice()).ok()) {
            Some(bytes) => *key = bytes,
            None => {
                env.random.fill(key.as_mut_slice());
                match env.disk.write_atomic(&path, key.as_slice()) {
                    // Another process started at the same time, and its key was stored instead. This process will recompile after a
                    // restart.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    written => written?,
                }
            }
        }
        let disk = Arc::clone(&env.disk);
        let clock = Arc::clone(&env.clock);
        let cache = Self { disk, clock, directory: directory.to_owned(), key, engine: format!("{engine:x}-"), limits };
        cache.remove_stale_files()?;
        Ok(cache)
    }

    /// Removes incomplete files and the files of other engines.
    fn remove_stale_files(&self) -> io::Result<()> {
        for path in self.disk.list(&self.directory)? {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let unfinished = name.ends_with(TEMPORARY);
            if unfinished || (name.ends_with(EXTENSION) && !name.starts_with(&self.engine)) {
                self.remove(&path);
            }
        }
        Ok(())
    }

    /// Returns the name of a component's file.
    fn name(&self, component: B256) -> String {
        format!("{}{component:x}.{EXTENSION}", self.engine)
    }

    fn mac(&self, name: &str, code: &[u8]) -> Option<Hmac<Sha256>> {
        // An HMAC accepts a key of any length, so this never fails.
        let mut mac = Hmac::<Sha256>::new_from_slice(self.key.as_slice()).ok()?;
        mac.update(&(name.len() as u64).to_be_bytes());
        mac.update(name.as_bytes());
        mac.update(code);
        Some(mac)
    }

    /// Returns the code of a component if this host wrote it and it is complete. Removes a file that does not verify.
    pub(crate) fn load(&self, engine: &Engine, component: B256) -> Option<Component> {
        let name = self.name(component);
        let path = self.directory.join(&name);
        let file = match self.disk.read(&path, MAX_FILE_BYTES) {
            Ok(file) => file?,
            Err(error) => {
                tracing::warn!(path = %path.display(), "cannot read compiled code, recompiling: {error}");
                return None;
            }
        };
        let component = self.open_file(engine, &name, &file);
        if component.is_none() {
            tracing::warn!(path = %path.display(), "compiled code is corrupt or from another host, recompiling");
            self.remove(&path);
        } else {
            self.touch(&path);
        }
        component
    }

    fn open_file(&self, engine: &Engine, name: &str, file: &[u8]) -> Option<Component> {
        let (tag, code) = file.split_first_chunk::<TAG_BYTES>()?;
        self.mac(name, code)?.verify_slice(tag).ok()?;
        #[allow(unsafe_code, reason = "the tag proves that this host wrote these very bytes for this engine")]
        // SAFETY: `deserialize` needs unchanged bytes from `Component::serialize` or `Engine::precompile_component`.
        // The host writes only such bytes. The tag covers name and code, its key is only in this directory, and only
        // this user can read the directory. The tag was verified on the same bytes in memory that are passed here.
        let component = unsafe { Component::deserialize(engine, code) };
        component.ok()
    }

    /// Stores code for the next start, evicting old files if necessary, but never the files of components that are `in_use`. A failure
    /// is only logged: it just costs a recompilation.
    pub(crate) fn store(&self, component: B256, code: &[u8], in_use: &BTreeSet<B256>) {
        let name = self.name(component);
        let path = self.directory.join(&name);
        let Some(mac) = self.mac(&name, code) else { return };
        let mut file = Vec::with_capacity(TAG_BYTES + code.len());
        file.extend_from_slice(&mac.finalize().into_bytes());
        file.extend_from_slice(code);
        let in_use: BTreeSet<PathBuf> = in_use.iter().map(|used| self.directory.join(self.name(*used))).collect_tree();
        if !self.evict_for(file.len() as u64, &in_use) {
            tracing::warn!(path = %path.display(), "the compiled code does not fit into the cache");
            return;
        }
        match write_if_space(&*self.disk, &path, &file) {
            Ok(()) => self.touch(&path),
            Err(error) => tracing::warn!(path = %path.display(), "cannot cache compiled code: {error}"),
        }
    }

    /// Evicts the least recently used files until one more file of `len` bytes fits. Returns whether it fits.
    fn evict_for(&self, len: u64, in_use: &BTreeSet<PathBuf>) -> bool {
        if len > self.limits.bytes {
            return false;
        }
        let files = self.disk.list(&self.directory).unwrap_or_default();
        let mut code: Vec<CachedFile> = files
            .into_iter()
            .filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION))
            .map(|path| {
                let usage = self.disk.usage(&path).ok().flatten();
                let (used_ms, len) = usage.map_or((0, 0), |usage| (usage.used_ms, usage.len));
                CachedFile { used_ms, len, path }
            })
            .collect();
        code.sort_unstable();
        let mut count = code.len();
        let mut bytes = code.iter().map(|file| file.len).sum::<u64>();
        let is_full =
            |count: usize, bytes: u64| count >= self.limits.files || bytes.saturating_add(len) > self.limits.bytes;
        for file in code.iter().filter(|file| !in_use.contains(&file.path)) {
            if !is_full(count, bytes) {
                break;
            }
            self.remove(&file.path);
            count -= 1;
            bytes = bytes.saturating_sub(file.len);
        }
        !is_full(count, bytes)
    }

    fn touch(&self, path: &Path) {
        if let Err(error) = self.disk.touch(path, self.clock.unix_ms()) {
            tracing::debug!(path = %path.display(), "cannot update the last-used time: {error}");
        }
    }

    fn remove(&self, path: &Path) {
        if let Err(error) = self.disk.remove(path) {
            tracing::warn!(path = %path.display(), "cannot remove compiled code: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use eigenshift_env::sim;
    use futures::future::BoxFuture;

    use super::*;

    /// A clock that advances by a second whenever it is read.
    #[derive(Default)]
    struct Steps(AtomicU64);

    impl Clock for Steps {
        fn unix_ms(&self) -> u64 {
            1000 * self.0.fetch_add(1, Ordering::Relaxed)
        }

        fn monotonic(&self) -> Duration {
            Duration::ZERO
        }

        fn sleep(&self, _: Duration) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    fn env() -> Env {
        let env = Env { clock: Arc::new(Steps::default()), ..Env::real() };
        Env { disk: Arc::new(sim::SimDisk::default()), ..env }
    }

    const ENGINE: B256 = B256::repeat_byte(1);

    fn component(number: u8) -> B256 {
        B256::repeat_byte(number)
    }

    fn open(env: &Env, limits: CacheLimits) -> Cache {
        Cache::open(env, Path::new("cache"), ENGINE, limits).unwrap()
    }

    #[test]
    fn hosts_can_open_a_new_cache_directory_concurrently() {
        let folder = tempfile::tempdir().unwrap();
        let together = std::sync::Barrier::new(4);
        let begin = |round: u8| {
            let env = Env::real();
            let directory = folder.path().join(round.to_string());
            together.wait();
            Cache::open(&env, &directory, ENGINE, CacheLimits::default()).err().map(|error| error.to_string())
        };
        let failures: Vec<String> = std::thread::scope(|scope| {
            let hosts = [(); 4].map(|()| scope.spawn(|| (0..10).filter_map(begin).collect::<Vec<_>>()));
            hosts.into_iter().flat_map(|host| host.join().unwrap()).collect()
        });
        assert_eq!(failures, [""; 0]);
    }

    fn has(cache: &Cache, number: u8) -> bool {
        cache.disk.usage(&cache.directory.join(cache.name(component(number)))).unwrap().is_some()
    }

    fn use_again(cache: &Cache, number: u8) {
        cache.touch(&cache.directory.join(cache.name(component(number))));
    }

    const THREE: CacheLimits = CacheLimits { files: 3, bytes: 1 << 20 };

    #[test]
    fn the_least_recently_used_code_is_removed_first() {
        let cache = open(&env(), THREE);
        let none = BTreeSet::new();
        for number in [1, 2, 3] {
            cache.store(component(number), b"code", &none);
        }
        use_again(&cache, 1);
        cache.store(component(4), b"code", &none);
        assert_eq!([1, 2, 3, 4].map(|number| has(&cache, number)), [true, false, true, true]);
    }

    #[test]
    fn code_in_use_is_never_removed() {
        let cache = open(&env(), THREE);
        let mut in_use = BTreeSet::new();
        for number in [1, 2, 3] {
            cache.store(component(number), b"code", &in_use);
            in_use.insert(component(number));
        }
        cache.store(component(4), b"code", &in_use);
        assert_eq!([1, 2, 3, 4].map(|number| has(&cache, number)), [true, true, true, false]);
        in_use.remove(&component(2));
        cache.store(component(4), b"code", &in_use);
        assert_eq!([1, 2, 3, 4].map(|number| has(&cache, number)), [true, false, true, true]);
    }

    #[test]
    fn bytes_are_limited_too() {
        let cache = open(&env(), CacheLimits { files: 100, bytes: 300 });
        let none = BTreeSet::new();
        for number in [1, 2, 3] {
            cache.store(component(number), &[0; 100 - TAG_BYTES], &none);
        }
        cache.store(component(4), &[0; 200 - TAG_BYTES], &none);
        assert_eq!([1, 2, 3, 4].map(|number| has(&cache, number)), [false, false, true, true]);
        cache.store(component(5), &[0; 400], &none);
        assert!(!has(&cache, 5), "larger than the whole cache");
    }

    #[test]
    fn code_that_would_use_the_disks_reserve_is_not_stored() {
        let disk = sim::SimDisk::default();
        disk.set_capacity(Some(1000));
        let cache = open(&Env { disk: Arc::new(disk), ..env() }, THREE);
        for number in [1, 2] {
            cache.store(component(number), &[0; 420], &BTreeSet::new());
        }
        assert_eq!([1, 2].map(|number| has(&cache, number)), [true, false]);
    }

    #[test]
    fn files_of_other_engines_are_removed_at_the_start() {
        let env = env();
        let cache = open(&env, THREE);
        cache.store(component(1), b"code", &BTreeSet::new());
        let others = ["0123.cwasm", "x.cwasm.tmp", "0202-0101.cwasm"];
        for name in others.iter().chain(&["notes.txt"]) {
            env.disk.write_atomic(&Path::new("cache").join(name), b"old").unwrap();
        }
        let other = Cache::open(&env, Path::new("cache"), component(2), THREE).unwrap();
        assert!(!has(&cache, 1));
        other.store(component(1), b"code", &BTreeSet::new());
        drop(Cache::open(&env, Path::new("cache"), component(2), THREE).unwrap());
        assert!(has(&other, 1), "the file of this engine stays");
        let left = env.disk.list(Path::new("cache")).unwrap();
        assert_eq!(left.len(), 3, "the key, the code and a file that is not the cache's: {left:?}");
    }
}
