//! Follows the contract's checkpoint: keeps its version of the shared map on this node, and serves it to members and users.
//!
//! - `keeper`: the loop that reads the checkpoint, downloads the map, counts its copies and removes old versions.
//! - `listing`: the pages of entries that anybody can read.
//! - `logic::shared_map` computes the steps.

pub(crate) mod keeper;
mod listing;

use std::sync::Arc;

use eigenshift_consensus::Refusal;
use eigenshift_engine_logic::payloads::decode_state;
use eigenshift_engine_logic::shared_map::Store;
use eigenshift_engine_logic::versions::PART_BYTES;
use eigenshift_state::Map;
use eigenshift_types::{Address, B256, Bytes};
use parking_lot::Mutex;

use crate::context::AvsContext;
use crate::peers::bodies::{Part, PartRequest};
use crate::rpc::requests::RequestCode;
use crate::status::{StateProof, StateStatus};

/// Why a node gives no proof or listing of the shared map.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProofError {
    /// The AVS's plugin has no `[state]` table.
    #[error("this AVS has no shared state")]
    NoState,
    /// The node has not read the contract's checkpoint, or not downloaded its map yet.
    #[error("this node does not have the current shared map: try again, or ask another node")]
    Missing,
    /// The map has no such key. The node cannot prove that.
    #[error("the shared map {0} has no such key: give the key's ABI encoding, or wait for the next step")]
    UnknownKey(B256),
    /// A node deletes a version once a later one is final. It has only those that it has computed or downloaded.
    #[error(
        "this node does not have the shared map {0}: start again without a root to get the current map, or ask another member"
    )]
    UnknownRoot(B256),
    /// No entry begins at the cursor, or the cursor comes without its root.
    #[error(
        "invalid cursor: pass `root` and `cursor` of the previous page; if you did, this node's file is damaged, so ask another member"
    )]
    InvalidCursor,
}

impl ProofError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoState => "no-shared-state",
            Self::Missing => "state-missing",
            Self::UnknownKey(_) => "unknown-state-key",
            Self::UnknownRoot(_) => "unknown-state-root",
            Self::InvalidCursor => "invalid-state-cursor",
        }
    }

    /// The HTTP status.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::InvalidCursor => 400,
            Self::NoState | Self::UnknownKey(_) | Self::UnknownRoot(_) => 404,
            Self::Missing => 503,
        }
    }
}

/// What the keeper has last seen. Invariant: `map` has the root of `status`.
#[derive(Clone, Default)]
struct View {
    status: StateStatus,
    map: Option<Arc<Map>>,
}

/// The shared map of one AVS on this node.
pub(crate) struct MapKeeper {
    ctx: Arc<AvsContext>,
    view: Mutex<View>,
}

impl MapKeeper {
    pub fn new(ctx: Arc<AvsContext>) -> Self {
        Self { ctx, view: Mutex::default() }
    }

    /// The store, and the limit on the map's size. Any loaded version will do: a node keeps its copy while it waits for an
    /// approval, and fetches one before a first version with state becomes active.
    fn store(&self) -> Option<(Arc<Store>, u64)> {
        let versions = self.ctx.versions();
        let loaded = versions.digests().into_iter().filter_map(|digest| versions.get(digest));
        let mut all = self.ctx.active_logic().into_iter().chain(loaded);
        all.find_map(|logic| logic.shared_state().map(|map| (Arc::clone(&map.store), map.settings.bytes)))
    }

    /// None if the AVS has no shared state.
    pub fn status(&self) -> Option<StateStatus> {
        let (_, max_bytes) = self.store()?;
        let head = self.ctx.chain.heads().borrow().block.number;
        let View { status, map } = self.view.lock().clone();
        let is_read = map.is_some() || !status.root.is_zero();
        Some(StateStatus {
            blocks_behind: if is_read { head.saturating_sub(status.next_block) } else { 0 },
            keys: map.as_ref().map(|map| map.key_count() as u64),
            bytes: map.map(|map| map.file().len() as u64),
            max_bytes,
            ..status
        })
    }

    /// The types of keys and values that the active version declares.
    fn types(&self) -> (Option<String>, Option<String>) {
        let logic = self.ctx.active_logic();
        let state = logic.as_ref().and_then(|logic| logic.shared_state());
        state.map(|state| (state.key_type.clone(), state.value_type.clone())).unwrap_or_default()
    }

    /// A key of 20 bytes that the map lacks stands for the ABI encoding of that address.
    pub fn prove(&self, key: Bytes) -> Result<StateProof, ProofError> {
        self.store().ok_or(ProofError::NoState)?;
        let View { status: StateStatus { root, next_block, next_log, .. }, map } = self.view.lock().clone();
        let map = map.ok_or(ProofError::Missing)?;
        let address = <[u8; 20]>::try_from(&key[..]).ok().filter(|_| map.get(&key).is_none());
        let key = address.map_or(key, |address| Bytes::from(Address::new(address).into_word()));
        let (value, proof) = map.prove(&key).ok_or(ProofError::UnknownKey(root))?;
        let (key_type, value_type) = self.types();
        let decoded_key = key_type.and_then(|declared| decode_state(&declared, &key));
        let decoded_value = value_type.and_then(|declared| decode_state(&declared, value));
        let value = Bytes::copy_from_slice(value);
        Ok(StateProof { root, next_block, next_log, key, value, proof, decoded_key, decoded_value })
    }

    /// Serves only from memory, so that no member can make this node read and hash old versions. Beyond the end of the file,
    /// the part is empty, which tells whether this node has the map.
    pub fn serve(&self, PartRequest { digest, offset }: PartRequest) -> Result<Part, Refusal> {
        let map = self.store().and_then(|(store, _)| store.cached(digest));
        let map = map.ok_or_else(|| RequestCode::NotNow.refusal("it does not have this version of the shared map"))?;
        let file = map.file();
        let start = usize::try_from(offset).unwrap_or(usize::MAX).min(file.len());
        Ok(Part { length: file.len() as u64, bytes: file.slice(start..file.len().min(start + PART_BYTES)) })
    }
}
