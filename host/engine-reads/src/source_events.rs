//! Gives the events of source chains a position on the AVS's chain.
//!
//! An event is *located* in the first block of the AVS's chain whose [anchor](eigenshift_chain::source) includes it, and gets a synthetic
//! log index there. The ledger thus has one order and one cursor for the questions of all chains. Every node derives the same position from
//! the timestamps of the two chains.

use std::collections::BTreeMap;

use eigenshift_chain::pages::{Direction, Pager};
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::source::search::{boundary, header};
use eigenshift_chain::{Chain, Error, Header, LogQuery};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::question::{Position, SOURCE_FLAG};
use eigenshift_types::{B256, BlockRef, EventLog, QuestionId};

use super::feed::Event;

/// Below [`SOURCE_FLAG`], a synthetic log index has a tag of the chain id, and the low bits of the event's block number and log index. With
/// the transaction hash, these identify the event: one transaction has gas for fewer than 2^18 events.
const TAG_SHIFT: u32 = 27;
const BLOCK_SHIFT: u32 = 18;
/// The number of tags. With 13, Ethereum, Optimism, Base, Arbitrum, Polygon, BNB Chain and Avalanche all have their own.
const TAGS: u64 = 13;

fn prefix(chain_id: u64) -> u32 {
    SOURCE_FLAG | (u32::try_from(chain_id % TAGS).unwrap_or_default() << TAG_SHIFT)
}

/// Whether a question's log index can belong to an event of this source chain, or of the AVS's own chain for `None`.
pub fn is_of_chain(log_index: u32, chain_id: Option<u64>) -> bool {
    chain_id.map_or(log_index < SOURCE_FLAG, |id| log_index >> TAG_SHIFT == prefix(id) >> TAG_SHIFT)
}

/// Equal for the log indexes of one chain's questions.
pub fn chain_tag(log_index: u32) -> u32 {
    log_index.max(SOURCE_FLAG - 1) >> TAG_SHIFT
}

/// The id of the question for an event of a source chain that is located in `block`.
#[must_use]
pub fn question_id(chain_id: u64, log: &EventLog, block: BlockRef) -> QuestionId {
    let low_block = u32::try_from(log.block.number % (1 << (TAG_SHIFT - BLOCK_SHIFT))).unwrap_or_default();
    let log_index = prefix(chain_id) | (low_block << BLOCK_SHIFT) | (log.index % (1 << BLOCK_SHIFT));
    QuestionId { position: Position { block: block.number, log_index }, block_hash: block.hash, tx: log.tx }
}

fn locate(source: &SourceChain, log: EventLog, block: BlockRef) -> Event {
    Event { id: question_id(source.id(), &log, block), chain_id: Some(source.id()), log }
}

/// The earliest timestamp of the AVS's chain whose anchor includes a block of the source chain.
async fn due_time(source: &SourceChain, block: BlockRef) -> Result<u64, Error> {
    let header = source.chain().header_by_hash(block.hash).await?.ok_or(Error::UnknownBlock(block.hash))?;
    Ok(header.timestamp.saturating_add(source.lag().as_secs()))
}

/// The last block of the AVS's chain, up to `to`, whose anchor is known.
pub(crate) async fn readable(chain: &dyn Chain, source: &SourceChain, to: u64) -> Result<Option<u64>, Error> {
    let last = header(chain, to).await?;
    let horizon = source.horizon(last.timestamp).await?;
    if horizon >= last.timestamp {
        return Ok(Some(to));
    }
    Ok(boundary(chain, horizon, None, last).await?.before.map(|header| header.block.number))
}

/// The matching events that are located after the block `before`, up to the block `last`, and the number of
/// source blocks that were searched.
async fn logs_between(
    source: &SourceChain,
    filters: &[EventFilter],
    before: &Header,
    last: &Header,
) -> Result<(Vec<EventLog>, u64), Error> {
    let Some(anchor) = source.anchor(last.timestamp).await? else { return Ok((Vec::new(), 0)) };
    let end = anchor.block.number;
    let from = source.anchor(before.timestamp).await?.map_or(0, |anchor| anchor.block.number.saturating_add(1));
    let blocks = end.saturating_add(1).saturating_sub(from);
    let mut pager = Pager::new(blocks, blocks);
    pager.walk(Direction::Forward, from, end);
    let mut logs = Vec::new();
    while let Some((from, to)) = pager.page() {
        let read = source.chain().read_logs(&LogQuery::new(filters.to_vec(), from, to)).await;
        // The caller splits a longer range, but it cannot split one block of the AVS's chain.
        let read = if last.parent == before.block.hash { read } else { Ok(read?) };
        logs.extend(pager.record(read)?.into_iter().flatten());
    }
    // After a failover, the endpoint may be on another fork.
    if !source.chain().is_canonical(anchor.block).await? {
        return Err(Error::UnknownBlock(anchor.block.hash));
    }
    Ok((logs, blocks))
}

/// Reads the events of a source chain by their location. Remembers the locations in the last range, which the next one overlaps.
#[derive(Default)]
pub(crate) struct SourceReader {
    /// Keyed by the hash of the source chain's block. Valid while `tip` is canonical.
    locations: BTreeMap<B256, BlockRef>,
    tip: Option<BlockRef>,
    /// Source blocks for each block of the AVS's chain in the last range, rounded down.
    pub ratio: u64,
}

impl SourceReader {
    /// Returns the events that are located in the blocks `from` to `to` of the AVS's chain.
    pub async fn read(
        &mut self,
        chain: &dyn Chain,
        source: &SourceChain,
        filters: &[EventFilter],
        from: u64,
        to: u64,
    ) -> Result<Vec<Event>, Error> {
        // The genesis block has no predecessor that would bound its events.
        if to == 0 {
            return Ok(Vec::new());
        }
        let mut low = header(chain, from.saturating_sub(1)).await?;
        let last = header(chain, to).await?;
        let (logs, blocks) = logs_between(source, filters, &low, &last).await?;
        self.ratio = blocks / to.saturating_sub(low.block.number).max(1);
        if let Some(tip) = self.tip.filter(|tip| !logs.is_empty() && *tip != last.block)
            && !chain.is_canonical(tip).await?
        {
            self.locations.clear();
        }
        let mut locations = BTreeMap::new();
        let mut current: Option<Header> = None;
        let mut events = Vec::with_capacity(logs.len());
        for log in logs {
            let hash = log.block.hash;
            let block = match locations.get(&hash).or_else(|| self.locations.get(&hash)) {
                Some(block) => *block,
                None => {
                    let due = due_time(source, log.block).await?;
                    if due <= low.timestamp || due > last.timestamp {
                        return Err(Error::Unavailable(format!(
                            "a reorg has replaced blocks of chain {}",
                            source.id()
                        )));
                    }
                    match current.filter(|current| due <= current.timestamp) {
                        Some(current) => current.block,
                        None => {
                            low = current.unwrap_or(low);
                            current.insert(boundary(chain, due - 1, Some(low), last).await?.after).block
                        }
                    }
                }
            };
            locations.insert(hash, block);
            events.push(locate(source, log, block));
        }
        self.locations = locations;
        self.tip = Some(last.block);
        Ok(events)
    }
}

/// Returns the event of a source chain that has the id `id`. If the receipt of its transaction is unavailable, the event is found only if
/// one of `filters` matches it. Fails while the endpoint has not reached the event's anchor.
pub(crate) async fn find(
    chain: &dyn Chain,
    source: &SourceChain,
    filters: &[EventFilter],
    id: &QuestionId,
) -> Result<Option<Event>, Error> {
    let block = chain.header_by_number(id.position.block).await?;
    let Some(block) = block.filter(|header| header.block == id.block() && header.block.number > 0) else {
        return Ok(None);
    };
    let parent = chain.header_by_hash(block.parent).await?.ok_or(Error::UnknownBlock(block.parent))?;
    if source.anchor(block.timestamp).await?.is_none() {
        return Ok(None);
    }
    let logs = match source.chain().receipt(id.tx).await? {
        Some(receipt) => {
            let due = due_time(source, receipt.block).await?;
            if due <= parent.timestamp || due > block.timestamp {
                return Ok(None);
            }
            receipt.logs
        }
        // The endpoint may have dropped only its transaction index. If the logs are pruned too, reading them fails, so
        // the event does not count as missing.
        None => logs_between(source, filters, &parent, &block).await?.0,
    };
    Ok(logs.into_iter().map(|log| locate(source, log, block.block)).find(|event| event.id == *id))
}

#[cfg(test)]
mod tests {
    use eigenshift_types::{Address, Bytes};

    use super::*;

    fn index(chain_id: u64, number: u64, index: u32) -> u32 {
        let block = BlockRef { number, hash: B256::ZERO };
        let log =
            EventLog { address: Address::ZERO, topics: Vec::new(), data: Bytes::new(), block, tx: B256::ZERO, index };
        question_id(chain_id, &log, block).position.log_index
    }

    #[test]
    fn a_synthetic_log_index_belongs_to_its_chain_alone() {
        let chains = [1, 10, 56, 137, 8453, 42_161, 43_114];
        for chain in chains {
            for log_index in [index(chain, 0, 0), index(chain, u64::MAX, u32::MAX)] {
                assert!(!is_of_chain(log_index, None));
                assert!(chains.iter().all(|other| is_of_chain(log_index, Some(*other)) == (*other == chain)));
            }
            assert!(!is_of_chain(u32::MAX >> 1, Some(chain)));
        }
    }

    #[test]
    fn synthetic_log_indexes_follow_the_order_of_the_source_chain() {
        assert!([index(1, 7, 0), index(1, 7, 200_000), index(1, 8, 0)].is_sorted_by(|a, b| a < b));
    }
}
