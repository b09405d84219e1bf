//! Tracks whether this node can pay for transactions.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{Address, Amount, U256};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::context::AvsContext;
use crate::outbox::spending::{PaymentError, Spending, SpendingStatus};

/// How long this node lets other members send transactions after one of its own failed for one of these reasons: it exceeded the operator's
/// fee limit, the operator's policy forbade it, or the endpoint or the signer rejected it.
const PAYMENT_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum age of the cached balance.
const BALANCE_REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const BALANCE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sender account's ability to pay. Times are monotonic.
pub(crate) struct Funds {
    ctx: Arc<AvsContext>,
    /// The account that sends transactions.
    pub account: Address,
    pub(super) spending: Spending,
    /// Why this node declined to pay for its last transaction, and when.
    unpaid: Mutex<Option<(PaymentError, Duration)>>,
    /// Notified when this node declines to pay for a transaction.
    pub refused: Notify,
    /// The account's last known balance, and when it was read.
    balance: Mutex<Option<(Amount, Duration)>>,
}

impl Funds {
    pub(super) fn new(ctx: Arc<AvsContext>, account: Address, spending: Spending) -> Self {
        Self { ctx, account, spending, unpaid: Mutex::default(), refused: Notify::new(), balance: Mutex::default() }
    }

    pub(super) fn record_payment_error(&self, why: PaymentError) {
        *self.unpaid.lock() = Some((why, self.ctx.now()));
        self.refused.notify_one();
    }

    /// Why this node declined its last transaction. [`Funds::can_pay`] clears the error once its cause is gone.
    pub fn last_error(&self) -> Option<PaymentError> {
        self.unpaid.lock().as_ref().map(|(why, _)| why.clone())
    }

    /// Whether this node can pay for transactions, as far as it knows.
    pub async fn can_pay(&self) -> bool {
        let Some((why, since)) = self.unpaid.lock().clone() else { return true };
        let chain = self.ctx.chain.as_ref();
        let can_pay = match &why {
            PaymentError::NoFunds { account, need, .. } => chain.balance(*account).await.is_ok_and(|has| has >= need.0),
            PaymentError::DayLimit { next, .. } => self.spending.can_afford(chain, *next).await,
            PaymentError::FeeLimit { .. }
            | PaymentError::NotAllowed(_)
            | PaymentError::Endpoint(_)
            | PaymentError::Signer(_) => self.ctx.now().saturating_sub(since) >= PAYMENT_RETRY_DELAY,
        };
        if can_pay {
            *self.unpaid.lock() = None;
        }
        can_pay
    }

    /// Whether the account's balance is zero although the AVS submits results on chain. Uses the cached balance if it is recent.
    pub async fn is_empty(&self) -> bool {
        let ctx = &self.ctx;
        let known = *self.balance.lock();
        if ctx.active_logic().is_none_or(|logic| !logic.submits()) {
            *self.balance.lock() = None;
        } else if known.is_none_or(|(_, since)| ctx.now().saturating_sub(since) >= BALANCE_REFRESH_INTERVAL)
            && let Some(Ok(balance)) = ctx.env.timeout(BALANCE_TIMEOUT, ctx.chain.balance(self.account)).await
        {
            *self.balance.lock() = Some((Amount(balance), ctx.now()));
        }
        self.balance.lock().is_some_and(|(balance, _)| balance.0.is_zero())
    }

    pub fn status(&self) -> SpendingStatus {
        SpendingStatus {
            account: self.account,
            today: self.spending.spent(),
            most_per_day: self.spending.limit,
            most_per_gas: self.ctx.chain.max_fee_per_gas().map(|fee| Amount(U256::from(fee))),
            balance: self.balance.lock().map(|(balance, _)| balance),
            unpaid: self.unpaid.lock().as_ref().map(|(why, _)| format!("{}: {why}", why.code())),
        }
    }
}
