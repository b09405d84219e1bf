//! Stores the terms that the operator has accepted for this AVS.

use eigenshift_types::frame;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{Guard, GuardError, MAX_RECORD_BYTES, SIGNED, VERSION, storage};

/// The record is in [`SIGNED`], so that every release replays it from the journal. No chain id is large enough to collide with this key.
const TERMS_PREFIX: &[u8] = b"\xffterms";

impl Guard {
    fn terms_key(&self) -> Vec<u8> {
        [TERMS_PREFIX, self.service_prefix().as_slice()].concat()
    }

    pub(crate) fn terms<T: DeserializeOwned>(&self) -> Result<Option<T>, GuardError> {
        let database = self.database.get().ok_or(GuardError::Closed)?;
        let table = database.begin_read().map_err(storage)?.open_table(SIGNED).map_err(storage)?;
        let record = table.get(self.terms_key().as_slice()).map_err(storage)?;
        Ok(record.map(|record| frame::decode(VERSION, record.value(), MAX_RECORD_BYTES)).transpose()?)
    }

    pub(crate) fn set_terms(&self, terms: &impl Serialize) -> Result<(), GuardError> {
        let key = self.terms_key();
        let record = frame::encode(VERSION, terms);
        self.write_counted(|write| {
            write.open_table(SIGNED).map_err(storage)?.insert(key.as_slice(), record.as_slice()).map_err(storage)?;
            Ok(Some(vec![(false, key.into(), record.into())]))
        })
    }
}
