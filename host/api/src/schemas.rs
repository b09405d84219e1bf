//! OpenAPI schemas that cannot be derived from a body's own type. No value of these types is ever built.

pub use eigenshift_types::schemas::{Hex, Hex32};
use serde::Serialize;
use utoipa::ToSchema;

/// There is nothing to report.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub enum Null {
    Nothing,
}

/// The length of `avs.toml` as 4 bytes (big-endian), the text of `avs.toml`, and the WebAssembly component.
#[derive(Serialize, ToSchema)]
#[schema(format = Binary)]
pub struct Bundle(pub String);

/// Identifies a waiting question by the index of its task, or by the block number and the log index of its event.
// The encoding of the engine's `QuestionName`. utoipa describes a variant of mixed types as an array of objects.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum QuestionName {
    Task(u32),
    Event(Vec<u64>),
}
