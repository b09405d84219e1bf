//! Decides whether a client should retry a rejected request.
//!
//! A forwarded request fails with only a code and a message. This module maps the code back to its error type and calls that type's
//! `is_transient`, so the verdict is the same on the leader and on every other member.

use std::time::Duration;

use eigenshift_types::logic::CallError;
use strum::VariantArray;

use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::create::TriggerError;

/// Release 0.2 reports a revert as `not-now`, with the revert reason between this prefix and suffix.
const REVERT_PREFIX_0_2: &str = "the contract refuses the transaction that creates the task: ";
const REVERT_SUFFIX_0_2: &str = "; correct the request, unless that reason passes";

/// One sample value of each [`TriggerError`] variant, for looking up a code. Omits variants that share their code with a [`RequestCode`],
/// and forbidden transactions.
fn trigger_errors() -> impl Iterator<Item = TriggerError> {
    let engine_errors = [
        TriggerError::NotLeader,
        TriggerError::Observing,
        TriggerError::NoRoom(Duration::ZERO),
        TriggerError::NoOperators(String::new()),
        TriggerError::Invalid(""),
        TriggerError::Reverted(String::new()),
    ];
    let plugin = [
        CallError::RetryAfter(Duration::ZERO),
        CallError::NotApplicable(String::new()),
        CallError::InvalidTrigger(String::new()),
        CallError::Unavailable(String::new()),
        CallError::Guest(String::new()),
        CallError::OutOfFuel,
        CallError::Deadline,
        CallError::Memory,
        CallError::HostCalls { max: 0 },
        CallError::Trap(String::new()),
        CallError::BadOutput(String::new()),
        CallError::Busy,
        CallError::Unsupported,
        CallError::Internal(String::new()),
    ];
    engine_errors.into_iter().chain(plugin.map(TriggerError::Plugin))
}

impl RequestError {
    /// Whether the same request may succeed later. A code that this release does not know counts as permanent.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        RequestCode::VARIANTS.iter().any(|code| self.is(*code) && code.is_transient())
            || trigger_errors().any(|error| error.code() == self.code && error.is_transient())
    }

    pub(super) fn is_observing(&self) -> bool {
        self.code == TriggerError::Observing.code()
    }

    /// Converts the leader's rejection of a forwarded request into an error.
    pub(super) fn from_leader(code: String, message: String) -> Self {
        let error = Self::new(&code, message);
        match error.message.strip_prefix(REVERT_PREFIX_0_2).and_then(|rest| rest.strip_suffix(REVERT_SUFFIX_0_2)) {
            Some(reason) if error.is(RequestCode::NotNow) => TriggerError::Reverted(reason.to_owned()).into(),
            _ => error,
        }
    }
}

impl From<TriggerError> for RequestError {
    fn from(error: TriggerError) -> Self {
        let converted = Self::new(error.code(), &error);
        debug_assert_eq!(converted.is_transient(), error.is_transient(), "`trigger_errors` lacks {error:?}");
        converted
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_consensus::Refusal;

    use super::*;

    fn forwarded(error: TriggerError) -> RequestError {
        let Refusal { code, message } = Refusal::from(RequestError::from(error));
        RequestError::from_leader(code, message)
    }

    #[test]
    fn forwarding_keeps_the_code_and_the_retryability() {
        let with_shared_codes = [
            TriggerError::NotNow(String::new()),
            TriggerError::Chain(String::new()),
            TriggerError::NotObserved(String::new()),
            TriggerError::Plugin(CallError::InvalidTask(String::new())),
        ];
        for error in trigger_errors().chain(with_shared_codes) {
            let received = forwarded(error.clone());
            assert_eq!((received.code(), received.is_transient()), (error.code(), error.is_transient()));
        }
    }

    #[test]
    fn rejections_by_a_leader_of_release_0_2_are_classified_like_current_ones() {
        let received = |code: &str, message: &str| RequestError::from_leader(code.to_owned(), message.to_owned());
        let revert = "the contract refuses the transaction that creates the task: Paused(); correct the request, unless that reason passes";
        assert_eq!(received("not-now", revert), forwarded(TriggerError::Reverted("Paused()".to_owned())));
        assert!(!received("not-now", revert).is_transient());
        assert!(received("not-now", "block 7 is not known").is_transient());
        assert!(received("plugin-busy", "").is_transient());
    }

    #[test]
    fn an_unknown_code_is_permanent() {
        assert!(!RequestError::from_leader("from-a-later-release".to_owned(), String::new()).is_transient());
    }
}
