//! The development chain's accounts, blocks and pending transactions, and its block production.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use alloy::consensus::{self, Transaction};
use alloy_primitives::{Address, B256, Bytes, TxKind, U256, keccak256};
use eigenshift_env::{Clock, Env};
use eigenshift_types::chain::{Header, LogFilter, Receipt, TransactionRequest};
use eigenshift_types::{BlockRef, EventLog};
use revm::context::result::{ExecutionResult, Output};
use revm::context::{BlockEnv, TxEnv};
use revm::state::Bytecode;
use tokio::sync::watch;

use crate::accounts::{Accounts, View};
use crate::blocks::{Block, Blocks};
use crate::evm::{self, BASE_FEE, CALL_GAS, Fork, Purpose, Rules, TRANSACTION_GAS};
use crate::filters::Filters;
use crate::pool::{Pool, VerifiedTransaction};
use crate::{Error, GasProfile, Landmarks, Options, RefusalReason};

pub(crate) const MAX_LOGS: usize = 10_000;

/// Minimum number of retained blocks: contracts can read the hashes of the last 256.
const MIN_HISTORY: u64 = 256;

/// Size of the call cache. All operators in one process make the same calls at a block.
const MAX_CACHED_CALLS: usize = 16;

/// A contract call at a block, with an optional override of the contract's code.
#[derive(Clone, PartialEq, Eq)]
struct Call {
    at: B256,
    to: Address,
    data: Bytes,
    code: Option<Bytes>,
    gas: u64,
}

/// The result of a transaction, before its block has a hash.
struct Executed {
    transaction: VerifiedTransaction,
    success: bool,
    contract: Option<Address>,
    logs: Vec<alloy_primitives::Log>,
    gas_used: u64,
}

/// The chain's state. [`DevChain::run`](crate::DevChain::run) gives access to it.
pub struct Blockchain {
    chain_id: u64,
    fork: Fork,
    finality_depth: u64,
    start_time: u64,
    history: u64,
    clock: Arc<dyn Clock>,
    /// Monotonic time at block 0. `start_time` is the timestamp of block 0.
    started: Duration,
    pub(crate) blocks: Blocks,
    accounts: Accounts,
    pub(crate) pool: Pool,
    pub(crate) filters: Filters,
    /// The base fee of future blocks.
    next_base_fee: u64,
    /// The base fee of the newest block. Handles read it without waiting for the chain's thread.
    pub(crate) head_base_fee: Arc<AtomicU64>,
    /// Whether each transaction is mined immediately.
    pub automine: bool,
    receipts: HashMap<B256, Receipt>,
    heads: watch::Sender<Header>,
    /// Number of reorgs so far. It goes into each header, so that a new block never has the hash of a replaced one.
    branch: u64,
    /// The most recent calls and their results.
    call_cache: VecDeque<(Call, Bytes)>,
}

impl Blockchain {
    pub(crate) fn new(options: Options, env: &Env) -> (Self, watch::Receiver<Header>) {
        let mut accounts = Accounts::default();
        for account in &options.funded {
            accounts.fund(*account, U256::from(10).pow(U256::from(24)));
        }
        let genesis = consensus::Header {
            timestamp: options.start_time,
            gas_limit: Fork::default().block_gas(),
            base_fee_per_gas: Some(BASE_FEE),
            // Random, so that two chains never share a block hash. Otherwise a node could mistake data that it stored for an earlier chain
            // for data of this one.
            mix_hash: B256::from(env.random_32()),
            ..consensus::Header::default()
        };
        let block = BlockRef { number: 0, hash: genesis.hash_slow() };
        let header = Header { block, parent: B256::ZERO, timestamp: options.start_time };
        let (heads, receiver) = watch::channel(header);
        let blockchain = Self {
            chain_id: options.chain_id,
            fork: Fork::default(),
            finality_depth: options.finality_depth,
            start_time: options.start_time,
            history: options.history.max(MIN_HISTORY),
            clock: Arc::clone(&env.clock),
            started: env.clock.monotonic(),
            blocks: Blocks::new(header, genesis),
            accounts,
            pool: Pool::default(),
            filters: Filters::default(),
            next_base_fee: BASE_FEE,
            head_base_fee: Arc::new(AtomicU64::new(BASE_FEE)),
            automine: false,
            receipts: HashMap::new(),
            heads,
            branch: 0,
            call_cache: VecDeque::new(),
        };
        (blockchain, receiver)
    }

    pub fn finalized(&self) -> Option<Header> {
        self.header_by_number(self.blocks.head.block.number.saturating_sub(self.finality_depth))
    }

    pub fn header_by_number(&self, number: u64) -> Option<Header> {
        self.blocks.by_number(number).map(|block| block.header)
    }

    pub fn header_by_hash(&self, hash: B256) -> Option<Header> {
        self.blocks.by_hash(hash).map(|block| block.header)
    }

    pub(crate) fn chain_id(&self) -> u64 {
        self.chain_id
    }

    pub(crate) fn next_base_fee(&self) -> u64 {
        self.next_base_fee
    }

    /// Sets the base fee of all following blocks, in wei per gas. It is at least 1.
    pub fn set_base_fee(&mut self, base_fee: u64) {
        self.next_base_fee = base_fee.max(1);
    }

    /// Sets the fork of all following blocks. Reads follow it too, also at earlier blocks.
    pub fn set_fork(&mut self, fork: Fork) {
        self.fork = fork;
        self.call_cache.clear();
    }

    const fn rules(&self, purpose: Purpose) -> Rules {
        Rules { chain_id: self.chain_id, fork: self.fork, purpose }
    }

    /// Drops an account's pending transactions.
    pub fn evict(&mut self, account: Address) {
        self.pool.evict(account);
    }

    pub fn nonce(&self, account: Address) -> u64 {
        self.nonce_at(account, self.blocks.head.block.number)
    }

    pub(crate) fn nonce_at(&self, account: Address, block: u64) -> u64 {
        self.accounts.nonce(account, block)
    }

    /// Returns the account's next nonce, counting pending transactions.
    pub fn next_nonce(&self, account: Address) -> u64 {
        self.pool.next_nonce(account, self.nonce(account))
    }

    pub fn balance(&self, account: Address) -> U256 {
        self.balance_at(account, self.blocks.head.block.number)
    }

    pub(crate) fn balance_at(&self, account: Address, block: u64) -> U256 {
        self.accounts.balance(account, block)
    }

    pub fn receipt(&self, tx: B256) -> Option<Receipt> {
        self.receipts.get(&tx).cloned()
    }

    pub fn logs(&self, filter: &LogFilter) -> Result<Vec<EventLog>, Error> {
        self.select_logs(filter.from, filter.to, |log| filter.matches(log))
    }

    /// Returns the selected events of the blocks `from` to `to`, inclusive.
    pub fn select_logs(
        &self,
        from: u64,
        to: u64,
        is_selected: impl Fn(&EventLog) -> bool,
    ) -> Result<Vec<EventLog>, Error> {
        let first = self.blocks.first();
        if from < first {
            return Err(RefusalReason::LogsPruned { first }.into());
        }
        let last = to.min(self.blocks.head.block.number);
        let blocks = (from..=last).filter_map(|number| self.blocks.by_number(number));
        let matching = blocks.flat_map(|block| &block.logs).filter(|log| is_selected(log));
        if from == last {
            return Ok(matching.cloned().collect());
        }
        let logs: Vec<EventLog> = matching.take(MAX_LOGS + 1).cloned().collect();
        if logs.len() > MAX_LOGS { Err(Error::TooManyLogs { max: MAX_LOGS }) } else { Ok(logs) }
    }

    /// Returns the state after block `number`. While `execute` builds this block, that is the state after the transactions that have run so
    /// far.
    pub(crate) fn view(&self, number: u64) -> View<'_> {
        View { accounts: &self.accounts, blocks: &self.blocks, number, replaced: None }
    }

    /// Calls a contract. `code` replaces the code at `to`.
    pub fn call(&mut self, to: Address, data: Bytes, at: B256, code: Option<Bytes>) -> Result<Bytes, Error> {
        self.cached_call(Call { at, to, data, code, gas: CALL_GAS })
    }

    /// Calls a contract with this gas limit.
    pub fn call_with_gas(&mut self, to: Address, data: Bytes, at: B256, gas: u64) -> Result<Bytes, Error> {
        self.cached_call(Call { at, to, data, code: None, gas })
    }

    fn cached_call(&mut self, call: Call) -> Result<Bytes, Error> {
        self.header_by_hash(call.at).ok_or(Error::UnknownBlock(call.at))?;
        if let Some((_, known)) = self.call_cache.iter().find(|(known, _)| *known == call) {
            return Ok(known.clone());
        }
        let Call { at, to, data, code, gas } = call.clone();
        let transaction = TxEnv::builder().kind(TxKind::Call(to)).data(data).gas_limit(gas).build_fill();
        let output = self.simulate(at, transaction, code.map(|code| (to, Bytecode::new_raw(code))))?;
        self.call_cache.truncate(MAX_CACHED_CALLS - 1);
        self.call_cache.push_front((call, output.clone()));
        Ok(output)
    }

    /// Runs a transaction on the state after a block, and returns its output. `replaced` overrides an account's code.
    pub(crate) fn simulate(
        &self,
        at: B256,
        transaction: TxEnv,
        replaced: Option<(Address, Bytecode)>,
    ) -> Result<Bytes, Error> {
        let header = self.header_by_hash(at).ok_or(Error::UnknownBlock(at))?;
        let block = block_env(self.fork, header.block.number, header.timestamp, header.parent);
        let view = View { replaced, ..self.view(header.block.number) };
        Ok(evm::simulate(view, self.rules(Purpose::Read), block, transaction)?.output)
    }

    /// Returns the lowest gas limit with which a transaction succeeds, to within 100. It can exceed the gas used, because a call forwards
    /// only part of the remaining gas.
    pub fn estimate_gas(&self, from: Address, request: TransactionRequest) -> Result<u64, Error> {
        let head = self.blocks.head.block;
        let max_gas = request.gas.unwrap_or(self.fork.block_gas());
        let gas_used_with = |limit: u64| {
            let block = block_env(self.fork, head.number + 1, self.next_timestamp(), head.hash);
            let transaction = unsigned(from, self.nonce(from), &request, limit);
            evm::simulate(self.view(head.number), self.rules(Purpose::Estimate), block, transaction)
                .map(|done| done.gas)
        };
        let mut too_little = gas_used_with(max_gas)?;
        let mut enough = max_gas;
        if gas_used_with(too_little).is_ok() {
            return Ok(too_little);
        }
        while enough - too_little > 100 {
            // Bias the search towards the lower bound: most transactions need a limit only slightly above the gas that they use.
            let middle = (too_little + (enough - too_little) / 2).min(too_little + too_little / 10 + 1);
            if gas_used_with(middle).is_ok() { enough = middle } else { too_little = middle }
        }
        Ok(enough)
    }

    /// Measures a transaction in the next block, as if that block followed `fork`. The transaction has no reservoir for state gas.
    pub fn profile(
        &self,
        fork: Fork,
        from: Address,
        request: &TransactionRequest,
        landmarks: Landmarks,
    ) -> Result<GasProfile, Error> {
        let head = self.blocks.head.block;
        let block = block_env(fork, head.number + 1, self.next_timestamp(), head.hash);
        let rules = Rules { fork, ..self.rules(Purpose::Estimate) };
        let transaction = unsigned(from, self.nonce(from), request, TRANSACTION_GAS);
        evm::profile(self.view(head.number), rules, block, transaction, landmarks)
    }

    /// Puts a signed transaction (EIP-2718) into the pool, unless it is mined already.
    pub fn receive(&mut self, raw: &[u8]) -> Result<(), Error> {
        let verified = VerifiedTransaction::decode(raw, self.chain_id, self.fork)?;
        if self.receipts.contains_key(&verified.hash) {
            return Ok(());
        }
        let from = verified.from;
        let nonce = verified.body.nonce();
        let next = self.nonce(from);
        if nonce < next {
            return Err(Error::NonceUsed { from, nonce });
        }
        let gas = U256::from(verified.body.gas_limit()).saturating_mul(U256::from(verified.body.max_fee_per_gas()));
        let balance = self.accounts.balance(from, self.blocks.head.block.number);
        if balance < gas.saturating_add(verified.body.value()) {
            return Err(RefusalReason::InsufficientFunds.into());
        }
        self.pool.add(verified, next)?;
        if self.automine {
            self.mine();
        }
        Ok(())
    }

    /// Mines a block with the pending transactions.
    pub fn mine(&mut self) -> Header {
        let parent = self.blocks.head.block;
        let number = parent.number + 1;
        let timestamp = self.next_timestamp();
        let executed = self.execute(number, timestamp, parent.hash);

        let hashes: Vec<B256> = executed.iter().map(|executed| executed.transaction.hash).collect();
        let outcomes: Vec<u8> = executed.iter().map(|executed| u8::from(executed.success)).collect();
        let transactions_root = keccak256(hashes.concat());
        // The roots are not Merkle roots. They only make the block's hash depend on its transactions.
        let sealed = consensus::Header {
            parent_hash: parent.hash,
            number,
            timestamp,
            gas_limit: self.fork.block_gas(),
            gas_used: executed.iter().map(|executed| executed.gas_used).sum(),
            base_fee_per_gas: Some(self.next_base_fee),
            mix_hash: randomness(parent.hash),
            extra_data: self.branch.to_be_bytes().into(),
            transactions_root,
            receipts_root: keccak256(outcomes),
            state_root: keccak256([parent.hash, transactions_root].concat()),
            // Clients recognize Amsterdam by this field.
            block_access_list_hash: (self.fork == Fork::Amsterdam).then_some(transactions_root),
            ..consensus::Header::default()
        };
        let block = BlockRef { number, hash: sealed.hash_slow() };
        let header = Header { block, parent: parent.hash, timestamp };

        let mut logs = Vec::new();
        let mut transactions = Vec::new();
        for Executed { transaction, success, contract, logs: emitted, gas_used } in executed {
            let tx = transaction.hash;
            let fee = U256::from(gas_used) * U256::from(transaction.price(sealed.base_fee_per_gas));
            transactions.push(transaction);
            let first = logs.len();
            for log in emitted {
                let index = u32::try_from(logs.len()).unwrap_or(u32::MAX);
                let (topics, data) = log.data.split();
                logs.push(EventLog { address: log.address, topics, data, block, tx, index });
            }
            let receipt_logs = logs.iter().skip(first).cloned().collect();
            self.receipts.insert(tx, Receipt { tx, block, success, contract, fee, logs: receipt_logs });
        }
        self.blocks.push(Block { header, sealed, transactions, logs });
        while let Some(pruned) = self.blocks.pop_beyond(self.history) {
            for transaction in pruned.transactions {
                self.receipts.remove(&transaction.hash);
            }
        }
        self.head_base_fee.store(self.next_base_fee, Ordering::SeqCst);
        self.heads.send_replace(header);
        header
    }

    /// Mines a block in which the unused address `to` gets the code and the storage of the contract `from`.
    pub fn copy_contract(&mut self, from: Address, to: Address) -> Header {
        self.accounts.copy(from, to, self.blocks.head.block.number + 1);
        self.mine()
    }

    /// Mines a block that begins with a rollup's deposit: a call without signature and fee. It leaves no receipt and no logs. Returns
    /// whether it succeeded.
    pub fn deposit(&mut self, from: Address, request: &TransactionRequest) -> bool {
        let head = self.blocks.head.block;
        let number = head.number + 1;
        let block = block_env(self.fork, number, self.next_timestamp(), head.hash);
        let mut transaction = unsigned(from, self.nonce(from), request, request.gas.unwrap_or_default());
        transaction.chain_id = Some(self.chain_id);
        let run = evm::transact(self.view(head.number), self.rules(Purpose::Estimate), block, transaction);
        let Some(run) = run.ok().filter(|run| run.result.is_success()) else { return false };
        self.accounts.apply(number, (number + 1).saturating_sub(self.history), run.state);
        self.mine();
        true
    }

    /// Mines a block in which a funded account gets another nonce.
    pub fn set_nonce(&mut self, account: Address, nonce: u64) -> Header {
        self.accounts.set_nonce(account, nonce, self.blocks.head.block.number + 1);
        self.mine()
    }

    /// Forces a reorg: replaces the newest `depth` blocks with `depth + 1` new ones. The replaced transactions return to the pool after the
    /// first new block.
    pub fn reorganise(&mut self, depth: u64) -> Result<Header, Error> {
        let head = self.blocks.head.block.number;
        let max = self.finality_depth.min(head);
        if depth == 0 || depth > max {
            return Err(Error::ReorgDepth { depth, max });
        }
        self.branch += 1;
        self.accounts.truncate(head - depth);
        let mut replaced = Vec::new();
        for block in (0..depth).filter_map(|_| self.blocks.pop_newest()) {
            for transaction in block.transactions.into_iter().rev() {
                self.receipts.remove(&transaction.hash);
                replaced.push(transaction);
            }
        }
        self.mine();
        for transaction in replaced.into_iter().rev() {
            let nonce = self.nonce(transaction.from);
            // A newer pending transaction may have taken the nonce, or the pool may be full.
            if let Err(error) = self.pool.add(transaction, nonce) {
                tracing::debug!(%error, "a reorg dropped a transaction");
            }
        }
        for _ in 0..depth {
            self.mine();
        }
        Ok(self.blocks.head)
    }

    fn execute(&mut self, number: u64, timestamp: u64, parent: B256) -> Vec<Executed> {
        let oldest_kept = (number + 1).saturating_sub(self.history);
        let base_fee = self.next_base_fee;
        let mut gas = self.fork.block_gas();
        let mut executed = Vec::new();
        loop {
            let accounts = &self.accounts;
            let Some(transaction) = self.pool.next(|account| accounts.nonce(account, number), gas, base_fee) else {
                return executed;
            };
            let block = BlockEnv { basefee: base_fee, ..block_env(self.fork, number, timestamp, parent) };
            let run = match evm::transact(self.view(number), self.rules(Purpose::Mine), block, transaction.to_env()) {
                Ok(run) => run,
                // For example, the sender has spent the funds since the transaction arrived.
                Err(error) => {
                    tracing::debug!(tx = %transaction.hash, %error, "dropped a transaction that the EVM refuses");
                    continue;
                }
            };
            let gas_used = run.result.gas().tx_gas_used();
            gas = gas.saturating_sub(gas_used);
            let (success, contract, logs) = match run.result {
                ExecutionResult::Success { logs, output: Output::Create(_, contract), .. } => (true, contract, logs),
                ExecutionResult::Success { logs, .. } => (true, None, logs),
                ExecutionResult::Revert { .. } | ExecutionResult::Halt { .. } => (false, None, Vec::new()),
            };
            self.accounts.apply(number, oldest_kept, run.state);
            executed.push(Executed { transaction, success, contract, logs, gas_used });
        }
    }

    fn next_timestamp(&self) -> u64 {
        let elapsed = self.clock.monotonic().saturating_sub(self.started).as_secs();
        self.start_time.saturating_add(elapsed).max(self.blocks.head.timestamp)
    }
}

fn randomness(parent: B256) -> B256 {
    keccak256([b"randomness".as_slice(), parent.as_slice()].concat())
}

/// The nonce is not checked, but it selects a new contract's address. Under Amsterdam, an existing account there would lower the cost.
fn unsigned(from: Address, nonce: u64, request: &TransactionRequest, gas_limit: u64) -> TxEnv {
    TxEnv::builder()
        .caller(from)
        .nonce(nonce)
        .kind(request.to.map_or(TxKind::Create, TxKind::Call))
        .data(request.data.clone())
        .value(request.value)
        .gas_limit(gas_limit)
        .build_fill()
}

fn block_env(fork: Fork, number: u64, timestamp: u64, parent: B256) -> BlockEnv {
    BlockEnv {
        number: U256::from(number),
        timestamp: U256::from(timestamp),
        gas_limit: fork.block_gas(),
        prevrandao: Some(randomness(parent)),
        ..BlockEnv::default()
    }
}
