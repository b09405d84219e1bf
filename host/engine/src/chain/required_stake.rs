//! How much stake must stand behind a value before this operator signs it, or serves it to an application.
//!
//! A majority of the voters can lower the ledger's thresholds, and a malicious leader can forge them. The contract's own check does not
//! help where every operator signs what the observers report. So the ledger's thresholds only ever raise the requirement. Its lower bound
//! is what the contract states, or else the operator's own minimum.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, sol};
use eigenshift_chain::{Chain, Error};
use eigenshift_env::Env;
use eigenshift_types::{Address, B256, Quorums};

/// The minimum threshold in percent, unless the contract states one or the operator has accepted less.
pub(crate) const DEFAULT_MIN_THRESHOLD: u8 = 67;
/// How long the contract's terms are used without another read.
const TERMS_LIFETIME: Duration = Duration::from_secs(120);
/// How long a failed read is not repeated. The callers that have waited for it get its error at once.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(15);

sol! {
    function thresholdPercentage() returns (uint8);
    function quorums() returns (bytes);
    /// The name in the price oracle.
    function quorumNumbers() returns (bytes);
}

/// What the service manager requires of an answer. A field is `None` if the contract has no such getter.
#[derive(Clone, Debug, Default)]
struct ContractTerms {
    threshold: Option<u8>,
    quorums: Option<Vec<u8>>,
}

/// Why no amount of stake suffices for a task now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequirementError {
    #[error("cannot read the contract's threshold: {0}")]
    Chain(#[from] Error),
    #[error(
        "the task has the quorums {task:?}, but the contract has {contract:?}: change `quorums` with `eigenshift cluster set`"
    )]
    OtherQuorums { task: Vec<u8>, contract: Vec<u8> },
}

/// The quorums of a task, with the thresholds that this operator requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Requirement {
    pub quorums: Quorums,
    /// What to change if only the task's own thresholds are met. Empty if those are the required ones.
    pub advice: &'static str,
}

impl ContractTerms {
    fn requirement(&self, task: &Quorums, own_minimum: u8) -> Result<Requirement, RequirementError> {
        // A further quorum is no safer: the SDKs' median weighs by the first one.
        if let Some(contract) = self.quorums.as_ref().filter(|contract| **contract != task.numbers) {
            let contract = contract.iter().copied().take(usize::from(u8::MAX) + 1).collect();
            return Err(RequirementError::OtherQuorums { task: task.numbers.clone(), contract });
        }
        let minimum = self.threshold.unwrap_or(own_minimum);
        // A forged task may have fewer thresholds than quorums, or no quorum.
        let numbers = if task.numbers.is_empty() { vec![0] } else { task.numbers.clone() };
        let raise = |at: usize| task.thresholds.get(at).map_or(minimum, |own| minimum.max(*own)).clamp(1, 100);
        let quorums = Quorums { thresholds: (0..numbers.len()).map(raise).collect(), numbers };
        let advice = match self.threshold {
            _ if quorums == *task => "",
            Some(_) => {
                "; the contract requires more than the cluster: raise `thresholds` with `eigenshift cluster set`"
            }
            None => {
                "; to accept the cluster's lower threshold, copy its `quorums`, `thresholds` and `allow-minority-thresholds` from `eigenshift cluster settings --toml` to this node's [avs.cluster]"
            }
        };
        Ok(Requirement { quorums, advice })
    }
}

pub(crate) struct RequiredStake {
    env: Env,
    chain: Arc<dyn Chain>,
    service_manager: Address,
    /// In percent. It applies if the contract states no threshold.
    own_minimum: u8,
    /// The latest read, and when it expires (monotonic). Locked during a read, so that concurrent callers share it.
    latest: tokio::sync::Mutex<Option<(Result<ContractTerms, Error>, Duration)>>,
}

impl RequiredStake {
    pub fn new(env: Env, chain: Arc<dyn Chain>, service_manager: Address, own_minimum: u8) -> Self {
        Self { env, chain, service_manager, own_minimum, latest: Default::default() }
    }

    /// What this operator requires for a task with these quorums.
    #[eigenshift_env::boxed]
    pub async fn of(&self, task: &Quorums) -> Result<Requirement, RequirementError> {
        let mut latest = self.latest.lock().await;
        if let Some((terms, _)) = latest.as_ref().filter(|(_, expiry)| self.env.clock.monotonic() < *expiry) {
            return terms.clone()?.requirement(task, self.own_minimum);
        }
        let terms = self.env.timeout(READ_TIMEOUT, self.read_terms()).await;
        let terms = terms.unwrap_or(Err(Error::Timeout { what: "reading the contract's threshold" }));
        let lifetime = if terms.is_ok() { TERMS_LIFETIME } else { FAILURE_LIFETIME };
        *latest = Some((terms.clone(), self.env.clock.monotonic() + lifetime));
        terms?.requirement(task, self.own_minimum)
    }

    async fn read_terms(&self) -> Result<ContractTerms, Error> {
        let head = self.chain.head().await?.block.hash;
        // Without a threshold, a function named `quorums` may mean something else.
        let Some(threshold) = self.read(thresholdPercentageCall {}, head).await? else {
            return Ok(ContractTerms::default());
        };
        let quorums = match self.read(quorumsCall {}, head).await? {
            None => self.read(quorumNumbersCall {}, head).await?,
            quorums => quorums,
        };
        Ok(ContractTerms { threshold: Some(threshold), quorums: quorums.map(Vec::from) })
    }

    /// `None` if the contract has no such function.
    async fn read<C: SolCall>(&self, call: C, head: B256) -> Result<Option<C::Return>, Error> {
        match self.chain.call(self.service_manager, call.abi_encode().into(), head).await {
            Err(error) if !error.is_deterministic() => Err(error),
            output => Ok(output.ok().and_then(|output| C::abi_decode_returns_validate(&output).ok())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task(numbers: &[u8], thresholds: &[u8]) -> Quorums {
        Quorums { numbers: numbers.to_vec(), thresholds: thresholds.to_vec() }
    }

    #[test]
    fn the_ledger_can_raise_the_requirement_but_not_lower_it() {
        for (contract, own_minimum, ledger, required) in [
            (Some(66), 67, 57, 66),
            (Some(66), 25, 25, 66),
            (Some(66), 67, 66, 66),
            (Some(66), 67, 80, 80),
            (Some(0), 67, 0, 1),
            (Some(255), 67, 67, 100),
            (None, 67, 57, 67),
            (None, 57, 57, 57),
            (None, 57, 1, 57),
        ] {
            let terms = ContractTerms { threshold: contract, quorums: None };
            let found = terms.requirement(&task(&[0, 1], &[ledger, 100]), own_minimum).unwrap();
            assert_eq!(found.quorums, task(&[0, 1], &[required, 100]), "{contract:?} {own_minimum} {ledger}");
            assert_eq!(found.advice.is_empty(), ledger == required);
        }
    }

    #[test]
    fn a_task_without_thresholds_or_quorums_still_needs_stake() {
        for forged in [task(&[0], &[]), task(&[], &[])] {
            assert_eq!(ContractTerms::default().requirement(&forged, 67).unwrap().quorums, task(&[0], &[67]));
        }
    }

    #[test]
    fn a_task_must_have_exactly_the_contracts_quorums() {
        let terms = ContractTerms { threshold: Some(67), quorums: Some(vec![1]) };
        for numbers in [&[][..], &[0], &[0, 1], &[1]] {
            assert_eq!(terms.requirement(&task(numbers, &[67, 67]), 67).is_ok(), numbers == [1], "{numbers:?}");
        }
    }
}
