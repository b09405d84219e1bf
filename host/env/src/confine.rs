//! Restrict the current process: disable core dumps, and sandbox a child that reads untrusted input.

use std::io;
use std::time::Duration;

use crate::platform::native;

/// Disables core dumps for this process, because they would contain its keys.
///
/// On Linux, this also stops other processes of the same user from reading this process's memory. Programs that this
/// process starts inherit only `RLIMIT_CORE`.
pub fn forbid_core_dumps() -> io::Result<()> {
    native::forbid_core_dumps()
}

#[derive(Clone, Copy, Debug)]
pub struct Confinement {
    /// Address space in bytes: the program itself and everything it allocates.
    pub memory_bytes: u64,
    /// CPU time of all threads together, in whole seconds. At least one second.
    pub cpu: Duration,
}

/// Restricts the calling process. Only a privileged process can lift the limits again.
///
/// - Its memory and CPU time are limited, and it runs with a low priority.
/// - It can use only the files that are already open. It writes no core dump.
/// - It cannot start programs or signal other processes.
/// - The system kills it when the thread that started it ends, and before other processes when memory runs out.
///
/// Only Linux enforces all of this: see [`crate::platform`].
///
/// Call this at startup, while the process still has a single thread. If it fails, the process must exit.
pub fn confine(to: Confinement) -> io::Result<()> {
    native::confine(to.memory_bytes, to.cpu)
}

/// Restricts the calling thread of a confined process, and the threads that it starts, to cores that are otherwise idle.
pub fn use_only_idle_cores() {
    native::schedule_when_idle();
}
