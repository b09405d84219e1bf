//! The operator's BLS key, local or remote.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_bls::any::{ContractKey, PublicKey};
use eigenshift_bls::{Curve, SecretKey, Signature};
use eigenshift_types::{B256, OperatorId};

/// A remote signer: signs with a BLS key that is outside this process.
///
/// The signing guard persists each digest before the node requests its signature. The node may request the same digest again. It waits
/// three seconds for the signature, and verifies it.
#[async_trait]
pub trait BlsSigner: fmt::Debug + Send + Sync + 'static {
    /// The public key in the registry contract's format.
    fn contract_key(&self) -> ContractKey;

    /// The key that verifies signatures.
    fn public_key(&self) -> PublicKey;

    /// Signs like [`SecretKey::sign`]. The error text is public, so it must not contain secrets.
    async fn sign(&self, digest: B256) -> Result<Signature, String>;

    /// Checks that the signer is reachable and has the key. The node calls this every ten seconds.
    async fn health(&self) -> Result<(), String>;
}

/// The operator's BLS key. Create one with [`BlsKey::local`] or [`BlsKey::remote`].
#[derive(Clone, Debug)]
pub enum BlsKey {
    #[doc(hidden)]
    Here(Arc<SecretKey>),
    #[doc(hidden)]
    Elsewhere(Arc<dyn BlsSigner>),
}

impl BlsKey {
    /// A key that this process holds in memory.
    #[must_use]
    pub const fn local(key: Arc<SecretKey>) -> Self {
        Self::Here(key)
    }

    /// A key that a remote signer holds.
    #[must_use]
    pub const fn remote(signer: Arc<dyn BlsSigner>) -> Self {
        Self::Elsewhere(signer)
    }

    /// Performs a scalar multiplication, so run it on the BLS pool.
    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        match self {
            Self::Here(key) => key.operator_id(),
            Self::Elsewhere(signer) => signer.contract_key().operator_id(),
        }
    }

    pub(crate) fn curve(&self) -> Curve {
        match self {
            Self::Here(key) => key.curve(),
            Self::Elsewhere(signer) => signer.public_key().curve(),
        }
    }
}
