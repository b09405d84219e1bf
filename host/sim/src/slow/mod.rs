//! The mode `--slow`: `on-task-request` or `observe` waits for a slow service. Each question must get its answer
//! without an unlock, no operator may sign two, and the service must get few requests.
//!
//! # Layout
//! - this file: the steps of a run, and its timeline. `scripts`: their order.
//! - `plans`: what a seed selects, and the table of scenarios. `judge`: the verdict on the service's requests.
//!
//! The judge of `changes` checks answers and signatures.

mod judge;
mod plans;
mod scripts;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use eigenshift_env::sim::Dice;
use eigenshift_ledger::State;
use eigenshift_ledger::settings::Mode;
use tokio::time::{Instant, sleep};

use crate::adversary;
use crate::changes::{Judge, OPERATORS, activate, ask_many};
use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator, Order, until};
use crate::draw::seconds;
use crate::endpoint::Health;
use crate::releases::{AFFECTED, Release};
use crate::report::{self, fail, untested};
use crate::scenarios::until_elected;
use crate::slow_service::{Behaviour, Call};
use crate::storm::{check_memory, freeze, isolate};
use plans::{Fault, Script};
pub use plans::{Plan, scenarios};

/// Covers the longest backoff and a suspension.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(900);
/// Covers a leadership transfer, and the wait for the tasks that the node aggregates.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(45);

struct Run {
    cluster: Arc<Cluster>,
    plan: Plan,
    dice: Dice,
    judge: Judge,
    next_number: AtomicU64,
}

/// Plays a plan. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, plan: Plan, dice: Dice) -> String {
    let run =
        Run { cluster: Arc::clone(cluster), plan, dice, judge: Judge::new(cluster), next_number: AtomicU64::new(0) };
    let voters = || run.read(|state| state.voters.len() as u64);
    until("a cluster starts", RECOVERY_TIMEOUT, || (voters() < OPERATORS).then(|| format!("{} vote", voters()))).await;
    cluster.settled().await;
    let playing = async {
        Box::pin(run.play()).await;
        if plan.script != Script::Overload {
            run.drain().await;
        }
    };
    tokio::select! {
        biased;
        () = playing => {}
        () = run.watch() => {}
    }
    let calls = run.calls();
    judge::check(&plan, &calls, cluster.world.age());
    check_memory();
    let Some(most) = judge::grouped(&calls).map(|own| own.len()).max() else { untested("the service is called") };
    let questions = calls.iter().map(|call| call.input.question).collect::<BTreeSet<u64>>().len();
    format!("{questions} questions, {} service calls, at most {most} per process and question", calls.len())
}

/// The lines that describe a ledger in the timeline.
fn describe(state: &State) -> BTreeSet<String> {
    let tasks = state.tasks.values().map(|task| {
        let (index, attempt) = task.id();
        format!("task {index} (entry {attempt}) is {:?} at node {}", task.phase, task.aggregator)
    });
    let waiting = state.queue.waiting.iter().map(|(id, waiting)| {
        format!("{id} waits with task {:?} after {} attempts: {}", waiting.task, waiting.attempts, waiting.reason)
    });
    let complaints = state.complaints.iter().map(|complaints| format!("{complaints:?}"));
    let leader = format!("node {} leads in term {}, with bundle {:#}", state.leader, state.term, state.bundle);
    tasks.chain(waiting).chain(complaints).chain([leader]).collect()
}

impl Run {
    /// Reads the ledger with the highest applied index.
    fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        let furthest = self.cluster.handles().max_by_key(|avs| avs.read(|state| state.applied));
        furthest.unwrap_or_else(|| untested("a node runs")).read(read)
    }

    fn calls(&self) -> Vec<Call> {
        self.cluster.slow_service.lock().calls.clone()
    }

    fn running_calls(&self, operator: u64) -> Vec<Call> {
        self.calls().into_iter().filter(|call| call.process.operator == operator && call.ended.is_none()).collect()
    }

    /// Adds the ledger's changes to the timeline, and checks for accusations, until the future is dropped.
    async fn watch(&self) {
        let allows_accusations = self.plan.is_attacked() || matches!(self.plan.script, Script::Drawn(_));
        let mut known = BTreeSet::new();
        loop {
            let lines = self.read(describe);
            lines.difference(&known).for_each(|line| report::note(format_args!("ledger: {line}")));
            if self.plan.script == Script::Burst
                && let Some(line) = lines.iter().find(|line| line.contains("too few operators"))
            {
                fail("the leader starts no more rounds than the members can serve", format_args!("{line}"));
            }
            known = lines;
            if !allows_accusations && let Some(complaints) = self.read(|state| state.complaints.back().cloned()) {
                fail(judge::UNACCUSED, format_args!("{complaints:?}"));
            }
            sleep(BLOCK_INTERVAL).await;
        }
    }

    /// Reserves `count` question numbers, and returns the first. `behaviour` takes an operator's number.
    fn prepare(&self, bits: u64, count: u32, behaviour: impl Fn(u64) -> Behaviour) -> u64 {
        let first = AFFECTED | bits | self.next_number.fetch_add(u64::from(count), Ordering::Relaxed);
        let behaviours: Vec<Behaviour> = (1..=OPERATORS).map(behaviour).collect();
        report::note(format_args!("{count} questions from {first:#x}: {behaviours:.1?}"));
        let mut service = self.cluster.slow_service.lock();
        for question in first..first + u64::from(count) {
            service.behaviours.extend((1..).zip(&behaviours).map(|(operator, own)| ((question, operator), *own)));
        }
        first
    }

    /// Asks questions on chain, and returns the number of the first.
    async fn ask(&self, count: u32, behaviour: impl Fn(u64) -> Behaviour) -> u64 {
        let first = self.prepare(0, count, behaviour);
        ask_many(&self.cluster, self.cluster.service.service_manager, first, count).await;
        first
    }

    /// Fails with `rule` unless the selected questions are answered within `limit`.
    async fn demand(&self, rule: &str, limit: Duration, selects: impl Fn(u64) -> bool) {
        let start = Instant::now();
        loop {
            let mut open = self.judge.open().await;
            // Block slots lack this bit. The newest one is always open, because a call outlasts their period.
            open.retain(|number| number & AFFECTED != 0 && selects(*number));
            let Some(question) = open.first().copied() else { break };
            if start.elapsed() >= limit {
                let signed = self.judge.describe_signatures(question);
                let calls = judge::list(self.calls().iter().filter(|call| call.input.question == question));
                let what = format!("{} are open after {limit:?}, such as {question:#x}", open.len());
                let members = self.cluster.problem();
                fail(rule, format_args!("{what}; signed: {signed}; calls: [{calls}]; unhealthy: {members:?}"));
            }
            sleep(Duration::from_secs(2 + open.len() as u64 / 200)).await;
        }
        self.judge.check_signatures();
        report::note(format_args!("{rule}: took {:.1?} of {limit:?}", start.elapsed()));
    }

    async fn drain(&self) {
        let Plan { limits, questions, rotation: (mode, _), .. } = self.plan;
        let at_once = if mode == Mode::Assignment { limits.capacity as u32 } else { 1 };
        let limit = RECOVERY_TIMEOUT + limits.time * (2 + questions.div_ceil(at_once));
        self.demand("each question gets its answer without an unlock", limit, |_| true).await;
    }

    /// Isolates the leader too, because its node restarts within seconds. Returns its number.
    async fn kill_leader(&self) -> u64 {
        let leader = until_elected(&self.cluster).await;
        report::note(format_args!("operator {} leads, and dies", leader.number));
        isolate(&self.cluster, leader.number, 0, true);
        leader.end(Order::Crash).await;
        leader.number
    }

    async fn pause(&self, operator: &Operator) {
        let Some(node) = operator.node.lock().clone() else { untested("the operator's node runs") };
        let start = Instant::now();
        let paused = node.pause(&self.cluster.service.avs).await;
        if paused.is_err() || start.elapsed() > PAUSE_TIMEOUT {
            fail("a pause does not wait for long calls", format_args!("{paused:?} after {:?}", start.elapsed()));
        }
        sleep(BLOCK_INTERVAL).await;
        if let Some(call) = self.running_calls(operator.number).first() {
            fail("a pause cancels long calls", format_args!("this one still runs: {call}"));
        }
    }

    /// Injects a fault, repairs it, and waits until all nodes run. Some faults select their own victim.
    async fn inject(&self, fault: Fault, victim: u64) {
        let cluster = &self.cluster;
        let operator = cluster.operator(victim);
        let hold = seconds(&self.dice, 8);
        report::note(format_args!("{fault:?} begins (operator {victim}, unless it selects its own)"));
        match fault {
            Fault::LeaderDies => {
                let leader = self.kill_leader().await;
                sleep(hold * 2).await;
                isolate(cluster, leader, 0, false);
            }
            Fault::Crash => operator.end(Order::Crash).await,
            Fault::Kill => operator.end(Order::Kill).await,
            Fault::Restart => operator.end(Order::Restart).await,
            Fault::Pause => {
                self.pause(operator).await;
                // The simulated operator resumes a paused AVS when its node starts.
                operator.end(Order::Restart).await;
            }
            Fault::Freeze => freeze(cluster, victim, hold).await,
            Fault::Partition => {
                isolate(cluster, victim, self.dice.below(3), true);
                sleep(hold * 3).await;
                isolate(cluster, victim, 0, false);
            }
            Fault::EndpointBehind => operator.endpoint.set_for(Health::Behind(4), hold * 2).await,
            // A malicious member can split the signatures between two answers by misreporting its lock.
            Fault::Swap => {
                self.activate(Release {
                    variant: !self.plan.is_attacked(),
                    allows_rollback: true,
                    ..Release::default()
                })
                .await
            }
            Fault::Adversary => Box::pin(adversary::interfere(cluster, &self.dice, victim)).await,
        }
        cluster.until_all_run(RECOVERY_TIMEOUT).await;
        report::note(format_args!("{fault:?} has ended"));
    }

    async fn activate(&self, release: Release) {
        activate(&self.cluster, self.cluster.operator(1), release).await;
    }
}
