//! Keeps each operator's node running, in the roles of the service manager and the administrator.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_chain::signer::sign_join;
use eigenshift_chain::{Chain, Elsewhere};
use eigenshift_consensus::Timing;
use eigenshift_engine::{AvsHandle, BlsKey, Timeouts, Urls};
use eigenshift_env::{Disk, Env};
use eigenshift_ledger::Settings;
use eigenshift_node::local::loopback;
use eigenshift_node::statement::Draft;
use eigenshift_node::{
    AvsOptions, AvsSetup, Deadline, JoinMode, Logic, Node, NodeError, NodeOptions, RecoverRequest, Recovering,
    Snapshots, Source,
};
use eigenshift_types::{AvsId, SignedJoin};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Attack, Cluster, DATA, Kind, Operator, Order, Ports, until};
use crate::logic::{Oracle, Versions, version};
use crate::notes::{self, Folder, Host};
use crate::questions::{Answerer, Style};
use crate::releases::{Plugin, Release};
use crate::report::{fail, untested};
use crate::slow_service::{Client, Process};
use crate::truth::{SETTINGS_DELAY, Truth};

impl Cluster {
    fn node_options(&self, operator: &Operator) -> NodeOptions {
        let ip = operator.machine.lock().ip();
        let stuck_after = Duration::from_secs(15).max(self.fees.block_interval * 5);
        // Each snapshot encodes all waiting questions.
        let is_large = self.kind == Kind::Large || self.attack.is_some_and(Attack::is_large);
        let options = NodeOptions {
            raft: (ip, *operator.raft_port.lock()).into(),
            http: (ip, 9001).into(),
            snapshots: if is_large { Snapshots::default() } else { Snapshots { every: 40, keep_logs: 20 } },
            timing: Timing::default(),
            timeouts: Timeouts { stuck_after, ..Timeouts::default() },
            ..loopback(Path::new(DATA))
        };
        let ports = *operator.ports.lock();
        // Ports 9100 and 9101 are not advertised, so nobody connects to them.
        match ports {
            Ports::Open => options,
            Ports::Closed => NodeOptions {
                raft_url: Some(format!("https://{}", options.raft)),
                http_url: Some(format!("http://{}", options.http)),
                raft: (ip, 9100).into(),
                http: (ip, 9101).into(),
                ..options
            },
            Ports::OutboundOnly => NodeOptions { http: (ip, 9101).into(), ..options }.outbound_only(),
        }
    }

    pub fn join_mode(&self, operator: &Operator, is_bootstrap_node: bool, settings: &Settings) -> JoinMode {
        if is_bootstrap_node {
            let delay = self.attack.and_then(|attack| attack.custom).map_or(0, |avs| avs.start_delay());
            let start_block = self.head().number + delay;
            return JoinMode::Found { settings: Box::new(settings.clone()), start_block };
        }
        let others = self.operators.iter().filter(|other| other.number != operator.number);
        let contacts = if self.kind == Kind::Large { 1 } else { usize::MAX };
        let urls = others.take(contacts).map(|other| format!("http://{}:9001", other.machine.lock().ip())).collect();
        JoinMode::Join { urls, registry: settings.registry }
    }

    fn avs_options(&self, operator: &Operator, env: &Env) -> AvsOptions {
        // Once the cluster exists, the bootstrap node must rejoin it instead of bootstrapping again.
        let is_bootstrap_node = operator.number == 1 && self.truth.last_applied() == 0;
        let join_mode = self.join_mode(operator, is_bootstrap_node, &self.settings);
        let chain: Arc<dyn Chain> = Arc::new(operator.endpoint.clone());
        let oracle = self.oracle(operator, env, &chain);
        let others = Arc::new(Versions { oracle: oracle.clone(), plugin: None, notes: None, tally: None });
        let logic = match self.attack {
            Some(Attack { custom: Some(avs), .. }) => avs.logic(self, operator, env),
            Some(Attack { state: Some(shape), .. }) => {
                let host = Arc::new(Host {
                    shape,
                    operator: operator.number,
                    contract: self.service.service_manager,
                    chain: Arc::clone(&chain),
                    reader: self.readers.get(operator.number as usize - 1).cloned(),
                    disk: operator.disk(),
                    dice: self.dice.clone(),
                    store: notes::store(env),
                    notebook: Arc::clone(&self.notebook),
                });
                let first = Arc::new(Folder::new(&host, oracle.digest, 0, false));
                let others = Arc::new(Versions { oracle, plugin: None, notes: Some(host), tally: None });
                Logic::NativeVersions { first, others }
            }
            Some(Attack { manifest: Some(manifest), call_limits, .. }) => {
                let plugin = Plugin {
                    digest: oracle.digest,
                    release: Release::default(),
                    manifest,
                    operator: operator.number,
                    contract: self.service.service_manager,
                    chain: Arc::clone(&chain),
                    catalogue: Arc::clone(&self.catalogue),
                    client: call_limits.map(|limits| Client {
                        service: Arc::clone(&self.slow_service),
                        process: Process { operator: operator.number, since: self.world.age() },
                        limits,
                        world: self.world.clone(),
                        env: env.clone(),
                    }),
                };
                let others = Arc::new(Versions { oracle, plugin: Some(plugin.clone()), notes: None, tally: None });
                Logic::NativeVersions { first: Arc::new(plugin), others }
            }
            Some(Attack { style, observes, keys_by_task, reads_state, has_default_waits, .. }) => {
                let contract = self.service.service_manager;
                let digests = Arc::clone(&self.digests);
                Logic::Native(Arc::new(Answerer {
                    style,
                    contract,
                    chain: Arc::clone(&chain),
                    digests,
                    observes,
                    keys_by_task,
                    reads_state,
                    batch: self.batch,
                    batches_by_block: has_default_waits,
                    service: Arc::clone(&self.web_service),
                    delays: Default::default(),
                    source: self.source.as_ref().map(|source| (Arc::clone(source), source.view(operator.number, env))),
                }))
            }
            None => Logic::NativeVersions { first: Arc::new(oracle), others },
        };
        let options = AvsOptions::new(self.service.clone(), join_mode, operator.keys.clone(), chain, logic);
        AvsOptions { publishers: self.settings.publishers.clone(), share_bls_key: self.neighbour.is_some(), ..options }
    }

    pub fn oracle(&self, operator: &Operator, env: &Env, chain: &Arc<dyn Chain>) -> Oracle {
        Oracle {
            digest: version(0).digest(),
            dice: self.dice.clone(),
            calm: Arc::clone(&self.calm),
            nondeterministic: Arc::clone(&self.nondeterministic),
            noisy: Arc::clone(&self.noisy),
            observes: self.observes,
            batch: self.batch,
            observer_mode: Arc::clone(&operator.observer_mode),
            env: env.clone(),
            contract: self.submits.then_some(self.service.service_manager),
            creates_on_chain: self.kind.is_drawn(),
            chain: Arc::clone(chain),
        }
    }

    pub fn avs_setup(&self, operator: &Operator, env: &Env) -> AvsSetup {
        let mut setup = AvsSetup::from(self.avs_options(operator, env));
        setup.cluster_id = *operator.cluster_id.lock();
        setup.events_only = self.attack.is_some_and(|attack| attack.style == Style::EventsOnly);
        setup.options.transactions.max_per_day = operator.endpoint.limits.daily_amount();
        setup.settings_pause = SETTINGS_DELAY;
        if self.cosigners.is_some() {
            setup.publisher_threshold = crate::cosigners::THRESHOLD;
            setup.cluster_publisher_threshold = crate::cosigners::THRESHOLD;
        }
        if let Some(deadline) = self.attack.and_then(|attack| attack.deadline) {
            setup.deadline = Deadline::After(deadline);
        }
        if let Some(avs) = self.attack.and_then(|attack| attack.custom) {
            avs.configure(&mut setup, self, operator);
        }
        if let Some(key) = operator.new_key.lock().clone() {
            setup.retired_keys = vec![std::mem::replace(&mut setup.options.bls, BlsKey::local(key))];
        }
        if operator.is_keyless.load(Ordering::Relaxed) {
            let account = Arc::new(Elsewhere(operator.keys.wallet.address()));
            // The contract only accepts transactions from operators.
            setup.options.transactions.sender = Some(std::mem::replace(&mut setup.options.wallet, account));
            setup.statement.clone_from(&operator.join_authorization.lock());
        }
        setup
    }

    /// Signs the new join authorization that the operator's node has requested.
    async fn sign_join_authorization(&self, operator: &Operator, node: &Node) -> Option<SignedJoin> {
        let env = operator.env();
        let wallet = &operator.keys.wallet;
        let JoinMode::Join { urls: members, .. } = self.avs_options(operator, &env).entrance else { return None };
        let urls = Urls { raft: node.raft_url().to_owned(), http: node.http_url().to_owned() };
        let draft = Draft {
            data_dir: Path::new(DATA),
            service: self.service.clone(),
            operator: wallet.address(),
            urls,
            members: Some(&members),
        };
        let join = draft.message(&env, &self.chain).await.ok()?;
        let delegate = operator.join_signer.lock().clone();
        match delegate {
            Some(delegate) => Some(SignedJoin { signature: delegate.sign_hash(join.signing_hash()).ok()?, join }),
            None => sign_join(wallet, join).await.ok(),
        }
    }

    async fn run(self: &Arc<Self>, operator: &Operator) -> Result<Node, NodeError> {
        let env = operator.env();
        let node = Node::start(env.clone(), self.node_options(operator)).await?;
        node.configured_by(Arc::new(Configuration {
            cluster: Arc::clone(self),
            operator: operator.number,
            env: env.clone(),
        }));
        let options = || self.avs_setup(operator, &env);
        let added = match node.add(options()).await {
            // Nobody rejoins a captured cluster.
            Err(error) if self.truth.is_captured() && !matches!(error, NodeError::Paused) => Err(error),
            Err(NodeError::Paused) => node.resume(options()).await,
            Err(NodeError::Left) => node.rejoin(options()).await,
            Err(NodeError::Removed { .. } | NodeError::LogLost { .. }) => {
                match node.remove(&self.service.avs, true).await {
                    Ok(()) => node.rejoin(options()).await,
                    Err(error) => Err(error),
                }
            }
            added => added,
        };
        // The process keeps running, because it may host other AVSs.
        if let Err(error) = added {
            tracing::warn!("the AVS does not start: {error}");
        }
        Ok(node)
    }

    /// Keeps an operator's node running: restarts it like a service manager, and applies the fixes that its error messages name.
    pub(super) async fn operate(self: Arc<Self>, at: usize, mut orders: mpsc::UnboundedReceiver<Order>) {
        let Some(operator) = self.operators.get(at) else { return };
        loop {
            let mut off = operator.disk().is_off();
            let started = tokio::select! {
                biased;
                _ = off.wait_for(|off| *off) => None,
                started = self.run(operator) => Some(started),
            };
            let node = match started {
                Some(Ok(running)) => running,
                Some(Err(error)) => {
                    tracing::warn!("the node does not start: {error}");
                    *operator.problem.lock() = error.to_string();
                    self.refuse_old_file(operator);
                    sleep(Duration::from_secs(1)).await;
                    continue;
                }
                None => {
                    operator.machine.lock().crash();
                    continue;
                }
            };
            let mut fatal = node.fatal();
            *operator.node.lock() = Some(node.clone());
            let order = tokio::select! {
                biased;
                _ = off.wait_for(|off| *off) => Order::Crash,
                _ = fatal.wait_for(Option::is_some) => Order::Kill,
                () = self.follow(&node, operator) => Order::Restart,
                order = orders.recv() => order.unwrap_or(Order::Crash),
            };
            let loses =
                matches!(order, Order::Lose(_)) && self.can_lose_one() && !self.has_lost.swap(true, Ordering::Relaxed);
            operator.node.lock().take();
            let member = operator.running.lock().take().map(|handle| handle.identity().node);
            self.world.note((order, at));
            tracing::info!("{order:?}");
            let ended = node.clone();
            let ending = async {
                if order == Order::Leave
                    && let Err(error) = self.leave(&ended).await
                {
                    tracing::info!("not left: {error}");
                }
                ended.retire().await;
                ended.shutdown().await;
            };
            let is_dead = matches!(order, Order::Crash | Order::Kill | Order::Lose(_) | Order::Wipe)
                || tokio::select! {
                    biased;
                    _ = off.wait_for(|off| *off) => true,
                    () = ending => false,
                    // The graceful shutdown has timed out.
                    () = sleep(Duration::from_secs(60)) => true,
                };
            if is_dead {
                node.kill();
                let mut machine = operator.machine.lock();
                if order == Order::Kill { machine.kill_processes() } else { machine.crash() }
            }
            match order {
                Order::Lose(folders) if loses => {
                    member.into_iter().for_each(|node| self.truth.has_lost_votes(node));
                    folders.iter().for_each(|folder| operator.disk().lose(Path::new(folder)));
                }
                Order::Wipe => operator.disk().lose(Path::new(DATA)),
                Order::Move => *operator.raft_port.lock() += 2,
                Order::MoveBack => *operator.raft_port.lock() -= 2,
                Order::BackUp => *operator.backup.lock() = operator.disk().files(),
                Order::Restore { file } => operator.restore(file),
                Order::RestoreAll => {
                    operator.disk().lose(Path::new(DATA));
                    for (path, bytes) in operator.backup.lock().iter() {
                        drop(path.parent().map(|folder| operator.disk().create_dir_all(folder)));
                        operator.write(path, bytes);
                    }
                }
                _ => {}
            }
            sleep(self.dice.between(Duration::from_millis(10), Duration::from_secs(3))).await;
        }
    }

    /// Watches the AVS, which the node may stop and restart. Returns when the operator must intervene: the node was removed from the
    /// cluster, needs a join authorization, or has refused a restored file. Other failures get no manual help.
    async fn follow(&self, node: &Node, operator: &Operator) {
        let mut observing = JoinSet::new();
        loop {
            if let Some(why) = node.list().into_iter().find_map(|entry| entry.failure) {
                operator.running.lock().take();
                observing.abort_all();
                if self.truth.is_captured() {
                    sleep(Duration::from_millis(500)).await;
                    continue;
                }
                let is_attacked = self.attack.is_some_and(|attack| !attack.is_honest);
                if why.code == "halted" || why.code == "log-reverted" || (is_attacked && why.code == "group-stopped") {
                    fail("no node halts", format_args!("operator {}: {}", operator.number, why.message));
                }
                *operator.problem.lock() = why.message;
                if why.code == "no-statement" {
                    *operator.join_authorization.lock() = self.sign_join_authorization(operator, node).await;
                    return;
                }
                if why.code == "removed" || self.refuse_old_file(operator) {
                    return;
                }
            } else if let Some(handle) = node.running(&self.service.avs)
                && operator.handle().is_none_or(|known| known.identity() != handle.identity())
            {
                observing.abort_all();
                self.truth.runs(handle.identity().node);
                *operator.running.lock() = Some(handle.clone());
                observing.spawn(observe(self.truth.clone(), handle, self.env.clone()));
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Simulates `eigenshift cluster recover` for an operator, and waits until its node is in the successor cluster.
    pub async fn recover(&self, operator: &Operator, request: RecoverRequest) -> Recovering {
        let Some(node) = operator.node.lock().clone() else { untested("a survivor runs") };
        let recovering = loop {
            let lacks_logs = || operator.endpoint.missing.lock().logs_before > 0;
            let lacked_logs = lacks_logs();
            match node.recover(self.avs_setup(operator, &operator.env()), request.clone()).await {
                Ok(recovering) => break recovering,
                // The command must refuse to skip questions. The operator repeats it with a complete endpoint.
                Err(_) if lacked_logs || lacks_logs() => sleep(Duration::from_secs(5)).await,
                Err(error) => fail("survivors can recover", format_args!("operator {}: {error}", operator.number)),
            }
        };
        let epoch = recovering.epoch;
        let is_outside =
            || operator.handle().is_none_or(|avs| avs.identity().epoch != epoch).then(|| format!("{:?}", node.list()));
        until("survivors can recover", Duration::from_secs(60), is_outside).await;
        recovering
    }

    /// Undoes the restore of a file. Returns false if none was restored.
    fn refuse_old_file(&self, operator: &Operator) -> bool {
        let replaced = operator.replaced.lock().take();
        let Some((path, newest)) = replaced else { return false };
        operator.write(&path, &newest);
        self.refused_files.lock().push(path);
        true
    }

    async fn leave(&self, node: &Node) -> Result<(), NodeError> {
        node.pause(&self.service.avs).await?;
        match node.remove(&self.service.avs, false).await {
            // The error message recommends a forced removal.
            Err(NodeError::NotLeft(_)) if self.has_majority() => node.remove(&self.service.avs, true).await,
            left => left,
        }
    }

    /// Whether the running nodes are a majority of the voters.
    fn has_majority(&self) -> bool {
        let running: Vec<_> = self.handles().collect();
        let newest = running.iter().map(|handle| handle.read(|state| (state.applied, state.voters.clone()))).max();
        let (_, voters) = newest.unwrap_or_default();
        running.iter().filter(|handle| voters.contains(&handle.identity().node)).count() * 2 > voters.len()
    }
}

/// Stands in for an operator's configuration file.
struct Configuration {
    cluster: Arc<Cluster>,
    operator: u64,
    env: Env,
}

#[async_trait]
impl Source for Configuration {
    async fn check(&self, _: &AvsId) -> Result<(), NodeError> {
        Ok(())
    }

    async fn options(&self, avs: &AvsId) -> Result<AvsOptions, NodeError> {
        Err(NodeError::NotConfigured(avs.clone()))
    }

    async fn setup(&self, avs: &AvsId) -> Result<AvsSetup, NodeError> {
        let operator = self.cluster.operators.iter().find(|operator| operator.number == self.operator);
        let options = operator.map(|operator| self.cluster.avs_setup(operator, &self.env));
        options.ok_or_else(|| NodeError::NotConfigured(avs.clone()))
    }

    fn found(&self, _: &AvsId) {}
}

/// Checks a node's ledger after each change.
pub async fn observe(truth: Truth, handle: AvsHandle, env: Env) {
    let node = handle.identity().node;
    let mut changes = handle.changes();
    loop {
        handle.read(|state| truth.check(node, state, env.clock.unix_ms()));
        if changes.changed().await.is_err() {
            return;
        }
    }
}
