//! Keeps one async worker per key.
//!
//! A worker may be cancelled at any `await`, as in a crash, so it must release its in-memory resources in `Drop`.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Mutex, watch};
use tokio_util::task::AbortOnDropHandle;

use crate::Env;

struct Worker<Value> {
    value: watch::Sender<Value>,
    /// Held by the worker, so that the next worker with the same key starts only after this one is dropped.
    lock: Arc<Mutex<()>>,
    _task: AbortOnDropHandle<()>,
}

/// Dropping this cancels all workers.
pub struct Workers<Key, Value> {
    /// A finished worker stays here while its key is still passed to [`Workers::reconcile`], so that it is not restarted.
    wanted: BTreeMap<Key, Worker<Value>>,
    /// The locks of workers that were cancelled but are still running.
    ending: BTreeMap<Key, Arc<Mutex<()>>>,
}

impl<Key, Value> Default for Workers<Key, Value> {
    fn default() -> Self {
        Self { wanted: BTreeMap::new(), ending: BTreeMap::new() }
    }
}

impl<Key: Ord + Clone, Value: PartialEq> Workers<Key, Value> {
    /// Cancels the workers whose keys are not in `wanted`, sends the others their new values, and starts missing ones.
    pub fn reconcile<W: Future<Output = ()> + Send + 'static>(
        &mut self,
        env: &Env,
        wanted: BTreeMap<Key, Value>,
        work: impl Fn(Key, watch::Receiver<Value>) -> W,
    ) {
        let unwanted = self.wanted.extract_if(.., |key, _| !wanted.contains_key(key));
        self.ending.extend(unwanted.map(|(key, worker)| (key, worker.lock)));
        self.ending.retain(|_, lock| Arc::strong_count(lock) > 1);
        for (key, value) in wanted {
            if let Some(worker) = self.wanted.get(&key) {
                if *worker.value.borrow() != value {
                    worker.value.send_replace(value);
                }
                continue;
            }
            let (value, receiver) = watch::channel(value);
            let lock = self.ending.remove(&key).unwrap_or_default();
            let acquire_lock = Arc::clone(&lock).lock_owned();
            let job = work(key.clone(), receiver);
            let task = env.spawn(async move {
                let _guard = acquire_lock.await;
                job.await;
            });
            debug_assert!(!self.ending.contains_key(&key), "two workers could run at once");
            self.wanted.insert(key, Worker { value, lock, _task: AbortOnDropHandle::new(task) });
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    /// Reports when its worker is dropped.
    struct End(mpsc::UnboundedSender<String>);

    impl Drop for End {
        fn drop(&mut self) {
            drop(self.0.send("gone".to_owned()));
        }
    }

    #[tokio::test]
    async fn workers_receive_updates_and_never_overlap_or_restart() {
        let env = Env::real();
        let mut workers = Workers::default();
        let (log, mut lines) = mpsc::unbounded_channel();
        // A worker finishes when its value is 0.
        let work = |key: char, mut value: watch::Receiver<u8>| {
            let log = log.clone();
            async move {
                let end = End(log);
                loop {
                    let now = *value.borrow_and_update();
                    end.0.send(format!("{key}{now}")).unwrap();
                    if now == 0 || value.changed().await.is_err() {
                        // A cancelled worker is dropped here.
                        return if now > 0 {
                            std::future::pending().await
                        };
                    }
                }
            }
        };
        let mut after = async |steps: &[&[(char, u8)]], expected: &[&str]| {
            for wanted in steps {
                workers.reconcile(&env, wanted.iter().copied().collect(), work);
            }
            for line in expected {
                assert_eq!(lines.recv().await.unwrap(), *line);
            }
        };
        after(&[&[('a', 1)]], &["a1"]).await;
        after(&[&[('a', 1)], &[('a', 2)]], &["a2"]).await;
        after(&[&[], &[('a', 3)]], &["gone", "a3"]).await;
        after(&[&[('a', 0)]], &["a0", "gone"]).await;
        after(&[&[('a', 4)], &[('a', 4), ('b', 1)]], &["b1"]).await;
        drop(workers);
        assert_eq!(lines.recv().await.unwrap(), "gone");
    }
}
