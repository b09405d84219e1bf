//! Deploys the registry of a signature scheme, and registers the operators with it.

use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_bls::Scheme;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{Error, TransactionRequest, deploy::Setup};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators};
use eigenshift_types::{Address, Registry, Stake, StakeRegistry};

sol! {
    function setOperator(address operator, address key, uint64 weight);
}

const STAKE_REGISTRY: &str = include_str!("../contracts/out/StakeCheckpoints.json");
const STAKE_CHECKER: &str = include_str!("../../../contracts/out/EcdsaStakeChecker.json");

/// The weight of each operator in a stake registry.
const WEIGHT: u64 = 100;
/// The cost of a new stake depends on the block, so an estimate may be too low.
const STAKE_GAS: u64 = 2_000_000;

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

/// Raises an operator's stake by a tenth. That changes the operator set, but not how many operators a certificate needs.
pub async fn raise_stake(owner: &Setup<'_>, registry: Registry, keys: &OperatorKeys) -> Result<(), Error> {
    let operator = keys.wallet.address();
    let weight = WEIGHT + WEIGHT / 10;
    let data = if registry.kind().is_ecdsa() {
        let key = keys.bls.contract_key().address().unwrap_or_default();
        setOperatorCall { operator, key, weight }.abi_encode().into()
    } else {
        set_stakes_calldata(operator, &[(0, Stake::from(u128::from(weight)))])
    };
    let request = TransactionRequest { to: Some(registry.address()), data, gas: Some(STAKE_GAS), ..Default::default() };
    owner.run(&request).await.map(drop)
}
