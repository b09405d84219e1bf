//! The time limit of a node that retires covers its leadership transfers.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::Clock;
use eigenshift_testing::cluster::{Cluster, Plan, keep_leader, until};
use futures::FutureExt;
use futures::future::{BoxFuture, ready};

/// No other time limit of a node has this length.
const RETIRE_TIMEOUT: Duration = Duration::from_millis(10_003);

/// A clock on which [`RETIRE_TIMEOUT`] is over at once, so before any peer can reply.
struct Hasty(Arc<dyn Clock>);

impl Clock for Hasty {
    fn unix_ms(&self) -> u64 {
        self.0.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration == RETIRE_TIMEOUT { ready(()).boxed() } else { self.0.sleep(duration) }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retiring_leader_waits_for_no_peer_beyond_its_limit() {
    let mut cluster = Cluster::prepare(&Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let clock: Arc<dyn Clock> = Arc::new(Hasty(Arc::clone(&cluster.env.clock)));
    for number in 0..3 {
        cluster.operators[number].clock = Some(Arc::clone(&clock));
        let logic = cluster.native(number);
        cluster.run(number, logic).await;
    }
    cluster.wait_voters(3).await;
    let leader = cluster.handle(cluster.leader().await).clone();
    until("a successor", || !leader.group().successors().is_empty()).await;
    assert!(leader.retire(RETIRE_TIMEOUT).now_or_never().is_some(), "the transfer outlasts the limit");
    drop(leader);
    cluster.end().await;
}
