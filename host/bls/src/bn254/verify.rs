//! Verify signatures, individually and in batches.
//!
//! A batch is checked with one product of pairings. Each signature gets a random coefficient `r`, and the check is
//! `e(sum r*sig, -g2) * product over digests e(H(digest), sum r*key) = 1`. Without coefficients, two invalid signatures
//! could cancel out.
//!
//! The coefficients have 128 bits and come from a hash of the whole batch (Fiat-Shamir). So every node reaches the same verdict, which the
//! ledger (the Raft state machine) requires. The check is also secure. Keys and signatures are points of groups of prime order, so a batch
//! with an invalid signature passes with probability at most 2^-128 over the choice of coefficients. An attacker learns the coefficients
//! only after fixing every byte of the batch. Each attempt costs a hash of the batch, and 2^k attempts succeed with probability 2^(k-128).

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, LazyLock};

use ark_bn254::{G1Affine, G2Affine};
use ark_ec::{AffineRepr, CurveGroup};
use eigenshift_types::B256;

use super::combine::{Coefficient, combine};
use super::hash::cached_hash_to_g1;
use super::pairing::{Prepared, product_is_one};
use super::{G1, G2};
use crate::batch;
use crate::transcript::Transcript;

static NEGATED_GENERATOR: LazyLock<Prepared> = LazyLock::new(|| Prepared::new(-G2Affine::generator()));

/// Four operators with equal stakes have five aggregate keys that reach the default threshold.
const MAX_RECENT_KEYS: usize = 6;

thread_local! {
    /// The keys that this thread has prepared last, newest first.
    static RECENT_KEYS: RefCell<VecDeque<PreparedKey>> = RefCell::default();
}

/// Returns whether `e(point, -g2)` times the product of `e(p, q)` over all pairs `(p, q)` is one.
fn cancels(point: G1Affine, pairs: &[(G1Affine, Arc<Prepared>)]) -> bool {
    let mut all = vec![(point, &*NEGATED_GENERATOR)];
    all.extend(pairs.iter().map(|(point, prepared)| (*point, &**prepared)));
    product_is_one(&all)
}

/// A key with 12 KiB of precomputed values, which make a verification about a seventh cheaper. Cheap to clone.
#[derive(Clone)]
pub struct PreparedKey {
    key: G2,
    prepared: Arc<Prepared>,
}

impl PreparedKey {
    #[must_use]
    pub fn new(key: G2) -> Self {
        Self { key, prepared: Arc::new(Prepared::new(key.0)) }
    }

    /// Like [`Self::new`], but reuses recent work: the same operators tend to sign one task after another.
    fn cached(key: G2) -> Self {
        RECENT_KEYS.with_borrow_mut(|recent| {
            recent.iter().find(|known| known.key == key).cloned().unwrap_or_else(|| {
                let new = Self::new(key);
                recent.truncate(MAX_RECENT_KEYS - 1);
                recent.push_front(new.clone());
                new
            })
        })
    }

    /// Returns whether the key signed the digest. Always false if the key or the signature is the identity.
    #[must_use]
    pub fn verify(&self, digest: B256, signature: &G1) -> bool {
        if self.key.is_identity() || signature.is_identity() {
            return false;
        }
        product_is_one(&[(signature.0, &NEGATED_GENERATOR), (cached_hash_to_g1(digest).0, &self.prepared)])
    }
}

impl fmt::Debug for PreparedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PreparedKey").field(&self.key).finish()
    }
}

/// Returns whether the key signed the digest. Always false if the key or the signature is the identity.
#[must_use]
pub fn verify(key: &G2, digest: B256, signature: &G1) -> bool {
    PreparedKey::cached(*key).verify(digest, signature)
}

/// Returns whether both keys derive from the same secret key. Always false for the identity.
#[must_use]
pub fn matches(g1: &G1, g2: &G2) -> bool {
    all_match(&[(*g1, *g2)])
}

/// Returns whether the two keys of every pair derive from the same secret key. False if a pair contains the identity; true if there are no
/// pairs. This takes two pairings for any number of pairs.
#[must_use]
pub fn all_match(keys: &[(G1, G2)]) -> bool {
    if keys.iter().any(|(g1, g2)| g1.is_identity() || g2.is_identity()) {
        return false;
    }
    let mut transcript = Transcript::new("eigenshift bn254 key pairs v1", keys.len());
    for (g1, g2) in keys {
        transcript.absorb(&g1.encode());
        transcript.absorb(&g2.encode());
    }
    let coefficients = coefficients(transcript, keys.len());
    let (g1_keys, g2_keys): (Vec<G1Affine>, Vec<G2Affine>) = keys.iter().map(|(g1, g2)| (g1.0, g2.0)).unzip();
    let g1_sum = combine(&g1_keys, &coefficients).into_affine();
    let g2_sum = combine(&g2_keys, &coefficients).into_affine();
    cancels(g1_sum, &[(G1Affine::generator(), Prepared::new(g2_sum).into())])
}

/// Returns for each signature whether it is valid. The digests may differ.
///
/// If all are valid, this takes one pairing per distinct digest (or per distinct key, if there are fewer) and one more.
/// Each invalid signature adds about `2 * log2(n)` checks of parts of the batch.
#[must_use]
pub fn verify_each(signatures: &[(G2, B256, G1)]) -> Vec<bool> {
    batch::verdicts(signatures, |key, signature| key.is_identity() || signature.is_identity(), all_valid)
}

type Item = batch::Item<G2, G1>;

fn all_valid(items: &[Item]) -> bool {
    match items {
        [] => return true,
        [item] => return verify(&item.key, item.digest, &item.signature),
        _ => {}
    }
    let mut transcript = Transcript::new("eigenshift bn254 signatures v1", items.len());
    for item in items {
        transcript.absorb(&item.key.encode());
        transcript.absorb(item.digest.as_slice());
        transcript.absorb(&item.signature.encode());
    }
    let coefficients = coefficients(transcript, items.len());
    let signatures: Vec<G1Affine> = items.iter().map(|item| item.signature.0).collect();
    let sum = combine(&signatures, &coefficients).into_affine();
    cancels(sum, &pairs(items, &coefficients))
}

fn coefficients(transcript: Transcript, count: usize) -> Vec<Coefficient> {
    let half = |bytes: &[u8]| bytes.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
    let coefficient = |bytes: [u8; 16]| Coefficient { low: half(&bytes), high: half(bytes.split_at(8).1) };
    transcript.coefficients(count).into_iter().map(coefficient).collect()
}

/// Returns the pairs `(H(digest), key)` of the batch. Pairs with the same digest are combined into one, or pairs with
/// the same key if that leaves fewer pairs.
fn pairs(items: &[Item], coefficients: &[Coefficient]) -> Vec<(G1Affine, Arc<Prepared>)> {
    let mut by_digest: BTreeMap<B256, Vec<(&Item, Coefficient)>> = BTreeMap::new();
    let mut by_key: BTreeMap<[u8; G2::LEN], Vec<(&Item, Coefficient)>> = BTreeMap::new();
    for (item, coefficient) in items.iter().zip(coefficients) {
        by_digest.entry(item.digest).or_default().push((item, *coefficient));
        by_key.entry(item.key.encode()).or_default().push((item, *coefficient));
    }
    if by_digest.len() < by_key.len() {
        let pair = |(digest, group): (B256, Vec<(&Item, Coefficient)>)| {
            let (keys, coefficients): (Vec<_>, Vec<_>) =
                group.iter().map(|(item, coefficient)| (item.key.0, *coefficient)).unzip();
            (cached_hash_to_g1(digest).0, Prepared::new(combine(&keys, &coefficients).into_affine()).into())
        };
        return by_digest.into_iter().map(pair).collect();
    }
    let pair = |group: Vec<(&Item, Coefficient)>| {
        let key = group.first().map_or_else(G2Affine::identity, |(item, _)| item.key.0);
        let (hashes, coefficients): (Vec<_>, Vec<_>) =
            group.iter().map(|(item, coefficient)| (cached_hash_to_g1(item.digest).0, *coefficient)).unzip();
        (combine(&hashes, &coefficients).into_affine(), PreparedKey::cached(G2(key)).prepared)
    };
    by_key.into_values().map(pair).collect()
}
