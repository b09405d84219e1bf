//! `wasi:keyvalue`: store an AVS's data on this node between calls.
//!
//! Every AVS has one store, which survives restarts and bundle upgrades. Stores may differ between operators, so only
//! the non-deterministic callbacks, `on-task-request` and `observe`, have access.
//!
//! - `store`: the file and the operations on it.
//! - `quota`: how much the file may hold.
//! - `wit`: the interface for guests.

mod quota;
mod store;
pub(super) mod wit;

use eigenshift_env::disk::SpaceError;
use eigenshift_types::frame;

pub use quota::Usage;
pub use store::KeyValueStore;
pub(crate) use wit::Access;
pub(super) use wit::VERSION;

pub const MAX_KEY_BYTES: usize = 1024;

/// Why an operation on a plugin's store fails. The store is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum KeyValueError {
    /// The node cannot open the file with the AVS's data: the disk is failing, the file is corrupt, or another process has it open.
    #[error("the store cannot be opened: {0}; repair the disk, or delete the file and lose the plugin's data")]
    Open(#[from] redb::DatabaseError),
    /// The node cannot read or write the file in which it keeps the AVS's data. The disk may be full or failing.
    #[error("the store cannot be used: {0}; check the disk, then restart the node")]
    Storage(String),
    /// An entry of the store is damaged on disk, or another version of EigenShift wrote it.
    #[error("an entry of the store is corrupt: {0}; delete the file and lose the plugin's data")]
    Corrupt(#[from] frame::FrameError),
    /// The node is stopping this AVS and has closed its store.
    #[error("the store is closed: the AVS is stopping")]
    Closed,
    /// A plugin version that runs alongside the active one writes to a copy of the store. A store of more than 64 MiB is not copied, so
    /// that version can only read it.
    #[error("this version of the bundle is on trial, and the store is too large for a copy: it may only read")]
    ReadOnly,
    /// The plugin used an empty key or one that is too long.
    #[error("the key has {len} bytes: use 1 to {MAX_KEY_BYTES}")]
    Key { len: usize },
    /// The plugin tried to write a value that is longer than its manifest allows.
    #[error("the value has {len} bytes, but keyvalue.value-bytes in avs.toml allows {max}")]
    Value { len: usize, max: u64 },
    /// The write would take the total size of keys and values above the manifest's quota.
    #[error("the store would hold {wanted} bytes, but keyvalue.bytes in avs.toml allows {max}: delete something first")]
    Bytes { wanted: u64, max: u64 },
    /// The store already has as many keys as the manifest allows.
    #[error("keyvalue.keys in avs.toml allows {max} keys: delete one first")]
    Keys { max: u64 },
    /// The plugin called `increment` on a value that is not a 64-bit integer, written in decimal digits.
    #[error("the value is not a 64-bit integer in decimal: only such a value can be incremented")]
    NoNumber,
    /// The result of `increment` is outside the range of a 64-bit integer. The value did not change.
    #[error("the sum does not fit into 64 bits: the value did not change")]
    Overflow,
    /// The disk is nearly full. Reads, deletions and writes that do not enlarge an entry still work.
    #[error(transparent)]
    Space(#[from] SpaceError),
}

impl KeyValueError {
    /// Whether this node is at fault, and not what the plugin has asked for.
    const fn is_storage_failure(&self) -> bool {
        matches!(self, Self::Open(_) | Self::Storage(_) | Self::Corrupt(_) | Self::Closed | Self::Space(_))
    }

    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Open(_) => "keyvalue-open",
            Self::Storage(_) => "keyvalue-storage",
            Self::Corrupt(_) => "keyvalue-corrupt",
            Self::Closed => "keyvalue-closed",
            Self::ReadOnly => "keyvalue-read-only",
            Self::Key { .. } => "keyvalue-key",
            Self::Value { .. } => "keyvalue-value-too-large",
            Self::Bytes { .. } => "keyvalue-quota-bytes",
            Self::Keys { .. } => "keyvalue-quota-keys",
            Self::NoNumber => "keyvalue-no-number",
            Self::Overflow => "keyvalue-overflow",
            Self::Space(error) => error.code(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Versioned {
    /// Every write to the store gets a new version, so an equal version means an unchanged value.
    pub version: u64,
    pub value: Vec<u8>,
}

/// The result of [`KeyValueStore::swap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Swap {
    Done,
    /// Nothing was written: the key does not have the expected version. Contains the key's current version, or `None`
    /// when the key is missing.
    Changed(Option<u64>),
}
