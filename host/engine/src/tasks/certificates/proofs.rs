//! Encodes a task's certificates in the format that the contract's registry expects.

use std::sync::Arc;

use eigenshift_aggregation::{ContractParts, contract_parts};
use eigenshift_chain::registry::ProofForm;
use eigenshift_engine_logic::of_certified;
use eigenshift_ledger::Task;
use eigenshift_types::logic::SubmissionCertificate;
use eigenshift_types::{B256, Bytes, Certificate, SigningDomain, TaskSpec};

use crate::context::AvsContext;
use crate::tasks::errors::StepError;

/// The task's certificates in the form that the plugin's `submit` receives, each with its encoded proof.
pub(crate) async fn certificates(ctx: &Arc<AvsContext>, task: &Task) -> Result<Vec<SubmissionCertificate>, StepError> {
    let pool_ctx = Arc::clone(ctx);
    let spec = task.spec.clone();
    let certified = task.certificates.clone();
    let work = move || -> Option<Vec<ContractParts>> {
        let set = pool_ctx.ledger.read(|state| state.sets.get(&spec.set_digest).cloned())?;
        let operators = pool_ctx.reads.operator_sets.decoded(&set)?;
        certified.values().map(|certificate| contract_parts(&operators, &spec.quorums, certificate).ok()).collect()
    };
    let parts = ctx.pools.bls.run(work).await?;
    let parts = parts.ok_or(StepError::CertificateMismatch)?;
    let mut certificates = Vec::with_capacity(parts.len());
    for (parts, certificate) in parts.into_iter().zip(task.certificates.values()) {
        // Only the proof for an operator table contains the message.
        let message =
            if task.spec.table_time.is_some() { logic_digest(ctx, task, certificate).await? } else { B256::ZERO };
        certificates.push(with_proof(task, certificate, proof(ctx, &task.spec, parts, message).await?));
    }
    Ok(certificates)
}

/// The task's certificates for a call inside a batch.
pub(crate) fn without_proofs(task: &Task) -> Vec<SubmissionCertificate> {
    task.certificates.values().map(|certificate| with_proof(task, certificate, Bytes::new())).collect()
}

fn with_proof(task: &Task, certificate: &Certificate, proof: Bytes) -> SubmissionCertificate {
    SubmissionCertificate {
        key: certificate.key.clone(),
        payload: certificate.payload.clone(),
        digest: certificate.digest,
        quorums: task.spec.quorums.numbers.clone(),
        proof,
    }
}

/// Encodes the signatures of a task's operators. `message` is what they signed, before the signing domain was applied.
pub(crate) async fn proof(
    ctx: &AvsContext,
    spec: &TaskSpec,
    parts: ContractParts,
    message: B256,
) -> Result<Bytes, StepError> {
    let form = match spec.table_time {
        Some(time) => ProofForm::Table { time, message },
        None => {
            let registry = ctx.setting(|settings| Some((settings.registry, settings.curve)));
            let (registry, curve) = registry.ok_or(StepError::NoSettings)?;
            ProofForm::read(ctx.chain.as_ref(), registry, curve, &parts, spec.reference_block).await?
        }
    };
    Ok(ctx.pools.bls.run(move || form.encode(&parts)).await??)
}

/// The digest that the logic derives from a certified payload. The operators signed it within the task's signing domain.
pub(crate) async fn logic_digest(ctx: &AvsContext, task: &Task, certificate: &Certificate) -> Result<B256, StepError> {
    if ctx.signing_domain(&task.spec) == SigningDomain::Plain {
        return Ok(certificate.digest);
    }
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let derived = of_certified(logic.as_ref(), &ctx.task(&task.spec), &certificate.payload).await;
    Ok(derived?.digest)
}
