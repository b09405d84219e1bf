//! Checks that an AVS whose manifest has `[batch]` can send batches. If it cannot, its answers go on chain alone, so nothing here fails.

use eigenshift_chain::{Chain, batch};
use eigenshift_engine::batch_blocker;
use eigenshift_ledger::Settings;
use eigenshift_ledger::settings::Expiry;
use eigenshift_plugin::Manifest;
use eigenshift_plugin::manifest::BatchTable;
use eigenshift_types::duration;

use super::finding::Finding::{self, Passed, Warning};
use crate::ServiceError;
use crate::operator::Operator;
use crate::run::AvsFiles;

/// `settings` is `None` if the cluster's settings are unknown.
pub(super) async fn check(operator: &Operator, files: &AvsFiles, settings: Option<&Settings>) -> Vec<Finding> {
    let Some(batch) = Manifest::parse(files.bundle.manifest()).ok().and_then(|manifest| manifest.batch) else {
        return Vec::new();
    };
    let contract = check_contract(operator).await;
    let contract = contract.unwrap_or_else(|error| Warning(format!("cannot read the service manager: {error}")));
    let warnings = settings.map(|settings| settings_warnings(batch, settings)).unwrap_or_default();
    [contract].into_iter().chain(warnings.into_iter().map(Warning)).collect()
}

async fn check_contract(operator: &Operator) -> Result<Finding, ServiceError> {
    let head = operator.chain.head().await?.block.hash;
    Ok(match batch::max_span(&operator.chain, operator.avs.service_manager, head).await? {
        Some(_) => Passed("the service manager takes batches".to_owned()),
        // A running node warns with the same words, so that this is shown only once.
        None => Warning("the service manager has no batch function: it must inherit Batches.sol".to_owned()),
    })
}

/// Returns the settings that prevent batches, or make them smaller than the manifest asks for.
fn settings_warnings(BatchTable { size, wait }: BatchTable, settings: &Settings) -> Vec<String> {
    let mut warnings = Vec::new();
    let open = settings.max_open_tasks;
    if let Some(why) = batch_blocker(settings) {
        warnings.push(why.to_owned());
    } else if open < size {
        warnings.push(format!(
            "batch.size is {size}, but only {open} tasks may be open: run `eigenshift cluster set max-open-tasks={size}`"
        ));
    }
    // An expiry in blocks has no known duration.
    let wait_ms = u64::try_from(wait.unwrap_or_default().as_millis()).unwrap_or(u64::MAX);
    if let Expiry::Ms(expiry_ms) = settings.expiry
        && wait_ms > expiry_ms / 2
    {
        let [wait, expiry, needed] = [wait_ms, expiry_ms, wait_ms.saturating_mul(2)].map(duration::text);
        warnings.push(format!(
            "batch.wait is {wait}, but an answer waits for at most half of the expiry, which is {expiry}: lower batch.wait in avs.toml, \
             or run `eigenshift cluster set expiry={needed}`"
        ));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use eigenshift_ledger::settings::Mode;
    use eigenshift_types::Address;

    use super::*;

    /// A change of the settings, and the fixes that the warnings name.
    type Case = (fn(&mut Settings), &'static [&'static str]);

    #[test]
    fn each_setting_that_limits_batches_is_reported_once_with_its_fix() {
        let cases: [Case; 7] = [
            (|_| {}, &[]),
            (|settings| settings.expiry = Expiry::Blocks(1), &[]),
            (|settings| settings.rotation.mode = Mode::Leadership, &["rotation-mode = \"assignment\""]),
            (|settings| settings.max_open_tasks = 1, &["max-open-tasks"]),
            (|settings| settings.max_open_tasks = 15, &["`eigenshift cluster set max-open-tasks=16`"]),
            (|settings| settings.expiry = Expiry::Ms(19_999), &["`eigenshift cluster set expiry=20s`"]),
            (
                |settings| {
                    settings.max_open_tasks = 1;
                    settings.expiry = Expiry::Ms(1_000);
                },
                &["max-open-tasks", "lower batch.wait"],
            ),
        ];
        for (change, fixes) in cases {
            // These are just enough for the table.
            let mut settings =
                Settings { max_open_tasks: 16, expiry: Expiry::Ms(20_000), ..Settings::new(Address::ZERO) };
            settings.rotation.mode = Mode::Assignment;
            change(&mut settings);
            let table = BatchTable { size: 16, wait: Some(Duration::from_secs(10)) };
            let warnings = settings_warnings(table, &settings);
            assert_eq!(warnings.len(), fixes.len(), "{warnings:?}");
            for (warning, fix) in warnings.iter().zip(fixes) {
                assert!(warning.contains(*fix), "{fix}: {warning}");
            }
        }
    }
}
