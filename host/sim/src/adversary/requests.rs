//! Attacks every kind of request between members. The `match` does not compile while a kind has no forgery.

use eigenshift_engine::avs::statement::ProvenJoin;
use eigenshift_engine::observed::ObservationRequest;
use eigenshift_engine::settings::{Proposal, SettingsApproval};
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_ledger::command::{Attempt, CreateTask};
use eigenshift_ledger::queue::{Closing, Position, QuestionId, QueueChange, QueueUpdate};
use eigenshift_ledger::{Settings, Task};
use eigenshift_types::{NodeId, NodeSignature, ResponseEnvelope, frame, keccak256};
use futures::future::join_all;
use serde_json::{Value, json};

use super::Adversary;
use super::messages::ask;
use crate::cluster::Operator;
use crate::questions::Response;
use crate::report::fail;

const REFUSES_FORGERIES: &str = "honest members refuse forged and malformed requests";

/// A well-formed body with false content.
struct Forged {
    body: Vec<u8>,
    /// False if an honest member may reply. The run's invariants then judge the effect.
    must_be_refused: bool,
}

impl Adversary {
    pub(super) async fn forge_requests(&self, avs: &AvsHandle, operator: &Operator) -> Option<()> {
        let task = avs.read(|state| state.tasks.values().next_back().cloned())?;
        let honest = self.cluster.operators.iter().filter(|other| !self.members.contains(&other.number));
        let victims: Vec<NodeId> = honest.filter_map(|other| Some(other.handle()?.identity().node)).collect();
        for victim in victims {
            let mut attacks = Vec::new();
            for kind in RequestKind::ALL.iter().copied() {
                attacks.push(attack(avs, victim, kind, self.forge(kind, avs, operator, victim, &task)?));
            }
            join_all(attacks).await;
        }
        Some(())
    }

    fn forge(
        &self,
        kind: RequestKind,
        avs: &AvsHandle,
        operator: &Operator,
        victim: NodeId,
        task: &Task,
    ) -> Option<Forged> {
        let hash = keccak256(self.dice.below(u64::MAX).to_be_bytes());
        let index = task.spec.index;
        let block = task.spec.reference_block;
        let position = Position::start_of(block.number);
        let question = task.question_id().unwrap_or(QuestionId { position, block_hash: block.hash, tx: hash });
        let entries = json!([{ "task": task.id(), "digests": [hash] }]);
        // The victim's own signature, under a message with the adversary's node key.
        let key = operator.node_key()?;
        let mut join = avs.read(|state| Some(state.members.get(&victim)?.join.clone()))?;
        join.join.node_key = key.public();
        let binary = |body: Vec<u8>| Forged { body, must_be_refused: false };
        let tolerated = |body: Value| binary(body.to_string().into_bytes());
        let refused = |body: Value| Forged { must_be_refused: true, ..tolerated(body) };
        Some(match kind {
            // With one key for all payloads, the run grows by at most one task.
            RequestKind::CreateTask | RequestKind::ApplicationTask => {
                tolerated(json!({ "key": "forged", "payload": hash }))
            }
            RequestKind::Retry => tolerated(json!(QuestionId { tx: hash, ..question })),
            RequestKind::Join | RequestKind::ApproveJoin => refused(json!(join)),
            RequestKind::JoinStatement | RequestKind::ApproveStatement => {
                refused(json!(ProvenJoin::new(join, &key, hash, block, hash)))
            }
            RequestKind::Remove | RequestKind::ApproveRemoval => refused(json!(victim)),
            RequestKind::ApproveActivation => refused(json!(hash)),
            RequestKind::ApproveMined | RequestKind::Cause | RequestKind::Rejects => tolerated(json!(task.trigger)),
            RequestKind::ApproveEnd | RequestKind::ApproveAnswered | RequestKind::ApproveReplacement => {
                tolerated(json!(task.id()))
            }
            RequestKind::TaskStanding => tolerated(json!(task.id())),
            RequestKind::LockedRequest => tolerated(json!(question)),
            RequestKind::ApproveAttempt => {
                let mut create =
                    CreateTask { trigger: task.trigger.clone(), spec: task.spec.clone(), submits: task.submits };
                create.spec.request = hash.to_vec().into();
                let attempt = Attempt {
                    previous: task.created_at,
                    activations: avs.read(|state| state.activations),
                    create,
                    batch_size: task.batch_size,
                    keeps_certificates: false,
                };
                refused(json!(attempt))
            }
            RequestKind::ApproveQueue => {
                let changes = vec![QueueChange::Close { id: question, why: Closing::Rejected }];
                tolerated(json!(QueueUpdate { releases: avs.read(|state| state.queue.releases), changes }))
            }
            RequestKind::Observe | RequestKind::PollObservation => binary(frame::canonical(&ObservationRequest {
                trigger: task.trigger.clone(),
                request: hash.to_vec().into(),
                reference_block: block,
                reference_time: u64::MAX,
                bundle: task.spec.bundle_digest,
            })),
            RequestKind::Response => {
                let response = Response { question: index, task: index, value: hash };
                binary(frame::canonical(&self.envelope(avs, operator, task, &response)?))
            }
            RequestKind::Responses => {
                let own =
                    self.envelope(avs, operator, task, &Response { question: index, task: index, value: hash })?;
                binary(frame::canonical(&[ResponseEnvelope { node: victim, ..own.clone() }, own]))
            }
            RequestKind::ResponseRecord => tolerated(json!(index)),
            RequestKind::Findings => refused(json!(vec![(&task.trigger, u64::MAX); 129])),
            RequestKind::SignBatch => tolerated(entries),
            RequestKind::RelayBatch => refused(json!({
                "aggregator": task.aggregator,
                "to": victim,
                "entries": entries,
                "signature": key.sign(hash.as_slice()),
            })),
            RequestKind::BundlePart => refused(json!({ "digest": task.spec.bundle_digest, "offset": u64::MAX })),
            RequestKind::StatePart => refused(json!({ "digest": hash, "offset": u64::MAX })),
            RequestKind::Stance => {
                let publishers = vec![operator.keys.wallet.address()];
                let settings = Settings { publishers, ..avs.read(|state| state.settings.clone())? };
                let proposal = Proposal::new(avs.read(|state| state.settings_revision) + 1, settings);
                let publisher_threshold = avs.read(|state| state.publisher_threshold.map(|_| 1));
                let approves = Some(Proposal { publisher_threshold, ..proposal });
                let signature = Some(NodeSignature::default());
                tolerated(json!(SettingsApproval { release: "9\n".repeat(100), ledger: 0..=9, approves, signature }))
            }
            RequestKind::ReadsSource => tolerated(json!([u64::MAX, u64::MAX])),
            RequestKind::Reaches => tolerated(json!(NodeId(u64::MAX))),
            RequestKind::Opposes => tolerated(json!(avs.read(|state| state.leader))),
            // These have no arguments to forge.
            RequestKind::Rotate | RequestKind::Applied | RequestKind::Disk | RequestKind::Head | RequestKind::Time => {
                tolerated(Value::Null)
            }
        })
    }
}

/// Sends the forgery, then its first half, then random bytes.
async fn attack(avs: &AvsHandle, victim: NodeId, kind: RequestKind, forged: Forged) {
    let Forged { body, must_be_refused } = forged;
    if !kind.accepts(&body) {
        fail("forged requests reach their handlers", format_args!("{kind:?}: {}", body.escape_ascii()));
    }
    let truncated: Vec<u8> = body.iter().copied().take(body.len() / 2).collect();
    let noise = keccak256(&body).to_vec();
    for bytes in [body, truncated, noise] {
        let is_served = ask(avs, victim, kind, bytes.clone()).await.is_some();
        if is_served && (must_be_refused || !kind.accepts(&bytes)) {
            fail(REFUSES_FORGERIES, format_args!("node {victim} has served {kind:?}: {}", bytes.escape_ascii()));
        }
    }
}
