//! One member floods the others with requests and commands.

use std::sync::Arc;
use std::time::{Duration, Instant};

use eigenshift_consensus::AskError;
use eigenshift_engine::{AvsHandle, RequestKind};
use eigenshift_ledger::Command;
use eigenshift_testing::cluster::{Cluster, LONG_LIMIT, Plan, keep_leader};
use eigenshift_testing::targets;
use eigenshift_types::{B256, NodeId, Outcome};
use tokio::task::JoinSet;

/// A connection carries at most this many calls at once.
const STREAMS: usize = 64;
const TASKS: usize = 21;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gate_refuses_a_wrong_role_and_an_exhausted_budget_of_one_member_only() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(3) }).await;
    let node = |number: usize| cluster.handle(number).identity().node;
    let refusal = async |from: usize, kind: RequestKind| match cluster
        .handle(from)
        .group()
        .ask(node(2), kind.name(), "1".into(), LONG_LIMIT)
        .await
    {
        Err(AskError::Refused { message, .. }) => message,
        reply => reply.map(|_| String::new()).unwrap(),
    };
    assert!(refusal(1, RequestKind::ApproveRemoval).await.contains("only this node's leader"));
    assert!(refusal(0, RequestKind::ApproveRemoval).await.contains("still registered"));

    cluster.handle(2).group().fine(node(1), "probes", Duration::MAX);
    assert!(refusal(1, RequestKind::Reaches).await.contains("exceeds its budget for probes"));
    assert_eq!([refusal(0, RequestKind::Reaches).await, refusal(1, RequestKind::Head).await], ["", ""]);
    let index = cluster.request("after", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

async fn median_task(cluster: &Cluster, name: &str) -> Duration {
    let mut times = Vec::new();
    for number in 0..TASKS {
        let start = Instant::now();
        let index = cluster.request(&format!("{name}-{number}"), *b"x").await;
        assert_eq!(cluster.ended(index).await.1, Outcome::Done);
        times.push(start.elapsed());
    }
    times.sort();
    times[TASKS / 2]
}

/// Sends requests of these kinds, or else a command that the ledger always admits.
async fn flood(attacker: AvsHandle, victim: NodeId, kinds: Arc<[RequestKind]>, stream: usize) {
    for kind in kinds.iter().cycle().skip(stream) {
        drop(attacker.group().ask(victim, kind.name(), "1".into(), LONG_LIMIT).await);
    }
    loop {
        drop(attacker.propose(&Command::StateDigest { index: 1, digest: B256::ZERO }).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares durations: `cargo xtask bench timing`"]
async fn timing_a_task_takes_at_most_twice_as_long_while_a_member_floods() {
    let cluster = Cluster::start(Plan { settings: keep_leader, ..Plan::of(4) }).await;
    // A rotation would make the attacker the leader.
    let all: Vec<_> = RequestKind::ALL.iter().copied().filter(|kind| *kind != RequestKind::Rotate).collect();
    let floods = [("commands", vec![]), ("lookups", vec![RequestKind::ResponseRecord]), ("all requests", all)];
    for (name, kinds) in floods {
        let calm = median_task(&cluster, &format!("before {name}")).await;
        let mut streams = JoinSet::new();
        for stream in 0..3 * STREAMS {
            let victim = cluster.handle(stream % 3).identity().node;
            streams.spawn(flood(cluster.handle(3).clone(), victim, kinds.as_slice().into(), stream));
        }
        // This uses up the attacker's burst.
        median_task(&cluster, &format!("first {name}")).await;
        targets::report(&format!("a task during a flood of {name}"), median_task(&cluster, name).await, calm * 2);
        streams.shutdown().await;
    }
    cluster.end().await;
}
