//! Let plugins read the AVS's chain and its source chains.
//!
//! The node implements [`ChainReader`]. This module checks a plugin's arguments, counts its reads and limits the size
//! of results. An implementation of the trait therefore only has to perform the reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use eigenshift_state::{Draft, Timestamps};
use eigenshift_types::logic::{CallError, EventFilter};
use eigenshift_types::{Address, B256, BlockRef, Bytes, CollectTree, EventLog};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::bindings::eigenshift::avs::{chain as wit, types};
use super::bindings::eigenshift::chains::reader as wit_sources;
use super::{CallState, ErrorHint};
use crate::manifest::Import;
use crate::text::{MAX_TEXT_BYTES, clean};

/// For all chains together.
const MAX_READS_PER_CALL: u32 = 64;
const MAX_CALLDATA_BYTES: usize = 128 * 1024;
/// Gas that `call-gas` must have for each byte of calldata. A byte costs up to 40 (EIP-7623), and endpoints refuse a call that cannot
/// pay for its calldata, which would count as their failure.
const GAS_PER_CALLDATA_BYTE: u64 = 100;
const MAX_RESULT_BYTES: usize = 1024 * 1024;
/// Maximum number of `topics0` values in one log query.
const MAX_TOPICS: usize = 64;
/// Maximum block range of one log query.
const MAX_BLOCKS: u64 = 1_000;
/// Fixed size charged for each event log, in addition to its topics and data.
const LOG_BYTES: usize = 128;

/// Why a chain read failed. `UnknownBlock` and `Unavailable` are failures of this node, and usually end the plugin's call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainReadError {
    /// The contract reverted with this data. `why` is the readable reason.
    #[error("{why}")]
    Reverted { data: Bytes, why: String },
    /// The endpoint does not know the block, or the block is not an ancestor of the call's block.
    #[error("the block is unknown to this node's endpoint, or not an ancestor of the block of the call")]
    UnknownBlock,
    #[error("the endpoint rejected the arguments: {0}")]
    InvalidArgument(String),
    /// The endpoint did not reply. This is transient: a retry may succeed.
    #[error("the endpoint did not reply: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Other(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlockHeader {
    pub block: BlockRef,
    /// Unix time, in seconds.
    pub timestamp: u64,
}

/// Reads one chain. Blocks are identified by hash, so that two operators never read different states for one task.
///
/// A method needs no timeout of its own: the host drops its future at the call's deadline. Methods run on the tokio
/// runtime of the plugin's caller.
#[async_trait]
pub trait ChainReader: Send + Sync {
    /// Calls a contract in the state after block `at`. The request identifies the block by its hash and requires that it is
    /// canonical (EIP-1898).
    async fn call(&self, to: Address, data: Bytes, at: BlockRef) -> Result<Bytes, ChainReadError>;

    /// Like [`call`](Self::call), with exactly this gas limit. The host makes all of a plugin's calls through this method. An endpoint that
    /// grants less gas is [`ChainReadError::Unavailable`]. The default ignores the limit.
    async fn call_with_gas(&self, to: Address, data: Bytes, at: BlockRef, gas: u64) -> Result<Bytes, ChainReadError> {
        let _ = gas;
        self.call(to, data, at).await
    }

    /// Returns the logs of `address` in the blocks `from` to `to`, inclusive, of the chain that ends in `bound`. If `topics0` is not empty,
    /// returns only logs whose first topic is in that list.
    async fn logs(
        &self,
        address: Address,
        topics0: &[B256],
        from: u64,
        to: u64,
        bound: BlockRef,
    ) -> Result<Vec<EventLog>, ChainReadError>;

    /// Like [`logs`](Self::logs), for the logs that match a filter, or that any contract has emitted with one of the `open_topics`. Only
    /// the test of a step reads them; a plugin cannot.
    async fn open_logs(
        &self,
        filters: &[EventFilter],
        open_topics: &[B256],
        from: u64,
        to: u64,
    ) -> Result<Vec<EventLog>, ChainReadError> {
        let _ = (filters, open_topics, from, to);
        Err(ChainReadError::Unavailable("this reader needs a contract's address".to_owned()))
    }

    /// Returns the header of a block of the chain that ends in `bound`. If `number` is `None`, returns the header of
    /// `bound`.
    async fn header(&self, number: Option<u64>, bound: BlockRef) -> Result<BlockHeader, ChainReadError>;

    /// Returns the block with this number on the chain that ends in `bound`. `number` is lower than the number of
    /// `bound`.
    async fn at_number(&self, number: u64, bound: BlockRef) -> Result<BlockRef, ChainReadError>;

    /// Returns a reader of a source chain, and that chain's anchor for the block `bound` of this chain. The host asks only for chains that
    /// the manifest lists, and once for each of them in a call. [`ChainReadError::UnknownBlock`] means that the source chain began later.
    async fn source(&self, chain_id: u64, bound: BlockRef) -> Result<(Arc<dyn ChainReader>, BlockRef), ChainReadError> {
        let _ = bound;
        Err(ChainReadError::Unavailable(format!("there is no endpoint for chain {chain_id}")))
    }
}

impl From<ChainReadError> for wit::ChainError {
    fn from(error: ChainReadError) -> Self {
        let clean = |text: String| clean(&text, MAX_TEXT_BYTES);
        match error {
            ChainReadError::Reverted { data, .. } if data.len() > MAX_RESULT_BYTES => too_large(data.len()),
            ChainReadError::Reverted { data, .. } => Self::Reverted(data.into()),
            ChainReadError::UnknownBlock => Self::UnknownBlock,
            ChainReadError::InvalidArgument(text) => Self::InvalidArgument(clean(text)),
            ChainReadError::Unavailable(text) => Self::Unavailable(clean(text)),
            ChainReadError::Other(text) => Self::Other(clean(text)),
        }
    }
}

fn too_large(len: usize) -> wit::ChainError {
    wit::ChainError::Other(format!("the result has {len} bytes, but a plugin gets at most {MAX_RESULT_BYTES}"))
}

fn invalid(why: String) -> wit::ChainError {
    wit::ChainError::InvalidArgument(why)
}

fn word(bytes: &[u8]) -> Result<B256, wit::ChainError> {
    B256::try_from(bytes).map_err(|_| invalid(format!("a topic has {} bytes, expected 32", bytes.len())))
}

fn address(bytes: &[u8]) -> Result<Address, wit::ChainError> {
    Address::try_from(bytes).map_err(|_| invalid(format!("an address has {} bytes, expected 20", bytes.len())))
}

/// A chain reader for one call, limited to blocks up to `bound`.
#[derive(Clone)]
struct BoundReader {
    reader: Arc<dyn ChainReader>,
    /// The newest block that the call may read.
    bound: BlockRef,
    /// The caller's runtime. Reads run there, because the reader's connections belong to it. `None` when the caller has
    /// no runtime.
    runtime: Option<Handle>,
    hint: ErrorHint,
    /// The chain's id, if it is a source chain.
    source: Option<u64>,
}

impl BoundReader {
    async fn read<T: Send + 'static>(
        &self,
        read: impl Future<Output = Result<T, ChainReadError>> + Send + 'static,
    ) -> Result<T, ChainReadError> {
        let result = match &self.runtime {
            Some(runtime) => AbortOnDropHandle::new(runtime.spawn(read))
                .await
                .unwrap_or_else(|_| Err(ChainReadError::Unavailable("the chain reader failed".to_owned()))),
            None => read.await,
        };
        let local_failure = match &result {
            Err(ChainReadError::Unavailable(why)) => Some(why.clone()),
            Err(error @ ChainReadError::UnknownBlock) => Some(error.to_string()),
            _ => None,
        };
        if let Some(why) = local_failure {
            let chain = self.source.map(|id| format!("source chain {id}: ")).unwrap_or_default();
            self.hint.fail_locally(CallError::Unavailable(clean(&format!("{chain}{why}"), MAX_TEXT_BYTES)));
        }
        result.inspect_err(|error| self.hint.set(&clean(&error.to_string(), MAX_TEXT_BYTES)))
    }

    /// Returns the reader of a source chain, limited to its anchor.
    async fn open_source(&self, chain_id: u64) -> Result<Self, ChainReadError> {
        let own = Arc::clone(&self.reader);
        let bound = self.bound;
        let lookup = Self { source: Some(chain_id), ..self.clone() };
        let find = async move {
            match own.source(chain_id, bound).await {
                // The source chain began later, which holds on every node.
                Err(ChainReadError::UnknownBlock) => Ok(None),
                found => found.map(Some),
            }
        };
        let (reader, anchor) = lookup.read(find).await?.ok_or(ChainReadError::UnknownBlock)?;
        Ok(Self { reader, bound: anchor, ..lookup })
    }

    async fn block(&self, at: Option<u64>) -> Result<BlockRef, ChainReadError> {
        match at {
            Some(number) if number > self.bound.number => Err(ChainReadError::UnknownBlock),
            Some(number) if number < self.bound.number => {
                let reader = Arc::clone(&self.reader);
                let bound = self.bound;
                self.read(async move { reader.at_number(number, bound).await }).await
            }
            _ => Ok(self.bound),
        }
    }
}

/// The chain reads of one call. By default, every read is denied.
#[derive(Clone, Default)]
pub(crate) struct Access {
    /// The AVS's chain, if the callback may read chains. Source chains are found through it.
    own: Option<BoundReader>,
    /// Whether the manifest lists `chain`.
    is_own_listed: bool,
    /// The source chains of the manifest. The first read of each looks up its anchor, and the outcome holds for the whole call.
    sources: BTreeMap<u64, Option<Result<BoundReader, ChainReadError>>>,
    /// The manifest's `call-gas`.
    call_gas: u64,
    reads: u32,
}

impl Access {
    pub(crate) fn new(
        reader: Arc<dyn ChainReader>,
        bound: BlockRef,
        hint: ErrorHint,
        is_own_listed: bool,
        source_chains: &[u64],
        call_gas: u64,
    ) -> Self {
        let own = BoundReader { reader, bound, runtime: Handle::try_current().ok(), hint, source: None };
        let sources = source_chains.iter().map(|id| (*id, None)).collect_tree();
        Self { own: Some(own), is_own_listed, sources, call_gas, reads: 0 }
    }
}

pub(crate) fn from_block(block: &BlockRef) -> types::BlockId {
    types::BlockId { number: block.number, hash: block.hash.to_vec() }
}

pub(crate) fn from_log(log: &EventLog) -> types::EventLog {
    types::EventLog {
        address: log.address.to_vec(),
        topics: log.topics.iter().map(|topic| topic.to_vec()).collect(),
        data: log.data.to_vec(),
        block: from_block(&log.block),
        transaction_hash: log.tx.to_vec(),
        log_index: log.index,
    }
}

impl CallState {
    fn count_chain_read(&mut self) -> Result<(), wit::ChainError> {
        if self.chain.reads >= MAX_READS_PER_CALL {
            return Err(wit::ChainError::Other(format!("a call may read the chain {MAX_READS_PER_CALL} times")));
        }
        self.chain.reads += 1;
        if let Some(gate) = &self.gate {
            gate.account.charge_chain_read();
        }
        self.totals.chain_reads.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Counts a read, and returns the reader of a source chain, or of the AVS's chain for `None`.
    async fn begin_chain_read(&mut self, source: Option<u64>) -> Result<BoundReader, wit::ChainError> {
        let is_listed = source.map_or(self.chain.is_own_listed, |id| self.chain.sources.contains_key(&id));
        let own = match (&self.chain.own, source) {
            (Some(own), _) if is_listed => own.clone(),
            (Some(_), Some(id)) => {
                self.log.hint.set(&format!("the plugin read chain {id}, which avs.toml does not list under [[chain]]"));
                return Err(wit::ChainError::AccessDenied);
            }
            _ => {
                self.log.hint.set_denied(if source.is_some() { Import::Chains } else { Import::Chain });
                return Err(wit::ChainError::AccessDenied);
            }
        };
        self.count_chain_read()?;
        let Some(id) = source else { return Ok(own) };
        let known = self.chain.sources.get(&id).cloned().flatten();
        let found = match known {
            Some(found) => found,
            None => own.open_source(id).await,
        };
        self.chain.sources.insert(id, Some(found.clone()));
        Ok(found?)
    }

    async fn chain_call(
        &mut self,
        source: Option<u64>,
        to: &[u8],
        data: Vec<u8>,
        at: Option<u64>,
    ) -> Result<Vec<u8>, wit::ChainError> {
        let chain = self.begin_chain_read(source).await?;
        let to = address(to)?;
        let gas = self.chain.call_gas;
        let max = (gas / GAS_PER_CALLDATA_BYTE).min(MAX_CALLDATA_BYTES as u64);
        if data.len() as u64 > max {
            let cause = if max < MAX_CALLDATA_BYTES as u64 { format!(" with call-gas = {gas}") } else { String::new() };
            return Err(invalid(format!("calldata has {} bytes, at most {max}{cause}", data.len())));
        }
        let reader = Arc::clone(&chain.reader);
        let at = chain.block(at).await?;
        let result = chain.read(async move { reader.call_with_gas(to, data.into(), at, gas).await }).await?;
        if result.len() > MAX_RESULT_BYTES { Err(too_large(result.len())) } else { Ok(result.into()) }
    }

    async fn chain_logs(
        &mut self,
        source: Option<u64>,
        emitter: &[u8],
        topics0: &[Vec<u8>],
        start: u64,
        end: u64,
    ) -> Result<Vec<types::EventLog>, wit::ChainError> {
        let chain = self.begin_chain_read(source).await?;
        let emitter = address(emitter)?;
        if topics0.len() > MAX_TOPICS {
            return Err(invalid(format!("{} topics, at most {MAX_TOPICS}", topics0.len())));
        }
        let topics0 = topics0.iter().map(|topic| word(topic)).collect::<Result<Vec<_>, _>>()?;
        if start > end || end - start >= MAX_BLOCKS {
            return Err(invalid(format!("blocks {start} to {end}: request 1 to {MAX_BLOCKS} blocks")));
        }
        if end > chain.bound.number {
            return Err(wit::ChainError::UnknownBlock);
        }
        let reader = Arc::clone(&chain.reader);
        let bound = chain.bound;
        let logs = chain.read(async move { reader.logs(emitter, &topics0, start, end, bound).await }).await?;
        let size: usize = logs.iter().map(|log| log.data.len() + 32 * log.topics.len() + LOG_BYTES).sum();
        if size > MAX_RESULT_BYTES { Err(too_large(size)) } else { Ok(logs.iter().map(from_log).collect()) }
    }

    async fn chain_header(
        &mut self,
        source: Option<u64>,
        at: Option<u64>,
    ) -> Result<wit::BlockHeader, wit::ChainError> {
        let chain = self.begin_chain_read(source).await?;
        if at.is_some_and(|number| number > chain.bound.number) {
            return Err(wit::ChainError::UnknownBlock);
        }
        let reader = Arc::clone(&chain.reader);
        let bound = chain.bound;
        let BlockHeader { block, timestamp } = chain.read(async move { reader.header(at, bound).await }).await?;
        Ok(wit::BlockHeader { block: from_block(&block), timestamp })
    }
}

/// What `header` returns in `step`. The node has read these headers before the call, so no limit on reads or host calls applies.
fn event_header(timestamps: &Timestamps, at: Option<u64>) -> Result<wit::BlockHeader, wit::ChainError> {
    let (block, timestamp) = at.and_then(|number| timestamps.get(&number)).ok_or_else(|| {
        invalid("`step` gets only the headers of its events: pass an event's block number".to_owned())
    })?;
    Ok(wit::BlockHeader { block: from_block(block), timestamp: *timestamp })
}

/// The result of a chain read. The outer error aborts the plugin call; the inner error is returned to the guest.
type Read<T> = wasmtime::Result<Result<T, wit::ChainError>>;

impl wit::Host for CallState {
    async fn call(&mut self, to: Vec<u8>, data: Vec<u8>, at: Option<u64>) -> Read<Vec<u8>> {
        self.count_host_call()?;
        Ok(self.chain_call(None, &to, data, at).await)
    }

    async fn logs(
        &mut self,
        address: Vec<u8>,
        topics0: Vec<Vec<u8>>,
        start: u64,
        end: u64,
    ) -> Read<Vec<types::EventLog>> {
        self.count_host_call()?;
        Ok(self.chain_logs(None, &address, &topics0, start, end).await)
    }

    async fn header(&mut self, at: Option<u64>) -> Read<wit::BlockHeader> {
        if let Some(timestamps) = self.draft.as_ref().and_then(Draft::timestamps) {
            return Ok(event_header(timestamps, at));
        }
        self.count_host_call()?;
        if self.draft.is_some() {
            self.log.hint.set("`step` read a header: set `timestamps = true` under [state] in avs.toml");
            return Ok(Err(wit::ChainError::AccessDenied));
        }
        Ok(self.chain_header(None, at).await)
    }
}

impl wit_sources::Host for CallState {
    async fn call(&mut self, chain_id: u64, to: Vec<u8>, data: Vec<u8>, at: Option<u64>) -> Read<Vec<u8>> {
        self.count_host_call()?;
        Ok(self.chain_call(Some(chain_id), &to, data, at).await)
    }

    async fn logs(
        &mut self,
        chain_id: u64,
        address: Vec<u8>,
        topics0: Vec<Vec<u8>>,
        start: u64,
        end: u64,
    ) -> Read<Vec<types::EventLog>> {
        self.count_host_call()?;
        Ok(self.chain_logs(Some(chain_id), &address, &topics0, start, end).await)
    }

    async fn header(&mut self, chain_id: u64, at: Option<u64>) -> Read<wit::BlockHeader> {
        self.count_host_call()?;
        Ok(self.chain_header(Some(chain_id), at).await)
    }
}

impl types::Host for CallState {}
