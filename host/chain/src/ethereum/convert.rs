//! Validates an endpoint's replies and converts them to this crate's types.

use alloy::network::AnyReceiptEnvelope;
use alloy::rpc::json_rpc::{ErrorPayload, RpcError};
use alloy::rpc::types::{Block, Log as RpcLog, TransactionReceipt};
use alloy::transports::TransportError;
use alloy_primitives::{B256, Bytes, U256};
use eigenshift_types::{BlockRef, EventLog};
use serde::Deserialize;
use serde_json::Value;

use super::replies::{exchange_error, is_busy};
use super::scans::Query;
use crate::{Error, Header, Receipt};

/// JSON-RPC code of a revert (geth, anvil, reth, Erigon, Besu).
const REVERTED: i64 = 3;

/// Converts the error of a request that runs no contract.
pub(super) fn request_error(error: TransportError) -> Error {
    match error {
        RpcError::ErrorResp(payload) => refused(&payload),
        RpcError::Transport(kind) => exchange_error(kind),
        RpcError::DeserError { err, .. } => not_json_rpc(&err),
        RpcError::NullResp => Error::malformed("the result is null"),
        other => Error::malformed(other),
    }
}

/// Leaves out the body, which may be long.
pub(super) fn not_json_rpc(error: &serde_json::Error) -> Error {
    tracing::debug!("cannot parse a reply: {error}");
    Error::malformed("it is not valid JSON-RPC, so the URL or its access key may be wrong")
}

/// Converts the error of a simulated call. The error is a revert if it has the JSON-RPC code for reverts, or revert data.
pub(super) fn simulation_error(error: TransportError) -> Error {
    let RpcError::ErrorResp(payload) = error else {
        return request_error(error);
    };
    reverted(&payload).map_or_else(|| refused(&payload), Error::Reverted)
}

/// Returns the revert data if the error is a revert.
fn reverted(payload: &ErrorPayload) -> Option<Bytes> {
    let data = payload.data.as_ref().and_then(|data| serde_json::from_str(data.get()).ok());
    let data = data.as_ref().and_then(|data| revert_data(data, 4));
    data.or_else(|| (payload.code == REVERTED).then(Bytes::new))
}

pub(super) fn is_revert(payload: &ErrorPayload) -> bool {
    reverted(payload).is_some()
}

fn refused(payload: &ErrorPayload) -> Error {
    if is_busy(payload.code) {
        return Error::Unavailable(crate::error::sanitize_message(&format!(
            "code {}: {}",
            payload.code, payload.message
        )));
    }
    Error::refused(payload.code, &payload.message)
}

/// Finds the revert data in an error. Most nodes return it as a hex string, which Nethermind prefixes with `Reverted`. Some providers nest
/// it in objects: this function descends at most `depth` levels.
fn revert_data(value: &Value, depth: u8) -> Option<Bytes> {
    match value {
        Value::String(text) => text.strip_prefix("Reverted ").unwrap_or(text).strip_prefix("0x")?.parse().ok(),
        Value::Object(fields) => revert_data(fields.get("data")?, depth.checked_sub(1)?),
        _ => None,
    }
}

pub(super) fn header(block: &Block) -> Header {
    let header = &block.header;
    Header {
        block: BlockRef { number: header.inner.number, hash: header.hash },
        parent: header.inner.parent_hash,
        timestamp: header.inner.timestamp,
    }
}

pub(super) fn log(log: RpcLog) -> Result<EventLog, Error> {
    let (Some(number), Some(hash), Some(tx), Some(index)) =
        (log.block_number, log.block_hash, log.transaction_hash, log.log_index)
    else {
        return Err(Error::malformed("a log has no block, transaction or index"));
    };
    let index = u32::try_from(index).map_err(|_| Error::malformed("a log's index is above 2^32"))?;
    let (topics, data) = log.inner.data.split();
    Ok(EventLog { address: log.inner.address, topics, data, block: BlockRef { number, hash }, tx, index })
}

/// Sorts the logs of one reply, and drops repeated and removed ones. The error says what the endpoint has done wrong.
pub(super) fn logs(reply: Vec<RpcLog>, filter: &Query) -> Result<Vec<EventLog>, String> {
    let mut logs = Vec::with_capacity(reply.len());
    for entry in reply.into_iter().filter(|entry| !entry.removed) {
        let transaction = entry.transaction_index;
        let log = log(entry).ok().filter(|log| filter.matches(log));
        logs.push((transaction, log.ok_or("returned a log that does not match the request")?));
    }
    logs.sort_by_key(|(_, log)| (log.block.number, log.index));
    logs.dedup();
    for ((earlier, first), (later, second)) in logs.iter().zip(logs.iter().skip(1)) {
        let number = first.block.number;
        if number == second.block.number
            && (first.block != second.block || first.index == second.index || earlier > later)
        {
            return Err(format!("returned logs of block {number} with conflicting positions or hashes"));
        }
    }
    Ok(logs.into_iter().map(|(_, log)| log).collect())
}

/// A receipt of any transaction type, with the fields that rollups of the OP stack add.
#[derive(Debug, Deserialize)]
pub(super) struct RpcReceipt {
    #[serde(flatten)]
    receipt: TransactionReceipt<AnyReceiptEnvelope<RpcLog>>,
    /// The L1 data fee in wei, paid in addition to gas.
    #[serde(rename = "l1Fee")]
    l1_fee: Option<U256>,
    /// The rollup operator's fee per gas: in millionths of a wei since Isthmus, in hundreds of wei since Jovian.
    #[serde(rename = "operatorFeeScalar")]
    operator_fee_scalar: Option<U256>,
    /// The rollup operator's fee per transaction, in wei.
    #[serde(rename = "operatorFeeConstant")]
    operator_fee_constant: Option<U256>,
    /// Present since the Jovian upgrade. It selects the unit of `operator_fee_scalar`.
    #[serde(rename = "daFootprintGasScalar")]
    da_footprint: Option<U256>,
}

/// Converts a receipt. Returns `None` if the transaction is not in a block.
pub(super) fn receipt(tx: B256, reply: RpcReceipt) -> Result<Option<Receipt>, Error> {
    let RpcReceipt { receipt: reply, l1_fee, operator_fee_scalar, operator_fee_constant, da_footprint } = reply;
    if reply.transaction_hash != tx {
        return Err(Error::malformed("the receipt is for another transaction"));
    }
    // A rollup's preconfirmation has a block hash of zero.
    let (Some(number), Some(hash)) = (reply.block_number, reply.block_hash.filter(|hash| !hash.is_zero())) else {
        return Ok(None);
    };
    let success = reply.inner.status();
    let contract = reply.contract_address;
    let logs = reply.inner.logs().iter().cloned().map(log).collect::<Result<Vec<_>, _>>()?;
    let gas = U256::from(reply.gas_used).saturating_mul(U256::from(reply.effective_gas_price));
    let by_gas = U256::from(reply.gas_used).saturating_mul(operator_fee_scalar.unwrap_or_default());
    let by_gas = match da_footprint {
        Some(_) => by_gas.saturating_mul(U256::from(100)),
        None => by_gas / U256::from(1_000_000),
    };
    let others = [l1_fee.unwrap_or_default(), by_gas, operator_fee_constant.unwrap_or_default()];
    let fee = others.into_iter().fold(gas, U256::saturating_add);
    let block = BlockRef { number, hash };
    let contract = contract.filter(|_| success);
    Ok(Some(Receipt { tx, block, success, contract, fee, logs }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn convert_error(error: &str) -> Error {
        simulation_error(RpcError::ErrorResp(serde_json::from_str(error).unwrap()))
    }

    #[test]
    fn a_revert_is_recognised_by_code_or_data_not_by_text() {
        let reverted = Error::Reverted(Bytes::from_static(&[0xab, 0xcd]));
        for error in [
            r#"{"code":3,"message":"whatever","data":"0xabcd"}"#,
            r#"{"code":-32015,"message":"VM execution error.","data":"Reverted 0xabcd"}"#,
            r#"{"code":-32000,"message":"m","data":{"data":"0xabcd"}}"#,
            r#"{"code":-32000,"message":"m","data":{"message":"x","data":{"data":"0xabcd"}}}"#,
        ] {
            assert_eq!(convert_error(error), reverted, "{error}");
        }
        assert_eq!(convert_error(r#"{"code":3,"message":""}"#), Error::Reverted(Bytes::new()));
        let other = convert_error(r#"{"code":-32000,"message":"execution reverted"}"#);
        assert_eq!(other, Error::Refused { code: -32000, message: "execution reverted".to_owned() });
    }

    #[test]
    fn errors_of_a_busy_endpoint_are_transient_and_refusals_are_not() {
        assert!(convert_error(r#"{"code":-32005,"message":"limit exceeded"}"#).is_transient());
        assert!(convert_error(r#"{"code":429,"message":"slow down"}"#).is_transient());
        assert!(!convert_error(r#"{"code":-32602,"message":"invalid params"}"#).is_transient());
    }

    #[test]
    fn deeply_nested_revert_data_and_long_messages_are_bounded() {
        let nested = (0..100).fold("\"0xab\"".to_owned(), |inner, _| format!("{{\"data\":{inner}}}"));
        let reply = convert_error(&format!("{{\"code\":-1,\"message\":\"{}\",\"data\":{nested}}}", "x".repeat(10_000)));
        assert_eq!(reply, Error::Refused { code: -1, message: "x".repeat(256) });
    }
}
