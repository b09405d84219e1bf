//! Encodes the arguments for the constructor of the team's contract.

use alloy_dyn_abi::{DynSolType, DynSolValue, Specifier};
use alloy_json_abi::{JsonAbi, Param};
use eigenshift_artifact::infer_arguments;
use eigenshift_config::{ValueError, verify_checksums};
use eigenshift_types::Address;
use toml::Value;

#[derive(Debug, thiserror::Error)]
pub(super) enum ArgumentError {
    #[error("give exactly these values in `arguments` under [contract]: ({0})")]
    Arguments(String),
    #[error("the argument {value:.80} is not of type {expected}: correct `arguments` under [contract]")]
    Type { value: String, expected: String },
    #[error("the ABI has the invalid type {0:?}: compile the contract again")]
    Abi(String),
    #[error(transparent)]
    Checksum(#[from] ValueError),
}

/// The addresses that the words `checker` and `owner` stand for.
#[derive(Clone, Copy)]
pub(super) struct Words {
    pub(super) checker: Address,
    pub(super) owner: Address,
}

pub(super) fn encode(abi: &JsonAbi, arguments: &[Value], words: Words) -> Result<Vec<u8>, ArgumentError> {
    let params = abi.constructor.as_ref().map(|constructor| constructor.inputs.as_slice()).unwrap_or_default();
    let guessed: Vec<Value> = infer_arguments(abi, "checker", "owner").into_iter().flatten().map(Value::from).collect();
    let values = if arguments.is_empty() { guessed.as_slice() } else { arguments };
    Ok(words.tuple(params, values)?.abi_encode_params())
}

impl Words {
    fn tuple(self, params: &[Param], values: &[Value]) -> Result<DynSolValue, ArgumentError> {
        if params.len() != values.len() {
            let declarations: Vec<String> =
                params.iter().map(|param| format!("{} {}", param.selector_type(), param.name)).collect();
            return Err(ArgumentError::Arguments(declarations.join(", ")));
        }
        let mut fields = Vec::new();
        for (param, value) in params.iter().zip(values) {
            let kind: DynSolType = param.resolve().map_err(|_| ArgumentError::Abi(param.ty.clone()))?;
            fields.push(self.convert(&kind, &param.components, value)?);
        }
        Ok(DynSolValue::Tuple(fields))
    }

    /// `fields` are those of the struct that `kind` is, or is an array of.
    fn convert(self, kind: &DynSolType, fields: &[Param], value: &Value) -> Result<DynSolValue, ArgumentError> {
        let mismatch = || ArgumentError::Type { value: value.to_string(), expected: kind.to_string() };
        let list = |item: &DynSolType, values: &[Value]| {
            values.iter().map(|value| self.convert(item, fields, value)).collect::<Result<Vec<_>, _>>()
        };
        // `contract.toml` writes the words with a `$`, and calls the deploying account `$sender`.
        let word = value.as_str().map(|word| if word == "$sender" { "owner" } else { word.trim_start_matches('$') });
        match (kind, value) {
            (DynSolType::Address, _) if word == Some("checker") => Ok(DynSolValue::Address(self.checker)),
            (DynSolType::Address, _) if word == Some("owner") => Ok(DynSolValue::Address(self.owner)),
            (DynSolType::Bool, Value::Boolean(flag)) => Ok(DynSolValue::Bool(*flag)),
            (DynSolType::Int(_) | DynSolType::Uint(_), Value::Integer(number)) => {
                kind.coerce_str(&number.to_string()).map_err(|_| mismatch())
            }
            (DynSolType::String, Value::String(text)) => Ok(DynSolValue::String(text.clone())),
            (_, Value::String(text)) => {
                verify_checksums(&kind.to_string(), text)?;
                kind.coerce_str(text).map_err(|_| mismatch())
            }
            (DynSolType::Array(item), Value::Array(values)) => list(item, values).map(DynSolValue::Array),
            (DynSolType::FixedArray(item, length), Value::Array(values)) if values.len() == *length => {
                list(item, values).map(DynSolValue::FixedArray)
            }
            (DynSolType::Tuple(_), Value::Array(values)) => self.tuple(fields, values),
            (DynSolType::Tuple(_), Value::Table(table)) if table.len() == fields.len() => {
                let values: Vec<Value> = fields.iter().filter_map(|field| table.get(&field.name).cloned()).collect();
                self.tuple(fields, &values)
            }
            _ => Err(mismatch()),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::SolValue;
    use serde_json::json;

    use super::*;

    const WORDS: Words = Words { checker: Address::repeat_byte(1), owner: Address::repeat_byte(2) };

    #[test]
    fn only_checker_and_owner_are_filled_in() {
        let encode = |params: &[(&str, &str)], arguments: &[Value]| {
            let inputs: Vec<_> = params.iter().map(|(kind, name)| json!({ "type": kind, "name": name })).collect();
            let abi = json!([{ "type": "constructor", "stateMutability": "nonpayable", "inputs": inputs }]);
            encode(&serde_json::from_value(abi).unwrap(), arguments, WORDS)
        };
        let known = [("address", "initialOwner"), ("address", "registry_")];
        assert_eq!(encode(&known, &[]).unwrap(), (WORDS.owner, WORDS.checker).abi_encode_params());
        let copied = [Value::from("$sender"), Value::from("$checker")];
        assert_eq!(encode(&known, &copied).unwrap(), encode(&known, &[]).unwrap());

        let more = [("address", "checker"), ("uint32", "window"), ("string", "name")];
        assert!(matches!(encode(&more, &[]), Err(ArgumentError::Arguments(_))));
        let given = |window: i64| [Value::from("checker"), Value::from(window), Value::from("owner")];
        let expected = (WORDS.checker, 60_u32, "owner".to_owned()).abi_encode_params();
        assert_eq!(encode(&more, &given(60)).unwrap(), expected);
        assert!(matches!(encode(&more, &given(-1)), Err(ArgumentError::Type { .. })));
    }
}
