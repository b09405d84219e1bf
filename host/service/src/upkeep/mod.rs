//! Keeps the `StakeRegistry` of each of a node's AVSs fresh, with its follower on the AVS's chain, and reports their state.
//!
//! The members take turns, and the registry refunds them. This is no part of the engine: it has its own account, so that a refresh never
//! holds up an answer's nonce or uses its budget. Its failures appear as warnings, and never stop the AVS.
//!
//! - this module: one loop for each AVS.
//! - `next`: the pure rules.

mod next;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::deploy::send_and_wait;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::registry::snapshots::{Funds, Job, State};
use eigenshift_chain::{Chain, Error, GasPrice, Signer};
use eigenshift_engine::status::UpkeepStatus;
use eigenshift_env::json_file::{JsonFile, WriteError};
use eigenshift_node::Node;
use eigenshift_types::{Address, Amount, AvsId, B256, StakeSet, U256};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::Instrument;

use self::next::{Action, View, next, rank};

/// A check takes five calls, of which one reads every member's stake. A follower adds nine.
const CHECK_INTERVAL: Duration = Duration::from_secs(120);
const DEVELOPMENT_INTERVAL: Duration = Duration::from_secs(1);
/// 0.02 ether.
pub(crate) const DEFAULT_LIMIT_WEI: u64 = 20_000_000_000_000_000;
/// Each replacement of a stuck transaction raises its fees by an eighth.
const MAX_BUMP: usize = 6;
const DAY_SECONDS: u64 = 86_400;

/// Why a stake registry is not refreshed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UpkeepError {
    /// `upkeep-key` is the key that sends the AVS's answers, which would wait for its nonce.
    #[error("`upkeep-key` is that of the sender {0}: give it an account of its own")]
    SharedAccount(Address),
    /// The registry's balance or its daily cap is used up, or the chain's tip is above 2 gwei. Nodes then refresh it only in the last two
    /// days before it expires.
    #[error(
        "the stake registry would not refund {0} of its next transaction: fund it, wait for lower fees, or run `eigenshift registry refresh`"
    )]
    NotRefunded(Amount),
    /// The node has reached `max-upkeep-per-day`, or the next transaction would exceed it.
    #[error("upkeep would cost more than {0} today: raise `max-upkeep-per-day`, or fund the stake registry")]
    Limit(Amount),
    /// `registry refresh` was given an AVS with another kind of registry.
    #[error("this AVS has no `stake-registry`, so it needs no refresh: check the descriptor")]
    OtherRegistry,
    /// `registry refresh` was given an AVS whose stake registry is on another chain.
    #[error("this AVS's stake registry is on another chain: give an endpoint of that chain with --source-rpc")]
    NoSourceRpc,
    /// The rollup's sequencer has stopped, or the deposit has failed. After an hour, the command repeats it.
    #[error("the announcement has not arrived on the AVS's chain: run this command again in an hour")]
    Bridge,
    /// The endpoint has failed, the upkeep account has no ether, or the transaction has reverted.
    #[error("the stake registry cannot be kept fresh: {0}")]
    Chain(#[from] Error),
    /// The record of today's unrefunded upkeep cannot be written.
    #[error("the stake registry cannot be kept fresh: {0}; free up disk space, or repair the disk")]
    Disk(#[from] WriteError),
}

impl UpkeepError {
    /// Returns the stable, machine-readable name of the error.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::SharedAccount(_) => "upkeep-shared-account",
            Self::NotRefunded(_) => "upkeep-not-refunded",
            Self::Limit(_) => "upkeep-limit",
            Self::OtherRegistry => "upkeep-other-registry",
            Self::NoSourceRpc => "upkeep-no-source-rpc",
            Self::Bridge => "upkeep-bridge",
            Self::Chain(_) => "upkeep-chain",
            Self::Disk(_) => "upkeep-disk",
        }
    }
}

/// What a node has paid without a refund on one day of the chain's clock.
#[derive(Default, Serialize, Deserialize)]
struct Losses {
    day: u64,
    wei: U256,
}

/// The upkeep of one AVS's registry.
pub(crate) struct Upkeep {
    pub avs: AvsId,
    pub chain: Arc<dyn Chain>,
    /// The chain where operators register.
    pub source: Arc<dyn Chain>,
    pub set: StakeSet,
    pub operator: Address,
    /// Without one, the node only watches.
    pub account: Option<Arc<dyn Signer>>,
    pub limit: U256,
    pub losses: JsonFile,
}

/// What one check leaves for the next, about one chain.
#[derive(Default)]
struct Progress {
    /// Whether it is the follower's.
    is_follower: bool,
    /// The registry's sequence, and the checks that have found a need since it last changed.
    need: (u32, usize),
    /// Whether this node has sent the last transaction. It then goes on, because an enrolment is followed by a refresh.
    has_turn: bool,
    pending: Pending,
}

/// The transactions with one nonce whose receipt the node has not seen.
#[derive(Default)]
struct Pending {
    nonce: u64,
    /// Each once: a replacement at the highest bump can equal the previous transaction.
    hashes: Vec<B256>,
    /// Their highest loss, which is recorded.
    loss: U256,
}

impl Upkeep {
    async fn run(self, node: Node) {
        let is_development = is_development_chain(self.chain.chain_id());
        let interval = if is_development { DEVELOPMENT_INTERVAL } else { CHECK_INTERVAL };
        let clock = &self.losses.env.clock;
        let mut sides = vec![Progress::default()];
        sides.extend(self.set.follower.map(|_| Progress { is_follower: true, ..Progress::default() }));
        let mut status = UpkeepStatus::default();
        loop {
            let Some(handle) = node.running(&self.avs) else {
                clock.sleep(DEVELOPMENT_INTERVAL).await;
                continue;
            };
            let members: Vec<Address> =
                handle.status().members.iter().filter(|member| !member.down).map(|member| member.operator).collect();
            let earlier = std::mem::take(&mut status.warnings);
            let mut state = State::of(&*self.source, &*self.chain, self.set).await;
            match &state {
                Ok(state) => status = status_of(state),
                Err(error) => status.warnings.push(UpkeepError::Chain(error.clone()).to_string()),
            }
            if state.is_err() && self.set.follower.is_some() {
                // An outage of the rollup must not let the registry lapse too.
                state = State::read(&*self.source, self.set.registry).await;
            }
            for progress in &mut sides {
                let has_turn = std::mem::take(&mut progress.has_turn);
                let Some(state) = state.as_ref().ok().filter(|state| state.follower.is_some() || !progress.is_follower)
                else {
                    continue;
                };
                let outcome = self.check(state, &members, has_turn, progress, interval).await;
                status.warnings.extend(outcome.err().map(|error| error.to_string()));
            }
            // Their amounts change with each check.
            let words = |text: &str| text.replace(|letter: char| !letter.is_ascii_alphabetic(), "");
            for warning in status.warnings.iter().filter(|new| earlier.iter().all(|old| words(old) != words(new))) {
                tracing::warn!("{warning}");
            }
            handle.set_upkeep(status.clone());
            drop(handle);
            if !sides.iter().any(|progress| progress.has_turn) {
                clock.sleep(interval).await;
            }
        }
    }

    /// `members` are the operators whose nodes are up.
    async fn check(
        &self,
        state: &State,
        members: &[Address],
        has_turn: bool,
        progress: &mut Progress,
        interval: Duration,
    ) -> Result<(), UpkeepError> {
        let Some(account) = &self.account else { return Ok(()) };
        let chain = if progress.is_follower { &*self.chain } else { &*self.source };
        let day = state.head.timestamp / DAY_SECONDS;
        self.settle(chain, account.address(), &mut progress.pending, day).await?;
        let price = chain.gas_price().await?.ok_or(Error::Unusable("the chain has no gas price".to_owned()))?;
        // Only a node that waits for its turn keeps counting, so that the turns restart after a refusal.
        let (sequence, checks) = std::mem::take(&mut progress.need);
        let checks = if sequence == state.sequence { checks } else { 0 };
        let Some(job) = self.job(state, progress.is_follower, price).await? else { return Ok(()) };
        let pending = &mut progress.pending;
        let view = View {
            rank: if has_turn { 0 } else { rank(members, self.operator, state.sequence) },
            checks,
            seconds_left: if job.is_urgent { 0 } else { state.seconds_left() },
            loss: job.loss(price).saturating_sub(pending.loss),
            lost_today: self.lost_on(day).await,
            limit: self.limit,
        };
        let action = next(view)?;
        progress.need = (state.sequence, checks + 1);
        if action == Action::AwaitTurn {
            return Ok(());
        }
        pending.nonce = chain.transaction_count(account.address()).await?;
        let bump = pending.hashes.len().min(MAX_BUMP).try_into().unwrap_or_default();
        let transaction = chain.prepare(account.as_ref(), &job.request, pending.nonce, bump).await?;
        // A replacement offers a higher tip.
        let tip = transaction.fees_and_gas().map_or(price.tip, |(fees, _)| fees.tip);
        let loss = job.loss(GasPrice { tip, ..price }).saturating_sub(pending.loss);
        next(View { loss, ..view })?;
        self.record(day, loss).await?;
        pending.loss += loss;
        if !pending.hashes.contains(&transaction.hash) {
            pending.hashes.push(transaction.hash);
        }
        tracing::info!(tx = %transaction.hash, "{}", job.what);
        let receipt = send_and_wait(chain, &self.losses.env, &transaction, interval.max(CHECK_INTERVAL / 4)).await?;
        if !receipt.success {
            return Err(Error::TransactionFailed(receipt.tx).into());
        }
        *pending = Pending::default();
        // Behind a load balancer, the next read may miss the transaction.
        progress.has_turn = chain.head().await?.block.number >= receipt.block.number;
        Ok(())
    }

    /// At home, a refunded refresh comes first, because its snapshot would outdate an announcement.
    async fn job(&self, state: &State, is_follower: bool, price: GasPrice) -> Result<Option<Job>, Error> {
        let follower = match (&state.follower, is_follower) {
            (Some(follower), true) => return follower.adoption(&*self.source, &*self.chain).await,
            (Some(follower), false) => follower,
            (None, _) => return state.next_job(&*self.source, price).await,
        };
        match state.next_job(&*self.source, price).await {
            Ok(Some(job)) if job.loss(price).is_zero() => Ok(Some(job)),
            own => follower.announcement(&*self.source, &*self.chain).await?.map_or(own, |job| Ok(Some(job))),
        }
    }

    /// Forgets transactions that are mined or dropped. One that has reverted is not refunded.
    async fn settle(
        &self,
        chain: &dyn Chain,
        account: Address,
        pending: &mut Pending,
        day: u64,
    ) -> Result<(), UpkeepError> {
        if pending.hashes.is_empty() {
            return Ok(());
        }
        let is_offered = chain.pending_count(account).await? > pending.nonce;
        if is_offered && chain.transaction_count(account).await? <= pending.nonce {
            return Ok(());
        }
        for hash in &pending.hashes {
            if let Some(receipt) = chain.receipt(*hash).await?.filter(|receipt| !receipt.success) {
                self.record(day, receipt.fee.saturating_sub(pending.loss)).await?;
                break;
            }
        }
        *pending = Pending::default();
        Ok(())
    }

    async fn lost_on(&self, day: u64) -> U256 {
        self.losses.read::<Losses>().await.filter(|losses| losses.day == day).unwrap_or_default().wei
    }

    async fn record(&self, day: u64, loss: U256) -> Result<(), WriteError> {
        if loss.is_zero() {
            return Ok(());
        }
        self.losses.write(&Losses { day, wei: self.lost_on(day).await.saturating_add(loss) }).await
    }
}

fn status_of(state: &State) -> UpkeepStatus {
    let percent = |funds: Funds| funds.balance.saturating_mul(U256::from(100)).checked_div(funds.daily);
    UpkeepStatus {
        expiry: Some(state.avs_expiry()).filter(|expiry| *expiry != 0),
        has_stake: Some(!state.avs_total().is_zero()),
        funded_percent: state.funds().into_iter().filter_map(percent).min().map(|percent| percent.saturating_to()),
        warnings: state.problems().iter().map(ToString::to_string).collect(),
    }
}

/// `starts` receives the upkeep of each AVS that starts, and replaces that AVS's earlier one. Dropping the future stops all of them.
pub(crate) async fn run_all(node: Node, mut starts: mpsc::UnboundedReceiver<Upkeep>) {
    // A `JoinSet` aborts its task when it is dropped.
    let mut running: BTreeMap<AvsId, JoinSet<()>> = BTreeMap::new();
    while let Some(upkeep) = starts.recv().await {
        let span = tracing::error_span!("avs", avs = %upkeep.avs);
        let mut task = JoinSet::new();
        let avs = upkeep.avs.clone();
        task.spawn(upkeep.run(node.clone()).instrument(span));
        running.insert(avs, task);
    }
}
