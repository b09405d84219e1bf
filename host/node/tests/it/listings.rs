//! Listings of the shared map have a throttle of their own.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_api::avss::AvsState;
use eigenshift_api::{Avss, public};
use eigenshift_env::http::serve;
use eigenshift_env::{Clock, Env, Pool};
use eigenshift_testing::cluster::{Cluster, Plan, within};
use eigenshift_types::Outcome;
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio_util::sync::CancellationToken;

use crate::http::{ask, exchange};

/// Its first sleep lasts until the token is cancelled.
struct LongFirstSleep {
    real: Arc<dyn Clock>,
    end: Mutex<Option<CancellationToken>>,
}

impl Clock for LongFirstSleep {
    fn unix_ms(&self) -> u64 {
        self.real.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        self.end.lock().take().map_or_else(|| self.real.sleep(duration), |end| end.cancelled_owned().boxed())
    }
}

/// The first listing keeps its turn, as a client that pages in a loop does at worst. The turn does not depend on a map, so the
/// AVS has none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_pages_in_a_loop_delays_no_task_metric_status_or_proof() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let env = &cluster.env;
    let end_of_turn = CancellationToken::new();
    let clock = LongFirstSleep { real: Arc::clone(&env.clock), end: Mutex::new(Some(end_of_turn.clone())) };
    let avss = Avss::default();
    avss.set(&cluster.service.avs, AvsState::Running(cluster.handle(0).clone()));
    let router =
        public::router(Env { clock: Arc::new(clock), ..env.clone() }, avss, cluster.directory.path(), Pool::inline());
    let listener = env.net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let address = listener.local_addr().to_string();
    let url = format!("http://{address}");
    let stop = CancellationToken::new();
    let serving = tokio::spawn(serve::serve(env.clone(), listener, router, stop.clone()));

    let listing = cluster.path("state");
    let no_map = (404, "no-shared-state".to_owned());
    assert_eq!(ask(env, &url, "GET", &listing, &[], b"").await.refusal(), no_map);
    let mut next_page = env.net.connect(&address).await.unwrap();
    let request = format!("GET {listing} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    next_page.write_all(request.as_bytes()).await.unwrap();

    let task = cluster.request("task", [1]).await;
    assert_eq!(cluster.ended(task).await.1, Outcome::Done);
    for path in ["/metrics".to_owned(), cluster.path("status"), cluster.path("tasks")] {
        assert_eq!(exchange(env, &url, "GET", &path, &[], b"").await.0, 200, "{path}");
    }
    assert_eq!(ask(env, &url, "GET", &cluster.path("state/0x01"), &[], b"").await.refusal(), no_map);

    assert!(next_page.read_u8().now_or_never().is_none(), "listings are not throttled");
    end_of_turn.cancel();
    let mut reply = String::new();
    within("the next page", next_page.read_to_string(&mut reply)).await.unwrap();
    assert!(reply.contains("no-shared-state"), "{reply}");
    drop(next_page);
    stop.cancel();
    serving.await.unwrap();
    cluster.end().await;
}
