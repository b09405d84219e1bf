//! A signed response on its way to the aggregator.

use alloy_primitives::{B256, Bytes};
use serde::{Deserialize, Serialize};

use crate::node_key::{NodeKey, NodePublicKey, NodeSignature};
use crate::{ClusterId, Epoch, NodeId, ResponseKey, TaskIndex, frame};

/// One signed response, as its operator's signing guard stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedResponse {
    pub key: ResponseKey,
    /// The operator's response (`K`), as the AVS encoded it.
    pub payload: Bytes,
    pub digest: B256,
    /// The AVS's extension of the response. The signature does not cover it.
    pub extension: Bytes,
    /// The BLS signature over `digest`, uncompressed. Empty on disk if a remote signer holds the key.
    pub signature: Bytes,
}

/// An operator's signed response, in an envelope that identifies the sending node.
///
/// The connection or the envelope's signature authenticates the sender, so that the aggregator can apply limits per sender. The
/// signature inside authenticates the operator's response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct ResponseEnvelope {
    /// Cluster of sender and receiver.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub cluster_id: ClusterId,
    /// Epoch of the cluster.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub epoch: Epoch,
    /// The node that sends the response.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub node: NodeId,
    /// The task that the response is for.
    #[cfg_attr(feature = "openapi", schema(value_type = u32))]
    pub task: TaskIndex,
    /// How often the task was reassigned, as far as the sender knows. The receiver compares it with its own count, because a response can
    /// arrive after a reassignment.
    pub assignment_epoch: u64,
    /// Subject of the response, 1 to 64 bytes.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub key: ResponseKey,
    /// The operator's response, in the AVS's own encoding.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub payload: Bytes,
    /// The digest that the operator signed.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub digest: B256,
    /// Extra data from the plugin for the aggregator. The operator's signature does not cover it.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub extension: Bytes,
    /// The operator's signature over `digest`: an uncompressed point, in G1 for BN254 and in G2 for BLS12-381, or 65 bytes for ECDSA.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub signature: Bytes,
    /// The node key's signature over all other fields, 64 bytes. Zero if the connection authenticates the sender.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub envelope_signature: NodeSignature,
}

const DOMAIN: &str = "eigenshift response v1";

impl ResponseEnvelope {
    fn signed_bytes(&self) -> Vec<u8> {
        let body = (
            (self.cluster_id, self.epoch, self.node, self.task, self.assignment_epoch),
            (&self.key, &self.payload, self.digest, &self.extension, &self.signature),
        );
        frame::canonical(&(DOMAIN, body))
    }

    /// Signs the envelope with the sender's node key.
    #[must_use]
    pub fn signed(mut self, key: &NodeKey) -> Self {
        self.envelope_signature = key.sign(&self.signed_bytes());
        self
    }

    /// Returns whether `key` signed the envelope.
    #[must_use]
    pub fn is_signed_by(&self, key: &NodePublicKey) -> bool {
        key.verifies(&self.signed_bytes(), &self.envelope_signature)
    }
}
