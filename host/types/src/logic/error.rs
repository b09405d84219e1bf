//! Why a callback returned no result, and what caused it.

use std::time::Duration;

use crate::Amount;

/// Why a call into the AVS's logic returned no result. Text from a plugin is limited to 1 KiB, with control characters escaped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The plugin cannot respond yet. Retry after this delay.
    #[error("the plugin asks to be called again in {0:?}")]
    RetryAfter(Duration),
    /// This operator has no response to the task. Do not retry.
    #[error("the plugin has no response to this task: {0}")]
    NotApplicable(String),
    /// The task itself is invalid. Do not retry.
    #[error("the plugin refuses the task: {0}")]
    InvalidTask(String),
    /// The trigger is unusable. Drop it.
    #[error("the plugin refuses the trigger: {0}")]
    InvalidTrigger(String),
    /// The plugin could not read the chain. Retry later.
    #[error("the plugin could not read the chain: {0}")]
    Unavailable(String),
    /// Any other error that the plugin returned. Retry with backoff.
    #[error("the plugin failed: {0}")]
    Guest(String),
    /// The call ran out of fuel. This is deterministic: it happens on every operator.
    #[error("the call ran out of fuel; raise limits.fuel in avs.toml or do less work")]
    OutOfFuel,
    /// The call exceeded its time limit. It may succeed on other operators.
    #[error("the call exceeded its time limit: 10s, or for on-task-request and observe, limits.time in avs.toml")]
    Deadline,
    /// The plugin exceeded its memory limit. This is deterministic: it happens on every operator.
    #[error("the call needed more memory than its limit; raise limits.memory-bytes in avs.toml or use less")]
    Memory,
    /// The plugin made too many host calls in one call. This is deterministic: it happens on every operator.
    #[error("the plugin called the host more than {max} times in one call; do more with each host call")]
    HostCalls {
        /// Maximum number of host calls per plugin call.
        max: u32,
    },
    /// The plugin trapped, or native logic panicked.
    #[error("the plugin trapped: {0}")]
    Trap(String),
    /// The plugin returned something that its interface does not allow.
    #[error("the plugin returned invalid output: {0}")]
    BadOutput(String),
    /// The call timed out waiting for a free call slot or for memory. Retry.
    #[error("the host is busy with other calls; try again")]
    Busy,
    /// The call needs an optional interface that the plugin does not have.
    #[error("the plugin does not export this interface")]
    Unsupported,
    /// The host is shutting down, one of its threads died, or the machine is out of memory. The call may succeed on other operators.
    #[error("the host could not finish the call: {0}; try again")]
    Internal(String),
}

/// Who caused a [`CallError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// The plugin: with this input, it fails on every operator.
    Plugin,
    /// The input: the plugin refuses this task or trigger, on every operator.
    Input,
    /// This node, its chain endpoint, or another service that the plugin reads. A later call may succeed.
    Node,
}

impl CallError {
    /// How the text of a [`CallError::Trap`] begins after a stack overflow.
    pub const STACK_OVERFLOW: &str = "wasm trap: call stack exhausted";

    /// Unlike other traps, a stack overflow may happen on some operators only: frame sizes depend on processor and compiler.
    #[must_use]
    pub fn is_stack_overflow(&self) -> bool {
        matches!(self, Self::Trap(text) if text.starts_with(Self::STACK_OVERFLOW))
    }

    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::RetryAfter(_) => "plugin-retry-after",
            Self::NotApplicable(_) => "plugin-not-applicable",
            Self::InvalidTask(_) => "plugin-invalid-task",
            Self::InvalidTrigger(_) => "plugin-invalid-trigger",
            Self::Unavailable(_) => "plugin-chain-unavailable",
            Self::Guest(_) => "plugin-error",
            Self::OutOfFuel => "plugin-out-of-fuel",
            Self::Deadline => "plugin-deadline",
            Self::Memory => "plugin-memory",
            Self::HostCalls { .. } => "plugin-host-calls",
            Self::Trap(_) => "plugin-trap",
            Self::BadOutput(_) => "plugin-bad-output",
            Self::Busy => "plugin-busy",
            Self::Unsupported => "plugin-unsupported",
            Self::Internal(_) => "host-internal",
        }
    }

    /// Whether the failure is transient, so that the same call may succeed later. A generic error returned by the plugin
    /// ([`CallError::Guest`]) counts as permanent.
    #[must_use]
    pub const fn is_transient(&self) -> bool {
        matches!(self.blame(), Blame::Node) && !matches!(self, Self::Guest(_))
    }

    /// Who caused the error.
    #[must_use]
    pub const fn blame(&self) -> Blame {
        match self {
            Self::OutOfFuel
            | Self::Memory
            | Self::HostCalls { .. }
            | Self::Trap(_)
            | Self::BadOutput(_)
            | Self::Unsupported => Blame::Plugin,
            Self::NotApplicable(_) | Self::InvalidTask(_) | Self::InvalidTrigger(_) => Blame::Input,
            Self::RetryAfter(_)
            | Self::Unavailable(_)
            | Self::Guest(_)
            | Self::Deadline
            | Self::Busy
            | Self::Internal(_) => Blame::Node,
        }
    }
}

/// Why the logic did not accept a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProcessError {
    /// The logic refuses the response. The aggregator sends this reply to the operator.
    #[error("{code}: {message}")]
    Rejected {
        /// Kebab-case, 1 to 64 bytes. It is `rejected` if the plugin's own code has another form.
        code: String,
        /// Human-readable, at most 1 KiB.
        message: String,
    },
    /// The call failed. The response may still be valid.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl ProcessError {
    /// Stable machine-readable name; the plugin's own code for a rejection.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Rejected { code, .. } => code,
            Self::Call(error) => error.code(),
        }
    }
}

/// Why the host refuses to sign a transaction that the plugin returned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The plugin may call only the contracts and functions that its `avs.toml` lists. Without a list, these are the
    /// functions of the service manager.
    #[error("the plugin returned a transaction to {call}; `[[transactions]]` in its avs.toml does not list that")]
    NotListed {
        /// The contract and the function.
        call: String,
    },
    /// A call to any contract other than the service manager needs the operator's permission.
    #[error(
        "the plugin returned a transaction to {call}; `[[avs.transactions]]` in the operator's configuration does not allow it"
    )]
    NotGranted {
        /// The contract and the function.
        call: String,
    },
    /// The function would let another account act for the operator, even after the plugin is removed. Both `avs.toml` and the operator's
    /// configuration must list the function.
    #[error(
        "the plugin returned a transaction to {call}, which gives the operator's rights to another account; to allow it, name the function under `functions`, in `[[transactions]]` of avs.toml and in `[[avs.transactions]]` of the operator's configuration"
    )]
    GivesRights {
        /// The contract and the function.
        call: String,
    },
    /// A transaction may transfer value only if both `avs.toml` and the operator allow it.
    #[error("the plugin returned a transaction of {value} to {call}; `max-value` in `[[{table}]]` allows {most}")]
    Value {
        /// The contract and the function.
        call: String,
        /// What the transaction would transfer.
        value: Amount,
        /// The maximum that it may transfer.
        most: Amount,
        /// The table with the limit: `transactions` in `avs.toml`, or `avs.transactions` in the configuration.
        table: &'static str,
    },
}

impl TransactionError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NotListed { .. } => "transaction-not-listed",
            Self::NotGranted { .. } => "transaction-not-granted",
            Self::GivesRights { .. } => "transaction-gives-rights",
            Self::Value { .. } => "transaction-value",
        }
    }

    /// Whether only this operator's configuration forbids the transaction. Another member may still send it.
    #[must_use]
    pub fn is_operator_policy(&self) -> bool {
        match self {
            Self::NotListed { .. } | Self::GivesRights { .. } => false,
            Self::NotGranted { .. } => true,
            Self::Value { table, .. } => *table == "avs.transactions",
        }
    }
}
