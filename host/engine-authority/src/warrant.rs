//! A checked task. It calls the plugin, and signs the responses through the signing guard (the node's slashing protection database).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_engine_logic::long_calls::{CallKey, Limits, LongCalls, Ticket};
use eigenshift_engine_logic::signer::{SignError, Signer};
use eigenshift_engine_logic::{Callbacks, answer, catch_panic};
use eigenshift_types::logic::{self, CallError, Observation, PeerResponse, ProcessError, Signable};
use eigenshift_types::{B256, BlockRef, Bytes, SignedResponse, SigningDomain};
use futures::FutureExt;

use super::attempt::{Attempt, Signed};
use crate::bls_key::BlsKey;
use crate::guard::GuardError;
use crate::guard::locks::Answer;

/// The right to answer one task. It holds everything that the plugin and the key receive, so no later change of the ledger can swap an
/// input. Only [`Attempt`] creates one.
pub struct Warrant<'a> {
    pub(crate) attempt: &'a Attempt<'a>,
    pub(crate) logic: Arc<dyn Callbacks>,
    pub(crate) task: logic::Task,
    /// With the stakes that this node has read itself.
    pub(crate) observations: Vec<Observation>,
    /// The event blocks of other tasks with this index, which a reorg has dropped.
    pub(crate) dropped: Vec<BlockRef>,
    /// Set if the locked answer is signed again in another domain. See [`Answer::domains`].
    pub(crate) former_domains: Option<Vec<SigningDomain>>,
    /// If set, the only digests that may be signed.
    pub(crate) only: Option<Vec<B256>>,
}

/// What the plugin wants signed under a warrant.
pub struct Draft<'a> {
    pub(crate) warrant: Warrant<'a>,
    pub(crate) responses: Vec<Signable>,
}

impl Draft<'_> {
    pub async fn sign(self) -> Result<Signed, SignError> {
        let messages = self.responses.iter().map(|response| response.digest).collect();
        Ok((self.warrant.sign_all(self.responses).await?, messages))
    }
}

#[async_trait]
impl Signer for Warrant<'_> {
    async fn sign(&self, response: &Signable) -> Result<Bytes, SignError> {
        let signed = self.sign_all(vec![response.clone()]).await?;
        let found = signed.len();
        signed.into_iter().next().map(|signed| signed.signature).ok_or(SignError::Count { found, most: 1 })
    }
}

impl<'a> Warrant<'a> {
    /// Restricts the warrant to these digests, if any are given.
    pub fn only(self, only: Option<Vec<B256>>) -> Self {
        Self { only, ..self }
    }

    /// Asks the plugin for its answer. A long call runs in `calls`: while it has no result, its ticket is the outer error.
    pub async fn answer(
        self,
        calls: &LongCalls,
        time_left: impl FnOnce() -> Option<Duration>,
    ) -> Result<Result<Draft<'a>, CallError>, Ticket> {
        let responses = if Attempt::needs_long_call(self.logic.as_ref()) {
            let candidate = self.attempt.candidate;
            let key = CallKey::of_response(&candidate.trigger, &candidate.spec);
            let logic = Arc::clone(&self.logic);
            let task = self.task.clone();
            let work = async move { logic.on_task_request(&task).await };
            let ticket = calls.request(key, Limits::of(self.logic.as_ref()), time_left(), work.boxed());
            let Some(responses) = ticket.success() else { return Err(ticket) };
            catch_panic(self.logic.on_submit_task_to_leader(&self.task, &responses, &self)).await
        } else {
            answer(self.logic.as_ref(), &self.task, &self.observations, &self).await
        };
        Ok(responses.map(|responses| Draft { warrant: self, responses }))
    }

    /// Signs only what the aggregator's callback derives from the responses, so nothing that the aggregator would reject. Returns the
    /// signatures once the signing guard has persisted the responses.
    async fn sign_all(&self, responses: Vec<Signable>) -> Result<Vec<SignedResponse>, SignError> {
        let Attempt { authority, candidate, cluster, question, key, .. } = *self.attempt;
        let spec = &candidate.spec;
        let max = candidate.claims.keys_per_task.min(self.logic.max_keys());
        if responses.is_empty() || responses.len() > max {
            return Err(SignError::Count { found: responses.len(), most: max });
        }
        for response in &responses {
            self.check(response).await?;
        }
        let domain = authority.domain_for(key, spec).map_err(SignError::Call)?;
        let refuse = |why: &str| Err(SignError::Call(CallError::NotApplicable(why.to_owned())));
        if let Some(only) = &self.only
            && !responses.iter().all(|response| only.contains(&domain.signed_digest(response.digest)))
        {
            return refuse("without its former signing guard, this node signs only the certified answer");
        }
        // The proof of a reversion may have arrived during the call.
        if authority.own.guard.is_recovering() || (self.former_domains.is_none() && self.attempt.may_have_forgotten()) {
            return Err(SignError::Guard(GuardError::Recovering));
        }
        // A fix may have become active during the call.
        if self.former_domains.is_none() && authority.check_version(spec.bundle_digest, cluster).is_err() {
            return refuse(super::trust::BARRED);
        }
        let answer = Answer {
            question,
            bundle: spec.bundle_digest,
            messages: responses.iter().map(|response| (response.key.clone(), response.digest)).collect(),
            domains: self.former_domains.clone().unwrap_or_default(),
            request: (question.task.event_block.is_some() && !self.observations.is_empty())
                .then(|| spec.request.clone()),
        };
        let bls = key.secret.clone();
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
        let own = &authority.own;
        let linger = async {
            if let Some(linger) = cluster.linger() {
                own.env.clock.sleep(linger).await;
            }
        };
        let dropped = self.dropped.clone();
        let signed =
            own.guard.record_answer(&own.io_pool, question.task, sign_responses, dropped, Some(answer), linger).await?;
        authority.complete(key, spec, signed).await.map_err(SignError::Call)
    }

    async fn check(&self, response: &Signable) -> Result<(), SignError> {
        let own = PeerResponse {
            operator_id: self.attempt.key.id,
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
