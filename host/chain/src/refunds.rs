//! Reads the gas refunds of `contracts/avs/Fees.sol` from receipts, and tells what their sender has lost.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolEvent, sol};
use eigenshift_types::EventLog;
use serde::{Deserialize, Serialize};

use crate::{Chain, Receipt};

sol! {
    event Refunded(uint32 indexed index, address indexed sender, uint256 amount);
}

/// Sums the wei that `contract` has refunded to `sender`. Other contracts' events do not count, because a consumer's callback can
/// emit any event.
#[must_use]
pub fn refunded(logs: &[EventLog], contract: Address, sender: Address) -> U256 {
    logs.iter()
        .filter(|log| log.address == contract && log.topics.first() == Some(&Refunded::SIGNATURE_HASH))
        .filter_map(|log| Refunded::decode_raw_log_validate(log.topics.iter().copied(), &log.data).ok())
        .filter(|event| event.sender == sender)
        .fold(U256::ZERO, |sum, event| sum.saturating_add(event.amount))
}

/// Why a transaction has cost its sender more than came back.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, thiserror::Error, strum::IntoStaticStr,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum LossReason {
    #[error("the contract has refunded nothing")]
    NoRefund,
    #[error("the contract's terms do not cover the cost, or calls of a batch have failed")]
    ShortRefund,
    #[error(
        "reported refunds have not raised the balance: they are false or credits, or the account pays for others too"
    )]
    NotReceived,
    #[error("transactions have reverted")]
    Reverted,
    #[error("the node has cancelled transactions")]
    Cancelled,
}

impl LossReason {
    pub const ALL: [Self; 5] = [Self::NoRefund, Self::ShortRefund, Self::NotReceived, Self::Reverted, Self::Cancelled];

    /// Stable machine-readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

pub struct Mined {
    pub receipt: Receipt,
    /// The contract that the transaction has called. `None` for a cancellation.
    pub contract: Option<Address>,
    pub value: U256,
}

/// What a transaction has meant for its sender, in wei.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    pub fee: U256,
    /// The refunds according to the contract's events.
    pub reported: U256,
    /// As much of them as the sender's balance confirms. Zero if that cannot be read.
    pub received: U256,
    pub loss: Option<(LossReason, U256)>,
}

/// Returns the outcome of each transaction. Pass those of one block together. A contract can emit `Refunded` without paying, so the
/// events are compared with the sender's balance before and after the block.
#[eigenshift_env::boxed]
pub async fn assess(chain: &dyn Chain, sender: Address, mined: &[Mined]) -> Vec<Outcome> {
    let mut inflows: BTreeMap<B256, Option<U256>> = BTreeMap::new();
    let mut outcomes = Vec::new();
    for Mined { receipt, contract, .. } in mined {
        let reported = contract.map_or(U256::ZERO, |contract| refunded(&receipt.logs, contract, sender));
        let unassigned = match inflows.entry(receipt.block.hash) {
            _ if reported.is_zero() => None,
            Entry::Occupied(known) => known.into_mut().as_mut(),
            Entry::Vacant(unknown) => unknown.insert(inflow(chain, sender, receipt.block.hash, mined).await).as_mut(),
        };
        let received = unassigned.map(|left| {
            let share = reported.min(*left);
            *left -= share;
            share
        });
        let reason = match contract {
            _ if !receipt.success => LossReason::Reverted,
            None => LossReason::Cancelled,
            Some(_) if reported.is_zero() => LossReason::NoRefund,
            Some(_) if received.is_some_and(|received| received < reported) => LossReason::NotReceived,
            Some(_) => LossReason::ShortRefund,
        };
        let lost = receipt.fee.saturating_sub(received.unwrap_or(reported));
        let loss = (!lost.is_zero()).then_some((reason, lost));
        outcomes.push(Outcome { fee: receipt.fee, reported, received: received.unwrap_or_default(), loss });
    }
    outcomes
}

/// The least that the sender has received in a block.
async fn inflow(chain: &dyn Chain, sender: Address, block: B256, mined: &[Mined]) -> Option<U256> {
    let parent = chain.header_by_hash(block).await.ok()??.parent;
    let (before, after) =
        futures::future::try_join(chain.balance_at(sender, parent), chain.balance_at(sender, block)).await.ok()?;
    let spent = mined.iter().filter(|own| own.receipt.block.hash == block).flat_map(|own| [own.receipt.fee, own.value]);
    Some(spent.fold(after, U256::saturating_add).saturating_sub(before))
}

#[cfg(test)]
mod tests {
    use alloy_primitives::Bytes;
    use eigenshift_types::BlockRef;

    use super::*;

    const CONTRACT: Address = Address::repeat_byte(1);
    const SENDER: Address = Address::repeat_byte(2);
    const OTHER: Address = Address::repeat_byte(3);

    fn log(address: Address, sender: Address, amount: u64) -> EventLog {
        let event = Refunded { index: 0, sender, amount: U256::from(amount) };
        let (topics, data) = event.encode_log_data().split();
        EventLog { address, topics, data, block: BlockRef::default(), tx: B256::ZERO, index: 0 }
    }

    #[test]
    fn only_the_called_contracts_refunds_to_this_sender_count() {
        let logs = [
            log(CONTRACT, SENDER, 1),
            log(OTHER, SENDER, 10),
            log(CONTRACT, OTHER, 100),
            EventLog { data: Bytes::new(), ..log(CONTRACT, SENDER, 1000) },
            log(CONTRACT, SENDER, 2),
        ];
        assert_eq!(refunded(&logs, CONTRACT, SENDER), U256::from(3));
    }
}
