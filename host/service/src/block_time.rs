//! Says how long a fixed count of blocks lasts on a chain.
//!
//! Counts that enter a signed response, a ledger rule or a contract cannot follow the chain's pace, because nodes measure it
//! differently. So the bootstrap chooses them once, and the commands report those that are too short.

use std::fmt;
use std::time::Duration;

use eigenshift_chain::networks::Network;
use eigenshift_chain::registry::history::has_state;
use eigenshift_chain::{Chain, Header, batch};
use eigenshift_ledger::settings::Expiry;
use eigenshift_plugin::Manifest;
use eigenshift_types::{Address, Bundle};
use serde::Serialize;

use crate::probe::probe;
use crate::steps::stepIntervalCall;

/// The number of blocks whose state geth keeps without an archive.
pub const FULL_NODE_STATES: u64 = 128;
/// The length of each of two samples. Timestamps have whole seconds, so a sample needs many blocks.
const SAMPLE_BLOCKS: u64 = 256;
/// A faster chain is a development chain that mines on demand.
const MIN_BLOCK_MS: u64 = 100;
/// What a new cluster's `reassign-grace` lasts at least: the ledger's default of five blocks, at two seconds each.
const GRACE_MS: u64 = 10_000;
/// With less, an endpoint's usual lag makes an aggregator duplicate a transaction, or give up on an event.
const MIN_GRACE_MS: u64 = 3_000;
/// With less, an attempt does not survive a change of leader.
const MIN_EXPIRY_MS: u64 = 10_000;

/// The time between two blocks, in milliseconds. Never zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct BlockTime(u64);

/// A cluster setting that is too short for the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShortCount {
    pub problem: String,
    /// The remedy, as an argument of `eigenshift cluster set`.
    pub setting: String,
}

impl BlockTime {
    /// `None` for less than 100 ms.
    #[must_use]
    pub fn from_ms(ms: u64) -> Option<Self> {
        (ms >= MIN_BLOCK_MS).then_some(Self(ms))
    }

    /// The block time of a known network. Sends no request.
    #[must_use]
    pub fn of_network(chain_id: u64) -> Option<Self> {
        Network::of(chain_id).block_ms.and_then(Self::from_ms)
    }

    /// The chain's pace if its last 512 blocks came steadily, or else that of a known network. Reads two headers.
    pub async fn read(chain: &dyn Chain) -> Option<Self> {
        Self::measure(chain).await.or_else(|| Self::of_network(chain.chain_id()))
    }

    async fn measure(chain: &dyn Chain) -> Option<Self> {
        let head = *chain.heads().borrow();
        let first = head.block.number.checked_sub(2 * SAMPLE_BLOCKS)?;
        let oldest = header(chain, first).await?;
        let middle = header(chain, first + SAMPLE_BLOCKS).await?;
        Self::of_samples(middle.timestamp.checked_sub(oldest.timestamp)?, head.timestamp.checked_sub(middle.timestamp)?)
    }

    /// The arguments are the samples' durations in seconds. `None` if they differ by more than a quarter.
    fn of_samples(earlier: u64, later: u64) -> Option<Self> {
        if earlier.abs_diff(later) > earlier.max(later) / 4 {
            return None;
        }
        let ms = earlier.checked_add(later)?.checked_mul(1000)? / (2 * SAMPLE_BLOCKS);
        // Rounding removes the error of whole seconds.
        Self::from_ms((ms + 5) / 10 * 10)
    }

    /// How long `blocks` last, in milliseconds.
    #[must_use]
    pub const fn ms_of(self, blocks: u64) -> u64 {
        self.0.saturating_mul(blocks)
    }

    /// How long `blocks` last, in words.
    #[must_use]
    pub fn text_of(self, blocks: u64) -> String {
        rounded(self.ms_of(blocks))
    }

    /// The fewest blocks that last `ms`.
    const fn blocks_for(self, ms: u64) -> u64 {
        ms.div_ceil(self.0)
    }

    /// The lowest `reassign-grace` of a new cluster that does not set it.
    pub(crate) const fn reassign_grace(self) -> u64 {
        self.blocks_for(GRACE_MS)
    }

    /// Returns those of a cluster's settings that are too short.
    #[must_use]
    pub fn short_counts(self, reassign_grace: u64, expiry: Expiry) -> Vec<ShortCount> {
        let mut counts = Vec::new();
        if self.ms_of(reassign_grace) < MIN_GRACE_MS {
            counts.push(ShortCount {
                problem: format!(
                    "`reassign-grace` lasts {} with {self}, so a lagging endpoint can cost a second transaction or an attempt",
                    self.text_of(reassign_grace)
                ),
                setting: format!("reassign-grace={}", self.reassign_grace()),
            });
        }
        if let Expiry::Blocks(blocks) = expiry
            && self.ms_of(blocks) < MIN_EXPIRY_MS
        {
            counts.push(ShortCount {
                problem: format!(
                    "`expiry-blocks` lasts {} with {self}, so tasks can expire before their answer",
                    self.text_of(blocks)
                ),
                setting: "expiry=\"60s\"".to_owned(),
            });
        }
        counts
    }

    /// Says how long a full node can serve a plugin's contract calls.
    #[must_use]
    pub fn full_node_history(self) -> String {
        let kept = self.text_of(FULL_NODE_STATES);
        format!("a full node such as geth keeps the state of {FULL_NODE_STATES} blocks, which is {kept} with {self}")
    }

    /// Whether the endpoint has pruned the state that was the newest `age_ms` ago. False if the endpoint fails.
    pub(crate) async fn is_pruned_after(self, chain: &dyn Chain, age_ms: u64) -> bool {
        let head = chain.heads().borrow().block.number;
        // Clients keep the state of the genesis block.
        let Some(old) = header(chain, head.saturating_sub(self.blocks_for(age_ms)).max(1)).await else { return false };
        matches!(has_state(chain, old.block.hash).await, Ok(false))
    }

    /// Compares a bundle's manifest with the service manager, where one counts blocks and the other time. Other checks
    /// report an invalid manifest and a failing endpoint.
    pub async fn manifest_warnings(self, chain: &dyn Chain, service_manager: Address, bundle: &Bundle) -> Vec<String> {
        let mut warnings = Vec::new();
        let Ok(manifest) = Manifest::parse(bundle.manifest()) else { return warnings };
        let head = chain.heads().borrow().block.hash;
        if let Some(wait) = manifest.batch.and_then(|batch| batch.wait)
            && let Ok(Some(span)) = batch::max_span(chain, service_manager, head).await
        {
            warnings.extend(self.span_warning(span.into(), wait));
        }
        if let Some(state) = &manifest.state
            && let Ok(Some(seconds)) = probe(chain, service_manager, stepIntervalCall { isBehind: false }).await
        {
            warnings.extend(self.step_warning(state.blocks_per_step, seconds));
        }
        warnings
    }

    /// A span of 0 is a team's decision that stakes of later blocks never count.
    fn span_warning(self, span: u64, wait: Duration) -> Option<String> {
        let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
        (span > 0 && self.ms_of(span) < wait_ms).then(|| {
            format!(
                "the contract's `maxSpan()` lasts {} with {self}, so batches leave before batch.wait, which is {}: let it \
                 return at least {}, or lower batch.wait in avs.toml",
                self.text_of(span),
                rounded(wait_ms),
                self.blocks_for(wait_ms)
            )
        })
    }

    /// The highest interval is `NO_STEP` in `SharedState.sol`.
    fn step_warning(self, blocks_per_step: u64, interval_seconds: u64) -> Option<String> {
        let interval_ms = interval_seconds.checked_mul(1000)?;
        (self.ms_of(blocks_per_step) < interval_ms).then(|| {
            format!(
                "state.blocks-per-step lasts {} with {self}, but a step is due every {}, so extra steps cost gas: raise it \
                 above {} in avs.toml, or shorten the contract's `stepInterval`",
                self.text_of(blocks_per_step),
                rounded(interval_ms),
                self.blocks_for(interval_ms)
            )
        })
    }
}

impl fmt::Display for BlockTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "blocks of {}", rounded(self.0))
    }
}

async fn header(chain: &dyn Chain, number: u64) -> Option<Header> {
    chain.header_by_number(number).await.ok().flatten().filter(|header| header.block.number == number)
}

/// Formats milliseconds in the largest unit of which they hold two.
pub(crate) fn rounded(ms: u64) -> String {
    let units = [(3_600_000, "hours"), (60_000, "minutes"), (1000, "seconds")];
    let (length, unit) = units.into_iter().find(|(length, _)| ms >= 2 * length).unwrap_or((1, "ms"));
    format!("{} {unit}", ms.saturating_add(length / 2) / length)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: BlockTime = BlockTime(200);
    const ETHEREUM: BlockTime = BlockTime(12_000);

    #[test]
    fn only_a_steady_pace_is_a_block_time() {
        for (earlier, later, expected) in [
            (51, 51, Some(BASE)),
            (51, 52, Some(BASE)),
            (3072, 3072, Some(ETHEREUM)),
            // The block time has just changed.
            (512, 51, None),
            // Blocks that were mined at once.
            (0, 0, None),
            (1, 1, None),
            (u64::MAX, u64::MAX, None),
        ] {
            assert_eq!(BlockTime::of_samples(earlier, later), expected, "{earlier}, {later}");
        }
        assert_eq!([8453, 1, 31_337].map(BlockTime::of_network), [Some(BASE), Some(ETHEREUM), None]);
    }

    #[test]
    fn a_count_is_short_only_on_a_fast_chain_and_its_remedy_is_not() {
        assert!(ETHEREUM.short_counts(5, Expiry::Blocks(30)).is_empty());
        let remedies = BASE.short_counts(5, Expiry::Blocks(30)).into_iter().map(|count| count.setting);
        assert_eq!(remedies.collect::<Vec<_>>(), ["reassign-grace=50", "expiry=\"60s\""]);
        assert!(BASE.short_counts(50, Expiry::Ms(60_000)).is_empty());
    }

    #[test]
    fn a_span_must_cover_the_wait_unless_it_is_zero() {
        let warning = |span, seconds| BASE.span_warning(span, Duration::from_secs(seconds));
        assert_eq!([warning(64, 10), warning(0, 60), warning(300, 60)], [None, None, None]);
        assert!(warning(64, 60).unwrap().contains("at least 300"));
    }

    #[test]
    fn a_step_must_cover_its_interval() {
        assert!(BASE.step_warning(10_000, 3600).unwrap().contains("lasts 33 minutes"));
        let enough =
            [BASE.step_warning(100_000, 3600), BASE.step_warning(1, u64::MAX), ETHEREUM.step_warning(10_000, 3600)];
        assert_eq!(enough, [None, None, None]);
    }

    #[test]
    fn a_full_node_keeps_26_seconds_of_base() {
        assert!(BASE.full_node_history().ends_with("26 seconds with blocks of 200 ms"));
    }
}
