//! The loop that keeps this node's copy of the shared map.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use alloy_sol_types::SolCall;
use eigenshift_chain::Error;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_diagnosis::findings::printable;
use eigenshift_engine_logic::shared_map::{MapError, Store};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_state::{Checkpoint, MAX_BYTES, Map, sharedStateCall};
use eigenshift_types::{B256, BlockRef, NodeId, keccak256};
use futures::future::join_all;

use super::{MapKeeper, View};
use crate::peers::ask_within;
use crate::peers::bodies::PartRequest;
use crate::peers::download::download;
use crate::peers::messages::{PING_TIMEOUT, StatePart};
use crate::peers::sample::sample;
use crate::status::StateStatus;

/// How often the checkpoint is read while the cluster has no tasks, which are what moves it.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// How long one member may take to deliver the whole map.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// What the contract's `sharedState()` returned at a block.
#[derive(Clone, Copy)]
struct Reading {
    block: BlockRef,
    checkpoint: Checkpoint,
    asked_block: u64,
    /// When it was read (monotonic), and the last log entry that this node had applied.
    at: Duration,
    applied: u64,
}

#[derive(Default)]
struct KeeperState {
    latest: Option<Reading>,
    /// Once its block is final, no reorg and no open step can need an earlier version.
    awaiting_finality: Option<Reading>,
    /// Monotonic.
    next_clean_up: Duration,
    /// Selects the learners that are asked.
    round: usize,
}

pub(crate) async fn run(keeper: Arc<MapKeeper>) {
    let ctx = &keeper.ctx;
    let mut progress = KeeperState::default();
    loop {
        if let Some((store, _)) = keeper.store() {
            let problem = keeper.follow(&store, &mut progress).await.err().map(|error| printable(&error.to_string()));
            let before = std::mem::replace(&mut keeper.view.lock().status.problem, problem.clone());
            if let Some(problem) = problem.filter(|_| before.is_none()) {
                tracing::warn!("shared state: {problem}");
            }
            progress.round = progress.round.wrapping_add(1);
        } else {
            *keeper.view.lock() = View::default();
        }
        ctx.env.clock.sleep(ctx.timeouts.retry_most).await;
    }
}

impl MapKeeper {
    async fn follow(&self, store: &Arc<Store>, progress: &mut KeeperState) -> Result<(), MapError> {
        let reading = self.read_checkpoint(progress.latest).await?;
        progress.latest = Some(reading);
        let Checkpoint { root, nextBlock: next_block, nextLog: next_log } = reading.checkpoint;
        let others = self.ctx.ledger.read(|state| sample(state, self.ctx.identity.node, progress.round));
        let mut map = store.load(root).await?;
        let holders = self.count_holders(root, map.is_some(), &others).await;
        {
            let mut view = self.view.lock();
            view.status = StateStatus { root, next_block, next_log, holders, ..view.status.clone() };
            view.map.clone_from(&map);
        }
        if map.is_none() {
            map = self.fetch(store, root, others).await?;
            self.view.lock().map.clone_from(&map);
        }
        // Comes first, because it may free the space that the map needs. Its failure must not keep the map from being stored.
        let cleaned = self.clean_up(store, reading, progress).await;
        let disk_bytes = store.set_current(map.ok_or(MapError::Missing(root))?, reading.block.number).await?;
        self.view.lock().status.disk_bytes = disk_bytes;
        cleaned
    }

    async fn read_checkpoint(&self, latest: Option<Reading>) -> Result<Reading, Error> {
        let ctx = &self.ctx;
        let block = ctx.chain.heads().borrow().block;
        let at = ctx.now();
        let (applied, has_tasks) = ctx.ledger.read(|state| (state.applied, state.live_tasks().next().is_some()));
        let is_idle = |known: &Reading| !has_tasks && known.applied == applied && at < known.at + IDLE_INTERVAL;
        if let Some(known) = latest.filter(|known| known.block == block || is_idle(known)) {
            return Ok(known);
        }
        let not_inherited = || Error::InvalidInput("the service manager does not inherit SharedState".to_owned());
        let call = ctx.chain.call(ctx.service.service_manager, sharedStateCall.abi_encode().into(), block.hash);
        let reply =
            call.await.map_err(|error| if matches!(error, Error::Reverted(_)) { not_inherited() } else { error })?;
        let stored = sharedStateCall::abi_decode_returns_validate(&reply).map_err(|_| not_inherited())?;
        Ok(Reading { block, checkpoint: stored.checkpoint, asked_block: stored.askedBlock, at, applied })
    }

    /// Asks `polled` whether they have a version. For other members, their last reply about it counts.
    async fn count_holders(&self, root: B256, is_held: bool, polled: &[NodeId]) -> Vec<NodeId> {
        let ctx = &self.ctx;
        let own = ctx.identity.node;
        let request = PartRequest { digest: root, offset: MAX_BYTES };
        let replies =
            join_all(polled.iter().map(|node| ask_within::<StatePart>(&ctx.group, *node, &request, PING_TIMEOUT)));
        let confirmed = polled.iter().zip(replies.await).filter_map(|(node, reply)| reply.is_ok().then_some(*node));
        let StateStatus { root: known_root, mut holders, .. } = self.view.lock().status.clone();
        let is_member = |node: &NodeId| ctx.ledger.read(|state| state.members.contains_key(node));
        holders.retain(|node| known_root == root && *node != own && !polled.contains(node) && is_member(node));
        let all: BTreeSet<NodeId> = holders.into_iter().chain(confirmed).chain(is_held.then_some(own)).collect();
        all.into_iter().collect()
    }

    /// Tries the members in random order, so that a malicious one is not always first.
    async fn fetch(&self, store: &Store, root: B256, mut members: Vec<NodeId>) -> Result<Option<Arc<Map>>, MapError> {
        let ctx = &self.ctx;
        let salt = ctx.env.random_32();
        members.sort_by_cached_key(|node| keccak256([&salt[..], &node.0.to_be_bytes()].concat()));
        for node in members {
            let parts = download::<StatePart>(&ctx.group, node, root, MAX_BYTES, ctx.timeouts.request);
            let Some(Ok(file)) = ctx.env.timeout(DOWNLOAD_TIMEOUT, parts).await else {
                ctx.counters().add(Counter::StateFetch, "failed");
                continue;
            };
            match store.verify(file, root).await? {
                Ok(map) => {
                    ctx.counters().add(Counter::StateFetch, "fetched");
                    tracing::info!(%root, from = %node, keys = map.key_count(), "shared map downloaded");
                    return Ok(Some(Arc::new(map)));
                }
                Err(error) => {
                    ctx.counters().add(Counter::StateFetch, "invalid");
                    tracing::warn!(%root, "node {node} has sent a false shared map: {error}");
                }
            }
        }
        Ok(None)
    }

    /// Removes the versions that nothing can need any more. This takes no old state, so it needs no archive endpoint.
    async fn clean_up(&self, store: &Arc<Store>, latest: Reading, progress: &mut KeeperState) -> Result<(), MapError> {
        let chain = &*self.ctx.chain;
        let old = *progress.awaiting_finality.get_or_insert(latest);
        if self.ctx.now() < progress.next_clean_up {
            return Ok(());
        }
        progress.next_clean_up = self.ctx.now() + self.ctx.timeouts.scan_interval();
        if final_number(chain).await? >= old.block.number {
            if chain.is_canonical(old.block).await? {
                store.remove_before(old.asked_block, [old, latest].map(|reading| reading.checkpoint.root)).await?;
            }
            progress.awaiting_finality = Some(latest);
        }
        Ok(())
    }
}
