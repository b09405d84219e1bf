//! One deadline for the whole shutdown of `eigenshift run`: the process exits within ten seconds of the signal.
//!
//! A dedicated thread receives the signal and enforces the deadline, so both work while the node's runtime is blocked.

use std::io;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::real::termination;
use eigenshift_node::Node;
use tokio::sync::{oneshot, watch};

/// The time allowed for transferring leadership and draining open tasks. The rest of `SHUTDOWN_TIMEOUT` is for closing the databases.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);
/// The time after which the process exits, whatever it is doing. As with a crash, no acknowledged write is lost.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(9_500);
/// The time allowed for flushing the log line about a missed deadline.
const LAST_LINE_TIMEOUT: Duration = Duration::from_millis(300);

/// The two phases of a graceful shutdown. Either may hang: the first on peers, the second on the disk.
pub(crate) trait Stoppable {
    async fn drain(&self);
    async fn close(self);
}

impl Stoppable for Node {
    async fn drain(&self) {
        self.retire().await;
    }

    async fn close(self) {
        self.shutdown().await;
    }
}

pub(crate) struct Shutdown {
    has_begun: watch::Sender<bool>,
}

impl Shutdown {
    /// From now on, SIGINT and SIGTERM begin the shutdown instead of ending the process.
    pub(crate) async fn on_signal() -> io::Result<Self> {
        Self::start(termination(), SHUTDOWN_TIMEOUT, exit_now).await
    }

    /// Calls `expire` when `timeout` has passed since `signal` or [`Shutdown::begin`].
    async fn start(
        signal: impl Future<Output = ()> + Send + 'static,
        timeout: Duration,
        expire: impl FnOnce() + Send + 'static,
    ) -> io::Result<Self> {
        let has_begun = watch::Sender::new(false);
        let shutdown = Self { has_begun: has_begun.clone() };
        let (ready_sender, ready_receiver) = oneshot::channel::<io::Result<()>>();
        std::thread::Builder::new().name("shutdown".to_owned()).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = ready_sender.send(Err(error));
                    return;
                }
            };
            let requested = async {
                let _ = ready_sender.send(Ok(()));
                shutdown.begun().await;
            };
            runtime.block_on(async {
                tokio::select! {
                    // The first poll installs the signal handlers, so it must happen before `ready_sender` reports readiness.
                    biased;
                    () = signal => {}
                    () = requested => {}
                }
            });
            shutdown.begin();
            std::thread::sleep(timeout);
            expire();
        })?;
        // If `ready_sender` was dropped without a message, the signal had already arrived.
        ready_receiver.await.unwrap_or(Ok(()))?;
        Ok(Self { has_begun })
    }

    /// Starts the countdown without a signal. Does nothing if it is already running.
    pub(crate) fn begin(&self) {
        self.has_begun.send_replace(true);
    }

    /// Stops `node` within the deadline. If `is_graceful`, it first transfers leadership and drains its tasks, until
    /// `second_signal` arrives.
    pub(crate) async fn stop(
        &self,
        env: &Env,
        node: impl Stoppable,
        is_graceful: bool,
        second_signal: impl Future<Output = ()>,
    ) {
        self.begin();
        if is_graceful {
            tracing::info!("transferring leadership and draining tasks; a second signal stops the node immediately");
            tokio::select! {
                drain_result = env.timeout(DRAIN_TIMEOUT, node.drain()) => if drain_result.is_none() {
                    tracing::info!("draining timed out: the other members will take over once they detect that this node is down");
                },
                () = second_signal => {}
            }
        }
        tracing::info!("stopping");
        node.close().await;
    }

    /// Resolves once the countdown has started.
    pub(crate) async fn begun(&self) {
        let mut has_begun = self.has_begun.subscribe();
        // This cannot fail while `self` holds a sender.
        let _ = has_begun.wait_for(|has_begun| *has_begun).await;
    }
}

fn exit_now() {
    tracing::error!("the shutdown missed its deadline, exiting now: check the disk; the next start recovers the data");
    crate::logs::flush(LAST_LINE_TIMEOUT);
    std::process::exit(1);
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::{Arc, mpsc};

    use eigenshift_env::Clock;
    use futures::FutureExt;
    use futures::future::BoxFuture;
    use parking_lot::Mutex;

    use super::*;

    /// A clock that jumps to the end of each sleep.
    #[derive(Default)]
    struct JumpingClock(Mutex<Duration>);

    impl Clock for JumpingClock {
        fn unix_ms(&self) -> u64 {
            0
        }

        fn monotonic(&self) -> Duration {
            *self.0.lock()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.0.lock() += duration;
            ready(()).boxed()
        }
    }

    /// A node whose peers and disk never reply. It reports when it begins to close its files.
    struct StuckNode(mpsc::Sender<()>);

    impl Stoppable for StuckNode {
        async fn drain(&self) {
            pending::<()>().await;
        }

        async fn close(self) {
            self.0.send(()).unwrap();
            pending::<()>().await;
        }
    }

    #[tokio::test]
    async fn a_partitioned_node_closes_its_files_within_the_shutdown_deadline() {
        let clock = Arc::new(JumpingClock::default());
        let mut env = Env::real();
        env.clock = clock.clone();
        let (expire, expired) = mpsc::channel();
        let shutdown =
            Shutdown::start(pending::<()>(), Duration::ZERO, move || expire.send(()).unwrap()).await.unwrap();
        let (close, closing) = mpsc::channel();
        assert!(shutdown.stop(&env, StuckNode(close), true, pending::<()>()).now_or_never().is_none());
        assert!(closing.try_recv().is_ok(), "the node waits for its peers without a limit");
        let waited = clock.monotonic();
        assert!(!waited.is_zero() && waited < SHUTDOWN_TIMEOUT, "{waited:?}");
        expired.recv_timeout(Duration::from_secs(180)).unwrap();
    }

    #[tokio::test]
    async fn the_deadline_expires_while_the_runtime_is_blocked() {
        for by_signal in [true, false] {
            let (raise, signal) = oneshot::channel::<()>();
            let (expire, expired) = mpsc::channel();
            let signal = async move { signal.await.unwrap() };
            let shutdown = Shutdown::start(signal, Duration::ZERO, move || expire.send(()).unwrap()).await.unwrap();
            assert!(expired.try_recv().is_err());
            if by_signal {
                raise.send(()).unwrap();
            } else {
                shutdown.begin();
            }
            // This blocks the only thread of the test's runtime.
            expired.recv_timeout(Duration::from_secs(180)).unwrap();
            shutdown.begun().await;
        }
    }
}
