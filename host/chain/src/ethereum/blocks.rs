//! Reads block headers, from the connection's view where it has them.

use std::time::Duration;

use alloy::eips::BlockId;
use alloy::network::Ethereum;
use alloy::providers::{Provider, RootProvider};
use alloy_primitives::B256;
use eigenshift_types::BlockRef;
use futures::FutureExt;

use super::convert::{self, request_error};
use super::view::{Head, Stamp};
use super::{Connection, EthereumChain};
use crate::networks::Network;
use crate::{Error, Header};

/// On a regular chain whose finality takes at least this many blocks, `finalized` is not read at every block.
const SLOW_FINALITY_BLOCKS: u64 = 8;
const FINALIZED_INTERVAL_BLOCKS: u32 = 4;

/// Reads with equal keys share a reply. `version` is that of the view.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum HeaderKey {
    Hash(B256),
    Number { number: u64, version: u64 },
    Finalized { version: u64 },
    SlowlyFinalized,
}

pub(super) async fn fetch_head(provider: &RootProvider<Ethereum>) -> Result<Head, Error> {
    let block = provider.get_block(BlockId::latest()).hashes().await.map_err(request_error)?;
    let block = block.ok_or_else(|| Error::malformed("the endpoint has no newest block"))?;
    let base_fee = block.header.inner.base_fee_per_gas.map(u128::from);
    Ok(Head { header: convert::header(&block), base_fee, bloom: block.header.inner.logs_bloom })
}

impl Connection {
    pub(super) fn head(&self) -> Head {
        self.view.lock().head()
    }

    pub(super) fn height(&self) -> u64 {
        self.head().header.block.number
    }

    pub(super) fn stamp(&self) -> Stamp {
        self.view.lock().stamp()
    }

    pub(super) fn period(&self) -> Option<Duration> {
        self.view.lock().period
    }

    pub(super) fn silent_for(&self) -> Duration {
        self.clock.monotonic().saturating_sub(self.view.lock().poll_due_at)
    }

    /// Whether the view may be used: polls succeed, none was skipped, and nothing has contradicted the last one.
    fn is_current(&self) -> bool {
        !self.has_skipped_poll() && self.silent_for() <= self.options.poll_interval && self.view.lock().is_confirmed()
    }

    /// Records and publishes the reply to a request that began at `began`.
    pub(super) fn adopt(&self, head: Head, began: Stamp) {
        self.headers.add(head.header, head.bloom);
        // Lock the channel before the view, as a subscriber does that reads the base fee while it borrows the head.
        self.heads.send_if_modified(|published| {
            let mut view = self.view.lock();
            view.adopt(head, began);
            let newest = view.head().header;
            self.transport.failover().note_height(newest.block.number);
            std::mem::replace(published, newest) != newest
        });
    }

    /// Polls at once if a reply names a block that the view lacks.
    pub(super) fn note_block(&self, block: BlockRef) {
        let mut view = self.view.lock();
        if view.is_outdated_by(block) {
            view.invalidate();
            self.poll_now.notify_one();
        }
    }
}

impl EthereumChain {
    pub(super) async fn fresh_head(&self) -> Result<Head, Error> {
        let began = self.connection.stamp();
        let head = fetch_head(&self.provider).await?;
        if head.header.block.number >= self.connection.height() {
            self.connection.adopt(head, began);
        } else {
            // Only a poll moves the head back. Otherwise each reply of a lagging server would look like a reorg.
            self.connection.headers.add(head.header, head.bloom);
            let mut view = self.connection.view.lock();
            // Otherwise a newer reply has merely overtaken this one.
            if view.stamp().version == began.version {
                view.invalidate();
            }
        }
        Ok(head)
    }

    /// The polled head, unless it may be outdated.
    pub(super) async fn current_head(&self) -> Result<Head, Error> {
        if self.connection.is_current() { Ok(self.connection.head()) } else { self.fresh_head().await }
    }

    /// A plugin's reads must agree with the block of its task, which the view may not have seen yet.
    fn known_header(&self, number: u64) -> Option<Header> {
        if self.is_plugin || !self.connection.is_current() { None } else { self.connection.view.lock().find(number) }
    }

    pub(super) async fn fetch_header(&self, at: BlockId) -> Result<Option<Header>, Error> {
        let block = self.provider.get_block(at).hashes().await.map_err(request_error)?;
        let Some(block) = block else { return Ok(None) };
        let header = convert::header(&block);
        if at.as_u64().is_some_and(|number| number != header.block.number) {
            return Err(Error::malformed("the block's number is wrong"));
        }
        if at.as_block_hash().is_some_and(|hash| hash != header.block.hash) {
            return Err(Error::malformed("the block's hash is wrong"));
        }
        self.connection.headers.add(header, block.header.inner.logs_bloom);
        self.connection.note_block(header.block);
        Ok(Some(header))
    }

    async fn merged_header(&self, at: BlockId, key: HeaderKey, ttl: Duration) -> Result<Option<Header>, Error> {
        let chain = self.for_shared_read();
        let read = async move { chain.fetch_header(at).await }.boxed();
        self.merge(&self.connection.header_reads, key, ttl, read).await
    }

    pub(super) async fn read_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        if let Some(known) = self.connection.headers.find(hash) {
            return Ok(Some(known));
        }
        self.merged_header(BlockId::hash(hash), HeaderKey::Hash(hash), Duration::ZERO).await
    }

    pub(super) async fn read_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        if let Some(known) = self.known_header(number) {
            return Ok(Some(known));
        }
        let key = HeaderKey::Number { number, version: self.connection.stamp().version };
        let header = self.merged_header(BlockId::number(number), key, Duration::ZERO).await;
        self.connection.view.lock().note_read();
        header
    }

    /// Callers use this check to rule out a reorg before their reads by number, so the view must be newer than those.
    /// Each such read changes the stamp, so checks with equal stamps can share a request.
    pub(super) async fn check_canonical(&self, block: BlockRef) -> Result<bool, Error> {
        let chain = self.clone();
        let key = (block.number, block.hash, self.connection.stamp());
        let read = async move { chain.read_is_canonical(block).await }.boxed();
        self.merge(&self.connection.canonical_checks, key, Duration::ZERO, read).await
    }

    async fn read_is_canonical(&self, block: BlockRef) -> Result<bool, Error> {
        let is_known = || self.known_header(block.number).is_some_and(|known| known.block == block);
        let covers_reads = self.connection.view.lock().covers_reads();
        // Reading the head costs as much as reading the block, and confirms all other blocks too.
        if is_known() && (covers_reads || (self.fresh_head().await? == self.connection.head() && is_known())) {
            return Ok(true);
        }
        self.fetch_is_canonical(block).await
    }

    pub(super) async fn fetch_is_canonical(&self, block: BlockRef) -> Result<bool, Error> {
        Ok(self.fetch_header(BlockId::number(block.number)).await?.is_some_and(|header| header.block == block))
    }

    /// A finalized block stays final, so reusing a reply is safe.
    pub(super) async fn read_finalized(&self) -> Result<Header, Error> {
        let connection = &self.connection;
        let last = *connection.finalized.lock();
        let is_slow = last.is_some_and(|last| connection.height().saturating_sub(last) >= SLOW_FINALITY_BLOCKS);
        let (key, ttl) = match connection.period() {
            Some(period) if is_slow => (HeaderKey::SlowlyFinalized, period * FINALIZED_INTERVAL_BLOCKS - period / 2),
            period => (
                HeaderKey::Finalized { version: connection.stamp().version },
                period.unwrap_or(connection.options.poll_interval),
            ),
        };
        match self.merged_header(BlockId::finalized(), key, ttl).await {
            Ok(Some(header)) => {
                *connection.finalized.lock() = Some(header.block.number);
                Ok(header)
            }
            // Report an outage. Otherwise callers would fall back to a fixed depth, which can be far short of finality.
            Ok(None) | Err(Error::Refused { .. }) if connection.finalized.lock().is_some() => {
                Err(Error::Unavailable("the endpoint has stopped returning the block `finalized`".to_owned()))
            }
            Ok(None) | Err(Error::Refused { .. }) if Network::of(connection.chain_id).finalizes() => {
                Err(Error::Unavailable(format!(
                    "chain {} finalizes blocks, but the endpoint does not return the block `finalized`",
                    connection.chain_id
                )))
            }
            Ok(None) => Err(Error::NotFinalized),
            Err(error) => Err(error),
        }
    }
}
