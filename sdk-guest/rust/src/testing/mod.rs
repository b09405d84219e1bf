//! A fake chain with prepared results, and everything else outside the sandbox, so that `cargo test` can test a plugin
//! without a host.

mod outside;
mod shared_state;

use std::collections::BTreeMap;

use alloy_sol_types::SolCall;

use crate::onchain::{Context, Origin};
use crate::{Address, B256, BlockId, Chain, ChainError, EventLog, Header, Observed, Service, U256, chain::Reads};
pub use outside::Outside;
pub(crate) use outside::{outside, source_chain};
pub(crate) use shared_state::MemoryStore;
pub use shared_state::{event, set_timestamp, shared_map};

/// Returns observations for [`Observe::combine`](crate::Observe::combine): one operator for each value, with equal stakes.
pub fn observed<T>(values: impl IntoIterator<Item = T>) -> Vec<Observed<T>> {
    let one = |(value, number): (T, u64)| Observed {
        operator_id: B256::left_padding_from(&number.to_be_bytes()),
        stakes: vec![U256::from(1)],
        value,
    };
    values.into_iter().zip(1_u64..).map(one).collect()
}

/// Returns a context for the callbacks of [`onchain`](crate::onchain), with chain id 1 and zeros. Set the fields that
/// your logic reads. Chain reads are denied until you set `chain` to [`FakeChain::chain`].
#[must_use]
pub fn context<'a>() -> Context<'a> {
    Context {
        question: Origin::default(),
        service: Service { avs: "test".to_owned(), chain_id: 1, service_manager: Address::ZERO },
        reference_block: BlockId { number: 0, hash: B256::ZERO },
        reference_time: 0,
        chain: Chain::host(),
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Call {
    to: Address,
    data: Vec<u8>,
    /// `None`: the block of the callback.
    at: Option<u64>,
}

/// Returns the prepared results. Every other call reverts without data.
#[derive(Debug, Default)]
pub struct FakeChain {
    calls: BTreeMap<Call, Result<Vec<u8>, ChainError>>,
    logs: Vec<EventLog>,
    headers: Vec<Header>,
}

impl FakeChain {
    /// Creates a chain without prepared results.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Prepares the result of a contract call. `at` is the block number, `None` stands for the block of the callback.
    #[must_use]
    pub fn answer<C: SolCall>(mut self, to: Address, call: &C, at: Option<u64>, returns: &C::Return) -> Self {
        self.calls.insert(Call { to, data: call.abi_encode(), at }, Ok(C::abi_encode_returns(returns)));
        self
    }

    /// Makes a contract call fail. `at` is the block number, `None` stands for the block of the callback.
    #[must_use]
    pub fn fail<C: SolCall>(mut self, to: Address, call: &C, at: Option<u64>, error: ChainError) -> Self {
        self.calls.insert(Call { to, data: call.abi_encode(), at }, Err(error));
        self
    }

    /// Adds an event.
    #[must_use]
    pub fn log(mut self, log: EventLog) -> Self {
        self.logs.push(log);
        self
    }

    /// Adds a block header. The last one belongs to the block of the callback.
    #[must_use]
    pub fn header(mut self, header: Header) -> Self {
        self.headers.push(header);
        self
    }

    /// Returns the handle that callbacks take.
    #[must_use]
    pub fn chain(&self) -> Chain<'_> {
        Chain::new(self)
    }
}

impl Reads for FakeChain {
    fn call(&self, to: Address, data: &[u8], at: Option<u64>) -> Result<Vec<u8>, ChainError> {
        let call = Call { to, data: data.to_vec(), at };
        self.calls.get(&call).cloned().unwrap_or(Err(ChainError::Reverted(Vec::new())))
    }

    fn logs(&self, address: Address, topics0: &[B256], start: u64, end: u64) -> Result<Vec<EventLog>, ChainError> {
        let wanted = |log: &&EventLog| {
            log.address == address
                && (start..=end).contains(&log.block.number)
                && (topics0.is_empty() || log.topics.first().is_some_and(|topic| topics0.contains(topic)))
        };
        Ok(self.logs.iter().filter(wanted).cloned().collect())
    }

    fn header(&self, at: Option<u64>) -> Result<Header, ChainError> {
        let found = match at {
            None => self.headers.last(),
            Some(number) => self.headers.iter().find(|header| header.block.number == number),
        };
        found.copied().ok_or(ChainError::UnknownBlock)
    }
}

/// Replaces the host's chain in native tests of the exports. Every read is denied.
pub(crate) struct NoChain;

impl Reads for NoChain {
    fn call(&self, _: Address, _: &[u8], _: Option<u64>) -> Result<Vec<u8>, ChainError> {
        Err(ChainError::AccessDenied)
    }

    fn logs(&self, _: Address, _: &[B256], _: u64, _: u64) -> Result<Vec<EventLog>, ChainError> {
        Err(ChainError::AccessDenied)
    }

    fn header(&self, _: Option<u64>) -> Result<Header, ChainError> {
        Err(ChainError::AccessDenied)
    }
}
