//! Keeps a node from dying again and again while it loads one bundle.
//!
//! A marker file grows by one byte when a load begins, and is removed when the load ends in any way. Its length is therefore the number
//! of deaths. It needs no fsync, because it only has to survive the process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eigenshift_env::{Disk, Env, Pool};
use tokio::sync::Mutex;

use crate::load_failure::BundleError;

/// One death may have any cause, and also marks the bundles that were loading at the same time.
pub(crate) const MAX_DEATHS: u64 = 3;

#[derive(Clone)]
pub(crate) struct Quarantine {
    env: Env,
    pool: Pool,
    /// Bundles with a marker load one at a time, so that the next death marks only the one that causes it.
    suspects: Arc<Mutex<()>>,
}

impl Quarantine {
    pub fn new(env: &Env, pool: Pool) -> Self {
        Self { env: env.clone(), pool, suspects: Arc::default() }
    }

    /// A full disk must not keep a plugin from loading, so errors are only logged.
    async fn on_disk(&self, marker: &Path, work: fn(&dyn Disk, &Path) -> io::Result<u64>) -> u64 {
        let disk = Arc::clone(&self.env.disk);
        let path = marker.to_owned();
        self.pool.run(move || work(disk.as_ref(), &path)).await.unwrap_or(Ok(0)).unwrap_or_else(|error| {
            tracing::warn!(path = %marker.display(), "cannot record the load of a bundle: {error}");
            0
        })
    }

    pub async fn release(&self, marker: &Path) {
        self.on_disk(marker, |disk, path| disk.remove(path).map(|()| 0)).await;
    }

    /// Runs `load`, unless the node has died too often during it.
    pub async fn guard<T>(
        &self,
        marker: PathBuf,
        load: impl Future<Output = Result<T, BundleError>>,
    ) -> Result<T, BundleError> {
        let _turn = match self.on_disk(&marker, |disk, path| disk.open(path)?.len()).await {
            0 => None,
            MAX_DEATHS.. => return Err(BundleError::Quarantined(marker)),
            _ => Some(self.suspects.lock().await),
        };
        let mut cancellation = ReleaseOnDrop(self, Some(&marker));
        let marking = self.on_disk(&marker, |disk, path| {
            let file = disk.open(path)?;
            file.set_len(file.len()? + 1).map(|()| 0)
        });
        marking.await;
        let loaded = load.await;
        self.release(&marker).await;
        cancellation.1 = None;
        loaded
    }
}

/// A cancelled load is no death.
struct ReleaseOnDrop<'a>(&'a Quarantine, Option<&'a Path>);

impl Drop for ReleaseOnDrop<'_> {
    fn drop(&mut self) {
        if let (Some(marker), Ok(runtime)) = (self.1.map(Path::to_owned), tokio::runtime::Handle::try_current()) {
            let quarantine = self.0.clone();
            runtime.spawn(async move { quarantine.release(&marker).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{Either, select};

    use super::*;

    /// Starts a load in a new node. Unless it is refused, the node dies, or cancels the load. Returns whether the load began.
    async fn interrupt(marker: &Path, dies: bool) -> bool {
        let env = Env::real();
        let quarantine = Quarantine::new(&env, env.threads.pool("test", 1, 1).unwrap());
        let (begin, begun) = tokio::sync::oneshot::channel();
        let load = quarantine.guard::<()>(marker.to_owned(), async {
            begin.send(()).unwrap();
            std::future::pending().await
        });
        let Either::Right((_, load)) = select(Box::pin(load), begun).await else { return false };
        if dies {
            std::mem::forget(load);
        }
        true
    }

    #[tokio::test]
    async fn only_three_deaths_in_a_row_quarantine_a_bundle() {
        let folder = tempfile::tempdir().unwrap();
        let marker = folder.path().join("marker");
        for dies in [true, true, false] {
            assert!(interrupt(&marker, dies).await);
        }
        while marker.exists() {
            tokio::task::yield_now().await;
        }
        for begins in [true, true, true, false, false] {
            assert_eq!(interrupt(&marker, true).await, begins);
        }
    }
}
