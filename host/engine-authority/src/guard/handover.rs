//! Passes a guard from a removed node to its operator's next node.
//!
//! The records always bind the next node. They count as complete only if the removed node has *sealed* the guard. A
//! copy that was made while that node could still sign has no seal.

use std::path::Path;

use eigenshift_env::Env;
use eigenshift_env::database::Journaled;
use eigenshift_types::frame;
use redb::ReadableTable;

use super::{
    CACHE_BYTES, Guard, GuardError, JOURNAL_BYTES, MAX_RECORD_BYTES, OWNER, Owner, VERSION, exists, open_error, replay,
    storage,
};

fn open_existing(env: &Env, path: &Path) -> Result<Journaled, GuardError> {
    if !exists(env, path)? {
        return Err(GuardError::Missing);
    }
    Journaled::open(env, path, CACHE_BYTES, JOURNAL_BYTES, replay).map_err(open_error)
}

fn read_owner(table: &impl ReadableTable<&'static str, &'static [u8]>, key: &str) -> Result<Option<Owner>, GuardError> {
    let record = table.get(key).map_err(storage)?;
    Ok(record.map(|record| frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)).transpose()?)
}

impl Guard {
    /// Marks a closed guard as the one with which `owner` has ended its membership. `owner` must never sign again.
    pub fn seal(env: &Env, path: &Path, owner: Owner) -> Result<(), GuardError> {
        open_existing(env, path)?.write(|write| {
            let mut owners = write.open_table(OWNER).map_err(storage)?;
            owners.insert("sealed by", frame::encode(VERSION, &owner).as_slice()).map_err(storage)?;
            Ok(None)
        })
    }

    /// Transfers a removed member's guard to the operator's next node on this host, so that the new node cannot sign a
    /// response that conflicts with one that the removed node signed. Idempotent.
    pub fn pass_on(env: &Env, path: &Path, from: Owner, to: Owner) -> Result<(), GuardError> {
        open_existing(env, path)?.write(|write| {
            let mut owners = write.open_table(OWNER).map_err(storage)?;
            let found = read_owner(&owners, "owner")?.ok_or(GuardError::Missing)?;
            if found != from {
                let error = GuardError::OtherNode { found: found.node, expected: from.node };
                return if found == to { Ok(None) } else { Err(error) };
            }
            if read_owner(&owners, "sealed by")? == Some(from) {
                owners.insert("predecessor", frame::encode(VERSION, &from).as_slice()).map_err(storage)?;
            } else {
                owners.remove("predecessor").map_err(storage)?;
            }
            // Another cluster may assign the same node id again.
            owners.remove("sealed by").map_err(storage)?;
            owners.insert("owner", frame::encode(VERSION, &to).as_slice()).map_err(storage)?;
            Ok(None)
        })
    }
}
