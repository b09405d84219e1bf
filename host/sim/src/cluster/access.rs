//! How all modes reach a running cluster: its contract, its operators and their endpoints.

use std::time::Duration;

use eigenshift_chain::deploy::Setup;
use eigenshift_chain::{Chain, Error, Receipt};
use eigenshift_engine::AvsHandle;
use eigenshift_node::local::setup;
use eigenshift_types::{BlockRef, Bytes, TaskIndex};
use tokio::time::sleep;

use super::{Cluster, Operator, Pace, until};
use crate::contract;
use crate::endpoint::Health;
use crate::report::untested;

impl Cluster {
    /// The true head of the AVS's chain, whatever the endpoints show.
    pub fn head(&self) -> BlockRef {
        self.chain.heads().borrow().block
    }

    pub fn pace(&self) -> Pace {
        *self.pace.lock()
    }

    /// [`Pace::stretch`] at the current block time.
    pub fn stretch(&self, time: Duration) -> Duration {
        self.pace().stretch(time)
    }

    /// Callers must not send concurrently, because their transactions would get the same nonce.
    pub fn by_owner(&self) -> Setup<'_> {
        setup(&self.chain, &self.env, &self.owner)
    }

    /// Calls the AVS's contract as its owner, and waits until the transaction is mined.
    pub async fn send(&self, data: impl Into<Bytes>) -> Result<Receipt, Error> {
        self.by_owner().send(self.service.service_manager, data).await
    }

    /// Whether the AVS's contract has an answer to this question at the head.
    pub async fn is_answered(&self, index: TaskIndex) -> Result<bool, Error> {
        contract::is_answered(&self.chain, self.service.service_manager, index, self.head().hash).await
    }

    /// Ends the run as untested if no operator has this number.
    pub fn operator(&self, number: u64) -> &Operator {
        let found = self.operators.iter().find(|operator| operator.number == number);
        found.unwrap_or_else(|| untested(&format!("operator {number} exists")))
    }

    /// The handles of the nodes that run.
    pub fn handles(&self) -> impl Iterator<Item = AvsHandle> {
        self.operators.iter().filter_map(Operator::handle)
    }

    /// The lowest number of voters that a running node sees.
    pub fn fewest_voters(&self) -> usize {
        self.handles().map(|handle| handle.read(|state| state.voters.len())).min().unwrap_or_default()
    }

    pub fn set_endpoints(&self, health: Health) {
        self.endpoints().for_each(|endpoint| endpoint.set(health));
    }

    pub async fn until_all_run(&self, limit: Duration) {
        until("everybody recovers", limit, || self.operators.iter().find_map(Operator::missing)).await;
    }

    /// Waits until [`Self::can_lose_one`] holds.
    pub async fn until_healthy(&self, limit: Duration) {
        let problem = || (!self.can_lose_one()).then(|| self.problem().unwrap_or_default());
        until("everybody recovers", limit, problem).await;
        // The second step of a membership change may still be pending.
        sleep(Duration::from_secs(2)).await;
    }
}
