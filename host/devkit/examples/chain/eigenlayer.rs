//! An AVS on EigenLayer's own contracts: on the middleware, with an operator table, or with an ECDSA stake registry.

use alloy_sol_types::SolValue;
use eigenshift_chain::Chain;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::{self, table};
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_eigenlayer::tables::{Source, Verifier, transport};
use eigenshift_eigenlayer::{Core, Middleware, Quorum};
use eigenshift_node::{Curve, OperatorKeys, Scheme};
use eigenshift_testing::chain::stake::StakeAvs;
use eigenshift_types::{Address, BlockRef, OperatorSet, Registry, TableRegistry};

const MIDDLEWARE_CHECKER: &str = include_str!("../../../../contracts/out/MiddlewareChecker.json");
const TABLE_CHECKER: &str = include_str!("../../../../contracts/out/TableChecker.json");
const ECDSA_TABLE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaTableChecker.json");
const ECDSA_STAKE_CHECKER: &str = include_str!("../../../../contracts/out/EcdsaStakeChecker.json");

/// Where the operators are registered.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Middleware,
    Table,
    EcdsaTable,
    EcdsaStake,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Middleware, Self::Table, Self::EcdsaTable, Self::EcdsaStake];

    /// The registry's part of a figure's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Middleware => "middleware",
            Self::Table => "table",
            Self::EcdsaTable => "ecdsa_table",
            Self::EcdsaStake => "ecdsa_stake",
        }
    }

    pub fn scheme(self) -> Scheme {
        match self {
            Self::Middleware | Self::Table => Scheme::Bls(Curve::Bn254),
            Self::EcdsaTable | Self::EcdsaStake => Scheme::Ecdsa,
        }
    }
}

pub enum Avs {
    Middleware { core: Core, contracts: Middleware },
    Table { source: Source, verifier: Verifier, set: TableRegistry, scheme: Scheme },
    Stake { core: Core, contracts: StakeAvs },
}

impl Avs {
    pub async fn deploy(owner: &Setup<'_>, kind: Kind) -> Self {
        let codes = eigenshift_testing::chain::eigenlayer();
        let deployer = Deployer::new(owner, &codes).await.unwrap();
        match kind {
            Kind::Middleware => {
                let core = Core::deploy(&deployer).await.unwrap();
                let quorum = Quorum { multiplier: 10_u128.pow(18), minimum_stake: 1 };
                let contracts = Middleware::deploy(&deployer, &core, &[quorum]).await.unwrap();
                Self::Middleware { core, contracts }
            }
            Kind::Table | Kind::EcdsaTable => {
                let source = Source::deploy(&deployer).await.unwrap();
                let verifier = Verifier::deploy(&deployer).await.unwrap();
                let verifier = if kind == Kind::EcdsaTable { verifier.for_ecdsa() } else { verifier };
                // A maximum staleness of 0 means that the table never gets stale.
                let set = source.create_set(&deployer, verifier, 0, vec![source.core.strategy], 0).await.unwrap();
                Self::Table { source, verifier, set, scheme: kind.scheme() }
            }
            Kind::EcdsaStake => {
                let core = Core::deploy(&deployer).await.unwrap();
                // The price oracle enforces the threshold. The registry's own check costs the same for any weight.
                let contracts = StakeAvs::deploy(&deployer, &core, 1).await;
                Self::Stake { core, contracts }
            }
        }
    }

    pub fn registry(&self) -> Registry {
        match self {
            Self::Middleware { contracts, .. } => Registry::Middleware { address: contracts.coordinator },
            Self::Table { set, scheme: Scheme::Bls(_), .. } => Registry::OperatorSet(*set),
            Self::Table { set, scheme: Scheme::Ecdsa, .. } => Registry::EcdsaOperatorSet(*set),
            Self::Stake { contracts, .. } => Registry::EcdsaStakeRegistry(contracts.registry),
        }
    }

    /// The contract of EigenLayer that checks certificates.
    pub fn verifier(&self) -> Address {
        match self {
            Self::Middleware { contracts, .. } => contracts.task_manager,
            Self::Table { set, .. } => set.verifier,
            Self::Stake { contracts, .. } => contracts.registry.address,
        }
    }

    /// Deploys the contract that verifies certificates for the price oracle.
    pub async fn deploy_checker(&self, owner: &Setup<'_>) -> Address {
        let (code, arguments) = match self {
            Self::Middleware { contracts, .. } => {
                (MIDDLEWARE_CHECKER, (contracts.coordinator, contracts.task_manager).abi_encode_params())
            }
            Self::Table { set, scheme, .. } => {
                let code = if *scheme == Scheme::Ecdsa { ECDSA_TABLE_CHECKER } else { TABLE_CHECKER };
                (code, (set.verifier, set.avs, set.id).abi_encode_params())
            }
            Self::Stake { contracts, .. } => (ECDSA_STAKE_CHECKER, contracts.registry.address.abi_encode()),
        };
        owner.deploy(code, &arguments).await.unwrap()
    }

    /// Registers an operator with this many tokens.
    pub async fn enrol(&self, operator: &Setup<'_>, keys: &OperatorKeys, tokens: u128) {
        match self {
            Self::Middleware { core, contracts } => {
                contracts.enrol(core, operator, &keys.bls, tokens, &[0]).await.unwrap()
            }
            Self::Table { source, set, .. } => source.enrol(*set, operator, &keys.bls, tokens).await.unwrap(),
            Self::Stake { core, contracts } => {
                let key = keys.bls.contract_key().address().expect("an ECDSA key");
                contracts.enrol(core, operator, key, tokens).await;
            }
        }
    }

    /// Activates the registered operators. Without an operator table, they are active immediately.
    pub async fn publish(&self, owner: &Setup<'_>) {
        if let Self::Table { verifier, set, .. } = self {
            transport(owner.chain, &[*set], &[(owner, *verifier)]).await.unwrap();
        }
    }

    /// Reads the operators at the block `head`, as a node does.
    pub async fn operators(&self, chain: &dyn Chain, head: BlockRef) -> OperatorSet {
        match self {
            Self::Middleware { .. } | Self::Stake { .. } => {
                registry::operators(chain, self.registry(), Curve::Bn254, &[0], head).await.unwrap()
            }
            Self::Table { set, .. } => {
                let table = table::newest(chain, set, head.hash).await.unwrap().unwrap();
                table::operators(chain, set, &table).await.unwrap()
            }
        }
    }
}
