//! Data directories that are in use, corrupt, of another AVS, or of a removed node. The start fails and overwrites
//! nothing. On an old copy of its directory, a node recovers.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use eigenshift_consensus::Recovery;
use eigenshift_engine::answers::Answer;
use eigenshift_engine::avs::StartError;
use eigenshift_engine::avs::unlock::{Unlock, UnlockScope};
use eigenshift_engine::guard::{Guard, GuardError, Owner};
use eigenshift_env::Disk;
use eigenshift_env::sim::disk::DiskFault;
use eigenshift_env::sim::{Machine, World};
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Settings};
use eigenshift_node::{Node, NodeError, identity};
use eigenshift_testing::cluster::{AVS, Cluster, Plan, keep_leader, until, within, within_long};
use eigenshift_types::{Address, Outcome};

fn refused<T>(result: Result<T, NodeError>) -> NodeError {
    result.err().expect("the node must not start")
}

fn file(cluster: &Cluster, number: usize, name: &str) -> PathBuf {
    cluster.operators[number].directory.join(name)
}

fn identity_file(cluster: &Cluster) -> PathBuf {
    file(cluster, 0, &format!("avs/{AVS}/identity"))
}

async fn start_error(cluster: &Cluster) -> NodeError {
    refused(cluster.try_run(0, cluster.native(0)).await)
}

/// Starts operator 0 again after its files were restored. It must complete a task.
async fn works(mut cluster: Cluster) {
    cluster.run(0, cluster.native(0)).await;
    let index = cluster.request("works", *b"works").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_is_used_by_one_node_at_a_time() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let directory = cluster.operators[0].directory.clone();
    let second = Node::start(cluster.env.clone(), cluster.node_options(0, &directory)).await;
    assert!(matches!(refused(second), NodeError::InUse(path) if path == directory));
    let index = cluster.request("undisturbed", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.stop(0).await;
    works(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_start_frees_the_public_port() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let mut options = cluster.node_options(0, &cluster.operators[0].directory);
    options.http = TcpListener::bind(options.http).unwrap().local_addr().unwrap();
    options.admin = Some(SocketAddr::from(([0, 0, 0, 0], 0)));
    let http = options.http;
    let error = refused(Node::start(cluster.env.clone(), options).await);
    assert!(matches!(error, NodeError::AdminOffLoopback(_)), "{error:?}");
    TcpListener::bind(http).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_files_stop_the_start_and_stay_as_they_are() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let index = cluster.request("before", *b"x").await;
    cluster.ended(index).await;
    cluster.stop(0).await;
    let guard = format!("avs/{AVS}/guard.redb");
    let record = format!("avs/{AVS}/identity");
    for name in [record.as_str(), "raft/raft.redb", guard.as_str(), "node.key"] {
        let path = file(&cluster, 0, name);
        let sound = std::fs::read(&path).unwrap();
        let mut flipped = sound.clone();
        flipped[0] ^= 0xff;
        for corrupt in [flipped, sound[..sound.len() / 2].to_vec(), vec![0x5a; sound.len() + 1]] {
            std::fs::write(&path, &corrupt).unwrap();
            let error = start_error(&cluster).await;
            let expected = match &error {
                NodeError::Directory { path: named, .. } => *named == path,
                NodeError::Consensus(_) => name == "raft/raft.redb",
                // Any 32 bytes are a valid key. Only the signing guard notices that the key is not this node's.
                NodeError::Engine(StartError::Guard(GuardError::OtherNode { .. })) => name == "node.key",
                NodeError::Engine(StartError::Guard(_)) => name == guard,
                _ => false,
            };
            assert!(expected, "{name}: {error:?}");
            assert!(std::fs::read(&path).unwrap() == corrupt, "{name}: overwritten");
        }
        std::fs::write(&path, &sound).unwrap();
    }
    let guard = file(&cluster, 0, &guard);
    let sound = std::fs::read(&guard).unwrap();
    std::fs::remove_file(&guard).unwrap();
    let error = start_error(&cluster).await;
    assert!(matches!(error, NodeError::Engine(StartError::Guard(GuardError::Missing))), "{error:?}");
    assert!(!guard.exists());
    std::fs::write(&guard, sound).unwrap();
    works(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_is_no_reason_to_join_again() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let machine = Machine::new(&World::default(), 1);
    let directory = Path::new("/data");
    let start = async || {
        machine.disk.set_fault(Some(DiskFault::Full));
        let error = refused(Node::start(machine.env(), cluster.node_options(0, directory)).await).to_string();
        machine.disk.set_fault(None);
        assert!(error.contains("no storage space") && !error.contains("join"), "{error}");
    };
    start().await;
    // The node gets one step further.
    machine.disk.write_atomic(&directory.join("node.key"), &[7; 32]).unwrap();
    start().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_start_removes_what_a_crash_has_left_half_written() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let left = ["raft/snapshots/snap-x-7.tmp", "avs/x/evidence.json.tmp", "avs/x/bundles/7.bundle.tmp"];
    let left = left.map(|name| file(&cluster, 0, name));
    for path in &left {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, b"half").unwrap();
    }
    let options = cluster.node_options(0, &cluster.operators[0].directory);
    let node = Node::start(cluster.env.clone(), options).await.unwrap();
    assert_eq!(left.map(|path| path.exists()), [false; 3]);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_avs_under_the_same_name_is_refused() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    cluster.stop(0).await;
    let before = std::fs::read(identity_file(&cluster)).unwrap();
    let right = cluster.service.clone();
    cluster.service.service_manager = Address::repeat_byte(0x77);
    assert!(matches!(start_error(&cluster).await, NodeError::OtherRecord));
    cluster.service = right.clone();
    cluster.service.chain_id += 1;
    assert!(matches!(start_error(&cluster).await, NodeError::OtherRecord));
    cluster.service = right;
    assert!(std::fs::read(identity_file(&cluster)).unwrap() == before);
    works(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_same_avs_twice_on_one_node_is_refused() {
    let mut cluster = Cluster::start(Plan::of(1)).await;
    let options = cluster.avs_options(0, cluster.native(0)).await;
    let (node, _) = cluster.operators[0].running.as_mut().unwrap();
    assert!(matches!(refused(node.add(options).await), NodeError::Duplicate));
    let index = cluster.request("undisturbed", *b"x").await;
    assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_raft_log_does_not_vote_and_can_join_again() {
    let mut cluster = Cluster::start(Plan { failover: true, ..Plan::of(3) }).await;
    let lost = cluster.handle(2).identity().node;
    cluster.stop(2).await;
    std::fs::remove_dir_all(file(&cluster, 2, "raft")).unwrap();
    let options = cluster.node_options(2, &cluster.operators[2].directory);
    let node = Node::start(cluster.env.clone(), options).await.unwrap();
    let error = refused(node.add(cluster.avs_options(2, cluster.native(2)).await).await);
    assert!(matches!(&error, NodeError::LogLost { node, .. } if *node == lost), "{error:?}");
    // The commands that the message names.
    let avs = cluster.service.avs.clone();
    let error = refused(node.remove(&avs, false).await);
    assert!(matches!(error, NodeError::LogLost { .. }), "without the log it cannot even ask to leave: {error:?}");
    node.remove(&avs, true).await.unwrap();
    let handle = node.rejoin(cluster.avs_options(2, cluster.native(2)).await).await.unwrap();
    assert_ne!(handle.identity().node, lost);
    cluster.operators[2].running = Some((node, handle));
    let index = cluster.request("after", *b"x").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_that_rejoins_replaces_its_node_which_does_not_start_again() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let old_directory = cluster.operators[2].directory.clone();
    let (old_node, old_handle) = cluster.operators[2].running.take().unwrap();
    let old_id = old_handle.identity().node;
    cluster.operators[2].directory = cluster.directory.path().join("operator-2-again");
    cluster.run(2, cluster.native(2)).await;
    assert_ne!(cluster.handle(2).identity().node, old_id);
    let mut removed = old_handle.group().removed();
    within("the old node is told", removed.wait_for(|removed| *removed)).await.unwrap();
    let record = || {
        let directory = old_directory.join("avs").join(AVS);
        identity::read(&cluster.env, &directory).unwrap().unwrap()
    };
    until("the removal is on disk", || record().removed).await;
    assert_eq!(record().node, old_id);
    drop(old_handle);
    within("the old node's end", old_node.shutdown()).await;
    let before = record();

    let new_directory = std::mem::replace(&mut cluster.operators[2].directory, old_directory.clone());
    let error = refused(cluster.try_run(2, cluster.native(2)).await);
    assert!(matches!(error, NodeError::Removed { node } if node == old_id), "{error:?}");
    let directory = old_directory.join("avs").join(AVS);
    assert_eq!(identity::read(&cluster.env, &directory).unwrap().unwrap(), before);
    cluster.operators[2].directory = new_directory;

    // A quorum of 67 percent needs all three operators, so the new node must sign.
    let index = cluster.request("after", *b"x").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_guard_does_not_count_as_complete_after_a_forced_removal() {
    let mut cluster = Cluster::start(Plan { failover: true, ..Plan::of(3) }).await;
    let avs = cluster.service.avs.clone();
    let (node, handle) = cluster.operators[2].running.take().unwrap();
    drop(handle);
    within("a pause", node.pause(&avs)).await.unwrap();
    node.remove(&avs, true).await.unwrap();
    let options = cluster.avs_options(2, cluster.native(2)).await;
    let id = within("a rejoin", node.rejoin(options)).await.unwrap().identity().node;
    within("a shutdown", node.shutdown()).await;
    let key = identity::node_key(&cluster.env, &cluster.operators[2].directory).unwrap().public();
    let path = file(&cluster, 2, &format!("avs/{AVS}/guard.redb"));
    let guard = Guard::open(&cluster.env, &path, Owner { node: id, key }, cluster.service.clone(), false);
    assert_eq!(guard.unwrap().predecessor, None);
    cluster.end().await;
}

type Backup = Vec<(PathBuf, Vec<u8>)>;

fn back_up(folder: &Path) -> Backup {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let copy =
        |path: PathBuf| if path.is_dir() { back_up(&path) } else { vec![(path.clone(), std::fs::read(path).unwrap())] };
    paths.flat_map(copy).collect()
}

/// Copies the files in an operator's folder `avs/ID`, and restarts its node, which then signs a task.
async fn back_up_and_sign(cluster: &mut Cluster, number: usize) -> Backup {
    cluster.stop(number).await;
    let backup = back_up(&file(cluster, number, &format!("avs/{AVS}")));
    cluster.run(number, cluster.native(number)).await;
    let index = cluster.request("after the backup", *b"x").await;
    let (task, _) = cluster.ended(index).await;
    assert!(cluster.signers(&task).contains(&number));
    backup
}

/// Only the owner gets access, as in the original. The node refuses a plugin cache that other users can access.
fn restore(backup: &[(PathBuf, Vec<u8>)]) {
    for (path, bytes) in backup {
        std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
    }
}

/// Waits until the next request's reference block is newer than the node's recovery.
async fn until_recovered(cluster: &Cluster, number: usize) {
    let handle = cluster.handle(number);
    let mut recovery = handle.group().recovery();
    let is_done = |recovery: &Option<Recovery>| !recovery.is_some_and(Recovery::is_pending);
    drop(within_long("the recovery", recovery.wait_for(is_done)).await.unwrap());
    until("a later block", || cluster.chain.heads().borrow().timestamp > handle.reverted_at()).await;
    cluster.blocks(5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_guard_beside_a_current_log_recovers_without_a_witness() {
    let mut cluster = Cluster::start(Plan { real_time: true, ..Plan::of(1) }).await;
    let backup = back_up_and_sign(&mut cluster, 0).await;
    // The first recovery must not have lowered the count in the log, which the second one depends on.
    for key in ["first", "second"] {
        cluster.stop(0).await;
        restore(&backup);
        cluster.run(0, cluster.native(0)).await;
        assert!(cluster.handle(0).group().recovery().borrow().is_some());
        until_recovered(&cluster, 0).await;
        let index = cluster.request(key, *b"x").await;
        assert_eq!(cluster.ended(index).await.1, Outcome::Done);
    }
    let cutoff = cluster.handle(0).reverted_at();
    cluster.stop(0).await;
    cluster.run(0, cluster.native(0)).await;
    let recovery = *cluster.handle(0).group().recovery().borrow();
    assert_eq!((recovery, cluster.handle(0).reverted_at()), (None, cutoff));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_old_disk_signs_new_questions_without_a_command_but_not_an_old_one() {
    let settings = |settings: &mut Settings| {
        keep_leader(settings);
        settings.rotation.mode = Mode::Assignment;
        settings.max_open_tasks = 8;
    };
    let mut cluster = Cluster::start(Plan { settings, real_time: true, ..Plan::of(3) }).await;
    let id = cluster.handle(2).identity().node;
    let directory = cluster.operators[2].directory.clone();
    cluster.stop(2).await;
    let backup = back_up(&directory);
    cluster.run(2, cluster.native(2)).await;
    // A quorum needs all three operators, so this question stays open.
    cluster.operators[0].probe.hold_answers();
    let old = cluster.request("old", *b"x").await;
    cluster.answers_when("a signature", old, |answers| matches!(answers.get(&id), Some(Answer::Signed { .. }))).await;
    // A start leaves the guard's watermark with the witnesses.
    cluster.stop(2).await;
    cluster.run(2, cluster.native(2)).await;
    cluster.stop(2).await;
    std::fs::remove_dir_all(&directory).unwrap();
    restore(&backup);
    cluster.run(2, cluster.native(2)).await;
    until("the alert", || cluster.handle(2).reverted_at() > 0).await;
    // The recovery outlasts a restart.
    cluster.stop(2).await;
    cluster.run(2, cluster.native(2)).await;
    until_recovered(&cluster, 2).await;
    assert_eq!(cluster.handle(2).identity().node, id);

    // The aggregator may still hold the signature from before the restore. A new assignment discards it.
    let reassign = async {
        loop {
            let leader = cluster.handle(cluster.leader().await);
            let assignment_epoch = leader.read(|state| state.tasks[&old].assignment_epoch) + 1;
            let command =
                Command::Assign { task: old, aggregator: leader.identity().node, assignment_epoch, idle: true };
            if leader.propose(&command).await.is_ok() {
                break;
            }
        }
    };
    within("a new assignment", reassign).await;
    cluster.release_answers();
    let new = cluster.request("new", *b"y").await;
    let (task, outcome) = cluster.ended(new).await;
    assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2]));
    let is_refused = || cluster.handle(2).blocked_questions().iter().any(|blocked| blocked.task == old);
    until("the old question is refused", is_refused).await;
    assert!(cluster.handle(0).read(|state| state.tasks[&old].certificates.is_empty()));
    let unlock = Unlock { scope: UnlockScope::LostGuard, accept_two_answers: true };
    assert_eq!(cluster.handle(2).unlock(unlock).await.unwrap().total, 1);
    assert_eq!(cluster.ended(old).await.1, Outcome::Done);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_guard_is_not_sealed_and_its_operator_can_rejoin() {
    let mut cluster = Cluster::start(Plan { failover: true, ..Plan::of(3) }).await;
    let avs = cluster.service.avs.clone();
    let backup = back_up_and_sign(&mut cluster, 2).await;
    let (node, handle) = cluster.operators[2].running.take().unwrap();
    drop(handle);
    within("a pause", node.pause(&avs)).await.unwrap();
    restore(&backup);
    let error = refused(within("a refusal", node.remove(&avs, false)).await);
    assert!(matches!(error, NodeError::Reverted { .. }), "{error:?}");
    // The commands that the message names.
    node.remove(&avs, true).await.unwrap();
    let options = cluster.avs_options(2, cluster.native(2)).await;
    let handle = within("a rejoin", node.rejoin(options)).await.unwrap();
    let id = handle.identity().node;
    cluster.operators[2].running = Some((node, handle));
    let index = cluster.request("after the rejoin", *b"x").await;
    let (task, outcome) = cluster.ended(index).await;
    assert_eq!((outcome, cluster.signers(&task)), (Outcome::Done, vec![0, 1, 2]));
    cluster.stop(2).await;
    let key = identity::node_key(&cluster.env, &cluster.operators[2].directory).unwrap().public();
    let path = file(&cluster, 2, &format!("avs/{AVS}/guard.redb"));
    let guard = Guard::open(&cluster.env, &path, Owner { node: id, key }, cluster.service.clone(), false);
    assert_eq!(guard.unwrap().predecessor, None);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_bootstrap_names_the_fix_and_succeeds_after_it() {
    let cluster = Cluster::prepare(&Plan::of(1)).await;
    let mut options = cluster.node_options(0, &cluster.operators[0].directory);
    options.http_url = Some("not a URL".to_owned());
    let node = Node::start(cluster.env.clone(), options).await.unwrap();
    let options = cluster.avs_options(0, cluster.native(0)).await;
    let error = refused(within("a refusal", node.add(options)).await);
    assert!(matches!(&error, NodeError::Configuration(why) if why.contains("http-url")), "{error:?}");
    within("a shutdown", node.shutdown()).await;
    works(cluster).await;
}
