//! Compares the structs of the deployed contract, the artifact and the active plugin.

use eigenshift_artifact::{Artifact, ArtifactError};
use eigenshift_chain::Error;
use eigenshift_engine::status::BundlesStatus;
use eigenshift_release::descriptor::printable;
use eigenshift_types::B256;
use serde::Serialize;

use crate::operators::snapshot::Snapshot;
use crate::{Lock, launch};

alloy_sol_types::sol! {
    function avsSchemaHash() external view returns (bytes32);
}

/// What is known about the structs of one contract or plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Structs {
    /// The `avsSchemaHash`. Zero if none is stated.
    pub hash: B256,
    /// The types and field names. They are not escaped yet, because that also truncates them.
    pub fields: Option<String>,
}

impl Structs {
    /// `None` for a plugin without the base.
    pub(super) fn of_plugin(bundles: &BundlesStatus) -> Option<Self> {
        Some(Self { hash: bundles.schema_hash?, fields: bundles.schema_fields.clone() })
    }

    fn of_artifact(artifact: &Artifact) -> Option<Self> {
        Some(Self { hash: artifact.schema_hash().unwrap_or_default(), fields: Some(artifact.schema()?.fields()) })
    }

    pub(super) fn contradicts(&self, other: &Self) -> bool {
        let fields = self.fields.as_ref().zip(other.fields.as_ref());
        self.hash != other.hash || (self.hash.is_zero() && fields.is_some_and(|(own, other)| own != other))
    }

    pub(super) fn describe(&self) -> String {
        let hash =
            if self.hash.is_zero() { "no schema hash".to_owned() } else { format!("the schema hash {:#}", self.hash) };
        self.fields.as_ref().map_or(hash.clone(), |fields| format!("{} with {hash}", printable(fields)))
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct SchemaFacts {
    pub deployed: Structs,
    /// `None` if the launch file names none, or if it cannot be used.
    pub artifact: Option<Structs>,
    /// Why an artifact that exists cannot be used.
    pub artifact_error: Option<String>,
    /// What most members report about the active plugin.
    pub plugin: Option<Structs>,
}

pub(super) async fn collect(
    snapshot: &Snapshot<'_>,
    lock: &Lock,
    plugin: Option<Structs>,
) -> Result<SchemaFacts, Error> {
    let team = snapshot.team;
    let (artifact, artifact_error) = match team.artifact() {
        Some(Ok(artifact)) => (Structs::of_artifact(&artifact), None),
        // A fresh checkout has none.
        None | Some(Err(ArtifactError::Missing(_))) => (None, None),
        Some(Err(error)) => (None, Some(printable(&error.to_string()))),
    };
    let fields = match &artifact {
        // A lock of release 0.4 has no schema.
        Some(artifact) if launch::matches_artifact(team, lock, snapshot.checker).await => artifact.fields.clone(),
        _ => lock.schema.clone().filter(|_| lock.service_manager == Some(snapshot.service_manager)),
    };
    let hash = snapshot.ask_contract(&avsSchemaHashCall {}).await?.unwrap_or_default();
    Ok(SchemaFacts { deployed: Structs { hash, fields }, artifact, artifact_error, plugin })
}
