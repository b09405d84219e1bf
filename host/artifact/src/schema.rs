//! The request and response of a contract on `AvsBase`.

use alloy_json_abi::{EventParam, JsonAbi, Param};
use alloy_primitives::{B256, keccak256};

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

fn fields(param: &Param) -> String {
    let Some(dimensions) = param.ty.strip_prefix("tuple") else { return param.ty.clone() };
    let all: Vec<String> = param.components.iter().map(|field| format!("{} {}", fields(field), field.name)).collect();
    format!("({}){dimensions}", all.join(", "))
}

fn names(param: &Param) -> String {
    let all: Vec<String> = param.components.iter().map(|field| format!("{}{}", field.name, names(field))).collect();
    if all.is_empty() { String::new() } else { format!("({})", all.join(", ")) }
}
