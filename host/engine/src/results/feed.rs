//! Follows the results of an AVS. A feed has no queue: it reads the ledger when its reader asks for the next result.

use std::sync::Arc;
use std::time::Duration;

use super::cursor::{NextEntry, Position};
use super::reader::ResultReader;
use super::{Cursor, ResultError, TaskResult};

/// How long a node may take to reach the cursor that a reader got from another node.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a feed retries to verify a result before it reports the error and continues.
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The results after a [`Cursor`], each at least once.
pub struct Feed {
    reader: Arc<ResultReader>,
    position: Position,
    /// Whether the last result could not be verified. The next one then gets a single attempt, so that a run of such results does not
    /// delay newer ones.
    has_failed: bool,
}

impl Feed {
    pub(crate) async fn open(reader: Arc<ResultReader>, cursor: Option<Cursor>) -> Result<Self, ResultError> {
        let position = reader.until(CATCH_UP_TIMEOUT, |state| Position::new(state, cursor)).await;
        Ok(Self { position: position.ok_or(ResultError::Behind)?, reader, has_failed: false })
    }

    /// The position after the last item that [`Feed::next_result`] returned.
    #[must_use]
    pub const fn cursor(&self) -> Cursor {
        self.position.cursor
    }

    /// Waits for the next result. An error stands for results that the feed skips. Returns none when the AVS stops.
    ///
    /// Not cancel safe: after a cancellation, open a new feed at the last cursor.
    #[eigenshift_env::boxed]
    pub async fn next_result(&mut self) -> Option<Result<TaskResult, ResultError>> {
        let position = &mut self.position;
        let task = match self.reader.until_stopped(|state| position.advance(state)).await? {
            NextEntry::Deliver(task) => task,
            NextEntry::ReportLoss => return Some(Err(ResultError::Lost)),
        };
        let retry_timeout = if self.has_failed { Duration::ZERO } else { RETRY_TIMEOUT };
        let result = self.reader.result_within(&task, retry_timeout).await;
        self.has_failed = result.is_err();
        // A failure during shutdown must not move the reader's cursor past the task.
        (!self.reader.is_stopped()).then_some(result)
    }
}
