//! The AVS's contract, and the commands that name it.

use std::fmt::Display;

use alloy_sol_types::{SolCall, SolEvent, sol};
use eigenshift_chain::calls::try_call;
use eigenshift_chain::{Chain, Error, EthereumChain, LogFilter, TransactionRequest};
use eigenshift_env::Env;
use eigenshift_release::Descriptor;
use eigenshift_types::avs_base::maxCallbackGasCall;
use eigenshift_types::{Address, B256, EventLog};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;

use super::error::AskingError;
use crate::questions::quoted;
use crate::rpc;

/// The blocks in one read of events. A read fails with more than 10,000 events.
pub(super) const SCAN_BLOCKS: u64 = 500;

sol! {
    function avsSchemaHash() returns (bytes32);
    function thresholdPercentage() returns (uint8);
}

pub(super) struct Avs {
    pub descriptor: Descriptor,
    pub env: Env,
    pub chain: EthereumChain,
    /// Zero if the contract states none.
    pub schema_hash: B256,
    /// The percentage of the stake that must sign an answer.
    pub threshold: u8,
    /// `--for`, quoted for a shell.
    source: String,
}

impl Avs {
    pub(super) async fn connect(descriptor: Descriptor, source: &str, url: &str) -> Result<Self, AskingError> {
        let chain = rpc::connect(url).await?;
        if chain.chain_id() != descriptor.chain_id {
            return Err(AskingError::WrongChain { expected: descriptor.chain_id, found: chain.chain_id() });
        }
        let contract = descriptor.service_manager;
        let at = chain.head().await?.block.hash;
        let is_base = try_call(&chain, contract, maxCallbackGasCall {}, at).await?.is_some();
        let threshold = try_call(&chain, contract, thresholdPercentageCall {}, at).await?;
        let threshold = threshold.filter(|_| is_base).ok_or(AskingError::NoBase(contract))?;
        let schema_hash = try_call(&chain, contract, avsSchemaHashCall {}, at).await?.unwrap_or_default();
        Ok(Self { descriptor, env: Env::real(), chain, schema_hash, threshold, source: quoted(source) })
    }

    pub(super) fn contract(&self) -> Address {
        self.descriptor.service_manager
    }

    /// Calls the contract after the block `at`. A function that it lacks returns zero.
    pub(super) async fn read<C: SolCall<Return: Default>>(&self, call: C, at: B256) -> Result<C::Return, Error> {
        Ok(try_call(&self.chain, self.contract(), call, at).await?.unwrap_or_default())
    }

    /// Returns the contract's own events of one type, each with its log. A callback can emit the same event elsewhere.
    pub(super) fn events<E: SolEvent>(&self, logs: Vec<EventLog>) -> Vec<(E, EventLog)> {
        logs.into_iter()
            .filter(|log| log.address == self.contract() && log.topics.first() == Some(&E::SIGNATURE_HASH))
            .filter_map(|log| Some((E::decode_raw_log_validate(log.topics.iter().copied(), &log.data).ok()?, log)))
            .collect()
    }

    /// Reads [`Self::events`] in the blocks `from..=to`.
    pub(super) async fn scan<E: SolEvent>(&self, from: u64, to: u64) -> Result<Vec<(E, EventLog)>, Error> {
        let filter = LogFilter { address: self.contract(), topics0: vec![E::SIGNATURE_HASH], from, to };
        Ok(self.events(self.chain.logs(&filter).await?))
    }

    /// Reads a transaction or a receipt, for fields that [`Chain`] does not return. None if the endpoint lacks it.
    pub(super) async fn look_up<T: DeserializeOwned>(&self, method: &str, tx: B256) -> Result<Option<T>, Error> {
        let reply = self.chain.raw_request(method, json!([tx])).await?;
        serde_json::from_value(reply).map_err(|_| Error::Malformed(format!("the result of {method} lacks a field")))
    }

    /// Whether a transaction is mined, or in the endpoint's pool.
    pub(super) async fn has_transaction(&self, tx: B256) -> Result<bool, Error> {
        Ok(self.look_up::<IgnoredAny>("eth_getTransactionByHash", tx).await?.is_some())
    }

    /// Returns an `eigenshift` command for this AVS.
    pub(super) fn command(&self, words: &str) -> String {
        format!("eigenshift {words} --for {}", self.source)
    }

    /// A variable stands for the endpoint's URL, which may hold an access key.
    pub(super) fn resume_command(&self, tx: impl Display) -> String {
        format!("{} --rpc \"$ETH_RPC_URL\"", self.command(&format!("ask --tx {tx}")))
    }

    pub(super) fn cast_command(&self, request: &TransactionRequest) -> String {
        let TransactionRequest { data, value, .. } = request;
        let chain_id = self.descriptor.chain_id;
        let to = self.contract();
        format!("cast send {to} {data} --value {value} --chain {chain_id} --rpc-url \"$ETH_RPC_URL\" --ledger")
    }
}
