//! A small JSON file for node-local state.

use std::path::PathBuf;

use eigenshift_env::{Env, Pool};
use serde::Serialize;
use serde::de::DeserializeOwned;

const MAX_BYTES: u64 = 1 << 20;

#[derive(Clone)]
pub(crate) struct JsonFile {
    pub env: Env,
    /// Threads that may block on disk I/O.
    pub pool: Pool,
    pub path: PathBuf,
}

impl JsonFile {
    /// Returns none if the file is missing or cannot be read. The AVS must be able to run without it.
    pub async fn read<T: DeserializeOwned>(&self) -> Option<T> {
        let disk = self.env.disk.clone();
        let path = self.path.clone();
        let bytes = self.pool.run(move || disk.read(&path, MAX_BYTES)).await.ok()?.transpose()?;
        let note = bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        note.inspect_err(|error| tracing::warn!("ignoring unreadable file {}: {error}", self.path.display())).ok()
    }

    /// Replaces the file durably.
    pub async fn write(&self, note: &(impl Serialize + Sync)) -> Result<(), String> {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", self.path.display());
        let bytes = serde_json::to_vec(note).map_err(|error| failed(&error))?;
        let disk = self.env.disk.clone();
        let path = self.path.clone();
        let written = self.pool.run(move || disk.write_atomic(&path, &bytes)).await;
        written.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
    }
}
