//! A small JSON file for node-local state.

use std::io;
use std::path::PathBuf;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Env, Pool};

const MAX_BYTES: u64 = 1 << 20;

/// Why a file was not replaced.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}", path.display())]
pub struct WriteError {
    path: PathBuf,
    source: io::Error,
}

#[derive(Clone)]
pub struct JsonFile {
    pub env: Env,
    /// Threads that may block on disk I/O.
    pub pool: Pool,
    pub path: PathBuf,
}

impl JsonFile {
    /// Returns `None` if the file is missing or cannot be read. The AVS must be able to run without it.
    pub async fn read<T: DeserializeOwned>(&self) -> Option<T> {
        let disk = self.env.disk.clone();
        let path = self.path.clone();
        let bytes = self.pool.run(move || disk.read(&path, MAX_BYTES)).await.ok()?.transpose()?;
        let value = bytes.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        value.inspect_err(|error| tracing::warn!("ignoring unreadable file {}: {error}", self.path.display())).ok()
    }

    /// Replaces the file durably.
    pub async fn write(&self, value: &(impl Serialize + Sync)) -> Result<(), WriteError> {
        let failed = |source: io::Error| WriteError { path: self.path.clone(), source };
        let bytes = serde_json::to_vec(value).map_err(|error| failed(error.into()))?;
        let disk = self.env.disk.clone();
        let path = self.path.clone();
        let written = self.pool.run(move || disk.write_atomic(&path, &bytes)).await;
        written.unwrap_or_else(|closed| Err(io::Error::other(closed))).map_err(failed)
    }
}
