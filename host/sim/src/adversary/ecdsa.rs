//! Attacks that only ECDSA allows: its signatures are malleable and not unique, and a certificate is a list of them.

use eigenshift_bls::{SecretKey, ecdsa};
use eigenshift_env::sim::Dice;
use eigenshift_types::{B256, Bytes, Certificate, OperatorSet, U256, keccak256};

use super::pick;
use crate::cluster::Operator;

/// The order of secp256k1, least significant limb first.
const ORDER: U256 =
    U256::from_limbs([0xbfd2_5e8c_d036_4141, 0xbaae_dce6_af48_a03b, 0xffff_ffff_ffff_fffe, 0xffff_ffff_ffff_ffff]);

/// Ethereum adds this to the parity of the signature's point.
const V_OFFSET: u8 = 27;

/// A signature that need not be canonical.
#[derive(Clone, Copy)]
struct RawSignature {
    r: U256,
    s: U256,
    v: u8,
}

impl RawSignature {
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (r, rest) = bytes.split_first_chunk::<32>()?;
        let (s, rest) = rest.split_first_chunk::<32>()?;
        Some(Self { r: U256::from_be_slice(r), s: U256::from_be_slice(s), v: *rest.first()? })
    }

    fn encode(self) -> Vec<u8> {
        self.r.to_be_bytes::<32>().into_iter().chain(self.s.to_be_bytes::<32>()).chain([self.v]).collect()
    }

    /// Returns the twin with the opposite `s`. It recovers the same address, and anybody can compute it.
    fn negated(self) -> Self {
        Self { s: ORDER - self.s, v: if self.v == V_OFFSET { V_OFFSET + 1 } else { V_OFFSET }, ..self }
    }

    /// Returns a form that lenient libraries accept, but contracts refuse: a high `s`, or a `v` of 0 or 1.
    fn malleated(self, dice: &Dice) -> Self {
        if dice.once_in(4) { Self { v: self.v.saturating_sub(V_OFFSET), ..self } } else { self.negated() }
    }

    /// Returns a valid signature that differs from the deterministic one.
    ///
    /// It reuses the nonce `k` of a signature over a random digest. Since `s = (digest + r * secret) / k`, only `s` changes.
    fn with_random_nonce(key: &SecretKey, digest: B256, dice: &Dice) -> Option<Self> {
        let other = keccak256(dice.below(u64::MAX).to_be_bytes());
        let donor = Self::decode(&key.sign(other).encode())?;
        let product = donor.r.mul_mod(U256::from_be_slice(key.to_bytes().as_slice()), ORDER);
        let numerator = |digest: B256| U256::from_be_slice(digest.as_slice()).add_mod(product, ORDER);
        let inverse_nonce = donor.s.mul_mod(numerator(other).inv_mod(ORDER)?, ORDER);
        let signature = Self { s: numerator(digest).mul_mod(inverse_nonce, ORDER), ..donor };
        Some(if signature.s > ORDER - signature.s { signature.negated() } else { signature })
    }
}

/// Returns the other signature of the same signer over the same hash.
pub fn twin(signature: &[u8]) -> Option<Vec<u8>> {
    Some(RawSignature::decode(signature)?.negated().encode())
}

/// Signs a response. Each call returns a new signature, and half of them are malleated.
pub fn sign_unusually(key: &SecretKey, digest: B256, dice: &Dice) -> Option<Bytes> {
    let valid = RawSignature::with_random_nonce(key, digest, dice)?;
    let signature = if dice.once_in(2) { valid.malleated(dice) } else { valid };
    Some(signature.encode().into())
}

/// Changes the signatures of a certificate, but not its signers. Only a new signature of `signer` keeps the certificate valid.
pub fn tamper(certificate: Certificate, set: &OperatorSet, signer: &Operator, dice: &Dice) -> Option<Certificate> {
    let chunks = certificate.signature.chunks(ecdsa::Signature::LEN);
    let mut signatures = chunks.map(RawSignature::decode).collect::<Option<Vec<_>>>()?;
    let chosen = pick(dice, 0..signatures.len())?;
    let signature = *signatures.get(chosen)?;
    match dice.below(6) {
        0 | 1 => *signatures.get_mut(chosen)? = signature.malleated(dice),
        2 => signatures.push(signature),
        3 => signatures.truncate(signatures.len() - 1),
        4 => signatures.rotate_left(1),
        _ => {
            let own = set.position(signer.id()).filter(|position| certificate.signers.contains(*position))?;
            let rank = (0..own).filter(|position| certificate.signers.contains(*position)).count();
            *signatures.get_mut(rank)? = RawSignature::with_random_nonce(&signer.keys.bls, certificate.digest, dice)?;
        }
    }
    let bytes: Vec<u8> = signatures.into_iter().flat_map(RawSignature::encode).collect();
    Some(Certificate { signature: bytes.into(), ..certificate })
}

#[cfg(test)]
mod tests {
    use eigenshift_bls::any::verify;
    use eigenshift_bls::{Scheme, Signature};

    use super::*;

    #[test]
    fn a_second_signature_is_valid_until_it_is_malleated() {
        let dice = Dice::new(0);
        let key = SecretKey::generate(Scheme::Ecdsa, |bytes| bytes.fill(7));
        let digest = keccak256("digest");
        let is_valid = |raw: RawSignature| {
            Signature::decode(Scheme::Ecdsa, &raw.encode())
                .is_ok_and(|signature| signature != key.sign(digest) && verify(&key.public_key(), digest, &signature))
        };
        for _ in 0..16 {
            let second = RawSignature::with_random_nonce(&key, digest, &dice);
            assert!(second.is_some_and(|second| is_valid(second) && !is_valid(second.malleated(&dice))));
        }
    }
}
