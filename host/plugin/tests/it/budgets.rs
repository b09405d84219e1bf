//! The gate for host calls, the budget, and virtual timers, as guests meet them.

use std::time::Duration;

use eigenshift_env::Env;
use eigenshift_plugin::{Grants, Host, HostOptions, Plugin, Tenant, TenantLimits, TenantOptions};
use eigenshift_testing::components;
use eigenshift_testing::sandbox::attacks::answer;
use eigenshift_testing::sandbox::fixtures::{BLOCK, DeadlineClock, chain, host, load, options, peer, task, until};
use eigenshift_testing::sandbox::greedy::{GROW, LARGE, OUT, POST, SLEEP, with_all_imports};
use eigenshift_testing::sandbox::guest::{ANSWER, DIGEST, Guest, KEY, SCRATCH, result};
use eigenshift_types::logic::{CallError, ProcessError};
use eigenshift_types::{Bundle, Bytes};

const MIB: u64 = 1 << 20;

fn tenant(host: &Host, change: impl FnOnce(&mut TenantLimits)) -> Tenant {
    let tenant = host.tenant_with(TenantOptions::default());
    let mut limits = tenant.limits();
    change(&mut limits);
    tenant.set_limits(limits);
    tenant
}

/// Loads an evictable plugin that runs `code`, and then responds.
async fn running(host: &Host, tenant: &Tenant, code: &str) -> Plugin {
    let bundle = with_all_imports("on-task-request", &format!("{code} {}", answer())).bundle();
    let plugin = host.load_for(tenant, bundle.clone(), &Grants::all()).await.unwrap();
    plugin.allow_eviction(move || Some(bundle.component().clone()));
    plugin
}

async fn ask(plugin: Plugin) -> Result<Vec<Bytes>, CallError> {
    plugin.on_task_request(&task(), chain()).await
}

#[tokio::test]
async fn host_calls_without_a_loop_yield_to_a_neighbour_and_end_at_the_deadline() {
    let (env, clock) = DeadlineClock::env();
    let host = Host::new(HostOptions { guest_threads: 1, ..options() }, &env).unwrap();
    let neighbour = host.load(Guest::default().bundle(), &Grants::all()).await.unwrap();
    let line = "(call $emit (i32.const 2) (i32.const 1024) (i32.const 5))";
    let writes = format!("(call $write (local.get $a) {LARGE} {OUT})").repeat(5000);
    let code = format!("{GROW} (local.set $a (call $stdout)) {line} {writes} {}", line.repeat(9));
    let greedy = running(&host, &tenant(&host, |_| ()), &code).await;
    let call = tokio::spawn(ask(greedy.clone()));
    until("the call runs", || greedy.totals().log_lines > 0).await;
    ask(neighbour).await.unwrap();
    assert_eq!(clock.expire(call, || true).await.unwrap(), Err(CallError::Deadline));
    until("the call has ended", || greedy.usage().calls_running == 0).await;
    assert!(greedy.totals().log_lines < 10, "it ran to its end");
    assert_eq!(greedy.budget_use().limits_reached, ["plugin-deadline"]);
}

#[tokio::test]
async fn wasi_calls_do_not_count_towards_the_limit_that_all_operators_share() {
    let host = host();
    let code = format!(
        "(local.set $i (i32.const 66000)) (loop $l (call $wall {OUT}) (br_if $l (local.tee $i (i32.sub (local.get $i) (i32.const 1)))))"
    );
    ask(running(&host, &tenant(&host, |_| ()), &code).await).await.unwrap();
}

#[tokio::test]
async fn exhausted_rates_delay_later_calls_and_drop_lines_but_change_no_result() {
    let host = Host::new(HostOptions { slot_wait: Duration::from_millis(50), ..options() }, &Env::real()).unwrap();
    let limited = tenant(&host, |limits| {
        limits.max_chain_reads_per_second = Some(1);
        limits.max_log_bytes_per_second = Some(1);
    });
    let code = format!(
        "(call $call (i32.const 2112) (i32.const 20) (i32.const 0) (i32.const 0) (i32.const 0) (i64.const 0) {OUT})
         (if (i32.load8_u {OUT}) (then unreachable)) (call $emit (i32.const 2) (i32.const 1024) (i32.const 5))"
    )
    .repeat(64);
    let greedy = running(&host, &limited, &code).await;
    let neighbour = running(&host, &tenant(&host, |_| ()), &code).await;
    let response = ask(greedy.clone()).await.unwrap();
    assert_eq!(ask(greedy.clone()).await, Err(CallError::Busy));
    greedy.on_submit_task_to_leader(&task(), &response).await.unwrap();
    assert_eq!(ask(neighbour.clone()).await, Ok(response));
    assert_eq!([&greedy, &neighbour].map(|plugin| plugin.totals().log_lines), [1, 64]);
    assert_eq!(limited.budget_use().limits_reached, ["max-chain-reads-per-second", "max-log-bytes-per-second"]);
    assert!(neighbour.budget_use().limits_reached.is_empty());
}

#[tokio::test]
async fn a_debt_of_requests_delays_responses_and_steps_but_no_submission() {
    let host = Host::new(HostOptions { slot_wait: Duration::from_millis(50), ..options() }, &Env::real()).unwrap();
    let limited = tenant(&host, |limits| limits.max_chain_reads_per_second = Some(1));
    let bundle = Bundle::new(
        std::fs::read(components().join("onchain-squares.wasm")).unwrap(),
        std::fs::read_to_string(components().join("onchain-squares.avs.toml")).unwrap(),
    );
    let plugin = host.load_for(&limited, bundle, &Grants::all()).await.unwrap();
    let step = plugin.admit_step().await.unwrap();
    limited.budget_handle().charge_requests(100_000, true);
    drop(step);
    assert_eq!(ask(plugin.clone()).await, Err(CallError::Busy));
    assert_eq!(plugin.admit_step().await.err(), Some(CallError::Busy));
    // Both fail, because the task is no question of the contract. It only matters that they run.
    let calls = plugin.totals().calls;
    let _ = plugin.is_answered(&task(), BLOCK, chain()).await;
    let _ = plugin.submit(&task(), &[], false, BLOCK, chain()).await;
    assert_eq!(plugin.totals().calls, calls + 2);
    assert_eq!(limited.budget_use().limits_reached, ["max-chain-reads-per-second"]);
}

#[tokio::test]
async fn handles_beyond_the_budget_fail_as_the_nodes_fault_and_the_retry_waits_for_their_memory() {
    let host = host();
    let tenant = tenant(&host, |limits| limits.max_memory_bytes = Some(160 * MIB));
    let hoarding = running(&host, &tenant, &"(drop (call $fields))".repeat(200)).await;
    let sleeping = tokio::spawn(ask(running(&host, &tenant, SLEEP).await));
    until("the first call runs", || hoarding.usage().calls_running == 1).await;
    let error = ask(hoarding.clone()).await.unwrap_err();
    assert!(error.is_transient() && error.to_string().contains("max-memory-bytes"), "{error}");
    let mut retry = Box::pin(ask(hoarding.clone()));
    assert!(futures::FutureExt::now_or_never(retry.as_mut()).is_none());
    assert_eq!(hoarding.usage().calls_running, 1);
    sleeping.abort();
    retry.await.unwrap();
}

#[tokio::test]
async fn idle_versions_leave_memory_and_return_even_if_the_cache_has_lost_them() {
    let folder = tempfile::tempdir().unwrap();
    let cache = folder.path().join("compiled");
    let (env, clock) = DeadlineClock::env();
    let host = Host::new(HostOptions { cache_dir: Some(cache.clone()), ..options() }, &env).unwrap();
    let tenant = tenant(&host, |_| ());
    let previous = running(&host, &tenant, "").await;
    let response = ask(previous.clone()).await;
    let active = running(&host, &tenant, "nop").await;
    ask(active.clone()).await.unwrap();
    let proposed = running(&host, &tenant, "nop nop").await;
    let resident = || [&previous, &active, &proposed].map(|plugin| plugin.code_bytes() > 0);
    host.evict_idle_versions();
    assert_eq!(resident(), [true; 3]);
    let before = tenant.budget_use().memory_bytes;
    clock.expire(async {}, || true).await;
    host.evict_idle_versions();
    assert_eq!(resident(), [false, true, false]);
    assert!(tenant.budget_use().memory_bytes < before / 2);

    assert_eq!(ask(previous.clone()).await, response);
    std::fs::remove_dir_all(&cache).unwrap();
    let mut budget = host.budget();
    budget.memory_bytes = 64 * MIB;
    host.set_budget(budget);
    assert_eq!(ask(proposed.clone()).await, response);
    assert_eq!(resident(), [false, false, true], "a call takes the memory of idle code");
}

#[tokio::test]
async fn a_call_takes_the_memory_of_a_neighbours_kept_instances() {
    let host = host();
    let mut budget = host.budget();
    budget.memory_bytes = 200 * MIB;
    host.set_budget(budget);
    let guest = Guest::with("on-task-request", &format!("{GROW} {}", answer())).limits("[runtime]\nreuse-calls = 9");
    let keeping = host.load(guest.bundle(), &Grants::all()).await.unwrap();
    let large = Guest::default().limits(&format!("memory-bytes = {}", 182 * MIB));
    let large = host.load(large.bundle(), &Grants::all()).await.unwrap();
    ask(keeping.clone()).await.unwrap();
    assert!(keeping.budget_use().memory_bytes > 8 * MIB);
    ask(large).await.unwrap();
    assert!(keeping.budget_use().memory_bytes < MIB);
}

/// Runs `code` in a deterministic callback, and returns the value of `$i`.
async fn observed(code: &str) -> u32 {
    let signed = result(&[0, SCRATCH + 12, 1, KEY, 1, ANSWER, 4, DIGEST, 32, ANSWER, 0]);
    let body = format!("{code} (i32.store (i32.const {ANSWER}) (local.get $i)) {signed}");
    let mut guest = with_all_imports("on-submit-task-to-leader", &body);
    guest.imports +=
        r#"(import "wasi:http/types@0.2.0" "[method]future-incoming-response.get" (func $get (param i32 i32)))"#;
    let signed = load(&guest).await.unwrap().on_submit_task_to_leader(&task(), &[]).await.unwrap();
    u32::from_le_bytes(signed[0].payload[..].try_into().unwrap())
}

#[tokio::test]
async fn a_deterministic_callback_cannot_measure_time() {
    let count_until = |done: &str| {
        format!("(loop $l (local.set $i (i32.add (local.get $i) (i32.const 1))) (br_if $l (i32.eqz {done})))")
    };
    let timer =
        format!("(local.set $a (call $after (i64.const 1000000))) {}", count_until("(call $ready (local.get $a))"));
    assert_eq!(observed(&format!("{SLEEP} {timer}")).await, 11);
    let refusal = count_until(&format!("(call $get (local.get $a) {OUT}) (i32.load8_u {OUT})"));
    assert_eq!(observed(&format!("{POST} (local.set $a (i32.load (i32.const 8200))) {refusal}")).await, 1);
    // Ten times the number of expired timers, plus the position of the first.
    let race = format!(
        "(i32.store (i32.const 9100) (call $after (i64.const 3600000000001))) (i32.store (i32.const 9104) (call $after (i64.const 3600000000000)))
         (call $poll (i32.const 9100) (i32.const 2) {OUT})
         (local.set $i (i32.add (i32.mul (i32.load (i32.const 8196)) (i32.const 10)) (i32.load (i32.load {OUT}))))"
    );
    assert_eq!(observed(&race).await, 11, "only the earlier timer expires");
}

#[tokio::test]
async fn a_stack_overflow_is_told_apart_from_other_traps() {
    for (body, is_overflow) in [("(call $deep) unreachable", true), ("unreachable", false)] {
        let guest = Guest {
            extra: "(func $deep (call $deep))".to_owned(),
            ..Guest::with("on-leader-process-task-response", body)
        };
        let verdict = load(&guest).await.unwrap().on_leader_process_task_response(&task(), &peer()).await;
        let Err(ProcessError::Call(error)) = verdict else { panic!("{verdict:?}") };
        assert_eq!((error.code(), error.is_stack_overflow()), ("plugin-trap", is_overflow));
    }
}
