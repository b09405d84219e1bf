//! The certificate authorities that https requests trust.

use std::fmt;
use std::sync::Arc;

use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};

use crate::egress::Host;

/// Trusted certificate authorities. Cheap to clone.
#[derive(Clone)]
pub struct Roots(pub(super) Arc<ClientConfig>);

impl fmt::Debug for Roots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Roots")
    }
}

/// Why no certificate authorities can be used. The node keeps running, but plugins cannot send https requests.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RootsError {
    #[error("no certificate authorities were found: {0}; install ca-certificates, or set SSL_CERT_FILE")]
    None(String),
    #[error("the certificate authorities cannot be used: {0}")]
    Tls(String),
}

impl Roots {
    /// Reads the operating system's certificate authorities, or those in the file that `SSL_CERT_FILE` names. Blocks
    /// the calling thread.
    pub fn system() -> Result<Self, RootsError> {
        let found = rustls_native_certs::load_native_certs();
        if found.certs.is_empty() {
            return Err(RootsError::None(found.errors.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")));
        }
        Self::of(found.certs)
    }

    /// Like [`Roots::system`], for the plugin of an AVS. On failure, logs a warning that the plugin cannot send `https` requests.
    pub fn for_plugin(avs: &str) -> Option<Self> {
        Self::system().inspect_err(|error| tracing::warn!(avs, "the plugin cannot send https requests: {error}")).ok()
    }

    /// Trusts these certificates. Malformed ones are skipped: the operating system's store may contain some.
    pub fn of(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Result<Self, RootsError> {
        let mut store = RootCertStore::empty();
        let (added, ignored) = store.add_parsable_certificates(certificates);
        if added == 0 {
            return Err(RootsError::None(format!("{ignored} are malformed")));
        }
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but it is the only provider in this build"
        )]
        let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|error| RootsError::Tls(error.to_string()))?
            .with_root_certificates(store)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(Arc::new(config)))
    }
}

/// Returns the name that the server's certificate must have: the URL's host, not the address that was dialled.
pub(super) fn server_name(host: &Host) -> Option<ServerName<'static>> {
    match host {
        Host::Name(name) => ServerName::try_from(name.clone()).ok(),
        Host::Address(address) => Some(ServerName::from(*address)),
    }
}
