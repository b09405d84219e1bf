//! Byzantine members, driven by the seed: one of up to six operators, or two colluding ones of seven or more.
//!
//! They hold real keys and run the real Raft. A run has a few attacks. For each, the seed draws a [`Tactic`]: some kinds of commands, and
//! how the members treat messages and links. An attack lasts until the cluster has answered a new question despite it.
//!
//! # Layout
//! - this file: the run. `scripts`: named tactics, for the planted bugs.
//! - `commands`: a generator for each command. `messages`: replies and requests. `loot`: signatures, and their use on chain.
//! - `ecdsa`: malleated, repeated and reordered signatures. `batches`: forged requests and bad replies.
//! - `requests`: a forged body for each kind of request. `delegation`: joins that another account signs for an operator.
//! - `raft`: forged Raft messages, entries and replies. `flood`: invalid certificates at full speed. `state`: false parts of the
//!   shared map.

pub mod batches;
mod commands;
pub mod delegation;
pub mod ecdsa;
mod flood;
mod loot;
mod messages;
mod raft;
mod requests;
pub mod scripts;
pub mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_chain::{Chain, TransactionRequest};
use eigenshift_consensus::byzantine::Forgery;
use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::{Command, State};
use eigenshift_types::Bytes;
use futures::FutureExt;
use futures::future::{join, join_all};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::checker::Checker;
use crate::cluster::{Cluster, Operator, Order};
use crate::draw::seconds;
use crate::endpoint::Health;
use crate::fees::faults;
use crate::source_faults;
use crate::storm::{freeze, isolate, leader};
use commands::{GENERATORS, View};
use loot::Loot;

/// A member slows down after this many commands in one attack, which keeps runs short.
const MAX_FAST_COMMANDS: u32 = 60;
const SLOW_INTERVAL: Duration = Duration::from_secs(2);
/// If an operator's new URLs are not committed after this time, the operator reverts to its old URLs.
const MOVE_TIMEOUT: Duration = Duration::from_secs(120);

fn pick<T>(dice: &Dice, items: impl IntoIterator<Item = T>) -> Option<T> {
    let mut items: Vec<T> = items.into_iter().collect();
    let at = usize::try_from(dice.below(items.len() as u64)).ok().filter(|at| *at < items.len())?;
    Some(items.swap_remove(at))
}

/// What a malicious member does besides proposing commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trick {
    /// It replays an earlier command, or one that it has held back.
    Replay,
    RequestTask,
    WrongResponse,
    /// It sends correct responses with malleated or fresh signatures. Only for ECDSA.
    Malleate,
    /// It submits correct answers before their aggregators do.
    FrontRun,
    /// It asks for signatures over genuine and forged batches, and submits what it gets. Only with batches.
    RequestBatch,
    /// It sends every kind of request to every honest member, forged and as garbage. Only in scripts.
    ForgeRequests,
    /// It floods the log with invalid certificates. Only in scripts.
    Flood,
    /// As leader, it transfers leadership to its ally. Otherwise it triggers an election.
    KeepPower,
    /// It sends nothing to one honest member.
    Starve,
    /// Its machine freezes occasionally.
    Delay,
}

/// What happens to an honest operator during an attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    Crash,
    /// The leader crashes, if it is honest. The adversary can then campaign.
    LeaderCrash,
    Restart,
    Pause,
    NewUrls,
    EndpointBehind,
    Reorganisation,
}

#[derive(Clone, Debug)]
pub struct Tactic {
    /// Whether the attack begins with a malicious leader. That is realistic: under each rotation policy, every voter gets a turn or can win
    /// an election.
    pub leads: bool,
    /// Whether the malicious members stop their honest engine, and so perform none of their duties.
    pub withholds: bool,
    /// Names from [`GENERATORS`].
    pub commands: Vec<&'static str>,
    pub tricks: Vec<Trick>,
    /// The Raft messages that they forge.
    pub forgeries: Vec<Forgery>,
    /// If set, they forge one in this many replies to Raft messages.
    pub forged_replies: Option<u64>,
    pub mishap: Option<Mishap>,
    /// Maximum delay between two actions.
    pub pace: Duration,
    /// Minimum duration of the attack.
    pub length: Duration,
}

impl Tactic {
    /// The members perform none of their duties, and do nothing else.
    const fn withholding(pace: Duration, length: Duration) -> Self {
        Self {
            leads: false,
            withholds: true,
            commands: Vec::new(),
            tricks: Vec::new(),
            forgeries: Vec::new(),
            forged_replies: None,
            mishap: None,
            pace,
            length,
        }
    }

    fn draw(dice: &Dice, scheme: Scheme, has_batches: bool) -> Self {
        use {Mishap::*, Trick::*};
        // An attack with only a few kinds of commands reaches deeper states, because all kinds together cancel each other out.
        let rarity = 12 + 10 * dice.below(3);
        // Leave `Intents` out first: an extra draw would change the runs of seeds without batches.
        let generators = GENERATORS.iter().filter(|(name, ..)| has_batches || *name != "Intents");
        let commands = generators.filter(|(_, weight, _)| dice.below(rarity) < *weight).map(|(name, ..)| *name);
        let tricks = [Replay, RequestTask, WrongResponse, FrontRun, KeepPower, Starve, Delay];
        let mishaps =
            [Crash, LeaderCrash, LeaderCrash, Restart, Pause, NewUrls, NewUrls, EndpointBehind, Reorganisation];
        // Check the scheme first: an extra draw would change the runs of BLS seeds.
        let malleates = scheme == Scheme::Ecdsa && dice.once_in(2);
        let requests_batches = has_batches && !dice.once_in(3);
        let optional = malleates.then_some(Malleate).into_iter().chain(requests_batches.then_some(RequestBatch));
        // Followers soon leave a leader that forges entries, so half of the attacks stay above Raft.
        let attacks_raft = dice.once_in(2);
        Self {
            leads: dice.once_in(2),
            withholds: !dice.once_in(5),
            commands: commands.collect(),
            tricks: tricks.into_iter().filter(|_| dice.once_in(5)).chain(optional).collect(),
            forgeries: Forgery::ALL.into_iter().filter(|_| attacks_raft && dice.once_in(3)).collect(),
            forged_replies: pick(dice, [1, 2, 10]).filter(|_| attacks_raft && dice.once_in(2)),
            mishap: pick(dice, mishaps).filter(|_| dice.once_in(2)),
            pace: dice.between(Duration::from_millis(100), Duration::from_secs(2)),
            length: dice.between(Duration::from_secs(15), Duration::from_secs(35)),
        }
    }
}

struct Adversary {
    cluster: Arc<Cluster>,
    checker: Arc<Checker>,
    dice: Dice,
    /// Numbers of the malicious operators.
    members: Vec<u64>,
    loot: Mutex<Loot>,
    /// How often the ledger has accepted each kind of command.
    accepted: Mutex<BTreeMap<&'static str, u32>>,
}

/// Chooses fewer than a third of the operators, and of the voters. The voters come first.
async fn choose_members(cluster: &Cluster, dice: &Dice, script: Option<&[Tactic]>) -> Vec<u64> {
    cluster.until_seats_are_taken().await;
    let votes = |operator: &&Operator| {
        let avs = operator.avs();
        avs.read(|state| state.voters.contains(&avs.identity().node))
    };
    let (voters, learners): (Vec<_>, Vec<_>) = cluster.operators.iter().partition(votes);
    let count = (cluster.operators.len() - 1) / 3;
    let prefers_learners = script.map_or_else(|| dice.once_in(4), |script| script.iter().all(|tactic| !tactic.leads));
    let seats = if prefers_learners { count.saturating_sub(learners.len()) } else { (voters.len() - 1) / 3 };
    let mut members = Vec::new();
    for at in 0..count {
        let candidates = if at < seats { &voters } else { &learners };
        let others = candidates.iter().map(|operator| operator.number).filter(|number| !members.contains(number));
        members.extend(pick(dice, others));
    }
    members
}

/// Runs the attacks of `script`, or draws them from the seed. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice, script: Option<Vec<Tactic>>) -> String {
    let members = choose_members(cluster, dice, script.as_deref()).await;
    let checker = Checker::start(cluster, &members, dice).await;
    source_faults::keep_failing(cluster, &checker);
    let adversary = Adversary::new(cluster, &checker, dice, members);
    let scheme = cluster.settings.scheme();
    let draw = |_| Tactic::draw(dice, scheme, cluster.batch.is_some());
    let mut longest = Duration::ZERO;
    for tactic in script.unwrap_or_else(|| (0..=dice.below(2)).map(draw).collect()) {
        tracing::info!("operators {:?} attack: {tactic:?}", adversary.members);
        let attack = adversary.attack(&tactic, checker.wait_out_attack(tactic.length));
        longest = longest.max(faults::during(cluster, attack).await);
    }
    let summary = checker.finish().await;
    let accepted: u32 = adversary.accepted.lock().values().sum();
    format!("{summary}, {accepted} malicious commands, held up for {} s", longest.as_secs())
}

/// Runs one attack of a fixed length by `member`. The caller judges its effects.
pub async fn interfere(cluster: &Arc<Cluster>, dice: &Dice, member: u64) {
    let adversary = Adversary::new(cluster, &Checker::passive(cluster, &[member]), dice, vec![member]);
    let mut tactic = Tactic { mishap: None, ..Tactic::draw(dice, cluster.settings.scheme(), cluster.batch.is_some()) };
    // A member that removes itself returns without its guard, which the caller would not know.
    tactic.commands.retain(|name| *name != "RemoveOperator");
    tactic.commands.extend(["Attempt", "UpdateQueue"]);
    tracing::info!("operator {member} attacks: {tactic:?}");
    adversary.attack(&tactic, sleep(tactic.length).map(|()| tactic.length)).await;
}

/// Makes `member` perform none of its duties until `end` returns. If it leads, it does not step down.
pub async fn withhold(cluster: &Arc<Cluster>, dice: &Dice, member: u64, end: impl Future<Output = ()>) {
    let adversary = Adversary::new(cluster, &Checker::passive(cluster, &[member]), dice, vec![member]);
    let tactic = Tactic::withholding(SLOW_INTERVAL, Duration::ZERO);
    adversary.attack(&tactic, end.map(|()| Duration::ZERO)).await;
}

impl Adversary {
    fn new(cluster: &Arc<Cluster>, checker: &Arc<Checker>, dice: &Dice, members: Vec<u64>) -> Arc<Self> {
        Arc::new(Self {
            cluster: Arc::clone(cluster),
            checker: Arc::clone(checker),
            dice: dice.clone(),
            members,
            loot: Mutex::default(),
            accepted: Mutex::default(),
        })
    }

    fn allies(&self) -> Vec<&Operator> {
        self.cluster.operators.iter().filter(|operator| self.members.contains(&operator.number)).collect()
    }

    fn victim(&self) -> Option<&Operator> {
        pick(&self.dice, self.cluster.operators.iter().filter(|operator| !self.members.contains(&operator.number)))
    }

    /// Attacks until `end` returns how long the cluster was held up.
    async fn attack(self: &Arc<Self>, tactic: &Tactic, end: impl Future<Output = Duration>) -> Duration {
        let world = &self.cluster.world;
        let allies = self.allies();
        self.cluster.until_seats_are_taken().await;
        for avs in allies.iter().filter_map(|ally| ally.handle()).filter(|_| tactic.withholds) {
            avs.stop();
            avs.group().on_ask(self.handler(&avs, self.dice.below(u64::MAX)));
        }
        let leader = self.cluster.handles().find(AvsHandle::leads);
        if let Some((leader, first)) =
            leader.zip(allies.first().and_then(|ally| ally.handle())).filter(|_| tactic.leads)
        {
            let transferred = leader.group().transfer_leadership(first.identity().node).await;
            tracing::info!("the adversary's turn: {transferred:?}");
        }
        if let Some(victim) = self.victim().filter(|_| tactic.tricks.contains(&Trick::Starve)) {
            allies.iter().for_each(|ally| world.cut(ally.number, victim.number, true));
        }
        let acting = join_all(allies.iter().map(|ally| join(self.act(ally, tactic), self.attack_raft(ally, tactic))));
        let checking = join(end, self.mishap(tactic.mishap));
        let held_up = tokio::select! {
            biased;
            (held_up, _) = checking => held_up,
            _ = acting => Duration::ZERO,
        };
        for ally in allies {
            isolate(&self.cluster, ally.number, 0, false);
            world.pause(ally.number, false);
            // The node restarts as an honest one.
            ally.end(Order::Kill).await;
        }
        held_up
    }

    async fn mishap(&self, mishap: Option<Mishap>) -> Option<()> {
        let victim = self.victim()?;
        let cluster = &self.cluster;
        let hold = seconds(&self.dice, 8);
        sleep(seconds(&self.dice, 10)).await;
        tracing::info!("operator {}: {mishap:?}", victim.number);
        match mishap? {
            Mishap::Crash => victim.order(Order::Crash),
            Mishap::LeaderCrash => {
                let number = leader(cluster).filter(|number| !self.members.contains(number))?;
                cluster.operator(number).order(Order::Crash);
            }
            Mishap::Restart => victim.order(Order::Restart),
            Mishap::NewUrls => self.change_urls(victim).await?,
            Mishap::Pause => freeze(cluster, victim.number, hold).await,
            Mishap::EndpointBehind => victim.endpoint.set_for(Health::Behind(cluster.pace().blocks(4)), hold).await,
            // With this contract's digest, a signature stays valid for a different question that gets the same index after a reorg. So
            // reorgs are only injected if the nodes wait for finality.
            Mishap::Reorganisation if cluster.settings.confirmations.is_none() => {
                drop(cluster.chain.reorganise(3).await)
            }
            Mishap::Reorganisation => {}
        }
        Some(())
    }

    /// Changes the victim's URLs. The victim counts as down until the voters know them.
    async fn change_urls(&self, victim: &Operator) -> Option<()> {
        let url = |state: &State| Some(state.member_of(victim.keys.wallet.address())?.1.join.join.raft_url.clone());
        let former = self.checker.read(url)??;
        let start = Instant::now();
        victim.order(Order::Move);
        while self.checker.read(url).flatten().is_none_or(|url| url == former) {
            if start.elapsed() >= MOVE_TIMEOUT {
                victim.order(Order::MoveBack);
                break;
            }
            sleep(SLOW_INTERVAL).await;
        }
        Some(())
    }

    /// Acts as one member until the future is dropped.
    async fn act(&self, operator: &Operator, tactic: &Tactic) {
        let dice = &self.dice;
        let start = Instant::now();
        let mut logged = 0;
        loop {
            let pace = if logged < MAX_FAST_COMMANDS { tactic.pace } else { SLOW_INTERVAL * 2 };
            sleep(dice.between(Duration::from_millis(5), pace)).await;
            let Some(avs) = operator.handle() else { continue };
            let record = self.checker.record();
            avs.read(|state| self.loot.lock().take_from(&self.cluster, state, &record));
            self.submit(operator, tactic.tricks.contains(&Trick::FrontRun)).await;
            for (_, _, generate) in
                GENERATORS.iter().filter(|(name, ..)| tactic.commands.contains(name) && dice.once_in(2))
            {
                let command = avs.read(|state| {
                    let loot = self.loot.lock();
                    let allies = self.allies();
                    let node = avs.identity().node;
                    generate(&View {
                        cluster: &self.cluster,
                        operator,
                        node,
                        allies: &allies,
                        state,
                        record: &record,
                        loot: &loot,
                        dice,
                    })
                });
                let Some(command) = command else { continue };
                logged += 1;
                if tactic.tricks.contains(&Trick::Replay) {
                    self.loot.lock().commands.push(command.clone());
                    if dice.once_in(3) {
                        continue;
                    }
                }
                self.log(&avs, command).await;
            }
            if let Some(trick) = pick(dice, &tactic.tricks) {
                self.play(*trick, operator, &avs, start).await;
            }
        }
    }

    async fn log(&self, avs: &AvsHandle, mut command: Command) {
        if !avs.leads() && self.request_of_leader(avs, &command).await.is_some() {
            return;
        }
        self.endorse(avs, &mut command).await;
        if command.is_groupable() && avs.read(|state| state.applied.is_multiple_of(3)) {
            command = commands::grouped(&command);
        }
        let reply = avs.propose(&command).await;
        tracing::debug!("malicious: {command:?}: {reply:?}");
        if reply.is_ok() {
            *self.accepted.lock().entry(commands::name(&command)).or_default() += 1;
        }
    }

    async fn play(&self, trick: Trick, operator: &Operator, avs: &AvsHandle, start: Instant) {
        let dice = &self.dice;
        match trick {
            Trick::Replay => {
                let command = pick(dice, &self.loot.lock().commands).cloned();
                if let Some(command) = command {
                    self.log(avs, command).await;
                }
            }
            // Each request may become a question, which lengthens the run.
            Trick::RequestTask if dice.once_in(4) || start.elapsed() < Duration::from_secs(5) => {
                self.request_task(avs).await
            }
            Trick::WrongResponse => drop(self.send_response(avs, operator).await),
            Trick::Malleate => drop(self.send_malleated_response(avs, operator).await),
            Trick::RequestBatch => drop(self.request_batch(avs, operator).await),
            Trick::ForgeRequests => drop(self.forge_requests(avs, operator).await),
            Trick::Flood => flood::certificates(avs).await,
            Trick::KeepPower if dice.once_in(4) => {
                let ally =
                    self.allies().into_iter().find(|ally| ally.number != operator.number).and_then(Operator::handle);
                match ally.filter(|_| avs.leads()) {
                    Some(ally) => drop(avs.group().transfer_leadership(ally.identity().node).await),
                    None => drop(avs.group().trigger_election().await),
                }
            }
            Trick::Delay if dice.once_in(4) => freeze(&self.cluster, operator.number, seconds(dice, 2)).await,
            Trick::RequestTask | Trick::KeepPower | Trick::Delay | Trick::FrontRun | Trick::Starve => {}
        }
    }

    /// Submits one of the adversary's certificates to the contract. Certificates for a wrong answer are always eligible.
    async fn submit(&self, operator: &Operator, include_correct: bool) -> Option<()> {
        let submission = self.loot.lock().next_submission(&self.checker.record(), include_correct)?;
        let call = submission.calldata(&self.cluster).await?;
        self.send(operator, call).await
    }

    /// Calls the contract, with a fee that replaces the account's pending transaction.
    async fn send(&self, operator: &Operator, call: Bytes) -> Option<()> {
        let chain = &self.cluster.chain;
        let wallet = &operator.keys.wallet;
        let request = TransactionRequest::call(self.cluster.service.service_manager, call);
        let nonce = chain.transaction_count(wallet.address()).await.ok()?;
        chain.send(&chain.prepare(wallet, &request, nonce, 4).await.ok()?).await.ok()
    }
}
