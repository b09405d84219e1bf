//! Why rewards cannot be planned, verified or submitted.

use eigenshift_chain::Error;
use eigenshift_env::files::FileError;
use eigenshift_types::{Address, B256};

use super::day::Day;
use crate::TeamError;

/// Rewards cannot be planned, verified or submitted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RewardsError {
    #[error(transparent)]
    Team(#[from] TeamError),
    /// A reward plan takes its weights from a table calculator.
    #[error(
        "EigenLayer's rewards need the registry-kind operator-set or ecdsa-operator-set: pay these operators by \
         token transfers instead"
    )]
    NoOperatorSet,
    /// The launch file names no `RewardsCoordinator`, or one of another EigenLayer deployment.
    #[error("set rewards-coordinator in [eigenlayer] to the RewardsCoordinator of the chain where operators register")]
    NoCoordinator,
    /// A plan gives a share of each strategy the same value.
    #[error(
        "a plan adds up the shares of all strategies: set equal-shares = true if they have the same value, or submit \
         rewards with multipliers of your own"
    )]
    UnequalShares,
    /// The plan would pay the stakers of other strategies than those that secured the operator set.
    #[error(
        "at the end of the period, the operator set had strategies = [{found}]: write that into the launch file, and make a new plan"
    )]
    OtherStrategies { found: String },
    /// The period is reversed, or too long.
    #[error("the period from {from} to {to} must have between 1 and {max} days, both dates included: correct them")]
    Period { from: Day, to: Day, max: usize },
    /// Rewards are retroactive, and a plan reads only finalized blocks.
    #[error("chain {chain_id} has not finalized the end of {day} (UTC): wait, or end the period earlier")]
    NotOver { chain_id: u64, day: Day },
    /// The amount is not a decimal number, is zero, or exceeds the coordinator's maximum.
    #[error(
        "write the amount in whole tokens, like 1500 or 0.25, with at most {decimals} decimals; it must be above 0, \
         and below 10^38 of the token's smallest unit"
    )]
    Amount { decimals: u8 },
    /// The address has no `decimals()` in the last finalized block.
    #[error("{token} is not an ERC-20 token on chain {chain_id}, where operators register: check the address")]
    Token { token: Address, chain_id: u64 },
    /// The exclusion has no effect, so the address is probably not the intended one.
    #[error("the excluded operator {operator} earns nothing in this period anyway: check the address, or leave it out")]
    UnknownExclusion { operator: Address },
    /// No operator that is not excluded was both in the table and in the set at the end of a day.
    #[error("no operator earned anything in this period: check the dates and the exclusions")]
    NobodyEarned,
    /// The endpoint has pruned state or events. Nothing is paid from partial data.
    #[error("the endpoint of chain {chain_id} cannot serve the period's history ({why}): use an archive endpoint")]
    MissingHistory { chain_id: u64, why: String },
    /// Counting each digest once needs memory for all of them.
    #[error("the period has more than {max} certificates: split it into shorter ones")]
    TooManyCertificates { max: usize },
    /// An endpoint serves another chain than the plan names.
    #[error("the plan needs chain {expected}, but the endpoint serves chain {found}: correct {flag}")]
    WrongChain { expected: u64, found: u64, flag: &'static str },
    /// The file was edited, or one of the endpoints that computed it served incomplete data.
    #[error(
        "line {line} of the plan should be `{expected}`: do not edit a plan, but make a new one; if it is unedited, \
         compare with another archive endpoint"
    )]
    Mismatch { line: usize, expected: String },
    /// The plan names other chains, contracts or strategies than the launch file and its lock.
    #[error("the plan was not made from this launch file: pass the right one, or make a new plan")]
    OtherLaunch,
    /// EigenLayer has paused this kind of submission.
    #[error("the RewardsCoordinator is paused: try again later")]
    Paused,
    /// The coordinator calculates in longer intervals than days, or accepts only shorter submissions.
    #[error(
        "the RewardsCoordinator refuses the days from {from} to {to}: plan periods that are aligned to {interval} \
         seconds, and last at most {max} seconds"
    )]
    Duration { from: Day, to: Day, interval: u32, max: u32 },
    /// The period begins before the coordinator's genesis, or its retroactive limit.
    #[error("the RewardsCoordinator no longer accepts rewards for {from}: make a plan that begins after {earliest}")]
    TooOld { from: Day, earliest: Day },
    /// The coordinator refuses strategies that are not whitelisted for deposits.
    #[error(
        "the strategy {strategy} is not whitelisted: remove it from the operator set and the launch file, and plan a period that ends \
         after that"
    )]
    Strategy { strategy: Address },
    /// The owner pays the whole amount when it submits.
    #[error("the owner {owner} has {have} tokens, and the plan pays {need}: send tokens to the owner")]
    Balance { owner: Address, have: String, need: String },
    /// Another submission already pays this operator set in this token for some of the days.
    #[error(
        "transaction {tx} already pays this token from {from} to {to}: plan other days, or pass --additional to pay \
         on top of it"
    )]
    Overlap { tx: B256, from: Day, to: Day },
    /// A transaction that the checks did not see may be this submission.
    #[error("{owner} has a pending or just mined transaction: wait until it is mined, then run the command again")]
    Pending { owner: Address },
}

impl RewardsError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Team(error) => error.code(),
            Self::NoOperatorSet => "rewards-no-operator-set",
            Self::NoCoordinator => "rewards-no-coordinator",
            Self::UnequalShares => "rewards-unequal-shares",
            Self::OtherStrategies { .. } => "rewards-other-strategies",
            Self::Period { .. } => "rewards-period",
            Self::NotOver { .. } => "rewards-not-over",
            Self::Amount { .. } => "rewards-amount",
            Self::Token { .. } => "rewards-token",
            Self::UnknownExclusion { .. } => "rewards-unknown-exclusion",
            Self::NobodyEarned => "rewards-nobody-earned",
            Self::MissingHistory { .. } => "rewards-missing-history",
            Self::TooManyCertificates { .. } => "rewards-too-many-certificates",
            Self::WrongChain { .. } => "rewards-wrong-chain",
            Self::Mismatch { .. } => "rewards-mismatch",
            Self::OtherLaunch => "rewards-other-launch",
            Self::Paused => "rewards-paused",
            Self::Duration { .. } => "rewards-duration",
            Self::TooOld { .. } => "rewards-too-old",
            Self::Strategy { .. } => "rewards-strategy",
            Self::Balance { .. } => "rewards-balance",
            Self::Overlap { .. } => "rewards-overlap",
            Self::Pending { .. } => "rewards-pending",
        }
    }

    /// Explains the failure of a read of old state or events. Endpoints have no common code for pruned data.
    pub(super) fn of_history(chain_id: u64, error: Error) -> Self {
        match error {
            Error::Refused { .. } | Error::UnknownBlock(_) | Error::ForgottenState { .. } => {
                Self::MissingHistory { chain_id, why: error.to_string() }
            }
            error => error.into(),
        }
    }
}

impl From<Error> for RewardsError {
    fn from(error: Error) -> Self {
        Self::Team(error.into())
    }
}

impl From<FileError> for RewardsError {
    fn from(error: FileError) -> Self {
        Self::Team(error.into())
    }
}
