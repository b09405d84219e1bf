//! What the host knows about a plugin that answers a contract on `AvsBase`.
//!
//! The generated bindings give such a plugin a schema that begins with [`QUESTION_FIELDS`]. If the contract states an
//! `avsSchemaHash`, the schema ends with it, and digests cover it.

use eigenshift_types::B256;

pub use crate::inspect::EmbeddedSchema;
use crate::inspect::Report;
use crate::manifest::{Import, Manifest};

/// The fields of a task's request before the contract's own request.
pub const QUESTION_FIELDS: &str =
    "address service, uint32 index, uint32 createdBlock, uint64 deadline, address consumer, uint32 callbackGas";
/// Precedes the hash in a schema.
pub const HASH_SEPARATOR: &str = " // ";

/// An import without functions, with which `plugin build` makes agreement the default. It is not a custom section, because
/// nodes of release 0.4 must refuse the plugin: they would sign at once.
pub const AGREEMENT_IMPORT: &str = "eigenshift:agreement/needs-newer-node@0.1.0";
/// An import without functions, with which `plugin build` leaves the contract's event, digest, calldata and `is-answered` to the host.
/// Nodes of release 0.6 refuse it. It protects nobody from a publisher, who can leave it out.
pub const HOSTED_IMPORT: &str = "eigenshift:avs-base/needs-newer-node@0.1.0";
/// The longest response on which operators can agree. A task carries a copy from each of them.
pub const MAX_AGREED_BYTES: u32 = 4096;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// The `avsSchemaHash` of the contract that the plugin was built for. Zero if that states none.
    pub schema_hash: B256,
    /// See [`EmbeddedSchema::fields`].
    pub fields: Option<String>,
    /// Whether operators agree on a response before they sign it.
    pub agrees: bool,
    /// Whether the component has [`HOSTED_IMPORT`].
    pub is_hosted: bool,
    /// Whether the encoding of the contract's request begins with an offset.
    pub(crate) has_dynamic_request: bool,
}

impl Base {
    /// None if `schema` is not that of a plugin on the base.
    pub(crate) fn of(schema: &str, report: &Report, manifest: &Manifest) -> Option<Self> {
        let types = schema.strip_prefix('(')?.strip_prefix(QUESTION_FIELDS)?;
        Some(Self {
            schema_hash: split_hash(schema).1,
            fields: report.schema.as_ref().map(|schema| schema.fields.clone()),
            agrees: report.agrees(manifest),
            is_hosted: report.is_hosted(),
            has_dynamic_request: is_dynamic(types.split_once(" -> ").map_or(types, |(request, _)| request)),
        })
    }
}

/// Separates a plugin's schema from its hash, which is zero if it has none.
#[must_use]
pub fn split_hash(schema: &str) -> (&str, B256) {
    let split = schema.rsplit_once(HASH_SEPARATOR).and_then(|(types, hash)| Some((types, hash.parse().ok()?)));
    split.unwrap_or((schema, B256::ZERO))
}

/// `types` are canonical, so they have no field names.
fn is_dynamic(types: &str) -> bool {
    types.contains("[]") || types.split(['(', ',', '[', ')']).any(|name| matches!(name, "string" | "bytes"))
}

impl Report {
    /// Whether the component has [`HOSTED_IMPORT`].
    #[must_use]
    pub fn is_hosted(&self) -> bool {
        self.imports.iter().any(|import| import.name == HOSTED_IMPORT)
    }

    /// Whether the plugin's results go on chain.
    #[must_use]
    pub fn submits(&self) -> bool {
        self.is_hosted() || self.has_export("eigenshift:avs/task-submission")
    }

    /// Whether the component has [`AGREEMENT_IMPORT`].
    #[must_use]
    pub fn agrees_by_default(&self) -> bool {
        self.imports.iter().any(|import| import.name == AGREEMENT_IMPORT)
    }

    /// Whether the operators of this bundle agree on a response before they sign it.
    #[must_use]
    pub fn agrees(&self, manifest: &Manifest) -> bool {
        let may_differ = [Import::Http, Import::Keyvalue].iter().any(|import| manifest.imports.contains(import));
        let calls_respond = manifest.observe.is_none() && manifest.state.is_none();
        manifest.agree.unwrap_or(may_differ && calls_respond && self.agrees_by_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_dynamic_if_any_nested_type_is() {
        let dynamic = ["(string)", "(uint8,(bool,bytes))", "(bytes[2])", "((uint8,uint8)[])", "(uint8[][3])"];
        assert_eq!(dynamic.map(is_dynamic), [true; 5]);
        assert_eq!(["(bytes32)", "(uint8[3],(bytes4,address)[2])"].map(is_dynamic), [false; 2]);
    }
}
