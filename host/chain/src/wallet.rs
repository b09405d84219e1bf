//! An account whose key is in this process.

use std::fmt;
use std::sync::Arc;

use alloy::signers::SignerSync;
use alloy::signers::local::PrivateKeySigner;
use alloy_primitives::{Address, B256, Bytes, Signature, keccak256};
use async_trait::async_trait;
use eigenshift_bls::keystore::{AccountKeystore, Damage, Kdf, KeystoreError};
use eigenshift_env::Env;
use zeroize::Zeroizing;

use crate::{Error, Signer};

/// An Ethereum account with its secret key. Clones share the key, which is zeroised when the last clone is dropped.
#[derive(Clone)]
pub struct Wallet(Arc<PrivateKeySigner>);

impl fmt::Debug for Wallet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Wallet({})", self.address())
    }
}

impl Wallet {
    pub fn from_bytes(secret: &[u8; 32]) -> Result<Self, Error> {
        PrivateKeySigner::from_bytes(&B256::from(*secret))
            .map(|signer| Self(Arc::new(signer)))
            .map_err(|_| Error::InvalidInput("a secp256k1 key must be above 0 and below the group order".to_owned()))
    }

    /// Reads a secret key in hexadecimal, with or without `0x`. Ignores white space around it. No error contains the
    /// key.
    pub fn from_hex(text: &str) -> Result<Self, Error> {
        let mut secret = Zeroizing::new([0_u8; 32]);
        let text = text.trim();
        alloy_primitives::hex::decode_to_slice(text.strip_prefix("0x").unwrap_or(text), secret.as_mut_slice())
            .map_err(|_| Error::InvalidInput("a secp256k1 key must be 64 hexadecimal digits".to_owned()))?;
        Self::from_bytes(&secret)
    }

    /// Opens an account's key file. This can take ten seconds and 512 MiB of memory: do not call it on an async thread.
    pub fn open(file: &AccountKeystore, password: &str) -> Result<Self, KeystoreError> {
        let wallet = Self::from_bytes(&*file.decrypt(password)?).map_err(|_| Damage::Secret)?;
        match file.address {
            Some(address) if address != wallet.address() => Err(Damage::Address.into()),
            _ => Ok(wallet),
        }
    }

    /// Returns the contents of a new key file, in a format that other tools read too. As costly as [`Self::open`].
    pub fn to_key_file(&self, password: &str, kdf: Kdf, env: &Env) -> Result<String, KeystoreError> {
        let fill = |bytes: &mut [u8]| env.random.fill(bytes);
        AccountKeystore::encrypt(&self.to_bytes(), self.address(), password, kdf, fill)
    }

    /// Returns the secret key. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes().0)
    }

    pub fn random(env: &Env) -> Result<Self, Error> {
        Self::from_bytes(&Zeroizing::new(env.random_32()))
    }

    #[must_use]
    pub fn address(&self) -> Address {
        self.0.address()
    }

    /// Signs a hash. Returns 65 bytes: r, low s (EIP-2), v (27 or 28).
    pub fn sign_hash(&self, hash: B256) -> Result<Bytes, Error> {
        Ok(Bytes::copy_from_slice(&self.signature(hash)?.as_bytes()))
    }

    fn signature(&self, hash: B256) -> Result<Signature, Error> {
        self.0.sign_hash_sync(&hash).map_err(|error| Error::InvalidInput(error.to_string()))
    }
}

#[async_trait]
impl Signer for Wallet {
    fn address(&self) -> Address {
        self.0.address()
    }

    async fn sign(&self, message: &[u8]) -> Result<Signature, Error> {
        self.signature(keccak256(message))
    }
}
