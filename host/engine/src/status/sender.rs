//! A node's signed statement of the account that sends its transactions. It is not part of the ledger.

#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, ClusterId, NodeKey, NodeSignature, Service, SignedJoin, frame};
use serde::{Deserialize, Serialize};

/// Names an operator's sender. The node key signs it, and the join authorization binds that key to the operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SenderStatement {
    pub authorization: SignedJoin,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub sender: Address,
    /// The chain's time at the signature, in Unix seconds. Readers refuse an old statement, which another node may have kept.
    pub chain_time: u64,
    /// The node key's Ed25519 signature, 64 bytes.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex))]
    pub signature: NodeSignature,
}

impl SenderStatement {
    #[must_use]
    pub fn sign(authorization: SignedJoin, sender: Address, chain_time: u64, key: &NodeKey) -> Self {
        let unsigned = Self { authorization, sender, chain_time, signature: NodeSignature::default() };
        Self { signature: key.sign(&unsigned.message()), ..unsigned }
    }

    fn message(&self) -> Vec<u8> {
        frame::canonical(&(
            "eigenshift sender v1",
            self.authorization.join.signing_hash(),
            self.sender,
            self.chain_time,
        ))
    }

    /// Returns the account that has authorized the statement's node key, or `None` if the statement is invalid or for another cluster.
    /// An account other than the operator proves nothing until the chain confirms that it acts for the operator.
    #[must_use]
    pub fn authorized_by(&self, service: &Service, cluster: ClusterId) -> Option<Address> {
        let join = &self.authorization.join;
        let is_valid = join.service == *service
            && join.cluster_id == cluster
            && join.node_key.verifies(&self.message(), &self.signature);
        self.authorization.signer().filter(|_| is_valid)
    }
}
