//! Replaces an AVS's plugin while tasks run. A bundle is one version of the plugin: its manifest and its WebAssembly component.
//!
//! # Layout
//! - [`propose`]: an operator proposes a bundle, restores a previous one, or approves one.
//! - [`fetch`], `load`: a member fetches a bundle from another member, and loads its plugin.
//! - [`waiting`]: the bundles that wait for the operator.
//! - [`shadow`]: a proposed bundle runs alongside the active one for some tasks.
//! - [`activate`]: members report which bundles they have loaded. The leader activates a bundle, or rolls the active one back.
//! - `sources`: what source chains demand of a new bundle, and when their outage excuses its failures.
//! - `attendance`: a voter checks who is down before it approves an activation without them.
//! - [`disagreements`], [`failures`]: members report when a new bundle's response differs from the others', or when the bundle produces no
//!   response.
//! - [`trial`]: whether a new bundle performs worse than its predecessor, and why the current bundle became active.
//! - `rollback`: when an automatic rollback is allowed.
//! - `clean_up`: finds the bundles that may be deleted from disk.

pub(crate) mod activate;
mod attendance;
mod clean_up;
pub(crate) mod disagreements;
pub(crate) mod failures;
pub(crate) mod fetch;
mod load;
pub(crate) mod propose;
mod rollback;
pub(crate) mod shadow;
mod sources;
pub(crate) mod trial;
pub(crate) mod waiting;

use std::collections::BTreeSet;
use std::sync::Arc;

use eigenshift_engine_authority::trust::signers_of;
use eigenshift_engine_logic::versions::BundleStore;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::command::Publication;
use eigenshift_ledger::{Phase, State};
use eigenshift_types::{B256, keccak256};
use parking_lot::Mutex;

use crate::context::AvsContext;
use shadow::Shadows;
use waiting::Waiting;

/// This node's bundle state, apart from the loaded versions.
pub(crate) struct Bundles {
    pub ctx: Arc<AvsContext>,
    /// None for native logic, which cannot be replaced while the node runs.
    pub store: Option<Arc<dyn BundleStore>>,
    /// Digest of the bundle that the operator configured. None if it did not load.
    pub configured: Option<B256>,
    /// The configured bundle, or else an approved one. New permissions are compared with it if no active bundle was approved.
    pub started_with: B256,
    /// Bundles that wait for this node's operator. Never read the ledger while holding this lock.
    pub waiting: Mutex<Waiting>,
    pub shadows: Shadows,
    /// Why the active bundle is active.
    pub reason: Mutex<Option<String>>,
    /// The active bundle's latest failure. The ledger discards it when another bundle is activated.
    pub failure: Mutex<Option<String>>,
    /// A copy from this node's version history.
    pub readings: Mutex<sources::Readings>,
    /// For a new version and the active one: a source chain whose events the new one would read again with another lag.
    lag_conflicts: Cache<(B256, B256), u64, 32>,
}

impl Bundles {
    pub fn new(ctx: Arc<AvsContext>, store: Option<Arc<dyn BundleStore>>, started_with: B256) -> Self {
        let is_fallback = store.as_ref().is_some_and(|store| store.starts_with_fallback());
        Self {
            ctx,
            store,
            configured: (!is_fallback).then_some(started_with),
            started_with,
            waiting: Mutex::default(),
            shadows: Shadows::new(),
            reason: Mutex::default(),
            failure: Mutex::default(),
            readings: Mutex::default(),
            lag_conflicts: Cache::default(),
        }
    }

    /// Loads all waiting bundles again, because the operator has changed something.
    pub fn retry(&self) {
        self.waiting.lock().retry_all();
        self.ctx.ledger.notify_watchers();
    }

    fn publication(&self, digest: B256) -> Option<Publication> {
        self.ctx.ledger.read(|state| state.publication(digest).cloned())
    }

    /// Identifies a bundle's signatures without recovering them, which is slow.
    fn signature_hash(&self, digest: B256) -> Option<B256> {
        self.ctx.ledger.read(|state| state.publication(digest).map(|publication| keccak256(&publication.signature)))
    }

    fn record_failure(&self, state: &State) {
        if let Some(failure) = trial::failure(state) {
            *self.failure.lock() = Some(failure);
        }
    }
}

/// The ledger accepts a reason of up to 1 KiB, and a character takes up to four bytes.
pub(crate) const MAX_REASON_CHARS: usize = 256;

/// Number of previously active bundles that stay loaded, so that a rollback does not wait for compilation.
const MAX_PREVIOUS_LOADED: usize = 3;

/// Number of replaced bundles that stay loaded for their tasks, which may await finality through many activations.
/// Further ones stay on disk until earlier tasks settle, as do those of waiting tasks.
const MAX_LOADED_FOR_TASKS: usize = 12;

/// The replaced bundles of unsettled tasks. Open tasks come first, because they expire.
fn needed_by_tasks(state: &State) -> Vec<B256> {
    let mut tasks: Vec<_> = state.unsettled_tasks().filter(|task| task.spec.bundle_digest != state.bundle).collect();
    tasks.sort_by_key(|task| (task.phase != Phase::Open, task.created_at));
    let mut seen = BTreeSet::new();
    let digests = tasks.into_iter().map(|task| task.spec.bundle_digest);
    digests.filter(|digest| seen.insert(*digest)).take(MAX_LOADED_FOR_TASKS).collect()
}

/// Bundles that must be loaded, the most urgent first.
fn wanted(state: &State) -> Vec<B256> {
    let previous = state.former_bundles.iter().rev().take(MAX_PREVIOUS_LOADED);
    let mut wanted = Vec::new();
    let all = std::iter::once(state.bundle)
        .chain(needed_by_tasks(state))
        .chain(proposed(state).into_iter().filter(|digest| !is_revoked(state, *digest)))
        .chain(previous.copied());
    for digest in all {
        // Before the first entry is applied, the active digest is zero.
        if digest != B256::ZERO && !wanted.contains(&digest) {
            wanted.push(digest);
        }
    }
    wanted
}

/// The most recent active or previously active bundle that this node's operator approved. A new bundle that requests more permissions or
/// resources than this one needs the operator's approval.
fn last_approved(bundles: &Bundles, store: &dyn BundleStore) -> B256 {
    bundles.ctx.ledger.read(|state| {
        let newest_first = std::iter::once(&state.bundle).chain(state.former_bundles.iter().rev());
        newest_first.copied().find(|digest| store.is_approved(*digest)).unwrap_or(bundles.started_with)
    })
}

/// Whether a bundle's signers no longer satisfy the settings: one was removed, in which case its key may be compromised, or the threshold
/// was raised. The ledger checks the signers only when a bundle is proposed.
fn is_revoked(state: &State, digest: B256) -> bool {
    let signers = || signers_of(state.publication(digest)?, &state.cluster.as_ref()?.service, digest);
    state.settings_revision > 0 && signers().is_some_and(|signers| state.publishers().check(&signers).is_err())
}

/// Proposed bundles, the oldest first.
fn proposed(state: &State) -> Vec<B256> {
    let mut proposed: Vec<_> =
        state.proposals.iter().map(|(digest, proposal)| (proposal.proposed_at, *digest)).collect();
    proposed.sort_unstable();
    proposed.into_iter().map(|(_, digest)| digest).collect()
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::settings::Mode;
    use eigenshift_testing::ledger::{Sim, service, sign_hash};

    use super::*;

    #[test]
    fn frequent_swaps_bound_the_loaded_bundles_and_keep_all_on_disk() {
        let mut sim = Sim::with(|settings| (settings.rotation.mode, settings.max_open_tasks) = (Mode::Assignment, 20));
        for index in 0..20 {
            sim.log_as(0, &sim.create(index, false));
        }
        let mut state = sim.state().clone();
        for (task, number) in state.tasks.values_mut().zip(1..) {
            task.spec.bundle_digest = B256::with_last_byte(number);
        }
        assert_eq!(needed_by_tasks(&state).len(), MAX_LOADED_FOR_TASKS);
        assert_eq!(clean_up::References::of(&state).used_by_tasks.len(), 21);
    }

    #[test]
    fn cached_signers_apply_only_to_the_same_signatures_and_terms() {
        let mut publication = Publication::unsigned(0, None);
        let hash = publication.typed_hash(&service(), B256::ZERO);
        let other = eigenshift_types::Service { chain_id: service().chain_id + 1, ..service() };
        let terms = [(service(), B256::ZERO), (service(), B256::with_last_byte(1)), (other, B256::ZERO)];
        for operator in &Sim::empty().operators[..2] {
            publication.add_signature(&service(), B256::ZERO, &sign_hash(&operator.account, hash)).unwrap();
            for (service, digest) in terms.iter().chain(&terms) {
                assert_eq!(signers_of(&publication, service, *digest), publication.signers(service, *digest));
            }
        }
    }
}
