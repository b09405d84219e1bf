//! Answers a task. Every operator's node does this.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task};
use eigenshift_types::Address;
use tokio::sync::watch;

use super::check::{NoResponse, call_failed, check_against_chain, check_dropped, check_event};
use super::deliver::Courier;
use super::duties::Destination;
use super::observe::Observing;
use super::sign::{Keys, TaskSigner};
use crate::answers::Answers;
use crate::bundles::{Bundles, failures};
use crate::desk::{Backoff, Desk};
use crate::guard::{GuardError, GuardedTask, SignedResponse};
use crate::logic::answer;
use crate::logic::signer::SignError;

/// Target of the log lines that name each signed response, before it leaves this node. With them, a simulation finds an
/// operator that signs two answers.
const SIGNED: &str = "eigenshift_engine::signed";

pub(crate) struct Responder {
    pub desk: Arc<Desk>,
    /// The operator's account.
    pub account: Address,
    pub keys: Keys,
    pub courier: Courier,
    pub bundles: Arc<Bundles>,
    pub observing: Arc<Observing>,
    pub answers: Arc<Answers>,
}

impl Responder {
    /// Signs this operator's response, then delivers it until it is certified.
    pub(super) async fn respond(self: Arc<Self>, id: TaskId, destination: watch::Receiver<Destination>) {
        let (desk, index) = (&self.desk, id.0);
        let task = desk.ledger.read(|state| state.live_task(index).filter(|task| task.id() == id).cloned());
        let Some(task) = task else { return };
        let (mut backoff, arrived) = (Backoff::new(&desk.timeouts), desk.now());
        self.answers.missing(index, "its plugin has not answered yet");
        let signed = loop {
            match self.prepare(&task, arrived).await {
                Ok(signed) => break signed,
                Err(why) => {
                    self.explain(&task, &why);
                    if !wait(desk, &task, why, &mut backoff).await {
                        return;
                    }
                }
            }
        };
        for SignedResponse { key, digest, .. } in &signed {
            tracing::trace!(target: SIGNED, operator = %desk.operator_id, task = ?GuardedTask::of(&task), %key, %digest);
        }
        self.bundles.shadows.offer(desk, &task.spec, &signed);
        self.answers.signed(index, &signed);
        let delivering = signed.into_iter().map(|signed| self.courier.deliver(index, signed, destination.clone()));
        futures::future::join_all(delivering).await;
    }

    /// Returns this operator's signed responses. The guard has stored them.
    async fn prepare(&self, task: &Task, arrived: Duration) -> Result<Vec<SignedResponse>, NoResponse> {
        let desk = &self.desk;
        let (guard, guarded) = (self.keys.guard.clone(), GuardedTask::of(task));
        let reading = move || Ok((guard.signed(guarded)?, guard.event_blocks(guarded.index)?));
        let stored = desk.io_pool.run(reading).await.unwrap_or(Err(GuardError::Closed));
        let (stored, event_blocks) = stored.map_err(NoResponse::never)?;
        if !stored.is_empty() {
            // This node signed them before a restart. Do not ask the plugin again: it might answer something else.
            return self.keys.complete(desk, stored).await.map_err(NoResponse::later);
        }
        let logic = desk.logic_of(&task.spec).ok_or(NoResponse::NotLoaded)?;
        for block in &event_blocks {
            check_dropped(&*desk.chain, *block).await?;
        }
        check_against_chain(desk, task, self.keys.bls.curve(), self.account).await?;
        check_event(desk, task, logic.as_ref()).await?;
        if let Some(observer) = logic.observer() {
            self.observing.check(task, observer, arrived).await?;
        }
        let signer = TaskSigner::new(Arc::clone(desk), self.keys.clone(), task, Arc::clone(&logic), event_blocks);
        let signed = match answer(logic.as_ref(), &desk.task(&task.spec), &desk.seen(&task.spec), &signer).await {
            Ok(signables) => signer.sign_all(signables).await,
            Err(error) => Err(SignError::Call(error)),
        };
        signed.inspect_err(|error| failures::report(&self.bundles, &task.spec, error)).map_err(|error| match error {
            SignError::Call(error) => call_failed(error),
            SignError::Guard(error @ GuardError::OtherBlock(_)) => NoResponse::later(error),
            error => NoResponse::never(error),
        })
    }

    /// Says why there is no response. It is a warning if this node gives up, or if its operator has to act.
    fn explain(&self, task: &Task, why: &NoResponse) {
        let (desk, index, bundle) = (&self.desk, task.spec.index, task.spec.bundle_digest);
        let refused = |state: &State| state.bundle_reports.get(&bundle)?.refused.get(&desk.identity.node).cloned();
        let (text, warns) = match why {
            NoResponse::NotLoaded if self.bundles.unapproved.lock().contains_key(&bundle) => {
                (format!("its operator has not approved the task's bundle: `eigenshift plugin approve {bundle}`"), true)
            }
            NoResponse::NotLoaded => match desk.ledger.read(refused) {
                Some(why) => (format!("it refuses the task's bundle {bundle}: {why}"), true),
                None => (format!("it has not loaded the task's bundle {bundle} yet"), false),
            },
            NoResponse::UnknownBlock(block) => (format!("its chain endpoint does not know block {block}"), false),
            NoResponse::Later(why, _) => (why.clone(), false),
            NoResponse::Final(why) => (why.clone(), true),
        };
        desk.counters.count("no-answer", if matches!(why, NoResponse::Final(_)) { "given-up" } else { "will-retry" });
        self.answers.missing(index, &text);
        if warns {
            tracing::warn!(task = index, "no response: {text}");
        } else {
            tracing::debug!(task = index, "no response yet: {text}");
        }
    }
}

/// Waits until the next try. Returns false if no try can succeed.
async fn wait(desk: &Desk, task: &Task, why: NoResponse, backoff: &mut Backoff) -> bool {
    match why {
        NoResponse::NotLoaded => {
            // `changes` also reports when this node has loaded a bundle.
            let mut changes = desk.ledger.changes();
            while desk.logic_of(&task.spec).is_none() {
                if changes.changed().await.is_err() {
                    return false;
                }
            }
        }
        NoResponse::UnknownBlock(_) => {
            let (mut heads, pause) = (desk.chain.heads(), backoff.next());
            tokio::select! {
                // A new block ends the pause early, but not when the pause has its full length. A lying leader may name
                // a block that does not exist, and this node would ask for it at every new block.
                Ok(()) = heads.changed(), if pause < desk.timeouts.retry_most => {}
                () = desk.env.clock.sleep(pause) => {}
            }
        }
        NoResponse::Later(_, pause) => desk.env.clock.sleep(pause.unwrap_or_default().max(backoff.next())).await,
        NoResponse::Final(_) => return false,
    }
    true
}
