//! The operator's signing keys. Only the authority can use them.

use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::observed::plugin_task;
use eigenshift_types::logic::{CallError, PeerResponse, ProcessError};
use eigenshift_types::{Address, B256, Bytes, OperatorId, SignedResponse, SigningDomain, TaskSpec};

use super::Authority;
use crate::bls_key::BlsKey;

/// Timeout of a request to a remote signer.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub struct SigningKey {
    /// The id under which operator sets list the key.
    pub id: OperatorId,
    pub(crate) secret: BlsKey,
}

impl SigningKey {
    /// Performs a scalar multiplication, so run it on the BLS pool.
    pub fn new(secret: BlsKey, account: Address) -> Self {
        Self { id: secret.contract_key().id_in_set(account), secret }
    }

    pub(crate) fn scheme(&self) -> Scheme {
        self.secret.scheme()
    }
}

pub struct SigningKeys {
    pub current: SigningKey,
    pub retired: Vec<SigningKey>,
}

impl SigningKeys {
    /// Rule 5: a retired key signs for the sets that list it.
    pub(crate) fn listed(&self, id: Option<OperatorId>) -> &SigningKey {
        self.retired.iter().find(|key| Some(key.id) == id).unwrap_or(&self.current)
    }
}

impl Authority {
    /// The domain of a task in the configured registry, if the key may sign in it. An ECDSA key is also an account, so it never signs a
    /// digest that the plugin has chosen freely.
    pub(crate) fn domain_for(&self, key: &SigningKey, spec: &TaskSpec) -> Result<SigningDomain, CallError> {
        let domain = Some(self.domain(spec)).filter(|domain| domain.is_ecdsa() == (key.scheme() == Scheme::Ecdsa));
        domain.ok_or_else(|| CallError::Unavailable("the signing key does not fit `registry-kind`".to_owned()))
    }

    /// Signs a digest that the signing guard vouches for. An ECDSA key also needs `message`, the digest's preimage.
    pub(crate) async fn sign_digest(
        &self,
        key: &SigningKey,
        digest: B256,
        message: Option<&[u8]>,
    ) -> Result<Bytes, CallError> {
        let name = if key.scheme() == Scheme::Ecdsa { "ECDSA" } else { "BLS" };
        let signer_error = |why: &str| CallError::Unavailable(format!("the {name} signer failed: {why}"));
        let signature = match key.secret.clone() {
            BlsKey::Here(key) => self.own.bls_pool.run(move || Some(key.sign(digest))).await,
            BlsKey::Elsewhere(signer) => {
                let request = message.map_or_else(|| signer.sign(digest), |message| signer.sign_message(message));
                let reply = self.own.env.timeout(SIGNER_TIMEOUT, request).await;
                let signature =
                    reply.ok_or_else(|| signer_error("no reply within 3 s"))?.map_err(|why| signer_error(&why))?;
                let verify_signature =
                    move || eigenshift_bls::any::verify(&signer.public_key(), digest, &signature).then_some(signature);
                self.own.bls_pool.run(verify_signature).await
            }
        };
        let signature = signature.map_err(|_| CallError::Busy)?;
        Ok(signature.ok_or_else(|| signer_error("its signature does not match the key or digest"))?.encode())
    }

    /// Adds missing signatures to stored responses. The signing guard need not store signatures, because it has fixed the digests.
    pub(crate) async fn complete(
        &self,
        key: &SigningKey,
        spec: &TaskSpec,
        mut stored: Vec<SignedResponse>,
    ) -> Result<Vec<SignedResponse>, CallError> {
        let is_ecdsa = key.scheme() == Scheme::Ecdsa;
        for response in stored.iter_mut().filter(|response| response.signature.is_empty()) {
            let message = if is_ecdsa { Some(self.signed_message(spec, key.id, response).await?) } else { None };
            response.signature = self.sign_digest(key, response.digest, message.as_deref()).await?;
        }
        Ok(stored)
    }

    /// Returns the message whose hash is the stored digest. The signing guard stores only the digest, so the plugin derives its part again.
    async fn signed_message(
        &self,
        spec: &TaskSpec,
        operator_id: OperatorId,
        stored: &SignedResponse,
    ) -> Result<Vec<u8>, CallError> {
        let unavailable = |why: &str| CallError::Unavailable(why.to_owned());
        let logic = self.logic(spec.bundle_digest).map_err(|_| unavailable("the task's bundle is not loaded yet"))?;
        let own = PeerResponse { operator_id, payload: stored.payload.clone(), extension: stored.extension.clone() };
        let domain = self.domain(spec);
        let task = plugin_task(&self.own.service, spec, logic.as_ref());
        let message = match catch_panic(logic.on_leader_process_task_response(&task, &own)).await {
            Err(ProcessError::Call(error)) => return Err(error),
            Ok(derived) if domain.is_ecdsa() && domain.signed_digest(derived.digest) == stored.digest => {
                domain.preimage(derived.digest)
            }
            Ok(_) | Err(ProcessError::Rejected { .. }) => None,
        };
        message.ok_or_else(|| unavailable("the plugin no longer derives the digest that the signing guard holds"))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use eigenshift_bls::SecretKey;

    use super::*;

    #[test]
    fn a_retired_key_signs_only_where_the_set_lists_it() {
        let key = |byte: u8| {
            let secret = SecretKey::from_bytes(Scheme::default(), &[byte; 32]).unwrap();
            SigningKey::new(BlsKey::local(Arc::new(secret)), Address::ZERO)
        };
        let keys = SigningKeys { current: key(1), retired: vec![key(2), key(3)] };
        let chosen = [Some(key(3).id), Some(key(4).id), None].map(|id| keys.listed(id).id);
        assert_eq!(chosen, [key(3).id, key(1).id, key(1).id]);
    }
}
