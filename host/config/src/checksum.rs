//! Find typos in addresses by their EIP-55 checksum.

use eigenshift_types::Address;
use toml::de::{DeTable, DeValue};

use crate::toml::{TomlError, TomlErrorKind, line};
use crate::values::{FromText, ValueError};

/// Whether an address is mixed-case but fails its EIP-55 checksum, which indicates a typo.
fn is_mistyped(text: &str) -> bool {
    let digits = text.trim_start_matches("0x").trim_start_matches("0X");
    let has = |of: fn(&u8) -> bool| digits.bytes().any(|digit| of(&digit));
    digits.len() == 40
        && has(u8::is_ascii_uppercase)
        && has(u8::is_ascii_lowercase)
        && digits.parse::<Address>().is_ok_and(|address| !address.to_checksum(None).ends_with(digits))
}

/// Parses an address in an option or an argument, and verifies its checksum.
pub fn parse_address(text: &str) -> Result<Address, ValueError> {
    if is_mistyped(text) { Err(ValueError::Checksum) } else { Address::from_text(text) }
}

/// Verifies the checksum of every address in `text`, which is a value of the ABI type `abi_type`, such as `(uint8,address[])`.
pub fn verify_checksums(abi_type: &str, text: &str) -> Result<(), ValueError> {
    let mistyped = text.split(|c: char| !c.is_ascii_alphanumeric()).find(|word| is_mistyped(word));
    match mistyped {
        Some(address) if abi_type.contains("address") => Err(ValueError::NestedChecksum(address.to_owned())),
        _ => Ok(()),
    }
}

/// Finds the addresses in a TOML file that fail their EIP-55 checksum. Release 0.1 accepted such addresses.
#[must_use]
pub fn mistyped_addresses(text: &str) -> Vec<TomlError> {
    fn find(text: &str, value: &DeValue<'_>, at: usize, key: &str, found: &mut Vec<TomlError>) {
        let kind = || TomlErrorKind::Value(ValueError::Checksum.to_string());
        let error = || TomlError { line: line(text, at), key: key.to_owned(), kind: kind() };
        match value {
            DeValue::String(list) if list.split(',').map(str::trim).any(is_mistyped) => found.push(error()),
            DeValue::Integer(digits) if is_mistyped(digits.as_str()) => found.push(error()),
            DeValue::Array(items) => {
                for (number, item) in items.iter().enumerate() {
                    find(text, item.get_ref(), item.span().start, &format!("{key}[{number}]"), found);
                }
            }
            DeValue::Table(table) => {
                for (name, value) in table {
                    let separator = if key.is_empty() { "" } else { "." };
                    find(
                        text,
                        value.get_ref(),
                        value.span().start,
                        &format!("{key}{separator}{}", name.get_ref()),
                        found,
                    );
                }
            }
            _ => {}
        }
    }
    let mut found = Vec::new();
    if let Ok(document) = DeTable::parse(text) {
        find(text, &DeValue::Table(document.into_inner()), 0, "", &mut found);
    }
    found
}
