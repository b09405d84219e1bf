//! Keep a whole step within the budget: reading its events, the plugin's calls, and the commit.

use std::sync::Arc;

use eigenshift_state::Draft;
use eigenshift_types::logic::CallError;
use eigenshift_types::{EventLog, Service};
use parking_lot::Mutex;

use super::Plugin;
use crate::budget::Working;
use crate::capability::gate::Gate;

/// Allows one step. Take it before the step's events are read, and drop it after the commit, which needs the call's memory.
pub struct StepPermit {
    plugin: Plugin,
    _working: Working,
    gate: Mutex<Option<Arc<Gate>>>,
}

eigenshift_env::thread_safe!(StepPermit: plugin, _working, gate);

impl StepPermit {
    /// Like [`Plugin::step`], but the call's memory stays reserved until the permit is dropped.
    #[eigenshift_env::boxed]
    pub async fn step(&self, service: &Service, events: &[EventLog], draft: Draft) -> Result<Draft, CallError> {
        // A second call must not wait for the first one's lease.
        *self.gate.lock() = None;
        let (draft, gate) = self.plugin.fold(service, events, draft).await?;
        *self.gate.lock() = Some(gate);
        Ok(draft)
    }
}

impl Plugin {
    /// Waits while the AVS is beyond its rate of chain reads. Fails with [`CallError::Busy`] if that takes too long.
    #[eigenshift_env::boxed]
    pub async fn admit_step(&self) -> Result<StepPermit, CallError> {
        let working = self.0.program.admit_step().await?;
        Ok(StepPermit { plugin: self.clone(), _working: working, gate: Mutex::new(None) })
    }

    /// Applies the events of a step to the shared map. Deterministic across nodes. The guest learns nothing about the task, so
    /// that its changes cannot depend on where steps end.
    #[eigenshift_env::boxed]
    pub async fn step(&self, service: &Service, events: &[EventLog], draft: Draft) -> Result<Draft, CallError> {
        Ok(self.fold(service, events, draft).await?.0)
    }
}
