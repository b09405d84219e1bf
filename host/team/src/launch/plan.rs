//! Derives the missing steps from the launch file and a snapshot of the chains. Nothing here does IO.

use std::collections::BTreeSet;

use alloy_primitives::address;
use alloy_sol_types::SolCall;
use eigenshift_chain::registry::slashing::NO_SLASHER;
use eigenshift_chain::registry::snapshots::max_members;
use eigenshift_types::Address;

use super::admission;
use super::state::{SetState, Slashing, State};
use crate::calls::{self as abi, with_slasher};
use crate::create2::FACTORY;
use crate::file::{EigenLayer, Operator};
use crate::{LaunchFile, Step, TeamError};

/// Stands for natively restaked ether. It has no contract.
const BEACON_CHAIN_STRATEGY: Address = address!("0xbeaC0eeEeeeeEEeEeEEEEeeEEeEeeeEeeEEBEaC0");
/// EigenLayer counts its delays in blocks of Ethereum.
const BLOCK_SECONDS: u64 = 12;
const ETHEREUM: u64 = 1;
/// Twice the life of a `StakeRegistry`'s snapshot.
const MIN_DEALLOCATION_SECONDS: u64 = 14 * 86_400;

pub(super) fn steps(file: &LaunchFile, state: &State, ejected: &BTreeSet<Address>) -> Result<Vec<Step>, TeamError> {
    if !state.checker.exists()
        && let Some(problem) = file.new_cluster_problem()
    {
        return Err(TeamError::ClusterOutdated(problem));
    }
    let mut steps = Vec::new();
    if let (Some(eigenlayer), Some(set)) = (&file.eigenlayer, &state.set) {
        check_existing(file, eigenlayer, set)?;
        check_new(file, eigenlayer, set, state.checker.exists())?;
        steps = set_steps(file, eigenlayer, set);
    }
    if let Some(home) = &state.home {
        steps.extend(home.registry.step("the registry", file.source_chain_id()));
        steps.extend(home.announcer.step("the announcer", file.source_chain_id()));
    }
    steps.extend(state.checker.step(&format!("the {}", super::checker_name(file)), file.chain_id));
    steps.extend(state.contract.as_ref().and_then(|contract| contract.step("the contract", file.chain_id)));
    steps.extend(state.funding.iter().cloned());

    let contract = state.contract.as_ref().map(|contract| contract.address);
    for &(entry, standing) in &state.operators {
        // The chain remembers ejections, so they outlast a lost lock. The lock also has those that a Safe has yet to execute.
        if ejected.contains(&entry.address) || (standing.is_known && !standing.is_allowed) {
            continue;
        }
        // The file gives only the first stake. `team allow` changes it.
        let entry = Operator { stake: entry.stake.filter(|_| !standing.is_known), ..entry };
        steps.extend(admission::steps(file, state.allowlist().address, contract, &entry, standing));
    }
    let lacks_factory =
        |step: &&Step| step.request.to == Some(FACTORY) && state.without_factory.contains(&step.chain_id);
    if let Some(step) = steps.iter().find(lacks_factory) {
        return Err(TeamError::NoFactory(step.chain_id));
    }
    Ok(steps)
}

fn differs(key: &'static str, found: String) -> Result<(), TeamError> {
    Err(TeamError::SetDiffers { key, found })
}

/// Refuses what exists on chain with other values than the file's.
fn check_existing(file: &LaunchFile, eigenlayer: &EigenLayer, set: &SetState) -> Result<(), TeamError> {
    if set.has_sets && ![file.owner, set.registrar.address].contains(&set.active_registrar) {
        return Err(TeamError::OtherRegistrar(set.active_registrar));
    }
    if eigenlayer.reuse_set && set.strategies.is_none() {
        return Err(TeamError::NoSet(eigenlayer.operator_set));
    }
    // A reused set may have further ones, such as native ether, which do not count.
    let listed = BTreeSet::from_iter(&eigenlayer.strategies);
    let fits = |found: BTreeSet<&Address>| found == listed || (eigenlayer.reuse_set && found.is_superset(&listed));
    if let Some(found) = set.strategies.as_ref().filter(|found| !fits(BTreeSet::from_iter(*found))) {
        let quoted: Vec<String> = found.iter().map(|strategy| format!("\"{strategy}\"")).collect();
        return differs("strategies", format!("[{}]", quoted.join(", ")));
    }
    if ![abi::NO_CURVE, abi::curve(file.registry_kind)].contains(&set.curve) {
        let found = if set.curve == abi::ECDSA { "ecdsa-operator-set" } else { "operator-set" };
        return differs("registry-kind", format!("\"{found}\""));
    }
    let tables = set.tables.as_ref();
    if let Some(reservation) = tables.and_then(|tables| tables.reservation) {
        if Some(reservation.calculator) != eigenlayer.calculator {
            return differs("calculator", format!("\"{}\"", reservation.calculator));
        }
        if reservation.staleness_seconds != eigenlayer.staleness_seconds() {
            return differs("staleness", format!("\"{}s\"", reservation.staleness_seconds));
        }
    }
    if let Some(found) =
        tables.and_then(|tables| tables.checker_verifier).filter(|found| Some(*found) != eigenlayer.verifier)
    {
        return differs("verifier", format!("\"{found}\""));
    }
    let other_slasher = match &set.slashing {
        Slashing::Appointees(appointees) => appointees.iter().copied().find(|found| Some(*found) != eigenlayer.slasher),
        Slashing::Exclusive(found) => {
            (set.strategies.is_some() && *found != eigenlayer.slasher.unwrap_or(NO_SLASHER)).then_some(*found)
        }
    };
    match other_slasher {
        Some(found) if found == NO_SLASHER => differs("slasher", "\"none\"".to_owned()),
        Some(found) => differs("slasher", format!("\"{found}\"")),
        None => Ok(()),
    }
}

/// Refuses values that EigenLayer would accept, but with which the AVS would not work. Checks only what is still to be created, so that
/// EigenLayer's later changes do not fail a finished launch.
fn check_new(file: &LaunchFile, eigenlayer: &EigenLayer, set: &SetState, has_checker: bool) -> Result<(), TeamError> {
    let is_new_registry = set.tables.is_none() && !has_checker;
    if (set.strategies.is_none() || is_new_registry) && eigenlayer.strategies.contains(&BEACON_CHAIN_STRATEGY) {
        return Err(TeamError::NativeEther(BEACON_CHAIN_STRATEGY));
    }
    if let (None, Some(strategy)) = (&set.strategies, set.unlisted.first()) {
        return Err(TeamError::Strategy(*strategy));
    }
    let max = u64::from(set.deallocation_blocks) * BLOCK_SECONDS;
    let max_members = max_members(eigenlayer.strategies.len());
    if is_new_registry && set.members > max_members {
        return Err(TeamError::TooManyMembers(max_members));
    }
    // Test networks release stake within minutes.
    if is_new_registry && eigenlayer.chain_id == ETHEREUM && max < MIN_DEALLOCATION_SECONDS {
        return Err(TeamError::ShortDeallocation { hours: max / 3600 });
    }
    let Some(tables) = &set.tables else { return Ok(()) };
    if tables.reservation.is_none() {
        let seconds = eigenlayer.staleness_seconds();
        let min = tables.cadence_seconds.max(1);
        // A test network may release stake faster than it transports tables. No value is safe there.
        let outlasts_stake = u64::from(min) < max && u64::from(seconds) >= max;
        if seconds < min || outlasts_stake {
            return Err(TeamError::Staleness { seconds, min, max });
        }
    }
    if tables.checker_verifier.is_none() {
        let expected = tables.destination.ok_or(TeamError::Destination(file.chain_id))?;
        if eigenlayer.verifier != Some(expected) {
            return Err(TeamError::Verifier { expected });
        }
    }
    Ok(())
}

fn set_steps(file: &LaunchFile, eigenlayer: &EigenLayer, set: &SetState) -> Vec<Step> {
    let chain_id = eigenlayer.chain_id;
    let avs = file.owner;
    let operator_set = || abi::OperatorSet { avs, id: eigenlayer.operator_set };
    let mut steps = Vec::from_iter(set.registrar.step("the registrar", chain_id));
    let lacks_registrar = set.active_registrar != set.registrar.address;
    if lacks_registrar {
        let call = abi::setAVSRegistrarCall { avs, registrar: set.registrar.address };
        steps.push(Step::on("set the registrar", chain_id, set.allocations, &call));
    }
    // The URL cannot be read back. Metadata from before this launch may have another one.
    if lacks_registrar || !set.has_metadata {
        let call = abi::updateAVSMetadataURICall { avs, uri: eigenlayer.metadata_url.clone() };
        steps.push(Step::on("publish the metadata URL", chain_id, set.allocations, &call));
    }
    if set.strategies.is_none() {
        steps.push(create_set(avs, eigenlayer, set));
    }
    if let (Slashing::Appointees(appointees), Some(appointee)) = (&set.slashing, eigenlayer.slasher)
        && !appointees.contains(&appointee)
    {
        let selector = abi::slashOperatorCall::SELECTOR.into();
        let call = abi::setAppointeeCall { account: avs, appointee, target: set.allocations, selector };
        steps.push(Step::on(format!("appoint the slasher {appointee}"), chain_id, set.permissions, &call));
    }
    if set.curve == abi::NO_CURVE {
        let call = abi::configureOperatorSetCall { set: operator_set(), curve: abi::curve(file.registry_kind) };
        steps.push(Step::on("set the signature scheme", chain_id, set.keys, &call));
    }
    if set.tables.as_ref().is_some_and(|tables| tables.reservation.is_none()) {
        let call = abi::createGenerationReservationCall {
            set: operator_set(),
            calculator: eigenlayer.calculator.unwrap_or_default(),
            config: abi::OperatorSetConfig { owner: avs, maxStalenessPeriod: eigenlayer.staleness_seconds() },
        };
        steps.push(Step::on("reserve operator tables", chain_id, eigenlayer.registry.unwrap_or_default(), &call));
    }
    steps
}

fn create_set(avs: Address, eigenlayer: &EigenLayer, set: &SetState) -> Step {
    const WHAT: &str = "create the operator set";
    let id = eigenlayer.operator_set;
    let strategies = eigenlayer.strategies.clone();
    match set.slashing {
        Slashing::Appointees(_) => {
            let call = abi::createOperatorSetsCall { avs, params: vec![abi::CreateSetParams { id, strategies }] };
            Step::on(WHAT, eigenlayer.chain_id, set.allocations, &call)
        }
        Slashing::Exclusive(_) => {
            let slasher = eigenlayer.slasher.unwrap_or(NO_SLASHER);
            let params = vec![with_slasher::CreateSetParams { id, strategies, slasher }];
            Step::on(WHAT, eigenlayer.chain_id, set.allocations, &with_slasher::createOperatorSetsCall { avs, params })
        }
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::aliases::U96;

    use super::*;
    use crate::file::tests::{EXAMPLE, parse, stake_example};
    use crate::launch::admission::Standing;
    use crate::launch::factory::Deployment;
    use crate::launch::state::{Reservation, TableState};

    const OTHER: Address = Address::repeat_byte(9);

    /// Ethereum's limits, and an owner that has done nothing yet.
    fn fresh(file: &LaunchFile) -> State {
        let set = file.eigenlayer.as_ref().map(|eigenlayer| SetState {
            allocations: Address::repeat_byte(0xa1),
            keys: Address::repeat_byte(0xa2),
            permissions: Address::repeat_byte(0xa3),
            registrar: Deployment::new(file, &[1], &[]),
            active_registrar: file.owner,
            has_sets: false,
            has_metadata: false,
            strategies: None,
            curve: abi::NO_CURVE,
            slashing: Slashing::Appointees(Vec::new()),
            unlisted: Vec::new(),
            deallocation_blocks: 100_800,
            members: 0,
            tables: eigenlayer.registry.map(|_| TableState {
                reservation: None,
                cadence_seconds: 7 * 86_400,
                destination: eigenlayer.verifier,
                checker_verifier: None,
            }),
        });
        let standing = Standing { lacks_refunds: true, ..Standing::default() };
        State {
            set,
            checker: Deployment::new(file, &[2], &[]),
            home: None,
            funding: Vec::new(),
            contract: Some(Deployment::new(file, &[3], &[])),
            operators: file.operators.iter().map(|entry| (*entry, standing)).collect(),
            without_factory: Vec::new(),
            artifact: None,
            kept: Vec::new(),
        }
    }

    fn tables(set: &mut SetState) -> &mut TableState {
        set.tables.as_mut().unwrap()
    }

    #[test]
    fn a_stake_registry_is_refused_if_it_could_not_read_its_set_or_would_outlive_its_stake() {
        let code = |keys: &str, change: fn(&mut SetState)| {
            let file = parse(&stake_example().replace("slasher =", &format!("{keys}\nslasher ="))).unwrap();
            let mut state = fresh(&file);
            change(state.set.as_mut().unwrap());
            plan(&file, &state).err().map(|error| error.code())
        };
        assert_eq!(code("", |set| set.members = 200), None);
        assert_eq!(code("", |set| set.members = 201), Some("too-many-members"));
        assert_eq!(code("", |set| set.deallocation_blocks -= 1), Some("launch-short-deallocation"));
        assert_eq!(code("reuse-set = true", |_| {}), Some("launch-no-set"));
    }

    fn finished(file: &LaunchFile) -> State {
        let mut state = fresh(file);
        state.checker = Deployment::existing(state.checker.address);
        state.contract = Some(Deployment::existing(OTHER));
        state.operators[0].1 = Standing { is_allowed: true, is_known: true, ..Standing::default() };
        if let (Some(set), Some(eigenlayer)) = (&mut state.set, &file.eigenlayer) {
            set.registrar = Deployment::existing(set.registrar.address);
            set.active_registrar = set.registrar.address;
            set.has_sets = true;
            set.has_metadata = true;
            set.strategies = Some(eigenlayer.strategies.clone());
            set.curve = abi::BN254;
            let calculator = eigenlayer.calculator.unwrap();
            tables(set).reservation =
                Some(Reservation { calculator, staleness_seconds: eigenlayer.staleness_seconds() });
            tables(set).checker_verifier = eigenlayer.verifier;
        }
        state
    }

    fn plan(file: &LaunchFile, state: &State) -> Result<Vec<Step>, TeamError> {
        steps(file, state, &BTreeSet::new())
    }

    #[test]
    fn each_step_goes_to_its_chain_and_a_finished_launch_has_none() {
        let file = parse(EXAMPLE).unwrap();
        let chains: Vec<u64> = plan(&file, &fresh(&file)).unwrap().iter().map(|step| step.chain_id).collect();
        assert_eq!(chains, [1, 1, 1, 1, 1, 1, 8453, 8453, 1, 8453]);
        assert!(plan(&file, &finished(&file)).unwrap().is_empty());
    }

    #[test]
    fn newer_core_contracts_get_the_slasher_with_the_set() {
        type Create = with_slasher::createOperatorSetsCall;
        assert_eq!(Create::SIGNATURE, "createOperatorSets(address,(uint32,address[],address)[])");
        for (word, slasher) in [("none".to_owned(), NO_SLASHER), (OTHER.to_string(), OTHER)] {
            let file = parse(&EXAMPLE.replace("none", &word)).unwrap();
            let mut state = fresh(&file);
            state.set.as_mut().unwrap().slashing = Slashing::Exclusive(Address::ZERO);
            let steps = plan(&file, &state).unwrap();
            let call = steps.iter().find_map(|step| Create::abi_decode(&step.request.data).ok()).unwrap();
            assert_eq!(call.params[0].slasher, slasher);
            assert!(!steps.iter().any(|step| step.request.data.starts_with(&abi::setAppointeeCall::SELECTOR)));
        }
    }

    #[test]
    fn later_decisions_about_an_operator_stand() {
        let (head, _) = EXAMPLE.split_once("[eigenlayer]").unwrap();
        let text = format!("{head}[[operators]]\naddress = \"{OTHER}\"\nsender = \"{OTHER}\"\nstake = 10");
        let file = parse(&text.replace("operator-set", "operator-registry")).unwrap();
        let count = |standing: Standing, ejected: &[Address]| {
            let state = State { operators: vec![(file.operators[0], standing)], ..finished(&file) };
            steps(&file, &state, &ejected.iter().copied().collect()).unwrap().len()
        };
        let new = Standing { lacks_refunds: true, ..Standing::default() };
        assert_eq!(count(new, &[]), 2);
        assert_eq!(count(new, &[OTHER]), 0);
        assert_eq!(count(Standing { is_known: true, ..new }, &[]), 0);
        let changed = Standing { is_known: true, is_allowed: true, stake: U96::from(3_u64), lacks_refunds: false };
        assert_eq!(count(changed, &[]), 0);
    }

    #[test]
    fn native_ether_is_refused_only_for_a_new_set() {
        let mut file = parse(EXAMPLE).unwrap();
        file.eigenlayer.as_mut().unwrap().strategies.push(BEACON_CHAIN_STRATEGY);
        assert_eq!(plan(&file, &fresh(&file)).unwrap_err().code(), "launch-native-ether");
        plan(&file, &finished(&file)).unwrap();
    }

    #[test]
    fn an_existing_set_must_match_the_file() {
        let file = parse(EXAMPLE).unwrap();
        let changes: [fn(&mut SetState); 7] = [
            |set| set.strategies = Some(vec![OTHER]),
            |set| set.curve = abi::ECDSA,
            |set| tables(set).reservation.as_mut().unwrap().calculator = OTHER,
            |set| tables(set).reservation.as_mut().unwrap().staleness_seconds = 0,
            |set| tables(set).checker_verifier = Some(OTHER),
            |set| set.slashing = Slashing::Appointees(vec![OTHER]),
            |set| set.slashing = Slashing::Exclusive(OTHER),
        ];
        for (index, change) in changes.into_iter().enumerate() {
            let mut state = finished(&file);
            change(state.set.as_mut().unwrap());
            assert_eq!(plan(&file, &state).unwrap_err().code(), "launch-set-differs", "{index}");
        }
    }

    #[test]
    fn a_chain_without_tables_or_without_the_factory_is_refused() {
        let file = parse(EXAMPLE).unwrap();
        let mut state = State { without_factory: vec![8453], ..fresh(&file) };
        assert!(matches!(plan(&file, &state), Err(TeamError::NoFactory(8453))));
        tables(state.set.as_mut().unwrap()).destination = None;
        assert!(matches!(plan(&file, &state), Err(TeamError::Destination(8453))));
    }

    #[test]
    fn staleness_lies_between_the_cadence_and_the_deallocation_delay() {
        let accepts = |staleness: &str, deallocation_blocks: u32| {
            let file = parse(&EXAMPLE.replace("slasher", &format!("staleness = \"{staleness}\"\nslasher"))).unwrap();
            let mut state = fresh(&file);
            state.set.as_mut().unwrap().deallocation_blocks = deallocation_blocks;
            plan(&file, &state).is_ok()
        };
        let accepted = ["0s", "604799s", "7d", "1209599s", "14d"].map(|staleness| accepts(staleness, 100_800));
        assert_eq!(accepted, [false, false, true, true, false]);
        assert!(accepts("9d", 50) && !accepts("0s", 50));
    }
}
