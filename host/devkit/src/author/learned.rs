//! The data that `eigenshift plugin test --record` captures from a real chain and real HTTP servers. It is written to `tasks.toml`, and
//! replayed in a task's second run.

use std::sync::{Mutex, PoisonError};

use eigenshift_types::{Address, B256, EventLog};
use toml_edit::{Array, Table, value};

use super::exchange::Exchange;
use super::tasks::{Block, Call};

/// A plugin's query for event logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogQuery {
    pub address: Address,
    pub topics0: Vec<B256>,
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug)]
pub enum CapturedRead {
    Call(Call),
    Header(Block),
    Logs(LogQuery, Vec<EventLog>),
    Http(Exchange),
}

impl CapturedRead {
    /// The entries for `[[task]]`, each with the name of its table.
    pub fn entries(&self) -> Vec<(&'static str, Table)> {
        match self {
            Self::Call(call) => vec![("call", call.table())],
            Self::Header(block) => vec![("header", block.table())],
            Self::Logs(_, logs) => logs.iter().map(|log| ("log", log_table(log))).collect(),
            Self::Http(exchange) => vec![("http", exchange.table())],
        }
    }
}

fn log_table(log: &EventLog) -> Table {
    let topics: Array = log.topics.iter().map(ToString::to_string).collect();
    let mut table = Table::new();
    table.insert("address", value(log.address.to_string()));
    table.insert("topics", value(topics));
    table.insert("data", value(log.data.to_string()));
    table.insert("block", number(log.block.number));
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

    pub fn entries(&self) -> Vec<(&'static str, Table)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().flat_map(CapturedRead::entries).collect()
    }
}
