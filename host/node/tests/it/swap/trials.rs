//! Which versions stay and which are rolled back, with real nodes and WebAssembly plugins.

use eigenshift_ledger::settings::Mode;
use eigenshift_node::Logic;
use eigenshift_plugin::Grants;
use eigenshift_testing::cluster::rounds::{publisher, roll_back, wait_active};
use eigenshift_testing::cluster::versions::{Work, noisy, trapping_at};
use eigenshift_testing::cluster::{AVS, Cluster, Plan, until, within};
use eigenshift_types::{B256, Outcome};
use futures::future::join_all;

use super::{deploy, fuel, start};

/// Tasks after each deployment.
const TASKS: usize = 125;
/// Tasks that are asked for together.
const TOGETHER: usize = 25;
/// After so many tasks, a bad version must be gone.
const MAX_TASKS: usize = 100;

/// The versions in their order. A bad one has the words that its reason must have.
const VERSIONS: [(Work, Option<&str>); 8] = [
    (Work::Correct, None),
    (Work::Correct, None),
    (Work::Differs, Some("differing responses on node")),
    (Work::Correct, None),
    (Work::Traps, Some("unreachable")),
    (Work::Correct, None),
    (Work::Hungry, Some("ran out of fuel")),
    (Work::Correct, None),
];

/// Requests a task, and waits for its result. Returns the plugin version that computed it.
async fn answered(cluster: &Cluster, key: String) -> B256 {
    let (task, outcome) = cluster.ended(cluster.request(&key, [7; 32]).await).await;
    assert_eq!(outcome, Outcome::Done, "{key}");
    task.spec.bundle_digest
}

/// Waits until each node has gone back to a version, and one of them gives a reason with these words.
async fn rolled_back(cluster: &Cluster, to: B256, words: &str) {
    wait_active(cluster, to).await;
    let why = |number: usize| cluster.handle(number).status().bundles.active_why.unwrap_or_default();
    until(&format!("a node says \"{words}\""), || cluster.live().any(|number| why(number).contains(words))).await;
    let is_mentioned = cluster.live().any(|number| cluster.handle(number).questions_status().rollback.is_some());
    assert_eq!(is_mentioned, !words.starts_with("its publisher"), "only an automatic rollback is news to the team");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long-running: `cargo xtask test long`"]
async fn long_only_faulty_versions_are_rolled_back_despite_random_differences() {
    let plan = Plan {
        settings: |settings| {
            settings.publishers = vec![publisher().address()];
            settings.rotation.mode = Mode::Assignment;
            settings.quorums.thresholds = vec![51];
            settings.max_open_tasks = 64;
            // Each task waits for all three. An operator that has not signed a task has nothing to compare.
            settings.window_ms = 30_000;
        },
        ..Plan::of(3)
    };
    let mut cluster = Cluster::prepare(&plan).await;
    let first = noisy(Work::Correct, 100_000_000);
    let (_, usual) = fuel(&first, &cluster).await;
    let (_, hungry) = fuel(&noisy(Work::Hungry, 100_000_000), &cluster).await;
    assert!((190..=200).contains(&(hungry * 100 / usual)), "{hungry} is not twice {usual}");
    for number in 0..3 {
        let mut grants = Grants::all();
        grants.config.insert("answer".to_owned(), format!("from {number:03}"));
        cluster.run(number, Logic::plugin(first.clone(), grants)).await;
    }
    cluster.wait_voters(3).await;
    let mut last_working = first.digest();
    for (number, (work, reason)) in (0_u64..).zip(VERSIONS) {
        // Each version has a lower limit than the one before, so no operator needs to approve it.
        let version = noisy(work, usual * 3 / 2 - number);
        deploy(&cluster, 0, &version).await;
        wait_active(&cluster, version.digest()).await;
        let mut versions = Vec::new();
        if let (Work::Traps | Work::Hungry, Some(words)) = (work, reason) {
            // This task gets no response, and stays open until it expires.
            cluster.request(&format!("{number}-unanswered"), [7; 32]).await;
            versions.push(version.digest());
            rolled_back(&cluster, last_working, words).await;
        }
        while versions.len() < TASKS {
            // Tasks follow each other faster than the voters agree. So no further one may be needed for that.
            if let Some(words) = reason.filter(|_| versions.len() == MAX_TASKS) {
                rolled_back(&cluster, last_working, words).await;
            }
            let tasks = versions.len()..TASKS.min(versions.len() + TOGETHER);
            versions.extend(join_all(tasks.map(|task| answered(&cluster, format!("{number}-{task}")))).await);
        }
        let own = versions.iter().filter(|digest| **digest == version.digest()).count();
        if let Some(words) = reason {
            assert!(own <= MAX_TASKS, "{work:?} had {own} tasks");
            rolled_back(&cluster, last_working, words).await;
        } else {
            last_working = version.digest();
            assert_eq!((own, cluster.handle(0).read(|state| state.bundle)), (TASKS, last_working), "version {number}");
        }
    }
    for number in cluster.live() {
        let by_chance = cluster.handle(number).counters().get("disagreement", "chance");
        assert!(by_chance >= 5, "the responses of operator {number} differed only {by_chance} times");
    }
    cluster.end().await;
}

async fn transfer_leadership(cluster: &Cluster, to: usize) {
    within("a leadership transfer", async {
        while let leader = cluster.leader().await
            && leader != to
        {
            // It fails while the successor catches up.
            drop(cluster.handle(leader).group().transfer_leadership(cluster.handle(to).identity().node).await);
            cluster.blocks(1).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_version_that_its_publisher_rolled_back_does_not_return_when_the_one_before_it_fails() {
    let [oldest, older, unwanted] = [1, 2, 3].map(trapping_at);
    let mut cluster = start(&oldest).await;
    for version in [&older, &unwanted] {
        deploy(&cluster, 0, version).await;
        wait_active(&cluster, version.digest()).await;
    }
    roll_back(&cluster.service, cluster.handle(0), older.digest()).await;
    rolled_back(&cluster, older.digest(), &format!("its publisher {}", publisher().address())).await;
    // All nodes start again. One of them has lost the order of the versions, and then leads.
    for number in 0..3 {
        cluster.stop(number).await;
    }
    cluster.failover = true;
    std::fs::remove_file(cluster.operators[0].directory.join("avs").join(AVS).join("versions.json")).unwrap();
    for number in 0..3 {
        cluster.run(number, Logic::plugin(oldest.clone(), Grants::all())).await;
    }
    for number in 0..3 {
        until("all versions are loaded", || cluster.handle(number).status().bundles.loaded.len() == 3).await;
    }
    transfer_leadership(&cluster, 0).await;
    // Both other versions respond to this request.
    cluster.request("two bytes", [7; 2]).await;
    let refusals = || cluster.handle(0).counters().get("bundle-activation", "not-approved");
    until("the voters refuse again and again", || refusals() >= 6).await;
    transfer_leadership(&cluster, 1).await;
    rolled_back(&cluster, oldest.digest(), "unreachable").await;
    assert_eq!(cluster.handle(0).read(|state| state.activations), 4, "no other version was active meanwhile");
    cluster.end().await;
}
