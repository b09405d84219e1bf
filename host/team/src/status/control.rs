//! The items about who controls the AVS.

use eigenshift_service::diagnosis::enumerate;
use eigenshift_types::Address;

use super::checks::{Outcome, failure, ok, unchecked, warning};
use super::facts::{Facts, OwnerKind};
use crate::file::presets::is_standard_calculator;
use crate::launch::FACTORY;
use crate::operators::rough_duration;

/// Returns the admins whose changes take effect at once.
fn without_delay(facts: &Facts) -> impl Iterator<Item = Address> {
    facts.authority.admins.iter().copied().filter(|admin| facts.timelocks.get(admin).is_none_or(|delay| *delay == 0))
}

pub(super) fn owner(facts: &Facts) -> Outcome {
    let chains = &facts.owner.chains;
    let is_one_key = |kind: OwnerKind| matches!(kind, OwnerKind::Key | OwnerKind::Safe { threshold: 0 | 1, .. });
    if let Some((chain, _)) = chains.iter().find(|(_, kind)| is_one_key(*kind)) {
        let text = format!("on chain {chain}, one key controls the AVS and its operators");
        return warning(text, "launch with a Safe as `owner`, and give it a threshold above 1");
    }
    if let Some((chain, _)) = chains.iter().find(|(_, kind)| *kind == OwnerKind::OtherContract) {
        let text = format!("on chain {chain}, the owner is a contract, but not a Safe");
        return unchecked(text, "make sure that no single key controls it");
    }
    ok("a Safe with a threshold above 1")
}

pub(super) fn admins(facts: &Facts) -> Outcome {
    let others = without_delay(facts).filter(|admin| *admin != facts.owner.address);
    let names: Vec<String> = others.map(|admin| admin.to_string()).collect();
    if !names.is_empty() {
        let power = if facts.stake.is_some() { "choose the operators" } else { "answer without stake" };
        return warning(
            format!("besides the owner, these can {power}: {}", enumerate(&names)),
            "remove them, unless each is as safe as the owner",
        );
    }
    match facts.authority.is_ownerless {
        Some(true) => return ok("within the AVS, nobody can answer without stake"),
        Some(false) => {
            return unchecked("the registry is not this release's", "make sure that a release has deployed it");
        }
        None => {}
    }
    match facts.authority.calculator.filter(|calculator| !is_standard_calculator(*calculator)) {
        Some(calculator) => unchecked(
            format!("the table calculator {calculator} is not one of Eigen Labs'"),
            "make sure that nobody can choose the weights that it returns",
        ),
        None if facts.timelocks.is_empty() => ok("within the AVS, only the owner can answer without stake"),
        None => ok("within the AVS, nobody but the owner or a timelock can answer without stake"),
    }
}

pub(super) fn contract_owner(facts: &Facts) -> Outcome {
    match facts.contract.owner {
        Some(found) if found == facts.owner.address => ok("the AVS's owner owns the contract"),
        Some(found) if found == FACTORY => failure(
            "the CREATE2 factory owns the contract, so nobody can administrate it",
            "let the constructor take the owner, and deploy it with the argument \"owner\"",
        ),
        Some(Address::ZERO) => warning(
            "the contract has no owner",
            "unless you have renounced it, deploy and initialize a proxy, and set `address` under [contract]",
        ),
        Some(found) if facts.contract.owner_delay_seconds.is_some_and(|delay| delay > 0) => {
            ok(format!("the timelock {found} owns the contract"))
        }
        Some(found) => warning(format!("{found} owns the contract"), "transfer it to the launch file's `owner`"),
        None => unchecked(
            "the contract has no `owner()`",
            "make sure that it gives no role to its deployer, which is a factory",
        ),
    }
}

pub(super) fn timelock(facts: &Facts) -> Outcome {
    const FIX: &str = "make a timelock with a delay the only admin, as in docs/how-to/timelock.md";
    let names: Vec<String> = without_delay(facts).map(|admin| admin.to_string()).collect();
    if !names.is_empty() {
        return warning(format!("no timelock delays the changes of {}", enumerate(&names)), FIX);
    }
    match facts.timelocks.iter().min_by_key(|(_, delay)| **delay) {
        Some((address, delay)) => {
            ok(format!("the timelock {address} delays each change by {}", rough_duration(*delay)))
        }
        None => unchecked("the registry does not name its admins", FIX),
    }
}
