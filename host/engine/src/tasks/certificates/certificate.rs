//! Checks a certificate's payload against this node's own plugin.

use eigenshift_types::logic::{AggregateKey, Blame, CallError, ProcessError};
use eigenshift_types::{Certificate, SigningDomain, TaskSpec};

use crate::context::AvsContext;
use crate::logic::signer::DryRunSigner;
use crate::logic::{Callbacks, answer, of_certified};

/// The fault that this node's plugin finds in a certificate, if any. The ledger checks only that enough stake signed the digest, not which
/// task the digest belongs to.
pub(crate) async fn certificate_fault(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    spec: &TaskSpec,
    certificate: &Certificate,
) -> Result<Option<String>, CallError> {
    let task = ctx.task(spec);
    let derived = of_certified(logic, &task, &certificate.payload).await;
    if let Err(ProcessError::Call(error)) = &derived
        && error.blame() != Blame::Plugin
    {
        return Err(error.clone());
    }
    // A certificate has no individual operator id and no response extension. A plugin that requires those fields would therefore reject
    // even a valid certificate's payload. So if the plugin rejects this node's own payload too, the rejection is not evidence of a fault.
    if derived.is_err()
        && let Ok(own) = answer(logic, &task, &ctx.observations(spec), &DryRunSigner).await
        && let Some(own) = own.first()
        && of_certified(logic, &task, &own.payload).await.is_err()
    {
        return Ok(None);
    }
    Ok(fault(spec, ctx.signing_domain(spec), certificate, &derived))
}

/// What is wrong with a certificate, given what this node's plugin derives from its payload.
fn fault(
    spec: &TaskSpec,
    domain: SigningDomain,
    certificate: &Certificate,
    derived: &Result<AggregateKey, ProcessError>,
) -> Option<String> {
    let key = &certificate.key;
    match derived {
        Ok(derived) => {
            let digest = domain.signed_digest(derived.digest);
            ((derived.task_index, &derived.key, digest) != (spec.index, key, certificate.digest))
                .then(|| format!("the payload of key {key} yields key {} and digest {digest}", derived.key))
        }
        Err(ProcessError::Rejected { code, .. }) => Some(format!("the payload of key {key} is rejected: {code}")),
        Err(ProcessError::Call(error)) if error.blame() == Blame::Plugin => {
            Some(format!("the payload of key {key} makes the plugin fail: {}", error.code()))
        }
        // The plugin call failed locally, which says nothing about the certificate.
        Err(ProcessError::Call(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use eigenshift_testing::ledger::{Sim, digest, key};

    #[test]
    fn only_the_plugins_verdict_makes_a_certificate_invalid() {
        let mut sim = Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let spec = sim.spec(0);
        let certificate = sim.certificate(0, "k", &[0, 1, 2], 1);
        let is_wrong = |derived| fault(&spec, SigningDomain::Plain, &certificate, &derived).is_some();
        let derived =
            |task_index, name, number| Ok(AggregateKey { task_index, key: key(name), digest: digest(number) });
        assert_eq!(
            [derived(0, "k", 1), derived(1, "k", 1), derived(0, "j", 1), derived(0, "k", 2)].map(is_wrong),
            [false, true, true, true]
        );
        assert!(is_wrong(Err(ProcessError::Rejected { code: "stale".to_owned(), message: String::new() })));
        assert!(!is_wrong(Err(ProcessError::Call(CallError::Busy))));
    }
}
