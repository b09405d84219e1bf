//! Who signed a [`Publication`], and whether that is enough.
//!
//! A publication's `signature` has one of two forms:
//! - 65 bytes: one signature over [`activation_hash`] or [`shadow_hash`].
//! - *Typed*: the byte 2, then up to 64 signatures over [`Publication::typed_hash`], which is EIP-712 data that a hardware wallet can
//!   show. They are ordered by signer, ascending, and have a low `s` and a `v` of 27 or 28.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, Bytes, Signature, U256, keccak256};
use alloy_sol_types::{Eip712Domain, SolStruct};
use serde::{Deserialize, Serialize};

use crate::{CollectTree, Service, frame};

/// The `name` of the EIP-712 domain.
pub const DOMAIN_NAME: &str = "EigenShift";
/// The `version` of the EIP-712 domain.
pub const DOMAIN_VERSION: &str = "1";
/// Maximum number of signatures in a publication. A cluster has no more publishers.
pub const MAX_SIGNATURES: usize = 64;

const TYPED_TAG: u8 = 2;
const SIGNATURE_BYTES: usize = 65;

mod message {
    alloy_sol_types::sol! {
        struct Release {
            string avs;
            bytes32 bundle;
            uint64 sequence;
            uint32 shadowTasks;
            uint32 shadowDifferences;
        }
    }
}

/// A shadow test, which a proposed bundle must pass on each member before the member reports the bundle ready. The member runs tasks with
/// both the proposed and the active bundle, and compares the responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shadow {
    /// Number of tasks that the member compares.
    pub tasks: u32,
    /// Maximum number of tasks in which the responses may differ.
    pub differences: u32,
}

/// A publisher's signed permission to activate a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publication {
    /// Number of activations before this one. It makes the signature valid for one activation only.
    pub sequence: u64,
    /// If set, each member first compares the bundle's responses with those of the active bundle, and reports it ready only if the
    /// differences are within the limit.
    pub shadow: Option<Shadow>,
    /// The publisher's ECDSA signature over [`activation_hash`] or, if `shadow` is set, over [`shadow_hash`]. From ledger version 5, it may
    /// instead hold [several signatures](self).
    pub signature: Bytes,
}

/// Returns the hash that a publisher signs to propose a bundle. `sequence` is the number of activations so far.
#[must_use]
pub fn activation_hash(service: &Service, digest: B256, sequence: u64) -> B256 {
    keccak256(frame::canonical(&("eigenshift bundle v1", service, digest, sequence)))
}

/// Returns the hash that a publisher signs instead of [`activation_hash`] if the bundle must pass a [`Shadow`] test.
#[must_use]
pub fn shadow_hash(service: &Service, digest: B256, sequence: u64, shadow: Shadow) -> B256 {
    keccak256(frame::canonical(&("eigenshift shadow v1", service, digest, sequence, shadow)))
}

/// Why a signature is not added to a publication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotAdded {
    /// The publication has the form for a single signature.
    Untyped,
    /// The new signature, or an earlier one, is malformed.
    Invalid,
    /// This account has signed already.
    Duplicate(Address),
    /// The publication has [`MAX_SIGNATURES`].
    Full,
}

/// Recovers the signer of a signature in its canonical encoding.
fn recover(bytes: &[u8], hash: B256) -> Option<Address> {
    let signature = Signature::from_raw(bytes).ok()?;
    if signature.normalize_s().is_some() || signature.as_bytes().as_slice() != bytes {
        return None;
    }
    signature.recover_address_from_prehash(&hash).ok()
}

impl Publication {
    /// Recovers the account that signed this publication for a bundle. Rejects malleable signatures (high `s`), and the typed form,
    /// which [`Publication::signers`] reads.
    #[must_use]
    pub fn publisher(&self, service: &Service, digest: B256) -> Option<Address> {
        let hash = match self.shadow {
            None => activation_hash(service, digest, self.sequence),
            Some(shadow) => shadow_hash(service, digest, self.sequence, shadow),
        };
        let signature = Signature::from_raw(&self.signature).ok()?;
        let signature = Some(signature).filter(|signature| signature.normalize_s().is_none())?;
        signature.recover_address_from_prehash(&hash).ok()
    }

    /// Returns a typed publication without signatures.
    #[must_use]
    pub fn unsigned(sequence: u64, shadow: Option<Shadow>) -> Self {
        Self { sequence, shadow, signature: vec![TYPED_TAG].into() }
    }

    /// The concatenated signatures, if the publication is typed.
    fn typed_signatures(&self) -> Option<&[u8]> {
        let (tag, signatures) = self.signature.split_first()?;
        (*tag == TYPED_TAG && signatures.len().is_multiple_of(SIGNATURE_BYTES)).then_some(signatures)
    }

    /// Whether the signatures are over EIP-712 data.
    #[must_use]
    pub fn is_typed(&self) -> bool {
        self.typed_signatures().is_some()
    }

    /// The number of signatures, valid or not.
    #[must_use]
    pub fn signature_count(&self) -> usize {
        self.signature.len() / SIGNATURE_BYTES
    }

    /// Returns the EIP-712 hash that each publisher signs. Without a shadow run, both of its numbers are 0.
    #[must_use]
    pub fn typed_hash(&self, service: &Service, digest: B256) -> B256 {
        let domain = Eip712Domain::new(
            Some(DOMAIN_NAME.into()),
            Some(DOMAIN_VERSION.into()),
            Some(U256::from(service.chain_id)),
            Some(service.service_manager),
            None,
        );
        let message = message::Release {
            avs: service.avs.to_string(),
            bundle: digest,
            sequence: self.sequence,
            shadowTasks: self.shadow.map_or(0, |shadow| shadow.tasks),
            shadowDifferences: self.shadow.map_or(0, |shadow| shadow.differences),
        };
        message.eip712_signing_hash(&domain)
    }

    /// Recovers the distinct accounts that signed this publication for a bundle, ascending. `None` if a signature is malformed,
    /// repeated or out of order. A signature over other terms recovers to a random account.
    #[must_use]
    pub fn signers(&self, service: &Service, digest: B256) -> Option<Vec<Address>> {
        let Some(signatures) = self.typed_signatures() else {
            return self.publisher(service, digest).map(|account| vec![account]);
        };
        // A shadow run of 0 tasks would have the same hash as none.
        if self.signature_count() > MAX_SIGNATURES || self.shadow.is_some_and(|shadow| shadow.tasks == 0) {
            return None;
        }
        let hash = self.typed_hash(service, digest);
        let mut signers: Vec<Address> = Vec::new();
        for signature in signatures.chunks(SIGNATURE_BYTES) {
            let signer = recover(signature, hash)?;
            if signers.last().is_some_and(|previous| *previous >= signer) {
                return None;
            }
            signers.push(signer);
        }
        Some(signers)
    }

    /// Adds a signature over [`Publication::typed_hash`], and returns its signer. Wallets differ in `v`, and a KMS may return a high `s`,
    /// so both are normalized.
    pub fn add_signature(&mut self, service: &Service, digest: B256, signature: &[u8]) -> Result<Address, NotAdded> {
        if !self.is_typed() {
            return Err(NotAdded::Untyped);
        }
        let signers = self.signers(service, digest).ok_or(NotAdded::Invalid)?;
        let signature = Signature::from_raw(signature).map_err(|_| NotAdded::Invalid)?.normalized_s().as_bytes();
        let signer = recover(&signature, self.typed_hash(service, digest)).ok_or(NotAdded::Invalid)?;
        let Err(position) = signers.binary_search(&signer) else { return Err(NotAdded::Duplicate(signer)) };
        if signers.len() >= MAX_SIGNATURES {
            return Err(NotAdded::Full);
        }
        let (before, after) =
            self.signature.split_at_checked(1 + position * SIGNATURE_BYTES).ok_or(NotAdded::Invalid)?;
        self.signature = [before, signature.as_slice(), after].concat().into();
        Ok(signer)
    }
}

/// The accounts that may sign releases, and how many of them must. A cluster's settings name them, and so does each node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publishers {
    pub accounts: Vec<Address>,
    /// 0 counts as 1.
    pub threshold: u32,
}

/// Why a publication's signers are not enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// No signer is a publisher. Holds the first signer.
    Unknown(Address),
    /// Fewer publishers than the threshold have signed.
    TooFew { signed: usize, needed: u32 },
}

impl Publishers {
    #[must_use]
    pub fn new(accounts: &[Address], threshold: u32) -> Self {
        Self { accounts: accounts.to_vec(), threshold }
    }

    /// Returns the publishers among `signers`, each once.
    #[must_use]
    pub fn among(&self, signers: &[Address]) -> Vec<Address> {
        let listed: BTreeSet<Address> =
            signers.iter().copied().filter(|signer| self.accounts.contains(signer)).collect_tree();
        listed.into_iter().collect()
    }

    /// Returns the publishers among `signers`, if they reach the threshold. Other signers are ignored, because nodes' lists may differ.
    pub fn check(&self, signers: &[Address]) -> Result<Vec<Address>, Shortfall> {
        let listed = self.among(signers);
        let needed = self.threshold.max(1);
        match signers.first() {
            _ if listed.len() >= needed as usize => Ok(listed),
            Some(signer) if listed.is_empty() => Err(Shortfall::Unknown(*signer)),
            _ => Err(Shortfall::TooFew { signed: listed.len(), needed }),
        }
    }

    /// Whether the threshold is 1, or at most the number of distinct accounts. An empty list with threshold 1 allows no release.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let distinct = self.accounts.iter().collect_tree::<BTreeSet<_>>().len();
        (1..=distinct.max(1)).contains(&(self.threshold as usize))
    }
}
