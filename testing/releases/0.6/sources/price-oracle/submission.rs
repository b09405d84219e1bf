//! Send the certified prices of a task to the contract.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_guest::{
    B256, BlockId, Certificate, Chain, ChainError, Decision, SubmissionError, Task as LoggedTask, TaskSubmission,
    Transaction,
};

use crate::PriceOraclePlugin;
use crate::contracts::{Answer, PriceOracle, Response, Task};

impl TaskSubmission for PriceOraclePlugin {
    fn submit(
        task: &LoggedTask<Task>,
        certificates: &[Certificate<Response>],
        last: bool,
        _block: &BlockId,
        chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let quorums: &[u8] = &task.request.quorumNumbers;
        if let Some(other) = certificates.iter().find(|certificate| certificate.quorums != quorums) {
            return Ok(Decision::Fail(format!(
                "the cluster has the quorums {:?}, but the contract needs {quorums:?}: change the cluster's quorums",
                other.quorums
            )));
        }
        let feed = PriceOracle::feedSourcesCall { feed: task.request.feed };
        // A feed never changes, and the state of the task's block may be pruned.
        let feed = chain.call(task.service.service_manager, &feed)?;
        let sources: BTreeSet<B256> = feed.sources.iter().map(|source| source.name).collect();
        // The contract demands exactly its own sources, sorted by name.
        let mut answers: BTreeMap<B256, Answer> = certificates
            .iter()
            .filter(|certificate| sources.contains(&certificate.response.source))
            .map(|certificate| (certificate.response.source, answer(certificate)))
            .collect();
        if answers.len() < sources.len() && !(last && is_legacy(task, chain)?) {
            return Ok(Decision::NotYet);
        }
        let priced = answers.values().filter(|answer| answer.response.price.is_positive()).count();
        if u32::try_from(priced).is_ok_and(|priced| priced < feed.minSources) {
            return Ok(Decision::Fail(format!(
                "the feed needs the prices of {} sources, but has {priced}",
                feed.minSources
            )));
        }
        if priced < answers.len() && is_legacy(task, chain)? {
            answers.retain(|_, answer| answer.response.price.is_positive());
        }
        let call =
            PriceOracle::respondToTaskCall { task: task.request.clone(), submitted: answers.into_values().collect() };
        Ok(Decision::Submit(Transaction::call(task.service.service_manager, &call)))
    }

    fn is_answered(task: &LoggedTask<Task>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        Ok(chain.call(task.service.service_manager, &PriceOracle::isAnsweredCall { index: task.index })?)
    }
}

/// Whether the contract is of release 0.3 or earlier. It then accepts a subset of the sources, and rejects the price 0.
fn is_legacy(task: &LoggedTask<Task>, chain: &Chain) -> Result<bool, ChainError> {
    match chain.call(task.service.service_manager, &PriceOracle::createdAtCall { index: task.index }) {
        Err(ChainError::Reverted(_)) => Ok(true),
        reply => reply.map(|_| false),
    }
}

fn answer(certificate: &Certificate<Response>) -> Answer {
    Answer { response: certificate.response.clone(), proof: certificate.proof.clone().into() }
}
