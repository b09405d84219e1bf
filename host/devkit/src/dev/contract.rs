//! The plugin author's own contract, read from the JSON file that a compiler wrote.

use std::path::Path;

use alloy_dyn_abi::{DynSolType, DynSolValue, ErrorExt};
use alloy_json_abi::JsonAbi;
use alloy_primitives::{Address, Bytes};
use eigenshift_chain::revert;
use eigenshift_config::{ValueError, verify_checksums};
use eigenshift_env::files::{file_error, read_text};
use serde_json::Value;

use crate::author::{AuthorError, format_fields};

const MAX_ARTIFACT_BYTES: u64 = 8 * 1024 * 1024;

/// As an argument, this word stands for the address of the operator registry. Users cannot know the address, because
/// `eigenshift dev` deploys the registry when it starts.
const REGISTRY: &str = "registry";

/// The compiled operator registry, which the author's contract calls.
const REGISTRY_ARTIFACT: &str = include_str!("../../../../contracts/out/OperatorRegistry.json");

/// Why a compiler's JSON cannot be deployed with the given arguments.
#[derive(Debug, thiserror::Error)]
enum ArtifactError {
    #[error("it is not valid JSON")]
    Json(#[source] serde_json::Error),
    #[error("it has no contract with code: compile with `abi` and `bin`")]
    NoContract,
    #[error("it has several contracts, {}: compile only the one that receives the answers", .0.join(", "))]
    SeveralContracts(Vec<String>),
    #[error("there is no `bytecode`: give the compiler's JSON for one contract")]
    NoBytecode,
    #[error(transparent)]
    Bytecode(#[from] eigenshift_chain::Error),
    #[error("there is no `abi`: give the compiler's JSON for one contract")]
    NoAbi,
    #[error("its `abi`: {0}")]
    Abi(serde_json::Error),
    /// `types` lists the constructor's parameter types.
    #[error(
        "its constructor takes ({types}): write --argument for each of them, in order; {REGISTRY:?} stands for the address of the operator registry"
    )]
    ArgumentCount { types: String },
    #[error(
        "its constructor takes arguments: start without --source-contract, deploy it to the source chain's endpoint, and write its address into avs.toml"
    )]
    SourceConstructor,
    /// `position` starts at 1.
    #[error("argument {position}, {text:?}, is not of type {expected}")]
    ArgumentType { position: usize, text: String, expected: String },
    #[error(transparent)]
    Checksum(#[from] ValueError),
}

/// An argument for the constructor.
#[derive(Debug)]
enum Argument {
    Registry,
    Value(DynSolValue),
}

/// A compiled contract with the arguments for its constructor. Works with the output of solc, Foundry and Hardhat.
#[derive(Debug)]
pub struct Contract {
    /// JSON with the bytecode, in the form that `Setup::deploy` needs.
    compiled: String,
    arguments: Vec<Argument>,
    errors: Errors,
}

/// The errors with which the contract and the registry revert.
#[derive(Clone, Debug)]
struct Errors(Vec<alloy_json_abi::Error>);

impl Errors {
    /// The name of the error in revert data, with its arguments.
    fn explain(&self, data: &[u8]) -> Option<String> {
        self.0.iter().find_map(|error| {
            let arguments = error.decode_error(data).ok()?.body;
            let names = error.inputs.iter().map(|input| input.name.as_str());
            Some(format!("{}({})", error.name, format_fields(names, &arguments)))
        })
    }
}

/// Checks the given arguments against the constructor's types. A constructor that takes only one address gets the
/// registry's if no argument is given.
fn arguments(types: &[String], given: &[String]) -> Result<Vec<Argument>, ArtifactError> {
    match (types, given) {
        ([], []) => return Ok(Vec::new()),
        ([only], []) if only == "address" => return Ok(vec![Argument::Registry]),
        _ => {}
    }
    if types.len() != given.len() {
        return Err(ArtifactError::ArgumentCount { types: types.join(", ") });
    }
    let argument = |(number, (of, text)): (usize, (&String, &String))| {
        if of == "address" && text == REGISTRY {
            return Ok(Argument::Registry);
        }
        verify_checksums(of, text)?;
        let value = DynSolType::parse(of).and_then(|of| of.coerce_str(text));
        value.map(Argument::Value).map_err(|_| ArtifactError::ArgumentType {
            position: number + 1,
            text: text.clone(),
            expected: of.clone(),
        })
    };
    types.iter().zip(given).enumerate().map(argument).collect()
}

/// Takes the ABI out of a compiler's JSON.
fn abi(artifact: &mut Value) -> Result<JsonAbi, ArtifactError> {
    let abi = artifact.get_mut("abi").map(Value::take);
    let abi = abi.ok_or(ArtifactError::NoAbi)?;
    serde_json::from_value(abi).map_err(ArtifactError::Abi)
}

/// Converts solc's JSON, which must contain a single contract, to the artifact format of Foundry and Hardhat. An artifact that is already
/// in that format is returned unchanged.
fn only_contract(mut artifact: Value) -> Result<Value, ArtifactError> {
    let Some(Value::Object(files)) = artifact.get_mut("contracts").map(Value::take) else { return Ok(artifact) };
    // `--combined-json` lists the contracts directly, and `--standard-json` groups them by source file.
    let (direct, by_file): (Vec<_>, Vec<_>) = files.into_iter().partition(|(_, entry)| entry.get("abi").is_some());
    let inner = by_file.into_iter().filter_map(|(_, file)| match file {
        Value::Object(contracts) => Some(contracts),
        _ => None,
    });
    let code = |entry: &Value| {
        let code = entry.get("bin").or_else(|| entry.pointer("/evm/bytecode/object"))?.as_str()?;
        (!code.is_empty()).then(|| format!("0x{code}"))
    };
    let all = direct.into_iter().chain(inner.flatten());
    let mut all: Vec<_> = all.filter_map(|(name, entry)| Some((name, code(&entry)?, entry))).collect();
    match (all.pop(), all.is_empty()) {
        (Some((_, code, entry)), true) => Ok(serde_json::json!({ "abi": entry.get("abi"), "bytecode": code })),
        (None, _) => Err(ArtifactError::NoContract),
        (Some((last, ..)), false) => {
            let names: Vec<String> = all.into_iter().map(|(name, ..)| name).chain([last]).collect();
            Err(ArtifactError::SeveralContracts(names))
        }
    }
}

impl Contract {
    /// Reads a compiler's JSON. `given` are the arguments for the constructor. Blocks the thread.
    pub fn read(path: &Path, given: &[String]) -> Result<Self, AuthorError> {
        let text = read_text(path, MAX_ARTIFACT_BYTES)?;
        Self::parse(&text, given).map_err(|why| AuthorError::Contract(file_error(path, why)))
    }

    /// Reads the compiler's JSON of a contract for a source chain, which has no registry. Returns the compiled code.
    /// Blocks the thread.
    pub fn read_source(path: &Path) -> Result<String, AuthorError> {
        let text = read_text(path, MAX_ARTIFACT_BYTES)?;
        Self::parse_source(&text).map_err(|why| AuthorError::Contract(file_error(path, why)))
    }

    fn parse_source(text: &str) -> Result<String, ArtifactError> {
        match Self::parse(text, &[]) {
            Ok(contract) if contract.arguments.is_empty() => Ok(contract.compiled),
            Ok(_) | Err(ArtifactError::ArgumentCount { .. }) => Err(ArtifactError::SourceConstructor),
            Err(error) => Err(error),
        }
    }

    fn parse(text: &str, given: &[String]) -> Result<Self, ArtifactError> {
        let mut artifact = only_contract(serde_json::from_str(text).map_err(ArtifactError::Json)?)?;
        // Foundry writes the code into `bytecode.object`.
        let bytecode = artifact.get("bytecode").and_then(|code| code.get("object").unwrap_or(code).as_str());
        let bytecode = bytecode.ok_or(ArtifactError::NoBytecode)?;
        let compiled = serde_json::json!({ "bytecode": bytecode }).to_string();
        eigenshift_chain::deploy::init_code(&compiled)?;
        let own = abi(&mut artifact)?;
        let registry = abi(&mut serde_json::from_str(REGISTRY_ARTIFACT).map_err(ArtifactError::Json)?)?;
        let errors = Errors(own.errors().chain(registry.errors()).cloned().collect());
        let inputs = own.constructor.map(|constructor| constructor.inputs).unwrap_or_default();
        let types: Vec<String> = inputs.iter().map(|input| input.selector_type().into_owned()).collect();
        Ok(Self { compiled, arguments: arguments(&types, given)?, errors })
    }

    /// Registers the custom errors of the contract and the registry, so that this process decodes them when a call or transaction reverts.
    pub fn explain_reverts(&self) {
        let errors = self.errors.clone();
        revert::explain_more(Box::new(move |data: &Bytes| errors.explain(data)));
    }

    /// Returns the compiled code and the encoded arguments for the constructor.
    pub fn deployment(&self, registry: Address) -> (&str, Vec<u8>) {
        let value = |argument: &Argument| match argument {
            Argument::Registry => DynSolValue::Address(registry),
            Argument::Value(value) => value.clone(),
        };
        (&self.compiled, DynSolValue::Tuple(self.arguments.iter().map(value).collect()).abi_encode_params())
    }
}

#[cfg(test)]
mod tests {
    use alloy_primitives::U256;
    use alloy_sol_types::{SolError, SolValue};

    use super::*;

    alloy_sol_types::sol! {
        error ThresholdNotMet(uint96 signed, uint96 total);
        error InvalidReferenceBlock(uint32 asked, uint256 now);
        error Unheard(uint32 index);
    }

    fn constructor(types: &[&str]) -> String {
        let inputs: Vec<Value> = types.iter().map(|of| serde_json::json!({ "type": of, "name": "" })).collect();
        let of = serde_json::json!({ "type": "constructor", "stateMutability": "nonpayable", "inputs": inputs });
        serde_json::json!({ "abi": [of], "bytecode": "0x60" }).to_string()
    }

    fn parse(text: &str, given: &[&str]) -> Result<Contract, ArtifactError> {
        Contract::parse(text, &given.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
    }

    #[test]
    fn compilers_outputs_are_read_and_other_json_is_refused() {
        let registry = Address::repeat_byte(7);
        let plain = parse(r#"{"abi":[],"bytecode":{"object":"0x60"}}"#, &[]).unwrap();
        assert!(plain.deployment(registry).1.is_empty());
        for solc in [
            r#"{"contracts": {"A.sol:A": {"abi": [], "bin": "60"}}, "version": "0.8.30"}"#,
            r#"{"contracts": {"A.sol": {"A": {"abi": [], "evm": {"bytecode": {"object": "60"}}}, "I": {"abi": [], "evm": {"bytecode": {"object": ""}}}}}}"#,
        ] {
            assert_eq!(parse(solc, &[]).unwrap().compiled, plain.compiled);
        }
        let two = r#"{"contracts": {"a:A": {"abi": [], "bin": "60"}, "a:B": {"abi": [], "bin": "61"}}}"#;
        assert!(parse(two, &[]).unwrap_err().to_string().contains("a:A, a:B"));
        for bad in [
            &constructor(&["uint7"]),
            r#"{"abi":[{"type":"constructor","inputs":[7]}],"bytecode":"0x60"}"#,
            r#"{"abi":[],"bytecode":"0x"}"#,
            r#"{"abi":[],"bytecode":"0x__$lib$__"}"#,
            r#"{"bytecode":"0x60"}"#,
            "[]",
            "no json",
        ] {
            assert!(parse(bad, &["1"]).is_err(), "{bad}");
        }
    }

    #[test]
    fn a_constructor_gets_arguments_of_its_types() {
        let registry = Address::repeat_byte(7);
        let with = parse(&constructor(&["address"]), &[]).unwrap();
        assert_eq!(with.deployment(registry).1, registry.abi_encode());
        let many = constructor(&["string", "address", "uint64", "address[]"]);
        let other = Address::repeat_byte(8);
        let given = ["EUR/USD", "registry", "12", &format!("[{other}]")];
        let text = "EUR/USD".to_owned();
        let number = 12_u64;
        let expected = (text, registry, number, vec![other]).abi_encode_params();
        assert_eq!(parse(&many, &given).unwrap().deployment(registry).1, expected);
        for (types, given, why) in [
            (&["address", "address"][..], &[][..], "(address, address): write --argument"),
            (&["uint256"], &[], "(uint256): write --argument"),
            (&[], &["1"], "takes (): write"),
            (&["address"], &["registry", "1"], "takes (address)"),
            (&["uint256"], &["registry"], "argument 1, \"registry\", is not of type uint256"),
            (&["bool", "uint8"], &["true", "256"], "argument 2, \"256\", is not of type uint8"),
            (&["address[]"], &["[0x5FbDB2315678afecb367f032d93F642f64180aa4]"], "copy it again"),
            (&["address"], &["0x01"], "argument 1, \"0x01\", is not of type address"),
        ] {
            let message = parse(&constructor(types), given).unwrap_err().to_string();
            assert!(message.contains(why), "{message}");
        }
    }

    #[test]
    fn a_source_contract_takes_no_arguments() {
        assert!(Contract::parse_source(&constructor(&[])).is_ok());
        for types in [&["address"][..], &["uint256"]] {
            assert!(matches!(Contract::parse_source(&constructor(types)), Err(ArtifactError::SourceConstructor)));
        }
    }

    #[test]
    fn errors_of_the_contract_and_the_registry_have_names_and_arguments() {
        let template = include_str!("../../../../plugins/onchain-squares/contracts/out/Squares.json");
        let Contract { errors, .. } = parse(template, &[]).unwrap();
        let too_little = ThresholdNotMet { signed: "200".parse().unwrap(), total: "300".parse().unwrap() }.abi_encode();
        assert_eq!(errors.explain(&too_little).unwrap(), "ThresholdNotMet(signedStake 200, totalStake 300)");
        let too_new = InvalidReferenceBlock { asked: 9, now: U256::from(8) }.abi_encode();
        let text = "InvalidReferenceBlock(referenceBlockNumber 9, currentBlock 8)";
        assert_eq!(errors.explain(&too_new).unwrap(), text);
        assert_eq!(errors.explain(&Unheard { index: 1 }.abi_encode()), None);
        assert_eq!(errors.explain(too_little.split_at(20).0), None);
    }
}
