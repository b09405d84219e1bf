//! Group commit: the responses to concurrent tasks share one fsync.

use eigenshift_env::Pool;
use eigenshift_types::BlockRef;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tracing::Span;

use super::locks::Answer;
use super::{Guard, GuardError, GuardedTask, SignedResponse};

/// The arguments of one [`Guard::record`].
pub(super) struct Write {
    pub task: GuardedTask,
    pub responses: Vec<SignedResponse>,
    pub dropped: Vec<BlockRef>,
    /// None before ledger version 5.
    pub answer: Option<Answer>,
    /// The span of the audit log's lines.
    pub span: Span,
}

type Reply = oneshot::Sender<Result<(), GuardError>>;

#[derive(Default)]
pub(super) struct Group {
    waiting: Mutex<Vec<(Write, Reply)>>,
    /// Held during a commit. The writes that arrive meanwhile form the next group.
    committing: Mutex<()>,
}

impl Guard {
    /// Like [`Guard::record`], on a thread of `pool`, and in one transaction with the writes of concurrent callers.
    pub async fn record_grouped(
        &self,
        pool: &Pool,
        task: GuardedTask,
        responses: Vec<SignedResponse>,
        dropped: Vec<BlockRef>,
    ) -> Result<(), GuardError> {
        self.record_answer(pool, task, responses, dropped, None).await
    }

    /// Like [`Guard::record_grouped`], and locks `answer` in the same write.
    pub(crate) async fn record_answer(
        &self,
        pool: &Pool,
        task: GuardedTask,
        responses: Vec<SignedResponse>,
        dropped: Vec<BlockRef>,
        answer: Option<Answer>,
    ) -> Result<(), GuardError> {
        let (reply, result) = oneshot::channel();
        self.group.waiting.lock().push((Write { task, responses, dropped, answer, span: Span::current() }, reply));
        let guard = self.clone();
        pool.run(move || guard.commit_group()).await.map_err(|_| GuardError::Closed)?;
        result.await.unwrap_or(Err(GuardError::Closed))
    }

    fn commit_group(&self) {
        let _committing = self.group.committing.lock();
        let waiting = std::mem::take(&mut *self.group.waiting.lock());
        let (writes, replies): (Vec<Write>, Vec<Reply>) =
            waiting.into_iter().filter(|(_, reply)| !reply.is_closed()).unzip();
        // One refusal aborts the whole transaction. Each write is then repeated alone.
        let are_stored = writes.len() > 1 && self.store(&writes).is_ok();
        for (write, reply) in writes.into_iter().zip(replies) {
            // The caller may have been cancelled.
            reply.send(if are_stored { Ok(()) } else { self.store(&[write]) }).ok();
        }
    }
}
