//! How the leader reads the chain's events.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_chain::TransactionRequest;
use eigenshift_ledger::command::CreateTask;
use eigenshift_ledger::settings::Mode;
use eigenshift_ledger::{Command, Settings, State, Task, TriggerId};
use eigenshift_node::local::setup;
use eigenshift_testing::cluster::logic::Probe;
use eigenshift_testing::cluster::{Cluster, Plan, until, wait, within, within_long};
use eigenshift_types::logic::{CallError, NewTask, Trigger, TriggerPlan};
use eigenshift_types::{Address, B256, Bytes};

use crate::health::take_turns;
use crate::waiting::Alone;

/// Init code of a contract that emits an event whenever it is called.
pub const EMITTER: [u8; 14] = [0x65, 0x60, 0x2a, 0x5f, 0x5f, 0xa1, 0, 0x5f, 0x52, 0x60, 6, 0x60, 26, 0xf3];

/// How far the embedded chain lets a transaction's nonce exceed its account's.
const MAX_NONCE_GAP: u64 = 64;

/// Returns an operator that makes tasks of the events of two contracts.
pub async fn prepare_listening(plan: Plan) -> (Alone, [Address; 2]) {
    let alone = Alone::prepare(plan).await;
    let mut contracts = [Address::ZERO; 2];
    let Cluster { chain, env, owner, .. } = &alone.cluster;
    for contract in &mut contracts {
        let creation = TransactionRequest { data: Bytes::from_static(&EMITTER), ..TransactionRequest::default() };
        *contract = setup(chain.as_ref(), env, owner).run(&creation).await.unwrap().contract.unwrap();
        alone.probe.hear(*contract);
    }
    (alone, contracts)
}

pub async fn listening(plan: Plan) -> (Alone, [Address; 2]) {
    let (alone, contracts) = prepare_listening(plan).await;
    (alone.start().await, contracts)
}

/// Calls the contracts in this order. Waits for a block only if the chain's pool is full. Returns the transactions.
pub async fn emit(cluster: &Cluster, contracts: &[Address]) -> Vec<B256> {
    let chain = &cluster.chain;
    let mut txs = Vec::new();
    let first = chain.pending_count(cluster.owner.address()).await.unwrap();
    for (contract, nonce) in contracts.iter().zip(first..) {
        while nonce > chain.transaction_count(cluster.owner.address()).await.unwrap() + MAX_NONCE_GAP {
            cluster.blocks(1).await;
        }
        let call = TransactionRequest::call(*contract, Bytes::new());
        let signed = chain.prepare(&cluster.owner, &call, nonce, 0).await.unwrap();
        chain.send(&signed).await.unwrap();
        txs.push(signed.hash);
    }
    txs
}

pub async fn mine(cluster: &Cluster, blocks: u64) {
    for _ in 0..blocks {
        cluster.embedded.as_ref().unwrap().mine_now().await.unwrap();
    }
}

/// A reorg may mine a question again in an earlier block.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_also_reads_the_recent_blocks_after_the_last_event() {
    // The two newest blocks are not final.
    for later_blocks in [1, 2] {
        let (alone, [contract, _]) = prepare_listening(Plan { block: Duration::from_secs(3600), ..Plan::of(1) }).await;
        emit(&alone.cluster, &[contract]).await;
        let event_block = alone.cluster.chain.head().await.unwrap().block.number;
        mine(&alone.cluster, later_blocks).await;
        let Alone { cluster, .. } = alone.start().await;
        let started = wait(cluster.handle(0), "the cluster starts", |state| state.cluster.clone()).await;
        assert_eq!(started.start_block, event_block + 1);
        cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_starts_at_an_open_question_only_if_it_cannot_repeat_an_answer() {
    for (index, is_answered, is_taken) in [(Some(7), false, true), (Some(7), true, false), (None, false, false)] {
        let plan = Plan { block: Duration::from_secs(3600), submits: true, ..Plan::of(1) };
        let (mut alone, [contract, _]) = prepare_listening(plan).await;
        let task = NewTask { index, request: Bytes::new(), keys_expected: 1 };
        alone.probe.on_triggers(move |_| Some(Ok(TriggerPlan::Create(task.clone()))));
        alone.probe.set_answered(is_answered);
        alone.cluster.operators[0].setup = Box::new(|setup| {
            setup.takes_open_questions = true;
            setup.deadline = eigenshift_node::Deadline::Default;
        });
        emit(&alone.cluster, &[contract]).await;
        let event_block = alone.cluster.chain.head().await.unwrap().block.number;
        mine(&alone.cluster, 5).await;
        let Alone { cluster, .. } = alone.start().await;
        let started = wait(cluster.handle(0), "the cluster starts", |state| state.cluster.clone()).await;
        assert_eq!(started.start_block <= event_block, is_taken, "index {index:?}, answered: {is_answered}");
        cluster.end().await;
    }
}

/// The transactions of the events that the logic was asked about, once for each question.
fn asked(probe: &Probe) -> Vec<B256> {
    let tx = |trigger| if let Trigger::Event(event) = trigger { Some(event.tx) } else { None };
    probe.triggers().into_iter().filter_map(tx).collect()
}

/// Waits for so many tasks. Returns the transactions of their events.
async fn tasks(cluster: &Cluster, count: usize) -> Vec<B256> {
    let txs = |state: &State| state.tasks.values().map(|task| B256::from_slice(&task.spec.request)).collect::<Vec<_>>();
    wait(cluster.handle(0), "tasks", |state| Some(txs(state)).filter(|txs| txs.len() >= count)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn excess_events_are_read_once_per_block_and_handled_in_chain_order() {
    let plan = Plan { timeouts: |timeouts| timeouts.tick = Duration::from_millis(10), ..Plan::of(1) };
    let (Alone { cluster, .. }, [first, second]) = listening(plan).await;
    cluster.hold_answers();
    let txs = emit(&cluster, &[second, first, second, first, first, second]).await;
    tasks(&cluster, 1).await;
    let head = || cluster.chain.heads().borrow().block.number;
    let scans = || cluster.operators[0].sight.scans();
    let before = (head(), scans());
    cluster.blocks(20).await;
    let scans = scans() - before.1;
    let blocks = head() - before.0;
    assert!(scans <= 2 * (blocks + 3), "{scans} requests for two contracts in {blocks} blocks");
    cluster.release_answers();
    assert_eq!(tasks(&cluster, txs.len()).await, txs);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_events_of_a_block_share_log_entries_and_a_slow_or_invalid_one_holds_up_no_other() {
    const EVENTS: u8 = 24;
    const INVALID: u32 = 3;
    const SLOW: u32 = 7;
    let settings =
        |settings: &mut Settings| (settings.rotation.mode, settings.max_open_tasks) = (Mode::Assignment, 256);
    let alone = Alone::prepare(Plan { settings, ..Plan::of(1) }).await;
    // Each `5f5fa0` emits an event.
    let code = [&[0x60, 3 * EVENTS, 0x80, 0x60, 9, 0x5f, 0x39, 0x5f, 0xf3], &*[0x5f, 0x5f, 0xa0].repeat(EVENTS.into())];
    let creation = TransactionRequest { data: code.concat().into(), ..TransactionRequest::default() };
    let Cluster { chain, env, owner, .. } = &alone.cluster;
    let contract = setup(chain.as_ref(), env, owner).run(&creation).await.unwrap().contract.unwrap();
    alone.probe.hear(contract);
    alone.probe.stall_log(Some(SLOW));
    alone.probe.on_triggers(|trigger| {
        let Trigger::Event(event) = trigger else { return None };
        // The ledger refuses a task that expects no key.
        let keys_expected = u32::from(event.index != INVALID);
        Some(Ok(TriggerPlan::Create(NewTask { index: None, request: Bytes::new(), keys_expected })))
    });
    let Alone { cluster, probe, .. } = alone.start().await;
    cluster.hold_answers();
    emit(&cluster, &[contract]).await;

    let created = |count: u8| {
        move |state: &State| {
            let log_and_entry = |task: &Task| Some((task.question_id()?.position.log_index, task.created_at));
            let tasks: Vec<(u32, u64)> = state.tasks.values().filter_map(log_and_entry).collect();
            (tasks.len() == usize::from(count)).then_some(tasks)
        }
    };
    let tasks = wait(cluster.handle(0), "the other events' tasks", created(EVENTS - 2)).await;
    let entries: Vec<_> = tasks.chunk_by(|first, second| first.1 == second.1).collect();
    assert!(entries.len() < tasks.len() && entries.iter().all(|entry| entry.is_sorted()), "{tasks:?}");
    probe.stall_log(None);
    let tasks = wait(cluster.handle(0), "the slow event's task", created(EVENTS - 1)).await;
    let logs = BTreeSet::from_iter(tasks.iter().map(|(log, _)| *log));
    assert_eq!(logs, (0..EVENTS.into()).filter(|log| *log != INVALID).collect());
    cluster.release_answers();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_event_is_declined_with_the_plugins_reason_and_an_ignored_one_is_counted() {
    // With the default expiry, the cluster has a deadline.
    let settings = |settings: &mut Settings| settings.expiry = Settings::new(settings.registry).expiry;
    let (Alone { cluster, probe, .. }, [ignored, refused]) = listening(Plan { settings, ..Plan::of(1) }).await;
    probe.on_triggers(move |trigger| match trigger {
        Trigger::Event(event) if event.address == ignored => Some(Ok(TriggerPlan::Ignore("not ours".to_owned()))),
        _ => Some(Err(CallError::InvalidTrigger("as the test asked".to_owned()))),
    });
    let txs = emit(&cluster, &[ignored, refused]).await;
    let first_declined = |state: &State| {
        state.queue.durable.declined.first_key_value().map(|(id, declined)| (id.tx, declined.reason.clone()))
    };
    let (tx, reason) = wait(cluster.handle(0), "a declined question", first_declined).await;
    assert!(tx == txs[1] && reason.contains("as the test asked"), "{tx}: {reason}");
    assert!(cluster.handle(0).counters().get("event-ignored", "ignored") > 0);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ignored_event_is_asked_about_once_and_a_refused_one_is_dropped_once() {
    let (Alone { cluster, probe, .. }, [ignored, refused]) = listening(Plan::of(1)).await;
    probe.on_triggers(move |trigger| match trigger {
        Trigger::Event(event) if event.address == ignored => Some(Ok(TriggerPlan::Ignore("not ours".to_owned()))),
        _ => Some(Err(CallError::InvalidTrigger("as the test asked".to_owned()))),
    });
    let txs = emit(&cluster, &[ignored, refused]).await;
    let dropped = || cluster.handle(0).counters().get("event-dropped", "plugin-invalid-trigger");
    until("both are read", || dropped() > 0).await;
    // Each read repeats the blocks with these events.
    cluster.blocks(10).await;
    assert_eq!((asked(&probe).iter().filter(|tx| **tx == txs[0]).count(), dropped()), (1, 1));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_lets_the_leader_replace_only_a_task_that_is_forged_or_reorged_out() {
    let (Alone { mut cluster, .. }, [contract, _]) = listening(Plan { settings: take_turns, ..Plan::of(2) }).await;
    cluster.operators[1].probe = cluster.operators[1].probe.clone().timed();
    cluster.operators[1].probe.hear(contract);
    let logic = cluster.native(1);
    cluster.run(1, logic).await;
    cluster.wait_voters(2).await;
    cluster.hold_answers();
    emit(&cluster, &[contract]).await;
    tasks(&cluster, 1).await;
    let handle = cluster.handle(0);
    let approves = async |index| {
        let voter = cluster.handle(1);
        let id = wait(voter, "the voter has the task", |state| Some(state.tasks.get(&index)?.id())).await;
        let id = serde_json::to_vec(&id).unwrap();
        handle.group().ask(voter.identity().node, "approve-replacement", id.into(), Duration::from_secs(60)).await
    };
    let refusal = approves(0).await.unwrap_err().to_string();
    assert!(refusal.contains("still on the chain"), "{refusal}");
    let genuine = handle.read(|state| state.tasks[&0].clone());
    for (index, block_hash) in [(1, genuine.spec.reference_block.hash), (2, B256::ZERO)] {
        let trigger = TriggerId::Event { chain_id: cluster.service.chain_id, block_hash, tx: B256::ZERO, log_index: 7 };
        let mut spec = genuine.spec.clone();
        (spec.index, spec.reference_block.hash) = (index, block_hash);
        handle.propose(&Command::creating(CreateTask { trigger, spec, submits: false }, 0)).await.unwrap();
        approves(index).await.unwrap();
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reorg_across_the_cursor_is_reported_and_later_events_get_their_tasks() {
    let plan = Plan { timeouts: |timeouts| timeouts.overdue = Duration::from_secs(2), ..Plan::of(1) };
    let (Alone { cluster, .. }, [contract, _]) = listening(plan).await;
    emit(&cluster, &[contract]).await;
    tasks(&cluster, 1).await;
    mine(&cluster, 70).await;
    let cursor = wait(cluster.handle(0), "the cursor moves", |state| state.queue.cursor).await;
    let reports = || cluster.handle(0).counters().get("reorg", "cursor");
    assert_eq!(reports(), 0);
    within("the report", async {
        // The node may not have read the block before the cursor yet.
        while reports() == 0 {
            cluster.operators[0].sight.replace_blocks(cursor.block);
            cluster.blocks(2).await;
        }
    })
    .await;
    emit(&cluster, &[contract]).await;
    tasks(&cluster, 2).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_100000_events_at_once_stay_on_chain_are_counted_and_get_their_tasks_in_turn() {
    /// Init code of a contract that emits 1,000 events whenever it is called.
    const FLOODER: &str = "716103e85b602a5f5fa16001900380600357005f526012600ef3";
    let plan = Plan { timeouts: |timeouts| timeouts.overdue = Duration::from_secs(12), ..Plan::of(1) };
    let alone = Alone::prepare(plan).await;
    let Cluster { chain, env, owner, .. } = &alone.cluster;
    let creation = TransactionRequest { data: FLOODER.parse().unwrap(), ..TransactionRequest::default() };
    let contract = setup(chain.as_ref(), env, owner).run(&creation).await.unwrap().contract.unwrap();
    alone.probe.hear(contract);
    let Alone { cluster, .. } = alone.start().await;
    cluster.hold_answers();
    for _ in 0..100 {
        emit(&cluster, &[contract]).await;
        cluster.embedded.as_ref().unwrap().mine_now().await.unwrap();
    }
    within_long("the backlog is counted", async {
        while cluster.handle(0).status().questions.open != 100_000 {
            cluster.blocks(5).await;
        }
    })
    .await;
    cluster.release_answers();
    tasks(&cluster, 20).await;
    let size = cluster.handle(0).read(|state| state.size);
    assert!(size < 1 << 20, "the ledger has {size} bytes");
    cluster.end().await;
}
