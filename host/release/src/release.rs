//! The release file: a component with one custom section appended.
//!
//! The standard layout of a Wasm artifact has one layer, so manifest and signature travel inside the component.

use std::fmt;

use eigenshift_ledger::command::{Publication, Shadow, activation_hash, shadow_hash};
use eigenshift_plugin::files::{NoRelease, RELEASE_FORMAT, RELEASE_SECTION, split_release};
use eigenshift_types::{Address, B256, Bundle, Bytes, Service};
use serde::{Deserialize, Serialize};

/// A release is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The file is not a component that ends with exactly one release section of a known format.
    #[error(transparent)]
    NoRelease(#[from] NoRelease),
    /// No account can be recovered from the release's signature.
    #[error("the release's signature is invalid: ask the publisher to sign it again")]
    InvalidSignature,
    /// The signer is not a publisher of the AVS. A release that was altered after signing appears to be signed by a random account.
    #[error(
        "the release was altered, or its signer {account} is not a publisher of this AVS: check the source and `publishers`"
    )]
    Untrusted { account: Address },
    /// The release was signed for another AVS id, chain or service manager.
    #[error("the release is for {found}, not for {expected}: use a release for this AVS")]
    OtherAvs { found: String, expected: String },
    /// A signature is valid for one activation, and another version has been activated since. Automatic rollbacks count as activations.
    #[error(
        "the release has sequence {sequence}, but the cluster is at {activations}: the publisher must sign it again with `eigenshift plugin release`"
    )]
    Stale { sequence: u64, activations: u64 },
    /// The release's version was active before, and was replaced or rolled back. Only a new signature can bring it back.
    #[error(
        "this version was replaced or rolled back (its sequence is {sequence}, the cluster is at {activations}): to return to it, the publisher must sign it again with `eigenshift plugin release`"
    )]
    RolledBack { sequence: u64, activations: u64 },
}

impl ReleaseError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoRelease(_) => "no-release",
            Self::InvalidSignature | Self::Untrusted { .. } => "release-untrusted",
            Self::OtherAvs { .. } => "release-other-avs",
            Self::Stale { .. } | Self::RolledBack { .. } => "release-stale",
        }
    }
}

/// How a release relates to a cluster's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// Its bundle is the active one.
    Active,
    /// It is signed for the next activation, and may be proposed.
    Current,
    /// It is signed for a later activation. The state that it was compared with may lag.
    Future,
}

/// A bundle, and a publisher's permission to activate it in one AVS.
#[derive(Clone, PartialEq, Eq)]
pub struct Release {
    pub bundle: Bundle,
    pub service: Service,
    pub publication: Publication,
}

/// Shows the bundle's digest instead of its bytes.
impl fmt::Debug for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Release")
            .field("bundle", &self.bundle.digest())
            .field("service", &self.service)
            .field("publication", &self.publication)
            .finish()
    }
}

/// The JSON in the custom section.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Section {
    format: u64,
    manifest: String,
    service: Service,
    sequence: u64,
    shadow: Option<Shadow>,
    signature: Bytes,
}

impl Release {
    /// Creates a release for the activation that follows `sequence` earlier ones. `sign` signs a hash with the publisher's key.
    pub fn sign<E>(
        bundle: Bundle,
        service: Service,
        sequence: u64,
        shadow: Option<Shadow>,
        sign: impl FnOnce(B256) -> Result<Bytes, E>,
    ) -> Result<Self, E> {
        let signature = sign(match shadow {
            None => activation_hash(&service, bundle.digest(), sequence),
            Some(shadow) => shadow_hash(&service, bundle.digest(), sequence, shadow),
        })?;
        Ok(Self { bundle, service, publication: Publication { sequence, shadow, signature } })
    }

    /// Returns the release file. Equal releases have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Publication { sequence, shadow, signature } = self.publication.clone();
        let section = Section {
            format: RELEASE_FORMAT,
            manifest: self.bundle.manifest().to_owned(),
            service: self.service.clone(),
            sequence,
            shadow,
            signature,
        };
        // Serializing strings and integers cannot fail.
        let json = serde_json::to_vec(&section).unwrap_or_default();
        let content = [with_length(RELEASE_SECTION.as_bytes()), json].concat();
        let mut file = self.bundle.component().to_vec();
        // The id of a custom section.
        file.push(0);
        file.extend(with_length(&content));
        file
    }

    /// Reads a release file. Checks neither the signer nor the manifest. Hashes the component, so do not call it on an async thread.
    pub fn decode(file: &Bytes) -> Result<Self, ReleaseError> {
        let parts = split_release(file)?;
        let Section { service, sequence, shadow, signature, .. } =
            serde_json::from_slice(parts.json).map_err(|_| NoRelease::Corrupt)?;
        let bundle = Bundle::new(file.slice(..parts.component.len()), parts.manifest);
        Ok(Self { bundle, service, publication: Publication { sequence, shadow, signature } })
    }

    /// Recovers the account that signed the release.
    pub fn publisher(&self) -> Result<Address, ReleaseError> {
        self.publication.publisher(&self.service, self.bundle.digest()).ok_or(ReleaseError::InvalidSignature)
    }

    /// Checks that one of `publishers` signed the release for `service`. Returns that publisher.
    pub fn verify(&self, service: &Service, publishers: &[Address]) -> Result<Address, ReleaseError> {
        if self.service != *service {
            return Err(ReleaseError::OtherAvs { found: describe(&self.service), expected: describe(service) });
        }
        let account = self.publisher()?;
        if publishers.contains(&account) { Ok(account) } else { Err(ReleaseError::Untrusted { account }) }
    }

    /// Compares the release with a cluster's number of activations, its active bundle and its former bundles.
    pub fn standing(&self, activations: u64, active: B256, former: &[B256]) -> Result<Standing, ReleaseError> {
        let sequence = self.publication.sequence;
        let digest = self.bundle.digest();
        if sequence > activations {
            Ok(Standing::Future)
        } else if digest == active {
            Ok(Standing::Active)
        } else if sequence == activations {
            Ok(Standing::Current)
        } else if former.contains(&digest) {
            Err(ReleaseError::RolledBack { sequence, activations })
        } else {
            Err(ReleaseError::Stale { sequence, activations })
        }
    }
}

fn describe(Service { avs, chain_id, service_manager }: &Service) -> String {
    format!("{avs} on chain {chain_id} with service manager {service_manager}")
}

/// Prefixes the bytes with their length, in unsigned LEB128.
fn with_length(bytes: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    let mut length = bytes.len();
    while length >= 0x80 {
        encoded.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    encoded.push(length as u8);
    encoded.extend_from_slice(bytes);
    encoded
}
