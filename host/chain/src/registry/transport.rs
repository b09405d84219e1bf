//! Follows EigenLayer's transport of operator tables: which tables have arrived, and whether the next one is overdue.
//!
//! EigenLayer transports tables on a schedule, and also after each registration, deregistration and slashing.

use std::collections::BTreeSet;

use alloy_primitives::{Address, U256};
use eigenshift_types::TableRegistry;

use super::changes::{Changes, Subject};
use super::table::{self, Table};
use super::{operator_set as abi, read};
use crate::{Chain, Error, Header};

/// A shorter cadence is that of a local deployment, whose tables are transported on demand.
const MIN_CADENCE_SECONDS: u32 = 3600;
/// A table may be late by an eighth of the cadence. The alert `EigenShiftTablesStopped` has the same rule.
const GRACE_DIVISOR: u64 = 8;
const FIRST_DEPTH_BLOCKS: u64 = 64;
/// More than three hours with five blocks a second.
const MAX_DEPTH_BLOCKS: u64 = 65_536;
/// The most tables that one search returns.
const MAX_TABLES: usize = 128;

/// Returns the seconds between scheduled tables, or `None` without a schedule. `registry` is the `CrossChainRegistry`.
#[eigenshift_env::boxed]
pub async fn cadence(source: &dyn Chain, registry: Address) -> Result<Option<u32>, Error> {
    let at = source.head().await?.block.hash;
    let seconds = read(source, registry, &abi::getTableUpdateCadenceCall {}, at).await?;
    Ok((seconds >= MIN_CADENCE_SECONDS).then_some(seconds))
}

/// Returns the age of the newest global root on the verifier's chain, in seconds. No set has a newer table there.
#[eigenshift_env::boxed]
pub async fn root_age(chain: &dyn Chain, verifier: Address) -> Result<u64, Error> {
    let head = chain.head().await?;
    let updater = read(chain, verifier, &abi::operatorTableUpdaterCall {}, head.block.hash).await?;
    let time = read(chain, updater, &abi::getLatestReferenceTimestampCall {}, head.block.hash).await?;
    Ok(head.timestamp.saturating_sub(u64::from(time)))
}

/// Returns whether a table or global root of this age should have been replaced.
#[must_use]
pub fn is_overdue(age_seconds: u64, cadence_seconds: u32) -> bool {
    let cadence = u64::from(cadence_seconds);
    age_seconds > cadence + cadence / GRACE_DIVISOR
}

/// Returns the tables whose reference timestamps lie strictly between `after` and `newest`, oldest first. `newest` is
/// that of the newest table at `head`. Omits empty tables, and those whose events are pruned.
#[eigenshift_env::boxed]
pub async fn tables_between(
    chain: &dyn Chain,
    set: &TableRegistry,
    after: u64,
    newest: u32,
    head: &Header,
) -> Result<Vec<Table>, Error> {
    if u64::from(newest) <= after {
        return Ok(Vec::new());
    }
    // No table arrives before its reference timestamp.
    let start = block_before(chain, head, after).await?;
    let mut cache = None;
    let failure = Changes::cover(&mut cache, chain, Subject::Tables(*set), start, head.block).await.err();
    // The search runs backwards, and keeps what it has found.
    if let Some(error) = failure.filter(|error| !error.is_pruned_logs()) {
        return Err(error);
    }
    let mut times = BTreeSet::new();
    for time in cache.map(|changes| changes.after(start)).unwrap_or_default() {
        times.insert(U256::from_be_bytes(time.0).saturating_to::<u32>());
    }
    if !times.contains(&newest) {
        return Err(Error::Unavailable(format!("the endpoint omits the event of the operator table {newest}")));
    }
    times.retain(|time| u64::from(*time) > after && *time < newest);
    let excess = times.len().saturating_sub(MAX_TABLES);
    let mut tables = Vec::new();
    for time in times.into_iter().skip(excess) {
        tables.extend(table::of_time(chain, set, time, head.block.hash).await?);
    }
    Ok(tables)
}

/// Returns the number of a block that is not later than `time`, or of the deepest block that is searched.
async fn block_before(chain: &dyn Chain, head: &Header, time: u64) -> Result<u64, Error> {
    let mut depth = FIRST_DEPTH_BLOCKS;
    loop {
        let number = head.block.number.saturating_sub(depth);
        if number == 0
            || depth >= MAX_DEPTH_BLOCKS
            || chain.header_by_number(number).await?.is_none_or(|header| header.timestamp <= time)
        {
            return Ok(number);
        }
        depth *= 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_weekly_table_is_overdue_after_21_more_hours() {
        let limit = (7 * 24 + 21) * 3600;
        assert_eq!([0, limit, limit + 1].map(|age| is_overdue(age, 7 * 86_400)), [false, false, true]);
        assert!(is_overdue(u64::MAX, u32::MAX));
    }
}
