//! The state machine: applies batches of log entries, takes and restores snapshots, and halts when it cannot continue safely.

use alloy_primitives::keccak256;
use eigenshift_aggregation::check_certificate;
use eigenshift_types::{Certificate, frame};

pub use crate::cache::Cache;
use crate::cache::certificate_id;
pub use crate::entry::{Halt, LedgerEntry, Payload};
use crate::invariants::violation;
use crate::reply::Reply;
use crate::settings::Settings;
use crate::state::{CHECKPOINT_INTERVAL, State, Task};
use crate::{apply, prepare};

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
    /// The cluster settings in the snapshot select a version that this software does not support.
    #[error("the snapshot has {0}, which this version of EigenShift does not support; upgrade this node")]
    UnknownRules(String),
}

/// Above this size, ended tasks are evicted until the state fits in [`LOW_WATERMARK_BYTES`]. The snapshot limit is 64 MiB.
const HIGH_WATERMARK_BYTES: u64 = 48 << 20;
const LOW_WATERMARK_BYTES: u64 = 32 << 20;

fn shrink_state(state: &mut State) {
    loop {
        state.size = frame::canonical(state).len() as u64;
        if state.size <= LOW_WATERMARK_BYTES || !apply::retention::forget_quarter(state) {
            return;
        }
    }
}

/// Applies the log of one AVS.
#[derive(Default)]
pub struct Machine {
    state: State,
    cache: Cache,
    halted: Option<Halt>,
    /// Whether the last snapshot or the inherited queue violated an invariant, as a forged one may. Only debug builds check that.
    is_forged: bool,
}

impl Machine {
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Returns why the machine has halted. A halted machine applies no more entries.
    #[must_use]
    pub const fn halted(&self) -> Option<&Halt> {
        self.halted.as_ref()
    }

    /// Applies entries in order. Returns one reply for each.
    pub fn apply(&mut self, entries: &[LedgerEntry]) -> Vec<Reply> {
        let prepared = self.prepare(entries);
        self.apply_prepared(prepared, entries)
    }

    /// Like [`Machine::apply`], but takes the result of an earlier [`Machine::prepare`] call for the same entries.
    pub fn apply_prepared(&mut self, prepared: Cache, entries: &[LedgerEntry]) -> Vec<Reply> {
        self.learn(prepared);
        entries.iter().map(|entry| self.apply_one(entry)).collect()
    }

    /// Adds precomputed results to the cache, such as those of [`Machine::check_own_certificate`].
    pub fn learn(&mut self, results: Cache) {
        self.cache.operators.extend(results.operators);
        self.cache.verified.extend(results.verified);
    }

    /// Runs all checks on a certificate except that of its aggregate signature. If they pass, returns a cache entry that marks the
    /// certificate as verified. Only the node that built the certificate may call this, because it has already verified each operator's
    /// signature.
    #[must_use]
    pub fn check_own_certificate(&self, certificate: &Certificate) -> Cache {
        let mut results = Cache::default();
        let Some(task) = self.state.live_task(certificate.task) else { return results };
        let known = self.cache.operators.get(&task.spec.set_digest).cloned();
        let operators = known.or_else(|| results.operators(&self.state, task.spec.set_digest));
        if operators.is_some_and(|set| check_certificate(&set, &task.spec.quorums, certificate).is_ok()) {
            results.verified.insert(certificate_id(&task.spec, certificate));
        }
        results
    }

    /// The open task of a certificate whose stake and signature are already known to be valid.
    #[must_use]
    pub fn verified_for(&self, certificate: &Certificate) -> Option<&Task> {
        let is_verified = |task: &&Task| self.cache.verified.contains(&certificate_id(&task.spec, certificate));
        self.state.live_task(certificate.task).filter(is_verified)
    }

    fn apply_one(&mut self, entry: &LedgerEntry) -> Reply {
        if let Some(halt) = &self.halted {
            return halt.into();
        }
        let ends = self.state.ends;
        let was_empty = self.state.cluster.is_none();
        match apply::entry(&mut self.state, &mut self.cache, entry) {
            Ok(reply) => {
                if let (Payload::Command(bytes), Reply::Accepted(_)) = (&entry.payload, &reply) {
                    self.state.size = self.state.size.saturating_add(bytes.len() as u64);
                }
                if self.state.size > HIGH_WATERMARK_BYTES {
                    shrink_state(&mut self.state);
                }
                if entry.index.is_multiple_of(CHECKPOINT_INTERVAL) {
                    let encoded = frame::canonical(&self.state);
                    self.state.size = encoded.len() as u64;
                    self.state.checkpoint = (entry.index, keccak256(encoded));
                    self.state.digests.clear();
                    self.cache.prune(&self.state);
                }
                self.is_forged |= cfg!(debug_assertions) && was_empty && violation(&self.state).is_some();
                debug_assert!(self.state.ends >= ends, "entry {} lowers the count of ended tasks", entry.index);
                debug_assert_eq!(
                    violation(&self.state).filter(|_| !self.is_forged),
                    None,
                    "after entry {}",
                    entry.index
                );
                reply
            }
            Err(halt) => {
                let reply = Reply::from(&halt);
                self.halted = Some(halt);
                reply
            }
        }
    }

    /// Precomputes the expensive curve arithmetic for a batch of entries. Takes `&self`, so that readers of the state are not blocked.
    ///
    /// All BLS certificates are verified with one product of pairings. An invalid one is checked again when its entry is applied.
    #[must_use]
    pub fn prepare(&self, entries: &[LedgerEntry]) -> Cache {
        prepare::batch(&self.state, &self.cache, entries)
    }

    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        self.state.snapshot()
    }

    /// Replaces the state with that of a snapshot. Changes nothing on failure.
    pub fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let state = State::restore(bytes)?;
        if let Some(what) = state.settings.as_ref().and_then(Settings::unknown_rules) {
            return Err(RestoreError::UnknownRules(what));
        }
        self.is_forged = cfg!(debug_assertions) && violation(&state).is_some();
        self.state = state;
        self.cache = Cache::default();
        Ok(())
    }
}
