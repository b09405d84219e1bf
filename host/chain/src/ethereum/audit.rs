//! Checks the events that an endpoint has returned against headers and receipts, which its index of logs does not produce.
//!
//! Servers lag and forks differ at the end of the chain, so the blocks there are checked even if the reply has no event in them. A
//! bloom filter has false positives, so a match only selects the blocks that are read again. Older blocks without events are not
//! checked: the cost would follow the blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

use alloy::eips::BlockId;
use alloy::providers::Provider;
use alloy::rpc::types::Log as RpcLog;
use alloy_primitives::{B256, Bloom, Keccak256};
use alloy_sol_types::SolValue;
use eigenshift_types::{BlockRef, CollectTree, EventLog};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use lru::LruCache;
use serde::Deserialize;

use super::EthereumChain;
use super::convert::{self, request_error};
use super::logs::{Fetched, MIN_CAP};
use super::replies::{BLOCK_RECEIPTS, GET_LOGS, is_request_at_fault};
use super::scans::Query;
use crate::logs::{LogSet, MAX_BLOCK_BYTES, event_bytes};
use crate::{Error, Header, LogQuery};

const RECENT_BLOCKS: u64 = 64;
const CONCURRENT_REQUESTS: usize = 8;
/// How many blocks' receipts an AVS's scans, or its plugin, read at once. Anybody can make those 64 MiB.
pub(super) const CONCURRENT_BLOCKS: usize = 2;
const MAX_CONFIRMED: NonZeroUsize = NonZeroUsize::new(1024).unwrap();
const MAX_OMITTED: usize = 1024;

/// The ancestors of a query's bound that lie in its range, among the last [`RECENT_BLOCKS`]. Keyed by number.
pub(super) type Recent = BTreeMap<u64, (BlockRef, Bloom)>;

/// What earlier audits of a connection have found.
pub(super) struct Findings {
    /// By the block's hash and the filter's digest.
    confirmed: LruCache<(B256, B256), Confirmed>,
    /// Blocks in which an endpoint has omitted events. They are checked however old they become.
    omitted: BTreeSet<u64>,
}

/// The events of a block, as a second read has shown them.
#[derive(Clone, Copy)]
struct Confirmed {
    digest: B256,
    is_from_receipts: bool,
}

impl Default for Findings {
    fn default() -> Self {
        Self { confirmed: LruCache::new(MAX_CONFIRMED), omitted: BTreeSet::new() }
    }
}

#[derive(Deserialize)]
struct ReceiptLogs {
    logs: Vec<RpcLog>,
}

/// The matching logs of the receipts so far, and the bloom filter of all their logs.
#[derive(Default)]
struct Selection {
    logs: Vec<RpcLog>,
    bytes: usize,
    bloom: Bloom,
}

impl Selection {
    fn add(&mut self, filter: &Query, block: BlockRef, receipt: ReceiptLogs) -> Result<(), Error> {
        for log in receipt.logs {
            // A transaction's receipt follows it into another block.
            if log.block_hash != Some(block.hash) {
                return Err(Error::UnknownBlock(block.hash));
            }
            self.bloom.accrue_log(&log.inner);
            if filter.selects(log.address(), log.topic0()) {
                // The endpoint chooses how many receipts the block has.
                self.bytes += event_bytes(log.inner.data.topics().len(), log.inner.data.data.len());
                if self.bytes > MAX_BLOCK_BYTES {
                    return Err(Error::TooLarge { max: MAX_BLOCK_BYTES, unit: "bytes of events" });
                }
                self.logs.push(log);
            }
        }
        Ok(())
    }
}

impl EthereumChain {
    /// Follows parent hashes, so the blocks are the bound's ancestors whichever fork an endpoint is on. Polls have cached most.
    pub(super) async fn recent_blocks(&self, bound: BlockRef, query: &LogQuery) -> Result<Recent, Error> {
        let first = query.from.max(bound.number.saturating_sub(RECENT_BLOCKS - 1));
        let mut recent = Recent::new();
        let mut hash = bound.hash;
        for number in (first..=bound.number).rev().take_while(|_| first <= query.to) {
            if number < bound.number && self.connection.headers.find(hash).is_none() {
                let next = (first..=number).rev().take(CONCURRENT_REQUESTS);
                join_all(next.map(|number| self.fetch_header(BlockId::number(number)))).await;
            }
            let (header, bloom) = self.header_with_bloom(hash).await?;
            if number <= query.to {
                recent.insert(number, (header.block, bloom));
            }
            hash = header.parent;
        }
        Ok(recent)
    }

    async fn header_with_bloom(&self, hash: B256) -> Result<(Header, Bloom), Error> {
        self.read_by_hash(hash).await?;
        self.connection.headers.find_with_bloom(hash).ok_or(Error::UnknownBlock(hash))
    }

    /// Bypasses the cache, from which old headers would evict the recent ones.
    async fn old_block(&self, number: u64) -> Result<(BlockRef, Bloom), Error> {
        let block = self.provider.get_block(BlockId::number(number)).hashes().await.map_err(request_error)?;
        let block = block.filter(|block| block.header.inner.number == number);
        let block = block.ok_or_else(|| Error::Unavailable(format!("the endpoint does not have block {number}")))?;
        Ok((convert::header(&block).block, block.header.inner.logs_bloom))
    }

    pub(super) async fn require_canonical(&self, block: BlockRef) -> Result<(), Error> {
        if self.check_canonical(block).await? { Ok(()) } else { Err(Error::UnknownBlock(block.hash)) }
    }

    /// Returns the error for a reply that contradicts another. After a reorg both may be right, which only a bound rules out.
    pub(super) async fn blame(&self, endpoint: usize, query: &LogQuery, why: String) -> Error {
        let Some(bound) = query.bound else { return Error::Unavailable(format!("it {why}, or there was a reorg")) };
        self.require_canonical(bound).await.err().unwrap_or_else(|| self.transport.failover().distrust(endpoint, why))
    }

    /// Fails if the events of `filter` are wrong, and makes the endpoint that has served them the last choice.
    #[eigenshift_env::boxed]
    pub(super) async fn audit<'a>(
        &'a self,
        filter: &'a Query,
        fetched: &'a Fetched,
        query: &'a LogQuery,
        recent: &'a Recent,
    ) -> Result<(), Error> {
        let omitted: BTreeSet<u64> =
            self.connection.findings.lock().omitted.range(filter.from..=filter.to).copied().collect_tree();
        let with_events = fetched.logs.iter().map(|log| log.block.number).filter(|_| query.is_permanent);
        let numbers: BTreeSet<u64> = with_events.chain(omitted.clone()).chain(recent.keys().copied()).collect_tree();
        let omitted = &omitted;
        let check = |number| async move {
            let (block, bloom) =
                if let Some(known) = recent.get(&number) { *known } else { self.old_block(number).await? };
            let served: Vec<&EventLog> = fetched.logs.of_block(number).collect();
            let is_suspect = (recent.contains_key(&number) || omitted.contains(&number))
                && if served.is_empty() { filter.may_match(&bloom) } else { query.is_permanent };
            let why = if served.first().is_some_and(|log| log.block != block) {
                format!("returned an event of block {number} from another fork")
            } else if is_suspect && !self.confirms(filter, block, &served, query.is_permanent).await? {
                let mut findings = self.connection.findings.lock();
                findings.omitted.insert(number);
                if findings.omitted.len() > MAX_OMITTED {
                    findings.omitted.pop_first();
                }
                format!("omitted or altered an event of block {number}")
            } else {
                return Ok(());
            };
            let endpoint = fetched.served_by.range(..=number).next_back().map_or(0, |(_, endpoint)| *endpoint);
            Err(self.blame(endpoint, query, why).await)
        };
        stream::iter(numbers).map(check).buffered(CONCURRENT_REQUESTS).try_collect().await
    }

    /// Whether a block has exactly these events. A server that lacks the block refuses its hash, but cuts a range short.
    async fn confirms(
        &self,
        filter: &Query,
        block: BlockRef,
        served: &[&EventLog],
        prefers_receipts: bool,
    ) -> Result<bool, Error> {
        let served_digest = digest(served.iter().copied());
        let known = self.connection.findings.lock().confirmed.get(&(block.hash, filter.digest())).copied();
        if known.is_some_and(|known| known.digest == served_digest && (known.is_from_receipts || !prefers_receipts)) {
            return Ok(true);
        }
        // A reply from the endpoint's index must not overrule what receipts have shown.
        let prefers_receipts = prefers_receipts || known.is_some_and(|known| known.is_from_receipts);
        let from_receipts = match served.len() {
            // A reply by hash may be cut too.
            MIN_CAP.. => Some(self.read_receipts(filter, block).await?),
            _ if prefers_receipts => match self.block_receipts(filter, block).await? {
                Ok(logs) => Some(logs),
                Err(Error::Refused { .. } | Error::TooLarge { .. }) => None,
                Err(_) => Some(self.read_receipts(filter, block).await?),
            },
            _ => None,
        };
        let logs = match from_receipts {
            Some(logs) => logs,
            None => match self.transport.request(GET_LOGS, [filter.events().at_block_hash(block.hash)]).await {
                (_, Err(error)) if is_request_at_fault(&error) => self.read_receipts(filter, block).await?,
                (endpoint, reply) => {
                    let logs = convert::logs(reply.map_err(request_error)?, filter);
                    let logs = logs.map_err(|why| self.transport.failover().distrust(endpoint, why))?;
                    self.note_confirmed(filter, block, &logs, false);
                    logs
                }
            },
        };
        Ok(digest(&logs) == served_digest)
    }

    fn note_confirmed(&self, filter: &Query, block: BlockRef, logs: &[EventLog], is_from_receipts: bool) {
        // A reply by hash that has events may have been cut.
        if is_from_receipts || logs.is_empty() {
            let confirmed = Confirmed { digest: digest(logs), is_from_receipts };
            self.connection.findings.lock().confirmed.put((block.hash, filter.digest()), confirmed);
        }
    }

    /// Returns all events of a block whose reply may have been cut, or none if the `known` ones are all.
    pub(super) async fn complete_block(
        &self,
        filter: &Query,
        block: BlockRef,
        known: &LogSet,
    ) -> Result<Vec<EventLog>, Error> {
        let confirmed = self.connection.findings.lock().confirmed.get(&(block.hash, filter.digest())).copied();
        if confirmed.is_some_and(|confirmed| confirmed.digest == digest(known.of_block(block.number))) {
            return Ok(Vec::new());
        }
        self.read_receipts(filter, block).await
    }

    /// Reads a single block from its receipts, if it may have been refused for the number of its events.
    pub(super) async fn read_refused_block(&self, filter: &Query, refusal: Error) -> Result<Vec<EventLog>, Error> {
        if refusal.is_pruned_logs() {
            return Err(refusal);
        }
        match self.old_block(filter.from).await {
            Ok((block, bloom)) if filter.may_match(&bloom) => self.read_receipts(filter, block).await,
            _ => Err(refusal),
        }
    }

    /// The inner error says why `eth_getBlockReceipts` has returned no receipts. Other methods may still work.
    async fn block_receipts(&self, filter: &Query, block: BlockRef) -> Result<Result<Vec<EventLog>, Error>, Error> {
        let _permit = self.receipt_reads.acquire().await;
        let (endpoint, reply) =
            self.transport.request::<_, Option<Vec<ReceiptLogs>>>(BLOCK_RECEIPTS, [block.hash]).await;
        let receipts = match reply {
            Ok(Some(receipts)) => receipts,
            Ok(None) => return Ok(Err(Error::Unavailable(format!("it lacks the receipts of block {}", block.number)))),
            Err(error) => return Ok(Err(request_error(error))),
        };
        let mut selection = Selection::default();
        receipts.into_iter().try_for_each(|receipt| selection.add(filter, block, receipt))?;
        self.finish(filter, block, selection, endpoint).await.map(Ok)
    }

    async fn read_receipts(&self, filter: &Query, block: BlockRef) -> Result<Vec<EventLog>, Error> {
        if let Ok(logs) = self.block_receipts(filter, block).await? {
            return Ok(logs);
        }
        let _permit = self.receipt_reads.acquire().await;
        let body = self.provider.get_block(BlockId::hash(block.hash)).hashes().await.map_err(request_error)?;
        let transactions: Vec<B256> = body.ok_or(Error::UnknownBlock(block.hash))?.transactions.hashes().collect();
        let read = |tx: B256| self.transport.request::<_, Option<ReceiptLogs>>("eth_getTransactionReceipt", [tx]);
        let mut replies = stream::iter(transactions).map(read).buffered(CONCURRENT_REQUESTS);
        let mut selection = Selection::default();
        let mut served_by = 0;
        while let Some((endpoint, reply)) = replies.next().await {
            let missing = || Error::Unavailable(format!("it lacks a receipt of block {}", block.number));
            selection.add(filter, block, reply.map_err(request_error)?.ok_or_else(missing)?)?;
            served_by = endpoint;
        }
        self.finish(filter, block, selection, served_by).await
    }

    /// Returns the matching events of a block's receipts, which must account for every bit of its bloom filter.
    async fn finish(
        &self,
        filter: &Query,
        block: BlockRef,
        selection: Selection,
        endpoint: usize,
    ) -> Result<Vec<EventLog>, Error> {
        let (_, expected) = self.header_with_bloom(block.hash).await?;
        // Some chains set all bits instead of computing them.
        let logs = if selection.bloom.contains(&expected) || expected == Bloom::repeat_byte(0xff) {
            convert::logs(selection.logs, filter)
        } else {
            Err(format!("returned receipts of block {} that lack events", block.number))
        };
        let logs = logs.map_err(|why| self.transport.failover().distrust(endpoint, why))?;
        self.note_confirmed(filter, block, &logs, true);
        Ok(logs)
    }
}

/// Identifies the events of one block.
fn digest<'a>(logs: impl IntoIterator<Item = &'a EventLog>) -> B256 {
    let mut hasher = Keccak256::new();
    for log in logs {
        hasher.update((log.address, log.tx, log.index, log.topics.clone(), log.data.clone()).abi_encode());
    }
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, Log};

    use super::*;

    #[test]
    fn the_receipts_of_one_block_take_bounded_memory() {
        let block = BlockRef { number: 1, hash: B256::ZERO };
        let filter = Query { addresses: BTreeSet::new(), topics0: BTreeSet::new(), from: 1, to: 1 };
        let inner = Log::new_unchecked(Address::ZERO, Vec::new(), vec![0_u8; MAX_BLOCK_BYTES / 64].into());
        let log = RpcLog { inner, block_hash: Some(block.hash), ..RpcLog::default() };
        let mut selection = Selection::default();
        let added = (0..64).try_for_each(|_| selection.add(&filter, block, ReceiptLogs { logs: vec![log.clone()] }));
        assert!(matches!(added, Err(Error::TooLarge { .. })), "{added:?}");
        assert_eq!(selection.logs.len(), 63);
    }
}
