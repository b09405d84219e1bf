//! Reports this operator's responses that differ from the certified results. It reports them only while a new plugin bundle is on trial,
//! and only if they differ more often than under earlier bundles. A bundle is on trial during its first `trial-tasks` tasks.
//!
//! An operator also reports its response if the task expired without a certificate for the response key. The ledger then compares the
//! responses of all members. Once the bundle fails for operators with a third of the stake, the leader rolls it back.
//!
//! The tasks of applications count neither in the trial nor in the baseline, because a client chooses their payloads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use eigenshift_engine_authority::guard::GuardedTask;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::{Command, Phase, State, Task};
use eigenshift_types::{B256, CollectTree, Outcome, ResponseKey, SignedResponse, TaskIndex};

use super::trial::{BASELINE_TASKS, DisagreementRate};
use crate::context::AvsContext;
use crate::context::applications::ApplicationTasks;

#[derive(Clone, Debug, PartialEq, Eq)]
struct EndedTask {
    task: GuardedTask,
    certified: BTreeMap<ResponseKey, B256>,
    expired: bool,
}

impl EndedTask {
    fn of(task: &Task, requested: &ApplicationTasks) -> Option<Self> {
        if requested.contains(&task.trigger) {
            return None;
        }
        let Phase::Closed(outcome) = &task.phase else { return None };
        let certified = task.certificates.iter().map(|(key, certificate)| (key.clone(), certificate.digest));
        let expired = *outcome == Outcome::Expired;
        Some(Self { task: GuardedTask::new(&task.trigger, &task.spec), certified: certified.collect_tree(), expired })
    }
}

/// The tasks of the active bundle that ended since `State::ends` had the value `ends`. Empty if the bundle's trial is over, or if there is
/// no previous bundle to roll back to.
fn tasks_ended_during_trial(
    state: &State,
    ends: u64,
    compared: &BTreeSet<TaskIndex>,
    requested: &ApplicationTasks,
) -> Vec<EndedTask> {
    let on_trial = state.settings.as_ref().is_some_and(|settings| state.trial.tasks <= settings.trial.tasks);
    if !on_trial || state.former_bundles.is_empty() {
        return Vec::new();
    }
    let ended = state.ended_since(ends).filter(|task| task.spec.bundle_digest == state.bundle);
    ended
        .filter(|task| !compared.contains(&task.spec.index))
        .filter_map(|task| EndedTask::of(task, requested))
        .collect()
}

/// The commands that report this operator's differing responses.
fn differing(task: &EndedTask, signed: &[SignedResponse]) -> Vec<Command> {
    let differs = |signed: &&SignedResponse| match task.certified.get(&signed.key) {
        Some(certified) => *certified != signed.digest,
        None => task.expired,
    };
    let report = |signed: &SignedResponse| Command::Disagreement {
        task: task.task.index,
        key: signed.key.clone(),
        digest: signed.digest,
    };
    signed.iter().filter(differs).map(report).collect()
}

/// This operator's statistics for the active bundle.
struct Trial {
    /// The ledger's activation count while this bundle is active.
    activation: u64,
    /// The disagreement rate under earlier bundles, which is the baseline. `None` until a response differs.
    before: Option<DisagreementRate>,
    now: DisagreementRate,
    /// Disagreements that are held back because they may be due to chance.
    held_back: Vec<Command>,
}

/// Compares this operator's responses with the certified ones, once for each ended task, until the AVS stops.
pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut changes = ctx.ledger.changes();
    // Remember the compared tasks: a task ends more than once if its receipt is disputed.
    let mut compared = BTreeSet::new();
    let mut ends = 0;
    let mut trial = Trial { activation: 0, before: None, now: DisagreementRate::default(), held_back: Vec::new() };
    loop {
        changes.borrow_and_update();
        let (activation, ended) = ctx.ledger.read(|state| {
            let since = std::mem::replace(&mut ends, state.ends);
            let ended = tasks_ended_during_trial(state, since, &compared, &ctx.application_tasks);
            if !ended.is_empty() {
                compared.retain(|index| state.tasks.contains_key(index));
            }
            (state.activations, ended)
        });
        if activation != trial.activation {
            trial = Trial { activation, before: None, now: DisagreementRate::default(), held_back: Vec::new() };
        }
        for task in ended {
            compared.insert(task.task.index);
            compare(&ctx, &mut trial, &task).await;
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns the reports of this operator's differing responses, or `None` if it has not responded.
async fn own_differences(ctx: &AvsContext, task: &EndedTask) -> Option<Vec<Command>> {
    let guard = ctx.authority.guard().clone();
    let guarded = task.task;
    // Without the signing guard's record of the signed responses, there is nothing to compare. `respond` reports the guard's error.
    let signed = ctx.pools.io.run(move || guard.signed(guarded)).await.ok()?.ok()?;
    (!signed.is_empty()).then(|| differing(task, &signed))
}

async fn compare(ctx: &Arc<AvsContext>, trial: &mut Trial, task: &EndedTask) {
    let Some(commands) = own_differences(ctx, task).await else { return };
    trial.now.add(!commands.is_empty());
    if commands.is_empty() {
        return;
    }
    trial.held_back.extend(commands);
    let before = match trial.before {
        Some(before) => before,
        None => *trial.before.insert(baseline_rate(ctx).await),
    };
    if !trial.now.is_worse_than(before) {
        ctx.counters().add(Counter::Disagreement, "chance");
        return;
    }
    for command in trial.held_back.drain(..) {
        ctx.counters().add(Counter::Disagreement, "reported");
        let ctx = Arc::clone(ctx);
        ctx.clone().spawn(async move {
            if let Err(error) = ctx.ledger.propose(&command).await {
                tracing::warn!("disagreement not committed: {error}");
            }
        });
    }
}

/// How often this operator's responses differed under the bundles before the active one.
async fn baseline_rate(ctx: &AvsContext) -> DisagreementRate {
    let tasks: Vec<EndedTask> = ctx.ledger.read(|state| {
        let ended = state.ended_since(0).filter(|task| task.spec.bundle_digest != state.bundle);
        ended.filter_map(|task| EndedTask::of(task, &ctx.application_tasks)).take(BASELINE_TASKS).collect()
    });
    let mut record = DisagreementRate::default();
    for task in tasks {
        if let Some(differing) = own_differences(ctx, &task).await {
            record.add(!differing.is_empty());
        }
    }
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> ResponseKey {
        ResponseKey::new(name.as_bytes().to_vec()).unwrap()
    }

    fn signed(name: &str, digest: u8) -> SignedResponse {
        SignedResponse {
            key: key(name),
            payload: Default::default(),
            digest: B256::repeat_byte(digest),
            extension: Default::default(),
            signature: Default::default(),
        }
    }

    #[test]
    fn a_response_is_reported_if_another_is_certified_or_the_task_expires_uncertified() {
        let certified = [(key("a"), B256::repeat_byte(1))].into();
        let task = |expired| EndedTask { task: 7.into(), certified: BTreeMap::clone(&certified), expired };
        let logged =
            |name: &str, digest| Command::Disagreement { task: 7, key: key(name), digest: B256::repeat_byte(digest) };
        let same = [signed("a", 1)];
        assert_eq!(differing(&task(false), &same), []);
        assert_eq!(differing(&task(true), &same), []);
        let other = [signed("a", 2), signed("b", 3)];
        assert_eq!(differing(&task(false), &other), [logged("a", 2)]);
        assert_eq!(differing(&task(true), &other), [logged("a", 2), logged("b", 3)]);
        assert_eq!(differing(&task(true), &[]), [], "this operator did not respond");
    }
}
