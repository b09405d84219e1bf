//! What the host knows about a plugin that answers a contract on `AvsBase`.
//!
//! The generated bindings give such a plugin a schema that begins with [`QUESTION_FIELDS`]. If the contract states an
//! `avsSchemaHash`, the schema ends with it, and the SDKs put it into their digests.

use eigenshift_types::{Address, B256};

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
}

impl Base {
    /// None if `schema` is not that of a plugin on the base.
    pub(crate) fn of(schema: &str, report: &Report, manifest: &Manifest) -> Option<Self> {
        schema.strip_prefix('(')?.starts_with(QUESTION_FIELDS).then(|| Self {
            schema_hash: split_hash(schema).1,
            fields: report.schema.as_ref().map(|schema| schema.fields.clone()),
            agrees: report.agrees(manifest),
        })
    }
}

/// Separates a plugin's schema from its hash, which is zero if it has none.
#[must_use]
pub fn split_hash(schema: &str) -> (&str, B256) {
    let split = schema.rsplit_once(HASH_SEPARATOR).and_then(|(types, hash)| Some((types, hash.parse().ok()?)));
    split.unwrap_or((schema, B256::ZERO))
}

/// Returns the contract that has asked, and the question's index, from a task's request.
#[must_use]
pub fn origin(request: &[u8]) -> Option<(Address, u32)> {
    let (words, _) = request.as_chunks::<32>();
    // The encoding of a dynamic struct begins with its offset.
    let [contract, index, ..] = words.strip_prefix(&[B256::with_last_byte(32).0]).unwrap_or(words) else { return None };
    Some((Address::from_word(contract.into()), u32::from_be_bytes(*index.last_chunk()?)))
}

impl Report {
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
    fn the_origin_is_found_in_static_and_dynamic_requests() {
        let contract = Address::repeat_byte(7);
        let fields = [contract.into_word().0, B256::with_last_byte(32).0, [0; 32]].concat();
        let dynamic = [B256::with_last_byte(32).as_slice(), &fields].concat();
        assert_eq!([origin(&fields), origin(&dynamic)], [Some((contract, 32)); 2]);
        assert_eq!(origin(&dynamic[..95]), None);
    }
}
