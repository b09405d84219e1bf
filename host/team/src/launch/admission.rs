//! Derives the calls that let an operator register, and that have its sender refunded.

use alloy_primitives::aliases::U96;
use eigenshift_chain::Chain;
use eigenshift_types::Address;

use crate::abi::{Fees, Registrar, TeamRegistry};
use crate::file::Operator;
use crate::simulation::try_read;
use crate::team::read;
use crate::{LaunchFile, Lock, Step, Team, TeamError};

/// What the contracts say about an operator. The default is that of contracts that do not exist yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Standing {
    pub(super) is_allowed: bool,
    /// Whether the owner has ever admitted or ejected it.
    pub(super) is_known: bool,
    /// Only for `operator-registry`.
    pub(super) stake: U96,
    /// Whether the team's contract refunds senders, but not this operator's.
    pub(super) lacks_refunds: bool,
}

impl Standing {
    /// `allowlist` is the registrar or this project's registry. Either contract is `None` while it is not deployed.
    pub(super) async fn read(
        team: &Team,
        allowlist: Option<Address>,
        contract: Option<Address>,
        entry: &Operator,
    ) -> Result<Self, TeamError> {
        let mut standing = Self::default();
        let operator = entry.address;
        if let Some(allowlist) = allowlist {
            let source = &team.source;
            let at = source.head().await?.block.hash;
            standing.is_allowed = read(source, allowlist, &Registrar::isAllowedCall { operator }, at).await?;
            standing.is_known = read(source, allowlist, &Registrar::isKnownCall { operator }, at).await?;
            if team.file.eigenlayer.is_none() {
                standing.stake = read(source, allowlist, &TeamRegistry::admittedStakeCall { operator }, at).await?;
            }
        }
        if let (Some(contract), Some(sender)) = (contract, entry.sender) {
            let at = team.chain.head().await?.block.hash;
            let is_refundable = try_read(&team.chain, contract, &Fees::isRefundableCall { sender }, at).await?;
            standing.lacks_refunds = is_refundable == Some(false);
        }
        Ok(standing)
    }
}

/// Returns the calls that bring an operator from its standing to its entry. An entry without a stake keeps the current one.
pub(super) fn steps(
    file: &LaunchFile,
    allowlist: Address,
    contract: Option<Address>,
    entry: &Operator,
    standing: Standing,
) -> Vec<Step> {
    let mut steps = Vec::new();
    let operator = entry.address;
    let chain_id = file.source_chain_id();
    if file.eigenlayer.is_none() {
        let wanted = entry.stake.map(U96::from::<u64>);
        if !standing.is_allowed || wanted.is_some_and(|stake| stake != standing.stake) {
            let stake = wanted.unwrap_or(U96::from(1_u64));
            let what = format!("admit the operator {operator} with stake {stake}");
            steps.push(Step::on(what, chain_id, allowlist, &TeamRegistry::admitCall { operator, stake }));
        }
    } else if !standing.is_allowed {
        let call = Registrar::setAllowedCall { operator, allowed: true };
        steps.push(Step::on(format!("allow the operator {operator}"), chain_id, allowlist, &call));
    }
    if let (Some(contract), Some(sender), true) = (contract, entry.sender, standing.lacks_refunds) {
        let call = Fees::setRefundableCall { sender, refundable: true };
        steps.push(Step::on(format!("refund the sender {sender}"), file.chain_id, contract, &call));
    }
    steps
}

/// Returns the missing allowlist, stake and `setRefundable` calls for these operators, even if they were ejected.
pub async fn admission_steps(team: &Team, lock: &Lock, operators: &[Operator]) -> Result<Vec<Step>, TeamError> {
    let allowlist = if team.file.eigenlayer.is_some() { lock.registrar } else { lock.checker };
    let allowlist = allowlist.ok_or(TeamError::NotLaunched)?;
    if !team.source.has_code(allowlist).await? {
        return Err(TeamError::NotLaunched);
    }
    let mut missing = Vec::new();
    for entry in operators {
        let standing = Standing::read(team, Some(allowlist), lock.service_manager, entry).await?;
        missing.extend(steps(&team.file, allowlist, lock.service_manager, entry, standing));
    }
    Ok(missing)
}
