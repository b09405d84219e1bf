//! A second chain that asks most of the questions, with its own endpoints and faults. The answers go to the AVS's chain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Error, Header, LogFilter, Wallet};
use eigenshift_engine::source_question_id;
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::settings::{Mode, Policy};
use eigenshift_node::local::setup;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, BlockRef, EventLog};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::checker::{Checker, Question, Record};
use crate::cluster::{Attack, Cluster, Operator};
use crate::endpoint::{Endpoint, Health};
use crate::outages::{answers_soon, mishap};
use crate::questions::{self, ELSEWHERE, Request, Style};
use crate::report::{fail, untested};
use crate::storm::{leader, seconds};

/// Scenarios and scripts whose names begin like this run with a source chain, even without `--source-chain`.
pub const SCENARIO_PREFIX: &str = "source-";
pub const NAMES: [&str; 4] = [HALTED, DOWN, LEADER_BEHIND, REORGS];
const HALTED: &str = "source-halted";
const DOWN: &str = "source-down";
const LEADER_BEHIND: &str = "source-leader-behind";
const REORGS: &str = "source-reorgs";

const CHAIN_ID: u64 = 8453;
const CODE: &str = include_str!("../contracts/out/Bridge.json");
const MAX_REORG_BLOCKS: u64 = 3;
/// Long enough for the ledger's cursor to pass the blocks of the halt, if nothing holds it back.
const LONG_HALT: Duration = Duration::from_secs(150);
const DELAYS_NO_TASK: &str = "a source chain that stands still delays no other question";

pub async fn deploy(owner: &Setup<'_>, registry: Address) -> Result<Address, Error> {
    owner.deploy(CODE, &registry.abi_encode()).await
}

/// The cluster for [`run`].
pub fn cluster(is_scripted: bool, dice: &Dice) -> Attack {
    Attack {
        rotation: is_scripted.then_some((Mode::Assignment, Policy::Sticky)),
        is_scripted,
        observes: !is_scripted && dice.once_in(4),
        ..Attack::honest(Style::ClusterNumbered)
    }
}

pub struct Source {
    pub chain: EmbeddedChain,
    pub contract: Address,
    /// Above the age of any block that a reorg replaces.
    pub lag: Duration,
    finalized: bool,
    /// Whether all questions are asked here, and the logic has no other trigger.
    pub is_only_trigger: bool,
    /// One for each operator.
    endpoints: Vec<Endpoint>,
    /// The anchor that the logic has read for each reference time.
    anchors: Mutex<BTreeMap<u64, BlockRef>>,
    /// Separate from the other generators, so that the source chain does not change what they draw.
    pub dice: Dice,
}

impl Source {
    /// Starts the chain, and deploys its contract. Call it right after starting the AVS's chain, so that their clocks agree.
    pub async fn start(seed: u64, nodes: u64, is_attacked: bool, env: &Env, owner: &Wallet) -> Result<Self, Error> {
        let dice = Dice::new(seed ^ 0x50c4);
        // Several blocks in a second, as on Arbitrum, or fewer blocks than the AVS's chain has.
        let block_interval =
            Duration::from_millis([400, 1000, 3000].get(dice.below(3) as usize).map_or(1000, |ms| *ms));
        let options = EmbeddedOptions {
            chain_id: CHAIN_ID,
            block_interval,
            finality_depth: MAX_REORG_BLOCKS,
            funded: vec![owner.address()],
            ..EmbeddedOptions::default()
        };
        let chain = EmbeddedChain::start(options, env)?;
        let contract = deploy(&setup(&chain, env, owner), Address::ZERO).await?;
        let finalized = seed % 5 == 2;
        let reorg_seconds = (block_interval * (MAX_REORG_BLOCKS as u32 + 1)).as_secs() + 2;
        // Finality alone protects against reorgs.
        let lag = Duration::from_secs(if finalized {
            1 + dice.below(reorg_seconds + 4)
        } else {
            reorg_seconds + dice.below(10)
        });
        tracing::info!("a source chain with blocks every {block_interval:?}, lag {lag:?}, finalized {finalized}");
        let endpoints = (0..nodes).map(|_| Endpoint::new(Arc::new(chain.clone()), owner.clone())).collect();
        let is_only_trigger = is_attacked && seed.is_multiple_of(3);
        Ok(Self { chain, contract, lag, finalized, is_only_trigger, endpoints, anchors: Mutex::default(), dice })
    }

    fn endpoint(&self, operator: u64) -> &Endpoint {
        self.endpoints.get(operator as usize - 1).unwrap_or_else(|| untested("each operator has an endpoint"))
    }

    /// The chain as a new process of this operator reads it.
    pub fn view(&self, operator: &Operator, env: &Env) -> Arc<SourceChain> {
        let endpoint = Arc::new(self.endpoint(operator.number).clone());
        Arc::new(SourceChain::new(endpoint, self.lag, self.finalized, Arc::clone(&env.clock)))
    }

    pub fn limit_logs(&self, max: usize) {
        self.endpoints.iter().for_each(|endpoint| endpoint.limit_logs(max));
    }

    /// Reads the anchor of a task, as a plugin would.
    pub async fn read_anchor(&self, view: &SourceChain, request: &Request, time: u64) -> Result<(), CallError> {
        let anchor = view.anchor(time).await.map_err(|error| CallError::Unavailable(error.to_string()))?;
        let Some(anchor) = anchor.map(|anchor| anchor.block).filter(|at| at.number >= request.createdBlock.into())
        else {
            fail("a task's reads include its event", format_args!("{request:?} is read at {anchor:?}"));
        };
        let known = *self.anchors.lock().entry(time).or_insert(anchor);
        if known != anchor {
            fail("all operators read the same block", format_args!("{known} and {anchor} are read at {time}"));
        }
        Ok(())
    }

    /// The questions that have a position on the AVS's chain up to `head`. Finds it block by block, unlike the nodes.
    pub async fn questions(&self, chain: &dyn Chain, head: Header, before: &Record) -> Result<Vec<Question>, Error> {
        let to = self.chain.heads().borrow().block.number;
        let mut questions: Vec<Question> = Vec::new();
        for log in self.chain.logs(&LogFilter { address: self.contract, topics0: Vec::new(), from: 0, to }).await? {
            let Some(request) = questions::asked(&log) else { continue };
            let mut location = None;
            if let Some(known) = before.questions.iter().find(|known| known.source_block == Some(log.block)) {
                let is_settled = known.event.block.number + 10 < head.block.number;
                if is_settled || chain.is_canonical(known.event.block).await? {
                    location = Some((known.event.block, known.time));
                }
            }
            if location.is_none() {
                location = self.locate(chain, head, log.block).await?.map(|header| (header.block, header.timestamp));
            }
            let Some((block, time)) = location else { break };
            let index = source_question_id(CHAIN_ID, &log, block).position.log_index;
            let source_block = Some(log.block);
            questions.push(Question { event: EventLog { block, index, ..log }, request, time, source_block });
        }
        Ok(questions)
    }

    async fn locate(&self, chain: &dyn Chain, head: Header, block: BlockRef) -> Result<Option<Header>, Error> {
        let asked = self.chain.header_by_hash(block.hash).await?.ok_or(Error::UnknownBlock(block.hash))?;
        let mut first = None;
        let mut next = Some(head);
        while let Some(header) = next.filter(|header| header.timestamp >= asked.timestamp + self.lag.as_secs()) {
            first = Some(header);
            next = chain.header_by_hash(header.parent).await?;
        }
        Ok(first)
    }

    fn set_all(&self, health: Health) {
        self.endpoints.iter().for_each(|endpoint| endpoint.set(health));
    }

    /// To the nodes, this looks like a chain that halts, and later fills the gap with blocks, as rollups do.
    fn halt(&self) {
        let head = self.chain.heads().borrow().block.number;
        self.set_all(Health::Frozen(head));
    }

    async fn reorganise(&self) {
        drop(self.chain.reorganise(1 + self.dice.below(MAX_REORG_BLOCKS)).await);
    }

    /// Injects one fault, and ends it.
    async fn fault(&self, cluster: &Cluster) {
        let dice = &self.dice;
        let any = 1 + dice.below(self.endpoints.len() as u64);
        let victim = self.endpoint(leader(cluster).filter(|_| dice.once_in(2)).unwrap_or(any));
        let head = self.chain.heads().borrow().block.number;
        let kind = dice.below(12);
        tracing::info!("fault {kind} of the source chain");
        match kind {
            0 => self.halt(),
            1 => self.set_all(Health::Dead),
            2 => victim.set(Health::Dead),
            3 => victim.set(Health::Frozen(head)),
            4 => victim.set(Health::Behind(1 + dice.below(40))),
            5 => victim.set(Health::Wrong(1 + dice.below(MAX_REORG_BLOCKS))),
            6 => victim.set(Health::OmitsEvents),
            7 => victim.set(Health::RefusesLogs),
            _ => return self.reorganise().await,
        }
        sleep(seconds(dice, 30)).await;
        self.set_all(Health::Healthy);
    }
}

/// Injects faults into the source chain until the run is finishing. Scripts bring their own.
pub fn keep_failing(cluster: &Arc<Cluster>, checker: &Arc<Checker>) {
    let is_drawn = cluster.attack.is_some_and(|attack| !attack.is_scripted);
    let Some(source) = cluster.source.clone().filter(|_| is_drawn) else { return };
    let cluster = Arc::clone(cluster);
    let checker = Arc::clone(checker);
    tokio::spawn(async move {
        while !checker.is_finishing() {
            source.fault(&cluster).await;
            sleep(seconds(&source.dice, 15)).await;
        }
    });
}

/// A run without malicious members or outages: a scenario, or a halt followed by faults of nodes and of the source chain. Returns a summary.
pub async fn run(cluster: &Arc<Cluster>, dice: &Dice, scenario: Option<&str>) -> String {
    let Some(source) = &cluster.source else { untested("the run has a source chain") };
    let checker = Checker::start(cluster, &[], dice).await;
    checker.until_all_vote().await;
    match scenario {
        Some(HALTED) => stand_still(source, &checker, Source::halt, LONG_HALT).await,
        Some(DOWN) => stand_still(source, &checker, |source| source.set_all(Health::Dead), LONG_HALT).await,
        Some(LEADER_BEHIND) => {
            let Some(leader) = leader(cluster) else { untested("somebody leads") };
            let head = source.chain.heads().borrow().block.number;
            source.endpoint(leader).set(Health::Frozen(head));
            sleep(source.lag + Duration::from_secs(15)).await;
            if crate::storm::leader(cluster) == Some(leader) {
                fail("a leader whose endpoint of a source chain is behind steps down", format_args!("it still leads"));
            }
            source.set_all(Health::Healthy);
        }
        Some(_) => {
            for _ in 0..12 {
                checker.ask_on(ELSEWHERE, 2).await;
                sleep(seconds(dice, 4)).await;
                source.reorganise().await;
            }
        }
        None => {
            stand_still(source, &checker, Source::halt, seconds(dice, 100)).await;
            for _ in 0..3 {
                checker.ask_on(ELSEWHERE, 1 + dice.below(4) as u32).await;
                futures::future::join(source.fault(cluster), mishap(cluster, dice, true)).await;
            }
        }
    }
    checker.finish().await
}

/// While no node can read the source chain, its questions wait, and those of the AVS's own chain do not.
async fn stand_still(source: &Source, checker: &Checker, begin: fn(&Source), length: Duration) {
    begin(source);
    checker.ask_on(ELSEWHERE, 2).await;
    sleep(source.lag + Duration::from_secs(10)).await;
    let others = async {
        for _ in 0..=length.as_secs() / 50 {
            answers_soon(checker, DELAYS_NO_TASK).await;
        }
    };
    futures::future::join(others, sleep(length)).await;
    source.set_all(Health::Healthy);
}
