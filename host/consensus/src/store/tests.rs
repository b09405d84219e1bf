//! openraft's test suite for storage, and what it leaves out: crashes, corrupt files and failing disks.
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use eigenshift_env::disk::{Disk, Lock, RandomAccess};
use eigenshift_env::sim::disk::DiskFault;
use eigenshift_env::{Env, sim};
use eigenshift_types::{AvsId, B256, ClusterId, Epoch, NodeId, NodePublicKey, frame};
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{RaftLogReader, StorageError, StorageHelper};
use parking_lot::{Condvar, Mutex};
use tempfile::TempDir;
use tokio::sync::watch;

use super::{GroupStore, Identity, LOG, SnapshotFile, Store};
use crate::applier::Applier;
use crate::error::Error;
use crate::group::tests::Told;
use crate::group::{Group, GroupOptions, Timing};
use crate::machine::Machine;
use crate::peers::{Peer, PeerBook};
use crate::raft::{
    Command, LeaderId, LogEntry, LogId, LogPayload, Member, SnapshotMeta, StoredMembership, Types, Vote,
};
use crate::record::{DISK_VERSION, EntryRecord, LogIdRecord, MembershipRecord, PayloadRecord, VoteRecord};
use crate::transport::{Security, Transport, TransportOptions};

fn avs() -> AvsId {
    "oracle".parse().unwrap()
}

fn identity() -> Identity {
    Identity { cluster: ClusterId(B256::repeat_byte(7)), epoch: Epoch(0), node: NodeId(1) }
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(LeaderId { term, node_id: 1 }, index)
}

fn command(term: u64, index: u64, bytes: &'static [u8]) -> LogEntry {
    LogEntry { log_id: id(term, index), payload: LogPayload::Normal(Command(Bytes::from_static(bytes))) }
}

async fn open(directory: &Path) -> (Store, GroupStore) {
    let store = Store::open(&Env::real(), directory).unwrap();
    let log = store.open_group(&avs(), &identity(), false).await.unwrap();
    (store, log)
}

fn applier(env: &Env, log: GroupStore) -> Applier {
    Applier {
        machine: Machine::start(env, "suite", Box::new(Told::default())).unwrap(),
        store: log,
        node: 1,
        book: PeerBook::default(),
        last_applied: None,
        membership: StoredMembership::default(),
        was_member: false,
        committed: watch::Sender::new(None),
        applied: watch::Sender::new(None),
        removed: Arc::new(watch::Sender::new(false)),
        voters: watch::Sender::new(Vec::new()),
    }
}

struct Builder;

impl StoreBuilder<Types, GroupStore, Applier, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, GroupStore, Applier), StorageError<Types>> {
        let directory = TempDir::new().unwrap();
        let (_store, log) = open(directory.path()).await;
        let applier = applier(&Env::real(), log.clone());
        Ok((directory, log, applier))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_openrafts_suite() {
    Suite::test_all(Builder).await.unwrap();
}

/// Copies the files as a crash at this moment would leave them.
fn crash_image(directory: &Path) -> TempDir {
    let image = TempDir::new().unwrap();
    for name in ["raft.redb", "raft.journal"] {
        std::fs::copy(directory.join(name), image.path().join(name)).unwrap();
    }
    image
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_entries_and_votes_survive_a_crash() {
    let directory = TempDir::new().unwrap();
    let (_store, mut log) = open(directory.path()).await;
    log.save_vote(&Vote::new(3, 1)).await.unwrap();
    log.blocking_append([command(1, 0, b"a"), command(1, 1, b"b"), command(1, 2, b"c")]).await.unwrap();
    log.truncate_after(Some(id(1, 0))).await.unwrap();
    log.blocking_append([command(3, 1, b"B")]).await.unwrap();

    let image = crash_image(directory.path());
    let (_store, mut log) = open(image.path()).await;
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 1)));
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), vec![command(1, 0, b"a"), command(3, 1, b"B")]);
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(3, 1)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crash_just_after_a_snapshot_leaves_no_entries_that_conflict_with_it() {
    let directory = TempDir::new().unwrap();
    let (_store, mut log) = open(directory.path()).await;
    log.save_vote(&Vote::new(2, 1)).await.unwrap();
    log.blocking_append((0..10).map(|index| command(1, index, b"uncommitted"))).await.unwrap();
    // What Raft does with a snapshot whose last entry differs from the log's.
    log.truncate_after(None).await.unwrap();
    let meta = SnapshotMeta { last_log_id: Some(id(2, 5)), last_membership: StoredMembership::default() };
    applier(&Env::real(), log.clone()).install_snapshot(&meta, Bytes::from_static(b"body")).await.unwrap();

    let image = crash_image(directory.path());
    std::fs::create_dir(image.path().join("snapshots")).unwrap();
    let [from, to] = [&directory, &image].map(|folder| folder.path().join("snapshots/snap-oracle-5"));
    std::fs::copy(from, to).unwrap();
    let (_store, mut log) = open(image.path()).await;
    let mut applier = applier(&Env::real(), log.clone());
    StorageHelper::new(&mut log, &mut applier).get_initial_state().await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(2, 5)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_the_store_writes_pending_changes() {
    let directory = TempDir::new().unwrap();
    let (store, mut log) = open(directory.path()).await;
    log.blocking_append((0..10).map(|index| command(1, index, b"x"))).await.unwrap();
    log.save_committed(Some(id(1, 9))).await.unwrap();
    log.purge(id(1, 4)).await.unwrap();
    drop(log);
    store.close().await;

    let (_store, mut log) = open(directory.path()).await;
    assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 9)));
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(1, 4)));
    let indices: Vec<u64> = log.try_get_log_entries(0..100).await.unwrap().iter().map(RaftEntry::index).collect();
    assert_eq!(indices, [5, 6, 7, 8, 9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_read_returns_few_bytes_and_at_least_one_entry() {
    let directory = TempDir::new().unwrap();
    let (_store, mut log) = open(directory.path()).await;
    let mib: &'static [u8] = Box::leak(vec![5; 1 << 20].into_boxed_slice());
    log.blocking_append((0..12).map(|index| command(1, index, mib))).await.unwrap();
    // The oldest entries are now only in the database. The newest are in memory.
    for start in 0..12 {
        let some = log.limited_get_log_entries(start, 12).await.unwrap();
        assert!(!some.is_empty() && some.len() <= 4, "{} entries from {start}", some.len());
        assert_eq!(some[0].index(), start);
    }
    assert_eq!(log.try_get_log_entries(0..12).await.unwrap().len(), 12);
}

/// Changes the record of an entry while the store is closed.
fn tamper(directory: &Path, index: u64, change: impl FnOnce(&mut Vec<u8>)) {
    let env = Env::real();
    let db =
        eigenshift_env::database::open(env.disk.as_ref(), &directory.join("raft.redb"), super::CACHE_BYTES).unwrap();
    let transaction = db.begin_write().unwrap();
    {
        let mut log = transaction.open_table(LOG).unwrap();
        let mut bytes = log.remove(("oracle", index)).unwrap().unwrap().value().to_vec();
        change(&mut bytes);
        if !bytes.is_empty() {
            log.insert(("oracle", index), bytes.as_slice()).unwrap();
        }
    }
    transaction.commit().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_torn_corrupt_or_missing_entry_is_reported() {
    let changes: [fn(&mut Vec<u8>); 4] = [
        |bytes| bytes.truncate(bytes.len() - 1),
        |bytes| *bytes.last_mut().unwrap() ^= 1,
        |bytes| bytes[0] = DISK_VERSION + 1,
        Vec::clear,
    ];
    for change in changes {
        let directory = TempDir::new().unwrap();
        let (store, mut log) = open(directory.path()).await;
        log.blocking_append((0..3).map(|index| command(1, index, b"payload"))).await.unwrap();
        drop(log);
        store.close().await;
        tamper(directory.path(), 1, change);
        let store = Store::open(&Env::real(), directory.path()).unwrap();
        let Err(Error::Corrupt { group, what }) = store.open_group(&avs(), &identity(), false).await.map(drop) else {
            panic!("a corrupt log was opened");
        };
        assert_eq!(group, avs());
        assert!(what.contains("entry 1"), "{what}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_has_one_identity_and_is_open_once_at_a_time() {
    let directory = TempDir::new().unwrap();
    let (store, log) = open(directory.path()).await;
    assert!(matches!(store.open_group(&avs(), &identity(), false).await.map(drop), Err(Error::AlreadyRunning(_))));
    drop(log);
    let other = Identity { node: NodeId(2), ..identity() };
    assert!(matches!(store.open_group(&avs(), &other, false).await.map(drop), Err(Error::OtherIdentity { .. })));
    store.open_group(&avs(), &identity(), false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reopening_a_log_waits_for_pending_changes() {
    let directory = TempDir::new().unwrap();
    let (store, mut log) = open(directory.path()).await;
    log.blocking_append((0..12).map(|index| command(1, index, b"payload"))).await.unwrap();
    log.purge(id(1, 4)).await.unwrap();
    log.truncate_after(Some(id(1, 8))).await.unwrap();
    log.save_committed(Some(id(1, 7))).await.unwrap();
    drop(log);
    store.released(&avs()).await;
    let mut log = store.open_group(&avs(), &identity(), false).await.unwrap();
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 4)), Some(id(1, 8))));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(1, 7)));
    let entries = log.try_get_log_entries(0..20).await.unwrap();
    assert_eq!(entries.iter().map(RaftEntry::index).collect::<Vec<_>>(), [5, 6, 7, 8]);
}

fn snapshot(index: u64) -> SnapshotFile {
    let meta = SnapshotMeta { last_log_id: Some(id(1, index)), last_membership: StoredMembership::default() };
    SnapshotFile::new(&meta, Bytes::from_static(b"body"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forgetting_a_group_erases_only_that_group() {
    let directory = TempDir::new().unwrap();
    let store = Store::open(&Env::real(), directory.path()).unwrap();
    // One name is the beginning of another.
    let names: [AvsId; 3] = ["a", "a-1", "b"].map(|name| name.parse().unwrap());
    for name in &names {
        let mut log = store.open_group(name, &identity(), false).await.unwrap();
        log.save_vote(&Vote::new(3, 1)).await.unwrap();
        log.blocking_append((0..3).map(|index| command(1, index, b"payload"))).await.unwrap();
        log.save_snapshot(snapshot(1)).await.unwrap();
        if *name == names[0] {
            assert!(matches!(store.forget(name).await, Err(Error::AlreadyRunning(_))), "it is open");
        }
    }
    for name in &names {
        store.released(name).await;
    }
    store.forget(&names[0]).await.unwrap();
    store.forget(&names[0]).await.unwrap();
    let other = Identity { node: NodeId(9), ..identity() };
    let mut log = store.open_group(&names[0], &other, false).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, None);
    assert_eq!(log.read_vote().await.unwrap(), None);
    assert!(log.snapshot().await.unwrap().is_none());
    for name in &names[1..] {
        let mut log = store.open_group(name, &identity(), false).await.unwrap();
        assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(id(1, 2)));
        assert!(log.read_vote().await.unwrap().is_some() && log.snapshot().await.unwrap().is_some());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn opening_the_store_removes_the_snapshot_that_a_crash_left_half_written() {
    let directory = TempDir::new().unwrap();
    let (store, log) = open(directory.path()).await;
    log.save_snapshot(snapshot(1)).await.unwrap();
    drop(log);
    store.close().await;
    let half = directory.path().join("snapshots/snap-oracle-2.tmp");
    std::fs::write(&half, b"half").unwrap();
    let (_store, log) = open(directory.path()).await;
    assert!(!half.exists());
    assert!(log.snapshot().await.unwrap().is_some());
}

/// A disk that can fail or delay an fsync, and that can replace a snapshot while it is read.
struct FaultyDisk {
    disk: Arc<dyn Disk>,
    switch: Arc<Switch>,
}

#[derive(Debug, Default)]
struct Switch {
    fails: AtomicBool,
    /// Somebody saves snapshot 2 just before the next file is read, and removes that file.
    replaces: AtomicBool,
    held: Mutex<bool>,
    released: Condvar,
}

#[derive(Debug)]
struct FaultyFile {
    file: Box<dyn RandomAccess>,
    switch: Arc<Switch>,
}

impl RandomAccess for FaultyFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.file.read_at(offset, buffer)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        let mut held = self.switch.held.lock();
        while *held {
            self.switch.released.wait(&mut held);
        }
        if self.switch.fails.load(Ordering::SeqCst) {
            Err(io::Error::other("the disk is gone"))
        } else {
            self.file.sync()
        }
    }
}

impl Disk for FaultyDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn read(&self, path: &Path, max: u64) -> io::Result<Option<Vec<u8>>> {
        if self.switch.replaces.swap(false, Ordering::SeqCst) {
            self.disk
                .write_atomic(&path.with_file_name("snap-oracle-2"), &frame::encode(DISK_VERSION, &snapshot(2)))?;
            self.disk.remove(path)?;
        }
        self.disk.read(path, max)
    }

    fn write_atomic(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        self.disk.write_atomic(path, bytes)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(path)
    }

    fn lock(&self, directory: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        self.disk.lock(directory)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn RandomAccess>> {
        Ok(Box::new(FaultyFile { file: self.disk.open(path)?, switch: Arc::clone(&self.switch) }))
    }
}

fn faulty_env() -> (Env, Arc<Switch>) {
    let mut env = Env::real();
    let switch = Arc::new(Switch::default());
    env.disk = Arc::new(FaultyDisk { disk: env.disk, switch: Arc::clone(&switch) });
    (env, switch)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reading_a_snapshot_during_its_replacement_returns_the_new_snapshot() {
    let (env, switch) = faulty_env();
    let directory = TempDir::new().unwrap();
    let store = Store::open(&env, directory.path()).unwrap();
    let log = store.open_group(&avs(), &identity(), false).await.unwrap();
    log.save_snapshot(snapshot(1)).await.unwrap();
    switch.replaces.store(true, Ordering::SeqCst);
    let found = log.snapshot().await.unwrap().expect("there is always a snapshot");
    assert_eq!(found.last.unwrap().index, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_continues_without_disk_space_for_a_snapshot_and_takes_one_later() {
    let machine = sim::Machine::new(&sim::World::default(), 1);
    let env = machine.env();
    let store = Store::open(&env, Path::new("/raft")).unwrap();
    let options = TransportOptions { listen: "127.0.0.1:0".parse().unwrap(), security: Security::InsecureLoopback };
    let transport = Transport::start(options, &env).await.unwrap();
    let Identity { cluster, epoch, node } = identity();
    let options = GroupOptions {
        avs: avs(),
        cluster,
        epoch,
        node,
        key: eigenshift_types::NodeKey::from_seed(&[1; 32]).into(),
        has_voted: false,
        min_absence: Duration::ZERO,
        timing: Timing {
            heartbeat: Duration::from_millis(100),
            election_min: Duration::from_millis(800),
            election_max: Duration::from_millis(1600),
        },
        snapshot_every: 4,
        keep_logs: 1,
        peers: PeerBook::default(),
    };
    let group = Group::start(options, &store, &transport, Told::default(), &env).await.unwrap();
    let key = NodePublicKey(B256::repeat_byte(1));
    group.bootstrap(Peer { node, raft_url: transport.local_url(), key }).await.unwrap();
    group.leadership().wait_for(|seen| seen.ready).await.unwrap();

    machine.disk.set_fault(Some(DiskFault::Full));
    for _ in 0..30 {
        group.propose(Bytes::from_static(b"the disk is full")).await.unwrap();
    }
    assert_eq!(group.health().purged, None, "the log must stay");
    machine.disk.set_fault(None);
    while group.health().purged.is_none() {
        group.propose(Bytes::from_static(b"there is disk space")).await.unwrap();
    }
    assert!(!machine.disk.list(Path::new("/raft/snapshots")).unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_during_snapshot_installation_stops_only_that_group() {
    let machine = sim::Machine::new(&sim::World::default(), 1);
    let env = machine.env();
    let store = Store::open(&env, Path::new("/raft")).unwrap();
    let log = store.open_group(&avs(), &identity(), false).await.unwrap();
    machine.disk.set_fault(Some(DiskFault::Full));
    let meta = SnapshotMeta { last_log_id: Some(id(1, 7)), last_membership: StoredMembership::default() };
    applier(&env, log).install_snapshot(&meta, Bytes::from_static(&[0; 32])).await.unwrap_err();
    machine.disk.set_fault(None);
    let mut other = store.open_group(&"other".parse().unwrap(), &identity(), false).await.unwrap();
    other.blocking_append([command(1, 0, b"kept")]).await.unwrap();
    assert!(store.poisoned().borrow().is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_fsync_poisons_the_store_permanently() {
    let (env, switch) = faulty_env();
    let directory = TempDir::new().unwrap();
    let store = Store::open(&env, directory.path()).unwrap();
    let mut log = store.open_group(&avs(), &identity(), false).await.unwrap();
    let mut other = store.open_group(&"other".parse().unwrap(), &identity(), false).await.unwrap();
    log.blocking_append([command(1, 0, b"kept")]).await.unwrap();

    switch.fails.store(true, Ordering::SeqCst);
    log.blocking_append([command(1, 1, b"lost")]).await.unwrap_err();
    let mut poisoned = store.poisoned();
    assert!(poisoned.wait_for(Option::is_some).await.unwrap().as_ref().unwrap().contains("the disk is gone"));

    // The disk works again, but the store does not trust it any more, for any group.
    switch.fails.store(false, Ordering::SeqCst);
    log.save_vote(&Vote::new(9, 1)).await.unwrap_err();
    other.save_vote(&Vote::new(9, 1)).await.unwrap_err();
    assert_eq!(log.read_vote().await.unwrap(), None);

    let image = crash_image(directory.path());
    let (_reopened, mut log) = open(image.path()).await;
    assert_eq!(log.read_vote().await.unwrap(), None);
    assert_eq!(log.try_get_log_entries(0..1).await.unwrap(), vec![command(1, 0, b"kept")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn appended_entries_are_readable_at_once_and_acknowledged_only_when_durable() {
    let (env, switch) = faulty_env();
    let directory = TempDir::new().unwrap();
    let store = Store::open(&env, directory.path()).unwrap();
    let mut log = store.open_group(&avs(), &identity(), false).await.unwrap();

    *switch.held.lock() = true;
    let (sender, acknowledged) = Types::oneshot();
    log.append([command(1, 0, b"a"), command(1, 1, b"b")], IOFlushed::signal(sender)).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..2).await.unwrap().len(), 2);
    let mut acknowledged = std::pin::pin!(acknowledged);
    assert!(futures::poll!(&mut acknowledged).is_pending());

    // Replace an entry while its first version is not durable yet.
    log.truncate_after(Some(id(1, 0))).await.unwrap();
    let (sender, again) = Types::oneshot();
    log.append([command(2, 1, b"B")], IOFlushed::signal(sender)).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..5).await.unwrap(), vec![command(1, 0, b"a"), command(2, 1, b"B")]);

    *switch.held.lock() = false;
    switch.released.notify_all();
    acknowledged.await.unwrap().unwrap();
    again.await.unwrap().unwrap();
    assert_eq!(log.try_get_log_entries(0..5).await.unwrap(), vec![command(1, 0, b"a"), command(2, 1, b"B")]);
}

/// Later versions must read these files. If this test fails, introduce a new `DISK_VERSION`; do not change the digests.
#[test]
fn records_on_disk_are_pinned() {
    let membership = MembershipRecord {
        configs: vec![[1, 2].into()],
        nodes: [(1, Member { url: "https://a:1".into(), key: NodePublicKey(B256::repeat_byte(0xaa)) })].into(),
    };
    let at = LogIdRecord { term: 2, node: 1, index: 3 };
    let records = [
        frame::encode(DISK_VERSION, &VoteRecord { term: 2, node: 1, committed: true }),
        frame::encode(DISK_VERSION, &EntryRecord { id: at, payload: PayloadRecord::Blank }),
        frame::encode(
            DISK_VERSION,
            &EntryRecord { id: at, payload: PayloadRecord::Command(Bytes::from_static(b"hi")) },
        ),
        frame::encode(DISK_VERSION, &EntryRecord { id: at, payload: PayloadRecord::Membership(membership) }),
        frame::encode(DISK_VERSION, &identity()),
    ];
    let digests: Vec<String> =
        records.iter().map(|record| format!("{} {:08x}", record.len(), crc32fast::hash(record))).collect();
    assert_eq!(digests, ["29 5b5325f8", "43 2e5c178b", "50 7c552410", "125 d5768254", "61 4be307c2"]);
}

#[tokio::test]
async fn a_guard_count_and_a_recovery_are_kept_only_for_the_identity_that_stored_them() {
    let former = Identity { node: NodeId(2), ..identity() };
    for (owner, expected) in [(identity(), 7), (former, 0)] {
        let directory = tempfile::tempdir().unwrap();
        let (store, log) = open(directory.path()).await;
        log.save_guard_writes(&owner, 7).await.unwrap();
        log.save_guard_writes(&owner, 6).await.unwrap();
        log.save_recovering(&owner, true).await.unwrap();
        drop(log);
        store.close().await;
        let (_store, log) = open(directory.path()).await;
        assert_eq!((log.guard_writes(), log.was_recovering()), (expected, expected > 0));
    }
}
