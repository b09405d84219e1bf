//! Access to files.

use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

/// A file system. Every call blocks: call it from a thread for blocking work, or at start-up.
pub trait Disk: Send + Sync {
    /// Creates a directory and its missing parents. Only the user of this process can access them.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;

    /// Returns whether this user owns the directory and no other user can read or change its contents.
    fn is_private(&self, _directory: &Path) -> io::Result<bool> {
        Ok(true)
    }

    /// Revokes the group's access to a directory. Returns false if another user owns it, or if it is world-accessible.
    fn make_private(&self, _directory: &Path) -> io::Result<bool> {
        Ok(true)
    }

    /// Reads a whole file. `None` if it does not exist. Fails with `InvalidData` if it has more than `max` bytes.
    fn read(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>>;

    /// Replaces a file durably: writes a temporary file, syncs it, renames it and syncs the directory.
    ///
    /// After an error or a crash, the path holds the whole old file or the whole new one. Only the user of this
    /// process can access it. A crash can leave the temporary file: [`remove_temporary`] removes it.
    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file. Succeeds if the file does not exist.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Sets a file's time of last use, in milliseconds since 1970. A cache removes the files with the oldest times
    /// first. Does nothing if the disk does not record timestamps.
    fn touch(&self, _path: &Path, _unix_ms: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns a file's length and time of last use. `None` if the file does not exist, or if the disk does not record timestamps.
    fn usage(&self, _path: &Path) -> io::Result<Option<Usage>> {
        Ok(None)
    }

    /// Returns how many bytes this process can still write to the disk that holds the path. `None` if there is no limit.
    fn free(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Returns the size of the disk that holds the path, in bytes. `None` if it is unknown.
    fn capacity(&self, _path: &Path) -> io::Result<Option<u64>> {
        Ok(None)
    }

    /// Returns the paths in a directory, sorted. A missing directory is empty.
    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>>;

    /// Takes an exclusive lock on a directory. Returns `None` if the lock is already held.
    fn lock(&self, directory: &Path) -> io::Result<Option<Box<dyn Lock>>>;

    /// Opens a file for reading and writing at any offset. Creates it if it does not exist.
    fn open(&self, path: &Path) -> io::Result<Box<dyn RandomAccess>>;
}

/// The file extension that [`Disk::write_atomic`] appends to the name of its temporary file.
pub(crate) const TEMPORARY: &str = "tmp";

/// Removes the temporary files that a crash during [`Disk::write_atomic`] has left in a directory. No `write_atomic` call may be in
/// progress.
pub fn remove_temporary(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    let is_temporary = |path: &&PathBuf| path.extension().is_some_and(|extension| extension == TEMPORARY);
    disk.list(directory)?.iter().filter(is_temporary).try_for_each(|path| disk.remove(path))
}

/// The free space that [`check_space`] protects: this much, or an eighth of a smaller disk.
const MAX_RESERVE_BYTES: u64 = 256 << 20;

/// Why a node does not write to a disk that is nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpaceError {
    /// The write would use the disk space that the node reserves for the Raft log and the signing guards.
    #[error("the disk has {free_mib} MiB free, and this write needs {needed_mib} with the reserve: free up disk space")]
    Reserve { free_mib: u64, needed_mib: u64 },
}

impl SpaceError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Reserve { .. } => "disk-reserve",
        }
    }
}

impl From<SpaceError> for io::Error {
    fn from(error: SpaceError) -> Self {
        Self::new(io::ErrorKind::StorageFull, format!("{}: {error}", error.code()))
    }
}

/// Fails unless `bytes` more in `directory` leave the reserve free. Every writer whose data can grow must call this first.
///
/// The reserve is for what all AVSs need: the Raft log, the snapshots that shorten it, the signing guards, and the node's small records.
pub fn check_space(disk: &dyn Disk, directory: &Path, bytes: u64) -> Result<(), SpaceError> {
    // A disk that reports no figures must stay usable. If it is failing, the write reports that.
    let Ok(Some(free)) = disk.free(directory) else { return Ok(()) };
    if free >= MAX_RESERVE_BYTES.saturating_add(bytes) {
        return Ok(());
    }
    let capacity = disk.capacity(directory).ok().flatten().unwrap_or(u64::MAX);
    let needed = MAX_RESERVE_BYTES.min(capacity / 8).saturating_add(bytes);
    // Some network file systems report zero for both.
    if free >= needed || capacity == 0 {
        return Ok(());
    }
    Err(SpaceError::Reserve { free_mib: free >> 20, needed_mib: needed.div_ceil(1 << 20) })
}

/// [`Disk::write_atomic`] after [`check_space`]. A file that does not grow can always be replaced, so that a node can restart on a disk
/// that is nearly full.
pub fn write_if_space(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let len = bytes.len() as u64;
    if disk.usage(path)?.is_none_or(|old| old.len < len) {
        check_space(disk, path.parent().unwrap_or(path), len)?;
    }
    disk.write_atomic(path, bytes)
}

/// Whether an error means that a file is corrupt. Other errors, such as a full disk or missing permissions, may be transient.
#[must_use]
pub fn is_corruption(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof)
}

/// The error of [`Disk::read`] for a file that is too long.
pub(crate) fn longer_than(max: u64, path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{} is longer than {max} bytes", path.display()))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    pub len: u64,
    /// When the file was last written or touched, in milliseconds since 1970.
    pub used_ms: u64,
}

/// A directory's lock. Dropping it releases the lock.
pub trait Lock: Send + Sync {}

/// A file that can be read and written at any offset.
pub trait RandomAccess: Debug + Send + Sync + 'static {
    fn len(&self) -> io::Result<u64>;

    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills the buffer from `offset`. Fails with `UnexpectedEof` if the file ends before the buffer is full.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes all earlier writes durable. Do not retry after an error: a retry can succeed although writes are lost.
    fn sync(&self) -> io::Result<()>;
}
