//! Parse and open key files.
//!
//! A file with a costly key derivation is parsed but not opened. Opening could take ten seconds, and the code after the
//! key derivation is the same for all files.

use eigenshift_bls::keystore::{AccountKeystore, Format, Kdf, Keystore, bn254_keystore, open_key_file};
use eigenshift_bls::{Curve, SecretKey, bn254};

use crate::PASSWORD;

/// Panics if `input` reveals a bug.
#[expect(clippy::panic, reason = "a check reports a violation by panicking")]
pub fn check(input: &[u8]) {
    if let Ok(file) = AccountKeystore::parse(input) {
        assert!(is_bounded(file.kdf()), "{:?}", file.kdf());
        assert_eq!(Keystore::parse(input).map_err(|error| error.code()).err(), Some("not-a-bls-keystore"));
        if is_cheap(file.kdf()) && file.decrypt(PASSWORD).is_ok() {
            assert!(file.decrypt("another").is_err());
        }
    }
    let Ok(file) = Keystore::parse(input) else { return };
    let kdf = file.kdf();
    let curve = file.curve;
    assert!(is_bounded(kdf), "{kdf:?}");

    let other = if curve == Curve::Bn254 { Curve::Bls12381 } else { Curve::Bn254 };
    assert_eq!(file.decrypt(PASSWORD, other).map_err(|error| error.code()), Err("wrong-curve"));
    if !is_cheap(kdf) {
        return;
    }
    match file.decrypt(PASSWORD, curve) {
        Ok(_) => assert!(file.decrypt("another", curve).is_err()),
        Err(error) => assert_eq!(error.code(), "wrong-password"),
    }
    match open_key_file(input, PASSWORD, Curve::Bn254) {
        Ok(SecretKey::Bn254(key)) => {
            write_and_open(&key, Format::Web3, kdf);
            write_and_open(&key, Format::Eip2335WithCurve, kdf);
        }
        Ok(SecretKey::Bls12381(_) | SecretKey::Ecdsa(_)) => panic!("a key of another scheme"),
        Err(error) => assert!(["wrong-password", "wrong-curve", "damaged-keystore"].contains(&error.code())),
    }
}

/// Returns whether the cost is within the limits that the module documents.
fn is_bounded(kdf: Kdf) -> bool {
    match kdf {
        Kdf::Scrypt { n, r, p } => {
            let [n, r, p] = [n, r, p].map(u64::from);
            n.is_power_of_two() && 128 * n * r <= 512 << 20 && n * r * p <= 1 << 25
        }
        Kdf::Pbkdf2 { c } => (1..=10_000_000).contains(&c),
    }
}

fn is_cheap(kdf: Kdf) -> bool {
    match kdf {
        Kdf::Scrypt { n, r, p } => u64::from(n) * u64::from(r) * u64::from(p) <= 64,
        Kdf::Pbkdf2 { c } => c <= 16,
    }
}

fn write_and_open(key: &bn254::SecretKey, format: Format, kdf: Kdf) {
    let file = bn254_keystore(key, format, "again", PASSWORD, kdf, |bytes| bytes.fill(7));
    let opened = file.and_then(|file| open_key_file(file.as_bytes(), PASSWORD, Curve::Bn254));
    assert_eq!(opened.map(|opened| *opened.to_bytes()), Ok(*key.to_bytes()));
}
