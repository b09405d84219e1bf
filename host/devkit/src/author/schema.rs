//! Formats requests and responses for display. The plugin's own schema declares their types, as in `(uint32 station) -> (uint32 taskIndex,
//! int64 celsius)`.

use alloy_dyn_abi::{DynSolType, DynSolValue};
use alloy_json_abi::Function;
use eigenshift_config::{ValueError, verify_checksums};
use eigenshift_types::Bytes;
use eigenshift_types::text::is_unsafe;

use super::tasks::{InvalidHex, TextOrHex};

/// Values are truncated to this length for display: in characters for text, in bytes otherwise.
const MAX_SHOWN_LENGTH: usize = 64;

/// The names and types of a payload's fields.
type Fields = Vec<(String, DynSolType)>;

/// Why the user's input cannot be encoded as a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InputError {
    #[error(transparent)]
    Hex(#[from] InvalidHex),
    /// An address fails its EIP-55 checksum.
    #[error(transparent)]
    Checksum(#[from] ValueError),
    /// The input does not match the request's fields, which `expected` lists with their types.
    #[error("{text:?} is not a valid request for this plugin: write ({expected}), or 0x-prefixed ABI-encoded hex")]
    Mismatch { text: String, expected: String },
}

/// How a plugin encodes requests and responses.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    /// `None` if the schema declares no types.
    request: Option<Fields>,
    response: Option<Fields>,
    /// For a contract with the base: the names within the last field of `request`, which is the team's own struct.
    request_names: Vec<String>,
}

fn parse_fields(text: &str) -> Option<Fields> {
    let function = Function::parse(&format!("fields{}", text.trim())).ok()?;
    let field =
        |input: &alloy_json_abi::Param| Some((input.name.clone(), DynSolType::parse(&input.selector_type()).ok()?));
    function.inputs.iter().map(field).collect()
}

impl Schema {
    /// Parses a plugin's schema string. It is untrusted input, and need not declare any types.
    pub fn of(description: &str) -> Self {
        let (request, response) = description.split_once("->").unwrap_or_default();
        Self { request: parse_fields(request), response: parse_fields(response), request_names: Vec::new() }
    }

    /// Shows only the team's own struct of a request, with these names. A schema has none within nested tuples.
    pub(crate) fn with_request_names(self, request_names: Vec<String>) -> Self {
        Self { request_names, ..self }
    }

    fn format_own_request(&self, bytes: &Bytes) -> Option<String> {
        let tuple = DynSolType::Tuple(self.request.as_ref()?.iter().map(|(_, kind)| kind.clone()).collect());
        let decoded = tuple.abi_decode(bytes).ok()?;
        let values = decoded.as_tuple()?.last()?.as_tuple().filter(|own| own.len() == self.request_names.len())?;
        Some(format_fields(self.request_names.iter().map(String::as_str), values))
    }

    /// Encodes a request entered by the user: its field values, 0x-prefixed ABI-encoded hex, or any text if the plugin declares no types.
    pub fn encode(&self, text: &str) -> Result<Bytes, InputError> {
        let raw = text.parse::<TextOrHex>().map(|TextOrHex(bytes)| bytes).map_err(InputError::from);
        let Some(fields) = self.request.as_ref().filter(|fields| !fields.is_empty()) else { return raw };
        let tuple = DynSolType::Tuple(fields.iter().map(|(_, kind)| kind.clone()).collect());
        if text.starts_with("0x") && raw.as_ref().is_ok_and(|bytes| tuple.abi_decode(bytes).is_ok()) {
            return raw;
        }
        verify_checksums(&tuple.to_string(), text)?;
        // One value needs no parentheses.
        let value = match fields.as_slice() {
            [(_, only)] => only.coerce_str(text).map(|value| DynSolValue::Tuple(vec![value])),
            _ => tuple.coerce_str(&format!("({})", text.trim_start_matches('(').trim_end_matches(')'))),
        };
        // The first or the last field may be a tuple, with parentheses of its own.
        let value = value.or_else(|_| tuple.coerce_str(&format!("({text})"))).or_else(|_| tuple.coerce_str(text));
        value.map(|value| value.abi_encode().into()).map_err(|_| {
            let declarations: Vec<String> =
                fields.iter().map(|(name, kind)| format!("{kind} {name}").trim_end().to_owned()).collect();
            InputError::Mismatch { text: text.to_owned(), expected: declarations.join(", ") }
        })
    }

    /// Encodes user input for creating a task. A plugin that exports `task-source` accepts any bytes; for other plugins, the input must be
    /// a valid request.
    pub fn encode_input(&self, text: &str, has_source: bool) -> Result<Bytes, InputError> {
        if has_source { Ok(text.parse::<TextOrHex>()?.0) } else { self.encode(text) }
    }

    pub fn format_request(&self, bytes: &Bytes) -> String {
        self.format_own_request(bytes).unwrap_or_else(|| format_payload(self.request.as_ref(), bytes))
    }

    /// Formats an observation. The schema has no type for it, so a single ABI word is shown as a signed number.
    pub fn format_observation(bytes: &Bytes) -> String {
        let number = vec![(String::new(), DynSolType::Int(256))];
        let is_number = bytes.len() == 32 && matches!(bytes.first().copied(), Some(0 | 0xff));
        format_payload(is_number.then_some(&number), bytes)
    }

    pub fn format_response(&self, bytes: &Bytes) -> String {
        format_payload(self.response.as_ref(), bytes)
    }
}

/// Formats a payload as named fields if possible, otherwise as text or hexadecimal.
fn format_payload(fields: Option<&Fields>, bytes: &Bytes) -> String {
    fields.and_then(|fields| format_decoded(fields, bytes)).unwrap_or_else(|| match std::str::from_utf8(bytes) {
        Ok(text) if !text.is_empty() && !text.contains(is_unsafe) => truncate(text),
        _ => format_hex(bytes),
    })
}

fn format_decoded(fields: &Fields, bytes: &Bytes) -> Option<String> {
    let tuple = DynSolType::Tuple(fields.iter().map(|(_, kind)| kind.clone()).collect());
    let DynSolValue::Tuple(values) = tuple.abi_decode(bytes).ok()? else { return None };
    Some(format_fields(fields.iter().map(|(name, _)| name.as_str()), &values))
}

/// Formats values, each prefixed with its name if it has one.
pub fn format_fields<'a>(names: impl Iterator<Item = &'a str>, values: &[DynSolValue]) -> String {
    let field = |(name, value): (&str, &DynSolValue)| {
        if name.is_empty() { format_value(value) } else { format!("{name} {}", format_value(value)) }
    };
    names.zip(values).map(field).collect::<Vec<_>>().join(", ")
}

fn truncate(text: &str) -> String {
    let mut start = text.chars();
    let shown: String = start.by_ref().take(MAX_SHOWN_LENGTH).collect();
    if start.next().is_some() { format!("{shown}..") } else { shown }
}

/// Formats bytes in hexadecimal, truncating long ones.
fn format_hex(bytes: &[u8]) -> String {
    match bytes.get(..MAX_SHOWN_LENGTH) {
        Some(start) if bytes.len() > MAX_SHOWN_LENGTH => format!("0x{}.. ({} bytes)", hex::encode(start), bytes.len()),
        _ => format!("0x{}", hex::encode(bytes)),
    }
}

fn format_value(value: &DynSolValue) -> String {
    let list = |values: &[DynSolValue]| values.iter().map(format_value).collect::<Vec<_>>().join(", ");
    match value {
        DynSolValue::Bool(value) => value.to_string(),
        DynSolValue::Int(value, _) => value.to_string(),
        DynSolValue::Uint(value, _) => value.to_string(),
        DynSolValue::Address(value) => value.to_string(),
        DynSolValue::FixedBytes(word, size) => format_hex(word.get(..*size).unwrap_or_default()),
        DynSolValue::Bytes(bytes) => format_hex(bytes),
        DynSolValue::String(text) => format!("{:?}", truncate(text)),
        DynSolValue::Array(values) | DynSolValue::FixedArray(values) => format!("[{}]", list(values)),
        DynSolValue::Tuple(values) => format!("({})", list(values)),
        other => format!("{other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::{Address, B256, I256, U256};
    use alloy_sol_types::SolValue;

    use super::*;

    #[test]
    fn a_typed_request_is_encoded_as_the_plugin_reads_it() {
        let twelve: Bytes = U256::from(12).abi_encode().into();
        let square = Schema::of("(uint256 number) -> (uint256 squared)");
        for text in ["12", "0x0c", &twelve.to_string()] {
            assert_eq!(square.encode(text).as_ref(), Ok(&twelve), "{text}");
        }
        let why = square.encode("EUR").unwrap_err().to_string();
        assert_eq!(
            why,
            "\"EUR\" is not a valid request for this plugin: write (uint256 number), or 0x-prefixed ABI-encoded hex"
        );
        let pair = Schema::of("(string name, address who) -> ()");
        let whole = ("EUR".to_owned(), Address::repeat_byte(7)).abi_encode();
        for text in [format!("EUR, {}", Address::repeat_byte(7)), format!("(\"EUR\", {})", Address::repeat_byte(7))] {
            assert_eq!(pair.encode(&text), Ok(whole.clone().into()), "{text}");
        }
        let nested = Schema::of("(uint32 index, (uint32) request) -> ()").with_request_names(vec!["id".to_owned()]);
        for text in ["0, (42)", "(0, (42))"] {
            assert_eq!(nested.format_request(&nested.encode(text).unwrap()), "id 42");
        }
        let transfer = Schema::of("(address to, uint8 amount) -> ()");
        assert!(transfer.encode("0x5FbDB2315678afecb367f032d93F642f64180aa3, 1").is_ok());
        let mistyped = transfer.encode("0x5FbDB2315678afecb367f032d93F642f64180aa4, 1").unwrap_err();
        assert!(mistyped.to_string().contains("copy it again"));
        assert_eq!(Schema::of("JSON").encode("{}"), Ok(Bytes::from_static(b"{}")));
    }

    #[test]
    fn fields_have_their_names_and_other_payloads_are_text_or_hexadecimal() {
        let schema =
            Schema::of("(uint32 station) -> (uint32 taskIndex, int64 celsius, string note, (bytes2,bool)[] more)");
        let request: Bytes = U256::from(42).abi_encode().into();
        assert_eq!(schema.format_request(&request), "station 42");
        let more = vec![(alloy_primitives::FixedBytes([1, 2]), true)];
        let response = (U256::from(7), I256::unchecked_from(-3), "cold".to_owned(), more).abi_encode();
        assert_eq!(
            schema.format_response(&response.into()),
            "taskIndex 7, celsius -3, note \"cold\", more [(0x0102, true)]"
        );
        for unknown in [Schema::of("JSON"), Schema::of("-> (no type)"), Schema::default()] {
            assert_eq!(unknown.format_response(&Bytes::from_static(b"{\"rate\": 1}")), "{\"rate\": 1}");
            assert_eq!(unknown.format_response(&Bytes::from_static(&[0xff])), "0xff");
            assert!(
                unknown.format_request(&B256::repeat_byte(255).to_vec().repeat(3).into()).ends_with(".. (96 bytes)")
            );
        }
        assert_eq!(schema.format_request(&Bytes::new()), "0x");
    }
}
