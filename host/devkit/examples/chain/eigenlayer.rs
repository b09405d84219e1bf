//! An AVS on EigenLayer's own contracts: on the middleware, or with an operator table.

use alloy_sol_types::SolValue;
use eigenshift_chain::Chain;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::{self, table};
use eigenshift_node::{Curve, OperatorKeys};
use eigenshift_testing_eigenlayer::code::Deployer;
use eigenshift_testing_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_testing_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_types::{Address, BlockRef, OperatorSet, Registry, TableRegistry};

const MIDDLEWARE_CHECKER: &str = include_str!("../../../../contracts/out/MiddlewareChecker.json");
const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");

/// Where the operators are registered.
#[derive(Clone, Copy)]
pub enum Kind {
    Middleware,
    Table,
}

pub enum Avs {
    Middleware { core: Core, contracts: Middleware },
    Table { source: Source, verifier: Verifier, set: TableRegistry },
}

impl Avs {
    pub async fn deploy(owner: &Setup<'_>, kind: Kind) -> Self {
        let codes = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(owner, &codes).await;
        match kind {
            Kind::Middleware => {
                let core = Core::deploy(&deployer).await;
                let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 1 };
                let contracts = Middleware::deploy(&deployer, &core, &[quorum]).await;
                Self::Middleware { core, contracts }
            }
            Kind::Table => {
                let source = Source::deploy(&deployer).await;
                let verifier = Verifier::deploy(&deployer).await;
                // A maximum staleness of 0 means that the table never gets stale.
                let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await;
                Self::Table { source, verifier, set }
            }
        }
    }

    pub fn registry(&self) -> Registry {
        match self {
            Self::Middleware { contracts, .. } => Registry::Middleware { address: contracts.coordinator },
            Self::Table { set, .. } => Registry::OperatorSet(*set),
        }
    }

    /// The contract of EigenLayer that checks certificates.
    pub fn verifier(&self) -> Address {
        match self {
            Self::Middleware { contracts, .. } => contracts.task_manager,
            Self::Table { verifier, .. } => verifier.verifier,
        }
    }

    /// Deploys the contract that verifies certificates for the price oracle.
    pub async fn deploy_checker(&self, owner: &Setup<'_>) -> Address {
        let (code, arguments) = match self {
            Self::Middleware { contracts, .. } => {
                (MIDDLEWARE_CHECKER, (contracts.coordinator, contracts.task_manager).abi_encode_params())
            }
            Self::Table { set, .. } => (TABLE_CHECKER, (set.verifier, set.avs, set.id).abi_encode_params()),
        };
        owner.deploy(code, &arguments).await.unwrap()
    }

    /// Registers an operator with this many tokens.
    pub async fn enrol(&self, operator: &Setup<'_>, keys: &OperatorKeys, tokens: u128) {
        match self {
            Self::Middleware { core, contracts } => contracts.enrol(core, operator, &keys.bls, tokens, &[0]).await,
            Self::Table { source, set, .. } => source.enrol(*set, operator, &keys.bls, tokens).await,
        }
    }

    /// Activates the registered operators. With the middleware, they are active immediately.
    pub async fn publish(&self, owner: &Setup<'_>) {
        if let Self::Table { verifier, set, .. } = self {
            transport(owner.chain, &[*set], &[(owner, *verifier)]).await;
        }
    }

    /// Reads the operators at the block `head`, as a node does.
    pub async fn operators(&self, chain: &dyn Chain, head: BlockRef) -> OperatorSet {
        match self {
            Self::Middleware { .. } => {
                registry::operators(chain, self.registry(), Curve::Bn254, &[0], head).await.unwrap()
            }
            Self::Table { set, .. } => {
                let table = table::newest(chain, set, head.hash).await.unwrap().unwrap();
                table::operators(chain, set, &table).await.unwrap()
            }
        }
    }
}
