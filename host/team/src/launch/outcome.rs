//! Checks the state that a launch's steps would leave, before any of them is sent.

use alloy_sol_types::{SolValue, sol};
use eigenshift_chain::registry::snapshots::abi::graceCall;
use eigenshift_chain::registry::transport;
use eigenshift_types::{Address, B256};
use toml::{Table, Value};

use crate::calls as abi;
use crate::create2::FACTORY;
use crate::file::presets::OBSOLETE_CALCULATOR;
use crate::simulation::{Call, ORIGIN, decode, read_contract, run};
use crate::{LaunchFile, Step, Team, TeamError};

/// The cluster's default. It replaces a contract's threshold with which two conflicting results could both be certified.
const SAFE_THRESHOLD: u8 = 67;
/// EigenLayer's verifier hashes each BLS operator after this byte. Early calculators omit it.
const LEAF_SALT: u8 = 0x75;

sol! {
    // The usual ways to hold authority. The admin role of OpenZeppelin's `AccessControl` is zero.
    function owner() returns (address);
    function hasRole(bytes32 role, address account) returns (bool);
}

/// What the team's contract demands of answers, as far as it says.
#[derive(Default)]
struct Demands {
    quorums: Option<Vec<u8>>,
    threshold: Option<u8>,
    window_seconds: Option<u64>,
}

/// Fails unless the calculator returns a table of the set's scheme. EigenLayer's transporter would silently skip the set.
pub(super) async fn check_calculator(team: &Team, steps: &[Step]) -> Result<(), TeamError> {
    let file = &team.file;
    let Some(eigenlayer) = &file.eigenlayer else { return Ok(()) };
    let calculator = eigenlayer.calculator.unwrap_or_default();
    let set = abi::OperatorSet { avs: file.owner, id: eigenlayer.operator_set };
    let reads = vec![
        Call::of(calculator, &abi::calculateOperatorTableBytesCall { set }),
        Call::of(calculator, &abi::keyRegistrarCall {}),
        Call::of(eigenlayer.registry.unwrap_or_default(), &abi::keyRegistrarCall {}),
        Call::of(calculator, &abi::OPERATOR_INFO_LEAF_SALTCall {}),
    ];
    let mut replies = run(&team.source, file.owner, steps, reads).await?.replies.into_iter();
    let table = decode::<abi::calculateOperatorTableBytesCall>(replies.next()).unwrap_or_default();
    // An empty BN254 table begins like an empty list, so decoding alone does not tell them apart.
    let encoded = if file.registry_kind.is_ecdsa() {
        <Vec<abi::EcdsaOperator> as SolValue>::abi_decode(&table).map(|table| table.abi_encode())
    } else {
        <abi::Bn254Table as SolValue>::abi_decode(&table).map(|table| table.abi_encode())
    };
    if !encoded.is_ok_and(|encoded| encoded.len() == table.len()) {
        return Err(TeamError::Calculator(calculator));
    }
    // A calculator that is not derived from Eigen Labs' need not have these getters.
    let Some(keys) = decode::<abi::keyRegistrarCall>(replies.next()) else { return Ok(()) };
    if decode::<abi::keyRegistrarCall>(replies.next()).is_some_and(|expected| expected != keys) {
        return Err(TeamError::CalculatorKeys(calculator));
    }
    // The set is still empty, so its table cannot prove how the calculator hashes operators.
    if !file.registry_kind.is_ecdsa() && decode::<abi::OPERATOR_INFO_LEAF_SALTCall>(replies.next()) != Some(LEAF_SALT) {
        if calculator == OBSOLETE_CALCULATOR {
            return Err(TeamError::ObsoleteCalculator(calculator));
        }
        (team.progress)(&format!(
            "# warning: the calculator {calculator} lacks EigenLayer's OPERATOR_INFO_LEAF_SALT. If it hashes operators without \
             that salt, as early versions do, nodes will refuse its tables: set `calculator` to a newer one"
        ));
    }
    Ok(())
}

/// Fails if EigenLayer has stopped transporting tables to the AVS's chain. A local chain has no schedule, and passes.
pub(super) async fn check_transport(team: &Team) -> Result<(), TeamError> {
    let Some(eigenlayer) = &team.file.eigenlayer else { return Ok(()) };
    let Some(cadence) = transport::cadence(&team.source, eigenlayer.registry.unwrap_or_default()).await? else {
        return Ok(());
    };
    let age = transport::root_age(&team.chain, eigenlayer.verifier.unwrap_or_default()).await?;
    if let Some(warning) = judge_transport(team.file.chain_id, age, cadence, eigenlayer.staleness_seconds())? {
        (team.progress)(&warning);
    }
    Ok(())
}

/// A delay that the AVS would survive gets only a warning. The durations are in seconds.
fn judge_transport(chain_id: u64, age: u64, cadence: u32, staleness: u32) -> Result<Option<String>, TeamError> {
    if !transport::is_overdue(age, cadence) {
        return Ok(None);
    }
    let hours = age / 3600;
    if age > u64::from(staleness) {
        return Err(TeamError::TransportStopped { chain_id, hours });
    }
    Ok(Some(format!(
        "# warning: EigenLayer's transport of operator tables to chain {chain_id} is overdue: the last one was {hours} hours ago"
    )))
}

/// Checks the team's contract. Returns the descriptor's `[cluster]`.
pub(crate) async fn check_contract(
    team: &Team,
    steps: &[Step],
    contract: Address,
    checker: Address,
    needs_owner: bool,
) -> Result<Table, TeamError> {
    let reads = vec![
        Call::of(contract, &ownerCall {}),
        Call::of(contract, &hasRoleCall { role: B256::ZERO, account: FACTORY }),
        Call::of(contract, &hasRoleCall { role: B256::ZERO, account: ORIGIN }),
        Call::of(contract, &abi::registryCall {}),
        Call::of(contract, &abi::quorumsCall {}),
        Call::of(contract, &abi::thresholdPercentageCall {}),
        Call::of(contract, &abi::responseWindowCall {}),
        Call::of(checker, &graceCall {}),
    ];
    let mut replies = read_contract(&team.chain, team.file.owner, steps, contract, reads).await?.into_iter();
    let owner = decode::<ownerCall>(replies.next());
    let factory_is_admin = decode::<hasRoleCall>(replies.next()) == Some(true);
    let origin_is_admin = decode::<hasRoleCall>(replies.next()) == Some(true);
    if needs_owner && owner == Some(Address::ZERO) {
        return Err(TeamError::NoOwner(contract));
    }
    if owner == Some(FACTORY) || factory_is_admin {
        return Err(TeamError::FactoryOwns(contract));
    }
    if owner == Some(ORIGIN) || origin_is_admin {
        return Err(TeamError::OriginOwns(contract));
    }
    if let Some(found) = decode::<abi::registryCall>(replies.next()).filter(|found| *found != checker) {
        return Err(TeamError::OtherChecker { found, checker });
    }
    let demands = Demands {
        quorums: decode::<abi::quorumsCall>(replies.next()).map(|numbers| numbers.to_vec()),
        threshold: decode::<abi::thresholdPercentageCall>(replies.next()),
        window_seconds: decode::<abi::responseWindowCall>(replies.next()),
    };
    let grace = decode::<graceCall>(replies.next()).map(u64::from);
    if let Some((window, grace)) = demands.window_seconds.zip(grace).filter(|(window, grace)| window > grace) {
        return Err(TeamError::Grace { window, grace });
    }
    cluster(&team.file, &demands)
}

/// Reads a list of numbers in any of the forms that a configuration accepts.
fn numbers(value: &Value) -> Vec<u8> {
    match value {
        Value::Array(items) => items.iter().flat_map(numbers).collect(),
        Value::String(list) => list.split(',').filter_map(|number| number.trim().parse().ok()).collect(),
        other => other.as_integer().and_then(|number| u8::try_from(number).ok()).into_iter().collect(),
    }
}

/// Completes the file's `[cluster]` with the contract's demands, and refuses values that contradict them.
fn cluster(file: &LaunchFile, demands: &Demands) -> Result<Table, TeamError> {
    let mut cluster = file.cluster.clone().unwrap_or_default();
    if let Some(quorums) = &demands.quorums
        && numbers(cluster.entry("quorums").or_insert(Value::from(quorums.clone()))) != *quorums
    {
        return Err(TeamError::ClusterDiffers { key: "quorums", needed: format!("{quorums:?}") });
    }
    if demands.threshold.is_some() || cluster.contains_key("quorums") {
        let count = cluster.get("quorums").map_or(1, |quorums| numbers(quorums).len());
        let default = demands.threshold.filter(|threshold| *threshold > 50).unwrap_or(SAFE_THRESHOLD);
        let thresholds = numbers(cluster.entry("thresholds").or_insert(Value::from(vec![default; count])));
        let needed = demands.threshold.unwrap_or(0);
        if thresholds.len() != count || thresholds.iter().any(|threshold| *threshold < needed) {
            let needed = format!("{:?} or more", vec![needed; count]);
            return Err(TeamError::ClusterDiffers { key: "thresholds", needed });
        }
    }
    if let Some(seconds) = demands.window_seconds {
        let mut with_deadline = cluster.clone();
        with_deadline.entry("deadline").or_insert(Value::String(format!("{seconds}s")));
        // Other keys, such as `expiry-blocks`, may rule out a deadline.
        if file.accepts_cluster(&with_deadline) {
            cluster = with_deadline;
        }
    }
    Ok(cluster)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::tests::{EXAMPLE, parse};

    fn completed(keys: &str) -> Result<Table, TeamError> {
        let demands = Demands { quorums: Some(vec![0, 1]), threshold: Some(75), window_seconds: Some(600) };
        cluster(&parse(&format!("{EXAMPLE}[cluster]\n{keys}")).unwrap(), &demands)
    }

    #[test]
    fn a_late_transport_gets_a_warning_and_a_stopped_one_is_refused() {
        let after = |days: u64| judge_transport(1, days * 86_400, 7 * 86_400, 9 * 86_400);
        assert_eq!(after(7).unwrap(), None);
        assert!(after(8).unwrap().unwrap().contains("192 hours"));
        assert_eq!(after(10).unwrap_err().code(), "launch-transport-stopped");
    }

    #[test]
    fn the_contract_fills_in_what_the_file_omits() {
        let table = |text: &str| format!("quorums = [0, 1]\nthresholds = [75, 75]\n{text}").parse::<Table>().unwrap();
        assert_eq!(completed("").unwrap(), table("deadline = \"600s\""));
        for keys in ["deadline = \"1m\"", "expiry-blocks = 50"] {
            assert_eq!(completed(keys).unwrap(), table(keys));
        }
        assert!(cluster(&parse(EXAMPLE).unwrap(), &Demands::default()).unwrap().is_empty());
    }

    #[test]
    fn a_new_launch_needs_a_cluster_that_can_be_bootstrapped() {
        let problem = |keys: &str| parse(&format!("{EXAMPLE}[cluster]\n{keys}")).unwrap().new_cluster_problem();
        for keys in ["expiry-blocks = 50", "expiry = '5m'", "ledger-version = 6"] {
            assert!(problem(keys).is_some(), "{keys}");
        }
        assert_eq!(problem("expiry = '5m'\ndeadline = '1h'"), None);
    }

    #[test]
    fn a_cluster_whose_answers_the_contract_would_refuse_is_refused() {
        for keys in ["quorums = [0]", "thresholds = [80]", "quorums = [0, 1]\nthresholds = [80, 74]"] {
            assert_eq!(completed(keys).unwrap_err().code(), "launch-cluster-differs", "{keys}");
        }
    }
}
