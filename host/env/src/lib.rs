//! Abstract the operating system behind one replaceable interface.
//!
//! The other host crates read clocks, start threads and processes, open files and connections, and draw random bytes
//! only through an [`Env`]. A test can therefore run the real code in a deterministic, seeded simulation.
//!
//! # Layout
//! - [`Env`]: the handle that callers pass around. [`Env::real`] and [`Env::simulated`] create one.
//! - [`clock`], [`random`], [`threads`], [`processes`], [`disk`], [`net`]: one trait each, with its guarantees.
//! - [`dial`]: open connections. [`http`]: the HTTP client, and tunnels through a [`proxy`].
//! - [`connections`]: accept connections, with limits that keep one client from locking out the others. [`http::serve`]: serve HTTP on them.
//! - [`confine`]: disable core dumps; sandbox a child process before it reads untrusted input.
//! - [`platform`]: what only Linux has, and the fallback for macOS.
//! - [`memory`]: allocator tuning, and the memory limit of a container.
//! - [`database`]: redb databases on the disk of an [`Env`].
//! - [`files`]: read user-supplied files with size limits, and secrets into zeroised memory. [`replace`]: write them atomically.
//! - [`json_file`]: a node's small files. [`cache`]: a shared LRU cache. [`coalescer`]: lets concurrent callers share a message.
//! - [`workers`]: one task for each key. [`Backoff`]: the delays between retries.
//! - [`boxed`], [`thread_safe!`]: keep asynchronous code quick to compile.
//! - [`real`], [`sim`]: the two implementations.
//!
//! # Guarantees
//! - [`disk::Disk::write_atomic`] returns after the bytes and the directory entry are durable. After a crash, the path
//!   holds the whole old file or the whole new one.
//! - A writer that passes [`disk::check_space`] leaves a reserve of disk space to the Raft log and the signing guards.
//! - A [`threads::Pool`] has a fixed number of threads and a bounded queue. If the queue is full, the calling tasks
//!   wait; the runtime's threads do not.
//! - [`Processes::run`] kills the program on timeout. When the program ends, all processes in its group are killed too.
//! - A simulated environment is deterministic for a given seed, as long as its caller is single-threaded.

mod backoff;
pub mod cache;
pub mod clock;
pub mod coalescer;
pub mod confine;
pub mod connections;
pub mod database;
pub mod dial;
pub mod disk;
mod dns;
pub mod files;
pub mod http;
mod journal;
pub mod json_file;
pub mod memory;
pub mod net;
pub mod platform;
pub mod processes;
pub mod random;
pub mod real;
pub mod replace;
pub mod sim;
mod thread_safe;
pub mod threads;
pub mod workers;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

pub use self::http::proxy;
/// Makes an `async fn` return a boxed future, so that its body is compiled once, in the crate that defines it.
///
/// The body of a plain `async fn` is compiled again in every crate that awaits it, together with everything that it
/// awaits. Use this on large functions that other crates call. It does not help a generic function.
///
/// The body becomes an `async move` block: an argument that it does not use is dropped before the first poll.
pub use async_recursion::async_recursion as boxed;
pub use backoff::Backoff;
pub use clock::Clock;
pub use disk::Disk;
use futures::future::BoxFuture;
pub use net::{Listener, Net, Stream};
pub use processes::Processes;
pub use random::Random;
pub use threads::{Pool, Threads};
use tracing::Instrument;

/// A node's access to the operating system, real or simulated. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub threads: Arc<dyn Threads>,
    pub processes: Arc<dyn Processes>,
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
}

impl Env {
    /// Uses the operating system's clock, random source, threads, processes and files, and TCP. Also raises the process's file descriptor
    /// limit to the hard limit.
    #[must_use]
    pub fn real() -> Self {
        platform::native::allow_open_files();
        Self {
            clock: Arc::new(real::SystemClock::default()),
            random: Arc::new(real::OsRandom),
            threads: Arc::new(real::OsThreads),
            processes: Arc::new(processes::OsProcesses),
            disk: Arc::new(real::FileSystem),
            net: Arc::new(real::Tcp),
        }
    }

    /// Creates the environment of a new [`sim::Machine`]: everything is in memory, and there are no programs to run.
    #[must_use]
    pub fn simulated(world: &sim::World, machine: u64) -> Self {
        sim::Machine::new(world, machine).env()
    }

    /// Starts a task on the current runtime. The task keeps the caller's tracing span, so its log lines carry the same
    /// fields.
    pub fn spawn<F>(&self, future: F) -> tokio::task::JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        // tokio's task machinery is then compiled once for each output type, not for each future.
        let future: BoxFuture<'static, F::Output> = Box::pin(future);
        tokio::spawn(future.in_current_span())
    }

    /// Waits at most `limit` for `work`. On timeout, drops the work and returns `None`.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            () = self.clock.sleep(limit) => None,
        }
    }

    #[must_use]
    pub fn random_32(&self) -> [u8; 32] {
        let mut bytes = [0; 32];
        self.random.fill(&mut bytes);
        bytes
    }
}
