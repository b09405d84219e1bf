//! One deadline for the whole shutdown of `eigenshift run`: the process is gone ten seconds after the signal.
//!
//! A thread of its own receives the signal and enforces the deadline, so both work while the node's runtime is blocked.

use std::io;
use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_env::real::termination;
use eigenshift_node::Node;
use tokio::sync::{oneshot, watch};

/// The time for leadership transfers and open tasks. The rest is for closing the databases.
const RETIRE_TIMEOUT: Duration = Duration::from_secs(7);
/// The time after which the process exits, whatever it is doing. Like a crash, this loses nothing that was acknowledged.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(9_500);
/// The time for the log line that says so.
const LAST_LINE_TIMEOUT: Duration = Duration::from_millis(300);

/// The two steps in which a node stops. Either may hang: the first on peers, the second on the disk.
pub(crate) trait Stoppable {
    async fn hand_over(&self);
    async fn close(self);
}

impl Stoppable for Node {
    async fn hand_over(&self) {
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
        let (report, started) = oneshot::channel::<io::Result<()>>();
        std::thread::Builder::new().name("shutdown".to_owned()).spawn(move || {
            let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime,
                Err(error) => {
                    let _ = report.send(Err(error));
                    return;
                }
            };
            let requested = async {
                let _ = report.send(Ok(()));
                shutdown.begun().await;
            };
            runtime.block_on(async {
                tokio::select! {
                    // The first poll installs the signal handlers, so it must precede the report.
                    biased;
                    () = signal => {}
                    () = requested => {}
                }
            });
            shutdown.begin();
            std::thread::sleep(timeout);
            expire();
        })?;
        // No report means that the signal was there at once.
        started.await.unwrap_or(Ok(()))?;
        Ok(Self { has_begun })
    }

    /// Starts the countdown without a signal. Does nothing if it runs already.
    pub(crate) fn begin(&self) {
        self.has_begun.send_replace(true);
    }

    /// Stops `node` under the deadline. With `hands_over`, it first passes its duties on, unless `second_signal` comes.
    pub(crate) async fn stop(
        &self,
        env: &Env,
        node: impl Stoppable,
        hands_over: bool,
        second_signal: impl Future<Output = ()>,
    ) {
        self.begin();
        if hands_over {
            tracing::info!(
                "handing leadership over and ending this node's tasks; a second signal stops the node at once"
            );
            tokio::select! {
                retired = env.timeout(RETIRE_TIMEOUT, node.hand_over()) => if retired.is_none() {
                    tracing::info!("no time is left for that: the other members take over when they miss this node");
                },
                () = second_signal => {}
            }
        }
        tracing::info!("stopping");
        node.close().await;
    }

    /// Returns when the countdown runs.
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
        async fn hand_over(&self) {
            pending::<()>().await;
        }

        async fn close(self) {
            self.0.send(()).unwrap();
            pending::<()>().await;
        }
    }

    #[tokio::test]
    async fn a_node_that_is_cut_off_closes_its_files_before_the_deadline_which_also_covers_that() {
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
