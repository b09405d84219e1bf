//! Count the HTTP requests of one AVS against the operator's daily limit.
//!
//! A request is counted on disk before it is sent, so a crash never refunds it. Nothing is counted without a limit.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use eigenshift_env::{Env, Pool};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

const DAY_SECONDS: u64 = 24 * 60 * 60;
const MAX_FILE_BYTES: u64 = 1024;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BudgetError {
    #[error(
        "the AVS has sent the {max} HTTP requests that this operator's `max-http-requests-per-day` allows; the count resets in {seconds} s, at 00:00 UTC"
    )]
    Exhausted { max: u64, seconds: u64 },
    #[error("the count for `max-http-requests-per-day` cannot be read or stored; the node's log has the cause")]
    Storage,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct Count {
    /// Days since the Unix epoch.
    day: u64,
    requests: u64,
}

impl Count {
    /// Returns the count after one more request at the Unix time `now`, in seconds.
    fn next(self, max: u64, now: u64) -> Result<Self, BudgetError> {
        let today = now / DAY_SECONDS;
        // A clock that steps back over midnight refunds nothing. One that was days ahead must not block the AVS.
        let count = if (today..=today + 1).contains(&self.day) { self } else { Self { day: today, requests: 0 } };
        if count.requests >= max {
            return Err(BudgetError::Exhausted { max, seconds: (count.day + 1) * DAY_SECONDS - now });
        }
        Ok(Self { requests: count.requests + 1, ..count })
    }
}

pub(crate) struct DailyBudget {
    env: Env,
    max: Mutex<Option<u64>>,
    file: OnceLock<(PathBuf, Pool)>,
    /// `None` until the first request. The lock is held during a write, so an AVS occupies one thread of the pool.
    count: Arc<tokio::sync::Mutex<Option<Count>>>,
}

impl DailyBudget {
    pub(super) fn new(env: &Env) -> Self {
        Self { env: env.clone(), max: Mutex::default(), file: OnceLock::new(), count: Arc::default() }
    }

    pub(crate) fn set_max(&self, max: Option<u64>) {
        *self.max.lock() = max;
    }

    pub(crate) fn persist(&self, path: PathBuf, pool: Pool) {
        self.file.get_or_init(|| (path, pool));
    }

    /// Counts one request, unless the limit is reached.
    pub(super) async fn charge(&self) -> Result<(), BudgetError> {
        let max = *self.max.lock();
        let Some(max) = max else { return Ok(()) };
        let mut count = Arc::clone(&self.count).lock_owned().await;
        let now = self.env.clock.unix_ms() / 1000;
        let Some((path, pool)) = self.file.get().cloned() else {
            *count = Some(count.unwrap_or_default().next(max, now)?);
            return Ok(());
        };
        let env = self.env.clone();
        // The job owns the lock, so memory and file agree even if the request is cancelled.
        let storing = pool.run(move || {
            let failed = |error: io::Error| {
                let path = path.display();
                tracing::warn!(%path, "cannot count HTTP requests; check the disk, or delete a damaged file: {error}");
                BudgetError::Storage
            };
            let before = match *count {
                Some(before) => before,
                None => *count.insert(read(&env, &path).map_err(failed)?),
            };
            let next = before.next(max, now)?;
            write(&env, &path, next).map_err(failed)?;
            *count = Some(next);
            if next.requests == max {
                tracing::warn!(
                    path = %path.display(),
                    "the AVS has reached `max-http-requests-per-day` ({max}); further requests fail until 00:00 UTC"
                );
            }
            Ok::<(), BudgetError>(())
        });
        storing.await.unwrap_or(Err(BudgetError::Storage))
    }
}

fn read(env: &Env, path: &Path) -> io::Result<Count> {
    let Some(bytes) = env.disk.read(path, MAX_FILE_BYTES)? else { return Ok(Count::default()) };
    Ok(serde_json::from_slice(&bytes)?)
}

fn write(env: &Env, path: &Path, count: Count) -> io::Result<()> {
    env.disk.write_atomic(path, &serde_json::to_vec(&count)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_count_resets_at_midnight_but_not_when_the_clock_steps_back() {
        let full = Count { day: 10, requests: 3 };
        let at = |now| full.next(3, now).map(|count| (count.day, count.requests));
        assert_eq!(at(11 * DAY_SECONDS - 5), Err(BudgetError::Exhausted { max: 3, seconds: 5 }));
        assert_eq!(at(11 * DAY_SECONDS), Ok((11, 1)));
        assert!(at(10 * DAY_SECONDS - 1).is_err());
        assert_eq!(at(DAY_SECONDS), Ok((1, 1)), "the clock was days ahead");
    }
}
