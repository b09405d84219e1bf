//! Tells the team what the chain's block time means for the planned cluster.

use eigenshift_bls::Curve;
use eigenshift_config::toml::from_str;
use eigenshift_service::block_time::{BlockTime, FULL_NODE_STATES};
use eigenshift_service::config::ClusterConfig;
use eigenshift_types::Address;
use toml::Table;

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
