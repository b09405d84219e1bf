//! The AVSs of this node, and the phase of each.

use std::collections::BTreeMap;
use std::sync::Arc;

use eigenshift_engine::AvsHandle;
use eigenshift_types::AvsId;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use crate::ApiError;
use crate::error::{ErrorBody, ListenerError};

/// The phase of an AVS on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Phase {
    /// The node is reading the AVS's files, compiling its plugin and joining its cluster.
    Starting,
    /// The node takes part in the AVS's cluster.
    Running,
    /// The node is pausing or removing the AVS. Before a pause, it transfers leadership and drains its tasks.
    Stopping,
    /// The operator stopped the AVS. Its state is on disk, and it stays paused after a restart.
    Paused,
    /// The AVS could not start, or stopped on an error: see [`AvsEntry::failure`].
    Failed,
}

impl Phase {
    /// The phase's name in JSON, metrics and commands.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopping => "stopping",
            Self::Paused => "paused",
            Self::Failed => "failed",
        }
    }
}

/// One AVS in the admin listener's list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AvsEntry {
    /// The AVS's id in the node's configuration.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub avs: AvsId,
    pub phase: Phase,
    /// Why the AVS failed. `None` in every other phase.
    pub failure: Option<ErrorBody>,
}

/// An AVS's [`Phase`], with the handle that serves requests or the reason for a failure.
#[derive(Clone)]
pub enum AvsState {
    Starting,
    Running(AvsHandle),
    /// The AVS keeps serving requests while the handle is `Some`.
    Stopping(Option<AvsHandle>),
    Paused,
    Failed(ErrorBody),
}

impl AvsState {
    #[must_use]
    pub const fn phase(&self) -> Phase {
        match self {
            Self::Starting => Phase::Starting,
            Self::Running(_) => Phase::Running,
            Self::Stopping(_) => Phase::Stopping,
            Self::Paused => Phase::Paused,
            Self::Failed(_) => Phase::Failed,
        }
    }

    pub const fn handle(&self) -> Option<&AvsHandle> {
        match self {
            Self::Running(handle) | Self::Stopping(Some(handle)) => Some(handle),
            _ => None,
        }
    }
}

/// The AVSs of this node, by id. Cheap to clone: clones share one map.
#[derive(Clone, Default)]
pub struct Avss(Arc<RwLock<BTreeMap<AvsId, AvsState>>>);

impl Avss {
    /// Sets an AVS's state. Adds the AVS if it is new.
    pub fn set(&self, id: &AvsId, state: AvsState) {
        self.0.write().insert(id.clone(), state);
    }

    /// Returns an AVS's state, or `None` if this node does not have the AVS.
    #[must_use]
    pub fn state(&self, id: &AvsId) -> Option<AvsState> {
        self.0.read().get(id).cloned()
    }

    pub fn remove(&self, id: &AvsId) {
        self.0.write().remove(id);
    }

    /// Returns the handles of all AVSs that serve requests.
    #[must_use]
    pub fn handles(&self) -> Vec<AvsHandle> {
        self.0.read().values().filter_map(AvsState::handle).cloned().collect()
    }

    /// Lists all AVSs, including those that are not running.
    #[must_use]
    pub fn entries(&self) -> Vec<AvsEntry> {
        let entry = |(avs, state): (&AvsId, &AvsState)| AvsEntry {
            avs: avs.clone(),
            phase: state.phase(),
            failure: match state {
                AvsState::Failed(failure) => Some(failure.clone()),
                _ => None,
            },
        };
        self.0.read().iter().map(entry).collect()
    }

    /// Returns the handle of the AVS whose id is in a request's path.
    ///
    /// # Errors
    /// 404 `unknown-avs`, 503 `avs-not-running`.
    pub fn get(&self, id: &str) -> Result<AvsHandle, ApiError> {
        let state = id.parse().ok().and_then(|id| self.state(&id)).ok_or_else(unknown_avs)?;
        state.handle().cloned().ok_or_else(|| ListenerError::AvsNotRunning.into())
    }
}

pub(crate) fn unknown_avs() -> ApiError {
    ListenerError::UnknownAvs.into()
}
