//! Evidence of equivocation by operators that signed two different digests for one task and response key. Anybody can read it over
//! HTTP.

use std::path::{Path, PathBuf};

pub use eigenshift_aggregation::Evidence;
use eigenshift_env::Env;
use eigenshift_env::disk::write_if_space;
use parking_lot::Mutex;

/// More evidence against one operator would prove nothing new, and would crowd out evidence against others.
const MAX_PER_OPERATOR: usize = 4;

/// Evidence beyond this limit is counted, but not stored.
const MAX_TOTAL: usize = 256;

/// Enough for [`MAX_TOTAL`] entries, each with two payloads and two extensions of maximum size, in hexadecimal.
const MAX_FILE_BYTES: u64 = 160 << 20;

/// Why the node cannot store or read evidence.
#[derive(Debug, thiserror::Error)]
pub enum EvidenceError {
    /// The file cannot be read or written.
    #[error("{}: {source}; the evidence is in memory only until the disk is fixed", path.display())]
    Disk { path: PathBuf, source: std::io::Error },
    /// The file's content is invalid, for example because it was edited.
    #[error("{}: invalid evidence file: {source}; move the file away", path.display())]
    Content { path: PathBuf, source: serde_json::Error },
}

/// Evidence that this node found as an aggregator, in one JSON file. Calls block on disk I/O, so run them on the I/O pool.
pub struct EvidenceStore {
    env: Env,
    path: PathBuf,
    stored: Mutex<Stored>,
}

struct Stored {
    /// Sorted oldest first.
    list: Vec<Evidence>,
    /// Whether the file has the whole list. False after a failed write.
    is_written: bool,
}

impl EvidenceStore {
    pub fn open(env: &Env, path: &Path) -> Result<Self, EvidenceError> {
        let disk = |source| EvidenceError::Disk { path: path.to_owned(), source };
        let list = match env.disk.read(path, MAX_FILE_BYTES).map_err(disk)? {
            Some(bytes) => serde_json::from_slice(&bytes)
                .map_err(|source| EvidenceError::Content { path: path.to_owned(), source })?,
            None => Vec::new(),
        };
        Ok(Self { env: env.clone(), path: path.to_owned(), stored: Mutex::new(Stored { list, is_written: true }) })
    }

    /// Stores a piece of evidence. Returns false if a limit is reached. After a failed write, the next call rewrites the whole list.
    pub fn insert(&self, evidence: Evidence) -> Result<bool, EvidenceError> {
        let mut stored = self.stored.lock();
        if !stored.list.contains(&evidence) {
            let operator_count = stored.list.iter().filter(|known| known.operator == evidence.operator).count();
            if operator_count >= MAX_PER_OPERATOR || stored.list.len() >= MAX_TOTAL {
                return Ok(false);
            }
            stored.list.push(evidence);
            stored.is_written = false;
        }
        if stored.is_written {
            return Ok(true);
        }
        let bytes = serde_json::to_vec_pretty(&stored.list)
            .map_err(|source| EvidenceError::Content { path: self.path.clone(), source })?;
        // Keep the lock while writing: a concurrent call would overwrite the file with an older list.
        let written = write_if_space(&*self.env.disk, &self.path, &bytes);
        written.map_err(|source| EvidenceError::Disk { path: self.path.clone(), source })?;
        stored.is_written = true;
        Ok(true)
    }

    /// All evidence, the oldest first.
    #[must_use]
    pub fn all(&self) -> Vec<Evidence> {
        self.stored.lock().list.clone()
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_aggregation::ConflictingResponse;
    use eigenshift_bls::Curve;
    use eigenshift_types::{B256, Bytes, OperatorId, ResponseKey};

    use super::*;

    fn evidence(operator: u8, task: u32) -> Evidence {
        let answer = |byte| ConflictingResponse {
            digest: B256::repeat_byte(byte),
            signature: Bytes::copy_from_slice(&[byte]),
            payload: Bytes::copy_from_slice(&[byte]),
            extension: Bytes::new(),
        };
        Evidence {
            task,
            key: ResponseKey::new(b"k".to_vec()).unwrap(),
            operator: OperatorId(B256::repeat_byte(operator)),
            scheme: Curve::Bn254.into(),
            public_key: Bytes::new(),
            first: answer(1),
            second: answer(2),
        }
    }

    #[test]
    fn evidence_outlives_a_restart_and_one_operator_cannot_push_out_that_of_others() {
        let env = Env::simulated(&eigenshift_env::sim::World::default(), 1);
        let path = Path::new("/evidence.json");
        let store = EvidenceStore::open(&env, path).unwrap();
        for task in 0..10 {
            assert_eq!(store.insert(evidence(1, task)).unwrap(), task < 4, "task {task}");
        }
        assert!(store.insert(evidence(2, 1)).unwrap());
        assert!(store.insert(evidence(2, 1)).unwrap(), "the same again");
        let again = EvidenceStore::open(&env, path).unwrap();
        assert_eq!(again.all(), store.all());
        assert_eq!(again.all().len(), 5);
        env.disk.write_atomic(path, b"{").unwrap();
        assert!(matches!(EvidenceStore::open(&env, path), Err(EvidenceError::Content { .. })));
    }

    #[test]
    fn a_failed_evidence_write_is_retried_when_the_evidence_recurs() {
        let env = Env::real();
        let directory = tempfile::tempdir().unwrap();
        let folder = directory.path().join("missing");
        let path = folder.join("evidence.json");
        let store = EvidenceStore::open(&env, &path).unwrap();
        for _ in 0..2 {
            assert!(matches!(store.insert(evidence(1, 1)), Err(EvidenceError::Disk { .. })));
            assert_eq!(store.all(), [evidence(1, 1)]);
        }
        env.disk.create_dir_all(&folder).unwrap();
        assert!(store.insert(evidence(1, 1)).unwrap());
        assert_eq!(EvidenceStore::open(&env, &path).unwrap().all(), [evidence(1, 1)]);
    }
}
