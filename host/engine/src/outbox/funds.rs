//! Whether this node can pay for transactions.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::{Address, Amount, U256};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::context::AvsContext;
use crate::outbox::spending::{PaymentError, Spending, SpendingStatus};

/// How long a node leaves transactions to the others when its operator finds gas too dear or does not allow one, or when its
/// endpoint or its signer refuses them.
const LEFT_TO_OTHERS: Duration = Duration::from_secs(60);
/// How old the known balance may be, and how long the endpoint may take to say it.
const BALANCE: Duration = Duration::from_secs(30);
const ANSWER: Duration = Duration::from_secs(1);

/// Times are monotonic.
pub(crate) struct Funds {
    ctx: Arc<AvsContext>,
    /// The account that sends transactions.
    pub account: Address,
    pub(super) spending: Spending,
    /// Why this node did not pay for its last transaction, and since when.
    unpaid: Mutex<Option<(PaymentError, Duration)>>,
    /// Wakes when this node does not pay for a transaction.
    pub refused: Notify,
    /// What the account had, and when this node looked.
    balance: Mutex<Option<(Amount, Duration)>>,
}

impl Funds {
    pub(super) fn new(ctx: Arc<AvsContext>, account: Address, spending: Spending) -> Self {
        Self { ctx, account, spending, unpaid: Mutex::default(), refused: Notify::new(), balance: Mutex::default() }
    }

    pub(super) fn cannot_pay(&self, why: PaymentError) {
        *self.unpaid.lock() = Some((why, self.ctx.now()));
        self.refused.notify_one();
    }

    /// Whether this node can pay for transactions, as far as it knows.
    pub async fn can_pay(&self) -> bool {
        let Some((why, since)) = self.unpaid.lock().clone() else { return true };
        let chain = self.ctx.chain.as_ref();
        let can_pay = match &why {
            PaymentError::NoFunds { account, need, .. } => chain.balance(*account).await.is_ok_and(|has| has >= need.0),
            PaymentError::DayLimit { next, .. } => self.spending.has_room(chain, *next).await,
            PaymentError::FeeLimit { .. }
            | PaymentError::NotAllowed(_)
            | PaymentError::Endpoint(_)
            | PaymentError::Signer(_) => self.ctx.now().saturating_sub(since) >= LEFT_TO_OTHERS,
        };
        if can_pay {
            *self.unpaid.lock() = None;
        }
        can_pay
    }

    /// Whether the account has nothing, although the AVS sends answers on chain. Asks the endpoint unless it has done so lately.
    pub async fn is_empty(&self) -> bool {
        let ctx = &self.ctx;
        let known = *self.balance.lock();
        if ctx.active_logic().is_none_or(|logic| !logic.submits()) {
            *self.balance.lock() = None;
        } else if known.is_none_or(|(_, since)| ctx.now().saturating_sub(since) >= BALANCE)
            && let Some(Ok(balance)) = ctx.env.timeout(ANSWER, ctx.chain.balance(self.account)).await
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
