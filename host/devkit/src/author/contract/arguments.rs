//! Encodes TOML values as the arguments of a function or a constructor.

use std::collections::BTreeMap;

use alloy_dyn_abi::{DynSolType, DynSolValue, Specifier};
use alloy_json_abi::Param;
use alloy_primitives::Address;
use eigenshift_config::{ValueError, verify_checksums};
use toml::Value;

use super::{CHECKER_ADDRESS, CONTRACT, CONTRACT_ADDRESS, SENDER};
use crate::author::bindings::CHECKER;

/// Why values do not suit the parameters.
#[derive(Debug, thiserror::Error)]
pub enum ArgumentError {
    #[error("give exactly these values: ({0})")]
    Fields(String),
    #[error("{value:.80} is not of type {expected}")]
    Type { value: String, expected: String },
    #[error("the ABI has the invalid type {0:?}: compile the contract again")]
    Abi(String),
    #[error(transparent)]
    Checksum(#[from] ValueError),
    #[error(
        "{word:.80} names no address at this point: write one of {known}, or move the entry that needs it further down"
    )]
    UnknownName { word: String, known: String },
}

/// The addresses that words such as `$sender` stand for.
#[derive(Clone, Debug)]
pub struct Names(BTreeMap<String, Address>);

impl Names {
    /// What is known before a launch, which chooses the addresses of the checker and the contract.
    pub fn before_launch() -> Self {
        Self(BTreeMap::from([("$sender".to_owned(), SENDER)]))
    }

    pub fn launched(mut self, checker: Address, contract: Address) -> Self {
        self.insert(CHECKER, checker);
        self.insert(CONTRACT, contract);
        self
    }

    /// Adds the addresses of `plugin test` and `dev`.
    pub fn launched_in_test(self) -> Self {
        self.launched(CHECKER_ADDRESS, CONTRACT_ADDRESS)
    }

    pub(super) fn insert(&mut self, word: &str, address: Address) {
        self.0.insert(word.to_owned(), address);
    }

    pub fn get(&self, word: &str) -> Option<Address> {
        self.0.get(word).copied()
    }

    pub(super) fn resolve(&self, word: &str) -> Result<Address, ArgumentError> {
        self.get(word).ok_or_else(|| ArgumentError::UnknownName {
            word: word.to_owned(),
            known: self.0.keys().map(String::as_str).collect::<Vec<_>>().join(", "),
        })
    }
}

/// Lists parameters as in Solidity.
pub(super) fn declarations(params: &[Param]) -> String {
    let declaration = |param: &Param| format!("{} {}", param.selector_type(), param.name).trim_end().to_owned();
    params.iter().map(declaration).collect::<Vec<_>>().join(", ")
}

pub(super) fn types(params: &[Param]) -> Result<Vec<DynSolType>, ArgumentError> {
    params.iter().map(|param| param.resolve().map_err(|_| ArgumentError::Abi(param.ty.clone()))).collect()
}

pub(super) fn encode(params: &[Param], values: &[Value], names: &Names) -> Result<Vec<u8>, ArgumentError> {
    Ok(tuple(params, values, names)?.abi_encode_params())
}

/// Encodes one command-line word for each parameter. A string is taken as it is, and no word stands for an address.
pub fn encode_words(params: &[Param], words: &[String]) -> Result<Vec<u8>, ArgumentError> {
    let values: Vec<Value> = words.iter().cloned().map(Value::String).collect();
    encode(params, &values, &Names(BTreeMap::new())).map_err(|error| match error {
        ArgumentError::UnknownName { word, .. } => ArgumentError::Type { value: word, expected: "address".to_owned() },
        other => other,
    })
}

/// Encodes values that are separated by commas.
pub(super) fn encode_text(params: &[Param], text: &str, names: &Names) -> Result<Vec<u8>, ArgumentError> {
    if params.len() == 1 {
        return encode(params, &[Value::from(text)], names);
    }
    let all = Value::String(format!("({text})"));
    Ok(convert(&DynSolType::Tuple(types(params)?), params, &all, names)?.abi_encode_params())
}

fn tuple(fields: &[Param], values: &[Value], names: &Names) -> Result<DynSolValue, ArgumentError> {
    if fields.len() != values.len() {
        return Err(ArgumentError::Fields(declarations(fields)));
    }
    let typed = types(fields)?.into_iter().zip(fields).zip(values);
    let converted = typed.map(|((kind, field), value)| convert(&kind, &field.components, value, names));
    converted.collect::<Result<Vec<_>, _>>().map(DynSolValue::Tuple)
}

/// `fields` are those of the struct that `kind` is, or is an array of.
fn convert(kind: &DynSolType, fields: &[Param], value: &Value, names: &Names) -> Result<DynSolValue, ArgumentError> {
    let mismatch = || ArgumentError::Type { value: value.to_string(), expected: kind.to_string() };
    let list = |item: &DynSolType, values: &[Value]| {
        values.iter().map(|value| convert(item, fields, value, names)).collect::<Result<Vec<_>, _>>()
    };
    match (kind, value) {
        (DynSolType::Bool, Value::Boolean(flag)) => Ok(DynSolValue::Bool(*flag)),
        (DynSolType::Int(_) | DynSolType::Uint(_), Value::Integer(number)) => {
            kind.coerce_str(&number.to_string()).map_err(|_| mismatch())
        }
        (DynSolType::String, Value::String(text)) => Ok(DynSolValue::String(text.clone())),
        (DynSolType::Address, Value::String(word)) if word.starts_with('$') => {
            names.resolve(word).map(DynSolValue::Address)
        }
        (_, Value::String(text)) => {
            verify_checksums(&kind.to_string(), text)?;
            kind.coerce_str(text).map_err(|_| mismatch())
        }
        (DynSolType::Array(item), Value::Array(values)) => list(item, values).map(DynSolValue::Array),
        (DynSolType::FixedArray(item, length), Value::Array(values)) if values.len() == *length => {
            list(item, values).map(DynSolValue::FixedArray)
        }
        (DynSolType::Tuple(_), Value::Array(values)) => tuple(fields, values, names),
        (DynSolType::Tuple(_), Value::Table(table)) => {
            let values: Vec<Value> = fields.iter().filter_map(|field| table.get(&field.name).cloned()).collect();
            if values.len() != table.len() {
                return Err(ArgumentError::Fields(declarations(fields)));
            }
            tuple(fields, &values, names)
        }
        _ => Err(mismatch()),
    }
}
