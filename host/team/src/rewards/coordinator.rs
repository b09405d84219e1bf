//! The submissions and the limits of EigenLayer's `RewardsCoordinator`.

use alloy_primitives::aliases::U96;
use eigenshift_chain::{Chain, Error, Header};
use eigenshift_types::{B256, U256};

use super::day::{DAY_SECONDS, Day};
use super::error::RewardsError;
use super::plan::{Plan, Terms};
use super::shares::Segment;
use crate::calls as abi;
use crate::team::read;

/// The pause flag of operator-directed submissions for operator sets.
const PAUSE_INDEX: u8 = 9;
/// Weighs a staker's shares in a strategy. EigenLayer writes 1 as 10^18.
const MULTIPLIER: u64 = 10_u64.pow(18);

/// All in seconds.
struct Limits {
    interval: u32,
    max_duration: u32,
    max_age: u32,
    genesis: u32,
}

impl Limits {
    fn earliest(&self, now: u64) -> u64 {
        now.saturating_sub(self.max_age.into()).max(self.genesis.into())
    }

    fn check(&self, segment: &Segment, chain_id: u64, now: u64) -> Result<(), RewardsError> {
        let from = segment.from;
        let to = segment.to;
        let is_aligned = from.start().is_multiple_of(self.interval) && to.end().is_multiple_of(self.interval);
        if !is_aligned || to.end() - from.start() > self.max_duration {
            return Err(RewardsError::Duration { from, to, interval: self.interval, max: self.max_duration });
        }
        let earliest = self.earliest(now);
        if u64::from(from.start()) < earliest {
            return Err(RewardsError::TooOld { from, earliest: Day::containing(earliest) });
        }
        if u64::from(to.end()) < now { Ok(()) } else { Err(RewardsError::NotOver { chain_id, day: to }) }
    }
}

/// Fails unless the coordinator belongs to the operator set's deployment of EigenLayer. It is about to get an allowance.
pub(super) async fn check_identity(source: &dyn Chain, terms: &Terms, at: B256) -> Result<(), RewardsError> {
    let call = abi::allocationManagerCall {};
    let expected = read(source, terms.operator_set.registry, &call, at).await?;
    match read(source, terms.rewards_coordinator, &call, at).await {
        Ok(found) if found == expected => Ok(()),
        Ok(_) | Err(Error::Reverted(_) | Error::Malformed(_)) => Err(RewardsError::NoCoordinator),
        Err(error) => Err(error.into()),
    }
}

/// Checks what would make the submission revert, which a simulation cannot do before the approval. Returns the earliest time at
/// which a submission may start.
pub(super) async fn check_accepts(source: &dyn Chain, plan: &Plan, head: Header) -> Result<u64, RewardsError> {
    let coordinator = plan.terms.rewards_coordinator;
    let at = head.block.hash;
    if read(source, coordinator, &abi::pausedCall { index: PAUSE_INDEX }, at).await? {
        return Err(RewardsError::Paused);
    }
    let limits = Limits {
        interval: read(source, coordinator, &abi::CALCULATION_INTERVAL_SECONDSCall {}, at).await?,
        max_duration: read(source, coordinator, &abi::MAX_REWARDS_DURATIONCall {}, at).await?,
        max_age: read(source, coordinator, &abi::MAX_RETROACTIVE_LENGTHCall {}, at).await?,
        genesis: read(source, coordinator, &abi::GENESIS_REWARDS_TIMESTAMPCall {}, at).await?,
    };
    for segment in &plan.segments {
        limits.check(segment, source.chain_id(), head.timestamp)?;
    }
    let manager = read(source, coordinator, &abi::strategyManagerCall {}, at).await?;
    let native = read(source, coordinator, &abi::beaconChainETHStrategyCall {}, at).await?;
    for &strategy in &plan.terms.strategies {
        let call = abi::strategyIsWhitelistedForDepositCall { strategy };
        if strategy != native && !read(source, manager, &call, at).await? {
            return Err(RewardsError::Strategy { strategy });
        }
    }
    Ok(limits.earliest(head.timestamp))
}

pub(super) fn operator_set(terms: &Terms) -> abi::OperatorSet {
    abi::OperatorSet { avs: terms.operator_set.avs, id: terms.operator_set.id }
}

/// Ends the description of a submission that starts a day before the one that it pays for.
pub(super) const EARLY_START: &str = ", for the second day";

/// One call for all segments, so that a plan is paid entirely or not at all. The ordered maps give the order that the coordinator demands.
///
/// EigenLayer ignores the last full day before a deregistration, and returns an amount to the AVS if it counts none of the operator's
/// days. An operator can leave after the payment. So a segment of one day starts a day earlier, unless that is before `earliest`.
pub(super) fn submission(plan: &Plan, earliest: u64) -> abi::createOperatorDirectedOperatorSetRewardsSubmissionCall {
    let description = plan.description();
    let multiplier = U96::from(MULTIPLIER);
    let submissions = plan.segments.iter().map(|segment| {
        let strategies = plan.terms.strategies.iter();
        let rewards = segment.amounts.iter();
        let day_before = segment.from.start().checked_sub(DAY_SECONDS);
        let early_start = day_before.filter(|start| segment.from == segment.to && u64::from(*start) >= earliest);
        let start = early_start.unwrap_or(segment.from.start());
        abi::Submission {
            strategies: strategies.map(|&strategy| abi::StrategyAndMultiplier { strategy, multiplier }).collect(),
            token: plan.terms.token,
            rewards: rewards
                .map(|(&operator, amount)| abi::OperatorReward { operator, amount: U256::from(amount.0) })
                .collect(),
            start,
            duration: segment.to.end() - start,
            description: description.clone() + early_start.map_or("", |_| EARLY_START),
        }
    });
    abi::createOperatorDirectedOperatorSetRewardsSubmissionCall {
        set: operator_set(&plan.terms),
        submissions: submissions.collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const DAY: u64 = 86_400;

    #[test]
    fn the_limits_hold_to_the_second() {
        let daily = || Limits {
            interval: DAY_SECONDS,
            max_duration: 7 * DAY_SECONDS,
            max_age: 30 * DAY_SECONDS,
            genesis: 10 * DAY_SECONDS,
        };
        let weekly = || Limits { interval: 7 * DAY_SECONDS, ..daily() };
        for (limits, from, to, now, refusal) in [
            (daily(), 10, 16, 17 * DAY + 1, None),
            (daily(), 10, 16, 17 * DAY, Some("rewards-not-over")),
            (daily(), 10, 17, 20 * DAY, Some("rewards-duration")),
            (daily(), 9, 10, 20 * DAY, Some("rewards-too-old")),
            (daily(), 12, 12, 42 * DAY, None),
            (daily(), 12, 12, 42 * DAY + 1, Some("rewards-too-old")),
            (weekly(), 14, 20, 30 * DAY, None),
            (weekly(), 15, 20, 30 * DAY, Some("rewards-duration")),
            (weekly(), 14, 19, 30 * DAY, Some("rewards-duration")),
        ] {
            let segment =
                Segment { from: Day::containing(from * DAY), to: Day::containing(to * DAY), amounts: BTreeMap::new() };
            assert_eq!(limits.check(&segment, 1, now).err().map(|error| error.code()), refusal, "{from} {to} {now}");
        }
    }
}
