//! Reads the threshold and the quorums that the AVS's contract requires.
//!
//! The contract's own check does not help where every operator signs what the observers report, so the node applies it to the observers.

use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::sol;
use eigenshift_chain::calls::try_call;
use eigenshift_chain::{Chain, Error};
use eigenshift_env::Env;
use eigenshift_types::{Address, Quorums};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// How often a node reads the contract's terms, so that no task has to.
pub const REREAD_INTERVAL: Duration = Duration::from_secs(240);
/// How long they count without another read.
const LIFETIME: Duration = Duration::from_secs(300);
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
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ContractTerms {
    /// In percent, from `thresholdPercentage()`.
    pub threshold: Option<u8>,
    /// From `quorums()` or `quorumNumbers()`.
    pub quorums: Option<Vec<u8>>,
}

impl ContractTerms {
    /// Reads them at the newest block that `chain` has polled.
    pub async fn read(chain: &dyn Chain, contract: Address) -> Result<Self, Error> {
        let head = chain.heads().borrow().block.hash;
        // Without a threshold, a function named `quorums` may mean something else.
        let Some(threshold) = try_call(chain, contract, thresholdPercentageCall {}, head).await? else {
            return Ok(Self::default());
        };
        let quorums = match try_call(chain, contract, quorumsCall {}, head).await? {
            None => try_call(chain, contract, quorumNumbersCall {}, head).await?,
            quorums => quorums,
        };
        // An empty list would require no stake at all.
        let quorums = quorums.filter(|numbers| (1..=usize::from(u8::MAX)).contains(&numbers.len()));
        Ok(Self { threshold: Some(threshold), quorums: quorums.map(Vec::from) })
    }

    /// Says how a cluster with these quorums contradicts the contract, if it does.
    #[must_use]
    pub fn warning(&self, cluster: &Quorums) -> Option<String> {
        if let Some(stated) = self.quorums.as_ref().filter(|stated| **stated != cluster.numbers) {
            return Some(format!(
                "the cluster has the quorums {:?}, but the contract requires {stated:?}: change `quorums` with `eigenshift cluster set`",
                cluster.numbers
            ));
        }
        let lowest = cluster.thresholds.iter().min()?;
        let stated = self.threshold.filter(|stated| stated > lowest)?;
        Some(format!(
            "the cluster's threshold of {lowest} % is below the contract's {stated} %, so nodes require {stated} %: raise `thresholds` \
             with `eigenshift cluster set`"
        ))
    }
}

/// This node's reads of the contract's terms. Times are monotonic.
pub struct Contract {
    env: Env,
    chain: Arc<dyn Chain>,
    address: Address,
    /// The last successful read, and its time.
    latest: Mutex<Option<(ContractTerms, Duration)>>,
    /// The last failure, and its time. Locked during a read, so that concurrent callers share it.
    failure: tokio::sync::Mutex<Option<(Error, Duration)>>,
}

impl Contract {
    pub fn new(env: Env, chain: Arc<dyn Chain>, address: Address) -> Self {
        Self { env, chain, address, latest: Mutex::default(), failure: Default::default() }
    }

    /// The last known terms, however old.
    pub fn latest(&self) -> Option<ContractTerms> {
        self.read_within(Duration::MAX)
    }

    fn read_within(&self, max_age: Duration) -> Option<ContractTerms> {
        let now = self.env.clock.monotonic();
        self.latest.lock().clone().filter(|(_, at)| now.saturating_sub(*at) < max_age).map(|(terms, _)| terms)
    }

    pub async fn current(&self) -> Result<ContractTerms, Error> {
        match self.read_within(LIFETIME) {
            Some(terms) => Ok(terms),
            None => self.refresh(LIFETIME).await,
        }
    }

    /// Reads the terms, unless the last read is younger than `max_age`.
    #[eigenshift_env::boxed]
    pub async fn refresh(&self, max_age: Duration) -> Result<ContractTerms, Error> {
        let clock = &self.env.clock;
        let mut failure = self.failure.lock().await;
        if let Some(terms) = self.read_within(max_age) {
            return Ok(terms);
        }
        if let Some((error, _)) = failure.as_ref().filter(|(_, at)| clock.monotonic() < *at + FAILURE_LIFETIME) {
            return Err(error.clone());
        }
        let read = self.env.timeout(READ_TIMEOUT, ContractTerms::read(self.chain.as_ref(), self.address)).await;
        let read = read.unwrap_or(Err(Error::Timeout { what: "reading the contract's threshold" }));
        match &read {
            Ok(terms) => *self.latest.lock() = Some((terms.clone(), clock.monotonic())),
            Err(error) => *failure = Some((error.clone(), clock.monotonic())),
        }
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_threshold_or_other_quorums_cause_a_warning() {
        let stated = ContractTerms { threshold: Some(66), quorums: Some(vec![0]) };
        let warning =
            |number, threshold| stated.warning(&Quorums { numbers: vec![number], thresholds: vec![threshold] });
        assert_eq!([warning(0, 66), warning(0, 80)], [None, None]);
        assert!(warning(0, 57).unwrap().contains("below the contract's 66 %"));
        assert!(warning(1, 66).unwrap().contains("requires [0]"));
    }
}
