//! The first `[[question]]` of a project for a team's own contract.

use alloy_dyn_abi::DynSolType;
use alloy_json_abi::{Function, JsonAbi, Param, StateMutability};
use alloy_primitives::Address;
use toml_edit::{Array, Value};

/// A longer example is of no use. The limit also bounds the work for nested fixed-size arrays.
const MAX_EXAMPLE_VALUES: usize = 128;

const HEADER: &str = "\
# Questions that `eigenshift plugin test` and `eigenshift dev` ask your contract. `eigenshift plugin test --record` adds
# the responses. docs/teams/test-a-plugin.md of the EigenShift repository explains the file.
";

const PLACEHOLDER: &str = r#"# TODO: uncomment these lines, and name the function that asks a question.
# [[question]]
# name = "first"
# call = "ask"
# args = [12]
"#;

/// Returns the text of `tasks.toml`.
pub fn tasks(abi: &JsonAbi) -> String {
    format!("{HEADER}\n{}", question(abi).as_deref().unwrap_or(PLACEHOLDER))
}

fn question(abi: &JsonAbi) -> Option<String> {
    let function = asking_function(abi)?;
    let is_overloaded = abi.function(&function.name)?.len() > 1;
    let call = Value::from(if is_overloaded { function.signature() } else { function.name.clone() });
    let types: Option<Vec<DynSolType>> =
        function.inputs.iter().map(|input| DynSolType::parse(&input.selector_type()).ok()).collect();
    let mut budget = MAX_EXAMPLE_VALUES;
    let args = example(&DynSolType::Tuple(types?), &mut budget)?;
    Some(format!("[[question]]\nname = \"first\"\ncall = {call}\n# TODO: use realistic values.\nargs = {args}\n"))
}

/// Returns the only function that takes the request, or its fields by name and type. Otherwise returns `ask`.
fn asking_function(abi: &JsonAbi) -> Option<&Function> {
    let request = &abi.event("Schema")?.first()?.inputs.first()?.components;
    let key = |field: &Param| (field.name.trim_matches('_').to_owned(), field.selector_type().into_owned());
    let is_request = |fields: &[Param]| fields.iter().map(key).eq(request.iter().map(key));
    let mut writing = abi
        .functions()
        .filter(|function| matches!(function.state_mutability, StateMutability::NonPayable | StateMutability::Payable));
    let mut matching = writing.clone().filter(|function| {
        is_request(&function.inputs) || matches!(function.inputs.as_slice(), [only] if is_request(&only.components))
    });
    match (matching.next(), matching.next()) {
        (Some(only), None) => Some(only),
        _ => writing.find(|function| function.name == "ask"),
    }
}

/// Returns a value of this type, unless it has more than `budget` parts.
fn example(kind: &DynSolType, budget: &mut usize) -> Option<Value> {
    *budget = budget.checked_sub(1)?;
    let items: Option<Array> = match kind {
        DynSolType::Bool => return Some(true.into()),
        DynSolType::Int(_) | DynSolType::Uint(_) => return Some(1_i64.into()),
        DynSolType::Address => return Some(Address::ZERO.to_string().into()),
        DynSolType::FixedBytes(size) => return Some(format!("0x{}", "01".repeat(*size)).into()),
        DynSolType::Bytes => return Some("0x01".into()),
        DynSolType::String => return Some("example".into()),
        DynSolType::Array(item) => std::iter::once(example(item, budget)).collect(),
        DynSolType::FixedArray(item, length) => (0..*length).map(|_| example(item, budget)).collect(),
        DynSolType::Tuple(fields) => fields.iter().map(|field| example(field, budget)).collect(),
        _ => None,
    };
    items.map(Value::Array)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the question for a contract whose request is `(uint256 number)`, as call and arguments.
    fn derived(functions: &[&str]) -> Option<String> {
        let mut abi = JsonAbi::parse(functions.iter().copied()).unwrap();
        let schema = r#"{"type": "event", "name": "Schema", "anonymous": false, "inputs": [
            {"name": "request", "type": "tuple", "indexed": false,
             "components": [{"name": "number", "type": "uint256"}]}
        ]}"#;
        abi.events.insert("Schema".to_owned(), vec![serde_json::from_str(schema).unwrap()]);
        let file: toml::Table = tasks(&abi).parse().unwrap();
        let question = &file.get("question")?[0];
        Some(format!("{} {}", question["call"].as_str().unwrap(), serde_json::to_string(&question["args"]).unwrap()))
    }

    #[test]
    fn a_question_is_derived_only_if_the_function_is_clear_and_its_arguments_are_small() {
        for (functions, expected) in [
            (&["function setFee(uint256 fee)", "function square(uint256 _number)"][..], Some("square [1]")),
            (&["function ask(uint256 number)", "function ask()"], Some("ask(uint256) [1]")),
            (&["function ask((bool,bytes2)[] a, int8[2] b)"], Some(r#"ask [[[true,"0x0101"]],[1,1]]"#)),
            (&["function a(uint256 number)", "function b(uint256 number)"], None),
            (&["function price(uint256 number) view"], None),
            (&["function ask(uint8[1000000][1000000] table)"], None),
        ] {
            assert_eq!(derived(functions).as_deref(), expected, "{functions:?}");
        }
    }
}
