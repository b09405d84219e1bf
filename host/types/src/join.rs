//! The typed data (EIP-712) that an operator signs to join a cluster.

use alloy_primitives::{Address, B256, Bytes, Signature, keccak256};
use alloy_sol_types::{Eip712Domain, SolStruct, eip712_domain, sol};
use serde::{Deserialize, Serialize};

use crate::{BlockRef, ClusterId, NodeId, NodePublicKey, Service};

/// The placeholder Raft URL of an outbound-only member, which accepts no inbound connections. The host name is reserved (RFC 6761), and is
/// never dialled.
pub const OUTBOUND_RAFT_URL: &str = "https://outbound.invalid:1";
/// The placeholder public API URL of an outbound-only member.
pub const OUTBOUND_HTTP_URL: &str = "http://outbound.invalid:1";

mod typed {
    #![allow(missing_docs, reason = "the macro's items mirror `super::Join`, which is documented")]
    use super::sol;
    sol! {
        struct Join {
            string avs;
            bytes32 clusterId;
            address operator;
            string raftUrl;
            string httpUrl;
            bytes32 nodeKey;
            uint64 blockNumber;
            bytes32 blockHash;
            uint64 issuer;
            bytes32 challenge;
        }
    }
}

/// A join authorization: an operator declares that the node with this key and these URLs represents the operator in a cluster.
///
/// The EIP-712 domain has the name `EigenShift`, the version `1`, and the AVS's chain id and service manager.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct Join {
    /// The AVS that the cluster serves.
    pub service: Service,
    /// The cluster to join.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub cluster_id: ClusterId,
    /// The operator's account, which registered with the AVS. It signs this message, or its admin or appointee does.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Address))]
    pub operator: Address,
    /// URL of the node's Raft listener: `https://host:port`, or `http://` on loopback for development.
    pub raft_url: String,
    /// URL of the node's public API: `http://host:port`.
    pub http_url: String,
    /// Public key of the node.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub node_key: NodePublicKey,
    /// A recent block. Members refuse an authorization whose block is too old, which prevents replay.
    pub block: BlockRef,
    /// The node that issued the challenge; 0 at bootstrap.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub issuer: NodeId,
    /// A challenge from the issuer, valid for one join. At bootstrap, the node generates a random one.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex32))]
    pub challenge: B256,
}

impl Join {
    /// Whether the node accepts no inbound connections.
    #[must_use]
    pub fn is_outbound_only(&self) -> bool {
        self.raft_url == OUTBOUND_RAFT_URL
    }

    /// Returns the EIP-712 hash that the operator's account signs.
    #[must_use]
    pub fn signing_hash(&self) -> B256 {
        keccak256(self.signing_bytes())
    }

    /// Returns the bytes whose hash the operator's account signs: 0x19, 0x01, the hash of the domain and that of the
    /// message.
    #[must_use]
    pub fn signing_bytes(&self) -> [u8; 66] {
        let domain: Eip712Domain = eip712_domain! {
            name: "EigenShift",
            version: "1",
            chain_id: self.service.chain_id,
            verifying_contract: self.service.service_manager,
        };
        let typed = typed::Join {
            avs: self.service.avs.to_string(),
            clusterId: self.cluster_id.0,
            operator: self.operator,
            raftUrl: self.raft_url.clone(),
            httpUrl: self.http_url.clone(),
            nodeKey: self.node_key.0,
            blockNumber: self.block.number,
            blockHash: self.block.hash,
            issuer: self.issuer.0,
            challenge: self.challenge,
        };
        let mut bytes = [0; 66];
        let parts = [0x19, 0x01].into_iter().chain(domain.hash_struct()).chain(typed.eip712_hash_struct());
        bytes.iter_mut().zip(parts).for_each(|(byte, part)| *byte = part);
        bytes
    }

    /// Returns the hash of the challenge. The ledger (the replicated state machine) stores the hash, and refuses a second join with the
    /// same challenge.
    #[must_use]
    pub fn challenge_hash(&self) -> B256 {
        keccak256(self.challenge)
    }
}

/// A join authorization with the operator's signature.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct SignedJoin {
    /// The signed message.
    pub join: Join,
    /// The account's EIP-712 signature of `join`, 65 bytes: r, s, v (27 or 28).
    #[cfg_attr(feature = "openapi", schema(value_type = crate::schemas::Hex))]
    pub signature: Bytes,
}

impl SignedJoin {
    /// Returns whether [`Join::operator`] signed the message. Rejects malleable signatures (high `s`).
    #[must_use]
    pub fn is_authentic(&self) -> bool {
        self.signer() == Some(self.join.operator)
    }

    /// Recovers the account that signed the message. `None` for a malformed or malleable signature.
    ///
    /// A changed message recovers to a random account. So a signer other than the operator proves nothing until the
    /// chain confirms that it acts for the operator.
    #[must_use]
    pub fn signer(&self) -> Option<Address> {
        let signature = Signature::from_raw(&self.signature).ok()?;
        if signature.normalize_s().is_some() {
            return None;
        }
        signature.recover_address_from_prehash(&self.join.signing_hash()).ok()
    }

    /// Returns the [signer](Self::signer) of a delegated join: one that is not signed by its operator.
    #[must_use]
    pub fn delegate(&self) -> Option<Address> {
        self.signer().filter(|signer| *signer != self.join.operator)
    }
}
