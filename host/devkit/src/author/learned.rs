//! The data that `eigenshift plugin test --record` captures from a real chain and real HTTP servers, for `tasks.toml`.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use eigenshift_types::{Address, B256, EventLog};
use toml_edit::{Array, Table, value};

use super::anchor::Anchor;
use super::exchange::Exchange;
use super::tasks::{Block, Call};

/// A plugin's query for event logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogQuery {
    /// The id of a source chain. `None` for the AVS's chain.
    pub chain: Option<u64>,
    pub address: Address,
    pub topics0: Vec<B256>,
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug)]
pub enum CapturedRead {
    Anchor(Anchor),
    Call(Call),
    Header(Block),
    Logs(LogQuery, Vec<EventLog>),
    /// Events of any contract on the AVS's chain.
    OpenLogs(Vec<EventLog>),
    Http(Exchange),
    /// Marks a step of shared state. It may start and end inside a block, so its events keep their positions.
    Step,
}

/// Begins the entry of a read: with the key `chain` for a source chain, and empty for the AVS's chain.
pub fn chain_table(chain: Option<u64>) -> Table {
    chain.map(|id| ("chain", number(id))).into_iter().collect()
}

fn log_table(chain: Option<u64>, log: &EventLog, is_step: bool) -> Table {
    let topics: Array = log.topics.iter().map(ToString::to_string).collect();
    let mut table = chain_table(chain);
    table.insert("address", value(log.address.to_string()));
    table.insert("topics", value(topics));
    table.insert("data", value(log.data.to_string()));
    table.insert("block", number(log.block.number));
    // These identify a source chain's event. Those of the AVS's chain need them only in a step.
    if chain.is_some() || is_step {
        table.insert("tx", value(log.tx.to_string()));
        table.insert("log-index", number(log.index.into()));
    }
    table
}

/// Converts to a TOML integer, saturating at `i64::MAX`.
pub fn number(number: u64) -> toml_edit::Item {
    value(i64::try_from(number).unwrap_or(i64::MAX))
}

/// Everything that was captured for one task.
#[derive(Debug, Default)]
pub struct CapturedReads(Mutex<Vec<CapturedRead>>);

impl CapturedReads {
    pub fn add(&self, captured: CapturedRead) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(captured);
    }

    /// Returns the first value that `search` finds among the captured reads.
    pub fn find<T>(&self, search: impl Fn(&CapturedRead) -> Option<T>) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(search)
    }

    /// The entries for `[[task]]`, each with the name of its table.
    pub fn entries(&self) -> Vec<(&'static str, Table)> {
        let is_step = self.find(|read| matches!(read, CapturedRead::Step).then_some(())).is_some();
        let mut entries = Vec::new();
        // Queries may overlap. A replay needs each event once, in chain order.
        let mut events = BTreeMap::new();
        for read in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            match read {
                CapturedRead::Anchor(anchor) => entries.push(("anchor", anchor.table())),
                CapturedRead::Call(call) => entries.push(("call", call.table())),
                CapturedRead::Header(block) => entries.push(("header", block.table())),
                CapturedRead::Logs(query, logs) => {
                    for log in logs {
                        events.insert((query.chain, log.block.number, log.index), log_table(query.chain, log, is_step));
                    }
                }
                CapturedRead::OpenLogs(logs) => {
                    for log in logs {
                        events.insert((None, log.block.number, log.index), log_table(None, log, is_step));
                    }
                }
                CapturedRead::Http(exchange) => entries.push(("http", exchange.table())),
                CapturedRead::Step => {}
            }
        }
        entries.extend(events.into_values().map(|table| ("log", table)));
        entries
    }
}
