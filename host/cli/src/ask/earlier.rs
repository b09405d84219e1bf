//! Records a signed question until its outcome is known, so that a rerun does not pay again.

use std::path::{Path, PathBuf};
use std::{fs, io};

use eigenshift_build::cache_folder;
use eigenshift_chain::{Chain, Error, SignedTransaction};
use eigenshift_env::files::read_bounded;
use eigenshift_env::replace::{Access, replace};
use eigenshift_types::{Address, B256, Bytes, keccak256};
use tokio::task::block_in_place;

use super::avs::Avs;
use crate::logs;

/// Pools refuse a transaction of more than 128 KiB.
const MAX_RECORD_BYTES: u64 = 1024 * 1024;

/// The file for one account's call of one contract. `None` if the user has no cache folder.
pub(super) struct Record(Option<PathBuf>);

fn folder() -> Option<PathBuf> {
    cache_folder().map(|cache| cache.join("asked"))
}

fn read(path: &Path) -> Option<SignedTransaction> {
    serde_json::from_slice(&read_bounded(path, MAX_RECORD_BYTES).ok()?).ok()
}

impl Record {
    pub(super) fn of(avs: &Avs, account: Address, data: &Bytes) -> Self {
        let name = format!("{}-{}-{account}-{}.json", avs.descriptor.chain_id, avs.contract(), keccak256(data));
        Self(folder().map(|folder| folder.join(name)))
    }

    /// Returns the recorded transaction, and rebroadcasts it if the endpoint lacks it. `None` if there is none that can be mined.
    pub(super) async fn resume(&self, avs: &Avs) -> Result<Option<B256>, Error> {
        let Some(signed) = block_in_place(|| self.0.as_deref().and_then(read)) else { return Ok(None) };
        if !avs.has_transaction(signed.hash).await? {
            if avs.chain.transaction_count(signed.from).await? < signed.nonce {
                return Err(Error::Unavailable("it lacks the account's earlier transactions".to_owned()));
            }
            match avs.chain.send(&signed).await {
                Err(Error::NonceUsed { .. }) => return Ok(None),
                sent => sent?,
            }
        }
        eprintln!("continuing the same question, in transaction {}. To pay for another, add --again.", signed.hash);
        Ok(Some(signed.hash))
    }

    /// Replaces the record durably. A failure is only a warning, because `--tx` needs no record.
    pub(super) fn save(&self, signed: &SignedTransaction) {
        let write = || -> io::Result<()> {
            let path = self.0.as_deref().ok_or_else(|| io::Error::other("neither XDG_CACHE_HOME nor HOME is set"))?;
            fs::create_dir_all(path.parent().unwrap_or(path))?;
            replace(path, &serde_json::to_vec(signed)?, Access::Private)
        };
        if let Err(error) = block_in_place(write) {
            logs::warn(&format!(
                "cannot record the question in the cache folder ({error}): after an interruption, continue with --tx, or you pay again"
            ));
        }
    }
}

/// Removes the record of a transaction. It searches, because a run with `--tx` knows neither the account nor the call.
pub(super) fn forget(tx: B256) {
    block_in_place(|| {
        let Some(entries) = folder().and_then(|folder| fs::read_dir(folder).ok()) else { return };
        for path in entries.flatten().map(|entry| entry.path()) {
            if read(&path).is_some_and(|signed| signed.hash == tx)
                && let Err(error) = fs::remove_file(&path)
            {
                logs::warn(&format!("cannot remove {}, so a new question needs --again: {error}", path.display()));
            }
        }
    });
}
