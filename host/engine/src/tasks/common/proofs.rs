//! Encodes a task's certificates in the format that the contract's registry expects.

use std::sync::Arc;

use eigenshift_aggregation::{ContractParts, contract_parts};
use eigenshift_chain::registry::ProofForm;
use eigenshift_ledger::Task;
use eigenshift_types::logic::SubmissionCertificate;
use eigenshift_types::{B256, Bytes, Certificate};

use crate::context::{AvsContext, text};
use crate::logic::of_certified;

pub(crate) const NOT_LOADED: &str = "the task's bundle is not loaded here yet";

/// The task's certificates in the form that contracts need.
pub(crate) async fn certificates(ctx: &Arc<AvsContext>, task: &Task) -> Result<Vec<SubmissionCertificate>, String> {
    let settings = ctx.ledger.read(|state| state.settings.clone()).ok_or("the ledger has no settings yet")?;
    let own = Arc::clone(ctx);
    let spec = task.spec.clone();
    let certified = task.certificates.clone();
    let work = move || -> Option<Vec<ContractParts>> {
        let set = own.ledger.read(|state| state.sets.get(&spec.set_digest).cloned())?;
        let operators = own.operator_sets.decoded(&set)?;
        certified.values().map(|certificate| contract_parts(&operators, &spec.quorums, certificate).ok()).collect()
    };
    let parts = ctx.bls_pool.run(work).await.map_err(text)?;
    let parts = parts.ok_or("a certificate does not match its operator set")?;
    let mut unencoded = Vec::with_capacity(parts.len());
    for (parts, certificate) in parts.into_iter().zip(task.certificates.values()) {
        let form = match task.spec.table_time {
            Some(time) => ProofForm::Table { time, message: message(ctx, task, certificate).await? },
            None => {
                let chain = ctx.chain.as_ref();
                let block = task.spec.reference_block;
                let form = ProofForm::read(chain, settings.registry, settings.curve, &parts, block);
                form.await.map_err(text)?
            }
        };
        unencoded.push((form, parts));
    }
    let encode = move || unencoded.into_iter().map(|(form, parts)| form.encode(&parts)).collect();
    let proofs: Result<Vec<Bytes>, _> = ctx.bls_pool.run(encode).await.map_err(text)?;
    let certificate = |(certificate, proof): (&Certificate, Bytes)| SubmissionCertificate {
        key: certificate.key.clone(),
        payload: certificate.payload.clone(),
        digest: certificate.digest,
        quorums: task.spec.quorums.numbers.clone(),
        proof,
    };
    Ok(task.certificates.values().zip(proofs.map_err(text)?).map(certificate).collect())
}

/// The digest that the logic derives from a certified payload. The operators signed it together with the table's timestamp.
async fn message(ctx: &AvsContext, task: &Task, certificate: &Certificate) -> Result<B256, String> {
    let logic = ctx.logic_of(&task.spec).ok_or(NOT_LOADED)?;
    let derived = of_certified(logic.as_ref(), &ctx.task(&task.spec), &certificate.payload).await;
    derived.map(|derived| derived.digest).map_err(text)
}
