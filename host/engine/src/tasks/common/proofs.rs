//! Encodes a task's certificates in the format that the contract's registry expects.

use std::sync::Arc;

use eigenshift_aggregation::{ContractParts, contract_parts};
use eigenshift_chain::registry::ProofForm;
use eigenshift_ledger::Task;
use eigenshift_types::logic::SubmissionCertificate;
use eigenshift_types::{B256, Bytes, Certificate};

use crate::context::AvsContext;
use crate::logic::of_certified;
use crate::tasks::common::errors::StepError;

/// The task's certificates in the form that the plugin's `submit` receives, each with its encoded proof.
pub(crate) async fn certificates(ctx: &Arc<AvsContext>, task: &Task) -> Result<Vec<SubmissionCertificate>, StepError> {
    let settings = ctx.ledger.read(|state| state.settings.clone()).ok_or(StepError::NoSettings)?;
    let pool_ctx = Arc::clone(ctx);
    let spec = task.spec.clone();
    let certified = task.certificates.clone();
    let work = move || -> Option<Vec<ContractParts>> {
        let set = pool_ctx.ledger.read(|state| state.sets.get(&spec.set_digest).cloned())?;
        let operators = pool_ctx.operator_sets.decoded(&set)?;
        certified.values().map(|certificate| contract_parts(&operators, &spec.quorums, certificate).ok()).collect()
    };
    let parts = ctx.bls_pool.run(work).await?;
    let parts = parts.ok_or(StepError::CertificateMismatch)?;
    let mut unencoded = Vec::with_capacity(parts.len());
    for (parts, certificate) in parts.into_iter().zip(task.certificates.values()) {
        let form = match task.spec.table_time {
            Some(time) => ProofForm::Table { time, message: payload_digest(ctx, task, certificate).await? },
            None => {
                let chain = ctx.chain.as_ref();
                let block = task.spec.reference_block;
                ProofForm::read(chain, settings.registry, settings.curve, &parts, block).await?
            }
        };
        unencoded.push((form, parts));
    }
    let encode = move || unencoded.into_iter().map(|(form, parts)| form.encode(&parts)).collect();
    let proofs: Result<Vec<Bytes>, _> = ctx.bls_pool.run(encode).await?;
    let certificate = |(certificate, proof): (&Certificate, Bytes)| SubmissionCertificate {
        key: certificate.key.clone(),
        payload: certificate.payload.clone(),
        digest: certificate.digest,
        quorums: task.spec.quorums.numbers.clone(),
        proof,
    };
    Ok(task.certificates.values().zip(proofs?).map(certificate).collect())
}

/// The digest that the logic derives from a certified payload. The operators signed this digest together with the operator table's
/// timestamp.
async fn payload_digest(ctx: &AvsContext, task: &Task, certificate: &Certificate) -> Result<B256, StepError> {
    let logic = ctx.logic_of(&task.spec).ok_or(StepError::BundleNotLoaded)?;
    let derived = of_certified(logic.as_ref(), &ctx.task(&task.spec), &certificate.payload).await;
    Ok(derived?.digest)
}
