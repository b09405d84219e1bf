//! The request and response of a contract on `AvsBase`.

use alloy_json_abi::{EventParam, JsonAbi, Param};
use alloy_primitives::{B256, keccak256};

use crate::MAX_WORD_BYTES;

/// Bounds of a schema in text form: its length, and the nesting of its structs.
const MAX_TEXT_BYTES: usize = 16 * 1024;
const MAX_DEPTH: usize = 8;

/// The two structs of the event `Schema`. Their own names are not part of it.
#[derive(Clone, Debug)]
pub struct Schema {
    pub request: Param,
    pub response: Param,
    selector: B256,
}

impl Schema {
    pub(crate) fn of(abi: &JsonAbi) -> Option<Self> {
        let [event] = abi.event("Schema")?.as_slice() else { return None };
        let [request, response] = event.inputs.as_slice() else { return None };
        let are_structs = event.inputs.iter().all(|input| input.ty == "tuple" && !input.components.is_empty());
        are_structs.then(|| Self {
            request: to_param(request),
            response: to_param(response),
            selector: event.selector(),
        })
    }

    /// Reads the text that [`Self::fields`] returns. It may be untrusted: a result has only Solidity's words.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (mut request, mut response) = text.split_once(" -> ").filter(|_| text.len() <= MAX_TEXT_BYTES)?;
        let request = take_param(&mut request, MAX_DEPTH).filter(|param| param.ty == "tuple")?;
        let response = take_param(&mut response, MAX_DEPTH).filter(|param| param.ty == "tuple")?;
        let selector = keccak256(format!("Schema({},{})", request.selector_type(), response.selector_type()));
        Some(Self { request, response, selector }).filter(|schema| schema.fields() == text)
    }

    /// All types and field names, such as `((string flight)[] legs) -> (uint32 delay)`.
    #[must_use]
    pub fn fields(&self) -> String {
        format!("{} -> {}", fields(&self.request), fields(&self.response))
    }

    /// Only the names, such as `(legs(flight)) -> (delay)`. Solidity cannot derive them, so the contract spells them out.
    #[must_use]
    pub fn names(&self) -> String {
        format!("{} -> {}", names(&self.request), names(&self.response))
    }

    /// What `avsSchemaHash` must return.
    #[must_use]
    pub fn hash(&self) -> B256 {
        self.selector ^ keccak256(self.names())
    }

    /// Whether the code has the hash, or the part of it that the author writes: solc hashes a literal at compile time, and its
    /// optimizer then applies the `^`. Running the code would need the constructor's arguments.
    pub(crate) fn is_stated_in(&self, code: &[u8]) -> bool {
        // A `PUSH` omits leading zeros.
        [self.hash(), keccak256(self.names())].iter().any(|hash| code.windows(28).any(|bytes| hash.ends_with(bytes)))
    }
}

#[must_use]
pub fn to_param(input: &EventParam) -> Param {
    let EventParam { ty, name, components, internal_type, .. } = input.clone();
    Param { ty, name, components, internal_type }
}

fn take_word(rest: &mut &str) -> String {
    let text = *rest;
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && !"_$[]".contains(letter));
    let (word, after) = text.split_at(end.unwrap_or(text.len()));
    *rest = after;
    word.to_owned()
}

/// Removes `prefix`, and returns whether it was there.
fn skip(rest: &mut &str, prefix: &str) -> bool {
    let Some(after) = rest.strip_prefix(prefix) else { return false };
    *rest = after;
    true
}

/// Takes a type and its name, such as `(string flight)[] legs`. Alloy's parser has no names within structs.
fn take_param(rest: &mut &str, depth: usize) -> Option<Param> {
    let mut components = Vec::new();
    if skip(rest, "(") {
        while components.is_empty() || skip(rest, ", ") {
            components.push(take_param(rest, depth.checked_sub(1)?)?);
        }
        skip(rest, ")").then_some(())?;
    }
    let word = take_word(rest);
    let ty = if components.is_empty() { word } else { format!("tuple{word}") };
    let name = if skip(rest, " ") { take_word(rest) } else { String::new() };
    (1..=MAX_WORD_BYTES).contains(&ty.len()).then_some(Param { ty, name, components, internal_type: None })
}

fn fields(param: &Param) -> String {
    let Some(dimensions) = param.ty.strip_prefix("tuple") else { return param.ty.clone() };
    let all: Vec<String> = param.components.iter().map(|field| format!("{} {}", fields(field), field.name)).collect();
    format!("({}){dimensions}", all.join(", "))
}

fn names(param: &Param) -> String {
    let all: Vec<String> = param.components.iter().map(|field| format!("{}{}", field.name, names(field))).collect();
    if all.is_empty() { String::new() } else { format!("({})", all.join(", ")) }
}
