//! Run jobs on a fixed number of threads.

use std::sync::{Mutex, mpsc};

use anyhow::Result;

/// Calls `work` with each job, in order, on `threads` threads. Calls `report` with each result on the calling thread, and stops taking
/// jobs when that returns false or an error.
pub fn for_each<J: Send, R: Send>(
    threads: usize,
    jobs: impl IntoIterator<Item = J, IntoIter: Send>,
    work: impl Fn(J) -> R + Sync,
    mut report: impl FnMut(R) -> Result<bool>,
) -> Result<()> {
    let jobs = Mutex::new(jobs.into_iter());
    let next = || jobs.lock().ok()?.next();
    std::thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for _ in 0..threads {
            let sender = sender.clone();
            // Sending fails when the caller has stopped.
            scope.spawn(|| std::iter::from_fn(next).map(&work).try_for_each(move |result| sender.send(result)).is_ok());
        }
        drop(sender);
        for result in results {
            if !report(result)? {
                break;
            }
        }
        Ok(())
    })
}

pub fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
