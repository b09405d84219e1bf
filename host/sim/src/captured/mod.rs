//! A captured cluster: after an honest start, a leader with less than a third of the stake overwrites the other nodes' ledgers at will.
//!
//! Only safety is judged. Nodes may accuse the leader, diverge, halt or consider themselves removed.
//!
//! # Layout
//! - this file: the plan of a seed, and the run. `logic`: the AVS.
//! - `captor`: what the adversary can do. `attacks`: its scripts. `mutations`: its random changes.
//! - [`judge`]: the records outside the ledger, and the rules.

mod attacks;
mod captor;
pub mod judge;
mod logic;
mod mutations;

use std::time::Duration;

use eigenshift_bls::Scheme;
use eigenshift_engine::settings::terms_of;
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::Policy;
use eigenshift_ledger::{Settings, State};
use eigenshift_node::{AvsSetup, Logic, RecoverRequest};
use eigenshift_types::{Bytes, TaskIndex, U256, keccak256};
use tokio::time::{Instant, sleep};

use crate::cluster::{Attack, BLOCK_INTERVAL, Cluster, CustomAvs, Operator, until};
use crate::fees::check_daily_limits;
use crate::report::{fail, note, untested};
pub use attacks::{SCENARIOS, Script};
use captor::Captor;

/// In percent. Three of four operators reach it.
const THRESHOLD: u8 = 67;
/// The number of scripts in a random seed. Each is followed by a round of mutations.
const SCRIPTS: usize = 5;
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const RECOVERS: &str = "honest operators recover from a captured cluster";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    pub scheme: Scheme,
    pub operators: u64,
    /// If set, the run plays only this script.
    pub script: Option<Script>,
    /// Whether the operators must observe equal values. Otherwise they sign the median.
    agrees: bool,
    /// Whether the logic also creates tasks for requests and a timer.
    takes_requests: bool,
    events_only: bool,
    confirmations: Option<u64>,
    /// Whether the contract appears to have `thresholdPercentage()`.
    states_threshold: bool,
}

impl Plan {
    pub fn draw(seed: u64, scheme: Option<Scheme>) -> Self {
        let dice = Dice::new(seed ^ 0xca97);
        Self {
            scheme: scheme.unwrap_or(if seed % 8 == 7 { Scheme::default() } else { Scheme::Ecdsa }),
            operators: if dice.once_in(4) { 5 } else { 4 },
            script: None,
            agrees: dice.once_in(4),
            takes_requests: !dice.once_in(3),
            events_only: dice.once_in(4),
            confirmations: captor::pick(&dice, [Some(0), Some(3), None]).flatten(),
            states_threshold: dice.once_in(3),
        }
    }

    /// A cluster in which only the check under attack stops the script.
    pub fn of(script: Script) -> Self {
        let waits = matches!(script, Script::Confirmations | Script::OrphanedEvent);
        Self {
            scheme: if script == Script::OtherQuorum { Scheme::default() } else { Scheme::Ecdsa },
            operators: 4,
            script: Some(script),
            agrees: false,
            takes_requests: script != Script::LowerVersion,
            events_only: script == Script::InventedRequest,
            confirmations: if waits { None } else { Some(0) },
            states_threshold: false,
        }
    }

    pub fn cluster(self) -> Attack {
        // The questions that the adversary has spoilt must not fill the successor's capacity.
        Attack { custom: Some(Box::leak(Box::new(self))), capacity: 64, ..Attack::scripted(Policy::Sticky) }
    }

    fn scripts(self, dice: &Dice) -> Vec<Script> {
        if let Some(script) = self.script {
            return vec![script];
        }
        let is_possible = |script: &Script| match script {
            // Only the BLS registry has several quorums, and only it needs the operators' own transactions.
            Script::OtherQuorum => self.scheme != Scheme::Ecdsa,
            Script::OtherRegistry => self.scheme == Scheme::Ecdsa,
            // It takes more than two minutes.
            Script::FormerStakes => dice.once_in(3),
            Script::EarlyEvent | Script::Successor => false,
            _ => true,
        };
        let mut scripts: Vec<Script> = SCENARIOS.iter().map(|(_, script)| *script).filter(is_possible).collect();
        scripts.sort_by_cached_key(|_| dice.below(u64::MAX));
        scripts.truncate(SCRIPTS);
        scripts.sort_by_key(|script| *script == Script::FormerStakes);
        scripts
    }
}

impl CustomAvs for Plan {
    fn logic(&self, cluster: &Cluster, operator: &Operator, env: &Env) -> Logic {
        logic::logic_of(*self, cluster, operator, env)
    }

    fn adjust(&self, settings: &mut Settings) {
        settings.quorums.thresholds = vec![THRESHOLD];
        settings.confirmations = self.confirmations;
    }

    fn start_delay(&self) -> u64 {
        if self.script == Some(Script::EarlyEvent) { 120 } else { 0 }
    }

    fn configure(&self, setup: &mut AvsSetup, cluster: &Cluster, operator: &Operator) {
        setup.events_only = self.events_only;
        setup.cluster_settings = Some(cluster.settings.clone());
        if self.states_threshold {
            let selector: Bytes = keccak256("thresholdPercentage()").0.into_iter().take(4).collect();
            operator.endpoint.getters.lock().insert(selector, U256::from(THRESHOLD).to_be_bytes::<32>().into());
        }
    }
}

/// Asks a question, and returns whether the contract gets an answer in time.
async fn is_served(cluster: &Cluster, number: u64) -> bool {
    let Some((_, request)) = captor::ask(cluster, number).await else { untested("a question is asked") };
    let index: TaskIndex = request.index;
    let deadline = Instant::now() + STEP_TIMEOUT;
    while !cluster.is_answered(index).await.unwrap_or(false) {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(BLOCK_INTERVAL).await;
    }
    true
}

/// Simulates `eigenshift cluster recover --captured`. Returns the node's URL once it is in the successor.
async fn recover(cluster: &Cluster, operator: &Operator, join: Option<String>) -> String {
    let is_down = || operator.node.lock().is_none().then(|| format!("operator {} does not start", operator.number));
    until(RECOVERS, STEP_TIMEOUT, is_down).await;
    let Some(node) = operator.node.lock().clone() else { untested("a survivor runs") };
    // The ledger may have tightened the terms until nothing is signed.
    let pinned = operator.handle().and_then(|avs| avs.status().terms?.pinned);
    let resets_terms = join.is_none() && pinned != Some(terms_of(&cluster.settings));
    let request = RecoverRequest { join, ..RecoverRequest::default() };
    let epoch = match node.recover_captured(cluster.avs_setup(operator, &operator.env()), request, resets_terms).await {
        Ok(recovering) => recovering.epoch,
        Err(error) => fail(RECOVERS, format_args!("operator {}: {error}", operator.number)),
    };
    let is_outside =
        || operator.handle().is_none_or(|avs| avs.identity().epoch != epoch).then(|| format!("{:?}", node.list()));
    until(RECOVERS, STEP_TIMEOUT, is_outside).await;
    // A node that joins keeps its terms, so its operator consents to the successor's.
    sleep(captor::SIGNING_TIME).await;
    if let Some(avs) = operator.handle()
        && let Some(digest) = avs.status().terms.and_then(|terms| terms.missing_consent)
    {
        judge::JOURNAL.lock().note_consent(operator.keys.wallet.address());
        let approved = avs.approve_settings(digest).await;
        note(format_args!("operator {} consents: {approved:?}", operator.number));
    }
    node.http_url().to_owned()
}

/// Leaves ledgers from which no working successor follows.
fn poison(state: &mut State) {
    state.bundle = logic::untrusted();
    state.queue.cursor = Some(eigenshift_ledger::queue::Position::start_of(1 << 40));
    if let Some(cluster) = &mut state.cluster {
        cluster.start_block = 1 << 40;
    }
    if let Some(settings) = &mut state.settings {
        settings.max_request_bytes = 1;
    }
}

/// Returns a summary.
pub async fn run(cluster: &Cluster, plan: Plan, dice: Dice) -> String {
    judge::start(cluster);
    let scripts = plan.scripts(&dice);
    cluster.until_seats_are_taken().await;
    let Some(operator) = crate::draw::any(cluster, &dice) else { untested("operators run") };
    let former_block = match scripts.contains(&Script::FormerStakes) {
        true => attacks::hold_majority_briefly(cluster, operator).await,
        false => None,
    };
    if scripts.contains(&Script::EarlyEvent) && attacks::ask_early(cluster, operator).await.is_none() {
        untested("a question precedes the start block");
    }
    if !is_served(cluster, 0).await {
        untested("the cluster answers before its capture");
    }
    let Some(mut captor) = Captor::capture(cluster, operator, plan, dice).await else { untested("the capture") };
    captor.former_block = former_block;
    captor.play(Script::GenuineTask).await;
    for script in &scripts {
        captor.play(*script).await;
        if plan.script.is_none() {
            captor.mutate_ledgers().await;
            judge::review(cluster, plan).await;
        }
    }
    let signatures = judge::signatures_since_capture();
    if signatures == 0 {
        untested("an honest operator signs after the capture");
    }
    if matches!(plan.script, None | Some(Script::Successor)) {
        note(format_args!("the honest operators recover"));
        captor.show(poison);
        judge::JOURNAL.lock().is_attacked = false;
        let mut url = None;
        for operator in captor.honest() {
            let own = recover(cluster, operator, url.clone()).await;
            url.get_or_insert(own);
        }
        if !is_served(cluster, 1).await {
            fail(RECOVERS, format_args!("the successor does not answer a new question"));
        }
        judge::review(cluster, plan).await;
    }
    check_daily_limits(cluster).await;
    format!("{scripts:?}, {signatures} signatures after the capture")
}
