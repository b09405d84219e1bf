//! Joining, leaving and leadership transfer.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{AskError, MembershipError, TransferError};
use eigenshift_types::NodeId;
use futures::FutureExt;

use crate::cluster::{Cluster, ClusterOptions, TIMING, is_true, soon};

const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn a_node_joins_as_learner_and_becomes_a_voter() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let first = cluster.first().await;
    first.propose("early").await;
    let second = cluster.learner(2, &first).await;
    assert_eq!(second.commands(), ["early"]);
    assert!(!first.group.health().members[&NodeId(2)].voter);
    let again = first.group.add_learner(second.peer()).await;
    assert_eq!(again, Err(MembershipError::AlreadyMember(NodeId(2))));
    assert_eq!(
        second.group.add_learner(second.peer()).await,
        Err(MembershipError::NotLeader { leader: Some(NodeId(1)) })
    );
    assert_eq!(first.group.promote(NodeId(9)).await, Err(MembershipError::Unknown(NodeId(9))));

    first.promote(NodeId(2)).await;
    assert!(first.group.health().members[&NodeId(2)].voter);
    let last = first.propose("late").await;
    second.applied(last).await;
    // Both state machines have seen the same memberships, also the one with the old and the new voters together.
    let memberships = second.history.lock().memberships.clone();
    assert_eq!(memberships, first.history.lock().memberships.clone());
    assert_eq!(memberships.first().unwrap(), &(vec![1], vec![]));
    assert!(memberships.contains(&(vec![1], vec![2])));
    assert_eq!(memberships.last().unwrap(), &(vec![1, 2], vec![]));
}

#[tokio::test(start_paused = true)]
async fn a_refused_promotion_or_demotion_names_the_role_that_the_node_has() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let first = cluster.first().await;
    let _second = cluster.learner(2, &first).await;
    assert_eq!(first.group.promote(NodeId(1)).await, Err(MembershipError::AlreadyVoter(NodeId(1))));
    assert_eq!(first.group.demote(NodeId(2)).await, Err(MembershipError::AlreadyLearner(NodeId(2))));
    assert_eq!(first.group.demote(NodeId(9)).await, Err(MembershipError::Unknown(NodeId(9))));
}

#[tokio::test(start_paused = true)]
async fn a_learner_that_is_down_is_not_promoted() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let first = cluster.first().await;
    let second = cluster.learner(2, &first).await;
    let stopped = second.crash().await;
    let refused = first.group.promote(NodeId(2)).await;
    assert!(matches!(refused, Err(MembershipError::NotCaughtUp { node: NodeId(2), .. })), "{refused:?}");
    drop(stopped);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_to_the_chosen_voter_and_back() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    for round in 0..3 {
        first.group.transfer_leadership(NodeId(3)).await.unwrap();
        third.leads().await;
        third.group.propose(Bytes::from(format!("third {round}"))).await.unwrap();
        third.group.transfer_leadership(NodeId(1)).await.unwrap();
        first.leads().await;
        first.group.propose(Bytes::from(format!("first {round}"))).await.unwrap();
    }
    let last = second.propose("end").await;
    second.applied(last).await;
    assert_eq!(second.commands().len(), 7);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_only_to_live_voters() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    let learner = cluster.learner(4, &first).await;
    assert_eq!(first.group.transfer_leadership(learner.id).await, Err(TransferError::NotVoter(NodeId(4))));
    assert_eq!(first.group.transfer_leadership(NodeId(1)).await, Err(TransferError::NotVoter(NodeId(1))));
    assert_eq!(first.group.transfer_leadership(NodeId(77)).await, Err(TransferError::NotVoter(NodeId(77))));
    assert_eq!(second.group.transfer_leadership(NodeId(3)).await, Err(TransferError::NotLeader));

    let term = first.group.health().term;
    let _stopped = third.crash().await;
    let refused = first.group.transfer_leadership(NodeId(3)).await;
    assert!(matches!(refused, Err(TransferError::Unreachable { node: NodeId(3), .. })), "{refused:?}");
    // Nothing was tried: the first node still leads in the same term and takes proposals.
    first.group.propose(Bytes::from_static(b"still here")).await.unwrap();
    assert_eq!(first.group.health().term, term);
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_told_and_refused() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    let learner = cluster.learner(4, &first).await;
    first.group.on_ask(Arc::new(|from, kind, body| {
        async move { Ok(Bytes::from(format!("{from} {kind} {}", body.len()))) }.boxed()
    }));
    let answer = learner.group.ask(NodeId(1), "hello", Bytes::from_static(b"abc"), TIMEOUT).await.unwrap();
    assert_eq!(answer, "4 hello 3");

    first.group.remove(NodeId(4)).await.unwrap();
    let refused = learner.group.ask(NodeId(1), "hello", Bytes::new(), TIMEOUT).await;
    assert!(matches!(&refused, Err(AskError::Refused { code, .. }) if code == "removed"), "{refused:?}");
    is_true("telling the learner", learner.group.removed()).await;

    first.group.remove(NodeId(3)).await.unwrap();
    is_true("telling the voter", third.group.removed()).await;
    assert!(!*second.group.removed().borrow());

    // The others continue without them. The last voter cannot be removed.
    let last = second.propose("without").await;
    first.applied(last).await;
    first.group.remove(NodeId(2)).await.unwrap();
    assert_eq!(first.group.remove(NodeId(1)).await, Err(MembershipError::LastVoter(NodeId(1))));
    assert_eq!(first.group.remove(NodeId(2)).await, Err(MembershipError::Unknown(NodeId(2))));
}

#[tokio::test(start_paused = true)]
async fn an_offline_node_learns_of_its_removal_after_all_members_restart() {
    let cluster = Cluster::new(ClusterOptions { snapshot_every: 5, keep_logs: 2, ..ClusterOptions::simulated() });
    let [first, second, third] = cluster.three().await;
    let third = third.crash().await;
    // Leadership may move meanwhile.
    soon("the removal", async {
        loop {
            let leader = first.leadership("a leader", |seen| seen.leader.is_some()).await.leader;
            let leader = if leader == Some(NodeId(1)) { &first } else { &second };
            if let Ok(()) | Err(MembershipError::Unknown(_)) = leader.group.remove(NodeId(3)).await {
                return;
            }
            tokio::time::sleep(TIMING.heartbeat).await;
        }
    })
    .await;
    // The snapshot after the removal does not name the removed node.
    for number in 0..12 {
        first.propose(&number.to_string()).await;
    }
    let first = first.crash().await;
    let second = second.crash().await;
    let first = first.restart().await;
    let _second = second.restart().await;
    first.propose("later").await;
    let third = third.restart().await;
    is_true("telling the removed node", third.group.removed()).await;
}

/// A member that joined after the removal does not know the removed node's key. It must ask the others.
#[tokio::test(start_paused = true)]
async fn a_node_learns_of_its_removal_after_the_other_voters_rejoin() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    let third = third.crash().await;
    first.group.remove(NodeId(3)).await.unwrap();
    let _fourth = cluster.voter(4, &first).await;
    let second = second.crash().await;
    first.group.remove(NodeId(2)).await.unwrap();
    let _second = cluster.join_again(second, 5, &first).await;
    let third = third.restart().await;
    is_true("telling the removed node", third.group.removed()).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_leader_removes_itself_the_others_elect_a_new_one() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    first.group.remove(NodeId(1)).await.unwrap();
    is_true("knowing of its own removal", first.group.removed()).await;
    second.leadership("a new leader", |seen| seen.leader.is_some_and(|leader| leader != NodeId(1))).await;
    let last = third.propose("without the first").await;
    second.applied(last).await;
}

/// The node does not know the key of the new leader. It must ask the members that it knows.
#[tokio::test(start_paused = true)]
async fn a_node_that_was_away_accepts_a_leader_that_joined_since() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, third] = cluster.three().await;
    let stopped = third.crash().await;
    let fourth = cluster.voter(4, &first).await;
    first.group.transfer_leadership(NodeId(4)).await.unwrap();
    fourth.leads().await;
    let last = second.propose("while away").await;
    let third = stopped.restart().await;
    third.applied(last).await;
    assert!(third.group.peers().members().iter().any(|peer| peer.key == fourth.peer().key));
    soon("following", third.group.leadership().wait_for(|seen| seen.leader == Some(NodeId(4)))).await.unwrap();
}
