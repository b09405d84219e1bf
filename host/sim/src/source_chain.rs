//! A second chain that asks most of the questions, with its own endpoints and faults. The answers go to the AVS's chain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_chain::deploy::Setup;
use eigenshift_chain::source::SourceChain;
use eigenshift_chain::{Chain, EmbeddedChain, EmbeddedOptions, Error, Header, Wallet};
use eigenshift_env::Env;
use eigenshift_env::sim::Dice;
use eigenshift_node::local::setup;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, BlockRef};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::callbacks::unavailable;
use crate::endpoint::{Endpoint, Health};
use crate::questions::Request;
use crate::report::{fail, untested};

pub const CHAIN_ID: u64 = 8453;
const CODE: &str = include_str!("../contracts/out/Bridge.json");
const MAX_REORG_BLOCKS: u64 = 3;

pub async fn deploy(owner: &Setup<'_>, registry: Address) -> Result<Address, Error> {
    owner.deploy(CODE, &registry.abi_encode()).await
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

    pub fn endpoint(&self, operator: u64) -> &Endpoint {
        self.endpoints.get(operator as usize - 1).unwrap_or_else(|| untested("each operator has an endpoint"))
    }

    /// The chain as a new process of this operator reads it.
    pub fn view(&self, operator: u64, env: &Env) -> Arc<SourceChain> {
        let endpoint = Arc::new(self.endpoint(operator).clone());
        Arc::new(SourceChain::new(endpoint, self.lag, self.finalized, Arc::clone(&env.clock)))
    }

    pub fn limit_logs(&self, max: usize) {
        self.endpoints.iter().for_each(|endpoint| endpoint.limit_logs(max));
    }

    /// Reads the anchor of a task, as a plugin would.
    pub async fn read_anchor(&self, view: &SourceChain, request: &Request, time: u64) -> Result<(), CallError> {
        let anchor = view.anchor(time).await.map_err(unavailable)?;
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

    /// The first block of the AVS's chain, up to `head`, whose anchor includes `block`. Finds it block by block, unlike the nodes.
    pub async fn locate(&self, chain: &dyn Chain, head: Header, block: BlockRef) -> Result<Option<Header>, Error> {
        let asked = self.chain.header_by_hash(block.hash).await?.ok_or(Error::UnknownBlock(block.hash))?;
        let mut first = None;
        let mut next = Some(head);
        while let Some(header) = next.filter(|header| header.timestamp >= asked.timestamp + self.lag.as_secs()) {
            first = Some(header);
            next = chain.header_by_hash(header.parent).await?;
        }
        Ok(first)
    }

    pub fn set_all(&self, health: Health) {
        self.endpoints.iter().for_each(|endpoint| endpoint.set(health));
    }

    /// To the nodes, this looks like a chain that halts, and later fills the gap with blocks, as rollups do.
    pub fn halt(&self) {
        let head = self.chain.heads().borrow().block.number;
        self.set_all(Health::Frozen(head));
    }

    pub async fn reorganise(&self) {
        drop(self.chain.reorganise(1 + self.dice.below(MAX_REORG_BLOCKS)).await);
    }

    /// Injects one fault, and ends it.
    pub async fn fault(&self, leader: Option<u64>) {
        let dice = &self.dice;
        let any = 1 + dice.below(self.endpoints.len() as u64);
        let victim = self.endpoint(leader.filter(|_| dice.once_in(2)).unwrap_or(any));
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
        sleep(dice.between(Duration::from_millis(100), Duration::from_secs(30))).await;
        self.set_all(Health::Healthy);
    }
}
