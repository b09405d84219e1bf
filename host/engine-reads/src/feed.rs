//! The events that an AVS's logic subscribes to, on its own chain and on source chains.

use std::ops::RangeInclusive;
use std::sync::Arc;

use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::logic::{EventFilter, Subscription};
use eigenshift_types::{B256, BlockRef, EventLog, QuestionId};

use super::source_events;

/// A contract event, with its position on the AVS's chain.
#[derive(Clone)]
pub struct Event {
    pub id: QuestionId,
    /// The source chain that has the event. None for the AVS's own chain.
    pub chain_id: Option<u64>,
    pub log: EventLog,
}

impl Event {
    pub const fn of_own_chain(log: EventLog) -> Self {
        Self { id: QuestionId::of_event(&log), chain_id: None, log }
    }

    /// Whether the feed of the event's chain selects it.
    pub fn is_selected(&self, feeds: &[Feed]) -> bool {
        let mut own = feeds.iter().filter(|feed| feed.chain_id() == self.chain_id);
        own.any(|feed| feed.filters.iter().any(|filter| matches(filter, &self.log)) && feed.is_in_bounds(&self.log))
    }
}

/// The id of an event that is located in `block`. `chain_id` is that of [`Event::chain_id`].
pub fn question_of(log: &EventLog, chain_id: Option<u64>, block: BlockRef) -> QuestionId {
    chain_id.map_or_else(|| QuestionId::of_event(log), |chain_id| source_events::question_id(chain_id, log, block))
}

fn has_topic(filter: &EventFilter, topic: Option<&B256>) -> bool {
    filter.topics0.is_empty() || topic.is_some_and(|topic| filter.topics0.contains(topic))
}

fn matches(filter: &EventFilter, log: &EventLog) -> bool {
    filter.address == log.address && has_topic(filter, log.topics.first())
}

/// A range of blocks outside which no event of `filter` counts.
pub fn bounds(filter: &EventFilter, chain_id: Option<u64>, all: &[Subscription]) -> RangeInclusive<u64> {
    let own = || all.iter().filter(|known| known.chain_id == chain_id && known.filter.address == filter.address);
    let covers = |topic: Option<&B256>| own().any(|known| has_topic(&known.filter, topic));
    let is_bounded = covers(filter.topics0.first()) && filter.topics0.iter().all(|topic| covers(Some(topic)));
    let first = own().map(|known| *known.blocks.start()).min().filter(|_| is_bounded);
    let last = own().map(|known| *known.blocks.end()).max().filter(|_| is_bounded);
    first.unwrap_or_default()..=last.unwrap_or(u64::MAX)
}

/// The subscribed events of one chain.
#[derive(Clone, Default)]
pub struct Feed {
    /// None for the AVS's own chain.
    pub source: Option<Arc<SourceChain>>,
    pub filters: Vec<EventFilter>,
    /// Those of other chains have no effect.
    pub subscriptions: Vec<Subscription>,
}

impl Feed {
    pub fn chain_id(&self) -> Option<u64> {
        self.source.as_ref().map(|source| source.id())
    }

    /// Whether a question can be an event of this feed's chain.
    pub fn may_have(&self, id: &QuestionId) -> bool {
        source_events::is_of_chain(id.position.log_index, self.chain_id())
    }

    pub fn is_in_bounds(&self, log: &EventLog) -> bool {
        let all = self.subscriptions.iter();
        let mut own = all.filter(|known| known.chain_id == self.chain_id() && matches(&known.filter, log)).peekable();
        own.peek().is_none() || own.any(|known| known.blocks.contains(&log.block.number))
    }

    /// The filters that may select events in these blocks of the feed's chain. The others need no request.
    pub(crate) fn filters_in(&self, from: u64, to: u64) -> Vec<EventFilter> {
        let overlaps = |filter: &&EventFilter| {
            let blocks = bounds(filter, self.chain_id(), &self.subscriptions);
            *blocks.start() <= to && from <= *blocks.end()
        };
        self.filters.iter().filter(overlaps).cloned().collect()
    }

    pub const fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    /// The last block of the AVS's chain, up to `to`, whose events are all known. It is below `to` while a source chain is behind.
    pub async fn readable(&self, chain: &dyn Chain, to: u64) -> Result<Option<u64>, Error> {
        match &self.source {
            Some(source) => source_events::readable(chain, source, to).await,
            None => Ok(Some(to)),
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, Bytes};

    use super::*;

    fn filter(topics: &[u8]) -> EventFilter {
        EventFilter { address: Address::ZERO, topics0: topics.iter().copied().map(B256::repeat_byte).collect() }
    }

    #[test]
    fn a_subscription_bounds_only_the_events_of_its_chain_and_topics() {
        let subscriptions = vec![
            Subscription { chain_id: None, filter: filter(&[1]), blocks: 10..=20 },
            Subscription { chain_id: Some(10), filter: filter(&[]), blocks: 0..=9 },
        ];
        let feed = Feed { source: None, filters: vec![filter(&[1]), filter(&[1, 2])], subscriptions };
        let is_selected = |(topic, number): (u8, u64)| {
            let block = BlockRef { number, hash: B256::ZERO };
            let topics = vec![B256::repeat_byte(topic)];
            let log = EventLog { address: Address::ZERO, topics, data: Bytes::new(), block, tx: B256::ZERO, index: 0 };
            Event::of_own_chain(log).is_selected(std::slice::from_ref(&feed))
        };
        assert_eq!([(1, 10), (1, 20), (2, 21)].map(is_selected), [true; 3]);
        assert_eq!([(1, 9), (1, 21), (3, 15)].map(is_selected), [false; 3]);
        assert_eq!(feed.filters_in(20, 30), feed.filters);
        assert_eq!(feed.filters_in(21, 30), [filter(&[1, 2])]);
    }
}
