//! Lets the chain serve requests concurrently, as real endpoints do.
//!
//! Each job of a simulated thread takes about two milliseconds. With one thread, all operators together get fewer than
//! 500 requests per second, which a few hundred open tasks use up.

use std::io;
use std::sync::Arc;

use eigenshift_env::{Env, Pool, Threads};

const CONCURRENT_REQUESTS: usize = 64;

struct ChainThreads(Arc<dyn Threads>);

impl Threads for ChainThreads {
    fn cores(&self) -> usize {
        self.0.cores()
    }

    fn pool(&self, name: &str, _threads: usize, queue: usize) -> io::Result<Pool> {
        self.0.pool(name, CONCURRENT_REQUESTS, queue)
    }
}

/// Only for the chain, which starts no thread outside its pool.
pub(super) fn concurrent(env: &Env) -> Env {
    Env { threads: Arc::new(ChainThreads(Arc::clone(&env.threads))), ..env.clone() }
}
