//! The rules that source chains add to the replacement of a bundle.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_ledger::Rules;
use eigenshift_types::B256;

use crate::context::AvsContext;
use crate::logic::Callbacks;

/// The `lag` of each source chain whose events create tasks, by chain id.
type Lags = BTreeMap<u64, Duration>;

/// Why a loaded bundle must not replace the active one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("events of other chains need ledger version 4: run `eigenshift cluster upgrade`")]
    OldLedger,
    /// `lag` decides in which block an event becomes a question, so a change would skip events or repeat them.
    #[error(
        "it changes the `lag` of chain {0}, whose events create tasks: keep `lag`, or first deploy a version without that chain's triggers"
    )]
    ChangedLag(u64),
}

fn lags(logic: &dyn Callbacks) -> Lags {
    let has_triggers = |id: u64| logic.source().is_some_and(|source| !source.chain_event_filters(id).is_empty());
    let chains = logic.source_chains().iter().filter(|chain| has_triggers(chain.id()));
    chains.map(|chain| (chain.id(), chain.lag())).collect()
}

fn compare(new: &Lags, active: &Lags, ledger_version: u32) -> Option<Obstacle> {
    if !new.is_empty() && !Rules::of(ledger_version).allows_source_chains() {
        return Some(Obstacle::OldLedger);
    }
    let changed = new.iter().find(|&(id, lag)| active.get(id).is_some_and(|before| before != lag));
    changed.map(|(id, _)| Obstacle::ChangedLag(*id))
}

/// Returns why a bundle must not become active. A node that has not loaded both versions cannot compare them, and has no objection.
pub(super) fn obstacle(ctx: &AvsContext, digest: B256) -> Option<Obstacle> {
    let (active, ledger_version) = ctx.ledger.read(|state| (state.bundle, state.version()));
    let lags_of = |digest: B256| ctx.versions.get(digest).map(|logic| lags(logic.as_ref()));
    compare(&lags_of(digest)?, &lags_of(active).unwrap_or_default(), ledger_version)
}

/// Whether this node can read all source chains of a loaded bundle, for a task with this reference time. If not, the bundle's failures say
/// nothing about the bundle.
pub(super) async fn are_readable(ctx: &AvsContext, digest: B256, time: u64) -> bool {
    let chains = ctx.versions.get(digest).map(|logic| logic.source_chains().to_vec()).unwrap_or_default();
    for chain in chains {
        // The anchor may be cached, so also ask the endpoint for its block.
        let is_readable = match chain.anchor(time).await {
            Ok(Some(anchor)) => matches!(chain.chain().is_canonical(anchor.block).await, Ok(true)),
            Ok(None) | Err(_) => false,
        };
        if !is_readable {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_events_need_ledger_version_4_and_the_lag_of_the_active_bundle() {
        let of =
            |lags: &[(u64, u64)]| -> Lags { lags.iter().map(|&(id, lag)| (id, Duration::from_secs(lag))).collect() };
        for (new, active, version, expected) in [
            (of(&[]), of(&[]), 2, None),
            (of(&[(1, 60)]), of(&[]), 3, Some(Obstacle::OldLedger)),
            (of(&[(1, 60)]), of(&[]), 4, None),
            (of(&[]), of(&[(1, 60)]), 4, None),
            (of(&[(1, 60), (10, 5)]), of(&[(1, 60)]), 4, None),
            (of(&[(1, 60), (10, 5)]), of(&[(1, 60), (10, 6)]), 4, Some(Obstacle::ChangedLag(10))),
        ] {
            assert_eq!(compare(&new, &active, version), expected, "{new:?} after {active:?}");
        }
    }
}
