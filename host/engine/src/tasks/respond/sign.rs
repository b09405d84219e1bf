//! Signs this operator's responses to one task, and stores them in the signing guard (the node's slashing protection database).

use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_bls::Scheme;
use eigenshift_ledger::Task;
use eigenshift_types::logic::{self, CallError, PeerResponse, ProcessError, Signable};
use eigenshift_types::{B256, BlockRef, Bytes, OperatorId, SigningDomain, TaskSpec};

use crate::context::AvsContext;
use crate::logic::signer::{SignError, Signer};
use crate::logic::{Callbacks, catch_panic};
use crate::signing::bls_key::BlsKey;
use crate::signing::guard::SignedResponse;
use crate::signing::guard::locks::{Answer, Question};
use crate::tasks::signer::keys::SigningKeys;

/// Signs responses to one task.
///
/// The signer first runs the aggregator's validation callback, and signs only if that yields the same task, response key and digest. So it
/// never signs what the aggregator would reject. It returns a signature only after the signing guard has persisted the response.
pub(crate) struct TaskSigner {
    ctx: Arc<AvsContext>,
    keys: SigningKeys,
    question: Question,
    /// Fixed at the start, so that an upgrade of the ledger cannot split an answer.
    locks_answer: bool,
    /// See [`Answer::domains`].
    pub former_domains: Vec<SigningDomain>,
    /// If set, the only digests that may be signed.
    pub certified: Option<Vec<B256>>,
    /// See [`Guard::record`](crate::signing::guard::Guard::record).
    dropped: Vec<BlockRef>,
    spec: TaskSpec,
    task: logic::Task,
    logic: Arc<dyn Callbacks>,
}

#[async_trait]
impl Signer for TaskSigner {
    async fn sign(&self, response: &Signable) -> Result<Bytes, SignError> {
        let signed = self.sign_all(vec![response.clone()]).await?;
        let found = signed.len();
        signed.into_iter().next().map(|signed| signed.signature).ok_or(SignError::Count { found, most: 1 })
    }
}

impl TaskSigner {
    pub fn new(
        ctx: Arc<AvsContext>,
        keys: SigningKeys,
        task: &Task,
        logic: Arc<dyn Callbacks>,
        dropped: Vec<BlockRef>,
    ) -> Self {
        Self {
            question: Question::of(task),
            locks_answer: ctx.rules().locks_answers(),
            former_domains: Vec::new(),
            certified: None,
            dropped,
            spec: task.spec.clone(),
            task: ctx.task(&task.spec),
            ctx,
            keys,
            logic,
        }
    }

    pub async fn sign_all(&self, responses: Vec<Signable>) -> Result<Vec<SignedResponse>, SignError> {
        let ctx = &self.ctx;
        let max = ctx.setting(|settings| settings.keys_per_task as usize).min(self.logic.max_keys());
        if responses.is_empty() || responses.len() > max {
            return Err(SignError::Count { found: responses.len(), most: max });
        }
        for response in &responses {
            self.check(response).await?;
        }
        let bls = self.keys.bls.clone();
        let domain = self.keys.domain(ctx, &self.spec).map_err(SignError::Call)?;
        if let Some(certified) = &self.certified
            && !responses.iter().all(|response| certified.contains(&domain.signed_digest(response.digest)))
        {
            let why = "without its former signing guard, this node signs only the certified answer";
            return Err(SignError::Call(CallError::NotApplicable(why.to_owned())));
        }
        let answer = self.locks_answer.then(|| Answer {
            question: self.question,
            bundle: self.spec.bundle_digest,
            messages: responses.iter().map(|response| (response.key.clone(), response.digest)).collect(),
            domains: self.former_domains.clone(),
        });
        let sign_responses = move || -> Vec<SignedResponse> {
            let sign = |response: Signable| {
                let digest = domain.signed_digest(response.digest);
                let Signable { key, payload, extension, .. } = response;
                // A remote signer must not see the digest before the signing guard has persisted it.
                let signature = if let BlsKey::Here(bls) = &bls { bls.sign(digest).encode() } else { Bytes::new() };
                SignedResponse { signature, key, payload, digest, extension }
            };
            responses.into_iter().map(sign).collect()
        };
        let guard = self.keys.guard.clone();
        let task = self.question.task;
        let dropped = self.dropped.clone();
        let linger = async {
            if let Some(linger) = ctx.ledger.linger(0) {
                ctx.env.clock.sleep(linger).await;
            }
        };
        let signed = guard.record_answer(&ctx.io_pool, task, sign_responses, dropped, answer, linger).await?;
        self.keys.complete(ctx, &self.spec, signed).await.map_err(SignError::Call)
    }

    async fn check(&self, response: &Signable) -> Result<(), SignError> {
        let own = PeerResponse {
            operator_id: self.keys.id,
            payload: response.payload.clone(),
            extension: response.extension.clone(),
        };
        let derived = catch_panic(self.logic.on_leader_process_task_response(&self.task, &own)).await;
        let derived = derived.map_err(|error| match error {
            ProcessError::Call(error) => SignError::Call(error),
            ProcessError::Rejected { code, message } => SignError::Rejected { code, message },
        })?;
        if (derived.task_index, &derived.key, derived.digest) == (self.task.index, &response.key, response.digest) {
            Ok(())
        } else {
            Err(SignError::Derivation)
        }
    }
}

impl SigningKeys {
    /// Adds missing signatures to stored responses. The signing guard need not store signatures, because it has fixed the digests.
    pub(crate) async fn complete(
        &self,
        ctx: &AvsContext,
        spec: &TaskSpec,
        mut stored: Vec<SignedResponse>,
    ) -> Result<Vec<SignedResponse>, CallError> {
        let is_ecdsa = self.bls.scheme() == Scheme::Ecdsa;
        for response in stored.iter_mut().filter(|response| response.signature.is_empty()) {
            let message = if is_ecdsa { Some(signed_message(ctx, spec, self.id, response).await?) } else { None };
            response.signature = self.sign(ctx, response.digest, message.as_deref()).await?;
        }
        Ok(stored)
    }
}

/// Returns the message whose hash is the stored digest. The signing guard stores only the digest, so the plugin derives its part again.
async fn signed_message(
    ctx: &AvsContext,
    spec: &TaskSpec,
    operator_id: OperatorId,
    stored: &SignedResponse,
) -> Result<Vec<u8>, CallError> {
    let unavailable = |why: &str| CallError::Unavailable(why.to_owned());
    let logic = ctx.logic_of(spec).ok_or_else(|| unavailable("the task's bundle is not loaded yet"))?;
    let own = PeerResponse { operator_id, payload: stored.payload.clone(), extension: stored.extension.clone() };
    let domain = ctx.signing_domain(spec);
    let message = match catch_panic(logic.on_leader_process_task_response(&ctx.task(spec), &own)).await {
        Err(ProcessError::Call(error)) => return Err(error),
        Ok(derived) if domain.is_ecdsa() && domain.signed_digest(derived.digest) == stored.digest => {
            domain.preimage(derived.digest)
        }
        Ok(_) | Err(ProcessError::Rejected { .. }) => None,
    };
    message.ok_or_else(|| unavailable("the plugin no longer derives the digest that the signing guard holds"))
}
