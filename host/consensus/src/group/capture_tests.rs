//! No member stops or captures a group with learners, and the rules against that refuse nothing honest.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::sim::{Dice, World};
use eigenshift_types::NodeId;
use tokio::time::{sleep, timeout};

use super::byzantine::{Attacker, Forgery, voted_for, voter_sets};
use super::tests::{LATENCY, MIN_ABSENCE, TIMING, Told, refusal, start};
use super::*;
use crate::error::MembershipError;
use crate::record::{LogIdRecord, MembershipRecord, VoteRecord};
use crate::transport::rpc::VoteCall;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Node 1 leads, and the first nodes vote.
struct Cluster {
    world: World,
    told: Told,
    nodes: Vec<(Group, Peer)>,
}

impl Cluster {
    /// A leader that `is_unchecked` proposes changes without asking the voters.
    async fn start(voters: u64, members: u8, is_unchecked: bool) -> Self {
        let world = World::steady(LATENCY);
        let told = Told::default();
        let mut nodes = Vec::new();
        for node in 1..=members {
            nodes.push(
                start(node, &world, &if node == 1 && is_unchecked { told.unchecked() } else { told.clone() }).await,
            );
        }
        let cluster = Self { world, told, nodes };
        cluster.limit_voters(voters as usize);
        cluster.node(1).bootstrap(cluster.nodes[0].1.clone()).await.unwrap();
        cluster.commit(1).await;
        for (group, peer) in &cluster.nodes[1..] {
            group.peers().set(0, cluster.peers());
            cluster.node(1).add_learner(peer.clone()).await.unwrap();
        }
        for node in 2..=voters {
            cluster.promote(node).await;
        }
        // The voters reach each other.
        sleep(Duration::from_secs(6)).await;
        cluster
    }

    fn node(&self, node: u64) -> &Group {
        &self.nodes[node as usize - 1].0
    }

    fn peers(&self) -> Vec<Peer> {
        self.nodes.iter().map(|(_, peer)| peer.clone()).collect()
    }

    fn limit_voters(&self, max_voters: usize) {
        self.told.approve(self.peers(), max_voters);
    }

    fn isolate(&self, node: u64, is_cut: bool) {
        for other in (1..=self.nodes.len() as u64).filter(|other| *other != node) {
            self.world.cut(node, other, is_cut);
            self.world.cut(other, node, is_cut);
        }
    }

    async fn promote(&self, node: u64) {
        retry(async || self.node(1).promote(NodeId(node)).await.ok()).await;
    }

    /// Waits until a node has applied a new command.
    async fn commit(&self, node: u64) {
        let group = self.node(node);
        let applied = retry(async || group.propose_at_leader(Bytes::from_static(b"command")).await.ok()).await;
        retry(async || (*group.applied_index().borrow() >= Some(applied.index)).then_some(())).await;
    }

    /// Waits until a node has a snapshot of everything that it has applied, and has purged those entries.
    async fn compact(&self, node: u64) {
        let group = self.node(node);
        let applied = group.applied_index().borrow().unwrap();
        let purge = async || {
            group.snapshot_now().await.unwrap();
            group.0.raft.trigger().purge_log(applied).await.unwrap();
            (group.health().purged >= Some(applied)).then_some(())
        };
        retry(purge).await;
    }

    /// Three voters and a learner, whose promotion node 3 has missed. It reaches all but the leader, and the promotion now exceeds
    /// `max-voters`.
    async fn with_missed_promotion() -> Self {
        let cluster = Self::start(3, 4, false).await;
        cluster.world.cut(1, 3, true);
        cluster.world.cut(3, 1, true);
        cluster.limit_voters(4);
        cluster.promote(4).await;
        cluster.commit(2).await;
        cluster.limit_voters(3);
        cluster
    }

    fn attacker(&self, node: u64, seed: u64) -> Attacker {
        let victims = self.peers().iter().map(|peer| peer.node).filter(|victim| victim.0 != node).collect();
        Attacker { group: self.node(node).clone(), dice: Dice::new(seed), victims, max_voters: 4 }
    }
}

async fn retry<T>(attempt: impl AsyncFn() -> Option<T>) -> T {
    let attempts = async {
        loop {
            if let Some(result) = attempt().await {
                return result;
            }
            sleep(TIMING.heartbeat).await;
        }
    };
    timeout(TIMEOUT, attempts).await.expect("it never succeeds")
}

fn only(voters: &[u64]) -> Vec<BTreeSet<NodeId>> {
    vec![voters.iter().copied().map(NodeId).collect()]
}

#[tokio::test(start_paused = true)]
async fn no_forgery_of_a_leader_voter_or_learner_changes_the_voters_or_stops_a_node() {
    for node in [1, 2, 5] {
        let cluster = Cluster::start(4, 6, false).await;
        let attacker = cluster.attacker(node, node);
        attacker.forge_replies(4);
        // The last two may end the attacker's leadership.
        let mut forgeries = Forgery::ALL;
        forgeries.sort_by_key(|forgery| matches!(forgery, Forgery::Campaign | Forgery::Transfer));
        for forgery in forgeries.into_iter().flat_map(|forgery| [forgery; 24]) {
            attacker.forge(forgery).await;
            for honest in attacker.victims.iter().map(|victim| cluster.node(victim.0)) {
                assert_eq!(voter_sets(honest), only(&[1, 2, 3, 4]), "{forgery:?} of node {node}");
                assert!(voted_for(honest) < Some(NodeId(5)), "{forgery:?} of node {node}");
                assert_eq!((honest.stopped().borrow().clone(), *honest.recovery().borrow()), (None, None));
                // Let the next forgery reach its check.
                honest.0.endpoint.elections.stop_shunning(NodeId(node));
            }
        }
        cluster.isolate(node, true);
        for victim in attacker.victims {
            cluster.commit(victim.0).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_learner_gets_neither_a_transfer_nor_a_vote_even_without_a_leader() {
    let cluster = Cluster::start(4, 5, false).await;
    let voter = &cluster.nodes[1].1;
    let from = cluster.node(1).0.endpoint.elections.vote();
    let transfer = Call::Transfer { from, to: 5, last: None };
    assert_eq!(refusal(cluster.node(1), voter, Lane::Control, transfer).await, code::NOT_APPROVED);
    cluster.isolate(1, true);
    cluster.isolate(4, true);
    retry(async || cluster.node(3).is_halted(voter.node).await.then_some(())).await;
    assert_eq!(cluster.node(2).stall(), Some(Stall::NoLeader));
    let vote = VoteRecord { term: 9, node: 5, committed: false };
    let request = VoteCall { vote, last: Some(LogIdRecord { term: 8, node: 1, index: 999 }), transfer: true };
    for call in [Call::PreVote(request.clone()), Call::Vote(request)] {
        assert_eq!(refusal(cluster.node(5), voter, Lane::Control, call).await, code::NOT_ELECTED);
    }
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_wins_votes_without_leading_cannot_prevent_an_election() {
    let cluster = Cluster::start(4, 4, false).await;
    cluster.node(1).kill();
    let campaign = async {
        for step in 1.. {
            for (_, peer) in &cluster.nodes[1..] {
                // It also drives the voters' terms apart.
                let term = (step * peer.node.0) << 22;
                let last = Some(LogIdRecord { term, node: 1, index: 999 });
                let call = Call::Vote(VoteCall {
                    vote: VoteRecord { term, node: 1, committed: false },
                    last,
                    transfer: false,
                });
                cluster.node(1).0.client.call(peer.node, &peer.clone().into(), Lane::Control, call, TIMEOUT).await.ok();
            }
            sleep(TIMING.election_min / 2).await;
        }
    };
    tokio::select! {
        () = campaign => {}
        () = cluster.commit(2) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_adopts_a_learners_term_is_elected_again_at_once() {
    let cluster = Cluster::start(3, 4, false).await;
    let vote = VoteRecord { term: 100, node: 0, committed: false };
    let last = LogIdRecord { term: 99, node: 1, index: 999 };
    let mut request = openraft::raft::VoteRequest::new(vote.into(), Some(last.into()));
    request.leadership_transfer_from = Some(cluster.node(4).0.endpoint.elections.vote().into());
    assert!(cluster.node(4).0.raft.vote(request).await.unwrap().vote_granted);
    retry(async || (cluster.node(1).health().term >= 100).then_some(())).await;
    sleep(TIMING.heartbeat).await;
    assert_eq!(*cluster.node(1).leadership().borrow(), Leadership { term: 101, leader: Some(NodeId(1)), ready: true });
    cluster.commit(4).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_votes_for_a_voter_whose_promotion_it_has_missed() {
    let cluster = Cluster::start(3, 4, false).await;
    cluster.isolate(3, true);
    cluster.limit_voters(4);
    cluster.promote(4).await;
    // Only node 4 gets this entry, so only it can be elected, and it needs node 3.
    cluster.world.cut(1, 2, true);
    assert!(cluster.node(1).propose(Bytes::from_static(b"uncommitted")).await.is_err());
    cluster.node(1).kill();
    cluster.isolate(3, false);
    cluster.isolate(1, true);
    assert_eq!(voter_sets(cluster.node(3)), only(&[1, 2, 3]));
    cluster.commit(3).await;
    assert_eq!(cluster.node(3).leadership().borrow().leader, Some(NodeId(4)));
}

#[tokio::test(start_paused = true)]
async fn an_honest_leader_proposes_only_what_its_followers_accept() {
    let cluster = Cluster::start(4, 5, false).await;
    let leader = cluster.node(1);
    let before = *leader.leadership().borrow();
    assert!(
        matches!(leader.promote(NodeId(5)).await, Err(MembershipError::Invalid(why)) if why.contains("max-voters"))
    );
    // This voter ignores only the leader.
    cluster.world.cut(4, 1, true);
    sleep(MIN_ABSENCE * 2).await;
    assert_eq!(leader.demote(NodeId(4)).await, Err(MembershipError::NotAbsent(NodeId(4))));
    cluster.isolate(4, true);
    sleep(MIN_ABSENCE * 2).await;
    leader.demote(NodeId(4)).await.unwrap();
    cluster.promote(5).await;
    assert_eq!(*leader.leadership().borrow(), before);
}

#[tokio::test(start_paused = true)]
async fn a_leader_gains_no_seat_while_the_third_voter_restarts() {
    for demotes in [true, false] {
        let cluster = Cluster::start(3, 4, true).await;
        cluster.node(3).kill();
        let leader = cluster.node(1);
        assert!(if demotes { leader.demote(NodeId(3)).await } else { leader.promote(NodeId(4)).await }.is_err());
        assert_eq!(voter_sets(cluster.node(2)), only(&[1, 2, 3]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_catches_up_on_many_changes_of_voters_after_max_voters_was_lowered() {
    let cluster = Cluster::start(5, 6, true).await;
    cluster.isolate(2, true);
    for (absent, learner) in [(3, 6), (4, 3), (5, 4)] {
        cluster.isolate(absent, true);
        sleep(MIN_ABSENCE * 2).await;
        cluster.node(1).demote(NodeId(absent)).await.unwrap();
        cluster.promote(learner).await;
        cluster.isolate(absent, false);
    }
    cluster.limit_voters(3);
    cluster.isolate(2, false);
    cluster.commit(2).await;
    assert_eq!(voter_sets(cluster.node(2)), only(&[1, 2, 3, 4, 6]));
    assert_eq!(cluster.node(1).leadership().borrow().term, 1);
}

#[tokio::test(start_paused = true)]
async fn a_follower_installs_a_snapshot_from_the_middle_of_a_change() {
    let cluster = Cluster::start(3, 4, false).await;
    cluster.isolate(3, true);
    cluster.limit_voters(4);
    let raft = &cluster.node(1).0.raft;
    let mut joint = MembershipRecord::from(cluster.node(1).metrics().membership_config.membership());
    joint.configs.push([1, 2, 3, 4].into());
    let written = raft.append_membership(joint.try_into().unwrap(), crate::raft::LogPayload::Blank, []).await.unwrap();
    cluster.node(1).snapshot_now().await.unwrap();
    let purge = async || {
        raft.trigger().purge_log(written.log_id.index).await.unwrap();
        cluster.node(1).health().purged
    };
    retry(purge).await;
    // Otherwise the network would deliver the entry after all.
    cluster.world.break_connections(1, 3);
    cluster.isolate(3, false);
    cluster.commit(3).await;
    assert_eq!((voter_sets(cluster.node(3)).len(), cluster.node(3).health().purged), (2, Some(written.log_id.index)));
    cluster.node(1).finish_change().await.unwrap();
    cluster.commit(3).await;
    assert_eq!(voter_sets(cluster.node(3)), only(&[1, 2, 3, 4]));
}

/// Whether node 3 accepts a change to these voters as the next entry of its log.
async fn accepts_next(cluster: &Cluster, voters: &[u64]) -> bool {
    let follower = cluster.node(3);
    let last = follower.0.raft.with_raft_state(|state| state.log_ids.last().copied()).await.unwrap().unwrap();
    let id = LogIdRecord { index: last.index + 1, ..LogIdRecord::from(last) };
    let mut next = MembershipRecord::from(follower.metrics().membership_config.membership());
    next.configs.push(voters.iter().copied().collect());
    let endpoint = &follower.0.endpoint;
    endpoint.log.check_members(&endpoint.elections, NodeId(1), id, &next, None).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_genuine_change_vouches_for_no_other_membership_at_its_index() {
    let cluster = Cluster::with_missed_promotion().await;
    assert!(accepts_next(&cluster, &[1, 2, 3, 4]).await);
    assert!(!accepts_next(&cluster, &[1, 3]).await);
    cluster.compact(2).await;
    assert!(!accepts_next(&cluster, &[1, 3]).await, "node 2 confirms what it no longer knows");
}

#[tokio::test(start_paused = true)]
async fn a_follower_gets_a_snapshot_if_the_voters_have_purged_a_change() {
    let cluster = Cluster::with_missed_promotion().await;
    cluster.compact(2).await;
    cluster.world.break_connections(1, 3);
    cluster.isolate(3, false);
    cluster.commit(3).await;
    assert_eq!(voter_sets(cluster.node(3)), only(&[1, 2, 3, 4]));
    assert!(cluster.node(3).health().purged.is_some());
}

#[tokio::test(start_paused = true)]
async fn voters_confirm_all_of_a_snapshot_that_they_have_moved_past() {
    let cluster = Cluster::start(3, 3, false).await;
    // Node 2 replays from the start of its log, and then from its own snapshot.
    for _ in 0..2 {
        cluster.commit(2).await;
        cluster.compact(1).await;
        cluster.commit(2).await;
        let attacker = cluster.attacker(1, 1);
        assert_eq!(attacker.edit_snapshot(NodeId(3), |genuine| Some(genuine.to_vec())).await, Some(true));
        let forge = |genuine: &[u8]| Some([genuine, b"forged task".as_slice()].concat());
        assert_eq!(attacker.edit_snapshot(NodeId(3), forge).await, Some(false));
        cluster.compact(2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_catches_up_although_the_voters_have_newer_snapshots_than_the_leader() {
    let cluster = Cluster::start(3, 3, false).await;
    cluster.isolate(3, true);
    cluster.commit(2).await;
    cluster.compact(1).await;
    cluster.commit(2).await;
    cluster.compact(2).await;
    cluster.world.break_connections(1, 3);
    cluster.isolate(3, false);
    cluster.commit(3).await;
    assert!(cluster.node(3).health().purged >= cluster.node(2).health().purged);
}
