//! Finds the mistakes in a launch file that show without a chain.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use eigenshift_bls::Curve;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::registry::snapshots::max_members;
use eigenshift_config::mistyped_addresses;
use eigenshift_config::toml::{TomlErrorKind, from_str, line_of};
use eigenshift_config::url::Target;
use eigenshift_service::config::{ClusterConfig, contradiction};
use eigenshift_types::{Address, Amount, Registry, RegistryKind, StakeSet, TableRegistry, U256};
use serde::Deserialize;
use toml::{Table, Value};

use super::{EigenLayer, FeeTerms, LaunchFile};

/// The ledger's limit.
const MAX_PUBLISHERS: usize = 64;
/// The limit of EigenLayer's middleware. Each strategy adds to the gas of every table.
const MAX_STRATEGIES: usize = 32;
/// Each operator takes several requests in every run.
const MAX_OPERATORS: usize = 64;

/// In seconds. The contract allows no more.
const STAKE_DELAYS: RangeInclusive<u64> = 600..=3 * 86_400;

const CHAIN_ID: &str = "give the chain's number";

#[derive(Deserialize)]
struct Sections {
    cluster: Option<ClusterConfig>,
}

/// The problems found so far, each with its line.
struct Problems<'a> {
    text: &'a str,
    found: Vec<String>,
}

impl Problems<'_> {
    fn add_if(&mut self, applies: bool, key: &str, fix: &str) {
        if applies {
            let line = line_of(self.text, key).map(|line| format!("line {line} ")).unwrap_or_default();
            self.found.push(format!("{line}({key}): {fix}"));
        }
    }

    /// Refuses the zero address, and duplicates.
    fn addresses(&mut self, key: &str, addresses: impl IntoIterator<Item = Address>) {
        let mut seen = BTreeSet::new();
        for address in addresses {
            self.add_if(address.is_zero(), key, "this is the zero address: give the real one");
            self.add_if(!seen.insert(address), key, &format!("{address} is listed twice: delete one"));
        }
    }
}

fn is_chain_id(id: u64) -> bool {
    id != 0 && i64::try_from(id).is_ok()
}

pub(super) fn problems(path: &Path, text: &str, file: &LaunchFile) -> Vec<String> {
    let mut problems = Problems { text, found: mistyped_addresses(text).iter().map(ToString::to_string).collect() };
    let is_descriptor = path.file_name().is_some_and(|name| name == format!("{}.toml", file.id).as_str());
    problems.add_if(is_descriptor, "id", "the descriptor will have this file's name: rename the launch file");
    problems.add_if(!is_chain_id(file.chain_id), "chain-id", CHAIN_ID);
    problems.addresses("owner", [file.owner]);
    check_publishing(&mut problems, file);
    check_contract(&mut problems, file);
    check_fees(&mut problems, &file.fees);
    check_operators(&mut problems, file);
    check_cluster(&mut problems, file);
    match (file.registry_kind, &file.eigenlayer) {
        (RegistryKind::OperatorRegistry, eigenlayer) => {
            problems.add_if(
                eigenlayer.is_some(),
                "eigenlayer",
                "operator-registry does not use it: delete this section",
            );
        }
        (RegistryKind::Middleware | RegistryKind::EcdsaStakeRegistry, _) => {
            problems.add_if(
                true,
                "registry-kind",
                "write stake-registry, operator-set, ecdsa-operator-set or operator-registry",
            );
        }
        (_, Some(eigenlayer)) => check_eigenlayer(&mut problems, file, eigenlayer),
        (_, None) => problems.add_if(true, "registry-kind", "an operator set needs the section [eigenlayer]"),
    }
    problems.found
}

fn check_publishing(problems: &mut Problems<'_>, file: &LaunchFile) {
    let count = file.publishers.len();
    problems.add_if(!(1..=MAX_PUBLISHERS).contains(&count), "publishers", "give 1 to 64 accounts");
    problems.addresses("publishers", file.publishers.iter().copied());
    let is_reachable = usize::try_from(file.publisher_threshold()).is_ok_and(|k| (1..=count.max(1)).contains(&k));
    problems.add_if(!is_reachable, "publisher-threshold", "write a number from 1 to the number of publishers");
    problems.add_if(
        file.channel.as_ref().is_some_and(|channel| channel.is_file() || channel.is_pinned()),
        "channel",
        "write oci://HOST/NAME:TAG, or an https URL without a digest",
    );
}

fn check_contract(problems: &mut Problems<'_>, file: &LaunchFile) {
    let contract = &file.contract;
    let has_artifact = contract.artifact.is_some();
    problems.addresses("contract.address", contract.address);
    problems.add_if(has_artifact && contract.address.is_some(), "contract", "give address or artifact, not both");
    problems.add_if(!has_artifact && !contract.arguments.is_empty(), "contract.arguments", "it needs artifact");
}

fn check_fees(problems: &mut Problems<'_>, fees: &FeeTerms) {
    problems.add_if(fees.answer_gas.is_some_and(|gas| gas < 21_000), "fees.answer-gas", "write at least 21000");
    problems.add_if(fees.min_gas_price == Some(Amount::default()), "fees.min-gas-price", "write at least 1 wei");
    for (key, amount, bits) in [
        ("fees.min-gas-price", fees.min_gas_price, 48_usize),
        ("fees.max-tip", fees.max_tip, 48),
        ("fees.data-fee", fees.data_fee, 56),
        ("fees.data-fee-per-byte", fees.data_fee_per_byte, 56),
        // An escrow has 72 bits, and also holds the gas.
        ("fees.premium", fees.premium, 71),
        ("fees.nonrefundable", fees.nonrefundable, 72),
    ] {
        let max = Amount((U256::ONE << bits) - U256::ONE);
        problems.add_if(amount > Some(max), key, &format!("write at most {max}"));
    }
}

fn check_operators(problems: &mut Problems<'_>, file: &LaunchFile) {
    let operators = &file.operators;
    problems.add_if(operators.len() > MAX_OPERATORS, "operators", "list at most 64, and add more with `team allow`");
    problems.addresses("operators", operators.iter().map(|operator| operator.address));
    problems.addresses("operators", operators.iter().filter_map(|operator| operator.sender));
    let has_stake = operators.iter().any(|operator| operator.stake.is_some());
    problems.add_if(has_stake && file.eigenlayer.is_some(), "operators", "only operator-registry takes `stake`");
    let has_zero = operators.iter().any(|operator| operator.stake == Some(0));
    problems.add_if(has_zero, "operators", "give a stake above 0, or delete the operator");
}

fn check_eigenlayer(problems: &mut Problems<'_>, file: &LaunchFile, eigenlayer: &EigenLayer) {
    problems.add_if(!is_chain_id(eigenlayer.chain_id), "eigenlayer.chain-id", CHAIN_ID);
    let is_url = Target::of(&eigenlayer.metadata_url).is_ok();
    problems.add_if(!is_url, "eigenlayer.metadata-url", "write the https URL of the AVS's metadata");
    let strategies = &eigenlayer.strategies;
    problems.add_if(!(1..=MAX_STRATEGIES).contains(&strategies.len()), "eigenlayer.strategies", "give 1 to 32");
    problems.addresses("eigenlayer.strategies", strategies.iter().copied());
    problems.addresses("eigenlayer.slasher", eigenlayer.slasher);
    problems.addresses("eigenlayer.rewards-coordinator", eigenlayer.rewards_coordinator);
    let has_tables = file.registry_kind.has_tables();
    let contracts = [
        ("registry", true, eigenlayer.registry),
        ("calculator", true, eigenlayer.calculator),
        ("verifier", true, eigenlayer.verifier),
        ("allocation-manager", false, eigenlayer.allocation_manager),
        ("key-registrar", false, eigenlayer.key_registrar),
    ];
    for (key, is_for_tables, address) in contracts {
        let is_missing = is_for_tables == has_tables && address.is_none();
        problems.add_if(is_missing, "eigenlayer", &format!("add `{key}`, which has no default on these chains"));
        problems.addresses(&format!("eigenlayer.{key}"), address);
    }
    let others = [
        ("staleness", true, eigenlayer.staleness.is_some()),
        ("min-stake", false, eigenlayer.min_stake.is_some()),
        ("warm-up", false, eigenlayer.warm_up.is_some()),
        ("grace", false, eigenlayer.grace.is_some()),
        ("daily-refunds", false, eigenlayer.daily_refunds.is_some()),
        ("refund-balance", false, eigenlayer.refund_balance.is_some()),
        ("reuse-set", false, eigenlayer.reuse_set),
    ];
    let given = contracts.map(|(key, is_for_tables, address)| (key, is_for_tables, address.is_some()));
    let fix = format!("it is only for {}: delete it", if has_tables { "stake-registry" } else { "operator tables" });
    for (key, is_for_tables, is_given) in given.into_iter().chain(others) {
        problems.add_if(is_given && is_for_tables != has_tables, &format!("eigenlayer.{key}"), &fix);
    }
    if !has_tables {
        check_stake(problems, file, eigenlayer);
    }
}

fn check_stake(problems: &mut Problems<'_>, file: &LaunchFile, eigenlayer: &EigenLayer) {
    const NO_MINIMUM: &str = "add `min-stake`, the least total of shares with which the AVS answers";
    problems.add_if(eigenlayer.min_stake.is_none(), "eigenlayer", NO_MINIMUM);
    let max = Amount((U256::ONE << 88_usize) - U256::ONE);
    for (key, amount) in
        [("eigenlayer.min-stake", eigenlayer.min_stake), ("eigenlayer.daily-refunds", eigenlayer.daily_refunds)]
    {
        let is_outside = amount.is_some_and(|amount| amount.0.is_zero() || amount > max);
        problems.add_if(is_outside, key, &format!("write 1 wei to {max}"));
    }
    let is_outside = |span: Option<Duration>| span.is_some_and(|span| !STAKE_DELAYS.contains(&span.as_secs()));
    let is_instant = eigenlayer.warm_up == Some(Duration::ZERO) && is_development_chain(file.chain_id);
    problems.add_if(is_outside(eigenlayer.warm_up) && !is_instant, "eigenlayer.warm-up", "write 10m to 3d");
    problems.add_if(is_outside(eigenlayer.grace), "eigenlayer.grace", "write 10m to 3d");
    let max = max_members(eigenlayer.strategies.len());
    problems.add_if(file.operators.len() > max, "operators", &format!("list at most {max}, or fewer strategies"));
}

fn check_cluster(problems: &mut Problems<'_>, file: &LaunchFile) {
    let Some(cluster) = &file.cluster else { return };
    if let Some(key) = ["publishers", "publisher-threshold"].into_iter().find(|key| cluster.contains_key(*key)) {
        problems.add_if(true, &format!("cluster.{key}"), "move this key above the first section");
    } else if let Err(error) = from_str::<Sections>(problems.text) {
        problems.found.push(error.to_string());
    } else if let Some(problem) = cluster_problem(file, cluster) {
        problems.add_if(true, "cluster", &problem);
    }
}

impl LaunchFile {
    /// Returns why no new cluster can have the keys of `[cluster]`. The file of a launched AVS may keep them.
    pub(crate) fn new_cluster_problem(&self) -> Option<String> {
        let text = Table::from_iter([("cluster".to_owned(), Value::Table(self.cluster.clone()?))]).to_string();
        Some(from_str::<Sections>(&text).ok()?.cluster?.check_new().err()?.to_string())
    }
}

/// Returns why the bootstrap node would refuse these keys.
pub(super) fn cluster_problem(file: &LaunchFile, cluster: &Table) -> Option<String> {
    let mut cluster = cluster.clone();
    // The launch adds the contract's threshold for each quorum.
    if let Some(count) = cluster.get("quorums").and_then(Value::as_array).map(Vec::len) {
        cluster.entry("thresholds").or_insert(Value::Array(vec![Value::Integer(100); count]));
    }
    let text = Table::from_iter([("cluster".to_owned(), Value::Table(cluster))]).to_string();
    let config = match from_str::<Sections>(&text) {
        Ok(sections) => sections.cluster.unwrap_or_default(),
        Err(error) => return Some(if let TomlErrorKind::Value(fix) = error.kind { fix } else { error.key }),
    };
    // The rules depend on the kind of registry, not on its addresses.
    let set = TableRegistry { registry: file.owner, verifier: file.owner, avs: file.owner, id: 0 };
    let registry = match file.registry_kind {
        RegistryKind::OperatorSet => Registry::OperatorSet(set),
        RegistryKind::EcdsaOperatorSet => Registry::EcdsaOperatorSet(set),
        RegistryKind::StakeRegistry => {
            Registry::StakeRegistry(StakeSet { registry: file.owner, follower: None, avs: file.owner, id: 0 })
        }
        _ => Registry::OperatorRegistry(file.owner),
    };
    match config.settings(registry, Curve::Bn254) {
        Err(error) => Some(error.to_string()),
        Ok(settings) => contradiction(&settings).map(str::to_owned),
    }
}
