//! OpenAPI schemas that cannot be derived from a field's own type. Name them in `#[schema(value_type = ...)]`.

use serde::Serialize;
use utoipa::ToSchema;

/// Any number of bytes.
#[derive(Serialize, ToSchema)]
#[schema(pattern = "^0x([0-9a-fA-F]{2})*$")]
pub struct Hex(pub String);

/// 32 bytes, such as a hash.
#[derive(Serialize, ToSchema)]
#[schema(pattern = "^0x[0-9a-fA-F]{64}$")]
pub struct Hex32(pub String);

/// An account or a contract.
#[derive(Serialize, ToSchema)]
#[schema(pattern = "^0x[0-9a-fA-F]{40}$")]
pub struct Address(pub String);

/// An unsigned 256-bit number.
#[derive(Serialize, ToSchema)]
#[schema(pattern = "^0x[0-9a-fA-F]{1,64}$")]
pub struct Quantity(pub String);

/// The contracts that hold an AVS's operators. A bare address is an `OperatorRegistry`.
// The encoding of `crate::Registry`. utoipa ignores `#[serde(untagged)]` on a single variant.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum Registry {
    Own(Address),
    EigenLayer(EigenLayerRegistry),
}

#[derive(Serialize, ToSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum EigenLayerRegistry {
    Middleware { address: Address },
    OperatorSet { registry: Address, verifier: Address, avs: Address, id: u32 },
    EcdsaOperatorSet { registry: Address, verifier: Address, avs: Address, id: u32 },
    EcdsaStakeRegistry { address: Address, block: u64 },
    StakeRegistry { registry: Address, follower: Option<Address>, avs: Address, id: u32 },
}
