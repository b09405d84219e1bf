//! Handles the requests that other members send to this node. The gate has checked and charged their senders, as `peers::messages`
//! declares.

use std::sync::Arc;

use eigenshift_consensus::{AskHandler, Refusal};
use eigenshift_env::coalescer::MAX_GROUP_ITEMS;
use eigenshift_types::duration::millis;
use eigenshift_types::{NodeId, ResponseEnvelope};
use futures::FutureExt;
use futures::future::join_all;
use tracing::Instrument;

use super::AvsHandle;
use super::join::JoinError;
use crate::bundles::{activate, fetch};
use crate::health::reaches;
use crate::peers::bodies::{Ack, TaskRequest};
use crate::peers::messages::{Incoming, RequestKind};
use crate::rpc::requests::{OLD_LEDGER, RequestCode, RequestError, refusal};
use crate::tasks::create::{planned, standing};
use crate::tasks::observe::parked;
use crate::tasks::signer::batch_relay;

/// False for requests that idle members send routinely, and whose replies do not depend on the newest block. They commit
/// a node to nothing, so it also serves them on an old ledger.
const fn needs_head(kind: RequestKind) -> bool {
    use RequestKind::{Applied, BundlePart, Disk, Findings, Opposes, Reaches, Stance, StatePart, Time};
    !matches!(kind, Applied | BundlePart | Disk | Findings | Opposes | Reaches | Stance | StatePart | Time)
}

impl AvsHandle {
    /// Serves the other members' requests.
    pub(super) fn request_handler(&self) -> AskHandler {
        let handle = self.clone();
        Arc::new(move |from: NodeId, kind: String, body: bytes::Bytes| {
            let handle = handle.clone();
            let span = handle.span.clone();
            async move { handle.serve(from, &kind, &body).await }.instrument(span).boxed()
        })
    }

    async fn receive_from(&self, from: NodeId, envelope: ResponseEnvelope) -> Result<Ack, Refusal> {
        self.collector.receive(envelope, Some(from)).await.map_err(|rejection| refusal(rejection.code(), &rejection))
    }

    async fn serve(&self, from: NodeId, kind: &str, body: &[u8]) -> Result<bytes::Bytes, Refusal> {
        let refused = |error: JoinError| refusal(error.code(), &error);
        let kind = RequestKind::from_name(kind).ok_or_else(|| RequestCode::UnknownRequest.refusal(kind))?;
        let incoming = kind.decode(body)?;
        if needs_head(kind) {
            if kind != RequestKind::Head && !self.ctx.rules().is_runnable() {
                return Err(RequestCode::NotNow.refusal(OLD_LEDGER));
            }
            self.ctx.refresh_head().await;
        }
        Ok(match incoming {
            Incoming::CreateTask(TaskRequest { key, payload }, reply) => {
                reply(&self.creator.request(key, payload).await.map_err(RequestError::from)?)
            }
            Incoming::ApplicationTask(TaskRequest { key, payload }, reply) => {
                reply(&self.intake.admit(&key, payload).await.map_err(RequestError::from)?)
            }
            Incoming::Rotate((), reply) => reply(&self.rotate_for_member(from).await.map_err(RequestError::from)?),
            Incoming::Join(signed, reply) => reply(&self.joins.admit(signed).await.map_err(refused)?),
            Incoming::ApproveJoin(signed, reply) => reply(&self.joins.approve(&signed).await.map_err(refused)?),
            Incoming::JoinStatement(proven, reply) => {
                reply(&self.joins.admit_statement(proven).await.map_err(refused)?)
            }
            Incoming::ApproveStatement(proven, reply) => {
                reply(&self.joins.approve_statement(&proven).await.map_err(refused)?)
            }
            Incoming::Remove(node, reply) => reply(&self.joins.remove(node).await.map_err(refused)?),
            Incoming::ApproveRemoval(node, reply) => reply(&self.joins.approve_removal(node).await.map_err(refused)?),
            Incoming::ApproveActivation(digest, reply) => reply(&activate::approve(&self.bundles, digest).await?),
            Incoming::ApproveMined(id, reply) => reply(&planned::approve_mined(&self.ctx, &id).await?),
            Incoming::ApproveAnswered(id, reply) => reply(&self.endings.approve_answered(from, id).await?),
            Incoming::ApproveEnd(id, reply) => reply(&self.endings.approve(from, id).await?),
            Incoming::ApproveReplacement(id, reply) => reply(&self.endings.approve_replacement(id).await?),
            Incoming::ApproveQueue(update, reply) => reply(&self.queue.approve(from, &update).await?),
            Incoming::Rejects(id, reply) => reply(&self.queue.rejects(&id)),
            Incoming::ApproveAttempt(attempt, reply) => reply(&self.creator.approve_attempt(&attempt).await?),
            Incoming::TaskStanding(id, reply) => reply(&standing::own(&self.ctx, id).await?),
            Incoming::LockedRequest(id, reply) => reply(&parked::own(&self.ctx, id).await?),
            Incoming::Retry(id, reply) => reply(&self.retry_locally(id)?),
            Incoming::Opposes(leader, reply) => reply(&self.health.opposes(from, leader)),
            Incoming::Cause(id, reply) => reply(&self.ctx.authority.own_trigger(&id)),
            Incoming::Response(envelope, reply) => reply(&self.receive_from(from, envelope).await?),
            Incoming::Responses(envelopes, reply) => {
                if envelopes.len() > MAX_GROUP_ITEMS {
                    return Err(
                        RequestCode::TooLarge.refusal(format!("send at most {MAX_GROUP_ITEMS} responses at once"))
                    );
                }
                reply(&join_all(envelopes.into_iter().map(|envelope| self.receive_from(from, envelope))).await)
            }
            Incoming::SignBatch(entries, reply) => reply(&self.batcher.signer.sign(from, &entries).await?),
            Incoming::RelayBatch(batch, reply) => {
                reply(&Box::pin(batch_relay::serve(&self.batcher.signer, from, batch)).await?)
            }
            Incoming::Observe(query, reply) => reply(&self.observing.give(from, &query).await?),
            Incoming::PollObservation(query, reply) => reply(&self.observing.progress(from, &query).await?),
            Incoming::Head((), reply) => reply(&self.ctx.chain.heads().borrow().block.number),
            Incoming::ReadsSource(source, reply) => reply(&self.reads_source(source)),
            Incoming::Time((), reply) => reply(&self.ctx.env.clock.unix_ms()),
            Incoming::ResponseRecord(task, reply) => reply(&self.own_response_record(task)),
            Incoming::Findings(asked, reply) => reply(&self.own_reports(&asked)?),
            Incoming::BundlePart(part, reply) => reply(&fetch::serve(self.bundles.store.as_deref(), part).await?),
            Incoming::StatePart(part, reply) => reply(&self.shared_map.serve(part)?),
            Incoming::Applied((), reply) => reply(&self.read(|state| state.applied)),
            Incoming::Reaches(node, reply) => {
                let reaches = reaches(&self.ctx.group, node).await;
                if !reaches {
                    self.health.suspect_leader();
                }
                reply(&reaches)
            }
            Incoming::Stance(approval, reply) => {
                self.ballot.receive(from, approval);
                reply(&Some(self.ballot.approval()))
            }
            Incoming::Disk((), reply) => reply(&millis(self.ctx.group.write_time())),
        })
    }
}
