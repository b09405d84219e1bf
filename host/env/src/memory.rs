//! Allocator tuning that reduces resident memory, and the memory that a container has left.

mod cgroup;

use std::path::Path;

pub use self::cgroup::{cgroup_headroom, cgroup_limit};
use crate::Disk;

const MAX_STATUS_BYTES: u64 = 64 * 1024;

/// Allocations of at least this size use `mmap` instead of the heap. This is glibc's initial threshold.
#[cfg(target_env = "gnu")]
const MMAP_THRESHOLD_BYTES: std::ffi::c_int = 128 << 10;

/// Pins glibc's `mmap` threshold, so that large allocations never come from the heap.
///
/// A mapped block is resident only where it has been written. But glibc raises the threshold when the process first
/// frees a large block, and then serves such blocks from the heap, which is already resident. A node reserves buffers for each AVS, and
/// most of them stay unused. It needs 1.02 MiB per AVS with this call, and 1.15 MiB without.
pub fn pin_mmap_threshold() {
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code, reason = "the call sets a number in the allocator")]
    // Fails only for an unknown parameter, and then changes nothing.
    let _ = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES) };
}

/// Returns free heap memory to the operating system, which takes a third of a millisecond.
///
/// Call this before reserving large buffers that stay mostly unused. Otherwise the allocator may serve them from free
/// memory that is already resident. A node with 100 AVSs needs 0.66 MiB for each with this call, and 0.84 MiB without.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    #[allow(unsafe_code, reason = "the call touches only memory that nobody uses")]
    // The result only says whether any memory was released.
    let _ = unsafe { libc::malloc_trim(0) };
}

/// Returns this process's resident memory in bytes, or `None` if the system does not report it. Blocks.
#[must_use]
pub fn resident_bytes(disk: &dyn Disk) -> Option<u64> {
    read_size(disk, "/proc/self/status", "VmRSS:")
}

/// Returns the memory that this process may use: the limit of its cgroup, or else the machine's memory. Blocks.
#[must_use]
pub fn memory_limit(disk: &dyn Disk) -> Option<u64> {
    cgroup_limit(disk).into_iter().chain(read_size(disk, "/proc/meminfo", "MemTotal:")).min()
}

fn read_size(disk: &dyn Disk, file: &str, key: &str) -> Option<u64> {
    let status = disk.read(Path::new(file), MAX_STATUS_BYTES).ok()??;
    let status = String::from_utf8_lossy(&status);
    let line = status.lines().find_map(|line| line.strip_prefix(key))?;
    let kibibytes: u64 = line.split_whitespace().next()?.parse().ok()?;
    kibibytes.checked_mul(1024)
}
