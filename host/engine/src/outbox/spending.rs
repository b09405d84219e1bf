//! What the transactions of one AVS cost this node each day.
//!
//! The AVS's logic decides how many transactions there are and how much gas they use. So the operator sets a limit. A
//! transaction counts with the most that its gas may cost, from before it is announced until its receipt is known. What a
//! rollup charges for data on Ethereum is only in the receipt.

use std::collections::BTreeMap;

use eigenshift_chain::{Chain, Error, SignedTransaction};
use eigenshift_types::logic::TransactionError;
use eigenshift_types::{Address, Amount, B256, U256};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::util::json_file::NoteFile;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Transactions without a known receipt. With more, the oldest count with their highest cost.
const MOST_OPEN: usize = 64;

/// The node looks for receipts each time it has so many more open transactions.
const SETTLE: usize = 8;

/// The most that the AVS's transactions may cost in a day if the operator sets no limit.
#[must_use]
pub fn default_limit() -> Amount {
    Amount(U256::from(10).pow(U256::from(18)))
}

/// Why this node does not pay for a transaction now. Its duties go to other members until it can.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PaymentError {
    /// The account that sends the AVS's transactions has too little.
    #[error("account {account} has {have}, and a transaction may cost {need}: send ether to the account")]
    NoFunds { account: Address, have: Amount, need: Amount },
    /// Gas costs more than the operator allows.
    #[error("a transaction costs {fee} per gas now, and `max-fee-per-gas` is {max}: raise it, or wait")]
    FeeLimit { fee: Amount, max: Amount },
    /// The AVS's transactions have cost as much as the operator allows for a day. Transactions without a receipt count with
    /// the most that they may cost.
    #[error(
        "the AVS's transactions have cost {spent} today, and the next one may cost {next}; `max-spending-per-day` is \
         {limit}: raise it, or wait until midnight (UTC)"
    )]
    DayLimit { spent: Amount, next: Amount, limit: Amount },
    /// The chain's endpoint answers questions, but refuses to estimate or to send transactions.
    #[error("the chain's endpoint refuses transactions: {0}; use another endpoint in `rpc`")]
    Endpoint(Error),
    /// The signer in `sender-signer` does not answer, or gives no valid signature.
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

    /// Returns none if the error has nothing to do with the account.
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
    /// The account that sends them.
    pub account: Address,
    /// What they have cost today (UTC). Those without a receipt count with the most that they may cost.
    pub today: Amount,
    /// The operator's limit for a day.
    pub most_per_day: Amount,
    /// The operator's limit for the price of gas. None if there is none.
    pub most_per_gas: Option<Amount>,
    /// What the account has. None until the node has looked, and if the AVS sends no answers on chain.
    #[serde(default)]
    pub balance: Option<Amount>,
    /// Why the node does not pay for transactions now: a code, and what to do.
    pub unpaid: Option<String>,
}

/// A nonce whose transaction has no known receipt yet.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Open {
    /// The most that one of its transactions may cost.
    cost: Amount,
    value: Amount,
    /// The first one, and those that replaced it.
    txs: Vec<B256>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Day {
    /// Days since 1970 (UTC).
    number: u64,
    /// What the transactions with known receipts have cost.
    paid: Amount,
    /// By nonce.
    open: BTreeMap<u64, Open>,
}

impl Day {
    fn spent(&self) -> Amount {
        Amount(self.open.values().fold(self.paid.0, |sum, open| sum.saturating_add(open.cost.0)))
    }

    /// Only one of the transactions with a nonce is mined, so the dearest one counts.
    fn add(&mut self, transaction: &SignedTransaction) {
        let cost = cost(transaction);
        let none = || Open { cost, value: Amount(transaction.value), txs: Vec::new() };
        let open = self.open.entry(transaction.nonce).or_insert_with(none);
        open.cost = open.cost.max(cost);
        open.value = open.value.max(Amount(transaction.value));
        if !open.txs.contains(&transaction.hash) {
            open.txs.push(transaction.hash);
        }
    }

    /// Counts the fee that a receipt names. On a rollup, it can be higher than expected.
    fn pay(&mut self, nonce: u64, fee: U256) {
        if let Some(open) = self.open.remove(&nonce) {
            self.paid.0 = self.paid.0.saturating_add(fee).saturating_add(open.value.0);
        }
    }

    /// Replaces the highest cost of transactions by what they have cost, as far as their receipts are known.
    async fn settle(&mut self, chain: &dyn Chain) {
        let looking = self.open.iter().map(async |(nonce, open)| {
            for tx in &open.txs {
                if let Ok(Some(receipt)) = chain.receipt(*tx).await {
                    return Some((*nonce, receipt.fee));
                }
            }
            None
        });
        for (nonce, fee) in join_all(looking).await.into_iter().flatten() {
            self.pay(nonce, fee);
        }
        while self.open.len() >= MOST_OPEN
            && let Some((_, oldest)) = self.open.pop_first()
        {
            self.paid.0 = self.paid.0.saturating_add(oldest.cost.0);
        }
    }
}

fn cost(transaction: &SignedTransaction) -> Amount {
    Amount(transaction.max_fee.saturating_add(transaction.value))
}

/// Counts what the transactions of one AVS cost. A file keeps the sum over restarts.
pub(crate) struct Spending {
    file: NoteFile,
    pub limit: Amount,
    day: Mutex<Day>,
    /// Held while a transaction is checked and counted.
    counting: tokio::sync::Mutex<()>,
}

impl Spending {
    pub async fn open(file: NoteFile, limit: Amount) -> Self {
        let day = Mutex::new(file.read().await.unwrap_or_default());
        Self { file, limit, day, counting: tokio::sync::Mutex::default() }
    }

    fn today(&self) -> Day {
        let number = self.file.env.clock.unix_ms() / DAY_MS;
        let day = self.day.lock().clone();
        if day.number == number { day } else { Day { number, ..Day::default() } }
    }

    /// What the transactions of today have cost so far, or may still cost.
    pub fn spent(&self) -> Amount {
        self.today().spent()
    }

    /// Counts a transaction before it is announced. Refuses one that could exceed the day's limit.
    pub async fn count(&self, chain: &dyn Chain, transaction: &SignedTransaction) -> Result<(), PaymentError> {
        let _counting = self.counting.lock().await;
        let mut day = self.today();
        let with = |day: &Day| {
            let mut day = day.clone();
            day.add(transaction);
            day
        };
        let is_due = !day.open.is_empty() && day.open.len().is_multiple_of(SETTLE);
        if is_due || with(&day).spent() > self.limit {
            day.settle(chain).await;
        }
        let counted = with(&day);
        let is_allowed = counted.spent() <= self.limit;
        let refusal = PaymentError::DayLimit { spent: day.spent(), next: cost(transaction), limit: self.limit };
        self.keep(if is_allowed { counted } else { day }).await;
        if is_allowed { Ok(()) } else { Err(refusal) }
    }

    /// Whether a transaction that may cost this much is within the day's limit now.
    pub async fn has_room(&self, chain: &dyn Chain, next: Amount) -> bool {
        let _counting = self.counting.lock().await;
        let mut day = self.today();
        let has_room = |day: &Day| day.spent().0.saturating_add(next.0) <= self.limit.0;
        if !has_room(&day) && !day.open.is_empty() {
            day.settle(chain).await;
            self.keep(day.clone()).await;
        }
        has_room(&day)
    }

    async fn keep(&self, day: Day) {
        self.day.lock().clone_from(&day);
        if let Err(why) = self.file.write(&day).await {
            tracing::warn!("what this AVS has spent today would be forgotten at a restart: {why}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mined_transaction_counts_with_its_whole_fee_also_if_a_rollup_charges_more_than_the_gas() {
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
        let mut day = Day::default();
        day.add(&transaction);
        assert_eq!(day.spent(), Amount(wei(105)));
        day.pay(7, wei(300));
        assert_eq!(day.spent(), Amount(wei(305)));
    }
}
