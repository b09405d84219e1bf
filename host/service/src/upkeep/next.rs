//! Decides whether a node sends the transaction that a stake registry needs. Nothing here does IO.

use eigenshift_types::{Address, Amount, U256};

use super::UpkeepError;

/// With less time left, a node renews the registry without a refund.
const URGENT_SECONDS: u64 = 2 * 86_400;
/// Nodes do not check at the same moment, so one check would leave no time for the previous member's transaction.
const CHECKS_PER_TURN: usize = 2;

/// What a node knows when the registry needs a transaction. Amounts are in wei.
#[derive(Clone, Copy)]
pub(super) struct View {
    /// How many members come first: see [`rank`].
    pub rank: usize,
    /// The earlier checks that have found the same need.
    pub checks: usize,
    pub seconds_left: u64,
    /// The part of the cost that the simulation shows no refund for.
    pub loss: U256,
    pub lost_today: U256,
    pub limit: U256,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Action {
    Send,
    AwaitTurn,
}

/// Each of the registry's transactions makes the next member the first. A node that counts as down comes last.
pub(super) fn rank(members: &[Address], operator: Address, sequence: u32) -> usize {
    let first = (sequence as usize).checked_rem(members.len()).unwrap_or_default();
    let mut order = members.iter().cycle().skip(first).take(members.len());
    order.position(|member| *member == operator).unwrap_or(members.len())
}

pub(super) fn next(view: View) -> Result<Action, UpkeepError> {
    if !view.loss.is_zero() && view.seconds_left >= URGENT_SECONDS {
        Err(UpkeepError::NotRefunded(Amount(view.loss)))
    } else if view.lost_today.saturating_add(view.loss) > view.limit {
        Err(UpkeepError::Limit(Amount(view.limit)))
    } else if view.checks < view.rank * CHECKS_PER_TURN {
        Ok(Action::AwaitTurn)
    } else {
        Ok(Action::Send)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_take_turns_to_be_first() {
        let members = [1, 2, 3].map(Address::repeat_byte);
        let ranks = |sequence| [1, 2, 3, 9].map(|byte| rank(&members, Address::repeat_byte(byte), sequence));
        assert_eq!([0, 1, 5].map(ranks), [[0, 1, 2, 3], [2, 0, 1, 3], [1, 2, 0, 3]]);
        assert_eq!(rank(&[], Address::ZERO, 7), 0);
    }

    #[test]
    fn a_node_pays_only_near_the_expiry_and_within_its_limit() {
        let action = |checks, seconds_left, loss: u64, lost_today: u64| {
            let [loss, lost_today, limit] = [loss, lost_today, 10].map(U256::from);
            match next(View { rank: 1, checks, seconds_left, loss, lost_today, limit }) {
                Ok(Action::Send) => "send",
                Ok(Action::AwaitTurn) => "wait",
                Err(error) => error.code(),
            }
        };
        assert_eq!([1, 2].map(|checks| action(checks, URGENT_SECONDS, 0, 0)), ["wait", "send"]);
        assert_eq!([0, 1].map(|less| action(2, URGENT_SECONDS - less, 1, 0)), ["upkeep-not-refunded", "send"]);
        assert_eq!([4, 5].map(|loss| action(2, 0, loss, 6)), ["send", "upkeep-limit"]);
        // After a revert.
        assert_eq!(action(2, URGENT_SECONDS, 0, 11), "upkeep-limit");
    }
}
