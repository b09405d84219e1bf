//! Finds out whether a contract assigns the task indexes of logic that declares no `numbering`. A certificate for a request or a slot
//! under such an index could answer the contract's question.

use std::time::Duration;

use eigenshift_chain::LogFilter;
use eigenshift_chain::pace::Tolerance;
use eigenshift_engine_logic::numbering::may_assign;
use eigenshift_engine_logic::{Callbacks, Numbering, TaskSource, catch_panic};
use eigenshift_types::TriggerId;
use eigenshift_types::logic::{EventFilter, NewTask, Trigger, TriggerPlan};

use super::Authority;
use super::candidate::Cluster;
use super::origin::{CONTRACTS_INDEX, Origin, first_timer, plan};
use super::refusal::{NoResponse, call_failed};

/// A node looks for a sample of the plugin's events. It searches the last `EVENT_WINDOW`, and tries up to `EVENT_SAMPLES` events from the
/// cluster and from each event filter.
const EVENT_WINDOW: Tolerance = Tolerance::new(500, Duration::from_secs(400));
const EVENT_SAMPLES: usize = 4;
/// How long a node caches the finding that no event has an index. The opposite finding is pinned.
const UNNUMBERED_LIFETIME: Duration = Duration::from_secs(60);

impl Origin<'_> {
    /// Checks the index of a request's or a slot's task, for which the plugin has returned `new`.
    #[eigenshift_env::boxed]
    pub(crate) async fn check_assigned_index(&self, new: &NewTask) -> Result<(), NoResponse> {
        let Self { authority, logic, trigger, cluster, .. } = *self;
        let Some(task) = self.task.filter(|_| new.index.is_none() && !self.may_keep_index) else { return Ok(()) };
        let is_numbered = authority.has_undeclared_indexes(logic, trigger, cluster).await?;
        if is_numbered && !may_assign(logic, trigger, task.spec.index, true).await.map_err(call_failed)? {
            // The leader may be honest, and have found no event.
            return Err(NoResponse::never(format!("{CONTRACTS_INDEX}: declare `numbering` in the plugin's manifest")));
        }
        Ok(())
    }

    /// A contract assigns the task indexes if the plugin creates tasks through it, or takes a task's index from an event.
    pub(crate) async fn is_numbered_by_contract(&self, source: &dyn TaskSource) -> Result<bool, NoResponse> {
        if self.logic.numbering() == Some(Numbering::Contract)
            || self.authority.takes_indexes_from_events(self.logic, self.cluster).await?
        {
            return Ok(true);
        }
        if catch_panic(source.event_filters()).await.map_err(call_failed)?.is_empty() {
            return Ok(false);
        }
        let name = first_timer(source).unwrap_or_else(|| "timer".to_owned());
        Ok(matches!(plan(source, self.block, &Trigger::Timer { name, slot: 0 }).await?, Ok(TriggerPlan::Transact(_))))
    }
}

impl Authority {
    /// Whether a request or a slot must keep clear of indexes that the events of logic without `numbering` bring.
    #[eigenshift_env::boxed]
    pub async fn has_undeclared_indexes(
        &self,
        logic: &dyn Callbacks,
        trigger: &TriggerId,
        cluster: &dyn Cluster,
    ) -> Result<bool, NoResponse> {
        if logic.numbering().is_some() || matches!(trigger, TriggerId::Event { .. }) {
            return Ok(false);
        }
        self.takes_indexes_from_events(logic, cluster).await
    }

    async fn takes_indexes_from_events(
        &self,
        logic: &dyn Callbacks,
        cluster: &dyn Cluster,
    ) -> Result<bool, NoResponse> {
        let Some(source) = logic.source() else { return Ok(false) };
        let bundle = logic.bundle_digest();
        if self.pins.has_contract_indexes(bundle) {
            return Ok(true);
        }
        let now = self.now();
        let unnumbered = &self.own.origins.unnumbered;
        if unnumbered.lock().is_some_and(|(known, at)| known == bundle && now < at + UNNUMBERED_LIFETIME) {
            return Ok(false);
        }
        let filters = catch_panic(source.event_filters()).await.map_err(call_failed)?;
        if filters.is_empty() || !self.finds_event_with_index(logic, source, filters, cluster).await? {
            *unnumbered.lock() = Some((bundle, now));
            return Ok(false);
        }
        self.pins.note_contract_indexes(bundle).await?;
        Ok(true)
    }

    async fn finds_event_with_index(
        &self,
        logic: &dyn Callbacks,
        source: &dyn TaskSource,
        filters: Vec<EventFilter>,
        cluster: &dyn Cluster,
    ) -> Result<bool, NoResponse> {
        // The cluster chooses these samples, so they can only prove that the contract assigns indexes.
        for (trigger, block) in cluster.recent_events(EVENT_SAMPLES) {
            let new = self.task_of_event(&trigger, block, logic, cluster).await;
            if matches!(new, Ok(Some(NewTask { index: Some(_), .. }))) {
                return Ok(true);
            }
        }
        // If the endpoint rejects the log query, this node still signs.
        let chain = &self.own.chain;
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
