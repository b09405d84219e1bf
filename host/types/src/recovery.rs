//! The state of a node's recovery from an old copy of its data. The Raft group drives it, and the signing guard follows it.

/// How far a [`Recovery`] has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryStage {
    /// The node waits for its forgotten votes to lapse.
    Waiting,
    /// Too few intact voters reply. The node keeps asking.
    NoMajority,
    /// The node follows the leader, but does not vote yet.
    CatchingUp,
    Done,
}

/// The recovery from a reversion of the log or of the signing guard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovery {
    pub stage: RecoveryStage,
    /// Unix time in milliseconds: by this node's clock, or that of its latest watermark if the clock has reverted too. The node may have
    /// forgotten anything that it did earlier.
    pub began_ms: u64,
    /// The host must raise its guard's write count to this, in the write that records the recovery. Until then, the guard counts as
    /// reverted at each start. It exceeds every forgotten count, and differs between two recoveries.
    pub guard_writes: u64,
}

impl Recovery {
    /// `known_writes` is the highest write count of which this node has a record.
    #[must_use]
    pub fn new(stage: RecoveryStage, began_ms: u64, known_writes: u64) -> Self {
        // A witness may withhold a higher count. But no guard is written more than once a microsecond.
        Self { stage, began_ms, guard_writes: began_ms.saturating_mul(1000).max(known_writes.saturating_add(1)) }
    }

    #[must_use]
    pub fn is_pending(self) -> bool {
        self.stage != RecoveryStage::Done
    }
}
