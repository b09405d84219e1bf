//! The filters with which JSON-RPC clients poll for new blocks and logs.
//!
//! A filter is a cursor into the blocks, so it buffers nothing. It does not report reorgs. It expires when the next block that it would
//! report is pruned. A timeout would not do: clients can advance the chain's clock by days.

use std::collections::VecDeque;

use alloy::rpc::types::{Filter, FilterBlockOption};
use alloy_primitives::{U256, keccak256};
use eigenshift_types::EventLog;

use crate::blocks::{Block, Blocks};

/// A further filter replaces the one that was used least recently.
const MAX_FILTERS: usize = 256;

/// Maximum number of addresses and topics in a filter.
pub(crate) const MAX_FILTER_TERMS: usize = 1000;

/// A poll ends with the block in which it reaches this many changes. The next poll continues there.
const MAX_CHANGES: usize = 10_000;

pub(crate) enum Change<'a> {
    Block(&'a Block),
    Log(&'a Block, &'a EventLog),
}

pub(crate) struct Installed {
    id: U256,
    /// `None` in a filter for blocks.
    pub(crate) logs: Option<Filter>,
    /// The number of the first block that no poll has reported.
    next: u64,
}

#[derive(Default)]
pub(crate) struct Filters {
    /// The most recently used one comes first.
    installed: VecDeque<Installed>,
    count: u64,
}

/// Whether a log has the filter's address and topics.
pub(crate) fn selects(filter: &Filter, log: &EventLog) -> bool {
    filter.matches_address(log.address) && filter.matches_topics(&log.topics)
}

/// Whether a new block is in the filter's range. As in geth, only block numbers limit it, and tags do not.
fn covers(filter: &Filter, number: u64) -> bool {
    let range = filter.get_from_block().unwrap_or(0)..=filter.get_to_block().unwrap_or(u64::MAX);
    matches!(filter.block_option, FilterBlockOption::Range { .. }) && range.contains(&number)
}

impl Filters {
    /// Installs a filter that starts after the newest block. Returns its id, or `None` if it exceeds [`MAX_FILTER_TERMS`].
    pub(crate) fn install(&mut self, logs: Option<Filter>, blocks: &Blocks) -> Option<U256> {
        if let Some(filter) = &logs
            && filter.topics.iter().fold(filter.address.len(), |sum, topic| sum + topic.len()) > MAX_FILTER_TERMS
        {
            return None;
        }
        self.count += 1;
        let head = blocks.head.block;
        // No two chains share a block hash, so a client that outlives its chain does not poll another client's filter.
        let unique = keccak256([head.hash.as_slice(), self.count.to_be_bytes().as_slice()].concat());
        let id = U256::from_be_bytes(unique.0) >> 128_usize;
        self.installed.truncate(MAX_FILTERS - 1);
        self.installed.push_front(Installed { id, logs, next: head.number + 1 });
        Some(id)
    }

    /// Removes a filter, and returns it unless it has expired.
    pub(crate) fn remove(&mut self, id: U256, blocks: &Blocks) -> Option<Installed> {
        let position = self.installed.iter().position(|filter| filter.id == id)?;
        self.installed.remove(position).filter(|filter| filter.next >= blocks.first())
    }

    /// Finds a filter, and marks it as used.
    pub(crate) fn find(&mut self, id: U256, blocks: &Blocks) -> Option<&mut Installed> {
        let filter = self.remove(id, blocks)?;
        self.installed.push_front(filter);
        self.installed.front_mut()
    }
}

impl Installed {
    /// Returns the changes since the previous poll.
    pub(crate) fn poll<'a>(&mut self, blocks: &'a Blocks) -> Vec<Change<'a>> {
        let mut changes = Vec::new();
        while changes.len() < MAX_CHANGES
            && let Some(block) = blocks.by_number(self.next)
        {
            match &self.logs {
                None => changes.push(Change::Block(block)),
                Some(filter) if covers(filter, self.next) => {
                    let selected = block.logs.iter().filter(|log| selects(filter, log));
                    changes.extend(selected.map(|log| Change::Log(block, log)));
                }
                Some(_) => {}
            }
            self.next += 1;
        }
        changes
    }
}
