//! Combine values that differ between operators into one result.
//!
//! [`median`], [`majority`] and [`within`] weight each value by its operator's stake in the first quorum. Their guarantees hold while Byzantine
//! operators have less than half of the stake in `seen`. With a threshold of 67 %, that means less than a third of the quorum's stake.
//! Never remove honest values from `seen`: Byzantine operators could be the majority of the rest.

use alloy_primitives::{Signed, U512, Uint};

use crate::{Avs, B256, BlockId, Chain, Payload, Service, Task, TaskError, U256, keccak256};

/// For operators that see different values. It replaces [`Avs::on_task_request`]. Write
/// `export!(MyAvs; Observe)`, and add the table `[observe]` to `avs.toml`.
pub trait Observe: Avs {
    /// What one operator sees. Its encoding has at most `observe.max-bytes`. Decoding must not panic for any bytes.
    type Observation: Payload;

    /// Returns this operator's value. Every granted import works. If there is no value, return an error.
    fn observe(asked: &Question<Self::Request>, chain: &Chain) -> Result<Self::Observation, TaskError>;

    /// Returns the responses. It must be deterministic. `seen` is sorted by operator id, and contains only canonically encoded values. A
    /// malicious operator can report any value of the type, so use a median rather than individual values.
    fn combine(
        task: &Task<Self::Request>,
        seen: &[Observed<Self::Observation>],
    ) -> Result<Vec<Self::Response>, TaskError>;
}

/// A task that has no index yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question<T> {
    /// The AVS's own request type.
    pub request: T,
    /// The AVS that asks.
    pub service: Service,
    /// Chain reads return the state at this block.
    pub reference_block: BlockId,
    /// Timestamp of the reference block, in seconds since 1970.
    pub reference_time: u64,
}

impl<T> From<Task<T>> for Question<T> {
    fn from(Task { request, service, reference_block, reference_time, .. }: Task<T>) -> Self {
        Self { request, service, reference_block, reference_time }
    }
}

/// What one operator saw.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed<T> {
    /// keccak256 of the operator's G1 key. The host has verified it.
    pub operator_id: B256,
    /// The operator's stake in each quorum of the AVS.
    pub stakes: Vec<U256>,
    /// The reported value. Untrusted: the operator may be malicious.
    pub value: T,
}

/// An integer of Rust or Solidity, with at most 256 bits.
pub trait Integer: Ord + Copy {
    /// Returns whether the number is negative, and its absolute value.
    fn sign_and_size(self) -> (bool, U256);
}

macro_rules! integers {
    ($($signed:ty, $unsigned:ty);+) => {$(
        impl Integer for $signed {
            fn sign_and_size(self) -> (bool, U256) {
                (self < 0, U256::from(self.unsigned_abs()))
            }
        }

        impl Integer for $unsigned {
            fn sign_and_size(self) -> (bool, U256) {
                (false, U256::from(self))
            }
        }
    )+};
}
integers!(i8, u8; i16, u16; i32, u32; i64, u64; i128, u128);

impl<const BITS: usize, const LIMBS: usize> Integer for Uint<BITS, LIMBS> {
    fn sign_and_size(self) -> (bool, U256) {
        (false, U256::saturating_from(self))
    }
}

impl<const BITS: usize, const LIMBS: usize> Integer for Signed<BITS, LIMBS> {
    fn sign_and_size(self) -> (bool, U256) {
        (self.is_negative(), U256::saturating_from(self.unsigned_abs()))
    }
}

/// In 512 bits, no sum or product of this module overflows.
fn stake<T>(observed: &Observed<T>) -> U512 {
    U512::from(observed.stakes.first().copied().unwrap_or_default())
}

fn is_majority<T>(seen: &[Observed<T>], agrees: impl Fn(&T) -> bool) -> bool {
    let total: U512 = seen.iter().map(stake).sum();
    let part: U512 = seen.iter().filter(|observed| agrees(&observed.value)).map(stake).sum();
    part + part > total
}

/// Returns the stake-weighted median: the lowest value with half of the observers' stake at or below it. Byzantine operators with less than
/// half of that stake cannot move it outside the range of the honest values.
///
/// ```
/// use eigenshift_guest::{median, testing::observed};
///
/// let seen = observed([101_u64, 99, 100, u64::MAX]);
/// assert_eq!(median(&seen, |price| *price), Ok(100));
/// ```
///
/// # Errors
/// [`TaskError::Other`] when no observer has stake.
pub fn median<T, V: Ord>(seen: &[Observed<T>], value: impl Fn(&T) -> V) -> Result<V, TaskError> {
    let total: U512 = seen.iter().map(stake).sum();
    let mut sorted: Vec<(V, U512)> = seen.iter().map(|observed| (value(&observed.value), stake(observed))).collect();
    sorted.sort_unstable();
    let mut reached = U512::ZERO;
    for (candidate, weight) in sorted {
        reached += weight;
        if !reached.is_zero() && reached + reached >= total {
            return Ok(candidate);
        }
    }
    Err(TaskError::Other("no operator with stake gave a valid observation".to_owned()))
}

/// Returns the value reported by more than half of the observers' stake.
///
/// ```
/// use eigenshift_guest::{majority, testing::observed};
///
/// assert_eq!(majority(&observed(["rain", "sun", "rain"]), |sky| *sky), Ok("rain"));
/// assert!(majority(&observed(["rain", "sun"]), |sky| *sky).is_err());
/// ```
///
/// # Errors
/// [`TaskError::Other`] when there is none. A Byzantine minority can cause that only if honest operators disagree.
pub fn majority<T, V: Ord>(seen: &[Observed<T>], value: impl Fn(&T) -> V) -> Result<V, TaskError> {
    // A value with more than half of the stake is also the median.
    let middle = median(seen, &value)?;
    if is_majority(seen, |other| value(other) == middle) {
        return Ok(middle);
    }
    Err(TaskError::Other("no value has more than half of the observers' stake".to_owned()))
}

/// Returns the [`median`], if more than half of the observers' stake is within `basis_points` of it. 50 basis points are
/// 0.5 % of the median, so only 0 is near a median of 0.
///
/// ```
/// use eigenshift_guest::{testing::observed, within};
///
/// assert_eq!(within(&observed([1_000_u64, 1_004, 9_999]), |price| *price, 50), Ok(1_004));
/// assert!(within(&observed([1_000_u64, 1_100, 9_999]), |price| *price, 50).is_err());
/// ```
///
/// # Errors
/// [`TaskError::Other`] when the values are further apart. A Byzantine minority can cause that only if honest operators
/// differ by more than the tolerance.
pub fn within<T, V: Integer>(seen: &[Observed<T>], value: impl Fn(&T) -> V, basis_points: u32) -> Result<V, TaskError> {
    let middle = median(seen, &value)?;
    let (sign, size) = middle.sign_and_size();
    let size = U512::from(size);
    let is_near = |other: &T| {
        let (other_sign, other) = value(other).sign_and_size();
        let other = U512::from(other);
        let distance = if sign == other_sign { size.abs_diff(other) } else { size + other };
        distance * U512::from(10_000_u32) <= size * U512::from(basis_points)
    };
    if is_majority(seen, is_near) {
        return Ok(middle);
    }
    Err(TaskError::Other(format!("the observations differ by more than {basis_points} basis points")))
}

/// Returns the keccak256 hash of `abi.encodePacked(operatorId, uint64(value.length), value)`, concatenated over `seen`. If a response
/// includes it, anybody can check published observations against the chain. Values that cannot be decoded are not in `seen`, and so not in
/// the hash.
#[must_use]
pub fn observations_hash<T: Payload>(seen: &[Observed<T>]) -> B256 {
    let mut all: Vec<u8> = Vec::new();
    for observed in seen {
        let value = observed.value.encode();
        all.extend_from_slice(observed.operator_id.as_slice());
        all.extend((value.len() as u64).to_be_bytes());
        all.extend(value);
    }
    keccak256(all)
}
