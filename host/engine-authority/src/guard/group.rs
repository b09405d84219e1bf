//! Group commit: the responses to concurrent tasks are signed in one job, and share one fsync.

use std::sync::Arc;

use eigenshift_env::Pool;
use eigenshift_env::coalescer::MAX_GROUP_ITEMS;
use eigenshift_types::BlockRef;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, oneshot};
use tracing::Span;

use super::locks::Answer;
use super::{Guard, GuardError, GuardedTask, SignedResponse};

/// One task's responses.
pub(super) struct Write {
    pub task: GuardedTask,
    pub responses: Vec<SignedResponse>,
    /// The event blocks under the same index that the caller has verified to be reorged out.
    pub dropped: Vec<BlockRef>,
    /// None locks nothing.
    pub answer: Option<Answer>,
    /// The span of the audit log's lines.
    pub span: Span,
}

type Reply = oneshot::Sender<Result<Vec<SignedResponse>, GuardError>>;
/// Signs the responses of a write.
type Unsigned = Box<dyn FnOnce() -> Write + Send>;

#[derive(Default)]
struct NextCommit {
    number: u64,
    writes: Vec<(Unsigned, Reply)>,
}

#[derive(Default)]
pub(super) struct Group {
    next: Mutex<NextCommit>,
    /// Held during a commit. The writes that arrive meanwhile form the next group. They wait outside the pool, so
    /// that one AVS cannot occupy all its threads.
    committing: Arc<tokio::sync::Mutex<()>>,
}

impl Guard {
    /// Persists a task's responses and locks `answer`, in one transaction with the writes of concurrent callers. The write waits for
    /// another caller's commit until `linger` resolves, or the group is full. `sign` runs just before the commit, and its responses are
    /// returned after it.
    pub(crate) async fn record_answer(
        &self,
        pool: &Pool,
        task: GuardedTask,
        sign: impl FnOnce() -> Vec<SignedResponse> + Send + 'static,
        dropped: Vec<BlockRef>,
        answer: Option<Answer>,
        linger: impl Future<Output = ()>,
    ) -> Result<Vec<SignedResponse>, GuardError> {
        let (reply, mut result) = oneshot::channel();
        let span = Span::current();
        let write = Box::new(move || Write { task, responses: sign(), dropped, answer, span });
        let (number, is_full) = {
            let mut next = self.group.next.lock();
            next.writes.push((write, reply));
            (next.number, next.writes.len() >= MAX_GROUP_ITEMS)
        };
        let guard = self.clone();
        let commit = async {
            if !is_full {
                linger.await;
            }
            let turn = Arc::clone(&self.group.committing).lock_owned().await;
            pool.run(move || guard.commit_group(number, turn)).await
        };
        tokio::select! {
            biased;
            stored = &mut result => return stored.unwrap_or(Err(GuardError::Closed)),
            committed = commit => committed.map_err(|_| GuardError::Closed)?,
        }
        result.await.unwrap_or(Err(GuardError::Closed))
    }

    /// Does nothing if another caller has taken the group with this number.
    fn commit_group(&self, number: u64, _turn: OwnedMutexGuard<()>) {
        let waiting = {
            let mut next = self.group.next.lock();
            if next.number != number {
                return;
            }
            next.number += 1;
            std::mem::take(&mut next.writes)
        };
        let (writes, replies): (Vec<Write>, Vec<Reply>) =
            waiting.into_iter().filter(|(_, reply)| !reply.is_closed()).map(|(sign, reply)| (sign(), reply)).unzip();
        // One refusal aborts the whole transaction. Each write is then repeated alone.
        let are_stored = writes.len() > 1 && self.store(&writes).is_ok();
        for (write, reply) in writes.into_iter().zip(replies) {
            let stored = if are_stored { Ok(()) } else { self.store(std::slice::from_ref(&write)) };
            // The caller may have been cancelled.
            reply.send(stored.map(|()| write.responses)).ok();
        }
    }
}
