//! A simulated disk. Unsynced writes are visible to readers, but can be lost in a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Debug, Formatter};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Dice, World, digest};
use crate::disk::{Disk, Lock, RandomAccess, Usage, longer_than};

/// Disks write each sector atomically.
const SECTOR_BYTES: usize = 512;

#[derive(Clone)]
enum Change {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Write(at, data) => {
                let end = at + data.len();
                if bytes.len() < end {
                    bytes.resize(end, 0);
                }
                if let Some(part) = bytes.get_mut(*at..end) {
                    part.copy_from_slice(data);
                }
            }
            Self::SetLen(len) => bytes.resize(*len, 0),
        }
    }

    /// Returns the part of the change that survives a power cut, if any.
    fn survives(&self, dice: &Dice) -> Option<Self> {
        match (self, dice.below(8)) {
            (_, 0..4) => Some(self.clone()),
            (Self::Write(at, data), 4) => {
                let sectors = dice.below((data.len() / SECTOR_BYTES) as u64 + 1);
                let kept = usize::try_from(sectors).unwrap_or(0) * SECTOR_BYTES;
                Some(Self::Write(*at, data.iter().take(kept).copied().collect()))
            }
            _ => None,
        }
    }
}

#[derive(Clone, Default)]
struct File {
    /// The content that readers see, as through the page cache.
    visible: Vec<u8>,
    /// The content that is guaranteed to survive a crash.
    durable: Vec<u8>,
    /// Changes that were not synced, oldest first.
    pending: Vec<Change>,
    used_ms: u64,
}

impl File {
    fn durable(bytes: Vec<u8>, used_ms: u64) -> Self {
        Self { visible: bytes.clone(), durable: bytes, pending: Vec::new(), used_ms }
    }

    fn after_crash(&self, dice: &Dice) -> Self {
        let mut bytes = self.durable.clone();
        for change in self.pending.iter().filter_map(|change| change.survives(dice)) {
            change.apply(&mut bytes);
        }
        Self::durable(bytes, self.used_ms)
    }
}

/// A fault that can be injected into a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DiskFault {
    /// No file can grow.
    Full,
    /// Every sync fails.
    Failing,
    /// Every sync of a database file fails. Syncs of its journal succeed.
    FailingDatabases,
}

#[derive(Default)]
struct State {
    files: BTreeMap<PathBuf, File>,
    /// Removed files whose directory has not been synced yet. They can reappear after a crash.
    removed: Vec<(PathBuf, File)>,
    locks: BTreeSet<PathBuf>,
    fault: Option<DiskFault>,
    capacity: Option<u64>,
    /// Number of mutating operations so far.
    operations: u64,
    bytes_read: u64,
    /// The power fails at this operation.
    power_fails_at: Option<u64>,
    is_off: bool,
}

/// The files of one simulated machine. Clones are the same disk. [`SimDisk::default`] belongs to no machine.
#[derive(Clone)]
pub struct SimDisk {
    state: Arc<Mutex<State>>,
    world: World,
    machine: u64,
    off: Arc<watch::Sender<bool>>,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new(&World::default(), 0)
    }
}

fn sync_error() -> io::Error {
    io::Error::other("simulated sync error")
}

fn is_off() -> io::Error {
    io::Error::other("the simulated machine has no power")
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

impl SimDisk {
    pub(super) fn new(world: &World, machine: u64) -> Self {
        Self { state: Arc::default(), world: world.clone(), machine, off: Arc::new(watch::Sender::new(false)) }
    }

    /// Injects a disk fault, or clears it with `None`.
    pub fn set_fault(&self, fault: Option<DiskFault>) {
        self.world.note(("disk", self.machine, fault));
        self.state.lock().fault = fault;
    }

    /// Sets the size from which the disk computes its free space. By default it has none. Only [`DiskFault::Full`] fails writes.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state.lock().capacity = bytes;
    }

    /// Schedules a power cut at one of the next `operations` mutating operations. That operation has no effect.
    pub fn cut_power_within(&self, operations: u64, dice: &Dice) {
        let mut state = self.state.lock();
        state.power_fails_at = Some(state.operations + 1 + dice.below(operations));
    }

    /// Cancels [`SimDisk::cut_power_within`].
    pub fn keep_power(&self) {
        self.state.lock().power_fails_at = None;
    }

    /// Simulates the permanent loss of all files in a folder.
    pub fn lose(&self, folder: &Path) {
        let mut state = self.state.lock();
        state.files.retain(|path, _| !path.starts_with(folder));
        state.removed.retain(|(path, _)| !path.starts_with(folder));
    }

    /// Becomes true when the power has failed.
    #[must_use]
    pub fn is_off(&self) -> watch::Receiver<bool> {
        self.off.subscribe()
    }

    /// Returns all files, as a backup taken now would contain them.
    #[must_use]
    pub fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        self.state.lock().files.iter().map(|(path, file)| (path.clone(), file.visible.clone())).collect()
    }

    /// Bytes in all files.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.lock().files.values().map(|file| file.visible.len() as u64).sum()
    }

    /// Bytes that the machine's processes have read from open files.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.state.lock().bytes_read
    }

    /// Returns the disk as it is after a power cut.
    pub(super) fn crash(&self, dice: &Dice) -> Self {
        let mut old = self.state.lock();
        old.is_off = true;
        let mut files: BTreeMap<PathBuf, File> =
            old.files.iter().map(|(path, file)| (path.clone(), file.after_crash(dice))).collect();
        for (path, file) in &old.removed {
            if dice.once_in(2) {
                files.entry(path.clone()).or_insert_with(|| file.after_crash(dice));
            }
        }
        let state = State { files, fault: old.fault, capacity: old.capacity, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)), ..Self::new(&self.world, self.machine) }
    }

    fn read_state<T>(&self, read: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state.lock();
        if state.is_off { Err(is_off()) } else { read(&mut state) }
    }

    /// Flushes a file's pending changes. If that fails, some of them are lost, although readers still see them.
    fn write_back(&self, state: &mut State, path: &Path) -> io::Result<()> {
        let is_database = path.extension().is_some_and(|extension| extension == "redb");
        let written = if state.fault == Some(DiskFault::FailingDatabases) && is_database {
            Err(sync_error())
        } else {
            state.may_sync()
        };
        let Some(file) = state.files.get_mut(path) else { return written };
        for change in std::mem::take(&mut file.pending) {
            let kept = match (&written, &self.world.0.delays) {
                (Ok(()), _) => Some(change),
                (Err(_), Some(dice)) => change.survives(dice),
                (Err(_), None) => None,
            };
            if let Some(kept) = kept {
                kept.apply(&mut file.durable);
            }
        }
        written
    }

    /// Returns the disk for the processes that start after a kill. The killed processes can no longer use it.
    pub(super) fn after_process_kill(&self) -> Self {
        let mut old = self.state.lock();
        old.is_off = true;
        let files = std::mem::take(&mut old.files);
        let removed = std::mem::take(&mut old.removed);
        let state = State { files, removed, fault: old.fault, capacity: old.capacity, ..State::default() };
        Self { state: Arc::new(Mutex::new(state)), ..Self::new(&self.world, self.machine) }
    }

    /// Runs a mutating operation, unless the power fails at it.
    fn change<T>(&self, operation: &str, change: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        self.read_state(|state| {
            state.operations += 1;
            if state.power_fails_at == Some(state.operations) {
                state.is_off = true;
                self.world.note(("the power fails", self.machine, operation));
                self.off.send_replace(true);
                return Err(is_off());
            }
            change(state)
        })
    }
}

impl State {
    fn may_grow(&self) -> io::Result<()> {
        if self.fault == Some(DiskFault::Full) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn may_sync(&self) -> io::Result<()> {
        if self.fault == Some(DiskFault::Failing) { Err(sync_error()) } else { Ok(()) }
    }

    /// Makes the removals in a directory durable.
    fn sync_directory(&mut self, directory: Option<&Path>) {
        self.removed.retain(|(path, _)| path.parent() != directory);
    }
}

struct HeldLock {
    disk: SimDisk,
    path: PathBuf,
}

impl Lock for HeldLock {}

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.disk.state.lock().locks.remove(&self.path);
    }
}

struct OpenFile {
    disk: SimDisk,
    path: PathBuf,
}

impl Debug for OpenFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl OpenFile {
    fn change(&self, operation: &str, change: Change) -> io::Result<()> {
        self.disk.change(operation, |state| {
            let end = match &change {
                Change::Write(at, data) => at + data.len(),
                Change::SetLen(len) => *len,
            };
            if state.files.get(&self.path).is_none_or(|file| end > file.visible.len()) {
                state.may_grow()?;
            }
            let file = state.files.entry(self.path.clone()).or_default();
            change.apply(&mut file.visible);
            file.pending.push(change);
            Ok(())
        })
    }
}

impl RandomAccess for OpenFile {
    fn len(&self) -> io::Result<u64> {
        self.disk.read_state(|state| Ok(state.files.get(&self.path).map_or(0, |file| file.visible.len() as u64)))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let start = position(offset)?;
        self.disk.read_state(|state| {
            let file = state.files.get(&self.path);
            let part = file.and_then(|file| file.visible.get(start..start.saturating_add(buffer.len())));
            buffer.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
            state.bytes_read += buffer.len() as u64;
            Ok(())
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.world.note(("write", self.disk.machine, offset, digest(bytes)));
        self.change("a write", Change::Write(position(offset)?, bytes.to_vec()))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change("a change of a file's length", Change::SetLen(position(len)?))
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.world.note(("sync", self.disk.machine));
        self.disk.change("a sync", |state| self.disk.write_back(state, &self.path))
    }
}

impl Disk for SimDisk {
    fn create_dir_all(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn read(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
        self.read_state(|state| match state.files.get(path) {
            Some(file) if file.visible.len() as u64 > max => Err(longer_than(max, path)),
            found => Ok(found.map(|file| file.visible.clone())),
        })
    }

    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.world.note(("file", self.machine, path, digest(bytes)));
        self.change("a new file", |state| {
            state.may_grow()?;
            state.may_sync()?;
            state.files.insert(path.to_owned(), File::durable(bytes.to_vec(), 0));
            state.sync_directory(path.parent());
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change("the removal of a file", |state| {
            if let Some(file) = state.files.remove(path) {
                state.removed.push((path.to_owned(), file));
            }
            Ok(())
        })
    }

    fn touch(&self, path: &Path, unix_ms: u64) -> io::Result<()> {
        self.read_state(|state| {
            state.files.get_mut(path).ok_or(io::ErrorKind::NotFound)?.used_ms = unix_ms;
            Ok(())
        })
    }

    fn usage(&self, path: &Path) -> io::Result<Option<Usage>> {
        self.read_state(|state| {
            let usage = |file: &File| Usage { len: file.visible.len() as u64, used_ms: file.used_ms };
            Ok(state.files.get(path).map(usage))
        })
    }

    fn free(&self, path: &Path) -> io::Result<Option<u64>> {
        Ok(self.capacity(path)?.map(|capacity| capacity.saturating_sub(self.bytes())))
    }

    fn capacity(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(self.state.lock().capacity)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.read_state(|state| Ok(state.files.keys().filter(|file| file.parent() == Some(path)).cloned().collect()))
    }

    fn lock(&self, directory: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let taken = self.read_state(|state| Ok(!state.locks.insert(directory.to_owned())))?;
        let held = || -> Box<dyn Lock> { Box::new(HeldLock { disk: self.clone(), path: directory.to_owned() }) };
        Ok((!taken).then(held))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn RandomAccess>> {
        self.read_state(|state| {
            if !state.files.contains_key(path) {
                state.files.insert(path.to_owned(), File::default());
                state.sync_directory(path.parent());
            }
            Ok(())
        })?;
        Ok(Box::new(OpenFile { disk: self.clone(), path: path.to_owned() }))
    }
}
