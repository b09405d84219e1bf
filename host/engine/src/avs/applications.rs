//! What the application listener asks of an AVS: request a task, wait for a result, follow all results.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::{State, TriggerId};
use eigenshift_types::{B256, Bytes, TaskIndex};
use tokio::sync::oneshot;
use tracing::Instrument;

use super::AvsHandle;
use super::leader_requests::{OBSERVING_INTERVAL, OBSERVING_TIMEOUT};
use super::repeats::APPLY_TIMEOUT;
use crate::applications::{ApplicationError, request_key};
use crate::peers::bodies::{Admission, TaskRequest};
use crate::peers::messages;
use crate::results::{Cursor, Feed, ReplyWhen, ResultError, TaskResult};
use crate::rpc::requests::{RequestCode, RequestError};
use crate::tasks::create::{TriggerError, Triggered};

fn is_observing(admitted: &Result<Triggered, ApplicationError>) -> bool {
    matches!(admitted, Err(ApplicationError::Request(error)) if error.is_observing())
}

impl AvsHandle {
    /// Fails unless the active version of the AVS's logic takes requests from applications.
    pub fn check_applications(&self) -> Result<(), ApplicationError> {
        let rate = self.intake.allowed_rate().map_err(RequestError::from)?;
        rate.map(drop).ok_or(ApplicationError::NotAllowed)
    }

    /// Creates a task for an application, and waits up to `wait` for its result. A repeated `key` returns the task of its first use, or
    /// fails if the payload differs. The caller derives `key` from the client and the client's idempotency key.
    /// `on_accepted` runs as soon as the leader has accepted the request, even if the caller has stopped waiting.
    pub async fn request_for_application(
        &self,
        key: B256,
        payload: Bytes,
        wait: Duration,
        on_accepted: impl FnOnce(&Triggered) + Send + 'static,
    ) -> Result<TaskResult, ApplicationError> {
        self.request_for_application_when(key, payload, wait, ReplyWhen::Committed, on_accepted).await
    }

    /// Like [`AvsHandle::request_for_application`], but the certificates need not be committed yet.
    pub async fn request_for_application_when(
        &self,
        key: B256,
        payload: Bytes,
        wait: Duration,
        when: ReplyWhen,
        on_accepted: impl FnOnce(&Triggered) + Send + 'static,
    ) -> Result<TaskResult, ApplicationError> {
        let deadline = self.ctx.now() + wait;
        let key = self.ctx.ledger.read(|state| {
            let account = state.members.get(&self.ctx.identity.node)?.operator();
            Some(request_key(state, account, self.ctx.authority.operator_id(), key))
        });
        let key = key.ok_or_else(|| RequestError::not_now("this node's ledger does not list it as a member yet"))?;
        let request = TaskRequest { key, payload };
        let key = request.key.clone();
        let handle = self.clone();
        // A client that disconnects drops this future. That must not interrupt the creation of a task or transaction.
        let (reply, replied) = oneshot::channel();
        self.ctx.spawn(async move {
            let mut admitted = handle.send_to_leader(&request).instrument(handle.span.clone()).await;
            while is_observing(&admitted) && handle.ctx.now() < deadline && !reply.is_closed() {
                admitted = handle.repeat_request(&request).await;
            }
            if !is_observing(&admitted) {
                handle.count_request(&admitted);
                drop(reply.send(admitted.inspect(on_accepted)));
                return;
            }
            drop(reply.send(admitted.clone()));
            // The operators' values would expire if the client came back late.
            let Some(_followed) = handle.intake.follow(&request.key) else { return };
            while is_observing(&admitted) && handle.ctx.now() < deadline + OBSERVING_TIMEOUT {
                admitted = handle.repeat_request(&request).await;
            }
            handle.count_request(&admitted);
            drop(admitted.inspect(on_accepted));
        });
        let stopped = || RequestError::from(TriggerError::not_now("the request was interrupted on this node"));
        let triggered = replied.await.ok().ok_or_else(stopped)??;
        let left = || deadline.saturating_sub(self.ctx.now());
        let find = |state: &State| {
            let task = state.tasks.get(&self.task_of_request(state, &key, &triggered)?)?;
            Some(task.spec.clone())
        };
        let Some(spec) = self.results.until(left().max(APPLY_TIMEOUT), find).await else {
            return Err(self.missing_task(&key, &triggered));
        };
        match self.result_when(spec.index, left(), when).await {
            Some(Ok(result)) => Ok(result),
            // The task exists, so the client must get its index rather than an error that invites a second request.
            Some(Err(_)) | None => Ok(self.results.open_result(&spec)),
        }
    }

    /// Asks again for a request that has a slow gather. A passing obstacle does not end the wait.
    async fn repeat_request(&self, request: &TaskRequest) -> Result<Triggered, ApplicationError> {
        self.ctx.env.clock.sleep(OBSERVING_INTERVAL).await;
        match self.send_to_leader(request).instrument(self.span.clone()).await {
            Err(ApplicationError::Request(error))
                if error.is(RequestCode::NoLeader)
                    || error.is(RequestCode::NotNow)
                    || error.code() == TriggerError::NoRoom(Duration::ZERO).code() =>
            {
                Err(RequestError::from(TriggerError::Observing).into())
            }
            admitted => admitted,
        }
    }

    fn count_request(&self, admitted: &Result<Triggered, ApplicationError>) {
        match admitted {
            Ok(_) => self.ctx.counters().add(Counter::ApplicationRequest, "accepted"),
            // The code may be the leader's.
            Err(error @ ApplicationError::Request(_)) => {
                self.ctx.counters().add_foreign(Counter::ApplicationRequest, error.code());
            }
            Err(error) => self.ctx.counters().add(Counter::ApplicationRequest, error.code()),
        }
    }

    #[eigenshift_env::boxed]
    async fn send_to_leader(&self, request: &TaskRequest) -> Result<Triggered, ApplicationError> {
        self.check_applications()?;
        let id = TriggerId::Request { key: request.key.clone() };
        if self.ctx.ledger.read(|state| state.is_request_quota_full() && !state.is_used(&id)) {
            return Err(ApplicationError::QuotaFull);
        }
        let permit = self.intake.turn_to_send().await.map_err(RequestError::from)?;
        let local = || self.intake.admit(&request.key, request.payload.clone());
        let admission = self.at_leader::<messages::ApplicationTask, _, _>(request, local).await?;
        match admission {
            Admission::Admitted(Triggered::Ignored { reason }) => Err(ApplicationError::Ignored(reason)),
            Admission::Admitted(triggered) => {
                drop(permit);
                self.check_key(request.key.clone(), request.payload.clone(), triggered.clone()).await?;
                Ok(triggered)
            }
            Admission::NotAllowed => Err(ApplicationError::NotAllowed),
            Admission::NoSpareCapacity => Err(ApplicationError::NoSpareCapacity),
            Admission::OverRate { per_minute, seconds } => {
                Err(ApplicationError::OverRate { per_minute, seconds: seconds.clamp(1, 60) })
            }
        }
    }

    /// Finds the task of a request by its trigger. The leader's reply serves only as a hint.
    fn task_of_request(&self, state: &State, key: &str, triggered: &Triggered) -> Option<TaskIndex> {
        let txs = self.ctx.application_tasks.transactions(state, key);
        let is_caused = |trigger: &TriggerId| match trigger {
            TriggerId::Request { key: known } => known == key,
            TriggerId::Event { tx, .. } => txs.contains(tx),
            TriggerId::Timer { .. } => false,
        };
        if let Triggered::Task { index } = triggered {
            return state.tasks.get(index).filter(|task| is_caused(&task.trigger)).map(|task| task.spec.index);
        }
        let tasks = state.tasks.values().filter(|task| is_caused(&task.trigger));
        Some(tasks.max_by_key(|task| task.created_at)?.spec.index)
    }

    fn missing_task(&self, key: &str, triggered: &Triggered) -> ApplicationError {
        let id = TriggerId::Request { key: key.to_owned() };
        match self.ctx.ledger.read(|state| self.ctx.application_tasks.transactions(state, key)).last() {
            Some(tx) => ApplicationError::Pending(format!("transaction {tx} has not created a task yet")),
            None if *triggered == Triggered::Used && self.read(|state| state.is_used(&id)) => ApplicationError::KeyUsed,
            None => ApplicationError::Pending("this node does not have its task yet".to_owned()),
        }
    }

    /// Waits up to `wait` until a task has all its certificates or has ended, and returns it as it is then, with the proofs. None if this
    /// node does not have the task.
    #[eigenshift_env::boxed]
    pub async fn result(&self, index: TaskIndex, wait: Duration) -> Option<Result<TaskResult, ResultError>> {
        self.result_when(index, wait, ReplyWhen::Committed).await
    }

    #[eigenshift_env::boxed]
    async fn result_when(
        &self,
        index: TaskIndex,
        wait: Duration,
        when: ReplyWhen,
    ) -> Option<Result<TaskResult, ResultError>> {
        self.results.wait(index, wait, when).instrument(self.span.clone()).await
    }

    /// Follows the results after `cursor`. Without a cursor, follows those of the tasks that have not ended yet.
    #[eigenshift_env::boxed]
    pub async fn follow_results(&self, cursor: Option<Cursor>) -> Result<Feed, ResultError> {
        Feed::open(Arc::clone(&self.results), cursor).await
    }
}
