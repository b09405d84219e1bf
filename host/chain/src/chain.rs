//! The interface to a chain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy::consensus::{Transaction, TxEnvelope};
use alloy::eips::eip2718::Decodable2718;
use alloy_primitives::{Address, B256, Bytes, U256, address, keccak256};
use async_trait::async_trait;
pub use eigenshift_types::chain::{Header, LogFilter, Receipt, TransactionRequest};
use eigenshift_types::{BlockRef, EventLog};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::networks::Network;
use crate::pace::Pace;
use crate::{Bid, Error, Fees, GasPrice, LogQuery, Signer};

/// The gas of a plugin's contract call, unless its manifest names less. It is geth's default cap.
pub const MAX_CALL_GAS: u64 = 50_000_000;

/// Checks that a filter's block range is not reversed.
pub(crate) fn check_range(filter: &LogFilter) -> Result<(), Error> {
    check_blocks(filter.from, filter.to)
}

pub(crate) fn check_blocks(from: u64, to: u64) -> Result<(), Error> {
    if from <= to {
        Ok(())
    } else {
        Err(Error::InvalidInput(format!("the block range ends at {to}, before it begins")))
    }
}

/// A signed transaction. It may be sent any number of times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedTransaction {
    pub hash: B256,
    /// The encoded transaction (EIP-2718).
    pub raw: Bytes,
    pub nonce: u64,
    pub from: Address,
    /// keccak256 of the calldata.
    pub calldata_hash: B256,
    /// Wei that the transaction transfers.
    pub value: U256,
    /// The maximum total gas cost of the transaction, in wei.
    pub max_fee: U256,
}

impl SignedTransaction {
    /// Returns the offered fees and the gas limit. `None` if `raw` is not an Ethereum transaction.
    #[must_use]
    pub fn fees_and_gas(&self) -> Option<(Fees, u64)> {
        let decoded = TxEnvelope::decode_2718(&mut self.raw.as_ref()).ok()?;
        Some((Fees { max: decoded.max_fee_per_gas(), tip: decoded.priority_fee_or_price() }, decoded.gas_limit()))
    }

    /// Returns the address that the transaction calls. `None` for a deployment, or if `raw` is not an Ethereum transaction.
    #[must_use]
    pub fn recipient(&self) -> Option<Address> {
        let decoded = TxEnvelope::decode_2718(&mut self.raw.as_ref()).ok()?;
        Transaction::to(&decoded)
    }

    /// Returns an estimate of what a rollup charges in addition to `max_fee`, in wei. Zero on a chain without a known data fee.
    #[must_use]
    pub fn data_fee_reserve(&self) -> U256 {
        let Ok(decoded) = TxEnvelope::decode_2718(&mut self.raw.as_ref()) else { return U256::ZERO };
        let network = Network::of(Transaction::chain_id(&decoded).unwrap_or_default());
        network.data_fee_reserve(Transaction::input(&decoded).len())
    }

    /// Checks that `hash` is the hash of `raw`. Otherwise the caller would never find the receipt.
    pub(crate) fn check_hash(&self) -> Result<(), Error> {
        if keccak256(&self.raw) == self.hash {
            Ok(())
        } else {
            Err(Error::InvalidInput("the hash does not match the transaction's bytes".to_owned()))
        }
    }
}

/// The address at which [`Chain::run_code`] runs code: the text `eigenshift reader` in ASCII. Nobody has its key.
pub(crate) const READER: Address = address!("0x656967656e736869667420726561646572202020");

/// EVM code that returns `balance(calldataload(0))`.
const BALANCE: [u8; 9] = [0x5f, 0x35, 0x31, 0x5f, 0x52, 0x60, 32, 0x5f, 0xf3];

/// Cumulative statistics of the requests to an endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestTotals {
    pub requests: u64,
    /// Number of requests that got no reply. A JSON-RPC error counts as a reply.
    pub failures: u64,
    /// Total latency of all requests.
    pub time: Duration,
}

/// JSON-RPC requests as a provider counts them: one for each endpoint that a request was sent to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// The requests of one AVS and its plugin.
    pub own: u64,
    /// The requests that serve all AVSs of a connection: polls, headers, combined event scans, tips and probes.
    pub shared: u64,
}

/// The budget of the AVS that a chain's handle reads for.
pub trait Payer: Send + Sync {
    /// Charges requests as they are sent to an endpoint. `may_wait` is true for those of the plugin's handle.
    fn charge(&self, requests: u64, may_wait: bool);

    /// Counts events as the AVS's memory until the result is dropped. Never waits.
    fn hold(&self, bytes: u64) -> Box<dyn Send + Sync>;
}

/// How soon a user of [`Chain::heads`] needs new blocks, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Demand {
    /// An idle follower: the head may be several seconds old.
    Background,
    /// An idle leader, which waits for the next event: a block may arrive a second later.
    Events,
    /// As soon as possible.
    Work,
}

/// The health of one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointStatus {
    /// Its scheme, host and port.
    pub url: String,
    /// Why the endpoint is unavailable. `None` if it responds.
    pub out: Option<String>,
    /// How far its head lags behind another endpoint's. `None` if it is up to date.
    pub behind_seconds: Option<u64>,
    /// JSON-RPC methods that the endpoint recently rejected, each with its error message.
    pub refuses: BTreeMap<String, String>,
}

impl EndpointStatus {
    /// Describes the endpoint's health issues. `None` if it is healthy.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        let behind =
            self.behind_seconds.map(|seconds| format!("its newest block is {seconds} s older than another endpoint's"));
        let refuses = self.refuses.iter().map(|(method, why)| format!("it refuses {method}: {why}"));
        let troubles: Vec<String> = self.out.iter().cloned().chain(behind).chain(refuses).collect();
        (!troubles.is_empty()).then(|| troubles.join("; "))
    }
}

/// Access to one chain. Safe for concurrent use.
#[async_trait]
pub trait Chain: Send + Sync + 'static {
    fn chain_id(&self) -> u64;

    async fn head(&self) -> Result<Header, Error>;

    /// Returns the latest finalized block, which no reorg can replace. A new chain may have none.
    async fn finalized(&self) -> Result<Header, Error>;

    /// Returns the canonical block at this height. `None` if it does not exist yet, or has been pruned.
    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error>;

    /// Returns the block with this hash, or `None` if it is unknown. The block may be orphaned: see [`Chain::is_canonical`].
    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error>;

    /// Calls a contract without a transaction, in the state after the canonical block with the hash `at`.
    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error>;

    /// Like [`Chain::call`], with exactly this gas limit. An endpoint that grants less is not used.
    async fn call_with_gas(&self, to: Address, data: Bytes, at: B256, gas: u64) -> Result<Bytes, Error> {
        let _ = gas;
        self.call(to, data, at).await
    }

    /// Runs the code of a contract that is not on chain, in the state after the canonical block with the hash `at`. The
    /// code can read many contracts, so one request can replace hundreds of [`Chain::call`]s.
    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error>;

    /// Returns the events that match a filter, in chain order. A range that ends in the future stops at the newest block.
    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error>;

    /// Returns all events of a range of the canonical chain, in order and without duplicates, or an error. The default refuses
    /// [`LogQuery::open_topics`], which [`Chain::logs`] cannot read.
    async fn read_logs(&self, query: &LogQuery) -> Result<Vec<EventLog>, Error> {
        if !query.open_topics.is_empty() {
            return Err(Error::InvalidInput(
                "to select events of any contract, implement `Chain::read_logs`".to_owned(),
            ));
        }
        let logs = query.merge(|filter| async move { self.logs(&filter).await }).await?;
        match query.bound {
            Some(bound) if !self.is_canonical(bound).await? => Err(Error::UnknownBlock(bound.hash)),
            _ => Ok(logs),
        }
    }

    /// Returns the next nonce of an account. Only mined transactions count.
    async fn transaction_count(&self, account: Address) -> Result<u64, Error>;

    /// Returns the next nonce of an account, counting the pending transactions that the endpoint knows.
    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        self.transaction_count(account).await
    }

    /// Returns an account's balance in wei.
    async fn balance(&self, account: Address) -> Result<U256, Error>;

    /// Returns an account's balance after the canonical block with the hash `at`.
    async fn balance_at(&self, account: Address, at: B256) -> Result<U256, Error> {
        let reply = self.run_code(BALANCE.to_vec().into(), account.into_word().into(), at).await?;
        U256::try_from_be_slice(&reply).ok_or_else(|| Error::malformed("a balance has more than 32 bytes"))
    }

    /// Simulates a transaction, sets its gas limit and fees, and signs it. Fails if the simulated transaction reverts, or
    /// if the account cannot pay for it.
    ///
    /// A transaction that is stuck can be replaced by one with the same nonce and higher fees. `bump` is 0 for the
    /// original transaction, 1 for its first replacement, 2 for the second, and so on. Each replacement raises the fees
    /// by at least 12.5 %, because Ethereum nodes refuse a replacement that offers less than 10 % more.
    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error>;

    /// Like [`Chain::prepare`], with fees within the bounds of `bid`. Implement it together with [`Chain::gas_price`].
    async fn prepare_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        let signed = self.prepare(signer, request, nonce, bid.bump).await?;
        if signed.fees_and_gas().is_none_or(|(_, gas)| gas >= bid.min_gas) {
            return Ok(signed);
        }
        let raised = TransactionRequest { gas: Some(bid.min_gas), ..request.clone() };
        self.prepare(signer, &raised, nonce, bid.bump).await
    }

    /// Returns what gas costs now. If it is `None`, a node replaces transactions only after a timeout.
    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        Ok(None)
    }

    /// Returns the base fee of the newest block in [`Chain::heads`], in wei per gas. Sends no request.
    fn base_fee(&self) -> Option<u128> {
        None
    }

    /// Broadcasts a transaction. Also succeeds if it is already pending or mined.
    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error>;

    /// Returns the receipt of a transaction. `None` if it is not in a canonical block.
    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error>;

    /// Returns a channel that holds the newest block. A slow receiver does not see every block.
    fn heads(&self) -> watch::Receiver<Header>;

    /// Returns the block rate of the recent heads. Sends no request. `None` until it is measured, and for a chain in this process,
    /// which cannot lag.
    fn pace(&self) -> Option<Pace> {
        None
    }

    /// Declares a demand for this handle and its clones, until `demand` is dropped. The highest demand on a connection counts, and a
    /// handle without one has [`Demand::Work`]. Returns false if this chain ignores demands.
    ///
    /// A wrapper forwards this method together with [`Chain::is_resting`] and [`Chain::refresh_head`], or none of them.
    fn declare_demand(&self, demand: &Arc<Demand>) -> bool {
        let _ = demand;
        false
    }

    /// Returns whether [`Chain::heads`] is updated less often than usual, because the chain is fast and all its users are idle.
    fn is_resting(&self) -> bool {
        false
    }

    /// Updates [`Chain::heads`] if it is older than it would be with [`Demand::Work`]. A failure shows in [`Chain::silent_for`].
    async fn refresh_head(&self) {}

    /// Returns the highest fee that [`Chain::prepare`] offers, in wei per gas. `None` if there is no limit.
    fn max_fee_per_gas(&self) -> Option<u128> {
        None
    }

    /// Returns a handle for one AVS's plugin. Reads through it delay neither the node's own requests nor other plugins. `None` if this
    /// chain replies immediately, in which case plugins use it directly.
    fn for_plugin(&self) -> Option<Arc<dyn Chain>> {
        None
    }

    /// Charges the requests of this handle, its clones and its plugin handles to `payer`, instead of an earlier one. Returns false if
    /// this chain sends no requests.
    fn set_payer(&self, payer: Arc<dyn Payer>) -> bool {
        let _ = payer;
        false
    }

    /// Returns the endpoint's request statistics, which chains with the same endpoint share. Zero without an endpoint.
    fn request_totals(&self) -> RequestTotals {
        RequestTotals::default()
    }

    /// Returns the requests since the last call. Among the chains of one connection, only the first caller gets a shared
    /// request, so the sum counts each request once.
    fn take_requests(&self) -> RequestCounts {
        RequestCounts::default()
    }

    /// Returns the health of each endpoint, in configuration order.
    fn endpoints(&self) -> Vec<EndpointStatus> {
        Vec::new()
    }

    /// Returns how long the chain has been unresponsive. Zero if it responds.
    fn silent_for(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether a block is on the canonical chain now.
    async fn is_canonical(&self, block: BlockRef) -> Result<bool, Error> {
        Ok(self.header_by_number(block.number).await?.is_some_and(|header| header.block == block))
    }
}
