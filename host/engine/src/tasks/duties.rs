//! Derives this node's current duties for each task from the ledger. The functions here do no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{State, Task, TriggerId};
use eigenshift_types::{CollectTree, NodeId, ResponseKey, TaskIndex};

use crate::context::since::Since;

/// Node-local inputs, in addition to the ledger.
pub(crate) struct LocalState {
    pub node: NodeId,
    pub leads: bool,
    /// Whether this node has finished its startup wait for catching up with the leader. The wait may also have timed out.
    pub caught_up: bool,
    /// Monotonic time.
    pub now: Duration,
}

/// Each entry gets a worker, which wakes when the entry's value changes and is cancelled when the entry disappears.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Duties {
    /// Sign this operator's response and deliver it to the aggregator. See `respond`.
    pub respond: BTreeMap<TaskId, Destination>,
    /// Aggregate the operators' responses. The value is the assignment epoch, which changes whenever the task is
    /// reassigned, and the attempt's `created_at`. See `aggregate::certify`.
    pub aggregate: BTreeMap<TaskIndex, (u64, u64)>,
    /// Submit the result on chain and close the task. See `submit`.
    pub submit: BTreeMap<TaskId, SubmitInputs>,
    /// Track the transaction that creates a task on chain. The value is whether this node leads. See `create::planned`.
    pub follow: BTreeMap<TriggerId, bool>,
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
pub(crate) struct SubmitInputs {
    /// When this node first saw the task (monotonic). Expiry is measured from this time, so a reassignment does not extend it.
    pub since: Duration,
    assignment_epoch: u64,
    certificates: usize,
    /// Number of recorded transaction intents.
    intents: usize,
    disputed: bool,
}

/// Lists this node's duties. Also updates `first_seen`, which records when this node first saw each unsettled task.
pub(crate) fn next(state: &State, local: &LocalState, first_seen: &mut Since<TaskId>) -> Duties {
    first_seen.see(state.unsettled_tasks().map(Task::id), local.now);
    let is_member = state.members.contains_key(&local.node);
    let mut duties = Duties::default();
    for task in state.unsettled_tasks() {
        let Task { aggregator, assignment_epoch, disputed, .. } = *task;
        // A node that has not caught up may still see tasks that ended long ago as open.
        if task.is_live() && local.caught_up && is_member {
            let url = state.members.get(&aggregator).map(|member| member.join.join.http_url.clone());
            let certified = task.certificates.keys().cloned().collect_tree();
            duties.respond.insert(task.id(), Destination { aggregator, url, assignment_epoch, certified });
        }
        if aggregator != local.node {
            continue;
        }
        if task.is_live() {
            duties.aggregate.insert(task.spec.index, (assignment_epoch, task.created_at));
        }
        // Includes ended tasks whose receipt a majority disputes. A task with an off-chain result ends with its certificate.
        if task.submits {
            let since = first_seen.get(&task.id()).unwrap_or(local.now);
            let certificates = task.certificates.len();
            let progress =
                SubmitInputs { since, assignment_epoch, certificates, intents: task.intents.len(), disputed };
            duties.submit.insert(task.id(), progress);
        }
    }
    // A planned task (one whose creating transaction is not confirmed yet) has no aggregator, so the leader tracks that transaction.
    duties.follow.extend(state.plans.keys().map(|trigger| (trigger.clone(), local.leads)));
    duties
}

#[cfg(test)]
mod tests;
