//! Completes a task for a waiting request before its certificates are committed.
//!
//! The leader verifies a certificate before it replicates it, and the aggregator has built it. Its signers have locked their
//! answer on disk, so a lost commit cannot change the result. The ledger may then record other signers.

use std::future::pending;

use eigenshift_ledger::Task;
use eigenshift_types::TaskIndex;

use crate::context::AvsContext;
use crate::replication::uncommitted::Watch;
use crate::tasks::certificates::own_responses::OwnResponses;
use crate::tasks::submit::submission::is_complete;

/// When a request gets its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplyWhen {
    /// The certificates are in this node's ledger.
    Committed,
    /// This node has verified the certificates, and has signed the same responses. At the latest, when they are committed.
    Verified,
}

impl ReplyWhen {
    /// The meaning of a request's option `early`.
    #[must_use]
    pub const fn early(is_early: bool) -> Self {
        if is_early { Self::Verified } else { Self::Committed }
    }
}

/// Returns the task with all its certificates. Never returns if that takes the commit, so the caller waits for that as well.
pub(super) async fn early_result(ctx: &AvsContext, own: &OwnResponses, index: TaskIndex, when: ReplyWhen) -> Task {
    if when == ReplyWhen::Verified
        && let Some(id) = ctx.ledger.read(|state| state.live_task(index).map(Task::id))
    {
        let mut uncommitted = ctx.ledger.uncommitted(id);
        loop {
            uncommitted.changed().await;
            let task = ctx.ledger.read(|state| state.live_task(index).filter(|task| task.id() == id).cloned());
            let Some(task) = task else { break };
            if let Some(complete) = completed(task, &uncommitted, own) {
                return complete;
            }
        }
    }
    pending().await
}

/// A signature covers only the digest. This node's own response shows that key and payload belong to it, and that the task's
/// operator set is genuine.
fn completed(mut task: Task, uncommitted: &Watch, own: &OwnResponses) -> Option<Task> {
    let id = task.id();
    for certificate in uncommitted.verified().into_iter().filter(|certificate| own.contains(id, certificate)) {
        task.certificates.entry(certificate.key.clone()).or_insert(certificate);
    }
    is_complete(&task).then_some(task)
}

#[cfg(test)]
mod tests {
    use eigenshift_consensus::StateMachine;
    use eigenshift_ledger::Command;
    use eigenshift_ledger::settings::Mode;
    use eigenshift_testing::ledger::{Sim, key};
    use eigenshift_types::{Bytes, Certificate, SignedResponse};

    use super::*;
    use crate::replication::replica::Replica;

    #[test]
    fn only_a_verified_certificate_for_this_nodes_own_response_is_an_early_result() {
        let mut sim = Sim::new(Mode::Assignment);
        sim.log_as(0, &sim.create(0, false));
        let task = sim.state().tasks[&0].clone();
        let aggregator = sim.operators.iter().position(|operator| operator.node == task.aggregator).unwrap();
        let valid = sim.certificate(0, "key", &[0, 1, 2], 1);
        let other = sim.certificate(0, "key", &[0, 1, 2], 2);
        let own = OwnResponses::default();
        let Certificate { key: own_key, payload, digest, .. } = valid.clone();
        own.add(
            task.id(),
            &SignedResponse { key: own_key, payload, digest, extension: Bytes::new(), signature: Bytes::new() },
        );
        for (case, certificate) in [
            ("valid", valid.clone()),
            ("too little stake", sim.certificate(0, "key", &[0], 1)),
            ("forged signature", Certificate { digest, payload: valid.payload.clone(), ..other.clone() }),
            ("forged payload", Certificate { payload: Bytes::from_static(b"forged"), ..valid.clone() }),
            ("forged key", Certificate { key: key("forged"), ..valid }),
            ("another result", other),
        ] {
            let mut replica = Replica::default();
            replica.restore(&sim.machine.snapshot()).unwrap();
            let uncommitted = replica.uncommitted.watch(task.id());
            let command = Command::Certificate { assignment_epoch: 0, certificate: Box::new(certificate) };
            replica.anticipate(sim.signed(aggregator, &command).encode().into());
            assert_eq!(completed(task.clone(), &uncommitted, &own).is_some(), case == "valid", "{case}");
        }
    }
}
