//! The development chain as a JSON-RPC endpoint, so that wallets and tools such as Foundry can use it.

use std::collections::BTreeMap;

use alloy::consensus::transaction::Recovered;
use alloy::consensus::{Eip658Value, ReceiptEnvelope, ReceiptWithBloom, Sealed, Transaction};
use alloy::eips::{BlockId, BlockNumberOrTag};
use alloy::network::primitives::BlockTransactions;
use alloy::rpc::types as rpc;
use alloy_primitives::{Address, B256, Bytes, Log, LogData, TxKind, U64, U256, keccak256, logs_bloom};
use eigenshift_types::EventLog;
use eigenshift_types::chain::TransactionRequest;
use revm::DatabaseRef;
use revm::context::TxEnv;
use revm::state::Bytecode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::blockchain::{Blockchain, MAX_LOGS};
use crate::blocks::Block;
use crate::evm::CALL_GAS;
use crate::filters::{Change, MAX_FILTER_TERMS, selects};
use crate::pool::VerifiedTransaction;
use crate::{DevChain, Error, SERVER_ERROR, TIP};

/// Maximum number of requests in one batch.
const MAX_BATCH: usize = 100;

/// Maximum number of blocks for `eth_feeHistory`, as in geth.
const MAX_FEE_HISTORY: u64 = 1024;

#[derive(Deserialize)]
struct Request {
    method: String,
    /// Some clients send `null`.
    params: Option<Vec<Value>>,
}

/// A state override of `eth_call`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CodeOverride {
    code: Bytes,
}

/// A JSON-RPC error object.
#[derive(Serialize)]
struct ErrorObject {
    code: i64,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Bytes>,
}

enum Failure {
    /// The JSON-RPC layer cannot serve the request.
    Rpc {
        code: i64,
        message: String,
    },
    Chain(Error),
}

impl Failure {
    fn new(code: i64, message: impl Into<String>) -> Self {
        Self::Rpc { code, message: message.into() }
    }

    fn into_reply(self, id: &Value, describe: fn(Error) -> String) -> Value {
        let error = match self {
            Self::Rpc { code, message } => ErrorObject { code, message, data: None },
            // 3 is the code with which geth returns revert data.
            Self::Chain(Error::Reverted(data)) => {
                ErrorObject { code: 3, message: describe(Error::Reverted(data.clone())), data: Some(data) }
            }
            Self::Chain(error) => ErrorObject { code: SERVER_ERROR, message: describe(error), data: None },
        };
        json!({ "jsonrpc": "2.0", "id": id, "error": error })
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Chain(error)
    }
}

type RpcResult = Result<Value, Failure>;

fn value(value: impl Serialize) -> RpcResult {
    serde_json::to_value(value).map_err(|error| Failure::new(-32603, error.to_string()))
}

fn quantity(number: u64) -> RpcResult {
    value(U64::from(number))
}

/// Reads a parameter. A missing one counts as `null`.
fn parameter<T: DeserializeOwned>(params: &[Value], at: usize) -> Result<T, Failure> {
    let found = params.get(at).cloned().unwrap_or_default();
    serde_json::from_value(found).map_err(|error| Failure::new(-32602, format!("parameter {}: {error}", at + 1)))
}

impl DevChain {
    /// Serves a JSON-RPC request or batch. The chain holds no keys: senders sign their own transactions.
    ///
    /// `describe` turns an error into the reply's message, so that a caller who knows the contracts can explain revert data.
    pub async fn serve(&self, request: &[u8], describe: fn(Error) -> String) -> Value {
        let invalid = |code: i64, message: String| Failure::new(code, message).into_reply(&Value::Null, describe);
        let requests = match serde_json::from_slice(request) {
            Ok(Value::Array(requests)) if requests.len() > MAX_BATCH => {
                return invalid(-32600, format!("at most {MAX_BATCH} requests in a batch"));
            }
            Ok(Value::Array(requests)) => requests,
            Ok(request) => return self.serve_one(request, describe).await,
            Err(error) => return invalid(-32700, format!("invalid JSON: {error}")),
        };
        let mut replies = Vec::with_capacity(requests.len());
        for request in requests {
            replies.push(self.serve_one(request, describe).await);
        }
        Value::Array(replies)
    }

    async fn serve_one(&self, request: Value, describe: fn(Error) -> String) -> Value {
        let id = request.get("id").cloned().unwrap_or_default();
        let result = match serde_json::from_value::<Request>(request) {
            Ok(request) => match self.run(move |blockchain| blockchain.dispatch(&request)).await {
                Ok(result) => result,
                Err(error) => Err(error.into()),
            },
            Err(error) => Err(Failure::new(-32600, error.to_string())),
        };
        match result {
            Ok(result) => json!({ "jsonrpc": "2.0", "id": id, "result": result }),
            Err(failure) => failure.into_reply(&id, describe),
        }
    }
}

fn request_of(call: &rpc::TransactionRequest) -> TransactionRequest {
    TransactionRequest {
        to: call.to.and_then(|to| to.to().copied()),
        data: call.input.input().cloned().unwrap_or_default(),
        value: call.value.unwrap_or_default(),
        gas: call.gas,
    }
}

/// Converts a log to its JSON-RPC form.
fn log(log: &EventLog, block: &Block) -> rpc::Log {
    let position = block.transactions.iter().position(|transaction| transaction.hash == log.tx);
    rpc::Log {
        inner: Log { address: log.address, data: LogData::new_unchecked(log.topics.clone(), log.data.clone()) },
        block_hash: Some(log.block.hash),
        block_number: Some(log.block.number),
        block_timestamp: Some(block.header.timestamp),
        transaction_hash: Some(log.tx),
        transaction_index: position.map(|position| position as u64),
        log_index: Some(log.index.into()),
        removed: false,
    }
}

/// Converts a transaction to its JSON-RPC form. `mined` is its block and its index there, unless it is pending.
fn transaction(transaction: &VerifiedTransaction, mined: Option<(&Block, usize)>) -> rpc::Transaction {
    let block = mined.map(|(block, _)| block);
    rpc::Transaction {
        inner: Recovered::new_unchecked(transaction.body.clone(), transaction.from),
        block_hash: block.map(|block| block.header.block.hash),
        block_number: block.map(|block| block.header.block.number),
        transaction_index: mined.map(|(_, position)| position as u64),
        effective_gas_price: Some(transaction.price(block.and_then(|block| block.sealed.base_fee_per_gas))),
        block_timestamp: block.map(|block| block.header.timestamp),
    }
}

/// After this error of geth, viem installs its filter again.
fn filter_not_found() -> Failure {
    Failure::new(SERVER_ERROR, "filter not found")
}

impl Blockchain {
    fn dispatch(&mut self, Request { method, params }: &Request) -> RpcResult {
        let params = params.as_deref().unwrap_or_default();
        match method.as_str() {
            "web3_clientVersion" => value(concat!("eigenshift/", env!("CARGO_PKG_VERSION"))),
            "net_version" => value(self.chain_id().to_string()),
            "eth_chainId" => quantity(self.chain_id()),
            "net_listening" => value(true),
            "eth_syncing" => value(false),
            "eth_accounts" => value([(); 0]),
            "eth_blockNumber" => quantity(self.blocks.head.block.number),
            "eth_gasPrice" => value(U256::from(u128::from(self.next_base_fee()) + TIP)),
            "eth_maxPriorityFeePerGas" => value(U256::from(TIP)),
            "eth_feeHistory" => self.fee_history(params),
            "eth_getBalance" => {
                value(self.balance_at(parameter(params, 0)?, self.block(params, 1)?.header.block.number))
            }
            "eth_getTransactionCount" => self.transaction_count(params),
            "eth_getCode" => {
                let view = self.view(self.block(params, 1)?.header.block.number);
                let Ok(account) = view.basic_ref(parameter(params, 0)?);
                value(account.and_then(|account| account.code).map(|code| code.original_bytes()).unwrap_or_default())
            }
            "eth_getStorageAt" => {
                let view = self.view(self.block(params, 2)?.header.block.number);
                let Ok(found) = view.storage_ref(parameter(params, 0)?, parameter(params, 1)?);
                value(B256::from(found))
            }
            "eth_call" => self.eth_call(params),
            "eth_estimateGas" => {
                let call: rpc::TransactionRequest = parameter(params, 0)?;
                quantity(self.estimate_gas(call.from.unwrap_or_default(), request_of(&call))?)
            }
            "eth_sendRawTransaction" => self.receive_raw(parameter(params, 0)?),
            "eth_getTransactionByHash" => {
                let hash: B256 = parameter(params, 0)?;
                let mined = self.find(hash).map(|(block, position, found)| transaction(found, Some((block, position))));
                value(mined.or_else(|| self.pool.find(hash).map(|pending| transaction(pending, None))))
            }
            "eth_getTransactionReceipt" => value(self.full_receipt(parameter(params, 0)?)),
            "eth_getBlockReceipts" => value(self.block(params, 0).ok().map(|block| self.block_receipts(block))),
            "eth_getBlockByNumber" | "eth_getBlockByHash" => {
                let full_transactions: Option<bool> = parameter(params, 1)?;
                value(self.block(params, 0).ok().map(|block| full_block(block, full_transactions.unwrap_or(false))))
            }
            "eth_getBlockTransactionCountByNumber" | "eth_getBlockTransactionCountByHash" => {
                value(self.block(params, 0).ok().map(|block| U64::from(block.transactions.len())))
            }
            "eth_getLogs" => self.eth_get_logs(&parameter(params, 0)?),
            "eth_newFilter" => self.new_filter(Some(parameter(params, 0)?)),
            "eth_newBlockFilter" => self.new_filter(None),
            "eth_getFilterChanges" => self.filter_changes(parameter(params, 0)?),
            "eth_getFilterLogs" => {
                let found = self.filters.find(parameter(params, 0)?, &self.blocks);
                let filter = found.and_then(|found| found.logs.clone()).ok_or_else(filter_not_found)?;
                self.eth_get_logs(&filter)
            }
            "eth_uninstallFilter" => value(self.filters.remove(parameter(params, 0)?, &self.blocks).is_some()),
            // ethers falls back to other methods only after these words of geth.
            _ => Err(Failure::new(-32601, format!("the method {method:.64} does not exist/is not available"))),
        }
    }

    fn new_filter(&mut self, logs: Option<rpc::Filter>) -> RpcResult {
        let too_large =
            || Failure::new(-32602, format!("a filter has at most {MAX_FILTER_TERMS} addresses and topics"));
        value(self.filters.install(logs, &self.blocks).ok_or_else(too_large)?)
    }

    fn filter_changes(&mut self, id: U256) -> RpcResult {
        let filter = self.filters.find(id, &self.blocks).ok_or_else(filter_not_found)?;
        let changes = filter.poll(&self.blocks).into_iter().map(|change| match change {
            Change::Block(block) => value(block.header.block.hash),
            Change::Log(block, found) => value(log(found, block)),
        });
        changes.collect::<Result<_, _>>().map(Value::Array)
    }

    /// Finds the block that a parameter identifies by number, hash or tag. Defaults to the latest block.
    fn block(&self, params: &[Value], at: usize) -> Result<&Block, Failure> {
        let wanted = parameter::<Option<BlockId>>(params, at)?.unwrap_or_default();
        let found = match wanted {
            BlockId::Hash(hash) => self.blocks.by_hash(hash.block_hash),
            BlockId::Number(tag) => self.blocks.by_number(self.number(tag)),
        };
        found.ok_or_else(|| Failure::new(SERVER_ERROR, "the block does not exist yet, or has been pruned"))
    }

    fn number(&self, tag: BlockNumberOrTag) -> u64 {
        match tag {
            BlockNumberOrTag::Number(number) => number,
            BlockNumberOrTag::Earliest => self.blocks.first(),
            BlockNumberOrTag::Latest | BlockNumberOrTag::Pending => self.blocks.head.block.number,
            BlockNumberOrTag::Safe | BlockNumberOrTag::Finalized => {
                self.finalized().map_or(0, |header| header.block.number)
            }
        }
    }

    fn transaction_count(&self, params: &[Value]) -> RpcResult {
        let account: Address = parameter(params, 0)?;
        if parameter::<Option<BlockId>>(params, 1)?.is_some_and(|block| block.is_pending()) {
            return quantity(self.next_nonce(account));
        }
        quantity(self.nonce_at(account, self.block(params, 1)?.header.block.number))
    }

    fn eth_call(&self, params: &[Value]) -> RpcResult {
        let asked: rpc::TransactionRequest = parameter(params, 0)?;
        let request = request_of(&asked);
        let call = TxEnv::builder()
            .caller(asked.from.unwrap_or_default())
            .kind(request.to.map_or(TxKind::Create, TxKind::Call))
            .data(request.data)
            .value(request.value)
            .gas_limit(request.gas.unwrap_or(CALL_GAS).min(CALL_GAS))
            .build_fill();
        let replaced: Option<BTreeMap<Address, CodeOverride>> = parameter(params, 2)?;
        let replaced = replaced.and_then(|mut replaced| replaced.pop_first());
        let replaced = replaced.map(|(account, CodeOverride { code })| (account, Bytecode::new_raw(code)));
        value(self.simulate(self.block(params, 1)?.header.block.hash, call, replaced)?)
    }

    fn receive_raw(&mut self, raw: Bytes) -> RpcResult {
        self.receive(&raw)?;
        value(keccak256(&raw))
    }

    /// Finds a mined transaction, with its block and its index in the block.
    fn find(&self, tx: B256) -> Option<(&Block, usize, &VerifiedTransaction)> {
        let block = self.blocks.by_hash(self.receipt(tx)?.block.hash)?;
        let found = block.transactions.iter().enumerate().find(|(_, transaction)| transaction.hash == tx);
        found.map(|(position, transaction)| (block, position, transaction))
    }

    fn full_receipt(&self, tx: B256) -> Option<rpc::TransactionReceipt> {
        let (block, position, transaction) = self.find(tx)?;
        let gas = |transaction: &VerifiedTransaction| {
            let fee = self.receipt(transaction.hash).map(|receipt| receipt.fee).unwrap_or_default();
            (fee / U256::from(transaction.price(block.sealed.base_fee_per_gas))).saturating_to::<u64>()
        };
        let receipt = self.receipt(tx)?;
        let logs: Vec<rpc::Log> = receipt.logs.iter().map(|event| log(event, block)).collect();
        let logs_bloom = logs_bloom(logs.iter().map(|log| &log.inner));
        let inner = rpc::Receipt {
            status: Eip658Value::Eip658(receipt.success),
            cumulative_gas_used: block.transactions.iter().take(position + 1).map(gas).sum(),
            logs,
        };
        Some(rpc::TransactionReceipt {
            inner: ReceiptEnvelope::from_typed(
                transaction.body.tx_type(),
                ReceiptWithBloom { receipt: inner, logs_bloom },
            ),
            transaction_hash: tx,
            transaction_index: Some(position as u64),
            block_hash: Some(receipt.block.hash),
            block_number: Some(receipt.block.number),
            gas_used: gas(transaction),
            effective_gas_price: transaction.price(block.sealed.base_fee_per_gas),
            blob_gas_used: None,
            blob_gas_price: None,
            from: transaction.from,
            to: transaction.body.to(),
            contract_address: receipt.contract,
        })
    }

    fn block_receipts(&self, block: &Block) -> Vec<rpc::TransactionReceipt> {
        block.transactions.iter().filter_map(|transaction| self.full_receipt(transaction.hash)).collect()
    }

    fn eth_get_logs(&self, filter: &rpc::Filter) -> RpcResult {
        let (first, last) = match filter.block_option {
            rpc::FilterBlockOption::AtBlockHash(hash) => {
                let block = self.header_by_hash(hash).ok_or(Error::UnknownBlock(hash))?.block.number;
                (block, block)
            }
            rpc::FilterBlockOption::Range { from_block, to_block } => {
                (self.number(from_block.unwrap_or_default()), self.number(to_block.unwrap_or_default()))
            }
        };
        let last = last.min(self.blocks.head.block.number);
        let blocks = (first.max(self.blocks.first())..=last).filter_map(|number| self.blocks.by_number(number));
        let found = blocks.flat_map(|block| block.logs.iter().map(move |log| (block, log)));
        let found = found.filter(|(_, log)| selects(filter, log));
        let max = if first == last { usize::MAX } else { MAX_LOGS };
        let logs: Vec<rpc::Log> = found.take(max.saturating_add(1)).map(|(block, found)| log(found, block)).collect();
        if logs.len() > max {
            return Err(Error::TooManyLogs { max: MAX_LOGS }.into());
        }
        value(logs)
    }

    fn fee_history(&self, params: &[Value]) -> RpcResult {
        let wanted: U64 = parameter(params, 0)?;
        let newest = self.block(params, 1)?.header.block.number;
        let percentiles: Option<Vec<f64>> = parameter(params, 2)?;
        let count = wanted.to::<u64>().clamp(1, MAX_FEE_HISTORY).min(newest - self.blocks.first() + 1);
        let blocks = (newest + 1 - count..=newest).filter_map(|number| self.blocks.by_number(number));
        let used = blocks.map(|block| block.sealed.gas_used as f64 / block.sealed.gas_limit as f64).collect();
        let reward = percentiles.map(|percentiles| vec![vec![TIP; percentiles.len().min(100)]; count as usize]);
        let base_fee = |number: u64| {
            let mined = self.blocks.by_number(number).and_then(|block| block.sealed.base_fee_per_gas);
            u128::from(mined.unwrap_or(self.next_base_fee()))
        };
        value(rpc::FeeHistory {
            base_fee_per_gas: (newest + 1 - count..=newest + 1).map(base_fee).collect(),
            gas_used_ratio: used,
            oldest_block: newest + 1 - count,
            reward,
            ..rpc::FeeHistory::default()
        })
    }
}

/// Converts a block to its JSON-RPC form, with full transactions or only their hashes.
fn full_block(block: &Block, full_transactions: bool) -> rpc::Block {
    let header = Sealed::new_unchecked(block.sealed.clone(), block.header.block.hash);
    let transactions = block.transactions.iter();
    let transactions = if full_transactions {
        let transactions = transactions.enumerate();
        BlockTransactions::Full(
            transactions.map(|(position, found)| transaction(found, Some((block, position)))).collect(),
        )
    } else {
        BlockTransactions::Hashes(transactions.map(|transaction| transaction.hash).collect())
    };
    rpc::Block { header: rpc::Header::from_consensus(header, None, None), transactions, ..rpc::Block::default() }
}
