//! Tells the team what the chain's block time means for the planned cluster.

use eigenshift_bls::Curve;
use eigenshift_chain::development::is_development_chain;
use eigenshift_config::toml::from_str;
use eigenshift_engine::avs::confirmations::for_contract;
use eigenshift_engine::logic::base::Binding;
use eigenshift_ledger::Settings;
use eigenshift_service::block_time::{BlockTime, FULL_NODE_STATES};
use eigenshift_service::config::ClusterConfig;
use eigenshift_service::confirmations::{MIN_EPOCH_FINALITY_MS, answer_delay_ms, outlast_window};
use eigenshift_types::Address;
use eigenshift_types::avs_base::avsSchemaOfCall;
use toml::Table;

use crate::calls::responseWindowCall;
use crate::simulation::{Call, decode, read_contract};
use crate::{Step, Team, TeamError};

const ARCHIVE_ADVICE: &str =
    "If `respond` calls contracts, require archive endpoints of the operators, or put that data into the request";

/// What the planned cluster waits for.
pub(super) struct Wait {
    config: ClusterConfig,
    /// The contract's response window in seconds, and its binding. `None` if it is no `AvsBase`: the plugin's events then decide.
    contract: Option<(u64, Binding)>,
}

impl Wait {
    /// `cluster` is the descriptor's `[cluster]`. `None` if that is invalid, which other checks report. `steps` may deploy the contract.
    pub(super) async fn read(
        team: &Team,
        steps: &[Step],
        contract: Address,
        cluster: &Table,
    ) -> Result<Option<Self>, TeamError> {
        let Ok(mut config) = from_str::<ClusterConfig>(&cluster.to_string()) else { return Ok(None) };
        let reads = vec![Call::of(contract, &responseWindowCall {}), Call::of(contract, &avsSchemaOfCall { index: 0 })];
        let mut replies = read_contract(&team.chain, team.file.owner, steps, contract, reads).await?.into_iter();
        let window = decode::<responseWindowCall>(replies.next());
        let binding = Binding::of_reply(&replies.next().unwrap_or_default());
        if window.is_some() || is_development_chain(team.file.chain_id) {
            config = config.or_confirmations(for_contract(team.file.chain_id, binding));
        }
        Ok(Some(Self { config, contract: window.map(|window| (window, binding)) }))
    }

    /// No count of blocks depends on the registry.
    fn settings(&self, time: Option<BlockTime>) -> Option<Settings> {
        self.config.clone().for_chain(time).settings(Address::ZERO.into(), Curve::Bn254).ok()
    }

    /// Fails if questions can expire before they are confirmed.
    pub(super) async fn check(&self, team: &Team, time: Option<BlockTime>) -> Result<(), TeamError> {
        let Some((settings, (window, binding))) = self.settings(time).zip(self.contract) else { return Ok(()) };
        let delay = answer_delay_ms(&team.chain, team.file.chain_id, settings.confirmations, binding, time).await;
        let problem = delay.and_then(|delay| outlast_window(delay, window));
        problem.map_or(Ok(()), |problem| Err(TeamError::SlowConfirmations(problem)))
    }

    pub(super) fn remarks(&self, time: BlockTime) -> Vec<String> {
        let Some(settings) = self.settings(Some(time)) else { return Vec::new() };
        let counts = time.short_counts(settings.reassign_grace, settings.expiry).into_iter();
        let mut remarks: Vec<String> =
            counts.map(|count| format!("warning: {}: use `{}` in [cluster]", count.problem, count.setting)).collect();
        let history = time.full_node_history();
        if !self.config.has_confirmations() {
            remarks.push("note: if the plugin answers events, the cluster waits until each is final".to_owned());
        } else if settings.confirmations.is_none() {
            remarks.push("note: the cluster waits until each question is final".to_owned());
        }
        let may_wait_for_finality = !self.config.has_confirmations() || settings.confirmations.is_none();
        if may_wait_for_finality && time.ms_of(FULL_NODE_STATES) <= MIN_EPOCH_FINALITY_MS {
            remarks.push(format!("note: {history}, so a final question's state is gone. {ARCHIVE_ADVICE}"));
        // 0 stands for one attempt, which may begin after an outage of any length.
        } else if !(1..=time.ms_of(FULL_NODE_STATES)).contains(&self.config.deadline().millis(&settings)) {
            remarks.push(format!("note: {history}, and a question can wait for longer. {ARCHIVE_ADVICE}"));
        }
        remarks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_launch_on_base_learns_of_short_counts_and_short_history() {
        let base = BlockTime::of_network(8453).unwrap();
        for (keys, expected) in [
            ("confirmations = 20", &["26 seconds"][..]),
            ("confirmations = 20\ndeadline = '25s'", &[][..]),
            ("confirmations = 20\nreassign-grace = 5", &["`reassign-grace=50`", "archive endpoints"][..]),
            ("confirmations = 'finalized'", &["until each question is final", "state is gone"][..]),
            ("", &["if the plugin answers events", "archive endpoints"][..]),
        ] {
            let found = Wait { config: from_str(keys).unwrap(), contract: None }.remarks(base);
            assert_eq!(found.len(), expected.len(), "{found:?}");
            assert!(found.iter().zip(expected).all(|(remark, part)| remark.contains(*part)), "{found:?}");
        }
    }
}
