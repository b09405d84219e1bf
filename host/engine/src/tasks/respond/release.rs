//! Cancels the long calls, and drops the results, that nobody can use any more. Saves the other results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::long_calls::store::{ResultStore, SavedResults};
use eigenshift_engine_logic::long_calls::{CallKey, Demand, Limits};
use eigenshift_ledger::State;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::{B256, CollectTree};

use crate::context::AvsContext;

const REVIEW_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) async fn run(ctx: Arc<AvsContext>, store: ResultStore) {
    let mut saved: SavedResults = ctx.long_calls.results();
    let mut is_failing = false;
    loop {
        if saved.is_empty() && !is_failing {
            ctx.long_calls.wait_for_calls().await;
        }
        ctx.env.clock.sleep(REVIEW_INTERVAL).await;
        let limits_of = |digest: B256| Some((digest, Limits::of(ctx.versions().get(digest)?.as_ref())));
        let limits: BTreeMap<B256, Limits> = ctx.versions().digests().into_iter().filter_map(limits_of).collect_tree();
        ctx.ledger.read(|state| ctx.long_calls.review(&limits, |key| demand(state, key)));
        let results = ctx.long_calls.results();
        if results == saved && !is_failing {
            continue;
        }
        let outcome = store.update(&saved, &results).await;
        match &outcome {
            Ok(()) => saved = results,
            Err(_) if is_failing => {}
            Err(error) => {
                tracing::warn!("failed to save the results of long calls in {}: {error}", store.directory.display())
            }
        }
        is_failing = outcome.is_err();
    }
}

fn demand(state: &State, key: &CallKey) -> Demand {
    let waiting = match QuestionId::of_trigger(&key.trigger, key.block.number) {
        Some(id) => state.queue.waiting.get(&id),
        None => state.queue.durable.retries.get(&key.trigger),
    };
    let index = waiting.and_then(|waiting| waiting.task).or(key.index);
    let task = index.and_then(|index| state.tasks.get(&index)).filter(|task| task.trigger == key.trigger);
    let is_active = key.bundle == state.bundle;
    let is_needed = match task {
        Some(task) if task.spec.reference_block != key.block => false,
        // The next attempt may need new observations, also if the leader repeats the former one in the meantime.
        Some(task) if key.index.is_none() => is_active || task.spec.bundle_digest == key.bundle,
        Some(task) if task.spec.bundle_digest != key.bundle || index != key.index => false,
        Some(task) if task.is_unsettled() => {
            // A batch may need the signatures of other operators than those in the certificates. So may the finality
            // certificate of an answer that an earlier attempt has failed to submit.
            let may_need_more = task.batch_size > 1 || (task.submits && task.created_at != task.first_created_at);
            let is_complete = task.certificates.len() >= task.spec.keys_expected as usize && !may_need_more;
            return if is_complete { Demand::Unlikely } else { Demand::Needed };
        }
        Some(_) => waiting.is_some(),
        None if key.index.is_none() => is_active && !state.is_used_at(&key.trigger, key.block.number),
        // The ledger may evict the task of a waiting question.
        None => is_active && waiting.is_some(),
    };
    if is_needed { Demand::Needed } else { Demand::Gone }
}

#[cfg(test)]
mod tests {
    use eigenshift_ledger::Phase;
    use eigenshift_ledger::queue::Waiting;
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::Outcome;

    use super::*;

    #[test]
    fn a_call_is_kept_between_attempts_until_its_question_ends_or_changes_bundle() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, true));
        let mut state = sim.state().clone();
        let task = state.tasks.get_mut(&0).unwrap();
        task.trigger = eigenshift_ledger::TriggerId::Request { key: String::new() };
        let key = CallKey::of_response(&task.trigger, &task.spec);
        assert_eq!(demand(&state, &key), Demand::Needed);
        state.tasks.get_mut(&0).unwrap().phase = Phase::Closed(Outcome::Expired);
        assert_eq!(demand(&state, &key), Demand::Gone);
        state.queue.durable.retries.insert(key.trigger.clone(), Waiting { task: Some(0), ..Waiting::default() });
        state.bundle = B256::repeat_byte(0xfe);
        assert_eq!(demand(&state, &key), Demand::Needed);
        state.tasks.get_mut(&0).unwrap().spec.bundle_digest = state.bundle;
        assert_eq!(demand(&state, &key), Demand::Gone);
    }
}
