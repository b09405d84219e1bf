//! Each node runs a second AVS that sends from the same account, and often runs out of funds. Meanwhile workers are cancelled, ledgers fall
//! far behind, and the chain reorganises 60 blocks, in random order.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use eigenshift_chain::Chain;
use eigenshift_engine::AvsHandle;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::command::HealthIssue;
use eigenshift_ledger::{Command, Phase};
use eigenshift_node::{AvsOptions, Logic};
use eigenshift_types::{Address, Amount, Outcome, Service, U256};
use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::Instrument;

use crate::cluster::{
    BLOCK_INTERVAL, Cluster, LATE_FINALITY_DEPTH, Neighbour, Operator, Order, missing_members, observe, until,
};
use crate::draw::{any, seconds};
use crate::endpoint::{Endpoint, Health};
use crate::logic::Oracle;
use crate::report::{fail, untested};
use crate::rounds::task;
use crate::storm::{self, Acknowledged, RECOVERY_TIMEOUT, isolate_for};
use crate::truth::Truth;

pub const NAME: &str = "neighbour";

/// The history of the second AVS.
pub static TRUTH: LazyLock<Truth> = LazyLock::new(Truth::default);

/// The operator whose spending limit is too low for any transaction of the second AVS.
const LOW_LIMIT_OPERATOR: u64 = 2;

pub struct SecondAvs {
    cluster: Arc<Cluster>,
    service: Service,
    dice: Dice,
}

impl SecondAvs {
    /// Starts the second AVS on all nodes, and waits until they have joined.
    pub async fn start(cluster: &Arc<Cluster>) -> Arc<Self> {
        let Ok(avs) = NAME.parse() else { untested("the second AVS has a name") };
        let service = Service { avs, service_manager: Address::repeat_byte(6), ..cluster.service.clone() };
        let dice = Dice::new(cluster.dice.below(u64::MAX));
        let second_avs = Arc::new(Self { cluster: Arc::clone(cluster), service, dice });
        for at in 0..cluster.operators.len() {
            let span = tracing::error_span!("operator", operator = at + 1);
            tokio::spawn(Arc::clone(&second_avs).keep_running(at).instrument(span));
        }
        let everybody = cluster.operators.len();
        until("a cluster starts", RECOVERY_TIMEOUT, || {
            match cluster.operators.first().and_then(|first| second_avs.handle(first)) {
                Some(handle) => handle.read(|state| missing_members(state, everybody)),
                None => Some("the second AVS does not run".to_owned()),
            }
        })
        .await;
        second_avs
    }

    fn neighbour(&self) -> &Neighbour {
        self.cluster.neighbour.as_ref().unwrap_or_else(|| untested("a second AVS runs"))
    }

    fn endpoint(&self, operator: &Operator) -> &Endpoint {
        self.neighbour().endpoints.get(operator.number as usize - 1).unwrap_or_else(|| untested("an endpoint"))
    }

    pub fn handle(&self, operator: &Operator) -> Option<AvsHandle> {
        operator.node.lock().as_ref()?.running(&self.service.avs)
    }

    fn options(&self, operator: &Operator) -> AvsOptions {
        let chain: Arc<dyn Chain> = Arc::new(self.endpoint(operator).clone());
        let oracle = self.cluster.oracle(operator, &operator.env(), &chain);
        let oracle = Oracle { contract: Some(self.service.service_manager), creates_on_chain: false, ..oracle };
        let is_bootstrap_node = operator.number == 1 && TRUTH.last_applied() == 0;
        let join_mode = self.cluster.join_mode(operator, is_bootstrap_node, &self.neighbour().settings);
        let logic = Logic::Native(Arc::new(oracle));
        let mut options = AvsOptions::new(self.service.clone(), join_mode, operator.keys.clone(), chain, logic);
        options.share_bls_key = true;
        if operator.number == LOW_LIMIT_OPERATOR && self.cluster.fees.neighbour.is_none() {
            options.transactions.max_per_day = Amount(U256::from(1));
        }
        options
    }

    /// Starts the second AVS on an operator's node whenever it does not run there.
    async fn keep_running(self: Arc<Self>, at: usize) {
        let Some(operator) = self.cluster.operators.get(at) else { return };
        let mut observing = JoinSet::new();
        loop {
            sleep(Duration::from_millis(500)).await;
            let node = operator.node.lock().clone();
            let Some(node) = node.filter(|node| node.running(&self.service.avs).is_none()) else { continue };
            let starting = async {
                match node.add(self.options(operator)).await {
                    Err(_) => node.resume(self.options(operator)).await,
                    added => added,
                }
            };
            // The process may be killed meanwhile.
            if let Ok(Ok(handle)) = timeout(Duration::from_secs(20), starting).await {
                observing.abort_all();
                observing.spawn(observe(TRUTH.clone(), handle, self.cluster.env.clone()));
            }
        }
    }

    /// Requests tasks of the second AVS until the future is dropped.
    async fn work(self: Arc<Self>) {
        let mut requests = JoinSet::new();
        for number in 0.. {
            sleep(seconds(&self.dice, 6)).await;
            if let Some(handle) = any(&self.cluster, &self.dice).and_then(|operator| self.handle(operator)) {
                requests.spawn(async move { handle.request_task(format!("n{number}"), task(number)).await });
            }
        }
    }

    /// Waits until a transaction is likely to be in preparation.
    async fn until_busy(&self, truth: &Truth) {
        drop(timeout(Duration::from_secs(10), truth.signatures().changed()).await);
        sleep(self.dice.between(Duration::ZERO, Duration::from_millis(300))).await;
    }

    async fn fault(&self, kind: u64) {
        let cluster = &self.cluster;
        let dice = &self.dice;
        let Some(victim) = any(cluster, dice) else { return };
        cluster.world.note((kind, victim.number));
        tracing::info!("fault {kind} at operator {}", victim.number);
        match kind {
            // Cancels all workers of the second AVS midway. The account's nonce state survives.
            0 => {
                self.until_busy(&TRUTH).await;
                let node = victim.node.lock().clone();
                let Some((node, handle)) = node.zip(self.handle(victim)) else { return };
                handle.stop();
                drop(timeout(RECOVERY_TIMEOUT, node.pause(&self.service.avs)).await);
            }
            // The tasks of the first AVS are reassigned, which cancels their workers.
            1 => {
                self.until_busy(&cluster.truth).await;
                let Some(handle) = victim.handle() else { return };
                let unhealthy = Command::Fitness { node: handle.identity().node, obstacle: Some(HealthIssue::NoFunds) };
                drop(handle.propose(&unhealthy).await);
            }
            2 => {
                self.until_busy(&cluster.truth).await;
                victim.order(Order::Kill);
            }
            // The victim falls so far behind that it needs a snapshot.
            3 => isolate_for(cluster, victim.number, 0, Duration::from_secs(25)).await,
            4 => {
                if let Err(error) = cluster.chain.reorganise(LATE_FINALITY_DEPTH - 4).await {
                    untested(&format!("the chain replaces 60 blocks: {error}"));
                }
            }
            _ => self.endpoint(victim).set_for(Health::NoGas, seconds(dice, 10)).await,
        }
    }

    /// Describes the unfinished work of the second AVS.
    pub fn unfinished(&self) -> Option<String> {
        self.cluster.operators.iter().find_map(|operator| match self.handle(operator) {
            Some(handle) => handle.read(storm::open_tasks),
            None => Some(format!("the second AVS does not run at operator {}", operator.number)),
        })
    }

    /// Requests one task of the second AVS at each operator, and waits for its answer.
    async fn answer_tasks(&self) {
        for (number, operator) in (1_000..).zip(&self.cluster.operators) {
            until("every task ends in time", RECOVERY_TIMEOUT, || self.unfinished()).await;
            let Some(handle) = self.handle(operator) else { untested("the second AVS runs") };
            let asked = handle.request_task(format!("last-{number}"), task(number)).await;
            until("a healthy cluster answers tasks", RECOVERY_TIMEOUT, || {
                let phase = handle.read(|state| {
                    state.tasks.values().find(|known| known.spec.request == task(number)).map(|task| task.phase.clone())
                });
                let is_answered = matches!(phase, Some(Phase::Closed(Outcome::Finalized { .. })));
                (!is_answered).then(|| format!("in the second AVS: {asked:?}, {phase:?}"))
            })
            .await;
        }
    }

    /// Requests a task of the second AVS at each operator, concurrently. Their numbers start at `first`.
    pub async fn request_everywhere(&self, first: u32) {
        let requests = (first..).zip(&self.cluster.operators).map(async |(number, operator)| {
            let Some(handle) = self.handle(operator) else { untested("the second AVS runs") };
            drop(handle.request_task(format!("last-{number}"), task(number)).await);
        });
        join_all(requests).await;
    }

    /// Makes both AVSs send in the same blocks. Fails if they use the same nonce.
    async fn send_together(&self) {
        let cluster = &self.cluster;
        let start = Instant::now();
        let first = async {
            for number in 0..3 {
                storm::request(Arc::clone(cluster), 1, format!("together-{number}"), Acknowledged::default()).await;
            }
        };
        let second = async {
            for block in 0..8 {
                futures::join!(self.request_everywhere(2_000 + block * 100), sleep(BLOCK_INTERVAL));
            }
        };
        // The pool's pending nonce would prevent most collisions, and hide a node that does not coordinate its AVSs.
        cluster.set_endpoints(Health::HidesPool);
        futures::join!(first, second);
        cluster.set_endpoints(Health::Healthy);
        until("every task ends in time", RECOVERY_TIMEOUT, || self.unfinished()).await;
        storm::recover(cluster).await;
        for operator in &cluster.operators {
            let both = &operator.endpoint.nonces_after(start) & &self.endpoint(operator).nonces_after(start);
            if !both.is_empty() {
                let number = operator.number;
                fail("two AVSs take different nonces", format_args!("both have sent {both:?} at operator {number}"));
            }
        }
    }

    /// Makes the second AVS leave nonce gaps that no later task fills.
    async fn skip_nonces(&self) {
        let set = |health| self.neighbour().endpoints.iter().for_each(|endpoint| endpoint.set(health));
        set(Health::Ahead);
        self.request_everywhere(3_000).await;
        sleep(BLOCK_INTERVAL * 2).await;
        set(Health::Healthy);
        until("every task ends in time", RECOVERY_TIMEOUT, || self.unfinished()).await;
    }

    /// Fails if a transaction that either AVS has sent waits for a nonce that nobody uses.
    async fn check_nonces(&self) {
        for operator in &self.cluster.operators {
            let mined = self.cluster.chain.transaction_count(operator.keys.wallet.address()).await.unwrap_or_default();
            let sent = operator.endpoint.last_nonce().max(self.endpoint(operator).last_nonce());
            if sent >= Some(mined) {
                let number = operator.number;
                fail("no nonce stays open", format_args!("operator {number} has sent {sent:?}, {mined} are mined"));
            }
        }
    }
}

pub async fn shared_account(cluster: Arc<Cluster>) {
    let second_avs = SecondAvs::start(&cluster).await;
    let dice = second_avs.dice.clone();
    let acknowledged = Acknowledged::default();
    let mut working = JoinSet::new();
    working.spawn(storm::work(Arc::clone(&cluster), dice.clone(), Arc::clone(&acknowledged)));
    working.spawn(Arc::clone(&second_avs).work());
    // Each kind happens at least once, and two may overlap.
    let mut kinds: Vec<u64> = (0..6).chain((0..4).map(|_| dice.below(6))).collect();
    kinds.sort_by_cached_key(|_| dice.below(1 << 32));
    let lanes = kinds.chunks(5).map(async |kinds| {
        for kind in kinds {
            sleep(seconds(&dice, 8)).await;
            second_avs.fault(*kind).await;
        }
    });
    join_all(lanes).await;
    working.abort_all();

    storm::recover(&cluster).await;
    storm::finish_one(&cluster).await;
    second_avs.answer_tasks().await;
    second_avs.send_together().await;
    second_avs.skip_nonces().await;
    storm::check_end(&cluster, &acknowledged).await;
    second_avs.check_nonces().await;
}
