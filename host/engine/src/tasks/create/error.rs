//! Why a trigger created no task.

use std::time::Duration;

use eigenshift_engine_authority::pins::RequirementError;
use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::findings::Fault;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_diagnosis::{Event, Reporter};
use eigenshift_ledger::TriggerId;
use eigenshift_types::B256;
use eigenshift_types::logic::{CallError, TransactionError};

use crate::tasks::observe::gather::GatherError;

/// Why a trigger created no task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TriggerError {
    /// Only the leader creates tasks, and another node leads or is about to.
    #[error("this node is not the leader; send the request to the leader")]
    NotLeader,
    /// The cluster has reached its limit of open tasks, or a leadership transfer is in progress.
    #[error("no task could be created within {0:?}: too many are open, or a leadership transfer is due; try again")]
    NoRoom(Duration),
    /// The plugin's `on-trigger` failed.
    #[error("the plugin failed to create a task: {0}")]
    Plugin(CallError),
    /// The chain endpoint or the cluster did not reply.
    #[error("temporarily unavailable: {0}; try again")]
    NotNow(Reason),
    /// This node cannot read the chain data that a task needs.
    #[error("the leader cannot read the chain: {0}")]
    Chain(String),
    /// The members cannot reach the stake threshold, or the AVS's chain has no valid operator table.
    #[error("no task can be certified now: {0}; try again")]
    NoOperators(Reason),
    /// The operators that provided an observation in time do not reach the stake threshold, or the plugin's `combine` produced no result
    /// from the observations.
    #[error("no task was created: {0}")]
    NotObserved(Reason),
    /// The plugin's `observe` may take minutes, and the operators have not finished. The request is not stored yet.
    #[error("the operators are still observing; repeat the request with the same idempotency key within a minute")]
    Observing,
    /// The plugin cannot create tasks from this kind of trigger, or what it returned is not allowed.
    #[error("invalid trigger: {0}")]
    Invalid(Reason),
    /// The transaction that would create the task reverts in simulation.
    #[error("task creation reverted in simulation: {0}; fix the request, or retry if the cause is temporary")]
    Reverted(String),
    /// The plugin is not allowed to send the transaction that would create the task.
    #[error(transparent)]
    Transaction(#[from] TransactionError),
}

impl TriggerError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotLeader => "not-leader",
            Self::NoRoom(_) => "no-room",
            Self::Plugin(error) => error.code(),
            Self::NotNow(_) | Self::Chain(_) => "not-now",
            Self::NoOperators(_) => "no-operators",
            Self::NotObserved(_) => "not-observed",
            Self::Observing => "still-observing",
            Self::Invalid(_) => "invalid-trigger",
            Self::Reverted(_) => "transaction-reverted",
            Self::Transaction(error) => error.code(),
        }
    }

    /// Whether a client should repeat the same request. A revert counts as permanent, because only the client can judge its reason.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        match self {
            Self::NotLeader
            | Self::NoRoom(_)
            | Self::NotNow(_)
            | Self::Chain(_)
            | Self::NoOperators(_)
            | Self::NotObserved(_)
            | Self::Observing => true,
            Self::Plugin(error) => error.is_transient(),
            Self::Invalid(_) | Self::Reverted(_) | Self::Transaction(_) => false,
        }
    }

    /// Reports why an attempt of `bundle` could not start, or that it has started.
    pub(crate) fn report(error: Option<&Self>, reporter: &Reporter, trigger: &TriggerId, bundle: B256) {
        let Some(error) = error else { return reporter.report(Event::Started { trigger, bundle, fault: None }) };
        let cause = match error {
            Self::NotLeader | Self::NoRoom(_) | Self::Observing => return,
            Self::Plugin(error) => Cause::of_call(error),
            Self::Chain(_) => Cause::Endpoint,
            // The members report only text. These two causes are the same on all of them.
            Self::NotObserved(why) => why.cause().unwrap_or_else(|| match reporter.findings.call_cause(trigger) {
                Some(own @ (Cause::SchemaMismatch | Cause::Delayed)) => own,
                _ => Cause::PluginError,
            }),
            Self::Reverted(_) => Cause::Revert,
            Self::Transaction(error) if error.is_operator_policy() => Cause::CannotSend,
            Self::Transaction(_) => Cause::InvalidOutput,
            Self::Invalid(why) => why.cause().unwrap_or(Cause::InvalidOutput),
            Self::NotNow(why) | Self::NoOperators(why) => why.cause().unwrap_or(Cause::Unknown),
        };
        reporter.report(Event::Started { trigger, bundle, fault: Some(&Fault::new(cause, &error.reason())) });
    }

    /// The text for the ledger. If the error carries a cause, that comes first.
    pub(crate) fn reason(&self) -> String {
        match self {
            Self::NotNow(why) | Self::NoOperators(why) | Self::NotObserved(why) | Self::Invalid(why)
                if why.cause().is_some() =>
            {
                why.to_string()
            }
            Self::Plugin(error @ CallError::InvalidTrigger(why)) if Cause::of_call(error) == Cause::SchemaMismatch => {
                why.clone()
            }
            // The ledger truncates the text, and the plugin's own words come last.
            Self::Plugin(CallError::InvalidTask(why)) => format!("declined: {why}"),
            _ => self.to_string(),
        }
    }

    pub(crate) fn not_now(error: impl std::fmt::Display) -> Self {
        Self::NotNow(Reason::plain(error))
    }

    pub(crate) fn invalid(why: &str) -> Self {
        Self::Invalid(Reason::plain(why))
    }

    pub(super) fn index_taken(why: &str) -> Self {
        Self::Invalid(Reason::new(Cause::IndexTaken, why))
    }

    pub(super) fn chain(error: impl std::fmt::Display) -> Self {
        Self::Chain(error.to_string())
    }
}

impl From<GatherError> for TriggerError {
    fn from(error: GatherError) -> Self {
        match error {
            GatherError::Pending => Self::Observing,
            GatherError::QueueFull
            | GatherError::Requirement(RequirementError::Chain(_) | RequirementError::Terms(_)) => Self::not_now(error),
            GatherError::Differ(_) => Self::NotObserved(Reason::new(Cause::ResultsDiffer, error)),
            _ => Self::NotObserved(Reason::plain(error)),
        }
    }
}

/// The ledger's reason for refusing a new task or its operator set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LedgerRefusal {
    /// Too many tasks are open, a leadership transfer is due, or another bundle or operator set has just taken over.
    Contention,
    NotLeader,
    IndexUsed,
    /// The task breaks a rule, so a retry would also fail.
    InvalidTask,
    /// The operator set is inconsistent or empty.
    InvalidOperatorSet,
    Other,
}

impl LedgerRefusal {
    /// Parses an [`eigenshift_ledger::Refusal::code`]. The ledger's reply has only the code and a message.
    pub fn of(code: &str) -> Self {
        match code {
            "too-many-open-tasks" | "hand-over-due" | "wrong-bundle" | "unknown-operator-set" => Self::Contention,
            "not-leader" => Self::NotLeader,
            "index-used" => Self::IndexUsed,
            "invalid-task" | "too-large" => Self::InvalidTask,
            "invalid-operator-set" => Self::InvalidOperatorSet,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_engine_diagnosis::reason;

    use super::*;

    #[test]
    fn only_a_typed_cause_reaches_the_ledger() {
        let stored = |error: TriggerError| reason::decode(&error.reason());
        assert_eq!(stored(TriggerError::index_taken("another task has it")), Some(Cause::IndexTaken));
        assert_eq!(stored(TriggerError::not_now("index-taken: says a member")), None);
        assert_eq!(
            stored(TriggerError::Plugin(CallError::InvalidTrigger("results-differ: says a plugin".into()))),
            None
        );
    }
}
