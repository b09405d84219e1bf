//! Evidence against an operator that signed two digests for one response key of a task.

use eigenshift_bls::any::verify;
use eigenshift_bls::{PublicKey, Scheme, Signature};
use eigenshift_types::{B256, Bytes, OperatorId, ResponseKey, TaskIndex};
use serde::{Deserialize, Serialize};

/// One of two conflicting responses.
///
/// The signature proves only that the operator signed the digest. To check that the digest belongs to the task and the response key, run
/// the AVS's `on-leader-process-task-response` with payload and extension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ConflictingResponse {
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex32))]
    pub digest: B256,
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex))]
    pub signature: Bytes,
    /// The plugin's output (`K`) that produces this digest. It may come from another operator that signed the same digest.
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex))]
    pub payload: Bytes,
    /// The extension that came with that payload.
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex))]
    pub extension: Bytes,
}

/// An operator's signatures over two digests for one response key of one task. Anybody can check both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Evidence {
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub task: TaskIndex,
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex))]
    pub key: ResponseKey,
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex32))]
    pub operator: OperatorId,
    /// `bn254`, `bls12-381` or `ecdsa`.
    #[serde(rename = "curve")]
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub scheme: Scheme,
    /// The operator's verification key, uncompressed. Compare it with the operator's key in the registry.
    #[cfg_attr(feature = "openapi", schema(value_type = eigenshift_types::schemas::Hex))]
    pub public_key: Bytes,
    /// The response that came first. It counts for the certificate.
    pub first: ConflictingResponse,
    pub second: ConflictingResponse,
}

impl Evidence {
    /// Returns whether `public_key` signed both digests, and the digests differ.
    #[must_use]
    pub fn holds(&self) -> bool {
        let Ok(key) = PublicKey::decode(self.scheme, &self.public_key) else { return false };
        let is_signed = |response: &ConflictingResponse| {
            let signature = Signature::decode(self.scheme, &response.signature);
            signature.is_ok_and(|signature| verify(&key, response.digest, &signature))
        };
        self.first.digest != self.second.digest && is_signed(&self.first) && is_signed(&self.second)
    }
}
