//! The operator's BLS key, wherever it is.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use eigenshift_bls::any::{ContractKey, PublicKey};
use eigenshift_bls::{Curve, SecretKey, Signature};
use eigenshift_types::{B256, OperatorId};

/// Signs with a BLS key that is outside this process.
///
/// The signing guard stores each digest before the node asks for its signature. The node may ask for a digest again, waits three seconds for
/// an answer, and verifies it.
#[async_trait]
pub trait BlsSigner: fmt::Debug + Send + Sync + 'static {
    /// The key as the registry contract has it.
    fn contract_key(&self) -> ContractKey;

    /// The key that verifies signatures.
    fn public_key(&self) -> PublicKey;

    /// Signs as [`SecretKey::sign`] does. The error is public: it must hold no secret.
    async fn sign(&self, digest: B256) -> Result<Signature, String>;

    /// Checks that the signer answers and has the key. The node calls this every ten seconds.
    async fn health(&self) -> Result<(), String>;
}

#[derive(Clone, Debug)]
pub enum BlsKey {
    Here(Arc<SecretKey>),
    Elsewhere(Arc<dyn BlsSigner>),
}

impl BlsKey {
    /// Multiplies on the curve: run it on the BLS pool.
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
