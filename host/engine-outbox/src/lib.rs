//! Sends all transactions of one AVS. For each transaction, the outbox allocates a nonce, signs, counts the cost against the daily limit,
//! records an intent, and broadcasts, in that order. An *intent* is a record of a signed transaction that is written to the ledger (the
//! Raft state machine) before the transaction is broadcast.
//!
//! The leader sends the transactions that create tasks on chain, and the aggregator sends those that submit results. The recorded intent
//! tells a later leader or aggregator which transactions may still be mined. The outbox persists only hashes and fees: after a restart,
//! it sends replacements for the transactions that have an intent.
//!
//! # Layout
//! - this file: the steps above. [`Setup`] and [`Intents`]: all that they need from the rest of the node.
//! - `account`: the nonces of an account, shared by all AVSs that send from it.
//! - `policy`: decides which transactions to reprice, rebroadcast or cancel. [`manager`]: does so at each block.
//! - `records`: the calls that this process has signed.
//! - `funds`, `shortage`: whether this node can pay.
//! - [`spending`], `day`: the operator's daily spending limit. `budget`: the limit for one question.
//!
//! # Guarantees
//! - An intent is recorded before its transaction is broadcast. The only exception is an empty transaction that fills a nonce gap.
//! - A plugin's contract call is signed only if both the manifest and the operator allow it, and is sent only if its cost is within the
//!   operator's limits.
//! - AVSs that share an [`Account`] never take the same nonce for two calls.
//!
//! # Not here
//! Whether and when to send a call (`eigenshift-engine`); the encoding of transactions, and fee estimates (`eigenshift-chain`).

mod account;
mod budget;
mod day;
#[cfg(test)]
mod fixtures;
mod funds;
pub mod manager;
mod policy;
mod records;
mod setup;
mod shortage;
pub mod spending;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use eigenshift_chain::batch::{Statement, excessive_gas};
use eigenshift_chain::{Bid, Error, Receipt, SignedTransaction, Signer, TransactionRequest};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::Callbacks;
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Command, Task};
use eigenshift_types::logic::{Transaction, TransactionError};
use eigenshift_types::{Address, B256, Bytes, U256};
use futures::future::{OptionFuture, join};
use parking_lot::Mutex;
use tracing::field::{self, Empty};
use tracing::{Instrument, Span};

use crate::spending::{PaymentError, Spending};
pub use account::Account;
use account::{Lease, Slot};
pub use funds::{Funds, Unpaid};
use manager::Refresh;
pub use records::{PendingTx, ReplacedTx};
use records::{Records, TxRecord, intent_nonces};
pub use setup::{Intents, Setup};

type Prepared = Result<SignedTransaction, Error>;

/// A contract call from the AVS's logic that this node may sign. Only [`Outbox::allow`] turns a plugin's call into this type, so an
/// unchecked call is never signed.
#[derive(Clone)]
pub struct AllowedCall {
    request: TransactionRequest,
    is_batch: bool,
    min_gas: u64,
}

impl AllowedCall {
    /// Wraps calls to the service manager, none of which has value or a gas floor, in one call to its `submitBatch`.
    pub fn batch<'a>(
        statement: Statement,
        quorums: &[u8],
        proof: Bytes,
        calls: impl Iterator<Item = &'a Self>,
    ) -> Self {
        let to = statement.service_manager;
        let data = statement.calldata(quorums, proof, calls.map(|call| call.calldata().clone()).collect());
        Self { request: TransactionRequest::call(to, data), is_batch: true, min_gas: 0 }
    }

    /// Wraps this call alone in its receiver's `submitBatch`. That reverts with the call's error, so it counts as a plain call.
    #[must_use]
    pub fn in_own_batch(mut self, statement: Statement, quorums: &[u8], proof: Bytes) -> Self {
        self.request.data = statement.calldata(quorums, proof, vec![self.request.data]);
        self
    }

    pub fn receiver(&self) -> Address {
        self.request.to.unwrap_or_default()
    }

    pub const fn calldata(&self) -> &Bytes {
        &self.request.data
    }

    pub const fn has_gas_floor(&self) -> bool {
        self.min_gas > 0
    }

    pub const fn is_batch(&self) -> bool {
        self.is_batch
    }
}

/// Why a transaction intent was not recorded.
#[derive(Debug, thiserror::Error)]
pub enum IntentError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Payment(#[from] PaymentError),
    #[error(transparent)]
    Ledger(#[from] CommandError),
    #[error("the batch needs {0} gas, which is more than a transaction may use")]
    TooMuchGas(u64),
}

impl IntentError {
    /// Whether the transaction costs more than this node can or may pay.
    pub const fn is_unaffordable(&self) -> bool {
        matches!(self, Self::Payment(_) | Self::Chain(Error::NoFunds { .. } | Error::FeeTooHigh { .. }))
    }

    /// Whether the same call may succeed soon.
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Chain(error) => error.is_transient() || matches!(error, Error::FeeTooHigh { .. }),
            Self::Ledger(error) => !matches!(error, CommandError::Refused { .. }),
            Self::Payment(_) | Self::TooMuchGas(_) => false,
        }
    }
}

/// Status of a transaction that has an intent in the ledger but no receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxStatus {
    /// It can no longer be mined: the account has used its nonce.
    Lost,
    /// It belongs to this node, which can rebroadcast or replace it.
    Own,
    /// It belongs to another operator, and may still be mined, although this node's endpoint does not have it.
    Foreign,
    /// It belongs to another operator, and waits in the pool of this node's endpoint. It is mined as soon as its fee suffices.
    Pooled,
}

pub struct Outbox {
    setup: Arc<Setup>,
    /// The account that signs transactions. Other members learn its address from each intent.
    sender: Arc<dyn Signer>,
    account: Arc<Account>,
    records: Mutex<Records>,
    refresh: tokio::sync::Mutex<Option<Refresh>>,
    pub funds: Arc<Funds>,
    budgets: budget::TransactionBudgets,
}

impl Outbox {
    pub fn new(setup: Setup, sender: Arc<dyn Signer>, account: Arc<Account>, spending: Spending) -> Self {
        let setup = Arc::new(setup);
        let unsettled = spending.unsettled();
        let funds = Arc::new(Funds::new(Arc::clone(&setup), sender.address(), Arc::clone(&account), spending));
        let outbox = Self {
            setup,
            sender,
            account,
            records: Mutex::default(),
            refresh: tokio::sync::Mutex::default(),
            funds,
            budgets: Default::default(),
        };
        for (nonce, tx, fees) in unsettled {
            let slot = Slot::new(outbox.setup.avs.clone(), tx, fees, outbox.now());
            outbox.account.nonces().slots.entry(nonce).or_insert(slot);
        }
        outbox
    }

    /// Checks that `logic`, which produced `transaction`, is allowed to send it. If the transaction is forbidden only by the policy of this
    /// node's operator, this node lets another member send it.
    pub fn allow(&self, logic: &dyn Callbacks, transaction: Transaction) -> Result<AllowedCall, TransactionError> {
        logic.check_transaction(&transaction).inspect_err(|error| {
            self.setup.counters.add(Counter::Transaction, error.code());
            tracing::error!(bundle = %logic.bundle_digest(), code = error.code(), "transaction refused: {error}");
            if error.is_operator_policy() {
                self.funds.record_error(error.clone().into(), None);
            }
        })?;
        let min_gas = logic.min_gas(&transaction);
        let Transaction { to, data, value } = transaction;
        Ok(AllowedCall {
            request: TransactionRequest { to: Some(to), data, value, gas: None },
            is_batch: false,
            min_gas,
        })
    }

    /// Signs a transaction, records its intent in the ledger, broadcasts it, and returns its hash. The transaction gets a fresh nonce, or
    /// the nonce of `replaced`. A failed broadcast is not an error: the [`manager`] repeats it.
    ///
    /// Runs to completion even if the caller is cancelled because its task was reassigned or a client disconnected. Otherwise a recorded
    /// transaction might never be sent, and would block all later nonces.
    pub async fn record_and_send(
        self: &Arc<Self>,
        call: AllowedCall,
        replaced: Option<ReplacedTx>,
        intent: impl FnOnce(&SignedTransaction) -> Command + Send + 'static,
    ) -> Result<B256, IntentError> {
        let outbox = Arc::clone(self);
        let send_job = async move { outbox.record_and_send_inner(call, replaced, intent).await };
        let span = tracing::error_span!("transaction", avs = %self.setup.avs, nonce = Empty, tx = Empty);
        self.setup.env.spawn(send_job.instrument(span)).await.unwrap_or(Err(CommandError::Stopped.into()))
    }

    async fn record_and_send_inner(
        &self,
        call: AllowedCall,
        replaced: Option<ReplacedTx>,
        intent: impl FnOnce(&SignedTransaction) -> Command,
    ) -> Result<B256, IntentError> {
        let Setup { chain, intents, .. } = &*self.setup;
        let account = self.funds.account;
        let replacements = replaced.map_or(0, |replaced| replaced.bump());
        let (prepared, lease) = match replaced {
            Some(ReplacedTx { nonce, .. }) => (self.prepare(&call, nonce, self.bid(nonce, replacements)).await, None),
            None => self.prepare_new(&call).await.map(|(prepared, lease)| (prepared, Some(lease)))?,
        };
        let signed = self.admit(&call, prepared).await?;
        let nonce = signed.nonce;
        debug_assert_eq!(Some(nonce), lease.as_ref().map(|lease| lease.nonce).or(replaced.map(|old| old.nonce)));
        Span::current().record("nonce", nonce);
        Span::current().record("tx", field::display(signed.hash));
        let record = Arc::new(TxRecord { call, signed, replacements, is_unsent: false.into() });
        self.setup.read(|state| self.records.lock().add(state, &record));
        if let Err(error) = intents.record(&intent(&record.signed)).await {
            if lease.is_some() {
                self.funds.spending.release(&record.signed).await;
            }
            record.is_unsent.store(true, Ordering::Relaxed);
            return Err(error.into());
        }
        let slot = self.slot(&record.signed, replacements);
        self.account.nonces().slots.insert(nonce, slot);
        drop(lease);
        match self.broadcast(&record.signed).await {
            Ok(()) => self.funds.record_success(&record.signed, record.call.is_batch),
            Err(error) => {
                tracing::debug!(tx = %record.signed.hash, "transaction not sent yet: {error}");
                // A replacement may be rejected because the original is pending. Some accounts may have only one pending
                // transaction (EIP-7702).
                let is_refused = replaced.is_none() && matches!(error, Error::Refused { .. });
                if is_refused && let Some(why) = self.funds.overdraft(&record.signed).await {
                    self.funds.decline(why, record.signed.value, U256::ZERO).await;
                } else if is_refused && chain.transaction_count(account).await.is_ok_and(|mined| mined == nonce) {
                    self.funds.decline(PaymentError::Endpoint(error), record.signed.value, U256::ZERO).await;
                }
            }
        }
        Ok(record.signed.hash)
    }

    /// The bounds for the fees of a transaction. `bump` counts the earlier transactions with this nonce.
    fn bid(&self, nonce: u64, bump: u32) -> Bid {
        // A transaction that the pool has refused, perhaps for lack of funds, need not be outbid.
        let is_missing = self.funds.decision().is_some_and(|decision| nonce >= decision.seen.pending);
        let may_be_pending =
            |slot: &&Slot| bump > 0 && !(is_missing && slot.has_broadcast_failed && slot.replacements == 0);
        let replaced = self.account.nonces().slots.get(&nonce).filter(may_be_pending).and_then(|slot| slot.fees);
        let mut bid = Bid::default();
        bid.bump = bump;
        // A pool needs only the difference for a replacement, and the lowest nonce must always be replaceable.
        bid.committed = if bump == 0 { self.funds.committed(nonce) } else { U256::ZERO };
        bid.floor = replaced.map(|fees| fees.bumped(1));
        bid.max_fee_per_gas = self.setup.chain.max_fee_per_gas();
        // One transaction's headroom must not use up what the others need.
        bid.budget = Some(self.funds.spending.budget(Some(nonce)) >> 1_u8);
        bid
    }

    /// Leases a nonce, and prepares a transaction with it.
    ///
    /// Another program may share the account. Starting at the pending transaction count skips that program's nonces, so its
    /// transactions are not replaced. To save a round trip, the gas is estimated while that count is read, with a nonce that the
    /// last known count suggests.
    async fn prepare_new(&self, call: &AllowedCall) -> Result<(Prepared, Lease<'_>), Error> {
        let Setup { chain, node, .. } = &*self.setup;
        let account = self.funds.account;
        let prepare_from = |first: u64| async move {
            let lease = self.account.lease(first, &self.setup.read(|state| intent_nonces(state, *node, account)));
            (self.prepare(call, lease.nonce, self.bid(lease.nonce, 0)).await, lease)
        };
        let known = self.funds.decision().map(|decision| decision.seen.pending);
        let (first, guess) = join(chain.pending_count(account), OptionFuture::from(known.map(prepare_from))).await;
        let first = first?;
        // A count that has fallen would leave a gap below the guess.
        match guess.filter(|(_, lease)| known <= Some(first) && first <= lease.nonce) {
            Some(confirmed) => Ok(confirmed),
            None => Ok(prepare_from(first).await),
        }
    }

    /// The transaction must not be sent before [`Self::admit`] has returned it.
    async fn prepare(&self, call: &AllowedCall, nonce: u64, mut bid: Bid) -> Prepared {
        bid.min_gas = call.min_gas;
        self.setup.chain.prepare_bid(self.sender.as_ref(), &call.request, nonce, bid).await
    }

    async fn sign(&self, call: &AllowedCall, nonce: u64, bid: Bid) -> Result<SignedTransaction, IntentError> {
        self.admit(call, self.prepare(call, nonce, bid).await).await
    }

    /// Returns a transaction if its cost is within the operator's limits. Every transaction of the AVS passes through here.
    #[eigenshift_env::boxed]
    async fn admit(&self, call: &AllowedCall, prepared: Prepared) -> Result<SignedTransaction, IntentError> {
        let data_fee = prepared.as_ref().map_or(U256::ZERO, SignedTransaction::data_fee_reserve);
        let (payment_error, error) = match prepared {
            // A single answer has no alternative, and the chain may have no cap.
            Ok(signed) if let Some(gas) = excessive_gas(&signed).filter(|_| call.is_batch) => {
                (None, IntentError::TooMuchGas(gas))
            }
            Ok(signed) => match self.funds.spending.count(&signed).await {
                Ok(()) => return Ok(signed),
                Err(why) => (Some(why.clone()), why.into()),
            },
            Err(error @ Error::Refused { .. }) if self.endpoint_rejects_all().await => {
                (Some(PaymentError::Endpoint(error.clone())), error.into())
            }
            Err(error) => (PaymentError::of(&error), error.into()),
        };
        // The node may still afford single answers, which will report a real shortage.
        if let Some(why) = payment_error.filter(|why| !call.is_batch || matches!(why, PaymentError::FeeLimit { .. })) {
            self.funds.decline(why, call.request.value, data_fee).await;
        }
        Err(error)
    }

    fn empty_transaction(&self) -> AllowedCall {
        AllowedCall { request: TransactionRequest::call(self.funds.account, Bytes::new()), is_batch: false, min_gas: 0 }
    }

    /// Whether the endpoint also rejects an empty transaction. If the endpoint accepts the empty transaction, the rejected transaction
    /// itself is at fault, and every member's endpoint would reject it.
    async fn endpoint_rejects_all(&self) -> bool {
        matches!(self.dry_run(&self.empty_transaction().request).await, Err(Error::Refused { .. }))
    }

    async fn dry_run(&self, request: &TransactionRequest) -> Result<(), Error> {
        // No chain accepts this nonce (EIP-2681), so the signed transaction is unusable.
        self.setup.chain.prepare_bid(self.sender.as_ref(), request, u64::MAX, Bid::default()).await.map(drop)
    }

    /// Sends a transaction that the ledger lists although the proposal of its intent seemed to fail. Does nothing for any
    /// other transaction, or if another call has taken the nonce meanwhile.
    pub async fn ensure_sent(&self, tx: B256) -> Result<(), IntentError> {
        let record = self.records.lock().get(tx).filter(|record| record.is_unsent.load(Ordering::Relaxed));
        let Some(record) = record else { return Ok(()) };
        let signed = &record.signed;
        self.funds.spending.count(signed).await?;
        let slot = self.slot(signed, record.replacements);
        {
            let mut nonces = self.account.nonces();
            let is_taken = |known: &Slot| known.signed.is_some() && known.replacements >= record.replacements;
            if nonces.leased.contains(&signed.nonce)
                || !record.is_unsent.swap(false, Ordering::Relaxed)
                || nonces.slots.get(&signed.nonce).is_some_and(is_taken)
            {
                return Ok(());
            }
            nonces.slots.insert(signed.nonce, slot);
        }
        Ok(self.broadcast(signed).await?)
    }

    /// Counts an own transaction for a task that was mined without effect, once for each nonce.
    pub fn note_wasted(&self, task: &Task, nonce: u64) {
        self.budgets.note_wasted(task, nonce, self.setup.now());
    }

    /// Whether this operator leaves a question to a later attempt, because it has wasted too many transactions on it.
    pub fn is_budget_spent(&self, task: &Task) -> bool {
        self.budgets.is_spent(task, self.setup.now())
    }

    /// Whether this process signed a transaction that the ledger lists.
    pub fn has_signed(&self, tx: B256) -> bool {
        self.records.lock().get(tx).is_some()
    }

    /// What the manager has last decided about a transaction. None if this process did not sign it.
    pub fn pending_tx(&self, tx: B256) -> Option<PendingTx> {
        let record = self.records.lock().get(tx)?;
        let nonce = record.signed.nonce;
        let decision = self.funds.decision();
        Some(PendingTx {
            replaced: ReplacedTx { nonce, replacements: record.replacements },
            is_stuck: decision.as_ref().is_some_and(|decision| decision.reprices(tx)),
            is_queued: decision.is_some_and(|decision| decision.seen.mined < nonce),
        })
    }

    /// Returns the receipt of a transaction whose intent has this sender and nonce. An unused nonce proves that there is
    /// none. That saves requests, and helps while the endpoint cannot look up receipts because it is indexing.
    pub async fn receipt(&self, tx: B256, sender: Address, nonce: u64) -> Result<Option<Receipt>, Error> {
        let chain = &self.setup.chain;
        let own_nonce = self.records.lock().get(tx).map(|record| record.signed.nonce);
        if let Some(nonce) = own_nonce {
            return if self.decision().await?.seen.mined > nonce { chain.receipt(tx).await } else { Ok(None) };
        }
        match chain.receipt(tx).await {
            Err(_) if chain.transaction_count(sender).await? <= nonce => Ok(None),
            receipt => receipt,
        }
    }

    /// The contract call in a transaction that this process has signed.
    pub fn call_of(&self, tx: B256) -> Option<AllowedCall> {
        Some(self.records.lock().get(tx)?.call.clone())
    }

    /// Whether a call reverts in simulation.
    pub async fn reverts(&self, Transaction { to, data, value }: Transaction) -> bool {
        let request = TransactionRequest { to: Some(to), data, value, gas: None };
        matches!(self.dry_run(&request).await, Err(Error::Reverted(_)))
    }

    /// Whether this node may have signed, before a restart, the task-creating transaction with this sender and nonce. A malicious leader
    /// can record this node's account as the sender of any transaction, so a matching address is not enough: there must also be no nonce
    /// gap before `nonce`.
    pub async fn may_have_planned(&self, sender: Address, nonce: u64) -> Result<bool, Error> {
        Ok(sender == self.funds.account && nonce <= self.setup.chain.pending_count(sender).await?)
    }

    /// Determines the status of a transaction without a receipt. The sender address does not prove ownership:
    /// `is_own_intent` says whether this node recorded the intent.
    pub async fn tx_status(&self, sender: Address, nonce: u64, is_own_intent: bool) -> Result<TxStatus, Error> {
        let is_own = is_own_intent && sender == self.funds.account;
        let (mined, unmined) = if is_own {
            (self.decision().await?.seen.mined, TxStatus::Own)
        } else {
            let chain = &self.setup.chain;
            let (mined, pending) = futures::try_join!(chain.transaction_count(sender), chain.pending_count(sender))?;
            (mined, if pending > nonce { TxStatus::Pooled } else { TxStatus::Foreign })
        };
        Ok(if mined > nonce { TxStatus::Lost } else { unmined })
    }
}
