//! Check what plugins return: sizes and shapes.

use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, Bytes, ResponseKey, U256};

use crate::capability::secrets::Redactor;

/// Maximum size of an encoded response (`K`).
const MAX_PAYLOAD_BYTES: usize = 16 * 1024;
/// Maximum size of the extension that the AVS adds to a signed response.
pub(super) const MAX_EXTENSION_BYTES: usize = 1024;
/// Maximum size of a task's request (`T`).
pub(super) const MAX_REQUEST_BYTES: usize = 64 * 1024;
pub(super) const MAX_CALLDATA_BYTES: usize = 1024 * 1024;
/// Maximum length of an operator's URL.
pub(super) const MAX_URL_BYTES: usize = 2048;

/// Maximum number of event filters per plugin, and of `topics0` values per filter.
pub(super) const MAX_FILTERS: usize = 64;

pub(super) fn bad_output(what: impl Into<String>) -> CallError {
    CallError::BadOutput(what.into())
}

pub(super) fn check_limit(what: &str, len: usize, max: usize) -> Result<(), CallError> {
    if len <= max { Ok(()) } else { Err(bad_output(format!("{len} {what}, at most {max} are allowed"))) }
}

pub(super) fn bytes(what: &str, value: Vec<u8>, max: usize) -> Result<Bytes, CallError> {
    check_limit(&format!("bytes of {what}"), value.len(), max)?;
    Ok(value.into())
}

/// Checks the size of an encoded response.
pub(super) fn payload(what: &str, value: Vec<u8>) -> Result<Bytes, CallError> {
    let len = value.len();
    if len > MAX_PAYLOAD_BYTES {
        return Err(bad_output(format!(
            "{len} bytes of {what}, at most {MAX_PAYLOAD_BYTES} are allowed: respond with the hash of large data, and \
             publish the data elsewhere"
        )));
    }
    Ok(value.into())
}

pub(super) fn word(what: &str, value: &[u8]) -> Result<B256, CallError> {
    B256::try_from(value).map_err(|_| bad_output(format!("{what} has {} bytes, expected 32", value.len())))
}

pub(super) fn number(what: &str, value: &[u8]) -> Result<U256, CallError> {
    Ok(U256::from_be_bytes(word(what, value)?.0))
}

pub(super) fn address(what: &str, value: &[u8]) -> Result<Address, CallError> {
    Address::try_from(value).map_err(|_| bad_output(format!("{what} has {} bytes, expected 20", value.len())))
}

pub(super) fn key(value: Vec<u8>) -> Result<ResponseKey, CallError> {
    ResponseKey::new(value).map_err(|error| bad_output(error.to_string()))
}

/// Returns the code of a rejection if it has 1 to 64 characters in kebab-case and contains no secret. Otherwise returns
/// `rejected`. The code becomes part of an HTTP reply and of metrics.
pub(super) fn rejection_code(value: String, redactor: &Redactor) -> String {
    let kebab = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=64).contains(&value.len()) && value.bytes().all(kebab) && redactor.text(&value) == value;
    if is_valid { value } else { "rejected".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_response_is_told_the_alternative() {
        assert!(payload("a response", vec![0; MAX_PAYLOAD_BYTES]).is_ok());
        let error = payload("a response", vec![0; MAX_PAYLOAD_BYTES + 1]).unwrap_err().to_string();
        assert!(error.contains("16385 bytes") && error.contains("the hash"), "{error}");
    }
}
