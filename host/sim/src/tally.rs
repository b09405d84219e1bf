//! No question of an `AvsBase` contract is lost in silence. The judge reads the contract and what operators see, but no ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::Chain;
use eigenshift_chain::calls::try_call;
use eigenshift_engine::logic::base::Contracts;
use eigenshift_engine::status::{MissCause, TallyStatus};
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::Settings;
use eigenshift_node::{AvsSetup, Logic};
use eigenshift_types::avs_base::countCall;
use tokio::time::{Instant, sleep};

use crate::cluster::limits::GWEI;
use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, CustomAvs, Operator, Order};
use crate::logic::Versions;
use crate::notes::{advanceCall, resetStateCall};
use crate::orphans::{SLOW_FINALITY_DEPTH, Script};
use crate::questions::Style;
use crate::report::{fail, note, required, untested};
use crate::storm::publish;
use crate::tally_plugin::{HIDDEN, Plugin, is_ignored};

pub const OPERATORS: u64 = 3;

/// Covers the six minutes between two rounds of the tally.
const STEP_TIMEOUT: Duration = Duration::from_secs(450);
/// Lets the tally read a question before a reorg drops it.
pub const FINALITY_DEPTH: u64 = 32;
/// Unless it is held, the cursor passes a question within this time: finality, a margin of 64 blocks, and a scan interval.
const CURSOR_LAG: Duration = Duration::from_secs(140);
/// Longer than the ten minutes for which other checks hold a task.
const STALL: Duration = Duration::from_secs(630);
/// Keeps the stall well below 256 blocks. After those, the contract lacks the block's hash, and no answer counts before finality.
const STALLED_BLOCK_INTERVAL: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Debug)]
pub enum Case {
    /// A fault makes the cluster miss questions, and the alerts must name this cause.
    Misses(MissCause),
    /// Finality stalls, and then a reorg drops an old answer.
    AnswerDropped,
    /// A scenario of `orphans`, which has its own judge.
    Orphans(Script),
}

pub const SCENARIOS: [(&str, Case); 8] = [
    ("tally-wrong-filter", Case::Misses(MissCause::Filtered)),
    ("tally-wrong-is-answered", Case::Misses(MissCause::CalledAnswered)),
    ("tally-omitted-logs", Case::Misses(MissCause::NoEvent)),
    ("answer-dropped-before-finality", Case::AnswerDropped),
    ("orphaned-answer", Case::Orphans(Script::OfferedAtOnce)),
    ("orphaned-answer-late", Case::Orphans(Script::OfferedLate)),
    ("answer-after-256-blocks", Case::Orphans(Script::Outage)),
    ("answer-awaits-finality", Case::Orphans(Script::OutageBeforeFinality)),
];

impl Case {
    pub fn cluster(self) -> Attack {
        let retention = if matches!(self, Self::AnswerDropped) { 2 } else { 1024 };
        Attack { custom: Some(Box::leak(Box::new(self))), retention, ..Attack::honest(Style::Ignores) }
    }

    const fn fault(self) -> Option<MissCause> {
        if let Self::Misses(cause) = self { Some(cause) } else { None }
    }

    /// Returns the run's summary.
    pub async fn run(self, cluster: &Cluster, dice: &Dice) -> String {
        cluster.settled().await;
        match self {
            Self::Misses(fault) => Box::pin(miss_questions(cluster, dice, fault)).await,
            Self::AnswerDropped => Box::pin(drop_answer(cluster, dice)).await,
            Self::Orphans(script) => return Box::pin(script.run(cluster, dice)).await,
        }
        judge(cluster, None).await;
        format!("{} questions answered or named", count(cluster).await)
    }
}

impl CustomAvs for Case {
    fn logic(&self, cluster: &Cluster, operator: &Operator, env: &Env) -> Logic {
        let chain: Arc<dyn Chain> = Arc::new(operator.endpoint.clone());
        let oracle = cluster.oracle(operator, env, &chain);
        let fixed = Plugin {
            digest: oracle.digest,
            fault: None,
            ignores: !matches!(self, Self::Orphans(_)),
            contract: cluster.service.service_manager,
            contracts: Arc::new(Contracts::new(Arc::clone(&chain))),
            chain,
        };
        let first = Arc::new(Plugin { fault: self.fault(), ..fixed.clone() });
        let others = Arc::new(Versions { oracle, plugin: None, notes: None, tally: Some(fixed) });
        Logic::NativeVersions { first, others }
    }

    /// Only a cluster that does not wait for finality works on what a reorg can drop.
    fn adjust(&self, settings: &mut Settings) {
        settings.confirmations =
            if matches!(self, Self::Orphans(_)) { Some(0) } else { settings.confirmations.or(Some(1)) };
    }

    fn configure(&self, _: &mut AvsSetup, _: &Cluster, _: &Operator) {}

    fn response_window(&self) -> Option<Duration> {
        Some(Duration::from_secs(86_400))
    }

    /// With the largest depth, no block of the run becomes final.
    fn finality_depth(&self) -> Option<u64> {
        Some(match self {
            Self::AnswerDropped => 10_000,
            Self::Orphans(Script::OutageBeforeFinality) => SLOW_FINALITY_DEPTH,
            _ => FINALITY_DEPTH,
        })
    }
}

async fn miss_questions(cluster: &Cluster, dice: &Dice, fault: MissCause) {
    ask(cluster, 2).await;
    let omit = |blocks| cluster.endpoints().for_each(|endpoint| endpoint.missing.lock().logs_between = blocks);
    // Usually these blocks also have the answer to the previous question, which must cause no alert.
    let first = cluster.head().number + 1;
    if fault == MissCause::NoEvent {
        omit((first, u64::MAX));
    }
    let last = ask(cluster, HIDDEN.len()).await;
    if fault == MissCause::NoEvent {
        omit((first, last + 1));
    }
    judge(cluster, Some(fault)).await;

    let kept = cluster.head().number;
    ask(cluster, 1).await;
    judge(cluster, Some(fault)).await;
    reorganise(cluster, kept, true).await;
    judge(cluster, Some(fault)).await;

    ask(cluster, 2).await;
    required(cluster.chain.reorganise(1 + dice.below(3)).await);
    restart(cluster, dice).await;
    sleep(CURSOR_LAG).await;
    ask(cluster, 1).await;
    judge(cluster, Some(fault)).await;

    note(format_args!("the fault is fixed"));
    if fault == MissCause::NoEvent {
        omit((0, 0));
    } else {
        publish(cluster, cluster.operator(1), 1).await;
    }
}

/// Without the wait for finality, the later tasks would evict that of question 1.
async fn drop_answer(cluster: &Cluster, dice: &Dice) {
    let asked_in = ask(cluster, 2).await;
    ask(cluster, 4).await;
    judge(cluster, None).await;
    required(cluster.chain.set_block_interval(STALLED_BLOCK_INTERVAL));
    sleep(STALL).await;
    required(cluster.chain.set_block_interval(BLOCK_INTERVAL));
    restart(cluster, dice).await;
    ask(cluster, 5).await;
    judge(cluster, None).await;
    reorganise(cluster, asked_in, false).await;
    if required(cluster.is_answered(1).await) {
        untested("a reorg drops an answer");
    }
}

/// Returns the block of the last question.
pub async fn ask(cluster: &Cluster, questions: usize) -> u64 {
    let mut block = 0;
    for _ in 0..questions {
        // The reset lets the next step begin while the previous one is unanswered.
        required(cluster.send(resetStateCall { firstBlock: 0 }.abi_encode()).await);
        block = required(cluster.send(advanceCall {}.abi_encode()).await).block.number;
    }
    block
}

/// Replaces the blocks after `kept`. The pool loses the operators' transactions, and the questions too if `drops_questions`.
pub async fn reorganise(cluster: &Cluster, kept: u64, drops_questions: bool) {
    note(format_args!("a reorg replaces the blocks after {kept}"));
    let chain = &cluster.chain;
    // No transaction pays this fee, so the new blocks are empty.
    required(chain.set_base_fee(100 * GWEI).await);
    required(chain.reorganise(cluster.head().number - kept).await);
    let operators = cluster.operators.iter().map(|operator| operator.keys.wallet.address());
    for account in operators.chain(drops_questions.then(|| cluster.owner.address())) {
        required(chain.evict(account).await);
    }
    required(chain.set_base_fee(GWEI).await);
    required(chain.mine_now().await);
}

async fn restart(cluster: &Cluster, dice: &Dice) {
    note(format_args!("all nodes restart"));
    for operator in &cluster.operators {
        operator.end(if dice.once_in(2) { Order::Crash } else { Order::Restart }).await;
    }
    cluster.settled().await;
}

pub async fn count(cluster: &Cluster) -> u32 {
    let count = try_call(&cluster.chain, cluster.service.service_manager, countCall {}, cluster.head().hash).await;
    required(count).unwrap_or_else(|| untested("the contract counts its questions"))
}

/// Why a question can get no answer while `fault` lasts.
fn cause(fault: Option<MissCause>, index: u32) -> Option<MissCause> {
    let fault = fault.filter(|fault| *fault == MissCause::Filtered || HIDDEN.contains(&index));
    fault.or(is_ignored(index).then_some(MissCause::Ignored))
}

/// Waits until the contract and all nodes show what they must while `fault` lasts.
async fn judge(cluster: &Cluster, fault: Option<MissCause>) {
    let deadline = Instant::now() + STEP_TIMEOUT;
    while let Some((rule, what)) = violation(cluster, fault).await {
        if Instant::now() >= deadline {
            fail(rule, format_args!("still after {STEP_TIMEOUT:?}: {what}"));
        }
        sleep(BLOCK_INTERVAL).await;
    }
}

async fn violation(cluster: &Cluster, fault: Option<MissCause>) -> Option<(&'static str, String)> {
    let asked = count(cluster).await;
    let mut unanswered: BTreeMap<u32, MissCause> = BTreeMap::new();
    // Answers come first, because the nodes must not depend on somebody who refreshes their tallies.
    for index in 0..asked {
        match (required(cluster.is_answered(index).await), cause(fault, index)) {
            (true, None) => {}
            (true, Some(_)) => untested("the cluster misses a question"),
            (false, None) => return Some(("each question gets its answer", format!("question {index} has none"))),
            (false, Some(cause)) => unanswered.extend([(index, cause)]),
        }
    }
    let open = unanswered.len() as u32;
    for operator in &cluster.operators {
        let avs = operator.avs();
        avs.refresh_tally().await;
        let tally = avs.tally().pop().unwrap_or_default();
        let named = named(&tally, &avs.warnings().concat());
        let counts = [tally.asked, tally.answered, tally.open, tally.expired];
        let rules = [
            (named.keys().all(|index| unanswered.contains_key(index)), "an alert names only unanswered questions"),
            (named == unanswered, "an alert names each unanswered question, and its cause"),
            (counts == [asked, asked - open, open, 0], "the tally's counts equal the contract's"),
        ];
        if let Some((_, rule)) = rules.into_iter().find(|(holds, _)| !holds) {
            let number = operator.number;
            return Some((rule, format!("of {asked}, {unanswered:?} are open, but operator {number} has {tally:?}")));
        }
    }
    None
}

/// The questions of a tally that also appear in the node's warnings.
fn named(tally: &TallyStatus, warnings: &str) -> BTreeMap<u32, MissCause> {
    let mut named: BTreeMap<u32, MissCause> = BTreeMap::new();
    for missed in tally.missed.iter().filter(|missed| warnings.contains(&missed.to_string())) {
        let indexes = missed.indexes.iter().flat_map(|[first, last]| *first..=*last);
        named.extend(indexes.map(|index| (index, missed.cause)));
    }
    named
}
