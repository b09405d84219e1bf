//! Which blocks of the AVS's chain this node relies on.

use eigenshift_chain::{Chain, Error};
use eigenshift_types::BlockRef;

use crate::desk::Desk;

/// How many blocks a working endpoint may be behind the others.
pub(crate) const MOST_BEHIND: u64 = 64;

/// Depth at which a block counts as final on a chain that does not finalize blocks. Ethereum needs 64 to 96.
const ASSUMED_FINAL: u64 = 128;

/// Number of the newest block that no reorganisation is expected to replace.
pub(crate) async fn final_number(chain: &dyn Chain) -> Result<u64, Error> {
    let finalized = chain.finalized().await.map(|header| header.block.number);
    final_or_assumed(finalized, chain.heads().borrow().block.number)
}

fn final_or_assumed(finalized: Result<u64, Error>, head: u64) -> Result<u64, Error> {
    match finalized {
        // Some endpoints answer with an error when there is no final block.
        Err(Error::NotFinalized | Error::Refused { .. }) => Ok(head.saturating_sub(ASSUMED_FINAL)),
        finalized => finalized,
    }
}

/// Whether a block has enough confirmations and is still canonical.
pub(crate) async fn is_confirmed(desk: &Desk, block: BlockRef) -> Result<bool, Error> {
    let newest = confirmed_number(desk).await?;
    Ok(newest.is_some_and(|newest| newest >= block.number) && desk.chain.is_canonical(block).await?)
}

/// Number of the newest block with enough confirmations. Without the setting `confirmations`, the newest finalized
/// block. None if there is no such block yet.
pub(crate) async fn confirmed_number(desk: &Desk) -> Result<Option<u64>, Error> {
    match desk.setting(|settings| settings.confirmations) {
        Some(blocks) => Ok(desk.chain.head().await?.block.number.checked_sub(blocks)),
        None => match desk.chain.finalized().await {
            Ok(header) => Ok(Some(header.block.number)),
            Err(Error::NotFinalized) => Ok(None),
            Err(error) => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_finality_128_blocks_count_as_final_but_not_after_any_error() {
        assert_eq!(final_or_assumed(Ok(990), 1000), Ok(990));
        assert_eq!([1000, 100].map(|head| final_or_assumed(Err(Error::NotFinalized), head)), [Ok(872), Ok(0)]);
        assert_eq!(final_or_assumed(Err(Error::NoTable), 1000), Err(Error::NoTable));
    }
}
