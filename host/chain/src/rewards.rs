//! Reads the rewards that an AVS has submitted to EigenLayer's `RewardsCoordinator` for one of its operators.

use alloy_primitives::{Address, B256, U256, address};
use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_types::{EventLog, TableRegistry};

use self::abi::OperatorDirectedOperatorSetRewardsSubmissionCreated as Submission;
use crate::{Chain, LogFilter};

/// The coordinator's event, and the one function of a token that is needed to show an amount.
pub mod abi {
    alloy_sol_types::sol! {
        struct OperatorSet { address avs; uint32 id; }
        struct StrategyAndMultiplier { address strategy; uint96 multiplier; }
        struct OperatorReward { address operator; uint256 amount; }
        struct OperatorDirectedRewardsSubmission {
            StrategyAndMultiplier[] strategiesAndMultipliers;
            address token;
            OperatorReward[] operatorRewards;
            uint32 startTimestamp;
            uint32 duration;
            string description;
        }
        event OperatorDirectedOperatorSetRewardsSubmissionCreated(
            address indexed caller,
            bytes32 indexed submissionHash,
            OperatorSet operatorSet,
            uint256 submissionNonce,
            OperatorDirectedRewardsSubmission submission
        );

        function decimals() external view returns (uint8);
    }
}

/// Returns EigenLayer's own `RewardsCoordinator` on Ethereum or Sepolia.
#[must_use]
pub const fn rewards_coordinator(chain_id: u64) -> Option<Address> {
    match chain_id {
        1 => Some(address!("0x7750d328b314EfFa365A0402CcfD489B80B0adda")),
        11_155_111 => Some(address!("0x5ae8152fb88c26ff9ca5C014c94fca3c68029349")),
        _ => None,
    }
}

/// An operator's part of one submission, before its stakers' share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reward {
    pub token: Address,
    /// In the token's smallest unit.
    pub amount: U256,
}

/// Selects the submissions of all AVSs in a range of blocks: the event's operator set is not a topic.
#[must_use]
pub fn submissions(coordinator: Address, from: u64, to: u64) -> LogFilter {
    LogFilter { address: coordinator, topics0: vec![Submission::SIGNATURE_HASH], from, to }
}

/// Returns what an event of [`submissions`] gives to `operator`. `None` if it is for another set, or lists only other operators.
#[must_use]
pub fn reward_of(log: &EventLog, set: &TableRegistry, operator: Address) -> Option<Reward> {
    // Without validation, because the description need not be UTF-8.
    let event = Submission::decode_raw_log(log.topics.iter().copied(), &log.data).ok()?;
    if event.operatorSet.avs != set.avs || event.operatorSet.id != set.id {
        return None;
    }
    // The coordinator refuses a list that repeats an operator.
    let own = event.submission.operatorRewards.iter().find(|reward| reward.operator == operator)?;
    Some(Reward { token: event.submission.token, amount: own.amount })
}

/// Returns a token's decimals after the block with the hash `at`. `None` if the call fails, since ERC-20 does not require the function.
pub async fn decimals(chain: &dyn Chain, token: Address, at: B256) -> Option<u8> {
    let reply = chain.call(token, abi::decimalsCall {}.abi_encode().into(), at).await.ok()?;
    abi::decimalsCall::abi_decode_returns_validate(&reply).ok()
}

#[cfg(test)]
mod tests {
    use alloy_primitives::b256;

    use super::*;

    #[test]
    fn the_event_has_the_topic_of_eigenlayers_coordinator() {
        let topic = b256!("0xfff0759ccb371dfb5691798724e70b4fa61cb3bfe730a33ac19fb86a48efc756");
        assert_eq!(submissions(Address::ZERO, 0, 0).topics0, [topic]);
    }
}
