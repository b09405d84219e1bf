//! Loads the plugin bundles that this node needs, and reports on them to the cluster. The leader also activates bundles here.
//!
//! A node needs the active bundle, those of open tasks, the proposed ones, and the most recent previously active ones, in case of a
//! rollback. The state of the ledger lists them all. [`next`] compares them with the loaded bundles and returns
//! actions, which the driver performs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::versions::{BundleStore, LoadFailure};
use eigenshift_env::json_file::JsonFile;
use eigenshift_ledger::apply::bundles as rules;
use eigenshift_ledger::command::Shadow;
use eigenshift_ledger::{Command, Refusal, State};
use eigenshift_types::{B256, CollectTree, NodeId, NodeSignature, OperatorSet};

use super::attendance::down_members;
use super::clean_up::{CleanUp, References};
use super::load::{Loaded, Loads};
use super::rollback::RollbackView;
use super::shadow::{ShadowVerdict, Shadows};
use super::sources::{add_readings, check_former_lags, obstacle};
use super::trial::{History, reason, rollback_target};
use super::{Bundles, MAX_REASON_CHARS, is_revoked, last_approved, proposed, wanted};
use crate::context::AvsContext;
use crate::context::claims::scope_of;
use crate::peers::approvals::{self, Approval};
use crate::peers::messages;
use crate::rpc::requests::{RequestCode, RequestError};

/// Minimum time between two reports of this node that a bundle waits.
const WAITING_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What a member reports while it compares a loaded bundle with the active one.
const IN_SHADOW_RUN: &str = "its shadow run has not finished";

/// This node's bundle state that is not in the ledger.
struct LocalState {
    node: NodeId,
    leads: bool,
    /// Whether this node's state is up to date. A stale state may not list the bundles that are needed now.
    caught_up: bool,
    loaded: BTreeSet<B256>,
    loading: BTreeSet<B256>,
    /// Bundles that this node will never run, with the reason.
    refused: BTreeMap<B256, String>,
    /// Bundles that wait for this node's operator, and loaded ones that must not become active, with the reason.
    waiting: BTreeMap<B256, String>,
    /// Proposed bundles that are in a shadow run: they run alongside the active bundle, and their responses are compared.
    in_shadow_run: BTreeSet<B256>,
    /// Verdicts of the shadow runs that have finished.
    verdicts: BTreeMap<B256, ShadowVerdict>,
    /// See [`History::rolled_back`].
    rolled_back: BTreeSet<B256>,
    rollback: RollbackView,
}

impl LocalState {
    /// Whether a bundle is refused or waiting on this node.
    fn will_not_load(&self, digest: &B256) -> bool {
        self.refused.contains_key(digest) || self.waiting.contains_key(digest)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Action {
    Load(B256),
    /// Start a shadow run of a loaded bundle.
    Shadow(B256, Shadow),
    Drop(B256),
    ReportReady(B256),
    ReportWaiting(B256, String),
    ReportRefused(B256, String),
    Activate(B256),
    /// Transfer leadership to a member that has loaded a bundle that this leader lacks.
    TransferLeadership(NodeId),
    /// Propose an operator set to the ledger. The ledger has none before the first task, and needs one to weigh the members' reports.
    ProposeOperatorSet,
}

/// Returns the actions that this node must perform now.
fn next(state: &State, local: &LocalState) -> Vec<Action> {
    let wanted = wanted(state);
    let is_known =
        |digest: &B256| local.loaded.contains(digest) || local.loading.contains(digest) || local.will_not_load(digest);
    let missing = wanted.iter().filter(|digest| !is_known(digest));
    let mut actions: Vec<Action> = missing.map(|digest| Action::Load(*digest)).collect();
    actions.extend(reports(state, local));
    actions.extend(leaders_action(state, local));
    let unwanted = local.loaded.iter().filter(|digest| local.caught_up && !wanted.contains(digest));
    actions.extend(unwanted.map(|digest| Action::Drop(*digest)));
    actions
}

/// Returns the readiness reports that this member must still propose, and the shadow runs that it must start before it can report.
fn reports(state: &State, local: &LocalState) -> Vec<Action> {
    if !state.members.contains_key(&local.node) {
        return Vec::new();
    }
    // Reports from an earlier shadow run do not count: each run starts from scratch.
    let shadow_proposals =
        state.proposals.iter().filter_map(|(digest, proposal)| Some((digest, proposal.publication.shadow?)));
    let can_start = |digest: &B256| {
        local.loaded.contains(digest) && !local.in_shadow_run.contains(digest) && !is_revoked(state, *digest)
    };
    let shadows =
        shadow_proposals.filter(|(digest, _)| can_start(digest)).map(|(digest, terms)| Action::Shadow(*digest, terms));
    // A node that loads the active bundle late still reports it, because leadership is transferred only to members that have it.
    let active = state.bundle_reports.contains_key(&state.bundle).then_some((&state.bundle, None));
    let proposed = state.proposals.iter().map(|(digest, proposal)| (digest, proposal.publication.shadow));
    let due = proposed.chain(active).filter_map(|(digest, shadow)| report(state, local, *digest, shadow.is_some()));
    shadows.chain(due).collect()
}

/// Returns the report on one bundle that the ledger lacks.
fn report(state: &State, local: &LocalState, digest: B256, has_shadow: bool) -> Option<Action> {
    let reports = state.bundle_reports.get(&digest);
    let has_reported_ready = reports.is_some_and(|reports| reports.ready.contains(&local.node));
    let has_reported = has_reported_ready || reports.is_some_and(|reports| reports.refused.contains_key(&local.node));
    let refuse = |why: &str| (!has_reported).then(|| Action::ReportRefused(digest, why.to_owned()));
    let wait = |why: &str| {
        let why: String = why.chars().take(MAX_REASON_CHARS).collect();
        let is_new = reports.and_then(|reports| reports.waiting.get(&local.node)) != Some(&why);
        (local.caught_up && is_new).then_some(Action::ReportWaiting(digest, why))
    };
    if let Some(why) = local.refused.get(&digest) {
        return refuse(why);
    }
    if let Some(why) = local.waiting.get(&digest) {
        return wait(why);
    }
    if !local.loaded.contains(&digest) {
        return None;
    }
    match (has_shadow, local.verdicts.get(&digest)) {
        (true, None) if has_reported => None,
        (true, None) => wait(IN_SHADOW_RUN),
        (true, Some(ShadowVerdict::Failed(why))) => refuse(why),
        (false, _) | (true, Some(ShadowVerdict::Passed)) => {
            (!has_reported_ready).then_some(Action::ReportReady(digest))
        }
    }
}

/// The leader's next action: activate another bundle, or transfer leadership. A leader that has not loaded the active bundle cannot create
/// tasks.
fn leaders_action(state: &State, local: &LocalState) -> Option<Action> {
    if !local.leads {
        return None;
    }
    // Voters approve an activation based on the current on-chain stakes. The stakes in the ledger only determine when the leader asks for
    // approval.
    let Some(set) = rules::known_set(state) else {
        return (!state.proposals.is_empty()).then_some(Action::ProposeOperatorSet);
    };
    // The ledger still counts reports from an earlier shadow run as ready, so this node waits for its own verdict in the current run.
    let awaits_shadow_verdict = |digest: &B256| {
        let has_shadow = state.proposals.get(digest).is_some_and(|proposal| proposal.publication.shadow.is_some());
        has_shadow && local.loaded.contains(digest) && local.verdicts.get(digest) != Some(&ShadowVerdict::Passed)
    };
    let is_held = |digest: &B256| local.loaded.contains(digest) && local.waiting.contains_key(digest);
    let is_candidate =
        |digest: &B256| !awaits_shadow_verdict(digest) && !is_held(digest) && !is_revoked(state, *digest);
    let candidates = || proposed(state).into_iter().filter(is_candidate);
    let ready = candidates().find(|digest| rules::is_ready(state, *digest, set));
    // Whether this node has reported the bundle as ready but is reloading it, for example after a restart. If so, it waits instead of
    // transferring leadership.
    let is_reloading = |digest: &B256| {
        let has_reported_ready =
            state.bundle_reports.get(digest).is_some_and(|reports| reports.ready.contains(&local.node));
        has_reported_ready && !local.loaded.contains(digest) && !local.will_not_load(digest)
    };
    if ready.as_ref().is_some_and(is_reloading) {
        return None;
    }
    // Prefer a proposed bundle to a rollback: it may contain the fix. `rollback_target` scans all retained tasks, so it runs last.
    let fails = || !state.former_bundles.is_empty() && local.rollback.objection(state, set).is_none();
    let is_allowed = |target: &B256| local.rollback.objection_to(state, *target).is_none();
    let roll_back = || fails().then(|| rollback_target(state, &local.rolled_back)).flatten().filter(is_allowed);
    // This comes last: the voters may still reach a member that is marked as down, and their objection must not block a rollback.
    let ready_without_down_members = || {
        let down = state.members.iter().filter(|(node, member)| member.down && **node != local.node);
        let down: BTreeSet<NodeId> = down.map(|(node, _)| *node).collect_tree();
        candidates().find(|digest| local.loaded.contains(digest) && rules::is_ready_without(state, *digest, set, &down))
    };
    match ready.or_else(roll_back).or_else(ready_without_down_members) {
        Some(digest) if local.loaded.contains(&digest) => Some(Action::Activate(digest)),
        Some(digest) => find_voter_with_bundle(state, local, digest).map(Action::TransferLeadership),
        None if local.loaded.contains(&state.bundle) => None,
        None => find_voter_with_bundle(state, local, state.bundle).map(Action::TransferLeadership),
    }
}

/// Returns the reason why a voter rejects a bundle that the ledger would accept. `has_passed` is whether the bundle passed its shadow run
/// on this node. For `was_rolled_back`, see [`History::rolled_back`].
fn objection(
    state: &State,
    digest: B256,
    voter: NodeId,
    has_passed: bool,
    was_rolled_back: bool,
) -> Option<&'static str> {
    if is_revoked(state, digest) {
        return Some("its signers no longer satisfy the publishers and the threshold in the cluster settings");
    }
    let Some(proposal) = state.proposals.get(&digest) else {
        return was_rolled_back.then_some("the cluster has rolled it back, and only its publisher can restore it");
    };
    // The ledger keeps this voter's report from an earlier shadow run.
    let counts_as_ready = state.bundle_reports.get(&digest).is_some_and(|reports| reports.ready.contains(&voter));
    (proposal.publication.shadow.is_some() && counts_as_ready && !has_passed)
        .then_some("it has not passed this shadow run here")
}

/// A healthy voter that has reported a bundle as ready.
fn find_voter_with_bundle(state: &State, local: &LocalState, digest: B256) -> Option<NodeId> {
    let ready = &state.bundle_reports.get(&digest)?.ready;
    ready
        .iter()
        .filter(|node| **node != local.node && state.voters.contains(node))
        .find(|node| state.is_healthy(**node))
        .copied()
}

struct Driver {
    ctx: Arc<AvsContext>,
    bundles: Arc<Bundles>,
    store: Arc<dyn BundleStore>,
    loads: Loads,
    refused: BTreeMap<B256, String>,
    clean_up: CleanUp,
    /// The marker values at the last clean-up.
    cleaned_at: Option<CleanUpMarker>,
    /// The activation count at the last audit trail entry.
    audited: Option<u64>,
    /// The earliest time for the next report that a bundle waits (monotonic).
    next_waiting_report: Duration,
}

/// Bundles become unneeded only when one of these changes.
#[derive(PartialEq, Eq)]
struct CleanUpMarker {
    activations: u64,
    proposed: Vec<B256>,
    /// Index up to which the log has been purged.
    purged: Option<u64>,
}

/// The signed bundles that the operator had configured before this start.
pub(crate) async fn configured_earlier(file: &JsonFile) -> BTreeSet<B256> {
    file.read::<History>().await.unwrap_or_default().configured
}

/// Runs until the AVS stops. Native logic has no bundles.
pub(crate) async fn run(bundles: Arc<Bundles>, file: JsonFile) {
    let Some(store) = bundles.store.clone() else { return };
    let ctx = Arc::clone(&bundles.ctx);
    let mut driver = Driver {
        ctx: Arc::clone(&ctx),
        bundles,
        store,
        loads: Loads::new(),
        refused: BTreeMap::new(),
        clean_up: CleanUp::default(),
        cleaned_at: None,
        audited: None,
        next_waiting_report: Duration::ZERO,
    };
    let mut history: History = file.read().await.unwrap_or_default();
    ctx.trial.rolled_back.lock().clone_from(&history.rolled_back);
    driver.bundles.readings.lock().clone_from(&history.readings);
    let mut changes = ctx.ledger.changes();
    // Watch leadership, too. A majority confirms a new leader only after the leader's first entry is applied, and the
    // ledger may not change after that for a long time.
    let mut leadership = ctx.group.leadership();
    let mut backoff = ctx.timeouts.backoff();
    // Do not unload or delete bundles until this node has caught up with the log.
    let mut caught_up = false;
    let mut recorded_activations = None;
    loop {
        caught_up = caught_up || ctx.catch_up().await;
        changes.borrow_and_update();
        leadership.borrow_and_update();
        let activations = ctx.ledger.read(|state| state.cluster.as_ref().map(|_| state.activations));
        if caught_up && activations > recorded_activations {
            recorded_activations = activations;
            update_history(&driver.bundles, &mut history, &file).await;
        }
        let all_done = driver.perform_actions(caught_up).await;
        if caught_up {
            driver.audit_active();
            driver.clean_up().await;
        }
        if all_done {
            backoff.reset();
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            changed = leadership.changed() => if changed.is_err() { return },
            Some((digest, loaded)) = driver.loads.next() => {
                driver.loaded(digest, loaded);
                // A bundle may load only after its activation, and the history needs its lags.
                recorded_activations = None;
            }
            () = ctx.env.clock.sleep(backoff.next_delay()), if !all_done => {}
        }
    }
}

/// Adds the active bundle to this node's history.
async fn update_history(bundles: &Bundles, history: &mut History, file: &JsonFile) {
    let ctx = &bundles.ctx;
    let before = history.clone();
    ctx.ledger.read(|state| {
        history.update(state);
        history.configured.extend(bundles.configured);
        history.configured.retain(|digest| state.publications.contains_key(digest));
    });
    ctx.trial.rolled_back.lock().clone_from(&history.rolled_back);
    add_readings(bundles, &mut history.readings).await;
    bundles.readings.lock().clone_from(&history.readings);
    if *history != before
        && let Err(why) = file.write(history).await
    {
        tracing::warn!("cannot persist the plugin's version history: {why}");
    }
}

impl Driver {
    /// Writes the active bundle, and why it is active, to the diagnostic log and the audit trail, at startup and after each activation.
    fn audit_active(&mut self) {
        let ledger = &self.ctx.ledger;
        let activations = ledger.read(|state| state.activations);
        if self.audited.replace(activations) != Some(activations) {
            let known = self.bundles.failure.lock().take();
            let (active, why) = ledger.read(|state| (state.bundle, reason(state, known.as_deref())));
            tracing::info!(target: "eigenshift::audit", event = "bundle-active", bundle = %active, why);
            tracing::info!(bundle = %active, "this version of the plugin is active: {why}");
            *self.bundles.reason.lock() = Some(why);
        }
        ledger.read(|state| self.bundles.record_failure(state));
    }

    /// Performs the actions from [`next`]. Returns whether all succeeded.
    async fn perform_actions(&mut self, caught_up: bool) -> bool {
        let waiting = self.forget_unwanted();
        let ctx = &self.ctx;
        ctx.ledger.read(|state| self.bundles.shadows.retain(state));
        let local = LocalState {
            node: ctx.identity.node,
            leads: ctx.leads(),
            caught_up,
            loaded: ctx.versions().digests().into_iter().collect_tree(),
            loading: self.loads.digests().clone(),
            refused: self.refused.clone(),
            waiting,
            in_shadow_run: self.bundles.shadows.digests(),
            verdicts: self.bundles.shadows.verdicts(),
            rolled_back: ctx.trial.rolled_back.lock().clone(),
            rollback: ctx.ledger.read(|state| RollbackView::of(ctx, state)),
        };
        let (actions, active) = ctx.ledger.read(|state| (next(state, &local), state.bundle));
        debug_assert!(!actions.contains(&Action::Drop(active)), "the active bundle is dropped");
        let mut all_done = true;
        for action in actions {
            all_done &= match action {
                Action::Load(digest) => {
                    self.loads.start(&self.bundles, &self.store, digest);
                    true
                }
                Action::Shadow(digest, terms) => {
                    start_shadow(ctx, self.store.as_ref(), &self.bundles.shadows, digest, terms).await
                }
                Action::Drop(digest) => {
                    ctx.versions().remove(digest);
                    tracing::info!(bundle = %digest, "bundle dropped: no open task runs it");
                    true
                }
                Action::ReportReady(digest) => {
                    propose_and_count(ctx, Command::BundleReady { digest }, Counter::BundleReady).await
                }
                Action::ReportWaiting(..) if ctx.now() < self.next_waiting_report => false,
                Action::ReportWaiting(digest, why) => {
                    self.next_waiting_report = ctx.now() + WAITING_REPORT_INTERVAL;
                    propose_and_count(ctx, Command::BundleWaiting { digest, why }, Counter::BundleWaiting).await
                }
                Action::ReportRefused(digest, why) => {
                    propose_and_count(ctx, Command::BundleRefused { digest, why }, Counter::BundleRefused).await
                }
                Action::Activate(digest) => activate(&self.bundles, digest).await,
                Action::TransferLeadership(node) => transfer_leadership(ctx, node).await,
                Action::ProposeOperatorSet => propose_operator_set(ctx).await,
            };
        }
        all_done
    }

    /// Drops refusals and waits that are obsolete. Returns the bundles that still wait, with the reasons.
    fn forget_unwanted(&mut self) -> BTreeMap<B256, String> {
        let bundles = &self.bundles;
        let wanted = self.ctx.ledger.read(wanted);
        self.refused.retain(|digest, _| wanted.contains(digest));
        // This runs after each change of the ledger, so only the signatures of waiting bundles are hashed.
        let is_waiting = |digest: &B256| bundles.waiting.lock().get(*digest).is_some();
        let signatures: BTreeMap<B256, _> =
            wanted.into_iter().filter(is_waiting).map(|digest| (digest, bundles.signature_hash(digest))).collect_tree();
        let before = last_approved(bundles, self.store.as_ref());
        let held = |digest: B256| Some((digest, obstacle(bundles, digest)?.to_string()));
        let held: BTreeMap<B256, String> = self.ctx.ledger.read(proposed).into_iter().filter_map(held).collect_tree();
        let mut waiting = bundles.waiting.lock();
        waiting.retain(&signatures, before);
        waiting.hold(held);
        waiting.collect(|wait| Some(wait.reason()))
    }

    fn loaded(&mut self, digest: B256, loaded: Loaded) {
        match loaded {
            Loaded::Admitted(version) => {
                version.install();
                // Wake the tasks that wait for the bundle.
                self.ctx.ledger.notify_watchers();
            }
            Loaded::Refused(why) => drop(self.refused.insert(digest, why)),
            Loaded::Waiting(attempt, wait) => self.bundles.waiting.lock().insert(digest, attempt, wait),
            Loaded::NotWanted => {}
        }
    }

    /// Deletes unreferenced bundles from disk. After a failure, retries when the ledger next changes.
    async fn clean_up(&mut self) {
        let purged = self.ctx.group.health().purged;
        let due = self.ctx.ledger.read(|state| {
            let now = CleanUpMarker { activations: state.activations, proposed: proposed(state), purged };
            (self.cleaned_at.as_ref() != Some(&now)).then(|| (now, References::of(state)))
        });
        let Some((now, references)) = due else { return };
        let deleting = async {
            let mut on_disk = self.store.kept().await?;
            // Keep the bundle that the AVS started with: the permissions of new bundles may be compared with its permissions.
            // Keep the newest release too: a recovery from a captured ledger starts with it.
            let newest = self.ctx.authority.pins().record().ok().and_then(|record| record.newest_release);
            on_disk.retain(|digest| {
                *digest != self.bundles.started_with && newest.as_ref().is_none_or(|(newest, _)| newest != digest)
            });
            for digest in self.clean_up.deletable(&on_disk, &references, purged) {
                self.store.remove(digest).await?;
                tracing::info!(bundle = %digest, "bundle deleted: nothing refers to it");
            }
            Ok::<(), LoadFailure>(())
        };
        match deleting.await {
            Ok(()) => self.cleaned_at = Some(now),
            Err(error) => {
                self.ctx.counters().add(Counter::BundleCollection, "failed");
                tracing::warn!("old bundles were not deleted: {error}");
            }
        }
    }
}

/// Starts the shadow run of a loaded bundle. Returns whether it started.
async fn start_shadow(
    ctx: &AvsContext,
    store: &dyn BundleStore,
    shadows: &Shadows,
    digest: B256,
    terms: Shadow,
) -> bool {
    match store.load_shadow(digest, true).await {
        Ok(logic) => {
            tracing::info!(bundle = %digest, tasks = terms.tasks, "started the bundle's shadow run");
            ctx.ledger.read(|state| shadows.start(digest, logic, terms, state));
            true
        }
        Err(why) => {
            ctx.counters().add(Counter::Shadow, "not-loaded");
            tracing::warn!(bundle = %digest, "cannot start the bundle's shadow run yet: {why}");
            false
        }
    }
}

/// Proposes a command. Returns whether the ledger accepted it.
async fn propose_and_count(ctx: &AvsContext, command: Command, event: Counter) -> bool {
    match ctx.ledger.propose(&command).await {
        Ok(_) => {
            ctx.counters().add(event, "logged");
            true
        }
        Err(error) => {
            ctx.counters().add(event, "not-logged");
            tracing::debug!("{} not committed yet: {error}", event.name());
            false
        }
    }
}

/// Activates a bundle if the voters agree.
async fn activate(bundles: &Bundles, digest: B256) -> bool {
    let ctx = &bundles.ctx;
    let own_approval = approve(bundles, digest);
    match approvals::collect::<messages::ApproveActivation, _>(ctx, &digest, own_approval).await {
        Ok(approvals) => {
            tracing::info!(bundle = %digest, "activating the bundle");
            propose_and_count(ctx, Command::Activate { digest, approvals }, Counter::BundleActivation).await
        }
        Err(error) => {
            ctx.counters().add(Counter::BundleActivation, "not-approved");
            tracing::debug!(bundle = %digest, "bundle not active yet: {error}");
            false
        }
    }
}

/// Runs at a voter: approves a bundle's activation, based on the stakes at this node's chain head, and on which members reply to it.
pub(crate) async fn approve(bundles: &Bundles, digest: B256) -> Result<NodeSignature, RequestError> {
    let Bundles { ctx, shadows, .. } = bundles;
    // The ledger may still count a report from before the active bundle was loaded here, or from an earlier proposal.
    if let Some(why) = obstacle(bundles, digest) {
        return Err(RequestCode::NotApproved.error(why));
    }
    check_former_lags(bundles, digest).await?;
    let set = operator_set(ctx).await.map_err(RequestError::not_now)?;
    let down = down_members(ctx, digest, &set).await;
    let has_passed = shadows.verdicts().get(&digest) == Some(&ShadowVerdict::Passed);
    let was_rolled_back = ctx.trial.rolled_back.lock().contains(&digest);
    let checked = ctx.ledger.read(|state| {
        rules::check_activation_without(state, digest, &set, &down)?;
        if let Some(why) = objection(state, digest, ctx.identity.node, has_passed, was_rolled_back) {
            return Err(Refusal::InvalidBundle { why });
        }
        let rollback = RollbackView::of(ctx, state);
        if !state.proposals.contains_key(&digest)
            && let Some(why) = rollback.objection(state, &set).or_else(|| rollback.objection_to(state, digest))
        {
            return Err(Refusal::InvalidBundle { why });
        }
        bundles.record_failure(state);
        Ok(messages::ApproveActivation::claim(&digest, state))
    });
    let claim = checked.map_err(|refusal: Refusal| RequestError::new(refusal.code(), &refusal))?;
    Ok(approvals::sign(ctx, claim))
}

/// Why the current operator set could not be read.
#[derive(Debug, thiserror::Error)]
enum OperatorSetError {
    #[error("the ledger has no settings yet")]
    NoSettings,
    #[error(transparent)]
    Chain(#[from] eigenshift_chain::Error),
}

/// Reads the operator set at the head of the chain.
async fn operator_set(ctx: &AvsContext) -> Result<Arc<OperatorSet>, OperatorSetError> {
    let settings = ctx.ledger.read(|state| state.settings.clone()).ok_or(OperatorSetError::NoSettings)?;
    Ok(ctx.reads.operator_sets.newest(&scope_of(&settings)).await?)
}

async fn propose_operator_set(ctx: &AvsContext) -> bool {
    match operator_set(ctx).await {
        Ok(set) => {
            propose_and_count(ctx, Command::OperatorSet(Box::new(set.as_ref().clone())), Counter::OperatorSet).await
        }
        Err(error) => {
            ctx.counters().add(Counter::OperatorSet, "not-read");
            tracing::debug!("operator set not read yet: {error}");
            false
        }
    }
}

async fn transfer_leadership(ctx: &AvsContext, to: NodeId) -> bool {
    match ctx.group.transfer_leadership(to).await {
        Ok(()) => {
            ctx.counters().add(Counter::BundleHandOver, "completed");
            true
        }
        Err(error) => {
            ctx.counters().add(Counter::BundleHandOver, "failed");
            tracing::debug!("this node still leads without the active bundle: {error}");
            false
        }
    }
}

#[cfg(test)]
mod tests;
