//! What the outbox needs from the rest of the node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::Chain;
use eigenshift_engine_diagnosis::counters::Counters;
use eigenshift_env::Env;
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Command, State};
use eigenshift_types::{AvsId, NodeId};

/// The ledger in which the outbox records its intents, and from which it learns which transactions are still wanted.
#[async_trait]
pub trait Intents: Send + Sync {
    /// Calls `read` exactly once.
    fn read(&self, read: &mut dyn FnMut(&State));

    /// Returns once this node has applied the intent.
    async fn record(&self, intent: &Command) -> Result<(), CommandError>;

    /// Waits, for a limited time, until this node has applied what the leader has.
    async fn catch_up(&self);

    fn leads(&self) -> bool;

    /// Whether this node may have to submit results on chain. Never called inside [`Self::read`].
    fn sends_transactions(&self) -> bool;
}

/// The inputs of an [`Outbox`](super::Outbox), apart from its account.
pub struct Setup {
    pub env: Env,
    pub chain: Arc<dyn Chain>,
    pub avs: AvsId,
    pub node: NodeId,
    pub intents: Arc<dyn Intents>,
    pub counters: Counters,
    /// After this time, pending transactions are replaced with higher fees even if they meet the gas price.
    pub stuck_after: Duration,
    /// How long a failed read of the account counts.
    pub retry_delay: Duration,
    /// The account is read again after at most this time while transactions are pending.
    pub max_refresh_interval: Duration,
}

impl Setup {
    /// Monotonic.
    pub(crate) fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    pub(crate) fn read<R: Default>(&self, read: impl FnOnce(&State) -> R) -> R {
        let mut read = Some(read);
        let mut result = R::default();
        self.intents.read(&mut |state| {
            if let Some(read) = read.take() {
                result = read(state);
            }
        });
        result
    }
}
