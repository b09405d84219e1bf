//! Tells the cluster what this node finds wrong. The ledger acts when most voters say the same.

use eigenshift_ledger::command::{Command, ComplaintKind};
use eigenshift_types::TaskIndex;

use crate::desk::Desk;

/// Logs a complaint about the current leader or an aggregator.
pub(super) async fn complain(desk: &Desk, kind: ComplaintKind, task: Option<TaskIndex>, evidence: String) {
    desk.counters.count("complaint", "logged");
    tracing::warn!(?task, "complaint: {evidence}");
    let term = desk.ledger.read(|state| state.term);
    let complaint = Command::Complaint { term, kind, task, evidence };
    if let Err(error) = desk.ledger.propose(&complaint).await {
        tracing::warn!(?task, "complaint not logged: {error}");
    }
}
