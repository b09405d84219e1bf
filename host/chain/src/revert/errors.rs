//! Decodes the custom errors of an AVS's own contract. Both their declarations and the revert data are untrusted.

use std::collections::BTreeMap;

use alloy_dyn_abi::{DynSolType, DynSolValue, Specifier};
use alloy_json_abi::Error;
use alloy_primitives::hex;

use crate::error::sanitize_message;

const MAX_TEXT_BYTES: usize = 64 * 1024;

/// Maximum number of `(` and `[` in a declaration. It bounds the depth of recursion over its types.
const MAX_BRACKETS: usize = 32;

/// Arguments are not decoded if they could expand to more values than this.
const MAX_VALUES: usize = 64 * 1024;

/// A contract's custom errors, by selector.
#[derive(Clone, Debug, Default)]
pub struct ContractErrors(BTreeMap<[u8; 4], Error>);

impl ContractErrors {
    /// Reads one declaration per line, such as `WrongCount(uint256 expected,uint256 given)`. Skips invalid lines, and
    /// those that end after the first 64 KiB.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut errors = BTreeMap::new();
        let mut bytes = 0;
        for line in text.split_inclusive('\n') {
            bytes += line.len();
            if bytes > MAX_TEXT_BYTES {
                break;
            }
            if line.matches(['(', '[']).count() <= MAX_BRACKETS
                && let Ok(error) = Error::parse(&format!("error {}", line.trim()))
            {
                errors.entry(error.selector().0).or_insert(error);
            }
        }
        Self(errors)
    }

    /// Formats revert data as `WrongCount(expected 2, given 1)`, in at most 256 characters. Gives only the name if the
    /// arguments are malformed or too large, and `None` for an unknown error.
    #[must_use]
    pub fn describe(&self, data: &[u8]) -> Option<String> {
        let (selector, body) = data.split_first_chunk::<4>()?;
        let error = self.0.get(selector)?;
        let arguments = format_arguments(error, body).unwrap_or_default();
        Some(sanitize_message(&format!("{}{arguments}", error.name)))
    }
}

fn format_arguments(error: &Error, body: &[u8]) -> Option<String> {
    let types: Option<Vec<DynSolType>> = error.inputs.iter().map(|input| input.resolve().ok()).collect();
    let tuple = DynSolType::Tuple(types?);
    if max_values(&tuple, body.len() / 32 + 1) > MAX_VALUES {
        return None;
    }
    let DynSolValue::Tuple(values) = tuple.abi_decode_params(body).ok()? else { return None };
    let fields = error.inputs.iter().zip(&values);
    let fields: Vec<String> =
        fields.map(|(input, value)| format!("{} {}", input.name, format_value(value)).trim().to_owned()).collect();
    Some(format!("({})", fields.join(", ")))
}

/// Bounds the size of a value that is decoded from `words` words. Nested lengths multiply, because all offsets may
/// point to the same data.
fn max_values(kind: &DynSolType, words: usize) -> usize {
    match kind {
        DynSolType::Bytes | DynSolType::String => words,
        DynSolType::Array(item) => max_values(item, words).saturating_mul(words),
        DynSolType::FixedArray(item, length) => max_values(item, words).saturating_mul((*length).max(1)),
        DynSolType::Tuple(items) => items.iter().map(|item| max_values(item, words)).fold(1, usize::saturating_add),
        _ => 1,
    }
}

fn format_value(value: &DynSolValue) -> String {
    let list = |values: &[DynSolValue]| values.iter().map(format_value).collect::<Vec<_>>().join(", ");
    match value {
        DynSolValue::Bool(value) => value.to_string(),
        DynSolValue::Int(value, _) => value.to_string(),
        DynSolValue::Uint(value, _) => value.to_string(),
        DynSolValue::Address(value) => value.to_string(),
        DynSolValue::String(text) => format!("{text:?}"),
        DynSolValue::Array(values) | DynSolValue::FixedArray(values) => format!("[{}]", list(values)),
        DynSolValue::Tuple(values) => format!("({})", list(values)),
        bytes => hex::encode_prefixed(bytes.abi_encode_packed()),
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::keccak256;
    use alloy_sol_types::SolValue;

    use super::*;

    fn revert(signature: &str, body: &[u8]) -> Vec<u8> {
        [&keccak256(signature)[..4], body].concat()
    }

    #[test]
    fn an_error_is_shown_with_its_arguments() {
        let errors = ContractErrors::parse("not valid\nLegs(uint32 expected,(uint32,string)[])\r\nerrorProne()");
        let body = (2_u32, vec![(1_u32, "a\n".to_owned())]).abi_encode_params();
        let data = revert("Legs(uint32,(uint32,string)[])", &body);
        assert_eq!(errors.describe(&data).unwrap(), r#"Legs(expected 2, [(1, "a\n")])"#);
        assert_eq!(errors.describe(&data[..20]).unwrap(), "Legs");
        assert_eq!(errors.describe(&revert("errorProne()", &[])).unwrap(), "errorProne()");
        assert_eq!(errors.describe(&data[..3]), None);
        assert_eq!(errors.describe(&revert("Other()", &[])), None);
    }

    #[test]
    fn oversized_declarations_are_not_decoded() {
        for signature in ["Huge(uint256[4000000000][])", "Huge(bytes[][][][])"] {
            let data = revert(signature, &32_u32.abi_encode().repeat(64));
            assert_eq!(ContractErrors::parse(signature).describe(&data).unwrap(), "Huge");
        }
        for text in [format!("Deep(bool{})", "[]".repeat(20_000)), format!("{}\nLate()", " ".repeat(MAX_TEXT_BYTES))] {
            assert!(ContractErrors::parse(&text).0.is_empty());
        }
    }
}
