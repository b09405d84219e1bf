//! Crashes, restarts and catching up.

use bytes::Bytes;
use eigenshift_consensus::{Error, MAX_COMMAND_BYTES, ProposeError, Role, TransferError};
use eigenshift_types::NodeId;

use crate::cluster::{Cluster, ClusterOptions, INVALID, NO_ELECTIONS, Node, soon};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_apply_the_same_commands_in_the_same_order() {
    let cluster = Cluster::new(ClusterOptions { timing: NO_ELECTIONS, ..ClusterOptions::default() });
    let [first, second, third] = cluster.three().await;
    for number in 1..=5 {
        let applied = first.group.propose(Bytes::from(format!("c{number}"))).await.unwrap();
        assert_eq!(applied.reply, number.to_string());
    }
    // A follower refuses a command, but can send it to the leader.
    let refused = second.group.propose(Bytes::from_static(b"no")).await.unwrap_err();
    assert_eq!(refused, ProposeError::NotLeader { leader: Some(NodeId(1)) });
    let applied = third.group.propose_at_leader(Bytes::from_static(b"c6")).await.unwrap();
    assert_eq!(applied.reply, "6");
    for node in [&first, &second, &third] {
        node.applied(applied.index).await;
        assert_eq!(node.commands(), ["c1", "c2", "c3", "c4", "c5", "c6"]);
    }
    assert!(first.group.confirm_leadership().await);
    assert!(!second.group.confirm_leadership().await);

    let large = Bytes::from(vec![0; MAX_COMMAND_BYTES + 1]);
    assert!(matches!(second.group.propose_at_leader(large).await, Err(ProposeError::TooLarge { .. })));
    let invalid = second.group.propose_at_leader(Bytes::from_static(INVALID)).await;
    assert!(matches!(invalid, Err(ProposeError::Invalid { .. })), "{invalid:?}");
    let largest = Bytes::from(vec![0; MAX_COMMAND_BYTES]);
    let applied = second.group.propose_at_leader(largest).await.unwrap();
    third.applied(applied.index).await;

    let health = first.group.health();
    assert_eq!((health.role, health.leader, health.members.len()), (Role::Leader, Some(NodeId(1)), 3));
    assert!(health.members.values().all(|member| member.voter));
    assert_eq!(second.group.health().role, Role::Follower);
}

/// The group uses clocks, files and sockets only through its environment.
#[tokio::test(start_paused = true)]
async fn a_group_runs_in_a_simulation() {
    let cluster = Cluster::new(ClusterOptions { snapshot_every: 5, keep_logs: 2, ..ClusterOptions::simulated() });
    let [first, second, third] = cluster.three().await;
    for number in 0..12 {
        third.propose(&number.to_string()).await;
    }
    first.group.transfer_leadership(NodeId(2)).await.unwrap();
    second.leads().await;
    let last = first.propose("last").await;
    third.applied(last).await;
    assert_eq!(third.commands().len(), 13);
    assert!(!cluster.directory.path().join("1").exists(), "something wrote to the real disk");
}

/// The second node hears the first one, but cannot reach it. So it never gets enough votes.
#[tokio::test(start_paused = true)]
async fn a_leader_whose_successor_cannot_win_leads_again() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let first = cluster.first_at(Some("https://127.0.0.1:1")).await;
    let second = cluster.voter(2, &first).await;
    first.propose("before").await;
    assert_eq!(first.group.transfer_leadership(NodeId(2)).await, Err(TransferError::TimedOut(NodeId(2))));
    first.leads().await;
    let last = first.propose("after").await;
    second.applied(last).await;
}

#[tokio::test(start_paused = true)]
async fn a_killed_leader_is_replaced_loses_nothing_and_catches_up_from_its_disk() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    for number in 0..5 {
        first.propose(&format!("before {number}")).await;
    }
    let term = first.group.health().term;
    let stopped = first.crash().await;
    let new = second
        .leadership("a new leader", |seen| seen.term > term && seen.leader.is_some_and(|id| id != NodeId(1)))
        .await;
    assert!([NodeId(2), NodeId(3)].contains(&new.leader.unwrap()));
    let leader = if new.leader == Some(NodeId(2)) { &second } else { &third };
    leader.leads().await;
    for number in 0..5 {
        second.propose(&format!("after {number}")).await;
    }
    let last = third.propose("last").await;

    let first = stopped.restart().await;
    for node in [&first, &second, &third] {
        node.applied(last).await;
        assert_eq!(node.commands(), leader.commands());
        assert_eq!(node.commands().len(), 11);
    }
    // The restarted node has read the members from its own log.
    assert_eq!(first.group.peers().members().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_cluster_survives_a_crash_and_is_bootstrapped_once() {
    let cluster = Cluster::new(ClusterOptions { snapshot_every: 8, keep_logs: 2, ..ClusterOptions::default() });
    let node = cluster.first().await;
    for number in 0..30 {
        node.propose(&number.to_string()).await;
    }
    let before = node.commands();
    let node = node.crash().await.restart().await;
    node.leads().await;
    assert_eq!(node.commands(), before);
    assert!(node.history.lock().restores > 0, "the snapshot was not used");
    assert!(matches!(node.group.bootstrap(node.peer()).await, Err(Error::AlreadyInitialized)));
    node.propose("more").await;
    assert_eq!(node.commands().len(), 31);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_far_behind_gets_a_snapshot_and_then_the_rest() {
    let cluster = Cluster::new(ClusterOptions { snapshot_every: 10, keep_logs: 2, ..ClusterOptions::default() });
    let first = cluster.first().await;
    // The snapshot is larger than one request.
    let text = "x".repeat(100_000);
    for number in 0..40 {
        first.propose(&format!("{number} {text}")).await;
    }
    // Snapshots are written in the background. The learner needs one only after the log is purged.
    soon("purging the log", async {
        while first.group.health().purged < Some(20) {
            first.propose("more").await;
        }
    })
    .await;
    let second = cluster.voter(2, &first).await;
    assert!(second.history.lock().restores > 0, "the learner got no snapshot");
    let last = second.propose("after").await;
    second.applied(last).await;
    assert_eq!(second.commands(), first.commands());

    // The installed snapshot is on the learner's disk.
    let second = second.crash().await.restart().await;
    second.applied(last).await;
    assert_eq!(second.commands(), first.commands());
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_nothing_is_confirmed() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    let stopped: Vec<_> = [second.crash().await, third.crash().await].into();
    assert!(!first.group.confirm_leadership().await);
    let proposed = first.group.propose(Bytes::from_static(b"alone")).await;
    assert!(matches!(proposed, Err(ProposeError::Uncertain | ProposeError::NotLeader { .. })), "{proposed:?}");
    let mut back: Vec<Node> = Vec::new();
    for node in stopped {
        back.push(node.restart().await);
    }
    let last = back[0].propose("together").await;
    first.applied(last).await;
    assert_eq!(first.commands().last().unwrap(), "together");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panic_of_the_state_machine_stops_the_group() {
    let cluster = Cluster::new(ClusterOptions::default());
    let node = cluster.first().await;
    node.propose("fine").await;
    assert_eq!(*node.group.stopped().borrow(), None);
    let proposed = node.group.propose(Bytes::from_static(b"panic")).await;
    assert!(matches!(proposed, Err(ProposeError::Stopped | ProposeError::Uncertain)), "{proposed:?}");
    let why = soon("stopping", node.group.stopped().wait_for(Option::is_some)).await.unwrap().clone().unwrap();
    assert!(why.contains("panicked"), "{why}");
    node.leadership("losing leadership", |seen| seen.leader.is_none() && !seen.ready).await;
    assert_eq!(node.group.propose(Bytes::from_static(b"late")).await, Err(ProposeError::Stopped));
}
