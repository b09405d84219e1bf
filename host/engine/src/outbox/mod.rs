//! Sends all transactions of one AVS: nonce, signature, cost, announcement in the ledger, sending, in this order.
//!
//! The leader creates tasks on chain, and the aggregator submits answers. A later leader or aggregator reads the announcement and knows
//! what may still be mined. The outbox is only memory: after a restart, a transaction in the ledger is replaced.
//!
//! # Layout
//! - this file: the steps.
//! - `nonces`: the account's nonces and their gaps. All AVSs that send from one account share them.
//! - `records`: the transactions that this process has signed.
//! - `funds`: whether this node can pay.
//! - [`reorgs`]: sends transactions again when the chain has replaced blocks.

mod funds;
mod nonces;
mod records;
pub(crate) mod reorgs;
pub mod spending;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Error, SignedTransaction, Signer, TransactionRequest};
use eigenshift_ledger::Command;
use eigenshift_types::logic::{Transaction, TransactionError};
use eigenshift_types::{Address, B256, Bytes};
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::logic::Callbacks;
use crate::outbox::spending::{PaymentError, Spending};
use crate::replication::ledger::CommandError;
pub(crate) use funds::Funds;
pub(crate) use nonces::Nonces;
use nonces::Sent;
use records::{Announced, Records, announced_nonces};
pub(crate) use records::{Known, Replaced};

/// Number of longest pauses after which nobody looks after a transaction any more.
const LOOKS: u32 = 3;

/// A call that the AVS's logic gave, and that this node may sign. Only [`Outbox::allow`] makes one, so that no other call
/// of a plugin is ever signed.
#[derive(Clone)]
pub(crate) struct AllowedCall(TransactionRequest);

/// Why a transaction was not announced.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnnounceError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Payment(#[from] PaymentError),
    #[error(transparent)]
    Ledger(#[from] CommandError),
}

/// What may still happen to an announced transaction that has no receipt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prospect {
    /// It can no longer be mined: the account has used its nonce.
    Lost,
    /// It is this node's own. The node can send it again, or replace it.
    Own,
    /// It is another operator's, and may still be mined.
    Foreign,
}

pub(crate) struct Outbox {
    pub ctx: Arc<AvsContext>,
    /// The account that signs transactions. Other members learn it from each announcement.
    sender: Arc<dyn Signer>,
    nonces: Arc<Nonces>,
    records: Mutex<Records>,
    /// Held while a gap is filled. All workers see it at the same block.
    filling: tokio::sync::Mutex<()>,
    pub funds: Arc<Funds>,
}

impl Outbox {
    pub fn new(ctx: Arc<AvsContext>, sender: Arc<dyn Signer>, nonces: Arc<Nonces>, spending: Spending) -> Self {
        let funds = Arc::new(Funds::new(Arc::clone(&ctx), sender.address(), spending));
        Self { ctx, sender, nonces, records: Mutex::default(), filling: tokio::sync::Mutex::default(), funds }
    }

    /// Checks a transaction against the rules for the logic that gave it. If only this node's operator does not allow it,
    /// the node leaves it to other members.
    pub fn allow(&self, logic: &dyn Callbacks, transaction: Transaction) -> Result<AllowedCall, TransactionError> {
        logic.check_transaction(&transaction).inspect_err(|error| {
            self.ctx.counters.count("transaction", error.code());
            tracing::error!(bundle = %logic.bundle_digest(), code = error.code(), "transaction refused: {error}");
            if error.is_operators() {
                self.funds.cannot_pay(error.clone().into());
            }
        })?;
        let Transaction { to, data, value } = transaction;
        Ok(AllowedCall(TransactionRequest { to: Some(to), data, value, gas: None }))
    }

    /// Signs a transaction, logs the command that announces it, and sends it. The transaction takes a fresh nonce, or that of `replaced`.
    /// Returns its hash. A failure to send is no error: the worker that follows the transaction sends it again.
    ///
    /// Goes on if the caller ends meanwhile, because its task moves on or a client hangs up. Otherwise an announced transaction might
    /// never be sent, and would hold up all later ones.
    pub async fn announce(
        self: &Arc<Self>,
        call: AllowedCall,
        replaced: Option<Replaced>,
        announcement: impl FnOnce(&SignedTransaction) -> Command + Send + 'static,
    ) -> Result<B256, AnnounceError> {
        let outbox = Arc::clone(self);
        let announcing = async move { outbox.announce_here(call, replaced, announcement).await };
        self.ctx.env.spawn(announcing).await.unwrap_or(Err(CommandError::Stopped.into()))
    }

    async fn announce_here(
        &self,
        call: AllowedCall,
        replaced: Option<Replaced>,
        announcement: impl FnOnce(&SignedTransaction) -> Command,
    ) -> Result<B256, AnnounceError> {
        let (AvsContext { chain, ledger, .. }, own) = (&*self.ctx, self.funds.account);
        let (nonce, replacements, lease) = match replaced {
            Some(replaced) => (replaced.nonce, replaced.bump(), None),
            None => {
                // Another program may use the account, too. Its transactions are not replaced.
                let first = chain.pending_count(own).await?;
                let announced = ledger.read(|state| announced_nonces(state, self.ctx.identity.node, own));
                let lease = self.nonces.take(first, announced, self.ctx.now());
                (lease.nonce, 0, Some(lease))
            }
        };
        let signed = self.sign(&call.0, nonce, replacements).await?;
        let announced = Announced { call, signed, replacements, signed_at: self.ctx.now() };
        let announced = ledger.read(|state| self.records.lock().add(state, announced));
        ledger.propose(&announcement(&announced.signed)).await?;
        if let Some(lease) = lease {
            lease.keep(self.looks_end());
        }
        if let Err(error) = self.send(&announced.signed).await {
            tracing::debug!(tx = %announced.signed.hash, "transaction not sent yet: {error}");
            // A replacement may be refused because the first one waits. Some accounts may have only one transaction that waits (EIP-7702).
            let is_refused = replaced.is_none() && matches!(error, Error::Refused { .. });
            if is_refused && chain.transaction_count(own).await.is_ok_and(|mined| mined == nonce) {
                self.leave_to_others(PaymentError::Endpoint(error));
            }
        }
        Ok(announced.signed.hash)
    }

    /// Signs a transaction, if the operator's limits allow its cost. All transactions of the AVS come through here.
    async fn sign(
        &self,
        request: &TransactionRequest,
        nonce: u64,
        bump: u32,
    ) -> Result<SignedTransaction, AnnounceError> {
        let chain = self.ctx.chain.as_ref();
        let (unpaid, error) = match chain.prepare(self.sender.as_ref(), request, nonce, bump).await {
            Ok(signed) => match self.funds.spending.count(chain, &signed).await {
                Ok(()) => return Ok(signed),
                Err(why) => (Some(why.clone()), why.into()),
            },
            Err(error @ Error::Refused { .. }) if self.refuses_all().await => {
                (Some(PaymentError::Endpoint(error.clone())), error.into())
            }
            Err(error) => (PaymentError::of(&error), error.into()),
        };
        if let Some(why) = unpaid {
            self.leave_to_others(why);
        }
        Err(error)
    }

    /// When nobody looks after a transaction any more, unless a worker does so again (monotonic).
    fn looks_end(&self) -> Duration {
        self.ctx.now() + self.ctx.timeouts.retry_most * LOOKS
    }

    fn empty(&self) -> TransactionRequest {
        TransactionRequest::call(self.funds.account, Bytes::new())
    }

    /// Whether the endpoint refuses an empty transaction, too. Otherwise the fault is in the transaction, and every node would refuse it.
    async fn refuses_all(&self) -> bool {
        matches!(self.dry_run(&self.empty()).await, Err(Error::Refused { .. }))
    }

    async fn dry_run(&self, request: &TransactionRequest) -> Result<(), Error> {
        // No chain takes a transaction with this nonce (EIP-2681), so the signature is worth nothing.
        self.ctx.chain.prepare(self.sender.as_ref(), request, u64::MAX, 0).await.map(drop)
    }

    fn leave_to_others(&self, why: PaymentError) {
        self.ctx.counters.count("payment", why.code());
        self.funds.cannot_pay(why);
    }

    async fn send(&self, signed: &SignedTransaction) -> Result<(), Error> {
        self.records.lock().note_sent(signed);
        self.nonces.note_sent(signed.nonce, Sent::Call);
        self.ctx.chain.send(signed).await
    }

    /// Sends a transaction again that the ledger names, if this process has signed it.
    pub async fn send_again(&self, tx: B256) -> Result<(), Error> {
        let Some(announced) = self.records.lock().get(tx) else { return Ok(()) };
        self.send(&announced.signed).await
    }

    /// What decides whether a transaction is sent again or replaced. None if this process has not signed it.
    pub fn known(&self, tx: B256) -> Option<Known> {
        let announced = self.records.lock().get(tx)?;
        Some(announced.known(&self.nonces, self.ctx.now(), self.ctx.timeouts.stuck_after))
    }

    /// The call of a transaction that this process has signed.
    pub fn call_of(&self, tx: B256) -> Option<AllowedCall> {
        Some(self.records.lock().get(tx)?.call.clone())
    }

    /// Whether the contract reverts a call in a simulation.
    pub async fn reverts(&self, Transaction { to, data, value }: Transaction) -> bool {
        let request = TransactionRequest { to: Some(to), data, value, gas: None };
        matches!(self.dry_run(&request).await, Err(Error::Reverted(_)))
    }

    /// Whether a planned transaction may be of an earlier process of this node. Any leader can name this node's account in a plan, so this
    /// holds only if no empty transactions are needed to reach its nonce.
    pub async fn may_have_planned(&self, sender: Address, nonce: u64) -> Result<bool, Error> {
        Ok(sender == self.funds.account && nonce <= self.ctx.chain.pending_count(sender).await?)
    }

    /// Finds out what may happen to a transaction without a receipt. Sees to it that this node's own can be mined. Its sender does not
    /// show that it is this node's: `is_announcer` says whether this node has announced it.
    pub async fn prospect(&self, sender: Address, nonce: u64, is_announcer: bool) -> Result<Prospect, Error> {
        let ctx = &self.ctx;
        let is_own = is_announcer && sender == self.funds.account;
        let mined = ctx.chain.transaction_count(sender).await?;
        let head = ctx.chain.heads().borrow().block.number;
        if is_own {
            self.nonces.see_mined(mined, ctx.now());
        }
        if mined > nonce {
            return Ok(Prospect::Lost);
        }
        if !is_own {
            return Ok(Prospect::Foreign);
        }
        // Workers that follow a transaction ask this at each block.
        self.nonces.look_after(nonce, self.looks_end());
        if let Some(bump) = self.nonces.gap_before(nonce, head, ctx.setting(|settings| settings.reassign_grace)) {
            let _filling = self.filling.lock().await;
            self.fill_gap(mined, nonce, bump).await?;
        }
        Ok(Prospect::Own)
    }

    /// Sends an empty transaction for each nonce from `mined` to `end` that is missing or abandoned.
    ///
    /// The chain takes an account's transactions in the order of their nonces, so a missing one holds up all later ones for
    /// ever. It is missing if a crash came before it was sent, or if a reorganisation dropped it, and its task has ended since.
    /// An abandoned one waits with too low a fee, and nobody raises that any more.
    async fn fill_gap(&self, mined: u64, end: u64, bump: u32) -> Result<(), Error> {
        // Before this one, transactions wait that this node does not follow. Another program may have sent them, or this node for a task
        // that has moved on.
        let first_missing = self.ctx.chain.pending_count(self.funds.account).await?;
        let head = self.ctx.chain.heads().borrow().block.number;
        let grace = self.ctx.setting(|settings| settings.reassign_grace);
        for nonce in mined..end {
            let is_open = nonce >= first_missing || self.nonces.may_replace(nonce, head, grace);
            if !is_open || self.nonces.is_looked_after(nonce, self.ctx.now()) {
                continue;
            }
            let signed = match self.sign(&self.empty(), nonce, bump).await {
                Ok(signed) => signed,
                Err(AnnounceError::Chain(error)) => return Err(error),
                Err(_) => return Ok(()),
            };
            tracing::info!(nonce, "sending an empty transaction: later ones wait for this nonce");
            self.nonces.note_sent(nonce, Sent::Empty { head });
            self.ctx.chain.send(&signed).await?;
        }
        Ok(())
    }
}
