//! What each AVS has cost this node and earned its operator, across restarts.
//!
//! The engine, the plugin host and the chains count. This module adds up what they have counted since it last looked, and
//! stores the sums in one file. Only the admin listener shows them, so a node without one neither reads nor writes the file.
//!
//! A crash loses up to [`SAVE_INTERVAL`] of counts, but no gas: the engine persists that with each receipt.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_api::costs::{AvsCosts, Costs, SharedCosts};
use eigenshift_chain::Chain;
use eigenshift_engine::AvsHandle;
use eigenshift_engine::counters::Counter;
use eigenshift_env::memory::resident_bytes;
use eigenshift_env::{Disk, Env, Pool};
use eigenshift_types::{Amount, AvsId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::rewards::{self, Earner, RewardTotals};

const FILE: &str = "totals.json";
const FILE_VERSION: u32 = 1;
const MAX_FILE_BYTES: u64 = 16 << 20;
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

const DAY_MS: u64 = 24 * 60 * 60 * 1000;
/// Daily marks that span a week.
const MAX_GAS_MARKS: usize = 8;
/// A shorter time says too little about a day.
const MIN_RATE_WINDOW_MS: u64 = 10 * 60 * 1000;

const SIZES_TTL: Duration = Duration::from_secs(5);
/// The I/O pool may be busy with fsyncs. A request then gets the previous sizes.
const SIZES_TIMEOUT: Duration = Duration::from_millis(300);
/// Ends a cycle of symbolic links.
const MAX_DIRECTORY_DEPTH: u32 = 6;

/// The content of the file.
#[derive(Default, Serialize, Deserialize)]
struct Stored {
    version: u32,
    avss: BTreeMap<AvsId, AvsTotals>,
    shared_rpc_requests: u64,
    shared_cpu: Duration,
}

#[derive(Default, Serialize, Deserialize)]
struct AvsTotals {
    since_ms: u64,
    tasks: u64,
    tasks_signed: u64,
    rpc_requests: u64,
    cpu: Duration,
    gas_paid: Amount,
    /// The last value of [`AvsHandle::gas_paid`].
    gas_seen: Option<Amount>,
    gas_refunded: Amount,
    /// The last value of [`AvsHandle::gas_refunded`].
    refunds_seen: Option<Amount>,
    /// The time in milliseconds since 1970, `gas_paid` and `gas_refunded`: once a day, oldest first.
    gas_marks: VecDeque<(u64, Amount, Amount)>,
    rewards: Option<RewardTotals>,
}

/// Adds what one of the engine's counts has grown by since it was last `seen`.
fn add_growth(total: &mut Amount, seen: &mut Option<Amount>, counted: Amount) {
    let seen = seen.replace(counted).unwrap_or(counted);
    // The engine counts from zero again if its file is lost.
    total.0 = total.0.saturating_add(counted.0.checked_sub(seen.0).unwrap_or(counted.0));
}

impl AvsTotals {
    fn add_gas(&mut self, paid: Amount, refunded: Amount, now_ms: u64) {
        add_growth(&mut self.gas_paid, &mut self.gas_seen, paid);
        add_growth(&mut self.gas_refunded, &mut self.refunds_seen, refunded);
        if self.gas_marks.back().is_none_or(|(at_ms, ..)| now_ms.saturating_sub(*at_ms) >= DAY_MS) {
            self.gas_marks.push_back((now_ms, self.gas_paid, self.gas_refunded));
        }
        if self.gas_marks.len() > MAX_GAS_MARKS {
            self.gas_marks.pop_front();
        }
    }

    fn gas_wei_per_day(&self, now_ms: u64) -> f64 {
        let Some((at_ms, paid_then, refunded_then)) = self.gas_marks.front() else { return 0.0 };
        let window_ms = now_ms.saturating_sub(*at_ms);
        if window_ms < MIN_RATE_WINDOW_MS {
            return 0.0;
        }
        let paid = self.gas_paid.0.saturating_sub(paid_then.0);
        let refunded = self.gas_refunded.0.saturating_sub(refunded_then.0);
        f64::from(paid.saturating_sub(refunded)) * DAY_MS as f64 / window_ms as f64
    }
}

/// An AVS between its start and its end, with what the totals already include of its counters.
#[derive(Default)]
struct Run {
    chains: Vec<Arc<dyn Chain>>,
    handle: Option<AvsHandle>,
    /// Dropping the guard ends the task that updates the totals.
    rewards: Option<(Arc<Mutex<RewardTotals>>, DropGuard)>,
    signed: u64,
    missed: u64,
    cpu: Duration,
    memory_bytes: u64,
}

struct State {
    stored: Stored,
    runs: BTreeMap<AvsId, Run>,
    /// How much of the process's CPU time the totals include.
    cpu_counted: Duration,
}

impl State {
    /// Adds what has been counted since the last call.
    fn collect(&mut self, env: &Env) {
        let now_ms = env.clock.unix_ms();
        let Self { stored, runs, cpu_counted } = self;
        for (avs, run) in runs {
            let new = || AvsTotals { since_ms: now_ms, ..AvsTotals::default() };
            let totals = stored.avss.entry(avs.clone()).or_insert_with(new);
            for counts in run.chains.iter().map(|chain| chain.take_requests()) {
                totals.rpc_requests = totals.rpc_requests.saturating_add(counts.own);
                stored.shared_rpc_requests = stored.shared_rpc_requests.saturating_add(counts.shared);
            }
            let Some(handle) = &run.handle else { continue };
            totals.rewards = run.rewards.as_ref().map(|(rewards, _)| rewards.lock().clone());
            totals.add_gas(handle.gas_paid(), handle.gas_refunded(), now_ms);
            let responses = |code: &str| handle.counters().get(Counter::OwnResponse.name(), code);
            let signed = responses("in-certificate").saturating_sub(run.signed);
            let missed = responses("missed").saturating_sub(run.missed);
            run.signed += signed;
            run.missed += missed;
            totals.tasks = totals.tasks.saturating_add(signed + missed);
            totals.tasks_signed = totals.tasks_signed.saturating_add(signed);
            let usage = handle.usage().unwrap_or_default();
            let cpu = (usage.totals.cpu + usage.totals.cpu_around).saturating_sub(run.cpu);
            run.cpu += cpu;
            run.memory_bytes = handle.memory_bytes();
            totals.cpu = totals.cpu.saturating_add(cpu);
            *cpu_counted += cpu;
        }
        let rest = env.threads.process_cpu_time().saturating_sub(*cpu_counted);
        stored.shared_cpu = stored.shared_cpu.saturating_add(rest);
        *cpu_counted += rest;
    }
}

/// Memory and disk usage in bytes, as last measured.
#[derive(Default)]
struct Sizes {
    /// Monotonic.
    expires_at: Duration,
    resident: u64,
    by_avs: BTreeMap<AvsId, u64>,
    other_files: u64,
}

impl Sizes {
    fn measure(env: &Env, data_dir: &Path) -> Self {
        let disk = env.disk.as_ref();
        let avs_root = data_dir.join("avs");
        let list = |path: &Path| disk.list(path).unwrap_or_default().into_iter();
        let size = |path: &Path| size_of_files(disk, path, MAX_DIRECTORY_DEPTH);
        let of_avs = |path: PathBuf| Some((path.file_name()?.to_str()?.parse::<AvsId>().ok()?, size(&path)));
        Self {
            expires_at: env.clock.monotonic() + SIZES_TTL,
            resident: resident_bytes(disk).unwrap_or_default(),
            by_avs: list(&avs_root).filter_map(of_avs).collect(),
            other_files: list(data_dir).filter(|path| *path != avs_root).map(|path| size(&path)).sum(),
        }
    }
}

fn size_of_files(disk: &dyn Disk, path: &Path, depth: u32) -> u64 {
    match disk.list(path) {
        Ok(entries) if depth > 0 => entries.iter().map(|entry| size_of_files(disk, entry, depth - 1)).sum(),
        Ok(_) => 0,
        // It is not a directory.
        Err(_) => disk.usage(path).ok().flatten().map_or(0, |usage| usage.len),
    }
}

fn read(disk: &dyn Disk, path: &Path) -> io::Result<Option<Stored>> {
    let Some(bytes) = disk.read(path, MAX_FILE_BYTES)? else { return Ok(None) };
    let stored: Stored = serde_json::from_slice(&bytes)?;
    if stored.version != FILE_VERSION {
        return Err(io::Error::other(format!("unknown version {}", stored.version)));
    }
    Ok(Some(stored))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The totals of a node.
pub(crate) struct Totals {
    env: Env,
    io_pool: Pool,
    data_dir: PathBuf,
    is_persistent: bool,
    state: Mutex<State>,
    sizes: Arc<Mutex<Sizes>>,
}

impl Totals {
    /// Blocks. If the file is missing or unreadable, the totals start at zero.
    pub fn open(env: &Env, io_pool: Pool, data_dir: &Path, is_persistent: bool) -> Self {
        let path = data_dir.join(FILE);
        let found = if is_persistent { read(env.disk.as_ref(), &path) } else { Ok(None) };
        let found = found.inspect_err(|error| tracing::warn!("ignoring unreadable file {}: {error}", path.display()));
        let stored = found.ok().flatten().unwrap_or_else(|| Stored { version: FILE_VERSION, ..Stored::default() });
        let state = State { stored, runs: BTreeMap::new(), cpu_counted: env.threads.process_cpu_time() };
        Self {
            env: env.clone(),
            io_pool,
            data_dir: data_dir.to_owned(),
            is_persistent,
            state: Mutex::new(state),
            sizes: Arc::default(),
        }
    }

    /// Counts the requests of these chains for an AVS, until [`Totals::end_run`].
    pub fn add_chains(&self, avs: &AvsId, chains: Vec<Arc<dyn Chain>>) {
        let mut state = self.state.lock();
        state.collect(&self.env);
        let run = state.runs.entry(avs.clone()).or_default();
        // A chain that a new configuration has replaced would keep polling.
        run.chains.retain(|chain| Arc::strong_count(chain) > 1);
        run.chains.extend(chains);
    }

    /// Counts an AVS's gas, tasks and CPU time, until [`Totals::end_run`].
    pub fn add_handle(&self, handle: &AvsHandle) {
        let mut state = self.state.lock();
        state.runs.entry(handle.service().avs.clone()).or_default().handle = Some(handle.clone());
        state.collect(&self.env);
    }

    /// Scans `chain` for the rewards that an AVS submits, until [`Totals::end_run`]. Call it before [`Totals::add_handle`], which
    /// discards the stored rewards of an AVS that has no scan.
    pub fn add_rewards(&self, avs: &AvsId, chain: Arc<dyn Chain>, earner: Earner) {
        if !self.is_persistent {
            return;
        }
        let mut state = self.state.lock();
        let stored = state.stored.avss.get(avs).and_then(|totals| totals.rewards.clone());
        let totals = Arc::new(Mutex::new(RewardTotals::resume(stored, earner)));
        let following = rewards::follow(chain, Arc::clone(&totals));
        let stop = CancellationToken::new();
        state.runs.entry(avs.clone()).or_default().rewards = Some((totals, stop.clone().drop_guard()));
        self.env.spawn(async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = following => {}
            }
        });
    }

    /// Takes the last counts of an AVS, and releases its handle and chains.
    pub fn end_run(&self, avs: &AvsId) {
        let mut state = self.state.lock();
        state.collect(&self.env);
        state.runs.remove(avs);
    }

    /// Deletes the totals of a removed AVS.
    pub fn forget(&self, avs: &AvsId) {
        self.state.lock().stored.avss.remove(avs);
    }

    pub async fn costs(&self) -> Costs {
        let is_due = self.sizes.lock().expires_at <= self.env.clock.monotonic();
        if is_due {
            let env = self.env.clone();
            let data_dir = self.data_dir.clone();
            let sizes = Arc::clone(&self.sizes);
            let measure = move || {
                let measured = Sizes::measure(&env, &data_dir);
                *sizes.lock() = measured;
            };
            let _ = self.env.timeout(SIZES_TIMEOUT, self.io_pool.run(measure)).await;
        }
        self.current_costs()
    }

    fn current_costs(&self) -> Costs {
        let now_ms = self.env.clock.unix_ms();
        let mut state = self.state.lock();
        state.collect(&self.env);
        let sizes = self.sizes.lock();
        let mut avss = BTreeMap::new();
        for (avs, totals) in &state.stored.avss {
            let costs = AvsCosts {
                since_ms: totals.since_ms,
                tasks: totals.tasks,
                tasks_signed: totals.tasks_signed,
                gas_paid: totals.gas_paid,
                gas_refunded: totals.gas_refunded,
                rewards: totals.rewards.as_ref().and_then(RewardTotals::submitted),
                gas_wei_per_day: totals.gas_wei_per_day(now_ms),
                rpc_requests: totals.rpc_requests,
                cpu_ms: millis(totals.cpu),
                memory_bytes: state.runs.get(avs).map_or(0, |run| run.memory_bytes),
                disk_bytes: sizes.by_avs.get(avs).copied().unwrap_or_default(),
            };
            avss.insert(avs.clone(), costs);
        }
        let of_removed: u64 =
            sizes.by_avs.iter().filter(|(avs, _)| !avss.contains_key(*avs)).map(|(_, size)| size).sum();
        let shared = SharedCosts {
            rpc_requests: state.stored.shared_rpc_requests,
            cpu_ms: millis(state.stored.shared_cpu),
            memory_bytes: sizes.resident.saturating_sub(avss.values().map(|costs| costs.memory_bytes).sum()),
            disk_bytes: sizes.other_files + of_removed,
        };
        Costs { avss, shared }
    }

    /// Must not run concurrently with itself.
    pub async fn save(&self) {
        if !self.is_persistent {
            return;
        }
        let bytes = {
            let mut state = self.state.lock();
            state.collect(&self.env);
            serde_json::to_vec(&state.stored)
        };
        let disk = Arc::clone(&self.env.disk);
        let path = self.data_dir.join(FILE);
        let write = move || -> io::Result<()> { disk.write_atomic(&path, &bytes?) };
        if let Ok(Err(error)) = self.io_pool.run(write).await {
            tracing::warn!("cannot write {FILE}, so a restart would lose the latest totals: {error}");
        }
    }

    pub async fn save_periodically(self: Arc<Self>, stop: CancellationToken) {
        while self.env.timeout(SAVE_INTERVAL, stop.cancelled()).await.is_none() {
            self.save().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_types::U256;

    use super::*;

    fn wei(wei: u64) -> Amount {
        Amount(U256::from(wei))
    }

    #[test]
    fn gas_counts_from_the_first_reading_and_survives_a_reset_of_the_engines_count() {
        let mut totals = AvsTotals::default();
        let paid = [500, 530, 530, 7].map(|counted| {
            totals.add_gas(wei(counted), wei(0), 0);
            totals.gas_paid
        });
        assert_eq!(paid, [0, 30, 30, 37].map(wei));
    }

    #[test]
    fn refunds_lower_the_gas_rate_but_not_below_zero() {
        let mut totals = AvsTotals::default();
        totals.add_gas(wei(500), wei(400), 0);
        totals.add_gas(wei(600), wei(470), DAY_MS);
        assert_eq!((totals.gas_refunded, totals.gas_wei_per_day(DAY_MS)), (wei(70), 30.0));
        totals.add_gas(wei(600), wei(501), DAY_MS);
        assert_eq!(totals.gas_wei_per_day(DAY_MS), 0.0);
    }

    #[test]
    fn the_gas_rate_is_that_of_the_last_week() {
        let mut totals = AvsTotals::default();
        totals.add_gas(wei(0), wei(0), 0);
        totals.add_gas(wei(9000), wei(0), 1000);
        assert_eq!(totals.gas_wei_per_day(1000), 0.0);
        for day in 1..=10 {
            totals.add_gas(wei(9000 + day * 10), wei(0), day * DAY_MS);
        }
        assert_eq!(totals.gas_wei_per_day(10 * DAY_MS), 10.0);
    }
}
