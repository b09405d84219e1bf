//! Deploys the registry of a signature scheme, and registers the operators with it.

use alloy_sol_types::{SolCall, SolValue, sol};
use eigenshift_bls::Scheme;
use eigenshift_chain::registry::set_stakes_calldata;
use eigenshift_chain::{Error, TransactionRequest, deploy::Setup};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::{deploy_registry, register_operators};
use eigenshift_types::{Address, Registry, Stake, StakeRegistry, TableRegistry};

sol! {
    function setOperator(address operator, address key, uint64 weight);
    function publish(uint32 time, uint32 staleness);
}

const STAKE_REGISTRY: &str = include_str!("../contracts/out/StakeCheckpoints.json");
const STAKE_CHECKER: &str = include_str!("../../../contracts/out/EcdsaStakeChecker.json");
const TABLES: &str = include_str!("../contracts/out/OperatorTables.json");
const TABLE_CHECKER: &str = include_str!("../../../contracts/out/EcdsaTableChecker.json");

/// In seconds. Timestamps of tables only rise, so this leaves room for backdated ones.
const FIRST_TABLE_AGE: u32 = 86_400;

/// The weight of each operator in a stake registry.
pub const WEIGHT: u64 = 100;
/// The cost of a new stake depends on the block, so an estimate may be too low.
const STAKE_GAS: u64 = 2_000_000;

/// Returns the registry, and the `ICertificateChecker` that the AVS's contract calls.
pub async fn deploy(owner: &Setup<'_>, scheme: Scheme, has_tables: bool) -> Result<(Registry, Address), Error> {
    match scheme {
        Scheme::Bls(curve) => {
            let address = deploy_registry(owner, curve).await?;
            Ok((Registry::OperatorRegistry(address), address))
        }
        Scheme::Ecdsa if has_tables => {
            let address = owner.deploy(TABLES, &[]).await?;
            let set = TableRegistry { registry: address, verifier: address, avs: address, id: 0 };
            let checker = owner.deploy(TABLE_CHECKER, &(set.verifier, set.avs, set.id).abi_encode_params()).await?;
            Ok((Registry::EcdsaOperatorSet(set), checker))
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
    if registry.tables().is_some() {
        publish_table(owner, registry, FIRST_TABLE_AGE, 0).await?;
    }
    Ok(())
}

/// Publishes a table that is `age` seconds old, and sets the maximum staleness of all tables. Returns its timestamp.
pub async fn publish_table(owner: &Setup<'_>, registry: Registry, age: u32, staleness: u32) -> Result<u32, Error> {
    let now = owner.chain.head().await?.timestamp;
    let time = u32::try_from(now).unwrap_or(u32::MAX).saturating_sub(age);
    owner.send(registry.address(), publishCall { time, staleness }.abi_encode()).await?;
    Ok(time)
}

/// Raises an operator's stake by a tenth. That changes the operator set, but not how many operators a certificate needs.
pub async fn raise_stake(owner: &Setup<'_>, registry: Registry, keys: &OperatorKeys) -> Result<(), Error> {
    set_stakes(owner, registry, keys, &[(0, WEIGHT + WEIGHT / 10)]).await
}

/// Sets an operator's weight in each of these quorums. An ECDSA registry has only the first.
pub async fn set_stakes(
    owner: &Setup<'_>,
    registry: Registry,
    keys: &OperatorKeys,
    weights: &[(u8, u64)],
) -> Result<(), Error> {
    let operator = keys.wallet.address();
    let data = if registry.kind().is_ecdsa() {
        let key = keys.bls.contract_key().address().unwrap_or_default();
        let weight = weights.first().map_or(0, |(_, weight)| *weight);
        setOperatorCall { operator, key, weight }.abi_encode().into()
    } else {
        let stakes: Vec<_> =
            weights.iter().map(|(quorum, weight)| (*quorum, Stake::from(u128::from(*weight)))).collect();
        set_stakes_calldata(operator, &stakes)
    };
    let request = TransactionRequest { to: Some(registry.address()), data, gas: Some(STAKE_GAS), ..Default::default() };
    owner.run(&request).await.map(drop)
}
