//! Tells the team what the chain's block time means for the planned cluster.

use eigenshift_bls::Curve;
use eigenshift_config::toml::from_str;
use eigenshift_service::block_time::{BlockTime, FULL_NODE_STATES};
use eigenshift_service::config::ClusterConfig;
use eigenshift_service::confirmations::{delay_ms, outlast_window};
use eigenshift_types::Address;
use toml::Table;

use crate::calls::responseWindowCall;
use crate::simulation::{Call, decode, read_contract};
use crate::{Step, Team, TeamError};

/// Fails if questions can expire before they are confirmed. `steps` may deploy the contract.
pub(super) async fn check_confirmations(
    team: &Team,
    steps: &[Step],
    contract: Address,
    cluster: &Table,
    time: Option<BlockTime>,
) -> Result<(), TeamError> {
    let Ok(config) = from_str::<ClusterConfig>(&cluster.to_string()) else { return Ok(()) };
    let Ok(settings) = config.settings(Address::ZERO.into(), Curve::Bn254) else { return Ok(()) };
    let Some(delay) = delay_ms(&team.chain, settings.confirmations, time).await.filter(|ms| *ms > 0) else {
        return Ok(());
    };
    let reads = vec![Call::of(contract, &responseWindowCall {})];
    let mut replies = read_contract(&team.chain, team.file.owner, steps, contract, reads).await?.into_iter();
    let problem = decode::<responseWindowCall>(replies.next()).and_then(|window| outlast_window(delay, window));
    problem.map_or(Ok(()), |problem| Err(TeamError::SlowConfirmations(problem)))
}

/// `cluster` is the descriptor's `[cluster]`. Other checks report an invalid one.
pub(super) fn remarks(cluster: &Table, time: BlockTime) -> Vec<String> {
    let Ok(config) = from_str::<ClusterConfig>(&cluster.to_string()) else { return Vec::new() };
    let deadline = config.deadline();
    // No count of blocks depends on the registry.
    let Ok(settings) = config.for_chain(Some(time)).settings(Address::ZERO.into(), Curve::Bn254) else {
        return Vec::new();
    };
    let counts = time.short_counts(settings.reassign_grace, settings.expiry).into_iter();
    let mut remarks: Vec<String> =
        counts.map(|count| format!("warning: {}: use `{}` in [cluster]", count.problem, count.setting)).collect();
    // 0 stands for one attempt, which may begin after an outage of any length.
    if !(1..=time.ms_of(FULL_NODE_STATES)).contains(&deadline.millis(&settings)) {
        remarks.push(format!(
            "note: {}, and a question can wait for longer. If `respond` calls contracts, require archive endpoints of \
             the operators, or put that data into the request",
            time.full_node_history()
        ));
    }
    remarks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_launch_on_base_learns_of_short_counts_and_short_history() {
        let base = BlockTime::of_network(8453).unwrap();
        for (keys, expected) in [
            ("", &["26 seconds"][..]),
            ("deadline = '25s'", &[][..]),
            ("reassign-grace = 5", &["`reassign-grace=50`", "archive endpoints"][..]),
        ] {
            let found = remarks(&keys.parse::<Table>().unwrap(), base);
            assert_eq!(found.len(), expected.len(), "{found:?}");
            assert!(found.iter().zip(expected).all(|(remark, part)| remark.contains(*part)), "{found:?}");
        }
    }
}
