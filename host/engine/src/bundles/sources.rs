//! The rules that source chains and task indexes add to the replacement of a bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_engine_logic::versions::SourceEvents;
use eigenshift_engine_logic::{Callbacks, Numbering};
use eigenshift_engine_reads::feed::bounds;
use eigenshift_ledger::state::CLUSTER_INDEX_FLAG;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::{B256, CollectTree, TaskIndex};
use serde::{Deserialize, Serialize};

use super::Bundles;
use crate::context::AvsContext;
use crate::rpc::requests::{RequestCode, RequestError};

/// The `lag` of each source chain whose events create tasks, by chain id.
type Lags = BTreeMap<u64, Duration>;

/// Why a loaded bundle must not replace the active one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    /// `lag` decides in which block an event becomes a question, so a change would skip events or repeat them.
    #[error(
        "it changes the `lag` of chain {0}, whose events create tasks: keep `lag`, or first deploy a version without that chain's triggers"
    )]
    ChangedLag(u64),
    #[error(
        "an earlier version read chain {0} with another `lag`, so events could be answered twice: give each of its \
         contracts a [[subscription]] with a `from-block` that the chain will not reach before the activation"
    )]
    FormerLag(u64),
    #[error(
        "the cluster has assigned task index {0}: set `first-index` above it, and add that to the contract's indexes; \
         if the plugin returns none, write `numbering = \"cluster\"`"
    )]
    UsedIndex(TaskIndex),
}

fn lags(logic: &dyn Callbacks) -> Lags {
    let has_triggers = |id: u64| logic.source().is_some_and(|source| !source.chain_event_filters(id).is_empty());
    let chains = logic.source_chains().iter().filter(|chain| has_triggers(chain.id()));
    chains.map(|chain| (chain.id(), chain.lag())).collect_tree()
}

fn compare(new: &Lags, active: &Lags) -> Option<Obstacle> {
    let changed = new.iter().find(|&(id, lag)| active.get(id).is_some_and(|before| before != lag));
    changed.map(|(id, _)| Obstacle::ChangedLag(*id))
}

/// Returns why a bundle must not become active. A node that has not loaded both versions cannot compare them, and has no objection.
pub(super) fn obstacle(bundles: &Bundles, digest: B256) -> Option<Obstacle> {
    let ctx = &bundles.ctx;
    let active = ctx.ledger.read(|state| state.bundle);
    let lags_of = |digest: B256| ctx.versions().get(digest).map(|logic| lags(logic.as_ref()));
    let former_lag = || bundles.lag_conflicts.get(&(digest, active)).map(Obstacle::FormerLag);
    compare(&lags_of(digest)?, &lags_of(active).unwrap_or_default())
        .or_else(former_lag)
        .or_else(|| index_obstacle(ctx, digest))
}

fn index_obstacle(ctx: &AvsContext, digest: B256) -> Option<Obstacle> {
    let logic = ctx.versions().get(digest).filter(|logic| logic.numbering() == Some(Numbering::Contract))?;
    let before = ctx.active_logic()?.numbering();
    let first = logic.first_index();
    // An automatic rollback cannot raise `first-index`.
    let used = |state: &State| state.proposals.get(&digest).and_then(|_| last_cluster_index(state, before));
    ctx.ledger.read(used).filter(|index| *index >= first).map(Obstacle::UsedIndex)
}

/// The highest index of a contract's range that the cluster is known to have assigned under `numbering`.
fn last_cluster_index(state: &State, numbering: Option<Numbering>) -> Option<TaskIndex> {
    let is_clusters = |task: &Task| {
        let may_bring_index = matches!(task.trigger, TriggerId::Event { .. }) && task.trigger.source_event().is_none();
        // A task without a certificate may be forged.
        !task.certificates.is_empty() && (numbering.is_some() || !may_bring_index)
    };
    if numbering == Some(Numbering::Contract) {
        return None;
    }
    state.tasks.range(..CLUSTER_INDEX_FLAG).rfind(|(_, task)| is_clusters(task)).map(|(index, _)| *index)
}

/// How a bundle reads one source chain's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reading {
    lag: Duration,
    first_block: u64,
}

/// How the bundles that have been active read their source chains, by chain id. It never shrinks, and few bundles add to it.
pub(super) type Readings = BTreeMap<u64, BTreeSet<Reading>>;

/// Whether a bundle may read events that an earlier one has read with another lag.
#[derive(Debug, PartialEq, Eq)]
enum Overlap {
    No,
    Yes,
    /// Only if its first block is at least this old.
    IfOlderThan(Duration),
}

fn overlap(new: Reading, earlier: &[Reading]) -> Overlap {
    let others = || earlier.iter().filter(|other| other.lag != new.lag);
    let Some(shortest) = others().map(|other| other.lag).min() else { return Overlap::No };
    // Every change of lag raises the first block, which therefore orders the changes.
    let is_latest = |reading: &Reading| others().all(|other| other.first_block < reading.first_block);
    if !is_latest(&new) {
        Overlap::Yes
    } else if earlier.iter().any(|known| is_latest(known) && known.first_block <= new.first_block) {
        Overlap::No
    } else {
        Overlap::IfOlderThan(shortest)
    }
}

/// None if the bundle has no triggers on the chain, or if this node does not have it.
async fn reading(bundles: &Bundles, digest: B256, chain_id: u64) -> Option<Reading> {
    let events = match bundles.ctx.versions().get(digest) {
        Some(logic) => SourceEvents {
            lag: lags(logic.as_ref()).remove(&chain_id)?,
            filters: logic.source()?.chain_event_filters(chain_id),
            subscriptions: logic.source()?.subscriptions(),
        },
        None => bundles.store.as_ref()?.source_events(digest, chain_id).await?,
    };
    let firsts = events.filters.iter().map(|filter| *bounds(filter, Some(chain_id), &events.subscriptions).start());
    let first_block = firsts.min()?;
    Some(Reading { lag: events.lag, first_block })
}

/// Adds the loaded bundles that are or were active.
pub(super) async fn add_readings(bundles: &Bundles, readings: &mut Readings) {
    let ctx = &bundles.ctx;
    let (active, mut digests) = ctx.ledger.read(|state| (state.bundle, state.former_bundles.clone()));
    digests.push_back(active);
    for digest in digests {
        let lags = ctx.versions().get(digest).map(|logic| lags(logic.as_ref())).unwrap_or_default();
        for chain_id in lags.into_keys() {
            let found = reading(bundles, digest, chain_id).await;
            readings.entry(chain_id).or_default().extend(found);
        }
    }
}

/// Refuses a bundle whose sweep would find answered events under new ids, because an earlier bundle had another `lag`.
/// [`obstacle`] reports the refusal from then on.
pub(super) async fn check_former_lags(bundles: &Bundles, digest: B256) -> Result<(), RequestError> {
    let ctx = &bundles.ctx;
    let Some(logic) = ctx.versions().get(digest) else { return Ok(()) };
    let (active, mut digests) = ctx.ledger.read(|state| (state.bundle, state.former_bundles.clone()));
    digests.push_back(active);
    for chain in logic.source_chains() {
        let Some(new) = reading(bundles, digest, chain.id()).await else { continue };
        let mut earlier: Vec<Reading> =
            bundles.readings.lock().get(&chain.id()).into_iter().flatten().copied().collect();
        for former in &digests {
            earlier.extend(reading(bundles, *former, chain.id()).await);
        }
        let overlaps = match overlap(new, &earlier) {
            Overlap::No => false,
            Overlap::Yes => true,
            Overlap::IfOlderThan(lag) => {
                let first = chain.chain().header_by_number(new.first_block).await?;
                let now = ctx.chain.heads().borrow().timestamp;
                first.is_some_and(|first| first.timestamp.saturating_add(lag.as_secs()) <= now)
            }
        };
        if overlaps {
            bundles.lag_conflicts.put((digest, active), chain.id());
            return Err(RequestCode::NotApproved.error(Obstacle::FormerLag(chain.id())));
        }
    }
    Ok(())
}

/// Whether this node can read all source chains of a loaded bundle, for a task with this reference time. If not, the bundle's failures say
/// nothing about the bundle.
pub(super) async fn are_readable(ctx: &AvsContext, digest: B256, time: u64) -> bool {
    let chains = ctx.versions().get(digest).map(|logic| logic.source_chains().to_vec()).unwrap_or_default();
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
    use crate::bundles::trial::History;

    #[test]
    fn a_former_lag_outlasts_its_bundle_and_a_restart() {
        let old = Reading { lag: Duration::from_secs(7), first_block: 0 };
        let mut history = History::default();
        history.readings.entry(10).or_default().insert(old);
        history.update(&State::default());
        let restored: History = serde_json::from_slice(&serde_json::to_vec(&history).unwrap()).unwrap();
        let earlier: Vec<Reading> = restored.readings[&10].iter().copied().collect();
        assert_eq!(overlap(Reading { lag: Duration::from_secs(8), ..old }, &earlier), Overlap::Yes);
    }

    #[test]
    fn a_new_lag_needs_unread_blocks_and_the_old_lag_cannot_return() {
        let of = |lag, first_block| Reading { lag: Duration::from_secs(lag), first_block };
        let old = of(60, 0);
        let new = of(30, 500);
        assert_eq!(overlap(old, &[old]), Overlap::No);
        assert_eq!(overlap(of(30, 0), &[old]), Overlap::Yes);
        assert_eq!(overlap(new, &[old]), Overlap::IfOlderThan(old.lag));
        assert_eq!(overlap(new, &[old, new]), Overlap::No, "a further version with the new lag");
        assert_eq!(overlap(of(30, 499), &[old, new]), Overlap::IfOlderThan(old.lag));
        assert_eq!(overlap(old, &[new, old]), Overlap::Yes, "a rollback");
    }

    #[test]
    fn a_switch_to_contract_numbering_must_exceed_only_the_clusters_certified_indexes() {
        let mut sim = eigenshift_testing::ledger::Sim::with(|_| {});
        sim.log_as(0, &sim.create(7, false));
        assert_eq!(last_cluster_index(sim.state(), None), None);
        sim.log_as(0, &sim.certify(7, "k", &[0, 1, 2], 1));
        let before = [None, Some(Numbering::Cluster), Some(Numbering::Contract)];
        assert_eq!(before.map(|numbering| last_cluster_index(sim.state(), numbering)), [Some(7), Some(7), None]);
    }

    #[test]
    fn source_events_need_the_lag_of_the_active_bundle() {
        let of =
            |lags: &[(u64, u64)]| -> Lags { lags.iter().map(|&(id, lag)| (id, Duration::from_secs(lag))).collect() };
        for (new, active, expected) in [
            (of(&[(1, 60)]), of(&[]), None),
            (of(&[]), of(&[(1, 60)]), None),
            (of(&[(1, 60), (10, 5)]), of(&[(1, 60)]), None),
            (of(&[(1, 60), (10, 5)]), of(&[(1, 60), (10, 6)]), Some(Obstacle::ChangedLag(10))),
        ] {
            assert_eq!(compare(&new, &active), expected, "{new:?} after {active:?}");
        }
    }
}
