//! Finds where the blocks end whose logs an endpoint has pruned.

use eigenshift_chain::Error;

/// Finds the last pruned block from `pruned` to `to`, by bisection. `read` returns none for a pruned block.
///
/// Also returns what was read from the next block on: a second request might find that block pruned too.
pub(crate) async fn find_end<T, F: Future<Output = Result<Option<T>, Error>>>(
    mut pruned: u64,
    mut to: u64,
    read: impl Fn(u64) -> F,
) -> Result<(u64, Option<T>), Error> {
    let mut following = None;
    while pruned < to {
        let middle = pruned + (to - pruned).div_ceil(2);
        match read(middle).await? {
            Some(found) => {
                following = Some(found);
                to = middle - 1;
            }
            None => pruned = middle,
        }
    }
    Ok((pruned, following))
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_scan_resumes_at_the_first_block_that_has_its_logs() {
        for last_pruned in 10..=40 {
            let read = |block: u64| ready(Ok((block > last_pruned).then_some(block)));
            let expected = (last_pruned, (last_pruned < 40).then_some(last_pruned + 1));
            assert_eq!(find_end(10, 40, read).now_or_never(), Some(Ok(expected)));
        }
    }
}
