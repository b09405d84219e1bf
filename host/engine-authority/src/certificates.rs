//! Verifies a certificate before the node serves it: that its operator set is genuine, that enough of that stake has signed the digest,
//! and that the digest belongs to the payload and the task.

use std::sync::Arc;

use eigenshift_aggregation::{CertificateError, ContractParts, Operators, check_certificate, contract_parts, recent};
use eigenshift_engine_logic::observed::plugin_task;
use eigenshift_engine_logic::{Callbacks, of_certified};
use eigenshift_types::logic::{Blame, ProcessError};
use eigenshift_types::{Address, B256, Certificate, OperatorSet, Quorums, TaskSpec, TriggerId};

use super::Authority;
use super::candidate::{Candidate, Cluster};
use super::observations::lacks_stake;
use super::pins::RequirementError;
use super::refusal::NoResponse;
use super::terms::Requirement;

/// Converts a certificate for a contract, if it `needs_parts`. `None` if its signature is invalid.
fn verified_parts(
    operators: &Operators,
    quorums: &Quorums,
    certificate: &Certificate,
    needs_parts: bool,
) -> Result<Option<ContractParts>, CertificateError> {
    let check = check_certificate(operators, quorums, certificate)?;
    let is_valid = check.items().all(|item| recent::is_verified(&item)) || check.verifies();
    let parts =
        || if needs_parts { contract_parts(operators, quorums, certificate) } else { Ok(ContractParts::default()) };
    is_valid.then(parts).transpose()
}

impl Authority {
    /// Verifies the stake and the signatures of a task's certificates. Returns each in the form for a contract if it `needs_parts`, and
    /// whether this operator has signed the same responses.
    #[eigenshift_env::boxed]
    pub async fn verify_signatures(
        &self,
        task: &Candidate,
        certificates: &[Certificate],
        logic: Option<&dyn Callbacks>,
        needs_parts: bool,
        cluster: &dyn Cluster,
    ) -> Result<(Vec<ContractParts>, bool), NoResponse> {
        self.follow(&task.claims).await?;
        let set = self.genuine_set(task, cluster).await?;
        let Requirement { quorums, advice } =
            self.pins.requirement(&task.spec.quorums).await.map_err(|error| match error {
                RequirementError::OtherQuorums(_) => NoResponse::invalid(error),
                error => error.into(),
            })?;
        let is_own = self.has_signed(task, certificates, cluster).await?;
        // Operators that had the stake long ago could certify anything at an old block, unless an event there has asked for it.
        let is_asked = async || match logic.filter(|_| matches!(task.trigger, TriggerId::Event { .. })) {
            Some(logic) => self.origin_of(task, logic, cluster).check_request().await.is_ok(),
            None => false,
        };
        if !is_own && self.is_old(&task.spec) {
            let newest = self.newest_set(&task.spec.quorums, &task.claims).await?;
            let missing = certificates.iter().find_map(|known| lacks_stake(&newest, &quorums, &signers(&set, known)));
            if let Some(missing) = missing.filter(|_| newest.digest != set.digest)
                && !is_asked().await
            {
                return Err(NoResponse::never(format_args!(
                    "its block is old, and its signers have too little stake now: {missing}"
                )));
            }
        }
        let reads = Arc::clone(&self.own.reads);
        let certificates = certificates.to_vec();
        let work = move || {
            let operators = reads
                .operator_sets
                .decoded(&set)
                .ok_or_else(|| NoResponse::later("its endpoint returns an invalid operator set"))?;
            let verify = |certificate| match verified_parts(&operators, &quorums, certificate, needs_parts) {
                Ok(parts) => parts.ok_or_else(|| NoResponse::invalid("the signature of its certificate is invalid")),
                Err(error) => Err(NoResponse::invalid(format_args!("{error}{advice}"))),
            };
            certificates.iter().map(verify).collect::<Result<Vec<_>, _>>()
        };
        Ok((self.own.bls_pool.run(work).await.map_err(NoResponse::later)??, is_own))
    }

    async fn genuine_set(&self, task: &Candidate, cluster: &dyn Cluster) -> Result<Arc<OperatorSet>, NoResponse> {
        // An endpoint may have pruned the state of an old block. A set that equals the current one is genuine all the same.
        let current = async || {
            self.newest_set(&task.spec.quorums, &task.claims)
                .await
                .ok()
                .filter(|set| set.digest == task.spec.set_digest)
        };
        if self.is_old(&task.spec)
            && let Some(set) = current().await
        {
            return Ok(set);
        }
        match self.check_set(&task.spec, &task.claims, cluster).await {
            Err(NoResponse::Later(why, _)) => current().await.ok_or_else(|| {
                NoResponse::later(format_args!("cannot read the operators at the reference block: {why}"))
            }),
            checked => checked,
        }
    }

    /// Whether the signing guard holds the certified responses for this question.
    async fn has_signed(
        &self,
        task: &Candidate,
        certificates: &[Certificate],
        cluster: &dyn Cluster,
    ) -> Result<bool, NoResponse> {
        let question = task.question();
        let (stored, _) = self.read_guard(question, cluster).await.map_err(NoResponse::later)?;
        let is_own = |known: &Certificate| {
            stored
                .responses
                .iter()
                .any(|own| (&own.key, &own.payload, own.digest) == (&known.key, &known.payload, known.digest))
        };
        Ok(!stored.has_moved(&question)
            && certificates.iter().all(|known| known.task == task.spec.index && is_own(known)))
    }

    /// Returns the digest that `logic` derives from a certified payload, if that digest is what the operators signed.
    pub async fn certified_message(
        &self,
        spec: &TaskSpec,
        certificate: &Certificate,
        logic: &dyn Callbacks,
    ) -> Result<Option<B256>, NoResponse> {
        let signed = (certificate.task, &certificate.key, certificate.digest);
        match of_certified(logic, &plugin_task(&self.own.service, spec, logic), &certificate.payload).await {
            Ok(derived) => {
                let digest = self.domain(spec).signed_digest(derived.digest);
                Ok(((derived.task_index, &derived.key, digest) == signed && certificate.task == spec.index)
                    .then_some(derived.digest))
            }
            Err(ProcessError::Call(error)) if error.blame() != Blame::Plugin => Err(NoResponse::later(error)),
            Err(_) => Ok(None),
        }
    }
}

/// The accounts of a certificate's signers.
pub fn signers(set: &OperatorSet, certificate: &Certificate) -> Vec<Address> {
    let signed = set.operators.iter().enumerate().filter(|(position, _)| certificate.signers.contains(*position));
    signed.map(|(_, record)| record.address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_served_only_with_a_valid_signature_of_the_required_stake() {
        let mut sim = eigenshift_testing::ledger::Sim::with(|_| {});
        sim.log_as(0, &sim.create(0, false));
        let operators = Operators::from_set(&sim.set).unwrap();
        let quorums = sim.state().tasks[&0].spec.quorums.clone();
        let is_served = |certificate| matches!(verified_parts(&operators, &quorums, &certificate, true), Ok(Some(_)));
        let valid = sim.certificate(0, "key", &[0, 1, 2], 1);
        let alone = sim.certificate(0, "key", &[0], 1);
        assert!(is_served(valid.clone()));
        assert!(!is_served(alone.clone()));
        assert!(!is_served(Certificate { signers: valid.signers.clone(), ..alone }));
        assert!(!is_served(Certificate { digest: B256::repeat_byte(9), ..valid }));
    }
}
