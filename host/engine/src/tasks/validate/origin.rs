//! Has the [authority](eigenshift_engine_authority::origin) check that a task follows from its trigger, and adds the ledger's reasons to refuse it.

use std::sync::Arc;

use eigenshift_engine_authority::candidate::Candidate;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_reads::source_events::is_of_chain;
use eigenshift_ledger::{Task, TriggerId};

use crate::context::AvsContext;
use crate::health::Health;
use crate::tasks::validate::view::ClusterView;

pub(crate) struct OriginChecker {
    ctx: Arc<AvsContext>,
    health: Arc<Health>,
}

impl OriginChecker {
    pub const fn new(ctx: Arc<AvsContext>, health: Arc<Health>) -> Self {
        Self { ctx, health }
    }

    /// The task with the voters' time.
    pub(crate) fn candidate(&self, task: &Task) -> Result<Candidate, NoResponse> {
        let mut candidate = self.ctx.candidate(task)?;
        candidate.claims.time = self.health.agreed_time();
        Ok(candidate)
    }

    /// Checks the origin of a slot's or a request's task that the current leader proposes.
    pub(crate) async fn check(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        self.ctx.authority.origin_of(&self.candidate(task)?, logic, &ClusterView::new(&self.ctx)).check().await
    }

    /// Whether this node has verified that `task` matches its event.
    pub(crate) fn has_verified(&self, task: &Task) -> bool {
        self.ctx.authority.has_verified(task.id())
    }

    /// Checks that the plugin derives this task from the task's event.
    pub(crate) async fn check_request(&self, task: &Task, logic: &dyn Callbacks) -> Result<(), NoResponse> {
        self.ctx.authority.origin_of(&self.candidate(task)?, logic, &ClusterView::new(&self.ctx)).check_request().await
    }

    /// Whether a task claims an event of a source chain whose anchor neither this node nor most voters know. An honest leader needed that
    /// anchor to find the event. Without this check, it could fill the queue with forged events while the chain is halted.
    pub(crate) async fn is_beyond_source(&self, task: &Task, logic: &dyn Callbacks) -> bool {
        let TriggerId::Event { log_index, .. } = task.trigger else { return false };
        let time = task.spec.reference_time;
        for chain in logic.source_chains().iter().filter(|chain| is_of_chain(log_index, Some(chain.id()))) {
            if chain.horizon(time).await.is_ok_and(|horizon| horizon < time)
                && !self.health.majority_reads_source(chain.id(), time).await
            {
                return true;
            }
        }
        false
    }
}
