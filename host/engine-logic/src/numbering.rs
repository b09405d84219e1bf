//! Keeps the task indexes that a plugin returns apart from those that the cluster assigns.

use eigenshift_types::ids::CLUSTER_INDEX_FLAG;
use eigenshift_types::logic::CallError;
use eigenshift_types::{TaskIndex, TriggerId};

use super::{Callbacks, Numbering, catch_panic};

/// Why a plugin must not return an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    #[error("the plugin returned index {0}, but `numbering` is \"cluster\": return no index")]
    Unexpected(TaskIndex),
    #[error("the plugin returned index {index}: return one from `first-index` ({first}) to 2^31 - 1")]
    OutOfRange { index: TaskIndex, first: TaskIndex },
}

fn check(numbering: Option<Numbering>, first: TaskIndex, index: TaskIndex) -> Result<(), IndexError> {
    match numbering {
        Some(Numbering::Cluster) => Err(IndexError::Unexpected(index)),
        Some(Numbering::Contract) if !(first..CLUSTER_INDEX_FLAG).contains(&index) => {
            Err(IndexError::OutOfRange { index, first })
        }
        _ => Ok(()),
    }
}

pub fn check_plugin_index(logic: &dyn Callbacks, index: TaskIndex) -> Result<(), IndexError> {
    check(logic.numbering(), logic.first_index(), index)
}

/// Whether a task may have `index`, if the plugin has returned `planned`.
pub fn is_in_range(logic: &dyn Callbacks, planned: Option<TaskIndex>, index: TaskIndex) -> bool {
    let is_plugins = check_plugin_index(logic, index).is_ok();
    match planned {
        Some(planned) => planned == index && is_plugins,
        None => !(logic.numbering() == Some(Numbering::Contract) && is_plugins),
    }
}

/// Whether the cluster may assign `index` to a task of `trigger`, because no question of the contract can have it.
pub async fn may_assign(
    logic: &dyn Callbacks,
    trigger: &TriggerId,
    index: TaskIndex,
    has_contract_indexes: bool,
) -> Result<bool, CallError> {
    let is_contracts = (logic.first_index()..CLUSTER_INDEX_FLAG).contains(&index);
    Ok(!is_contracts || cluster_flag(logic, trigger, has_contract_indexes).await? == 0)
}

/// What the leader adds to an index that it assigns: [`CLUSTER_INDEX_FLAG`] or 0. `has_contract_indexes` says whether logic without
/// a `numbering` is known to take indexes from events.
pub async fn cluster_flag(
    logic: &dyn Callbacks,
    trigger: &TriggerId,
    has_contract_indexes: bool,
) -> Result<TaskIndex, CallError> {
    let is_split = match (logic.numbering(), logic.source()) {
        // The events of the AVS's own chain may bring their indexes, which those of a source chain must not use up.
        (None, Some(source)) if trigger.source_event().is_some() => {
            !catch_panic(source.event_filters()).await?.is_empty()
        }
        (None, _) => has_contract_indexes,
        (numbering, _) => numbering == Some(Numbering::Contract),
    };
    Ok(if is_split { CLUSTER_INDEX_FLAG } else { 0 })
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use eigenshift_types::logic::{EventFilter, Signable, Task, Trigger, TriggerPlan};
    use eigenshift_types::question::SOURCE_FLAG;
    use eigenshift_types::{Address, B256, BlockRef, Bytes};

    use super::*;
    use crate::{AggregateKey, PeerResponse, ProcessError, Signer, TaskSource};

    /// Logic that declares no numbering, and follows this many contracts on the AVS's chain.
    struct Follows(usize);

    #[async_trait]
    impl Callbacks for Follows {
        fn bundle_digest(&self) -> B256 {
            B256::ZERO
        }

        fn max_keys(&self) -> usize {
            1
        }

        fn source(&self) -> Option<&dyn TaskSource> {
            Some(self)
        }

        async fn on_task_request(&self, _: &Task) -> Result<Vec<Bytes>, CallError> {
            unreachable!()
        }

        async fn on_submit_task_to_leader(
            &self,
            _: &Task,
            _: &[Bytes],
            _: &dyn Signer,
        ) -> Result<Vec<Signable>, CallError> {
            unreachable!()
        }

        async fn on_leader_process_task_response(
            &self,
            _: &Task,
            _: &PeerResponse,
        ) -> Result<AggregateKey, ProcessError> {
            unreachable!()
        }
    }

    #[async_trait]
    impl TaskSource for Follows {
        async fn event_filters(&self) -> Result<Vec<EventFilter>, CallError> {
            Ok(vec![EventFilter { address: Address::ZERO, topics0: Vec::new() }; self.0])
        }

        async fn on_trigger(&self, _: BlockRef, _: &Trigger) -> Result<TriggerPlan, CallError> {
            unreachable!()
        }
    }

    #[tokio::test]
    async fn a_request_cannot_take_an_index_that_the_plugins_events_may_bring() {
        let request = TriggerId::Request { key: "a".to_owned() };
        for (has_contract_indexes, index, expected) in
            [(true, 7, false), (true, CLUSTER_INDEX_FLAG | 7, true), (false, 7, true)]
        {
            let allowed = may_assign(&Follows(1), &request, index, has_contract_indexes).await.unwrap();
            assert_eq!(allowed, expected, "{has_contract_indexes} {index}");
        }
    }

    #[tokio::test]
    async fn a_source_event_gets_no_index_that_an_event_of_the_home_chain_may_bring() {
        for (contracts, log_index, index, expected) in [
            (1, SOURCE_FLAG, 7, false),
            (1, SOURCE_FLAG, 7 | CLUSTER_INDEX_FLAG, true),
            (0, SOURCE_FLAG, 7, true),
            (1, 0, 7, true),
        ] {
            let event = TriggerId::Event { chain_id: 1, block_hash: B256::ZERO, tx: B256::ZERO, log_index };
            let allowed = may_assign(&Follows(contracts), &event, index, false).await.unwrap();
            assert_eq!(allowed, expected, "{contracts} contracts, log {log_index}, index {index}");
        }
    }

    #[test]
    fn only_a_declared_numbering_limits_the_plugins_indexes() {
        let indexes = [4, 5, CLUSTER_INDEX_FLAG - 1, CLUSTER_INDEX_FLAG];
        let allowed = |numbering| indexes.map(|index| check(numbering, 5, index).is_ok());
        assert_eq!(allowed(None), [true; 4]);
        assert_eq!(allowed(Some(Numbering::Cluster)), [false; 4]);
        assert_eq!(allowed(Some(Numbering::Contract)), [false, true, true, false]);
    }
}
