//! ABI types that `avs.toml` names as text, and their values as bytes and as JSON.

use std::collections::BTreeMap;
use std::iter::zip;

use alloy_dyn_abi::{DynSolType, DynSolValue};
use eigenshift_guest::alloy_primitives::{I256, hex};
use eigenshift_guest::{B256, U256};
use serde_json::Value;
use serde_json::value::RawValue;

const WORD_BYTES: usize = 32;

/// Why a text is not an ABI type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypeError {
    #[error("{0:?} is not the length of an array")]
    ArrayLength(String),
    #[error("{0:?} is not an ABI type")]
    Unknown(String),
    #[error("{0:?} needs a type and a name")]
    UnnamedField(String),
}

/// The bytes are not the canonical encoding of a value of this type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the bytes are not the ABI encoding of {0}")]
pub struct DecodeError(DynSolType);

/// Why a JSON value does not match its ABI type. `json` is the start of the rejected value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JsonError {
    #[error("{json} is not an object with the fields {}", .fields.join(", "))]
    NotObject { json: String, fields: Vec<String> },
    #[error("the field {0:?} is missing")]
    MissingField(String),
    #[error("{name}: {why}")]
    InField { name: String, why: Box<JsonError> },
    #[error("{json} is not a list")]
    NotList { json: String },
    #[error("the list has {found} items instead of {expected}")]
    ListLength { found: usize, expected: usize },
    #[error("{json} is not a value of the type {ty}")]
    WrongType { json: String, ty: DynSolType },
    #[error("{json} may be rounded: return numbers above 2^53 as text, in quotes")]
    Inexact { json: String },
}

/// Parses a type: `(uint32 taskIndex, (address who, bytes data)[] items)`. Every field needs a name.
pub fn parse(text: &str) -> Result<DynSolType, TypeError> {
    let text = text.trim();
    if let Some((element, length)) = text.strip_suffix(']').and_then(|list| list.rsplit_once('[')) {
        let element = Box::new(parse(element)?);
        return match length.parse() {
            _ if length.is_empty() => Ok(DynSolType::Array(element)),
            Ok(length @ 1..) => Ok(DynSolType::FixedArray(element, length)),
            _ => Err(TypeError::ArrayLength(length.to_owned())),
        };
    }
    if let Some(fields) = text.strip_prefix('(').and_then(|fields| fields.strip_suffix(')')) {
        let fields = split(fields).map(field).collect::<Result<Vec<_>, _>>()?;
        let (prop_names, tuple) = fields.into_iter().unzip();
        return Ok(DynSolType::CustomStruct { name: String::new(), prop_names, tuple });
    }
    match DynSolType::parse(text) {
        Ok(DynSolType::Function | DynSolType::Tuple(_)) | Err(_) => Err(TypeError::Unknown(text.to_owned())),
        Ok(simple) => Ok(simple),
    }
}

/// Splits at the commas that are not inside parentheses.
fn split(fields: &str) -> impl Iterator<Item = &str> {
    let mut depth = 0_i32;
    fields.split(move |character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        character == ',' && depth == 0
    })
}

fn field(text: &str) -> Result<(String, DynSolType), TypeError> {
    let named = text.trim().rsplit_once(char::is_whitespace);
    let is_name = |name: &str| name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    let (ty, name) = named.filter(|(_, name)| is_name(name)).ok_or_else(|| TypeError::UnnamedField(text.to_owned()))?;
    Ok((name.to_owned(), parse(ty)?))
}

/// Decodes `abi.encode(value)`. Refuses every other encoding of the value, and values that a contract refuses.
///
/// alloy's decoder also accepts lists whose items all have the same offset. A few bytes then become gigabytes.
pub fn decode(ty: &DynSolType, bytes: &[u8]) -> Result<DynSolValue, DecodeError> {
    let value = sequence(&[ty], bytes).and_then(|(mut values, _)| values.pop());
    let value = value.filter(|value| fits(value) && value.abi_encode() == bytes);
    value.ok_or_else(|| DecodeError(ty.clone()))
}

/// Decodes values that follow each other, and returns how many bytes they take. The values of dynamic length come after
/// the others, in their order and without gaps.
fn sequence(types: &[&DynSolType], data: &[u8]) -> Option<(Vec<DynSolValue>, usize)> {
    let head_words = |ty: &&DynSolType| if ty.is_dynamic() { 1 } else { ty.minimum_words() };
    let mut head = 0;
    let mut end = types.iter().map(head_words).sum::<usize>() * WORD_BYTES;
    let mut values = Vec::with_capacity(types.len());
    for ty in types {
        let value = if ty.is_dynamic() {
            let (value, length) = single(ty, data.get(end..).filter(|_| number(data, head) == Some(end))?)?;
            head += WORD_BYTES;
            end += length;
            value
        } else {
            let (value, length) = single(ty, data.get(head..)?)?;
            head += length;
            value
        };
        values.push(value);
    }
    Some((values, end))
}

/// Decodes the value at the beginning of `data`, and returns how many bytes it takes.
fn single(ty: &DynSolType, data: &[u8]) -> Option<(DynSolValue, usize)> {
    match ty {
        DynSolType::Bytes | DynSolType::String => {
            let length = number(data, 0)?;
            let bytes = data.get(WORD_BYTES..)?.get(..length)?.to_vec();
            let value = match ty {
                DynSolType::Bytes => DynSolValue::Bytes(bytes),
                _ => DynSolValue::String(String::from_utf8(bytes).ok()?),
            };
            Some((value, WORD_BYTES + length.next_multiple_of(WORD_BYTES)))
        }
        DynSolType::Array(element) => {
            // Every item takes a word or more.
            let count = number(data, 0).filter(|count| *count <= data.len() / WORD_BYTES)?;
            let (items, length) = sequence(&vec![&**element; count], data.get(WORD_BYTES..)?)?;
            Some((DynSolValue::Array(items), WORD_BYTES + length))
        }
        DynSolType::FixedArray(element, count) => {
            let (items, length) = sequence(&vec![&**element; *count], data)?;
            Some((DynSolValue::FixedArray(items), length))
        }
        DynSolType::CustomStruct { name, prop_names, tuple } => {
            let (tuple, length) = sequence(&tuple.iter().collect::<Vec<_>>(), data)?;
            Some((DynSolValue::CustomStruct { name: name.clone(), prop_names: prop_names.clone(), tuple }, length))
        }
        word => Some((word.abi_decode(data.get(..WORD_BYTES)?).ok()?, WORD_BYTES)),
    }
}

/// Reads the word at an offset, if it is small enough to be a length or an offset.
fn number(data: &[u8], at: usize) -> Option<usize> {
    U256::from_be_bytes(*data.get(at..)?.first_chunk::<WORD_BYTES>()?).try_into().ok()
}

/// Whether all words are as short as their types say. The decoder accepts longer ones.
fn fits(value: &DynSolValue) -> bool {
    match value {
        DynSolValue::Uint(number, bits) => number.bit_len() <= *bits,
        DynSolValue::Int(number, bits) => number.bits() as usize <= *bits,
        DynSolValue::FixedBytes(word, length) => word.iter().skip(*length).all(|byte| *byte == 0),
        DynSolValue::Array(items) | DynSolValue::FixedArray(items) | DynSolValue::CustomStruct { tuple: items, .. } => {
            items.iter().all(fits)
        }
        _ => true,
    }
}

/// Returns a field of a struct.
pub fn get<'a>(value: &'a DynSolValue, field: &str) -> Option<&'a DynSolValue> {
    let DynSolValue::CustomStruct { prop_names, tuple, .. } = value else { return None };
    zip(prop_names, tuple).find_map(|(name, value)| (name == field).then_some(value))
}

/// Writes a value as JSON: numbers as decimal strings, because many languages round long JSON numbers, and bytes in
/// hexadecimal after `0x`.
pub fn to_json(value: &DynSolValue) -> Value {
    match value {
        DynSolValue::Bool(flag) => Value::Bool(*flag),
        DynSolValue::Uint(number, _) => Value::String(number.to_string()),
        DynSolValue::Int(number, _) => Value::String(number.to_string()),
        DynSolValue::Address(address) => Value::String(address.to_string()),
        DynSolValue::FixedBytes(word, length) => {
            Value::String(hex::encode_prefixed(word.get(..*length).unwrap_or(&**word)))
        }
        DynSolValue::Bytes(bytes) => Value::String(hex::encode_prefixed(bytes)),
        DynSolValue::String(text) => Value::String(text.clone()),
        DynSolValue::Array(items) | DynSolValue::FixedArray(items) => items.iter().map(to_json).collect(),
        DynSolValue::CustomStruct { prop_names, tuple, .. } => {
            Value::Object(zip(prop_names.iter().cloned(), tuple.iter().map(to_json)).collect())
        }
        // `parse` makes no such types.
        DynSolValue::Tuple(_) | DynSolValue::Function(_) => Value::Null,
    }
}

/// Largest JSON number that no language rounds: 2^53 - 1.
const MAX_EXACT_NUMBER: u64 = (1 << 53) - 1;

/// Whether two names differ only in their naming convention: `taskIndex`, `TaskIndex` and `task_index` are the same field.
fn is_same(name: &str, other: &str) -> bool {
    let letters = |name: &str| name.replace('_', "").to_ascii_lowercase();
    letters(name) == letters(other)
}

/// Reads a value in the form of [`to_json`]. Numbers may also be JSON numbers up to 2^53. A larger one may have been rounded by the
/// service, and all operators would sign the wrong number.
pub fn from_json(ty: &DynSolType, json: &RawValue) -> Result<DynSolValue, JsonError> {
    match ty {
        DynSolType::CustomStruct { name, prop_names, tuple } => {
            let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json.get())
                .map_err(|_| JsonError::NotObject { json: short(json), fields: prop_names.clone() })?;
            let field = |(name, ty): (&String, &DynSolType)| {
                let mut alike = fields.iter().filter(|(other, _)| is_same(other, name)).map(|(_, json)| json);
                let json = fields.get(name).or(alike.next()).ok_or_else(|| JsonError::MissingField(name.clone()))?;
                from_json(ty, json).map_err(|why| JsonError::InField { name: name.clone(), why: Box::new(why) })
            };
            let tuple = zip(prop_names, tuple).map(field).collect::<Result<_, _>>()?;
            Ok(DynSolValue::CustomStruct { name: name.clone(), prop_names: prop_names.clone(), tuple })
        }
        DynSolType::Array(element) => Ok(DynSolValue::Array(list(element, json)?)),
        DynSolType::FixedArray(element, length) => {
            let items = list(element, json)?;
            if items.len() != *length {
                return Err(JsonError::ListLength { found: items.len(), expected: *length });
            }
            Ok(DynSolValue::FixedArray(items))
        }
        simple => {
            let value = scalar(simple, json.get());
            let value = value.ok_or_else(|| JsonError::WrongType { json: short(json), ty: simple.clone() })?;
            let is_exact = match &value {
                DynSolValue::Uint(number, _) => *number <= U256::from(MAX_EXACT_NUMBER),
                DynSolValue::Int(number, _) => number.unsigned_abs() <= U256::from(MAX_EXACT_NUMBER),
                _ => true,
            };
            if is_exact || json.get().starts_with('"') {
                return Ok(value);
            }
            Err(JsonError::Inexact { json: short(json) })
        }
    }
}

fn list(element: &DynSolType, json: &RawValue) -> Result<Vec<DynSolValue>, JsonError> {
    let items: Vec<&RawValue> =
        serde_json::from_str(json.get()).map_err(|_| JsonError::NotList { json: short(json) })?;
    items.into_iter().map(|item| from_json(element, item)).collect()
}

fn scalar(ty: &DynSolType, json: &str) -> Option<DynSolValue> {
    let quoted: Option<String> = serde_json::from_str(json).ok();
    let text = quoted.as_deref().unwrap_or(json);
    let decimal = || {
        // Some languages write whole numbers as 144.0.
        let whole = text.split_once('.').filter(|(_, zeros)| zeros.bytes().all(|digit| digit == b'0'));
        let text = whole.map_or(text, |(whole, _)| whole);
        let digits = text.strip_prefix('-').unwrap_or(text);
        (!digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit())).then_some(text)
    };
    let number = || match text.strip_prefix("0x") {
        Some(digits) if !digits.is_empty() && !digits.contains('_') => U256::from_str_radix(digits, 16).ok(),
        _ => U256::from_str_radix(decimal()?, 10).ok(),
    };
    // Without 0x, it may be base64, as Go writes bytes.
    let bytes = || hex::decode(text.strip_prefix("0x")?).ok();
    Some(match *ty {
        DynSolType::Bool => DynSolValue::Bool(text.parse().ok()?),
        DynSolType::Uint(bits) => DynSolValue::Uint(number()?, bits),
        DynSolType::Int(bits) => DynSolValue::Int(I256::from_dec_str(decimal()?).ok()?, bits),
        DynSolType::Address => DynSolValue::Address(bytes()?.as_slice().try_into().ok()?),
        DynSolType::FixedBytes(length) => {
            let bytes = bytes().filter(|bytes| bytes.len() == length)?;
            DynSolValue::FixedBytes(B256::right_padding_from(&bytes), length)
        }
        DynSolType::Bytes => DynSolValue::Bytes(bytes()?),
        DynSolType::String => DynSolValue::String(quoted?),
        _ => return None,
    })
    .filter(fits)
}

/// Returns the start of a JSON text, for an error message.
fn short(json: &RawValue) -> String {
    json.get().chars().take(40).collect()
}
