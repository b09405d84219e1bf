//! Reads a snapshot of what a launch has done so far.

use std::collections::BTreeSet;

use alloy_sol_types::{SolCall, sol};
use eigenshift_artifact::Artifact;
use eigenshift_chain::{Chain, Elsewhere, Error, EthereumChain, TransactionRequest};
use eigenshift_env::files::file_error;
use eigenshift_types::{Address, B256, U256};

use super::admission::Standing;
use super::constructor::{self, Words};
use super::factory::Deployment;
use super::stake::{self, Home};
use crate::calls as abi;
use crate::create2::FACTORY;
use crate::file::{EigenLayer, Operator};
use crate::lock::Contract;
use crate::simulation::try_read;
use crate::team::read;
use crate::{Lock, Step, Team, TeamError};

sol! {
    // The table checkers.
    function verifier() returns (address);

    // `Registrar`.
    function operatorSetId() returns (uint32);
}

#[derive(Clone, Debug)]
pub(super) struct State {
    /// `None` for `operator-registry`.
    pub(super) set: Option<SetState>,
    pub(super) checker: Deployment,
    /// Only if the checker is a follower.
    pub(super) home: Option<Home>,
    /// The transfers that a stake registry's refunds lack.
    pub(super) funding: Vec<Step>,
    /// `None` if the launch file names none.
    pub(super) contract: Option<Deployment>,
    /// What `contract` is compiled from. `None` if that is not the launch file's present artifact.
    pub(super) artifact: Option<Artifact>,
    pub(super) operators: Vec<(Operator, Standing)>,
    /// Ids of the chains that lack the CREATE2 factory.
    pub(super) without_factory: Vec<u64>,
    /// The lock's keys whose contracts are deployed, but would have another address today.
    pub(super) kept: Vec<&'static str>,
}

/// Who can slash.
#[derive(Clone, Debug)]
pub(super) enum Slashing {
    /// Before core 1.9, and until a set from then is migrated: the AVS's account, and these appointees.
    Appointees(Vec<Address>),
    /// Only this account. Zero while the set does not exist.
    Exclusive(Address),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Reservation {
    pub(super) calculator: Address,
    pub(super) staleness_seconds: u32,
}

#[derive(Clone, Debug)]
pub(super) struct SetState {
    pub(super) allocations: Address,
    pub(super) keys: Address,
    pub(super) permissions: Address,
    pub(super) registrar: Deployment,
    /// The registrar that `AllocationManager` calls. By default, the AVS's own address.
    pub(super) active_registrar: Address,
    /// Whether the owner has any operator set.
    pub(super) has_sets: bool,
    pub(super) has_metadata: bool,
    /// `None` while the set does not exist.
    pub(super) strategies: Option<Vec<Address>>,
    pub(super) curve: u8,
    pub(super) slashing: Slashing,
    /// The launch file's strategies that are not whitelisted.
    pub(super) unlisted: Vec<Address>,
    pub(super) deallocation_blocks: u32,
    /// The set's members, together with the launch file's operators.
    pub(super) members: usize,
    /// `None` for `stake-registry`.
    pub(super) tables: Option<TableState>,
}

#[derive(Clone, Debug)]
pub(super) struct TableState {
    pub(super) reservation: Option<Reservation>,
    pub(super) cadence_seconds: u32,
    /// The verifier that receives this scheme's tables on the AVS's chain. `None` if that chain is no destination.
    pub(super) destination: Option<Address>,
    /// The verifier of the checker, if that is deployed.
    pub(super) checker_verifier: Option<Address>,
}

impl State {
    pub(super) async fn read(team: &Team, lock: &Lock) -> Result<Self, TeamError> {
        let file = &team.file;
        let mut kept = Vec::new();
        let derived = Deployment::checker(file)?;
        let (checker, home) = if file.has_follower() {
            let (follower, home) = stake::locate_follower(team, lock, derived, &mut kept).await?;
            (follower, Some(home))
        } else {
            (locate(&team.chain, lock, Contract::Checker, derived, &mut kept).await?, None)
        };
        let funding = stake::funding_steps(team, checker.address, home.as_ref()).await?;
        let (contract, artifact) = locate_contract(team, lock, checker.address, &mut kept).await?;
        let has_fees = artifact.as_ref().is_some_and(|artifact| artifact.abi.function("setRefundable").is_some());
        let set = match &file.eigenlayer {
            Some(eigenlayer) => Some(SetState::read(team, eigenlayer, lock, &checker, &mut kept).await?),
            None => None,
        };
        let deployed = |deployment: &Deployment| deployment.exists().then_some(deployment.address);
        let allowlist = deployed(set.as_ref().map_or(&checker, |set| &set.registrar));
        let deployed_contract = contract.as_ref().and_then(deployed);
        let mut operators = Vec::new();
        for entry in &file.operators {
            let mut standing = Standing::read(team, allowlist, deployed_contract, entry).await?;
            standing.lacks_refunds |= deployed_contract.is_none() && has_fees;
            operators.push((*entry, standing));
        }
        let mut without_factory = Vec::new();
        for chain in team.chains() {
            if !chain.has_code(FACTORY).await? {
                without_factory.push(chain.chain_id());
            }
        }
        Ok(Self { set, checker, home, funding, contract, artifact, operators, without_factory, kept })
    }

    /// Returns the contracts that are still to be deployed.
    pub(super) fn pending(&self) -> Vec<(Contract, Address)> {
        let all = [
            (Contract::Registrar, self.set.as_ref().map(|set| &set.registrar)),
            (Contract::Checker, Some(&self.checker)),
            (Contract::ServiceManager, self.contract.as_ref()),
        ];
        all.into_iter()
            .filter_map(|(contract, found)| {
                found.filter(|found| !found.exists()).map(|found| (contract, found.address))
            })
            .collect()
    }

    /// Returns the `StakeRegistry` of a follower, or else the checker.
    pub(super) fn registry(&self) -> Address {
        self.home.as_ref().map_or(&self.checker, |home| &home.registry).address
    }

    /// Returns the contract that decides who may register.
    pub(super) fn allowlist(&self) -> &Deployment {
        self.set.as_ref().map_or(&self.checker, |set| &set.registrar)
    }
}

/// Returns the newest of the lock's addresses for a contract that has code.
pub(super) async fn recorded(chain: &EthereumChain, lock: &Lock, contract: Contract) -> Result<Option<Address>, Error> {
    for address in lock.candidates(contract) {
        if chain.has_code(address).await? {
            return Ok(Some(address));
        }
    }
    Ok(None)
}

/// Prefers a recorded address that has code.
pub(super) async fn locate(
    chain: &EthereumChain,
    lock: &Lock,
    contract: Contract,
    derived: Deployment,
    kept: &mut Vec<&'static str>,
) -> Result<Deployment, Error> {
    if let Some(address) = recorded(chain, lock, contract).await? {
        if address != derived.address {
            kept.push(contract.key());
        }
        return Ok(Deployment::existing(address));
    }
    Ok(if chain.has_code(derived.address).await? { Deployment::existing(derived.address) } else { derived })
}

/// Returns the team's contract, and the artifact if the contract is compiled from that.
pub(super) async fn locate_contract(
    team: &Team,
    lock: &Lock,
    checker: Address,
    kept: &mut Vec<&'static str>,
) -> Result<(Option<Deployment>, Option<Artifact>), TeamError> {
    let file = &team.file;
    if let Some(address) = file.contract.address {
        require_code(&team.chain, "contract.address", address).await?;
        return Ok((Some(Deployment::existing(address)), None));
    }
    let Some(artifact) = team.artifact() else { return Ok((None, None)) };
    let derive = || -> Result<(Deployment, Artifact), TeamError> {
        let artifact = artifact?;
        let code = artifact.bytecode()?;
        let arguments =
            constructor::encode(&artifact.abi, &file.contract.arguments, Words { checker, owner: file.owner });
        let arguments = arguments.map_err(|why| TeamError::Artifact(file_error(&artifact.path, why)))?;
        Ok((Deployment::new(file, &code, &arguments), artifact))
    };
    match derive() {
        Ok((derived, artifact)) => {
            let address = derived.address;
            let located = locate(&team.chain, lock, Contract::ServiceManager, derived, kept).await?;
            let artifact = (located.address == address).then_some(artifact);
            Ok((Some(located), artifact))
        }
        Err(error) => {
            // A deployed contract needs no artifact, and a fresh checkout has none.
            if let Some(address) = recorded(&team.chain, lock, Contract::ServiceManager).await? {
                return Ok((Some(Deployment::existing(address)), None));
            }
            Err(error)
        }
    }
}

async fn require_code(chain: &EthereumChain, key: &'static str, address: Address) -> Result<(), TeamError> {
    if chain.has_code(address).await? { Ok(()) } else { Err(TeamError::NoCode { key, address }) }
}

impl SetState {
    async fn read(
        team: &Team,
        eigenlayer: &EigenLayer,
        lock: &Lock,
        checker: &Deployment,
        kept: &mut Vec<&'static str>,
    ) -> Result<Self, TeamError> {
        let source = &team.source;
        let avs = team.file.owner;
        let id = eigenlayer.operator_set;
        let set = || abi::OperatorSet { avs, id };
        if let Some(coordinator) = eigenlayer.rewards_coordinator {
            require_code(source, "eigenlayer.rewards-coordinator", coordinator).await?;
        }
        let at = source.head().await?.block.hash;
        let (allocations, keys) = core_contracts(source, eigenlayer, at).await?;
        let permissions = read(source, allocations, &abi::permissionControllerCall {}, at).await?;
        let active_registrar = read(source, allocations, &abi::getAVSRegistrarCall { avs }, at).await?;
        let is_reused =
            eigenlayer.reuse_set && try_read(source, active_registrar, &operatorSetIdCall {}, at).await? == Some(id);
        let registrar = match is_reused {
            true => Deployment::existing(active_registrar),
            false => Deployment::registrar(&team.file, allocations, keys, id)?,
        };

        let mut strategies = None;
        if read(source, allocations, &abi::isOperatorSetCall { set: set() }, at).await? {
            strategies =
                Some(read(source, allocations, &abi::getStrategiesInOperatorSetCall { set: set() }, at).await?);
        }
        let slashing = match try_read(source, allocations, &abi::getSlasherCall { set: set() }, at).await? {
            Some(slasher) if strategies.is_none() || !slasher.is_zero() => Slashing::Exclusive(slasher),
            // An older set has no slasher until somebody migrates it, which chooses its first appointee, or else the AVS.
            _ => {
                let selector = abi::slashOperatorCall::SELECTOR.into();
                let call = abi::getAppointeesCall { account: avs, target: allocations, selector };
                Slashing::Appointees(read(source, permissions, &call, at).await?)
            }
        };
        let tables = match eigenlayer.registry {
            Some(registry) => Some(TableState::read(team, registry, set(), checker, at).await?),
            None => None,
        };
        let mut members =
            BTreeSet::from_iter(read(source, allocations, &abi::getMembersCall { set: set() }, at).await?);
        members.extend(team.file.operators.iter().map(|entry| entry.address));
        let has_metadata = strategies.is_some() || has_metadata(source, allocations, avs, &slashing).await?;
        Ok(Self {
            allocations,
            keys,
            permissions,
            registrar: locate(source, lock, Contract::Registrar, registrar, kept).await?,
            active_registrar,
            has_sets: !read(source, allocations, &abi::getOperatorSetCountCall { avs }, at).await?.is_zero(),
            has_metadata,
            strategies,
            curve: read(source, keys, &abi::getOperatorSetCurveTypeCall { set: set() }, at).await?,
            slashing,
            unlisted: unlisted(source, allocations, &eigenlayer.strategies, at).await?,
            deallocation_blocks: read(source, allocations, &abi::DEALLOCATION_DELAYCall {}, at).await?,
            members: members.len(),
            tables,
        })
    }
}

/// Returns the allocation manager and the key registrar.
async fn core_contracts(
    source: &EthereumChain,
    eigenlayer: &EigenLayer,
    at: B256,
) -> Result<(Address, Address), TeamError> {
    if let Some(registry) = eigenlayer.registry {
        require_code(source, "eigenlayer.registry", registry).await?;
        let allocations = read(source, registry, &abi::allocationManagerCall {}, at).await?;
        return Ok((allocations, read(source, registry, &abi::keyRegistrarCall {}, at).await?));
    }
    let allocations = eigenlayer.allocation_manager.unwrap_or_default();
    let keys = eigenlayer.key_registrar.unwrap_or_default();
    require_code(source, "eigenlayer.allocation-manager", allocations).await?;
    require_code(source, "eigenlayer.key-registrar", keys).await?;
    if try_read(source, keys, &abi::allocationManagerCall {}, at).await? != Some(allocations) {
        return Err(TeamError::KeyRegistrar(keys));
    }
    Ok((allocations, keys))
}

impl TableState {
    async fn read(
        team: &Team,
        registry: Address,
        set: abi::OperatorSet,
        checker: &Deployment,
        at: B256,
    ) -> Result<Self, Error> {
        let source = &team.source;
        let set = || set.clone();
        let mut reservation = None;
        if read(source, registry, &abi::hasActiveGenerationReservationCall { set: set() }, at).await? {
            let calculator = read(source, registry, &abi::getOperatorTableCalculatorCall { set: set() }, at).await?;
            let config = read(source, registry, &abi::getOperatorSetConfigCall { set: set() }, at).await?;
            reservation = Some(Reservation { calculator, staleness_seconds: config.maxStalenessPeriod });
        }
        let avs_at = team.chain.head().await?.block.hash;
        Ok(Self {
            reservation,
            cadence_seconds: read(source, registry, &abi::getTableUpdateCadenceCall {}, at).await?,
            destination: destination(team, registry, at, avs_at).await?,
            checker_verifier: try_read(&team.chain, checker.address, &verifierCall {}, avs_at).await?,
        })
    }
}

/// `AllocationManager` has no getter for this, but creates no sets for an AVS without metadata, not even none.
async fn has_metadata(
    source: &EthereumChain,
    allocations: Address,
    avs: Address,
    slashing: &Slashing,
) -> Result<bool, Error> {
    // Core 1.9 has deprecated the overload without a slasher.
    let data = match slashing {
        Slashing::Appointees(_) => abi::createOperatorSetsCall { avs, params: Vec::new() }.abi_encode(),
        Slashing::Exclusive(_) => abi::with_slasher::createOperatorSetsCall { avs, params: Vec::new() }.abi_encode(),
    };
    match source.prepare(&Elsewhere(avs), &TransactionRequest::call(allocations, data), 0, 0).await {
        // These come after the simulation.
        Ok(_) | Err(Error::Signer(_) | Error::NoFunds { .. } | Error::FeeTooHigh { .. }) => Ok(true),
        // Publishing it twice does no harm.
        Err(Error::Reverted(_) | Error::Refused { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn unlisted(
    source: &EthereumChain,
    allocations: Address,
    strategies: &[Address],
    at: B256,
) -> Result<Vec<Address>, Error> {
    let delegation = read(source, allocations, &abi::delegationCall {}, at).await?;
    let manager = read(source, delegation, &abi::strategyManagerCall {}, at).await?;
    let mut unlisted = Vec::new();
    for &strategy in strategies {
        if !read(source, manager, &abi::strategyIsWhitelistedForDepositCall { strategy }, at).await? {
            unlisted.push(strategy);
        }
    }
    Ok(unlisted)
}

async fn destination(team: &Team, registry: Address, at: B256, avs_at: B256) -> Result<Option<Address>, Error> {
    let chains = read(&team.source, registry, &abi::getSupportedChainsCall {}, at).await?;
    let position = chains.ids.iter().position(|id| *id == U256::from(team.file.chain_id));
    let Some(&updater) = position.and_then(|position| chains.updaters.get(position)) else { return Ok(None) };
    let call = abi::getCertificateVerifierCall { curve: abi::curve(team.file.registry_kind) };
    try_read(&team.chain, updater, &call, avs_at).await
}
