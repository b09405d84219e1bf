//! The reader for logs: what it is asked, and how replies are put together.

use std::collections::BTreeMap;

use eigenshift_types::logic::EventFilter;
use eigenshift_types::{B256, BlockRef, EventLog};
use futures::{StreamExt, stream};

use crate::{Error, LogFilter};

/// A read takes at most this many times its limit in memory, besides its result.
const CONCURRENT_FILTERS: usize = 4;
/// What an event counts besides its topics and data.
const EVENT_BYTES: usize = 128;
/// The limit for a single block, which a scan or a step can neither split nor skip. A block of 60 million gas holds a third of it.
pub(crate) const MAX_BLOCK_BYTES: usize = 64 << 20;

pub(crate) const fn event_bytes(topics: usize, data_bytes: usize) -> usize {
    EVENT_BYTES + 32 * topics + data_bytes
}

/// What [`Chain::read_logs`](crate::Chain::read_logs) reads.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogQuery {
    /// An event is selected if it matches any of them.
    pub filters: Vec<EventFilter>,
    /// An event of any contract is also selected if its first topic is one of these.
    pub open_topics: Vec<B256>,
    pub from: u64,
    /// Last block, inclusive.
    pub to: u64,
    /// With more, the read fails with [`Error::TooLarge`]. An event counts its topics, its data and 128 bytes. A single block
    /// may have 64 MiB, unless the read has a `bound` and is not permanent.
    pub max_bytes: usize,
    /// A block at or after `to`, for a result that is signed without being read again. The events are then those of this block's
    /// ancestors, and the last 64 of them are checked against their headers.
    pub bound: Option<BlockRef>,
    /// With `bound`, for a result that cannot be corrected later: those 64 blocks are also checked against their receipts, and
    /// each older block with events must have its canonical hash.
    pub is_permanent: bool,
}

impl LogQuery {
    /// A query without a bound, for at most 4 MiB.
    #[must_use]
    pub const fn new(filters: Vec<EventFilter>, from: u64, to: u64) -> Self {
        Self { filters, open_topics: Vec::new(), from, to, max_bytes: 4 << 20, bound: None, is_permanent: false }
    }

    /// The bytes that an event counts toward `max_bytes`.
    #[must_use]
    pub fn bytes_of(log: &EventLog) -> usize {
        event_bytes(log.topics.len(), log.data.len())
    }

    pub(crate) const fn empty_set(&self) -> LogSet {
        let must_pass = self.from == self.to && (self.bound.is_none() || self.is_permanent);
        LogSet::new(if must_pass { MAX_BLOCK_BYTES } else { self.max_bytes })
    }

    /// Reads each filter with `read`, and merges the results.
    pub(crate) async fn merge<F>(&self, read: impl Fn(LogFilter) -> F) -> Result<Vec<EventLog>, Error>
    where
        F: Future<Output = Result<Vec<EventLog>, Error>>,
    {
        let read =
            |EventFilter { address, topics0 }| read(LogFilter { address, topics0, from: self.from, to: self.to });
        let mut reads = stream::iter(self.filters.clone()).map(read).buffered(CONCURRENT_FILTERS);
        let mut all = self.empty_set();
        while let Some(logs) = reads.next().await {
            all.add(logs?)?;
        }
        Ok(all.into_vec())
    }

    /// Merges the events of the `filters` with those of the `open_topics`.
    pub(crate) fn union(&self, filtered: Vec<EventLog>, open: Vec<EventLog>) -> Result<Vec<EventLog>, Error> {
        let mut all = self.empty_set();
        all.add(filtered)?;
        all.add(open)?;
        Ok(all.into_vec())
    }
}

/// Events in chain order, one for each position.
pub(crate) struct LogSet {
    logs: BTreeMap<(u64, u32), EventLog>,
    bytes: usize,
    max_bytes: usize,
}

impl LogSet {
    pub const fn new(max_bytes: usize) -> Self {
        Self { logs: BTreeMap::new(), bytes: 0, max_bytes }
    }

    /// Fails if the events contradict the known ones, as after a reorg between two replies.
    pub fn add(&mut self, logs: Vec<EventLog>) -> Result<(), Error> {
        for log in logs {
            let position = (log.block.number, log.index);
            let known = self.logs.get(&position);
            if known == Some(&log) {
                continue;
            }
            if known.is_some() || self.of_block(position.0).next().is_some_and(|other| other.block != log.block) {
                return Err(Error::Unavailable(format!("two replies disagree about block {}", position.0)));
            }
            self.bytes += LogQuery::bytes_of(&log);
            if self.bytes > self.max_bytes {
                return Err(Error::TooLarge { max: self.max_bytes, unit: "bytes of events" });
            }
            self.logs.insert(position, log);
        }
        Ok(())
    }

    pub fn of_block(&self, number: u64) -> impl Iterator<Item = &EventLog> {
        self.logs.range((number, 0)..=(number, u32::MAX)).map(|(_, log)| log)
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &EventLog> + ExactSizeIterator {
        self.logs.values()
    }

    pub fn into_vec(self) -> Vec<EventLog> {
        self.logs.into_values().collect()
    }
}
