//! Ethereum's block times, twelve times as fast: one block per second, and a block is final when 64 blocks follow it.

use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_engine::Timer;
use eigenshift_env::Env;
use eigenshift_ledger::{Phase, Settings, State};
use eigenshift_testing::chain::anvil::{anvil, keep_time, reorganise};
use eigenshift_testing::cluster::{Cluster, Plan, wait};
use eigenshift_types::Outcome;

/// Time between two tasks: 15 seconds on Ethereum.
const SLOT: Duration = Duration::from_millis(1250);

/// Tasks that must be confirmed in a row. `cargo xtask endurance` asks for 200.
const TASKS: u32 = 16;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_every_timer_task_is_confirmed_despite_a_reorg() {
    let tasks = std::env::var("EIGENSHIFT_TASKS").map_or(TASKS, |text| text.parse().unwrap());
    let env = Env::real();
    let (_node, chain) = anvil(&env).await;
    let plan = Plan {
        settings: |settings| settings.confirmations = Settings::new(settings.registry).confirmations,
        submits: true,
        timers: vec![Timer { name: "slot".to_owned(), every: SLOT }],
        anvil: Some(chain.clone()),
        ..Plan::of(4)
    };
    let cluster = Cluster::start(plan).await;
    keep_time(&chain).await;
    let observer = cluster.handle(0);
    let first = observer.read(|state| state.next_index);
    for index in first..first + tasks {
        let answered = |state: &State| {
            let task = state.tasks.get(&index)?;
            matches!(task.phase, Phase::Closed(_)).then_some(())
        };
        wait(observer, &format!("task {index} ends"), answered).await;
        if index == first + tasks / 2 {
            reorganise(&chain, 3).await;
        }
    }
    let settled = |state: &State| state.unsettled.range(..first + tasks).next().is_none().then_some(());
    wait(observer, "no receipt is disputed", settled).await;

    let mut last_slot = None;
    for index in first..first + tasks {
        let task = observer.read(|state| state.tasks[&index].clone());
        let Phase::Closed(Outcome::Finalized { tx, .. }) = task.phase else { panic!("task {index}: {:?}", task.phase) };
        let receipt = chain.receipt(tx).await.unwrap();
        assert!(receipt.is_some_and(|receipt| receipt.success), "the result of task {index} is on the chain");
        let slot = u64::from_be_bytes(task.spec.request.as_ref().try_into().unwrap());
        // On a busy machine, a task can take so long that there is none for the next slot.
        assert!(last_slot.is_none_or(|last| last < slot), "slot {slot} has one task");
        last_slot = Some(slot);
    }
    cluster.end().await;
}
