//! Checks that a `StakeRegistry` is fresh and funded, and that this node can refresh it.

use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, Amount, RegistryKind, U256};

use super::finding::Finding::{self, Passed, Warning};
use crate::operator::Operator;

/// Enough for one enrolment under Amsterdam.
const UPKEEP_GAS: u64 = 1_200_000;

/// `account` is that of `upkeep-key`. Returns no findings for another kind of registry.
pub(super) async fn check(operator: &Operator, account: Option<Address>) -> Result<Vec<Finding>, Error> {
    if operator.avs.registry_kind != RegistryKind::StakeRegistry {
        return Ok(Vec::new());
    }
    let chain = &operator.chain;
    let state = State::read(chain, operator.avs.registry).await?;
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
    let balance = Amount(chain.balance(account).await?);
    let needed = Amount(chain.balance_needed(UPKEEP_GAS).await?.max(U256::ONE));
    findings.push(if balance < needed {
        Warning(format!(
            "the upkeep account {account} has {balance}, and a refresh needs about {needed}: send it ether"
        ))
    } else {
        Passed(format!("the upkeep account {account} has {balance}"))
    });
    Ok(findings)
}
