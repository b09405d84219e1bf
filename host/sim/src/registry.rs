//! Deploys the registry of a signature scheme, and registers the operators with it.

use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_bls::Scheme;
use eigenshift_chain::{Error, deploy::Setup};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators};
use eigenshift_types::{Address, Registry, StakeRegistry};

sol! {
    function setOperator(address operator, address key, uint64 weight);
}

const STAKE_REGISTRY: &str = include_str!("../contracts/out/StakeCheckpoints.json");
const STAKE_CHECKER: &str = include_str!("../../../contracts/out/EcdsaStakeChecker.json");

/// The weight of each operator in a stake registry.
const WEIGHT: u64 = 100;

/// Returns the registry, and the `ICertificateChecker` that the AVS's contract calls.
pub async fn deploy(owner: &Setup<'_>, scheme: Scheme) -> Result<(Registry, Address), Error> {
    match scheme {
        Scheme::Bls(curve) => {
            let address = deploy_registry(owner, curve).await?;
            Ok((Registry::OperatorRegistry(address), address))
        }
        Scheme::Ecdsa => {
            let block = owner.chain.head().await?.block.number;
            let address = owner.deploy(STAKE_REGISTRY, &[]).await?;
            let checker = owner.deploy(STAKE_CHECKER, &address.abi_encode()).await?;
            Ok((Registry::EcdsaStakeRegistry(StakeRegistry { address, block }), checker))
        }
    }
}

/// Registers the operators with equal stakes.
pub async fn register(owner: &Setup<'_>, registry: Registry, operators: &[OperatorKeys]) -> Result<(), Error> {
    if !registry.kind().is_ecdsa() {
        return register_operators(owner, registry.address(), operators).await;
    }
    for keys in operators {
        let key = keys.bls.contract_key().address().unwrap_or_default();
        let call = setOperatorCall { operator: keys.wallet.address(), key, weight: WEIGHT };
        owner.send(registry.address(), call.abi_encode()).await?;
    }
    Ok(())
}
