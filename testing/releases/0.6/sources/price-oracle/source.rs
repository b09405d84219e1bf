//! Create tasks. A timer or an administrator names a feed, and the leader sends a transaction that creates the task in
//! the contract. The contract's event then creates the task in the cluster.

use eigenshift_guest::alloy_sol_types::SolEvent;
use eigenshift_guest::{
    B256, BlockId, Chain, EventFilter, EventLog, Plan, Service, SourceError, TaskSource, Transaction, Trigger,
};

use crate::PriceOraclePlugin;
use crate::contracts::{PriceOracle, Task};

impl TaskSource for PriceOraclePlugin {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        vec![EventFilter { address: service.service_manager, topics0: vec![PriceOracle::TaskCreated::SIGNATURE_HASH] }]
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        chain: &Chain,
    ) -> Result<Plan<Task>, SourceError> {
        match trigger {
            Trigger::Timer { name, .. } => create(service, name.as_bytes()),
            Trigger::Request(feed) => create(service, feed),
            Trigger::Event(log) => created(service, log, chain),
        }
    }
}

/// Returns the transaction that creates a task for the feed with this name.
fn create(service: &Service, feed: &[u8]) -> Result<Plan<Task>, SourceError> {
    let invalid =
        || SourceError::InvalidTrigger("send the name of a feed, such as EUR/USD: 1 to 32 bytes of UTF-8".to_owned());
    let text = std::str::from_utf8(feed).map_err(|_| invalid())?;
    if text.is_empty() || text.len() > 32 || text.contains('\0') {
        return Err(invalid());
    }
    let feed = B256::right_padding_from(text.as_bytes());
    Ok(Plan::Transact(Transaction::call(service.service_manager, &PriceOracle::createTaskCall { feed })))
}

/// Returns the task of a `TaskCreated` event. It needs one response key for each source that the feed has at the
/// event's block.
fn created(service: &Service, log: &EventLog, chain: &Chain) -> Result<Plan<Task>, SourceError> {
    if log.address != service.service_manager || log.topics.first() != Some(&PriceOracle::TaskCreated::SIGNATURE_HASH) {
        return Ok(Plan::Ignore("not a TaskCreated event of the service manager".to_owned()));
    }
    let event = PriceOracle::TaskCreated::decode_raw_log_validate(log.topics.iter().copied(), &log.data)
        .map_err(|_| SourceError::InvalidTrigger("the event does not have the fields of TaskCreated".to_owned()))?;
    let feed = PriceOracle::feedSourcesCall { feed: event.task.feed };
    let sources = chain.call_at(log.block.number, service.service_manager, &feed)?.sources;
    Ok(Plan::Create {
        index: Some(event.index),
        request: event.task,
        keys_expected: u32::try_from(sources.len()).unwrap_or(u32::MAX),
    })
}
