//! The signatures and commands that the malicious members have collected, and their use on chain.

use std::collections::{BTreeMap, BTreeSet};

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_bls::Signature;
use eigenshift_ledger::{Command, State};
use eigenshift_types::{B256, BlockRef, Bytes, Certificate, OperatorSet, ResponseEnvelope, keccak256};

use crate::checker::Record;
use crate::cluster::{Cluster, Operator};
use crate::questions::{Request, Response, answerCall, value};

/// A certified answer to a question.
pub struct Submission {
    request: Request,
    response: Response,
    certificate: Certificate,
    set: OperatorSet,
    /// The block of the question.
    reference: BlockRef,
}

impl Submission {
    pub async fn calldata(self, cluster: &Cluster) -> Option<Bytes> {
        let Self { request, response, certificate, set, reference } = self;
        let proof = cluster.proof(&set, &certificate, reference).await?;
        Some(answerCall { request, response, proof }.abi_encode().into())
    }
}

#[derive(Default)]
pub struct Loot {
    /// Responses of honest operators.
    pub responses: Vec<ResponseEnvelope>,
    /// Valid certificates, keyed by digest. They are copied from the ledger, or aggregated from collected responses.
    pub certificates: BTreeMap<B256, Certificate>,
    /// Commands that were proposed or held back, kept for replay.
    pub commands: Vec<Command>,
    /// Digests of the certificates that have been sent to the contract.
    submitted: BTreeSet<B256>,
}

impl Loot {
    pub fn take_from(&mut self, cluster: &Cluster, state: &State, record: &Record) {
        let genuine = state
            .tasks
            .values()
            .filter(|task| record.operators.as_ref().is_some_and(|set| set.digest == task.spec.set_digest));
        for certificate in genuine.flat_map(|task| task.certificates.values()) {
            if !self.certificates.contains_key(&certificate.digest)
                && cluster.signed_digest(keccak256(&certificate.payload)) == certificate.digest
            {
                self.certificates.insert(certificate.digest, certificate.clone());
            }
        }
    }

    /// Stores a response. Together with earlier ones and the adversary's own signatures, it may complete a certificate.
    pub fn add(
        &mut self,
        response: ResponseEnvelope,
        cluster: &Cluster,
        allies: &[&Operator],
        state: &State,
        record: &Record,
    ) -> Option<()> {
        let is_known = |known: &ResponseEnvelope| (known.node, known.digest) == (response.node, response.digest);
        if self.responses.iter().any(is_known) || self.certificates.contains_key(&response.digest) {
            return None;
        }
        self.responses.push(response.clone());
        let set = record.operators.as_ref()?;
        let scheme = cluster.settings.scheme();
        let mut signatures = BTreeMap::new();
        for known in self.responses.iter().filter(|known| known.digest == response.digest) {
            let id = set.by_address(state.members.get(&known.node)?.operator())?.id;
            signatures.insert(set.position(id)?, Signature::decode(scheme, &known.signature).ok()?);
        }
        let needed = (set.operators.len() * usize::from(crate::contract::THRESHOLD)).div_ceil(100);
        if signatures.len() + allies.len() < needed {
            return None;
        }
        for ally in allies {
            signatures.insert(set.position(ally.id())?, ally.keys.bls.sign(response.digest));
        }
        let (signers, signature) = cluster.combine(set, signatures);
        let ResponseEnvelope { task, key, payload, digest, .. } = response;
        self.certificates.insert(digest, Certificate { task, key, payload, digest, signers, signature });
        Some(())
    }

    /// Returns an answer to an open question, with a certificate that has not been submitted yet. `include_correct` also allows
    /// correct answers, with which the adversary front-runs an honest aggregator.
    pub fn next_submission(&mut self, record: &Record, include_correct: bool) -> Option<Submission> {
        let mut unsent = self.certificates.values().filter(|certificate| !self.submitted.contains(&certificate.digest));
        let (certificate, question, response) = unsent.find_map(|certificate| {
            let response = Response::abi_decode(&certificate.payload).ok()?;
            let question = record.unanswered().find(|question| question.request.index == response.question)?;
            (include_correct || response.value != value(&question.request)).then_some((certificate, question, response))
        })?;
        let certificate = certificate.clone();
        self.submitted.insert(certificate.digest);
        let set = record.operators.clone()?;
        Some(Submission {
            // For a question of the source chain, the contract expects the block on its own chain.
            request: Request { createdBlock: question.event.block.number as u32, ..question.request },
            response,
            certificate,
            set,
            reference: question.event.block,
        })
    }
}
