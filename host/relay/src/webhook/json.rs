//! Decodes ABI-encoded structs to JSON.
//!
//! Users choose the bytes. Offsets may overlap, so a general decoder could turn one request into gigabytes; this one has a budget.

use alloy_json_abi::Param;
use eigenshift_types::{Address, Bytes, U256};
use serde_json::{Map, Value};

const WORD: usize = 32;

#[derive(Clone, Copy)]
struct Type<'a> {
    /// Such as `uint8`, `tuple` or `tuple[2][]`.
    name: &'a str,
    fields: &'a [Param],
}

impl<'a> Type<'a> {
    fn of(param: &'a Param) -> Self {
        Self { name: &param.ty, fields: &param.components }
    }

    /// Returns an array's element type, and its length if that is fixed.
    fn array(self) -> Option<(Self, Option<usize>)> {
        let (name, length) = self.name.strip_suffix(']')?.rsplit_once('[')?;
        Some((Self { name, ..self }, length.parse().ok()))
    }

    /// Returns the encoding's length in bytes. `None` for a dynamic type.
    fn size(self) -> Option<usize> {
        match (self.array(), self.name) {
            (Some((element, length)), _) => element.size()?.checked_mul(length?),
            (None, "tuple") => {
                self.fields.iter().try_fold(0, |sum: usize, field| sum.checked_add(Self::of(field).size()?))
            }
            (None, "string" | "bytes") => None,
            (None, _) => Some(WORD),
        }
    }
}

/// Decodes `abi.encode` of a struct. `None` if the bytes do not match it.
pub(super) fn decode(param: &Param, data: &[u8]) -> Option<Value> {
    // Without overlaps, each word is read once. The rest is for the structs and arrays around the words.
    Decoder { budget: data.len().saturating_mul(2).saturating_add(1024) }.next(Type::of(param), data, &mut 0)
}

fn number(data: &[u8], at: usize) -> Option<usize> {
    U256::from_be_slice(data.get(at..)?.get(..WORD)?).try_into().ok()
}

struct Decoder {
    budget: usize,
}

impl Decoder {
    fn charge(&mut self, bytes: usize) -> Option<()> {
        self.budget = self.budget.checked_sub(bytes)?;
        Some(())
    }

    /// Decodes the element of the sequence `data` whose head is at `head`, and moves `head` past it.
    fn next(&mut self, of: Type<'_>, data: &[u8], head: &mut usize) -> Option<Value> {
        let size = of.size();
        let start = if size.is_some() { *head } else { number(data, *head)? };
        *head = head.checked_add(size.unwrap_or(WORD))?;
        self.charge(4)?;
        self.value(of, data.get(start..)?)
    }

    fn value(&mut self, of: Type<'_>, data: &[u8]) -> Option<Value> {
        let mut head = 0;
        if let Some((element, length)) = of.array() {
            let (length, data) = match length {
                Some(length) => (length, data),
                None => (number(data, 0)?, data.get(WORD..)?),
            };
            let elements: Option<Vec<Value>> = (0..length).map(|_| self.next(element, data, &mut head)).collect();
            return elements.map(Value::Array);
        }
        if of.name == "tuple" {
            let mut object = Map::new();
            for field in of.fields {
                object.insert(field.name.clone(), self.next(Type::of(field), data, &mut head)?);
            }
            return Some(Value::Object(object));
        }
        self.charge(WORD)?;
        let word = data.get(..WORD)?;
        let integer = U256::from_be_slice(word);
        let hex = |bytes: &[u8]| Bytes::copy_from_slice(bytes).to_string();
        // Integers are decimal strings: JavaScript rounds large numbers.
        Some(Value::String(match of.name {
            "string" | "bytes" => {
                let bytes = data.get(WORD..)?.get(..number(data, 0)?)?;
                self.charge(bytes.len())?;
                if of.name == "string" { String::from_utf8_lossy(bytes).into_owned() } else { hex(bytes) }
            }
            "bool" => return Some(Value::Bool(!integer.is_zero())),
            "address" => format!("{:#x}", Address::from_slice(word.get(12..)?)),
            name if name.starts_with("int") && integer.bit(255) => format!("-{}", integer.wrapping_neg()),
            name if name.starts_with("int") || name.starts_with("uint") => integer.to_string(),
            name => hex(word.get(..name.strip_prefix("bytes")?.parse::<usize>().ok()?)?),
        }))
    }
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::SolValue;
    use eigenshift_artifact::Schema;
    use eigenshift_types::B256;
    use serde_json::json;

    use super::*;

    fn param(fields: &str) -> Param {
        Schema::parse(&format!("{fields} -> (bool ok)")).unwrap().request
    }

    #[test]
    fn values_are_exact_and_text_stays_text() {
        let of =
            param("(string note, (int16 tenths, bool ok)[] legs, uint256[2] pair, address to, bytes32 id, bytes raw)");
        let note = "\"}, \"admin\": true\n\u{1b}<script>é";
        let raw = Bytes::from_static(&[0xab]);
        let pair = [U256::MAX, U256::ZERO];
        let data = (note.to_owned(), vec![(-5_i16, true)], pair, Address::ZERO, B256::ZERO, raw).abi_encode();
        let expected = json!({
            "note": note, "legs": [{"tenths": "-5", "ok": true}], "pair": [U256::MAX.to_string(), "0"],
            "to": Address::ZERO, "id": B256::ZERO, "raw": "0xab",
        });
        assert_eq!(decode(&of, &data), Some(expected));
        assert!((0..data.len() - 31).all(|end| decode(&of, &data[..end]).is_none()));
    }

    #[test]
    fn overlapping_offsets_and_false_lengths_are_not_expanded() {
        let words = |words: &[usize]| -> Vec<u8> {
            words.iter().flat_map(|word| U256::from(*word).to_be_bytes::<32>()).collect()
        };
        let of = param("(string[] notes)");
        let repeated = [words(&[32, 32, 500]), words(&[500 * 32; 500]), words(&[20_000]), vec![b'a'; 20_000]].concat();
        assert_eq!(decode(&of, &repeated), None);
        assert_eq!(decode(&of, &words(&[32, 32, usize::MAX])), None);
    }
}
