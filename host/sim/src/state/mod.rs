//! The mode `--state`: operators fold events into shared state, during faults, changes and attacks.
//!
//! The faults stay within the design's assumptions: the operators whose endpoints omit events have less than the threshold's stake, a
//! copy of the map survives, and no reorg passes finality.
//!
//! # Layout
//! - this file: what a seed selects, and the run. `judge`: the verdict. `endpoints`: the run of `faulty-endpoints`.

mod endpoints;
mod judge;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_bls::Scheme;
use eigenshift_env::Disk;
use eigenshift_env::sim::Dice;
use eigenshift_types::avs_base::Asked;
use futures::future::join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::adversary;
use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, Operator, Order, SHORT_EXPIRY, until};
use crate::draw::{any, seconds};
use crate::endpoint::Health;
use crate::logic::version;
use crate::notes::{
    BROKEN_RELEASE, DIRECTORY, HEAVY, MAX_HEAVY_EVENTS, Shape, StateAdvanced, advanceCall, decode, file_of, noteCall,
    resetStateCall,
};
use crate::providers;
use crate::questions::Style;
use crate::report::{self, fail, untested};
use crate::storm::{self, check_memory, isolate_for, publish};
use judge::Judge;

/// Like `--state`, with an adversary in every seed.
pub const ATTACK_SCENARIO: &str = "state-attacked";
/// The logic reads through the real JSON-RPC client, from the endpoints of `providers`. There are no other faults.
pub const ENDPOINTS_SCENARIO: &str = "faulty-endpoints";

/// Covers a suspension.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(600);
/// After the faults, the checkpoint includes all events within this time.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(400);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Nodes look at finality every 30 seconds, and a file survives two such rounds.
const CLEAN_UP_TIMEOUT: Duration = Duration::from_secs(150);
/// No events are emitted while this many wait, which bounds the time to catch up.
const MAX_BACKLOG: usize = 16;
/// A copy of the map is destroyed only while this many exist.
const MIN_COPIES: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// A release with other page sizes.
    Swap,
    /// A release that traps.
    Rollback,
    /// Events on which the fold runs out of fuel, until expired steps have shrunk the page.
    HeavyEvents,
    /// An operator restarts with truncated or altered files.
    Damage,
    Rejoin,
    LostDisk,
    /// Each operator in turn gets an empty disk.
    AllDisks,
    Reset,
}

/// What a seed selects.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub operators: u64,
    pub scheme: Scheme,
    pub shape: Shape,
    is_attacked: bool,
    changes: [Change; 3],
}

impl Plan {
    pub fn draw(seed: u64, scheme: Option<Scheme>, is_attacked: bool) -> Self {
        use Change::*;
        let dice = Dice::new(seed ^ 0x57a7e);
        let all = [Swap, Rollback, HeavyEvents, Damage, Rejoin, LostDisk, Reset, AllDisks];
        // Only the first can be `AllDisks`, which takes long.
        let changes = [seed % 8, dice.below(7), dice.below(7)].map(|at| all.get(at as usize).copied().unwrap_or(Swap));
        Self {
            operators: if dice.once_in(4) { 5 } else { 4 },
            scheme: scheme.unwrap_or(if seed % 17 == 16 { Scheme::default() } else { Scheme::Ecdsa }),
            shape: Shape { seed, is_large: seed % 11 == 1, starts_small: dice.once_in(4), has_providers: false },
            is_attacked: is_attacked || seed % 5 < 2,
            changes,
        }
    }

    pub fn with_providers(seed: u64, scheme: Option<Scheme>) -> Self {
        let shape = Shape { seed, is_large: false, starts_small: false, has_providers: true };
        Self { operators: providers::OPERATORS, shape, is_attacked: false, ..Self::draw(seed, scheme, false) }
    }

    /// A fifth operator is a learner.
    pub const fn cluster(&self) -> Attack {
        Attack {
            is_honest: !self.is_attacked,
            deadline: Some(SHORT_EXPIRY),
            state: Some(self.shape),
            max_voters: 4,
            ..Attack::honest(if self.shape.seed.is_multiple_of(3) { Style::EventsOnly } else { Style::Ignores })
        }
    }
}

struct Run<'a> {
    cluster: &'a Arc<Cluster>,
    plan: Plan,
    dice: Dice,
    judge: Judge<'a>,
    /// The number of the next event. The lock also serializes the owner's transactions.
    next_number: tokio::sync::Mutex<u64>,
    next_release: AtomicU8,
}

/// Plays a plan. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, plan: Plan, dice: Dice) -> String {
    let judge = Judge {
        cluster,
        is_large: plan.shape.is_large,
        has_whole_transactions: plan.shape.has_whole_transactions(),
        replay: Mutex::default(),
    };
    // The usual faults publish the releases up to 3.
    let run =
        Run { cluster, plan, dice, judge, next_number: tokio::sync::Mutex::new(1), next_release: AtomicU8::new(4) };
    cluster.until_seats_are_taken().await;
    let took = tokio::select! {
        biased;
        took = Box::pin(run.play()) => took,
        () = run.judge.watch_chain() => Duration::ZERO,
        () = run.judge.watch_signatures() => Duration::ZERO,
        () = run.fix_releases() => Duration::ZERO,
    };
    check_memory();
    let mut counts = cluster.notebook.lock().counts.clone();
    if !counts.contains_key("signatures over new roots") {
        untested("an operator signs a new root");
    }
    let steps = counts.remove("steps").unwrap_or_default();
    counts.extend(report::line_counts());
    let counts: String = counts.iter().map(|(what, count)| format!(", {count} {what}")).collect();
    format!("{steps} steps{counts}, caught up in {} s", took.as_secs())
}

impl Run<'_> {
    /// Returns how long the checkpoint took to include all events after the faults.
    async fn play(&self) -> Duration {
        let Self { cluster, dice, judge, .. } = self;
        if let Some(reader) = cluster.readers.first() {
            return self.play_faulty_endpoints(&reader.providers).await;
        }
        cluster.endpoints().filter(|_| dice.once_in(3)).for_each(|endpoint| endpoint.limit_logs(3));
        let changing = async {
            for change in self.plan.changes {
                for _ in 0..2 {
                    self.until_copies_suffice().await;
                    storm::fault(cluster, dice).await;
                    sleep(seconds(dice, 4)).await;
                }
                Box::pin(self.change(change)).await;
            }
        };
        let hindering = async {
            for _ in 0..5 {
                sleep(seconds(dice, 12)).await;
                self.fault().await;
            }
        };
        let faults = async {
            join(changing, hindering).await;
            cluster.notebook.lock().doomed = None;
            for operator in &cluster.operators {
                operator.disk().keep_power();
                operator.set_clock(0);
            }
            if self.plan.is_attacked {
                Box::pin(self.attack()).await;
            }
            // Do not drop a transaction halfway.
            self.next_number.lock().await
        };
        tokio::select! {
            biased;
            owner = faults => drop(owner),
            () = self.keep_emitting() => {}
        }
        report::note(format_args!("the faults have stopped"));
        let start = Instant::now();
        self.emit(0, 2).await;
        self.until_caught_up().await;
        let took = start.elapsed();
        cluster.until_all_run(RECOVERY_TIMEOUT).await;
        until("every member gets the map", DOWNLOAD_TIMEOUT, || judge.lacks_map()).await;
        judge.check_proofs().await;
        until("old files are deleted", CLEAN_UP_TIMEOUT, || judge.has_old_files()).await;
        if let Some(lack) = judge.lacks_map() {
            fail("the current file stays", format_args!("{lack}"));
        }
        took
    }

    async fn until_caught_up(&self) {
        let head = self.cluster.head().number;
        until("the checkpoint reaches all events", CATCH_UP_TIMEOUT, || {
            let replay = self.judge.replay.lock();
            let is_behind = replay.unread_block <= head || replay.backlog() > 0;
            is_behind.then(|| format!("{} wait; {:?}", replay.backlog(), self.cluster.problem()))
        })
        .await;
    }

    fn victim(&self) -> &Operator {
        any(self.cluster, &self.dice).unwrap_or_else(|| untested("an operator exists"))
    }

    /// The caller must hold the lock of `next_number`.
    async fn send(&self, call: Vec<u8>) -> bool {
        self.cluster.send(call).await.is_ok()
    }

    async fn emit(&self, bits: u64, many: u32) {
        let mut next = self.next_number.lock().await;
        if !self.send(noteCall { first: *next | bits, many }.abi_encode()).await {
            untested("events are emitted");
        }
        *next += u64::from(many);
    }

    async fn keep_emitting(&self) {
        let dice = &self.dice;
        loop {
            if self.judge.replay.lock().backlog() < MAX_BACKLOG {
                self.emit(0, 1 + dice.below(7) as u32).await;
            }
            if dice.once_in(4) {
                // Anybody may ask a step that is due.
                let _owner = self.next_number.lock().await;
                self.send(advanceCall {}.abi_encode()).await;
            }
            sleep(seconds(dice, 7)).await;
        }
    }

    fn is_active(&self, serial: u8) -> bool {
        let digest = version(serial).digest();
        self.cluster.handles().any(|avs| avs.read(|state| state.bundle == digest))
    }

    async fn publish_next(&self) {
        publish(self.cluster, self.victim(), self.next_release.fetch_add(1, Ordering::Relaxed)).await;
    }

    /// Acts as the AVS's team: replaces a release whose map is full, or that traps and has not been rolled back.
    async fn fix_releases(&self) {
        let mut was_broken = false;
        loop {
            sleep(SHORT_EXPIRY).await;
            let is_full = self.is_active(0) && self.cluster.notebook.lock().counts.contains_key("folds on a full map");
            let is_broken = self.is_active(BROKEN_RELEASE);
            if is_full || (is_broken && was_broken) {
                report::note(format_args!("the team publishes a fix"));
                self.publish_next().await;
            }
            was_broken = is_broken;
        }
    }

    async fn until_copies_suffice(&self) {
        until("members copy the map", RECOVERY_TIMEOUT, || {
            let root = self.judge.replay.lock().root;
            let holds = |operator: &&Operator| {
                operator.handle().is_some()
                    && (root.is_zero() || matches!(file_of(&operator.disk(), root), Ok(Some(_))))
            };
            let copies = self.cluster.operators.iter().filter(holds).count();
            (copies < MIN_COPIES).then(|| format!("{copies} have {root}"))
        })
        .await;
    }

    /// Waits until the cluster can afford to lose an operator's votes and files.
    async fn until_healthy(&self) {
        let cluster = self.cluster;
        cluster.operators.iter().for_each(|operator| operator.set_clock(0));
        cluster.until_healthy(RECOVERY_TIMEOUT).await;
        self.until_copies_suffice().await;
    }

    async fn change(&self, change: Change) {
        let Self { cluster, dice, .. } = self;
        let victim = self.victim();
        report::note(format_args!("{change:?} (operator {}, if it needs one)", victim.number));
        match change {
            Change::Swap => self.publish_next().await,
            Change::Rollback => publish(cluster, victim, BROKEN_RELEASE).await,
            Change::HeavyEvents => self.emit(HEAVY, 2 * MAX_HEAVY_EVENTS).await,
            Change::Damage => {
                self.until_copies_suffice().await;
                let disk = victim.disk();
                for path in disk.list(Path::new(DIRECTORY)).unwrap_or_default() {
                    let Ok(Some(mut bytes)) = disk.read(&path, u64::MAX) else { continue };
                    let at = dice.below(bytes.len() as u64) as usize;
                    match bytes.get_mut(at).filter(|_| dice.once_in(2)) {
                        Some(byte) => *byte = byte.wrapping_add(1),
                        None => bytes.truncate(at),
                    }
                    drop(disk.write_atomic(&path, &bytes));
                }
                victim.end(Order::Kill).await;
            }
            Change::Rejoin | Change::LostDisk | Change::AllDisks => {
                let is_hit = |operator: &&Operator| change == Change::AllDisks || operator.number == victim.number;
                for operator in cluster.operators.iter().filter(is_hit) {
                    self.until_healthy().await;
                    operator.end(if change == Change::Rejoin { Order::Leave } else { Order::Wipe }).await;
                }
                self.until_healthy().await;
            }
            Change::Reset => {
                let _owner = self.next_number.lock().await;
                let call = resetStateCall { firstBlock: self.cluster.head().number.saturating_sub(dice.below(30)) };
                if self.send(call.abi_encode()).await {
                    self.judge.count("resets");
                }
            }
        }
    }

    /// Injects a fault that aims at a step, and repairs it. None of them destroys a copy.
    async fn fault(&self) {
        let Self { cluster, dice, .. } = self;
        let victim = self.victim();
        let hold = Duration::from_secs(5) + seconds(dice, 10);
        let kind = dice.below(10);
        report::note(format_args!("fault {kind} (operator {}, if it needs one)", victim.number));
        match kind {
            0..3 => self.reorganise().await,
            3 => cluster.notebook.lock().doomed = Some(victim.number),
            4 => isolate_for(cluster, victim.number, 0, hold).await,
            5 => {
                victim.endpoint.missing.lock().logs_before = self.cluster.head().number;
                sleep(hold).await;
                victim.endpoint.missing.lock().logs_before = 0;
            }
            6 => {
                // The open step expires, or its answer races with the deadline.
                cluster.set_endpoints(Health::RefusesLogs);
                sleep(SHORT_EXPIRY * 2 / 3 + hold).await;
                cluster.set_endpoints(Health::Healthy);
            }
            _ => {
                let others = [Health::Behind(3), Health::Wrong(3), Health::Stateless, Health::Dead];
                // Only one operator omits events here: several could sign the same wrong root, one after the other.
                let omitting = cluster.endpoints().nth((self.plan.shape.seed % 4) as usize);
                let (endpoint, health) = match others.get(dice.below(8) as usize) {
                    Some(health) => (&victim.endpoint, *health),
                    None => (omitting.unwrap_or(&victim.endpoint), Health::OmitsEvents),
                };
                endpoint.set_for(health, hold).await;
            }
        }
    }

    /// Replaces the newest blocks, soon after one of them has asked or answered a step.
    async fn reorganise(&self) {
        const DEPTH: u64 = 3;
        let topic = if self.dice.once_in(2) { StateAdvanced::SIGNATURE_HASH } else { Asked::SIGNATURE_HASH };
        for _ in 0..SHORT_EXPIRY.as_secs() {
            let head = self.cluster.head().number;
            let logs = self.judge.logs(head, head).await;
            if logs.iter().any(|log| log.topics.first() == Some(&topic)) {
                break;
            }
            sleep(BLOCK_INTERVAL).await;
        }
        sleep(seconds(&self.dice, 2)).await;
        let head = self.cluster.head().number;
        let replaced = self.judge.logs(head + 1 - DEPTH, head).await;
        if self.cluster.chain.reorganise(DEPTH).await.is_ok() {
            replaced.iter().filter_map(decode::<Asked>).for_each(|_| self.judge.count("reorged questions"));
            replaced.iter().filter_map(decode::<StateAdvanced>).for_each(|_| self.judge.count("reorged answers"));
        }
    }

    /// One operator attacks the ledger, and then the download of another, which for a while reaches nobody else.
    async fn attack(&self) {
        let Self { cluster, dice, .. } = self;
        self.until_healthy().await;
        let malicious = self.victim();
        let honest = || cluster.operators.iter().filter(|operator| operator.number != malicious.number);
        let Some(victim) = honest().nth(dice.below(self.plan.operators - 1) as usize) else { return };
        report::note(format_args!("operator {} attacks, and {} will lose its map", malicious.number, victim.number));
        Box::pin(adversary::interfere(cluster, dice, malicious.number)).await;
        cluster.until_all_run(RECOVERY_TIMEOUT).await;
        self.until_copies_suffice().await;
        let cut = |cut| honest().for_each(|other| cluster.world.cut(victim.number, other.number, cut));
        let downloading = async {
            let root = self.judge.replay.lock().root;
            adversary::state::flood(&malicious.avs(), victim.avs().identity().node, root, dice).await;
            victim.end(Order::Kill).await;
            victim.disk().lose(Path::new(DIRECTORY));
            cut(true);
            let attacks =
                || cluster.notebook.lock().counts.get(adversary::state::ATTACKED).copied().unwrap_or_default();
            let wanted = attacks() + 3;
            let start = Instant::now();
            while attacks() < wanted && start.elapsed() < SHORT_EXPIRY * 3 / 2 {
                sleep(BLOCK_INTERVAL).await;
            }
            cut(false);
            until("a malicious member cannot prevent a download", DOWNLOAD_TIMEOUT * 4, || {
                let status = victim.handle().and_then(|avs| avs.status().state);
                status.as_ref().is_none_or(|status| status.keys.is_none()).then(|| format!("{status:?}"))
            })
            .await;
        };
        Box::pin(adversary::withhold(cluster, dice, malicious.number, downloading)).await;
    }
}
