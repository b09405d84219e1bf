//! An AVS like EigenLayer's Hello World: the middleware's `ECDSAStakeRegistry`, and the service manager of `plugins/hello-world`.

use alloy_primitives::aliases::U96;
use alloy_primitives::{Address, B256, U256};
use alloy_sol_types::{SolValue, sol};
use eigenshift_chain::Chain;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::stake_enrol::StakeRegistryContracts;
use eigenshift_eigenlayer::Core;
use eigenshift_eigenlayer::code::Deployer;
use eigenshift_types::StakeRegistry;

const SERVICE_MANAGER: &str = include_str!("../../../../plugins/hello-world/contracts/out/HelloWorld.json");

/// The registry divides by this number, so an operator's weight equals its tokens.
const MULTIPLIER: u16 = 10_000;

/// Long enough that no task expires on a slow machine.
const RESPONSE_WINDOW_BLOCKS: u32 = 1_000_000;

/// The registry and the service manager, as far as the tests call them.
pub mod abi {
    use super::sol;

    sol! {
        struct StrategyParams { address strategy; uint96 multiplier; }
        struct Quorum { StrategyParams[] strategies; }
        function initialize(address serviceManager, uint256 thresholdWeight, Quorum quorum);
        function isValidSignature(bytes32 digest, bytes signatureData) returns (bytes4);

        struct Task { string name; uint32 taskCreatedBlock; }
        function createNewTask(string name) returns (Task);
        function respondToTask(Task task, uint32 index, bytes proof);
        function taskWasResponded(uint32 index) returns (bool);
    }
}

/// The contracts of the AVS. The deploying account owns the registry.
#[derive(Clone, Copy, Debug)]
pub struct StakeAvs {
    pub registry: StakeRegistry,
    pub service_manager: Address,
}

impl StakeAvs {
    /// `core` must come from [`Core::deploy`], which has an AVS directory. `threshold_weight` is the absolute weight that must sign.
    pub async fn deploy(deployer: &Deployer<'_>, core: &Core, threshold_weight: u128) -> Self {
        let block = deployer.owner.chain.head().await.unwrap().block.number;
        let address = deployer.proxy().await.unwrap();
        let new = deployer.create("m2/ECDSAStakeRegistry", &[], (core.delegation,)).await.unwrap();
        deployer.fill(address, new, None).await.unwrap();
        let arguments = (core.avs_directory, address, RESPONSE_WINDOW_BLOCKS).abi_encode_params();
        let service_manager = deployer.owner.deploy(SERVICE_MANAGER, &arguments).await.unwrap();
        let strategies = vec![abi::StrategyParams { strategy: core.strategy, multiplier: U96::from(MULTIPLIER) }];
        // The caller of `initialize` becomes the owner, so the proxy's admin must not make this call.
        let initialize = abi::initializeCall {
            serviceManager: service_manager,
            thresholdWeight: U256::from(threshold_weight),
            quorum: abi::Quorum { strategies },
        };
        deployer.send(address, &initialize).await.unwrap();
        Self { registry: StakeRegistry { address, block }, service_manager }
    }

    /// Returns the contracts at the chain's head.
    pub async fn contracts<'a>(&self, chain: &'a dyn Chain) -> StakeRegistryContracts<'a> {
        let at = chain.head().await.unwrap().block.hash;
        StakeRegistryContracts { chain, registry: self.registry.address, service_manager: self.service_manager, at }
    }

    /// Deposits `tokens` for an account, which may be 0, and registers it as an operator with this signing key.
    pub async fn enrol(&self, core: &Core, operator: &Setup<'_>, key: Address, tokens: u128) {
        if tokens > 0 {
            core.deposit(operator, tokens).await.unwrap();
        }
        let contracts = self.contracts(operator.chain).await;
        if let Some(request) = contracts.become_operator(operator.wallet.address(), "").await.unwrap() {
            operator.run(&request).await.unwrap();
        }
        let salt = B256::from(operator.env.random_32());
        operator.run(&contracts.register(operator.wallet, key, salt, u64::MAX).await.unwrap()).await.unwrap();
    }
}
