//! Key files with the key of an Ethereum account: version 3 of go-ethereum's format ("web3 secret storage").
//!
//! geth, Foundry's `cast wallet`, EigenLayer's command line and most libraries write it.

use std::fmt;

use alloy_primitives::Address;
use serde_json::json;
use zeroize::Zeroizing;

use super::{EncryptedSecret, Format, Kdf, KeystoreError, read, seal, write};

/// The key file of an Ethereum account, parsed but not decrypted.
pub struct AccountKeystore {
    /// The account's address. Foundry leaves it out.
    pub address: Option<Address>,
    /// Whether the file has a valid seal: a digest of its whole content, which EigenShift adds. A seal rules out accidental damage, but not
    /// an attacker.
    pub sealed: bool,
    pub(super) encrypted: EncryptedSecret,
}

impl fmt::Debug for AccountKeystore {
    /// Omits the encrypted secret, which would allow offline guessing of a weak password.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountKeystore")
            .field("address", &self.address)
            .field("sealed", &self.sealed)
            .finish_non_exhaustive()
    }
}

impl AccountKeystore {
    /// Parses a key file. This needs no password.
    pub fn parse(json: &[u8]) -> Result<Self, KeystoreError> {
        read::account(json)
    }

    /// Returns the key derivation parameters, which determine the cost of trying one password.
    #[must_use]
    pub const fn kdf(&self) -> Kdf {
        self.encrypted.kdf
    }

    /// Decrypts the secret. The caller must compare the secret's address with [`Self::address`].
    pub fn decrypt(&self, password: &str) -> Result<Zeroizing<[u8; 32]>, KeystoreError> {
        self.encrypted.decrypt(Format::Web3, password, self.sealed)
    }

    /// Encrypts an account's secret and returns the text of the key file, with a seal. `fill` must fill its buffer with
    /// secure random bytes.
    pub fn encrypt(
        secret: &[u8; 32],
        address: Address,
        password: &str,
        kdf: Kdf,
        mut fill: impl FnMut(&mut [u8]),
    ) -> Result<String, KeystoreError> {
        let encrypted = EncryptedSecret::new(Format::Web3, kdf, secret, password, &mut fill)?;
        let mut uuid = [0; 16];
        fill(&mut uuid);
        let file = json!({
            "address": hex::encode(address),
            "crypto": write::web3_crypto(&encrypted),
            "id": write::uuid_text(uuid),
            "version": 3,
        });
        Ok(seal::to_sealed_json(file, ""))
    }
}
