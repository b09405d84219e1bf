//! A webhook's secret, and the signature `v1` of Standard Webhooks.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eigenshift_env::files::{FileError, file_error, read_private_text};
use hmac::{Hmac, Mac};
use sha2::Sha256;
use zeroize::Zeroizing;

const MAX_FILE_BYTES: u64 = 1024;

/// Cannot be printed or serialized.
#[derive(Clone)]
pub(crate) struct Secret(Hmac<Sha256>);

impl Secret {
    /// Blocks.
    pub(crate) fn read(path: &Path) -> Result<Self, FileError> {
        let why = "write `whsec_` and 24 to 64 random bytes in Base64, as `echo whsec_$(openssl rand -base64 32)` does";
        Self::parse(read_private_text(path, MAX_FILE_BYTES)?.as_bytes()).ok_or_else(|| file_error(path, why))
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let key = Zeroizing::new(STANDARD.decode(text.trim_ascii().strip_prefix(b"whsec_")?).ok()?);
        Hmac::<Sha256>::new_from_slice(&key).ok().filter(|_| (24..=64).contains(&key.len())).map(Self)
    }

    /// Returns the header `webhook-signature`. `timestamp` is in Unix seconds.
    pub(super) fn sign(&self, id: &str, timestamp: u64, body: &str) -> String {
        let mut mac = self.0.clone();
        mac.update(format!("{id}.{timestamp}.").as_bytes());
        mac.update(body.as_bytes());
        format!("v1,{}", STANDARD.encode(mac.finalize().into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_equals_that_of_the_reference_libraries() {
        let secret = Secret::parse(b"whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw\n").unwrap();
        let signature = secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        for invalid in ["", "whsec_", "whsec_c2hvcnQ=", "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"] {
            assert!(Secret::parse(invalid.as_bytes()).is_none(), "{invalid}");
        }
    }
}
