//! Contract calls at a block. Identical calls share one request.

use std::time::Duration;

use alloy::eips::BlockId;
use alloy::providers::{Provider, RootProvider};
use alloy::rpc::client::RpcClient;
use alloy::rpc::types::TransactionRequest as RpcRequest;
use alloy::rpc::types::state::{AccountOverride, StateOverride};
use alloy_primitives::{Address, B256, Bytes};
use futures::FutureExt;

use super::convert::simulation_error;
use super::{EthereumChain, MAX_SERVER_LAG, rpc_request};
use crate::{Chain, Error, TransactionRequest};

/// Delays before retrying a call that the endpoint rejected although it knows the block.
const CALL_RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(200), Duration::from_millis(800)];

/// A call at a block.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Call {
    pub at: B256,
    pub to: Address,
    pub data: Bytes,
    /// Overrides the code at `to`.
    pub code: Option<Bytes>,
    pub gas: Option<u64>,
}

impl EthereumChain {
    pub(super) async fn merged_call(&self, call: Call) -> Result<Bytes, Error> {
        let chain = self.clone();
        let key = call.clone();
        let read = async move { chain.fetch_call(call).await }.boxed();
        self.merge(&self.connection.calls, key, Duration::ZERO, read).await
    }

    async fn fetch_call(&self, Call { at, to, data, code, gas }: Call) -> Result<Bytes, Error> {
        let account = code.map(|code| (to, AccountOverride { code: Some(code), ..AccountOverride::default() }));
        let changes = StateOverride::from_iter(account);
        let request = RpcRequest { gas, ..rpc_request(&TransactionRequest::call(to, data)) };
        let checked = gas.map(|gas| RootProvider::new(RpcClient::new(self.transport.with_gas(gas), false)));
        let provider = checked.as_ref().unwrap_or(&self.provider);
        // `requireCanonical` of EIP-1898: the endpoint must refuse a read at an orphaned block.
        let mut delays = CALL_RETRY_DELAYS.into_iter();
        loop {
            let call = provider.call(request.clone()).block(BlockId::hash_canonical(at));
            let call = if changes.is_empty() { call } else { call.overrides(changes.clone()) };
            let error = match call.await {
                Ok(output) => return Ok(output),
                Err(error) => self.unknown_block_or(simulation_error(error), at).await,
            };
            let oldest_retried = self.connection.height().saturating_sub(MAX_SERVER_LAG.blocks(self.pace()));
            if self.connection.headers.find(at).is_some_and(|header| header.block.number < oldest_retried) {
                return Err(error);
            }
            match delays.next() {
                // One of the servers behind a load balancer may lack the block.
                Some(delay) if matches!(error, Error::Refused { .. }) => self.connection.clock.sleep(delay).await,
                _ => return Err(error),
            }
        }
    }
}
