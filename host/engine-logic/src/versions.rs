//! The store that provides the versions of the AVS's logic.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_types::logic::{CallError, EventFilter, Observation, Signable, Subscription, Task};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{B256, Bytes};
use serde::{Deserialize, Serialize};

use super::{Callbacks, Observer};

/// Why a bundle was not loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadFailure {
    /// Transient: a retry may succeed.
    #[error("{0}")]
    NotNow(String),
    /// This node's operator can fix it: a secret, configuration value or grant is missing, or a limit is too low. The text is public, so it
    /// must not contain values or paths.
    #[error("{0}")]
    Waiting(String),
    /// No operator can fix it: this node will never run the bundle.
    #[error("{0}")]
    Refused(String),
}

/// The permissions and limits that a bundle requests, as human-readable text. The operator reviews them before approving the bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Asks {
    /// What the plugin may access, and the resources that it may use.
    pub all: Vec<String>,
    /// The entries of `all` that exceed what the last approved bundle (`before`) requests.
    pub new: Vec<String>,
    /// The last bundle that the operator approved.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub before: B256,
}

impl fmt::Display for Asks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.new.is_empty() {
            return f.write_str("it asks for nothing new");
        }
        write!(f, "it asks for more than the last approved one: {}", self.new.join(", "))
    }
}

/// A shadow: a version of the logic that runs alongside the active one for comparison. It reports what it would sign, but signs nothing.
#[async_trait]
pub trait ShadowLogic: Send + Sync + 'static {
    /// Returns what the version would sign for a task without observations.
    async fn answers(&self, task: &Task) -> Result<Vec<Signable>, CallError>;

    /// Returns what the version would sign for a task that may have observations. The engine calls only this method.
    async fn answers_to_observed(&self, task: &Task, _seen: &[Observation]) -> Result<Vec<Signable>, CallError> {
        self.answers(task).await
    }

    /// Like [`Callbacks::observer`].
    fn shadow_observer(&self) -> Option<&dyn Observer> {
        None
    }
}

/// Which events of a source chain create tasks under a bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceEvents {
    pub lag: Duration,
    pub filters: Vec<EventFilter>,
    /// May include those of other chains.
    pub subscriptions: Vec<Subscription>,
}

/// Maximum size of the bundle part in one reply between nodes.
pub const PART_BYTES: usize = 1 << 20;

/// The bundles on this node's disk, and the logic that is built from them.
#[async_trait]
pub trait BundleStore: Send + Sync + 'static {
    async fn has(&self, digest: B256) -> bool;

    /// Reads at most [`PART_BYTES`] of a bundle from `offset` on. Returns the bundle's whole length and the part.
    async fn part(&self, digest: B256, offset: u64) -> Option<(u64, Bytes)>;

    /// Persists a bundle. Rejects bytes that do not match the digest.
    async fn keep(&self, digest: B256, bytes: Bytes) -> Result<(), LoadFailure>;

    /// Whether the logic that the AVS starts with only stands in for a configured bundle that did not load. The engine then runs it only
    /// if the operator trusts it like any other bundle.
    fn starts_with_fallback(&self) -> bool {
        false
    }

    /// Whether a stored bundle equals the configured one, apart from line endings in its `avs.toml`.
    async fn is_configured(&self, _digest: B256) -> Result<bool, LoadFailure> {
        Ok(false)
    }

    /// Inspects a stored bundle without running any of its code. Returns the permissions and limits that it requests, if it needs approval
    /// by this node's operator. If the operator delegates upgrades to the publishers, this call approves a bundle that requests no more
    /// than the bundle `before`.
    async fn review(&self, digest: B256, before: B256) -> Result<Option<Asks>, LoadFailure>;

    /// Describes what the operator's configuration lacks for a stored bundle, as [`LoadFailure::Waiting`] does. Runs none of its code.
    async fn missing(&self, _digest: B256) -> Option<String> {
        None
    }

    /// The [`Callbacks::call_time`] that a stored bundle declares. Runs none of its code.
    async fn call_time(&self, _digest: B256) -> Option<Duration> {
        None
    }

    /// The [`Callbacks::allows_rollback`] that a stored bundle declares. Runs none of its code.
    async fn allows_rollback(&self, _digest: B256) -> Option<bool> {
        None
    }

    /// What a stored bundle's manifest says about a source chain. Runs none of its code.
    async fn source_events(&self, _digest: B256, _chain_id: u64) -> Option<SourceEvents> {
        None
    }

    /// Returns a source chain whose events create tasks under both `manifest` and the stored bundle `active`, but with another `lag`.
    async fn changed_lag(&self, _manifest: &str, _active: B256) -> Option<u64> {
        None
    }

    /// Validates, compiles and test-runs an approved bundle. The node reports [`LoadFailure::Refused`] to the cluster.
    async fn load(&self, digest: B256) -> Result<Arc<dyn Callbacks>, LoadFailure>;

    /// Loads a stored bundle for comparison (see [`ShadowLogic`]), with a disposable copy of the AVS's key-value store. If `is_new` is
    /// true, the bundle may send only HTTP requests without side effects.
    async fn load_shadow(&self, digest: B256, is_new: bool) -> Result<Arc<dyn ShadowLogic>, LoadFailure>;

    /// Whether this node may run a bundle. The bundle that the operator configured is always approved.
    fn is_approved(&self, digest: B256) -> bool;

    /// Persists the operator's approval.
    async fn approve(&self, digest: B256) -> Result<(), LoadFailure>;

    /// The digests of all stored bundles.
    async fn kept(&self) -> Result<Vec<B256>, LoadFailure>;

    /// Deletes a bundle and the operator's approval.
    async fn remove(&self, digest: B256) -> Result<(), LoadFailure>;
}
