//! The key that signs an operator's responses.

use std::sync::Arc;

use eigenshift_bls::{ContractKey, SecretKey};
use eigenshift_chain::Signer;
use eigenshift_chain::development::Key;
use eigenshift_node::BlsKey;
use eigenshift_types::Address;

use super::KeyError;

/// An opened `signing-key` or `signing-signer`.
#[derive(Clone)]
pub enum SigningKey {
    Local(Arc<SecretKey>),
    /// An ECDSA key in a web3signer.
    Remote(Arc<dyn Signer>),
}

impl SigningKey {
    pub fn contract_key(&self) -> ContractKey {
        match self {
            Self::Local(secret) => secret.contract_key(),
            Self::Remote(signer) => ContractKey::Ecdsa(signer.address()),
        }
    }

    /// Returns the secret of a key that this process holds. A BLS key always has one.
    pub fn secret(&self) -> Result<&SecretKey, KeyError> {
        match self {
            Self::Local(secret) => Ok(secret),
            Self::Remote(_) => Err(KeyError::NoSigningKey),
        }
    }

    /// Fails if this key controls `account`.
    pub fn check_is_not(&self, account: Address) -> Result<(), KeyError> {
        if self.address() == Some(account) { Err(KeyError::SigningKeyIsAccount(account)) } else { Ok(()) }
    }

    /// Returns the address of an ECDSA key.
    pub fn address(&self) -> Option<Address> {
        match self {
            Self::Local(secret) => match secret.as_ref() {
                SecretKey::Ecdsa(secret) => Some(secret.address()),
                SecretKey::Bn254(_) | SecretKey::Bls12381(_) => None,
            },
            Self::Remote(signer) => Some(signer.address()),
        }
    }

    /// Returns the key in the form that the check for publicly known keys takes.
    pub fn role(&self) -> Key<'_> {
        match (self, self.address()) {
            (Self::Local(secret), None) => Key::Bls(secret),
            (_, address) => Key::Signing(address.unwrap_or_default()),
        }
    }
}

impl From<SigningKey> for BlsKey {
    fn from(key: SigningKey) -> Self {
        match key {
            SigningKey::Local(secret) => Self::local(secret),
            SigningKey::Remote(signer) => Self::remote_ecdsa(signer),
        }
    }
}
