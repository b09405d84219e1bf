//! Which blocks count as confirmed or final.

use std::time::Duration;

use eigenshift_chain::pace::Tolerance;
use eigenshift_chain::{Chain, Error};

/// How far a healthy endpoint may lag behind the others.
pub const MAX_ENDPOINT_LAG: Tolerance = Tolerance::new(MAX_ENDPOINT_LAG_BLOCKS, MAX_ENDPOINT_LAG_TIME);
pub const MAX_ENDPOINT_LAG_BLOCKS: u64 = 64;
pub const MAX_ENDPOINT_LAG_TIME: Duration = Duration::from_secs(60);

/// Depth at which a block counts as final on a chain that does not finalize blocks. Ethereum needs 64 to 96. It does not follow
/// the chain's pace, because leader and operators must agree on which blocks are confirmed. On a chain that is known to
/// finalize, [`Chain::finalized`] reports an outage instead, so this depth never applies there.
const ASSUMED_FINAL_DEPTH: u64 = 128;

/// Number of the latest block that no reorg is expected to replace.
pub async fn final_number(chain: &dyn Chain) -> Result<u64, Error> {
    let finalized = chain.finalized().await.map(|header| header.block.number);
    final_or_assumed(finalized, chain.heads().borrow().block.number)
}

fn final_or_assumed(finalized: Result<u64, Error>, head: u64) -> Result<u64, Error> {
    match finalized {
        Err(error) if lacks_finality(&error) => Ok(head.saturating_sub(ASSUMED_FINAL_DEPTH)),
        finalized => finalized,
    }
}

/// Whether a request for the `finalized` block failed because the endpoint has no such block. Some endpoints reply with null, others with
/// an error.
const fn lacks_finality(error: &Error) -> bool {
    matches!(error, Error::NotFinalized | Error::Refused { .. })
}

/// Number of the latest block with enough confirmations. If `confirmations` is not set, this is the latest finalized block. If the endpoint
/// reports no finalized block either, it is the block at depth [`ASSUMED_FINAL_DEPTH`]. None if no block has enough confirmations yet.
pub async fn number(chain: &dyn Chain, confirmations: Option<u64>) -> Result<Option<u64>, Error> {
    let finalized = async { chain.finalized().await.map(|header| header.block.number) };
    let head = async { chain.head().await.map(|header| header.block.number) };
    newest_confirmed(confirmations, finalized, head).await
}

/// Like [`number`], from the polled head. For loops that run again on a later block.
pub async fn polled_number(chain: &dyn Chain, confirmations: Option<u64>) -> Result<Option<u64>, Error> {
    let finalized = async { chain.finalized().await.map(|header| header.block.number) };
    let head = chain.heads().borrow().block.number;
    newest_confirmed(confirmations, finalized, async { Ok(head) }).await
}

/// The rule behind [`number`]. Awaits `finalized` and `head` only when needed, to save RPC requests.
async fn newest_confirmed(
    confirmations: Option<u64>,
    finalized: impl Future<Output = Result<u64, Error>>,
    head: impl Future<Output = Result<u64, Error>>,
) -> Result<Option<u64>, Error> {
    let depth = match confirmations {
        Some(blocks) => blocks,
        None => match finalized.await {
            Err(error) if lacks_finality(&error) => ASSUMED_FINAL_DEPTH,
            finalized => return finalized.map(Some),
        },
    };
    Ok(head.await?.checked_sub(depth))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn without_finality_128_blocks_count_as_final_but_not_after_any_error() {
        assert_eq!(final_or_assumed(Ok(990), 1000), Ok(990));
        assert_eq!([1000, 100].map(|head| final_or_assumed(Err(Error::NotFinalized), head)), [Ok(872), Ok(0)]);
        assert_eq!(final_or_assumed(Err(Error::NoTable), 1000), Err(Error::NoTable));
    }

    #[test]
    fn without_finality_a_block_is_confirmed_at_depth_128_but_not_during_an_outage() {
        let confirmed = |confirmations: Option<u64>, finalized: Result<u64, Error>, head: Result<u64, Error>| {
            newest_confirmed(confirmations, ready(finalized), ready(head)).now_or_never().unwrap()
        };
        let refused = || Error::Refused { code: -32_602, message: "unknown block tag".to_owned() };
        let outage = || Error::Unavailable("overloaded".to_owned());
        assert_eq!(confirmed(None, Ok(700), Ok(1000)), Ok(Some(700)));
        assert_eq!(confirmed(Some(3), Ok(700), Ok(1000)), Ok(Some(997)));
        assert_eq!(confirmed(None, Err(Error::NotFinalized), Ok(1000)), Ok(Some(872)));
        assert_eq!(confirmed(None, Err(refused()), Ok(1000)), Ok(Some(872)));
        assert_eq!(confirmed(None, Err(Error::NotFinalized), Ok(127)), Ok(None));
        assert_eq!(confirmed(None, Err(outage()), Ok(1000)), Err(outage()));
        assert_eq!(confirmed(None, Err(refused()), Err(refused())), Err(refused()), "it refuses every request");
    }
}
