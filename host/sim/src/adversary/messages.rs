//! The messages that a malicious member sends outside the Raft log: its replies and its requests to other members.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_consensus::{AskHandler, Refusal};
use eigenshift_engine::{Ack, AvsHandle, RequestKind};
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::{Command, Task};
use eigenshift_types::logic::Trigger;
use eigenshift_types::{B256, Bytes, NodeId, NodeSignature, ResponseEnvelope, frame, keccak256};
use futures::FutureExt;
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Adversary, batches, ecdsa, pick};
use crate::cluster::Operator;
use crate::questions::{self, Request, Response};

const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn ask(avs: &AvsHandle, node: NodeId, kind: RequestKind, body: Vec<u8>) -> Option<Vec<u8>> {
    avs.group().ask(node, kind.name(), body.into(), REPLY_TIMEOUT).await.ok().map(Vec::from)
}

impl Adversary {
    /// Equivocates: each member gets a different reply, selected by `salt`.
    pub(super) fn handler(self: &Arc<Self>, avs: &AvsHandle, salt: u64) -> AskHandler {
        let adversary = Arc::clone(self);
        let avs = avs.clone();
        Arc::new(move |from, kind, body| {
            let manner = u64::from(keccak256(format!("{salt} {from} {kind}")).0.first().copied().unwrap_or_default());
            let reply = adversary.reply(&avs, &kind, &body, manner);
            let adversary = Arc::clone(&adversary);
            async move {
                if kind == RequestKind::StatePart.name() {
                    let refusal = Refusal { code: "not-now".to_owned(), message: kind };
                    return adversary.state_part(&body).await.map(Into::into).ok_or(refusal);
                }
                match manner % 8 {
                    0 => sleep(Duration::from_secs(manner / 8)).await,
                    1 => return Err(Refusal { code: "unknown-question".to_owned(), message: kind }),
                    _ => {}
                }
                Ok(reply.to_string().into())
            }
            .boxed()
        })
    }

    fn reply(&self, avs: &AvsHandle, kind: &str, body: &[u8], manner: u64) -> Value {
        let shifted = |truth: u64, step: u64| (truth + manner % 5 * step).saturating_sub(2 * step);
        let Some(kind) = RequestKind::from_name(kind) else { return Value::Null };
        match kind {
            RequestKind::Response => {
                if let Ok(response) = frame::from_canonical(body) {
                    let record = self.checker.record();
                    let allies = self.allies();
                    avs.read(|state| self.loot.lock().add(response, &self.cluster, &allies, state, &record));
                }
                json!(Ack { boot_id: B256::ZERO, counted: true })
            }
            RequestKind::Head => json!(shifted(self.cluster.head().number, 1000)),
            RequestKind::Time => json!(shifted(self.cluster.env.clock.unix_ms(), 3_600_000)),
            RequestKind::Applied => json!(shifted(avs.read(|state| state.applied), 1000)),
            RequestKind::Reaches | RequestKind::Opposes | RequestKind::Rejects => json!(manner.is_multiple_of(2)),
            RequestKind::TaskStanding => json!({
                "is_free": manner & 8 != 0,
                "is_locked": manner & 16 != 0,
                "is_unlocked": manner & 32 != 0,
                "has_failed": manner & 64 != 0,
            }),
            RequestKind::LockedRequest if manner & 8 != 0 => json!("unlocked"),
            // Genuine observations, but usually those of another question.
            RequestKind::LockedRequest => {
                json!({ "signed": avs.read(|state| state.tasks.values().next_back().map(|task| task.spec.request.clone())) })
            }
            RequestKind::Findings => {
                let report = json!({ "response": ["panic", "\u{1b}[2J"], "submission": ["revert", "<b>"] });
                json!({ "node": { "sender": ["sunspots", ""] }, "questions": vec![report; 200] })
            }
            RequestKind::Cause => json!(Trigger::Request(manner.to_be_bytes().into())),
            RequestKind::SignBatch => batches::reply(&self.cluster, avs, body, manner / 8).unwrap_or_default(),
            RequestKind::ApproveJoin
            | RequestKind::ApproveRemoval
            | RequestKind::ApproveActivation
            | RequestKind::ApproveMined
            | RequestKind::ApproveStatement
            | RequestKind::ApproveEnd
            | RequestKind::ApproveAnswered
            | RequestKind::ApproveReplacement
            | RequestKind::ApproveAttempt
            | RequestKind::ApproveQueue => json!(NodeSignature::default()),
            RequestKind::CreateTask
            | RequestKind::ApplicationTask
            | RequestKind::Rotate
            | RequestKind::Join
            | RequestKind::Disk
            | RequestKind::ReadsSource
            | RequestKind::Remove
            | RequestKind::Responses
            | RequestKind::ResponseRecord
            | RequestKind::BundlePart
            | RequestKind::StatePart
            | RequestKind::Stance
            | RequestKind::Observe
            | RequestKind::PollObservation
            | RequestKind::JoinStatement
            | RequestKind::Retry
            | RequestKind::RelayBatch => Value::Null,
        }
    }

    /// Adds approvals to a command: those of all malicious voters, and those that honest voters grant.
    pub(super) async fn endorse(&self, avs: &AvsHandle, command: &mut Command) {
        let identity = avs.identity();
        let (kind, question, claim, approvals) = match command {
            Command::AddOperator { join, approvals } => {
                (RequestKind::ApproveJoin, json!(join), Claim::Join(join), approvals)
            }
            Command::RemoveOperator { node, approvals, .. } => {
                (RequestKind::ApproveRemoval, json!(node), Claim::Removal(*node), approvals)
            }
            Command::ClosePlan { trigger, approvals } if self.dice.once_in(2) => {
                (RequestKind::ApproveMined, json!(trigger), Claim::Mined(trigger), approvals)
            }
            Command::Activate { digest, approvals } => {
                let claim = Claim::Activation { digest: *digest, sequence: avs.read(|state| state.activations) };
                (RequestKind::ApproveActivation, json!(digest), claim, approvals)
            }
            Command::ClusterSettings { settings, revision, approvals } => (
                RequestKind::Stance,
                Value::Null,
                Claim::Settings { revision: *revision, digest: settings.digest() },
                approvals,
            ),
            Command::Attempt { attempt, approvals } => {
                (RequestKind::ApproveAttempt, json!(attempt), Claim::Attempt(attempt), approvals)
            }
            Command::UpdateQueue { update, approvals } => {
                (RequestKind::ApproveQueue, json!(update), Claim::Queue(update), approvals)
            }
            Command::EndTask(end) => {
                let id = (end.task, end.created_at);
                (RequestKind::ApproveEnd, json!(id), Claim::Unanswered(id), &mut end.approvals)
            }
            Command::ReplaceTask { create, approvals, .. } => {
                let Some(id) = avs.read(|state| state.contested_task(create.spec.index, &create.trigger)) else {
                    return;
                };
                (RequestKind::ApproveReplacement, json!(id), Claim::Replaceable(id), approvals)
            }
            _ => return,
        };
        let signed = claim.approval(identity.cluster, identity.epoch);
        let own = |ally: &Operator| Some((ally.handle()?.identity().node, ally.node_key()?.sign(&signed)));
        approvals.extend(self.allies().into_iter().filter_map(own));
        let voters = avs.read(|state| state.voters.clone());
        let honest = voters.into_iter().filter(|voter| approvals.iter().all(|(ally, _)| ally != voter));
        let replies = join_all(honest.map(async |voter| {
            let reply = ask(avs, voter, kind, question.to_string().into()).await?;
            Some((voter, serde_json::from_slice(&reply).ok()?))
        }))
        .await;
        approvals.extend(replies.into_iter().flatten());
    }

    /// Asks an honest leader to propose a leader-only command. Returns `None` if no request exists for that command.
    pub(super) async fn request_of_leader(&self, avs: &AvsHandle, command: &Command) -> Option<()> {
        let (kind, request) = match command {
            Command::AddOperator { join, .. } => (RequestKind::Join, json!(join)),
            Command::RemoveOperator { node, .. } if *node != avs.identity().node => (RequestKind::Remove, json!(node)),
            Command::Rotate => (RequestKind::Rotate, Value::Null),
            _ => return None,
        };
        ask(avs, avs.read(|state| state.leader), kind, request.to_string().into()).await;
        Some(())
    }

    /// Requests a task, as any member may.
    pub(super) async fn request_task(&self, avs: &AvsHandle) {
        let number = self.dice.below(1 << 40);
        let index = avs.read(|state| state.next_index);
        let payload: Bytes = match self.dice.below(2) {
            0 => number.to_be_bytes().into(),
            _ => Request { index, createdBlock: 0, number }.abi_encode().into(),
        };
        let request = json!({ "key": number.to_string(), "payload": payload });
        ask(avs, avs.read(|state| state.leader), RequestKind::CreateTask, request.to_string().into()).await;
    }

    /// Sends an aggregator a randomly chosen wrong response, or replays an honest operator's response to some task.
    pub(super) async fn send_response(&self, avs: &AvsHandle, operator: &Operator) -> Option<()> {
        let task = avs.read(|state| pick(&self.dice, state.live_tasks()).cloned())?;
        let index = task.spec.index;
        let value = keccak256(self.dice.below(4).to_be_bytes());
        let own = self.envelope(avs, operator, &task, &Response { question: index, task: index, value })?;
        let replayed = pick(&self.dice, &self.loot.lock().responses).cloned();
        let replayed = replayed.filter(|_| self.dice.once_in(2));
        let replayed =
            replayed.map(|known| ResponseEnvelope { task: index, assignment_epoch: task.assignment_epoch, ..known });
        ask(avs, task.aggregator, RequestKind::Response, frame::canonical(&replayed.unwrap_or(own))).await.map(drop)
    }

    /// Sends an aggregator the correct response with an unusual ECDSA signature. If the aggregator counted a malleated one, the contract
    /// would refuse the certificate.
    pub(super) async fn send_malleated_response(&self, avs: &AvsHandle, operator: &Operator) -> Option<()> {
        let task = avs.read(|state| pick(&self.dice, state.live_tasks()).cloned())?;
        let request = Request::abi_decode(&task.spec.request).ok()?;
        let response = Response { question: request.index, task: task.spec.index, value: questions::value(&request) };
        let mut envelope = self.envelope(avs, operator, &task, &response)?;
        envelope.signature = ecdsa::sign_unusually(&operator.keys.bls, envelope.digest, &self.dice)?;
        ask(avs, task.aggregator, RequestKind::Response, frame::canonical(&envelope)).await.map(drop)
    }

    /// Signs a response as an honest operator would.
    pub(super) fn envelope(
        &self,
        avs: &AvsHandle,
        operator: &Operator,
        task: &Task,
        response: &Response,
    ) -> Option<ResponseEnvelope> {
        let identity = avs.identity();
        let payload: Bytes = response.abi_encode().into();
        let digest = self.cluster.signed_digest(keccak256(&payload));
        Some(ResponseEnvelope {
            cluster_id: identity.cluster,
            epoch: identity.epoch,
            node: identity.node,
            task: task.spec.index,
            assignment_epoch: task.assignment_epoch,
            key: questions::key().ok()?,
            payload,
            digest,
            extension: Bytes::new(),
            signature: operator.keys.bls.sign(digest).encode(),
            envelope_signature: NodeSignature::default(),
        })
    }
}
