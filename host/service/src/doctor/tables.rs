//! Checks that operator tables arrive, and that the former operators of an EigenLayer operator set lose their signing power.

use alloy_sol_types::sol;
use eigenshift_chain::registry::{table, transport};
use eigenshift_chain::{Chain, Error};
use eigenshift_types::{TableRegistry, duration};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use crate::operator::Operator;
use crate::probe::probe;

sol! {
    function allocationManager() returns (address);
    function DEALLOCATION_DELAY() returns (uint32);

    function registry() returns (address);
    function verifier() returns (address);
    function notedTableAt(uint32 blockNumber) returns (uint32);
}

/// EigenLayer's core contracts run on Ethereum and its test networks, and count their delays in blocks.
const SOURCE_BLOCK_SECONDS: u64 = 12;

const STALENESS_FIX: &str =
    "ask the AVS's team to change it with `CrossChainRegistry.setOperatorSetConfig`, to nine days on Ethereum";

/// Returns no findings for a registry without operator tables.
pub(super) async fn check(operator: &Operator) -> Vec<Finding> {
    let Some(set) = operator.avs.registry().tables() else { return Vec::new() };
    let unreadable = |error: Error| Some(Warning(format!("cannot check the operator tables: {error}")));
    let staleness = check_staleness(operator, &set).await.unwrap_or_else(unreadable);
    let arrival = check_transport(operator, &set).await.unwrap_or_else(unreadable);
    let checker = check_checker(operator, &set).await.map_or_else(unreadable, Some);
    [staleness, arrival, checker].into_iter().flatten().collect()
}

/// `None` if tables have no schedule, as on a local chain.
async fn check_transport(operator: &Operator, set: &TableRegistry) -> Result<Option<Finding>, Error> {
    let Some(cadence) = transport::cadence(&operator.source, set.registry).await? else { return Ok(None) };
    let root_age = transport::root_age(&operator.chain, set.verifier).await?;
    let head = operator.chain.head().await?;
    let table = table::newest(&operator.chain, set, head.block.hash).await?;
    let table_age = table.map(|table| head.timestamp.saturating_sub(u64::from(table.time)));
    Ok(Some(judge_transport(root_age, table_age, cadence)))
}

/// All arguments are in seconds.
fn judge_transport(root_age: u64, table_age: Option<u64>, cadence: u32) -> Finding {
    let schedule = format!("tables are due every {}", duration::text(u64::from(cadence) * 1000));
    let hours = root_age / 3600;
    if transport::is_overdue(root_age, cadence) {
        Warning(format!(
            "EigenLayer has transported nothing to this chain for {hours}h, but {schedule}. Answers stop when the \
             newest table is stale: tell the AVS's team, which must ask Eigen Labs"
        ))
    } else if table_age.is_some_and(|age| transport::is_overdue(age, cadence)) {
        Warning(format!(
            "EigenLayer signed tables {hours}h ago, but this set's has not arrived: run `eigenshift operator update-table`"
        ))
    } else {
        Passed(format!("EigenLayer's last transport to this chain was {hours}h ago, and {schedule}"))
    }
}

/// `None` if there is no table yet, which the check of the operator's stake reports.
async fn check_staleness(operator: &Operator, set: &TableRegistry) -> Result<Option<Finding>, Error> {
    let head = operator.chain.head().await?.block.hash;
    let Some(table) = table::newest(&operator.chain, set, head).await? else { return Ok(None) };
    let unknown = || Error::Malformed("the registry names no allocation manager with a deallocation delay".to_owned());
    let manager = probe(&operator.source, set.registry, allocationManagerCall {}).await?.ok_or_else(unknown)?;
    let delay_blocks = probe(&operator.source, manager, DEALLOCATION_DELAYCall {}).await?.ok_or_else(unknown)?;
    let cadence = transport::cadence(&operator.source, set.registry).await?;
    Ok(Some(judge_staleness(table.max_staleness, delay_blocks, cadence)))
}

fn judge_staleness(staleness_seconds: u32, delay_blocks: u32, cadence_seconds: Option<u32>) -> Finding {
    let staleness_ms = u64::from(staleness_seconds) * 1000;
    let delay_ms = u64::from(delay_blocks) * SOURCE_BLOCK_SECONDS * 1000;
    let [staleness, delay] = [staleness_ms, delay_ms].map(duration::text);
    if staleness_ms == 0 {
        Failed(format!(
            "maxStalenessPeriod is 0, so an operator table stays valid after its stake is withdrawn: {STALENESS_FIX}"
        ))
    } else if cadence_seconds.is_some_and(|seconds| u64::from(seconds) * 1000 >= delay_ms) {
        Note(format!(
            "stake can leave after {delay}, before the next scheduled table, as on test networks: no maxStalenessPeriod \
             prevents that"
        ))
    } else if staleness_ms >= delay_ms {
        Warning(format!("maxStalenessPeriod is {staleness}, but stake can leave after {delay}: {STALENESS_FIX}"))
    } else {
        Passed(format!("operator tables expire after {staleness}, within the deallocation delay of {delay}"))
    }
}

/// No setting names the checker. This project's contracts return it from `registry()`.
async fn check_checker(operator: &Operator, set: &TableRegistry) -> Result<Finding, Error> {
    let chain = &operator.chain;
    let unknown = Note("the service manager's `registry()` names no table checker, so it is unknown whether it refuses superseded tables".to_owned());
    let Some(checker) = probe(chain, operator.avs.service_manager, registryCall {}).await? else { return Ok(unknown) };
    if probe(chain, checker, verifierCall {}).await? != Some(set.verifier) {
        return Ok(unknown);
    }
    Ok(match probe(chain, checker, notedTableAtCall { blockNumber: 0 }).await? {
        Some(_) => Passed(format!("the checker {checker} refuses superseded operator tables")),
        None => Warning(format!(
            "the checker {checker} has no noteTable, so ejected operators can answer new questions until their table \
             is stale: ask the AVS's team to redeploy it, as SECURITY.md describes"
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: u32 = 7 * 86_400;

    #[test]
    fn tables_must_expire_before_their_stake_can_leave() {
        const DELAY_BLOCKS: u32 = 100_800;
        const DELAY_SECONDS: u32 = 14 * 86_400;
        assert!(
            matches!(judge_staleness(0, DELAY_BLOCKS, Some(WEEK)), Failed(text) if text.contains("maxStalenessPeriod"))
        );
        assert!(matches!(judge_staleness(DELAY_SECONDS - 1, DELAY_BLOCKS, Some(WEEK)), Passed(_)));
        assert!(matches!(judge_staleness(DELAY_SECONDS, DELAY_BLOCKS, Some(WEEK)), Warning(_)));
        assert!(matches!(judge_staleness(u32::MAX, u32::MAX, None), Passed(_)));
    }

    #[test]
    fn a_network_without_a_safe_staleness_gets_no_warning() {
        assert!(matches!(judge_staleness(9 * 86_400, 50, Some(86_400)), Note(_)));
        assert!(matches!(judge_staleness(0, 50, Some(86_400)), Failed(_)));
    }

    #[test]
    fn a_stopped_transport_is_told_from_a_table_that_was_left_out() {
        let late = 8 * 86_400;
        assert!(matches!(judge_transport(late, None, WEEK), Warning(text) if text.contains("Eigen Labs")));
        assert!(matches!(judge_transport(60, Some(late), WEEK), Warning(text) if text.contains("update-table")));
        assert!(matches!(judge_transport(60, Some(WEEK.into()), WEEK), Passed(_)));
    }
}
