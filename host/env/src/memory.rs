//! Allocator tuning that reduces resident memory, and the memory that a container has left.

mod cgroup;

pub use self::cgroup::{cgroup_headroom, cgroup_limit};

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

// Names of earlier releases.
#[doc(hidden)]
pub use self::{pin_mmap_threshold as keep_large_blocks_apart, trim_heap as give_back};
