//! Amounts of the chain's native currency in human-readable form: `0.5 ether`, `20 gwei`, `7 wei`.

use std::fmt;
use std::str::FromStr;

use alloy_primitives::U256;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Names and decimals of the units, the largest first.
const UNITS: [(&str, usize); 3] = [("ether", 18), ("gwei", 9), ("wei", 0)];

/// An amount in wei. It is serialized exactly and with a unit, such as `0.5 ether` or `20 gwei`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema), schema(value_type = String))]
pub struct Amount(pub U256);

/// The text is not a valid amount.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a number and its unit, wei, gwei or ether, like \"0.5 ether\"")]
pub struct InvalidAmount;

fn parse(text: &str) -> Option<U256> {
    let (number, unit) = text.split_at(text.find(|letter: char| letter.is_ascii_alphabetic())?);
    let number = number.trim_end();
    let unit = unit.to_ascii_lowercase();
    let (_, decimals) =
        UNITS.into_iter().find(|(name, _)| *name == unit || (*name, unit.as_str()) == ("ether", "eth"))?;
    let (whole, fraction) = match number.split_once('.') {
        Some((_, "")) => return None,
        Some(parts) => parts,
        None => (number, ""),
    };
    if whole.is_empty() || fraction.len() > decimals {
        return None;
    }
    let digits = format!("{whole}{fraction:0<decimals$}");
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| U256::from_str_radix(&digits, 10).ok())?
}

impl Amount {
    /// Keeps three significant digits, for estimates and averages.
    #[must_use]
    pub fn rounded(self) -> Self {
        let unit = U256::from(10).pow(U256::from(self.0.to_string().len().saturating_sub(3)));
        Self(self.0.saturating_add(unit >> 1_u8) / unit * unit)
    }
}

impl FromStr for Amount {
    type Err = InvalidAmount;

    fn from_str(text: &str) -> Result<Self, InvalidAmount> {
        parse(text).map(Self).ok_or(InvalidAmount)
    }
}

impl fmt::Display for Amount {
    /// Writes the exact amount, in the largest unit that needs at most three leading zeros after the decimal point.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.0.to_string();
        let fits = |(_, decimals): &(&str, usize)| digits.len() + 3 >= *decimals || self.0.is_zero();
        let (name, decimals) = UNITS.into_iter().find(fits).unwrap_or(("wei", 0));
        let digits = format!("{digits:0>width$}", width = decimals + 1);
        let (whole, fraction) = digits.split_at(digits.len() - decimals);
        match fraction.trim_end_matches('0') {
            "" => write!(f, "{whole} {name}"),
            fraction => write!(f, "{whole}.{fraction} {name}"),
        }
    }
}

impl Serialize for Amount {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Amount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(|error| de::Error::custom(format!("{text:?} is not a valid amount: {error}")))
    }
}
