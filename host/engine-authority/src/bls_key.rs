//! The operator's signing key, local or remote. The types have `Bls` in their names, but serve every scheme.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_bls::any::{ContractKey, PublicKey};
use eigenshift_bls::{Scheme, SecretKey, Signature};
use eigenshift_chain::Signer;
use eigenshift_types::{B256, OperatorId, keccak256};

/// A remote signer: signs with a key that is outside this process.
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

    /// Signs the Keccak-256 hash of `message`. The node calls this instead of [`Self::sign`] for ECDSA keys, because their remote signers
    /// hash messages themselves.
    async fn sign_message(&self, message: &[u8]) -> Result<Signature, String> {
        self.sign(keccak256(message)).await
    }

    /// Checks that the signer is reachable and has the key. The node calls this every ten seconds.
    async fn health(&self) -> Result<(), String>;
}

/// The operator's signing key, BLS or ECDSA. Create one with [`BlsKey::local`], [`BlsKey::remote`] or [`BlsKey::remote_ecdsa`].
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

    /// An ECDSA key in a remote signer for accounts, such as web3signer.
    #[must_use]
    pub fn remote_ecdsa(signer: Arc<dyn Signer>) -> Self {
        Self::Elsewhere(Arc::new(RemoteEcdsa(signer)))
    }

    /// Returns the public key as a registry stores it. Performs a scalar multiplication, so run it on the BLS pool.
    #[must_use]
    pub fn contract_key(&self) -> ContractKey {
        match self {
            Self::Here(key) => key.contract_key(),
            Self::Elsewhere(signer) => signer.contract_key(),
        }
    }

    /// Returns the hash of [`Self::contract_key`].
    #[must_use]
    pub fn operator_id(&self) -> OperatorId {
        self.contract_key().operator_id()
    }

    /// Returns the key's signature scheme.
    #[must_use]
    pub fn scheme(&self) -> Scheme {
        match self {
            Self::Here(key) => key.scheme(),
            Self::Elsewhere(signer) => signer.public_key().scheme(),
        }
    }
}

#[derive(Debug)]
struct RemoteEcdsa(Arc<dyn Signer>);

#[async_trait]
impl BlsSigner for RemoteEcdsa {
    fn contract_key(&self) -> ContractKey {
        ContractKey::Ecdsa(self.0.address())
    }

    fn public_key(&self) -> PublicKey {
        PublicKey::Ecdsa(self.0.address())
    }

    async fn sign(&self, _digest: B256) -> Result<Signature, String> {
        Err("it signs only whole messages".to_owned())
    }

    async fn sign_message(&self, message: &[u8]) -> Result<Signature, String> {
        let signature = self.0.sign(message).await.map_err(|error| error.to_string())?;
        Signature::decode(Scheme::Ecdsa, &signature.as_bytes()).map_err(|error| error.to_string())
    }

    async fn health(&self) -> Result<(), String> {
        self.0.health().await.unwrap_or(Ok(()))
    }
}
