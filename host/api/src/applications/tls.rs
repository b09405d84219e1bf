//! The certificate and key of the application listener.

use std::fmt;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

/// A certificate chain with its private key. It cannot be printed.
#[derive(Clone)]
pub struct Tls(Arc<ServerConfig>);

/// Why the application listener cannot use a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The file of `tls-certificate` is empty, corrupt, or not in PEM format.
    #[error("invalid TLS certificate: expected a chain in PEM format, the server's certificate first")]
    Certificate,
    /// The file of `tls-key` is empty, corrupt, encrypted, or not in PEM format.
    #[error("invalid TLS key: expected an unencrypted private key in PEM format")]
    Key,
    /// The key does not belong to the certificate, or its algorithm is not supported.
    #[error("the TLS certificate and key cannot be used: {0}; use the certificate's own RSA, ECDSA or Ed25519 key")]
    Unusable(String),
}

impl TlsError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Certificate => "tls-certificate",
            Self::Key | Self::Unusable(_) => "tls-key",
        }
    }
}

impl Tls {
    /// Reads a certificate chain and its private key, both in PEM format.
    pub fn from_pem(certificate: &[u8], key: &[u8]) -> Result<Self, TlsError> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(certificate).collect();
        let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(TlsError::Certificate)?;
        // The parser's error could quote the key.
        let key = PrivateKeyDer::from_pem_slice(key).map_err(|_| TlsError::Key)?;
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but it is the only provider in this build"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| TlsError::Unusable(error.to_string()))?;
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }

    pub(super) fn into_acceptor(self) -> TlsAcceptor {
        TlsAcceptor::from(self.0)
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tls")
    }
}
