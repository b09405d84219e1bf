//! What this node must do for each task now, and why. These rules are pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::{NodeId, ResponseKey, TaskIndex};

use crate::tasks::common::new_certificates::NewCertificates;
use crate::util::since::Since;

/// What this node knows besides the ledger.
pub(crate) struct Local<'a> {
    pub node: NodeId,
    pub leads: bool,
    /// Whether this node has waited for the entries that its leader had at the start.
    pub caught_up: bool,
    pub new_certificates: &'a NewCertificates,
    /// Monotonic.
    pub now: Duration,
}

/// Each entry gets a worker. The worker wakes when the entry's value changes, and ends when the entry goes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Duties {
    /// Sign this operator's response, and bring it to the aggregator: `respond`.
    pub answer: BTreeMap<TaskId, Destination>,
    /// Count the operators' responses under this assignment epoch: `certify`.
    pub aggregate: BTreeMap<TaskIndex, u64>,
    /// Put the answer on chain, and close the task: `submit`.
    pub submit: BTreeMap<TaskId, Progress>,
    /// Follow the transaction that creates a task on chain: `planned`.
    pub follow: BTreeMap<TriggerId, ()>,
}

/// Where a task's responses go now, and which response keys are certified already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Destination {
    pub aggregator: NodeId,
    /// None if the aggregator has left the cluster.
    pub url: Option<String>,
    pub assignment_epoch: u64,
    pub certified: BTreeSet<ResponseKey>,
}

/// The parts of a task that its submission depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Progress {
    /// When this node first saw the task (monotonic). A task expires at the same time under every aggregator.
    pub since: Duration,
    assignment_epoch: u64,
    certificates: usize,
    /// Number of announced transactions.
    intents: usize,
    disputed: bool,
}

/// Lists this node's duties. `first_seen` is what it remembers between two calls.
pub(crate) fn next(state: &State, local: &Local<'_>, first_seen: &mut Since<TaskId>) -> Duties {
    first_seen.see(state.unsettled_tasks().map(Task::id), local.now);
    let joined = state.members.get(&local.node).map(|member| member.joined_at);
    let mut duties = Duties::default();
    for task in state.unsettled_tasks() {
        let Task { aggregator, assignment_epoch, disputed, .. } = *task;
        // A node that was offline sees tasks as open that ended long ago. A task from before this node joined may have the signature of an
        // earlier node of the same operator, whose disk is lost.
        if task.is_live() && local.caught_up && joined.is_some_and(|joined| task.first_created_at > joined) {
            let url = state.members.get(&aggregator).map(|member| member.join.join.http_url.clone());
            let certified = task.certificates.keys().cloned().collect();
            duties.answer.insert(task.id(), Destination { aggregator, url, assignment_epoch, certified });
        }
        if aggregator != local.node {
            continue;
        }
        if task.is_live() {
            duties.aggregate.insert(task.spec.index, assignment_epoch);
        }
        // Also for a task that has ended, if most members dispute its receipt. An answer that stays off chain ends with its certificate.
        if task.submits {
            let since = first_seen.get(&task.id()).unwrap_or(local.now);
            let certificates = task.certificates.len() + local.new_certificates.of(task).len();
            let progress = Progress { since, assignment_epoch, certificates, intents: task.intents.len(), disputed };
            duties.submit.insert(task.id(), progress);
        }
    }
    // A plan has no aggregator yet.
    if local.leads {
        duties.follow.extend(state.plans.keys().map(|trigger| (trigger.clone(), ())));
    }
    duties
}

#[cfg(test)]
mod tests;
