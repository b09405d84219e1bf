//! Checks that the former operators of an EigenLayer operator set lose their signing power.

use alloy_sol_types::sol;
use eigenshift_chain::registry::table;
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
    let checker = check_checker(operator, &set).await.map_or_else(unreadable, Some);
    staleness.into_iter().chain(checker).collect()
}

/// `None` if there is no table yet, which the check of the operator's stake reports.
async fn check_staleness(operator: &Operator, set: &TableRegistry) -> Result<Option<Finding>, Error> {
    let head = operator.chain.head().await?.block.hash;
    let Some(table) = table::newest(&operator.chain, set, head).await? else { return Ok(None) };
    let unknown = || Error::Malformed("the registry names no allocation manager with a deallocation delay".to_owned());
    let manager = probe(&operator.source, set.registry, allocationManagerCall {}).await?.ok_or_else(unknown)?;
    let delay_blocks = probe(&operator.source, manager, DEALLOCATION_DELAYCall {}).await?.ok_or_else(unknown)?;
    Ok(Some(judge_staleness(table.max_staleness, delay_blocks)))
}

fn judge_staleness(staleness_seconds: u32, delay_blocks: u32) -> Finding {
    let staleness_ms = u64::from(staleness_seconds) * 1000;
    let delay_ms = u64::from(delay_blocks) * SOURCE_BLOCK_SECONDS * 1000;
    let [staleness, delay] = [staleness_ms, delay_ms].map(duration::text);
    if staleness_ms == 0 {
        Failed(format!(
            "maxStalenessPeriod is 0, so an operator table stays valid after its stake is withdrawn: {STALENESS_FIX}"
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

    #[test]
    fn tables_must_expire_before_their_stake_can_leave() {
        const DELAY_BLOCKS: u32 = 100_800;
        const DELAY_SECONDS: u32 = 14 * 86_400;
        assert!(matches!(judge_staleness(0, DELAY_BLOCKS), Failed(text) if text.contains("maxStalenessPeriod")));
        assert!(matches!(judge_staleness(DELAY_SECONDS - 1, DELAY_BLOCKS), Passed(_)));
        assert!(matches!(judge_staleness(DELAY_SECONDS, DELAY_BLOCKS), Warning(_)));
        assert!(matches!(judge_staleness(u32::MAX, u32::MAX), Passed(_)));
    }
}
