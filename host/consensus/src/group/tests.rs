//! Byzantine members and leaders.
//!
//! Most tests run in a simulated world with a paused clock. In real time, a stall would start an election.
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::Env;
use eigenshift_env::sim::{Slowness, World};
use eigenshift_types::{B256, ClusterId, Epoch, NodeId, NodeKey};
use futures::future::join_all;
use openraft::network::RPCOption;
use openraft::raft::VoteRequest;
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::network::Network;
use super::{Group, GroupOptions, Leadership, Timing};
use crate::machine::{ApprovedMembers, CommittedEntry, MachineError, StateMachine};
use crate::peers::{Peer, PeerBook};
use crate::raft::Member;
use crate::record::{EntryRecord, LogIdRecord, MembershipRecord, PayloadRecord, StoredMembershipRecord, VoteRecord};
use crate::store::Store;
use crate::transport::rpc::{AppendCall, AppendReply, Call, CallReply, SnapshotChunk, VoteCall, code};
use crate::transport::{CallError, Lane, Security, Transport, TransportOptions};

pub(super) const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(800),
    election_max: Duration::from_millis(1600),
};
pub(super) const MIN_ABSENCE: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a message or a thread's work takes. With zero, a retry loop could stop the paused clock.
pub(super) const LATENCY: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Approved {
    members: Option<ApprovedMembers>,
    digest: B256,
}

/// A state whose approvals the test chooses. All members share them.
#[derive(Clone, Default)]
pub(crate) struct Told(Arc<Mutex<Approved>>, bool);

impl Told {
    pub(super) fn approve(&self, members: Vec<Peer>, max_voters: usize) {
        self.0.lock().members = Some(ApprovedMembers { members, max_voters: max_voters..=max_voters });
    }

    /// For a leader that ignores which members are approved.
    pub(super) fn unchecked(&self) -> Self {
        Self(Arc::clone(&self.0), true)
    }
}

impl StateMachine for Told {
    fn check(_: &[u8]) -> Result<(), MachineError> {
        Ok(())
    }

    fn apply(&mut self, entries: Vec<CommittedEntry>) -> Vec<Bytes> {
        vec![Bytes::new(); entries.len()]
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.lock().digest.to_vec()
    }

    fn restore(&mut self, _bytes: &[u8]) -> Result<(), MachineError> {
        Ok(())
    }

    fn blank(&self) -> Box<dyn StateMachine> {
        Box::new(self.clone())
    }

    fn approved_members(&self) -> Option<ApprovedMembers> {
        self.0.lock().members.clone().filter(|_| !self.1)
    }

    fn approved_digest(&self) -> B256 {
        self.0.lock().digest
    }

    /// Further bytes stand for state that needs no approval.
    fn approved_digest_in(snapshot: &[u8]) -> Result<B256, MachineError> {
        Ok(B256::try_from(snapshot.get(..32).unwrap_or(snapshot))?)
    }
}

fn machine(world: &World, node: u8) -> Env {
    world.slow_down(node.into(), Slowness { disk: LATENCY, ..Slowness::default() });
    Env::simulated(world, node.into())
}

pub(super) async fn start(node: u8, world: &World, told: &Told) -> (Group, Peer) {
    start_with(node, world, told, TIMING).await
}

async fn start_with(node: u8, world: &World, told: &Told, timing: Timing) -> (Group, Peer) {
    let [group] = start_groups(["oracle"], node, &machine(world, node), Path::new("/raft"), timing, told).await;
    group
}

/// Starts groups that share a node's store and connections.
async fn start_groups<const N: usize>(
    names: [&str; N],
    node: u8,
    env: &Env,
    directory: &Path,
    timing: Timing,
    told: &Told,
) -> [(Group, Peer); N] {
    let store = Store::open(env, &directory.join(node.to_string())).unwrap();
    let options = TransportOptions { listen: "127.0.0.1:0".parse().unwrap(), security: Security::InsecureLoopback };
    let transport = Transport::start(options, env).await.unwrap();
    let key = NodeKey::from_seed(&[node; 32]).public();
    let peer = Peer { node: NodeId(node.into()), raft_url: transport.local_url(), key };
    let options = |name: &str| GroupOptions {
        avs: name.parse().unwrap(),
        cluster: ClusterId(B256::repeat_byte(1)),
        epoch: Epoch(0),
        node: peer.node,
        key: Arc::new(NodeKey::from_seed(&[node; 32])),
        has_voted: false,
        min_absence: MIN_ABSENCE,
        timing,
        snapshot_every: 1000,
        keep_logs: 1000,
        peers: PeerBook::default(),
    };
    let groups = join_all(names.map(|name| Group::start(options(name), &store, &transport, told.clone(), env))).await;
    groups.into_iter().map(|group| (group.unwrap(), peer.clone())).collect::<Vec<_>>().try_into().ok().unwrap()
}

/// Three voters whose members are approved. The first leads.
pub(super) async fn three(world: &World, told: &Told) -> [(Group, Peer); 3] {
    three_with(world, told, TIMING).await
}

pub(super) async fn three_with(world: &World, told: &Told, timing: Timing) -> [(Group, Peer); 3] {
    let nodes = [
        start_with(1, world, &told.unchecked(), timing).await,
        start_with(2, world, told, timing).await,
        start_with(3, world, told, timing).await,
    ];
    let peers: Vec<Peer> = nodes.iter().map(|(_, peer)| peer.clone()).collect();
    let [(leader, first), (second, _), (third, _)] = &nodes;
    leader.bootstrap(first.clone()).await.unwrap();
    leader.leadership().wait_for(|seen| seen.ready).await.unwrap();
    for group in [second, third] {
        group.peers().set(0, peers.clone());
    }
    for peer in &peers[1..] {
        leader.add_learner(peer.clone()).await.unwrap();
        while leader.promote(peer.node).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    told.approve(peers, 3);
    let whole = *leader.applied_index().borrow();
    for group in [second, third] {
        group.applied_index().wait_for(|applied| *applied >= whole).await.unwrap();
        group.leadership().wait_for(|seen| seen.leader == Some(first.node)).await.unwrap();
    }
    nodes
}

/// Waits until somebody else leads than node 1, as one of these groups sees it.
pub(super) async fn another_leads(group: &Group) -> Leadership {
    let others = |seen: &Leadership| seen.leader.is_some_and(|leader| leader != NodeId(1));
    *tokio::time::timeout(TIMEOUT * 2, group.leadership().wait_for(others)).await.expect("node 1 still leads").unwrap()
}

pub(super) async fn refusal(from: &Group, to: &Peer, lane: Lane, call: Call) -> String {
    match from.0.client.call(to.node, &to.clone().into(), lane, call, TIMEOUT).await {
        Err(CallError::Refused(refusal)) => refusal.code,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_that_no_election_reaches_changes_nothing() {
    let world = World::steady(LATENCY);
    let told = Told::default();
    let (leader, to) = start(1, &world, &told).await;
    let (byzantine, peer) = start(2, &world, &told).await;
    leader.bootstrap(to.clone()).await.unwrap();
    let before = *leader.leadership().wait_for(|seen| seen.ready).await.unwrap();
    leader.add_learner(peer).await.unwrap();

    let vote = |committed| VoteRecord { term: u64::MAX, node: 2, committed };
    let last = Some(LogIdRecord { term: u64::MAX, node: 2, index: u64::MAX });
    let calls = [
        Call::Vote(VoteCall { vote: vote(false), last, transfer: true }),
        Call::PreVote(VoteCall { vote: vote(false), last, transfer: true }),
        Call::Append(AppendCall { vote: vote(true), prev: None, entries: Vec::new(), commit: None }),
    ];
    for call in calls {
        assert_eq!(refusal(&byzantine, &to, Lane::Control, call).await, code::MALFORMED);
    }
    leader.propose(Bytes::from_static(b"unharmed")).await.unwrap();
    assert_eq!(*leader.leadership().borrow(), before);
}

#[tokio::test(start_paused = true)]
async fn a_member_that_was_not_elected_leads_nobody() {
    let world = World::steady(LATENCY);
    let [(_leader, first), (follower, second), (byzantine, _)] = three(&world, &Told::default()).await;
    let vote = VoteRecord { term: 5, node: 3, committed: true };
    let calls = [
        Call::Append(AppendCall { vote, prev: None, entries: Vec::new(), commit: None }),
        Call::Transfer { from: vote, to: 3, last: None },
    ];
    for call in calls {
        assert_eq!(refusal(&byzantine, &second, Lane::Log, call).await, code::NOT_ELECTED);
    }
    // A vote with the transfer flag counts only if the leader did transfer leadership.
    let vote = VoteRecord { term: 5, node: 3, committed: false };
    let last = Some(LogIdRecord { term: 5, node: 3, index: u64::MAX });
    let call = Call::Vote(VoteCall { vote, last, transfer: true });
    let reply = byzantine.0.client.call(second.node, &second.clone().into(), Lane::Control, call, TIMEOUT).await;
    assert!(matches!(reply, Ok(CallReply::Vote { granted: false, .. })), "{reply:?}");
    assert_eq!(follower.leadership().borrow().leader, Some(first.node));
}

#[tokio::test(start_paused = true)]
async fn a_new_member_accepts_many_membership_changes_in_one_append() {
    let world = World::steady(LATENCY);
    let [(leader, first), (second, _), _third] = three(&world, &Told::default()).await;
    let (newcomer, to) = start(4, &world, &Told::default()).await;
    newcomer.peers().set(0, vec![first.clone(), to.clone()]);
    let vote = VoteRecord { committed: true, ..second.0.endpoint.elections.vote() };
    let id = |index| LogIdRecord { term: vote.term, node: vote.node, index };
    let change = |index| {
        let nodes = (1..=index + 1).map(|node| (node, first.clone().into())).collect();
        let members = MembershipRecord { configs: vec![[first.node.0].into()], nodes };
        EntryRecord { id: id(index), payload: PayloadRecord::Membership(members) }
    };
    let entries = (0..8).map(change).collect();
    let call = Call::Append(AppendCall { vote, prev: None, entries, commit: None });
    let reply = leader.0.client.call(to.node, &to.clone().into(), Lane::Log, call, TIMEOUT).await;
    assert!(matches!(reply, Ok(CallReply::Append(AppendReply::Success))), "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_changes_members_without_their_approval_is_replaced() {
    let world = World::steady(LATENCY);
    let [(leader, _), (second, _), (third, _)] = three(&world, &Told::default()).await;
    let (_outsider, peer) = start(4, &world, &Told::default()).await;
    let adding = leader.add_learner(peer.clone());
    let (added, _) = tokio::join!(adding, another_leads(&second));
    assert!(added.is_err(), "the unapproved node was added");
    let known = |group: &Group| group.health().members.keys().map(|node| node.0).collect::<Vec<_>>();
    another_leads(&third).await;
    assert_eq!(known(&second), [1, 2, 3]);
    assert_eq!(known(&third), [1, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn removing_one_voter_takes_both_steps_of_joint_consensus() {
    let world = World::steady(LATENCY);
    let told = Told::default();
    let [(leader, first), (_follower, second), _third] = three(&world, &told).await;
    told.approve(vec![first, second], 3);
    let before = leader.applied_index().borrow().unwrap();
    leader.remove(NodeId(3)).await.unwrap();
    assert_eq!(*leader.applied_index().borrow(), Some(before + 2));
    assert!(leader.peers().get(NodeId(3)).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_leader_cannot_take_the_vote_of_a_member_that_lives() {
    let world = World::steady(LATENCY);
    let [(leader, _), (second, _), (third, _)] = three(&world, &Told::default()).await;
    let (demoted, _) = tokio::join!(leader.demote(NodeId(3)), another_leads(&second));
    assert!(demoted.is_err());
    another_leads(&third).await;
    assert!(third.health().members.values().all(|member| member.voter));
}

#[tokio::test(start_paused = true)]
async fn a_leader_can_neither_rewrite_committed_entries_nor_replace_the_state() {
    let world = World::steady(LATENCY);
    let told = Told::default();
    let [(leader, first), (second, to), _third] = three(&world, &told).await;
    leader.propose(Bytes::from_static(b"committed")).await.unwrap();
    let vote = VoteRecord { committed: true, ..second.0.endpoint.elections.vote() };
    let id = |index| LogIdRecord { term: vote.term, node: vote.node, index };
    let applied = second.applied_index().borrow().unwrap();
    let members = StoredMembershipRecord::from(second.metrics().membership_config.as_ref());
    let mut alone = members.clone();
    alone.membership.configs = vec![[first.node.0].into()];
    let digest = told.0.lock().digest;
    // The voters know another digest or other members, or have not come so far.
    let forgeries = [
        (B256::repeat_byte(9), applied + 1, &members),
        (digest, applied + 1000, &members),
        (digest, applied + 1, &alone),
    ];
    for (digest, index, members) in forgeries {
        let chunk = SnapshotChunk {
            vote,
            last: Some(id(index)),
            membership: members.clone(),
            offset: 0,
            total: 32,
            checksum: crc32fast::hash(digest.as_slice()),
            bytes: Bytes::copy_from_slice(digest.as_slice()),
        };
        assert_eq!(refusal(&leader, &to, Lane::Snapshot, Call::Snapshot(chunk)).await, code::NOT_APPROVED);
    }
    let entries = vec![EntryRecord { id: id(2), payload: PayloadRecord::Blank }];
    let prev = Some(LogIdRecord { term: 0, node: first.node.0, index: 1 });
    let call = Call::Append(AppendCall { vote, prev, entries, commit: None });
    assert_eq!(refusal(&leader, &to, Lane::Log, call).await, code::CONTRADICTION);
    // The node follows this leader no more.
    let call = Call::Append(AppendCall { vote, prev: None, entries: Vec::new(), commit: None });
    assert_eq!(refusal(&leader, &to, Lane::Log, call).await, code::NOT_ELECTED);
}

/// Neither of them can say what the members have approved.
/// The leader's genuine state and membership, with any id.
fn snapshot_up_to(last: LogIdRecord, leader: &Group, told: &Told) -> SnapshotChunk {
    let digest = told.0.lock().digest;
    SnapshotChunk {
        vote: leader.0.endpoint.elections.vote(),
        last: Some(last),
        membership: StoredMembershipRecord::from(leader.metrics().membership_config.as_ref()),
        offset: 0,
        total: 32,
        checksum: crc32fast::hash(digest.as_slice()),
        bytes: Bytes::copy_from_slice(digest.as_slice()),
    }
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_beyond_the_committed_entries_cannot_have_an_earlier_term() {
    let world = World::steady(LATENCY);
    let told = Told::default();
    let [(leader, _), (follower, to), _third] = three(&world, &told).await;
    let index = leader.applied_index().borrow().unwrap();
    follower.applied_index().wait_for(|applied| *applied >= Some(index)).await.unwrap();
    let mut chunk = snapshot_up_to(LogIdRecord { term: 0, node: 1, index: index + 100 }, &leader, &told);
    chunk.membership.at = chunk.last;
    let reply = leader.0.client.call(to.node, &to.into(), Lane::Snapshot, Call::Snapshot(chunk), TIMEOUT).await;
    assert!(matches!(&reply, Err(CallError::Refused(refusal)) if refusal.code == code::CONTRADICTION), "{reply:?}");
    let next = leader.propose(Bytes::from_static(b"unharmed")).await.unwrap().index;
    follower.applied_index().wait_for(|applied| *applied >= Some(next)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn two_new_members_take_the_snapshot_of_the_only_voter() {
    let world = World::steady(LATENCY);
    let told = Told::default();
    let (leader, first) = start(1, &world, &told).await;
    let (second, to) = start(2, &world, &told).await;
    let (third, other) = start(3, &world, &told).await;
    leader.bootstrap(first.clone()).await.unwrap();
    leader.leadership().wait_for(|seen| seen.ready).await.unwrap();
    for group in [&second, &third] {
        group.peers().set(0, vec![first.clone(), to.clone(), other.clone()]);
    }
    let vote = leader.0.endpoint.elections.vote();
    let index = leader.applied_index().borrow().unwrap();
    let chunk = snapshot_up_to(LogIdRecord { term: vote.term, node: vote.node, index }, &leader, &told);
    let answer = leader.0.client.call(to.node, &to.into(), Lane::Snapshot, Call::Snapshot(chunk), TIMEOUT).await;
    assert!(matches!(answer, Ok(CallReply::Snapshot(_))), "{answer:?}");
}

#[tokio::test(start_paused = true)]
async fn a_member_that_claims_a_higher_term_does_not_end_the_leaders_turn() {
    let world = World::steady(LATENCY);
    let [(leader, first), (second, _), (byzantine, _)] = three(&world, &Told::default()).await;
    let before = *leader.leadership().borrow();
    let whole = *leader.applied_index().borrow();
    byzantine.applied_index().wait_for(|applied| *applied >= whole).await.unwrap();
    let last = byzantine.0.raft.with_raft_state(|state| state.log_ids.last().copied()).await.unwrap();
    let vote = VoteRecord { term: before.term + 100, node: 3, committed: false };
    let mut request = VoteRequest::new(vote.into(), last);
    request.leadership_transfer_from = Some(byzantine.0.endpoint.elections.vote().into());
    assert!(byzantine.0.raft.vote(request).await.unwrap().vote_granted);
    for _ in 0..20 {
        leader.propose(Bytes::from_static(b"unharmed")).await.unwrap();
        tokio::time::sleep(TIMING.heartbeat).await;
    }
    assert_eq!(*leader.leadership().borrow(), before);
    assert_eq!(second.leadership().borrow().leader, Some(first.node));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_a_pre_vote_majority_is_elected_even_if_the_leader_returns() {
    let world = World::steady(LATENCY);
    let [(leader, _), (second, to), (third, _)] = three(&world, &Told::default()).await;
    let whole = *leader.applied_index().borrow();
    for group in [&second, &third] {
        group.applied_index().wait_for(|applied| *applied >= whole).await.unwrap();
    }
    let last = third.0.raft.with_raft_state(|state| state.log_ids.last().copied()).await.unwrap().map(Into::into);
    let vote = VoteRecord { term: leader.leadership().borrow().term + 1, node: 3, committed: false };
    let member = Member::from(to.clone());
    let ask = |call| third.0.client.call(to.node, &member, Lane::Control, call, TIMEOUT);
    let granted = |reply: Result<CallReply, CallError>| match reply {
        Ok(CallReply::Vote { granted, .. }) => granted,
        other => panic!("no reply to a request for votes: {other:?}"),
    };
    // The second node does not hear its leader for a while.
    let elections = &second.0.endpoint.elections;
    elections.stop_following(NodeId(1));
    let call = VoteCall { vote, last, transfer: false };
    while !granted(ask(Call::PreVote(call.clone())).await) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    elections.shunned.lock().clear();
    let own = VoteRecord { committed: true, ..leader.0.endpoint.elections.vote() };
    let heartbeat = Call::Append(AppendCall { vote: own, prev: None, entries: Vec::new(), commit: None });
    let heard = leader.0.client.call(to.node, &member, Lane::Control, heartbeat, TIMEOUT).await;
    assert!(matches!(heard, Ok(CallReply::Append(AppendReply::Success))), "{heard:?}");
    assert!(granted(ask(Call::Vote(call)).await), "the promise was broken");
}

#[tokio::test(start_paused = true)]
async fn voters_replace_a_leader_that_they_leave() {
    let world = World::steady(LATENCY);
    let [_first, (second, _), (third, _)] = three(&world, &Told::default()).await;
    second.stop_following(NodeId(1));
    third.stop_following(NodeId(1));
    let seen = another_leads(&second).await;
    assert_eq!(another_leads(&third).await.leader, seen.leader);
}

#[tokio::test(start_paused = true)]
async fn members_follow_a_transfer_target_that_they_had_shunned() {
    let world = World::steady(LATENCY);
    let [(first, _), (second, _), (third, _)] = three(&world, &Told::default()).await;
    for group in [&first, &third] {
        group.0.endpoint.elections.stop_following(NodeId(2));
    }
    first.transfer_leadership(NodeId(2)).await.unwrap();
    for group in [&first, &second, &third] {
        let followed = group.leadership().wait_for(|seen| seen.leader == Some(NodeId(2))).await.is_ok();
        assert!(followed && !group.0.endpoint.elections.is_shunned(NodeId(2)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_candidate_that_missed_an_election_can_follow_the_leader_of_that_term() {
    let world = World::steady(LATENCY);
    let [(leader, first), _second, (third, _)] = three(&world, &Told::default()).await;
    let term = leader.leadership().borrow().term;
    let option = RPCOption::new(TIMEOUT);
    for own in [term, term + 1] {
        // The reply names the leader, as the vote of a follower does.
        let vote = VoteRecord { term: own, node: 3, committed: false };
        let mut link = Network(Arc::clone(&third.0.client)).new_client(1, &first.clone().into()).await;
        let answer = link.pre_vote(VoteRequest::new(vote.into(), None), option.clone()).await.unwrap();
        assert!(!answer.vote_granted);
        assert!(answer.vote <= VoteRecord { term, node: 0, committed: false }.into(), "{answer}");
    }
}

/// Forwards the HTTP/2 frames of one connection, and counts its requests: each begins with a frame of the type HEADERS.
async fn forward(from: TcpStream, to: TcpStream, requests: Arc<AtomicUsize>) -> std::io::Result<()> {
    const PREFACE: usize = 24;
    const HEADERS: u8 = 1;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    let ((mut from, mut back), (mut replies, mut to)) = (from.into_split(), to.into_split());
    tokio::spawn(async move { tokio::io::copy(&mut replies, &mut back).await });
    let mut bytes = vec![0; PREFACE];
    from.read_exact(&mut bytes).await?;
    loop {
        to.write_all(&bytes).await?;
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        let [high, middle, low, kind, ..] = head;
        requests.fetch_add(usize::from(kind == HEADERS), Ordering::Relaxed);
        bytes = head.to_vec();
        bytes.resize(head.len() + u32::from_be_bytes([0, high, middle, low]) as usize, 0);
        from.read_exact(&mut bytes[head.len()..]).await?;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_gets_an_entry_and_its_commit_in_one_message() {
    const COMMANDS: usize = 50;
    let directory = TempDir::new().unwrap();
    // Heartbeats are requests too, so they must be rare.
    let timing = Timing { heartbeat: Duration::from_secs(2), election_min: TIMEOUT, election_max: TIMEOUT * 2 };
    let start_real = async |node: u8| {
        let [group] = start_groups(["oracle"], node, &Env::real(), directory.path(), timing, &Told::default()).await;
        group
    };
    let (leader, first) = start_real(1).await;
    let (learner, second) = start_real(2).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let raft_url = format!("http://{}", listener.local_addr().unwrap());
    let behind = second.raft_url.trim_start_matches("http://").to_owned();
    // Heartbeats have a connection of their own.
    let connections = Arc::new(Mutex::new(Vec::new()));
    let counts = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((from, _)) = listener.accept().await {
            let requests = Arc::new(AtomicUsize::new(0));
            counts.lock().push(Arc::clone(&requests));
            tokio::spawn(forward(from, TcpStream::connect(&behind).await.unwrap(), requests));
        }
    });
    leader.bootstrap(first.clone()).await.unwrap();
    leader.leadership().wait_for(|seen| seen.ready).await.unwrap();
    learner.peers().set(0, vec![first, second.clone()]);
    leader.add_learner(Peer { raft_url, ..second }).await.unwrap();
    for _ in 0..COMMANDS {
        let index = leader.propose(Bytes::from_static(b"command")).await.unwrap().index;
        learner.applied_index().wait_for(|applied| *applied >= Some(index)).await.unwrap();
    }
    let busiest = connections.lock().iter().map(|requests| requests.load(Ordering::Relaxed)).max().unwrap();
    assert!((COMMANDS..COMMANDS * 3 / 2).contains(&busiest), "{busiest} messages for {COMMANDS} commands");
}

#[tokio::test(start_paused = true)]
async fn a_slow_group_does_not_delay_the_heartbeats_of_another() {
    let world = World::steady(LATENCY);
    let start_both = async |node: u8| {
        let env = machine(&world, node);
        start_groups(["slow", "quick"], node, &env, Path::new("/raft"), TIMING, &Told::default()).await
    };
    let [(slow, first), (quick, _)] = start_both(1).await;
    let [(second_slow, second), (second_quick, _)] = start_both(2).await;
    // The second node asks this member who was elected, and gets no reply.
    let silent = machine(&world, 3).net.listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let raft_url = format!("http://{}", silent.local_addr());
    let third = Peer { node: NodeId(3), raft_url, key: NodeKey::from_seed(&[3; 32]).public() };
    second_slow.peers().set(0, vec![first.clone(), second.clone(), third]);
    second_quick.peers().set(0, vec![first, second.clone()]);

    let to = Member::from(second.clone());
    let vote = VoteRecord { term: 5, node: 1, committed: true };
    let heartbeat = Call::Append(AppendCall { vote, prev: None, entries: Vec::new(), commit: None });
    let send = |group: &Group| {
        let client = Arc::clone(&group.0.client);
        let to = to.clone();
        let heartbeat = heartbeat.clone();
        async move { client.call(second.node, &to, Lane::Control, heartbeat, TIMEOUT).await }
    };
    tokio::select! {
        biased;
        answer = send(&slow) => panic!("the slow group replied first: {answer:?}"),
        answer = send(&quick) => assert!(matches!(answer, Ok(CallReply::Append(_))), "{answer:?}"),
    }
}
