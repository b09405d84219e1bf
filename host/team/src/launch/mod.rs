//! Checks a launch file against the chains, and derives the missing transactions.
//!
//! `state` reads a snapshot, from which `plan`, `admission` and `terms` derive the steps. `outcome` simulates them, and checks the result.
//! `factory`, `stake` and `constructor` prepare deployments, and `descriptor` writes the descriptor. `blocks` compares the cluster's
//! settings with the chain's block time. `rounds` waits for a Safe or a wallet, and `cost` estimates the gas.

mod admission;
mod blocks;
mod constructor;
mod cost;
mod descriptor;
mod factory;
mod outcome;
mod plan;
mod rounds;
mod stake;
mod state;
mod terms;

use eigenshift_artifact::Artifact;
use eigenshift_chain::networks::{Network, Registries};
use eigenshift_chain::registry::snapshots;
use eigenshift_chain::{Chain, Error, EthereumChain};
use eigenshift_service::block_time::BlockTime;
use eigenshift_service::margin::{Forecast, Gap};
use eigenshift_types::{Address, Service, duration};
use serde_json::json;
use tokio::task::block_in_place;

pub use self::admission::admission_steps;
pub(crate) use self::descriptor::existing as existing_descriptor;
pub use self::descriptor::{Launched, descriptor_path, replaceable_descriptor};
pub(crate) use self::factory::table_checker_code;
pub(crate) use self::outcome::check_contract;
use self::state::{Slashing, State};
pub use crate::create2::FACTORY;
use crate::lock::Contract;
use crate::{Delivered, Delivery, LaunchFile, Lock, Step, Team, TeamError};

/// How the code of an account with an EIP-7702 delegation begins.
const DELEGATION_PREFIX: &str = "0xef0100";

/// What a team must know before it pays for operator tables.
pub const SHUTDOWN_NOTICE: &str = "warning: Eigen Labs proposes to shut down the operator tables and certificate verifiers that this AVS \
    needs (ELIP-020), and reward submissions (ELIP-022). Both are drafts without a date. If they pass, the AVS stops answering once its last \
    table is stale, and cannot change its checker. See docs/teams/launch.md, \"EigenLayer's proposed shutdown\"";

async fn survey(team: &Team) -> Result<(Lock, State, Vec<Step>), TeamError> {
    let lock = team.lock()?;
    let state = State::read(team, &lock).await?;
    let mut steps = plan::steps(&team.file, &state, &lock.ejected)?;
    if let Some(contract) = &state.contract {
        let terms = terms::steps(team, &steps, contract.address).await?;
        // Right after the deployments, so that few questions get other terms.
        let position = steps.iter().rposition(|step| step.request.to == Some(FACTORY)).map_or(0, |last| last + 1);
        steps.splice(position..position, terms);
    }
    Ok((lock, state, steps))
}

/// Returns the transactions that the launch still needs. Writes nothing.
#[eigenshift_env::boxed]
pub async fn missing_steps(team: &Team) -> Result<Vec<Step>, TeamError> {
    let (_, _, steps) = survey(team).await?;
    Ok(steps)
}

/// Whether the launch's contract is the one that the present artifact and arguments give.
pub(crate) async fn matches_artifact(team: &Team, lock: &Lock, checker: Address) -> bool {
    matches!(state::locate_contract(team, lock, checker, &mut Vec::new()).await, Ok((_, Some(_))))
}

/// Checks and simulates the whole launch, records its addresses in the lock, and delivers the missing transactions.
#[eigenshift_env::boxed]
pub async fn run(team: &Team, delivery: &Delivery) -> Result<Delivered, TeamError> {
    let checked = check(team, delivery).await?;
    Ok(Delivered::of(&deliver(team, &checked, delivery).await?))
}

/// The missing transactions of a launch that has passed its checks.
pub struct Checked {
    lock: Lock,
    state: State,
    steps: Vec<Step>,
}

impl Checked {
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.steps.is_empty()
    }

    /// Returns what releases will be signed for. `None` if the launch file names no contract.
    #[must_use]
    pub fn service(&self, team: &Team) -> Option<Service> {
        service(team, &self.state).ok()
    }
}

fn service(team: &Team, state: &State) -> Result<Service, TeamError> {
    let service_manager = state.contract.as_ref().ok_or(TeamError::NoContract(state.checker.address))?.address;
    Ok(Service { avs: team.file.id.clone(), chain_id: team.file.chain_id, service_manager })
}

/// Checks and simulates the whole launch. Writes nothing.
#[eigenshift_env::boxed]
pub async fn check(team: &Team, delivery: &Delivery) -> Result<Checked, TeamError> {
    if team.file.registry_kind.has_tables() {
        (team.progress)(&format!("# {SHUTDOWN_NOTICE}"));
    }
    check_chain(team).await?;
    // An interrupted run may have left a transaction behind.
    team.wait_for_pending(delivery).await?;
    let (lock, state, steps) = survey(team).await?;
    check_lock(team, &lock, &state).await?;
    if !steps.is_empty() {
        check_safe(team, delivery).await?;
    }
    if state.set.as_ref().and_then(|set| set.tables.as_ref()).is_some_and(|tables| tables.reservation.is_none()) {
        outcome::check_calculator(team, &steps).await?;
        outcome::check_transport(team).await?;
    }
    if let Some(contract) = &state.contract {
        // A team may renounce its ownership later.
        let is_new = !contract.exists() || lock.service_manager != Some(contract.address);
        let cluster = check_contract(team, &steps, contract.address, state.checker.address, is_new).await?;
        let time = BlockTime::read(&team.chain).await;
        if let Some(wait) = blocks::Wait::read(team, &steps, contract.address, &cluster).await? {
            match wait.check(team, time).await {
                // A running cluster may have other settings than the file, and its team must still be able to add operators.
                Err(error) if !is_new => (team.progress)(&format!("# warning: {error}")),
                checked => checked?,
            }
            for remark in time.iter().flat_map(|time| wait.remarks(*time)) {
                (team.progress)(&format!("# {remark}"));
            }
        }
    }
    report(team, &state);
    Ok(Checked { lock, state, steps })
}

/// Lists the transactions, and their cost on each chain.
#[eigenshift_env::boxed]
pub async fn show(team: &Team, checked: &Checked) -> Result<(), TeamError> {
    if !checked.is_finished() {
        (team.progress)(&crate::delivery::list(&checked.steps));
    }
    for chain in team.chains() {
        if let Some(line) = cost::describe(chain, team.file.owner, &checked.steps).await? {
            (team.progress)(&line);
        }
    }
    Ok(())
}

/// Delivers the transactions, in as many rounds as they need, and returns when the chains show them all. There is no timeout, because a
/// Safe may take days. Not for a dry run.
pub async fn complete(team: &Team, checked: &Checked, delivery: &Delivery) -> Result<(), TeamError> {
    let quiet = Team { progress: |_| {}, ..team.clone() };
    let mut handed_over = deliver(team, checked, delivery).await?;
    while !handed_over.is_empty() {
        (team.progress)("# Waiting for these transactions. You may interrupt this command, and run it again later.");
        rounds::wait(&team.env, &handed_over, || missing_steps(&quiet)).await?;
        let next = check(&quiet, delivery).await?;
        handed_over = deliver(team, &next, delivery).await?;
    }
    Ok(())
}

/// Records the addresses in the lock, and delivers the transactions. Returns those that somebody must execute now.
async fn deliver(team: &Team, checked: &Checked, delivery: &Delivery) -> Result<Vec<Step>, TeamError> {
    let Checked { lock, state, steps } = checked;
    let updated = updated_lock(team, lock, state).await?;
    if updated != *lock && !matches!(delivery, Delivery::DryRun) {
        block_in_place(|| updated.write(&team.path))?;
    }
    let handed_over = team.hand_over(&format!("launch {}", team.file.id), steps, delivery).await?;
    if team.file.stake_terms().is_some() && handed_over.is_empty() {
        let stake = snapshots::State::read(&team.source, state.registry()).await?;
        (team.progress)(&format!("# the first question can be answered {}", first_answer(&stake)));
    }
    if let Some(contract) = state.contract.as_ref().filter(|_| handed_over.is_empty()) {
        let forecast =
            Forecast::read(&team.chain, contract.address, team.file.registry_kind, team.file.operators.len()).await?;
        for gap in forecast.gaps.iter().filter(|gap| **gap != Gap::NoFees) {
            (team.progress)(&format!("# warning: {gap}"));
        }
    }
    Ok(handed_over)
}

fn checker_name(file: &LaunchFile) -> &'static str {
    match file.registry_kind.has_tables() {
        true => "checker",
        false if file.has_follower() => "follower",
        false => "registry",
    }
}

fn first_answer(stake: &snapshots::State) -> String {
    if !stake.problems().iter().any(snapshots::Problem::stops_questions) {
        return "now".to_owned();
    }
    let when = match u64::from(stake.terms.warmUp) {
        0 => "as soon as".to_owned(),
        seconds => format!("{} after", duration::text(seconds * 1000)),
    };
    format!(
        "{when} operators with {} shares in total are registered, and one of their nodes runs",
        stake.terms.minTotalStake
    )
}

/// Refuses a chain that nodes would refuse.
async fn check_chain(team: &Team) -> Result<(), TeamError> {
    let chain_id = team.file.chain_id;
    let is_foreign =
        Network::of(chain_id).registries == Registries::None || team.chain.has_foreign_block_numbers().await;
    if is_foreign && !team.file.registry_kind.has_tables() {
        return Err(TeamError::UnsupportedChain { chain_id, why: "its contracts see another chain's block numbers" });
    }
    if !team.chain.block_rules().await?.has_base_fee {
        return Err(TeamError::UnsupportedChain { chain_id, why: "it lacks EIP-1559" });
    }
    Ok(())
}

/// Checks that the launch is finished, and that its deployed contract can serve a cluster. Writes nothing.
#[eigenshift_env::boxed]
pub async fn launched(team: &Team) -> Result<Launched, TeamError> {
    let (_, state, steps) = survey(team).await?;
    if !steps.is_empty() {
        return Err(TeamError::NotLaunched);
    }
    let checker = state.checker.address;
    let service = service(team, &state)?;
    let cluster = check_contract(team, &[], service.service_manager, checker, false).await?;
    Ok(Launched { service, checker, registry: state.registry(), cluster })
}

/// Refuses to launch a second AVS because the lock of the first is lost, and today's bytecode has other addresses.
async fn check_lock(team: &Team, lock: &Lock, state: &State) -> Result<(), TeamError> {
    let path = Lock::path(&team.path);
    // A file that is no descriptor is refused when the descriptor is written.
    let descriptor = block_in_place(|| descriptor::existing(team)).ok().flatten();
    if let Some(descriptor) = descriptor.filter(|descriptor| descriptor.chain_id == team.file.chain_id) {
        // With tables, a descriptor names EigenLayer's registry.
        let own_registry = (!team.file.registry_kind.has_tables()).then_some(&state.checker);
        let named = [
            (Contract::Checker, own_registry, descriptor.verifier.unwrap_or(descriptor.registry)),
            (Contract::ServiceManager, state.contract.as_ref(), descriptor.service_manager),
        ];
        for (contract, located, address) in named {
            let differs = located.is_some_and(|located| located.address != address);
            if differs && lock.candidates(contract).is_empty() && team.chain.has_code(address).await? {
                return Err(TeamError::Unrecorded { path, key: contract.key(), address });
            }
        }
    }
    // A set without this launch's registrar was created in another way.
    let was_launched =
        state.set.as_ref().is_some_and(|set| set.strategies.is_some() && set.active_registrar == set.registrar.address);
    let is_reused = team.file.eigenlayer.as_ref().is_some_and(|eigenlayer| eigenlayer.reuse_set);
    if was_launched
        && !is_reused
        && !state.pending().is_empty()
        && matches!(block_in_place(|| path.try_exists()), Ok(false))
    {
        return Err(TeamError::LostLock { path });
    }
    Ok(())
}

/// An owner that is a contract on one chain must be one on both. A key controls its account everywhere.
pub(crate) async fn check_safe(team: &Team, delivery: &Delivery) -> Result<(), TeamError> {
    let owner = team.file.owner;
    let mut is_safe = matches!(delivery, Delivery::Safe(_));
    let mut missing_on = None;
    for chain in team.chains() {
        if is_contract(chain, owner).await? {
            is_safe = true;
        } else {
            missing_on = Some(chain.chain_id());
        }
    }
    match missing_on {
        Some(chain_id) if is_safe => Err(TeamError::NoSafe { owner, chain_id }),
        _ => Ok(()),
    }
}

async fn is_contract(chain: &EthereumChain, account: Address) -> Result<bool, Error> {
    let code = chain.raw_request("eth_getCode", json!([account, "latest"])).await?;
    Ok(code.as_str().is_some_and(|code| code != "0x" && !code.starts_with(DELEGATION_PREFIX)))
}

async fn updated_lock(team: &Team, lock: &Lock, state: &State) -> Result<Lock, Error> {
    let mut updated = Lock {
        registrar: state.set.as_ref().map(|set| set.registrar.address),
        checker: Some(state.checker.address),
        service_manager: state.contract.as_ref().map(|contract| contract.address),
        superseded: lock.superseded_by(&state.pending()),
        ..lock.clone()
    };
    if state.artifact.is_some() || updated.service_manager != lock.service_manager {
        updated.schema = state.artifact.as_ref().and_then(|artifact| Some(artifact.schema()?.fields()));
    }
    // Also replaces the numbers of a development chain that was reset. After a lost lock, they stay unknown.
    if !state.checker.exists() {
        updated.first_block = Some(team.chain.head().await?.block.number);
    }
    if !state.allowlist().exists() {
        updated.first_source_block = Some(team.source.head().await?.block.number);
    }
    Ok(updated)
}

/// Prints comments, so that the output with `cast send` commands is a shell script.
fn report(team: &Team, state: &State) {
    let say = |text: String| (team.progress)(&format!("# {text}"));
    if let Some(set) = &state.set {
        say(format!("registrar        {}", set.registrar.address));
    }
    if let Some(home) = &state.home {
        say(format!("registry         {}", home.registry.address));
        say(format!("announcer        {}", home.announcer.address));
    }
    say(format!("{:<17}{}", checker_name(&team.file), state.checker.address));
    if let Some(contract) = &state.contract {
        say(format!("service manager  {}", contract.address));
    }
    let is_pending = state.contract.as_ref().is_some_and(|contract| !contract.exists());
    for warning in state.artifact.iter().filter(|_| is_pending).flat_map(Artifact::warnings) {
        say(format!("warning: {warning}"));
    }
    for key in &state.kept {
        let lock = Lock::path(&team.path);
        say(format!(
            "`{key}` in {} is deployed and is kept, although its code or arguments have changed",
            lock.display()
        ));
    }
    if state.set.as_ref().is_some_and(|set| matches!(set.slashing, Slashing::Appointees(_))) {
        say("on this version of EigenLayer, the owner can slash too, whatever `slasher` says".to_owned());
    }
}
