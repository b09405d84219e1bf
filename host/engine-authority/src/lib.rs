//! Owns the operator's signing keys, and decides what they sign. It has no access to the ledger, which one malicious leader may forge.
//!
//! **The ledger may make a node refuse, but never makes it accept.** The rest of the engine copies a task into an untrusted
//! [`Candidate`]. The authority checks it against the operator's configuration, its own endpoint, the publishers' signatures and its pinned
//! [`Terms`], and returns a [`Warrant`](warrant::Warrant). Only a warrant reaches a key, and the plugin reads only the warrant. Calls that
//! sign nothing but may cost money need an [`Inquiry`](inquiry::Inquiry).
//!
//! # Layout
//! - [`candidate`]: everything that enters from the ledger or the cluster. [`refusal`]: why it is not accepted.
//! - [`terms`]: the settings that only the contract or the operator can weaken. [`pins`]: stores them. [`contract`]: the contract's.
//! - [`trust`]: whose plugin versions the operator runs. `joins`: whose node keys count, and from which block on.
//! - [`stakes`], [`origin`], `slots`, `indexes`, [`observations`]: the checks of a task's block and operators, trigger and observers.
//! - [`attempt`]: turns a candidate into a warrant, or repeats the locked answer. [`warrant`]: calls the plugin, and signs.
//! - [`inquiry`]: admits `observe` and dry runs. [`batch`]: signs batches. [`keys`]: the key, and the retired ones.
//! - [`certificates`]: verifies what the node serves.
//! - [`versions`]: the versions of the logic that may run. [`bls_key`]: a local or remote signing key.
//! - [`guard`]: the signing guard. `upkeep`: the writes to it that the engine may ask for. [`control`]: those of the operator.
//!
//! # Guarantees
//! - This crate depends on neither `eigenshift-ledger` nor `eigenshift-consensus`, not even indirectly.
//! - A response leaves it only after the signing guard has persisted it, and never conflicts with an earlier one, unless the operator
//!   has unlocked the question.
//! - Once it is constructed, only [`Authority::admit_version`] adds a version: one that the operator has configured, or that the
//!   operator's publishers have signed.
//! - Only the one [`OperatorControl`] changes the publishers, opens a lock, or consents to weaker terms.
//! - Other crates can read the guard, prune it and close it. None of that permits a signature.
//!
//! # Not here
//! Which tasks to respond to, and the delivery of responses (`eigenshift-engine`); the key of the transactions' sender
//! (`eigenshift-engine-outbox`); the approvals of a version's permissions, which the store keeps (`eigenshift-node`).

pub mod attempt;
pub mod batch;
pub mod bls_key;
pub mod candidate;
pub mod certificates;
pub mod contract;
pub mod control;
pub mod guard;
mod indexes;
pub mod inquiry;
mod joins;
pub mod keys;
pub mod observations;
pub mod origin;
pub mod pins;
pub mod refusal;
mod slots;
pub mod stakes;
pub mod terms;
pub mod trust;
mod upkeep;
pub mod versions;
pub mod warrant;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_chain::Chain;
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_logic::versions::BundleStore;
use eigenshift_engine_reads::Reads;
use eigenshift_env::cache::Cache;
use eigenshift_env::coalescer::Coalescer;
use eigenshift_env::{Env, Pool};
use eigenshift_types::recovery::Recovery;
use eigenshift_types::{
    Address, B256, Identity, NodePublicKey, OperatorId, Registry, Service, SigningDomain, TaskSpec, ledger_version,
};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::attempt::GuardRead;
use self::candidate::Claims;
use self::control::OperatorControl;
use self::keys::SigningKeys;
use self::origin::OriginMemory;
use self::pins::{Pins, TermsError};
use self::refusal::NoResponse;
use self::terms::{FREE_REFERENCE_LAG, Terms};
use self::trust::Trust;
use crate::guard::OwnedGuard;
use crate::guard::locks::Question;
use crate::versions::LoadedVersions;

/// How far the true time may be ahead of the newest block's timestamp, in milliseconds.
const MAX_HEAD_AGE_MS: u64 = 30_000;
const MAX_CHECKED_TASKS: usize = 8192;
const MAX_ACCEPTED_OBSERVATIONS: usize = 4096;
const MAX_REPLACED_KEYS: usize = 1024;

/// The operator's configuration, and this node's own sources of truth.
pub struct Sources {
    pub env: Env,
    pub service: Service,
    pub registry: Registry,
    pub identity: Identity,
    /// The operator's account.
    pub account: Address,
    /// Whether only contract events create tasks.
    pub events_only: bool,
    pub chain: Arc<dyn Chain>,
    pub guard: OwnedGuard,
    /// Empty, or the version that the operator has configured.
    pub versions: Arc<LoadedVersions>,
    /// None for native logic.
    pub store: Option<Arc<dyn BundleStore>>,
    pub reads: Arc<Reads>,
    /// The Raft group's recovery from an old copy of the data.
    pub recovery: watch::Receiver<Option<Recovery>>,
    /// Only the part that drafts this node's own tasks may hold another reference.
    pub origins: Arc<OriginMemory>,
    pub bls_pool: Pool,
    pub io_pool: Pool,
}

pub struct Authority {
    own: Sources,
    keys: SigningKeys,
    pins: Pins,
    trust: Mutex<Trust>,
    /// Digests of the slow tasks whose origin and stakes were verified. By the end of a long call, the endpoint may have pruned the state
    /// that these checks read, and the leader that knew the trigger may be gone.
    checked_tasks: Cache<B256, (), MAX_CHECKED_TASKS>,
    /// Digests of the observations that were found valid. Revoking a signer does not undo that, because the operators that have signed can
    /// sign no other answer.
    accepted_observations: Cache<B256, (), MAX_ACCEPTED_OBSERVATIONS>,
    /// When a later join replaced an operator's node key (monotonic).
    replaced_keys: Cache<(Address, NodePublicKey), Duration, MAX_REPLACED_KEYS>,
    guard_reads: Coalescer<(), Question, GuardRead>,
}

impl Authority {
    pub fn new(own: Sources, keys: SigningKeys, pins: Pins, trust: Trust) -> (Arc<Self>, OperatorControl) {
        own.guard.watch_recovery(own.recovery.clone());
        let authority = Arc::new(Self {
            guard_reads: Coalescer::new(own.env.clone()),
            own,
            keys,
            pins,
            trust: Mutex::new(trust),
            checked_tasks: Cache::default(),
            accepted_observations: Cache::default(),
            replaced_keys: Cache::default(),
        });
        (Arc::clone(&authority), OperatorControl(authority))
    }

    pub const fn pins(&self) -> &Pins {
        &self.pins
    }

    /// The registry in the operator's own configuration. The ledger's may be forged.
    pub const fn registry(&self) -> Registry {
        self.own.registry
    }

    /// The operator's account.
    pub const fn account(&self) -> Address {
        self.own.account
    }

    /// Derived from the operator's current key.
    pub const fn operator_id(&self) -> OperatorId {
        self.keys.current.id
    }

    /// Whether only contract events create tasks.
    pub const fn is_events_only(&self) -> bool {
        self.own.events_only
    }

    /// The time in Unix milliseconds. `agreed` is that of the voters, whom the ledger names, so it counts only between this node's clock
    /// and the chain's.
    pub fn time(&self, agreed: Option<u64>) -> u64 {
        let own = self.own.env.clock.unix_ms();
        let head = self.own.chain.heads().borrow().timestamp.saturating_mul(1000);
        agreed.map_or(own, |agreed| clamp_time(agreed, own, head))
    }

    /// The scheme of the operator's key.
    pub fn scheme(&self) -> Scheme {
        self.keys.current.scheme()
    }

    fn now(&self) -> Duration {
        self.own.env.clock.monotonic()
    }

    /// Pins what may be pinned of the claimed terms. Fails if this node has no terms, and so must sign nothing.
    pub async fn follow(&self, claims: &Claims) -> Result<Terms, TermsError> {
        if claims.is_member { self.pins.follow(&claims.terms).await } else { self.pins.terms() }
    }

    /// Fails while both the claimed and the pinned ledger version are too old to run. Older nodes sign there without locks.
    fn check_ledger_version(&self, claims: &Claims) -> Result<(), NoResponse> {
        let pinned = self.pins.terms().map_or(0, |terms| terms.ledger_version);
        let is_runnable = ledger_version::is_runnable(pinned.max(claims.terms.ledger_version));
        if is_runnable { Ok(()) } else { Err(NoResponse::later("the cluster's ledger version is too old")) }
    }

    /// The claimed reference lag, as far as the pinned terms allow it.
    fn reference_lag(&self, claims: &Claims) -> u64 {
        let pinned = self.pins.terms().map_or(FREE_REFERENCE_LAG, |terms| terms.max_reference_lag);
        pinned.min(claims.reference_lag)
    }

    fn logic(&self, bundle: B256) -> Result<Arc<dyn Callbacks>, NoResponse> {
        self.own.versions.get(bundle).ok_or(NoResponse::NotLoaded)
    }

    fn domain(&self, spec: &TaskSpec) -> SigningDomain {
        SigningDomain::of(&self.own.registry, spec.table_time)
    }
}

fn clamp_time(agreed: u64, own: u64, head: u64) -> u64 {
    // The chain extends the range into the future only if it proves that this node's clock is behind.
    let latest = if head > own { head.saturating_add(MAX_HEAD_AGE_MS) } else { own };
    agreed.clamp(own.min(head), latest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voters_correct_a_wrong_clock_but_cannot_move_a_correct_one_ahead() {
        let now = 10_000_000;
        let head = now - 8_000;
        let hour = 3_600_000;
        assert_eq!([now + hour, now - hour].map(|own| clamp_time(now, own, head)), [now, now]);
        assert_eq!([now + hour, now - hour].map(|forged| clamp_time(forged, now, head)), [now, head]);
    }
}
