//! The writes to the signing guard that the engine may ask for. None of them permits a signature.

use super::Authority;
use crate::guard::locks::Question;
use crate::guard::{Floor, Guard, GuardError};

impl Authority {
    /// Other crates can only read the guard, and close it.
    pub fn guard(&self) -> &Guard {
        &self.own.guard
    }

    async fn with_guard<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Guard) -> Result<T, GuardError> + Send + 'static,
    ) -> Result<T, GuardError> {
        let guard = self.own.guard.clone();
        self.own.io_pool.run(move || job(&guard)).await.unwrap_or(Err(GuardError::Closed))
    }

    /// Deletes records below `wanted`, and returns their number. Call it until it returns zero. Their tasks are never signed again.
    #[eigenshift_env::boxed]
    pub async fn prune(&self, wanted: Floor) -> Result<usize, GuardError> {
        self.with_guard(move |guard| guard.prune(wanted)).await
    }

    /// Binds the responses of releases 0.1 and 0.2, which lack a trigger, to these questions. Nothing may be signed meanwhile.
    #[eigenshift_env::boxed]
    pub async fn bind_old_responses(&self, questions: Vec<Question>) -> Result<(), GuardError> {
        self.with_guard(move |guard| questions.iter().try_for_each(|question| guard.bind_old_responses(question))).await
    }

    /// Stores the node's recovery from old data, unless there is none or it is stored already. The node signs nothing until then.
    #[eigenshift_env::boxed]
    pub async fn record_recovery(&self) -> Result<(), GuardError> {
        let Some(recovery) = self.own.guard.unrecorded_recovery() else { return Ok(()) };
        // First, because a guard that has recorded the recovery counts as current after a crash.
        self.pins.begin_recovery().await.map_err(|error| GuardError::Storage(error.to_string()))?;
        let head_time = self.own.chain.heads().borrow().timestamp;
        self.with_guard(move |guard| guard.record_recovery(recovery, head_time)).await?;
        let avs = self.own.service.avs.as_str();
        let cutoff = self.own.guard.cutoff();
        tracing::info!(target: "eigenshift::audit", event = "reverted", avs, cutoff);
        Ok(())
    }
}
