//! EigenLayer as a team finds it on a public network: the core, operator tables, a table calculator and the rewards coordinator.

use alloy_primitives::{Address, B256, Bytes, U256};
use alloy_sol_types::{SolCall, SolEvent, SolValue, sol};
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::registry::table::{self, SetTable};
use eigenshift_chain::{Chain, LogFilter};
use eigenshift_types::TableRegistry;

use crate::DeployError;
use crate::code::Deployer;
use crate::tables::{Source, Verifier, transport};

const CALCULATOR: &str = include_str!("../contracts/out/SummingCalculator.json");

const DAY_SECONDS: u32 = 86_400;
/// As on Ethereum: 14 days.
const DEALLOCATION_DELAY_BLOCKS: u32 = 100_800;
/// The operator's share of a reward, as on Ethereum: 10 %.
const DEFAULT_SPLIT_BIPS: u16 = 1_000;

sol! {
    struct CoordinatorParams {
        address delegation;
        address strategies;
        address allocations;
        address pauser;
        address permissions;
        uint32 interval;
        uint32 maxDuration;
        uint32 maxRetroactiveLength;
        uint32 maxFutureLength;
        uint32 genesis;
        string version;
    }
    struct Approval { bytes signature; uint256 expiry; }

    event OperatorRegistered(address indexed operator, address delegationApprover);

    function initialize(address owner, uint256 paused, address updater, uint32 activationDelay, uint16 defaultSplitBips);
    function addChainIDsToWhitelist(uint256[] chainIds, address[] updaters);
    function pauseAll();
    function delegateTo(address operator, Approval approval, bytes32 salt);
}

/// One chain is both the source and the destination of operator tables. The deploying account may submit reward roots.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    pub source: Source,
    pub verifier: Verifier,
    /// The table calculator for both kinds of keys.
    pub calculator: Address,
    /// `RewardsCoordinator`.
    pub rewards: Address,
}

impl Network {
    /// Unlike on Ethereum, a new operator can allocate stake at once.
    #[eigenshift_env::boxed]
    pub async fn deploy(deployer: &Deployer<'_>) -> Result<Self, DeployError> {
        let source = Source::deploy_with(deployer, [DEALLOCATION_DELAY_BLOCKS, 0]).await?;
        let verifier = Verifier::deploy(deployer).await?;
        let core = source.core;
        let chain_id = U256::from(deployer.owner.chain.chain_id());
        let whitelist = addChainIDsToWhitelistCall { chainIds: vec![chain_id], updaters: vec![verifier.updater] };
        deployer.send(source.registry, &whitelist).await?;
        let calculator =
            deployer.owner.deploy(CALCULATOR, &(core.allocations, source.keys).abi_encode_params()).await?;

        let params = CoordinatorParams {
            delegation: core.delegation,
            strategies: core.strategies,
            allocations: core.allocations,
            pauser: core.pauser,
            permissions: core.permissions,
            interval: DAY_SECONDS,
            maxDuration: 70 * DAY_SECONDS,
            maxRetroactiveLength: 168 * DAY_SECONDS,
            maxFutureLength: 30 * DAY_SECONDS,
            genesis: 0,
            version: "1.3.0".to_owned(),
        };
        let rewards = deployer.proxy().await?;
        let implementation = deployer.create("middleware/RewardsCoordinator", &[], (params,)).await?;
        let owner = deployer.owner.wallet.address();
        let initialize = initializeCall {
            owner,
            paused: U256::ZERO,
            updater: owner,
            activationDelay: 0,
            defaultSplitBips: DEFAULT_SPLIT_BIPS,
        };
        deployer.fill(rewards, implementation, Some(initialize.abi_encode())).await?;
        Ok(Self { source, verifier, calculator, rewards })
    }

    /// Returns the section `[eigenlayer]` of a launch file for this network.
    #[must_use]
    pub fn launch_section(&self, chain_id: u64, is_ecdsa: bool) -> String {
        let verifier = if is_ecdsa { self.verifier.for_ecdsa() } else { self.verifier };
        format!(
            "[eigenlayer]\nchain-id = {chain_id}\nmetadata-url = \"https://example.org/avs.json\"\nslasher = \"none\"\n\
             strategies = [\"{}\"]\nregistry = \"{}\"\ncalculator = \"{}\"\nverifier = \"{}\"\nrewards-coordinator = \"{}\"\n",
            self.source.core.strategy, self.source.registry, self.calculator, verifier.verifier, self.rewards
        )
    }

    /// Does the same for a `StakeRegistry`, in which stake counts at once.
    #[must_use]
    pub fn stake_section(&self, chain_id: u64) -> String {
        let Source { core, keys, .. } = self.source;
        format!(
            "[eigenlayer]\nchain-id = {chain_id}\nmetadata-url = \"https://example.org/avs.json\"\nslasher = \"none\"\n\
             strategies = [\"{}\"]\nmin-stake = \"1 ether\"\nwarm-up = \"0s\"\nallocation-manager = \"{}\"\nkey-registrar = \"{keys}\"\n",
            core.strategy, core.allocations
        )
    }

    /// Pauses the multichain contracts, as ELIP-020 proposes. `owner` has deployed them.
    pub async fn pause_tables(&self, owner: &Setup<'_>) -> Result<(), DeployError> {
        for contract in [self.source.registry, self.verifier.updater] {
            owner.send(contract, pauseAllCall {}.abi_encode()).await?;
        }
        Ok(())
    }

    /// Computes the table of every operator set, as of the newest block.
    pub async fn tables(&self, chain: &dyn Chain) -> Result<Vec<SetTable>, DeployError> {
        let head = chain.head().await?.block.hash;
        Ok(table::all(chain, self.source.registry, head).await?)
    }

    /// Transports the table of every operator set.
    pub async fn transport(&self, sender: &Setup<'_>) -> Result<(), DeployError> {
        // The updater selects the verifier by the table's kind of keys.
        let set = |table: &SetTable| TableRegistry {
            registry: self.source.registry,
            verifier: self.verifier.verifier,
            avs: table.avs,
            id: table.id,
        };
        let sets: Vec<TableRegistry> = self.tables(sender.chain).await?.iter().map(set).collect();
        transport(sender.chain, &sets, &[(sender, self.verifier)]).await.map(drop)
    }

    /// Returns the accounts that became operators in these blocks.
    pub async fn new_operators(&self, chain: &dyn Chain, from: u64, to: u64) -> Result<Vec<Address>, DeployError> {
        let topics0 = vec![OperatorRegistered::SIGNATURE_HASH];
        let logs = chain.logs(&LogFilter { address: self.source.core.delegation, topics0, from, to }).await?;
        Ok(logs.iter().filter_map(|log| log.topics.get(1).copied().map(Address::from_word)).collect())
    }

    /// Has a new staker deposit tokens, and delegate them to an operator.
    pub async fn delegate(&self, staker: &Setup<'_>, operator: Address, tokens: u128) -> Result<(), DeployError> {
        self.source.core.deposit(staker, tokens).await?;
        let approval = Approval { signature: Bytes::new(), expiry: U256::ZERO };
        staker
            .send(self.source.core.delegation, delegateToCall { operator, approval, salt: B256::ZERO }.abi_encode())
            .await?;
        Ok(())
    }
}
