//! Polls an endpoint for new blocks, and compares the heads of several endpoints.

use std::sync::{Arc, Weak};
use std::time::Duration;

use alloy::network::Ethereum;
use alloy::providers::RootProvider;
use eigenshift_env::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Connection;
use super::blocks::fetch_head;
use super::rest::Pauses;
use super::rhythm::Rhythm;

/// How often the newest blocks of several endpoints are compared.
const COMPARE_INTERVAL: Duration = Duration::from_secs(60);

/// Grace period before a block counts as late, on top of 1.5 times the average block time.
const LATE_BLOCK_GRACE: Duration = Duration::from_secs(2);

/// No reorg is this deep. If an endpoint's head moves back by this many blocks, the endpoint may now serve a different chain.
const MAX_REORG_DEPTH: u64 = 64;

/// Tracks the time between blocks.
struct BlockTimes {
    /// When the latest block arrived (monotonic).
    newest: Duration,
    /// Moving average of the time between two blocks.
    average: Duration,
    /// By how much an idle connection delays its next poll. That time says nothing about the chain.
    rest: Duration,
}

impl BlockTimes {
    fn record(&mut self, now: Duration) {
        let last = now.saturating_sub(self.newest).saturating_sub(self.rest);
        self.average = if self.average.is_zero() { last } else { (self.average * 3 + last) / 4 };
        self.newest = now;
    }

    /// How late the next block is.
    fn overdue(&self, now: Duration) -> Duration {
        now.saturating_sub(self.newest).saturating_sub(self.average * 3 / 2 + self.rest + LATE_BLOCK_GRACE)
    }
}

/// Polls the latest block at the chain's rhythm, and whenever `poll_now` is notified, until the connection is dropped.
pub(super) async fn run(
    connection: Weak<Connection>,
    provider: RootProvider<Ethereum>,
    poll_now: Arc<Notify>,
    clock: Arc<dyn Clock>,
    interval: Duration,
) {
    let block_times =
        Mutex::new(BlockTimes { newest: clock.monotonic(), average: Duration::ZERO, rest: Duration::ZERO });
    // Run both concurrently: the comparison waits for the slowest endpoint.
    tokio::select! {
        () = poll(&connection, &provider, &poll_now, &block_times, clock.as_ref(), interval) => {}
        () = compare(&connection, &block_times, clock.as_ref(), interval) => {}
    }
}

async fn compare(
    connection: &Weak<Connection>,
    block_times: &Mutex<BlockTimes>,
    clock: &dyn Clock,
    interval: Duration,
) {
    let mut compared_at = None;
    while let Some(transport) = connection.upgrade().map(|connection| connection.transport.clone()) {
        let now = clock.monotonic();
        // Back off: the longer no block arrives, the less a comparison is likely to help.
        let overdue = block_times.lock().overdue(now);
        let delay = if overdue.is_zero() { COMPARE_INTERVAL } else { overdue.min(COMPARE_INTERVAL) };
        if transport.failover().is_probe_due() || compared_at.is_none_or(|at| now.saturating_sub(at) >= delay) {
            compared_at = Some(now);
            transport.failover().compare_heads(!overdue.is_zero()).await;
        }
        drop(transport);
        clock.sleep(interval).await;
    }
}

async fn poll(
    connection: &Weak<Connection>,
    provider: &RootProvider<Ethereum>,
    poll_now: &Notify,
    block_times: &Mutex<BlockTimes>,
    clock: &dyn Clock,
    interval: Duration,
) {
    let mut rhythm = Rhythm::new(interval);
    let mut pauses = Pauses::default();
    let mut pause: Option<Duration> = None;
    let mut delay = interval;
    let mut last = connection.upgrade().map(|connection| connection.head().header);
    loop {
        tokio::select! {
            biased;
            () = poll_now.notified() => {}
            () = clock.sleep(delay) => {}
        }
        let Some(began) = connection.upgrade().map(|connection| connection.stamp()) else { return };
        let polled_at = clock.monotonic();
        // If a pause ends early, silence counts from now.
        if let Some(connection) = pause.and_then(|_| connection.upgrade()) {
            let mut view = connection.view.lock();
            view.poll_due_at = view.poll_due_at.min(polled_at);
        }
        let reply = fetch_head(provider).await;
        let Some(connection) = connection.upgrade() else { return };
        let now = clock.monotonic();
        match reply {
            Ok(head) => {
                let header = head.header;
                if header.block.number.saturating_add(MAX_REORG_DEPTH) < connection.height() {
                    connection.transport.failover().recheck_chain_id();
                }
                if last.replace(header) != Some(header) {
                    block_times.lock().record(now);
                }
                rhythm.record(header.block.number, header.timestamp, polled_at);
                pauses.record(header.block.number, now);
                // Whoever waits for this poll must find its head.
                connection.adopt(head, began);
                pause = connection.begin_pause(&pauses, now);
                if pause.is_some() {
                    // Polls that skip blocks cannot keep the phase.
                    rhythm = Rhythm::new(interval);
                }
                delay = pause.unwrap_or_else(|| rhythm.delay(now));
                let mut view = connection.view.lock();
                view.poll_due_at = now.saturating_add(delay);
                view.period = rhythm.period();
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the newest block");
                delay = interval;
                if pause.take().is_some() {
                    connection.view.lock().invalidate();
                }
                connection.rest.send_replace(None);
                let mut view = connection.view.lock();
                view.poll_due_at = view.poll_due_at.min(polled_at);
            }
        }
        block_times.lock().rest = pause.unwrap_or_default().saturating_sub(interval);
    }
}
