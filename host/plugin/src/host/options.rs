//! The operator's settings for a plugin host, and their ranges.

use std::path::PathBuf;
use std::time::Duration;

use eigenshift_types::logic::DEFAULT_CALL_TIME;

use crate::compile::{CompileLimits, Compiler};
use crate::error::HostError;

/// The operator's limits for all plugins together. The defaults suit a small machine.
///
/// The amounts of memory are ceilings within the host's [budget](crate::Host::set_budget).
///
/// Long calls (`on-task-request` and `observe` of a bundle that raises `limits.time`) have their own slots and ceilings:
/// four times `call_slots` up to 1,024, twice `slots_per_tenant`, and the same amounts of memory again. If address space is short,
/// their slots are half of `kept_instances`.
#[derive(Clone, Debug)]
pub struct HostOptions {
    /// Where the host keeps compiled code between starts. The host creates the directory if it is missing, and refuses a directory that
    /// other users can access. If this is `None`, compiled code is kept only in memory.
    pub cache_dir: Option<PathBuf>,
    /// Maximum number of concurrent calls, across all plugins: 1 to 1,024.
    pub call_slots: u32,
    /// Maximum number of concurrent calls for one tenant (one AVS): at least 1.
    pub slots_per_tenant: u32,
    /// How long a call waits for a slot before it fails with
    /// [`CallError::Busy`](eigenshift_types::logic::CallError::Busy).
    pub slot_wait: Duration,
    /// Wall-clock limit of a call, including chain reads: at least 1 ms. A long call has `limits.time` instead.
    pub call_deadline: Duration,
    /// Largest component, in bytes.
    pub max_component_bytes: usize,
    /// Maximum memory that a manifest may request, in bytes.
    pub max_memory_bytes: u64,
    /// Maximum fuel that a manifest may request for each 10 s of its `limits.time`.
    pub max_fuel: u64,
    /// Number of fast guest threads: at least 1. The host starts the same number of slow threads, for long-running calls.
    pub guest_threads: usize,
    /// Memory for all short calls together, in bytes: at least `memory_bytes_per_tenant`. Each call reserves its
    /// manifest's limit up front. Otherwise growing within that limit could fail on one operator and succeed on
    /// another.
    pub guest_memory_bytes: u64,
    /// Memory for the running calls of one AVS, in bytes: at least `max_memory_bytes`.
    pub memory_bytes_per_tenant: u64,
    /// Maximum number of instances kept between calls, for bundles that enable instance reuse: at most 1,024.
    pub kept_instances: u32,
    /// Total memory of the kept instances, in bytes. It is not part of `guest_memory_bytes`.
    pub kept_memory_bytes: u64,
    pub compiler: Compiler,
    /// Limits for compiling one component. They apply only to [`Compiler::Child`].
    pub compile_limits: CompileLimits,
    /// Maximum number of concurrent compilations: at least 1.
    pub compile_threads: usize,
}

impl Default for HostOptions {
    fn default() -> Self {
        Self {
            cache_dir: None,
            call_slots: 32,
            slots_per_tenant: 16,
            slot_wait: Duration::from_secs(5),
            call_deadline: DEFAULT_CALL_TIME,
            max_component_bytes: 32 * 1024 * 1024,
            max_memory_bytes: 256 * 1024 * 1024,
            max_fuel: 100_000_000_000,
            // Enough for all slots with the default manifest.
            guest_memory_bytes: 2 * 1024 * 1024 * 1024,
            memory_bytes_per_tenant: 1024 * 1024 * 1024,
            kept_instances: 32,
            kept_memory_bytes: 512 * 1024 * 1024,
            compiler: Compiler::InThisProcess,
            compile_limits: CompileLimits::default(),
            guest_threads: std::thread::available_parallelism().map_or(2, usize::from).clamp(1, 8),
            compile_threads: 1,
        }
    }
}

impl HostOptions {
    pub(super) fn check(&self) -> Result<(), HostError> {
        let check = |holds: bool, option, range| if holds { Ok(()) } else { Err(HostError::Option { option, range }) };
        check((1..=1024).contains(&self.call_slots), "call_slots", "1 to 1024")?;
        check(self.kept_instances <= 1024, "kept_instances", "at most 1024")?;
        check(self.slots_per_tenant >= 1, "slots_per_tenant", "at least 1")?;
        check(self.call_deadline >= Duration::from_millis(1), "call_deadline", "at least 1 ms")?;
        check(self.guest_threads >= 1, "guest_threads", "at least 1")?;
        check(self.compile_threads >= 1, "compile_threads", "at least 1")?;
        let memory = 64 * 1024..=1024 * 1024 * 1024;
        check(memory.contains(&self.max_memory_bytes), "max_memory_bytes", "64 KiB to 1 GiB")?;
        let tenant_memory = self.memory_bytes_per_tenant;
        let total_memory = self.guest_memory_bytes;
        check(tenant_memory >= self.max_memory_bytes, "memory_bytes_per_tenant", "at least max_memory_bytes")?;
        check(total_memory >= tenant_memory, "guest_memory_bytes", "at least memory_bytes_per_tenant")?;
        let limits = &self.compile_limits;
        check(limits.time >= Duration::from_millis(1), "compile_limits.time", "at least 1 ms")?;
        check(limits.cpu >= Duration::from_secs(1), "compile_limits.cpu", "at least 1 s")?;
        check(limits.memory_bytes >= 64 * 1024 * 1024, "compile_limits.memory_bytes", "at least 64 MiB")
    }
}
