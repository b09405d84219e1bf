//! The signature of an event in `avs.toml`.

use std::fmt;
use std::str::FromStr;

use alloy_json_abi::Event;
use alloy_json_abi::parser::TypeSpecifier;
use eigenshift_types::{B256, keccak256};

use super::values::InvalidValue;

/// An event's canonical signature, such as `Transfer(address,address,uint256)`. Operators see exactly the text that is hashed. The names of
/// parameters are dropped, because the hash does not cover them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventSignature(String);

impl EventSignature {
    /// The first topic of the event's logs.
    #[must_use]
    pub fn topic(&self) -> B256 {
        keccak256(&self.0)
    }
}

impl FromStr for EventSignature {
    type Err = InvalidValue;

    /// Refuses a signature whose hash no log has: it would silently select nothing.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let event = Event::parse(text).map_err(|_| InvalidValue::Event)?;
        let is_abi_type = |name: &str| TypeSpecifier::parse(name).is_ok_and(|of| of.try_basic_solidity().is_ok());
        // The parser takes every qualified name for an enum.
        let has_abi_types = !text.contains('.') && event.inputs.iter().all(|input| is_abi_type(&input.selector_type()));
        if has_abi_types && !event.anonymous { Ok(Self(event.signature())) } else { Err(InvalidValue::Event) }
    }
}

impl fmt::Display for EventSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
