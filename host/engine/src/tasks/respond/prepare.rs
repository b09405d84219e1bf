//! Gets this operator's responses to one attempt from the [authority](eigenshift_engine_authority), unless the ledger gives a reason to refuse.

use eigenshift_engine_authority::attempt::{Action, Attempt, Repeat, Signed};
use eigenshift_engine_authority::refusal::{Blocker, NoResponse, Unsigned};
use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_logic::signer::SignError;
use eigenshift_ledger::Task;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_ledger::state::first_index;
use eigenshift_types::logic::CallError;
use eigenshift_types::{B256, NodeId, SignedResponse};
use futures::FutureExt;
use futures::future::{OptionFuture, try_join};

use super::Responder;
use crate::bundles::failures;
use crate::tasks::signer::lock_status::{has_lost_guard, predates_guard};
use crate::tasks::validate::check::check_not_barred;
use crate::tasks::validate::view::ClusterView;

impl Responder {
    /// Returns this operator's signed responses, already persisted in the signing guard.
    pub(super) async fn prepare(&self, task: &Task, creator: NodeId) -> Result<Vec<SignedResponse>, Unsigned> {
        let ctx = &*self.ctx;
        let candidate = self.origins.candidate(task)?;
        let observes = ctx.logic_of(&task.spec).is_some_and(|logic| logic.observer().is_some());
        let cluster =
            ClusterView { ctx, creator: Some(creator), authors: observes.then(|| self.observing.note_task(task)) };
        let attempt = ctx.authority.attempt(&candidate, &cluster).await?;
        let node = ctx.identity.node;
        let has_lost_guard = ctx.ledger.read(|state| {
            let is_older =
                |id: QuestionId| predates_guard(state, ctx.authority.guard().created_at_block, id.position.block);
            has_lost_guard(state, node, ctx.authority.guard().predecessor, task.first_created_at)
                || task.question_id().is_some_and(is_older)
        });
        let signed = match attempt.action() {
            Action::Answer => self.sign_new(task, &attempt, has_lost_guard).await?,
            Action::Repeat => Box::pin(self.repeat(task, &attempt)).await?,
            Action::Report(blocker) => return Err(Unsigned::Blocked(blocker)),
            Action::RefuseIndex => return Err(NoResponse::invalid(Blocker::IndexTaken).into()),
            Action::RefuseDuplicate(other) => {
                let why = format!("this operator has already responded to the same trigger as task {other}");
                // The leader of a successor cluster cannot know what operators signed in the previous cluster.
                let other = ctx.ledger.read(|state| state.unflagged(other));
                let is_inherited = first_index(ctx.identity.epoch).is_some_and(|first| other < first);
                let why = if is_inherited { NoResponse::Final(why) } else { NoResponse::Invalid(why) };
                return Err(why.into());
            }
        };
        // A task keeps its former bundle if the active one derives other digests.
        let active = ctx.ledger.read(|state| state.bundle);
        let old_bundle = Some(attempt.signed_under()).filter(|bundle| *bundle != active);
        if let Some(bundle) = old_bundle.filter(|_| attempt.action() == Action::Repeat) {
            ctx.refusals.blocked.note(task, Blocker::OldAnswer(bundle));
        } else {
            ctx.refusals.blocked.clear(task.spec.index);
        }
        attempt.trace(&signed, has_lost_guard);
        ctx.report(Event::Signed { task, responses: &signed.0, is_new: attempt.action() == Action::Answer });
        Ok(signed.0)
    }

    /// The digests that a node without its former guard may sign. Only a batch needs more signatures for them.
    fn certified_digests(&self, task: &Task) -> Result<Vec<B256>, Unsigned> {
        self.ctx.ledger.read(|state| {
            if state
                .sets
                .get(&task.spec.set_digest)
                .is_some_and(|set| set.by_address(self.ctx.authority.account()).is_none())
            {
                return Err(NoResponse::never("this operator has no stake in the task's quorums").into());
            }
            // Unless the former node is among the signers, it may have signed another answer.
            let set = state.sets.get(&task.spec.set_digest);
            let own = set
                .and_then(|set| set.operators.iter().position(|record| record.address == self.ctx.authority.account()));
            let has_signed = |task: &&Task| {
                own.is_some_and(|own| task.certificates.values().all(|known| known.signers.contains(own)))
            };
            match state.unsettled_task(task.id()).filter(has_signed) {
                // A batch or a finality certificate may still need this operator.
                Some(task) if task.submits && task.certificates.len() >= task.spec.keys_expected as usize => {
                    Ok(task.certificates.values().map(|certificate| certificate.digest).collect())
                }
                _ => Err(Unsigned::Blocked(Blocker::LostGuard)),
            }
        })
    }

    /// Signs the answer of the task's bundle.
    async fn sign_new(&self, task: &Task, attempt: &Attempt<'_>, has_lost_guard: bool) -> Result<Signed, Unsigned> {
        let ctx = &self.ctx;
        let stored = attempt.stored();
        // The unlock is saved for the attempt that drops these certificates, which may bring new observations.
        if stored.index.is_some() && task.certificates.len() >= task.spec.keys_expected as usize {
            return Err(NoResponse::never("the question is unlocked, but this attempt is certified already").into());
        }
        check_not_barred(ctx, task.spec.bundle_digest)?;
        let is_restricted = has_lost_guard && stored.index.is_none() && !stored.permit.accepts_lost_guard;
        let certified = is_restricted.then(|| self.certified_digests(task)).transpose()?;
        let logic = ctx.logic_of(&task.spec).ok_or(NoResponse::NotLoaded)?;
        let question = task.question_id();
        // The checks read the chain concurrently. Their errors rank in the order in which they are examined.
        let is_open = OptionFuture::from(question.map(|id| Box::pin(self.check_question(id, task, logic.as_ref()))));
        let (warrant, is_open) = match try_join(Box::pin(attempt.authorize()), is_open.map(Ok)).await {
            Err(Unsigned::Refused(NoResponse::Later(why, _)))
                if self.origins.is_beyond_source(task, logic.as_ref()).await =>
            {
                return Err(NoResponse::Unconfirmed(why).into());
            }
            checked => checked?,
        };
        is_open.transpose()?;
        ctx.report(Event::Checked { task });
        let is_long = Attempt::needs_long_call(logic.as_ref());
        let time_left = || ctx.time_left(&task.trigger, task.spec.reference_time);
        let draft = warrant.only(certified).answer(&ctx.long_calls, time_left).await.map_err(Unsigned::Pending)?;
        self.note_result(task, draft.as_ref().err());
        if let (Some(id), Err(CallError::InvalidTask(_))) = (question, &draft) {
            (self.suggest_closing)(id);
        }
        // A fix may have become active during the call.
        check_not_barred(ctx, task.spec.bundle_digest)?;
        let signed = match draft {
            Ok(draft) => draft.sign().await.inspect_err(|error| {
                if let SignError::Call(error) = error {
                    self.note_result(task, Some(error));
                }
            }),
            Err(error @ (CallError::Deadline | CallError::Guest(_))) if !is_long && logic.observer().is_none() => {
                return Err(Unsigned::WorkFailed(error));
            }
            Err(error) => Err(SignError::Call(error)),
        };
        if is_long {
            self.settle_long_call(task, signed.as_ref().err());
        }
        let signed = signed.inspect_err(|error| failures::report(&self.bundles, &task.spec, error))?;
        for response in &signed.0 {
            self.audit.own_responses.add(task.id(), response);
        }
        Ok(signed)
    }

    /// Gives the stored answer again.
    async fn repeat(&self, task: &Task, attempt: &Attempt<'_>) -> Result<Signed, Unsigned> {
        let draft = match attempt.repeat().await? {
            Repeat::Signed(signed) => return Ok(signed),
            Repeat::Unsigned(draft) => draft,
        };
        if let Some(id) = task.question_id() {
            let logic = self.ctx.logic_of(&task.spec).ok_or(NoResponse::NotLoaded)?;
            self.check_question(id, task, logic.as_ref()).await?;
        }
        Ok(draft.sign().await?)
    }
}
