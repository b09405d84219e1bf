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
use alloy_primitives::{B256, Bloom};
use eigenshift_types::{BlockRef, CollectTree, EventLog};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use lru::LruCache;
use serde::Deserialize;

use super::EthereumChain;
use super::convert::{self, request_error};
use super::logs::Fetched;
use super::replies::{GET_LOGS, is_request_at_fault};
use super::scans::Query;
use crate::{Error, Header, LogQuery};

const RECENT_BLOCKS: u64 = 64;
const CONCURRENT_HEADERS: u64 = 8;
const CONCURRENT_RECEIPTS: usize = 8;
const MAX_CONFIRMED: NonZeroUsize = NonZeroUsize::new(1024).unwrap();
const MAX_OMITTED: usize = 1024;

/// The ancestors of a query's bound that lie in its range, among the last [`RECENT_BLOCKS`]. Keyed by number.
pub(super) type Recent = BTreeMap<u64, (BlockRef, Bloom)>;

/// What earlier audits of a connection have found.
pub(super) struct Findings {
    /// The number of events in a block, by its hash, the filter's digest, and whether receipts have shown it.
    confirmed: LruCache<(B256, B256, bool), usize>,
    /// Blocks in which an endpoint has omitted events. They are checked however old they become.
    omitted: BTreeSet<u64>,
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

impl EthereumChain {
    /// Follows parent hashes, so the blocks are the bound's ancestors whichever fork an endpoint is on. Polls have cached most.
    pub(super) async fn recent_blocks(&self, bound: BlockRef, query: &LogQuery) -> Result<Recent, Error> {
        let first = query.from.max(bound.number.saturating_sub(RECENT_BLOCKS - 1));
        let mut recent = Recent::new();
        let mut hash = bound.hash;
        for number in (first..=bound.number).rev().take_while(|_| first <= query.to) {
            if number < bound.number && self.connection.headers.find(hash).is_none() {
                let next = (first..=number).rev().take(CONCURRENT_HEADERS as usize);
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
        let find = |number| async move {
            if let Some(known) = recent.get(&number) { Ok(*known) } else { self.old_block(number).await }
        };
        let mut blocks = stream::iter(numbers).map(find).buffered(CONCURRENT_HEADERS as usize);
        while let Some((block, bloom)) = blocks.try_next().await? {
            let number = block.number;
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
                continue;
            };
            let endpoint = fetched.served_by.range(..=number).next_back().map_or(0, |(_, endpoint)| *endpoint);
            return Err(self.blame(endpoint, query, why).await);
        }
        Ok(())
    }

    /// Whether a block has exactly these events. A server that lacks the block refuses its hash, but cuts a range short.
    async fn confirms(
        &self,
        filter: &Query,
        block: BlockRef,
        served: &[&EventLog],
        prefers_receipts: bool,
    ) -> Result<bool, Error> {
        let key = (block.hash, filter.digest(), prefers_receipts);
        if served.is_empty() && self.connection.findings.lock().confirmed.get(&key) == Some(&0) {
            return Ok(true);
        }
        let receipts = if prefers_receipts { self.block_receipts(block).await? } else { None };
        let logs = match receipts {
            Some(receipts) => self.select(filter, block, receipts).await?,
            None => {
                let request = [filter.events().at_block_hash(block.hash)];
                match self.transport.request(GET_LOGS, request).await.1 {
                    Err(error) if is_request_at_fault(&error) => self.read_receipts(filter, block).await?,
                    reply => convert::logs(reply.map_err(request_error)?, filter).map_err(invalid)?,
                }
            }
        };
        self.connection.findings.lock().confirmed.put(key, logs.len());
        Ok(logs.iter().eq(served.iter().copied()))
    }

    /// Returns all events of a block whose reply may have been cut after `count`, or none if those are known to be all.
    pub(super) async fn complete_block(
        &self,
        filter: &Query,
        block: BlockRef,
        count: usize,
    ) -> Result<Vec<EventLog>, Error> {
        let key = (block.hash, filter.digest(), true);
        if self.connection.findings.lock().confirmed.get(&key) == Some(&count) {
            return Ok(Vec::new());
        }
        let logs = self.read_receipts(filter, block).await?;
        self.connection.findings.lock().confirmed.put(key, logs.len());
        Ok(logs)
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

    /// `None` if the endpoints refuse the method, or its reply is too large.
    async fn block_receipts(&self, block: BlockRef) -> Result<Option<Vec<ReceiptLogs>>, Error> {
        match self.transport.request("eth_getBlockReceipts", [block.hash]).await.1 {
            Err(error) if is_request_at_fault(&error) => Ok(None),
            reply => reply.map_err(request_error),
        }
    }

    async fn read_receipts(&self, filter: &Query, block: BlockRef) -> Result<Vec<EventLog>, Error> {
        if let Some(receipts) = self.block_receipts(block).await? {
            return self.select(filter, block, receipts).await;
        }
        let body = self.provider.get_block(BlockId::hash(block.hash)).hashes().await.map_err(request_error)?;
        let transactions: Vec<B256> = body.ok_or(Error::UnknownBlock(block.hash))?.transactions.hashes().collect();
        let read = |tx: B256| async move {
            let receipt: Option<ReceiptLogs> =
                self.transport.request("eth_getTransactionReceipt", [tx]).await.1.map_err(request_error)?;
            receipt.ok_or_else(|| Error::Unavailable(format!("the endpoint lacks a receipt of block {}", block.number)))
        };
        let receipts = stream::iter(transactions).map(read).buffered(CONCURRENT_RECEIPTS).try_collect().await?;
        self.select(filter, block, receipts).await
    }

    /// Returns the matching events of a block's receipts, which must account for every bit of its bloom filter.
    async fn select(
        &self,
        filter: &Query,
        block: BlockRef,
        receipts: Vec<ReceiptLogs>,
    ) -> Result<Vec<EventLog>, Error> {
        let mut logs: Vec<RpcLog> = receipts.into_iter().flat_map(|receipt| receipt.logs).collect();
        let (_, expected) = self.header_with_bloom(block.hash).await?;
        // A transaction's receipt follows it into another block.
        if logs.iter().any(|log| log.block_hash != Some(block.hash)) {
            return Err(Error::UnknownBlock(block.hash));
        }
        let mut bloom = Bloom::ZERO;
        logs.iter().for_each(|log| bloom.accrue_log(&log.inner));
        // Some chains set all bits instead of computing them.
        if !bloom.contains(&expected) && expected != Bloom::repeat_byte(0xff) {
            return Err(invalid(format!("returned receipts of block {} that lack events", block.number)));
        }
        logs.retain(|log| filter.selects(log.address(), log.topic0()));
        convert::logs(logs, filter).map_err(invalid)
    }
}

fn invalid(why: String) -> Error {
    Error::malformed(format_args!("it {why}"))
}
