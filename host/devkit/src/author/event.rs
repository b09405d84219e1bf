//! A task's contract event in `tasks.toml`, and the transaction that submits its result.

use eigenshift_types::logic::Transaction;
use eigenshift_types::{Address, B256, BlockRef, EventLog};
use serde::Deserialize;
use toml_edit::{Array, Table, value};

use super::bytes::TextOrHex;

/// `[task.event]`: the event from which the plugin creates the task. An event of the AVS's chain is in the task's reference block.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct Event {
    /// The id of a source chain. `None` for the AVS's chain.
    pub chain: Option<u64>,
    /// The event's block on the source chain. `None` for its anchor.
    pub block: Option<u64>,
    #[serde(with = "eigenshift_config::text")]
    address: Address,
    #[serde(default, with = "eigenshift_config::text")]
    topics: Vec<B256>,
    #[serde(default)]
    data: TextOrHex,
    #[serde(default, with = "eigenshift_config::text")]
    tx: B256,
    /// Position among the events of the block.
    #[serde(default)]
    log_index: u32,
}

impl Event {
    pub fn log(&self, block: BlockRef) -> EventLog {
        let Self { address, topics, data, tx, log_index, .. } = self.clone();
        EventLog { address, topics, data: data.0, block, tx, index: log_index }
    }

    /// Converts an event to its entry in `tasks.toml`.
    pub fn table(log: &EventLog) -> Table {
        let topics: Array = log.topics.iter().map(ToString::to_string).collect();
        Table::from_iter([
            ("address", value(log.address.to_string())),
            ("topics", value(topics)),
            ("data", value(log.data.to_string())),
            ("tx", value(log.tx.to_string())),
            ("log-index", value(i64::from(log.index))),
        ])
    }
}

/// `[task.submission]`: the transaction that the plugin returns for the task's result.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Submission {
    #[serde(with = "eigenshift_config::text")]
    pub to: Address,
    pub data: TextOrHex,
}

impl From<Transaction> for Submission {
    fn from(transaction: Transaction) -> Self {
        Self { to: transaction.to, data: TextOrHex(transaction.data) }
    }
}
