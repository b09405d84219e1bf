//! Rules for the transactions of a plugin. `avs.toml` has them under `[[transactions]]`, and the operator's configuration
//! under `[[avs.transactions]]`.

use std::fmt;
use std::str::FromStr;

use alloy_json_abi::Function as AbiFunction;
use alloy_json_abi::parser::TypeSpecifier;
use eigenshift_config::toml::{TomlError, from_str_strict};
use eigenshift_config::{FromText, InvalidText};
use eigenshift_types::logic::Transaction;
use eigenshift_types::{Address, Amount, keccak256};
use serde::{Deserialize, Deserializer};

use super::Manifest;
use super::values::{InvalidValue, List, Number, One};

const SERVICE_MANAGER: &str = "service-manager";
const ANY: &str = "any";

/// Chains refuse a transaction with a higher gas limit (EIP-7825).
const MAX_GAS: u64 = 1 << 24;

/// These functions of `contracts/access/Submitters.sol` and `Owned.sol` delegate the caller's privileges to another account. `submitBatch` of
/// `Batches.sol` can call them, so only the host builds that call.
const DELEGATING_FUNCTIONS: [&str; 3] =
    ["nameSubmitter(address,bool)", "transferOwnership(address)", "submitBatch(uint32,bytes,bytes32[],bytes,bytes[])"];

fn delegating_function(selector: [u8; 4]) -> Option<&'static str> {
    DELEGATING_FUNCTIONS.into_iter().find(|function| keccak256(function).starts_with(&selector))
}

/// Returns the signature of the function with this selector, if the host knows it or one of the rules names it.
pub(crate) fn signature<'a>(selector: [u8; 4], rules: impl Iterator<Item = &'a TransactionRule>) -> Option<&'a str> {
    let mut listed_functions = rules.flat_map(|rule| rule.functions.iter().flatten());
    delegating_function(selector)
        .or_else(|| Some(&listed_functions.find(|function| function.selector == selector)?.signature))
}

/// Whether the function delegates the caller's privileges to another account. Such a delegation outlives the plugin.
pub(crate) fn delegates_privileges(selector: [u8; 4]) -> bool {
    delegating_function(selector).is_some()
}

/// The contracts that a rule applies to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Receiver {
    #[default]
    ServiceManager,
    Contract(Address),
    /// Any contract, provided that a rule in the other list (the manifest's or the operator's) allows it. Plugin authors use it in
    /// `avs.toml` when they do not know the address.
    Any,
}

impl FromStr for Receiver {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            SERVICE_MANAGER => Ok(Self::ServiceManager),
            ANY => Ok(Self::Any),
            _ => {
                let address = text.strip_prefix("0x").and_then(|_| text.parse().ok());
                address.map(Self::Contract).ok_or(InvalidValue::Receiver)
            }
        }
    }
}

impl FromText for Receiver {
    type Error = InvalidText<InvalidValue>;

    fn from_text(text: &str) -> Result<Self, Self::Error> {
        text.parse().map_err(|why| InvalidText::new(text, why))
    }
}

impl fmt::Display for Receiver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ServiceManager => f.write_str("the service manager"),
            Self::Contract(address) => address.fmt(f),
            Self::Any => f.write_str("any contract that the operator allows"),
        }
    }
}

/// A contract's function, such as `respond(uint32,bytes)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Function {
    signature: String,
    selector: [u8; 4],
}

impl Function {
    pub(super) fn name(&self) -> &str {
        self.signature.split('(').next().unwrap_or_default()
    }

    /// Reports a parameter type that is not an ABI type, such as a struct name. No real call has the selector of such a signature.
    #[must_use]
    pub fn unknown_type(&self) -> Option<String> {
        let mut inputs = AbiFunction::parse(&self.signature).ok()?.inputs;
        while let Some(input) = inputs.pop() {
            let is_known = || TypeSpecifier::parse(&input.ty).is_ok_and(|of| of.try_basic_solidity().is_ok());
            if input.components.is_empty() && !is_known() {
                let of = input.ty;
                let signature = &self.signature;
                return Some(format!(
                    "{of} in {signature} is not an ABI type: write a struct as its fields, like (uint32,bytes)"
                ));
            }
            inputs.extend(input.components);
        }
        None
    }
}

impl FromStr for Function {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let function = AbiFunction::parse(text).map_err(|_| InvalidValue::Function)?;
        Ok(Self { signature: function.signature(), selector: function.selector().0 })
    }
}

impl FromText for Function {
    type Error = InvalidText<InvalidValue>;

    fn from_text(text: &str) -> Result<Self, Self::Error> {
        text.parse().map_err(|why| InvalidText::new(text, why))
    }
}

/// Allows transactions to some contracts. By default: to every function of the service manager, without value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "TransactionTable", inline, description = ""))]
pub struct TransactionRule {
    pub receiver: Receiver,
    /// `None` allows all functions that delegate no privileges.
    pub functions: Option<Vec<Function>>,
    /// Maximum value of one transaction.
    pub max_value: Amount,
}

/// One `[[transactions]]` of `avs.toml`: a rule, and the gas floor of its transactions.
#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline, description = ""))]
pub(super) struct TransactionTable {
    /// The contract to call: `service-manager`, an address, or `any`: the contracts that the operator allows, if you do not know their
    /// addresses.
    #[serde(rename = "contract", with = "One::<Receiver>")]
    receiver: Receiver,
    /// The functions to call, with the types of their arguments: `respond(uint32,bytes)`. Without this key, all
    /// functions except those that delegate the account's privileges: `nameSubmitter(address,bool)`,
    /// `transferOwnership(address)`, and `submitBatch`, which can call them.
    #[serde(default, deserialize_with = "functions")]
    #[cfg_attr(feature = "schema", schemars(with = "List::<Function, 64>"))]
    functions: Option<Vec<Function>>,
    /// Maximum value of one transaction: `0.5 ether`, `20 gwei`.
    #[serde(default, with = "One::<Amount>")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = "0 ether")))]
    max_value: Amount,
    /// The lowest gas limit of these transactions. Set it if the contract catches the failure of an inner call, such as
    /// a callback: an estimate leaves that call too little gas. They are not sent in batches.
    #[serde(default, with = "Number::<0, MAX_GAS>")]
    min_gas: u64,
}

impl TransactionTable {
    fn rule(self) -> TransactionRule {
        TransactionRule { receiver: self.receiver, functions: self.functions, max_value: self.max_value }
    }
}

impl<'de> Deserialize<'de> for TransactionRule {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        TransactionTable::deserialize(deserializer).map(TransactionTable::rule)
    }
}

/// The `min-gas` of a rule. It is not a field of the rule, which also serves as an operator's grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GasFloor {
    pub gas: u64,
    rule: TransactionRule,
}

/// Reads the gas floors from the text of an `avs.toml`.
pub(super) fn gas_floors(text: &str) -> Result<Vec<GasFloor>, TomlError> {
    #[derive(Deserialize)]
    struct Tables {
        #[serde(default)]
        transactions: Vec<TransactionTable>,
    }
    let tables = from_str_strict::<Tables>(text)?.transactions.into_iter().filter(|table| table.min_gas > 0);
    Ok(tables.map(|table| GasFloor { gas: table.min_gas, rule: table.rule() }).collect())
}

impl Manifest {
    /// Returns the highest `min-gas` of the rules that cover a transaction, or 0.
    #[must_use]
    pub fn min_gas(&self, service_manager: Address, transaction: &Transaction) -> u64 {
        let Some(selector) = transaction.data.first_chunk::<4>().copied() else { return 0 };
        let floors =
            self.gas_floors.iter().filter(|floor| floor.rule.is_for(transaction.to, service_manager, selector));
        floors.map(|floor| floor.gas).max().unwrap_or(0)
    }
}

fn functions<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<Function>>, D::Error> {
    List::<Function, 64>::deserialize(deserializer).map(Some)
}

impl TransactionRule {
    /// The rules of a bundle that lists none.
    pub(super) fn default_rules() -> Vec<Self> {
        vec![Self::default()]
    }

    /// Whether the rule covers this contract and function. The caller checks the transaction's value.
    pub(crate) fn is_for(&self, to: Address, service_manager: Address, selector: [u8; 4]) -> bool {
        let is_receiver = match self.receiver {
            Receiver::ServiceManager => to == service_manager,
            Receiver::Contract(address) => to == address,
            Receiver::Any => true,
        };
        is_receiver && self.has_function(selector)
    }

    fn has_function(&self, selector: [u8; 4]) -> bool {
        match &self.functions {
            Some(functions) => functions.iter().any(|function| function.selector == selector),
            None => !delegates_privileges(selector),
        }
    }

    fn has_functions(&self, functions: &[Function]) -> bool {
        functions.iter().all(|function| self.has_function(function.selector))
    }

    /// Whether this rule from `avs.toml` needs an explicit grant in the operator's configuration.
    #[must_use]
    pub fn needs_consent(&self) -> bool {
        self.receiver == Receiver::Any || !Self::default().grants(self)
    }

    /// Whether this rule allows every transaction that `other` allows.
    pub(super) fn includes(&self, other: &Self) -> bool {
        let has_functions = match &other.functions {
            Some(functions) => self.has_functions(functions),
            None => self.functions.is_none(),
        };
        self.receiver == other.receiver && has_functions && other.max_value <= self.max_value
    }

    /// Whether this rule, from the operator's configuration, grants the rule `listed` from `avs.toml`.
    pub(crate) fn grants(&self, listed: &Self) -> bool {
        let is_receiver = [listed.receiver, self.receiver].contains(&Receiver::Any) || listed.receiver == self.receiver;
        let has_functions = listed.functions.as_ref().is_none_or(|functions| self.has_functions(functions));
        is_receiver && has_functions && listed.max_value <= self.max_value
    }
}

impl fmt::Display for TransactionRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.functions {
            None => write!(f, "every function of {} that delegates no privileges", self.receiver)?,
            Some(functions) => {
                let signatures: Vec<&str> = functions.iter().map(|function| function.signature.as_str()).collect();
                write!(f, "{} of {}", signatures.join(", "), self.receiver)?;
            }
        }
        if self.max_value == Amount::default() {
            f.write_str(", without value")
        } else {
            write!(f, ", each with at most {}", self.max_value)
        }
    }
}
