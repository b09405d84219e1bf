//! What `eigenshift plugin test --record` learns from a real chain and from real hosts. It becomes entries of
//! `tasks.toml`, and the second run of a task gets the same answers.

use std::sync::{Mutex, PoisonError};

use eigenshift_types::{Address, B256, EventLog};
use toml_edit::{Array, Table, value};

use super::exchange::Exchange;
use super::tasks::{Block, Call};

/// A plugin's question for events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogQuery {
    pub address: Address,
    pub topics0: Vec<B256>,
    pub from: u64,
    pub to: u64,
}

#[derive(Clone, Debug)]
pub enum Learned {
    Call(Call),
    Header(Block),
    Logs(LogQuery, Vec<EventLog>),
    Http(Exchange),
}

impl Learned {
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

/// A number as TOML has it.
pub fn number(number: u64) -> toml_edit::Item {
    value(i64::try_from(number).unwrap_or(i64::MAX))
}

/// What was learned for one task.
#[derive(Debug, Default)]
pub struct Notebook(Mutex<Vec<Learned>>);

impl Notebook {
    pub fn add(&self, learned: Learned) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(learned);
    }

    /// Returns the first result of `search`.
    pub fn find<T>(&self, search: impl Fn(&Learned) -> Option<T>) -> Option<T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().find_map(search)
    }

    pub fn entries(&self) -> Vec<(&'static str, Table)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().flat_map(Learned::entries).collect()
    }
}
