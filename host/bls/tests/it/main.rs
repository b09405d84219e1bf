//! The public behaviour of `eigenshift-bls`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may stop at the first surprise"
)]

mod accounts;
mod batch;
mod bls12381;
mod ecdsa;
mod encodings;
mod key_files;
mod keystores;
mod laws;
mod middleware;
mod points;
mod secret;
mod vectors;

use eigenshift_bls::any::verify;
use eigenshift_bls::bn254::{G1, SecretKey};
use eigenshift_bls::keystore::{self, KeystoreError};
use eigenshift_bls::{PublicKey, Signature};
use eigenshift_types::{B256, U256};

fn number(decimal: &str) -> [u8; 32] {
    U256::from_str_radix(decimal, 10).unwrap().to_be_bytes()
}

fn g1(x: &str, y: &str) -> G1 {
    G1::decode(&[number(x), number(y)].concat()).unwrap()
}

fn secret(n: u64) -> SecretKey {
    SecretKey::from_bytes(&U256::from(n).to_be_bytes()).unwrap()
}

fn digest(n: u8) -> B256 {
    B256::repeat_byte(n)
}

/// Opens a key file that holds a BN254 key.
fn bn254_secret(json: &[u8], password: &str) -> Result<eigenshift_bls::SecretKey, KeystoreError> {
    keystore::open_key_file(json, password, eigenshift_bls::Curve::Bn254)
}

/// Returns whether the sum of the signatures verifies under the sum of their keys. Certificates need just this; it does
/// not prove that each signature is valid. False if there are no signatures, or if their curves differ.
fn verify_sum(digest: B256, signatures: &[(PublicKey, Signature)]) -> bool {
    let Some((key, _)) = signatures.first() else { return false };
    let curve = key.curve();
    if signatures.iter().any(|(key, signature)| key.curve() != curve || signature.curve() != curve) {
        return false;
    }
    let key = PublicKey::weighted_sum(curve, signatures.iter().map(|(key, _)| (*key, 1)));
    let signature = Signature::weighted_sum(curve, signatures.iter().map(|(_, signature)| (*signature, 1)));
    verify(&key, digest, &signature)
}
