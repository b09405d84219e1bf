//! Ask an endpoint for new blocks, and compare several endpoints.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use alloy::network::Ethereum;
use alloy::providers::RootProvider;
use eigenshift_env::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Connection, millis, newest_header};
use crate::Header;

/// How often the newest blocks of several endpoints are compared.
const COMPARE_EVERY: Duration = Duration::from_secs(60);

/// How long a block may be late, besides half of the usual time between two.
const LATE: Duration = Duration::from_secs(2);

/// No reorganisation replaces so many blocks. An endpoint whose newest block is so much older may serve another chain now.
const FAR_BACK: u64 = 64;

/// How often new blocks come.
struct Rhythm {
    /// When the newest one came (monotonic).
    newest: Duration,
    /// Time between two blocks, as it usually is.
    usual: Duration,
}

impl Rhythm {
    fn heard(&mut self, now: Duration) {
        let last = now.saturating_sub(self.newest);
        self.usual = if self.usual.is_zero() { last } else { (self.usual * 3 + last) / 4 };
        self.newest = now;
    }

    /// How late the next block is.
    fn late(&self, now: Duration) -> Duration {
        now.saturating_sub(self.newest).saturating_sub(self.usual * 3 / 2 + LATE)
    }
}

/// Asks for the newest block once per interval, until the connection is dropped.
pub(super) async fn run(
    connection: Weak<Connection>,
    provider: RootProvider<Ethereum>,
    heads: watch::Sender<Header>,
    clock: Arc<dyn Clock>,
    interval: Duration,
) {
    let rhythm = Mutex::new(Rhythm { newest: clock.monotonic(), usual: Duration::ZERO });
    // Side by side: the comparison waits for the slowest endpoint.
    tokio::select! {
        () = poll(&connection, &provider, &heads, &rhythm, clock.as_ref(), interval) => {}
        () = compare(&connection, &rhythm, clock.as_ref(), interval) => {}
    }
}

async fn compare(connection: &Weak<Connection>, rhythm: &Mutex<Rhythm>, clock: &dyn Clock, interval: Duration) {
    let mut compared_at = None;
    while let Some(transport) = connection.upgrade().map(|connection| connection.transport.clone()) {
        let now = clock.monotonic();
        // The longer no block comes, the less often a comparison is worth it.
        let late = rhythm.lock().late(now);
        let pause = if late.is_zero() { COMPARE_EVERY } else { late.min(COMPARE_EVERY) };
        if transport.failover().is_probe_due() || compared_at.is_none_or(|at| now.saturating_sub(at) >= pause) {
            compared_at = Some(now);
            transport.failover().compare_heads(!late.is_zero()).await;
        }
        drop(transport);
        clock.sleep(interval).await;
    }
}

async fn poll(
    connection: &Weak<Connection>,
    provider: &RootProvider<Ethereum>,
    heads: &watch::Sender<Header>,
    rhythm: &Mutex<Rhythm>,
    clock: &dyn Clock,
    interval: Duration,
) {
    loop {
        clock.sleep(interval).await;
        if connection.strong_count() == 0 {
            return;
        }
        match newest_header(provider).await {
            Ok(head) => {
                let is_far_back = head.block.number.saturating_add(FAR_BACK) < heads.borrow().block.number;
                if let Some(connection) = connection.upgrade() {
                    if is_far_back {
                        connection.transport.failover().doubt_chain();
                    }
                    connection.headers.add(head);
                    connection.answered_at.store(millis(clock.monotonic()), Ordering::Relaxed);
                }
                if heads.send_if_modified(|last| std::mem::replace(last, head) != head) {
                    rhythm.lock().heard(clock.monotonic());
                }
            }
            Err(error) => tracing::debug!(%error, "cannot read the newest block"),
        }
    }
}
