//! Aggregates signatures and proposes the resulting certificates to the ledger. Runs on a task's aggregator.

use std::sync::Arc;

use eigenshift_aggregation::{Event, Events, Evidence, TaskAggregation};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::evidence::EvidenceStore;
use eigenshift_env::coalescer::MAX_GROUP_ITEMS;
use eigenshift_ledger::Command;
use eigenshift_types::{Certificate, TaskIndex};
use tokio::sync::{Mutex, watch};
use tracing::Instrument;

use crate::context::AvsContext;
use crate::tasks::aggregate::collect::{Collector, OpenTaskGuard};
use crate::tasks::aggregate::window::policy_of;

pub(crate) struct Certifier {
    pub ctx: Arc<AvsContext>,
    pub collector: Collector,
    /// Certificates and equivocations from the aggregation service.
    pub events: Mutex<Events>,
    pub evidence: Arc<EvidenceStore>,
}

impl Certifier {
    /// Keeps a task open for aggregation. Restarts the aggregation whenever the task is reassigned or replaced.
    pub(crate) async fn aggregate(self: Arc<Self>, index: TaskIndex, mut epoch: watch::Receiver<(u64, u64)>) {
        let mut backoff = self.ctx.timeouts.backoff();
        loop {
            let (current, _) = *epoch.borrow_and_update();
            let mut changes = self.ctx.ledger.changes();
            if let Some(_guard) = self.open(index, current).await {
                if epoch.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // `changes` also reports when this node has loaded a plugin bundle.
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = self.ctx.env.clock.sleep(backoff.next_delay()) => {}
            }
        }
    }

    async fn open(&self, index: TaskIndex, epoch: u64) -> Option<OpenTaskGuard<'_>> {
        let (code, why) = match aggregation_of(&self.ctx, index).await.map(|task| self.collector.open(task, epoch)) {
            Some(Ok(guard)) => return Some(guard),
            Some(Err(error)) => ("error", error.to_string()),
            // The task has ended, so this worker is about to be cancelled.
            None if self.ctx.ledger.read(|state| state.live_task(index).is_none()) => return None,
            None => ("operator-set", "the task's bundle or operator set is not available on this node".to_owned()),
        };
        self.ctx.counters().add(Counter::AggregationNotOpened, code);
        tracing::warn!(task = index, "cannot aggregate yet: {why}");
        None
    }

    /// Proposes certificates and stores evidence until the AVS stops. Runs separately from the workers, which may be cancelled at any time.
    pub async fn run(self: Arc<Self>) {
        let mut events = self.events.lock().await;
        while let Some(event) = events.next().await {
            let ctx = Arc::clone(&self.ctx);
            let certifier = Arc::clone(&self);
            match event {
                Event::Certified(certificate) => {
                    let span = ctx.task_span(certificate.task, "aggregate");
                    let proposing = async move { propose_certificate(&certifier, &certificate).await };
                    drop(ctx.spawn(proposing.instrument(span)));
                }
                Event::Equivocation(proof) => {
                    drop(self.ctx.spawn(store_evidence(ctx, Arc::clone(&self.evidence), proof)))
                }
                // Only the ledger decides when a task has ended.
                Event::Expired { .. } => {}
            }
        }
    }
}

async fn aggregation_of(ctx: &Arc<AvsContext>, index: TaskIndex) -> Option<TaskAggregation> {
    let (task, cluster_max_response_keys, policy) = ctx.ledger.read(|state| {
        let task = state.live_task(index)?.clone();
        let settings = state.settings.as_ref()?;
        let policy = policy_of(state, settings, &task);
        Some((task, settings.keys_per_task as usize, policy))
    })?;
    let logic_max_response_keys = ctx.logic_of(&task.spec)?.max_keys();
    let operators = match ctx.reads.operator_sets.already_decoded(task.spec.set_digest) {
        Some(operators) => operators,
        None => {
            let set = ctx.ledger.read(|state| state.sets.get(&task.spec.set_digest).cloned())?;
            let pool_ctx = Arc::clone(ctx);
            ctx.pools.bls.run(move || pool_ctx.reads.operator_sets.decoded(&set)).await.ok()??
        }
    };
    Some(TaskAggregation {
        task: index,
        operators,
        quorums: ctx.authority.pins().certifying(&task.spec.quorums),
        policy,
        max_keys: cluster_max_response_keys.min(logic_max_response_keys),
        certified: task
            .certificates
            .values()
            .map(|certificate| (certificate.key.clone(), certificate.digest))
            .collect(),
    })
}

/// Proposes a certificate to the ledger. Retries for as long as this node aggregates the task.
async fn propose_certificate(certifier: &Certifier, certificate: &Certificate) {
    let Certifier { ctx, collector, .. } = certifier;
    let mut backoff = ctx.timeouts.backoff();
    let mut first_attempt = None;
    loop {
        let assignment = ctx.ledger.read(|state| {
            let task = state.live_task(certificate.task)?;
            let is_needed = task.aggregator == ctx.identity.node && !task.certificates.contains_key(&certificate.key);
            is_needed.then_some((
                task.id(),
                task.assignment_epoch,
                task.submits,
                task.created_at != task.first_created_at,
            ))
        });
        let Some((id, assignment_epoch, needs_submission, has_restarted)) = assignment else { return };
        // The certificate may predate a restart of the task with a different request. The ledger would not detect that.
        if has_restarted && !collector.has_certified(certificate, assignment_epoch) {
            return;
        }
        // With a short retention, a group would evict its first results before any client has seen them.
        let may_group = !needs_submission && ctx.setting(|settings| settings.retention as usize) >= 2 * MAX_GROUP_ITEMS;
        let linger = ctx.ledger.linger(0).filter(|_| may_group);
        // In a later round, the index may belong to a task with other operators, for which nothing has verified the certificate.
        let result = if *first_attempt.get_or_insert(id) == id {
            ctx.ledger.propose_certificate(id, assignment_epoch, certificate, linger).await
        } else {
            let command = Command::Certificate { assignment_epoch, certificate: Box::new(certificate.clone()) };
            ctx.ledger.propose_grouped(&command, linger).await
        };
        match result {
            Ok(Some(_)) => return,
            // The next round reads from the state whether the certificate is still needed.
            Ok(None) => {}
            Err(error) => {
                ctx.counters().add(Counter::CertificateNotLogged, "will-retry");
                tracing::warn!(task = certificate.task, "certificate not committed yet: {error}");
            }
        }
        ctx.env.clock.sleep(backoff.next_delay()).await;
    }
}

/// Stores the proof that an operator equivocated. Retries until the proof is on disk, because a restart would otherwise lose it.
async fn store_evidence(ctx: Arc<AvsContext>, store: Arc<EvidenceStore>, evidence: Evidence) {
    let task = evidence.task;
    let operator = evidence.operator;
    tracing::warn!(task, %operator, "equivocation: an operator signed two conflicting responses");
    let mut backoff = ctx.timeouts.backoff();
    loop {
        let store = Arc::clone(&store);
        let proof = evidence.clone();
        let Ok(stored) = ctx.pools.io.run(move || store.insert(proof)).await else { return };
        match stored {
            Ok(true) => return ctx.counters().add(Counter::Equivocation, "kept"),
            Ok(false) => return ctx.counters().add(Counter::Equivocation, "no-room"),
            Err(error) => {
                ctx.counters().add(Counter::Equivocation, "not-written");
                tracing::error!("{error}");
            }
        }
        ctx.env.clock.sleep(backoff.next_delay()).await;
    }
}
