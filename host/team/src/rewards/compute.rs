//! Computes a plan, for the team from its launch file, and for anybody from a plan file.

use std::collections::BTreeSet;

use eigenshift_chain::{Chain, Error};
use eigenshift_types::Address;

use super::day::Day;
use super::error::RewardsError;
use super::history::History;
use super::plan::{Plan, PlanFile, Terms};
use super::shares::Weighting;
use super::units::Units;
use crate::calls as abi;
use crate::team::read;
use crate::{Team, TeamError};

/// What a team decides for one payment.
#[derive(Clone, Debug)]
pub struct Request {
    pub from: Day,
    /// The last day, included.
    pub to: Day,
    pub token: Address,
    /// The total in whole tokens, such as `1500.25`.
    pub amount: String,
    pub by: Weighting,
    pub exclude: BTreeSet<Address>,
}

/// Computes a plan. Sends and writes nothing.
pub async fn plan(team: &Team, request: &Request) -> Result<Plan, RewardsError> {
    let terms = terms_of(team, request)?;
    let decimals = decimals(&team.source, request.token).await?;
    let base_units = Units::from_tokens(request.amount.trim(), decimals).ok_or(RewardsError::Amount { decimals })?;
    compute(&team.chain, &team.source, Terms { base_units, ..terms }, decimals).await
}

/// Recomputes a plan from its terms, and fails unless the file has exactly the result's bytes.
pub async fn verify(chain: &dyn Chain, source: &dyn Chain, file: &PlanFile) -> Result<Plan, RewardsError> {
    let terms = &file.terms;
    for (expected, found, flag) in
        [(terms.chain_id, chain.chain_id(), "--rpc"), (terms.source_chain_id, source.chain_id(), "--source-rpc")]
    {
        if expected != found {
            return Err(RewardsError::WrongChain { expected, found, flag });
        }
    }
    let decimals = decimals(source, terms.token).await?;
    let plan = compute(chain, source, terms.clone(), decimals).await?;
    file.compare(&plan)?;
    Ok(plan)
}

/// Fails unless the team's launch file yields these terms.
pub(super) fn check_launch(team: &Team, terms: &Terms) -> Result<(), RewardsError> {
    let request = Request {
        from: terms.from,
        to: terms.to,
        token: terms.token,
        amount: String::new(),
        by: terms.by,
        exclude: terms.exclude.clone(),
    };
    let own = Terms { base_units: terms.base_units, ..terms_of(team, &request)? };
    if own == *terms { Ok(()) } else { Err(RewardsError::OtherLaunch) }
}

/// Leaves the amount zero, because it depends on the token's decimals.
fn terms_of(team: &Team, request: &Request) -> Result<Terms, RewardsError> {
    let operator_set = team.operator_set().ok_or(RewardsError::NoOperatorSet)?;
    let eigenlayer = team.file.eigenlayer.as_ref().ok_or(RewardsError::NoOperatorSet)?;
    if eigenlayer.strategies.len() > 1 && !eigenlayer.equal_shares {
        return Err(RewardsError::UnequalShares);
    }
    let lock = team.lock()?;
    Ok(Terms {
        chain_id: team.file.chain_id,
        source_chain_id: eigenlayer.chain_id,
        operator_set,
        strategies: eigenlayer.strategies.iter().copied().collect(),
        checker: lock.checker.ok_or(TeamError::NotLaunched)?,
        service_manager: team.file.contract.address.or(lock.service_manager).ok_or(TeamError::NotLaunched)?,
        rewards_coordinator: eigenlayer.rewards_coordinator.ok_or(RewardsError::NoCoordinator)?,
        from: request.from,
        to: request.to,
        token: request.token,
        base_units: Units::default(),
        by: request.by,
        exclude: request.exclude.clone(),
    })
}

async fn decimals(source: &dyn Chain, token: Address) -> Result<u8, RewardsError> {
    let chain_id = source.chain_id();
    let at = source.finalized().await?.block.hash;
    read(source, token, &abi::decimalsCall {}, at).await.map_err(|error| match error {
        Error::Reverted(_) | Error::Malformed(_) => RewardsError::Token { token, chain_id },
        error => RewardsError::of_history(chain_id, error),
    })
}

async fn compute(chain: &dyn Chain, source: &dyn Chain, terms: Terms, decimals: u8) -> Result<Plan, RewardsError> {
    terms.check(decimals)?;
    let mut history = History::open(chain, source, &terms).await?;
    let rosters = history.rosters().await?;
    let participation = history.participation().await?;
    Plan::new(terms, decimals, rosters, &participation)
}
