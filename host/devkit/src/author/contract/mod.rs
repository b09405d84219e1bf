//! The project's own contract, which `plugin test` and `dev` deploy and ask.
//!
//! - `arguments` encodes TOML values for its constructor and its functions.
//! - `setup` deploys and calls other contracts before and after it, also for `localnet`.
//! - `fees` pays for questions, and has the operators refunded.
//! - `test_chain` deploys it for one question.
//! - `diagnosis` finds out why it refuses an answer. `replay` does that for a contract on a real chain.

mod arguments;
pub(super) mod diagnosis;
mod fees;
pub(super) mod replay;
mod setup;
pub(super) mod test_chain;

use std::path::Path;

use alloy_dyn_abi::{DynSolType, DynSolValue};
use alloy_json_abi::{Function, JsonAbi, Param, StateMutability};
use alloy_primitives::{Address, Bytes, address, keccak256};
use eigenshift_chain::revert::{self, ContractErrors};
use eigenshift_chain::{TransactionRequest, Wallet};
use eigenshift_env::Env;
use eigenshift_env::files::file_error;
use toml::Value;

use super::bindings::{Artifact, ArtifactError, CHECKER, ContractFile};
use super::error::AuthorError;
use super::project::Project;
use super::tasks::{DEFAULT_TIME, QuestionCall};
pub use arguments::{ArgumentError, Names, encode_words};
pub use fees::with_fee;
use setup::Entries;
pub use setup::Phase;
use test_chain::{AskError, TestChain};

/// The account of [`sender`]. Its first two transactions create the checker and the contract, so that they have the
/// same addresses in every run.
const SENDER: Address = address!("0xDeb0f202Bc967885592a0F834B3b1a3eF205F79F");
const CHECKER_ADDRESS: Address = address!("0x8E4fd72fc47459d74F1cF54E0716625df2b944c7");
const CONTRACT_ADDRESS: Address = address!("0x9173DA25dbe41aB405b0bF54701CFfA8A2867Ad3");

/// Stands for the AVS's contract.
const CONTRACT: &str = "$contract";

/// In `--argument`, this word is a synonym of `$checker`.
const REGISTRY: &str = "registry";

/// The compiled operator registry, which is the checker.
const REGISTRY_ARTIFACT: &str = include_str!("../../../../../contracts/out/OperatorRegistry.json");

/// Returns the account that deploys the contracts and asks the questions.
pub fn sender() -> Result<Wallet, eigenshift_chain::Error> {
    Wallet::from_bytes(&keccak256(b"eigenshift dev"))
}

/// Returns the transaction that asks for the next step of shared state.
pub fn advance() -> TransactionRequest {
    TransactionRequest::call(CONTRACT_ADDRESS, keccak256("advance()").into_iter().take(4).collect::<Bytes>())
}

/// Why a call of the contract cannot be encoded.
#[derive(Debug, thiserror::Error)]
pub enum CallDataError {
    #[error("the contract has no function {call:?}: set `call` to one of {known}")]
    UnknownFunction { call: String, known: String },
    #[error("no contract has the name {to:?}: set `to` to one of {known}")]
    UnknownContract { to: String, known: String },
    #[error("{0} is not deployed yet: set `to` to an earlier entry, or move the call further down or under [[after]]")]
    NotDeployed(String),
    #[error("the function is overloaded: set `call` to one of {0}")]
    Overloaded(String),
    #[error("the arguments of `{function}`: {why}")]
    Arguments { function: String, why: ArgumentError },
    #[error("`{0}` is not payable: remove `value`")]
    NotPayable(String),
    #[error(
        "its constructor takes ({types}): list the arguments under `constructor` in contract.toml, or give `dev` an \
         --argument for each; {CHECKER:?} stands for the address of the operator registry"
    )]
    ConstructorCount { types: String },
    #[error("its constructor: {0}")]
    Constructor(ArgumentError),
    #[error(
        "its constructor takes arguments: start without --source-contract, deploy it to the source chain's endpoint, \
         and write its address into avs.toml"
    )]
    SourceConstructor,
}

/// A compiled contract, with the arguments for its constructor.
#[derive(Debug)]
pub struct Contract {
    artifact: Artifact,
    constructor: Vec<Value>,
    setup: Entries,
    /// Has the names of the setup only after [`Self::rehearse`].
    names: Names,
}

/// What `Setup::deploy` needs.
#[derive(Debug)]
pub struct Deployment {
    pub compiled: String,
    pub arguments: Vec<u8>,
}

/// Returns the functions that need a transaction.
fn writing_functions(abi: &JsonAbi) -> impl Iterator<Item = &Function> {
    abi.functions()
        .filter(|function| !matches!(function.state_mutability, StateMutability::View | StateMutability::Pure))
}

fn constructor_inputs(abi: &JsonAbi) -> &[Param] {
    abi.constructor.as_ref().map(|constructor| constructor.inputs.as_slice()).unwrap_or_default()
}

/// Finds a function by its name or its signature.
fn find_function<'a>(abi: &'a JsonAbi, call: &str) -> Result<&'a Function, CallDataError> {
    let matches = |function: &&Function| function.name == call || function.signature() == call.replace(' ', "");
    let found: Vec<&Function> = writing_functions(abi).filter(matches).collect();
    match found.as_slice() {
        [only] => Ok(*only),
        [] => Err(CallDataError::UnknownFunction { call: call.to_owned(), known: signatures(writing_functions(abi)) }),
        several => Err(CallDataError::Overloaded(signatures(several.iter().copied()))),
    }
}

fn signatures<'a>(functions: impl Iterator<Item = &'a Function>) -> String {
    functions.map(Function::signature).collect::<Vec<_>>().join(", ")
}

/// Gives an artifact's error the code that `dev --contract` has always had.
fn invalid_artifact(path: &Path, error: &ArtifactError) -> AuthorError {
    let text = error.to_string();
    let why = text.strip_prefix(path.display().to_string().as_str()).unwrap_or(&text);
    AuthorError::Contract(file_error(path, why.trim_start_matches([':', ' '])))
}

impl Contract {
    fn new(artifact: Artifact) -> Self {
        let names = Names::before_launch().launched_in_test();
        Self { artifact, constructor: Vec::new(), setup: Entries::default(), names }
    }

    /// Reads the contract that a project's `contract.toml` names, or else its `contract.json`. Blocks the thread.
    pub fn of(project: &Project) -> Result<Option<Self>, AuthorError> {
        let folder = project.contract.parent().unwrap_or(Path::new("."));
        let Some(file) = ContractFile::read(folder)? else {
            return project.contract.is_file().then(|| Self::read(&project.contract)).transpose();
        };
        Self::from_file(folder, file).map(Some)
    }

    /// Reads the contract of the `contract.toml` in `folder`, if that file has a setup. Blocks the thread.
    pub fn with_setup(folder: &Path) -> Result<Option<Self>, AuthorError> {
        let file = ContractFile::read(folder)?.filter(|file| !file.before.is_empty() || !file.after.is_empty());
        file.map(|file| Self::from_file(folder, file)).transpose()
    }

    fn from_file(folder: &Path, file: ContractFile) -> Result<Self, AuthorError> {
        let artifact = Artifact::read(&file.artifact)?;
        let setup = Entries::read(folder, &file)?;
        Ok(Self { constructor: file.constructor.unwrap_or_default(), setup, ..Self::new(artifact) })
    }

    /// Finds mistakes in the constructor's arguments and in the setup, before anything else starts. Runs the setup on a
    /// test chain, because questions need the addresses that its calls return.
    #[eigenshift_env::boxed]
    pub async fn rehearse(&mut self, env: &Env) -> Result<(), AuthorError> {
        if self.setup.is_empty() {
            return self.deployment().map(drop);
        }
        let deployed = TestChain::deploy(env, self, DEFAULT_TIME).await;
        let (_, names) = deployed.map_err(|error| match error {
            AskError::Contract(error) => *error,
            error => AuthorError::Contract(file_error(&self.artifact.path, error)),
        })?;
        self.names = names;
        Ok(())
    }

    pub const fn names(&self) -> &Names {
        &self.names
    }

    /// Reads a compiler's JSON. Blocks the thread.
    pub fn read(path: &Path) -> Result<Self, AuthorError> {
        let artifact = Artifact::read(path).map_err(|error| match error {
            ArtifactError::Missing(_) => file_error(path, "there is no such file").into(),
            ArtifactError::Invalid(_) => invalid_artifact(path, &error),
            error => error.into(),
        })?;
        Ok(Self::new(artifact))
    }

    /// Reads the compiler's JSON of a contract for a source chain, which has no registry. Returns the compiled code.
    /// Blocks the thread.
    pub fn read_source(path: &Path) -> Result<String, AuthorError> {
        let contract = Self::read(path)?;
        if !constructor_inputs(contract.abi()).is_empty() {
            return Err(AuthorError::Contract(file_error(path, CallDataError::SourceConstructor)));
        }
        Ok(contract.deployment()?.compiled)
    }

    pub const fn abi(&self) -> &JsonAbi {
        &self.artifact.abi
    }

    /// Replaces the constructor's arguments with those of the command line, if there are any.
    pub fn with_arguments(mut self, given: &[String]) -> Self {
        let inputs = constructor_inputs(self.abi());
        let value = |(position, text): (usize, &String)| {
            let kind = inputs.get(position).map(|input| input.ty.as_str());
            Value::String(match (kind, DynSolType::String.coerce_str(text)) {
                (Some("address"), _) if text == REGISTRY => CHECKER.to_owned(),
                (Some("string"), Ok(DynSolValue::String(unquoted))) => unquoted,
                _ => text.clone(),
            })
        };
        let values: Vec<Value> = given.iter().enumerate().map(value).collect();
        if !values.is_empty() {
            self.constructor = values;
        }
        self
    }

    /// Returns the code and the encoded arguments.
    pub fn deployment(&self) -> Result<Deployment, AuthorError> {
        self.deployment_with(&self.names)
    }

    fn deployment_with(&self, names: &Names) -> Result<Deployment, AuthorError> {
        let path = &self.artifact.path;
        let bytecode = self.artifact.bytecode().map_err(|error| invalid_artifact(path, &error))?;
        let inputs = constructor_inputs(self.abi());
        let default = ContractFile::default_constructor(self.abi()).unwrap_or_default();
        let values = if self.constructor.is_empty() { default.as_slice() } else { self.constructor.as_slice() };
        let encoded = if values.len() == inputs.len() {
            arguments::encode(inputs, values, names).map_err(CallDataError::Constructor)
        } else {
            Err(CallDataError::ConstructorCount { types: arguments::declarations(inputs) })
        };
        Ok(Deployment {
            compiled: serde_json::json!({ "bytecode": bytecode }).to_string(),
            arguments: encoded.map_err(|why| AuthorError::Contract(file_error(path, why)))?,
        })
    }

    fn abi_of(&self, to: &str) -> Result<&JsonAbi, CallDataError> {
        if to == CONTRACT {
            return Ok(self.abi());
        }
        self.setup.abi(to).ok_or_else(|| {
            let known: Vec<&str> = self.setup.named().map(|(name, _)| name.as_str()).chain([CONTRACT]).collect();
            CallDataError::UnknownContract { to: to.to_owned(), known: known.join(", ") }
        })
    }

    /// Returns the transaction that asks a question.
    pub fn ask(&self, question: &QuestionCall) -> Result<TransactionRequest, CallDataError> {
        self.transaction(question, &self.names, |inputs| arguments::encode(inputs, &question.args, &self.names))
    }

    /// Like [`Self::ask`], with other arguments, which are separated by commas.
    pub fn ask_with(&self, question: &QuestionCall, text: &str) -> Result<TransactionRequest, CallDataError> {
        self.transaction(question, &self.names, |inputs| arguments::encode_text(inputs, text, &self.names))
    }

    /// Whether a question needs [`with_fee`]: its function is payable, and it has no `value`.
    pub fn pays_fee(&self, question: &QuestionCall) -> bool {
        let abi = self.abi_of(question.to.as_deref().unwrap_or(CONTRACT));
        let function = abi.and_then(|abi| find_function(abi, &question.call));
        question.value.is_none() && function.is_ok_and(|function| function.state_mutability == StateMutability::Payable)
    }

    fn transaction(
        &self,
        question: &QuestionCall,
        names: &Names,
        encode: impl FnOnce(&[Param]) -> Result<Vec<u8>, ArgumentError>,
    ) -> Result<TransactionRequest, CallDataError> {
        let to = question.to.as_deref().unwrap_or(CONTRACT);
        let abi = self.abi_of(to)?;
        let address = names.get(to).ok_or_else(|| CallDataError::NotDeployed(to.to_owned()))?;
        let function = find_function(abi, &question.call)?;
        let value = question.value.unwrap_or_default();
        if !value.is_zero() && function.state_mutability != StateMutability::Payable {
            return Err(CallDataError::NotPayable(question.call.clone()));
        }
        let encoded = encode(&function.inputs);
        let encoded = encoded.map_err(|why| CallDataError::Arguments { function: question.call.clone(), why })?;
        let data = [function.selector().to_vec(), encoded].concat();
        Ok(TransactionRequest { value, ..TransactionRequest::call(address, data) })
    }

    /// Returns the names of the request's fields. Empty for a contract without the base.
    pub fn request_names(&self) -> Vec<String> {
        let schema = self.abi().events().find(|event| event.name == "Schema" && self.artifact.has_base());
        let fields = schema.and_then(|event| event.inputs.first()).into_iter().flat_map(|input| &input.components);
        fields.map(|field| field.name.clone()).collect()
    }

    /// Registers the errors of all contracts and of the registry, so that this process decodes them in every message.
    pub fn explain_reverts(&self) {
        let registry = Artifact::parse(Path::new("OperatorRegistry.json"), REGISTRY_ARTIFACT);
        let registry = registry.map(|registry| registry.errors()).unwrap_or_default();
        let others: String = self.setup.named().map(|(_, artifact)| artifact.errors()).collect();
        let errors = ContractErrors::parse(&format!("{}{registry}{others}", self.artifact.errors()));
        revert::explain_more(Box::new(move |data: &Bytes| errors.describe(data)));
    }
}

#[cfg(test)]
mod tests;
