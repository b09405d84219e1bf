//! Batches: the settings that a seed draws, what the chain shows of them, and a scenario for each of their rules.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_env::sim::{Dice, Slowness};
use eigenshift_ledger::command::Intents;
use eigenshift_ledger::settings::Policy;
use eigenshift_ledger::{Command, Phase, Task};
use eigenshift_types::logic::BatchSettings;
use eigenshift_types::{B256, TaskIndex};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join};
use tokio::time::{Instant, sleep};

use crate::adversary::batches::{self, Batch, Forgery};
use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, Operator, until};
use crate::contract::{TaskAnswered, is_failed_call, logs};
use crate::endpoint::Health;
use crate::questions::{Answered, Asked, STRAGGLER, answerCall, askManyCall};
use crate::registry;
use crate::replacements::REPLACED_ONCE;
use crate::report::{fail, untested};
use crate::scenarios::wait_for;

/// Scenarios and scripts whose names begin like this run with batches, even without `--batch`.
pub const SCENARIO_PREFIX: &str = "batch-";
/// These scenarios run with [`Attack::has_default_waits`], on links with the latency [`ONE_WAY`].
const DEFAULT_WAITS_PREFIX: &str = "batch-default-";
pub const ONE_WAY: Duration = Duration::from_millis(5);

/// Covers the confirmations and the longest wait of a scenario. It ends well before a task's final attempt, which never joins a batch.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(35);

/// Draws a seed's settings, with a random generator of their own.
pub fn draw(seed: u64) -> BatchSettings {
    let dice = Dice::new(seed ^ 0xba7c);
    let size = 2 + dice.below(7) as u32;
    let wait = dice.between(Duration::from_secs(1), Duration::from_secs(8));
    BatchSettings { size, wait: if dice.once_in(10) { Duration::ZERO } else { wait } }
}

/// Returns the number of questions that arrive together. Without batches it is 1, and `dice` is not used.
pub fn burst(cluster: &Cluster, dice: &Dice, one_in: u64) -> u32 {
    cluster.batch.filter(|_| dice.once_in(one_in)).map_or(1, |batch| 2 + dice.below(batch.size.into()) as u32)
}

/// What the events of the AVS's contract say.
pub struct Mined {
    /// The number of `Asked` events.
    questions: usize,
    /// For each transaction with answers, ascending: how many were accepted, and how many calls reverted.
    transactions: Vec<(usize, usize)>,
}

impl Mined {
    pub async fn read(cluster: &Cluster) -> Self {
        let to = cluster.head().number;
        let events = match logs(&cluster.chain, cluster.service.service_manager, Vec::new(), to).await {
            Ok(events) => events,
            Err(error) => fail("the chain is readable", format_args!("{error}")),
        };
        let mut questions = 0;
        let mut by_hash: BTreeMap<B256, (usize, usize)> = BTreeMap::new();
        for event in &events {
            let topic = event.topics.first().copied().unwrap_or_default();
            questions += usize::from(topic == Asked::SIGNATURE_HASH);
            if [Answered::SIGNATURE_HASH, TaskAnswered::SIGNATURE_HASH].contains(&topic) {
                by_hash.entry(event.tx).or_default().0 += 1;
            } else if is_failed_call(event) {
                by_hash.entry(event.tx).or_default().1 += 1;
            }
        }
        let mut transactions: Vec<(usize, usize)> = by_hash.into_values().collect();
        transactions.sort_unstable();
        Self { questions, transactions }
    }

    pub fn unanswered(&self) -> usize {
        self.questions - self.transactions.iter().map(|(answers, _)| answers).sum::<usize>()
    }
}

impl fmt::Display for Mined {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let batches = || self.transactions.iter().filter(|(answers, reverted)| *answers > 1 || *reverted > 0);
        let answers: usize = batches().map(|(answers, _)| answers).sum();
        let reverted: usize = batches().map(|(_, reverted)| reverted).sum();
        write!(f, "{} batches with {answers} answers and {reverted} reverted calls", batches().count())
    }
}

/// Returns the part of a run's summary that is about batches. It is empty if the run has none.
pub async fn summary(cluster: &Cluster) -> String {
    if cluster.batch.is_some() { format!(", {}", Mined::read(cluster).await) } else { String::new() }
}

/// Checks that no operator has signed a batch with a task's certified response after signing another response to that task.
pub fn check_signatures(cluster: &Cluster) {
    for operator in &cluster.operators {
        if let Some(index) = cluster.truth.batched_despite_dissent(operator.number, &operator.id().to_string()) {
            fail(batches::ONLY_SIGNED_DIGESTS, format_args!("operator {} has, for task {index}", operator.number));
        }
    }
}

/// A scenario with four operators, of which three must sign.
pub struct Case {
    pub name: &'static str,
    /// Violated unless all questions are answered by exactly the `expected` transactions.
    rule: &'static str,
    policy: Policy,
    pub settings: BatchSettings,
    play: for<'a> fn(&'a Arc<Cluster>) -> LocalBoxFuture<'a, ()>,
    /// See [`Mined::transactions`].
    expected: &'static [(usize, usize)],
}

const fn settings(size: u32, wait_seconds: u64) -> BatchSettings {
    BatchSettings { size, wait: Duration::from_secs(wait_seconds) }
}

pub const CASES: &[Case] = &[
    Case {
        name: "batch-turns",
        rule: "an aggregator's turn covers a batch",
        policy: Policy::AfterTask,
        settings: settings(3, 10),
        play: |cluster| turns(cluster).boxed_local(),
        expected: &[(3, 0); 2],
    },
    Case {
        name: "batch-long-wait",
        rule: STAYS,
        policy: Policy::AfterTask,
        settings: settings(4, 20),
        play: |cluster| long_wait(cluster).boxed_local(),
        expected: &[(2, 0); 2],
    },
    Case {
        name: "batch-refused",
        rule: GOES_ALONE,
        policy: Policy::Sticky,
        settings: settings(4, 10),
        play: |cluster| refused(cluster).boxed_local(),
        expected: &[(1, 0); 3],
    },
    Case {
        name: "batch-bad-replies",
        rule: SURVIVES_BAD_REPLIES,
        policy: Policy::Sticky,
        settings: settings(2, 10),
        play: |cluster| bad_replies(cluster).boxed_local(),
        expected: &[(2, 0); 1 + batches::REPLY_KINDS as usize],
    },
    Case {
        name: "batch-stuck",
        rule: REPLACED_ONCE,
        policy: Policy::Sticky,
        settings: settings(3, 10),
        play: |cluster| stuck(cluster).boxed_local(),
        expected: &[(3, 0)],
    },
    Case {
        name: "batch-front-run",
        rule: "a call that reverts does not affect the others of its batch",
        policy: Policy::Sticky,
        settings: settings(4, 10),
        play: |cluster| front_run(cluster).boxed_local(),
        expected: &[(1, 0), (2, 1)],
    },
    Case {
        name: "batch-forged",
        rule: "forged requests do not affect the genuine batch",
        policy: Policy::Sticky,
        settings: settings(4, 10),
        play: |cluster| forged(cluster).boxed_local(),
        expected: &[(2, 0)],
    },
    Case {
        name: "batch-across-sets",
        rule: "each operator set has its own batch",
        policy: Policy::Sticky,
        settings: settings(4, 15),
        play: |cluster| across_sets(cluster).boxed_local(),
        expected: &[(2, 0); 2],
    },
    Case {
        name: "batch-beyond-span",
        rule: "a batch stays within the contract's maxSpan",
        policy: Policy::Sticky,
        settings: settings(4, 20),
        play: |cluster| beyond_span(cluster).boxed_local(),
        expected: &[(1, 0), (2, 0)],
    },
    Case {
        name: "batch-copied",
        rule: "a copied batch suspends nothing",
        policy: Policy::Sticky,
        settings: settings(3, 10),
        play: |cluster| copied(cluster).boxed_local(),
        expected: &[(3, 0); 2],
    },
    Case {
        name: "batch-default-siblings",
        rule: WAITS_FOR_SIBLINGS,
        policy: Policy::AfterTask,
        settings: settings(16, 10),
        play: |cluster| siblings(cluster).boxed_local(),
        expected: &[(1, 0), (1, 0), (3, 0), (3, 0), (16, 0)],
    },
    Case {
        name: "batch-default-last-signer",
        rule: WAITS_FOR_SIGNERS,
        policy: Policy::Sticky,
        settings: settings(16, 10),
        play: |cluster| last_signer(cluster).boxed_local(),
        expected: &[(1, 0), (1, 0), (2, 0)],
    },
];

const WAITS_FOR_SIBLINGS: &str = "an answer waits only for those of its block, and at most 500 ms";
const WAITS_FOR_SIGNERS: &str = "an aggregator waits for the last signer only while it is up and has not signed";
const STAYS: &str = "a waiting batch stays with its aggregator";
const GOES_ALONE: &str = "an answer that misses its batch goes alone";
const SURVIVES_BAD_REPLIES: &str = "one member cannot spoil a batch";

pub fn find(name: &str) -> Option<&'static Case> {
    CASES.iter().find(|case| case.name == name)
}

impl Case {
    pub fn cluster(&self) -> Attack {
        let attack = Attack::scripted(self.policy);
        if self.name.starts_with(DEFAULT_WAITS_PREFIX) {
            Attack { has_default_waits: true, capacity: 64, ..attack }
        } else {
            attack
        }
    }

    /// Returns a summary.
    pub async fn run(&self, cluster: &Arc<Cluster>) -> String {
        until_all_vote(cluster).await;
        (self.play)(cluster).await;
        let found = until_answered(cluster, self.rule).await.transactions;
        if found != self.expected {
            let expected = self.expected;
            fail(self.rule, format_args!("(answers, reverted calls) by transaction: {found:?}, not {expected:?}"));
        }
        format!("{} passed", self.name)
    }
}

pub async fn send(cluster: &Cluster, data: Vec<u8>) {
    if let Err(error) = cluster.send(data).await {
        untested(&format!("the contract accepts the owner's transaction: {error}"));
    }
}

pub async fn ask(cluster: &Cluster, many: u32) {
    send(cluster, askManyCall { first: 0, many }.abi_encode()).await;
}

pub async fn until_all_vote(cluster: &Cluster) {
    cluster.settled().await;
    let all = cluster.operators.len();
    let all_vote = |operator: &Operator| operator.avs().read(|state| state.voters.len()) == all;
    wait_for("all operators vote", || cluster.operators.iter().all(all_vote).then_some(())).await;
}

async fn until_answered(cluster: &Cluster, rule: &str) -> Mined {
    answered_within(cluster, rule, ANSWER_TIMEOUT).await
}

/// Fails the run unless the contract has an answer to each question in time.
pub async fn answered_within(cluster: &Cluster, rule: &str, timeout: Duration) -> Mined {
    let deadline = Instant::now() + timeout;
    loop {
        sleep(BLOCK_INTERVAL).await;
        let mined = Mined::read(cluster).await;
        if mined.unanswered() == 0 {
            return mined;
        }
        if Instant::now() >= deadline {
            fail(rule, format_args!("{} of {} questions have no answer", mined.unanswered(), mined.questions));
        }
    }
}

/// Waits until an operator aggregates `count` certified tasks. Returns the operator and the tasks.
async fn certified(cluster: &Cluster, count: usize) -> (&Operator, Vec<Task>) {
    let find = || {
        cluster.operators.iter().find_map(|operator| {
            let avs = operator.handle()?;
            let node = avs.identity().node;
            let is_wanted = |task: &&Task| task.aggregator == node && !task.certificates.is_empty();
            let tasks: Vec<Task> = avs.read(|state| state.live_tasks().filter(is_wanted).cloned().collect());
            (tasks.len() == count).then_some((operator, tasks))
        })
    };
    wait_for("one aggregator has certified all tasks", find).await
}

fn others<'a>(cluster: &'a Cluster, operator: &Operator) -> Vec<&'a Operator> {
    cluster.operators.iter().filter(|other| other.number != operator.number).collect()
}

/// Returns two operators that neither aggregate nor lead.
fn bystanders<'a>(cluster: &'a Cluster, aggregator: &Operator) -> Vec<&'a Operator> {
    others(cluster, aggregator).into_iter().filter(|other| !other.avs().leads()).take(2).collect()
}

/// The questions fill two batches, and the policy would give each task another aggregator.
async fn turns(cluster: &Cluster) {
    const RULE: &str = "an aggregator's turn ends with a full batch";
    ask(cluster, 6).await;
    until_answered(cluster, RULE).await;
    let senders = cluster.operators.iter().filter(|operator| operator.endpoint.last_nonce().is_some()).count();
    if senders < 2 {
        fail(RULE, format_args!("one operator has sent all answers"));
    }
}

/// Batches wait longer than an aggregator may be idle. A leader never takes a task from itself, so two aggregators get a turn.
async fn long_wait(cluster: &Cluster) {
    for _ in 0..2 {
        ask(cluster, 2).await;
        let (aggregator, _) = certified(cluster, 2).await;
        until_answered(cluster, STAYS).await;
        if aggregator.avs().read(|state| state.tasks.values().any(|task| task.assignment_epoch > 0)) {
            fail(STAYS, format_args!("a task of operator {} was reassigned", aggregator.number));
        }
    }
}

/// Half of the operators refuse the batch, because they cannot verify its block.
async fn refused(cluster: &Cluster) {
    ask(cluster, 3).await;
    let (aggregator, _) = certified(cluster, 3).await;
    bystanders(cluster, aggregator).iter().for_each(|other| other.endpoint.set(Health::Dead));
}

/// One member signs its responses, but gives each kind of bad reply to a batch.
async fn bad_replies(cluster: &Arc<Cluster>) {
    ask(cluster, 2).await;
    let (aggregator, _) = certified(cluster, 2).await;
    let Some(byzantine) = bystanders(cluster, aggregator).pop() else {
        untested("a member neither leads nor aggregates")
    };
    let avs = byzantine.avs();
    for kind in 0..batches::REPLY_KINDS {
        until_answered(cluster, SURVIVES_BAD_REPLIES).await;
        avs.group().on_ask(batches::handler(cluster, &avs, kind));
        ask(cluster, 2).await;
    }
}

/// A batch's transaction does not reach the chain until it has been replaced.
async fn stuck(cluster: &Cluster) {
    let signed =
        || cluster.operators.iter().map(|operator| operator.endpoint.replacements.lock().of_batches()).sum::<usize>();
    cluster.set_endpoints(Health::DropsTransactions);
    ask(cluster, 3).await;
    until(REPLACED_ONCE, ANSWER_TIMEOUT, || (signed() == 0).then(|| "it has none".to_owned())).await;
    sleep(BLOCK_INTERVAL * 3).await;
    if signed() > 1 {
        fail(REPLACED_ONCE, format_args!("{} replacements were signed", signed()));
    }
    cluster.set_endpoints(Health::Healthy);
}

/// A third party submits one of the waiting answers.
async fn front_run(cluster: &Cluster) {
    ask(cluster, 3).await;
    let (aggregator, tasks) = certified(cluster, 3).await;
    let call = async {
        let task = tasks.first()?;
        let (request, response) = batches::answer(task)?;
        let set = aggregator.avs().read(|state| state.sets.get(&task.spec.set_digest).cloned())?;
        let proof = cluster.proof(&set, task.certificates.values().next()?, task.spec.reference_block).await?;
        Some(answerCall { request, response, proof }.abi_encode())
    };
    let Some(data) = call.await else { untested("a certificate yields a proof") };
    send(cluster, data).await;
}

/// Asks the other members to sign a batch. Returns how many did.
async fn request(cluster: &Cluster, from: &Operator, forgery: Forgery) -> usize {
    let avs = from.avs();
    let Some(batch) = Batch::new(&avs, forgery, &cluster.dice) else { untested("tasks wait for their batch") };
    batch.collect_signatures(&avs, &others(cluster, from)).await.len()
}

/// While a batch waits, members send each kind of forged request, and the aggregator proposes partly invalid intents.
async fn forged(cluster: &Cluster) {
    ask(cluster, 2).await;
    let (aggregator, tasks) = certified(cluster, 2).await;
    if request(cluster, aggregator, Forgery::Nothing).await == 0 {
        untested("a member signs the genuine batch");
    }
    for forgery in Forgery::ALL {
        let senders = if forgery == Forgery::ForeignTasks { others(cluster, aggregator) } else { vec![aggregator] };
        for sender in senders {
            request(cluster, sender, forgery).await;
        }
    }
    let intents = Intents {
        tasks: tasks.iter().map(|task| (task.spec.index, task.assignment_epoch)).collect(),
        sender: aggregator.keys.wallet.address(),
        nonce: 0,
        calldata_hash: B256::ZERO,
        tx: B256::repeat_byte(1),
    };
    for kind in 0..batches::INVALID_LIST_KINDS {
        let reply = aggregator.avs().propose(&Command::Intents(batches::invalidate(intents.clone(), kind))).await;
        tracing::info!("a partly invalid list of tasks: {reply:?}");
    }
}

/// A stake changes between the questions of one aggregator, which then asks for a single batch.
async fn across_sets(cluster: &Cluster) {
    let [first, ..] = cluster.operators.as_slice() else { return };
    ask(cluster, 2).await;
    if let Err(error) = registry::raise_stake(&cluster.by_owner(), cluster.settings.registry, &first.keys).await {
        untested(&format!("a stake changes: {error}"));
    }
    ask(cluster, 2).await;
    let (aggregator, _) = certified(cluster, 4).await;
    request(cluster, aggregator, Forgery::Nothing).await;
}

/// One question is older than the others by more than the contract's `maxSpan` of 8 blocks.
async fn beyond_span(cluster: &Cluster) {
    ask(cluster, 1).await;
    sleep(BLOCK_INTERVAL * 10).await;
    ask(cluster, 2).await;
}

/// A third party gets a copy of a batch mined first, so that the original reverts.
async fn copied(cluster: &Cluster) {
    cluster.set_endpoints(Health::Copied);
    ask(cluster, 3).await;
    until_answered(cluster, "a copied batch answers its questions").await;
    cluster.set_endpoints(Health::Healthy);
    sleep(BLOCK_INTERVAL * 10).await;
    let mut reverted = 0;
    for operator in &cluster.operators {
        reverted += operator.endpoint.bill().await.reverted;
    }
    if reverted == 0 {
        untested("the original of a copied batch reverts");
    }
    ask(cluster, 3).await;
}

/// How a task has got its transaction, according to its aggregator's ledger.
struct Timeline<'a> {
    aggregator: &'a Operator,
    signers: usize,
    /// From its creation to its certificate.
    certifying: Duration,
    /// From its certificate to its intent.
    waiting: Duration,
}

/// Asks `many` questions in one block, with numbers from `first` on, and waits for their answers. `index` is that of the first task.
async fn timeline<'a>(cluster: &'a Cluster, rule: &str, index: TaskIndex, first: u64, many: u32) -> Timeline<'a> {
    let find = |holds: fn(&Task) -> bool| {
        cluster.operators.iter().find_map(|operator| {
            let avs = operator.handle()?;
            let task = avs.read(|state| state.tasks.get(&index).cloned())?;
            (task.aggregator == avs.identity().node && holds(&task)).then(|| (operator, task, Instant::now()))
        })
    };
    let watch = async {
        let (aggregator, _, created) = wait_for("a task is created", || find(|_| true)).await;
        let (_, task, certified) = wait_for("it is certified", || find(|task| !task.certificates.is_empty())).await;
        let (_, _, sent) = wait_for("it has a transaction", || find(|task| task.phase != Phase::Open)).await;
        let has_signed = |position: &usize| task.certificates.values().all(|known| known.signers.contains(*position));
        let signers = (0..cluster.operators.len()).filter(has_signed).count();
        Timeline { aggregator, signers, certifying: certified - created, waiting: sent - certified }
    };
    let ((), timeline) = join(send(cluster, askManyCall { first, many }.abi_encode()), watch).await;
    until_answered(cluster, rule).await;
    timeline
}

/// A lone question, a full batch, a partial one, and one with a straggler.
async fn siblings(cluster: &Cluster) {
    // A batch also takes a tick and a round of signatures.
    for (index, first, many, milliseconds) in
        [(0, 0, 1, 0..90), (1, 0, 16, 0..450), (17, 0, 3, 0..450), (20, STRAGGLER - 3, 4, 500..900)]
    {
        let waiting = timeline(cluster, WAITS_FOR_SIBLINGS, index, first, many).await.waiting;
        if !milliseconds.contains(&waiting.as_millis()) {
            fail(WAITS_FOR_SIBLINGS, format_args!("the first of {many} answers has waited for {waiting:?}"));
        }
    }
}

/// One member is slower than the others, and then down.
async fn last_signer(cluster: &Cluster) {
    let check = |what: &str, found: &Timeline<'_>, expected_signers: usize| {
        let Timeline { signers, certifying, waiting, .. } = *found;
        if signers != expected_signers || certifying.max(waiting) >= Duration::from_millis(250) {
            fail(WAITS_FOR_SIGNERS, format_args!("{what}: {signers} signers after {certifying:?}, then {waiting:?}"));
        }
    };
    let aggregator = timeline(cluster, WAITS_FOR_SIGNERS, 0, 0, 1).await.aggregator;
    let Some(last) = bystanders(cluster, aggregator).pop() else { untested("a member neither leads nor aggregates") };
    cluster.world.slow_down(last.number, Slowness { link: ONE_WAY * 6, ..Slowness::default() });
    check("a slow member", &timeline(cluster, WAITS_FOR_SIGNERS, 1, 0, 1).await, 4);

    let node = last.avs().identity().node;
    cluster.world.pause(last.number, true);
    let is_down = || aggregator.avs().read(|state| state.members.get(&node).is_some_and(|member| member.down));
    wait_for("a paused member is marked as down", || is_down().then_some(())).await;
    check("a member that is down", &timeline(cluster, WAITS_FOR_SIGNERS, 2, 0, 2).await, 3);
    cluster.world.pause(last.number, false);
}
