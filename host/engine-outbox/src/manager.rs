//! Watches the sender account once per block while transactions are pending, and carries out the decisions of
//! [`policy`](super::policy).

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Error, SignedTransaction};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_types::{B256, BlockRef};
use futures::StreamExt;
use tokio::sync::watch;

use super::account::{Moment, Slot};
use super::policy::{Action, Blocked, Decision, Observation, Sender, decide};
use super::records::{intent_nonces, planned_transactions, wanted_transactions};
use super::{IntentError, Outbox};

/// The account is read again after this time, even without a new block.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// An idle node looks for other programs' transactions once both have passed.
const IDLE_CHECK_BLOCKS: u64 = 25;
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Replaces the interval while the chain [rests](eigenshift_chain::Chain::is_resting). It equals the blocks on Ethereum.
const RESTING_CHECK_INTERVAL: Duration = Duration::from_secs(300);
/// The account is read this often after a reorg, because the endpoint may still serve the old count at first.
const READS_AFTER_REORG: u32 = 8;
const MAX_CONCURRENT_ACTIONS: usize = 8;

/// The last attempt to read the account. All workers share its result, including a failure.
pub(crate) struct Refresh {
    head: BlockRef,
    /// Monotonic.
    expires_at: Duration,
    result: Result<Arc<Decision>, Error>,
}

pub async fn run(outbox: Arc<Outbox>, mut reorgs: watch::Receiver<()>) {
    let setup = &outbox.setup;
    // A stale ledger would make wanted transactions look abandoned.
    setup.intents.catch_up().await;
    let mut heads = setup.chain.heads();
    let mut forced_reads = 0;
    let mut acted_at = None;
    loop {
        heads.mark_unchanged();
        if forced_reads > 0 || outbox.needs_attention() {
            match outbox.decision().await {
                Ok(decision) if acted_at.replace(decision.seen.at) != Some(decision.seen.at) => {
                    forced_reads = u32::saturating_sub(forced_reads, 1);
                    futures::join!(outbox.act(&decision), outbox.settle(decision.seen));
                }
                Ok(_) => {}
                Err(error) => tracing::debug!("cannot read the sender account: {error}"),
            }
        }
        tokio::select! {
            Ok(()) = heads.changed() => {}
            Ok(()) = reorgs.changed() => forced_reads = READS_AFTER_REORG,
            () = setup.env.clock.sleep(outbox.refresh_interval()) => {}
        }
    }
}

impl Outbox {
    pub(crate) fn now(&self) -> Moment {
        Moment { block: self.setup.chain.heads().borrow().block.number, time: self.setup.now() }
    }

    fn refresh_interval(&self) -> Duration {
        REFRESH_INTERVAL.min(self.setup.max_refresh_interval)
    }

    /// Whether a transaction of the account waits for a block or for its receipt.
    pub fn has_pending(&self) -> bool {
        let seen = self.funds.decision().map(|decision| decision.seen);
        let mined = seen.map_or(0, |seen| seen.mined);
        let is_sent = |slot: &Slot| slot.owner == self.setup.avs && (slot.signed.is_some() || seen.is_none());
        let has_unmined = self.account.nonces().slots.range(mined..).any(|(_, slot)| is_sent(slot));
        has_unmined || seen.is_some_and(|seen| seen.mined < seen.pending) || self.funds.spending.awaits_receipts(mined)
    }

    fn needs_attention(&self) -> bool {
        let interval = if self.setup.chain.is_resting() { RESTING_CHECK_INTERVAL } else { IDLE_CHECK_INTERVAL };
        let is_due = |at| self.now().is_past(at, IDLE_CHECK_BLOCKS, interval);
        self.has_pending()
            || (self.funds.decision().is_none_or(|decision| is_due(decision.seen.at))
                && self.setup.intents.sends_transactions())
    }

    /// The decision for the current block.
    #[eigenshift_env::boxed]
    pub(crate) async fn decision(&self) -> Result<Arc<Decision>, Error> {
        let setup = &self.setup;
        let mut refresh = self.refresh.lock().await;
        let head = setup.chain.heads().borrow().block;
        if let Some(last) = refresh.as_ref().filter(|last| last.head == head && setup.now() < last.expires_at) {
            return last.result.clone();
        }
        let result = self.observe_and_decide().await;
        let lifetime = if result.is_ok() { self.refresh_interval() } else { setup.retry_delay };
        *refresh = Some(Refresh { head, expires_at: setup.now() + lifetime, result: result.clone() });
        result
    }

    async fn observe_and_decide(&self) -> Result<Arc<Decision>, Error> {
        let setup = &self.setup;
        let address = self.funds.account;
        let node = setup.node;
        let at = self.now();
        let previous = self.funds.decision();
        let is_blocked =
            previous.as_ref().is_some_and(|previous| matches!(previous.blocked, Some(Blocked::Foreign(_))));
        // Read the ledger first. A task that has ended by now has its transaction in the counts below.
        let (mut wanted, recorded) =
            setup.read(|state| (wanted_transactions(state, node, is_blocked), intent_nonces(state, node, address)));
        if setup.intents.leads() {
            setup.read(|state| wanted.extend(planned_transactions(state)));
        }
        let (mined, pending, price) = futures::join!(
            setup.chain.transaction_count(address),
            setup.chain.pending_count(address),
            setup.chain.gas_price()
        );
        // Receipts and rebroadcasts do not depend on the price.
        let seen = Observation { at, mined: mined?, pending: pending?, price: price.ok().flatten() };
        let sender = Sender {
            avs: setup.avs.clone(),
            max_fee_per_gas: setup.chain.max_fee_per_gas().unwrap_or(u128::MAX),
            grace_blocks: setup.read(|state| state.settings.as_ref().map_or(0, |settings| settings.reassign_grace)),
            stuck_after: setup.stuck_after,
            wanted,
            recorded,
        };
        let decision = Arc::new(decide(&mut self.account.nonces(), &sender, seen, previous.as_deref()));
        debug_assert!(
            decision.actions.iter().all(|(nonce, ..)| *nonce >= seen.mined),
            "a used nonce gets a transaction"
        );
        self.funds.record_decision(Arc::clone(&decision));
        Ok(decision)
    }

    async fn act(&self, decision: &Decision) {
        let act = |(nonce, tx, action)| async move {
            let result = match action {
                Action::Rebroadcast => self.rebroadcast(nonce, tx).await.map_err(IntentError::from),
                Action::Cancel => self.cancel(nonce, tx).await,
                Action::Reprice => Ok(()),
            };
            if let Err(error) = result {
                tracing::debug!(nonce, ?action, "transaction not sent: {error}");
            }
        };
        futures::stream::iter(decision.actions.clone()).for_each_concurrent(MAX_CONCURRENT_ACTIONS, act).await;
    }

    async fn settle(&self, seen: Observation) {
        let is_displaced =
            |nonce| self.account.nonces().slots.get(&nonce).is_some_and(|slot| slot.owner != self.setup.avs);
        for reason in self.funds.spending.settle(self.setup.chain.as_ref(), seen.mined, &is_displaced).await {
            self.setup.counters.add(Counter::Loss, reason.name());
        }
    }

    async fn rebroadcast(&self, nonce: u64, tx: Option<B256>) -> Result<(), Error> {
        let now = self.now();
        let signed = self.account.nonces().slots.get_mut(&nonce).filter(|slot| Some(slot.tx) == tx).and_then(|slot| {
            slot.rebroadcasts = slot.rebroadcasts.saturating_add(1);
            slot.broadcast_at = now;
            slot.signed.clone()
        });
        let Some(signed) = signed else { return Ok(()) };
        self.broadcast(&signed).await
    }

    /// Sends an empty transaction in place of `tx`, unless a worker uses the nonce first.
    async fn cancel(&self, nonce: u64, tx: Option<B256>) -> Result<(), IntentError> {
        let counts = self.account.nonces().slots.get(&nonce).map(|slot| (slot.replacements, slot.cancellations));
        let (replacements, cancellations) = counts.unwrap_or_default();
        let mut bid = self.bid(nonce, replacements.saturating_add(1));
        bid.is_cancellation = cancellations == 0;
        let signed = self.sign(&self.empty_transaction(), nonce, bid).await?;
        let slot = Slot { cancellations: cancellations.saturating_add(1), ..self.slot(&signed, bid.bump) };
        {
            let mut nonces = self.account.nonces();
            if nonces.leased.contains(&nonce) || nonces.slots.get(&nonce).map(|slot| slot.tx) != tx {
                return Ok(());
            }
            nonces.slots.insert(nonce, slot);
        }
        tracing::info!(nonce, "sending an empty transaction, so that this nonce does not block later ones");
        Ok(self.broadcast(&signed).await?)
    }

    pub(crate) fn slot(&self, signed: &SignedTransaction, replacements: u32) -> Slot {
        let fees = signed.fees_and_gas().map(|(fees, _)| fees);
        let slot = Slot::new(self.setup.avs.clone(), signed.hash, fees, self.now());
        Slot { signed: Some(signed.clone()), replacements, ..slot }
    }

    /// The transaction must have its slot already, because the endpoint may accept it even if the reply is lost.
    pub(crate) async fn broadcast(&self, signed: &SignedTransaction) -> Result<(), Error> {
        let result = self.setup.chain.send(signed).await;
        if let Some(slot) = self.account.nonces().slots.get_mut(&signed.nonce).filter(|slot| slot.tx == signed.hash) {
            slot.has_broadcast_failed = result.is_err();
        }
        result
    }
}
