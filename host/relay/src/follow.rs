//! The loop of one destination. It owns the destination's cursor and its reader, and shares nothing that another could hold up.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::{Backoff, Pool};
use eigenshift_types::Printable;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::answers::{Answers, MIRROR_QUEUE_BYTES, WEBHOOK_QUEUE_BYTES};
use crate::config::{MirrorConfig, WebhookConfig};
use crate::cursor::{Cursor, Store, disk_error};
use crate::destination::{Destination, Failure, Home, Outcome};
use crate::error::RelayError;
use crate::metrics::Figures;
use crate::mirror::Mirror;
use crate::webhook::{Secret, Types, Webhook};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A crash repeats the deliveries of this interval. A sync for each of them would tie the rate to the disk's latency.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
const DELIVERY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(3600));
/// For failures before a delivery, which put no load on a receiver.
const READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));
const MAX_REASON_CHARS: usize = 1000;

/// What a destination is opened from.
pub(crate) enum Plan {
    Webhook(Box<(WebhookConfig, Secret)>),
    Mirror(MirrorConfig),
}

enum Step {
    Advanced,
    Idle,
    Failed(Failure, Backoff),
}

pub(crate) struct Follower {
    home: Home,
    plan: Plan,
    types: Arc<dyn Types>,
    destination: Option<Box<dyn Destination>>,
    answers: Answers,
    store: Store,
    pool: Pool,
    cursor: Cursor,
    saved: Cursor,
    /// Both are monotonic times.
    saved_at: Duration,
    waiting_since: Duration,
    failures: u32,
    pub figures: watch::Sender<Figures>,
}

/// A reason can quote a contract or an endpoint.
fn printable(reason: &str) -> String {
    Printable::Ascii.prefix(&reason.replace('\n', "; "), MAX_REASON_CHARS)
}

impl Follower {
    /// `cursor` is what `store` holds. `pool` has one thread, so that writes keep their order.
    pub(crate) fn new(home: Home, plan: Plan, types: Arc<dyn Types>, store: Store, pool: Pool, cursor: Cursor) -> Self {
        let now = home.env.clock.monotonic();
        let max_queue_bytes = match &plan {
            Plan::Webhook(_) => WEBHOOK_QUEUE_BYTES,
            Plan::Mirror(_) => MIRROR_QUEUE_BYTES,
        };
        let follower = Self {
            answers: Answers::new(home.clone(), cursor.next, max_queue_bytes),
            home,
            plan,
            types,
            destination: None,
            store,
            pool,
            saved: cursor.clone(),
            cursor,
            saved_at: now,
            waiting_since: now,
            failures: 0,
            figures: watch::Sender::new(Figures::default()),
        };
        follower.publish();
        follower
    }

    /// Runs until `stop`, and saves the cursor. Fails only if the disk does.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Result<(), RelayError> {
        tracing::info!("following finalized answers from block {}", self.cursor.next.block);
        tokio::select! {
            outcome = self.follow() => outcome?,
            () = stop.cancelled() => {}
        }
        self.save().await
    }

    async fn follow(&mut self) -> Result<(), RelayError> {
        let mut is_advancing = false;
        loop {
            let step = self.step(is_advancing).await?;
            let now = self.home.env.clock.monotonic();
            is_advancing = matches!(step, Step::Advanced);
            let mut delay = POLL_INTERVAL;
            if let Step::Failed(failure, backoff) = step {
                delay = backoff.delay(self.failures);
                let code = failure.downcast_ref::<RelayError>().map(|error| format!("{}: ", error.code()));
                let why = printable(&format!("{}{failure}", code.unwrap_or_default()));
                tracing::warn!("retrying in {} s: {why}", delay.as_secs());
                self.failures = self.failures.saturating_add(1);
                self.cursor.failure = Some(why);
            } else {
                self.failures = 0;
                let problem = self.destination.as_ref().and_then(|found| found.problem()).map(|why| printable(&why));
                if let Some(why) = problem.as_ref().filter(|_| self.cursor.failure.is_none()) {
                    tracing::warn!("{why}");
                }
                self.cursor.failure = problem;
            }
            if let Some(finished) = self.answers.finished() {
                self.cursor.next = self.cursor.next.max(finished);
            }
            if let Some(next) = self.answers.first().filter(|_| !is_advancing && self.cursor.waiting.is_none()) {
                self.cursor.waiting = Some(next);
                self.waiting_since = now;
            }
            self.publish();
            if !is_advancing || now >= self.saved_at + SAVE_INTERVAL {
                self.save().await?;
            }
            while !is_advancing && self.home.env.clock.monotonic() < now + delay && !self.is_skipped().await? {
                self.home.env.clock.sleep(POLL_INTERVAL).await;
                self.publish();
            }
        }
    }

    async fn step(&mut self, is_advancing: bool) -> Result<Step, RelayError> {
        // The search for a missing question can be long, so it is not repeated for a skipped answer.
        if self.skip().await? {
            return Ok(Step::Advanced);
        }
        let needs_fill = !is_advancing || self.answers.queue.is_empty();
        let filled = if needs_fill { self.answers.fill().await } else { Ok(false) };
        // After a restart, only `fill` finds the waiting answer.
        if self.skip().await? {
            return Ok(Step::Advanced);
        }
        let has_more_blocks = match filled {
            Ok(has_more) => has_more,
            Err(error) if self.answers.queue.is_empty() => return Ok(Step::Failed(error.into(), READ_BACKOFF)),
            // The answers in the queue do not depend on it, and it fails again once they are gone.
            Err(error) => {
                tracing::debug!("cannot read newer answers: {error}");
                false
            }
        };
        let destination = match self.destination.take() {
            Some(destination) => destination,
            None => match open(&self.plan, &self.home, self.types.as_ref()).await {
                Ok(destination) => destination,
                Err(failure) => return Ok(Step::Failed(failure, READ_BACKOFF)),
            },
        };
        let destination = self.destination.insert(destination);
        let outcomes = destination.deliver(&self.answers.queue).await;
        self.answers.release(|index| destination.has_verdict(index));
        Ok(match outcomes {
            Ok(_) if has_more_blocks && self.answers.queue.is_empty() => Step::Advanced,
            Ok(outcomes) if outcomes.is_empty() => Step::Idle,
            Ok(outcomes) => {
                self.pass(outcomes);
                Step::Advanced
            }
            // A mirror's answers have deadlines, and it limits its paid retries itself.
            Err(failure) if matches!(self.plan, Plan::Mirror(_)) => Step::Failed(failure, READ_BACKOFF),
            Err(failure) => Step::Failed(failure, DELIVERY_BACKOFF),
        })
    }

    fn pass(&mut self, outcomes: Vec<Outcome>) {
        for (answer, mut outcome) in self.answers.remove(outcomes.len()).into_iter().zip(outcomes) {
            if let Outcome::Refused(why) = &mut outcome {
                *why = printable(why);
                tracing::warn!(index = answer.index, tx = %answer.transaction, "giving up an answer: {why}");
            } else {
                tracing::debug!(index = answer.index, "delivered");
            }
            self.cursor.pass(answer, outcome);
        }
    }

    /// Gives up the waiting answer if the user has asked for that. Returns whether it did.
    async fn skip(&mut self) -> Result<bool, RelayError> {
        let Some(position) = self.cursor.waiting.as_ref().map(|waiting| waiting.position) else { return Ok(false) };
        if !self.is_skipped().await? {
            return Ok(false);
        }
        self.pass(vec![Outcome::Refused("skipped with `eigenshift relay skip`".to_owned())]);
        self.save().await?;
        self.on_disk(move |store| store.remove_skip(position)).await?;
        Ok(true)
    }

    /// Whether the user has asked to skip the first unfinished answer.
    async fn is_skipped(&mut self) -> Result<bool, RelayError> {
        let Some(position) = self.answers.first().map(|answer| answer.position) else { return Ok(false) };
        self.on_disk(move |store| store.has_skip(position)).await
    }

    async fn save(&mut self) -> Result<(), RelayError> {
        if self.cursor != self.saved {
            let cursor = self.cursor.clone();
            self.saved = self.on_disk(move |store| store.write(&cursor).map(|()| cursor)).await?;
        }
        self.saved_at = self.home.env.clock.monotonic();
        Ok(())
    }

    async fn on_disk<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Store) -> Result<T, RelayError> + Send + 'static,
    ) -> Result<T, RelayError> {
        let store = self.store.clone();
        self.pool.run(move || work(&store)).await.map_err(|why| disk_error(self.store.path(), why))?
    }

    fn publish(&self) {
        let waited = self.home.env.clock.monotonic().saturating_sub(self.waiting_since);
        self.figures.send_replace(Figures {
            delivered: self.cursor.delivered,
            refused: self.cursor.refused,
            failures: self.failures.into(),
            waiting_seconds: if self.cursor.waiting.is_some() { waited.as_secs() } else { 0 },
            next_block: self.cursor.next.block,
        });
    }
}

async fn open(plan: &Plan, home: &Home, types: &dyn Types) -> Result<Box<dyn Destination>, Failure> {
    match plan {
        Plan::Webhook(webhook) => Ok(Box::new(Webhook::open(&webhook.0, &webhook.1, home, types).await?)),
        Plan::Mirror(config) => Ok(Box::new(Mirror::open(config, home).await?)),
    }
}
