//! Checks whether the endpoints keep what an old question needs: its logs, and any state that the plugin reads. Also checks the logs
//! that the next step needs, and whether nodes can count the contract's questions.

use eigenshift_chain::calls::try_call;
use eigenshift_chain::registry::history::has_state;
use eigenshift_chain::registry::table;
use eigenshift_chain::{Chain, Error, Header, LogFilter};
use eigenshift_ledger::Settings;
use eigenshift_types::avs_base::maxCallbackGasCall;
use eigenshift_types::{Address, B256, BlockRef, Registry};

use super::finding::Finding::{self, Failed, Note, Passed, Warning};
use super::finding::Report;
use crate::block_time::BlockTime;
use crate::operator::Operator;
use crate::steps::Steps;

/// Every supported endpoint serves the logs of this many blocks in one request.
const PROBE_BLOCKS: u64 = 10;

pub(super) async fn check(operator: &Operator, settings: Option<&Settings>, deadline_ms: u64, report: &mut Report) {
    let chain = &operator.chain;
    let head = *chain.heads().borrow();
    let mut findings = check_retention(chain, head, deadline_ms, "`rpc`").await;
    if let Some(settings) = settings {
        findings.extend(check_confirmed(chain, head, settings.confirmations).await);
    }
    findings.extend(describe_receipts(chain.receipt(B256::ZERO).await.err()));
    findings.extend(check_table(operator, head).await);
    findings.extend(check_checkpoint(chain, operator.avs.service_manager, head).await);
    for finding in findings {
        report.add(&format!("{} history", operator.avs.id), finding);
    }
    // Other checks report an endpoint that fails.
    if let Ok(None) = try_call(chain, operator.avs.service_manager, maxCallbackGasCall {}, head.block.hash).await {
        let note = "the service manager is not an AvsBase, so nodes cannot check it for overlooked questions";
        report.add(&format!("{} tally", operator.avs.id), Note(note.to_owned()));
    }
}

/// Probes the oldest block that can have an open question. `newest` is the last block whose events count, and `key` says where
/// the endpoints are configured.
pub(super) async fn check_retention(chain: &dyn Chain, newest: Header, deadline_ms: u64, key: &str) -> Vec<Finding> {
    let oldest = match first_since(chain, newest.timestamp.saturating_sub(deadline_ms / 1000), newest.block).await {
        Ok(oldest) => oldest,
        Err(error) => {
            return vec![Warning(format!("cannot read the blocks within the deadline: {error}; check {key}"))];
        }
    };
    let from = oldest.number;
    let logs = probe_logs(chain, from, newest).await;
    let state = has_state(chain, oldest.hash).await;
    let block_time = BlockTime::read(chain).await;
    describe(from, logs, state, key, block_time).into()
}

/// No event matches. `logs` fails instead of returning nothing if the endpoint has pruned the range.
async fn probe_logs(chain: &dyn Chain, from: u64, newest: Header) -> Result<(), Error> {
    let to = from.saturating_add(PROBE_BLOCKS - 1).min(newest.block.number);
    chain.logs(&LogFilter { address: Address::ZERO, topics0: vec![B256::ZERO], from, to }).await.map(drop)
}

/// `error` is the reply for an unknown transaction. Success shows only that the method is served, so it is no finding.
fn describe_receipts(error: Option<Error>) -> Option<Finding> {
    error.map(|error| {
        Warning(format!(
            "cannot read receipts, which the node needs for its transactions and for blocks with many events: add an \
             endpoint that serves `eth_getTransactionReceipt` to `rpc` ({error})"
        ))
    })
}

/// Probes the block at which the next step of shared state begins, which can be older than any open question.
async fn check_checkpoint(chain: &dyn Chain, contract: Address, head: Header) -> Option<Finding> {
    let steps = Steps::read(chain, contract).await.ok()??;
    let logs = probe_logs(chain, steps.next_block.min(head.block.number), head).await;
    Some(describe_checkpoint(steps.next_block, steps.interval_seconds.is_none(), logs))
}

fn describe_checkpoint(block: u64, is_idle: bool, logs: Result<(), Error>) -> Finding {
    const REMEDY: &str = "add an endpoint that keeps logs for longer to `rpc`";
    match logs {
        Ok(()) => Passed(format!("the endpoint has the logs of block {block}, the shared map's checkpoint")),
        Err(error) if is_idle => Warning(format!(
            "cannot read the logs of block {block}, the shared map's checkpoint. No step is due now, but the next one may \
             need them: {REMEDY} ({error})"
        )),
        Err(error) => Failed(format!(
            "cannot read the logs of block {block}, the shared map's checkpoint, so this node signs no step: {REMEDY} ({error})"
        )),
    }
}

fn describe(
    block: u64,
    logs: Result<(), Error>,
    state: Result<bool, Error>,
    key: &str,
    block_time: Option<BlockTime>,
) -> [Finding; 2] {
    let kept = block_time.map_or_else(String::new, |time| format!(": {}", time.full_node_history()));
    let logs = match logs {
        Ok(()) => Passed(format!("the endpoint has the logs of block {block}, the oldest within the deadline")),
        Err(error) => Warning(format!(
            "cannot read the logs of block {block}, which is within the deadline, so a long outage would stall questions: \
             add an endpoint that keeps logs for longer to {key} ({error})"
        )),
    };
    let state = match state {
        Ok(true) => Passed(format!("the endpoint has the state of block {block}")),
        Ok(false) => Note(format!(
            "the state of block {block} is pruned, and the node does not need it. If the plugin calls contracts at a \
             question's block, add an archive endpoint to {key}, or old questions get no answer{kept}"
        )),
        Err(error) => Warning(format!("cannot probe the state of block {block}: {error}")),
    };
    [logs, state]
}

/// Returns the first block after the genesis block whose timestamp is at least `time`. The search ends at `high`.
async fn first_since(chain: &dyn Chain, time: u64, mut high: BlockRef) -> Result<BlockRef, Error> {
    let mut low = 1;
    while low < high.number {
        let middle = low + (high.number - low) / 2;
        match chain.header_by_number(middle).await? {
            Some(header) if header.block.number == middle && header.timestamp >= time => high = header.block,
            _ => low = middle + 1,
        }
    }
    Ok(high)
}

/// Warns if a question's state is already pruned when the question is confirmed.
async fn check_confirmed(chain: &dyn Chain, head: Header, confirmations: Option<u64>) -> Option<Finding> {
    let confirmed = match confirmations {
        Some(depth) => chain.header_by_number(head.block.number.checked_sub(depth)?).await.ok()??,
        None => chain.finalized().await.ok()?,
    };
    let BlockRef { number, hash } = confirmed.block;
    let is_pruned = !has_state(chain, hash).await.ok()?;
    is_pruned.then(|| {
        Warning(format!(
            "the state of the newest confirmed block, {number}, is already pruned. A plugin that calls contracts at a \
             question's block answers nothing, and a waiting question that others answer stays open until its \
             deadline: add an archive endpoint to `rpc`, or lower `confirmations`"
        ))
    })
}

/// Checks whether a node that has not stored the current BN254 table can read its operators.
async fn check_table(operator: &Operator, head: Header) -> Option<Finding> {
    let Registry::OperatorSet(set) = operator.avs.registry() else { return None };
    let newest = table::newest(&operator.chain, &set, head.block.hash).await.ok()??;
    let block = newest.source_block;
    if let Some(header) = operator.source.header_by_number(block).await.ok()?
        && has_state(&operator.source, header.block.hash).await.ok()?
    {
        return None;
    }
    Some(match table::operators(&operator.source, &set, &newest).await {
        Ok(_) => Note(format!(
            "the state of the operator table's source block {block} is pruned. The node stores each table, but one \
             that it misses needs an archive endpoint in `source-rpc` once stakes have changed"
        )),
        Err(error) => Warning(format!("the node can sign only if it has stored the current operator table: {error}")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pruned_checkpoint_fails_unless_the_contract_is_idle() {
        let pruned = || Err(Error::Unavailable("pruned".to_owned()));
        assert!(matches!(describe_checkpoint(5, false, Ok(())), Passed(_)));
        assert!(matches!(describe_checkpoint(5, false, pruned()), Failed(_)));
        assert!(matches!(describe_checkpoint(5, true, pruned()), Warning(_)));
    }

    #[test]
    fn an_endpoint_without_receipts_is_a_warning() {
        assert_eq!(describe_receipts(None), None);
        let refused = Error::Refused { code: -32601, message: "method not found".to_owned() };
        assert!(matches!(describe_receipts(Some(refused)), Some(Warning(_))));
    }

    #[test]
    fn pruned_state_is_a_note_and_pruned_logs_are_a_warning() {
        assert!(matches!(describe(5, Ok(()), Ok(true), "`rpc`", None), [Passed(_), Passed(_)]));
        let pruned = Error::Unavailable("pruned".to_owned());
        let findings = describe(5, Err(pruned), Ok(false), "`rpc`", BlockTime::of_network(8453));
        assert!(matches!(findings, [Warning(_), Note(note)] if note.contains("26 seconds")));
    }
}
