//! Judges what depends on the chain's block time.

use eigenshift_service::block_time::FULL_NODE_STATES;
use eigenshift_service::confirmations::MIN_EPOCH_FINALITY_MS;

use super::checks::{CHANGE_SETTING, Outcome, no_settings, ok, unchecked, warning};
use super::facts::Facts;

const NO_BLOCK_TIME: &str = "not compared, because the chain has no steady block time";

pub(super) fn block_counts(facts: &Facts) -> Outcome {
    let Some(time) = facts.block_time_ms else { return ok(NO_BLOCK_TIME) };
    let Some(settings) = &facts.settings else { return no_settings() };
    let counts = time.short_counts(settings.reassign_grace, settings.expiry);
    if counts.is_empty() {
        return ok(format!("the cluster's settings suit {time}"));
    }
    let (problems, remedies): (Vec<String>, Vec<String>) =
        counts.into_iter().map(|count| (count.problem, format!("`{}`", count.setting))).unzip();
    warning(problems.join("; "), format!("set {} {CHANGE_SETTING}", remedies.join(" and ")))
}

/// No member reports whether the plugin calls contracts at a question's block.
pub(super) fn history(facts: &Facts) -> Outcome {
    const REMEDY: &str =
        "if `respond` calls contracts, require archive endpoints of the operators, or put that data into the request";
    let Some(time) = facts.block_time_ms else { return ok(NO_BLOCK_TIME) };
    let Some(settings) = &facts.settings else { return no_settings() };
    let kept_ms = time.ms_of(FULL_NODE_STATES);
    let kept = time.full_node_history();
    if settings.confirmations.map_or(MIN_EPOCH_FINALITY_MS, |blocks| time.ms_of(blocks)) >= kept_ms {
        let text = format!("{kept}, so a question's state may be gone before it is confirmed");
        return unchecked(text, REMEDY);
    }
    if settings.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= kept_ms) {
        return ok(format!("{kept}, and covers the deadline"));
    }
    unchecked(format!("{kept}, and a question can wait for longer"), REMEDY)
}
