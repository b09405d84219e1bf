//! Tracks whether this node can pay for transactions.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::SignedTransaction;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_types::{Address, Amount, U256};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Setup;
use super::account::Account;
use super::policy::{Blocked, Decision};
use super::shortage::{Demand, REFUSAL_LIFETIME, RecentCalls};
use super::spending::{PaymentError, PendingStatus, Spending, SpendingStatus};

/// Maximum age of the cached balance, while the account is idle and has funds.
const BALANCE_REFRESH_INTERVAL: Duration = Duration::from_secs(300);
const BALANCE_TIMEOUT: Duration = Duration::from_secs(1);
/// A balance that is too low is read again at each block, and at least this often.
const RECHECK_INTERVAL: Duration = Duration::from_secs(10);
/// How long the status mentions an unaffordable answer. Each attempt to send it starts the time again.
const UNAFFORDABLE_LIFETIME: Duration = Duration::from_secs(900);

/// Why this node leaves transactions to other members.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Unpaid {
    #[error("{code}: {0}", code = .0.code())]
    Payment(PaymentError),
    #[error("{code}: {0}", code = .0.code())]
    Blocked(Blocked),
}

impl Unpaid {
    pub const fn cause(&self) -> Cause {
        match self {
            Self::Payment(PaymentError::NoFunds { .. }) => Cause::NoFunds,
            Self::Payment(PaymentError::FeeLimit { .. }) | Self::Blocked(Blocked::Irreplaceable(_)) => Cause::HighFees,
            Self::Payment(PaymentError::DayLimit { .. }) => Cause::SpendingLimit,
            Self::Payment(PaymentError::Endpoint(_) | PaymentError::Signer(_) | PaymentError::NotAllowed(_)) => {
                Cause::CannotSend
            }
            Self::Blocked(Blocked::Foreign(_) | Blocked::NotMined(_)) => Cause::BlockedNonce,
        }
    }
}

/// A transaction that this node has declined.
#[derive(Clone)]
struct Refusal {
    why: PaymentError,
    demand: Option<Demand>,
    at: Duration,
}

#[derive(Clone, Copy)]
struct Balance {
    wei: U256,
    /// The chain head and the time at which it was read.
    block: u64,
    at: Duration,
    is_outdated: bool,
}

/// The sender account's ability to pay. Times are monotonic.
pub struct Funds {
    setup: Arc<Setup>,
    /// The account that sends transactions.
    pub account: Address,
    shared: Arc<Account>,
    pub(crate) spending: Spending,
    /// Cleared by the next transaction that is sent, or by [`Funds::recheck`].
    refusal: Mutex<Option<Refusal>>,
    /// The last refusal that was blamed on its answer.
    unaffordable: Mutex<Option<(PaymentError, Duration)>>,
    recent_calls: Mutex<RecentCalls>,
    decision: Mutex<Option<Arc<Decision>>>,
    /// Notified when this node declines to pay for a transaction.
    pub refused: Notify,
    balance: Mutex<Option<Balance>>,
}

fn amount(wei: u128) -> Amount {
    Amount(U256::from(wei))
}

impl Funds {
    pub(crate) fn new(setup: Arc<Setup>, account: Address, shared: Arc<Account>, spending: Spending) -> Self {
        Self {
            setup,
            account,
            shared,
            spending,
            refusal: Mutex::default(),
            unaffordable: Mutex::default(),
            recent_calls: Mutex::default(),
            decision: Mutex::default(),
            refused: Notify::new(),
            balance: Mutex::default(),
        }
    }

    /// The manager's latest decision.
    pub(crate) fn decision(&self) -> Option<Arc<Decision>> {
        self.decision.lock().clone()
    }

    pub(crate) fn record_decision(&self, decision: Arc<Decision>) {
        let previous = self.decision.lock().replace(Arc::clone(&decision));
        if let Some(why) = decision.blocked.filter(|_| previous.as_ref().is_none_or(|it| it.blocked.is_none())) {
            self.setup.counters.add(Counter::Payment, why.code());
            tracing::warn!(account = %self.account, "{why}");
        }
        if previous.is_some_and(|previous| previous.seen.mined != decision.seen.mined) {
            self.expire_balance();
        }
        if let Some(why) = decision.seen.price.and_then(|price| self.exceeds_limit(price.total()))
            && decision.seen.mined < decision.end
        {
            self.record_error(why, None);
        }
    }

    /// The most that the pending transactions below `nonce` may cost, including those of other AVSs.
    pub(crate) fn committed(&self, nonce: u64) -> U256 {
        let mined = self.decision().map_or(0, |decision| decision.seen.mined).min(nonce);
        let nonces = self.shared.nonces();
        let pending =
            nonces.slots.range(mined..nonce).filter(|(_, slot)| !slot.was_mined && !slot.has_broadcast_failed);
        let costs =
            pending.filter_map(|(_, slot)| slot.signed.as_ref()).flat_map(|signed| [signed.max_fee, signed.value]);
        costs.fold(U256::ZERO, U256::saturating_add)
    }

    /// Explains a pool's refusal if transactions that were signed at the same time exceed the balance together.
    pub(crate) async fn overdraft(&self, refused: &SignedTransaction) -> Option<PaymentError> {
        let have = Amount(self.balance(true).await?.saturating_sub(self.committed(u64::MAX)));
        let need = Amount(refused.max_fee.saturating_add(refused.value));
        (have < need).then_some(PaymentError::NoFunds { account: self.account, have, need })
    }

    fn exceeds_limit(&self, fee: u128) -> Option<PaymentError> {
        let max = self.setup.chain.max_fee_per_gas().filter(|max| fee > *max)?;
        Some(PaymentError::FeeLimit { fee: amount(fee), max: amount(max) })
    }

    pub(crate) fn record_error(&self, why: PaymentError, demand: Option<Demand>) {
        *self.refusal.lock() = Some(Refusal { why, demand, at: self.setup.now() });
        self.refused.notify_one();
    }

    /// Records that this node does not pay for a transaction that transfers `value`. `data_fee` is the reserve that the
    /// needed amount in `why` includes.
    pub(crate) async fn decline(&self, why: PaymentError, value: U256, data_fee: U256) {
        self.setup.counters.add(Counter::Payment, why.code());
        self.expire_balance();
        let Some((available, _)) = why.available_and_needed() else { return self.record_error(why, None) };
        let Ok(Some(price)) = self.setup.chain.gas_price().await else { return self.record_error(why, None) };
        let demand = Demand::of(&why, value, data_fee, price);
        let own = self.setup.node;
        let has_substitute =
            self.setup.read(|state| state.members.keys().any(|node| *node != own && state.is_healthy(*node)));
        if demand.is_some_and(|demand| self.recent_calls.lock().is_outlier(demand, available, price, has_substitute)) {
            self.refusal.lock().take_if(|refusal| refusal.demand.is_some());
            *self.unaffordable.lock() = Some((why, self.setup.now()));
        } else {
            self.record_error(why, demand);
        }
    }

    /// Records that the endpoint has accepted a call.
    pub(crate) fn record_success(&self, signed: &SignedTransaction, is_batch: bool) {
        // The operator may allow one call and forbid another.
        self.refusal.lock().take_if(|refusal| !matches!(refusal.why, PaymentError::NotAllowed(_)));
        // The answers of a batch count as cheap.
        let gas = signed.fees_and_gas().filter(|_| !is_batch).map_or(0, |(_, gas)| gas);
        self.recent_calls.lock().add(Demand { gas, value: signed.value, ..Demand::default() });
    }

    /// Why this node cannot send transactions, as far as it knows. Do not call it during a ledger read.
    pub fn unpaid(&self) -> Option<Unpaid> {
        // Every tip is at least one wei.
        let too_high = self.setup.chain.base_fee().and_then(|base_fee| self.exceeds_limit(base_fee.saturating_add(1)));
        let refused = || self.refusal.lock().as_ref().map(|refusal| refusal.why.clone());
        let payment = too_high.filter(|_| self.setup.intents.sends_transactions()).or_else(refused);
        payment.map(Unpaid::Payment).or_else(|| self.decision()?.blocked.map(Unpaid::Blocked))
    }

    pub fn is_over_fee_limit(&self) -> bool {
        matches!(self.unpaid(), Some(Unpaid::Payment(PaymentError::FeeLimit { .. })))
    }

    /// Brings [`Funds::unpaid`] up to date: a refusal ends when its cause does.
    pub async fn recheck(&self) {
        let refusal = self.refusal.lock().clone();
        let Some(refusal) = refusal else { return self.check_tip().await };
        let age = self.setup.now().saturating_sub(refusal.at);
        if self.is_over(&refusal, age).await.unwrap_or(age >= REFUSAL_LIFETIME) {
            self.refusal.lock().take_if(|current| current.at == refusal.at);
        }
    }

    /// Near the limit, the tip decides whether this node can pay. An idle node must agree with the busy ones, or it would
    /// be given their tasks.
    async fn check_tip(&self) {
        let chain = &self.setup.chain;
        if chain.base_fee().zip(chain.max_fee_per_gas()).is_some_and(|(base_fee, max)| base_fee > max / 2)
            && self.setup.intents.sends_transactions()
            && let Ok(Some(price)) = chain.gas_price().await
            && let Some(why) = self.exceeds_limit(price.total())
        {
            self.record_error(why, None);
        }
    }

    /// None if only another attempt can tell.
    async fn is_over(&self, refusal: &Refusal, age: Duration) -> Option<bool> {
        let chain = &self.setup.chain;
        let (available, needed) = match refusal.why {
            PaymentError::FeeLimit { .. } => {
                return Some(chain.gas_price().await.ok()??.total() <= chain.max_fee_per_gas()?);
            }
            PaymentError::NoFunds { need, .. } => {
                (self.balance(true).await?.saturating_sub(self.committed(u64::MAX)), need)
            }
            PaymentError::DayLimit { next, .. } => (self.spending.budget(None), next),
            PaymentError::NotAllowed(_) | PaymentError::Endpoint(_) | PaymentError::Signer(_) => return None,
        };
        match refusal.demand {
            Some(demand) => Some(available >= demand.needed(chain.gas_price().await.ok()??, age)),
            None => (available >= needed.0).then_some(true),
        }
    }

    fn expire_balance(&self) {
        if let Some(balance) = self.balance.lock().as_mut() {
            balance.is_outdated = true;
        }
    }

    /// Returns the cached balance if it is recent. `is_low` says that the caller waits for a top-up.
    async fn balance(&self, is_low: bool) -> Option<U256> {
        let setup = &self.setup;
        let block = setup.chain.heads().borrow().block.number;
        let is_recent = |known: &Balance| {
            let age = setup.now().saturating_sub(known.at);
            if is_low || known.wei.is_zero() {
                known.block == block && age < RECHECK_INTERVAL
            } else {
                age < BALANCE_REFRESH_INTERVAL
            }
        };
        let known = self.balance.lock().filter(|known| !known.is_outdated && is_recent(known));
        if let Some(known) = known {
            return Some(known.wei);
        }
        let wei = setup.chain.balance(self.account).await.ok()?;
        *self.balance.lock() = Some(Balance { wei, block, at: setup.now(), is_outdated: false });
        Some(wei)
    }

    /// Whether the account's balance is zero although the AVS submits results on chain. Uses the cached balance if it is recent.
    pub async fn is_empty(&self) -> bool {
        if self.setup.intents.sends_transactions() {
            self.setup.env.timeout(BALANCE_TIMEOUT, self.balance(false)).await;
        } else {
            *self.balance.lock() = None;
        }
        self.balance.lock().is_some_and(|balance| balance.wei.is_zero())
    }

    /// Says why this node has recently declined an unusually expensive answer.
    pub fn unaffordable(&self) -> Option<String> {
        let (why, at) = self.unaffordable.lock().clone()?;
        (self.setup.now().saturating_sub(at) < UNAFFORDABLE_LIFETIME)
            .then(|| format!("an answer is unusually expensive: {}", Unpaid::Payment(why)))
    }

    pub fn gas_paid(&self) -> Amount {
        self.spending.gas_paid()
    }

    pub fn refunded(&self) -> Amount {
        self.spending.refunded()
    }

    pub fn status(&self) -> SpendingStatus {
        let pending = self.decision().map(|decision| PendingStatus {
            count: decision.end.max(decision.seen.pending).saturating_sub(decision.seen.mined),
            nonce: decision.seen.mined,
            offered_fee: decision.next_fees.map(|fees| amount(fees.max)),
            base_fee: decision.seen.price.map(|price| amount(price.base_fee)),
        });
        let balance = self.balance.lock().map(|balance| Amount(balance.wei));
        SpendingStatus {
            account: self.account,
            today: self.spending.spent(),
            most_per_day: self.spending.limit,
            most_per_gas: self.setup.chain.max_fee_per_gas().map(amount),
            balance,
            unpaid: self.unpaid().map(|why| why.to_string()),
            unaffordable: self.unaffordable(),
            pending: pending.filter(|pending| pending.count > 0),
            margin: self.spending.margin(),
        }
    }
}
