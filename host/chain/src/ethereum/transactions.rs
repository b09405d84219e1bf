//! Prices, signs and broadcasts transactions.

use std::time::Duration;

use alloy::eips::BlockId;
use alloy::providers::Provider;
use alloy::rpc::types::state::{AccountOverride, StateOverride};
use alloy::rpc::types::{BlockOverrides, TransactionRequest as RpcRequest};
use alloy_primitives::{Address, B256, Bytes, U256};
use futures::FutureExt;
use serde_json::Value;

use super::convert::{request_error, simulation_error};
use super::replies::METHOD_NOT_FOUND;
use super::{EthereumChain, rpc_request};
use crate::fees::{Bid, Fees, GasPrice, Payment, gas_limit};
use crate::networks::Network;
use crate::signer::sign_transaction;
use crate::{Chain, Error, SignedTransaction, Signer, TransactionRequest};

/// Priority fee for endpoints that suggest none, in wei per gas.
const DEFAULT_TIP: u128 = 1_000_000_000;

/// How long a suggested priority fee is reused if no block arrives.
const TIP_TTL: Duration = Duration::from_secs(30);

/// The gas of a call that its sender's real balance must cover.
const FUNDED_CALL_GAS: u64 = 2_000_000;

impl EthereumChain {
    /// Simulates a transaction, and reads what is needed to choose its fees.
    async fn quote(
        &self,
        from: Address,
        request: &TransactionRequest,
        bump: u32,
    ) -> Result<(Payment, GasPrice), Error> {
        let mut simulation = rpc_request(request);
        // Without a sender, the endpoint simulates a call from the zero address, and a contract's owner check fails.
        simulation.from = Some(from);
        // A new transaction runs after the pending ones, so simulate it on the pending state. Simulate a replacement on the latest block,
        // because the pending state already includes the transaction that it replaces.
        let estimate_at = |state| self.estimate(&simulation, state).boxed();
        let estimating = async {
            match if bump == 0 { estimate_at(BlockId::pending()).await } else { estimate_at(BlockId::latest()).await } {
                // Some rollups and providers have no pending state.
                Err(error) if bump == 0 && !matches!(error, Error::Reverted(_)) => {
                    match estimate_at(BlockId::latest()).await {
                        // Report the revert only if the endpoint refused the pending state. If the endpoint was merely busy, a pending
                        // transaction may still prevent the revert.
                        Err(revert @ Error::Reverted(_)) if matches!(error, Error::Refused { .. }) => Err(revert),
                        estimate => estimate.map_err(|_| error),
                    }
                }
                estimate => estimate,
            }
        };
        let (estimate, balance, price) = futures::future::join3(estimating, self.balance(from), self.price()).await;
        let gas = request.gas.unwrap_or(gas_limit(estimate?));
        let balance = balance?.saturating_sub(Network::of(self.chain_id()).data_fee_reserve(request.data.len()));
        Ok((Payment { account: from, balance, gas, value: request.value }, price?))
    }

    /// Estimates a transaction on `state`, with the number of the block that could include it.
    ///
    /// Many endpoints take `pending` for `latest`, and registries refuse a reference block that is not in the past. An answer would then
    /// revert, and lose a block. The override comes second because some endpoints refuse it.
    async fn estimate(&self, simulation: &RpcRequest, state: BlockId) -> Result<u64, Error> {
        let request = || self.provider.estimate_gas(simulation.clone()).block(state);
        let plain = request().await.map_err(simulation_error);
        if !matches!(plain, Err(Error::Reverted(_))) {
            return plain;
        }
        let number = self.current_head().await?.header.block.number.saturating_add(1);
        let next_block = BlockOverrides { number: Some(U256::from(number)), ..BlockOverrides::default() };
        match request().with_block_overrides(next_block).await.map_err(simulation_error) {
            overridden @ (Ok(_) | Err(Error::Reverted(_))) => overridden,
            Err(_) => plain,
        }
    }

    pub(super) async fn price(&self) -> Result<GasPrice, Error> {
        let head = self.current_head().await?;
        let base_fee = head
            .base_fee
            .ok_or_else(|| Error::malformed("the newest block has no base fee, so the chain lacks EIP-1559"))?;
        let provider = self.for_shared_read().provider;
        let read = async move {
            match provider.get_max_priority_fee_per_gas().await.map_err(request_error) {
                Err(Error::Refused { code: METHOD_NOT_FOUND, .. }) => Ok(DEFAULT_TIP),
                tip => tip,
            }
        };
        let tip = self.merge(&self.connection.tips, head.header.block.hash, TIP_TTL, read.boxed()).await?;
        // Bumping a tip of 0 would keep it at 0, and no block builder would prefer the replacement.
        Ok(GasPrice { base_fee, tip: tip.max(1) })
    }

    /// On a regular chain, a balance holds until the next block. On any other, it may change at any time.
    pub(super) async fn read_balance(&self, account: Address) -> Result<U256, Error> {
        let connection = &self.connection;
        let provider = self.provider.clone();
        let read =
            async move { provider.get_balance(account).block_id(BlockId::latest()).await.map_err(request_error) };
        let key = (connection.stamp().version, account);
        self.merge(&connection.balances, key, connection.period().unwrap_or_default(), read.boxed()).await
    }

    /// Returns the balance, in wei, that covers the full offer at the current fees for a transaction that uses this much gas.
    #[eigenshift_env::boxed]
    pub async fn balance_needed(&self, gas_used: u64) -> Result<U256, Error> {
        let price = self.price().await?;
        Ok(Fees::for_base_fee(price.base_fee, price.tip).max_cost(gas_limit(gas_used)))
    }

    /// Returns the gas limit and the fees that a transaction would be signed with now. Fails like [`Chain::prepare`].
    #[eigenshift_env::boxed]
    pub async fn gas_and_fees(&self, from: Address, request: &TransactionRequest) -> Result<(u64, Fees), Error> {
        self.fresh_head().await?;
        let (payment, price) = self.quote(from, request, 0).await?;
        let bid = Bid { max_fee_per_gas: Some(self.max_fee_per_gas), ..Bid::default() };
        Ok((payment.gas, bid.offer(price, payment)?))
    }

    /// Simulates a transaction on the latest block, with a gas price. Without one, many endpoints show the contract a base
    /// fee of zero. The sender needs no ether, unless the endpoint cannot override a balance.
    #[eigenshift_env::boxed]
    pub async fn call_at_gas_price(&self, from: Address, request: &TransactionRequest) -> Result<Bytes, Error> {
        // A block with a higher base fee may arrive first.
        let gas_price = Some(self.price().await?.total().saturating_mul(2));
        let priced = RpcRequest { from: Some(from), gas_price, ..rpc_request(request) };
        let funded = AccountOverride { balance: Some(U256::from(u128::MAX)), ..AccountOverride::default() };
        let call = self.provider.call(priced.clone()).block(BlockId::latest());
        match call.overrides(StateOverride::from_iter([(from, funded)])).await.map_err(simulation_error) {
            Err(Error::Refused { .. }) => {
                let call = self.provider.call(RpcRequest { gas: Some(FUNDED_CALL_GAS), ..priced });
                call.block(BlockId::latest()).await.map_err(simulation_error)
            }
            output => output,
        }
    }

    pub(super) async fn sign_bumped(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, Error> {
        // Commands do not reprice their transactions at each block, so they need the latest base fee.
        self.fresh_head().await?;
        let from = signer.address();
        let (payment, price) = self.quote(from, request, bump).await?;
        let max = self.max_fee_per_gas;
        let mut bid = Bid { bump, max_fee_per_gas: Some(max), ..Bid::default() };
        if bump > 0 {
            let market = Fees::for_base_fee(price.base_fee, price.tip).bumped(bump);
            let floor = self.connection.offers.lock().min_fees(from, nonce, bump).unwrap_or(market);
            if floor.max > max {
                return Err(Error::FeeTooHigh { fee: floor.max, max });
            }
            bid.floor = Some(floor.at_least(market));
        }
        let fees = bid.offer(price, payment)?;
        self.connection.offers.lock().add(from, nonce, bump, fees);
        sign_transaction(signer, self.connection.chain_id, request, nonce, payment.gas, fees).await
    }

    pub(super) async fn sign_bid(
        &self,
        signer: &dyn Signer,
        request: &TransactionRequest,
        nonce: u64,
        bid: Bid,
    ) -> Result<SignedTransaction, Error> {
        let (mut payment, price) = self.quote(signer.address(), request, bid.bump).await?;
        payment.gas = payment.gas.max(bid.min_gas);
        let max_fee_per_gas = bid.max_fee_per_gas.into_iter().chain(self.max_fee_per_gas()).min();
        let data_fee = Network::of(self.chain_id()).data_fee_reserve(request.data.len());
        let budget = bid.budget.map(|budget| budget.saturating_sub(data_fee));
        let fees = Bid { max_fee_per_gas, budget, ..bid }.offer(price, payment)?;
        sign_transaction(signer, self.connection.chain_id, request, nonce, payment.gas, fees).await
    }

    pub(super) async fn broadcast(&self, transaction: &SignedTransaction) -> Result<(), Error> {
        transaction.check_hash()?;
        let raw = (transaction.raw.clone(),);
        let sent: Result<B256, _> = self.provider.client().request("eth_sendRawTransaction", raw).await;
        let error = match sent.map_err(request_error) {
            Ok(hash) if hash == transaction.hash => return Ok(()),
            Ok(_) => return Err(Error::malformed("the endpoint returned another transaction hash")),
            Err(error @ Error::Refused { .. }) => error,
            Err(error) => return Err(error),
        };
        // "Already known" and "nonce too low" have the same code, so check the chain. While geth builds its index, it
        // refuses to look up any transaction that it does not find.
        if self.transaction_count(transaction.from).await? > transaction.nonce {
            return match self.fetch_receipt(transaction.hash).await {
                Ok(Some(_)) => Ok(()),
                Ok(None) => Err(Error::NonceUsed { from: transaction.from, nonce: transaction.nonce }),
                // This very transaction may have used the nonce.
                Err(Error::Refused { message, .. }) => Err(Error::Unavailable(message)),
                Err(error) => Err(error),
            };
        }
        // This also finds a transaction that was mined after the count was read.
        let known: Result<Value, _> =
            self.provider.client().request("eth_getTransactionByHash", (transaction.hash,)).await;
        match known.map_err(request_error) {
            Ok(Value::Null) | Err(Error::Refused { .. }) => Err(error),
            known => known.map(drop),
        }
    }
}
