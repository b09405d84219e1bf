//! Checks a certificate's payload against this node's own plugin.

use eigenshift_engine_authority::guard::locks::Question;
use eigenshift_engine_logic::long_calls::{CallKey, Stage};
use eigenshift_engine_logic::{Callbacks, of_certified};
use eigenshift_ledger::TriggerId;
use eigenshift_types::logic::{AggregateKey, Blame, CallError, ProcessError};
use eigenshift_types::{Bytes, Certificate, SigningDomain, TaskSpec};

use crate::context::AvsContext;
use crate::tasks::validate::check::dry_answer;

/// The fault that this node's plugin finds in a certificate, if any. The ledger checks only that enough stake signed the digest, not which
/// task the digest belongs to. Fails if this node cannot tell: the certificate is then neither disputed nor accepted.
pub(crate) async fn certificate_fault(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    trigger: &TriggerId,
    spec: &TaskSpec,
    certificate: &Certificate,
) -> Result<Option<String>, CallError> {
    let task = ctx.task(spec);
    let derived = conclusive(of_certified(logic, &task, &certificate.payload).await)?;
    // A certificate has no individual operator id and no response extension. A plugin that requires those fields would therefore reject
    // even a valid certificate's payload. So if the plugin rejects this node's own payload too, the rejection is not evidence of a fault.
    if derived.is_err()
        && let Some(own) = Box::pin(own_payload(ctx, logic, trigger, spec)).await?
        && conclusive(of_certified(logic, &task, &own).await)?.is_err()
    {
        return Ok(None);
    }
    Ok(fault(spec, ctx.signing_domain(spec), certificate, &derived))
}

/// A payload of this node's plugin for the task. Starts no long call, which may cost money, and so fails for a slow bundle unless this
/// operator has responded.
async fn own_payload(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    trigger: &TriggerId,
    spec: &TaskSpec,
) -> Result<Option<Bytes>, CallError> {
    if ctx.response_time(spec.bundle_digest).is_zero() {
        let own = dry_answer(ctx, logic, trigger, spec).await.unwrap_or_default();
        return Ok(own.into_iter().next().map(|own| own.payload));
    }
    let call = ctx.long_calls.progress(&CallKey::of_response(trigger, spec));
    let created_at = ctx.ledger.read(|state| state.tasks.get(&spec.index).map(|task| task.first_created_at));
    let question = Question::new(trigger, spec, created_at.unwrap_or_default());
    let guard = ctx.authority.guard().clone();
    let stored = ctx.pools.io.run(move || guard.stored(&question)).await.ok().and_then(Result::ok);
    let signed = stored.filter(|stored| stored.bundle() == Some(spec.bundle_digest));
    match signed.and_then(|stored| stored.responses.into_iter().next()) {
        None if call.is_some_and(|call| matches!(call.stage, Stage::Queued | Stage::Running)) => Err(CallError::Busy),
        None => Err(CallError::NotApplicable("this operator has no response to compare with".to_owned())),
        Some(own) => Ok(Some(own.payload)),
    }
}

/// Fails if the same call could end differently on another node.
fn conclusive<T>(derived: Result<T, ProcessError>) -> Result<Result<T, ProcessError>, CallError> {
    match derived {
        Err(ProcessError::Call(error)) if error.blame() != Blame::Plugin || error.is_stack_overflow() => Err(error),
        derived => Ok(derived),
    }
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
        Err(ProcessError::Call(error)) => {
            Some(format!("the payload of key {key} makes the plugin fail: {}", error.code()))
        }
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
        let trap = |text: &str| CallError::Trap(text.to_owned());
        let failures = [trap("unreachable"), trap(CallError::STACK_OVERFLOW), CallError::Busy];
        let verdicts = failures.map(|error| conclusive(Err(error.into())).ok().map(is_wrong));
        assert_eq!(verdicts, [Some(true), None, None]);
    }
}
