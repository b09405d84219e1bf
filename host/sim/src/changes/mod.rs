//! The mode `--changes`: releases, keys, members and settings change while questions are open. Each question must get
//! its answer, and no operator may sign two.
//!
//! # Layout
//! - this file: plays a row. It reads the ledger only to time its steps.
//! - `rows`: what a seed selects. `cases`: named rows. `inputs`: unsteady services and endpoints.
//! - `crowds`: many questions without an answer. `judge`: the verdict.

mod cases;
mod crowds;
mod inputs;
mod judge;
mod rows;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use alloy_sol_types::{SolCall, SolValue};
use eigenshift_env::sim::Dice;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::OperatorKeys;
use eigenshift_types::{Address, keccak256};
use futures::future::join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::cluster::{BLOCK_INTERVAL, Cluster, EVERYTHING, Operator, Order, SHORT_EXPIRY, until};
use crate::contract::THRESHOLD;
use crate::draw::seconds;
use crate::endpoint::Health;
use crate::logic::version;
use crate::questions::{self, askManyCall};
use crate::releases::{AFFECTED, APPLICATION, Hold, Release, SECOND_CONTRACT, SLOT, direct_request};
use crate::report::{fail, required, untested};
use crate::storm::{isolate_all, publish};
use crate::{adversary, registry, settings};
pub use cases::{CASES, UNSTEADY, unsteady};
pub use judge::Judge;
use judge::QUORUM;
pub use rows::Row;
use rows::{Change, Fault, MIN_RETENTION, Phase};

/// The first acts for the AVS's team, the next two undergo changes, and the last may be malicious.
pub const OPERATORS: u64 = 4;

/// Longer than a suspension, and than the longest backoff.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Over events without a task, the cursor moves only every 256 blocks.
const CURSOR_TIMEOUT: Duration = Duration::from_secs(360);
/// Endpoints keep the states of 128 blocks.
const OUTAGE_LENGTH: Duration = Duration::from_secs(135);
const MAX_QUESTIONS_PER_TRANSACTION: u32 = 200;

struct Run {
    cluster: Arc<Cluster>,
    row: Row,
    dice: Dice,
    judge: Judge,
    /// The next correct release.
    release: Mutex<Release>,
    next_number: AtomicU64,
    /// Serializes the owner's transactions, and keeps reorgs away from them.
    owner: tokio::sync::Mutex<()>,
}

/// Plays a row. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, row: Row, dice: Dice) -> String {
    let run = Run {
        cluster: Arc::clone(cluster),
        row,
        dice,
        judge: Judge::new(cluster),
        release: Mutex::new(Release {
            are_tasks_retained: row.retention > MIN_RETENTION,
            allows_rollback: row.allows_rollback,
            ..Release::default()
        }),
        next_number: AtomicU64::new(0),
        owner: tokio::sync::Mutex::default(),
    };
    run.until_all_vote().await;
    // A sweep must not answer this question again.
    run.ask(cluster.service.service_manager, 0, 1).await;
    run.judge.demand_all(false).await;
    if let Some(crowd) = row.crowd {
        return Box::pin(run.play_crowd(crowd)).await;
    }
    // The hold lasts through both changes, so the first one's questions meet the second one too.
    cluster.catalogue.lock().hold = match row.phase {
        Phase::Passed => Some(Hold::ServiceDown),
        Phase::PartlySigned(signers) => Some(Hold::Signers(signers)),
        Phase::Certified => Some(Hold::Submission),
        Phase::Unread | Phase::Submitted | Phase::Unhindered => None,
    };
    let [first, second] = row.changes;
    if first != Change::Nothing {
        Box::pin(run.play(first, None)).await;
    }
    Box::pin(run.play(second, row.fault)).await;
    cluster.catalogue.lock().hold = None;
    let start = Instant::now();
    let open = run.judge.open().await.len();
    let variant = run.release.lock().variant;
    let unlocked = run.judge.demand_all(variant).await;
    let took = start.elapsed().as_secs();
    run.ask(cluster.service.service_manager, AFFECTED, 1).await;
    run.judge.demand_all(variant).await;
    format!("{open} open questions answered in {took} s, {unlocked} needed an unlock")
}

/// Polls until `holds` is true. Returns false if it is not within `limit`.
async fn within(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let start = Instant::now();
    while !holds() && start.elapsed() < limit {
        sleep(BLOCK_INTERVAL / 4).await;
    }
    holds()
}

/// Asks `count` questions on chain, numbered from `first`.
pub async fn ask_many(cluster: &Cluster, contract: Address, first: u64, count: u32) {
    for asked in (0..count).step_by(MAX_QUESTIONS_PER_TRANSACTION as usize) {
        let many = (count - asked).min(MAX_QUESTIONS_PER_TRANSACTION);
        let call = askManyCall { first: first + u64::from(asked), many };
        required(cluster.by_owner().send(contract, call.abi_encode()).await);
    }
}

/// Publishes a release at the node of `team`, and waits until it has become active.
pub async fn activate(cluster: &Cluster, team: &Operator, release: Release) {
    let serial = u8::try_from(cluster.catalogue.lock().releases.len() + 1).unwrap_or(u8::MAX);
    let digest = version(serial).digest();
    tracing::info!("release {serial} is {digest}: {release:?}");
    cluster.catalogue.lock().releases.insert(digest, release);
    // It may be rolled back at once.
    let was_active = || team.avs().read(|state| state.bundle == digest || state.former_bundles.contains(&digest));
    let start = Instant::now();
    while start.elapsed() < STEP_TIMEOUT {
        publish(cluster, team, serial).await;
        if within(RETRY_INTERVAL, was_active).await {
            return;
        }
    }
    fail("a published release becomes active", format_args!("{:?}", team.avs().status().bundles));
}

impl Run {
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        self.cluster.operator(1).avs().read(read)
    }

    /// Reserves `count` question numbers, and returns the first.
    fn number(&self, bits: u64, count: u32) -> u64 {
        bits | self.next_number.fetch_add(u64::from(count), Ordering::Relaxed)
    }

    async fn until_all_vote(&self) {
        let all_vote = || self.cluster.can_lose_one() && self.read(|state| state.voters.len() as u64 == OPERATORS);
        let missing = || (!all_vote()).then(|| self.cluster.problem().unwrap_or_default());
        until("everybody recovers", STEP_TIMEOUT, missing).await;
        // The second step of a membership change may still be pending.
        sleep(Duration::from_secs(2)).await;
    }

    async fn play(&self, change: Change, fault: Option<Fault>) {
        tracing::info!("{change:?}, {fault:?}");
        let is_concurrent = self.row.phase == Phase::Unread && fault != Some(Fault::Outage);
        let contract = self.prepare(change).await;
        if !is_concurrent {
            self.reach_phase(change, contract).await;
        }
        if fault == Some(Fault::Outage) {
            self.outage().await;
        }
        let asking = async {
            if is_concurrent {
                self.ask_all(contract).await;
            }
        };
        let changing = async {
            sleep(seconds(&self.dice, 3)).await;
            Box::pin(self.apply(change, contract)).await;
        };
        futures::join!(asking, changing, Box::pin(self.inject(fault)));
        // Otherwise the attempt that began before the change may still get the missing signatures.
        if matches!(self.row.phase, Phase::PartlySigned(_)) && (self.row.is_scripted || self.dice.once_in(2)) {
            sleep(SHORT_EXPIRY * 3 / 2).await;
        }
    }

    /// Activates the change's broken release, if it has one. Returns the contract that gets its questions.
    async fn prepare(&self, change: Change) -> Address {
        let bug = change.bugs().first().copied();
        let allows_rollback = matches!(change, Change::Rollback(_));
        // A rollback would remove the timer again.
        let adds_timer = self.row.manifest.has_slots && !allows_rollback;
        if adds_timer {
            let number = self.number(SLOT | AFFECTED, 1);
            self.release.lock().timers.push(number);
            self.judge.demand(number);
        }
        if bug.is_some() || adds_timer {
            self.activate(Release { bug, allows_rollback, ..self.correct() }).await;
        }
        if change != Change::Subscription {
            return self.cluster.service.service_manager;
        }
        let contract = required(questions::deploy(&self.cluster.by_owner(), self.cluster.certificate_checker).await);
        self.judge.watch(contract);
        contract
    }

    /// Returns the number of the first question.
    async fn ask(&self, contract: Address, bits: u64, count: u32) -> u64 {
        let _owner = self.owner.lock().await;
        let is_second = contract != self.cluster.service.service_manager;
        let first = self.number(if is_second { bits | SECOND_CONTRACT } else { bits }, count);
        ask_many(&self.cluster, contract, first, count).await;
        first
    }

    /// Asks a change's questions. Returns the number of the first event.
    async fn ask_all(&self, contract: Address) -> u64 {
        if self.row.manifest.has_requests {
            let number = self.number(APPLICATION | AFFECTED, 1);
            let payload = direct_request(number).abi_encode();
            let avs = self.cluster.operator(1).avs();
            match avs.request_for_application(keccak256(&payload), payload.into(), Duration::ZERO, |_| {}).await {
                Ok(_) => self.judge.demand(number),
                Err(error) if self.row.is_scripted => untested(&format!("a request is acknowledged: {error}")),
                Err(error) => tracing::info!("request {number:#x} is not acknowledged: {error}"),
            }
        }
        self.ask(contract, AFFECTED, self.row.questions).await
    }

    async fn reach_phase(&self, change: Change, contract: Address) {
        let Row { phase, questions, .. } = self.row;
        if phase == Phase::Submitted {
            let cluster = Arc::clone(&self.cluster);
            cluster.set_endpoints(Health::DropsTransactions);
            tokio::spawn(async move {
                sleep(SHORT_EXPIRY * 2 / 3).await;
                cluster.set_endpoints(Health::Healthy);
            });
        }
        let first = self.ask_all(contract).await;
        let block = self.cluster.head().number;
        let is_reached = match phase {
            Phase::Unread => true,
            _ if matches!(change, Change::Rollback(_)) => true,
            Phase::PartlySigned(count) => within(SHORT_EXPIRY, || self.judge.signers(first) as u64 >= count).await,
            Phase::Certified | Phase::Submitted => within(SHORT_EXPIRY, || self.judge.signers(first) >= QUORUM).await,
            Phase::Unhindered => {
                sleep(SHORT_EXPIRY * 3 / 2).await;
                true
            }
            Phase::Passed => {
                // If this event gets a task, the cursor moves sooner.
                self.ask(self.cluster.service.service_manager, 0, 1).await;
                let has_passed = |state: &State| {
                    state.is_intake_paused() || state.queue.cursor.is_some_and(|cursor| cursor.block > block)
                };
                let limit = CURSOR_TIMEOUT + Duration::from_secs(u64::from(questions));
                join(within(limit, || self.read(has_passed)), sleep(SHORT_EXPIRY * 3 / 2)).await.0
            }
        };
        tracing::info!("{phase:?} is reached: {is_reached}");
        if self.row.is_scripted && !is_reached {
            untested("the questions reach their phase");
        }
        for _ in 0..self.row.bystanders {
            let number = self.ask(contract, 0, 1).await;
            let start = Instant::now();
            while self.judge.open().await.contains(&number) {
                if start.elapsed() > SHORT_EXPIRY * 2 {
                    fail("questions that keep failing starve no others", format_args!("event {number:#x} is open"));
                }
                sleep(BLOCK_INTERVAL * 3).await;
            }
        }
    }

    async fn apply(&self, change: Change, contract: Address) {
        match change {
            Change::Fix(_) => self.activate(self.correct()).await,
            Change::Rollback(_) => {
                let bug = || {
                    let active = self.read(|state| state.bundle);
                    let bug = self.cluster.catalogue.lock().releases.get(&active)?.bug?;
                    Some(format!("the active release has {bug:?}"))
                };
                until("a release that traps on trial is rolled back", STEP_TIMEOUT, bug).await;
            }
            Change::BrokenFix(_, bug) => {
                self.activate(Release { bug: Some(bug), ..self.correct() }).await;
                sleep(self.dice.between(BLOCK_INTERVAL * 5, SHORT_EXPIRY * 2)).await;
                self.activate(self.correct()).await;
            }
            Change::RapidSwaps => {
                for _ in 0..10 {
                    self.activate(self.correct()).await;
                    sleep(seconds(&self.dice, 4)).await;
                }
            }
            Change::OtherAnswer => {
                self.release.lock().variant = true;
                self.activate(self.correct()).await;
            }
            Change::Subscription => {
                self.release.lock().second_contract = Some(contract);
                self.activate(self.correct()).await;
            }
            Change::Keys => {
                for number in [2, 3] {
                    self.replace_key(self.cluster.operator(number)).await;
                }
            }
            Change::Stake => {
                let _owner = self.owner.lock().await;
                let keys = &self.cluster.operator(1).keys;
                required(registry::raise_stake(&self.cluster.by_owner(), self.cluster.settings.registry, keys).await);
            }
            Change::Rejoin | Change::LostDisk => {
                self.until_all_vote().await;
                let order = if change == Change::Rejoin { Order::Leave } else { Order::Lose(EVERYTHING) };
                self.cluster.operator(2).end(order).await;
                self.until_all_vote().await;
                self.judge.note_lost_guard(2).await;
            }
            Change::Settings => self.agree(|settings| settings.quorums.thresholds = vec![THRESHOLD + 5]).await,
            Change::Unsteady => self.play_unsteady(contract).await,
            Change::Split => self.play_split(contract).await,
            Change::Nothing => {}
        }
    }

    fn correct(&self) -> Release {
        self.release.lock().clone()
    }

    async fn activate(&self, release: Release) {
        activate(&self.cluster, self.cluster.operator(1), release).await;
    }

    async fn agree(&self, change: fn(&mut Settings)) {
        let revision = self.read(|state| state.settings_revision);
        let honest = [1, 2, 3].map(|number| self.cluster.operator(number));
        let start = Instant::now();
        while start.elapsed() < STEP_TIMEOUT {
            settings::agree(&self.cluster, &honest, change).await;
            if within(RETRY_INTERVAL, || self.read(|state| state.settings_revision > revision)).await {
                return;
            }
        }
        fail("approved settings become active", format_args!("the revision is still {revision}"));
    }

    async fn replace_key(&self, operator: &Operator) {
        let bls = required(OperatorKeys::generate(&self.cluster.env, self.row.scheme)).bls;
        let keys = [OperatorKeys { wallet: operator.keys.wallet.clone(), bls: Arc::clone(&bls) }];
        let _owner = self.owner.lock().await;
        required(registry::register(&self.cluster.by_owner(), self.cluster.settings.registry, &keys).await);
        *operator.new_key.lock() = Some(bls);
        operator.end(Order::Restart).await;
        let is_down = || operator.handle().is_none().then(|| self.cluster.problem().unwrap_or_default());
        until("a node starts with a new key", STEP_TIMEOUT, is_down).await;
    }

    /// The endpoints stay pruned afterwards.
    async fn outage(&self) {
        self.cluster.endpoints().for_each(|endpoint| endpoint.missing.lock().old_state = true);
        isolate_all(&self.cluster, true);
        sleep(OUTAGE_LENGTH).await;
        isolate_all(&self.cluster, false);
    }

    async fn inject(&self, fault: Option<Fault>) {
        match fault {
            Some(Fault::Adversary) => adversary::interfere(&self.cluster, &self.dice, OPERATORS).await,
            Some(Fault::Reorg) => {
                sleep(seconds(&self.dice, 5)).await;
                let _owner = self.owner.lock().await;
                // The owner would not send a dropped transaction again.
                sleep(BLOCK_INTERVAL * 4).await;
                if let Err(error) = self.cluster.chain.reorganise(3).await {
                    tracing::info!("no reorg: {error}");
                }
            }
            Some(Fault::Flood | Fault::Outage) | None => {}
        }
    }
}
