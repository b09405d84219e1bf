//! Connects an attempt's worker to the long call of its task.
//!
//! The worker validates the task, requests the call, and waits. Then it starts over, so that it reads the signing
//! guard, the deadline and the contract again before it signs.

use std::time::Duration;

use eigenshift_engine_authority::refusal::{NoResponse, call_failed};
use eigenshift_engine_diagnosis::Event;
use eigenshift_engine_logic::long_calls::{CallKey, Finished, Ticket};
use eigenshift_engine_logic::signer::SignError;
use eigenshift_ledger::Task;
use eigenshift_types::logic::CallError;

use super::Responder;
use crate::bundles::failures;

impl Responder {
    /// Waits for the call of an attempt that reached this node at `arrived`, and reports a failure.
    pub(super) async fn await_long_call(
        &self,
        task: &Task,
        ticket: Ticket,
        arrived: Duration,
    ) -> Result<(), NoResponse> {
        self.ctx
            .report(Event::Working { task, what: "its plugin is working on the task, or waits for a free call slot" });
        let Finished { result, started_at, retry_at, .. } = ticket.finished().await;
        let delay = retry_at.saturating_sub(self.ctx.now());
        let error = match result {
            Ok(_) => {
                self.note_result(task, None);
                return Ok(());
            }
            Err(CallError::RetryAfter(_)) => CallError::RetryAfter(delay),
            Err(error) => error,
        };
        self.note_result(task, Some(&error));
        if let (Some(id), CallError::InvalidTask(_)) = (task.question_id(), &error) {
            (self.suggest_closing)(id);
        }
        failures::report(&self.bundles, &task.spec, &SignError::Call(error.clone()));
        if error == CallError::Deadline && started_at >= arrived && !self.is_last_attempt(task) {
            return Err(NoResponse::never(error));
        }
        Err(match call_failed(error) {
            NoResponse::Later(why, _) => NoResponse::Later(why, Some(delay)),
            why => why,
        })
    }

    /// Drops a result once the signing guard holds it, or if it can never be signed.
    pub(super) fn settle_long_call(&self, task: &Task, error: Option<&SignError>) {
        let calls = &self.ctx.long_calls;
        let key = CallKey::of_response(&task.trigger, &task.spec);
        match error {
            None => calls.forget(&key),
            Some(SignError::Guard(_)) => {}
            Some(SignError::Call(error)) if error.is_transient() => {}
            Some(SignError::Call(error)) => calls.reject(&key, error.clone()),
            Some(error) => calls.reject(&key, CallError::BadOutput(error.to_string())),
        }
    }
}
