//! EigenLayer's core: who delegates how much to whom, and what operators allocate to an AVS.

use alloy_primitives::{Address, U256};
use alloy_sol_types::{SolCall, sol};

use crate::DeployError;
use crate::code::{Deployer, NOBODY};

mod with_owner {
    use super::sol;

    sol! {
        function initialize(address owner, uint256 pausedStatus);
    }
}

mod with_factory {
    use super::sol;

    sol! {
        function initialize(address owner, address whitelister, uint256 pausedStatus);
    }
}

mod without_owner {
    use super::sol;

    sol! {
        function initialize(uint256 pausedStatus);
    }
}

mod with_token {
    use super::sol;

    sol! {
        function initialize(address token);
        function addStrategiesToDepositWhitelist(address[] strategies);
    }
}

/// The version with operator tables.
pub(crate) const VERSION: &str = "1.8.1";

/// The core contracts.
#[derive(Clone, Copy, Debug)]
pub struct Core {
    pub delegation: Address,
    pub strategies: Address,
    pub allocations: Address,
    pub permissions: Address,
    /// Zero in the version with operator tables, which does not need it.
    pub avs_directory: Address,
    pub pauser: Address,
    /// The strategy into which [`Core::deposit`] puts tokens.
    pub strategy: Address,
    /// The strategy's token. Everybody may mint it.
    pub token: Address,
}

impl Core {
    /// Deploys the version that the middleware 1.3.1 was made for.
    #[eigenshift_env::boxed]
    pub async fn deploy(deployer: &Deployer<'_>) -> Result<Self, DeployError> {
        let owner = deployer.owner.wallet.address();
        let version = "1.3.0".to_owned();
        let delegation = deployer.proxy().await?;
        let strategies = deployer.proxy().await?;
        let allocations = deployer.proxy().await?;
        let avs_directory = deployer.proxy().await?;
        let pauser = deployer.create("middleware/PauserRegistry", &[], (vec![owner], owner)).await?;
        let permissions = deployer.create("middleware/PermissionController", &[], (version.clone(),)).await?;
        let paused = U256::ZERO;
        let initialize = with_owner::initializeCall { owner, pausedStatus: paused }.abi_encode();

        // The delegation manager asks the pod manager for the shares of every operator.
        let pods = deployer
            .create("middleware/EigenPodManager", &[], (NOBODY, NOBODY, delegation, pauser, version.clone()))
            .await?;
        let arguments = (strategies, pods, allocations, pauser, permissions, 0_u32, version.clone());
        let new = deployer.create("middleware/DelegationManager", &[], arguments).await?;
        deployer.fill(delegation, new, Some(initialize.clone())).await?;
        let new = deployer.create("middleware/AVSDirectory", &[], (delegation, pauser, version.clone())).await?;
        deployer.fill(avs_directory, new, Some(initialize.clone())).await?;
        let arguments = (delegation, pauser, permissions, 0_u32, 0_u32, version.clone());
        let new = deployer.create("middleware/AllocationManager", &[], arguments).await?;
        deployer.fill(allocations, new, Some(initialize)).await?;
        let new = deployer.create("middleware/StrategyManager", &[], (delegation, pauser, version.clone())).await?;
        let initialize = with_factory::initializeCall { owner, whitelister: owner, pausedStatus: paused };
        deployer.fill(strategies, new, Some(initialize.abi_encode())).await?;

        let token = deployer.create("core/MockERC20", &[], ()).await?;
        let strategy = Address::ZERO;
        let core = Self { delegation, strategies, allocations, permissions, avs_directory, pauser, strategy, token };
        core.with_strategy(deployer).await
    }

    /// Deploys the version with operator tables. `delays` are the blocks until an operator that has left a set can join it again, and until
    /// an operator's allocation delay is in force.
    #[eigenshift_env::boxed]
    pub async fn deploy_for_tables(deployer: &Deployer<'_>, delays: [u32; 2]) -> Result<Self, DeployError> {
        let owner = deployer.owner.wallet.address();
        let version = VERSION.to_owned();
        let (delegation, strategies, allocations) =
            (deployer.proxy().await?, deployer.proxy().await?, deployer.proxy().await?);
        let pauser = deployer.create("middleware/PauserRegistry", &[], (vec![owner], owner)).await?;
        let permissions = deployer.create("core/PermissionController", &[], (version.clone(),)).await?;
        let paused = U256::ZERO;
        let initialize = without_owner::initializeCall { pausedStatus: paused }.abi_encode();

        let pods =
            deployer.create("core/EigenPodManager", &[], (NOBODY, NOBODY, delegation, pauser, version.clone())).await?;
        let [leaving, setting] = delays;
        let arguments = (strategies, pods, allocations, pauser, permissions, leaving, version.clone());
        let new = deployer.create("core/DelegationManager", &[], arguments).await?;
        deployer.fill(delegation, new, Some(initialize.clone())).await?;
        let arguments = (delegation, NOBODY, pauser, permissions, leaving, setting, version.clone());
        let new = deployer.create("core/AllocationManager", &[], arguments).await?;
        deployer.fill(allocations, new, Some(initialize)).await?;
        let new = deployer.create("core/StrategyManager", &[], (allocations, delegation, pauser, version)).await?;
        let initialize = with_factory::initializeCall { owner, whitelister: owner, pausedStatus: paused };
        deployer.fill(strategies, new, Some(initialize.abi_encode())).await?;

        let token = deployer.create("core/MockERC20", &[], ()).await?;
        let avs_directory = Address::ZERO;
        let strategy = Address::ZERO;
        let core = Self { delegation, strategies, allocations, permissions, avs_directory, pauser, strategy, token };
        core.with_strategy(deployer).await
    }

    /// Adds a strategy for the token. [`Core::deposit`] of the result puts tokens into it.
    #[eigenshift_env::boxed]
    pub async fn with_strategy(self, deployer: &Deployer<'_>) -> Result<Self, DeployError> {
        let strategy = deployer.proxy().await?;
        let arguments = (self.strategies, self.pauser, VERSION.to_owned());
        let new = deployer.create("middleware/StrategyBase", &[], arguments).await?;
        let initialize = with_token::initializeCall { token: self.token };
        deployer.fill(strategy, new, Some(initialize.abi_encode())).await?;
        let allowed = with_token::addStrategiesToDepositWhitelistCall { strategies: vec![strategy] };
        deployer.send(self.strategies, &allowed).await?;
        Ok(Self { strategy, ..self })
    }

    /// Gives an account tokens, and deposits them. They are the operator's stake once it has registered with
    /// EigenLayer.
    pub async fn deposit(
        &self,
        operator: &eigenshift_chain::deploy::Setup<'_>,
        amount: u128,
    ) -> Result<(), DeployError> {
        sol! {
            function mint(address account, uint256 amount);
            function approve(address spender, uint256 amount);
            function depositIntoStrategy(address strategy, address token, uint256 amount);
        }
        let account = operator.wallet.address();
        let amount = U256::from(amount);
        let calls = [
            (self.token, mintCall { account, amount }.abi_encode()),
            (self.token, approveCall { spender: self.strategies, amount }.abi_encode()),
            (
                self.strategies,
                depositIntoStrategyCall { strategy: self.strategy, token: self.token, amount }.abi_encode(),
            ),
        ];
        for (to, data) in calls {
            operator.send(to, data).await?;
        }
        Ok(())
    }
}
