//! Tracks and limits what one AVS's transactions cost this node per day.
//!
//! The AVS's logic decides how many transactions are sent and how much gas they use, so the operator sets a limit. A transaction is counted
//! before its intent is recorded in the ledger, and counts at its maximum gas cost until its receipt is known. A rollup's L1 data fee
//! appears only in the receipt.

use std::collections::BTreeMap;

use eigenshift_chain::{Chain, Error, SignedTransaction};
use eigenshift_types::logic::TransactionError;
use eigenshift_types::{Address, Amount, B256, U256};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::util::json_file::JsonFile;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Maximum number of transactions awaiting a receipt. Beyond this limit, the oldest transactions are counted as paid at their maximum cost.
const MAX_OPEN: usize = 64;

/// The node polls for receipts whenever the number of transactions awaiting a receipt is a multiple of this.
const SETTLE_BATCH: usize = 8;

/// The daily spending limit of an AVS if the operator sets none: 1 ether.
#[must_use]
pub fn default_limit() -> Amount {
    Amount(U256::from(10).pow(U256::from(18)))
}

/// Why this node cannot pay for a transaction now. Other members take over its duties until it can pay again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PaymentError {
    /// The account that sends the AVS's transactions has insufficient funds.
    #[error("account {account} has {have}, and a transaction may cost {need}: send ether to the account")]
    NoFunds { account: Address, have: Amount, need: Amount },
    /// The gas price exceeds the operator's limit.
    #[error("a transaction costs {fee} per gas now, and `max-fee-per-gas` is {max}: raise it, or wait")]
    FeeLimit { fee: Amount, max: Amount },
    /// The AVS's transactions have reached the operator's daily limit. Transactions without a receipt count at their maximum cost.
    #[error(
        "the AVS's transactions have cost {spent} today, and the next one may cost {next}; `max-spending-per-day` is \
         {limit}: raise it, or wait until midnight (UTC)"
    )]
    DayLimit { spent: Amount, next: Amount, limit: Amount },
    /// The chain endpoint serves reads, but refuses to estimate or send transactions.
    #[error("the chain's endpoint refuses transactions: {0}; use another endpoint in `rpc`")]
    Endpoint(Error),
    /// The signer in `sender-signer` does not reply, or returns an invalid signature.
    #[error("the transaction was not signed: {0}")]
    Signer(String),
    /// The operator's configuration does not allow a transaction that the plugin needs.
    #[error(transparent)]
    NotAllowed(#[from] TransactionError),
}

impl PaymentError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoFunds { .. } => "no-funds",
            Self::FeeLimit { .. } => "fee-limit",
            Self::DayLimit { .. } => "day-limit",
            Self::Endpoint(_) => "endpoint-refuses",
            Self::Signer(_) => "signer-fails",
            Self::NotAllowed(error) => error.code(),
        }
    }

    /// Converts a chain error to a payment error. Returns none if the error is unrelated to the sender account.
    pub(crate) fn of(error: &Error) -> Option<Self> {
        match error {
            Error::NoFunds { account, have, need } => {
                Some(Self::NoFunds { account: *account, have: Amount(*have), need: Amount(*need) })
            }
            Error::Signer(why) => Some(Self::Signer(why.clone())),
            Error::FeeTooHigh { fee, max } => {
                Some(Self::FeeLimit { fee: Amount(U256::from(*fee)), max: Amount(U256::from(*max)) })
            }
            _ => None,
        }
    }
}

/// What the AVS's transactions cost this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpendingStatus {
    /// The account that sends the transactions.
    pub account: Address,
    /// The cost of today's transactions (UTC). Transactions without a receipt count at their maximum cost.
    pub today: Amount,
    /// The operator's daily limit.
    pub most_per_day: Amount,
    /// The operator's gas price limit, if any.
    pub most_per_gas: Option<Amount>,
    /// The account's balance. None until the node has read it, or if the AVS submits no results on chain.
    #[serde(default)]
    pub balance: Option<Amount>,
    /// Why the node currently does not pay for transactions: an error code, and a message with a suggested remedy.
    pub unpaid: Option<String>,
}

/// A nonce whose transaction has no known receipt yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct PendingCost {
    /// The highest possible cost of any transaction with this nonce.
    cost: Amount,
    value: Amount,
    /// The original transaction and its replacements.
    txs: Vec<B256>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct DailySpending {
    /// Days since 1970 (UTC).
    number: u64,
    /// Total cost of the settled transactions.
    paid: Amount,
    /// Transactions awaiting a receipt, keyed by nonce.
    open: BTreeMap<u64, PendingCost>,
}

impl DailySpending {
    fn spent(&self) -> Amount {
        Amount(self.open.values().fold(self.paid.0, |sum, open| sum.saturating_add(open.cost.0)))
    }

    /// Only one transaction per nonce is mined, so the most expensive one counts.
    fn add(&mut self, transaction: &SignedTransaction) {
        let cost = cost(transaction);
        let new_entry = || PendingCost { cost, value: Amount(transaction.value), txs: Vec::new() };
        let open = self.open.entry(transaction.nonce).or_insert_with(new_entry);
        open.cost = open.cost.max(cost);
        open.value = open.value.max(Amount(transaction.value));
        if !open.txs.contains(&transaction.hash) {
            open.txs.push(transaction.hash);
        }
    }

    /// Settles a nonce with the fee from its receipt. On a rollup, the fee can exceed the estimate.
    fn pay(&mut self, nonce: u64, fee: U256) {
        if let Some(open) = self.open.remove(&nonce) {
            self.paid.0 = self.paid.0.saturating_add(fee).saturating_add(open.value.0);
        }
    }

    /// Replaces maximum costs with actual costs for all transactions that have a receipt.
    async fn settle(&mut self, chain: &dyn Chain) {
        let lookups = self.open.iter().map(async |(nonce, open)| {
            for tx in &open.txs {
                if let Ok(Some(receipt)) = chain.receipt(*tx).await {
                    return Some((*nonce, receipt.fee));
                }
            }
            None
        });
        for (nonce, fee) in join_all(lookups).await.into_iter().flatten() {
            self.pay(nonce, fee);
        }
        while self.open.len() >= MAX_OPEN
            && let Some((_, oldest)) = self.open.pop_first()
        {
            self.paid.0 = self.paid.0.saturating_add(oldest.cost.0);
        }
    }
}

fn cost(transaction: &SignedTransaction) -> Amount {
    Amount(transaction.max_fee.saturating_add(transaction.value))
}

/// Counts what one AVS's transactions cost. The total is persisted across restarts.
pub(crate) struct Spending {
    file: JsonFile,
    pub limit: Amount,
    day: Mutex<DailySpending>,
    /// Held while a transaction is checked and counted.
    lock: tokio::sync::Mutex<()>,
}

impl Spending {
    pub async fn open(file: JsonFile, limit: Amount) -> Self {
        let day = Mutex::new(file.read().await.unwrap_or_default());
        Self { file, limit, day, lock: tokio::sync::Mutex::default() }
    }

    fn today(&self) -> DailySpending {
        let number = self.file.env.clock.unix_ms() / DAY_MS;
        let day = self.day.lock().clone();
        if day.number == number { day } else { DailySpending { number, ..DailySpending::default() } }
    }

    /// Today's spending, with each transaction that awaits a receipt counted at its maximum cost.
    pub fn spent(&self) -> Amount {
        self.today().spent()
    }

    /// Counts a transaction before its intent is recorded. Rejects it if it could exceed the daily limit.
    pub async fn count(&self, chain: &dyn Chain, transaction: &SignedTransaction) -> Result<(), PaymentError> {
        let _guard = self.lock.lock().await;
        let mut day = self.today();
        let plus_transaction = |day: &DailySpending| {
            let mut day = day.clone();
            day.add(transaction);
            day
        };
        let is_due = !day.open.is_empty() && day.open.len().is_multiple_of(SETTLE_BATCH);
        if is_due || plus_transaction(&day).spent() > self.limit {
            day.settle(chain).await;
        }
        let counted = plus_transaction(&day);
        let is_allowed = counted.spent() <= self.limit;
        let refusal = PaymentError::DayLimit { spent: day.spent(), next: cost(transaction), limit: self.limit };
        self.persist(if is_allowed { counted } else { day }).await;
        if is_allowed { Ok(()) } else { Err(refusal) }
    }

    /// Whether a transaction with the maximum cost `next` currently fits within the daily limit.
    pub async fn can_afford(&self, chain: &dyn Chain, next: Amount) -> bool {
        let _guard = self.lock.lock().await;
        let mut day = self.today();
        let fits = |day: &DailySpending| day.spent().0.saturating_add(next.0) <= self.limit.0;
        if !fits(&day) && !day.open.is_empty() {
            day.settle(chain).await;
            self.persist(day.clone()).await;
        }
        fits(&day)
    }

    async fn persist(&self, day: DailySpending) {
        self.day.lock().clone_from(&day);
        if let Err(why) = self.file.write(&day).await {
            tracing::warn!("failed to persist today's spending, so a restart would lose it: {why}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_receipt_fee_counts_even_if_it_exceeds_the_estimate() {
        let wei = |wei: u64| U256::from(wei);
        let transaction = SignedTransaction {
            hash: B256::ZERO,
            raw: Default::default(),
            nonce: 7,
            from: Address::ZERO,
            calldata_hash: B256::ZERO,
            value: wei(5),
            max_fee: wei(100),
        };
        let mut day = DailySpending::default();
        day.add(&transaction);
        assert_eq!(day.spent(), Amount(wei(105)));
        day.pay(7, wei(300));
        assert_eq!(day.spent(), Amount(wei(305)));
    }
}
