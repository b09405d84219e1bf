//! Tracks and limits what one AVS's transactions cost this node per day.
//!
//! The AVS's logic decides how many transactions are sent and how much gas they use, so the operator sets a limit. A transaction is counted
//! before its intent is recorded in the ledger, and counts at its maximum gas cost, plus a reserve for a rollup's L1 data fee, until
//! its receipt is known. The actual data fee appears only in the receipt, as does a refund, which is deducted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use eigenshift_chain::refunds::{self, LossReason, Mined, Outcome};
use eigenshift_chain::{Chain, Error, Fees, SignedTransaction, networks};
use eigenshift_env::json_file::JsonFile;
use eigenshift_types::logic::TransactionError;
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, Amount, B256, U256};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::day::{Day, add};

/// Maximum number of nonces awaiting a receipt. Beyond this limit, the lowest ones count as paid at their maximum cost.
const MAX_OPEN: usize = 1024;
/// Number of transactions that are remembered per nonce. With [`MAX_OPEN`], it keeps the file below its size limit.
const MAX_TXS_PER_NONCE: usize = 8;
/// How long the node looks for a receipt once the nonce is used.
const RECEIPT_TIMEOUT: Duration = Duration::from_secs(120);

/// The daily spending limit of an AVS on most chains, if the operator sets none: 1 ether.
#[must_use]
pub fn default_limit() -> Amount {
    Amount(networks::OTHER.max_spending_per_day())
}

/// Why this node cannot pay for a transaction now. Other members take over its duties until it can pay again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PaymentError {
    /// The account that sends the AVS's transactions has insufficient funds, besides what its pending transactions may cost.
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

    /// The wei that the node had and needed, if the balance or the daily limit was too low.
    pub(crate) const fn available_and_needed(&self) -> Option<(U256, U256)> {
        match self {
            Self::NoFunds { have, need, .. } => Some((have.0, need.0)),
            Self::DayLimit { spent, next, limit } => Some((limit.0.saturating_sub(spent.0), next.0)),
            _ => None,
        }
    }

    /// Converts a chain error to a payment error. Returns none if the error is unrelated to the sender account.
    pub fn of(error: &Error) -> Option<Self> {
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
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SpendingStatus {
    /// The account that sends the transactions.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub account: Address,
    /// The cost of today's transactions (UTC), less their refunds. Transactions without a receipt count at their maximum cost.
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
    /// Why the node has recently declined one unusually expensive answer, although it pays for others.
    #[serde(default)]
    pub unaffordable: Option<String>,
    #[serde(default)]
    pub pending: Option<PendingStatus>,
    /// What today's transactions have cost, what has come back, and why the two differ. Null before the first receipt.
    #[serde(default)]
    pub margin: Option<String>,
}

/// The sender account's unmined transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PendingStatus {
    pub count: u64,
    /// The nonce that must be mined next.
    pub nonce: u64,
    /// The fee cap of that nonce's transaction, per gas. Null if it is another program's.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub offered_fee: Option<Amount>,
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>))]
    pub base_fee: Option<Amount>,
}

/// A nonce whose transaction has no known receipt yet.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct PendingCost {
    /// The highest possible cost of any transaction with this nonce.
    cost: Amount,
    value: Amount,
    /// The original transaction and its replacements.
    txs: Vec<B256>,
    /// What the latest of them offers. A replacement must offer more, also after a restart.
    #[serde(default)]
    fees: Option<Fees>,
    /// The contract that the latest of them calls, ignoring cancellations. Only its refunds count.
    #[serde(default)]
    contract: Option<Address>,
    /// Whether the latest of them is a cancellation.
    #[serde(default)]
    is_cancelled: bool,
    /// When the nonce was first seen as used (monotonic).
    #[serde(skip)]
    used_since: Option<Duration>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct DailySpending {
    /// Pending transactions carry over, because they are paid on the day on which they are mined.
    #[serde(flatten)]
    today: Day,
    /// The fees in all receipts so far. It is stored with `open`, so that a crash neither loses nor repeats a fee.
    #[serde(default)]
    gas_paid: Amount,
    /// The refunds in the same receipts.
    #[serde(default)]
    refunded: Amount,
    /// The account to which the nonces belong.
    #[serde(default)]
    account: Option<Address>,
    /// Transactions awaiting a receipt, keyed by nonce.
    open: BTreeMap<u64, PendingCost>,
}

impl DailySpending {
    fn spent(&self) -> Amount {
        Amount(self.open.values().fold(self.today.paid.0, |sum, open| sum.saturating_add(open.cost.0)))
    }

    /// The most that a transaction may cost. Only one transaction per nonce is mined, so a replacement reuses its
    /// predecessor's share.
    fn budget(&self, limit: Amount, nonce: Option<u64>) -> U256 {
        let reserved = nonce.and_then(|nonce| self.open.get(&nonce)).map_or(U256::ZERO, |open| open.cost.0);
        // Queued transactions must leave something for the lowest nonce, or none of them could ever be mined.
        let is_queued = self.open.range(..nonce.unwrap_or(u64::MAX)).next().is_some();
        let margin = if is_queued { limit.0.saturating_sub(self.today.paid.0) / U256::from(10) } else { U256::ZERO };
        limit.0.saturating_sub(self.spent().0).saturating_sub(margin).saturating_add(reserved)
    }

    fn add(&mut self, transaction: &SignedTransaction, limit: Amount) -> Result<(), PaymentError> {
        let fee = transaction.max_fee.saturating_add(transaction.data_fee_reserve());
        let cost = Amount(fee.saturating_add(transaction.value));
        if cost.0 > self.budget(limit, Some(transaction.nonce)) {
            return Err(PaymentError::DayLimit { spent: self.spent(), next: cost, limit });
        }
        let before = self.spent();
        let open = self.open.entry(transaction.nonce).or_default();
        open.cost = open.cost.max(cost);
        open.value = open.value.max(Amount(transaction.value));
        open.fees = transaction.fees_and_gas().map(|(fees, _)| fees);
        open.contract = transaction.recipient().filter(|recipient| *recipient != transaction.from).or(open.contract);
        open.is_cancelled = transaction.recipient() == Some(transaction.from);
        open.txs.retain(|tx| *tx != transaction.hash);
        open.txs.push(transaction.hash);
        if open.txs.len() > MAX_TXS_PER_NONCE {
            // Keep the original: none of its replacements may have been sent.
            open.txs.remove(1);
        }
        self.write_off(MAX_OPEN);
        debug_assert!(self.spent() <= limit.max(before), "a transaction exceeds the daily limit");
        Ok(())
    }

    /// Counts all but the highest `keep` nonces as paid at their maximum cost.
    fn write_off(&mut self, keep: usize) {
        while self.open.len() > keep
            && let Some((_, oldest)) = self.open.pop_first()
        {
            add(&mut self.today.paid, oldest.cost.0);
        }
    }

    /// Settles a nonce by its receipt. On a rollup, the fee can exceed the estimate.
    fn pay(&mut self, nonce: u64, outcome: &Outcome) {
        if let Some(open) = self.open.remove(&nonce) {
            self.today.add_receipt(outcome, open.value.0);
            add(&mut self.gas_paid, outcome.fee);
            add(&mut self.refunded, outcome.reported);
        }
    }

    /// Notes that a used nonce has no receipt. After [`RECEIPT_TIMEOUT`] it counts at its maximum cost, because the receipt
    /// may have been pruned, unless another AVS has displaced the transaction. Returns whether the nonce is settled.
    fn miss_receipt(&mut self, nonce: u64, is_displaced: bool, now: Duration) -> bool {
        let Some(open) = self.open.get_mut(&nonce) else { return false };
        if now.saturating_sub(*open.used_since.get_or_insert(now)) < RECEIPT_TIMEOUT {
            return false;
        }
        if !is_displaced {
            add(&mut self.today.paid, open.cost.0);
        }
        self.open.remove(&nonce).is_some()
    }
}

/// Counts what one AVS's transactions cost. The total is persisted across restarts.
pub struct Spending {
    file: JsonFile,
    pub limit: Amount,
    day: Mutex<DailySpending>,
    is_dirty: AtomicBool,
    write_lock: tokio::sync::Mutex<()>,
}

impl Spending {
    pub async fn open(file: JsonFile, limit: Amount, account: Address) -> Self {
        let mut day: DailySpending = file.read().await.unwrap_or_default();
        if day.account.replace(account).is_some_and(|former| former != account) {
            day.write_off(0);
        }
        Self { file, limit, day: Mutex::new(day), is_dirty: false.into(), write_lock: tokio::sync::Mutex::default() }
    }

    fn today(&self) -> MutexGuard<'_, DailySpending> {
        let mut day = self.day.lock();
        let clock = &self.file.env.clock;
        day.today.advance(clock.unix_ms(), clock.monotonic());
        day
    }

    /// Today's spending, with each transaction that awaits a receipt counted at its maximum cost.
    pub fn spent(&self) -> Amount {
        self.today().spent()
    }

    pub fn margin(&self) -> Option<String> {
        self.today().today.describe_margin()
    }

    pub fn gas_paid(&self) -> Amount {
        self.day.lock().gas_paid
    }

    pub fn refunded(&self) -> Amount {
        self.day.lock().refunded
    }

    /// The most that a transaction with this nonce, or a new one, may cost now.
    pub fn budget(&self, nonce: Option<u64>) -> U256 {
        self.today().budget(self.limit, nonce)
    }

    /// Each nonce without a receipt, with the hash and the fees of its latest transaction.
    pub fn unsettled(&self) -> Vec<(u64, B256, Option<Fees>)> {
        self.today().open.iter().filter_map(|(nonce, open)| Some((*nonce, *open.txs.last()?, open.fees))).collect()
    }

    /// Whether a nonce below `mined` is not settled yet.
    pub(crate) fn awaits_receipts(&self, mined: u64) -> bool {
        self.today().open.range(..mined).next().is_some()
    }

    /// Counts a transaction before its intent is recorded. Rejects it if it could exceed the daily limit.
    pub async fn count(&self, transaction: &SignedTransaction) -> Result<(), PaymentError> {
        self.today().add(transaction, self.limit)?;
        self.persist().await;
        Ok(())
    }

    /// Stops counting a transaction that was not sent, if it is the only one with its nonce.
    pub async fn release(&self, transaction: &SignedTransaction) {
        self.today().open.retain(|_, open| open.txs != [transaction.hash]);
        self.persist().await;
    }

    /// Replaces maximum costs with actual costs for the nonces below `mined`. `is_displaced` tells whether another AVS has
    /// sent a later transaction with a nonce. Returns the reason of each loss.
    pub async fn settle(
        &self,
        chain: &dyn Chain,
        mined: u64,
        is_displaced: &(dyn Fn(u64) -> bool + Sync),
    ) -> Vec<LossReason> {
        let used: Vec<_> = self.today().open.range(..mined).map(|(nonce, open)| (*nonce, open.clone())).collect();
        let count = used.len();
        let lookups = used.into_iter().map(|(nonce, open)| async move {
            let mut is_displaced = is_displaced(nonce);
            for tx in open.txs.into_iter().rev() {
                match chain.receipt(tx).await {
                    Ok(Some(receipt)) => {
                        // The call may have been mined before its cancellation.
                        let contract = open.contract.filter(|_| !open.is_cancelled || !receipt.logs.is_empty());
                        return Some((nonce, Mined { receipt, contract, value: open.value.0 }));
                    }
                    Ok(None) => {}
                    Err(_) => is_displaced = false,
                }
            }
            self.today().miss_receipt(nonce, is_displaced, self.file.env.clock.monotonic());
            None
        });
        let (nonces, found): (Vec<u64>, Vec<Mined>) = join_all(lookups).await.into_iter().flatten().unzip();
        let account = self.today().account.unwrap_or_default();
        let outcomes = refunds::assess(chain, account, &found).await;
        for (nonce, outcome) in nonces.into_iter().zip(&outcomes) {
            self.today().pay(nonce, outcome);
        }
        if self.today().open.range(..mined).count() != count {
            self.persist().await;
        }
        outcomes.iter().filter_map(|outcome| Some(outcome.loss?.0)).collect()
    }

    /// Returns once the current state is on disk. Concurrent callers share one write.
    async fn persist(&self) {
        self.is_dirty.store(true, Ordering::SeqCst);
        let _guard = self.write_lock.lock().await;
        if !self.is_dirty.swap(false, Ordering::SeqCst) {
            return;
        }
        let day = self.today().clone();
        if let Err(why) = self.file.write(&day).await {
            tracing::warn!("failed to persist today's spending, so a restart would lose it: {why}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::signed;

    fn wei(wei: u64) -> Amount {
        Amount(U256::from(wei))
    }

    #[test]
    fn the_receipt_fee_counts_even_if_it_exceeds_the_estimate() {
        let mut day = DailySpending::default();
        day.add(&SignedTransaction { value: wei(5).0, ..signed(7, 100) }, wei(1000)).unwrap();
        assert_eq!(day.spent(), wei(105));
        day.pay(7, &Outcome { fee: wei(300).0, ..Outcome::default() });
        assert_eq!(day.spent(), wei(305));
    }

    #[test]
    fn a_pending_transaction_on_a_rollup_counts_with_a_reserve_for_its_data_fee() {
        // An EIP-1559 transaction for Base (0x2105) with three bytes of calldata.
        let raw = "0x02d182210580808080808083010203c0800101".parse().unwrap();
        let transaction = SignedTransaction { raw, ..signed(7, 100) };
        let cost = 1_003_000_000_100;
        let mut day = DailySpending::default();
        assert!(matches!(day.add(&transaction, wei(cost - 1)), Err(PaymentError::DayLimit { .. })));
        day.add(&transaction, wei(cost)).unwrap();
        assert_eq!(day.spent(), wei(cost));
        day.pay(7, &Outcome { fee: wei(300).0, ..Outcome::default() });
        assert_eq!(day.spent(), wei(300));
    }

    #[test]
    fn a_nonce_counts_once_and_until_it_is_mined_even_across_midnight() {
        let mut day = DailySpending::default();
        day.today.paid = wei(30);
        let fits =
            [(7, 50), (7, 70), (7, 71), (8, 1)].map(|(nonce, cost)| day.add(&signed(nonce, cost), wei(100)).is_ok());
        assert_eq!(fits, [true, true, false, false]);
        day.today.advance(u64::MAX, Duration::ZERO);
        assert_eq!(day.spent(), wei(70));
    }

    #[test]
    fn gas_paid_counts_each_receipt_once_and_outlasts_the_day() {
        let mut day = DailySpending::default();
        day.add(&SignedTransaction { value: wei(5).0, ..signed(7, 100) }, wei(1000)).unwrap();
        assert_eq!(day.gas_paid, wei(0));
        day.pay(7, &Outcome { fee: wei(30).0, ..Outcome::default() });
        day.pay(7, &Outcome { fee: wei(30).0, ..Outcome::default() });
        day.today.advance(u64::MAX, Duration::ZERO);
        assert_eq!(day.gas_paid, wei(30));
    }

    #[test]
    fn queued_transactions_leave_enough_to_reprice_the_first() {
        let mut day = DailySpending::default();
        let fits = [(7, 5), (8, 86), (8, 85), (9, 1), (7, 15)]
            .map(|(nonce, cost)| day.add(&signed(nonce, cost), wei(100)).is_ok());
        assert_eq!(fits, [true, false, true, false, true]);
    }

    #[test]
    fn a_used_nonce_without_a_receipt_is_free_only_if_another_avs_paid_for_it() {
        for (is_displaced, paid) in [(true, 0), (false, 50)] {
            let mut day = DailySpending::default();
            day.add(&signed(7, 50), wei(100)).unwrap();
            let settled = [10, 129, 130].map(|now| day.miss_receipt(7, is_displaced, Duration::from_secs(now)));
            assert_eq!((settled, day.spent()), ([false, false, true], wei(paid)));
        }
    }

    #[test]
    fn a_file_without_account_and_fees_opens() {
        let open = serde_json::json!({ "7": { "cost": wei(5), "value": wei(0), "txs": [B256::ZERO] } });
        let text = serde_json::json!({ "number": 1, "paid": wei(30), "open": open }).to_string();
        assert_eq!(serde_json::from_str::<DailySpending>(&text).unwrap().spent(), wei(35));
    }
}
