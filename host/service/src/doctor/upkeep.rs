//! Checks that a `StakeRegistry` is fresh and funded, and that this node can refresh it.

use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, Amount, Registry, U256};

use super::finding::Finding::{self, Passed, Warning};
use crate::operator::Operator;

/// Enough for one enrolment under Amsterdam.
const UPKEEP_GAS: u64 = 1_200_000;

/// `account` is that of `upkeep-key`. Returns no findings for another kind of registry.
pub(super) async fn check(operator: &Operator, account: Option<Address>) -> Result<Vec<Finding>, Error> {
    let Registry::StakeRegistry(set) = operator.avs.registry() else { return Ok(Vec::new()) };
    let state = State::of(&operator.source, &operator.chain, set).await?;
    let mut findings: Vec<Finding> = state.problems().iter().map(|problem| Warning(problem.to_string())).collect();
    if findings.is_empty() {
        let hours = state.seconds_left() / 3600;
        findings
            .push(Passed(format!("the registry is valid for {hours}h, and has {} for refunds", Amount(state.balance))));
    }
    let Some(account) = account else {
        findings.push(Warning("this node does not refresh the registry: set `upkeep-key`".to_owned()));
        return Ok(findings);
    };
    for chain in [&operator.source].into_iter().chain(set.follower.map(|_| &operator.chain)) {
        let balance = Amount(chain.balance(account).await?);
        let needed = Amount(chain.balance_needed(UPKEEP_GAS).await?.max(U256::ONE));
        let text = format!("the upkeep account {account} has {balance} on chain {}", chain.chain_id());
        findings.push(match balance < needed {
            true => Warning(format!("{text}, and a refresh needs about {needed}: send it ether")),
            false => Passed(text),
        });
    }
    Ok(findings)
}
