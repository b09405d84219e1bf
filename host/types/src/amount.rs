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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_read_as_it_was_written() {
        let ten = |exponent: u64| U256::from(10).pow(U256::from(exponent));
        for (text, wei) in [
            ("0 ether", U256::ZERO),
            ("1 ether", ten(18)),
            ("0.5 ether", ten(17) * U256::from(5)),
            ("1200.000000000000000001 ether", ten(20) * U256::from(12) + U256::from(1)),
            ("20 gwei", ten(9) * U256::from(20)),
            ("1.5 gwei", ten(8) * U256::from(15)),
            ("7 wei", U256::from(7)),
        ] {
            let amount: Amount = text.parse().unwrap();
            assert_eq!((amount.0, amount.to_string().as_str()), (wei, text));
        }
        for (text, same) in [
            ("10000000 gwei", "0.01 ether"),
            ("0.2 ETH", "0.2 ether"),
            ("100gwei", "100 gwei"),
            ("1  Ether", "1 ether"),
        ] {
            assert_eq!(text.parse::<Amount>().unwrap().to_string(), same);
        }
        for text in
            ["", "1", "ether", " ether", "1 ethers", "1. ether", ".5 ether", "-1 wei", "+1 wei", "0.5 wei", "1e3 wei"]
        {
            assert_eq!(text.parse::<Amount>(), Err(InvalidAmount), "{text:?}");
        }
        let too_much = format!("{} ether", "9".repeat(70));
        assert_eq!(too_much.parse::<Amount>(), Err(InvalidAmount));
        for wei in [U256::MAX, ten(15), ten(14), ten(6), ten(5), U256::from(123_456_789_012_345_u64)] {
            assert_eq!(Amount(wei).to_string().parse::<Amount>().unwrap().0, wei);
        }
    }
}
