//! Sends a signed response to the task's aggregator, and resends it until its response key is certified.

use std::sync::Arc;

use eigenshift_consensus::{AskError, Group, Refusal};
use eigenshift_engine_diagnosis::Event;
use eigenshift_env::coalescer::Coalescer;
use eigenshift_types::{NodeId, NodeSignature, ResponseEnvelope, SignedResponse, TaskIndex, frame};
use futures::FutureExt;
use tokio::sync::watch;

use crate::context::AvsContext;
use crate::peers::request::DecodeError;
use crate::peers::{self, PeerError, messages};
use crate::rpc::http::{HttpClient, PostError};
use crate::rpc::requests::RequestCode;
use crate::tasks::aggregate::collect::{Ack, Collector, Rejection};
use crate::tasks::duties::Destination;

/// Responses leave the signing guard together, so they need only a fraction of the usual linger.
const LINGER_DIVISOR: u32 = 8;

/// Why a response was not delivered.
#[derive(Debug, thiserror::Error)]
enum DeliveryError {
    #[error("the aggregator has left the cluster")]
    Gone,
    /// This node is the aggregator, and rejects its own response.
    #[error(transparent)]
    Rejected(Rejection),
    #[error("{code}: {message}")]
    Refused { code: String, message: String },
    #[error(transparent)]
    RefusedByListener(PostError),
    #[error(transparent)]
    InvalidAck(DecodeError),
    #[error("{direct}; its public listener also failed: {public}")]
    Unreachable { direct: AskError, public: PostError },
}

pub(crate) struct ResponseSender {
    pub ctx: Arc<AvsContext>,
    /// Receives this operator's responses when this node is the aggregator.
    pub collector: Collector,
    pub http: HttpClient,
    pub groups: Coalescer<NodeId, ResponseEnvelope, Result<Ack, AskError>>,
}

impl ResponseSender {
    /// Delivers a response, and resends it until its response key is certified. After certification, this function keeps waiting instead of
    /// returning, because the voters may drop that certificate. The calling worker is cancelled when the task ends.
    pub(crate) async fn deliver(
        &self,
        task: TaskIndex,
        signed: SignedResponse,
        mut destination: watch::Receiver<Destination>,
    ) {
        let ctx = &self.ctx;
        let mut backoff = ctx.timeouts.backoff();
        loop {
            let target = destination.borrow_and_update().clone();
            if target.certified.contains(&signed.key) {
                if destination.changed().await.is_err() {
                    return;
                }
                continue;
            }
            // A silent aggregator must not keep the response from its successor. The clone leaves other changes unseen.
            let mut reassigned = destination.clone();
            let sent = tokio::select! {
                biased;
                sent = self.send(task, &signed, &target) => sent,
                Ok(_) = reassigned.wait_for(|now| now.aggregator != target.aggregator) => continue,
            };
            let aggregator = target.aggregator;
            let delay = match sent {
                Ok(Ack { counted: true, .. }) => {
                    ctx.report(Event::Delivered { task, aggregator, failure: None, is_reachable: true });
                    backoff.reset();
                    ctx.timeouts.resend
                }
                Ok(Ack { counted: false, .. }) => backoff.next_delay(),
                Err(why) => {
                    let is_reachable = !matches!(why, DeliveryError::Unreachable { .. });
                    ctx.report(Event::Delivered { task, aggregator, failure: Some(&why.to_string()), is_reachable });
                    tracing::debug!(task, %aggregator, "response not delivered yet: {why}");
                    backoff.next_delay()
                }
            };
            tokio::select! {
                changed = destination.changed() => if changed.is_err() { return },
                () = ctx.env.clock.sleep(delay) => {}
            }
        }
    }

    /// Sends a response over the peer connection. Under load, it shares a request with others for the same aggregator.
    async fn ask(&self, aggregator: NodeId, envelope: &ResponseEnvelope) -> Result<Ack, PeerError> {
        if let Some(linger) = self.ctx.ledger.linger(0) {
            let group = self.ctx.group.clone();
            let send = move |envelopes| send_group(group, aggregator, envelopes).boxed();
            let bytes = frame::canonical(envelope).len();
            if let Ok(ack) = self.groups.add(aggregator, envelope.clone(), bytes, linger / LINGER_DIVISOR, send).await {
                return Ok(ack?);
            }
        }
        peers::ask::<messages::Response>(&self.ctx.group, aggregator, envelope).await
    }

    async fn send(&self, task: TaskIndex, signed: &SignedResponse, target: &Destination) -> Result<Ack, DeliveryError> {
        let ctx = &self.ctx;
        let envelope = ResponseEnvelope {
            cluster_id: ctx.identity.cluster,
            epoch: ctx.identity.epoch,
            node: ctx.identity.node,
            task,
            assignment_epoch: target.assignment_epoch,
            key: signed.key.clone(),
            payload: signed.payload.clone(),
            digest: signed.digest,
            extension: signed.extension.clone(),
            signature: signed.signature.clone(),
            envelope_signature: NodeSignature::default(),
        };
        if target.aggregator == ctx.identity.node {
            let own = Some(ctx.identity.node);
            return self.collector.receive(envelope, own).await.map_err(DeliveryError::Rejected);
        }
        let url = target.url.as_ref().ok_or(DeliveryError::Gone)?;
        let direct = match self.ask(target.aggregator, &envelope).await {
            Ok(ack) => return Ok(ack),
            Err(PeerError::InvalidReply(error)) => return Err(DeliveryError::InvalidAck(error)),
            Err(PeerError::Ask(AskError::Refused { code, message, .. })) => {
                return Err(DeliveryError::Refused { code, message });
            }
            Err(PeerError::Ask(error)) => error,
        };
        // Record the failure even if the fallback below succeeds. The fallback is slower, so a member that stays unreachable over its peer
        // connection must not remain an aggregator.
        ctx.report(Event::Unreachable { aggregator: target.aggregator });
        // A peer connection authenticates the sender. The public HTTP API does not, so the envelope must be signed.
        let envelope = envelope.signed(ctx.ledger.key());
        let path = format!("/v1/avs/{}/responses", ctx.service.avs);
        match self.http.post(url, &path, &envelope, ctx.timeouts.request).await {
            Ok(ack) => Ok(ack),
            Err(error @ PostError::Refused { .. }) => Err(DeliveryError::RefusedByListener(error)),
            Err(public) => Err(DeliveryError::Unreachable { direct, public }),
        }
    }
}

/// Returns the reply to each response, or none if the aggregator has not understood the group.
async fn send_group(group: Group, node: NodeId, envelopes: Vec<ResponseEnvelope>) -> Vec<Result<Ack, AskError>> {
    let refused = |Refusal { code, message }| AskError::Refused { node, code, message };
    match peers::ask::<messages::Responses>(&group, node, &envelopes).await {
        Ok(acks) => acks.into_iter().map(|ack| ack.map_err(refused)).collect(),
        Err(PeerError::InvalidReply(_)) => Vec::new(),
        Err(PeerError::Ask(AskError::Refused { code, .. })) if code != RequestCode::NotNow.code() => Vec::new(),
        Err(PeerError::Ask(error)) => vec![Err(error); envelopes.len()],
    }
}
