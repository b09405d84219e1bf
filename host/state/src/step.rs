//! What `SharedState.sol` asks, and which events answer it.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use alloy_sol_types::SolValue;
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog};

/// A page is full, and a call's events end, with the event that reaches this size.
pub const MAX_PAGE_BYTES: usize = 4 << 20;
/// What an event counts besides its topics and data.
const EVENT_BYTES: usize = 128;

/// Blocks by their numbers, each with its Unix time in seconds.
pub type Timestamps = BTreeMap<u64, (BlockRef, u64)>;

pub(crate) fn bytes_of(event: &EventLog) -> usize {
    EVENT_BYTES + 32 * event.topics.len() + event.data.len()
}

alloy_sol_types::sol! {
    /// The map has `root` after all events before the log `nextLog` of the block `nextBlock`.
    #[derive(Copy, Debug, Default, PartialEq, Eq)]
    struct Checkpoint {
        bytes32 root;
        uint64 nextBlock;
        uint32 nextLog;
    }

    /// `parentHash` is that of the block before the question. `misses` counts the expired steps since the last answer.
    #[derive(Copy, Debug, Default, PartialEq, Eq)]
    struct Step {
        uint32 number;
        Checkpoint start;
        bytes32 parentHash;
        uint8 misses;
    }

    function sharedState() external view returns (Checkpoint checkpoint, uint64 askedBlock);
}

impl Step {
    /// Returns the step in the request of a task for `AvsBase`, if `contract` has asked for one.
    #[must_use]
    pub fn of_request(request: &[u8], contract: Address) -> Option<Self> {
        type Request = (Address, u32, u32, u64, Address, u32, Step);
        let decoded = Request::abi_decode_validate(request).ok()?;
        (decoded.0 == contract && decoded.abi_encoded_size() == request.len()).then_some(decoded.6)
    }
}

/// What a plugin's manifest says about its map. It must be equal on all operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Maximum size of the map's file.
    pub bytes: u64,
    pub events_per_step: u32,
    pub blocks_per_step: u64,
    pub filters: Vec<EventFilter>,
}

/// What a manifest opts into, besides its [`Settings`]. It too must be equal on all operators.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// Whether a full page also takes the remaining events of its last transaction.
    pub whole_transactions: bool,
    /// Whether `step` may read the timestamps of its events' blocks.
    pub timestamps: bool,
    /// The first topics that select an event, whichever contract emits it.
    pub open_topics: Vec<B256>,
}

/// The events of one step, while they are being read.
#[derive(Clone, Debug)]
pub struct Page {
    events: Vec<EventLog>,
    bytes: usize,
    max_events: usize,
    /// Block and log index of the first event that the page does not cover.
    next: (u64, u32),
    /// The page has nothing more from this block on.
    end_block: u64,
    pub(crate) whole_transactions: bool,
    /// Misses do not lower it: after an outage, a large transaction would otherwise take one call for each event.
    pub(crate) events_per_call: usize,
    /// Those that are known so far. `None` if the plugin gets none.
    pub(crate) timestamps: Option<Timestamps>,
}

impl Page {
    /// Begins the page of a step that was asked in `asked_block`. Each miss halves its limits, so that a step which exceeds
    /// the plugin's fuel or time shrinks until it fits.
    #[must_use]
    pub fn new(step: &Step, asked_block: u64, settings: &Settings) -> Self {
        let halved = |limit: u64| limit.checked_shr(step.misses.into()).unwrap_or(0).max(1);
        Self {
            events: Vec::new(),
            bytes: 0,
            max_events: halved(settings.events_per_step.into()) as usize,
            next: (step.start.nextBlock, step.start.nextLog),
            end_block: step.start.nextBlock.saturating_add(halved(settings.blocks_per_step)).min(asked_block),
            whole_transactions: false,
            events_per_call: settings.events_per_step as usize,
            timestamps: None,
        }
    }

    /// Call it before any event is added.
    #[must_use]
    pub fn with_options(self, options: &Options) -> Self {
        let timestamps = options.timestamps.then(Timestamps::new);
        Self { whole_transactions: options.whole_transactions, timestamps, ..self }
    }

    /// The blocks whose events the page may still need. `None` once it is complete.
    #[must_use]
    pub fn unread(&self) -> Option<RangeInclusive<u64>> {
        (self.next.0 < self.end_block).then(|| self.next.0..=self.end_block - 1)
    }

    /// Adds all matching events from the first [unread](Page::unread) block to `last_block`, in chain order.
    pub fn add(&mut self, events: impl IntoIterator<Item = EventLog>, last_block: u64) {
        let Some(unread) = self.unread() else { return };
        let last_block = last_block.min(*unread.end());
        let wanted = self.next..=(last_block, u32::MAX);
        for event in events.into_iter().filter(|event| wanted.contains(&(event.block.number, event.index))) {
            if self.is_full() && event.block.number > self.next.0 {
                break;
            }
            if self.is_full() && self.events.last().is_some_and(|last| last.tx != event.tx) {
                self.end_block = self.next.0;
                return;
            }
            self.bytes += bytes_of(&event);
            self.next = (event.block.number, event.index.saturating_add(1));
            self.events.push(event);
            if self.is_full() && !self.whole_transactions {
                self.end_block = self.next.0;
                return;
            }
        }
        if self.is_full() {
            // The last transaction's block has no further events.
            self.end_block = self.next.0 + 1;
        }
        self.next = self.next.max((self.end_block.min(last_block + 1), 0));
    }

    const fn is_full(&self) -> bool {
        self.events.len() >= self.max_events || self.bytes >= MAX_PAGE_BYTES
    }

    /// The blocks for which the page still needs [`Page::add_timestamp`], in order. Each has at least one of its events.
    #[must_use]
    pub fn missing_timestamps(&self) -> Vec<BlockRef> {
        let Some(known) = &self.timestamps else { return Vec::new() };
        let mut blocks: Vec<BlockRef> =
            self.events.iter().map(|event| event.block).filter(|block| !known.contains_key(&block.number)).collect();
        blocks.dedup();
        blocks
    }

    pub fn add_timestamp(&mut self, block: BlockRef, timestamp: u64) {
        if let Some(known) = &mut self.timestamps {
            known.insert(block.number, (block, timestamp));
        }
    }

    #[must_use]
    pub fn events(&self) -> &[EventLog] {
        &self.events
    }

    /// The response to the step, if the map has `root` after the page's events.
    #[must_use]
    pub fn response(&self, root: B256) -> Bytes {
        Checkpoint { root, nextBlock: self.next.0, nextLog: self.next.1 }.abi_encode().into()
    }
}
