//! An AVS on EigenLayer's middleware. Its tasks ask for the square of a number. Its contracts are not from this
//! project.

use alloy_primitives::{Address, FixedBytes, U256, aliases::U96};
use alloy_sol_types::{SolCall, sol};
use eigenshift_bls::SecretKey;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::enrol::Coordinator;

use crate::code::Deployer;
use crate::{Core, DeployError};

mod abi {
    use super::sol;

    sol! {
        struct OperatorSetParam { uint32 maxOperatorCount; uint16 kickBIPsOfOperatorStake; uint16 kickBIPsOfTotalStake; }
        struct StrategyParams { address strategy; uint96 multiplier; }

        function createTotalDelegatedStakeQuorum(OperatorSetParam params, uint96 minimumStake, StrategyParams[] strategies);
        function setAppointee(address appointee, address target, bytes4 selector);
        function updateAVSMetadataURI(address avs, string uri);
        function setAVSRegistrar(address avs, address registrar);
        function createOperatorSets(address avs, CreateSetParams[] params);
        struct CreateSetParams { uint32 id; address[] strategies; }
    }
}

mod coordinator {
    use super::sol;

    sol! {
        function initialize(address owner, address churnApprover, address ejector, uint256 pausedStatus, address avs);
    }
}

mod service {
    use super::sol;

    sol! {
        function initialize(address owner, address rewardsInitiator);
    }
}

mod tasks {
    use super::sol;

    sol! {
        function initialize(address aggregator, address generator, address owner);
    }
}

/// The task manager refuses a later response. Test chains make ten blocks a second, however slow the machine is.
const RESPONSE_WINDOW_BLOCKS: u32 = 1_000_000;

/// A quorum of the AVS. An operator's stake in the quorum is its delegated tokens times `multiplier`, divided by 10^18.
#[derive(Clone, Copy, Debug)]
pub struct Quorum {
    pub multiplier: u128,
    pub minimum_stake: u128,
}

/// The middleware's contracts for one AVS.
#[derive(Clone, Copy, Debug)]
pub struct Middleware {
    pub coordinator: Address,
    pub service_manager: Address,
    /// `SquaringTask` of `eigenlayer-contract-deployer`: a `BLSSignatureChecker` that takes answers from one account.
    pub task_manager: Address,
}

impl Middleware {
    /// Deploys an AVS with these quorums. Only the deploying account may create tasks and send answers.
    #[eigenshift_env::boxed]
    pub async fn deploy(deployer: &Deployer<'_>, core: &Core, quorums: &[Quorum]) -> Result<Self, DeployError> {
        let owner = deployer.owner.wallet.address();
        let (service_manager, task_manager, coordinator) =
            (deployer.proxy().await?, deployer.proxy().await?, deployer.proxy().await?);
        let stakes = deployer.proxy().await?;
        let keys = deployer.proxy().await?;
        let indices = deployer.proxy().await?;
        let sockets = deployer.proxy().await?;

        let arguments = (coordinator, core.delegation, core.avs_directory, core.allocations);
        let new = deployer.create("middleware/StakeRegistry", &[], arguments).await?;
        deployer.fill(stakes, new, None).await?;
        for (proxy, name) in [
            (keys, "middleware/BLSApkRegistry"),
            (indices, "middleware/IndexRegistry"),
            (sockets, "middleware/SocketRegistry"),
        ] {
            let new = deployer.create(name, &[], (coordinator,)).await?;
            deployer.fill(proxy, new, None).await?;
        }

        let libraries = [
            ("QuorumBitmapHistoryLib", deployer.create("middleware/QuorumBitmapHistoryLib", &[], ()).await?),
            ("SignatureCheckerLib", deployer.create("middleware/SignatureCheckerLib", &[], ()).await?),
        ];
        let arguments = (stakes, keys, indices, sockets, core.allocations, core.pauser, "1.3.1".to_owned());
        let new = deployer.create("middleware/SlashingRegistryCoordinator", &libraries, arguments).await?;
        let initialize = coordinator::initializeCall {
            owner,
            churnApprover: owner,
            ejector: owner,
            pausedStatus: U256::ZERO,
            avs: service_manager,
        };
        deployer.fill(coordinator, new, Some(initialize.abi_encode())).await?;

        let arguments =
            (core.avs_directory, coordinator, stakes, Address::ZERO, task_manager, core.permissions, core.allocations);
        let new = deployer.create("middleware/SquaringServiceManager", &[], arguments).await?;
        let initialize = service::initializeCall { owner, rewardsInitiator: owner };
        deployer.fill(service_manager, new, Some(initialize.abi_encode())).await?;
        let new = deployer.create("middleware/SquaringTask", &[], (coordinator, RESPONSE_WINDOW_BLOCKS)).await?;
        let initialize = tasks::initializeCall { aggregator: owner, generator: owner, owner };
        deployer.fill(task_manager, new, Some(initialize.abi_encode())).await?;

        let avs = service_manager;
        // The service manager allows the owner and the coordinator to call these functions of the allocation manager
        // for the AVS.
        for (appointee, selector) in [
            (owner, abi::setAVSRegistrarCall::SELECTOR),
            (owner, abi::updateAVSMetadataURICall::SELECTOR),
            (coordinator, abi::createOperatorSetsCall::SELECTOR),
        ] {
            let selector = FixedBytes(selector);
            deployer.send(avs, &abi::setAppointeeCall { appointee, target: core.allocations, selector }).await?;
        }
        let uri = "https://avs.example".to_owned();
        deployer.send(core.allocations, &abi::updateAVSMetadataURICall { avs, uri }).await?;
        deployer.send(core.allocations, &abi::setAVSRegistrarCall { avs, registrar: coordinator }).await?;
        for quorum in quorums {
            let call = abi::createTotalDelegatedStakeQuorumCall {
                params: abi::OperatorSetParam {
                    maxOperatorCount: 200,
                    kickBIPsOfOperatorStake: 15_000,
                    kickBIPsOfTotalStake: 100,
                },
                minimumStake: U96::from(quorum.minimum_stake),
                strategies: vec![abi::StrategyParams {
                    strategy: core.strategy,
                    multiplier: U96::from(quorum.multiplier),
                }],
            };
            deployer.send(coordinator, &call).await?;
        }
        Ok(Self { coordinator, service_manager, task_manager })
    }

    /// Makes an account an operator with this many tokens, and registers it for quorums.
    #[eigenshift_env::boxed]
    pub async fn enrol(
        &self,
        core: &Core,
        operator: &Setup<'_>,
        key: &SecretKey,
        tokens: u128,
        quorums: &[u8],
    ) -> Result<(), DeployError> {
        core.deposit(operator, tokens).await?;
        let head = operator.chain.head().await?.block.hash;
        let coordinator = Coordinator::find(operator.chain, self.coordinator, head).await?;
        operator.run(&coordinator.become_operator("")).await?;
        let register = coordinator.register(operator.wallet.address(), key, "", quorums).await?;
        operator.run(&register).await?;
        Ok(())
    }
}
