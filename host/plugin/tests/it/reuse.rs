//! Instances that the host keeps for later calls, with `reuse-calls` in `avs.toml`.

use eigenshift_env::Env;
use eigenshift_plugin::{Grants, Host, HostOptions, Plugin, TenantOptions};
use eigenshift_testing::sandbox::fixtures::{self, chain, load, options, task};
use eigenshift_testing::sandbox::guest::{ANSWER, Guest, SCRATCH, manifest, result};
use eigenshift_types::Bundle;

/// Returns a guest that runs `after` and returns how many calls its instance has served.
fn counting(after: &str, limits: &str, calls: u32) -> Guest {
    let mut guest = Guest::with(
        "on-task-request",
        &format!(
            "(global.set $asked (i32.add (global.get $asked) (i32.const 1))) {after}
             (i32.store (i32.const {ANSWER}) (global.get $asked)) {}",
            result(&[0, SCRATCH + 12, 1, ANSWER, 4])
        ),
    );
    guest.extra = "(global $asked (mut i32) (i32.const 0))".to_owned();
    guest.manifest = manifest("", &format!("{limits}\n[runtime]\nreuse-calls = {calls}"));
    guest
}

async fn ask(plugin: &Plugin) -> u8 {
    plugin.on_task_request(&task(), chain()).await.unwrap()[0][0]
}

async fn asked(plugin: &Plugin, times: usize) -> Vec<u8> {
    let mut answers = Vec::new();
    for _ in 0..times {
        answers.push(ask(plugin).await);
    }
    answers
}

#[tokio::test]
async fn an_instance_serves_the_calls_that_the_manifest_allows() {
    for (calls, answers) in [(0, [1, 1, 1, 1, 1]), (1, [1, 1, 1, 1, 1]), (3, [1, 2, 3, 1, 2]), (5, [1, 2, 3, 4, 5])] {
        let plugin = load(&counting("", "", calls)).await.unwrap();
        assert_eq!(asked(&plugin, 5).await, answers, "of {calls}");
        let reused = answers.iter().filter(|answer| **answer > 1).count() as u64;
        assert_eq!(plugin.totals().reused, reused);
    }
}

#[tokio::test]
async fn callbacks_do_not_share_instances() {
    let mut guest = counting("", "", 100);
    let submit = guest.bodies.iter_mut().find(|(name, _)| name.ends_with("#on-submit-task-to-leader")).unwrap().1;
    *submit = format!("(global.set $asked (i32.const 100)) {submit}");
    let plugin = load(&guest).await.unwrap();
    for answer in 1..5 {
        assert_eq!(ask(&plugin).await, answer);
        plugin.on_submit_task_to_leader(&task(), &[]).await.unwrap();
    }
}

#[tokio::test]
async fn a_call_that_fails_in_a_kept_instance_runs_again_in_a_fresh_one() {
    let third = |what: &str| format!("(if (i32.eq (global.get $asked) (i32.const 3)) (then {what}))");
    let left = "(drop (memory.grow (i32.const 8)))
        (i32.store8 (i32.sub (i32.mul (memory.size) (i32.const 65536)) (i32.const 1)) (i32.const 1))
        (if (i32.gt_u (memory.size) (i32.const 26)) (then unreachable))";
    for (after, limits) in [
        (third("unreachable"), ""),
        (third("(loop $l (br $l))"), "fuel = 1_000_000"),
        (third("(drop (memory.grow (i32.const 60000))) unreachable"), ""),
        // The memory has 3 pages, and each call adds 8. The guest traps when it has 27.
        (left.to_owned(), "memory-bytes = 4_194_304"),
    ] {
        let plugin = load(&counting(&after, limits, 100)).await.unwrap();
        assert_eq!(asked(&plugin, 5).await, [1, 2, 1, 2, 1], "{after}");
        assert_eq!(plugin.totals().failed, 0, "no caller sees a failure");
    }
}

#[tokio::test]
async fn a_guest_sees_a_refused_growth_only_in_a_fresh_instance_which_is_then_dropped() {
    // The limit is 64 pages. After a refusal, the guest responds with 100 more.
    for (pages, answers) in [(25, [1, 2, 1, 2]), (70, [101; 4])] {
        let after = format!(
            "(if (i32.lt_s (memory.grow (i32.const {pages})) (i32.const 0))
             (then (global.set $asked (i32.add (global.get $asked) (i32.const 100)))))"
        );
        let plugin = load(&counting(&after, "memory-bytes = 4_194_304", 100)).await.unwrap();
        assert_eq!(asked(&plugin, 4).await, answers, "{pages} pages");
    }
}

#[tokio::test]
async fn a_call_that_fails_in_a_fresh_instance_fails_and_the_instance_is_dropped() {
    let plugin = load(&counting("unreachable", "", 100)).await.unwrap();
    for _ in 0..3 {
        assert_eq!(plugin.on_task_request(&task(), chain()).await.unwrap_err().code(), "plugin-trap");
    }
    assert_eq!((plugin.totals().failed, plugin.totals().reused), (3, 0));
}

#[tokio::test]
async fn a_call_has_the_same_fuel_in_a_kept_instance() {
    // One call has fuel for one loop only, so the second call needs new fuel.
    let after = "(global.set $i (i32.const 0))
        (loop $l (global.set $i (i32.add (global.get $i) (i32.const 1)))
        (br_if $l (i32.lt_u (global.get $i) (i32.const 100000))))";
    let mut guest = counting(after, "fuel = 1_000_000", 100);
    guest.extra.push_str("(global $i (mut i32) (i32.const 0))");
    let plugin = load(&guest).await.unwrap();
    assert_eq!(asked(&plugin, 4).await, [1, 2, 3, 4]);
}

async fn load_with(options: HostOptions, bundles: &[Bundle]) -> (Host, Vec<Plugin>) {
    let host = Host::new(options, &Env::real()).unwrap();
    let mut plugins = Vec::new();
    for bundle in bundles {
        plugins.push(host.load(bundle.clone(), &Grants::all()).await.unwrap());
    }
    (host, plugins)
}

#[tokio::test]
async fn kept_instances_never_take_the_slot_of_a_call() {
    let bundles: Vec<Bundle> = (0..6).map(|_| counting("", "", 100).bundle()).collect();
    for kept_instances in [0, 1, 2] {
        let options = HostOptions { call_slots: 1, slots_per_tenant: 1, kept_instances, ..options() };
        let (_host, plugins) = load_with(options, &bundles).await;
        for _ in 0..5 {
            for plugin in &plugins {
                ask(plugin).await;
            }
        }
        let served: Vec<u64> = plugins.iter().map(|plugin| plugin.totals().reused).collect();
        assert!(kept_instances > 0 || served.iter().all(|served| *served == 0), "{served:?}");
    }
}

#[tokio::test]
async fn memory_of_kept_instances_is_limited() {
    // Each instance has 3 pages (196,608 bytes), so one fits and two do not.
    let options = HostOptions { kept_memory_bytes: 300_000, ..options() };
    let bundles = [counting("", "", 100).bundle(), counting("", "", 100).bundle()];
    let (_host, plugins) = load_with(options, &bundles).await;
    assert_eq!((ask(&plugins[0]).await, ask(&plugins[1]).await), (1, 1));
    let again = [ask(&plugins[0]).await, ask(&plugins[1]).await];
    assert!(again.contains(&1), "{again:?}: both were kept");
    let options = HostOptions { kept_memory_bytes: 100_000, ..fixtures::options() };
    let (_host, plugins) = load_with(options, &bundles).await;
    assert_eq!(asked(&plugins[0], 3).await, [1, 1, 1], "one instance is larger than the limit");
}

#[tokio::test]
async fn an_avs_with_many_kept_instances_does_not_push_out_the_others() {
    let options = HostOptions { kept_instances: 5, ..options() };
    let host = Host::new(options, &Env::real()).unwrap();
    let greedy = host.tenant_with(TenantOptions::default());
    let modest = host.tenant_with(TenantOptions::default());
    let load = async |tenant| host.load_for(tenant, counting("", "", 100).bundle(), &Grants::all()).await.unwrap();
    let one = load(&modest).await;
    let many =
        [load(&greedy).await, load(&greedy).await, load(&greedy).await, load(&greedy).await, load(&greedy).await];
    for round in 1..4 {
        assert_eq!(ask(&one).await, round);
        for plugin in &many {
            ask(plugin).await;
        }
    }
}
