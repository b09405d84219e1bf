//! Mutual TLS 1.3 with node keys. There is no certificate authority: each host checks the other's key.

use std::fmt;
use std::sync::Arc;

use eigenshift_types::{B256, NodeKey, NodePublicKey};
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};

use crate::error::Error;

/// The first bytes of an Ed25519 SubjectPublicKeyInfo (RFC 8410, section 4). The 32 bytes of the key follow.
const SPKI_HEAD: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
/// The name in every certificate. It proves nothing: hosts check the key.
const NAME: &str = "eigenshift";
/// The ALPN name of a connection on which the dialling side sends the requests.
pub(super) const DIRECT: &[u8] = b"h2";
/// The ALPN name of a connection on which the dialling side serves the requests.
pub(super) const REVERSED: &[u8] = b"eigenshift-reversed/1";

/// Returns the Ed25519 key of a certificate, or `None` if the certificate has another kind of key.
pub(super) fn key_of(certificate: &CertificateDer<'_>) -> Option<NodePublicKey> {
    let parsed = ParsedCertificate::try_from(certificate).ok()?;
    let spki = parsed.subject_public_key_info();
    let key = spki.as_ref().strip_prefix(&SPKI_HEAD)?;
    B256::try_from(key).ok().map(NodePublicKey)
}

/// This node's certificate and key.
pub(super) struct Credentials {
    provider: Arc<CryptoProvider>,
    certificate: CertificateDer<'static>,
    key: PrivateKeyDer<'static>,
}

impl Credentials {
    pub(super) fn new(key: &NodeKey) -> Result<Self, Error> {
        let tls = |error: rcgen::Error| Error::Tls(error.to_string());
        let pkcs8 = PrivatePkcs8KeyDer::from(key.to_pkcs8().to_vec());
        let pair = rcgen::KeyPair::try_from(&pkcs8).map_err(tls)?;
        let parameters = rcgen::CertificateParams::new(vec![NAME.to_owned()]).map_err(tls)?;
        let certificate = parameters.self_signed(&pair).map_err(tls)?.der().clone();
        #[allow(
            deprecated,
            reason = "ring has no post-quantum key exchange, but it is the only provider in this build"
        )]
        let mut provider = rustls::crypto::ring::default_provider();
        // rustls picks the far slower P-384 whenever both sides have it. X25519 is as strong as the node keys.
        provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::X25519);
        Ok(Self { provider: Arc::new(provider), certificate, key: PrivateKeyDer::Pkcs8(pkcs8) })
    }

    /// Returns the configuration of a listener. A peer may connect if `is_trusted` returns true for its key.
    pub(super) fn server(
        &self,
        is_trusted: Arc<dyn Fn(&NodePublicKey) -> bool + Send + Sync>,
    ) -> Result<Arc<ServerConfig>, Error> {
        let verifier = Arc::new(KeyVerifier { provider: Arc::clone(&self.provider), is_trusted });
        let mut config = ServerConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(vec![self.certificate.clone()], self.key.clone_key())
            .map_err(tls)?;
        config.alpn_protocols = vec![DIRECT.to_vec(), REVERSED.to_vec()];
        // The peer must prove possession of its key on every connection, so sessions are not resumed.
        config.send_tls13_tickets = 0;
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(Arc::new(config))
    }

    /// Returns the configuration for a connection to the peer with the key `expected`.
    pub(super) fn client(&self, expected: NodePublicKey, protocol: &[u8]) -> Result<Arc<ClientConfig>, Error> {
        let is_trusted = Arc::new(move |key: &NodePublicKey| *key == expected);
        let verifier = Arc::new(KeyVerifier { provider: Arc::clone(&self.provider), is_trusted });
        let mut config = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(tls)?
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_client_auth_cert(vec![self.certificate.clone()], self.key.clone_key())
            .map_err(tls)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }
}

fn tls(error: rustls::Error) -> Error {
    Error::Tls(error.to_string())
}

pub(super) fn server_name() -> Result<ServerName<'static>, Error> {
    ServerName::try_from(NAME).map_err(|error| Error::Tls(error.to_string()))
}

/// Checks only the key of a certificate. rustls checks that the peer has the private key.
struct KeyVerifier {
    provider: Arc<CryptoProvider>,
    is_trusted: Arc<dyn Fn(&NodePublicKey) -> bool + Send + Sync>,
}

impl fmt::Debug for KeyVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyVerifier")
    }
}

impl KeyVerifier {
    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), rustls::Error> {
        match key_of(certificate) {
            Some(key) if (self.is_trusted)(&key) => Ok(()),
            _ => Err(CertificateError::ApplicationVerificationFailure.into()),
        }
    }
}

/// The methods that the server and client verifiers share.
macro_rules! check_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            _message: &[u8],
            _certificate: &CertificateDer<'_>,
            _signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            Err(rustls::Error::General("only TLS 1.3 is supported".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            vec![SignatureScheme::ED25519]
        }
    };
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(certificate).map(|()| ServerCertVerified::assertion())
    }

    check_signatures!();
}

impl ClientCertVerifier for KeyVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(certificate).map(|()| ClientCertVerified::assertion())
    }

    check_signatures!();
}

#[cfg(test)]
mod tests {
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    #[tokio::test]
    async fn members_agree_on_x25519_without_an_extra_round_trip() {
        let key = NodeKey::from_seed(&[1; 32]);
        let credentials = Credentials::new(&key).unwrap();
        let acceptor = TlsAcceptor::from(credentials.server(Arc::new(|_| true)).unwrap());
        let connector = TlsConnector::from(credentials.client(key.public(), DIRECT).unwrap());
        let (near, far) = tokio::io::duplex(16 << 10);
        let (client, _server) =
            tokio::try_join!(connector.connect(server_name().unwrap(), near), acceptor.accept(far)).unwrap();
        let (_, session) = client.get_ref();
        assert_eq!(session.negotiated_key_exchange_group().unwrap().name(), rustls::NamedGroup::X25519);
        assert_eq!(session.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}
