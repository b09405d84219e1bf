//! What only Linux has, and the fallback with which authors' commands and local nodes work on macOS.
//!
//! `linux` and `portable` have the same functions. `portable` uses only what both systems have, so its tests run on Linux.
//! A build for Linux does not contain it: no setting can weaken a production node.
//!
//! The fallback limits a confined process's memory and CPU time, and ends it with its parent. That stops a runaway compiler, but not a
//! compromised one, which can still delete files, start programs and send signals.

#[cfg(target_os = "linux")]
pub(crate) mod linux;
#[cfg(any(test, not(target_os = "linux")))]
pub(crate) mod portable;

use std::io;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, setrlimit};

#[cfg(target_os = "linux")]
pub(crate) use self::linux as native;
pub use self::native::{abstract_socket, own_executable};
#[cfg(not(target_os = "linux"))]
pub(crate) use self::portable as native;

/// Whether this system isolates the plugin compiler, and hides a node's memory from the user's other processes.
pub const SUPPORTS_PRODUCTION: bool = cfg!(target_os = "linux");

fn limit_cpu(cpu: Duration) -> io::Result<()> {
    let seconds = cpu.as_secs().max(1);
    // The kernel sends SIGXCPU at the soft limit. One second later, Linux kills a process that ignored the signal.
    set(Resource::Cpu, seconds, seconds.saturating_add(1))
}

fn set(resource: Resource, current: u64, maximum: u64) -> io::Result<()> {
    Ok(setrlimit(resource, Rlimit { current: Some(current), maximum: Some(maximum) })?)
}
