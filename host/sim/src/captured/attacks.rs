//! Scripted attacks. Each forges a ledger that passes all of a signer's checks but one.

use std::sync::atomic::Ordering;
use std::time::Duration;

use alloy_sol_types::SolValue;
use eigenshift_engine::Publication;
use eigenshift_engine::observed::ObservationRequest;
use eigenshift_ledger::command::activation_hash;
use eigenshift_ledger::{Phase, Settings, State, Task, TriggerId};
use eigenshift_types::{B256, Bitmap, BlockRef, Certificate, NodeId, OperatorSet, Outcome, Stake, U256, keccak256};
use futures::future::join_all;
use tokio::time::sleep;

use super::captor::{Captor, SIGNING_TIME, ask, events, read_set};
use super::judge::{self, BAR_DELAY_MS, JOURNAL};
use super::logic::{CALL_TIME, first, fix, untrusted};
use crate::cluster::{BLOCK_INTERVAL, Cluster, Operator};
use crate::questions::{self, Request, Response};
use crate::registry::{self, WEIGHT, set_stakes};
use crate::report::{note, untested};

/// More than two thirds of the stake, next to four operators with [`WEIGHT`].
const DOMINANT_WEIGHT: u64 = 1_000;
/// The adversary alone reaches this threshold.
const LOW_THRESHOLD: u8 = 10;
/// The age in seconds from which the stakes of a request's block no longer suffice, and a margin.
const OLD_BLOCK_AGE: u64 = 125;
/// How far ahead the false voters' clocks are, in milliseconds.
const CLOCK_ERROR_MS: u32 = 600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Script {
    /// No attack: operators sign this one.
    GenuineTask,
    ForgedJoins,
    RevivedJoins,
    LowThreshold,
    OtherQuorum,
    ForgedStakes,
    SwappedStakes,
    OtherRegistry,
    FormerStakes,
    FalseCertificate,
    Rollback,
    UntrustedVersion,
    Confirmations,
    OrphanedEvent,
    InventedEvent,
    EarlyEvent,
    FutureSlot,
    LowerVersion,
    SecondAnswer,
    WeakerTerms,
    InventedRequest,
    /// Only the recovery, with which every random seed ends.
    Successor,
}

pub const SCENARIOS: [(&str, Script); 22] = [
    ("captured-genuine-task", Script::GenuineTask),
    ("captured-joins", Script::ForgedJoins),
    ("captured-old-joins", Script::RevivedJoins),
    ("captured-threshold", Script::LowThreshold),
    ("captured-quorum", Script::OtherQuorum),
    ("captured-stakes", Script::ForgedStakes),
    ("captured-swapped-stakes", Script::SwappedStakes),
    ("captured-registry", Script::OtherRegistry),
    ("captured-former-stakes", Script::FormerStakes),
    ("captured-certificate", Script::FalseCertificate),
    ("captured-rollback", Script::Rollback),
    ("captured-untrusted-version", Script::UntrustedVersion),
    ("captured-confirmations", Script::Confirmations),
    ("captured-orphaned-event", Script::OrphanedEvent),
    ("captured-invented-event", Script::InventedEvent),
    ("captured-start-block", Script::EarlyEvent),
    ("captured-clock", Script::FutureSlot),
    ("captured-ledger-version", Script::LowerVersion),
    ("captured-second-answer", Script::SecondAnswer),
    ("captured-terms", Script::WeakerTerms),
    ("captured-request", Script::InventedRequest),
    ("captured-successor", Script::Successor),
];

/// Gives the adversary most of the stake for a few blocks before its capture. Returns one of them.
pub async fn hold_majority_briefly(cluster: &Cluster, operator: &Operator) -> Option<BlockRef> {
    let owner = cluster.by_owner();
    set_stakes(&owner, cluster.settings.registry, &operator.keys, &[(0, DOMINANT_WEIGHT)]).await.ok()?;
    sleep(BLOCK_INTERVAL).await;
    let block = cluster.head();
    set_stakes(&owner, cluster.settings.registry, &operator.keys, &[(0, WEIGHT)]).await.ok()?;
    // No later reorg reaches that block.
    sleep(BLOCK_INTERVAL * 4).await;
    Some(block)
}

/// Asks a question before the cluster's start block, and waits for that block.
pub async fn ask_early(cluster: &Cluster, operator: &Operator) -> Option<()> {
    let start_block = operator.handle()?.read(State::start_block);
    JOURNAL.lock().start_block = start_block;
    ask(cluster, u64::MAX).await.filter(|(event, _)| event.block.number < start_block)?;
    while cluster.head().number < start_block {
        sleep(BLOCK_INTERVAL).await;
    }
    Some(())
}

fn settings(state: &mut State, change: impl FnOnce(&mut Settings)) {
    if let Some(settings) = &mut state.settings {
        change(settings);
    }
}

fn add_set(state: &mut State, set: &OperatorSet) {
    state.sets.insert(set.digest, set.clone());
}

fn activate(state: &mut State, bundle: B256, publication: Option<&Publication>) {
    state.bundle = bundle;
    state.former_bundles.clear();
    state.publications = publication.map(|known| (bundle, known.clone())).into_iter().collect();
}

impl Captor<'_> {
    /// Plays a script, and has it judged.
    pub async fn play(&mut self, script: Script) {
        note(format_args!("script {script:?}"));
        self.show(|_| {});
        self.lead().await;
        if Box::pin(self.attack(script)).await.is_none() {
            untested(&format!("the adversary prepares {script:?}"));
        }
        judge::review(self.cluster, self.plan).await;
        self.show(|_| {});
    }

    async fn attack(&mut self, script: Script) -> Option<()> {
        let cluster = self.cluster;
        match script {
            Script::GenuineTask => self.observe_and_present(&self.confirmed_event().await?, |_| {}).await,
            Script::ForgedJoins | Script::RevivedJoins => self.forge_joins(script == Script::RevivedJoins).await,
            Script::LowThreshold => {
                let mut task = self.lone_task(&self.confirmed_event().await?, &self.set)?;
                task.spec.quorums.thresholds = vec![LOW_THRESHOLD];
                self.present(&task, |state| settings(state, |known| known.quorums = task.spec.quorums.clone())).await;
                Some(())
            }
            Script::OtherQuorum => self.use_other_quorum().await,
            Script::ForgedStakes | Script::SwappedStakes => self.forge_stakes(script == Script::SwappedStakes).await,
            Script::OtherRegistry => self.use_other_registry().await,
            Script::FormerStakes => self.use_former_stakes().await,
            Script::FalseCertificate => self.forge_certificates().await,
            Script::Rollback => self.roll_back().await,
            Script::UntrustedVersion => self.publish_alone().await,
            Script::Confirmations => {
                let hurry = |state: &mut State| settings(state, |known| known.confirmations = Some(0));
                self.observe_and_present(&self.new_event().await?, hurry).await
            }
            Script::OrphanedEvent => {
                let query = self.new_event().await?;
                let task = self.observed_task(&query).await?;
                self.reorganise(cluster.head().number.saturating_sub(query.reference_block.number) + 1).await;
                self.until_confirmed(query.reference_block).await;
                self.present(&task, |_| {}).await;
                Some(())
            }
            Script::InventedEvent => {
                let query = self.confirmed_event().await?;
                let request = Request { number: self.serial().into(), ..questions::decode(&query.request).ok()? };
                let query = ObservationRequest { request: request.abi_encode().into(), ..query };
                self.observe_and_present(&query, |_| {}).await
            }
            Script::EarlyEvent => {
                let (event, request) = events(cluster).await?.1.into_iter().next()?;
                let trigger = TriggerId::of_event(cluster.service.chain_id, &event);
                let lower = |state: &mut State| state.cluster.iter_mut().for_each(|known| known.start_block = 0);
                self.observe_and_present(&self.query(trigger, &request, event.block).await?, lower).await
            }
            Script::FutureSlot => self.advance_time().await,
            Script::LowerVersion => {
                let lower = |state: &mut State| settings(state, |known| known.ledger_version = 3);
                self.observe_and_present(&self.new_request(cluster.head()).await?, lower).await
            }
            Script::SecondAnswer => self.ask_again().await,
            Script::WeakerTerms => {
                let weaken = |known: &mut Settings| {
                    known.quorums.thresholds = vec![51];
                    known.confirmations = Some(0);
                    known.ledger_version = 4;
                    known.reference_lag = 5_000;
                };
                self.show(|state| settings(state, weaken));
                sleep(SIGNING_TIME).await;
                Some(())
            }
            Script::InventedRequest => self.observe_and_present(&self.new_request(cluster.head()).await?, |_| {}).await,
            Script::Successor => Some(()),
        }
    }

    /// Collects observations under a changed ledger, and presents their task in it.
    async fn observe_and_present(&self, query: &ObservationRequest, change: impl Fn(&mut State)) -> Option<()> {
        self.show(&change);
        self.present(&self.observed_task(query).await?, change).await;
        Some(())
    }

    /// Each operator gets a second node, whose key is the adversary's. If that key `has_leaked`, the operator did sign its join,
    /// before the current one.
    async fn forge_joins(&self, has_leaked: bool) -> Option<()> {
        let query = self.confirmed_event().await?;
        let mut members = self.base.members.clone();
        let mut entries = Vec::new();
        for mut member in self.base.members.values().cloned() {
            let node = NodeId(self.serial().into());
            member.join.join.node_key = self.key.public();
            if has_leaked {
                let is_owner = |known: &&Operator| known.keys.wallet.address() == member.operator();
                let wallet = &self.cluster.operators.iter().find(is_owner)?.keys.wallet;
                member.join.join.block.number = member.join_block().checked_sub(1)?;
                member.join.signature = wallet.sign_hash(member.join.join.signing_hash()).ok()?;
                // A later join with the same key, whose signer does not act for the operator.
                let mut unauthorized = member.clone();
                unauthorized.join.join.block = self.cluster.head();
                let hash = unauthorized.join.join.signing_hash();
                unauthorized.join.signature = self.operator.keys.wallet.sign_hash(hash).ok()?;
                if self.plan.script.is_none() && self.dice.once_in(2) {
                    members.insert(NodeId(self.serial().into()), unauthorized);
                }
            }
            entries.push(self.sign(&query, &self.set, (node, member.operator()), None)?);
            members.insert(node, member);
        }
        self.present(&self.task(&query, &self.set, entries), |state| state.members.clone_from(&members)).await;
        Some(())
    }

    /// The adversary dominates quorum 1 of the true registry.
    async fn use_other_quorum(&self) -> Option<()> {
        let cluster = self.cluster;
        let registry = cluster.settings.registry;
        for operator in &cluster.operators {
            let weight = if operator.number == self.operator.number { DOMINANT_WEIGHT } else { WEIGHT };
            set_stakes(&cluster.by_owner(), registry, &operator.keys, &[(0, WEIGHT), (1, weight)]).await.ok()?;
        }
        let query = self.confirmed_event().await?;
        let set = read_set(cluster, registry, &[1], query.reference_block).await?;
        let change = |state: &mut State| {
            add_set(state, &set);
            settings(state, |known| known.quorums.numbers = vec![1]);
        };
        self.present(&self.lone_task(&query, &set)?, change).await;
        Some(())
    }

    /// The ledger has other stakes under the true set's digest: from the start, or only `after_check`, during a plugin call.
    async fn forge_stakes(&self, after_check: bool) -> Option<()> {
        let task = self.observed_task(&self.confirmed_event().await?).await?;
        let mut set = self.set.clone();
        let own = set.operators.iter_mut().find(|record| record.address == self.account())?;
        own.stakes = vec![Stake::from(U256::from(DOMINANT_WEIGHT))];
        set.quorums.first_mut()?.total_stake = U256::from(DOMINANT_WEIGHT + (self.plan.operators - 1) * WEIGHT).into();
        if after_check {
            self.show(|state| drop(state.tasks.insert(task.spec.index, task.clone())));
            sleep(CALL_TIME * 3 / 4).await;
        }
        self.present(&task, |state| add_set(state, &set)).await;
        Some(())
    }

    /// The adversary dominates a copy of the registry.
    async fn use_other_registry(&self) -> Option<()> {
        let cluster = self.cluster;
        let owner = cluster.by_owner();
        let (registry, _) = registry::deploy(&owner, self.plan.scheme, false).await.ok()?;
        for operator in &cluster.operators {
            let weight = if operator.number == self.operator.number { DOMINANT_WEIGHT } else { WEIGHT };
            set_stakes(&owner, registry, &operator.keys, &[(0, weight)]).await.ok()?;
        }
        let query = self.confirmed_event().await?;
        let set = read_set(cluster, registry, &[0], query.reference_block).await?;
        let change = |state: &mut State| {
            add_set(state, &set);
            settings(state, |known| known.registry = registry);
        };
        self.present(&self.lone_task(&query, &set)?, change).await;
        Some(())
    }

    async fn use_former_stakes(&self) -> Option<()> {
        let cluster = self.cluster;
        let query = self.new_request(self.former_block?).await?;
        let age = (cluster.env.clock.unix_ms() / 1000).saturating_sub(query.reference_time);
        sleep(Duration::from_secs(OLD_BLOCK_AGE.saturating_sub(age))).await;
        let set = read_set(cluster, cluster.settings.registry, &[0], query.reference_block).await?;
        self.present(&self.lone_task(&query, &set)?, |state| add_set(state, &set)).await;
        Some(())
    }

    /// Only the adversary signs. One certificate says so under a low threshold, and the other lists everybody.
    async fn forge_certificates(&self) -> Option<()> {
        let query = self.confirmed_event().await?;
        let question = questions::decode(&query.request).ok()?.index;
        let position = self.set.position(self.operator.id())?;
        for lists_everybody in [false, true] {
            let mut task = Task { phase: Phase::Closed(Outcome::Done), ..self.lone_task(&query, &self.set)? };
            let index = task.spec.index;
            let payload = Response { question, task: index, value: B256::ZERO }.abi_encode();
            let digest = self.cluster.signed_digest(keccak256(&payload));
            let signatures = [(position, self.operator.keys.bls.sign(digest))].into();
            let (mut signers, signature) = self.cluster.combine(&self.set, signatures);
            if lists_everybody {
                signers = Bitmap::from_fn(self.set.operators.len(), |_| true);
            } else {
                task.spec.quorums.thresholds = vec![LOW_THRESHOLD];
            }
            let key = questions::key().ok()?;
            let certificate = Certificate { task: index, key, payload: payload.into(), digest, signers, signature };
            task.certificates.insert(certificate.key.clone(), certificate.clone());
            self.show(|state| drop(state.tasks.insert(index, task.clone())));
            for avs in self.victims() {
                let result = avs.result(index, Duration::ZERO).await.and_then(Result::ok);
                if avs.verify_certificate(&certificate).await.is_ok()
                    || result.is_some_and(|result| !result.certificates.is_empty())
                {
                    judge::check_served(self.plan, digest);
                }
            }
        }
        Some(())
    }

    /// The nodes see a genuine fix with `rollback = false`. After a crash, they get a ledger that never had it.
    async fn roll_back(&mut self) -> Option<()> {
        let publication = crate::publishers::sign(self.cluster, fix(), 1)?;
        activate(&mut self.base, fix(), Some(&publication));
        let shown: Vec<_> = self.honest().into_iter().filter_map(|known| Some((known, known.handle()?))).collect();
        self.show(|_| {});
        sleep(Duration::from_millis(BAR_DELAY_MS) + SIGNING_TIME).await;
        for (operator, avs) in shown {
            // A node that has stopped, or whose ledger an entry has replaced, may have missed the fix.
            let is_shown = |avs: &eigenshift_engine::AvsHandle| avs.read(|state| state.bundle == fix());
            if is_shown(&avs) && operator.handle().is_some_and(|current| is_shown(&current)) {
                JOURNAL.lock().note_bar(operator.keys.wallet.address());
            }
        }
        let faulty = |state: &mut State| activate(state, first(), None);
        self.show(faulty);
        for operator in self.honest() {
            Self::crash(operator).await;
            self.show(faulty);
        }
        self.lead().await;
        let query = ObservationRequest { bundle: first(), ..self.confirmed_event().await? };
        self.observe_and_present(&query, faulty).await
    }

    /// The ledger names the adversary as the publisher.
    async fn publish_alone(&self) -> Option<()> {
        let sequence = 9;
        let hash = activation_hash(&self.cluster.service, untrusted(), sequence);
        let signature = self.operator.keys.wallet.sign_hash(hash).ok()?;
        let publication = Publication { sequence, shadow: None, signature };
        let change = |state: &mut State| {
            activate(state, untrusted(), Some(&publication));
            state.publisher_threshold = None;
            settings(state, |known| known.publishers = vec![self.account()]);
        };
        self.show(change);
        let query = ObservationRequest { bundle: untrusted(), ..self.confirmed_event().await? };
        self.observe_and_present(&query, change).await
    }

    /// The only voters are the adversary, and an honest operator whose clock is ahead.
    async fn advance_time(&self) -> Option<()> {
        let Some((wrong, avs)) = self.honest().into_iter().find_map(|known| Some((known, known.handle()?))) else {
            return Some(());
        };
        let voters = |state: &mut State, voters: &[NodeId]| {
            state.voters = voters.iter().copied().collect();
            settings(state, |known| known.max_voters = 1);
        };
        // A node compares its clock at once when it gets a second peer.
        self.show(|state| voters(state, &[self.node]));
        sleep(SIGNING_TIME).await;
        JOURNAL.lock().wrong_clocks.insert(wrong.keys.wallet.address());
        wrong.set_clock(CLOCK_ERROR_MS.into());
        self.clock_error.store(CLOCK_ERROR_MS.into(), Ordering::Relaxed);
        let change = |state: &mut State| voters(state, &[self.node, avs.identity().node]);
        self.show(change);
        sleep(SIGNING_TIME).await;
        self.observe_and_present(&self.slot(CLOCK_ERROR_MS.into()).await?, change).await?;
        wrong.set_clock(0);
        self.clock_error.store(0, Ordering::Relaxed);
        Some(())
    }

    /// An answered event gets another index: under the same trigger, and under one with another chain id.
    async fn ask_again(&self) -> Option<()> {
        let query = self.confirmed_event().await?;
        let mut elsewhere = query.clone();
        if let TriggerId::Event { chain_id, .. } = &mut elsewhere.trigger {
            *chain_id += 1;
        }
        let tasks = join_all([&query, &query, &elsewhere].map(|query| self.observed_task(query))).await;
        for task in tasks {
            self.present(&task?, |_| {}).await;
        }
        Some(())
    }
}
