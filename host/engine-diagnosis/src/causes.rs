//! The vocabulary of a diagnosis: what holds a question up, who must act, and how.

use eigenshift_types::NodeId;
use eigenshift_types::logic::CallError;
use serde::{Deserialize, Serialize};

use super::reason;

/// Who must act so that a question gets its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, strum::IntoStaticStr)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Party {
    /// The AVS's developers.
    Team,
    /// The operator of the node that replies. Others may have to act too.
    ThisOperator,
    OtherOperators,
    /// The cluster is at work.
    Nobody,
}

impl Party {
    pub const ALL: [Self; 4] = [Self::Team, Self::ThisOperator, Self::OtherOperators, Self::Nobody];

    /// Stable machine-readable name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// Who can remove a cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    Team,
    Operators,
    Nobody,
}

/// Declares each cause with its name, owner, title and next step.
macro_rules! causes {
    ($($(#[$meta:meta])* $variant:ident = $name:literal, $owner:ident, $title:literal, $next_step:literal;)*) => {
        /// Why a question has no answer yet.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
        #[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
        #[serde(rename_all = "kebab-case")]
        pub enum Cause {
            $($(#[$meta])* $variant,)*
        }

        impl Cause {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Stable machine-readable name.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The cause in a few words.
            #[must_use]
            pub const fn title(self) -> &'static str {
                match self {
                    $(Self::$variant => $title,)*
                }
            }

            /// The usual remedy.
            #[must_use]
            pub const fn next_step(self) -> &'static str {
                match self {
                    $(Self::$variant => $next_step,)*
                }
            }

            pub const fn owner(self) -> Owner {
                match self {
                    $(Self::$variant => Owner::$owner,)*
                }
            }
        }
    };
}

// Among causes with equal stake, the earlier one is named.
causes! {
    SchemaMismatch = "schema-mismatch", Team, "the plugin was built for other structs than the question has",
        "run `eigenshift team status`, and finish or undo the upgrade of contract and plugin";
    Panic = "panic", Team, "the plugin panics",
        "replay the question with `eigenshift task explain`, and ship a fixed version";
    ResourceLimit = "resource-limit", Team, "the plugin runs out of fuel or memory",
        "do less work, or ship a version with higher `[limits]` in avs.toml";
    InvalidOutput = "invalid-output", Team, "the plugin returns something that the node refuses",
        "replay the question with `eigenshift task explain`, and ship a fixed version";
    TimeLimit = "time-limit", Team, "the plugin exceeds its time limit",
        "check the services that the plugin calls, or ship a version with a higher `time` under `[limits]`";
    Rejected = "rejected", Team, "the plugin gives no response to the question",
        "if the question is valid, ship a version that answers it";
    PluginError = "plugin-error", Team, "the plugin returns an error",
        "check the services that the plugin calls, and replay the question with `eigenshift task explain`";
    ResultsDiffer = "results-differ", Team, "the operators get different results, and have signed none",
        "they ask again; if the value never settles, ship a version that rounds it or combines observations";
    Disagreement = "disagreement", Team, "the operators are split between different signed responses",
        "compare them with `eigenshift task explain`; once the value has settled or the plugin is fixed, operators run \
         `eigenshift task unlock --from BUNDLE`";
    Revert = "revert", Team, "the contract reverts the answer",
        "replay the question with `eigenshift task explain`, and fix the contract or the plugin";
    IndexTaken = "index-taken", Team, "another question has the task index",
        "ship a plugin version that gives it an unused task index; with several contracts, let the cluster number the \
         tasks";
    DepartedStake = "departed-stake", Operators, "too much of the question's stake is outside the cluster",
        "operators that had stake at its block must join with their keys of that time. Otherwise abandon it; with \
         operator tables, wait for its table to expire, or name a newer one with `eigenshift task unlock --table TIME`";
    LockedAnswer = "locked-answer", Operators, "operators have signed an answer that the active version does not give",
        "compare both answers with `eigenshift task unlock`";
    LostGuard = "lost-guard", Operators, "an earlier node of an operator may have signed an answer",
        "run `eigenshift task unlock --lost-guard`";
    MissingConfiguration = "missing-configuration", Operators,
        "the plugin lacks a secret, a setting or a permission",
        "add what the error or `eigenshift plugin list` names to the configuration, and run `eigenshift plugin approve`";
    Unapproved = "unapproved", Operators, "operators have not approved or loaded the plugin version",
        "read `eigenshift plugin list`, and run `eigenshift plugin approve`";
    PrunedState = "pruned-state", Operators, "the chain endpoints have pruned the question's state",
        "add an archive endpoint to `rpc`";
    StateMissing = "state-missing", Operators, "operators do not have the shared map",
        "`eigenshift status` names the members that have it: start them, or restore a backup; if no copy is left, the team \
         resets the state";
    Endpoint = "endpoint", Operators, "a chain endpoint fails or lags",
        "check the endpoints with `eigenshift doctor`, or add another to `rpc`";
    Overloaded = "overloaded", Operators, "nodes lack the capacity or the quota to run the plugin",
        "check the machine's load, disk and DNS, `http-proxy`, `http-timeout`, `max-concurrent-calls` and `max-http-requests-per-day`";
    TaskRefused = "task-refused", Operators, "operators cannot verify or sign the task",
        "read the node's log for the task, and run `eigenshift doctor`";
    OperatorsDown = "operators-down", Operators, "too many operators are down",
        "start their nodes, and check that the others reach them";
    NoLeader = "no-leader", Operators, "the cluster has no working leader",
        "a majority of the voters must run and reach each other: check with `eigenshift doctor`";
    Undelivered = "undelivered", Operators, "responses do not reach the aggregator, or it refuses them",
        "check the connections with `eigenshift doctor`";
    HighFees = "high-fees", Operators, "gas costs more than the operators' limit",
        "wait for lower fees, or raise `max-fee-per-gas`";
    NoFunds = "no-funds", Operators, "the sender account lacks funds", "send ether to the sender account";
    SpendingLimit = "spending-limit", Operators, "the daily spending limit is reached",
        "wait until midnight (UTC), or raise `max-spending-per-day`";
    BlockedNonce = "blocked-nonce", Operators, "a pending transaction blocks the sender account",
        "replace or cancel the transaction with that nonce, and use the account for nothing else";
    CannotSend = "cannot-send", Operators, "operators cannot send the transaction",
        "`eigenshift status` on their nodes names the signer, endpoint or rule that refuses it";
    Delayed = "delayed", Nobody, "the plugin has asked for a later attempt", "wait";
    Queued = "queued", Nobody, "waiting for task capacity", "wait";
    InProgress = "in-progress", Nobody, "the operators are working", "wait";
    Confirming = "confirming", Nobody, "the answer is on its way to the chain", "wait";
    /// Also stands for a cause that only a later release knows.
    #[serde(other)]
    Unknown = "unknown", Operators, "attempts fail for an unknown reason",
        "`eigenshift task explain` shows each operator's outcome; read the logs of those that did not sign";
}

impl Cause {
    /// Whether somebody must act.
    #[must_use]
    pub const fn is_incident(self) -> bool {
        !matches!(self.owner(), Owner::Nobody)
    }

    /// Whether the same input has this effect on every node.
    pub(crate) const fn is_deterministic(self) -> bool {
        matches!(self, Self::SchemaMismatch | Self::Panic | Self::ResourceLimit | Self::InvalidOutput)
    }

    pub fn of_call(error: &CallError) -> Self {
        match error {
            CallError::Guest(why) | CallError::InvalidTrigger(why)
                if reason::decode(why) == Some(Self::SchemaMismatch) =>
            {
                Self::SchemaMismatch
            }

            CallError::RetryAfter(_) => Self::Delayed,
            CallError::NotApplicable(_) | CallError::InvalidTask(_) | CallError::InvalidTrigger(_) => Self::Rejected,
            CallError::Unavailable(_) => Self::Endpoint,
            CallError::Guest(_) => Self::PluginError,
            CallError::OutOfFuel | CallError::Memory | CallError::HostCalls { .. } => Self::ResourceLimit,
            CallError::Deadline => Self::TimeLimit,
            CallError::Trap(_) => Self::Panic,
            CallError::BadOutput(_) | CallError::Unsupported => Self::InvalidOutput,
            CallError::Internal(why) => reason::decode(why).unwrap_or(Self::Overloaded),
            CallError::Busy => Self::Overloaded,
        }
    }
}

/// The first cause that holds a question up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Diagnosis {
    pub cause: Cause,
    pub party: Party,
    /// The cause in a few words.
    pub title: String,
    /// The error, in at most 512 bytes. It may be empty, or come from a plugin or another member.
    pub detail: String,
    pub next_step: String,
    /// The first 16 members that have the problem.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u64>))]
    pub nodes: Vec<NodeId>,
    /// False if the cause is inferred, or rests on the word of one other member.
    pub is_confirmed: bool,
}

/// The open questions, slots and requests that share a cause and a party, with the diagnosis of the oldest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DiagnosisGroup {
    pub diagnosis: Diagnosis,
    pub count: usize,
    /// `BLOCK:LOG_INDEX` of an event, or a task's index. None if all of them are on chain only.
    pub oldest: Option<String>,
    pub oldest_age_seconds: u64,
}

/// Whether questions are being answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Progress {
    /// Nothing is open, and nothing was answered in the last five minutes.
    #[default]
    Idle,
    /// No question is stuck.
    Answering,
    /// Some questions are stuck or were given up lately, while others get answers.
    Degraded,
    /// Questions are stuck, and none was answered since; or the cluster cannot work.
    Stalled,
}

/// The one sentence that says how an AVS is doing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Headline {
    pub progress: Progress,
    /// Written by the node; it contains no text of a plugin or another member.
    pub text: String,
    /// Number of open questions, slots and requests for which somebody must act.
    pub stuck: usize,
    /// None if there was no answer since the node started.
    pub last_answer_seconds_ago: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_the_json_and_a_later_release_may_add_causes() {
        for cause in Cause::ALL {
            assert_eq!(serde_json::to_value(cause).unwrap(), cause.name());
        }
        for party in Party::ALL {
            assert_eq!(serde_json::to_value(party).unwrap(), party.name());
        }
        assert_eq!(serde_json::from_str::<Cause>("\"sunspots\"").unwrap(), Cause::Unknown);
    }
}
