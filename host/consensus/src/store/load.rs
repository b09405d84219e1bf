//! Reads and validates a group's records at startup.

use eigenshift_env::database::Journaled;
use eigenshift_types::frame::{self, FrameError};
use eigenshift_types::{AvsId, ClusterId, Epoch, NodeId};
use openraft::entry::RaftEntry;
use redb::{ReadableTable, TableError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::log::LogView;
use super::{LOG, META, key};
use crate::error::Error;
use crate::raft::{LogEntry, LogId};
use crate::record::{DISK_VERSION, EntryRecord, Invalid, LogIdRecord, VoteRecord};

/// The largest record in the database: an entry with the largest command, or with a membership.
pub(super) const MAX_RECORD_BYTES: usize = crate::MAX_COMMAND_BYTES + (64 << 10);

/// The node that a log belongs to. It is written when the log is created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) cluster: ClusterId,
    pub(crate) epoch: Epoch,
    pub(crate) node: NodeId,
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node {} of cluster {} epoch {}", self.node, self.cluster, self.epoch)
    }
}

/// Why a stored log entry cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum CorruptEntry {
    #[error("entry {index}: {source}")]
    Frame { index: u64, source: FrameError },
    #[error("entry {index} contains the index {found}")]
    WrongIndex { index: u64, found: u64 },
    #[error("entry {index}: {source}")]
    Content { index: u64, source: Invalid },
}

pub(super) fn decode_entry(bytes: &[u8], index: u64) -> Result<LogEntry, CorruptEntry> {
    let record: EntryRecord =
        frame::decode(DISK_VERSION, bytes, MAX_RECORD_BYTES).map_err(|source| CorruptEntry::Frame { index, source })?;
    if record.id.index != index {
        return Err(CorruptEntry::WrongIndex { index, found: record.id.index });
    }
    record.into_entry().map_err(|source| CorruptEntry::Content { index, source })
}

/// Reads a group's records. Checks every entry, so that the host detects a corrupt log at startup.
pub(super) fn load(db: &Journaled, group: &AvsId) -> Result<(Option<Identity>, LogView), Error> {
    let corrupt = |what: String| Error::Corrupt { group: group.clone(), what };
    let transaction = db.begin_read().map_err(redb::Error::from)?;
    let meta = transaction.open_table(META).map_err(table_error)?;
    let identity = read_meta::<Identity>(&meta, group, key::IDENTITY)?;
    let guard_writes = read_meta::<(Identity, u64)>(&meta, group, key::GUARD_WRITES)?
        .filter(|(owner, _)| Some(owner) == identity.as_ref())
        .map_or(0, |(_, count)| count);
    let was_recovering = read_meta::<(Identity, bool)>(&meta, group, key::RECOVERING)?
        .is_some_and(|(owner, is_recovering)| is_recovering && Some(owner) == identity);
    let vote = read_meta::<VoteRecord>(&meta, group, key::VOTE)?.map(Into::into);
    let committed = read_meta::<LogIdRecord>(&meta, group, key::COMMITTED)?.map(Into::into);
    let former = read_meta(&meta, group, key::FORMER)?.unwrap_or_default();
    let purged: Option<LogId> = read_meta::<LogIdRecord>(&meta, group, key::PURGED)?.map(Into::into);

    let log = transaction.open_table(LOG).map_err(table_error)?;
    let rows = log.range((group.as_str(), 0)..=(group.as_str(), u64::MAX)).map_err(redb::Error::from)?;
    let mut first = purged.map(|purged| purged.index.saturating_add(1));
    let mut last = purged;
    for row in rows {
        let (key, value) = row.map_err(redb::Error::from)?;
        let index = key.value().1;
        // The first entry follows the purged ones. If nothing was purged, the log may begin at any index.
        let expected = last.map_or(*first.get_or_insert(index), |last| last.index.saturating_add(1));
        if index != expected {
            return Err(corrupt(format!("entry {expected} is missing, the next one is {index}")));
        }
        last = Some(decode_entry(value.value(), index).map_err(|error| corrupt(error.to_string()))?.log_id());
    }
    let first = first.unwrap_or(0);
    Ok((
        identity,
        LogView { vote, committed, purged, former, guard_writes, was_recovering, first, last, ..LogView::default() },
    ))
}

fn table_error(error: TableError) -> Error {
    Error::Database(error.into())
}

fn read_meta<T: DeserializeOwned>(
    meta: &impl ReadableTable<(&'static str, &'static str), &'static [u8]>,
    group: &AvsId,
    key: &str,
) -> Result<Option<T>, Error> {
    let Some(bytes) = meta.get((group.as_str(), key)).map_err(redb::Error::from)? else { return Ok(None) };
    let decoded = frame::decode(DISK_VERSION, bytes.value(), MAX_RECORD_BYTES);
    decoded.map(Some).map_err(|error| Error::Corrupt { group: group.clone(), what: format!("{key}: {error}") })
}
