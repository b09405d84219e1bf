//! Watches for new operator tables.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_types::Registry;

use crate::chain::operator_sets::Scope;
use crate::context::AvsContext;

/// Applies while a joining node has no settings yet.
const SETTINGS_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which the newest table is read.
const TABLE_POLL_INTERVAL: Duration = Duration::from_secs(300);

/// Reads, and thereby stores, each new table even if no task needs it yet. The interval is a fraction of the 25 minutes
/// for which a full node of Ethereum, where operators register, keeps a block's state.
pub(super) async fn watch(ctx: Arc<AvsContext>) {
    loop {
        let Some(settings) = ctx.ledger.read(|state| state.settings.clone()) else {
            ctx.env.clock.sleep(SETTINGS_POLL_INTERVAL).await;
            continue;
        };
        let head = *ctx.chain.heads().borrow();
        if matches!(settings.registry, Registry::OperatorSet(_))
            && let Err(error) = ctx.operator_sets.at(&Scope::of(&settings), &head).await
        {
            tracing::debug!("cannot read the newest operator table: {error}");
        }
        ctx.env.clock.sleep(TABLE_POLL_INTERVAL).await;
    }
}
