//! Converts a time to blocks for checks that must not wait until the pace is measured, because they blame or reject.

use std::time::Duration;

use eigenshift_chain::pace::Pace;
use eigenshift_chain::{Chain, Error, Header};

/// The block rate is averaged over this many blocks, because timestamps have whole seconds.
const SAMPLE_BLOCKS: u64 = 256;

/// How many blocks the chain produces in `time`. While [`Chain::pace`] is unknown, reads one header before `head`.
pub async fn blocks_in(chain: &dyn Chain, head: Header, time: Duration) -> Result<u64, Error> {
    if let Some(pace) = chain.pace() {
        return Ok(pace.blocks_in(time));
    }
    let earlier = chain.header_by_number(head.block.number.saturating_sub(SAMPLE_BLOCKS)).await?;
    Ok(earlier.map_or(0, |earlier| Pace::between(earlier, head).blocks_in(time)))
}
