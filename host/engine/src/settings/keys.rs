//! The cluster settings in the form in which they are written in `[avs.cluster]`.

use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::{Expiry, Policy};
use serde_json::{Value, json};

use super::Proposal;

fn duration_value(ms: u64) -> Value {
    json!(eigenshift_types::duration::text(ms))
}

/// Returns the keys of `[avs.cluster]` with their values. The JSON text of each value is also valid TOML.
#[must_use]
pub fn keys(settings: &Settings) -> Vec<(&'static str, Value)> {
    let (rotation, length) = match settings.rotation.policy {
        Policy::AfterTask => ("after-task", None),
        Policy::Sticky => ("sticky", None),
        Policy::Every(tasks) => ("every", Some(("rotation-every", json!(tasks)))),
        Policy::IntervalMs(ms) => ("interval", Some(("rotation-interval", duration_value(ms)))),
    };
    let (window, non_signers) = if settings.has_auto_window() {
        (json!("auto"), 0)
    } else {
        (duration_value(settings.window_ms), settings.window_non_signers)
    };
    let mut keys = vec![
        ("quorums", json!(settings.quorums.numbers)),
        ("thresholds", json!(settings.quorums.thresholds)),
        ("allow-minority-thresholds", json!(settings.allow_minority_thresholds)),
        ("window", window),
        ("window-non-signers", json!(non_signers)),
        match settings.expiry {
            Expiry::Ms(ms) => ("expiry", duration_value(ms)),
            Expiry::Blocks(blocks) => ("expiry-blocks", json!(blocks)),
        },
        ("confirmations", settings.confirmations.map_or(json!("finalized"), Value::from)),
        ("reference-lag", json!(settings.reference_lag)),
        ("reassign-grace", json!(settings.reassign_grace)),
        ("retention", json!(settings.retention)),
        ("max-voters", json!(settings.max_voters)),
        ("max-open-tasks", json!(settings.max_open_tasks)),
        ("keys-per-task", json!(settings.keys_per_task)),
        ("publishers", settings.publishers.iter().map(ToString::to_string).collect()),
        ("trial-tasks", json!(settings.trial.tasks)),
        ("trial-disagreements", json!(settings.trial.disagreements)),
        ("rotation-mode", json!(settings.rotation.mode)),
        ("rotation-order", json!(settings.rotation.order)),
        ("rotation", json!(rotation)),
    ];
    keys.extend(length);
    keys
}

/// Returns the key `deadline` with its value.
#[must_use]
pub fn deadline_key(deadline_ms: u64) -> (&'static str, Value) {
    ("deadline", if deadline_ms == 0 { json!("expiry") } else { duration_value(deadline_ms) })
}

/// Returns the key `publisher-threshold` with its value.
#[must_use]
pub fn threshold_key(threshold: u32) -> (&'static str, Value) {
    ("publisher-threshold", json!(threshold))
}

/// Returns a line for each value that changes: `thresholds: [67] -> [75]`.
pub(super) fn differences(now: &Proposal, next: &Proposal) -> Vec<String> {
    let all = |Proposal { settings, deadline_ms, publisher_threshold, .. }: &Proposal| {
        let more =
            [("ledger version", json!(settings.ledger_version))].into_iter().chain(deadline_ms.map(deadline_key));
        keys(settings).into_iter().chain(more).chain(publisher_threshold.map(threshold_key)).collect::<Vec<_>>()
    };
    let before = all(now);
    let line = |(key, value): (&str, Value)| match before.iter().find(|(known, _)| *known == key) {
        Some((_, old)) => (*old != value).then(|| format!("{key}: {old} -> {value}")),
        None => Some(format!("{key}: none -> {value}")),
    };
    all(next).into_iter().filter_map(line).collect()
}
