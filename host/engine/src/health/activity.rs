//! Whether an AVS is idle. An idle node polls its chain and its peers less often.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

#[derive(Default)]
pub(crate) struct Activity {
    unrepeated_scans: AtomicU64,
    is_idle: AtomicBool,
}

impl Activity {
    /// Counts an event scan whose blocks will not be read again. It restores fast polling, because no rescan would notice their reorg.
    pub fn note_unrepeated_scan(&self) {
        self.unrepeated_scans.fetch_add(1, Ordering::Relaxed);
    }

    pub fn unrepeated_scans(&self) -> u64 {
        self.unrepeated_scans.load(Ordering::Relaxed)
    }

    /// Records what this AVS has told its chain.
    pub fn set_idle(&self, is_idle: bool) {
        self.is_idle.store(is_idle, Ordering::Relaxed);
    }

    pub fn is_idle(&self) -> bool {
        self.is_idle.load(Ordering::Relaxed)
    }
}
