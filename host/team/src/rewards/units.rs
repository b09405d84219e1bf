//! Amounts of a token.

use std::num::ParseIntError;

use serde::{Deserialize, Serialize};

/// The coordinator's `MAX_REWARDS_AMOUNT`, for which it has no getter.
const MAX_UNITS: u128 = 10_u128.pow(38) - 1;

/// An amount in a token's smallest unit. It is serialized as text, because many JSON parsers round large numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Units(pub u128);

impl Units {
    /// Parses whole tokens, such as `1500.25`. Never rounds.
    pub(super) fn from_tokens(text: &str, decimals: u8) -> Option<Self> {
        let decimals = usize::from(decimals);
        let (whole, fraction) = match text.split_once('.') {
            Some((_, "")) => return None,
            Some(parts) => parts,
            None => (text, ""),
        };
        let digits = format!("{whole}{fraction:0<decimals$}");
        if whole.is_empty() || fraction.len() > decimals || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        digits.parse().ok().map(Self)
    }

    /// Writes the exact amount in whole tokens.
    #[must_use]
    pub fn in_tokens(self, decimals: u8) -> String {
        let decimals = usize::from(decimals);
        let digits = format!("{:0>width$}", self.0, width = decimals + 1);
        let (whole, fraction) = digits.split_at(digits.len() - decimals);
        match fraction.trim_end_matches('0') {
            "" => whole.to_owned(),
            fraction => format!("{whole}.{fraction}"),
        }
    }

    pub(super) fn is_payable(self) -> bool {
        (1..=MAX_UNITS).contains(&self.0)
    }
}

impl TryFrom<String> for Units {
    type Error = ParseIntError;

    fn try_from(text: String) -> Result<Self, ParseIntError> {
        text.parse().map(Self)
    }
}

impl From<Units> for String {
    fn from(units: Units) -> Self {
        units.0.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_amount_is_in_whole_tokens_whatever_the_decimals() {
        for (text, decimals, units) in
            [("1500", 6, 1_500_000_000), ("0.000001", 6, 1), ("1.5", 18, 1_500_000_000_000_000_000), ("70", 0, 70)]
        {
            assert_eq!(Units::from_tokens(text, decimals), Some(Units(units)));
            assert_eq!(Units(units).in_tokens(decimals), text);
        }
    }

    #[test]
    fn an_amount_is_never_rounded_or_guessed() {
        for text in ["", "1.", ".5", "0.0000001", "1,500", "1.500.000", "1e6", "+1", "-1", "1 ether", "0x10"] {
            assert_eq!(Units::from_tokens(text, 6), None, "{text:?}");
        }
        assert_eq!(Units::from_tokens(&"9".repeat(40), 0), None);
        assert_eq!([0, 1, MAX_UNITS, MAX_UNITS + 1].map(|units| Units(units).is_payable()), [false, true, true, false]);
    }
}
