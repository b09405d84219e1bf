//! Limit the memory of a call: one limit applies to the total size of its memories and tables.

use wasmtime::ResourceLimiter;

use crate::limits::{MAX_CORE_INSTANCES, MAX_MEMORIES, MAX_TABLES};

/// wasmtime keeps a pointer per table element.
const ELEMENT_BYTES: usize = size_of::<usize>();

/// The machine is out of memory, although the guest is within its limit. The host aborts the call, because the guest
/// would otherwise diverge from operators that have the memory.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("this machine has no memory left for the plugin")]
pub(crate) struct OutOfMemory;

/// Allows memories and tables to grow while their sum stays within the limit. wasmtime's own `StoreLimits` would apply
/// the limit to each memory separately.
///
/// Invariant: `used <= limit`.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryLimiter {
    limit: usize,
    /// Bytes in use. This never decreases during a call, so at the end it is the peak. A permitted growth that then
    /// fails stays counted, because it ends the call.
    pub used: usize,
    /// Whether a growth was refused. A trap after that is reported as exceeding the memory limit.
    pub refused: bool,
    /// Whether the instance has served an earlier call.
    pub is_reused: bool,
}

impl MemoryLimiter {
    pub(crate) fn new(limit: usize) -> Self {
        Self { limit, used: 0, refused: false, is_reused: false }
    }

    /// In a reused instance, a refusal depends on earlier calls. So it traps, and the call is retried in a fresh instance.
    fn refuse(&mut self) -> wasmtime::Result<()> {
        self.refused = true;
        if self.is_reused { Err(wasmtime::format_err!("a reused instance has no memory left")) } else { Ok(()) }
    }

    fn grow(&mut self, added: usize, fits_its_own_maximum: bool) -> wasmtime::Result<bool> {
        let sum = self.used.saturating_add(added);
        if sum > self.limit || !fits_its_own_maximum {
            return self.refuse().map(|()| false);
        }
        self.used = sum;
        Ok(true)
    }

    /// Handles a failed growth. Either the machine is out of memory, or the growth exceeds the maximum in the memory's
    /// type. The second case is deterministic, so the guest may continue. wasmtime reports it as a plain string error.
    fn handle_failed_growth(&mut self, error: &wasmtime::Error) -> wasmtime::Result<()> {
        if error.is::<&'static str>() || error.is::<String>() {
            return self.refuse();
        }
        tracing::error!("no memory for a plugin: {error:#}");
        Err(OutOfMemory.into())
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        self.grow(desired.saturating_sub(current), maximum.is_none_or(|maximum| desired <= maximum))
    }

    fn memory_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        self.handle_failed_growth(&error)
    }

    fn table_growing(&mut self, current: usize, desired: usize, maximum: Option<usize>) -> wasmtime::Result<bool> {
        let added = desired.saturating_sub(current).saturating_mul(ELEMENT_BYTES);
        self.grow(added, maximum.is_none_or(|maximum| desired <= maximum))
    }

    fn table_grow_failed(&mut self, error: wasmtime::Error) -> wasmtime::Result<()> {
        self.handle_failed_growth(&error)
    }

    fn instances(&self) -> usize {
        MAX_CORE_INSTANCES as usize
    }

    fn memories(&self) -> usize {
        MAX_MEMORIES as usize
    }

    fn tables(&self) -> usize {
        MAX_TABLES as usize
    }
}

#[cfg(test)]
mod tests {
    use super::{ELEMENT_BYTES, MemoryLimiter, OutOfMemory};
    use wasmtime::ResourceLimiter;

    #[test]
    fn memories_and_tables_share_one_sum() {
        let mut limiter = MemoryLimiter::new(100 * ELEMENT_BYTES);
        assert!(limiter.memory_growing(0, 40 * ELEMENT_BYTES, None).unwrap());
        assert!(limiter.memory_growing(0, 40 * ELEMENT_BYTES, None).unwrap());
        assert!(limiter.table_growing(0, 20, None).unwrap());
        assert!(!limiter.refused);
        assert!(!limiter.table_growing(20, 21, None).unwrap());
        assert!(limiter.refused);
        assert_eq!(limiter.used, 100 * ELEMENT_BYTES);
    }

    #[test]
    fn a_host_allocation_failure_aborts_the_call() {
        let mut limiter = MemoryLimiter::new(1000);
        assert!(limiter.memory_growing(0, 900, None).unwrap());
        let error = std::io::Error::from(std::io::ErrorKind::OutOfMemory);
        assert!(limiter.memory_grow_failed(error.into()).unwrap_err().is::<OutOfMemory>());
        let error = std::io::Error::from(std::io::ErrorKind::OutOfMemory);
        assert!(limiter.table_grow_failed(error.into()).unwrap_err().is::<OutOfMemory>());
        assert!(!limiter.refused, "not the guest's doing");
    }

    #[test]
    fn growth_beyond_the_declared_maximum_neither_aborts_nor_refunds_memory() {
        let mut limiter = MemoryLimiter::new(1000);
        assert!(limiter.memory_growing(0, 900, None).unwrap());
        limiter.memory_grow_failed(wasmtime::format_err!("memory growth exceeds memory type's limits")).unwrap();
        limiter.memory_grow_failed(wasmtime::format_err!("more than {}", 5)).unwrap();
        assert!(limiter.refused);
        assert_eq!(limiter.used, 900);
        assert!(!limiter.memory_growing(900, 1001, None).unwrap());
    }

    #[test]
    fn a_memory_that_starts_too_large_is_refused_without_overflow() {
        let mut limiter = MemoryLimiter::new(1000);
        assert!(limiter.memory_growing(0, 10, None).unwrap());
        assert!(!limiter.memory_growing(0, usize::MAX, None).unwrap());
        assert!(!limiter.table_growing(0, usize::MAX, None).unwrap());
        assert_eq!(limiter.used, 10);
    }
}
