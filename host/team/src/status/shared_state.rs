//! Judges the shared map: who certifies it, how far it lags, and how many copies it has.

use eigenshift_engine::status::StateStatus;
use eigenshift_types::Address;

use super::checks::{Outcome, no_settings, ok, unchecked, warning, weights};
use super::facts::{Facts, StateFacts};
use crate::operators::rough_duration;
use crate::operators::weights::{Margin, margin, reach};

const NO_STATE: &str = "not needed without shared state";

/// Nobody recomputes a certified root, and all later roots build on it.
pub(super) fn state_signers(facts: &Facts) -> Outcome {
    let Some(StateFacts { steps, .. }) = facts.state else { return ok(NO_STATE) };
    let Some(settings) = &facts.settings else { return no_settings() };
    let fix = if steps.root.is_zero() {
        "add operators"
    } else {
        "add operators; then compare the root with a replay of the logs, or let the contract call `_resetState`"
    };
    let weights = weights(facts);
    if matches!(margin(&weights, &settings.quorums), Margin::Empty) {
        return warning("no step is certified until several operators have registered", fix);
    }
    let is_enough = |one: &Address| reach(&weights, &settings.quorums, |operator: Address| operator == *one);
    match weights.keys().copied().find(is_enough) {
        Some(operator) => warning(format!("{operator} meets the threshold alone, so its node signs no step"), fix),
        None => ok("no operator can certify a root alone"),
    }
}

pub(super) fn state_lag(facts: &Facts) -> Outcome {
    let Some(StateFacts { steps, .. }) = facts.state else { return ok(NO_STATE) };
    let read = format!("the map has the events before block {}", steps.next_block);
    let Some(interval) = steps.interval_seconds else {
        return ok(format!("{read}, and the contract asks for no step"));
    };
    let Some(lag) = steps.lag_seconds else {
        return unchecked(format!("{read}, which the endpoint does not return"), "use an endpoint with older blocks");
    };
    let text = format!("{read}, and lags by {}", rough_duration(lag));
    // The answers to the previous step and to the next may each take a window.
    let window = facts.contract.response_window_seconds.unwrap_or_default();
    if lag <= interval.saturating_add(window.saturating_mul(2)) {
        return ok(text);
    }
    warning(text, "unless that block advances, ask the operators for the output of `eigenshift doctor`")
}

pub(super) fn state_copies(facts: &Facts) -> Outcome {
    let Some(StateFacts { steps, copies }) = facts.state else { return ok(NO_STATE) };
    if steps.root.is_zero() {
        return ok("the map is empty");
    }
    let Some(copies) = copies else {
        return unchecked("no member reports the current root", "run this command again, and see the item `members`");
    };
    let text = format!("members that have the current map: {copies}");
    if copies >= StateStatus::MIN_COPIES {
        return ok(text);
    }
    warning(text, format!("have at least {} operators run their nodes", StateStatus::MIN_COPIES))
}
