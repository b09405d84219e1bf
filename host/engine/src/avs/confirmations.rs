//! Chooses how long a new cluster waits before it answers an event, if its configuration does not say.
//!
//! The result is the setting `confirmations`: a number of blocks, or `None` for finality.

use alloy_sol_types::SolEvent;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::networks::Network;
use eigenshift_chain::source::search::header;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine_logic::base::Binding;
use eigenshift_engine_logic::{Callbacks, catch_panic};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_types::avs_base::Asked;
use eigenshift_types::logic::CallError;

/// A reorg cannot make a hash-bound answer wrong, but it makes its transaction revert at the operator's cost. Most reorgs are shallower.
const MIN_BLOCKS: u64 = 2;
/// The least time that those blocks last. It is far below the 26 seconds for which a full node keeps Base's state.
const MIN_WAIT_MS: u64 = 4_000;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChoiceError {
    #[error(transparent)]
    Chain(#[from] Error),
    #[error(transparent)]
    Plugin(#[from] CallError),
    #[error("questions would expire while they wait for finality")]
    OutlastsDeadline,
}

/// The wait for the questions of one contract.
#[must_use]
pub fn for_contract(chain_id: u64, binding: Binding) -> Option<u64> {
    if is_development_chain(chain_id) {
        return Some(0);
    }
    let blocks = Network::of(chain_id).block_ms.and_then(|ms| MIN_WAIT_MS.checked_div(ms));
    (binding == Binding::BlockHash).then_some(blocks.unwrap_or(0).max(MIN_BLOCKS))
}

/// The longest wait that one of the logic's events needs. `deadline_ms` is 0 if the cluster has no deadline.
#[eigenshift_env::boxed]
pub async fn for_logic(
    chain: &dyn Chain,
    chain_id: u64,
    logic: &dyn Callbacks,
    deadline_ms: u64,
) -> Result<Option<u64>, ChoiceError> {
    let Some(source) = logic.source().filter(|_| !is_development_chain(chain_id)) else { return Ok(Some(0)) };
    let head = chain.head().await?;
    let mut wait = Some(0);
    for filter in catch_panic(source.event_filters()).await? {
        let binding = match filter.topics0[..] {
            [Asked::SIGNATURE_HASH] => Binding::read(chain, filter.address, head.block).await?,
            _ => Binding::Unbound,
        };
        wait = wait.and(for_contract(chain_id, binding));
    }
    if wait.is_none() && deadline_ms > 0 {
        let last_final = header(chain, final_number(chain).await?).await?;
        // The genesis block can be much older than the next one.
        if last_final.block.number > 0 && head.timestamp.saturating_sub(last_final.timestamp) >= deadline_ms / 1000 {
            return Err(ChoiceError::OutlastsDeadline);
        }
    }
    Ok(wait)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_contract_that_checks_the_hash_does_without_finality() {
        let waits = |chain_id| {
            [Binding::BlockHash, Binding::Finality, Binding::Unbound].map(|kind| for_contract(chain_id, kind))
        };
        assert_eq!(waits(1), [Some(2), None, None]);
        assert_eq!(waits(8453), [Some(20), None, None]);
        assert_eq!(waits(999_999), [Some(2), None, None]);
        assert_eq!(waits(31_337), [Some(0); 3]);
    }
}
