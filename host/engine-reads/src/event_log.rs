//! Reads contract events from this node's chain endpoints, one page at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::pace::{Pace, Tolerance};
use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::{Chain, Error, LogQuery};
use eigenshift_env::cache::Cache;
use eigenshift_types::logic::EventFilter;
use eigenshift_types::question::Position;
use eigenshift_types::{B256, BlockRef, EventLog, QuestionId};

use super::bulk::Bulk;
use super::feed::{Event, Feed};
use super::pruned;
use super::source_events::{self, SourceReader};

/// Maximum block range of one query. It must exceed the [`FeedPager::overlap`].
const MAX_SPAN: Tolerance = Tolerance::new(MAX_SPAN_BLOCKS, Duration::from_secs(400));
const MAX_SPAN_BLOCKS: u64 = 500;
/// Enough for two of the largest batches.
const MAX_SEEN_EVENTS: usize = 128;
/// Number of blocks in a query that looks for pruned logs.
const PROBE_SPAN_BLOCKS: u64 = 32;
/// Target number of events per page. Paging keeps memory use independent of the backlog.
pub const PAGE_EVENTS: usize = 1000;
/// After a page of this size, the block range does not grow. It is half of what one read may return.
const LARGE_PAGE_BYTES: usize = 2 << 20;
/// The already scanned blocks that each scan reads again. A load-balanced endpoint may omit events, because one of its servers lacks a
/// block that another already has.
pub const RESCAN: Tolerance = Tolerance::new(OVERLAP, RESCAN_TIME);
const RESCAN_TIME: Duration = Duration::from_secs(60);
/// The part of [`RESCAN`] that every node reads, so that others can rely on it. 64 blocks are 13 minutes on Ethereum.
pub const OVERLAP: u64 = 64;

/// For how many blocks and transactions, and for how long, the events are kept that prove several tasks.
const MAX_SHARED: usize = 8;
const SHARED_LIFETIME_SECONDS: u64 = 2;

/// All matching events from the query's start position to the end of `last_block`, in chain order.
pub struct Page {
    pub events: Vec<Event>,
    pub last_block: u64,
    /// If set, the events up to this block are missing, because the endpoints have pruned them.
    pub last_pruned: Option<u64>,
}

/// Adapts the block range of a query to the density of events, down to a single block.
pub struct FeedPager {
    pager: Pager,
    max_span: Tolerance,
    source_reader: SourceReader,
    /// Set if the events are read only once, and a mistake is permanent: see [`LogQuery::bound`].
    pub bound: Option<BlockRef>,
    /// Selects events of the AVS's chain besides the feed's: see [`LogQuery::open_topics`].
    pub open_topics: Vec<B256>,
}

impl Default for FeedPager {
    fn default() -> Self {
        Self {
            pager: Pager::new(MAX_SPAN_BLOCKS, u64::MAX),
            max_span: MAX_SPAN,
            source_reader: SourceReader::default(),
            bound: None,
            open_topics: Vec::new(),
        }
    }
}

impl FeedPager {
    /// Reads the first page of events from `from` through block `to`, which must be [readable](Feed::readable).
    #[eigenshift_env::boxed]
    pub async fn read(&mut self, chain: &dyn Chain, feed: &Feed, from: Position, to: u64) -> Result<Page, Error> {
        self.pager.walk(Direction::Forward, from.block, to);
        while let Some((first_block, last_block)) = self.pager.page() {
            let span = self.pager.span();
            let read = self.read_blocks(chain, feed, first_block, last_block).await;
            let Some(mut events) = self.pager.record(read)? else { continue };
            let bytes = events.iter().map(|event| LogQuery::bytes_of(&event.log)).sum();
            let max_span = self.max_span.blocks(chain.pace());
            self.pager.resize(next_span(span, max_span, bytes, events.iter().map(|event| event.id.position.block)));
            events.retain(|event| event.id.position >= from && feed.is_in_bounds(&event.log));
            return Ok(Page { events, last_block, last_pruned: None });
        }
        Ok(Page { events: Vec::new(), last_block: to, last_pruned: None })
    }

    /// Like [`FeedPager::read`], but skips pruned blocks. The caller must handle [`Page::last_pruned`].
    pub async fn read_retained(
        &mut self,
        chain: &dyn Chain,
        feed: &Feed,
        from: Position,
        to: u64,
    ) -> Result<Page, Error> {
        if let Some(page) = unless_pruned(self.read(chain, feed, from, to).await)? {
            return Ok(page);
        }
        let (last, page) = Box::pin(pruned::find_end(from.block, to, |block| probe(chain, feed, block, to))).await?;
        let (events, last_block) = page.map_or((Vec::new(), last), |page| (page.events, page.last_block));
        Ok(Page { events, last_block, last_pruned: Some(last) })
    }

    /// How many blocks of the AVS's chain the next scan reads again: the [`RESCAN`], whose minimum counts the blocks of a faster source
    /// chain.
    pub fn overlap(&self, pace: Option<Pace>) -> u64 {
        Tolerance::new((OVERLAP / self.source_reader.ratio.max(1)).max(1), RESCAN_TIME).blocks(pace)
    }

    async fn read_blocks(&mut self, chain: &dyn Chain, feed: &Feed, from: u64, to: u64) -> Result<Vec<Event>, Error> {
        let Some(source) = &feed.source else {
            let mut query = LogQuery::new(feed.filters_in(from, to), from, to);
            query.open_topics.clone_from(&self.open_topics);
            query.bound = self.bound;
            query.is_permanent = self.bound.is_some();
            return Ok(chain.read_logs(&query).await?.into_iter().map(Event::of_own_chain).collect());
        };
        let mut events = self.source_reader.read(chain, source, &feed.filters, from, to).await?;
        events.sort_by_key(|event| event.id);
        Ok(events)
    }
}

/// Reads a short page from the block `from`, at most to the block `to`. None if the endpoints have pruned it.
pub async fn probe(chain: &dyn Chain, feed: &Feed, from: u64, to: u64) -> Result<Option<Page>, Error> {
    let mut pager = FeedPager { pager: Pager::new(PROBE_SPAN_BLOCKS, u64::MAX), ..FeedPager::default() };
    unless_pruned(pager.read(chain, feed, Position::start_of(from), to).await)
}

fn unless_pruned(read: Result<Page, Error>) -> Result<Option<Page>, Error> {
    match read {
        Err(error) if error.is_pruned_logs() => Ok(None),
        read => read.map(Some),
    }
}

/// The block range of the next query. `blocks` has the block number of each event that the last query returned, in order.
///
/// The density of events counts, not their number: a query that ends at the head sees only the start of a flood.
fn next_span(
    span: u64,
    max_span: u64,
    bytes: usize,
    mut blocks: impl DoubleEndedIterator<Item = u64> + ExactSizeIterator,
) -> u64 {
    let count = blocks.len();
    if count < PAGE_EVENTS / 2 {
        return if bytes < LARGE_PAGE_BYTES { (span + span.div_ceil(4)).min(max_span) } else { span };
    }
    let first = blocks.next().unwrap_or_default();
    let occupied = blocks.next_back().unwrap_or(first).saturating_sub(first).saturating_add(1);
    (occupied.saturating_mul(PAGE_EVENTS as u64) / count as u64).clamp(1, span)
}

/// Reads several feeds as one. Its pages do not follow the chain's pace, because voters check the leader's pages with their own.
#[derive(Default)]
pub struct MergedPager(BTreeMap<Option<u64>, FeedPager>);

impl MergedPager {
    /// Like [`FeedPager::read`], or with `skips_pruned` like [`FeedPager::read_retained`]. The page ends where the shortest
    /// page of any feed does.
    #[eigenshift_env::boxed]
    pub async fn read(
        &mut self,
        chain: &dyn Chain,
        feeds: &[Feed],
        from: Position,
        to: u64,
        skips_pruned: bool,
    ) -> Result<Page, Error> {
        let mut last_block = to;
        let mut last_pruned: Option<u64> = None;
        let mut events = Vec::new();
        for feed in feeds.iter().filter(|feed| !feed.is_empty()) {
            let max_span = Tolerance::new(MAX_SPAN_BLOCKS, Duration::ZERO);
            let pager = self.0.entry(feed.chain_id()).or_insert_with(|| FeedPager { max_span, ..FeedPager::default() });
            let page = if skips_pruned {
                pager.read_retained(chain, feed, from, last_block).await?
            } else {
                pager.read(chain, feed, from, last_block).await?
            };
            last_pruned = last_pruned.max(page.last_pruned);
            last_block = page.last_block;
            events.extend(page.events);
        }
        events.retain(|event| event.id.position.block <= last_block);
        events.sort_by_key(|event| event.id);
        Ok(Page { events, last_block, last_pruned: last_pruned.min(Some(last_block)) })
    }
}

/// Looks up individual events.
#[derive(Default)]
pub struct EventFinder {
    /// The events of a block or a transaction, by its hash, and by the head and the period at which they were read.
    shared: Bulk<(B256, B256, u64), QuestionId, Vec<EventLog>, MAX_SHARED>,
    /// The blocks whose events are being read, or could not be: they may be too large, or the request may hang.
    unreadable: Cache<B256, (), MAX_SHARED>,
    /// The events that this node has come across last, perhaps before they had a task. Newer ones evict them.
    seen: Cache<QuestionId, (), MAX_SEEN_EVENTS>,
}

impl EventFinder {
    /// Notes that an event is on chain.
    pub fn note_seen(&self, id: QuestionId) {
        self.seen.put(id, ());
    }

    /// The events of a block that this node knows of without a request.
    pub fn seen_in(&self, block: BlockRef) -> Vec<QuestionId> {
        self.seen.lock().iter().map(|(id, ())| *id).filter(|id| id.block() == block).collect()
    }

    /// Returns an event if it is on the canonical chain. If the receipt of its transaction is unavailable, the event is found only if one
    /// of `feeds` selects it.
    #[eigenshift_env::boxed]
    pub async fn find(
        &self,
        chain: &dyn Chain,
        feeds: &[Feed],
        id: &QuestionId,
        now: Duration,
    ) -> Result<Option<Event>, Error> {
        let mut outcome = Ok(None);
        for feed in feeds.iter().filter(|feed| feed.may_have(id)) {
            let found = match &feed.source {
                Some(source) => source_events::find(chain, source, &feed.filters, id).await,
                None => self.find_log(chain, &feed.filters, id, now).await.map(|log| log.map(Event::of_own_chain)),
            };
            match found {
                Ok(Some(event)) => {
                    self.note_seen(*id);
                    return Ok(Some(event));
                }
                Ok(None) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    async fn find_log(
        &self,
        chain: &dyn Chain,
        filters: &[EventFilter],
        id: &QuestionId,
        now: Duration,
    ) -> Result<Option<EventLog>, Error> {
        let is_wanted = |event: &&EventLog| QuestionId::of_event(event) == *id;
        let block = id.position.block;
        let select = |events: Arc<Vec<EventLog>>| events.iter().find(is_wanted).cloned();
        let head = chain.heads().borrow().block.hash;
        let key = |hash| (hash, head, now.as_secs() / SHARED_LIFETIME_SECONDS);
        let read_block = self.read_block(chain, filters, id.block());
        if let Some(event) = self.shared.get(key(id.block_hash), *id, read_block).await.and_then(select) {
            return Ok(Some(event));
        }
        let read_receipt = async { Some(chain.receipt(id.tx).await.ok()??.logs) };
        if let Some(event) = self.shared.get(key(id.tx), *id, read_receipt).await.and_then(select) {
            return Ok(Some(event));
        }
        // An endpoint may omit logs, so only a fresh receipt shows that an event is missing.
        if let Some(receipt) = chain.receipt(id.tx).await? {
            return Ok(receipt.logs.iter().find(is_wanted).cloned());
        }
        // The endpoint may have dropped only its transaction index. If the logs are pruned too, reading them fails, so
        // the event does not count as missing.
        if block.saturating_add(OVERLAP) > chain.heads().borrow().block.number {
            return Ok(None);
        }
        Ok(chain.read_logs(&LogQuery::new(filters.to_vec(), block, block)).await?.iter().find(is_wanted).cloned())
    }

    async fn read_block(&self, chain: &dyn Chain, filters: &[EventFilter], block: BlockRef) -> Option<Vec<EventLog>> {
        if self.unreadable.lock().put(block.hash, ()).is_some() {
            return None;
        }
        let mut query = LogQuery::new(filters.to_vec(), block.number, block.number);
        query.bound = Some(block);
        let events = chain.read_logs(&query).await;
        if matches!(events, Ok(_) | Err(Error::UnknownBlock(_))) {
            self.unreadable.lock().pop(&block.hash);
        }
        events.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// The next span after a query that found `per_block` events in each of `blocks`.
    fn span_after(span: u64, blocks: Range<u64>, per_block: usize) -> u64 {
        let events: Vec<u64> = blocks.flat_map(|block| std::iter::repeat_n(block, per_block)).collect();
        next_span(span, MAX_SPAN_BLOCKS, 0, events.into_iter())
    }

    #[test]
    fn a_few_large_events_keep_the_span_from_growing() {
        let spans = [LARGE_PAGE_BYTES - 1, LARGE_PAGE_BYTES]
            .map(|bytes| next_span(2, MAX_SPAN_BLOCKS, bytes, [70, 71].into_iter()));
        assert_eq!(spans, [3, 2]);
    }

    #[test]
    fn the_first_block_of_a_flood_limits_the_next_query_to_one_page() {
        assert_eq!(span_after(MAX_SPAN_BLOCKS, 70..71, 500), 2);
    }

    #[test]
    fn one_oversized_page_is_enough_to_find_the_span_of_a_page() {
        assert_eq!(span_after(MAX_SPAN_BLOCKS, 70..91, 500), 2);
        assert_eq!(span_after(MAX_SPAN_BLOCKS, 0..500, 20), 50);
        assert_eq!(span_after(MAX_SPAN_BLOCKS, 70..71, 5_000), 1);
    }

    #[test]
    fn the_span_stays_while_pages_are_at_least_half_full_and_grows_back_after_a_flood() {
        assert_eq!(span_after(50, 0..50, 20), 50);
        assert_eq!(span_after(50, 0..50, 10), 50);
        assert_eq!((0..30).fold(1, |span, _| span_after(span, 0..0, 0)), MAX_SPAN_BLOCKS);
    }

    #[test]
    fn the_overlap_of_a_fast_source_chain_is_bounded_in_its_own_blocks() {
        let mut pager = FeedPager::default();
        for (ratio, overlap) in [(0, OVERLAP), (1, OVERLAP), (6, 10), (48, 1), (120, 1)] {
            pager.source_reader.ratio = ratio;
            assert_eq!(pager.overlap(None), overlap);
        }
    }

    #[test]
    fn with_200_ms_blocks_a_scan_rereads_a_minute_in_one_page() {
        let header = |number, timestamp| eigenshift_chain::Header {
            block: BlockRef { number, hash: B256::ZERO },
            parent: B256::ZERO,
            timestamp,
        };
        let pace = Some(Pace::between(header(0, 0), header(50, 10)));
        assert_eq!(FeedPager::default().overlap(pace), 300);
        assert_eq!(MAX_SPAN.blocks(pace), 2_000);
    }
}
