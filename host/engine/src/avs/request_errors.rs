//! Decides whether a client should retry a rejected request.
//!
//! A forwarded request fails with only a code and a message. This module maps the code back to its error type and calls that type's
//! `is_transient`, so the verdict is the same on the leader and on every other member.

use std::time::Duration;

use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_types::logic::CallError;
use strum::VariantArray;

use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::create::TriggerError;

/// One sample value of each [`TriggerError`] variant, for looking up a code. Omits variants that share their code with a [`RequestCode`],
/// and forbidden transactions.
fn trigger_errors() -> impl Iterator<Item = TriggerError> {
    let engine_errors = [
        TriggerError::NotLeader,
        TriggerError::Observing,
        TriggerError::NoRoom(Duration::ZERO),
        TriggerError::NoOperators(Reason::default()),
        TriggerError::invalid(""),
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
        RequestError::new(&code, message)
    }

    #[test]
    fn forwarding_keeps_the_code_and_the_retryability() {
        let with_shared_codes = [
            TriggerError::NotNow(Reason::default()),
            TriggerError::Chain(String::new()),
            TriggerError::NotObserved(Reason::default()),
            TriggerError::Plugin(CallError::InvalidTask(String::new())),
        ];
        for error in trigger_errors().chain(with_shared_codes) {
            let received = forwarded(error.clone());
            assert_eq!((received.code(), received.is_transient()), (error.code(), error.is_transient()));
        }
    }

    #[test]
    fn an_unknown_code_is_permanent() {
        assert!(!RequestError::new("from-a-later-release", "").is_transient());
    }
}
