//! Submits a plan, once.

use eigenshift_chain::{Chain, Error};
use eigenshift_types::{B256, U256};

use super::compute::{check_launch, verify};
use super::error::RewardsError;
use super::plan::{Plan, PlanFile};
use super::units::Units;
use super::{coordinator, earlier, guard};
use crate::calls as abi;
use crate::launch::FACTORY;
use crate::team::read;
use crate::{Delivered, Delivery, Step, Team};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Submitted {
    /// The coordinator already has this plan, so nothing was sent. A reorg can undo the transaction until it is final.
    Earlier {
        tx: B256,
        is_final: bool,
    },
    Now(Delivered),
}

/// Verifies a plan, checks everything that the coordinator would refuse, and delivers the missing transactions. With `additional`, other
/// plans may have paid the same token for the same days.
pub async fn submit(
    team: &Team,
    file: &PlanFile,
    delivery: &Delivery,
    additional: bool,
) -> Result<Submitted, RewardsError> {
    check_launch(team, &file.terms)?;
    let plan = verify(&team.chain, &team.source, file).await?;
    let terms = &plan.terms;
    let source = &team.source;
    let owner = terms.operator_set.avs;

    let head = source.head().await?;
    let at = head.block.hash;
    coordinator::check_identity(source, terms, at).await?;
    let nonce = earlier::nonce(source, terms, at).await?;
    let submissions = earlier::find(source, terms, head, nonce).await?;
    let description = plan.description();
    if let Some(same) = submissions.iter().find(|submission| submission.description.starts_with(&description)) {
        let is_final = same.block <= source.finalized().await?.block.number;
        return Ok(Submitted::Earlier { tx: same.tx, is_final });
    }
    if let Some(other) = submissions.iter().find(|submission| !additional && submission.overlaps(&plan)) {
        return Err(RewardsError::Overlap { tx: other.tx, from: other.from, to: other.to });
    }
    let earliest = coordinator::check_accepts(source, &plan, head).await?;
    let mut steps = payment(source, &plan, at, earliest).await?;
    (team.progress)(&splits(source, &plan, at).await?);

    if matches!(delivery, Delivery::Safe(_)) && source.has_code(FACTORY).await? {
        let what = "revert if the AVS has submitted rewards since this batch was written".to_owned();
        let request = guard::request(terms.rewards_coordinator, owner, nonce);
        steps.insert(0, Step { what, chain_id: source.chain_id(), request });
    } else if matches!(delivery, Delivery::Safe(_)) {
        (team.progress)("warning: execute these transactions only once; the coordinator would charge for them again");
    }
    // In this order, a transaction that is mined between the two reads is seen by the second.
    let pending = source.waiting(owner).await?;
    let nonce_now = earlier::nonce(source, terms, source.head().await?.block.hash).await?;
    if pending > 0 || nonce_now != nonce {
        return Err(RewardsError::Pending { owner });
    }
    Ok(Submitted::Now(team.deliver("rewards", &steps, delivery).await?))
}

/// Checks the owner's balance, and returns the approvals that are missing and the submission.
async fn payment(source: &dyn Chain, plan: &Plan, at: B256, earliest: u64) -> Result<Vec<Step>, RewardsError> {
    let token = plan.terms.token;
    let owner = plan.terms.operator_set.avs;
    let spender = plan.terms.rewards_coordinator;
    let amount = U256::from(plan.terms.base_units.0);
    let need = plan.terms.base_units.in_tokens(plan.decimals);
    let balance = read(source, token, &abi::balanceOfCall { account: owner }, at).await?;
    if balance < amount {
        let have = Units(balance.saturating_to()).in_tokens(plan.decimals);
        return Err(RewardsError::Balance { owner, have, need });
    }
    let mut steps = Vec::new();
    // The submission uses up an exact allowance, so a copy of it reverts.
    let allowance = read(source, token, &abi::allowanceCall { owner, spender }, at).await?;
    if allowance != amount {
        // Tokens such as USDT refuse to change an allowance that is not zero.
        if !allowance.is_zero() {
            let reset = abi::approveCall { spender, amount: U256::ZERO };
            steps.push(Step::call("reset the RewardsCoordinator's allowance", source, token, &reset));
        }
        let what = format!("let the RewardsCoordinator take {need} tokens");
        steps.push(Step::call(what, source, token, &abi::approveCall { spender, amount }));
    }
    let what = format!("submit the rewards from {} to {}", plan.terms.from, plan.terms.to);
    steps.push(Step::call(what, source, spender, &coordinator::submission(plan, earliest)));
    Ok(steps)
}

/// Describes who receives the amounts. Splits and the fee can change, so they are not part of the plan.
async fn splits(source: &dyn Chain, plan: &Plan, at: B256) -> Result<String, RewardsError> {
    let terms = &plan.terms;
    let total = terms.base_units.in_tokens(plan.decimals);
    let mut lines = vec![format!("plan {} pays {total} tokens of {}", plan.hash(), terms.token)];
    for (&operator, earner) in &plan.operators {
        let call = abi::getOperatorSetSplitCall { operator, set: coordinator::operator_set(terms) };
        let basis_points = read(source, terms.rewards_coordinator, &call, at).await?;
        let percent = f64::from(basis_points) / 100.0;
        let amount = earner.base_units.in_tokens(plan.decimals);
        lines.push(format!("  {operator}  {amount}: at today's split it keeps {percent} %, its stakers the rest"));
    }
    let call = abi::isOptedInForProtocolFeeCall { submitter: terms.operator_set.avs };
    let fee = match read(source, terms.rewards_coordinator, &call, at).await {
        Ok(true) => "protocol fee: the owner has opted in, so EigenLayer first deducts 20 % from each amount",
        // Versions without the fee lack the function.
        Ok(false) | Err(Error::Reverted(_)) => "protocol fee: none",
        // Some endpoints report a revert without data in this way.
        Err(Error::Refused { .. }) => "protocol fee: unknown, because the endpoint refused the call",
        Err(error) => return Err(error.into()),
    };
    lines.push(fee.to_owned());
    Ok(lines.join("\n"))
}
