//! Finds out whether a contract assigns the task indexes of logic that declares no `numbering`. A certificate for a request or a slot
//! under such an index could answer the contract's question.

use std::time::Duration;

use eigenshift_chain::LogFilter;
use eigenshift_chain::pace::Tolerance;
use eigenshift_types::logic::{EventFilter, NewTask, Trigger, TriggerPlan};

use super::origin::{CONTRACTS_INDEX, Origin, first_timer, plan};
use super::refusal::{NoResponse, call_failed};
use crate::logic::numbering::may_assign;
use crate::logic::{Numbering, TaskSource, catch_panic};

/// A node looks for a sample of the plugin's events. It searches the last `EVENT_WINDOW`, and tries up to `EVENT_SAMPLES` events from the
/// cluster and from each event filter.
const EVENT_WINDOW: Tolerance = Tolerance::new(500, Duration::from_secs(400));
const EVENT_SAMPLES: usize = 4;
/// How long a node caches the finding that no event has an index. The opposite finding is pinned.
const UNNUMBERED_LIFETIME: Duration = Duration::from_secs(60);

impl Origin<'_> {
    /// Checks the index of a request's or a slot's task, for which the plugin has returned `new`.
    #[eigenshift_env::boxed]
    pub(super) async fn check_assigned_index(&self, source: &dyn TaskSource, new: &NewTask) -> Result<(), NoResponse> {
        let Some(task) = self.task.filter(|task| task.submits && new.index.is_none() && !self.may_keep_index) else {
            return Ok(());
        };
        let is_free = may_assign(self.rules(), self.logic, self.trigger, task.spec.index, true).await;
        if is_free.map_err(call_failed)? || !self.takes_indexes_from_events(source).await? {
            return Ok(());
        }
        // The leader may be honest, and have seen no event yet.
        Err(NoResponse::never(format!("{CONTRACTS_INDEX}: declare `numbering` in the plugin's manifest")))
    }

    /// A contract assigns the task indexes if the plugin creates tasks through it, or takes a task's index from an event.
    pub(super) async fn is_numbered_by_contract(&self, source: &dyn TaskSource) -> Result<bool, NoResponse> {
        if self.logic.numbering() == Some(Numbering::Contract) || self.takes_indexes_from_events(source).await? {
            return Ok(true);
        }
        if catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty() {
            return Ok(false);
        }
        let name = first_timer(source).unwrap_or_else(|| "timer".to_owned());
        Ok(matches!(plan(source, self.block, &Trigger::Timer { name, slot: 0 }).await?, Ok(TriggerPlan::Transact(_))))
    }

    async fn takes_indexes_from_events(&self, source: &dyn TaskSource) -> Result<bool, NoResponse> {
        let authority = self.authority;
        let bundle = self.logic.bundle_digest();
        if authority.pins.has_contract_indexes(bundle) {
            return Ok(true);
        }
        let now = authority.now();
        let unnumbered = &authority.origins.unnumbered;
        if unnumbered.lock().is_some_and(|(known, at)| known == bundle && now < at + UNNUMBERED_LIFETIME) {
            return Ok(false);
        }
        let filters = catch_panic(source.event_filters()).await.map_err(call_failed)?;
        if filters.is_empty() || !self.finds_event_with_index(source, filters).await? {
            *unnumbered.lock() = Some((bundle, now));
            return Ok(false);
        }
        authority.pins.note_contract_indexes(bundle).await?;
        Ok(true)
    }

    async fn finds_event_with_index(
        &self,
        source: &dyn TaskSource,
        filters: Vec<EventFilter>,
    ) -> Result<bool, NoResponse> {
        // The cluster chooses these samples, so they can only prove that the contract assigns indexes.
        for (trigger, block) in self.cluster.recent_events(EVENT_SAMPLES) {
            let new = self.authority.task_of_event(&trigger, block, self.logic, self.rules(), self.cluster).await;
            if matches!(new, Ok(Some(NewTask { index: Some(_), .. }))) {
                return Ok(true);
            }
        }
        // If the endpoint rejects the log query, this node still signs.
        let chain = &self.authority.own.chain;
        let to = chain.heads().borrow().block.number;
        for filter in filters {
            let from = to.saturating_sub(EVENT_WINDOW.blocks(chain.pace()) - 1);
            let filter = LogFilter { address: filter.address, topics0: filter.topics0, from, to };
            for event in chain.logs(&filter).await.unwrap_or_default().into_iter().rev().take(EVENT_SAMPLES) {
                if let Ok(TriggerPlan::Create(new)) = plan(source, event.block, &Trigger::Event(event)).await? {
                    return Ok(new.index.is_some());
                }
            }
        }
        Ok(false)
    }
}
