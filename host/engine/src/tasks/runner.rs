//! Keeps one worker for each of this node's [duties](crate::tasks::duties), and verifies what other members have written to the
//! ledger.

use std::sync::Arc;

use eigenshift_engine_diagnosis::times::Times;
use eigenshift_env::workers::Workers;
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::state::TaskId;
use eigenshift_types::TaskIndex;
use futures::FutureExt;
use tokio::sync::watch;
use tracing::{Instrument, Span};

use crate::context::AvsContext;
use crate::tasks::aggregate::certify::Certifier;
use crate::tasks::create::planned;
use crate::tasks::duties::{self, Duties, LocalState};
use crate::tasks::outcomes::Outcomes;
use crate::tasks::respond::Responder;
use crate::tasks::submit::Submitter;
use crate::tasks::verify::Verifier;

pub(crate) struct Runner {
    pub ctx: Arc<AvsContext>,
    pub responder: Arc<Responder>,
    pub certifier: Arc<Certifier>,
    pub submitter: Arc<Submitter>,
    pub plan_sender: Arc<planned::PlanSender>,
    pub times: Arc<Times>,
    /// Counts the open questions, for the history.
    pub count_open: Box<dyn Fn(&eigenshift_ledger::State) -> usize + Send + Sync>,
    /// Signalled on every reorg.
    pub reorgs: watch::Sender<()>,
}

impl Runner {
    pub async fn run(self: Arc<Self>) {
        let Self { ctx, responder, certifier, submitter, .. } = &*self;
        // A majority confirms a new leader after its first entry is applied, so leadership can change without a ledger change.
        let mut changes = ctx.ledger.changes();
        let mut leadership = ctx.group.leadership();
        let mut reorgs = self.reorgs.subscribe();
        let mut catching_up = ctx.catch_up().boxed();
        let mut respond_workers = Workers::default();
        let mut aggregate_workers = Workers::default();
        let mut submit_workers = Workers::default();
        let mut plan_workers = Workers::default();
        let mut verifier = Verifier::new(&responder.audit, &responder.origins);
        // None until this node has caught up, so that it does not report tasks that ended while it was offline.
        let mut outcomes: Option<Outcomes> = None;
        let aggregate_span = |index: &TaskIndex| ctx.task_span(*index, "aggregate");
        let respond_span = |id: &TaskId| ctx.task_span(id.0, "respond");
        let submit_span = |id: &TaskId| ctx.task_span(id.0, "submit");
        // A task has no index until the transaction that creates it is confirmed, so this span names the trigger.
        let plan_span = |trigger: &TriggerId| tracing::error_span!("plan", avs = %ctx.service.avs, ?trigger);
        loop {
            ctx.refresh_head().await;
            let local = LocalState {
                node: ctx.identity.node,
                leads: ctx.leads(),
                caught_up: outcomes.is_some(),
                now: ctx.now(),
            };
            let Duties { respond, aggregate, submit, follow } =
                ctx.ledger.read(|state| duties::next(state, &local, &mut ctx.sightings.tasks.lock()));
            aggregate_workers.reconcile(
                &ctx.env,
                aggregate,
                worker(ctx, certifier, aggregate_span, Certifier::aggregate),
            );
            respond_workers.reconcile(&ctx.env, respond, worker(ctx, responder, respond_span, Responder::respond));
            submit_workers.reconcile(&ctx.env, submit, worker(ctx, submitter, submit_span, Submitter::submit));
            plan_workers.reconcile(&ctx.env, follow, worker(ctx, &self.plan_sender, plan_span, planned::follow));
            verifier.check_new_entries();
            if let Some(outcomes) = &mut outcomes {
                outcomes.report_new(ctx, &self.times, &self.count_open);
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                Ok(()) = leadership.changed() => {}
                Ok(()) = reorgs.changed() => verifier.check_receipts_again(),
                _ = &mut catching_up, if outcomes.is_none() => outcomes = Some(ctx.ledger.read(Outcomes::after)),
            }
        }
    }
}

/// Builds the workers for one kind of duty. A worker runs in its own span, and restarts if it panics. All are cancelled when the AVS stops,
/// before the signing guard closes.
fn worker<Component: Send + Sync + 'static, Key: Clone + Send + 'static, Value: Send + Sync + 'static, W>(
    ctx: &Arc<AvsContext>,
    component: &Arc<Component>,
    span: impl Fn(&Key) -> Span,
    work: fn(Arc<Component>, Key, watch::Receiver<Value>) -> W,
) -> impl Fn(Key, watch::Receiver<Value>) -> futures::future::BoxFuture<'static, ()>
where
    W: Future<Output = ()> + Send + 'static,
{
    move |key, value| {
        let component = Arc::clone(component);
        let span = span(&key);
        let supervised =
            Arc::clone(ctx).restart_on_panic(move || work(Arc::clone(&component), key.clone(), value.clone()));
        ctx.stop.clone().run_until_cancelled_owned(supervised).map(drop).instrument(span).boxed()
    }
}
