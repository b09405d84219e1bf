//! Compares the time that a question waits for its confirmations with the contract's response window.

use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine::logic::base::Binding;

use crate::block_time::{BlockTime, rounded};

/// Ethereum finalizes an epoch at once, so it and its rollups take between two and three epochs for a block.
pub const MIN_EPOCH_FINALITY_MS: u64 = 64 * 12_000;
const MAX_EPOCH_FINALITY_MS: u64 = 96 * 12_000;
/// The depth that nodes wait for on a chain that does not finalize blocks.
const ASSUMED_FINAL_DEPTH: u64 = 128;

/// The longest that a question waits for `confirmations`, where `None` stands for `"finalized"`. Returns `None` if the chain
/// does not show it.
pub async fn delay_ms(chain: &dyn Chain, confirmations: Option<u64>, time: Option<BlockTime>) -> Option<u64> {
    if let Some(blocks) = confirmations {
        return Some(time?.ms_of(blocks));
    }
    match chain.finalized().await {
        // The genesis block can be much older than the next one.
        Ok(finalized) if finalized.block.number > 0 => {
            let seconds = chain.head().await.ok()?.timestamp.saturating_sub(finalized.timestamp);
            Some(longest_finality_ms(seconds.saturating_mul(1000)))
        }
        Err(Error::NotFinalized | Error::Refused { .. }) => Some(time?.ms_of(ASSUMED_FINAL_DEPTH)),
        _ => None,
    }
}

/// Like [`delay_ms`], until the answer has arrived everywhere. With mirrors, the operators wait for the question's finality whatever
/// `confirmations` are, and the relay then for the answer's.
pub async fn answer_delay_ms(
    chain: &dyn Chain,
    chain_id: u64,
    confirmations: Option<u64>,
    binding: Binding,
    time: Option<BlockTime>,
) -> Option<u64> {
    let own = delay_ms(chain, confirmations, time).await;
    if binding != Binding::Finality || is_development_chain(chain_id) {
        return own;
    }
    let finality = delay_ms(chain, None, time).await?;
    Some(finality.max(own.unwrap_or(0)).saturating_add(finality))
}

/// Keeps the verdict from depending on where in its epoch the chain is.
fn longest_finality_ms(measured_ms: u64) -> u64 {
    if measured_ms < MIN_EPOCH_FINALITY_MS { measured_ms } else { measured_ms.max(MAX_EPOCH_FINALITY_MS) }
}

/// Describes the problem if a question can expire before it is confirmed.
#[must_use]
pub fn outlast_window(delay_ms: u64, window_seconds: u64) -> Option<String> {
    let window_ms = window_seconds.saturating_mul(1000);
    (delay_ms > 0 && delay_ms >= window_ms).then(|| {
        format!(
            "`confirmations` take up to {}, but the contract accepts an answer for only {}, so questions expire unanswered",
            rounded(delay_ms),
            rounded(window_ms)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ethereums_finality_outlasts_15_minutes_at_any_time_of_an_epoch() {
        for slots in 64..96 {
            let delay_ms = longest_finality_ms(slots * 12_000);
            assert!(outlast_window(delay_ms, 15 * 60).unwrap().contains("19 minutes"));
            assert_eq!(outlast_window(delay_ms, 30 * 60), None);
        }
    }

    #[test]
    fn fast_finality_and_endless_windows_pass() {
        assert_eq!(outlast_window(longest_finality_ms(2000), 60), None);
        assert_eq!(outlast_window(MAX_EPOCH_FINALITY_MS, u64::MAX), None);
    }
}
