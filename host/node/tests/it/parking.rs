//! Questions that wait without their task, because too many others wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_engine::logic::{Callbacks, Observer, TaskSource};
use eigenshift_ledger::settings::Expiry;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::{Deadline, Logic};
use eigenshift_testing::cluster::logic::{Probe, payload};
use eigenshift_testing::cluster::{Plan, keep_leader, wait};
use eigenshift_types::logic::{
    AggregateKey, CallError, Observation, PeerResponse, ProcessError, Question, Signable, Task, Trigger,
};
use eigenshift_types::{B256, Bytes};

use crate::events::{emit, prepare_listening};
use crate::waiting::Alone;

/// Observes another value at each call. The probe holds back and counts only the signing, because a leader also combines.
struct Changing {
    probe: Probe,
    value: AtomicU64,
}

#[async_trait]
impl Callbacks for Changing {
    fn bundle_digest(&self) -> B256 {
        self.probe.bundle_digest()
    }

    fn max_keys(&self) -> usize {
        1
    }

    async fn on_task_request(&self, _: &Task) -> Result<Vec<Bytes>, CallError> {
        Err(CallError::Unsupported)
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        signer: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        self.probe.on_task_request(task).await?;
        self.probe.on_submit_task_to_leader(task, responses, signer).await
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        self.probe.on_leader_process_task_response(task, response).await
    }

    fn observer(&self) -> Option<&dyn Observer> {
        Some(self)
    }

    fn source(&self) -> Option<&dyn TaskSource> {
        Some(&self.probe)
    }
}

#[async_trait]
impl Observer for Changing {
    async fn observe(&self, _: &Question) -> Result<Bytes, CallError> {
        Ok(self.value.fetch_add(1, Ordering::Relaxed).to_be_bytes().into())
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        Ok(vec![payload(task.index, 0, &seen[0].value)])
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_parked_question_whose_value_changes_gets_the_answer_that_one_operator_has_signed() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.retention = 16;
        settings.expiry = Expiry::Ms(5_000);
    };
    let (Alone { mut cluster, .. }, [asking, crowding]) = prepare_listening(Plan { settings, ..Plan::of(2) }).await;
    for number in 0..2 {
        let probe = Probe::new(false).timed();
        probe.hear(asking);
        probe.hear(crowding);
        probe.on_triggers(move |trigger| {
            let must_wait = matches!(trigger, Trigger::Event(event) if event.address == crowding);
            must_wait.then_some(Err(CallError::RetryAfter(Duration::from_secs(600))))
        });
        cluster.operators[number].probe = probe.clone();
        cluster.operators[number].setup = Box::new(|setup| setup.deadline = Deadline::After(Duration::from_secs(3600)));
        cluster.run(number, Logic::Native(Arc::new(Changing { probe, value: AtomicU64::new(0) }))).await;
    }
    cluster.wait_voters(2).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(leader);
    let quota = cluster.settings.max_open_questions();
    for waiting in (32..=quota).step_by(32) {
        emit(&cluster, &[crowding; 32]).await;
        wait(handle, "more questions wait", |state| (state.queue.waiting.len() >= waiting).then_some(())).await;
    }

    cluster.operators[leader].probe.hold_answers();
    emit(&cluster, &[asking]).await;
    let signer = &cluster.operators[1 - leader].probe;
    let parked = |state: &State| {
        let former = state.queue.waiting.values().find_map(|waiting| waiting.former);
        former.filter(|_| signer.calls() > 0)
    };
    let former = wait(handle, "the half-signed question is parked", parked).await;
    cluster.operators[leader].probe.release_answers();

    // A certificate needs both operators, and one of them is locked.
    let is_certified = |state: &State| state.tasks.get(&former.index).is_some_and(|task| !task.certificates.is_empty());
    wait(handle, "a later attempt is certified", |state| is_certified(state).then_some(())).await;
    cluster.end().await;
}
