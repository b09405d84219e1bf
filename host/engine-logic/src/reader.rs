//! Serves a plugin's reads of the AVS's chain and of its source chains.

use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_chain::registry::history::has_state;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, Error, LogQuery, MAX_CALL_GAS};
use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256, BlockRef, Bytes, EventLog};

/// With more events in several blocks, a plugin is told to request fewer blocks.
const MAX_LOGS: usize = 10_000;

pub(crate) struct Reader {
    chain: Arc<dyn Chain>,
    /// The source chains, each with its own reader.
    sources: Vec<(Arc<SourceChain>, Arc<dyn ChainReader>)>,
}

fn read_error(error: Error) -> ChainReadError {
    match error {
        Error::Reverted(ref data) => ChainReadError::Reverted { data: data.clone(), why: error.to_string() },
        Error::UnknownBlock(_) | Error::NotFinalized => ChainReadError::UnknownBlock,
        Error::TooLarge { .. } | Error::InvalidInput(_) => ChainReadError::InvalidArgument(error.to_string()),
        error if error.is_deterministic() => ChainReadError::Other(error.to_string()),
        error => ChainReadError::Unavailable(error.to_string()),
    }
}

impl Reader {
    pub fn new(chain: Arc<dyn Chain>, sources: &[Arc<SourceChain>]) -> Self {
        let with_reader = |source: &Arc<SourceChain>| {
            let chain = source.chain().for_plugin().unwrap_or_else(|| Arc::clone(source.chain()));
            let reader: Arc<dyn ChainReader> = Arc::new(Self::new(chain, &[]));
            (Arc::clone(source), reader)
        };
        Self { chain, sources: sources.iter().map(with_reader).collect() }
    }

    /// Returns the header of an ancestor of `bound`. A lookup by number returns only canonical blocks, so `bound` must be
    /// canonical, too.
    async fn ancestor(&self, number: u64, bound: BlockRef) -> Result<eigenshift_chain::Header, ChainReadError> {
        let found =
            self.chain.header_by_number(number).await.map_err(read_error)?.ok_or(ChainReadError::UnknownBlock)?;
        if !self.chain.is_canonical(bound).await.map_err(read_error)? {
            return Err(ChainReadError::UnknownBlock);
        }
        Ok(found)
    }
}

#[async_trait]
impl ChainReader for Reader {
    async fn call(&self, to: Address, data: Bytes, at: BlockRef) -> Result<Bytes, ChainReadError> {
        self.call_with_gas(to, data, at, MAX_CALL_GAS).await
    }

    async fn call_with_gas(&self, to: Address, data: Bytes, at: BlockRef, gas: u64) -> Result<Bytes, ChainReadError> {
        let result = self.chain.call_with_gas(to, data, at.hash, gas).await;
        // geth refuses a call on pruned state as it refuses one that runs out of gas. Only the latter is permanent, and
        // may count against the question.
        if matches!(result, Err(Error::Refused { .. }))
            && !has_state(&*self.chain, at.hash).await.map_err(read_error)?
        {
            return Err(ChainReadError::UnknownBlock);
        }
        result.map_err(read_error)
    }

    async fn logs(
        &self,
        address: Address,
        topics0: &[B256],
        from: u64,
        to: u64,
        bound: BlockRef,
    ) -> Result<Vec<EventLog>, ChainReadError> {
        let mut query = LogQuery::new(vec![EventFilter { address, topics0: topics0.to_vec() }], from, to);
        query.bound = Some(bound);
        match self.chain.read_logs(&query).await {
            Ok(logs) if logs.len() > MAX_LOGS && from < to => {
                Err(read_error(Error::TooLarge { max: MAX_LOGS, unit: "logs" }))
            }
            Ok(logs) => Ok(logs),
            // The size of a reply depends on the endpoint.
            Err(error @ Error::TooLarge { unit: "bytes", .. }) => Err(ChainReadError::Unavailable(error.to_string())),
            // A shorter range does not help. The host reports a result above its own, lower limit in the same way.
            Err(error @ Error::TooLarge { .. }) if from == to => Err(ChainReadError::Other(error.to_string())),
            Err(error @ (Error::TooLarge { .. } | Error::UnknownBlock(_) | Error::InvalidInput(_))) => {
                Err(read_error(error))
            }
            Err(error) => Err(ChainReadError::Unavailable(error.to_string())),
        }
    }

    async fn header(&self, number: Option<u64>, bound: BlockRef) -> Result<BlockHeader, ChainReadError> {
        let header = match number.filter(|number| *number != bound.number) {
            Some(number) => self.ancestor(number, bound).await?,
            None => {
                self.chain.header_by_hash(bound.hash).await.map_err(read_error)?.ok_or(ChainReadError::UnknownBlock)?
            }
        };
        Ok(BlockHeader { block: header.block, timestamp: header.timestamp })
    }

    async fn at_number(&self, number: u64, bound: BlockRef) -> Result<BlockRef, ChainReadError> {
        Ok(self.ancestor(number, bound).await?.block)
    }

    async fn source(&self, chain_id: u64, bound: BlockRef) -> Result<(Arc<dyn ChainReader>, BlockRef), ChainReadError> {
        let (source, reader) = self.sources.iter().find(|(source, _)| source.id() == chain_id).ok_or_else(|| {
            ChainReadError::Unavailable(format!("this node has no `[[avs.chain]]` with `id = {chain_id}`"))
        })?;
        // Here, `UnknownBlock` would claim that the source chain began later.
        let time =
            self.header(None, bound).await.map_err(|error| ChainReadError::Unavailable(error.to_string()))?.timestamp;
        let anchor = source.anchor(time).await.map_err(|error| ChainReadError::Unavailable(error.to_string()))?;
        Ok((Arc::clone(reader), anchor.ok_or(ChainReadError::UnknownBlock)?.block))
    }
}
