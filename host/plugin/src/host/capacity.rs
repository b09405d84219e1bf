//! Fit the slots for long calls into the process's address space.

use tokio::sync::{Semaphore, SemaphorePermit};

use super::options::HostOptions;

/// Slots for long calls that all hosts of this process may add to their engines. Each reserves 8 GiB, so together they
/// take a quarter of the address space.
pub(super) static EXTRA_SLOTS: Semaphore = Semaphore::const_new(4096);

/// The slots of an engine's pool beyond `call_slots`.
pub(super) struct Capacity {
    pub long_slots: u32,
    /// A kept instance holds its slot between calls.
    pub kept_instances: u32,
    pub permit: Option<SemaphorePermit<'static>>,
}

/// Calls `start` with the size of the engine's pool. If address space is short, long calls get no extra slots, and take
/// half of those for kept instances.
pub(super) fn reserve<T, E>(
    options: &HostOptions,
    extra_slots: &'static Semaphore,
    start: impl Fn(u32) -> Result<T, E>,
) -> Result<(T, Capacity), E> {
    let long_slots = (options.call_slots * 4).min(1024);
    let kept_instances = options.kept_instances;
    if let Ok(permit) = extra_slots.try_acquire_many(long_slots)
        && let Ok(engine) = start(options.call_slots + long_slots + kept_instances)
    {
        return Ok((engine, Capacity { long_slots, kept_instances, permit: Some(permit) }));
    }
    let long_slots = (kept_instances / 2).max(1);
    let kept_instances = kept_instances.div_ceil(2);
    let engine = start(options.call_slots + long_slots + kept_instances)?;
    tracing::warn!(long_slots, "address space is short, so fewer long calls run at once; check `ulimit -v`");
    Ok((engine, Capacity { long_slots, kept_instances, permit: None }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_starts_without_address_space_for_extra_slots() {
        static EXTRA: Semaphore = Semaphore::const_new(128);
        let options = HostOptions::default();
        let within = |max: u32| reserve(&options, &EXTRA, |slots| if slots <= max { Ok(slots) } else { Err(()) });
        assert!(within(63).is_err());
        assert_eq!(within(64).unwrap().1.long_slots, 16);
        let first = within(1000).unwrap();
        assert_eq!((first.0, within(1000).unwrap().0), (192, 64));
        drop(first);
        assert_eq!(within(1000).unwrap().0, 192);
    }
}
