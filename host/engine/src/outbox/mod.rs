//! Sends all transactions of one AVS. For each transaction, the outbox allocates a nonce, signs, counts the cost against the daily limit,
//! records an intent, and broadcasts, in that order. An *intent* is a record of a signed transaction that is written to the ledger (the
//! Raft state machine) before the transaction is broadcast.
//!
//! The leader sends the transactions that create tasks on chain, and the aggregator sends those that submit results. The recorded intent
//! tells a later leader or aggregator which transactions may still be mined. The outbox keeps transactions in memory only: after a restart,
//! it sends replacements for the transactions that have an intent.
//!
//! # Layout
//! - this file: the steps above.
//! - `nonces`: nonce allocation and gap detection, shared by all AVSs that send from one account.
//! - `records`: the transactions that this process has signed.
//! - `funds`: whether this node can pay.
//! - [`spending`]: the operator's daily spending limit.
//! - [`reorgs`]: detects reorgs and rebroadcasts dropped transactions.

mod funds;
mod nonces;
mod records;
pub(crate) mod reorgs;
pub mod spending;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::batch::{Statement, excessive_gas};
use eigenshift_chain::{Error, SignedTransaction, Signer, TransactionRequest};
use eigenshift_ledger::Command;
use eigenshift_types::logic::{Transaction, TransactionError};
use eigenshift_types::{Address, B256, Bytes};
use parking_lot::Mutex;
use tracing::field::{self, Empty};
use tracing::{Instrument, Span};

use crate::context::AvsContext;
use crate::logic::Callbacks;
use crate::outbox::spending::{PaymentError, Spending};
use crate::replication::ledger::CommandError;
pub(crate) use funds::Funds;
pub(crate) use nonces::Nonces;
use nonces::Sent;
pub(crate) use records::{PendingTx, ReplacedTx};
use records::{Records, TxRecord, intent_nonces};

/// A transaction counts as abandoned when no worker has checked it for this many maximum backoff intervals.
const ABANDON_AFTER_BACKOFFS: u32 = 3;

/// A contract call from the AVS's logic that this node may sign. Only [`Outbox::allow`] turns a plugin's call into this type, so an
/// unchecked call is never signed.
#[derive(Clone)]
pub(crate) struct AllowedCall {
    request: TransactionRequest,
    is_batch: bool,
}

impl AllowedCall {
    /// Wraps calls to the service manager, none of which has value, in one call to its `submitBatch`.
    pub fn batch<'a>(
        statement: Statement,
        quorums: &[u8],
        proof: Bytes,
        calls: impl Iterator<Item = &'a Self>,
    ) -> Self {
        let to = statement.service_manager;
        let data = statement.calldata(quorums, proof, calls.map(|call| call.calldata().clone()).collect());
        Self { request: TransactionRequest::call(to, data), is_batch: true }
    }

    pub const fn calldata(&self) -> &Bytes {
        &self.request.data
    }

    pub const fn is_batch(&self) -> bool {
        self.is_batch
    }
}

/// Why a transaction intent was not recorded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntentError {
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
    /// Whether the same call may succeed soon.
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::Chain(error) => error.is_transient(),
            Self::Ledger(error) => !matches!(error, CommandError::Refused { .. }),
            Self::Payment(_) | Self::TooMuchGas(_) => false,
        }
    }
}

/// Status of a transaction that has an intent in the ledger but no receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TxStatus {
    /// It can no longer be mined: the account has used its nonce.
    Lost,
    /// It belongs to this node, which can rebroadcast or replace it.
    Own,
    /// It belongs to another operator, and may still be mined.
    Foreign,
}

pub(crate) struct Outbox {
    pub ctx: Arc<AvsContext>,
    /// The account that signs transactions. Other members learn its address from each intent.
    sender: Arc<dyn Signer>,
    nonces: Arc<Nonces>,
    records: Mutex<Records>,
    /// Held while filling a nonce gap, because all workers detect the gap at the same block.
    gap_fill_lock: tokio::sync::Mutex<()>,
    pub funds: Arc<Funds>,
}

impl Outbox {
    pub fn new(ctx: Arc<AvsContext>, sender: Arc<dyn Signer>, nonces: Arc<Nonces>, spending: Spending) -> Self {
        let funds = Arc::new(Funds::new(Arc::clone(&ctx), sender.address(), spending));
        Self { ctx, sender, nonces, records: Mutex::default(), gap_fill_lock: tokio::sync::Mutex::default(), funds }
    }

    /// Checks that `logic`, which produced `transaction`, is allowed to send it. If the transaction is forbidden only by the policy of this
    /// node's operator, this node lets another member send it.
    pub fn allow(&self, logic: &dyn Callbacks, transaction: Transaction) -> Result<AllowedCall, TransactionError> {
        logic.check_transaction(&transaction).inspect_err(|error| {
            self.ctx.counters.count("transaction", error.code());
            tracing::error!(bundle = %logic.bundle_digest(), code = error.code(), "transaction refused: {error}");
            if error.is_operator_policy() {
                self.funds.record_payment_error(error.clone().into());
            }
        })?;
        let Transaction { to, data, value } = transaction;
        Ok(AllowedCall { request: TransactionRequest { to: Some(to), data, value, gas: None }, is_batch: false })
    }

    /// Signs a transaction, records its intent in the ledger, broadcasts it, and returns its hash. The transaction gets a fresh nonce, or
    /// the nonce of `replaced`. A failed broadcast is not an error: the worker that tracks the transaction rebroadcasts it.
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
        let span = tracing::error_span!("transaction", avs = %self.ctx.service.avs, nonce = Empty, tx = Empty);
        self.ctx.env.spawn(send_job.instrument(span)).await.unwrap_or(Err(CommandError::Stopped.into()))
    }

    async fn record_and_send_inner(
        &self,
        call: AllowedCall,
        replaced: Option<ReplacedTx>,
        intent: impl FnOnce(&SignedTransaction) -> Command,
    ) -> Result<B256, IntentError> {
        let AvsContext { chain, ledger, .. } = &*self.ctx;
        let account = self.funds.account;
        let (nonce, replacements, lease) = match replaced {
            Some(replaced) => (replaced.nonce, replaced.bump(), None),
            None => {
                // Another program may share the account. Starting at the pending transaction count skips that program's nonces, so its
                // transactions are not replaced.
                let first = chain.pending_count(account).await?;
                let recorded = ledger.read(|state| intent_nonces(state, self.ctx.identity.node, account));
                let lease = self.nonces.take(first, recorded, self.ctx.now());
                (lease.nonce, 0, Some(lease))
            }
        };
        Span::current().record("nonce", nonce);
        let signed = self.sign(&call, nonce, replacements).await?;
        Span::current().record("tx", field::display(signed.hash));
        let record = TxRecord { call, signed, replacements, signed_at: self.ctx.now() };
        let record = ledger.read(|state| self.records.lock().add(state, record));
        ledger.propose(&intent(&record.signed)).await?;
        if let Some(lease) = lease {
            lease.keep(self.tracking_deadline());
        }
        if let Err(error) = self.send(&record.signed).await {
            tracing::debug!(tx = %record.signed.hash, "transaction not sent yet: {error}");
            // A replacement may be rejected because the original is pending. Some accounts may have only one pending transaction
            // (EIP-7702).
            let is_refused = replaced.is_none() && matches!(error, Error::Refused { .. });
            if is_refused && chain.transaction_count(account).await.is_ok_and(|mined| mined == nonce) {
                self.decline_payment(PaymentError::Endpoint(error));
            }
        }
        Ok(record.signed.hash)
    }

    /// Signs a transaction if its cost is within the operator's limits. Every transaction of the AVS passes through here.
    async fn sign(&self, call: &AllowedCall, nonce: u64, bump: u32) -> Result<SignedTransaction, IntentError> {
        let chain = self.ctx.chain.as_ref();
        let (payment_error, error) = match chain.prepare(self.sender.as_ref(), &call.request, nonce, bump).await {
            // A single answer has no alternative, and the chain may have no cap.
            Ok(signed) if let Some(gas) = excessive_gas(&signed).filter(|_| call.is_batch) => {
                (None, IntentError::TooMuchGas(gas))
            }
            Ok(signed) => match self.funds.spending.count(chain, &signed).await {
                Ok(()) => return Ok(signed),
                Err(why) => (Some(why.clone()), why.into()),
            },
            Err(error @ Error::Refused { .. }) if self.endpoint_rejects_all().await => {
                (Some(PaymentError::Endpoint(error.clone())), error.into())
            }
            Err(error) => (PaymentError::of(&error), error.into()),
        };
        // The node may still afford single answers, which will report a real shortage.
        if let Some(why) = payment_error.filter(|_| !call.is_batch) {
            self.decline_payment(why);
        }
        Err(error)
    }

    /// The monotonic time at which a transaction counts as abandoned, unless a worker checks it again.
    fn tracking_deadline(&self) -> Duration {
        self.ctx.now() + self.ctx.timeouts.retry_most * ABANDON_AFTER_BACKOFFS
    }

    fn empty_transaction(&self) -> AllowedCall {
        AllowedCall { request: TransactionRequest::call(self.funds.account, Bytes::new()), is_batch: false }
    }

    /// Whether the endpoint also rejects an empty transaction. If the endpoint accepts the empty transaction, the rejected transaction
    /// itself is at fault, and every member's endpoint would reject it.
    async fn endpoint_rejects_all(&self) -> bool {
        matches!(self.dry_run(&self.empty_transaction().request).await, Err(Error::Refused { .. }))
    }

    async fn dry_run(&self, request: &TransactionRequest) -> Result<(), Error> {
        // No chain accepts this nonce (EIP-2681), so the signed transaction is unusable.
        self.ctx.chain.prepare(self.sender.as_ref(), request, u64::MAX, 0).await.map(drop)
    }

    fn decline_payment(&self, why: PaymentError) {
        self.ctx.counters.count("payment", why.code());
        self.funds.record_payment_error(why);
    }

    async fn send(&self, signed: &SignedTransaction) -> Result<(), Error> {
        self.records.lock().note_sent(signed);
        self.nonces.note_sent(signed.nonce, Sent::Call);
        self.ctx.chain.send(signed).await
    }

    /// Rebroadcasts a transaction that the ledger lists, if this process signed it.
    pub async fn rebroadcast(&self, tx: B256) -> Result<(), Error> {
        let Some(record) = self.records.lock().get(tx) else { return Ok(()) };
        self.send(&record.signed).await
    }

    /// The data needed to choose between rebroadcasting and replacing a transaction. None if this process did not sign it.
    pub fn pending_tx(&self, tx: B256) -> Option<PendingTx> {
        let record = self.records.lock().get(tx)?;
        Some(record.pending_tx(&self.nonces, self.ctx.now(), self.ctx.timeouts.stuck_after))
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
        Ok(sender == self.funds.account && nonce <= self.ctx.chain.pending_count(sender).await?)
    }

    /// Determines the status of a transaction without a receipt. If the transaction is this node's own, also fills any nonce gap that
    /// blocks it. The sender address does not prove ownership: `is_own_intent` says whether this node recorded the intent.
    pub async fn tx_status(&self, sender: Address, nonce: u64, is_own_intent: bool) -> Result<TxStatus, Error> {
        let ctx = &self.ctx;
        let is_own = is_own_intent && sender == self.funds.account;
        let mined = ctx.chain.transaction_count(sender).await?;
        let head = ctx.chain.heads().borrow().block.number;
        if is_own {
            self.nonces.record_mined_count(mined, ctx.now());
        }
        if mined > nonce {
            return Ok(TxStatus::Lost);
        }
        if !is_own {
            return Ok(TxStatus::Foreign);
        }
        // Workers that track a transaction call this at every block.
        self.nonces.track(nonce, self.tracking_deadline());
        if let Some(bump) = self.nonces.gap_before(nonce, head, ctx.setting(|settings| settings.reassign_grace)) {
            let _guard = self.gap_fill_lock.lock().await;
            self.fill_gap(mined, nonce, bump).await?;
        }
        Ok(TxStatus::Own)
    }

    /// Sends an empty transaction for each nonce in `mined..end` whose transaction is missing or abandoned.
    ///
    /// An account's transactions are mined in nonce order, so a gap blocks all later ones indefinitely. A transaction is missing if the
    /// node crashed before sending it, or a reorg dropped it, and its task has since ended. An abandoned transaction is pending with a fee
    /// that is too low, and no worker bumps that fee any more.
    async fn fill_gap(&self, mined: u64, end: u64, bump: u32) -> Result<(), Error> {
        // Lower nonces have pending transactions that this node may not track: from another program, or from this node for a task that has
        // moved on.
        let first_missing = self.ctx.chain.pending_count(self.funds.account).await?;
        let head = self.ctx.chain.heads().borrow().block.number;
        let grace = self.ctx.setting(|settings| settings.reassign_grace);
        for nonce in mined..end {
            let is_fillable = nonce >= first_missing || self.nonces.may_replace(nonce, head, grace);
            if !is_fillable || self.nonces.is_tracked(nonce, self.ctx.now()) {
                continue;
            }
            let signed = match self.sign(&self.empty_transaction(), nonce, bump).await {
                Ok(signed) => signed,
                Err(IntentError::Chain(error)) => return Err(error),
                Err(_) => return Ok(()),
            };
            tracing::info!(nonce, "sending an empty transaction to fill a nonce gap");
            self.nonces.note_sent(nonce, Sent::Empty { head });
            self.ctx.chain.send(&signed).await?;
        }
        Ok(())
    }
}
