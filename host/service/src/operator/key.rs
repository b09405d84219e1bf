//! The signing key that an operator registers, and its proof of possession.

use eigenshift_bls::ContractKey;
use eigenshift_chain::Chain;
use eigenshift_chain::development::Key;
use eigenshift_chain::registry::{self, KeyProof};
use eigenshift_types::Registry;

use super::Operator;
use crate::ServiceError;
use crate::keys::{KeyError, SigningKey};

/// The signing key, as far as this machine has it.
pub enum OperatorKey {
    Held(SigningKey),
    /// On the wallet's machine. A stake registry needs no proof.
    Public {
        key: Box<ContractKey>,
        proof: Option<Box<KeyProof>>,
    },
}

impl OperatorKey {
    pub fn contract_key(&self) -> ContractKey {
        match self {
            Self::Held(key) => key.contract_key(),
            Self::Public { key, .. } => **key,
        }
    }

    /// Returns the key in the form that the check for publicly known keys takes.
    pub fn role(&self) -> Option<Key<'_>> {
        match self {
            Self::Held(key) => Some(key.role()),
            Self::Public { key, .. } => key.address().map(Key::Signing),
        }
    }
}

impl Operator {
    /// Returns the proof that the registry needs to accept the signing key.
    #[eigenshift_env::boxed]
    pub(crate) async fn key_proof(&self) -> Result<KeyProof, ServiceError> {
        let key = match &self.key {
            OperatorKey::Held(key) => key,
            OperatorKey::Public { proof: Some(proof), .. } => return Ok(**proof),
            OperatorKey::Public { proof: None, .. } => return Err(KeyError::NoSigningKey.into()),
        };
        let account = self.wallet.address();
        match self.avs.registry() {
            Registry::OperatorSet(set) | Registry::EcdsaOperatorSet(set) => {
                let contracts = self.set_contracts(set).await?;
                Ok(match key {
                    SigningKey::Local(secret) => contracts.prove_key(account, secret).await?,
                    SigningKey::Remote(signer) => contracts.prove_ecdsa_key(account, signer.as_ref()).await?,
                })
            }
            Registry::StakeRegistry(set) => {
                Ok(self.set_contracts(set.contracts()).await?.prove_key(account, key.secret()?).await?)
            }
            Registry::Middleware { .. } => {
                let coordinator = self.coordinator().await?;
                Ok(coordinator.prove_key(account, key.secret()?).await?)
            }
            Registry::OperatorRegistry(contract) => {
                let head = self.source.head().await?.block.hash;
                let digest = registry::pubkey_registration_digest(&self.source, contract, account, head).await?;
                Ok(KeyProof::new(key.secret()?, digest))
            }
            Registry::EcdsaStakeRegistry(_) => Err(KeyError::NoSigningKey.into()),
        }
    }
}
