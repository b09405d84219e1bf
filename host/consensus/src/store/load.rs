//! Reads and validates a group's records at startup.

use eigenshift_env::database::Journaled;
use eigenshift_types::{AvsId, ClusterId, Epoch, NodeId, frame};
use openraft::entry::RaftEntry;
use redb::{ReadableTable, TableError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::log::LogView;
use super::{LOG, META, key};
use crate::error::Error;
use crate::raft::{LogEntry, LogId};
use crate::record::{DISK_VERSION, EntryRecord, LogIdRecord, VoteRecord};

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

pub(super) fn decode_entry(bytes: &[u8], index: u64) -> Result<LogEntry, String> {
    let record: EntryRecord =
        frame::decode(DISK_VERSION, bytes, MAX_RECORD_BYTES).map_err(|error| format!("entry {index}: {error}"))?;
    if record.id.index != index {
        return Err(format!("entry {index} contains the index {}", record.id.index));
    }
    record.into_entry().map_err(|error| format!("entry {index}: {error}"))
}

/// Reads a group's records. Checks every entry, so that the host learns about a corrupt log at the start.
pub(super) fn load(db: &Journaled, group: &AvsId) -> Result<(Option<Identity>, LogView), Error> {
    let corrupt = |what: String| Error::Corrupt { group: group.clone(), what };
    let transaction = db.begin_read().map_err(redb::Error::from)?;
    let meta = transaction.open_table(META).map_err(table_error)?;
    let identity = read_meta(&meta, group, key::IDENTITY)?;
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
        last = Some(decode_entry(value.value(), index).map_err(corrupt)?.log_id());
    }
    Ok((identity, LogView { vote, committed, purged, former, first: first.unwrap_or(0), last, ..LogView::default() }))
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
