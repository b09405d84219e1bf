//! Decides what to do about an account's unmined nonces. This module does no I/O.
//!
//! An account's transactions are mined in nonce order, so each nonce that this host has used must be driven into a block.
//! The decisions are made for one AVS at a time, because each has its own endpoints, limits and budget.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_chain::{Fees, GasPrice};
use eigenshift_env::Backoff;
use eigenshift_types::{AvsId, B256};

use super::account::{Moment, Nonces, Slot};

/// Largest nonce gap that is filled. Ethereum nodes refuse transactions whose nonce is further ahead.
const MAX_GAP: u64 = 64;
/// Number of mined transactions that are kept for a reorg.
const KEPT_MINED: u64 = 256;
/// An empty transaction is replaced this often although it meets the gas price. The limit bounds its tip.
const MAX_CANCELLATIONS: u32 = 8;
/// A grace period lasts at least this long, so that signing and recording a replacement fits into it.
const MIN_GRACE: Duration = Duration::from_secs(3);
/// Another program or AVS gets at least this long to have its transaction mined.
const MIN_FOREIGN_GRACE: Duration = Duration::from_secs(10);
/// A transaction is repriced if it has missed this many blocks, and the suggested tip has doubled.
const OUTBID_AFTER_BLOCKS: u64 = 2;
/// Waiting alone raises a tip only up to this multiple of the suggested one. Beyond that, the tip is not the cause.
const MAX_TIP_FACTOR: u128 = 4;
const REBROADCAST_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));

/// What an AVS's endpoint says about the account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Observation {
    /// When the requests were sent.
    pub at: Moment,
    /// The lowest unused nonce.
    pub mined: u64,
    /// The lowest unused nonce that has no transaction in the endpoint's pool.
    pub pending: u64,
    pub price: Option<GasPrice>,
}

/// The AVS for which a decision is made.
pub(crate) struct Sender {
    pub avs: AvsId,
    pub max_fee_per_gas: u128,
    pub grace_blocks: u64,
    pub stuck_after: Duration,
    /// The transactions for which a task or a plan waits.
    pub wanted: BTreeSet<B256>,
    /// The nonces of this node's intents. After a restart, their workers send replacements.
    pub recorded: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Rebroadcast,
    /// Send the same call with higher fees. The task's worker does that, because it needs a new intent.
    Reprice,
    /// Use up the nonce with an empty transaction.
    Cancel,
}

/// Why none of the sender account's transactions is mined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Blocked {
    /// Another program shares the account, and its transaction stays pending.
    #[error(
        "nonce {0} has a pending transaction of another program: replace or cancel it, and give the AVS a `sender-key` of its own"
    )]
    Foreign(u64),
    /// The node's transaction meets the gas price, but no block includes it.
    #[error(
        "the transaction with nonce {0} is not being mined: check that the endpoint in `rpc` forwards transactions"
    )]
    NotMined(u64),
    /// The gas price is within the limit, but a replacement would have to exceed it.
    #[error(
        "the transaction with nonce {0} is underpriced, and a replacement would exceed `max-fee-per-gas`: raise it, or wait"
    )]
    Irreplaceable(u64),
}

impl Blocked {
    pub const fn code(self) -> &'static str {
        match self {
            Self::Foreign(_) | Self::NotMined(_) | Self::Irreplaceable(_) => "nonce-blocked",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Decision {
    pub seen: Observation,
    /// One above the highest nonce that this AVS needs mined, or `seen.mined` if there is none.
    pub end: u64,
    /// Since when the lowest unused nonce has waited, for another reason than the gas price.
    stalled_since: Option<Moment>,
    /// Since when the gas price has been within the AVS's limit.
    affordable_since: Option<Moment>,
    /// The fees that the lowest unused nonce offers, if it is this host's.
    pub next_fees: Option<Fees>,
    /// Each action with its nonce, and the transaction that had this nonce.
    pub actions: Vec<(u64, Option<B256>, Action)>,
    pub blocked: Option<Blocked>,
}

impl Decision {
    pub fn reprices(&self, tx: B256) -> bool {
        self.actions.iter().any(|(_, of, action)| *of == Some(tx) && *action == Action::Reprice)
    }
}

/// Updates the slots' timestamps, and decides about each unmined nonce.
pub(crate) fn decide(nonces: &mut Nonces, sender: &Sender, seen: Observation, previous: Option<&Decision>) -> Decision {
    update(nonces, sender, seen);
    let end = end(nonces, sender, seen);
    let is_affordable = seen.price.is_none_or(|price| price.total() <= sender.max_fee_per_gas);
    let affordable_since = is_affordable.then(|| previous.and_then(|it| it.affordable_since).unwrap_or(seen.at));
    let next = nonces.slots.get(&seen.mined);
    let waits_for_fees = !is_affordable || next.is_some_and(|slot| slot.underpriced_since.is_some());
    let stalled_before = previous.filter(|previous| previous.seen.mined == seen.mined).and_then(|it| it.stalled_since);
    let stalled_since =
        (seen.mined < end.max(seen.pending) && !waits_for_fees).then(|| stalled_before.unwrap_or(seen.at));
    let is_ready = |(_, slot): &(&u64, &Slot)| sender.wanted.contains(&slot.tx) && slot.underpriced_since.is_none();
    let rules = Rules {
        sender,
        seen,
        stalled_since,
        affordable_since,
        has_advanced: previous.is_some_and(|previous| previous.seen.mined < seen.mined),
        owns_next: next.is_some_and(|slot| slot.owner == sender.avs),
        last_ready: nonces.slots.range(seen.mined..end).rfind(is_ready).map(|(nonce, _)| *nonce),
    };
    let actions = (seen.mined..end).filter(|nonce| !nonces.leased.contains(nonce)).flat_map(|nonce| {
        let slot = nonces.slots.get(&nonce);
        // The replacement may fail, so it does not make a rebroadcast unnecessary.
        let rebroadcast = slot.filter(|slot| rules.needs_rebroadcast(nonce, slot)).map(|_| Action::Rebroadcast);
        let replacement = slot.map_or_else(|| rules.gap(nonce), |slot| rules.replacement(nonce, slot));
        rebroadcast.into_iter().chain(replacement).map(move |action| (nonce, slot.map(|slot| slot.tx), action))
    });
    Decision {
        seen,
        end,
        stalled_since,
        affordable_since,
        next_fees: next.and_then(|slot| slot.fees),
        actions: actions.collect(),
        blocked: rules.blocked(next),
    }
}

fn update(nonces: &mut Nonces, sender: &Sender, seen: Observation) {
    nonces.slots = nonces.slots.split_off(&seen.mined.saturating_sub(KEPT_MINED));
    for (nonce, slot) in &mut nonces.slots {
        slot.was_mined |= *nonce < seen.mined;
        let is_underpriced = (slot.fees.zip(seen.price))
            .is_some_and(|(fees, price)| fees.max < price.base_fee.saturating_add(price.tip.min(fees.tip)));
        slot.underpriced_since =
            (is_underpriced && *nonce >= seen.mined).then(|| slot.underpriced_since.unwrap_or(seen.at));
        let is_wanted = sender.wanted.contains(&slot.tx)
            || if slot.signed.is_some() {
                slot.was_mined || slot.cancellations > 0
            } else {
                sender.recorded.contains(nonce)
            };
        if is_wanted && slot.owner == sender.avs {
            slot.wanted_at = seen.at;
        }
    }
}

fn end(nonces: &Nonces, sender: &Sender, seen: Observation) -> u64 {
    let mut end = seen.mined;
    let mut previous = seen.mined;
    for (&nonce, slot) in nonces.slots.range(seen.mined..) {
        if nonce - previous > MAX_GAP {
            break;
        }
        previous = nonce;
        let is_concerned = if slot.owner == sender.avs {
            // A transaction from before a restart may never have been sent.
            slot.signed.is_some() || nonce < seen.pending
        } else {
            // Its AVS has stopped.
            nonce < seen.pending && seen.at.is_past(slot.wanted_at, 1, sender.stuck_after)
        };
        if is_concerned {
            end = nonce.saturating_add(1);
        }
    }
    end
}

struct Rules<'a> {
    sender: &'a Sender,
    seen: Observation,
    stalled_since: Option<Moment>,
    affordable_since: Option<Moment>,
    /// Whether a nonce was mined since the previous decision.
    has_advanced: bool,
    owns_next: bool,
    /// The highest nonce of this AVS's calls that wait only for lower nonces.
    last_ready: Option<u64>,
}

impl Rules<'_> {
    fn is_grace_over(&self, since: Option<Moment>, time: Duration) -> bool {
        since.is_some_and(|since| self.seen.at.is_past(since, self.sender.grace_blocks.max(1), time))
    }

    /// Whether the account's next transaction is this AVS's, and neither it nor `slot` has changed for this long.
    fn is_stalled(&self, slot: &Slot, blocks: u64, time: Duration) -> bool {
        let is_old = |since| self.seen.at.is_past(since, blocks, time);
        self.owns_next && self.stalled_since.is_some_and(is_old) && is_old(slot.sent_at)
    }

    /// A nonce that this host has not used. If the pool has a transaction for it, that is another program's.
    fn gap(&self, nonce: u64) -> Option<Action> {
        let is_free = nonce >= self.seen.pending && !self.sender.recorded.contains(&nonce);
        (is_free && self.is_grace_over(self.stalled_since, MIN_GRACE)).then_some(Action::Cancel)
    }

    fn can_outbid(&self, slot: &Slot) -> bool {
        slot.fees.is_none_or(|fees| fees.bumped(1).max <= self.sender.max_fee_per_gas)
    }

    /// Whether the slot has stayed underpriced for a grace period during which this AVS could pay the gas price.
    fn stays_underpriced(&self, slot: &Slot) -> bool {
        self.is_grace_over(slot.underpriced_since, MIN_FOREIGN_GRACE)
            && self.is_grace_over(self.affordable_since, MIN_FOREIGN_GRACE)
    }

    fn replacement(&self, nonce: u64, slot: &Slot) -> Option<Action> {
        let is_own = slot.owner == self.sender.avs;
        let is_missing = nonce >= self.seen.pending;
        let can_outbid = self.can_outbid(slot);
        let is_abandoned = if is_own {
            // Nobody waits for it any more, so it would probably revert.
            self.is_grace_over(Some(slot.sent_at), MIN_GRACE) && self.seen.at.is_past(slot.wanted_at, 1, Duration::ZERO)
        } else {
            self.is_grace_over(Some(slot.wanted_at), MIN_FOREIGN_GRACE)
                && self.is_grace_over(self.stalled_since, MIN_GRACE)
        };
        let is_in_the_way = self.last_ready > Some(nonce) && self.stays_underpriced(slot);
        if (is_abandoned || is_in_the_way) && (can_outbid || is_missing) {
            return Some(Action::Cancel);
        }
        let can_reprice = is_own && slot.signed.is_some() && self.affordable_since.is_some() && can_outbid;
        let action = if self.sender.wanted.contains(&slot.tx) { Action::Reprice } else { Action::Cancel };
        (can_reprice && self.needs_higher_fees(slot)).then_some(action)
    }

    fn needs_higher_fees(&self, slot: &Slot) -> bool {
        let is_outbid = slot.fees.zip(self.seen.price).is_some_and(|(fees, price)| fees.tip <= price.tip / 2);
        let is_generous =
            slot.fees.zip(self.seen.price).is_some_and(|(fees, price)| fees.tip / MAX_TIP_FACTOR > price.tip);
        let is_stuck = match slot.cancellations {
            0 => self.is_stalled(slot, 1, self.sender.stuck_after),
            count => count < MAX_CANCELLATIONS && self.is_stalled(slot, self.sender.grace_blocks.max(1), MIN_GRACE),
        };
        (slot.underpriced_since.is_some() && self.seen.at.block > slot.sent_at.block)
            || (is_outbid && self.is_stalled(slot, OUTBID_AFTER_BLOCKS, MIN_GRACE))
            || (is_stuck && !is_generous)
    }

    fn needs_rebroadcast(&self, nonce: u64, slot: &Slot) -> bool {
        let is_wanted = slot.owner == self.sender.avs && slot.wanted_at == self.seen.at;
        let backoff = REBROADCAST_BACKOFF.delay(slot.rebroadcasts);
        if !is_wanted || slot.signed.is_none() || slot.underpriced_since.is_some() {
            false
        } else if slot.has_broadcast_failed {
            // Pools limit the pending transactions of an account, to one in the case of EIP-7702.
            self.has_advanced || self.seen.at.is_past(slot.broadcast_at, 0, backoff)
        } else {
            nonce >= self.seen.pending && self.seen.at.is_past(slot.broadcast_at, 1, backoff)
        }
    }

    fn blocked(&self, next: Option<&Slot>) -> Option<Blocked> {
        let nonce = self.seen.mined;
        if next.is_none() && nonce < self.seen.pending && !self.sender.recorded.contains(&nonce) {
            self.is_grace_over(self.stalled_since, MIN_FOREIGN_GRACE).then_some(Blocked::Foreign(nonce))
        } else if nonce < self.seen.pending
            && next.is_some_and(|slot| self.stays_underpriced(slot) && !self.can_outbid(slot))
        {
            Some(Blocked::Irreplaceable(nonce))
        } else {
            // One replacement has not helped.
            self.is_grace_over(self.stalled_since, self.sender.stuck_after.saturating_mul(2))
                .then_some(Blocked::NotMined(nonce))
        }
    }
}

#[cfg(test)]
mod tests;
