//! Write transactions as a batch file for Safe's Transaction Builder (`apps/tx-builder` in `safe-global/safe-wallet-monorepo`).

use std::path::Path;

use eigenshift_chain::TransactionRequest;
use eigenshift_env::files::{FileError, file_error, file_io_error, read_text};
use eigenshift_env::replace::{Access, rewrite};
use eigenshift_types::{Address, keccak256};
use serde_json::{Value, json};

/// Size limit when checking whether an existing file is an earlier batch.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Returns a Transaction Builder batch whose calls `safe` makes in one transaction, in order.
#[must_use]
pub fn batch(what: &str, chain_id: u64, safe: Address, requests: &[TransactionRequest], unix_ms: u64) -> Value {
    let transaction = |request: &TransactionRequest| {
        json!({
            "to": request.to.unwrap_or_default().to_string(),
            "value": request.value.to_string(),
            "data": request.data.to_string(),
        })
    };
    let transactions: Vec<Value> = requests.iter().map(transaction).collect();
    let build_batch = |meta: Value| {
        json!({
            "version": "1.0",
            "chainId": chain_id.to_string(),
            "createdAt": unix_ms,
            "meta": meta,
            "transactions": transactions,
        })
    };
    // Without the checksum, the Transaction Builder warns of a changed file. The checksum does not cover the name.
    let safe = safe.to_string();
    let checksummed_batch = build_batch(json!({ "name": null, "createdFromSafeAddress": safe }));
    let checksum = keccak256(checksum_preimage(&checksummed_batch)).to_string();
    build_batch(json!({ "name": what, "createdFromSafeAddress": safe, "checksum": checksum }))
}

/// Returns the text whose hash is the checksum. An object is serialized as the list of its sorted keys, then its values, each followed
/// by a comma.
fn checksum_preimage(value: &Value) -> String {
    match value {
        Value::Object(fields) => {
            let mut keys: Vec<&str> = fields.keys().map(String::as_str).collect();
            keys.sort_unstable();
            let values: String =
                keys.iter().filter_map(|key| fields.get(*key)).map(|field| checksum_preimage(field) + ",").collect();
            format!("{{{}{values}}}", json!(keys))
        }
        Value::Array(items) => format!("[{}]", items.iter().map(checksum_preimage).collect::<Vec<_>>().join(",")),
        other => other.to_string(),
    }
}

/// Writes the batch. Overwrites an earlier batch, but no other file: key files end in `.json`, too.
pub fn write(path: &Path, batch: &Value) -> Result<(), FileError> {
    if path.exists() {
        let old: Value = serde_json::from_str(&read_text(path, MAX_FILE_BYTES).unwrap_or_default()).unwrap_or_default();
        if old.get("transactions").is_none() {
            return Err(file_error(path, "the file exists, and is not a Safe batch; choose another name"));
        }
    }
    rewrite(path, format!("{batch:#}\n").as_bytes(), Access::Default).map_err(|error| file_io_error(path, &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_checksum_that_the_transaction_builder_computes() {
        let request = TransactionRequest::call(Address::repeat_byte(0x22), vec![0xab_u8, 0xcd]);
        let made = batch("leave the AVS", 1, Address::repeat_byte(0x11), &[request], 1_700_000_000_000);
        // Computed in Node.js as its `src/lib/checksum.ts` does.
        assert_eq!(made["meta"]["checksum"], "0xc9e24f1c911f6baa81016eb39cc5244d3d864dad0f3b51b3436dc1706d4622f2");
    }
}
