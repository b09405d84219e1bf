//! Rule 7: a guard that has reverted stores the time at which its recovery began, the *cutoff*.
//! The node gives no new answer to a question that it could have signed by then.
//!
//! The cutoff rests on the node's own clock, watermarks and endpoint. The ledger cannot make a question look newer: an event's block is
//! fixed, a slot has its start, and a request with another reference block is another question.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use eigenshift_types::question::MIN_SLOT_TIME_MS;
use eigenshift_types::recovery::Recovery;
use eigenshift_types::{TaskSpec, TriggerId, frame};
use tokio::sync::watch;

use super::{Guard, GuardError, OWNER, VERSION, storage};

/// In [`OWNER`].
pub(super) const CUTOFF_KEY: &str = "cutoff";
/// A node signs a slot up to 60 seconds early, by a time that is up to 30 seconds ahead of the chain's.
const MAX_SLOT_LEAD_SECONDS: u64 = 90;
/// Bounds the age of a block slot whose task reads a substitute block.
const MAX_MEAN_BLOCK_SECONDS: u64 = 60;

#[derive(Default)]
pub(super) struct Cutoff {
    /// Unix seconds. Zero if the guard has never reverted.
    time: AtomicU64,
    /// The [`Recovery::guard_writes`] of the last recovery that this process has recorded.
    recorded: AtomicU64,
    recovery: OnceLock<watch::Receiver<Option<Recovery>>>,
}

impl Cutoff {
    pub fn at(time: u64) -> Self {
        Self { time: AtomicU64::new(time), ..Self::default() }
    }
}

/// The earliest time at which a node could have signed a question, in Unix seconds. `block` and `time` are those of its reference block.
fn earliest_signature(trigger: &TriggerId, block: u64, time: u64) -> u64 {
    match trigger {
        // The leader chooses the block of such a slot, and may choose a newer one than before.
        TriggerId::Timer { start, .. } if *start >= MIN_SLOT_TIME_MS => {
            time.min((start / 1000).saturating_sub(MAX_SLOT_LEAD_SECONDS))
        }
        TriggerId::Timer { start, .. } => {
            time.saturating_sub(block.saturating_sub(*start).saturating_mul(MAX_MEAN_BLOCK_SECONDS))
        }
        TriggerId::Event { .. } | TriggerId::Request { .. } => time,
    }
}

impl Guard {
    /// In Unix seconds. Zero if the guard has never reverted.
    pub fn cutoff(&self) -> u64 {
        self.cutoff.time.load(Ordering::Acquire)
    }

    /// Whether this operator may have answered a task's question without the guard knowing. It trusts `spec.reference_time`.
    pub fn may_have_forgotten(&self, trigger: &TriggerId, spec: &TaskSpec) -> bool {
        let cutoff = self.cutoff();
        cutoff > 0 && earliest_signature(trigger, spec.reference_block.number, spec.reference_time) <= cutoff
    }

    /// Call this once, before anything is signed.
    pub(crate) fn watch_recovery(&self, recovery: watch::Receiver<Option<Recovery>>) {
        self.cutoff.recovery.set(recovery).ok();
    }

    /// The group's recovery, unless there is none or it is stored already.
    pub(crate) fn unrecorded_recovery(&self) -> Option<Recovery> {
        self.recovery().filter(|recovery| !self.has_recorded(*recovery))
    }

    fn recovery(&self) -> Option<Recovery> {
        *self.cutoff.recovery.get()?.borrow()
    }

    fn has_recorded(&self, recovery: Recovery) -> bool {
        self.cutoff.recorded.load(Ordering::Acquire) == recovery.guard_writes
    }

    /// Whether nothing may be signed now, because the cutoff is not final or not stored yet.
    pub(crate) fn is_recovering(&self) -> bool {
        self.recovery().is_some_and(|recovery| recovery.is_pending() || !self.has_recorded(recovery))
    }

    /// Durably raises the cutoff and the write count. `head_time` is the timestamp of the chain's newest block: a machine's clock may
    /// have been reverted with its disk.
    pub(crate) fn record_recovery(&self, recovery: Recovery, head_time: u64) -> Result<(), GuardError> {
        let time = self.cutoff().max(recovery.began_ms / 1000).max(head_time);
        self.write_counted_from(recovery.guard_writes, |write| {
            let record = frame::encode(VERSION, &time);
            write.open_table(OWNER).map_err(storage)?.insert(CUTOFF_KEY, record.as_slice()).map_err(storage)?;
            Ok(None)
        })?;
        self.cutoff.time.fetch_max(time, Ordering::AcqRel);
        self.cutoff.recorded.store(recovery.guard_writes, Ordering::Release);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_reference_block_does_not_make_an_old_slot_new() {
        let now = 1_800_000_000;
        let slot = |start: u64| earliest_signature(&TriggerId::Timer { name: String::new(), start }, 500, now);
        assert_eq!(slot((now - 3_600) * 1000), now - 3_690);
        assert_eq!(slot((now + 100) * 1000), now, "an old block stays old");
        assert_eq!([slot(500), slot(400)], [now, now - 6_000], "a block slot, and one with a substitute block");
        assert_eq!(earliest_signature(&TriggerId::Request { key: String::new() }, 500, now), now);
    }
}
