//! The blocks that the development chain keeps.

use std::collections::{HashMap, VecDeque};

use alloy::consensus;
use alloy_primitives::B256;
use eigenshift_types::EventLog;
use eigenshift_types::chain::Header;

use crate::pool::VerifiedTransaction;

pub(crate) struct Block {
    pub(crate) header: Header,
    /// The full header, whose hash is the block hash.
    pub(crate) sealed: consensus::Header,
    pub(crate) transactions: Vec<VerifiedTransaction>,
    pub(crate) logs: Vec<EventLog>,
}

/// The newest blocks.
///
/// Invariant: there is at least one block, block numbers are consecutive, and `by_hash` holds exactly the retained blocks.
pub(crate) struct Blocks {
    pub(crate) head: Header,
    kept: VecDeque<Block>,
    by_hash: HashMap<B256, u64>,
}

impl Blocks {
    pub(crate) fn new(genesis: Header, sealed: consensus::Header) -> Self {
        let mut blocks = Self { head: genesis, kept: VecDeque::new(), by_hash: HashMap::new() };
        blocks.push(Block { header: genesis, sealed, transactions: Vec::new(), logs: Vec::new() });
        blocks
    }

    /// Returns the number of the oldest kept block.
    pub(crate) fn first(&self) -> u64 {
        self.kept.front().map_or(self.head.block.number, |block| block.header.block.number)
    }

    pub(crate) fn by_number(&self, number: u64) -> Option<&Block> {
        let position = number.checked_sub(self.first())?;
        self.kept.get(usize::try_from(position).ok()?)
    }

    pub(crate) fn by_hash(&self, hash: B256) -> Option<&Block> {
        self.by_number(*self.by_hash.get(&hash)?)
    }

    pub(crate) fn push(&mut self, block: Block) {
        self.head = block.header;
        self.by_hash.insert(block.header.block.hash, block.header.block.number);
        self.kept.push_back(block);
    }

    /// Removes and returns the newest block, if it is not the only one.
    pub(crate) fn pop_newest(&mut self) -> Option<Block> {
        let parent = self.kept.iter().rev().nth(1)?.header;
        let block = self.kept.pop_back()?;
        self.by_hash.remove(&block.header.block.hash);
        self.head = parent;
        Some(block)
    }

    /// Removes and returns the oldest block if more than `max` are kept.
    pub(crate) fn pop_beyond(&mut self, max: u64) -> Option<Block> {
        let block = if self.kept.len() as u64 > max { self.kept.pop_front() } else { None }?;
        self.by_hash.remove(&block.header.block.hash);
        Some(block)
    }
}
