//! The signing guard.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod releases;

use std::path::{Path, PathBuf};

use eigenshift_env::Env;
use eigenshift_env::sim::disk::DiskFault;
use eigenshift_env::sim::{Machine, World};
use eigenshift_types::{Address, B256, BlockRef, NodeId, NodeKey, ResponseKey, Service};
use tempfile::TempDir;

use crate::guard::{Floor, Guard, GuardError, GuardedTask, Owner, SignedResponse};

const TASK: u32 = 7;

struct Fixture {
    env: Env,
    directory: TempDir,
    service: Service,
    owner: Owner,
}

impl Fixture {
    fn new() -> Self {
        let service =
            Service { avs: "avs".parse().unwrap(), chain_id: 31337, service_manager: Address::repeat_byte(0x11) };
        let owner = Owner { node: NodeId(4), key: NodeKey::from_seed(&[4; 32]).public() };
        Self { env: Env::real(), directory: tempfile::tempdir().unwrap(), service, owner }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("guard.redb")
    }

    /// Opens the guard. `fresh`: the node has just become a member, so a missing file may be created.
    fn open_as(&self, owner: Owner, fresh: bool) -> Result<Guard, GuardError> {
        Guard::open(&self.env, &self.path(), owner, self.service.clone(), fresh)
    }

    fn open(&self, fresh: bool) -> Guard {
        self.open_as(self.owner, fresh).unwrap()
    }
}

fn signed(key: &str, digest: u8) -> SignedResponse {
    SignedResponse {
        key: ResponseKey::new(key.as_bytes().to_vec()).unwrap(),
        payload: vec![digest; 9].into(),
        digest: B256::repeat_byte(digest),
        extension: vec![0xee].into(),
        signature: vec![digest; 64].into(),
    }
}

fn refused(result: Result<Guard, GuardError>) -> GuardError {
    result.err().expect("the guard must not open")
}

fn bytes(path: &Path) -> Vec<u8> {
    std::fs::read(path).unwrap()
}

#[test]
fn signed_responses_survive_reopening() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("a", 1), signed("b", 2)], &[]).unwrap();
    guard.record(TASK + 1, &[signed("a", 3)], &[]).unwrap();
    drop(guard);
    let guard = fixture.open(false);
    assert_eq!(guard.signed(TASK).unwrap(), [signed("a", 1), signed("b", 2)]);
    assert_eq!(guard.signed(TASK + 1).unwrap(), [signed("a", 3)]);
    assert_eq!(guard.signed(TASK - 1).unwrap(), []);
}

#[test]
fn a_transient_fault_is_not_reported_as_corruption() {
    let Fixture { env, directory, service, owner } = Fixture::new();
    // A directory that cannot be read. The tests may run as root, who can read all others.
    let file = directory.path().join("file");
    std::fs::write(&file, b"").unwrap();
    let unreadable = refused(Guard::open(&env, &file.join("guard.redb"), owner, service.clone(), false));
    assert!(matches!(unreadable, GuardError::Storage(_)), "{unreadable}");

    let machine = Machine::new(&World::default(), 1);
    let open = || Guard::open(&machine.env(), Path::new("/guard.redb"), owner, service.clone(), true);
    machine.disk.set_fault(Some(DiskFault::Full));
    let full = refused(open());
    assert!(matches!(full, GuardError::Storage(_)), "{full}");
    machine.disk.set_fault(None);
    open().unwrap();
}

#[test]
fn signed_responses_are_durable_before_record_returns() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    // A crash at this point would leave the files as they are on disk now. So open a copy of them.
    let copy = fixture.directory.path().join("crashed").join("guard.redb");
    std::fs::create_dir(copy.parent().unwrap()).unwrap();
    for ending in ["redb", "journal"] {
        std::fs::copy(fixture.path().with_extension(ending), copy.with_extension(ending)).unwrap();
    }
    let after = Guard::open(&fixture.env, &copy, fixture.owner, fixture.service.clone(), false).unwrap();
    assert_eq!(after.signed(TASK).unwrap(), [signed("a", 1)]);
    // With a lower count, the crash would look like a restore.
    assert_eq!([*guard.writes().borrow(), *after.writes().borrow()], [1, 1]);
}

#[test]
fn the_write_count_skips_refusals_and_survives_checkpoints_pruning_and_a_handover() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    // More than the journal holds.
    for task in 0..20_u32 {
        guard.record(task, &[signed("a", 1)], &[]).unwrap();
    }
    guard.record(TASK, &[signed("a", 2)], &[]).unwrap_err();
    assert_eq!(guard.prune(Floor { index: u32::MAX, block: u64::MAX }).unwrap(), 20);
    assert_eq!(*guard.writes().borrow(), 20);
    drop(guard);
    let next_node = Owner { node: NodeId(9), ..fixture.owner };
    Guard::pass_on(&fixture.env, &fixture.path(), fixture.owner, next_node).unwrap();
    assert_eq!(*fixture.open_as(next_node, true).unwrap().writes().borrow(), 20);
}

#[test]
fn a_second_digest_for_a_key_is_refused_and_the_first_stays() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    let error = guard.record(TASK, &[signed("a", 2)], &[]).unwrap_err();
    let first = B256::repeat_byte(1);
    let second = B256::repeat_byte(2);
    assert!(
        matches!(error, GuardError::Equivocation { signed, asked } if signed == first && asked == second),
        "{error}"
    );
    drop(guard);
    let guard = fixture.open(false);
    assert!(matches!(guard.record(TASK, &[signed("a", 2)], &[]), Err(GuardError::Equivocation { .. })));
    assert_eq!(guard.signed(TASK).unwrap(), [signed("a", 1)]);
}

#[test]
fn one_refused_response_rejects_the_whole_batch() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("b", 1)], &[]).unwrap();
    assert!(guard.record(TASK, &[signed("a", 5), signed("b", 2), signed("c", 6)], &[]).is_err());
    assert_eq!(guard.signed(TASK).unwrap(), [signed("b", 1)]);
}

#[test]
fn repeated_responses_and_other_keys_and_tasks_are_accepted() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    for _ in 0..2 {
        guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    }
    // Only the digest must be the same. The guard keeps the payload that came first.
    let other_words = SignedResponse { payload: vec![0xff].into(), ..signed("a", 1) };
    guard.record(TASK, &[other_words], &[]).unwrap();
    assert_eq!(guard.signed(TASK).unwrap(), [signed("a", 1)]);
    guard.record(TASK, &[signed("aa", 2)], &[]).unwrap();
    // Same last byte as `TASK`: the whole number must be part of the key.
    guard.record(TASK + 256, &[signed("a", 3)], &[]).unwrap();
    assert_eq!(guard.signed(TASK).unwrap(), [signed("a", 1), signed("aa", 2)]);
}

#[test]
fn a_task_of_another_block_may_have_another_digest_and_both_blocks_are_known() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    let in_block = |number: u64| BlockRef { number, hash: B256::repeat_byte(9) };
    let task = |number| GuardedTask { index: TASK, event_block: Some(in_block(number)), trigger: None };
    guard.record(task(3), &[signed("a", 1), signed("b", 1)], &[]).unwrap();
    assert!(
        matches!(guard.record(task(4), &[signed("a", 2)], &[]), Err(GuardError::OtherBlock(block)) if block == in_block(3))
    );
    guard.record(task(4), &[signed("a", 2)], &[in_block(3)]).unwrap();
    assert!(matches!(guard.record(task(3), &[signed("a", 2)], &[in_block(4)]), Err(GuardError::Equivocation { .. })));
    assert_eq!(guard.signed(task(3)).unwrap(), [signed("a", 1), signed("b", 1)]);
    assert_eq!(guard.signed(task(4)).unwrap(), [signed("a", 2)]);
    assert_eq!(guard.signed(TASK).unwrap(), [], "no task without an event was signed");
    assert_eq!(guard.event_blocks(TASK).unwrap(), [in_block(3), in_block(4)]);
    assert_eq!(guard.event_blocks(TASK + 1).unwrap(), []);
}

#[test]
fn cluster_and_contract_tasks_with_one_index_cannot_conflict() {
    let event = |index| GuardedTask {
        index,
        event_block: Some(BlockRef { number: 3, hash: B256::repeat_byte(3) }),
        trigger: None,
    };
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(1, &[signed("a", 1)], &[]).unwrap();
    let refused = guard.record(event(1), &[signed("a", 2)], &[]);
    assert!(matches!(refused, Err(GuardError::Equivocation { .. })), "{refused:?}");
    guard.record(event(1), &[signed("a", 1)], &[]).unwrap();
    guard.record(event(2), &[signed("a", 1)], &[]).unwrap();
    let refused = guard.record(2, &[signed("a", 2)], &[]);
    assert!(matches!(refused, Err(GuardError::Equivocation { .. })), "{refused:?}");
}

#[test]
fn an_event_is_answered_under_one_index_also_after_a_restart() {
    let event_block = Some(BlockRef { number: 3, hash: B256::repeat_byte(3) });
    let event = |index| GuardedTask { index, event_block, trigger: Some(B256::repeat_byte(9)) };
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(event(1), &[signed("a", 1)], &[]).unwrap();
    guard.record(event(1), &[signed("b", 2)], &[]).unwrap();
    guard.close();
    let guard = fixture.open(false);
    let refused = guard.record(event(2), &[signed("a", 3)], &[]);
    assert!(matches!(refused, Err(GuardError::Equivocation { .. })), "{refused:?}");
    assert_eq!(guard.signed(event(2)).unwrap(), []);
}

#[test]
fn two_digests_in_one_call_for_one_key_are_refused() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    assert!(matches!(guard.record(TASK, &[signed("a", 1), signed("a", 2)], &[]), Err(GuardError::Equivocation { .. })));
    assert_eq!(guard.signed(TASK).unwrap(), []);
}

#[test]
fn a_member_without_its_guard_file_cannot_open_one_and_none_is_created() {
    let fixture = Fixture::new();
    assert!(matches!(refused(fixture.open_as(fixture.owner, false)), GuardError::Missing));
    assert!(!fixture.path().exists());
}

#[test]
fn an_emptied_guard_on_a_member_refuses() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    drop(guard);
    std::fs::write(fixture.path(), []).unwrap();
    assert!(matches!(refused(fixture.open_as(fixture.owner, false)), GuardError::Missing));
}

#[test]
fn the_guard_of_another_node_or_key_refuses() {
    let fixture = Fixture::new();
    fixture.open(true).record(TASK, &[signed("a", 1)], &[]).unwrap();
    let other_node = Owner { node: NodeId(5), ..fixture.owner };
    let other_key = Owner { key: NodeKey::from_seed(&[5; 32]).public(), ..fixture.owner };
    for owner in [other_node, other_key] {
        for fresh in [false, true] {
            assert!(matches!(refused(fixture.open_as(owner, fresh)), GuardError::OtherNode { found: NodeId(4), .. }));
        }
    }
    assert_eq!(fixture.open(false).signed(TASK).unwrap(), [signed("a", 1)]);
}

#[test]
fn a_corrupt_guard_refuses_and_is_not_overwritten() {
    let fixture = Fixture::new();
    fixture.open(true).record(TASK, &[signed("a", 1)], &[]).unwrap();
    let intact = bytes(&fixture.path());
    let garbage = vec![0xa5; intact.len()];
    let mut wrong_head = intact.clone();
    wrong_head[..8].fill(0);
    let cut = intact[..intact.len() / 2].to_vec();
    for (what, corrupt) in [("garbage", garbage), ("another head", wrong_head), ("cut", cut)] {
        std::fs::write(fixture.path(), &corrupt).unwrap();
        for fresh in [false, true] {
            let error = refused(fixture.open_as(fixture.owner, fresh));
            assert!(matches!(error, GuardError::Open(_) | GuardError::Storage(_)), "{what}: {error}");
            assert!(bytes(&fixture.path()) == corrupt, "{what}: the file was overwritten");
        }
    }
    std::fs::write(fixture.path(), &intact).unwrap();
    assert_eq!(fixture.open(false).signed(TASK).unwrap(), [signed("a", 1)]);
}

#[test]
fn a_closed_guard_signs_nothing_and_can_be_opened_again() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    let clone = guard.clone();
    guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    guard.close();
    assert!(matches!(clone.record(TASK, &[signed("b", 2)], &[]), Err(GuardError::Closed)));
    assert!(matches!(clone.signed(TASK), Err(GuardError::Closed)));
    let again = fixture.open(false);
    assert_eq!(again.signed(TASK).unwrap(), [signed("a", 1)]);
}

#[test]
fn an_operators_next_node_is_bound_by_what_its_removed_node_signed() {
    let fixture = Fixture::new();
    let next_node = Owner { node: NodeId(9), ..fixture.owner };
    let pass = |from: Owner, to: Owner| Guard::pass_on(&fixture.env, &fixture.path(), from, to);
    assert!(matches!(pass(fixture.owner, next_node), Err(GuardError::Missing)), "there is none yet, and none is made");
    let guard = fixture.open(true);
    guard.record(TASK, &[signed("a", 1)], &[]).unwrap();
    guard.close();
    // Only the guard's owner can pass it on. A second call changes nothing.
    let other_owner = Owner { node: NodeId(5), ..fixture.owner };
    assert!(matches!(pass(other_owner, next_node), Err(GuardError::OtherNode { .. })));
    pass(fixture.owner, next_node).unwrap();
    pass(fixture.owner, next_node).unwrap();
    assert!(matches!(fixture.open_as(fixture.owner, false), Err(GuardError::OtherNode { .. })));
    let guard = fixture.open_as(next_node, true).unwrap();
    assert_eq!(guard.signed(TASK).unwrap(), [signed("a", 1)]);
    assert!(matches!(guard.record(TASK, &[signed("a", 2)], &[]), Err(GuardError::Equivocation { .. })));
}

#[test]
fn pruning_persists_a_signing_floor_and_keeps_newer_records() {
    let fixture = Fixture::new();
    let guard = fixture.open(true);
    let of_event = |index, number: u8| GuardedTask {
        index,
        event_block: Some(BlockRef { number: number.into(), hash: B256::repeat_byte(number) }),
        trigger: Some(B256::repeat_byte(number)),
    };
    let old = [GuardedTask::from(1), of_event(3, 10)];
    let kept = [GuardedTask::from(2), of_event(4, 20)];
    for task in old.into_iter().chain(kept) {
        guard.record(task, &[signed("a", 1)], &[]).unwrap();
    }
    let floor = Floor { index: 2, block: 20 };
    assert_eq!([guard.prune(floor).unwrap(), guard.prune(floor).unwrap()], [2, 0]);
    drop(guard);
    let guard = fixture.open(false);
    for task in old {
        assert_eq!(guard.signed(task).unwrap(), []);
        assert!(matches!(guard.record(task, &[signed("a", 2)], &[]), Err(GuardError::Pruned)));
    }
    assert!(kept.into_iter().all(|task| guard.signed(task).unwrap() == [signed("a", 1)]));
    // A floor that a leader has invented must not stop the next tasks.
    guard.prune(Floor { index: u32::MAX, block: u64::MAX }).unwrap();
    for task in [GuardedTask::from(5), of_event(6, 21)] {
        guard.record(task, &[signed("a", 1)], &[]).unwrap();
    }
}

#[tokio::test]
async fn a_conflict_among_grouped_writes_refuses_only_the_later_response() {
    for (last_task, is_accepted) in [(3, true), (1, false)] {
        let fixture = Fixture::new();
        let guard = fixture.open(true);
        let (queue, mut jobs) = tokio::sync::mpsc::channel(8);
        let pool = eigenshift_env::Pool::over(queue);
        let record = |task: u32, digest| {
            let sign = move || vec![signed("k", digest)];
            guard.record_answer(&pool, task.into(), sign, Vec::new(), None, std::future::ready(()))
        };
        // One job serves all three writes, and runs only after they are queued.
        let run_jobs = async { jobs.recv().await.unwrap()() };
        let (first, second, third, ()) = futures::join!(record(1, 1), record(2, 2), record(last_task, 3), run_jobs);
        assert_eq!([first.is_ok(), second.is_ok(), third.is_ok()], [true, true, is_accepted]);
        guard.close();
        let guard = fixture.open(false);
        let stored = [1, 2, 3].map(|task: u32| guard.signed(task).unwrap());
        assert_eq!(
            stored,
            [vec![signed("k", 1)], vec![signed("k", 2)], Vec::from_iter(is_accepted.then(|| signed("k", 3)))]
        );
    }
}
