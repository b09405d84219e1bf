//! Headers, log filters, transaction requests and receipts: the records that the chain client and the development chain share.

use alloy_primitives::{Address, B256, Bytes, U256};
use serde::{Deserialize, Serialize};

use crate::{BlockRef, EventLog};

/// The fields of a block's header that EigenShift uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub block: BlockRef,
    pub parent: B256,
    /// Unix seconds. Never below the parent's timestamp.
    pub timestamp: u64,
}

/// Selects the events of one contract in a range of blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogFilter {
    pub address: Address,
    /// Hashes of event signatures. An event matches if its first topic is in this list. An empty list selects all
    /// events.
    pub topics0: Vec<B256>,
    pub from: u64,
    /// Last block, inclusive.
    pub to: u64,
}

impl LogFilter {
    #[must_use]
    pub fn matches(&self, log: &EventLog) -> bool {
        let signature = log.topics.first();
        log.address == self.address
            && (self.from..=self.to).contains(&log.block.number)
            && (self.topics0.is_empty() || signature.is_some_and(|topic| self.topics0.contains(topic)))
    }
}

/// A transaction before it has a nonce, fees and a signature.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionRequest {
    /// The contract to call. `None` deploys a new contract.
    pub to: Option<Address>,
    /// Calldata, or init code with constructor arguments.
    pub data: Bytes,
    /// Wei that the transaction transfers.
    pub value: U256,
    /// Gas limit. `None` uses an estimate with a margin.
    pub gas: Option<u64>,
}

impl TransactionRequest {
    /// Creates a contract call that transfers no value.
    #[must_use]
    pub fn call(to: Address, data: impl Into<Bytes>) -> Self {
        Self { to: Some(to), data: data.into(), ..Self::default() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub tx: B256,
    pub block: BlockRef,
    /// False if the transaction reverted. A reverted transaction is in the block too, and it uses up its nonce.
    pub success: bool,
    /// Address of the contract that the transaction deployed.
    pub contract: Option<Address>,
    /// Wei that the sender paid for gas and, on a rollup, for the transaction's data on Ethereum.
    pub fee: U256,
    pub logs: Vec<EventLog>,
}
