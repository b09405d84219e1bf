//! The gate that each call of another member passes before any work is done for it.
//!
//! A call declares who may send it, and what it costs. Costs are durations: each of a member's accounts earns one second per second, so a
//! cost of 10 ms allows 100 calls a second. Accounts are separate, because a Byzantine member can make honest ones send some calls, and
//! must not use up their budget for others.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_types::NodeId;
use parking_lot::Mutex;

use super::{Applied, Group};
use crate::transport::rpc::{Refusal, code};

/// How far an account may be in debt.
const BURST: Duration = Duration::from_secs(5);
/// No member waits longer for its fines to lapse.
const MAX_DEBT: Duration = Duration::from_secs(600);
/// How long a call waits for an exhausted account. The wait also slows a sender that repeats refused calls.
const THROTTLE_DELAY: Duration = Duration::from_millis(250);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Who may send a call, by the receiver's view of the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    Member,
    Voter,
    Leader,
}

/// What a call costs its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Charge {
    pub account: &'static str,
    pub cost: Duration,
    /// Charged too, and refunded if the call succeeds. Useful work is then not limited to the rate at which waste is tolerable.
    pub deposit: Duration,
}

impl Charge {
    /// For a call that is refused for its kind or sender.
    pub const REFUSED: Self = Self::per_second("refused calls", 100);

    /// Allows `rate` calls a second, which must not be 0.
    #[must_use]
    pub const fn per_second(account: &'static str, rate: u64) -> Self {
        Self { account, cost: Duration::from_micros(1_000_000 / rate), deposit: Duration::ZERO }
    }

    /// Allows only about `rate` calls a second to fail.
    #[must_use]
    pub const fn failing(self, rate: u64) -> Self {
        Self { deposit: Duration::from_micros(1_000_000 / rate), ..self }
    }
}

/// Declares the application's requests and commands to the gate. The methods run on async threads, and must be cheap.
pub trait Screen: Send + Sync {
    fn request(&self, kind: &str, body: &[u8]) -> (Sender, Charge);

    /// Prices a forwarded command. Also returns its outcome, if that is certain without a log entry.
    fn proposal(&self, from: NodeId, command: &[u8]) -> (Charge, Option<Applied>);

    /// Whether the state machine's reply says that the command has changed the state.
    fn is_accepted(&self, reply: &[u8]) -> bool;
}

/// When each account is free of debt (monotonic).
#[derive(Default)]
struct Accounts(BTreeMap<(NodeId, &'static str), Duration>);

impl Accounts {
    fn add(&mut self, key: (NodeId, &'static str), cost: Duration, now: Duration) {
        if !self.0.contains_key(&key) {
            self.0.retain(|_, paid_at| *paid_at > now);
        }
        let paid_at = self.0.entry(key).or_default();
        let debt = paid_at.saturating_sub(now).saturating_add(cost).min(MAX_DEBT);
        *paid_at = now + debt;
    }

    fn take(&mut self, from: NodeId, charge: Charge, now: Duration) -> bool {
        let key = (from, charge.account);
        let has_budget = self.0.get(&key).is_none_or(|paid_at| *paid_at < now + BURST);
        if has_budget {
            self.add(key, charge.cost + charge.deposit, now);
        }
        has_budget
    }

    fn refund(&mut self, from: NodeId, charge: Charge) {
        if let Some(paid_at) = self.0.get_mut(&(from, charge.account)) {
            *paid_at = paid_at.saturating_sub(charge.deposit);
        }
    }
}

pub(crate) struct Gate {
    env: Env,
    accounts: Mutex<Accounts>,
    /// Monotonic.
    next_warning: Mutex<Duration>,
    pub(super) screen: OnceLock<Arc<dyn Screen>>,
}

impl Gate {
    pub(super) fn new(env: Env) -> Self {
        Self { env, accounts: Mutex::default(), next_warning: Mutex::default(), screen: OnceLock::new() }
    }

    /// Charges a member, unless its account is exhausted.
    pub(super) fn take(&self, from: NodeId, charge: Charge) -> bool {
        self.accounts.lock().take(from, charge, self.env.clock.monotonic())
    }

    /// Like [`Self::take`], with a second try after a short wait.
    pub(super) async fn admit(&self, from: NodeId, charge: Charge) -> Result<(), Refusal> {
        if self.take(from, charge) {
            return Ok(());
        }
        self.env.clock.sleep(THROTTLE_DELAY).await;
        if self.take(from, charge) {
            return Ok(());
        }
        let why = format!("node {from} exceeds its budget for {}", charge.account);
        let now = self.env.clock.monotonic();
        let mut next_warning = self.next_warning.lock();
        if now >= *next_warning {
            *next_warning = now + WARNING_INTERVAL;
            tracing::warn!("{why}, and is throttled; if this persists, tell its operator");
        }
        Err(Refusal::new(code::NOT_NOW, format!("{why}; try again")))
    }

    pub(super) fn fine(&self, node: NodeId, account: &'static str, cost: Duration) {
        self.accounts.lock().add((node, account), cost, self.env.clock.monotonic());
    }

    pub(super) fn refund(&self, from: NodeId, charge: Charge) {
        self.accounts.lock().refund(from, charge);
    }
}

impl Group {
    /// Sets the senders and charges of the application's calls. Only the first call has an effect.
    pub fn screen_with(&self, screen: Arc<dyn Screen>) {
        self.0.client.gate.screen.get_or_init(|| screen);
    }

    /// Charges a member for waste that was found after its call had passed the gate.
    pub fn fine(&self, node: NodeId, account: &'static str, cost: Duration) {
        self.0.client.gate.fine(node, account, cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHARGE: Charge = Charge::per_second("calls", 1000).failing(10);

    /// How many of 10,000 simultaneous calls pass.
    fn admitted(accounts: &mut Accounts, from: u64, charge: Charge, second: u64) -> usize {
        (0..10_000).filter(|_| accounts.take(NodeId(from), charge, Duration::from_secs(second))).count()
    }

    #[test]
    fn a_flood_gets_one_burst_and_then_the_rate_and_exhausts_no_other_account() {
        let mut accounts = Accounts::default();
        assert_eq!([0, 1, 2, 1000].map(|second| admitted(&mut accounts, 1, CHARGE, second)), [50, 10, 10, 50]);
        assert_eq!(admitted(&mut accounts, 2, CHARGE, 1000), 50);
        assert_eq!(admitted(&mut accounts, 1, Charge { account: "others", ..CHARGE }, 1000), 50);
    }

    #[test]
    fn calls_that_succeed_pass_at_the_full_rate() {
        let mut accounts = Accounts::default();
        for millisecond in 0..60_000 {
            assert!(accounts.take(NodeId(1), CHARGE, Duration::from_millis(millisecond)));
            accounts.refund(NodeId(1), CHARGE);
        }
    }

    #[test]
    fn any_fine_lapses() {
        let mut accounts = Accounts::default();
        accounts.add((NodeId(1), CHARGE.account), Duration::MAX, Duration::ZERO);
        assert_eq!([590, 600].map(|second| admitted(&mut accounts, 1, CHARGE, second)), [0, 50]);
    }
}
