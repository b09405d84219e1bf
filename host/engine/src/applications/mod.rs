//! The tasks that applications request: the AVS's permission, the cluster's rate, and their share of the capacity.
//!
//! # Layout
//! - this file: a request's key in the ledger, and why a request is refused.
//! - `intake`: the leader admits requests. Every member counts the admitted ones, so that the rate survives a change of leader.
//! - `rate`: the tasks of the last minute.
//!
//! # Guarantees
//! - An honest leader creates at most `tasks-per-minute` such tasks in any minute.
//! - A request creates its task or transaction like any other trigger, so the outbox applies the operator's spending limits.

pub(crate) mod intake;
mod rate;

use std::collections::BTreeSet;

use eigenshift_ledger::durable::APPLICATION_PREFIX;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::{Address, B256, CollectTree, OperatorId, frame, keccak256};

use crate::rpc::requests::RequestError;

/// The idempotency key in the ledger, of 78 bytes. Other members cannot predict it, and so cannot use it first, if `key` holds a secret.
fn ledger_key(operator: OperatorId, key: B256) -> String {
    format!("{APPLICATION_PREFIX}{}", keccak256(frame::canonical(&(operator, key))))
}

/// The key under which the ledger knows a request, or else the key for a new one. That derives from the account, which
/// outlives a signing key. Those that were stored before ledger version 5 derive from the signing key.
pub(crate) fn request_key(state: &State, account: Address, operator: OperatorId, key: B256) -> String {
    let former_ids = state.sets.values().filter_map(|set| Some(set.by_address(account)?.id));
    let ids: BTreeSet<OperatorId> = former_ids.chain([operator]).collect_tree();
    let mut keys = ids.into_iter().map(|id| ledger_key(id, key));
    let scope = OperatorId(account.into_word());
    keys.find(|key| state.is_used(&TriggerId::Request { key: key.clone() })).unwrap_or_else(|| ledger_key(scope, key))
}

/// Why an application's request returns no task.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplicationError {
    /// All operators pay for tasks, so the AVS must allow applications in its manifest, which the operators approve.
    #[error(
        "this AVS takes no requests from applications; its developers must deploy a version with [applications] in avs.toml"
    )]
    NotAllowed,
    /// The cluster allows a single open task, and the AVS also has events or timers. An application's task that no operator can respond to
    /// would block them until it expires.
    #[error(
        "this cluster keeps its only open task for events and timers; its operators must set max-open-tasks to at least 2, which needs \
         rotation-mode = \"assignment\""
    )]
    NoSpareCapacity,
    /// The applications of all operators together have reached `tasks-per-minute` in the AVS's `avs.toml`.
    #[error("applications have reached this AVS's limit of {per_minute} tasks per minute; retry in {seconds} s")]
    OverRate { per_minute: u32, seconds: u64 },
    /// The cluster holds as many failed requests as it can, and is still retrying them.
    #[error("too many earlier requests wait for another attempt; retry later, or ask the operators why they fail")]
    QuotaFull,
    /// The plugin's `on-trigger` wants no task for this payload.
    #[error("the plugin creates no task for this request: {0}; correct the payload")]
    Ignored(String),
    /// The request was accepted, but its task did not appear within `wait`. Usually a transaction creates the task on chain, and is not
    /// confirmed yet. If that transaction reverted, no task will appear.
    #[error("the request was accepted, but {0}; repeat it with the same Idempotency-Key, or follow the results")]
    Pending(String),
    /// An earlier request with the same `Idempotency-Key` was accepted, and this node no longer knows its task.
    #[error("this Idempotency-Key was used for a task that this node no longer has; use a new key for a new task")]
    KeyUsed,
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl ApplicationError {
    /// Stable machine-readable name.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::NotAllowed => "applications-not-allowed",
            Self::NoSpareCapacity => "no-spare-capacity",
            Self::OverRate { .. } => "cluster-rate-limit",
            Self::QuotaFull => "request-quota-full",
            Self::Ignored(_) => "request-ignored",
            Self::Pending(_) => "task-pending",
            Self::KeyUsed => "idempotency-key-used",
            Self::Request(error) => error.code(),
        }
    }

    /// The HTTP status of the reply.
    #[must_use]
    pub fn status(&self) -> u16 {
        match self {
            Self::NotAllowed | Self::NoSpareCapacity => 403,
            Self::OverRate { .. } | Self::QuotaFull => 429,
            Self::Ignored(_) => 422,
            Self::Pending(_) | Self::KeyUsed => 409,
            Self::Request(error) if error.is_transient() => 503,
            Self::Request(_) => 422,
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn a_key_survives_a_new_signing_key_and_the_upgrade() {
        let sim = Sim::with(|_| {});
        let operator = &sim.set.operators[0];
        let new = request_key(sim.state(), operator.address, operator.id, B256::ZERO);
        for key in [new, ledger_key(operator.id, B256::ZERO)] {
            let mut state = sim.state().clone();
            state.push_trigger(TriggerId::Request { key: key.clone() });
            assert_eq!(request_key(&state, operator.address, OperatorId(B256::ZERO), B256::ZERO), key);
        }
    }
}
