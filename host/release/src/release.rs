//! The release file: a component with one custom section appended.
//!
//! The standard layout of a Wasm artifact has one layer, so manifest and signature travel inside the component.

use std::fmt;

use eigenshift_ledger::command::{Publication, Shadow};
use eigenshift_ledger::publishers::{DOMAIN_NAME, DOMAIN_VERSION, NotAdded, Publishers, Shortfall};
use eigenshift_plugin::files::{NoRelease, RELEASE_FORMAT, RELEASE_SECTION, TYPED_RELEASE_FORMAT, split_release};
use eigenshift_types::{Address, B256, Bundle, Bytes, Service};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// A release is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The file is not a component that ends with exactly one release section of a known format.
    #[error(transparent)]
    NoRelease(#[from] NoRelease),
    /// A signature is malformed or repeated, or the release was altered after several publishers had signed it.
    #[error("the release's signature is invalid: ask the publisher to sign it again")]
    InvalidSignature,
    /// The signer is not a publisher of the AVS. A release that was altered after signing appears to be signed by a random account.
    #[error(
        "the release was altered, or its signer {account} is not a publisher of this AVS: check the source and `publishers`"
    )]
    Untrusted { account: Address },
    /// Fewer publishers have signed than `publisher-threshold` demands. A release of format 1 has one signature, and cannot get more.
    #[error(
        "the release is signed by {signed} of the {needed} publishers that it needs: create it with `eigenshift plugin release --unsigned`, and add signatures with `eigenshift plugin sign`"
    )]
    Undersigned { signed: usize, needed: u32 },
    /// Each publisher counts once.
    #[error("{account} has signed this release already: ask another publisher")]
    SignedTwice { account: Address },
    /// A release of format 1 has exactly one signature, over another hash.
    #[error(
        "this release has format 1, which holds one signature: create it again with `eigenshift plugin release --unsigned`"
    )]
    SingleSignature,
    /// A release cannot have more signatures than a cluster can have publishers.
    #[error("the release has 64 signatures, which is the limit: create it again, and add only those of publishers")]
    TooManySignatures,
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
            Self::Undersigned { .. } => "release-undersigned",
            Self::SignedTwice { .. } => "release-signed-twice",
            Self::SingleSignature | Self::TooManySignatures => "release-full",
            Self::OtherAvs { .. } => "release-other-avs",
            Self::Stale { .. } | Self::RolledBack { .. } => "release-stale",
        }
    }
}

impl From<Shortfall> for ReleaseError {
    fn from(shortfall: Shortfall) -> Self {
        match shortfall {
            Shortfall::Unknown(account) => Self::Untrusted { account },
            Shortfall::TooFew { signed, needed } => Self::Undersigned { signed, needed },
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

/// A bundle, and its publishers' permission to activate it in one AVS.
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
    /// Creates a release with one signature for the activation that follows `sequence` earlier ones. `sign` signs a hash with the publisher's key.
    pub fn sign<E>(
        bundle: Bundle,
        service: Service,
        sequence: u64,
        shadow: Option<Shadow>,
        sign: impl FnOnce(B256) -> Result<Bytes, E>,
    ) -> Result<Self, E> {
        let mut release = Self::unsigned(bundle, service, sequence, shadow);
        let signature = sign(release.typed_hash())?;
        release.publication.signature = [&release.publication.signature[..], &signature[..]].concat().into();
        Ok(release)
    }

    /// Creates a release without signatures.
    #[must_use]
    pub fn unsigned(bundle: Bundle, service: Service, sequence: u64, shadow: Option<Shadow>) -> Self {
        Self { bundle, service, publication: Publication::unsigned(sequence, shadow) }
    }

    /// Returns the EIP-712 hash that publishers sign for format 2.
    #[must_use]
    pub fn typed_hash(&self) -> B256 {
        self.publication.typed_hash(&self.service, self.bundle.digest())
    }

    /// Returns the data behind [`Release::typed_hash`], as `eth_signTypedData_v4` and `cast wallet sign --data` take it.
    #[must_use]
    pub fn typed_data(&self) -> serde_json::Value {
        let field = |name: &str, kind: &str| json!({ "name": name, "type": kind });
        let shadow = self.publication.shadow.unwrap_or(Shadow { tasks: 0, differences: 0 });
        json!({
            "types": {
                "EIP712Domain": [
                    field("name", "string"),
                    field("version", "string"),
                    field("chainId", "uint256"),
                    field("verifyingContract", "address"),
                ],
                "Release": [
                    field("avs", "string"),
                    field("bundle", "bytes32"),
                    field("sequence", "uint64"),
                    field("shadowTasks", "uint32"),
                    field("shadowDifferences", "uint32"),
                ],
            },
            "primaryType": "Release",
            "domain": {
                "name": DOMAIN_NAME,
                "version": DOMAIN_VERSION,
                "chainId": self.service.chain_id,
                "verifyingContract": self.service.service_manager.to_string(),
            },
            "message": {
                "avs": self.service.avs.as_str(),
                "bundle": self.bundle.digest().to_string(),
                "sequence": self.publication.sequence,
                "shadowTasks": shadow.tasks,
                "shadowDifferences": shadow.differences,
            },
        })
    }

    /// Adds a signature over [`Release::typed_hash`], and returns its signer. A signature over other data has a random signer.
    pub fn add_signature(&mut self, signature: &[u8]) -> Result<Address, ReleaseError> {
        self.publication.add_signature(&self.service, self.bundle.digest(), signature).map_err(|why| match why {
            NotAdded::Untyped => ReleaseError::SingleSignature,
            NotAdded::Invalid => ReleaseError::InvalidSignature,
            NotAdded::Duplicate(account) => ReleaseError::SignedTwice { account },
            NotAdded::Full => ReleaseError::TooManySignatures,
        })
    }

    /// The file's format: 1 or 2.
    #[must_use]
    pub fn format(&self) -> u64 {
        if self.publication.is_typed() { TYPED_RELEASE_FORMAT } else { RELEASE_FORMAT }
    }

    /// Returns the release file. Equal releases have equal bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Publication { sequence, shadow, signature } = self.publication.clone();
        let section = Section {
            format: self.format(),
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
        let Section { format, service, sequence, shadow, signature, .. } =
            serde_json::from_slice(parts.json).map_err(|_| NoRelease::Corrupt)?;
        let bundle = Bundle::new(file.slice(..parts.component.len()), parts.manifest);
        let release = Self { bundle, service, publication: Publication { sequence, shadow, signature } };
        if release.format() == format { Ok(release) } else { Err(NoRelease::Corrupt.into()) }
    }

    /// Recovers the accounts that signed the release, ascending.
    pub fn signers(&self) -> Result<Vec<Address>, ReleaseError> {
        self.publication.signers(&self.service, self.bundle.digest()).ok_or(ReleaseError::InvalidSignature)
    }

    /// Checks that one of `publishers` signed the release for `service`. Returns that publisher.
    pub fn verify(&self, service: &Service, publishers: &[Address]) -> Result<Address, ReleaseError> {
        self.verify_threshold(service, publishers, 1)?.first().copied().ok_or(ReleaseError::InvalidSignature)
    }

    /// Checks that at least `threshold` of `publishers` signed the release for `service`. Returns those who did.
    pub fn verify_threshold(
        &self,
        service: &Service,
        publishers: &[Address],
        threshold: u32,
    ) -> Result<Vec<Address>, ReleaseError> {
        self.check_service(service)?;
        Ok(Publishers::new(publishers, threshold).check(&self.signers()?)?)
    }

    /// Checks that the release is for `service`.
    pub fn check_service(&self, service: &Service) -> Result<(), ReleaseError> {
        if self.service != *service {
            return Err(ReleaseError::OtherAvs { found: describe(&self.service), expected: describe(service) });
        }
        Ok(())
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
