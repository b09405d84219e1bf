//! Calls that may take minutes, and cost money.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine::logic::Callbacks;
use eigenshift_engine::logic::signer::Signer;
use eigenshift_node::Logic;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until};
use eigenshift_types::logic::{AggregateKey, CallError, PeerResponse, ProcessError, Signable, Task};
use eigenshift_types::{B256, Bytes, OperatorId, Outcome};

/// Rejects a response without an operator, and therefore the payload of every certificate.
struct Slow {
    probe: Probe,
    rejections: AtomicU32,
}

#[async_trait]
impl Callbacks for Slow {
    fn bundle_digest(&self) -> B256 {
        self.probe.bundle_digest()
    }

    fn max_keys(&self) -> usize {
        1
    }

    fn call_time(&self) -> Duration {
        Duration::from_secs(60)
    }

    async fn on_task_request(&self, task: &Task) -> Result<Vec<Bytes>, CallError> {
        self.probe.on_task_request(task).await
    }

    async fn on_submit_task_to_leader(
        &self,
        task: &Task,
        responses: &[Bytes],
        signer: &dyn Signer,
    ) -> Result<Vec<Signable>, CallError> {
        self.probe.on_submit_task_to_leader(task, responses, signer).await
    }

    async fn on_leader_process_task_response(
        &self,
        task: &Task,
        response: &PeerResponse,
    ) -> Result<AggregateKey, ProcessError> {
        if response.operator_id == OperatorId::default() {
            self.rejections.fetch_add(1, Ordering::SeqCst);
            return Err(ProcessError::Rejected { code: "no-operator".to_owned(), message: String::new() });
        }
        self.probe.on_leader_process_task_response(task, response).await
    }
}

/// Three operators certify a task. The fourth, which `hinder` keeps from responding, then checks the certificate.
async fn check_without_a_response(hinder: fn(&Probe)) {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(4) }).await;
    let logics = [0; 4].map(|_| Arc::new(Slow { probe: Probe::new(false), rejections: AtomicU32::new(0) }));
    let (late, others) = logics.split_last().unwrap();
    hinder(&late.probe);
    others.iter().for_each(|logic| logic.probe.hold_answers());
    for (number, logic) in logics.iter().enumerate() {
        cluster.run(number, Logic::Native(logic.clone())).await;
    }
    cluster.wait_voters(4).await;
    let task = cluster.request("slow", [7]).await;
    late.probe.wait_calls(1).await;
    cluster.blocks(2).await;
    others.iter().for_each(|logic| logic.probe.release_answers());
    assert_eq!(cluster.ended(task).await.1, Outcome::Done);
    until("the late operator checks the certificate", || late.rejections.load(Ordering::SeqCst) > 0).await;
    cluster.blocks(4).await;
    assert_eq!(late.probe.calls(), 1);
    cluster.handle(0).read(|state| assert!(state.complaints.is_empty(), "{:?}", state.complaints));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checking_a_certificate_starts_no_second_long_call() {
    check_without_a_response(Probe::hold_answers).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_without_a_payload_of_its_own_does_not_dispute_a_certificate() {
    check_without_a_response(|probe| probe.fail_tasks(Some(CallError::NotApplicable("no licence".to_owned())))).await;
}
