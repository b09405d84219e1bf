//! Reads a launched AVS's operators, at one block of each chain.

use std::collections::BTreeSet;
use std::path::Path;

use alloy_sol_types::SolCall;
use eigenshift_bls::Curve;
use eigenshift_chain::registry::follower::abi::{isRegisteredCall, termsCall};
use eigenshift_chain::registry::snapshots::State;
use eigenshift_chain::registry::snapshots::abi::standingCall;
use eigenshift_chain::registry::table::{self, Table};
use eigenshift_chain::registry::waits::{Allocations, Wait};
use eigenshift_chain::registry::{self, MAX_OPERATORS};
use eigenshift_chain::{Chain, Error, EthereumChain, Header};
use eigenshift_engine::avs::confirmations::for_contract;
use eigenshift_engine::logic::base::Binding;
use eigenshift_env::files::file_error;
use eigenshift_ledger::Settings;
use eigenshift_service::block_time::BlockTime;
use eigenshift_service::config::ClusterConfig;
use eigenshift_types::avs_base::{avsSchemaOfCall, responseWindowCall};
use eigenshift_types::{Address, B256, Quorums, Registry, Stake, StakeSet, TableRegistry};

use super::rough_duration;
use super::weights::Weights;
use crate::abi::{Fees, Registrar, TeamRegistry};
use crate::calls as abi;
use crate::simulation::try_read;
use crate::team::read;
use crate::{Lock, Team, TeamError, launch};

/// Operators register on Ethereum.
const SOURCE_BLOCK_SECONDS: u64 = 12;

pub(crate) struct Snapshot<'a> {
    pub team: &'a Team,
    pub head: Header,
    pub source_head: Header,
    /// Of the AVS's chain.
    pub block_time: Option<BlockTime>,
    pub checker: Address,
    pub service_manager: Address,
    /// `None` for `operator-registry`.
    pub set: Option<SetContracts>,
    /// Only for `stake-registry`.
    pub stake: Option<State>,
}

/// An operator set, and its contracts on the chain where operators register.
#[derive(Clone, Copy)]
pub(crate) struct SetContracts {
    pub contracts: TableRegistry,
    pub registrar: Address,
    pub allocation_manager: Address,
    key_registrar: Address,
    /// `None` for `stake-registry`.
    calculator: Option<Address>,
}

/// The verifier's newest table.
pub(crate) struct Newest {
    /// 0 before the first table.
    pub time: u32,
    /// `None` if there is none, or if it is empty.
    pub table: Option<Table>,
    /// `None` if the source chain's endpoint has pruned the state from which the table was computed.
    pub operators: Option<BTreeSet<Address>>,
    /// Whether the checker refuses older tables for new questions.
    pub is_noted: bool,
}

/// Like [`read`], but returns `None` if the account lacks the function.
pub(crate) async fn probe<C: SolCall>(
    chain: &EthereumChain,
    to: Address,
    call: &C,
    at: B256,
) -> Result<Option<C::Return>, Error> {
    match chain.call(to, call.abi_encode().into(), at).await {
        Ok(reply) => Ok(C::abi_decode_returns_validate(&reply).ok()),
        Err(Error::Reverted(_)) => Ok(None),
        // Some endpoints report a revert without data in this way. Only this path needs state overrides.
        Err(Error::Refused { .. }) => try_read(chain, to, call, at).await,
        Err(error) => Err(error),
    }
}

fn abi_set(set: &TableRegistry) -> abi::OperatorSet {
    abi::OperatorSet { avs: set.avs, id: set.id }
}

async fn deployed(chain: &EthereumChain, address: Option<Address>) -> Result<Address, TeamError> {
    let address = address.ok_or(TeamError::NotLaunched)?;
    if chain.has_code(address).await? { Ok(address) } else { Err(TeamError::NotLaunched) }
}

impl<'a> Snapshot<'a> {
    /// Fails with [`TeamError::NotLaunched`] unless the contracts and the operator set exist.
    pub(crate) async fn take(team: &'a Team, lock: &Lock) -> Result<Self, TeamError> {
        let checker = deployed(&team.chain, lock.checker).await?;
        let service_manager = deployed(&team.chain, lock.service_manager.or(team.file.contract.address)).await?;
        let block_time = BlockTime::read(&team.chain).await;
        let head = team.chain.head().await?;
        let source_head = team.source.head().await?;
        let mut snapshot =
            Self { team, head, source_head, block_time, checker, service_manager, set: None, stake: None };
        if let Some(tables) = team.operator_set() {
            let calculator = abi::getOperatorTableCalculatorCall { set: abi_set(&tables) };
            let set = SetContracts {
                contracts: tables,
                registrar: deployed(&team.source, lock.registrar).await?,
                allocation_manager: snapshot.on_source(tables.registry, &abi::allocationManagerCall {}).await?,
                key_registrar: snapshot.on_source(tables.registry, &abi::keyRegistrarCall {}).await?,
                calculator: Some(snapshot.on_source(tables.registry, &calculator).await?),
            };
            if set.calculator == Some(Address::ZERO) {
                return Err(TeamError::NotLaunched);
            }
            snapshot.set = Some(set);
        } else if team.file.eigenlayer.is_some() {
            let follower = team.file.has_follower().then_some(checker);
            let registry = match follower {
                Some(_) => {
                    deployed(&team.source, Some(snapshot.on_chain(checker, &termsCall {}).await?.registry)).await?
                }
                None => checker,
            };
            let set = StakeSet { registry, follower, avs: team.file.owner, id: 0 };
            let state = State::of(&team.source, &team.chain, set).await?;
            let terms = &state.terms;
            snapshot.set = Some(SetContracts {
                contracts: StakeSet { avs: terms.avs, id: terms.operatorSetId, ..set }.contracts(),
                registrar: deployed(&team.source, lock.registrar).await?,
                allocation_manager: terms.allocationManager,
                key_registrar: terms.keyRegistrar,
                calculator: None,
            });
            snapshot.stake = Some(state);
        }
        Ok(snapshot)
    }

    async fn on_source<C: SolCall>(&self, to: Address, call: &C) -> Result<C::Return, Error> {
        read(&self.team.source, to, call, self.source_head.block.hash).await
    }

    async fn on_chain<C: SolCall>(&self, to: Address, call: &C) -> Result<C::Return, Error> {
        read(&self.team.chain, to, call, self.head.block.hash).await
    }

    /// Calls a function that the team's contract may lack.
    pub(crate) async fn ask_contract<C: SolCall>(&self, call: &C) -> Result<Option<C::Return>, Error> {
        probe(&self.team.chain, self.service_manager, call, self.head.block.hash).await
    }

    /// Whether the contract can have mirrors.
    pub(crate) async fn logs_certificates(&self) -> Result<bool, Error> {
        Ok(self.ask_contract(&abi::logsCertificatesCall {}).await? == Some(true))
    }

    pub(crate) async fn binding(&self) -> Result<Binding, Error> {
        // Unlike `Binding::read`, this allows for endpoints that report a revert as a refusal.
        Ok(match self.ask_contract(&avsSchemaOfCall { index: 0 }).await? {
            Some(schema) if schema.needsFinality => Binding::Finality,
            Some(_) => Binding::BlockHash,
            None => Binding::Unbound,
        })
    }

    pub(crate) fn registry(&self) -> Registry {
        match self.set {
            None => Registry::OperatorRegistry(self.checker),
            Some(SetContracts { contracts: TableRegistry { registry, avs, id, .. }, calculator: None, .. }) => {
                let follower = self.team.file.has_follower().then_some(self.checker);
                Registry::StakeRegistry(StakeSet { registry, follower, avs, id })
            }
            Some(set) if self.team.file.registry_kind.is_ecdsa() => Registry::EcdsaOperatorSet(set.contracts),
            Some(set) => Registry::OperatorSet(set.contracts),
        }
    }

    /// Returns the settings that the `[cluster]` of a file gives a new cluster, and its deadline in milliseconds (0 for one attempt).
    pub(crate) async fn planned(
        &self,
        path: &Path,
        cluster: Option<&toml::Table>,
    ) -> Result<(Settings, u64), TeamError> {
        let text = cluster.map(ToString::to_string).unwrap_or_default();
        let mut config: ClusterConfig = eigenshift_config::toml::from_str(&text)
            .map_err(|error| file_error(path, format_args!("in [cluster], {error}")))?;
        if self.ask_contract(&responseWindowCall {}).await?.is_some() {
            config = config.or_confirmations(for_contract(self.team.file.chain_id, self.binding().await?));
        }
        let deadline = config.deadline();
        let settings = config
            .for_chain(self.block_time)
            .settings(self.registry(), Curve::default())
            .map_err(|error| file_error(path, format_args!("in [cluster], {error}")))?;
        let deadline_ms = deadline.millis(&settings);
        Ok((settings, deadline_ms))
    }

    /// Like [`Self::planned`], for the launch file's `[cluster]` as the launch completes it from the contract.
    pub(crate) async fn planned_by_launch(&self) -> Result<(Settings, u64), TeamError> {
        // If the launch refuses the contract, the checklist says why, and an ejection must still work.
        let completed = launch::check_contract(self.team, &[], self.service_manager, self.checker, false).await.ok();
        self.planned(&self.team.path, completed.as_ref().or(self.team.file.cluster.as_ref())).await
    }

    pub(crate) async fn is_allowed(&self, operator: Address) -> Result<bool, Error> {
        match self.set {
            Some(set) => self.on_source(set.registrar, &Registrar::isAllowedCall { operator }).await,
            None => self.on_chain(self.checker, &TeamRegistry::isAllowedCall { operator }).await,
        }
    }

    /// The chain remembers ejections, so they outlast a lost lock. The lock also has those that a Safe has yet to execute.
    pub(crate) async fn is_ejected(&self, lock: &Lock, operator: Address) -> Result<bool, Error> {
        if lock.ejected.contains(&operator) {
            return Ok(true);
        }
        let allowlist = self.set.map_or(self.checker, |set| set.registrar);
        Ok(self.on_source(allowlist, &Registrar::isKnownCall { operator }).await? && !self.is_allowed(operator).await?)
    }

    pub(crate) async fn is_registered(&self, operator: Address) -> Result<bool, Error> {
        registry::is_registered(&self.team.source, self.registry(), operator, self.source_head.block.hash).await
    }

    /// This project's registry holds a key exactly while its operator is registered.
    pub(crate) async fn has_key(&self, operator: Address) -> Result<bool, Error> {
        let Some(set) = self.set else { return self.is_registered(operator).await };
        self.on_source(set.key_registrar, &abi::isRegisteredCall { set: abi_set(&set.contracts), operator }).await
    }

    /// Returns the stake that this project's registry gives an operator. `None` if it is zero.
    pub(super) async fn admitted_stake(&self, operator: Address) -> Result<Option<u64>, Error> {
        let stake = self.on_chain(self.checker, &TeamRegistry::admittedStakeCall { operator }).await?;
        Ok(u64::try_from(stake).ok().filter(|stake| *stake != 0))
    }

    /// Returns `None` if the contract charges no fees.
    pub(crate) async fn is_refundable(&self, sender: Address) -> Result<Option<bool>, Error> {
        self.ask_contract(&Fees::isRefundableCall { sender }).await
    }

    pub(crate) async fn has_fees(&self) -> Result<bool, Error> {
        Ok(self.is_refundable(Address::ZERO).await?.is_some())
    }

    /// Returns the registered operators with their present weights, which the next table or snapshots will have.
    pub(crate) async fn weights(&self, quorums: &Quorums) -> Result<Weights, Error> {
        let Some(set) = self.set else {
            let chain = &self.team.chain;
            let found =
                registry::operators(chain, self.registry(), Curve::default(), &quorums.numbers, self.head.block)
                    .await?;
            return Ok(found.operators.into_iter().map(|operator| (operator.address, operator.stakes)).collect());
        };
        let members =
            self.on_source(set.allocation_manager, &abi::getMembersCall { set: abi_set(&set.contracts) }).await?;
        let Some(calculator) = set.calculator else {
            let mut weights = Weights::new();
            for operator in members.into_iter().take(MAX_OPERATORS) {
                let standing = self.on_source(set.contracts.registry, &standingCall { operator }).await?;
                weights.insert(operator, vec![Stake::from(standing.slashable.to::<u128>())]);
            }
            return Ok(weights);
        };
        let found =
            self.on_source(calculator, &abi::getOperatorSetWeightsCall { set: abi_set(&set.contracts) }).await?;
        if members.len().max(found.operators.len()) > MAX_OPERATORS {
            return Err(Error::TooLarge { max: MAX_OPERATORS, unit: "operators" });
        }
        // A calculator may leave out members without stake.
        let none = vec![Stake::default(); quorums.numbers.len()];
        let mut weights: Weights = members.into_iter().map(|member| (member, none.clone())).collect();
        for (operator, row) in found.operators.into_iter().zip(found.weights) {
            let weight = |number: &u8| Stake::from(row.get(usize::from(*number)).copied().unwrap_or_default());
            weights.insert(operator, quorums.numbers.iter().map(weight).collect());
        }
        Ok(weights)
    }

    /// Whether an operator has stake in the newest snapshot of a `StakeRegistry`, or of its follower. `None` for other kinds.
    pub(crate) async fn is_counted(&self, operator: Address) -> Result<Option<bool>, Error> {
        let Some(state) = &self.stake else { return Ok(None) };
        if state.follower.is_some() && self.on_chain(self.checker, &isRegisteredCall { operator }).await? {
            return Ok(Some(true));
        }
        Ok(Some(state.standing(&self.team.source, operator).await?.counted > 0))
    }

    pub(crate) async fn newest(&self, set: &TableRegistry) -> Result<Newest, Error> {
        let time = newest_time(&self.team.chain, set, self.head.block.hash).await?;
        // Not the head's number: on Arbitrum, contracts see other block numbers.
        let noted = self.on_chain(self.checker, &abi::notedTableAtCall { blockNumber: u32::MAX }).await?;
        let table = table::newest(&self.team.chain, set, self.head.block.hash).await?;
        let operators = match &table {
            None => Some(BTreeSet::new()),
            Some(table) => match table::operators(&self.team.source, set, table).await {
                Ok(found) => Some(found.operators.iter().map(|operator| operator.address).collect()),
                Err(Error::ForgottenState { .. }) => None,
                Err(error) => return Err(error),
            },
        };
        Ok(Newest { time, table, operators, is_noted: noted >= time })
    }

    /// Returns the source block in which the last of these operators left the set. 0 if none left within the deallocation delay, which
    /// outlasts a table. `None` if the endpoint cannot tell.
    pub(super) async fn left_at(
        &self,
        set: &SetContracts,
        operators: &BTreeSet<Address>,
    ) -> Result<Option<u64>, Error> {
        let delay = self.on_source(set.allocation_manager, &abi::DEALLOCATION_DELAYCall {}).await?;
        let mut last = 0;
        for &operator in operators {
            let allocations = Allocations { source: &self.team.source, manager: set.allocation_manager, operator };
            match allocations.until_joining(&set.contracts).await {
                Ok(Wait::No) => {}
                // An operator is slashable up to and including the block of its deregistration plus the delay.
                Ok(Wait::Until(block)) => last = block.saturating_sub(u64::from(delay) + 1).max(last),
                Ok(Wait::Unknown | Wait::Forever) | Err(Error::Refused { .. }) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(last))
    }

    /// Says how long EigenLayer's deallocation delay binds an operator that has left the set. `None` if it does not.
    pub(super) async fn deallocation(&self, operator: Address) -> Option<String> {
        let set = self.set?;
        let allocations = Allocations { source: &self.team.source, manager: set.allocation_manager, operator };
        // The search needs block overrides. An endpoint that refuses them must not fail the command.
        let until = match allocations.until_joining(&set.contracts).await.unwrap_or(Wait::Unknown) {
            Wait::No | Wait::Forever => return None,
            Wait::Until(block) => {
                let blocks = block.saturating_sub(self.source_head.block.number);
                format!("block {block}, in about {}", rough_duration(blocks.saturating_mul(SOURCE_BLOCK_SECONDS)))
            }
            Wait::Unknown => "EigenLayer's deallocation delay has passed".to_owned(),
        };
        Some(format!("{operator} stays slashable, and cannot register again, until {until}"))
    }
}

/// Returns the timestamp of the verifier's newest table, or 0 if it has none.
pub(super) async fn newest_time(chain: &dyn Chain, set: &TableRegistry, at: B256) -> Result<u32, Error> {
    read(chain, set.verifier, &abi::latestReferenceTimestampCall { set: abi_set(set) }, at).await
}
