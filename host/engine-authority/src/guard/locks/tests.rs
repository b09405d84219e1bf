#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests panic on unexpected values")]

use std::path::Path;

use eigenshift_env::Env;
use eigenshift_env::sim::World;
use eigenshift_testing::ledger::{block, key};
use eigenshift_types::ids::CLUSTER_INDEX_FLAG;
use eigenshift_types::recovery::{Recovery, RecoveryStage};
use eigenshift_types::{Address, Bytes, NodeId, NodeKey, Service};

use super::super::group::Write;
use super::super::{Floor, Owner};
use super::*;

const BROKEN: B256 = B256::repeat_byte(1);
const FIXED: B256 = B256::repeat_byte(2);
const PATH: &str = "/guard.redb";

fn owner(node: u64) -> Owner {
    Owner { node: NodeId(node), key: NodeKey::from_seed(&[4; 32]).public() }
}

fn open(env: &Env, node: u64) -> Guard {
    let service = Service { avs: "avs".parse().unwrap(), chain_id: 1, service_manager: Address::ZERO };
    Guard::open(env, Path::new(PATH), owner(node), service, true).unwrap()
}

fn new_guard() -> (Env, Guard) {
    let env = Env::simulated(&World::default(), 1);
    let guard = open(&env, 1);
    (env, guard)
}

fn request(id: u8, index: TaskIndex) -> Question {
    Question { id: B256::repeat_byte(id), task: index.into(), reference_block: block(5) }
}

fn event(id: u8, index: TaskIndex) -> Question {
    let task = GuardedTask { index, event_block: Some(block(5)), trigger: Some(B256::repeat_byte(id)) };
    Question { task, ..request(id, index) }
}

fn response(time: u32, (name, message): (&str, u8)) -> SignedResponse {
    let digest = SigningDomain::Bn254Table { time }.signed_digest(B256::repeat_byte(message));
    SignedResponse { key: key(name), payload: Bytes::new(), digest, extension: Bytes::new(), signature: Bytes::new() }
}

/// Whether the guard accepts a response key and its message under this bundle and table.
fn signs(guard: &Guard, question: Question, bundle: B256, time: u32, given: (&str, u8)) -> bool {
    let messages = vec![(key(given.0), B256::repeat_byte(given.1))];
    let domains = vec![SigningDomain::Bn254Table { time: 1 }];
    let answer = Some(Answer { question, bundle, messages, domains, request: Some(vec![given.1].into()) });
    let responses = vec![response(time, given)];
    let span = tracing::Span::none();
    guard.store(&[Write { task: question.task, responses, dropped: Vec::new(), answer, span }]).is_ok()
}

#[test]
fn the_first_signature_locks_the_message_for_every_bundle_and_table() {
    for of in [event, request] {
        let (env, guard) = new_guard();
        assert!(signs(&guard, of(1, 7), BROKEN, 1, ("a", 1)));
        drop(guard);
        let guard = open(&env, 1);
        assert!(!signs(&guard, of(1, 7), BROKEN, 2, ("a", 2)), "another message");
        assert!(!signs(&guard, of(1, 8), FIXED, 1, ("a", 1)), "another index");
        assert!(!signs(&guard, Question { reference_block: block(6), ..of(1, 7) }, BROKEN, 1, ("a", 1)));
        assert!(signs(&guard, of(1, 7), FIXED, 2, ("a", 1)));
        assert_eq!(guard.signed(of(1, 7).task).unwrap(), [response(2, ("a", 1))], "batches read this");
        assert!(!signs(&guard, of(1, 7), FIXED, 2, ("b", 2)), "a further key under another bundle");
        assert!(signs(&guard, of(1, 7), BROKEN, 2, ("b", 2)));
    }
}

#[test]
fn a_lock_keeps_the_request_of_its_answer_until_that_is_replaced() {
    let (env, guard) = new_guard();
    assert!(signs(&guard, event(1, 7), BROKEN, 1, ("a", 1)));
    assert!(signs(&guard, event(1, 7), BROKEN, 1, ("b", 2)));
    drop(guard);
    let guard = open(&env, 1);
    let kept = || guard.stored(&event(1, 0)).unwrap().lock.unwrap().request.unwrap().to_vec();
    assert_eq!(kept(), [1]);
    guard.unlock(&[event(1, 7)], Permit { bundle: Some(FIXED), ..Permit::default() }).unwrap();
    assert!(signs(&guard, event(1, 7), FIXED, 1, ("a", 3)));
    assert_eq!(kept(), [3]);
}

#[test]
fn a_response_from_before_version_5_counts_as_a_lock() {
    let (_env, guard) = new_guard();
    guard.record(event(1, 7).task, &[response(1, ("a", 1))], &[]).unwrap();
    assert_eq!(guard.stored(&event(1, 7)).unwrap().lock, None);
    let accepted = [("a", 2), ("b", 1), ("a", 1), ("b", 1)].map(|given| signs(&guard, event(1, 7), FIXED, 2, given));
    assert_eq!(accepted, [false, false, true, false]);
}

#[test]
fn an_unlock_lets_one_bundle_replace_one_answer_once() {
    let (env, guard) = new_guard();
    assert!(signs(&guard, event(1, 7), BROKEN, 1, ("a", 1)));
    assert!(signs(&guard, event(2, 8), BROKEN, 1, ("a", 1)));
    guard.unlock(&[event(1, 7)], Permit { bundle: Some(FIXED), ..Permit::default() }).unwrap();
    drop(guard);
    let guard = open(&env, 1);
    assert!(!signs(&guard, event(2, 8), FIXED, 1, ("a", 2)), "another question");
    assert!(!signs(&guard, event(1, 8), FIXED, 1, ("b", 2)), "another question's index");
    assert!(!signs(&guard, event(1, 7), B256::ZERO, 1, ("a", 2)), "another bundle");
    assert!(signs(&guard, event(1, 7), FIXED, 1, ("a", 1)), "the same answer does not use up the unlock");
    assert!(signs(&guard, event(1, 9), FIXED, 1, ("a", 2)));
    assert!(guard.signed(event(1, 7).task).unwrap().is_empty(), "no batch may repeat the old answer");
    assert!(!signs(&guard, event(1, 9), FIXED, 1, ("a", 3)));
    assert!(!signs(&guard, event(1, 7), BROKEN, 1, ("a", 1)));
}

#[test]
fn an_unlock_of_a_split_lets_the_same_bundle_answer_once_more() {
    for second in [1, 2] {
        let (env, guard) = new_guard();
        assert!(signs(&guard, event(1, 7), FIXED, 1, ("a", 1)));
        guard.unlock(&[event(1, 7)], Permit { bundle: Some(FIXED), answers_again: true, ..Permit::default() }).unwrap();
        drop(guard);
        let guard = open(&env, 1);
        assert!(signs(&guard, event(1, 7), FIXED, 1, ("a", second)));
        assert!(!signs(&guard, event(1, 7), FIXED, 1, ("a", 3)));
    }
}

#[test]
fn an_inherited_guard_names_its_former_owner_only_if_that_node_sealed_it() {
    let (env, guard) = new_guard();
    drop(guard);
    let pass = |from: u64, to: u64| {
        Guard::pass_on(&env, Path::new(PATH), owner(from), owner(to)).unwrap();
        open(&env, to).predecessor
    };
    assert_eq!(pass(1, 2), None, "a backup has no seal");
    Guard::seal(&env, Path::new(PATH), owner(2)).unwrap();
    assert_eq!([pass(2, 3), pass(2, 3)], [Some(owner(2)); 2], "a start may be repeated");
    assert_eq!([pass(3, 2), pass(2, 4)], [None; 2], "a seal counts once");
}

#[test]
fn a_guard_keeps_the_block_of_its_creation_and_an_inherited_one_gets_none() {
    let service = Service { avs: "avs".parse().unwrap(), chain_id: 1, service_manager: Address::ZERO };
    for first in [None, Some(7)] {
        let env = Env::simulated(&World::default(), 1);
        let created = |node: u64, head: Option<u64>| {
            Guard::open_at(&env, Path::new(PATH), owner(node), service.clone(), true, head).unwrap().created_at_block
        };
        assert_eq!([created(1, first), created(1, Some(8))], [first; 2]);
        Guard::pass_on(&env, Path::new(PATH), owner(1), owner(2)).unwrap();
        assert_eq!(created(2, Some(9)), first);
    }
}

#[test]
fn a_recovery_outlasts_a_restart_and_voids_earlier_unlocks() {
    let (env, guard) = new_guard();
    let question = request(1, 3);
    let waived_cutoff = |guard: &Guard| {
        guard.unlock(&[question], Permit { accepts_lost_guard: true, ..Permit::default() }).unwrap();
        guard.stored(&question).unwrap().permit.cutoff
    };
    assert_eq!(waived_cutoff(&guard), None);
    let recovery = Recovery { stage: RecoveryStage::Done, began_ms: 50_000, guard_writes: 900 };
    guard.watch_recovery(watch::Sender::new(Some(recovery)).subscribe());
    assert!(guard.is_recovering());
    // The node's clock is behind the chain's.
    guard.record_recovery(recovery, 70).unwrap();
    assert!(!guard.is_recovering());
    drop(guard);
    let guard = open(&env, 1);
    assert_eq!((guard.cutoff(), *guard.writes().borrow()), (70, 900));
    assert_eq!(guard.stored(&question).unwrap().permit.cutoff, None);
    assert_eq!(waived_cutoff(&guard), Some(70));
}

#[test]
fn pruning_a_flagged_index_deletes_its_lock_and_blocks_no_newer_task() {
    let (_env, guard) = new_guard();
    let old = request(1, CLUSTER_INDEX_FLAG | 3);
    let kept = request(2, CLUSTER_INDEX_FLAG | 4);
    assert!(signs(&guard, old, BROKEN, 1, ("a", 1)) && signs(&guard, kept, BROKEN, 1, ("a", 1)));
    guard.prune(Floor { index: 4, block: 0 }).unwrap();
    assert_eq!([old, kept].map(|question| guard.stored(&question).unwrap().lock.is_some()), [false, true]);
    let accepted = [old, kept, request(3, 5)].map(|question| signs(&guard, question, BROKEN, 2, ("a", 1)));
    assert_eq!(accepted, [false, true, true]);
}

fn bound(guard: &Guard, question: Question) -> Stored {
    guard.bind_old_responses(&question).unwrap();
    guard.stored(&question).unwrap()
}

#[test]
fn a_response_without_a_trigger_is_bound_to_one_question_and_can_only_be_repeated() {
    let (env, guard) = new_guard();
    let question = event(1, 7);
    guard.record(GuardedTask { trigger: None, ..question.task }, &[response(1, ("a", 1))], &[]).unwrap();
    assert!(!signs(&guard, question, BROKEN, 1, ("a", 1)), "it is not bound yet");
    assert_eq!(bound(&guard, question).index, Some(7));
    drop(guard);
    let guard = open(&env, 1);
    assert_eq!(bound(&guard, event(2, 7)).foreign.len(), 1, "the first question owns it");
    assert!(!signs(&guard, question, BROKEN, 1, ("a", 2)), "another message");
    assert!(!signs(&guard, event(1, 8), BROKEN, 1, ("a", 1)), "another index");
    assert!(signs(&guard, question, BROKEN, 1, ("a", 1)));
}

#[test]
fn a_locked_response_is_never_bound_to_another_question() {
    let (_env, guard) = new_guard();
    assert!(signs(&guard, request(1, 7), BROKEN, 1, ("a", 1)));
    let mut slot = request(2, 7);
    slot.task.trigger = Some(B256::repeat_byte(2));
    assert_eq!(bound(&guard, slot).foreign.len(), 1);
}
