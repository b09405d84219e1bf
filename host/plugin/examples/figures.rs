//! `cargo xtask bench plugin`: measure what a call costs. Prints one figure per line: `name value unit`.
//!
//! A call is `on-task-request` of incredible-squaring in a fresh instance, with 256 bytes of request and no host calls.
//!
//! - `cpu`: processor time of the guest thread for the call. It sets the limits, creates the instance, calls it and
//!   drops it.
//! - `around`: processor time of the guest thread between calls. It wakes up, dequeues the call and delivers the result.
//! - `caller`: processor time of the calling thread. On virtual processors, most of `around` and `caller` is the
//!   hypervisor's cost of waking another processor.
//! - `per_core_per_second`: calls per second of a guest thread's processor time.
//! - `reused`: the call in a kept instance, for languages whose interpreter takes long to start.
//!
//! Another AVS sends two calls at a time and keeps the guest thread busy, as on a host with many AVSs. So the wall time
//! of a measured call includes one call of the other AVS. The figures that begin with `lone_` are without the other
//! AVS. There the thread sleeps between calls, and a call takes longer because the processor's caches are cold.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a bench stops at the first surprise"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use eigenshift_env::Env;
use eigenshift_plugin::{BlockHeader, ChainReadError, ChainReader, Grants, Host, HostOptions, Plugin};
use eigenshift_types::logic::Task;
use eigenshift_types::{Address, B256, BlockRef, Bundle, Bytes, EventLog, Service, U256};

/// A chain that the plugin never reads.
struct NoChain;

#[async_trait]
impl ChainReader for NoChain {
    async fn call(&self, _: Address, _: Bytes, _: BlockRef) -> Result<Bytes, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }
    async fn logs(&self, _: Address, _: &[B256], _: u64, _: u64, _: BlockRef) -> Result<Vec<EventLog>, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }
    async fn header(&self, _: Option<u64>, _: BlockRef) -> Result<BlockHeader, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }
    async fn at_number(&self, _: u64, _: BlockRef) -> Result<BlockRef, ChainReadError> {
        Err(ChainReadError::UnknownBlock)
    }
}

const WARM_UP: usize = 500;
const CALLS: usize = 5_000;

fn print(name: &str, value: f64, unit: &str) {
    println!("{name} {value:.1} {unit}");
}

fn percentile(times: &mut [Duration], percent: usize) -> f64 {
    times.sort_unstable();
    times[(times.len() * percent / 100).min(times.len() - 1)].as_secs_f64() * 1e6
}

fn bundle(name: &str) -> Option<Bundle> {
    let folder = eigenshift_testing::components();
    let component = std::fs::read(folder.join(format!("{name}.wasm"))).ok()?;
    let manifest = std::fs::read_to_string(folder.join(format!("{name}.avs.toml"))).unwrap();
    Some(Bundle::new(component, manifest))
}

/// Returns a task whose request has 256 bytes: the number to square, and 224 bytes that the plugin ignores.
fn task() -> Task {
    let mut request = U256::from(12).to_be_bytes::<32>().to_vec();
    request.resize(256, 0);
    Task {
        index: 3,
        request: request.into(),
        service: Service { avs: "bench".parse().unwrap(), chain_id: 31_337, service_manager: Address::ZERO },
        reference_block: BlockRef::default(),
        reference_time: 0,
    }
}

async fn calls(name: &str, plugin: &Plugin, env: &Env) {
    let task = task();
    let chain = Arc::new(NoChain) as Arc<dyn ChainReader>;
    let mut wall = Vec::new();
    let mut cpu = Vec::new();
    let mut around = Vec::new();
    let mut caller = Vec::new();
    for round in 0..WARM_UP + CALLS {
        let before = plugin.totals();
        let own = env.threads.cpu_time();
        let start = Instant::now();
        let result = plugin.on_task_request(&task, Arc::clone(&chain)).await;
        let elapsed = start.elapsed();
        if round == 0
            && let Err(error) = result
        {
            eprintln!("{name}: {error}");
        }
        if round >= WARM_UP {
            wall.push(elapsed);
            let after = plugin.totals();
            cpu.push(after.cpu - before.cpu);
            around.push(after.cpu_around - before.cpu_around);
            caller.push(env.threads.cpu_time() - own);
        }
    }
    print(&format!("{name}_p50_us"), percentile(&mut wall, 50), "us");
    print(&format!("{name}_p99_us"), percentile(&mut wall, 99), "us");
    print(&format!("{name}_cpu_p50_us"), percentile(&mut cpu, 50), "us");
    print(&format!("{name}_cpu_p99_us"), percentile(&mut cpu, 99), "us");
    print(&format!("{name}_around_cpu_p50_us"), percentile(&mut around, 50), "us");
    print(&format!("{name}_caller_cpu_p50_us"), percentile(&mut caller, 50), "us");
}

/// Calls a plugin continuously.
async fn keep_busy(neighbour: &Plugin) {
    let task = task();
    let chain = Arc::new(NoChain) as Arc<dyn ChainReader>;
    loop {
        let _ = neighbour.on_task_request(&task, Arc::clone(&chain)).await;
    }
}

/// Measures how many calls one guest thread runs in a second when it always has work.
async fn throughput(prefix: &str, plugin: &Plugin) {
    const CALLERS: usize = 4;
    let ended = Arc::new(AtomicU64::new(0));
    let callers: Vec<_> = (0..CALLERS)
        .map(|_| {
            let plugin = plugin.clone();
            let ended = Arc::clone(&ended);
            tokio::spawn(async move {
                let task = task();
                let chain = Arc::new(NoChain) as Arc<dyn ChainReader>;
                loop {
                    let _ = plugin.on_task_request(&task, Arc::clone(&chain)).await;
                    ended.fetch_add(1, Ordering::Relaxed);
                }
            })
        })
        .collect();
    let used = || {
        let counters = plugin.totals();
        counters.cpu + counters.cpu_around
    };
    let before = used();
    tokio::time::sleep(Duration::from_secs(2)).await;
    let used = used() - before;
    for caller in callers {
        caller.abort();
    }
    let per_core = ended.load(Ordering::Relaxed) as f64 / used.as_secs_f64();
    print(&format!("{prefix}call_fresh_per_core_per_second"), per_core, "1/s");
}

async fn loading(prefix: &str, bundle: &Bundle, env: &Env) {
    let folder = tempfile::tempdir().unwrap();
    let options = || HostOptions { cache_dir: Some(folder.path().join("compiled")), ..HostOptions::default() };
    let start = Instant::now();
    drop(Host::new(options(), env).unwrap().load(bundle.clone(), &Grants::all()).await.unwrap());
    print(&format!("{prefix}compile_cold_ms"), start.elapsed().as_secs_f64() * 1e3, "ms");
    let mut times = Vec::new();
    for _ in 0..10 {
        let host = Host::new(options(), env).unwrap();
        let start = Instant::now();
        drop(host.load(bundle.clone(), &Grants::all()).await.unwrap());
        times.push(start.elapsed());
    }
    print(&format!("{prefix}load_cached_ms"), percentile(&mut times, 50) / 1e3, "ms");
}

fn main() {
    let env = Env::real();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let rust = bundle("incredible-squaring").expect("cargo xtask guests builds it");
    for (prefix, name) in
        [("", "incredible-squaring"), ("js_", "incredible-squaring-js"), ("python_", "incredible-squaring-py")]
    {
        let Some(bundle) = bundle(name) else {
            eprintln!("{name} is not built: its figures are left out");
            continue;
        };
        let host = Host::new(HostOptions { guest_threads: 1, ..HostOptions::default() }, &env).unwrap();
        let load = |bundle: &Bundle| runtime.block_on(host.load(bundle.clone(), &Grants::all())).unwrap();
        let plugin = load(&bundle);
        let neighbour = load(&rust);
        let busy = runtime.spawn(async move { futures::join!(keep_busy(&neighbour), keep_busy(&neighbour)) });
        runtime.block_on(calls(&format!("{prefix}call_fresh"), &plugin, &env));
        busy.abort();
        let _ = runtime.block_on(busy);
        if prefix.is_empty() {
            runtime.block_on(calls("lone_call_fresh", &plugin, &env));
        }
        runtime.block_on(throughput(prefix, &plugin));
        runtime.block_on(loading(prefix, &bundle, &env));
        if !prefix.is_empty() {
            let reusing = format!("{}\n[runtime]\nreuse-calls = 10_000\n", bundle.manifest());
            let plugin = load(&Bundle::new(bundle.component().clone(), reusing));
            runtime.block_on(calls(&format!("{prefix}call_reused"), &plugin, &env));
        }
    }
}
