//! ECDSA over secp256k1, as EigenLayer's contracts check it: they recover an address from a signature, and accept only a low `s`.

use std::fmt;

use alloy_primitives::{Address, B256};
use k256::ecdsa::{RecoveryId, SigningKey, VerifyingKey};
use zeroize::Zeroizing;

use crate::DecodeError;

/// Ethereum adds this to the parity of the signature's point.
const V_OFFSET: u8 = 27;

/// A secret key. Zeroised on drop.
pub struct SecretKey {
    key: SigningKey,
    address: Address,
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey({})", self.address)
    }
}

impl SecretKey {
    /// Creates a key from its scalar, 32 bytes big-endian.
    pub fn from_bytes(bytes: &[u8; 32]) -> Result<Self, DecodeError> {
        let key = SigningKey::from_slice(bytes).map_err(|_| DecodeError::SecretOutOfRange)?;
        Ok(Self { address: Address::from_public_key(key.verifying_key()), key })
    }

    /// Generates a key. `fill` must fill its buffer with secure random bytes.
    #[must_use]
    pub fn generate(mut fill: impl FnMut(&mut [u8])) -> Self {
        let mut bytes = Zeroizing::new([0; 32]);
        loop {
            fill(bytes.as_mut_slice());
            if let Ok(key) = Self::from_bytes(&bytes) {
                return key;
            }
        }
    }

    /// Returns the secret scalar, 32 bytes big-endian. Use it only to write a key file.
    #[must_use]
    pub fn to_bytes(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.key.to_bytes().into())
    }

    /// Returns the address by which contracts know the key.
    #[must_use]
    pub const fn address(&self) -> Address {
        self.address
    }

    /// Signs deterministically (RFC 6979). The digest must come from a [`SigningDomain`](eigenshift_types::SigningDomain), or be built
    /// by the caller itself: a digest of somebody else's choice may be the hash of a transaction.
    #[must_use]
    pub fn sign(&self, digest: B256) -> Signature {
        let mut bytes = [0; Signature::LEN];
        // Signing fails only if `r` or `s` is zero, with a probability of 2^-255. The result is then a signature that never verifies.
        if let (Ok((signature, recovery)), [scalars @ .., v]) =
            (self.key.sign_prehash_recoverable(digest.as_slice()), &mut bytes)
        {
            scalars.copy_from_slice(&signature.to_bytes());
            *v = V_OFFSET + u8::from(recovery.is_y_odd());
        }
        Signature(bytes)
    }
}

/// A signature: `r`, a low `s`, and `v` of 27 or 28.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature([u8; Self::LEN]);

impl Signature {
    pub const LEN: usize = 65;

    /// Decodes a signature. Refuses the malleable forms, which contracts refuse too.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let length = DecodeError::EcdsaLength { expected: Self::LEN, found: bytes.len() };
        let signature = Self(bytes.try_into().map_err(|_| length)?);
        signature.parts().map(|_| signature)
    }

    #[must_use]
    pub const fn encode(&self) -> [u8; Self::LEN] {
        self.0
    }

    /// Returns the address of the key that signed the digest. A signature over another digest yields an arbitrary address.
    #[must_use]
    pub fn recover(&self, digest: B256) -> Option<Address> {
        let (signature, recovery) = self.parts().ok()?;
        let key = VerifyingKey::recover_from_prehash(digest.as_slice(), &signature, recovery).ok()?;
        Some(Address::from_public_key(&key))
    }

    fn parts(&self) -> Result<(k256::ecdsa::Signature, RecoveryId), DecodeError> {
        let [scalars @ .., v] = &self.0;
        let signature = k256::ecdsa::Signature::from_slice(scalars).map_err(|_| DecodeError::EcdsaForm)?;
        match v.checked_sub(V_OFFSET) {
            Some(parity @ (0 | 1)) if signature.normalize_s().is_none() => {
                Ok((signature, RecoveryId::new(parity == 1, false)))
            }
            _ => Err(DecodeError::EcdsaForm),
        }
    }
}

/// Decodes a key's address. The zero address is accepted, because a registry may hold it; no signature verifies under it.
pub fn decode_key(bytes: &[u8]) -> Result<Address, DecodeError> {
    Address::try_from(bytes)
        .map_err(|_| DecodeError::EcdsaLength { expected: Address::len_bytes(), found: bytes.len() })
}

/// Returns whether the key with this address signed the digest.
#[must_use]
pub fn verify(key: &Address, digest: B256, signature: &Signature) -> bool {
    signature.recover(digest) == Some(*key)
}
