//! Connects the outbox to the ledger.

use async_trait::async_trait;
use eigenshift_engine_outbox::Intents;
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::{Command, State};

use crate::context::AvsContext;

#[async_trait]
impl Intents for AvsContext {
    fn read(&self, read: &mut dyn FnMut(&State)) {
        self.ledger.read(read);
    }

    async fn record(&self, intent: &Command) -> Result<(), CommandError> {
        self.ledger.propose(intent).await.map(drop)
    }

    async fn catch_up(&self) {
        Self::catch_up(self).await;
    }

    fn leads(&self) -> bool {
        Self::leads(self)
    }

    fn sends_transactions(&self) -> bool {
        self.active_logic().is_some_and(|logic| logic.submits())
            && !self.ledger.read(|state| state.is_outbound_only(self.identity.node))
    }
}
