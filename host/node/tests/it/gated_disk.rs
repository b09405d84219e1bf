//! A disk that holds a node at a chosen step, so that a test can kill the node there. It can also be full.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use eigenshift_env::Disk;
use eigenshift_env::disk::{Lock, RandomAccess, Usage};
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

/// Steps in which a node gets a new bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// The node has fetched and checked the bundle's bytes. It is about to store them.
    Fetched,
    /// The bundle is on disk. The node is about to read it, to check and compile it.
    Stored,
    /// The bundle is compiled. The node is about to store the compiled code, and to try it out.
    Compiled,
}

#[derive(Default)]
struct Nodes {
    /// Steps at which a node is held, with the node's directory.
    held: BTreeSet<(PathBuf, Step)>,
    /// Held steps that the node has reached.
    reached: BTreeSet<(PathBuf, Step)>,
    /// How often each node was killed.
    lives: BTreeMap<PathBuf, u32>,
}

#[derive(Default)]
struct Shared {
    nodes: Mutex<Nodes>,
    changed: Condvar,
    /// Signals that a node has reached a held step.
    looks: watch::Sender<()>,
    is_full: AtomicBool,
    /// Writes that failed because the disk was full.
    refused: AtomicUsize,
}

impl Shared {
    /// Fails if the disk is full.
    fn allocate(&self) -> io::Result<()> {
        if !self.is_full.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.refused.fetch_add(1, Ordering::SeqCst);
        Err(io::ErrorKind::StorageFull.into())
    }
}

/// The file system, for nodes whose data directories are in `root`.
#[derive(Clone)]
pub struct Gates {
    root: PathBuf,
    disk: Arc<dyn Disk>,
    shared: Arc<Shared>,
    /// Open files by path. An open file keeps its `Arc` alive, so a dead `Weak` means a closed file.
    open: Arc<Mutex<BTreeMap<PathBuf, std::sync::Weak<()>>>>,
}

fn killed() -> io::Error {
    io::Error::other("this node was killed")
}

impl Gates {
    pub fn new(disk: Arc<dyn Disk>, root: &Path) -> Self {
        Self { root: root.to_owned(), disk, shared: Arc::default(), open: Arc::default() }
    }

    /// Fills the disk, or frees it again. Space that is already allocated can still be written.
    pub fn set_full(&self, is_full: bool) {
        self.shared.is_full.store(is_full, Ordering::SeqCst);
    }

    /// How many writes failed because the disk was full.
    pub fn refused(&self) -> usize {
        self.shared.refused.load(Ordering::SeqCst)
    }

    /// Holds the node when it next comes to `step`.
    pub fn hold(&self, node: &Path, step: Step) {
        self.shared.nodes.lock().held.insert((node.to_owned(), step));
    }

    /// Waits until the node has come to `step`.
    pub async fn reached(&self, node: &Path, step: Step) {
        let mut looks = self.shared.looks.subscribe();
        while !self.shared.nodes.lock().reached.contains(&(node.to_owned(), step)) {
            looks.changed().await.unwrap();
        }
    }

    /// Lets the node continue.
    pub fn release(&self, node: &Path, step: Step) {
        let mut nodes = self.shared.nodes.lock();
        nodes.held.remove(&(node.to_owned(), step));
        nodes.reached.remove(&(node.to_owned(), step));
        self.shared.changed.notify_all();
    }

    /// Makes the node's held steps and open files fail, as if its process had ended.
    pub fn kill(&self, node: &Path) {
        let mut nodes = self.shared.nodes.lock();
        *nodes.lives.entry(node.to_owned()).or_default() += 1;
        nodes.held.retain(|(of, _)| of != node);
        nodes.reached.retain(|(of, _)| of != node);
        self.shared.changed.notify_all();
    }

    /// Whether the killed node has closed all its files.
    pub fn closed(&self, node: &Path) -> bool {
        self.open.lock().iter().all(|(path, open)| !path.starts_with(node) || open.strong_count() == 0)
    }

    /// Returns the data directory of the node that a path belongs to.
    fn node(&self, path: &Path) -> PathBuf {
        let inner = path.strip_prefix(&self.root).unwrap_or(path);
        self.root.join(inner.components().next().map_or(Path::new(""), |first| Path::new(first.as_os_str())))
    }

    /// Waits while the step is held. Fails if the node is killed meanwhile.
    fn pass(&self, path: &Path, step: Step) -> io::Result<()> {
        let node = self.node(path);
        let key = (node.clone(), step);
        let mut nodes = self.shared.nodes.lock();
        let life = nodes.lives.get(&node).copied();
        while nodes.held.contains(&key) {
            nodes.reached.insert(key.clone());
            self.shared.looks.send_replace(());
            self.shared.changed.wait(&mut nodes);
        }
        if nodes.lives.get(&node).copied() == life { Ok(()) } else { Err(killed()) }
    }
}

fn is_bundle(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "bundle")
}

fn is_code(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.ends_with("plugins")) && path.extension().is_some()
}

impl Disk for Gates {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn is_private(&self, directory: &Path) -> io::Result<bool> {
        self.disk.is_private(directory)
    }

    fn read(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
        if is_bundle(path) {
            self.pass(path, Step::Stored)?;
        }
        self.disk.read(path, max)
    }

    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        if is_bundle(path) {
            self.pass(path, Step::Fetched)?;
        } else if is_code(path) {
            self.pass(path, Step::Compiled)?;
        }
        self.shared.allocate()?;
        self.disk.write_atomic(path, bytes)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn touch(&self, path: &Path, unix_ms: u64) -> io::Result<()> {
        self.disk.touch(path, unix_ms)
    }

    fn usage(&self, path: &Path) -> io::Result<Option<Usage>> {
        self.disk.usage(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(path)
    }

    fn lock(&self, directory: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.lock(directory)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn RandomAccess>> {
        let file = self.disk.open(path)?;
        let node = self.node(path);
        let life = self.shared.nodes.lock().lives.get(&node).copied();
        let open = Arc::new(());
        self.open.lock().insert(path.to_owned(), Arc::downgrade(&open));
        Ok(Box::new(Mortal { file, node, life, shared: Arc::clone(&self.shared), _open: open }))
    }
}

/// An open file that fails after its node was killed.
struct Mortal {
    file: Box<dyn RandomAccess>,
    node: PathBuf,
    life: Option<u32>,
    shared: Arc<Shared>,
    _open: Arc<()>,
}

impl std::fmt::Debug for Mortal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.fmt(f)
    }
}

impl Mortal {
    fn alive(&self) -> io::Result<&dyn RandomAccess> {
        let lives = self.shared.nodes.lock().lives.get(&self.node).copied();
        if lives == self.life { Ok(self.file.as_ref()) } else { Err(killed()) }
    }
}

impl RandomAccess for Mortal {
    fn len(&self) -> io::Result<u64> {
        self.alive()?.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.alive()?.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.alive()?.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if len > self.len()? {
            self.shared.allocate()?;
        }
        self.alive()?.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.alive()?.sync()
    }
}
