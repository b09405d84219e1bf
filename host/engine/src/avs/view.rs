//! The status of a running AVS, as operators see it.

use std::time::Duration;

use eigenshift_chain::RequestTotals;
use eigenshift_engine_diagnosis::counters::Counters;
use eigenshift_engine_diagnosis::times::Histogram;
use eigenshift_engine_logic::catch_panic;
use eigenshift_engine_logic::observed::Entry;
use eigenshift_env::cache::Cache;
use eigenshift_ledger::{State, Task, TriggerId, majority};
use eigenshift_types::duration::millis;
use eigenshift_types::logic::{self, EventFilter, Observation, Usage};
use eigenshift_types::{B256, Bytes, Certificate, CollectTree, TaskIndex};
use futures::future::{join_all, join3};
use tracing::Instrument;

use super::{AvsHandle, restored_copy};
use crate::context::claims::terms_of;
use crate::results::{ReplyWhen, ResultError};
use crate::settings::terms;
use crate::shared_map::ProofError;
use crate::status::{
    AvsStatus, BundlesStatus, ChannelStatus, FilterStatus, ObservationStatus, SenderStatement, Signers, StatePage,
    StateProof, TallyStatus, TaskStatus, archive_advice,
};
use crate::tasks::submit::submission::is_complete;

/// Other queries of the public listener wait meanwhile.
const FILTERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Anybody may ask for a bundle's filters, so the plugin is called at most this often.
const FILTERS_TTL: Duration = Duration::from_secs(30);
/// How long a reader of tasks waits for the verification of their certificates.
pub(super) const VERIFY_TIMEOUT: Duration = Duration::from_secs(2);

fn without_unverified(status: TaskStatus, verdict: Result<(), ResultError>) -> TaskStatus {
    let Err(error) = verdict else { return status };
    TaskStatus { certificates: Vec::new(), unverified: Some(format!("{}: {error}", error.code())), ..status }
}

/// For each version: when the entry expires (monotonic), and the filters that the public listener shows, unless their call failed.
pub(super) type ShownFilters = Cache<B256, (Duration, Option<Vec<EventFilter>>), 16>;

impl AvsHandle {
    /// Task latencies: one histogram for each of [`Step::ALL`](eigenshift_engine_diagnosis::times::TimedStep::ALL).
    #[must_use]
    pub fn steps(&self) -> [Histogram; 3] {
        self.times.steps()
    }

    /// Totals of the requests to the AVS's chain endpoint.
    #[must_use]
    pub fn request_totals(&self) -> RequestTotals {
        self.ctx.chain.request_totals()
    }

    /// The problems that prevent this node from doing its work in the AVS. Polls the voters and up to 16 learners, which takes up to a
    /// second and refreshes their reachability in [`AvsHandle::status`].
    #[eigenshift_env::boxed]
    pub async fn problems(&self) -> Vec<String> {
        let halted = self.replica.halted().borrow().as_ref().map(ToString::to_string);
        if let Some(why) = halted {
            return vec![format!("the AVS has stopped on this node: {why}")];
        }
        // The other checks would blame the network.
        if let Some(why) = restored_copy::problem(&self.ctx) {
            return vec![why];
        }
        let checks = join3(self.health.problems(), self.funds.is_empty(), self.ballot.survey_sample());
        let (mut problems, is_empty, ()) = checks.instrument(self.span.clone()).await;
        if !self.ctx.rules().is_runnable() {
            problems.extend(self.status().old_ledger_problem());
        }
        problems.extend(self.ctx.authority.pins().record().err().map(|error| error.to_string()));
        problems.extend(self.funds.unpaid().map(|why| why.to_string()));
        if is_empty {
            problems
                .push(format!("account {} has no funds to pay for transactions: send ether to it", self.funds.account));
        }
        problems
    }

    /// Issues that need the operator's attention, but do not prevent the node from working.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let endpoints = self.ctx.chain.endpoints().into_iter();
        let waiting = self.bundles.waiting.lock().collect(|wait| wait.missing.clone());
        let channel = self.channel.lock().as_ref().and_then(ChannelStatus::warning);
        let revoked = self.ctx.reads.delegations.warnings(self.ctx.credentials(), self.ctx.identity.node);
        endpoints
            .filter_map(|endpoint| Some(format!("the endpoint at {}: {}", endpoint.url, endpoint.trouble()?)))
            .chain(self.health.own.lock().lacks_statement.then(|| super::urls::UNSIGNED_URLS_WARNING.to_owned()))
            .chain(self.health.outvoted.warning(self.ctx.now()))
            .chain(self.queue.unreadable_block().map(archive_advice))
            .chain(waiting.into_iter().map(|(digest, why)| format!("bundle {digest} waits: {why}")))
            .chain(self.queue.pruned_logs_warning())
            .chain(self.tally().iter().flat_map(TallyStatus::warnings))
            .chain(channel)
            .chain(self.upkeep().warnings)
            .chain(revoked)
            .chain(restored_copy::warning(&self.ctx))
            .chain(terms::status(&self.ctx).warnings)
            .chain(self.batcher.warning())
            .chain(self.funds.unaffordable())
            .chain(self.shared_map.status().and_then(|map| Some(format!("shared state: {}", map.problem?))))
            .collect()
    }

    /// What each `AvsBase` contract of the AVS says about its questions. It is up to six minutes old.
    #[must_use]
    pub fn tally(&self) -> Vec<TallyStatus> {
        self.queue.tally.status()
    }

    /// Makes [`AvsHandle::tally`] current, unless it is only seconds old. Waits for at most a second.
    #[eigenshift_env::boxed]
    pub async fn refresh_tally(&self) {
        self.queue.tally.refresh_status(&self.ctx).await;
    }

    #[must_use]
    pub fn counters(&self) -> &Counters {
        self.ctx.counters()
    }

    /// Resources that all versions of the AVS's plugin have used on this node. None for native logic.
    #[must_use]
    pub fn usage(&self) -> Option<Usage> {
        let versions = self.ctx.versions();
        versions.digests().into_iter().find_map(|digest| versions.get(digest)?.usage())
    }

    /// The events that a bundle subscribes to. None if it is not loaded on this node, or fails to name them.
    #[eigenshift_env::boxed]
    pub async fn event_filters(&self, bundle: B256) -> Option<Vec<FilterStatus>> {
        let logic = self.ctx.versions().get(bundle)?;
        let Some(source) = logic.source() else { return Some(Vec::new()) };
        let now = self.ctx.now();
        if self.filters.get(&bundle).is_none_or(|(expiry, _)| expiry <= now) {
            // Recorded before the call, because a client that disconnects cancels it.
            self.filters.put(bundle, (now + FILTERS_TTL, None));
            let own = self.ctx.env.timeout(FILTERS_TIMEOUT, catch_panic(source.event_filters())).await;
            self.filters.put(bundle, (now + FILTERS_TTL, own.and_then(Result::ok)));
        }
        let own = self.filters.get(&bundle)?.1?;
        let mut all: Vec<_> = own.into_iter().map(|filter| FilterStatus::new(None, filter)).collect();
        for id in logic.source_chains().iter().map(|chain| chain.id()) {
            all.extend(source.chain_event_filters(id).into_iter().map(|filter| FilterStatus::new(Some(id), filter)));
        }
        all.extend(source.subscriptions().iter().filter_map(FilterStatus::of_subscription));
        Some(all)
    }

    /// Returns an entry of the shared map with its proof, as of the last checkpoint that this node has read.
    pub fn prove_state(&self, key: Bytes) -> Result<StateProof, ProofError> {
        self.shared_map.prove(key)
    }

    /// Lists up to `limit` entries of the shared map with the root `root`, or else of the current one. `cursor` must come from the
    /// previous page of that root.
    pub async fn list_state(
        &self,
        root: Option<B256>,
        cursor: Option<u32>,
        limit: usize,
    ) -> Result<StatePage, ProofError> {
        self.shared_map.list(root, cursor, limit).await
    }

    /// Returns the task that would be created from `request` now, with the newest block as its reference block.
    #[must_use]
    pub fn next_task(&self, request: Bytes) -> logic::Task {
        let head = *self.ctx.chain.heads().borrow();
        let index = self.read(|state| state.next_index);
        let service = self.ctx.service.clone();
        logic::Task { index, request, service, reference_block: head.block, reference_time: head.timestamp }
    }

    #[must_use]
    pub fn status(&self) -> AvsStatus {
        let ctx = &self.ctx;
        let leadership = *ctx.group.leadership().borrow();
        let own = ctx.identity.node;
        let now = ctx.now();
        let logic = ctx.active_logic();
        let asks = self.bundles.waiting.lock().collect(|wait| wait.asks.clone());
        let waiting = self.bundles.waiting.lock().collect(|wait| wait.missing.clone());
        let own_reasons = self.bundles.waiting.lock().collect(|wait| Some(wait.reason()));
        let rolled_back = ctx.trial.rolled_back.lock().iter().copied().collect();
        let channel = self.channel.lock().clone();
        let local = BundlesStatus {
            schema: logic.as_ref().and_then(|logic| logic.schema()),
            schema_hash: logic.as_ref().and_then(|logic| logic.schema_hash()),
            schema_fields: logic.as_ref().and_then(|logic| logic.schema_fields()),
            permissions: logic.as_ref().map(|logic| logic.requested_permissions()).unwrap_or_default(),
            allows_rollback: logic.as_ref().map(|logic| logic.allows_rollback()),
            reads_input: logic.is_some_and(|logic| logic.source().is_some()),
            active_ms: self.times.since_swap(now),
            active_why: self.bundles.reason.lock().clone(),
            names: ctx.versions().names(),
            loaded: ctx.versions().digests(),
            asks,
            waiting,
            rolled_back,
            channel,
            shadows: self.bundles.shadows.progress(),
            ..BundlesStatus::default()
        };
        let counters = ctx.counters().all();
        let halted = self.replica.halted().borrow().as_ref().map(ToString::to_string);
        let spending = self.funds.status();
        let contacts = &self.health.contacts;
        let head_age_ms = millis(self.health.own.lock().head_age(now));
        let signers = self.health.own.lock().signers.clone();
        let questions = self.questions_status();
        let tally = self.tally();
        let chain_time = self.chain_time();
        let source_chains = self.source_chains();
        let shared_map = self.shared_map.status();
        let terms = Some(terms::status(ctx));
        let authorization = self.read(|state| state.members.get(&own).map(|member| member.join.clone()));
        let sender_statement =
            authorization.map(|join| SenderStatement::sign(join, spending.account, chain_time, ctx.ledger.key()));
        self.read(|state| AvsStatus {
            service: ctx.service.clone(),
            node: ctx.identity.node,
            cluster_id: ctx.identity.cluster,
            epoch: ctx.identity.epoch,
            term: leadership.term,
            leader: leadership.leader.filter(|leader| {
                let has_majority = contacts.reached(own, &state.voters) >= majority(state.voters.len());
                has_majority && (*leader == own || contacts.is_responsive(*leader))
            }),
            leads: ctx.leads(),
            applied: state.applied,
            members: crate::status::members(state, contacts, |node| self.ballot.release(node), now),
            // The operator may copy them into a proposal, and they may have changed since `terms` was read.
            settings: state.settings.clone().inspect(|shown| drop(ctx.authority.pins().disputes(&terms_of(shown)))),
            start_block: state.cluster.as_ref().map(|cluster| cluster.start_block),
            terms,
            publisher_threshold: state.publisher_threshold,
            settings_revision: state.settings_revision,
            proposed_settings: self.ballot.proposed(state),
            bundles: local.with(state, own, &own_reasons),
            hand_over_due: state.rotation.due,
            live_tasks: state.live_tasks().count(),
            ended_tasks: state.ended.len(),
            counters: counters.iter().map(|((event, code), count)| (format!("{event}/{code}"), *count)).collect_tree(),
            questions,
            tally,
            chain_time,
            halted,
            spending,
            sender_statement,
            head: ctx.chain.heads().borrow().block,
            head_age_ms,
            signers,
            endpoints: ctx.chain.endpoints(),
            outvoted: self.health.outvoted.warning(now),
            source_chains,
            state: shared_map,
            clock_error_ms: self.health.clocks.error(ctx.env.clock.as_ref()),
        })
    }

    /// Returns at most `limit` tasks, newest first. If `before` is set, returns only tasks with an index below it. Their certificates are
    /// the ledger's: pass them through [`AvsHandle::verified`] before you rely on one.
    #[must_use]
    pub fn tasks(&self, before: Option<TaskIndex>, limit: usize) -> Vec<TaskStatus> {
        self.read(|state| {
            let below = state.tasks.range(..before.unwrap_or(TaskIndex::MAX));
            below.rev().take(limit).map(|(_, task)| self.task_status(state, task)).collect()
        })
    }

    /// Like [`AvsHandle::tasks`], for one task.
    #[must_use]
    pub fn task(&self, index: TaskIndex) -> Option<TaskStatus> {
        self.read(|state| {
            let task = state.tasks.get(&index)?;
            let signers = Signers::of(state, task).map(|signers| signers.accounts().collect()).unwrap_or_default();
            Some(TaskStatus { signers, ..self.task_status(state, task) })
        })
    }

    /// The index of the newest task that the request with this idempotency key has created.
    #[must_use]
    pub fn requested_task(&self, key: String) -> Option<TaskIndex> {
        let trigger = TriggerId::Request { key };
        self.read(|state| {
            let tasks = state.tasks.values().filter(|task| task.trigger == trigger);
            Some(tasks.max_by_key(|task| task.created_at)?.spec.index)
        })
    }

    /// Waits until a task has all its certificates, or has ended. After `limit`, returns the task as it is. `None` if this node does not
    /// know the task by then. The certificates are [verified](AvsHandle::verified).
    #[eigenshift_env::boxed]
    pub async fn certified_task(&self, index: TaskIndex, limit: Duration) -> Option<TaskStatus> {
        self.certified_task_when(index, limit, ReplyWhen::Committed).await
    }

    /// Like [`AvsHandle::certified_task`], but the certificates need not be committed yet.
    #[eigenshift_env::boxed]
    pub async fn certified_task_when(&self, index: TaskIndex, limit: Duration, when: ReplyWhen) -> Option<TaskStatus> {
        let is_settled = |state: &State| state.tasks.get(&index).is_some_and(is_complete);
        let early = self.results.settled_or_early(index, limit, when, is_settled).await;
        let Some(task) = early else { return self.verified(vec![self.task(index)?]).await.pop() };
        let status = self.read(|state| self.task_status(state, &task));
        Some(without_unverified(status, self.results.check(&task, self.ctx.now() + VERIFY_TIMEOUT).await))
    }

    /// Removes the certificates that this node cannot verify within two seconds, without the ledger's word.
    #[eigenshift_env::boxed]
    pub async fn verified(&self, tasks: Vec<TaskStatus>) -> Vec<TaskStatus> {
        let deadline = self.ctx.now() + VERIFY_TIMEOUT;
        let verify = async |status: TaskStatus| {
            let verdict = self.check_certificates(status.index, &status.certificates, deadline).await;
            without_unverified(status, verdict)
        };
        join_all(tasks.into_iter().map(verify)).await
    }

    /// Verifies one certificate of the ledger, as [`AvsHandle::verified`] does.
    #[eigenshift_env::boxed]
    pub async fn verify_certificate(&self, certificate: &Certificate) -> Result<(), ResultError> {
        self.check_certificates(certificate.task, std::slice::from_ref(certificate), self.ctx.now() + VERIFY_TIMEOUT)
            .await
    }

    pub(super) async fn check_certificates(
        &self,
        index: TaskIndex,
        certificates: &[Certificate],
        deadline: Duration,
    ) -> Result<(), ResultError> {
        if certificates.is_empty() {
            return Ok(());
        }
        let has_them = |task: &&Task| certificates.iter().all(|known| task.certificates.get(&known.key) == Some(known));
        let task = self.read(|state| state.tasks.get(&index).filter(has_them).cloned());
        let task = task
            .ok_or_else(|| ResultError::Invalid { index, why: "the ledger has dropped its certificate".to_owned() })?;
        self.results.check(&task, deadline).await
    }

    /// Each operator's observation for a task. Empty for a task without observations.
    #[must_use]
    pub fn observations(&self, index: TaskIndex) -> Vec<ObservationStatus> {
        let all = |state: &State| {
            let spec = &state.tasks.get(&index)?.spec;
            let set = state.sets.get(&spec.set_digest)?;
            let status = |entry: &Entry| {
                let Observation { operator_id, stakes, value } = entry.observation(set, &spec.quorums)?;
                let operator = set.operators.get(entry.position)?.address;
                Some(ObservationStatus { node: entry.node, operator, operator_id, stakes, value })
            };
            Some(self.ctx.observed(spec)?.entries.iter().filter_map(status).collect())
        };
        self.read(all).unwrap_or_default()
    }

    fn task_status(&self, state: &State, task: &Task) -> TaskStatus {
        let now = self.ctx.now();
        TaskStatus { times: self.times.of(task.spec.index, now), ..TaskStatus::of(state, task) }
    }
}
