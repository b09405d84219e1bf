//! Deregisters operators from an operator set, with steps that succeed whether or not they are still members.

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::deploy::init_code;
use eigenshift_chain::registry::members::OperatorSetContracts;
use eigenshift_chain::registry::permissions::{Controller, Permission};
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{Address, B256};

use super::snapshot::{SetContracts, Snapshot};
use crate::{Step, create2};

const EJECTOR: &str = include_str!("../../../../contracts/out/Ejector.json");

sol! {
    struct DeregisterParams { address operator; address avs; uint32[] ids; }
    function deregisterFromOperatorSets(DeregisterParams params);

    // `contracts/launch/Ejector.sol`.
    function eject(address manager, uint32 id, address operator);
}

/// The owner appoints the ejector only for these steps, so that two ejections that wait in a Safe do not conflict.
pub(super) async fn steps(
    snapshot: &Snapshot<'_>,
    set: SetContracts,
    operators: &[Address],
) -> Result<Vec<Step>, Error> {
    let source = &snapshot.team.source;
    let at = snapshot.source_head.block.hash;
    let avs = set.contracts.avs;
    let mut steps = Vec::new();
    let Some(controller) = Controller::find(source, snapshot.registry(), at).await? else { return Ok(steps) };
    let step = |what: &str, request| Step { what: what.to_owned(), chain_id: source.chain_id(), request };
    let what = |operator: Address| format!("deregister {operator} from the operator set");
    // Only an admin can appoint, and only an admin holds a permission that nobody grants.
    if !controller.allows(avs, avs, Permission::join(Address::ZERO)).await? {
        let contracts = OperatorSetContracts::find(source, set.contracts, at).await?;
        for &operator in operators {
            if snapshot.is_registered(operator).await? {
                steps.push(step(&what(operator), contracts.leave(operator)));
            }
        }
        return Ok(steps);
    }
    let manager = set.allocation_manager;
    let permission = Permission { target: manager, selector: deregisterFromOperatorSetsCall::SELECTOR.into() };
    let (ejector, deployment) = create2::deploy(B256::ZERO, &init_code(EJECTOR)?);
    if !controller.allows(avs, ejector, permission).await? {
        if operators.is_empty() {
            return Ok(steps);
        }
        if !source.has_code(ejector).await? {
            steps.push(step(&format!("deploy the ejector at {ejector}"), deployment));
        }
        steps.push(step("appoint the ejector", controller.appoint(avs, ejector, permission)));
    }
    for &operator in operators {
        steps.push(Step::call(what(operator), source, ejector, &ejectCall { manager, id: set.contracts.id, operator }));
    }
    steps.push(step("end the ejector's appointment", controller.revoke(avs, ejector, permission)));
    Ok(steps)
}
