//! The contracts that a stake registry needs besides the checker, and the ether for their refunds.

use eigenshift_chain::registry::follower::{self, REFUND_DIVISOR, Terms};
use eigenshift_chain::registry::snapshots::abi::refundedCall;
use eigenshift_chain::{Chain, Error, EthereumChain, TransactionRequest};
use eigenshift_types::{Address, Amount, U256};

use super::factory::Deployment;
use super::state::{locate, recorded};
use crate::lock::Contract;
use crate::simulation::try_read;
use crate::team::read;
use crate::{Lock, Step, Team, TeamError};

/// On the chain where operators register, if the checker is a follower on another one.
#[derive(Clone, Debug)]
pub(super) struct Home {
    pub(super) registry: Deployment,
    pub(super) announcer: Deployment,
}

/// Returns the follower of `registry`, and the contracts that it names. A deployed one has fixed both.
pub(super) async fn locate_follower(
    team: &Team,
    lock: &Lock,
    registry: Deployment,
    kept: &mut Vec<&'static str>,
) -> Result<(Deployment, Home), TeamError> {
    let Team { chain, source, file, .. } = team;
    let at = chain.head().await?.block.hash;
    let no_bridge = || TeamError::NoBridge { chain_id: file.chain_id, source_id: file.source_chain_id() };
    let portal = match recorded(chain, lock, Contract::Checker).await? {
        Some(address) => read(chain, address, &follower::abi::termsCall {}, at).await?.portal,
        None => follower::portal(source, chain).await?.ok_or_else(no_bridge)?,
    };
    let stake = file.stake_terms().ok_or_else(no_bridge)?;
    let terms = Terms { registry: registry.address, portal, grace: stake.grace, dailyRefunds: stake.dailyRefunds };
    let [announcer, derived] = terms.contracts()?.map(|(_, creation)| Deployment::verifiable(&creation));
    let mut named = (registry.address, announcer.address);
    let expected = derived.address;
    let checker = locate(chain, lock, Contract::Checker, derived, kept).await?;
    if checker.address != expected {
        let registry = read(chain, checker.address, &follower::abi::termsCall {}, at).await?.registry;
        named = (registry, read(chain, checker.address, &follower::abi::announcerCall {}, at).await?);
    }
    let registry = locate_named(source, named.0, registry).await?;
    Ok((checker, Home { registry, announcer: locate_named(source, named.1, announcer).await? }))
}

async fn locate_named(source: &EthereumChain, address: Address, derived: Deployment) -> Result<Deployment, TeamError> {
    if source.has_code(address).await? {
        return Ok(Deployment::existing(address));
    }
    if derived.address == address { Ok(derived) } else { Err(TeamError::FollowerDiffers(address)) }
}

/// Returns the transfers after which each contract has received its share of `refund-balance`.
pub(super) async fn funding_steps(team: &Team, checker: Address, home: Option<&Home>) -> Result<Vec<Step>, Error> {
    let Some(Amount(balance)) = team.file.eigenlayer.as_ref().and_then(|eigenlayer| eigenlayer.refund_balance) else {
        return Ok(Vec::new());
    };
    let mut targets = vec![("registry", &team.source, home.map_or(checker, |home| home.registry.address), balance)];
    if let Some(home) = home {
        targets.push(("announcer", &team.source, home.announcer.address, balance));
        targets.push(("follower", &team.chain, checker, balance / U256::from(REFUND_DIVISOR)));
    }
    let mut steps = Vec::new();
    for (name, chain, address, target) in targets {
        let at = chain.head().await?.block.hash;
        let refunded = try_read(chain, address, &refundedCall {}, at).await?.unwrap_or_default();
        let value = target.saturating_sub(chain.balance_at(address, at).await?.saturating_add(U256::from(refunded)));
        if !value.is_zero() {
            let request = TransactionRequest { to: Some(address), value, ..TransactionRequest::default() };
            let what = format!("fund the {name}'s refunds with {}, which nobody can withdraw", Amount(value));
            steps.push(Step { what, chain_id: chain.chain_id(), request });
        }
    }
    Ok(steps)
}
