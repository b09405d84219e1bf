//! An AVS whose plugin computes for a long time, beside an ordinary AVS on the same nodes.

use std::time::{Duration, Instant};

use eigenshift_engine::{AvsHandle, Triggered};
use eigenshift_ledger::{Phase, State};
use eigenshift_node::{Approval, AvsOptions, Logic, PluginOptions};
use eigenshift_plugin::manifest::Keyvalue;
use eigenshift_plugin::{Grants, KeyValueStore, TenantOptions};
use eigenshift_testing::cluster::{Cluster, Plan, wait, within, within_long};
use eigenshift_testing::sandbox::guest::{ANSWER, Guest, IMPORT_KEYVALUE, KEY, KEYVALUE, SCRATCH, manifest, result};
use eigenshift_testing::targets::report;
use eigenshift_types::logic::DEFAULT_CALL_TIME;
use eigenshift_types::{Bundle, Bytes, Outcome, TaskIndex};

use crate::health::take_turns;
use crate::hosting::{done, found, join, voters};

const OPERATORS: usize = 4;

/// Keys in the heavy plugin's store: one and two bytes of the text at [`KEY`].
const STARTED: &str = "k";
const STOP: &str = "k2";

/// Returns a plugin that writes [`STARTED`], and computes until it finds [`STOP`]. So the test decides how long a call
/// takes, whatever the machine's speed.
fn heavy_plugin() -> Bundle {
    const OUT: u32 = 8192;
    // At least 10 ms between two reads, so that the call's 10,000 operations last long enough.
    const ROUNDS: u32 = 50_000_000;
    let body = format!(
        "(local $bucket i32) (local $left i32)
         (call $kv_open (i32.const 0) (i32.const 0) (i32.const {OUT}))
         (local.set $bucket (i32.load offset=4 (i32.const {OUT})))
         (call $kv_set
           (local.get $bucket) (i32.const {KEY}) (i32.const 1) (i32.const {ANSWER}) (i32.const 4) (i32.const {OUT}))
         (loop $poll
           (local.set $left (i32.const {ROUNDS}))
           (loop $compute (br_if $compute (local.tee $left (i32.sub (local.get $left) (i32.const 1)))))
           (call $kv_get (local.get $bucket) (i32.const {KEY}) (i32.const 2) (i32.const {OUT}))
           (if (i32.load8_u (i32.const {OUT})) (then unreachable))
           (br_if $poll (i32.eqz (i32.load8_u offset=4 (i32.const {OUT})))))
         {}",
        result(&[0, SCRATCH + 12, 1, ANSWER, 4])
    );
    let mut guest = Guest { imports: IMPORT_KEYVALUE.to_owned(), ..Guest::with("on-task-request", &body) };
    guest.world.push_str(&format!("import {KEYVALUE};"));
    let limits = "time = \"10m\"\nfuel = 3_000_000_000_000\n[keyvalue]\noperations-per-call = 10_000";
    Bundle::new(guest.component(), manifest("imports = [\"keyvalue\"]", limits))
}

/// Nodes that each have their own plugin host, and run both AVSs.
struct Neighbours {
    /// Its own AVS is the ordinary one.
    cluster: Cluster,
    heavy: AvsHandle,
    /// The heavy plugin's store on each node.
    stores: Vec<KeyValueStore>,
}

impl Neighbours {
    async fn start() -> Self {
        let mut cluster = Cluster::prepare(&Plan { settings: take_turns, ..Plan::of(OPERATORS) }).await;
        let pool = cluster.env.threads.pool("keyvalue", 1, 64).unwrap();
        let ordinary = Guest::default().bundle();
        let bundle = heavy_plugin();
        let mut stores = Vec::new();
        let mut handles = Vec::new();
        for number in 0..OPERATORS {
            cluster.operators[number].setup = Box::new(|setup| setup.options.share_bls_key = true);
            cluster.run(number, Logic::plugin(ordinary.clone(), Grants::all())).await;
            let path = cluster.directory.path().join(format!("store-{number}"));
            let store = KeyValueStore::open(&cluster.env, &path, pool.clone(), 1 << 20).unwrap();
            let logic = Logic::Plugin(Box::new(PluginOptions {
                bundle: bundle.clone(),
                grants: Grants::all(),
                approval: Approval::Automatic,
                provided: TenantOptions { keyvalue: Some(store.clone()), ..TenantOptions::default() },
            }));
            let options = if number == 0 { found(&cluster, 0).await } else { join(&cluster, number, 0).await };
            let adding = cluster.node(number).add(AvsOptions { logic, ..options });
            handles.push(within_long("the heavy AVS starts", adding).await.unwrap());
            stores.push(store);
        }
        let heavy = handles.swap_remove(0);
        cluster.wait_voters(OPERATORS).await;
        voters(&heavy, OPERATORS).await;
        Self { cluster, heavy, stores }
    }

    async fn request_heavy_task(&self, number: usize) -> TaskIndex {
        let triggered = within("a request", self.heavy.request_task(format!("heavy-{number}"), Bytes::new())).await;
        let Ok(Triggered::Task { index }) = triggered else { panic!("no task was made: {triggered:?}") };
        index
    }

    /// Waits until a heavy call has started on each node. Returns a number for each node, which changes with each call.
    async fn started_calls(&self) -> Vec<u64> {
        let mut versions = Vec::new();
        let reading = async {
            while let Some(store) = self.stores.get(versions.len()) {
                match store.get(STARTED.to_owned()).await.unwrap() {
                    Some(entry) => versions.push(entry.version),
                    None => self.cluster.blocks(1).await,
                }
            }
        };
        within_long("every node computes", reading).await;
        versions
    }

    /// Runs one ordinary task per block, until both `count` and `duration` are reached. Returns their median latency.
    async fn ordinary_tasks(&self, name: &str, count: usize, duration: Duration) -> Duration {
        let start = Instant::now();
        let mut latencies = Vec::new();
        while latencies.len() < count || start.elapsed() < duration {
            self.cluster.blocks(1).await;
            let requested = Instant::now();
            done(self.cluster.handle(0), &format!("{name}-{}", latencies.len())).await;
            latencies.push(requested.elapsed());
        }
        latencies.sort_unstable();
        latencies[latencies.len() / 2]
    }

    /// Checks that the heavy tasks are still open, lets their calls return, and checks that they are answered.
    async fn finish(&self, tasks: &[TaskIndex]) {
        assert!(self.heavy.read(|state| tasks.iter().all(|index| state.tasks[index].phase == Phase::Open)));
        for store in &self.stores {
            store.set(STOP.to_owned(), vec![1], Keyvalue::default()).await.unwrap();
        }
        for index in tasks {
            let closed = |state: &State| match &state.tasks.get(index)?.phase {
                Phase::Closed(outcome) => Some(outcome.clone()),
                Phase::Open | Phase::Submitting => None,
            };
            assert_eq!(wait(&self.heavy, "the heavy task ends", closed).await, Outcome::Done);
        }
    }

    async fn end(self) {
        drop(self.heavy);
        self.cluster.end().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plugin_that_computes_for_more_than_10_seconds_answers_while_its_neighbour_keeps_answering() {
    let neighbours = Box::pin(Neighbours::start()).await;
    let task = neighbours.request_heavy_task(0).await;
    let calls = neighbours.started_calls().await;
    neighbours.ordinary_tasks("beside", 5, DEFAULT_CALL_TIME + Duration::from_secs(1)).await;
    neighbours.finish(&[task]).await;
    assert_eq!(neighbours.started_calls().await, calls, "no operator started a second call");
    neighbours.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compares times: `cargo xtask bench timing`"]
async fn timing_a_neighbours_median_task_takes_at_most_twice_as_long_beside_a_saturated_cpu() {
    const TASKS: usize = 101;
    let neighbours = Box::pin(Neighbours::start()).await;
    neighbours.ordinary_tasks("warm-up", 10, Duration::ZERO).await;
    let quiet = neighbours.ordinary_tasks("quiet", TASKS, Duration::ZERO).await;
    let mut tasks = Vec::new();
    // One call for each slow guest thread of a node.
    for number in 0..neighbours.cluster.env.threads.cores().min(8) {
        tasks.push(neighbours.request_heavy_task(number).await);
    }
    neighbours.started_calls().await;
    let saturated = neighbours.ordinary_tasks("saturated", TASKS, Duration::ZERO).await;
    let ratio = saturated.as_secs_f64() / quiet.as_secs_f64();
    println!("a neighbour's median task: {quiet:.1?} quiet, {saturated:.1?} beside a saturated CPU");
    report("their ratio", ratio, 2.0);
    neighbours.finish(&tasks).await;
    neighbours.end().await;
}
