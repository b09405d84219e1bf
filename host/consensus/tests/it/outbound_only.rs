//! Members without a listener.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_consensus::{AskError, MembershipError, PeerBook};
use futures::FutureExt;

use crate::cluster::{Cluster, ClusterOptions, NO_LISTENER, Node, is_true};

const TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::test(start_paused = true)]
async fn an_outbound_only_member_follows_the_next_leader_and_gets_no_vote() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, _third] = cluster.three().await;
    let hidden = cluster.outbound_only(4, &first).await;
    assert!(matches!(first.group.promote(hidden.id).await, Err(MembershipError::Invalid(_))));
    let _crashed = first.crash().await;
    hidden.applied(second.propose("under the next leader").await).await;
    second.applied(hidden.propose("its own").await).await;
}

#[tokio::test(start_paused = true)]
async fn voters_can_call_an_outbound_only_member_but_learners_cannot() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, second, _third] = cluster.three().await;
    let learner = cluster.learner(4, &first).await;
    let hidden = cluster.outbound_only(5, &first).await;
    hidden.group.on_ask(Arc::new(|_, _, body| async move { Ok(body) }.boxed()));
    // Time to drop the connections that it has opened before it knew the voters.
    tokio::time::sleep(TIMEOUT).await;
    assert_eq!(second.group.ask(hidden.id, "echo", Bytes::from_static(b"hello"), TIMEOUT).await.unwrap(), "hello");
    let refused = learner.group.ask(hidden.id, "echo", Bytes::new(), TIMEOUT).await;
    assert!(matches!(&refused, Err(AskError::Unreachable { why, .. }) if why.contains("outbound-only")), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn a_returning_outbound_only_member_catches_up_from_a_newly_joined_leader() {
    let cluster = Cluster::new(ClusterOptions { snapshot_every: 10, keep_logs: 2, ..ClusterOptions::simulated() });
    let [first, _second, _third] = cluster.three().await;
    let away = cluster.outbound_only(4, &first).await.crash().await;
    let newcomer = cluster.voter(5, &first).await;
    for number in 0..40 {
        first.propose(&format!("command {number}")).await;
    }
    first.group.transfer_leadership(newcomer.id).await.unwrap();
    newcomer.leads().await;
    let last = newcomer.propose("last").await;
    let hidden = away.restart().await;
    hidden.applied(last).await;
    assert_eq!(hidden.commands(), newcomer.commands());
    assert!(hidden.history.lock().restores > 0);
}

#[tokio::test(start_paused = true)]
async fn an_outbound_only_member_learns_that_it_was_removed_while_it_was_away() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let [first, _second, _third] = cluster.three().await;
    let hidden = cluster.outbound_only(4, &first).await;
    let id = hidden.id;
    let away = hidden.crash().await;
    first.group.remove(id).await.unwrap();
    let hidden = away.restart().await;
    is_true("the removal is known", hidden.group.removed()).await;
}

#[tokio::test(start_paused = true)]
async fn an_intruder_that_impersonates_an_outbound_only_member_gets_nothing() {
    let cluster = Cluster::new(ClusterOptions::simulated());
    let first = cluster.first().await;
    let _away = cluster.outbound_only(2, &first).await.crash().await;
    let book = PeerBook::default();
    book.set(0, vec![first.peer()]);
    let intruder =
        Node::start(&cluster.options, 2, 99, NO_LISTENER, &cluster.directory.path().join("stranger"), book).await;
    first.propose("for members only").await;
    tokio::time::sleep(TIMEOUT).await;
    assert!(!intruder.group.hears_leader() && intruder.commands().is_empty());
}
