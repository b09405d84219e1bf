//! Combines the event scans that a connection's AVSs repeat at each block into one query.
//!
//! The query rereads the whole range at each head, so logs that an endpoint omitted once are found the next time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use alloy::rpc::types::Filter;
use alloy_primitives::{Address, B256, Bloom, BloomInput, Keccak256};
use eigenshift_types::{CollectTree, EventLog};

use crate::pace::{Pace, Tolerance};
use crate::{LogFilter, LogQuery};

/// Scans that begin further behind the head are not combined.
const MAX_DEPTH: Tolerance = Tolerance::new(160, Duration::from_secs(150));
const MAX_FILTERS: usize = 64;
/// How long an unused filter stays in the query.
const FILTER_TTL: Duration = Duration::from_secs(60);
/// How long scans stay separate after the query has failed, for example because one AVS is flooded with events.
const SUSPENSION: Duration = Duration::from_secs(60);

/// A [`LogFilter`] for several contracts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Query {
    /// Empty for all contracts.
    pub addresses: BTreeSet<Address>,
    /// Empty for all events.
    pub topics0: BTreeSet<B256>,
    pub from: u64,
    pub to: u64,
}

impl Query {
    pub fn of(filter: &LogFilter) -> Self {
        let topics0 = filter.topics0.iter().copied().collect_tree();
        let addresses = [filter.address].into_iter().collect_tree();
        Self { addresses, topics0, from: filter.from, to: filter.to }
    }

    pub fn of_open_topics(query: &LogQuery) -> Self {
        let topics0 = query.open_topics.iter().copied().collect_tree();
        Self { addresses: BTreeSet::new(), topics0, from: query.from, to: query.to }
    }

    /// The request for these events, without blocks.
    pub fn events(&self) -> Filter {
        let addresses: Vec<Address> = self.addresses.iter().copied().collect();
        let topics0: Vec<B256> = self.topics0.iter().copied().collect();
        Filter::new().address(addresses).event_signature(topics0)
    }

    /// Identifies the selection of events, whatever the blocks.
    pub fn digest(&self) -> B256 {
        let mut hasher = Keccak256::new();
        self.addresses.iter().for_each(|address| hasher.update(address));
        self.topics0.iter().for_each(|topic| hasher.update(topic));
        hasher.update(self.addresses.len().to_be_bytes());
        hasher.finalize()
    }

    pub fn selects(&self, address: Address, topic0: Option<&B256>) -> bool {
        (self.addresses.is_empty() || self.addresses.contains(&address))
            && (self.topics0.is_empty() || topic0.is_some_and(|topic| self.topics0.contains(topic)))
    }

    pub fn matches(&self, log: &EventLog) -> bool {
        self.selects(log.address, log.topics.first()) && (self.from..=self.to).contains(&log.block.number)
    }

    /// Whether a block with this bloom filter may have a selected event.
    pub fn may_match(&self, bloom: &Bloom) -> bool {
        let has = |bytes: &[u8]| bloom.contains_input(BloomInput::Raw(bytes));
        (self.addresses.is_empty() || self.addresses.iter().any(|address| has(address.as_slice())))
            && (self.topics0.is_empty() || self.topics0.iter().any(|topic| has(topic.as_slice())))
    }

    fn covers(&self, other: &Self) -> bool {
        self.addresses.is_superset(&other.addresses)
            && self.from <= other.from
            && other.to <= self.to
            && (self.topics0.is_empty() || (!other.topics0.is_empty() && self.topics0.is_superset(&other.topics0)))
    }
}

#[derive(Default)]
pub(super) struct Scans {
    filters: BTreeMap<(Address, Vec<B256>), Usage>,
    /// The query for the head at which it ends.
    query: Option<Query>,
    suspended_until: Duration,
}

struct Usage {
    /// The head at the first use. A filter counts as a repeated scan at any other head.
    first_head: u64,
    from: u64,
    at: Duration,
}

impl Scans {
    /// Notes a scan. Returns the combined query that covers it, or `None` if it needs a request of its own.
    pub fn plan(&mut self, filter: &LogFilter, head: u64, pace: Option<Pace>, now: Duration) -> Option<Query> {
        let oldest = head.saturating_sub(MAX_DEPTH.blocks(pace));
        // A single block is read to verify an event, and a retry must reach the endpoint.
        if filter.from < oldest || filter.from >= filter.to {
            return None;
        }
        self.filters.retain(|_, usage| usage.from >= oldest && now.saturating_sub(usage.at) < FILTER_TTL);
        let key = (filter.address, filter.topics0.clone());
        let first_head = self.filters.remove(&key).map_or(head, |usage| usage.first_head);
        if self.filters.len() < MAX_FILTERS {
            self.filters.insert(key, Usage { first_head, from: filter.from, at: now });
        }
        if first_head == head || self.filters.len() < 2 || now < self.suspended_until {
            return None;
        }
        let wanted = Query::of(filter);
        if !self.query.as_ref().is_some_and(|query| query.to == head && query.covers(&wanted)) {
            self.query = Some(self.combine(head));
        }
        self.query.clone().filter(|query| query.covers(&wanted))
    }

    fn combine(&self, head: u64) -> Query {
        let wants_all = self.filters.keys().any(|(_, topics0)| topics0.is_empty());
        let topics0 = self.filters.keys().flat_map(|(_, topics0)| topics0).copied();
        Query {
            addresses: self.filters.keys().map(|(address, _)| *address).collect_tree(),
            topics0: if wants_all { BTreeSet::new() } else { topics0.collect_tree() },
            from: self.filters.values().map(|usage| usage.from).fold(head, u64::min),
            to: head,
        }
    }

    pub fn suspend(&mut self, now: Duration) {
        self.suspended_until = now.saturating_add(SUSPENSION);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_scans_get_one_query_except_for_a_minute_after_a_failure() {
        let plan = |scans: &mut Scans, head: u64| {
            [(1, vec![B256::ZERO]), (2, vec![])].map(|(address, topics0)| {
                let filter = LogFilter { address: Address::repeat_byte(address), topics0, from: head - 64, to: head };
                scans.plan(&filter, head, None, Duration::from_secs(head * 12))
            })
        };
        let mut scans = Scans::default();
        assert_eq!(plan(&mut scans, 100), [None, None]);
        let addresses = BTreeSet::from([1, 2].map(Address::repeat_byte));
        let query = Some(Query { addresses, topics0: BTreeSet::new(), from: 36, to: 101 });
        assert_eq!(plan(&mut scans, 101), [query.clone(), query]);
        scans.suspend(Duration::from_secs(101 * 12));
        assert_eq!(plan(&mut scans, 105), [None, None]);
        assert!(plan(&mut scans, 106).iter().all(Option::is_some));
    }
}
