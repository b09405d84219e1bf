//! Stops a version that was built for other structs than the one that it replaces.
//!
//! A contract whose `avsSchemaHash` is zero cannot notice that: it would misread the answers, and keep them.

use eigenshift_engine::status::BundlesStatus;
use eigenshift_plugin::base::{EmbeddedSchema, QUESTION_FIELDS, split_hash};
use eigenshift_plugin::inspect::inspect;
use eigenshift_release::Source;
use eigenshift_types::{B256, Bundle, Service};
use tokio::task::block_in_place;

use super::PluginError;
use super::artifact::RegistryArgs;
use super::members::Replies;
use super::text::excerpt;
use crate::logs;

/// The schema of a version that is being replaced.
pub(super) struct Former {
    /// See [`EmbeddedSchema`]. None if the plugin is of release 0.4.
    fields: Option<String>,
    /// A node truncates it.
    described: String,
    hash: Option<B256>,
}

fn embedded(bundle: &Bundle) -> Option<EmbeddedSchema> {
    block_in_place(|| inspect(bundle.component())).ok()?.schema
}

impl Former {
    pub(super) fn of_status(bundles: &BundlesStatus) -> Option<Self> {
        let schema = bundles.schema.as_ref().filter(|schema| schema.contains(QUESTION_FIELDS))?;
        let described = split_hash(schema).0.to_owned();
        Some(Self { fields: bundles.schema_fields.clone(), described, hash: bundles.schema_hash })
    }

    /// Each member counts, so that a malicious one cannot hide a change.
    pub(super) fn of_members(replies: &Replies) -> Vec<Self> {
        replies.views.iter().filter_map(|(_, view)| Self::of_status(&view.bundles)).collect()
    }

    /// If no member reports the `active` schema, the release that the new one overwrites stands in for it.
    pub(super) async fn or_release(
        active: Vec<Self>,
        earlier: &Source,
        service: &Service,
        registry: &RegistryArgs,
    ) -> Vec<Self> {
        if !active.is_empty() {
            return active;
        }
        let pulled = registry.pull(earlier).await.ok().filter(|pulled| pulled.release.service == *service);
        pulled.and_then(|pulled| Self::of_bundle(&pulled.release.bundle)).into_iter().collect()
    }

    fn of_bundle(bundle: &Bundle) -> Option<Self> {
        let EmbeddedSchema { fields, described } = embedded(bundle)?;
        Some(Self { fields: Some(fields), hash: Some(split_hash(&described).1), described })
    }

    fn has_structs_of(&self, new: &EmbeddedSchema) -> bool {
        self.fields.as_ref().map_or_else(|| new.described.starts_with(&self.described), |fields| *fields == new.fields)
    }
}

/// Compares `bundle`, which is for the activation `sequence`, with the versions that `former` finds.
pub(super) async fn check(
    bundle: &Bundle,
    sequence: u64,
    former: impl Future<Output = Vec<Former>>,
) -> Result<(), PluginError> {
    let Some(new) = embedded(bundle) else { return Ok(()) };
    let former = former.await;
    let hash = split_hash(&new.described).1;
    let changed = former.iter().find(|former| !former.has_structs_of(&new));
    if let Some(old) = changed.filter(|_| hash.is_zero()) {
        let described = old.described.replace(&format!("{QUESTION_FIELDS}, "), "");
        let old = excerpt(old.fields.as_ref().unwrap_or(&described));
        return Err(PluginError::SchemaChanged { old, new: new.fields });
    }
    if changed.is_some() || former.iter().any(|former| former.hash.is_some_and(|former| former != hash)) {
        logs::warn(
            "this version has another schema hash: it answers nothing until the deployed contract states the same one",
        );
    } else if former.is_empty() && hash.is_zero() && sequence > 0 {
        logs::warn(
            "the active version's structs are not known here: make sure that this version has the same, or pass --for",
        );
    }
    Ok(())
}
