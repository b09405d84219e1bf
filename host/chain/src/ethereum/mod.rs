//! An Ethereum endpoint: JSON-RPC over HTTP through alloy, polled for new blocks.
//!
//! The AVSs of a node share a connection, and with it the poll, event scans and identical reads. [`Chain::head`],
//! nonces and receipts always come from the endpoint. Other reads may be as old as the last poll.

pub mod anvil;
mod audit;
mod blocks;
mod calls;
mod convert;
mod failover;
mod gas;
mod headers;
mod lazy;
mod logs;
mod merge;
mod offers;
mod permits;
mod poll;
mod replies;
mod rest;
mod retention;
mod rhythm;
pub mod rules;
mod scans;
mod shared;
mod spans;
mod target;
mod transactions;
mod transport;
mod url;
mod view;

use std::sync::Arc;
use std::time::Duration;

use alloy::eips::BlockId;
use alloy::network::Ethereum;
use alloy::providers::{Provider, RootProvider};
use alloy::rpc::client::RpcClient;
use alloy::rpc::types::state::{AccountOverride, StateOverride};
use alloy::rpc::types::{BlockOverrides, TransactionInput, TransactionRequest as RpcRequest};
use alloy_primitives::{Address, B256, Bytes, TxKind, U256};
use async_trait::async_trait;
use eigenshift_env::proxy::Proxies;
use eigenshift_env::{Clock, Env};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};

use self::audit::{CONCURRENT_BLOCKS, Findings};
use self::blocks::{HeaderKey, fetch_head};
use self::calls::Call;
use self::convert::{RpcReceipt, request_error, simulation_error};
use self::headers::HeaderCache;
use self::merge::Merged;
use self::offers::Offers;
use self::replies::is_request_at_fault;
use self::rest::{Demands, Live};
use self::scans::{Query, Scans};
use self::spans::Spans;
use self::view::{Stamp, View};

pub use self::gas::Shortfall;
pub use self::lazy::LazyChain;
pub use self::shared::Endpoints;
use self::transport::BoundedHttp;
pub use self::url::RpcUrl;
use crate::chain::READER;
use crate::fees::{Bid, GasPrice};
use crate::pace::{Pace, Tolerance};
use crate::{
    Chain, Demand, EndpointStatus, Error, Header, LogFilter, LogQuery, Payer, Receipt, RequestCounts, RequestTotals,
    SignedTransaction, Signer, TransactionRequest,
};
use eigenshift_types::{BlockRef, EventLog};

/// Code that returns `block.number`: NUMBER, PUSH 0, MSTORE, PUSH 32, PUSH 0, RETURN.
pub(crate) const BLOCK_NUMBER: [u8; 9] = [0x43, 0x60, 0, 0x52, 0x60, 32, 0x60, 0, 0xf3];

/// No server lags this far. If it rejects a call at an older block, a retry does not help.
const MAX_SERVER_LAG: Tolerance = Tolerance::new(MAX_SERVER_LAG_BLOCKS, Duration::from_secs(60));
const MAX_SERVER_LAG_BLOCKS: u64 = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EthereumOptions {
    /// The chain that the endpoint must serve. `None` accepts any chain.
    pub chain_id: Option<u64>,
    /// Further endpoints of the same chain. If one does not reply, rejects a request or lacks a block, the next one is tried.
    pub fallbacks: Vec<RpcUrl>,
    /// How often the latest block is polled. On a regular chain, polling pauses until the next block is due, and is then
    /// briefly more frequent. Idle users of a fast chain poll less often: see [`Demand`].
    pub poll_interval: Duration,
    /// Timeout of one request. If there are n endpoints, the request is also sent to the next one after 1/n of the timeout (hedging).
    /// Before it is sent, a request may wait up to the same timeout for a permit, see `max_in_flight`.
    pub request_timeout: Duration,
    /// Maximum number of concurrent requests, plus one for each AVS's plugin. Further requests wait. Each plugin gets a fair share, see
    /// [`Chain::for_plugin`].
    pub max_in_flight: usize,
    /// Maximum size of a reply.
    pub max_response_bytes: usize,
    /// Maximum number of events that one [`Chain::logs`] returns.
    pub max_logs: usize,
    /// Maximum number of blocks per `eth_getLogs`. A longer range takes several requests. The range shrinks if an endpoint rejects it.
    pub max_log_range: u64,
    /// Highest fee that a transaction or its replacement may offer, in wei per gas.
    pub max_fee_per_gas: u128,
    /// Root certificates (PEM) trusted for https, in addition to the system's.
    pub extra_roots_pem: Option<String>,
    pub proxies: Proxies,
}

impl Default for EthereumOptions {
    fn default() -> Self {
        Self {
            chain_id: None,
            fallbacks: Vec::new(),
            poll_interval: Duration::from_secs(1),
            request_timeout: Duration::from_secs(10),
            max_in_flight: 48,
            max_response_bytes: 8 * 1024 * 1024,
            max_logs: 10_000,
            max_log_range: 2_000,
            max_fee_per_gas: 1_000_000_000_000,
            extra_roots_pem: None,
            proxies: Proxies::default(),
        }
    }
}

/// A connection to an endpoint. Clones are cheap. Polling ends when the last clone is dropped.
#[derive(Clone)]
pub struct EthereumChain {
    connection: Arc<Connection>,
    /// Counts the requests of this handle and its clones.
    transport: BoundedHttp,
    provider: RootProvider<Ethereum>,
    /// Each plugin has its own, so that its queries cannot shorten the node's ranges.
    spans: Arc<Spans>,
    /// Each plugin has its own too.
    receipt_reads: Arc<Semaphore>,
    /// Replaces the one in the connection's options.
    max_fee_per_gas: u128,
    is_plugin: bool,
    demands: Arc<Demands>,
}

eigenshift_env::thread_safe!(EthereumChain: connection, transport, provider, spans, receipt_reads, max_fee_per_gas, is_plugin, demands);

struct Connection {
    /// The transport for the node's own requests, as opposed to those of plugins.
    transport: BoundedHttp,
    /// Its requests count as shared.
    provider: RootProvider<Ethereum>,
    chain_id: u64,
    options: EthereumOptions,
    clock: Arc<dyn Clock>,
    view: Mutex<View>,
    /// Publishes the view's head.
    heads: watch::Sender<Header>,
    poll_now: Arc<Notify>,
    /// Those of each handle.
    demands: Live<Demands>,
    /// During a pause, when the next poll would have been due (monotonic). Every poll signals it.
    rest: watch::Sender<Option<Duration>>,
    headers: HeaderCache,
    /// The last block that an endpoint has returned for the tag `finalized`.
    finalized: Mutex<Option<u64>>,
    offers: Mutex<Offers>,
    spans: Arc<Spans>,
    scans: Mutex<Scans>,
    findings: Mutex<Findings>,
    header_reads: Merged<HeaderKey, Option<Header>>,
    canonical_checks: Merged<(u64, B256, Stamp), bool>,
    /// Keyed by transaction and view version. All tasks of a batch ask for its receipt at once.
    receipts: Merged<(B256, u64), Option<Receipt>>,
    calls: Merged<Call, Bytes>,
    /// By the head's hash.
    tips: Merged<B256, u128>,
    /// By the view's version.
    balances: Merged<(u64, Address), U256>,
    /// By the view's version.
    scan_reads: Merged<(u64, Query), Arc<Vec<EventLog>>>,
}

impl EthereumChain {
    /// Connects to an endpoint and starts to poll it. Must be called within a tokio runtime.
    #[eigenshift_env::boxed]
    pub async fn connect(url: &RpcUrl, options: EthereumOptions, env: &Env) -> Result<Self, Error> {
        let transport = BoundedHttp::new(url, &options, env)?;
        let provider = RootProvider::new(RpcClient::new(transport.clone(), false));
        let poller = RootProvider::new(RpcClient::new(transport.with_separate_meter(), false));
        let chain_id = provider.get_chain_id().await.map_err(request_error)?;
        if let Some(expected) = options.chain_id.filter(|expected| *expected != chain_id) {
            return Err(Error::WrongChain { expected, found: chain_id });
        }
        transport.failover().expect_chain(chain_id);
        let head = fetch_head(&provider).await?;
        transport.failover().note_height(head.header.block.number);
        let interval = options.poll_interval;
        let poll_now = Arc::new(Notify::new());
        let connection = Arc::new(Connection {
            transport,
            provider,
            chain_id,
            clock: Arc::clone(&env.clock),
            view: Mutex::new(View::new(head, env.clock.monotonic().saturating_add(interval))),
            heads: watch::Sender::new(head.header),
            poll_now: Arc::clone(&poll_now),
            demands: Live::default(),
            rest: watch::Sender::new(None),
            headers: HeaderCache::default(),
            finalized: Mutex::default(),
            offers: Mutex::default(),
            spans: Arc::new(Spans::new(options.max_log_range)),
            scans: Mutex::default(),
            findings: Mutex::default(),
            header_reads: Merged::default(),
            canonical_checks: Merged::default(),
            receipts: Merged::default(),
            calls: Merged::default(),
            tips: Merged::default(),
            balances: Merged::default(),
            scan_reads: Merged::default(),
            options,
        });
        env.spawn(poll::run(Arc::downgrade(&connection), poller, poll_now, Arc::clone(&env.clock), interval));
        Ok(Self::handle(&connection, connection.options.max_fee_per_gas))
    }

    /// Returns a handle for the node's own requests.
    fn handle(connection: &Arc<Connection>, max_fee_per_gas: u128) -> Self {
        let transport = connection.transport.for_avs();
        Self {
            connection: Arc::clone(connection),
            provider: RootProvider::new(RpcClient::new(transport.clone(), false)),
            transport,
            spans: Arc::clone(&connection.spans),
            receipt_reads: Arc::new(Semaphore::new(CONCURRENT_BLOCKS)),
            max_fee_per_gas,
            is_plugin: false,
            demands: connection.add_handle(),
        }
    }

    /// Returns a handle for a read whose result serves all AVSs of the connection, so that none is charged for it.
    fn for_shared_read(&self) -> Self {
        if self.is_plugin {
            return self.clone();
        }
        let Connection { provider, transport, .. } = self.connection.as_ref();
        Self { provider: provider.clone(), transport: transport.clone(), ..self.clone() }
    }

    /// Shares a read among the node's callers. A plugin's read waits in that plugin's queue, so nobody may join it.
    async fn merge<K: Clone + Ord, V: Clone + Send + 'static>(
        &self,
        reads: &Merged<K, V>,
        key: K,
        ttl: Duration,
        read: BoxFuture<'static, Result<V, Error>>,
    ) -> Result<V, Error> {
        if self.is_plugin { read.await } else { reads.get(key, self.connection.clock.monotonic(), ttl, read).await }
    }

    /// Returns how many JSON-RPC requests this connection has sent. Polling for the newest block does not count.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.connection.transport.totals().requests
    }

    /// Sends any JSON-RPC request, such as the `anvil_*` and `evm_*` methods of development nodes.
    #[eigenshift_env::boxed]
    pub async fn raw_request(&self, method: &str, params: serde_json::Value) -> Result<serde_json::Value, Error> {
        let reply = self.provider.raw_request(method.to_owned().into(), params).await.map_err(request_error);
        // The request may have changed the chain.
        self.connection.view.lock().invalidate();
        reply
    }

    /// Compares the heads of all endpoints. [`Chain::endpoints`] returns the result.
    #[eigenshift_env::boxed]
    pub async fn compare_endpoints(&self) {
        self.connection.transport.failover().compare_heads(false).await;
    }

    /// Returns each endpoint's scheme, host and port, and the gas that it grants a call with the limit `wanted`.
    #[eigenshift_env::boxed]
    pub async fn granted_gas(&self, wanted: u64) -> Vec<(String, Result<u64, Error>)> {
        self.transport.failover().granted_gas(wanted).await
    }

    /// Returns each endpoint's scheme, host and port, and the name and version of its client, if it tells them.
    #[eigenshift_env::boxed]
    pub async fn client_versions(&self) -> Vec<(String, Option<String>)> {
        self.transport.failover().client_versions().await
    }

    /// Returns the newest block's number, and the `block.number` that contracts see in that block. On Arbitrum, the two differ.
    #[eigenshift_env::boxed]
    pub async fn number_in_contracts(&self) -> Result<(u64, U256), Error> {
        let block = self.head().await?.block;
        let seen = self.run_code(BLOCK_NUMBER.to_vec().into(), Bytes::new(), block.hash).await?;
        Ok((block.number, U256::try_from_be_slice(&seen).unwrap_or_default()))
    }

    /// Whether there is a contract at an address.
    #[eigenshift_env::boxed]
    pub async fn has_code(&self, address: Address) -> Result<bool, Error> {
        Ok(!self.provider.get_code_at(address).await.map_err(request_error)?.is_empty())
    }

    /// Returns the number of an account's pending transactions.
    #[eigenshift_env::boxed]
    pub async fn waiting(&self, account: Address) -> Result<u64, Error> {
        Ok(self.pending_count(account).await?.saturating_sub(self.transaction_count(account).await?))
    }

    /// Like [`Chain::call`], but overrides the block number that the contract sees.
    #[eigenshift_env::boxed]
    pub async fn call_with_block_number(
        &self,
        to: Address,
        data: Bytes,
        at: B256,
        number: u64,
    ) -> Result<Bytes, Error> {
        let block = BlockOverrides { number: Some(U256::from(number)), ..BlockOverrides::default() };
        let call = self.provider.call(rpc_request(&TransactionRequest::call(to, data)));
        call.block(BlockId::hash_canonical(at)).with_block_overrides(block).await.map_err(simulation_error)
    }

    /// Simulates a transaction on the state after the block `at`, as if the account `replaced` had this code.
    #[eigenshift_env::boxed]
    pub async fn call_with_code(
        &self,
        from: Address,
        request: TransactionRequest,
        at: B256,
        replaced: Address,
        code: Bytes,
    ) -> Result<Bytes, Error> {
        let account = AccountOverride { code: Some(code), ..AccountOverride::default() };
        let changes = StateOverride::from_iter([(replaced, account)]);
        let call = self.provider.call(RpcRequest { from: Some(from), ..rpc_request(&request) });
        call.block(BlockId::hash_canonical(at)).overrides(changes).await.map_err(simulation_error)
    }

    async fn fetch_receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        let reply: Result<Option<RpcReceipt>, _> =
            self.provider.client().request("eth_getTransactionReceipt", (tx,)).await;
        match reply.map_err(request_error)? {
            Some(reply) => Ok(convert::receipt(tx, reply)?.inspect(|mined| self.connection.note_block(mined.block))),
            None => Ok(None),
        }
    }

    fn name_endpoints(&self, error: Error) -> Error {
        error.naming(&Vec::from_iter(self.transport.failover().endpoints().into_iter().map(|status| status.url)))
    }

    /// Returns [`Error::UnknownBlock`] instead of `error` if the block is not on the canonical chain. Looks the block
    /// up, because endpoints report this case with different codes and texts.
    async fn unknown_block_or(&self, error: Error, block: B256) -> Error {
        if !matches!(error, Error::Refused { .. } | Error::Malformed(_)) {
            return error;
        }
        let is_canonical = match self.header_by_hash(block).await {
            Ok(Some(header)) => self.fetch_is_canonical(header.block).await,
            Ok(None) => Ok(false),
            Err(error) => Err(error),
        };
        match is_canonical {
            Ok(true) => error,
            Ok(false) => Error::UnknownBlock(block),
            Err(lookup_failed) => lookup_failed,
        }
    }
}

#[async_trait]
impl Chain for EthereumChain {
    fn chain_id(&self) -> u64 {
        self.connection.chain_id
    }

    async fn head(&self) -> Result<Header, Error> {
        Ok(self.fresh_head().await?.header)
    }

    async fn finalized(&self) -> Result<Header, Error> {
        self.read_finalized().await
    }

    async fn header_by_number(&self, number: u64) -> Result<Option<Header>, Error> {
        self.read_by_number(number).await
    }

    async fn header_by_hash(&self, hash: B256) -> Result<Option<Header>, Error> {
        self.read_by_hash(hash).await
    }

    async fn is_canonical(&self, block: BlockRef) -> Result<bool, Error> {
        self.check_canonical(block).await
    }

    async fn call(&self, to: Address, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.merged_call(Call { at, to, data, code: None, gas: None }).await
    }

    async fn call_with_gas(&self, to: Address, data: Bytes, at: B256, gas: u64) -> Result<Bytes, Error> {
        let result = self.merged_call(Call { at, to, data, code: None, gas: Some(gas) }).await;
        result.map_err(|error| self.name_endpoints(error))
    }

    async fn run_code(&self, code: Bytes, data: Bytes, at: B256) -> Result<Bytes, Error> {
        self.merged_call(Call { at, to: READER, data, code: Some(code), gas: None }).await
    }

    async fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.read_existing_logs(filter).await
    }

    async fn read_logs(&self, query: &LogQuery) -> Result<Vec<EventLog>, Error> {
        self.read_range(query).await
    }

    async fn transaction_count(&self, account: Address) -> Result<u64, Error> {
        self.provider.get_transaction_count(account).block_id(BlockId::latest()).await.map_err(request_error)
    }

    async fn pending_count(&self, account: Address) -> Result<u64, Error> {
        match self.provider.get_transaction_count(account).block_id(BlockId::pending()).await {
            // Some rollups and providers have no pending state.
            Err(error) if is_request_at_fault(&error) => self.transaction_count(account).await,
            count => count.map_err(request_error),
        }
    }

    async fn balance(&self, account: Address) -> Result<U256, Error> {
        self.read_balance(account).await
    }

    async fn balance_at(&self, account: Address, at: B256) -> Result<U256, Error> {
        self.provider.get_balance(account).block_id(BlockId::hash_canonical(at)).await.map_err(request_error)
    }

    async fn prepare(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        self.sign_bumped(signer, request, nonce, bump).await
    }

    async fn prepare_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        self.sign_bid(signer, request, nonce, bid).await
    }

    async fn gas_price(&self) -> Result<Option<GasPrice>, Error> {
        self.price().await.map(Some)
    }

    fn base_fee(&self) -> Option<u128> {
        self.connection.head().base_fee
    }

    async fn send(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        self.broadcast(transaction).await
    }

    async fn receipt(&self, tx: B256) -> Result<Option<Receipt>, Error> {
        let chain = self.clone();
        let read = async move { chain.fetch_receipt(tx).await }.boxed();
        self.merge(&self.connection.receipts, (tx, self.connection.stamp().version), Duration::ZERO, read).await
    }

    fn heads(&self) -> watch::Receiver<Header> {
        self.connection.heads.subscribe()
    }

    fn pace(&self) -> Option<Pace> {
        self.connection.view.lock().meter.pace()
    }

    fn declare_demand(&self, demand: &Arc<Demand>) -> bool {
        self.connection.declare(&self.demands, demand);
        true
    }

    fn is_resting(&self) -> bool {
        self.connection.is_resting()
    }

    async fn refresh_head(&self) {
        self.connection.refresh_head().await;
    }

    fn for_plugin(&self) -> Option<Arc<dyn Chain>> {
        let transport = self.transport.for_plugin();
        Some(Arc::new(Self {
            provider: RootProvider::new(RpcClient::new(transport.clone(), false)),
            transport,
            spans: Arc::new(Spans::new(self.connection.options.max_log_range)),
            receipt_reads: Arc::new(Semaphore::new(CONCURRENT_BLOCKS)),
            is_plugin: true,
            ..self.clone()
        }))
    }

    fn max_fee_per_gas(&self) -> Option<u128> {
        Some(self.max_fee_per_gas)
    }

    fn set_payer(&self, payer: Arc<dyn Payer>) -> bool {
        self.transport.set_payer(payer);
        true
    }

    fn request_totals(&self) -> RequestTotals {
        self.connection.transport.totals()
    }

    fn take_requests(&self) -> RequestCounts {
        self.transport.take_requests()
    }

    fn endpoints(&self) -> Vec<EndpointStatus> {
        self.connection.transport.failover().endpoints()
    }

    fn silent_for(&self) -> Duration {
        self.connection.silent_for()
    }
}

fn rpc_request(request: &TransactionRequest) -> RpcRequest {
    RpcRequest {
        to: Some(request.to.map_or(TxKind::Create, TxKind::Call)),
        value: Some(request.value),
        gas: request.gas,
        input: TransactionInput::new(request.data.clone()),
        ..RpcRequest::default()
    }
}
