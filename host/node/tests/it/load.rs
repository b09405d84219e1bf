//! Under load, commands and responses travel in groups, and the admin listener limits task requests.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{AskError, Refusal};
use eigenshift_engine::{Ack, Triggered};
use eigenshift_env::Clock;
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::settings::Mode;
use eigenshift_node::identity;
use eigenshift_testing::cluster::{Cluster, EXPIRY, LONG_LIMIT, Plan, logic, within, within_long};
use eigenshift_testing::wait::Wait;
use eigenshift_types::{Bytes, NodeId, Outcome, ResponseEnvelope, TaskIndex, frame};
use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all, pending};
use tokio::sync::watch;

use crate::costs::admin_get;
use crate::http::ask;
use crate::responses::Sender;

const VALID_REQUESTS: usize = 40;
const MAX_REQUEST_BYTES: u32 = 64;
const MAX_GROUP_RESPONSES: usize = 64;
const MAX_TASK_REQUESTS: usize = 256;

/// No other timer of a node has this length.
const TASK_WAIT: Duration = Duration::from_secs(19);

/// Many tasks may be open, and each keeps its aggregator.
fn concurrent(operators: usize) -> Plan {
    Plan {
        settings: |settings| {
            settings.rotation.mode = Mode::Assignment;
            settings.max_open_tasks = 64;
            settings.max_request_bytes = MAX_REQUEST_BYTES;
        },
        timeouts: |timeouts| timeouts.idle_after = EXPIRY,
        ..Plan::of(operators)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_share_log_entries_and_an_invalid_one_fails_alone() {
    let cluster = Cluster::start(concurrent(2)).await;
    let leader = cluster.handle(cluster.leader().await);

    // Each key is also its request's payload.
    let mut keys: Vec<String> = (0..VALID_REQUESTS).map(|number| format!("task-{number}")).collect();
    let oversized = "x".repeat(MAX_REQUEST_BYTES as usize + 1);
    keys.insert(VALID_REQUESTS / 2, oversized.clone());
    let requests = keys.iter().map(|key| leader.request_task(key.clone(), Bytes::copy_from_slice(key.as_bytes())));
    let replies = within_long("the requests", join_all(requests)).await;

    let mut entries = BTreeSet::new();
    for (key, reply) in keys.into_iter().zip(replies) {
        if key == oversized {
            assert_eq!(reply.unwrap_err().code(), "invalid-trigger");
            continue;
        }
        let Ok(Triggered::Task { index }) = reply else { panic!("{key}: {reply:?}") };
        let (task, outcome) = cluster.ended(index).await;
        assert_eq!(outcome, Outcome::Done, "{key}");
        assert_eq!(task.certificates[&logic::key()].payload, logic::payload(index, 0, key.as_bytes()));
        assert_eq!(task.trigger, TriggerId::Request { key });
        entries.insert(task.created_at);
    }
    assert_eq!(leader.read(|state| state.tasks.len()), VALID_REQUESTS);
    cluster.end().await;
    assert!(entries.len() < VALID_REQUESTS, "no tasks share a log entry");
}

/// Sends a group of responses as operator 1. Returns `counted`, `parked` or the refusal's code for each.
async fn send_group(cluster: &Cluster, to: NodeId, envelopes: Vec<ResponseEnvelope>) -> Result<Vec<String>, AskError> {
    let body = frame::canonical(&envelopes);
    let reply = cluster.handle(1).group().ask(to, "responses", body.into(), LONG_LIMIT).await?;
    let acks: Vec<Result<Ack, Refusal>> = frame::from_canonical(&reply).unwrap();
    let verdicts = acks.into_iter().map(|ack| match ack {
        Ok(Ack { counted: true, .. }) => "counted".to_owned(),
        Ok(_) => "parked".to_owned(),
        Err(refusal) => refusal.code,
    });
    Ok(verdicts.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grouped_responses_are_refused_one_by_one_unless_the_group_is_too_large() {
    let cluster = Cluster::start(concurrent(3)).await;
    let aggregator = cluster.handle(0);
    let to = aggregator.identity().node;
    let [member, other] = [1, 2].map(|number| Sender::of(&cluster, number));
    cluster.hold_answers();
    // The operators take turns, so three of these tasks go to the aggregator.
    let mut tasks: Vec<TaskIndex> = Vec::new();
    for number in 0..9 {
        tasks.push(cluster.request(&format!("task-{number}"), *b"task").await);
    }
    tasks.retain(|index| aggregator.read(|state| state.tasks[index].aggregator == to));
    // Until the aggregator has opened a task, it parks responses unverified. Two of three responses certify nothing.
    for &task in &tasks {
        let counted = async || aggregator.receive(other.valid(task, b"task")).await.ok().filter(|ack| ack.counted);
        Wait::STEP.until_async("the aggregator opens the task", counted).await.unwrap();
    }

    let missigned = member.with(tasks[1], |envelope| envelope.signature = other.valid(tasks[1], b"task").signature);
    let impersonating = member.with(tasks[0], |envelope| *envelope = other.valid(tasks[0], b"task"));
    let mixed =
        vec![member.valid(tasks[0], b"task"), missigned, impersonating.clone(), member.valid(tasks[2], b"task")];
    let verdicts = send_group(&cluster, to, mixed).await.unwrap();
    assert_eq!(verdicts, ["counted", "incorrect-signature", "bad-envelope", "counted"]);

    let mut group = vec![member.valid(tasks[0], b"task"); MAX_GROUP_RESPONSES];
    assert_eq!(send_group(&cluster, to, group.clone()).await.unwrap(), ["counted"; MAX_GROUP_RESPONSES]);
    group.insert(0, impersonating);
    let refused = send_group(&cluster, to, group).await;
    assert!(matches!(&refused, Err(AskError::Refused { code, .. }) if code == "too-large"), "{refused:?}");
    assert_eq!(aggregator.counters().get("response-refused", "bad-envelope"), 1, "a refused group is not examined");

    cluster.release_answers();
    for task in tasks {
        assert_eq!(cluster.ended(task).await.1, Outcome::Done);
    }
    cluster.end().await;
}

/// Counts the timeouts of length [`TASK_WAIT`], and never ends them.
struct EndlessWaits {
    real: Arc<dyn Clock>,
    started: watch::Sender<usize>,
}

impl EndlessWaits {
    async fn until_started(&self, count: usize) {
        let mut started = self.started.subscribe();
        within("requests wait", started.wait_for(|started| *started >= count)).await.unwrap();
    }
}

impl Clock for EndlessWaits {
    fn unix_ms(&self) -> u64 {
        self.real.unix_ms()
    }

    fn monotonic(&self) -> Duration {
        self.real.monotonic()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        if duration != TASK_WAIT {
            return self.real.sleep(duration);
        }
        self.started.send_modify(|started| *started += 1);
        pending().boxed()
    }
}

/// Needs about 450 file descriptors. `Env::real` raises the soft limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_too_many_task_requests_wait_only_further_ones_are_refused() {
    let mut cluster = Cluster::prepare(&Plan { admin: true, ..concurrent(1) }).await;
    let clock = Arc::new(EndlessWaits { real: Arc::clone(&cluster.env.clock), started: watch::Sender::new(0) });
    cluster.operators[0].clock = Some(Arc::clone(&clock) as _);
    cluster.run(0, cluster.native(0)).await;
    cluster.leader().await;
    cluster.hold_answers();
    // All waiting requests repeat this key, so they cost only one task.
    cluster.request("held", [1]).await;

    let admin = format!("http://{}", cluster.node(0).admin_addr().unwrap());
    let token = identity::admin_token(&cluster.env, &cluster.operators[0].directory).unwrap().to_string();
    let bearer = format!("Bearer {token}");
    let request = async |key: &str, route: &str| {
        let headers = [("authorization", bearer.as_str()), ("idempotency-key", key)];
        ask(&cluster.env, &admin, "POST", &cluster.path(route), &headers, br#"{"payload":"0x01"}"#).await
    };
    let waiting = (0..MAX_TASK_REQUESTS).map(async |number: usize| {
        // Connecting all at once could overflow the listener's backlog.
        clock.until_started(number.saturating_sub(32)).await;
        request("held", &format!("tasks?wait={}", TASK_WAIT.as_secs())).await
    });
    let at_the_limit = async {
        clock.until_started(MAX_TASK_REQUESTS).await;
        assert_eq!(request("further", "tasks").await.refusal(), (503, "too-many-task-requests".to_owned()));
        admin_get(&cluster, "/v1/avs").await;
        cluster.release_answers();
    };
    let (replies, ()) = join(join_all(waiting), at_the_limit).await;
    for reply in replies {
        assert_eq!(reply.status, 200, "{reply:?}");
    }
    assert_eq!(cluster.handle(0).read(|state| state.tasks.len()), 1);

    let retried = request("further", "tasks").await;
    assert_eq!((retried.status, retried.body["outcome"].as_str()), (200, Some("task")), "{retried:?}");
    cluster.end().await;
}
