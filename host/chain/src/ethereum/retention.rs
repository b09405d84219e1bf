//! Finds out whether an endpoint still has the logs of old blocks. Some clients skip blocks whose receipts they have
//! pruned, so that those look like blocks without events.
//!
//! A header's bloom filter shows whether the block had logs. Clients prune the oldest blocks first, so one such block
//! vouches for all later ones.

use std::time::Duration;

use alloy::rpc::json_rpc::RpcError;
use alloy::transports::TransportError;
use alloy_primitives::U64;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::replies::{custom, is_busy};
use crate::Error;
use crate::error::PRUNED_HISTORY;

/// Every client keeps the receipts of this many blocks. reth's `--minimal` keeps no more.
const MIN_RETENTION_BLOCKS: u64 = 64;
/// Where to look for a block with logs, counted from the start of the range. On a busy chain, the first one has some.
const SAMPLE_OFFSETS: [u64; 9] = [0, 1, 2, 4, 16, 64, 256, 1_024, 4_096];
/// How much deeper a range may reach before a search that found no block with logs is repeated. It covers a rescan of the fastest chain.
const MAX_UNPROBED_BLOCKS: u64 = 640;
const KEPT_TTL: Duration = Duration::from_secs(600);
/// Short, because it may have been one of several servers behind the URL.
const PRUNED_TTL: Duration = Duration::from_secs(10);
/// How long a failing endpoint may delay the verdict of the others that logs are pruned.
const MAX_DOUBT: Duration = Duration::from_secs(300);

/// Times the wait for logs that some endpoints have pruned while the others fail. The wait is forgotten when the logs
/// are served, or when nobody has asked for twice [`MAX_DOUBT`].
#[derive(Default)]
pub(super) struct Doubt(Mutex<Option<Wait>>);

#[derive(Clone, Copy)]
struct Wait {
    block: u64,
    since: Duration,
    asked_at: Duration,
}

impl Doubt {
    /// Records a failed request for the logs from `block` on. Returns whether they now count as pruned.
    pub fn is_over(&self, block: u64, now: Duration) -> bool {
        let mut wait = self.0.lock();
        let current = wait.filter(|wait| now.saturating_sub(wait.asked_at) < MAX_DOUBT * 2);
        let since = current.map_or(now, |wait| wait.since);
        *wait = Some(Wait { block, since, asked_at: now });
        now.saturating_sub(since) >= MAX_DOUBT
    }

    /// Records a successful request. `from` is its first block, if it asked for logs.
    pub fn note_served(&self, from: Option<u64>) {
        self.0.lock().take_if(|wait| from.is_some_and(|from| from <= wait.block));
    }
}

/// Sends requests to one endpoint, without failover.
pub(super) trait Probe: Sync {
    fn ask(&self, method: &'static str, params: Value) -> BoxFuture<'_, Result<Value, TransportError>>;
}

/// What probes of one endpoint have shown, each with its expiry.
#[derive(Default)]
pub(super) struct Retention {
    /// It has logs this far behind the head. A depth stays true while the endpoint goes on pruning.
    kept_depth: Mutex<(u64, Duration)>,
    /// It lacks the logs up to this block.
    pruned_block: Mutex<(u64, Duration)>,
}

impl Retention {
    /// Whether the endpoint has the logs from block `from` on. True if none of the sampled blocks had logs.
    pub async fn reaches(
        &self,
        probe: &dyn Probe,
        from: u64,
        head: u64,
        now: Duration,
    ) -> Result<bool, TransportError> {
        let depth = head.saturating_sub(from);
        if let Some(known) = self.recall(from, depth, now) {
            return Ok(known);
        }
        // Look further back first, so that the verdict also covers later scans from the same block.
        let deeper = from.saturating_sub(depth);
        if matches!(has_logs(probe, deeper).await, Ok(Some(true))) {
            *self.kept_depth.lock() = (head - deeper, now.saturating_add(KEPT_TTL));
            return Ok(true);
        }
        // Without a block that had logs, another search is pointless until the range has moved.
        let mut kept = depth.saturating_add(depth.min(MAX_UNPROBED_BLOCKS));
        for offset in SAMPLE_OFFSETS {
            if offset + MIN_RETENTION_BLOCKS > depth {
                break;
            }
            match has_logs(probe, from + offset).await? {
                Some(true) => {
                    kept = depth;
                    break;
                }
                Some(false) => {
                    *self.pruned_block.lock() = (from + offset, now.saturating_add(PRUNED_TTL));
                    return Ok(false);
                }
                None => {}
            }
        }
        *self.kept_depth.lock() = (kept, now.saturating_add(KEPT_TTL));
        Ok(true)
    }

    fn recall(&self, from: u64, depth: u64, now: Duration) -> Option<bool> {
        let (pruned, pruned_until) = *self.pruned_block.lock();
        if now < pruned_until && from <= pruned {
            return Some(false);
        }
        let (kept, kept_until) = *self.kept_depth.lock();
        (depth < MIN_RETENTION_BLOCKS || (now < kept_until && depth <= kept)).then_some(true)
    }
}

/// Whether the endpoint has a block's logs. `None` if the block had none, its chain leaves blooms empty, or the
/// endpoint refuses every proof.
async fn has_logs(probe: &dyn Probe, number: u64) -> Result<Option<bool>, TransportError> {
    let number = U64::from(number);
    let block = probe.ask("eth_getBlockByNumber", json!([number, false])).await?;
    if block.is_null() {
        let head = probe.ask("eth_getBlockByNumber", json!(["latest", false])).await?;
        let height = head.get("number").and_then(|height| serde_json::from_value::<U64>(height.clone()).ok());
        if height.is_none_or(|height| height < number) {
            return Err(custom(Error::Unavailable(format!("it has not synced block {number} yet"))));
        }
        return Ok(Some(false));
    }
    let bloom = block.get("logsBloom").and_then(Value::as_str).unwrap_or_default();
    if bloom.trim_start_matches(['0', 'x']).is_empty() {
        return Ok(None);
    }
    // One receipt is the smallest proof, but geth keeps logs for longer than its index of transactions. Some providers
    // refuse a filter without an address.
    let proofs = [
        ("eth_getTransactionReceipt", json!([block.pointer("/transactions/0")])),
        ("eth_getLogs", json!([{ "fromBlock": number, "toBlock": number }])),
        ("eth_getBlockReceipts", json!([number])),
    ];
    let mut is_missing = false;
    let mut has_receipts = false;
    let mut verdict = Ok(None);
    for (method, params) in proofs {
        match probe.ask(method, params).await {
            Ok(proof) if proof.is_object() || proof.get(0).is_some() => match first_log(&proof) {
                Some(log) => return is_indexed(probe, number, log).await,
                None => has_receipts = true,
            },
            Ok(_) if method == "eth_getLogs" => is_missing = true,
            Ok(_) if method == "eth_getBlockReceipts" => verdict = verdict.and(Ok(Some(false))),
            Ok(_) => {}
            Err(RpcError::ErrorResp(refusal)) if refusal.code == PRUNED_HISTORY => is_missing = true,
            Err(RpcError::ErrorResp(refusal)) if !is_busy(refusal.code) => {}
            Err(error) => verdict = Err(error),
        }
    }
    if is_missing || has_receipts { Ok(Some(!is_missing)) } else { verdict }
}

/// Finds a log in a receipt, or in a list of logs or receipts.
fn first_log(proof: &Value) -> Option<&Value> {
    match proof {
        Value::Array(items) => items.iter().find_map(first_log),
        _ if proof.get("address").is_some() => Some(proof),
        _ => first_log(proof.get("logs")?),
    }
}

/// Whether a filtered query finds a log that the endpoint has. Erigon serves those queries from indexes that it prunes
/// separately, and has no error code for that.
async fn is_indexed(probe: &dyn Probe, number: U64, log: &Value) -> Result<Option<bool>, TransportError> {
    let topics = Vec::from_iter(log.pointer("/topics/0"));
    let filter = json!({ "fromBlock": number, "toBlock": number, "address": log.get("address"), "topics": topics });
    match probe.ask("eth_getLogs", json!([filter])).await {
        Ok(logs) => Ok(Some(logs.get(0).is_some())),
        Err(RpcError::ErrorResp(refusal)) if refusal.code == PRUNED_HISTORY => Ok(Some(false)),
        // A scan would be refused too, so it cannot miss events silently.
        Err(RpcError::ErrorResp(refusal)) if !is_busy(refusal.code) => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use alloy::rpc::json_rpc::ErrorPayload;
    use futures::FutureExt;

    use super::*;

    /// An endpoint without an index of transactions that has pruned the logs before this block. Even blocks have logs.
    struct PrunedBefore(u64);

    impl Probe for PrunedBefore {
        fn ask(&self, method: &'static str, params: Value) -> BoxFuture<'_, Result<Value, TransportError>> {
            let number = |value: &Value| serde_json::from_value::<U64>(value.clone()).unwrap().to::<u64>();
            let reply = match method {
                "eth_getBlockByNumber" if number(&params[0]).is_multiple_of(2) => json!({ "logsBloom": "0x0010" }),
                "eth_getBlockByNumber" => json!({ "logsBloom": "0x0000" }),
                "eth_getLogs" if number(&params[0]["fromBlock"]) >= self.0 => json!([{}]),
                "eth_getLogs" => json!([]),
                _ => Value::Null,
            };
            std::future::ready(Ok(reply)).boxed()
        }
    }

    #[test]
    fn verdicts_follow_an_endpoint_that_goes_on_pruning_and_expire() {
        let retention = Retention::default();
        let reaches = |first: u64, from: u64, head: u64, now: Duration| {
            retention.reaches(&PrunedBefore(first), from, head, now).now_or_never().unwrap().unwrap()
        };
        assert_eq!([900, 500, 497].map(|from| reaches(500, from, 1_000, Duration::ZERO)), [true, true, false]);
        assert!(!reaches(502, 500, 1_002, Duration::ZERO));
        assert_eq!([Duration::ZERO, PRUNED_TTL].map(|now| reaches(0, 500, 1_002, now)), [false, true]);
        assert_eq!([PRUNED_TTL, KEPT_TTL * 2].map(|now| reaches(900, 600, 1_002, now)), [true, false]);
    }

    /// A chain without logs. Counts the requests.
    #[derive(Default)]
    struct Quiet(Mutex<u32>);

    impl Probe for Quiet {
        fn ask(&self, _method: &'static str, _params: Value) -> BoxFuture<'_, Result<Value, TransportError>> {
            *self.0.lock() += 1;
            std::future::ready(Ok(json!({ "logsBloom": "0x0000" }))).boxed()
        }
    }

    #[test]
    fn a_growing_rescan_of_a_quiet_chain_is_rarely_probed() {
        let retention = Retention::default();
        let quiet = Quiet::default();
        for head in (1_000..1_500).step_by(10) {
            assert!(retention.reaches(&quiet, 1_000, head, Duration::ZERO).now_or_never().unwrap().unwrap());
        }
        assert!(*quiet.0.lock() <= 20, "{} requests", quiet.0.lock());
    }

    /// An endpoint that has all receipts, and says whether it also has the index for filtered queries.
    struct Indexed(bool);

    impl Probe for Indexed {
        fn ask(&self, method: &'static str, params: Value) -> BoxFuture<'_, Result<Value, TransportError>> {
            let is_filtered = params[0]["address"] == "0xaa" && params[0]["topics"] == json!(["0xbb"]);
            let reply = match method {
                "eth_getBlockByNumber" => json!({ "logsBloom": "0x0010" }),
                "eth_getLogs" if is_filtered && !self.0 => json!([]),
                "eth_getLogs" => json!([{ "address": "0xaa", "topics": ["0xbb"] }]),
                _ => json!({ "logs": [] }),
            };
            std::future::ready(Ok(reply)).boxed()
        }
    }

    #[test]
    fn logs_count_as_kept_only_if_a_filtered_query_finds_them() {
        for has_index in [true, false] {
            assert_eq!(has_logs(&Indexed(has_index), 1).now_or_never().unwrap().unwrap(), Some(has_index));
        }
    }

    /// The error codes for `eth_getLogs` (none for an empty reply) and for the other proofs.
    struct Refusing(Option<i64>, i64);

    impl Probe for Refusing {
        fn ask(&self, method: &'static str, _params: Value) -> BoxFuture<'_, Result<Value, TransportError>> {
            let refuse = |code| RpcError::ErrorResp(ErrorPayload { code, message: "no".into(), data: None });
            let reply = match (method, self.0) {
                ("eth_getBlockByNumber", _) => Ok(json!({ "logsBloom": "0x0010" })),
                ("eth_getLogs", None) => Ok(json!([])),
                ("eth_getLogs", Some(code)) => Err(refuse(code)),
                _ => Err(refuse(self.1)),
            };
            std::future::ready(reply).boxed()
        }
    }

    #[test]
    fn missing_logs_are_conclusive_and_refusals_are_not() {
        let verdict = |logs, others| has_logs(&Refusing(logs, others), 1).now_or_never().unwrap().ok();
        assert_eq!(verdict(None, -32603), Some(Some(false)));
        assert_eq!(verdict(Some(PRUNED_HISTORY), -32603), Some(Some(false)));
        assert_eq!(verdict(Some(-32601), -32601), Some(None));
        assert_eq!(verdict(Some(-32603), -32601), None);
    }

    #[test]
    fn a_failing_endpoint_delays_the_verdict_for_a_limited_time() {
        let doubt = Doubt::default();
        assert!(!doubt.is_over(10, Duration::ZERO));
        doubt.note_served(Some(11));
        assert!(doubt.is_over(10, MAX_DOUBT));
        doubt.note_served(Some(10));
        assert!(!doubt.is_over(10, MAX_DOUBT));
        assert!(!doubt.is_over(10, MAX_DOUBT * 3), "another outage");
    }
}
