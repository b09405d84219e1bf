//! Threads for work that would block the runtime: curve arithmetic, compiling, fsync, plugins.

use std::io;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

pub type Job = Box<dyn FnOnce() + Send>;

/// Which cores background work uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cores {
    /// Only cores that are otherwise idle. The work stalls while other programs keep all cores busy.
    Idle,
    /// All cores, with a low priority: on a core with one busy thread, the work gets a quarter of the time.
    Shared,
}

pub trait Threads: Send + Sync {
    /// Runs `body` on a new thread until it returns. Fails if the system cannot start a thread.
    fn spawn(&self, name: &str, body: Job) -> io::Result<()> {
        std::thread::Builder::new().name(name.to_owned()).spawn(body).map(drop)
    }

    /// Runs `body` to completion on a dedicated thread. `body` must await only channels, and may block that thread.
    fn serve(&self, name: &str, body: BoxFuture<'static, ()>) -> io::Result<()> {
        self.spawn(name, Box::new(move || block_on(body)))
    }

    /// Like [`Threads::spawn`], with a low priority if the system has priorities.
    fn spawn_background(&self, name: &str, _cores: Cores, body: Job) -> io::Result<()> {
        self.spawn(name, body)
    }

    /// All background threads share a periodic pause. If that pause is in progress, this sleeps until it ends. A background thread calls
    /// this after each piece of work, which takes one or two milliseconds.
    ///
    /// All background threads pause at the same moments, so that the cores are idle now and then. Without the pauses, one process can keep
    /// all cores busy. Some schedulers then starve all other sessions, even if the threads of that process have the lowest priority. The
    /// kernel's workers wait too, and no fsync completes without them. Measured on Linux 6.18 with six background threads on two cores:
    /// other programs waited up to 13 seconds without pauses, and up to 15 milliseconds with them.
    fn rest(&self) {}

    /// Returns the CPU time that the calling thread has used, or zero if it is not measured.
    fn cpu_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns the CPU time that all threads of this process have used, or zero if it is not measured.
    fn process_cpu_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Number of threads that can compute at the same time.
    fn cores(&self) -> usize;

    /// Creates a pool of `threads` threads whose queue holds `queue` jobs.
    fn pool(&self, name: &str, threads: usize, queue: usize) -> io::Result<Pool>;
}

/// A pool did not finish a job: the job panicked, or the pool's threads ended because the host shuts down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the job was dropped: it panicked, or the host is shutting down")]
pub struct PoolClosed;

/// A fixed number of threads with a bounded queue. Clones share both. The threads end when the last clone is dropped.
#[derive(Clone)]
pub struct Pool {
    /// `None` runs each job on the caller's thread.
    queue: Option<mpsc::Sender<Job>>,
}

impl Pool {
    /// Creates a pool for threads that take their jobs from the other end of `queue`.
    #[must_use]
    pub fn over(queue: mpsc::Sender<Job>) -> Self {
        Self { queue: Some(queue) }
    }

    /// Creates a pool that runs each job on the caller's thread.
    #[must_use]
    pub fn inline() -> Self {
        Self { queue: None }
    }

    /// Runs `work` on one of the pool's threads, in the caller's tracing span. Waits while the queue is full.
    ///
    /// If the caller drops this future, work that has not begun is skipped. Work that has begun runs to completion.
    pub async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, PoolClosed> {
        let Some(queue) = &self.queue else { return Ok(work()) };
        let (reply, result) = oneshot::channel();
        let span = tracing::Span::current();
        let job: Job = Box::new(move || {
            if !reply.is_closed() {
                // Sending fails if the caller stopped waiting during the work.
                let _ = reply.send(span.in_scope(work));
            }
        });
        queue.send(job).await.map_err(|_| PoolClosed)?;
        result.await.map_err(|_| PoolClosed)
    }
}
