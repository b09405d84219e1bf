//! Keeps one worker for each of this node's [duties](super::duties), and looks at what the others have logged.

use std::sync::Arc;

use futures::FutureExt;
use tokio::sync::watch;

use super::certify::Certifier;
use super::duties::{self, Duties, Local};
use super::outcomes::Outcomes;
use super::planned;
use super::respond::Responder;
use super::submit::Submitter;
use super::verify::Verifier;
use super::workers::Workers;
use crate::desk::Desk;
use crate::times::Times;

pub(crate) struct Runner {
    pub desk: Arc<Desk>,
    pub responder: Arc<Responder>,
    pub certifier: Arc<Certifier>,
    pub submitter: Arc<Submitter>,
    pub times: Arc<Times>,
    /// Changes with each reorganisation of the chain.
    pub reorgs: watch::Sender<()>,
}

impl Runner {
    pub async fn run(self: Arc<Self>) {
        let Self { desk, responder, certifier, submitter, .. } = &*self;
        // A majority confirms a new leader after its first entry is applied. So leadership can change without the ledger.
        let (mut changes, mut leadership) = (desk.ledger.changes(), desk.group.leadership());
        let mut reorgs = self.reorgs.subscribe();
        let mut catching_up = desk.catch_up().boxed();
        let (mut answering, mut aggregating, mut submitting, mut following) =
            (Workers::default(), Workers::default(), Workers::default(), Workers::default());
        let mut verifier = Verifier::new(responder);
        // None until this node has caught up: it reports no task that ended while it was away.
        let mut outcomes: Option<Outcomes> = None;
        loop {
            let local = Local {
                node: desk.identity.node,
                leads: desk.leads(),
                caught_up: outcomes.is_some(),
                new_certificates: &submitter.new_certificates,
                now: desk.now(),
            };
            let Duties { answer, aggregate, submit, follow } =
                desk.ledger.read(|state| duties::next(state, &local, &mut desk.first_seen.lock()));
            aggregating.reconcile(&desk.env, aggregate, worker(desk, certifier, Certifier::aggregate));
            answering.reconcile(&desk.env, answer, worker(desk, responder, Responder::respond));
            submitting.reconcile(&desk.env, submit, worker(desk, submitter, Submitter::submit));
            let plan = |outbox, trigger, _| planned::follow(outbox, trigger);
            following.reconcile(&desk.env, follow, worker(desk, &submitter.outbox, plan));
            verifier.look();
            if let Some(outcomes) = &mut outcomes {
                outcomes.look(desk, &submitter.answers, &self.times);
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                Ok(()) = leadership.changed() => {}
                Ok(()) = reorgs.changed() => verifier.check_receipts_again(),
                _ = &mut catching_up, if outcomes.is_none() => outcomes = Some(desk.ledger.read(Outcomes::after)),
            }
        }
    }
}

/// Makes the workers of one kind of duty. A worker that panics begins again. All end when the AVS stops, before the guard closes.
fn worker<Part: Send + Sync + 'static, Key: Clone + Send + 'static, Value: Send + Sync + 'static, W>(
    desk: &Arc<Desk>,
    part: &Arc<Part>,
    work: fn(Arc<Part>, Key, watch::Receiver<Value>) -> W,
) -> impl Fn(Key, watch::Receiver<Value>) -> futures::future::BoxFuture<'static, ()>
where
    W: Future<Output = ()> + Send + 'static,
{
    move |key, value| {
        let part = Arc::clone(part);
        let working = Arc::clone(desk).despite_panics(move || work(Arc::clone(&part), key.clone(), value.clone()));
        desk.stop.clone().run_until_cancelled_owned(working).map(drop).boxed()
    }
}
