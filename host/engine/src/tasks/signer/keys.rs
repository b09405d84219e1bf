//! The operator's signing key, and the rule for the domains in which it signs.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, Bytes, OperatorId, OperatorSet, Registry, SigningDomain, TaskSpec};

use crate::chain::operator_sets::OTHER_REGISTRY;
use crate::context::AvsContext;
use crate::signing::bls_key::BlsKey;
use crate::signing::guard::Guard;

/// Timeout of a request to a remote signer.
const SIGNER_TIMEOUT: Duration = Duration::from_secs(3);

/// The operator's signing key, and the signing guard that prevents double signing. Cheap to clone.
#[derive(Clone)]
pub(crate) struct SigningKeys {
    pub bls: BlsKey,
    /// The id under which operator sets list `bls`.
    pub id: OperatorId,
    /// The operator's former keys, with their ids.
    pub retired: Arc<[(OperatorId, BlsKey)]>,
    pub guard: Guard,
}

impl SigningKeys {
    /// Switches to a retired key if the task's operator set lists it for `account`.
    pub(crate) fn for_task(&self, ctx: &AvsContext, spec: &TaskSpec, account: Address) -> Self {
        if self.retired.is_empty() {
            return self.clone();
        }
        match ctx.ledger.read(|state| listed(&self.retired, state.sets.get(&spec.set_digest)?, account)) {
            // Rule 5.
            Some((id, bls)) => Self { id, bls, ..self.clone() },
            None => self.clone(),
        }
    }

    /// Returns the domain of a task, if this key may sign in it.
    pub(crate) fn domain(&self, ctx: &AvsContext, spec: &TaskSpec) -> Result<SigningDomain, CallError> {
        let domain = ctx.signing_domain(spec);
        if may_sign(self.bls.scheme(), &ctx.registry, domain, spec.table_time) {
            return Ok(domain);
        }
        Err(CallError::Unavailable(OTHER_REGISTRY.to_owned()))
    }

    /// Signs a digest that the signing guard vouches for. An ECDSA key also needs `message`, the digest's preimage.
    pub(crate) async fn sign(
        &self,
        ctx: &AvsContext,
        digest: B256,
        message: Option<&[u8]>,
    ) -> Result<Bytes, CallError> {
        let name = if self.bls.scheme() == Scheme::Ecdsa { "ECDSA" } else { "BLS" };
        let signer_error = |why: &str| CallError::Unavailable(format!("the {name} signer failed: {why}"));
        let signature = match self.bls.clone() {
            BlsKey::Here(key) => ctx.bls_pool.run(move || Some(key.sign(digest))).await,
            BlsKey::Elsewhere(signer) => {
                let request = message.map_or_else(|| signer.sign(digest), |message| signer.sign_message(message));
                let reply = ctx.env.timeout(SIGNER_TIMEOUT, request).await;
                let signature =
                    reply.ok_or_else(|| signer_error("no reply within 3 s"))?.map_err(|why| signer_error(&why))?;
                let verify_signature =
                    move || eigenshift_bls::any::verify(&signer.public_key(), digest, &signature).then_some(signature);
                ctx.bls_pool.run(verify_signature).await
            }
        };
        let signature = signature.map_err(|_| CallError::Busy)?;
        Ok(signature.ok_or_else(|| signer_error("its signature does not match the key or digest"))?.encode())
    }
}

fn listed<K: Clone>(keys: &[(OperatorId, K)], set: &OperatorSet, account: Address) -> Option<(OperatorId, K)> {
    let record = set.by_address(account)?;
    keys.iter().find(|(id, _)| *id == record.id).cloned()
}

/// Whether a key may sign in the `domain` that the ledger's settings imply. A malicious member can choose those settings, so a key signs
/// only in the domain of the registry that its own operator configured.
fn may_sign(key: Scheme, configured: &Registry, domain: SigningDomain, table_time: Option<u32>) -> bool {
    domain == SigningDomain::of(configured, table_time) && domain.is_ecdsa() == (key == Scheme::Ecdsa)
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;
    use eigenshift_types::TableRegistry;

    use super::*;

    #[test]
    fn a_retired_key_signs_only_where_the_set_lists_it_for_this_account() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let set = sim.state().sets.values().next().unwrap();
        let retired = [(OperatorId::default(), "older"), (set.operators[0].id, "old")];
        let chosen = |account| listed(&retired, set, account).map(|(_, key)| key);
        let accounts = [set.operators[0].address, set.operators[1].address, Address::ZERO];
        assert_eq!(accounts.map(chosen), [Some("old"), None, None]);
    }

    #[test]
    fn an_ecdsa_key_signs_only_for_the_configured_verifier() {
        let verifier = Address::repeat_byte(1);
        let configured =
            Registry::EcdsaOperatorSet(TableRegistry { registry: verifier, verifier, avs: verifier, id: 0 });
        for (domain, is_allowed) in [
            (SigningDomain::EcdsaTable { verifier, time: 7 }, true),
            (SigningDomain::EcdsaTable { verifier: Address::repeat_byte(2), time: 7 }, false),
            (SigningDomain::PersonalMessage, false),
            (SigningDomain::Bn254Table { time: 7 }, false),
            (SigningDomain::Plain, false),
        ] {
            assert_eq!(may_sign(Scheme::Ecdsa, &configured, domain, Some(7)), is_allowed, "{domain:?}");
        }
    }
}
