//! EigenLayer's own contracts for the demo. The demo reads their bytecode from files: the licence allows tests, but not
//! shipping it in this program.

use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::Setup;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_eigenlayer::{Contracts, Core, Middleware, Quorum};
use eigenshift_node::OperatorKeys;
use eigenshift_node::local::setup;
use eigenshift_types::{Address, Registry};

use super::SchemeKind;
use super::contracts::{self, Deployment};
use super::prices::Prices;
use crate::Error;

const MIDDLEWARE_CHECKER: &str = include_str!("../../../../contracts/out/MiddlewareChecker.json");
const ECDSA_TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");

/// Tokens that each operator deposits.
const DEPOSIT: u128 = 1_000;

/// Deploys EigenLayer's core, the registry of an AVS, and the price oracle. The operators register themselves.
pub(super) async fn deploy(
    owner: &Setup<'_>,
    codes: &Contracts,
    scheme: SchemeKind,
    operators: &[OperatorKeys],
    prices: &Prices,
) -> Result<Deployment, Error> {
    let deployer = Deployer::new(owner, codes).await?;
    let (registry, checker) = match scheme {
        SchemeKind::Bls => deploy_middleware(owner, &deployer, operators).await?,
        SchemeKind::Ecdsa => deploy_ecdsa_set(owner, &deployer, operators).await?,
    };
    let oracle = contracts::deploy_oracle(owner, checker).await?;
    let feeds = contracts::deploy_feeds(owner, oracle, prices).await?;
    Ok(Deployment { registry, oracle, feeds })
}

/// Returns the registry, and the contract that checks its certificates.
async fn deploy_middleware(
    owner: &Setup<'_>,
    deployer: &Deployer<'_>,
    operators: &[OperatorKeys],
) -> Result<(Registry, Address), Error> {
    let core = Core::deploy(deployer).await?;
    let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: DEPOSIT };
    let avs = Middleware::deploy(deployer, &core, &[quorum]).await?;
    let checker = owner.deploy(MIDDLEWARE_CHECKER, &(avs.coordinator, avs.task_manager).abi_encode_params()).await?;
    for operator in operators {
        avs.enrol(&core, &setup(owner.chain, owner.env, &operator.wallet), &operator.bls, DEPOSIT, &[0]).await?;
    }
    Ok((Registry::Middleware { address: avs.coordinator }, checker))
}

/// Like [`deploy_middleware`], for an operator set with ECDSA keys. Its table is transported within the demo's one chain.
async fn deploy_ecdsa_set(
    owner: &Setup<'_>,
    deployer: &Deployer<'_>,
    operators: &[OperatorKeys],
) -> Result<(Registry, Address), Error> {
    let source = Source::deploy(deployer).await?;
    let verifier = Verifier::deploy(deployer).await?.for_ecdsa();
    // The table never gets stale, so that one transport serves a run of any length. Unsafe with real stake.
    let set = source.create_set(deployer, verifier, 0, vec![source.core.strategy], 0).await?;
    let checker = owner.deploy(ECDSA_TABLE_CHECKER, &(set.verifier, set.avs, set.id).abi_encode_params()).await?;
    for operator in operators {
        source.enrol(set, &setup(owner.chain, owner.env, &operator.wallet), &operator.bls, DEPOSIT).await?;
    }
    transport(owner.chain, &[set], &[(owner, verifier)]).await?;
    Ok((Registry::EcdsaOperatorSet(set), checker))
}
