//! Rules for complaints: what happens when a majority reports the same fault.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_types::{CollectTree, NodeId, Outcome, TaskIndex};

use super::tasks::{reject, reopen};
use super::{ACCEPTED, Context, check_text, legacy, replace_leader};
use crate::command::ComplaintKind;
use crate::reply::{Refusal, Reply};
use crate::state::{Complaints, Phase, State, Task};

/// Maximum number of stored complaints of each voter.
const MAX_COMPLAINTS: usize = 64;

pub(super) fn complain(
    state: &mut State,
    context: Context,
    term: u64,
    kind: ComplaintKind,
    task: Option<TaskIndex>,
    evidence: String,
) -> Result<Reply, Refusal> {
    if term > context.term {
        return Err(Refusal::InvalidComplaint { why: "its term has not begun" });
    }
    check_text(&evidence, "the evidence")?;
    if task.is_some_and(|task| !state.tasks.contains_key(&task)) {
        return Err(Refusal::InvalidComplaint { why: "its task is not known" });
    }
    let has_quotas = state.rules().has_complaint_quotas();
    let is_binding = state.rules().has_binding_complaints();
    if has_quotas && !state.voters.contains(&context.author) {
        return Ok(Reply::NoOp);
    }
    let same = |known: &Complaints| (known.term, known.kind, known.task) == (term, kind, task);
    if !state.complaints.iter().any(same) {
        if !has_quotas {
            legacy::evict_complaint(state, context.author);
        }
        state.complaints.push_back(Complaints { term, kind, task, by: BTreeMap::new() });
    }
    let Some(complaints) = state.complaints.iter_mut().find(|known| same(known)) else { return Ok(ACCEPTED) };
    complaints.by.insert(context.author, evidence);
    let by: Vec<NodeId> = complaints.by.keys().copied().collect();
    let majority_agrees = state.is_majority(&by);
    if has_quotas {
        enforce_quota(state, context.author);
    }
    match (kind, task) {
        (ComplaintKind::Receipt, Some(index)) if is_upheld(state, kind, index) => {
            // Without a certificate there is nothing to resubmit.
            if is_binding && state.tasks.get(&index).is_some_and(is_confirmed_without_certificate) {
                state.complaints.retain(|known| known.task != task);
                reopen(state, index);
            } else {
                dispute(state, context, index);
            }
        }
        (ComplaintKind::OperatorSet, Some(index)) if majority_agrees => {
            reject(state, index, "most voters read other stakes on the chain");
        }
        (ComplaintKind::InvalidTask, Some(index)) if is_upheld(state, kind, index) => {
            reject(state, index, "most voters cannot confirm that its trigger makes this task");
        }
        (ComplaintKind::Certificate, Some(index)) if is_binding && is_upheld(state, kind, index) => {
            state.complaints.retain(|known| known.task != task);
            if state.tasks.get(&index).is_some_and(|task| !task.certificates.is_empty()) {
                reopen(state, index);
            }
        }
        _ => {}
    }
    let accuses_leader = matches!(kind, ComplaintKind::Withholding | ComplaintKind::OperatorSet);
    if accuses_leader && majority_agrees && term == context.term {
        replace_leader(state);
    }
    Ok(ACCEPTED)
}

/// A new complaint evicts only its author's oldest complaint and the complaints of former voters.
fn enforce_quota(state: &mut State, author: NodeId) {
    let State { complaints, voters, .. } = state;
    let author_count = complaints.iter().filter(|known| known.by.contains_key(&author)).count();
    if author_count > MAX_COMPLAINTS {
        complaints.iter_mut().find_map(|known| known.by.remove(&author));
    }
    complaints.retain_mut(|known| {
        known.by.retain(|node, _| voters.contains(node));
        !known.by.is_empty()
    });
}

/// Whether a majority of voters has made this complaint about a task, counted across all Raft terms.
fn is_upheld(state: &State, kind: ComplaintKind, index: TaskIndex) -> bool {
    let about = |known: &&Complaints| known.kind == kind && known.task == Some(index);
    let by: BTreeSet<&NodeId> = state.complaints.iter().filter(about).flat_map(|known| known.by.keys()).collect_tree();
    if state.rules().has_binding_complaints() { state.is_majority(by) } else { legacy::is_upheld(state, &by) }
}

/// A task can be confirmed without a certificate, because a reopened or recreated task keeps its transaction intents, and its aggregator
/// may close the task with one of those transactions.
fn is_confirmed_without_certificate(task: &Task) -> bool {
    matches!(task.phase, Phase::Closed(Outcome::Finalized { .. })) && task.certificates.is_empty()
}

/// Marks a confirmed task as disputed. The member whose complaint completes the majority becomes the aggregator and resubmits: that member
/// is known to be up, and cannot see the receipt either.
fn dispute(state: &mut State, context: Context, index: TaskIndex) {
    let Some(task) = state.tasks.get_mut(&index) else { return };
    if matches!(task.phase, Phase::Closed(Outcome::Finalized { .. })) && !task.disputed {
        task.disputed = true;
        task.aggregator = context.author;
        task.assignment_epoch = task.assignment_epoch.saturating_add(1);
        state.unsettled.insert(index);
    }
}
