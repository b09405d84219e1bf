//! `eigenshift plugin test --tx`: turns the events of a real transaction into tasks of `tasks.toml`.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use eigenshift_chain::{Chain, Header};
use eigenshift_plugin::{Plugin, manifest};
use eigenshift_types::logic::{CallError, EventFilter};
use eigenshift_types::{Address, B256, EventLog, Service};
use toml_edit::{Item, Table, value};

use super::error::AuthorError;
use super::event::Event;
use super::learned::number;
use super::tasks::service;

/// Returns the plugin's event filters as a node computes them: those of `avs.toml`, and those that the plugin adds.
pub(super) async fn event_filters(plugin: &Plugin, service: &Service) -> Result<Vec<EventFilter>, CallError> {
    let mut filters = plugin.event_filters(service).await?;
    for trigger in &plugin.manifest().triggers {
        if let manifest::Trigger::Event { address, topics } = trigger {
            filters.push(EventFilter { address: *address, topics0: topics.clone() });
        }
    }
    Ok(filters)
}

pub(super) fn is_selected(filters: &[EventFilter], log: &EventLog) -> bool {
    filters.iter().any(|EventFilter { address, topics0 }| {
        *address == log.address
            && (topics0.is_empty() || log.topics.first().is_some_and(|topic| topics0.contains(topic)))
    })
}

/// A `[[task]]` for one event.
pub(super) struct EventTask {
    /// Identifies the event, so that a transaction is never recorded twice.
    pub name: String,
    pub table: Table,
}

impl EventTask {
    fn new(log: &EventLog, header: &Header, service: &Service) -> Self {
        let name = format!("tx {:.18} event {}", log.tx.to_string(), log.index);
        let table = Table::from_iter([
            ("name", value(name.as_str())),
            ("block", number(header.block.number)),
            ("block-hash", value(header.block.hash.to_string())),
            ("time", number(header.timestamp)),
            ("chain-id", number(service.chain_id)),
            ("service-manager", value(service.service_manager.to_string())),
            ("event", Item::Table(Event::table(log))),
        ]);
        Self { name, table }
    }
}

/// Returns a task for each event of the transaction that the plugin subscribes to. Without `service_manager`, the contract that emitted
/// an event is taken to be the service manager.
pub(super) async fn event_tasks(
    chain: &dyn Chain,
    plugin: &Plugin,
    tx: B256,
    service_manager: Option<Address>,
) -> Result<Vec<EventTask>, AuthorError> {
    if !plugin.has_task_source() {
        return Err(AuthorError::NoTaskSource);
    }
    let chain_id = chain.chain_id();
    let not_mined = || AuthorError::TransactionNotMined { tx, chain_id };
    let receipt = chain.receipt(tx).await.map_err(AuthorError::Endpoint)?.ok_or_else(not_mined)?;
    if !receipt.success {
        return Err(AuthorError::TransactionReverted(tx));
    }
    let header = chain.header_by_hash(receipt.block.hash).await.map_err(AuthorError::Endpoint)?;
    let header = header.ok_or_else(not_mined)?;
    let mut filters: BTreeMap<Address, Vec<EventFilter>> = BTreeMap::new();
    let mut tasks = Vec::new();
    for log in &receipt.logs {
        let service = service(chain_id, service_manager.unwrap_or(log.address)).map_err(AuthorError::AvsId)?;
        let known = match filters.entry(service.service_manager) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                entry.insert(event_filters(plugin, &service).await.map_err(AuthorError::EventFilters)?)
            }
        };
        if is_selected(known, log) {
            tasks.push(EventTask::new(log, &header, &service));
        }
    }
    if tasks.is_empty() {
        return Err(AuthorError::NoMatchingEvent { tx, events: receipt.logs.len() });
    }
    Ok(tasks)
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{BlockRef, Bytes};

    use super::super::record::append_task;
    use super::super::tasks::parse;
    use super::*;

    fn log() -> EventLog {
        EventLog {
            address: Address::repeat_byte(0xab),
            topics: vec![B256::repeat_byte(1), B256::repeat_byte(2)],
            data: Bytes::from_static(b"text"),
            block: BlockRef { number: 9, hash: B256::repeat_byte(9) },
            tx: B256::repeat_byte(3),
            index: 4,
        }
    }

    #[test]
    fn a_filter_selects_by_contract_and_first_topic() {
        let selects = |address: u8, topics: &[u8]| {
            let topics0 = topics.iter().map(|byte| B256::repeat_byte(*byte)).collect();
            is_selected(&[EventFilter { address: Address::repeat_byte(address), topics0 }], &log())
        };
        assert!(selects(0xab, &[]) && selects(0xab, &[7, 1]));
        assert!(!selects(0xab, &[2]) && !selects(0xac, &[]));
    }

    #[test]
    fn an_appended_event_is_read_back_unchanged() {
        let header = Header { block: log().block, parent: B256::ZERO, timestamp: 12 };
        let service = service(5, Address::repeat_byte(7)).unwrap();
        let before = "# Only a comment.";
        let text = append_task(before, EventTask::new(&log(), &header, &service).table);
        assert!(text.starts_with(before), "{text}");
        let tasks = parse(&text).unwrap();
        let read = &tasks.tasks[0];
        assert_eq!(read.event.as_ref().unwrap().log(read.task.reference_block), log());
        assert_eq!((&read.task.service, read.task.reference_time), (&service, 12));
    }
}
