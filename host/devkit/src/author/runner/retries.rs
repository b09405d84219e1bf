//! Retries a task after a transient error, as a cluster does, but in virtual time.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::queue::DEFAULT_DEADLINE_MS;
use eigenshift_plugin::ChainReader;
use eigenshift_types::logic::{CallError, ProcessError, Signable, Task};

use super::{Runner, Step, has_state};
use crate::author::tasks::TaskResult;

/// How often a plugin with state is called again with the same replies.
const MAX_REPEATS: u32 = 16;

/// Returns the time of the next call, if that call can have another result. `change` is when the next recorded reply applies.
fn next_call(error: &CallError, now: Duration, change: Option<Duration>, may_repeat: bool) -> Option<Duration> {
    let next = match error {
        CallError::RetryAfter(delay) if may_repeat => now.saturating_add(*delay),
        CallError::RetryAfter(delay) => change?.max(now.saturating_add(*delay)),
        CallError::Guest(_) | CallError::Unavailable(_) => change?,
        _ => return None,
    };
    (next < Duration::from_millis(DEFAULT_DEADLINE_MS)).then_some(next)
}

impl Runner<'_> {
    pub(super) async fn responses(
        &mut self,
        task: &Task,
        chain: Arc<dyn ChainReader>,
    ) -> Result<Vec<Signable>, ProcessError> {
        let recorded = self.recorded;
        let mut now = Duration::ZERO;
        let mut repeats = 0;
        loop {
            let error = match self.respond_once(task, Arc::clone(&chain)).await {
                Err(ProcessError::Call(error)) if !self.hosts.lacks_reply() => error,
                result => return result,
            };
            let change = recorded.reads.exchanges.iter().map(|entry| entry.after).filter(|after| *after > now).min();
            // A task that expects the error tests the first call.
            let is_expected = recorded.expected == Some(TaskResult::Refused(error.code().to_owned()));
            let may_repeat = has_state(self.plugin.manifest()) && repeats < MAX_REPEATS && !is_expected;
            let Some(next) = next_call(&error, now, change, may_repeat) else { return Err(ProcessError::Call(error)) };
            if repeats == 0 || change.is_some_and(|change| change <= next) {
                self.steps.push(Step { name: "retry", outcome: format!("at {next:?}: {error}") });
            }
            repeats += 1;
            now = next;
            self.hosts.set_waited(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_respects_the_delay_and_the_deadline_and_needs_something_to_change() {
        let hours = |count: u64| Duration::from_secs(count * 3600);
        let delay = CallError::RetryAfter(hours(2));
        for (error, change, may_repeat, next) in [
            (&delay, None, false, None),
            (&delay, None, true, Some(3)),
            (&delay, Some(2), false, Some(3)),
            (&delay, Some(9), false, Some(9)),
            (&delay, Some(25), false, None),
            (&CallError::Guest(String::new()), Some(2), false, Some(2)),
            (&CallError::InvalidTask(String::new()), Some(2), true, None),
        ] {
            assert_eq!(
                next_call(error, hours(1), change.map(hours), may_repeat),
                next.map(hours),
                "{error} {change:?}"
            );
        }
    }
}
