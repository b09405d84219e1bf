//! Key files with BN254 keys, which EigenLayer's operators use.

use alloy_primitives::U256;

use super::{Curve, Format, Kdf, KeystoreError, NewKeystore};
use crate::bn254::{G1, G2, SecretKey};

/// Returns the text of a new key file. Its public key has the form that other tools expect in this format.
pub fn bn254_keystore(
    secret: &SecretKey,
    format: Format,
    description: &str,
    password: &str,
    kdf: Kdf,
    fill: impl FnMut(&mut [u8]),
) -> Result<String, KeystoreError> {
    let public_key = match format {
        Format::Web3 => gnark_text(&secret.g1()),
        Format::Eip2335 | Format::Eip2335WithCurve => hex::encode(secret.g2().encode()),
    };
    let file = NewKeystore { format, curve: Curve::Bn254, public_key: &public_key, description, path: "", kdf };
    file.encrypt(&secret.to_bytes(), password, fill)
}

/// Returns whether the secret key matches the public key in `text`, which may be in the format of any supported tool.
pub(super) fn matches_public_key(secret: &SecretKey, text: &str) -> bool {
    if text.starts_with("E(") {
        return text == gnark_text(&secret.g1());
    }
    let Ok(stated) = hex::decode(text.strip_prefix("0x").unwrap_or(text)) else { return false };
    match stated.len() {
        G1::COMPRESSED_LEN => stated == gnark_compressed(secret.g1().encode_compressed()),
        G1::LEN => {
            // An uncompressed G1 key and a compressed G2 key have the same length.
            stated == secret.g1().encode() || stated == gnark_compressed(secret.g2().encode_compressed())
        }
        G2::LEN => stated == secret.g2().encode(),
        _ => false,
    }
}

/// Returns a G1 point in gnark's text form.
pub(super) fn gnark_text(point: &G1) -> String {
    let encoded = point.encode();
    let (x, y) = encoded.split_at(32);
    format!("E([{},{}])", U256::from_be_slice(x), U256::from_be_slice(y))
}

/// Converts a compressed point from arkworks' encoding to gnark's. gnark has the bytes in reverse order, so that the
/// flags are in the first byte, and uses other flags for the smaller and the larger y.
fn gnark_compressed<const N: usize>(mut arkworks: [u8; N]) -> [u8; N] {
    arkworks.reverse();
    if let Some(first) = arkworks.first_mut() {
        *first = if *first & 0x80 == 0 { *first | 0x80 } else { *first | 0xc0 };
    }
    arkworks
}
