//! Changes a cluster's settings, and raises its ledger version (the version of the Raft state machine's rules).
//!
//! Each operator approves at most one proposal; the proposer is simply the first to approve. Members exchange a [`SettingsApproval`]: their
//! release, the proposal that they approve, and their signature. Any approving member commits the change once it has signatures from a
//! majority of voters, so the proposer need not stay online.
//!
//! While the ledger is too old to run, every node approves the next version, whatever its operator has proposed or withdrawn, and without
//! a cooldown or a margin of stake: nothing is answered meanwhile. It goes one version at a time, because voters of 0.6 approve no jump.
//!
//! # Layout
//! - this file: the members' approvals, and the driver that acts on them.
//! - `rules`: which changes a node approves.
//! - `keys`: settings as text.
//! - `terms`: the settings that a node pins, and its operator's consent to weaker ones.

mod keys;
mod rules;
pub(crate) mod terms;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::control::OperatorControl;
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::settings::LEDGER_VERSIONS;
use eigenshift_ledger::{Command, Member, Settings, State, majority};
use eigenshift_types::{B256, ClusterId, CollectTree, NodeId, QuorumRecord};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::context::claims::scope_of;

pub use eigenshift_engine_authority::contract::ContractTerms;
pub use eigenshift_engine_authority::pins::TermsError;
pub use eigenshift_engine_authority::terms::Terms;
use eigenshift_engine_reads::operator_sets::missing_stake;

use crate::context::AvsContext;
pub use crate::peers::bodies::SettingsApproval;
use eigenshift_env::json_file::JsonFile;

pub use crate::context::claims::terms_of;
use crate::peers::sample::sample;
use crate::peers::{self, approvals, messages};
use crate::status::ProposedSettings;
use keys::differences;
pub use keys::{deadline_key, keys, threshold_key};
use rules::UpgradeBlocker;
pub use rules::{Proposal, SettingsError, deadline_problem};

/// Default cooldown: after a settings change, a node does not sign another change for this long.
pub const DEFAULT_COOLDOWN: Duration = Duration::from_secs(600);

/// How often a node resends its approval while a proposal is open.
const RESEND_INTERVAL: Duration = Duration::from_secs(10);
/// Timeout for a member's reply. A member whose replies to pings come in time must be able to approve.
const REPLY_TIMEOUT: Duration = messages::PING_TIMEOUT;
/// Minimum time between two rounds of exchanging approvals, so that one member cannot keep the others busy.
const MIN_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of log and audit trail lines that one member can cause between two settings changes.
const MAX_LOG_LINES: u32 = 32;

/// The state that this node persists.
#[derive(Clone, Default, Serialize, Deserialize)]
struct PersistedState {
    /// The cluster that this state belongs to. Needed because the operator may reuse the directory for another cluster.
    cluster: ClusterId,
    approves: Option<Proposal>,
    /// The latest revision whose cooldown has elapsed. A node restart also restarts the cooldown, so a clock change cannot shorten it.
    settled: u64,
    /// The revision for which the operator withdrew its approval. The node does not automatically approve a ledger upgrade that has this
    /// revision number.
    declined: u64,
}

#[derive(Default)]
struct BallotState {
    own: PersistedState,
    /// The latest approval of each member, including this node. The signatures have been verified.
    by_member: BTreeMap<NodeId, SettingsApproval>,
    log_line_counts: BTreeMap<NodeId, u32>,
    /// The latest revision, and when this process first saw it (monotonic).
    latest_revision_seen: (u64, Duration),
    /// Why this node does not approve a proposed upgrade automatically.
    upgrade_blocker: Option<String>,
    /// How often [`Ballot::survey_sample`] has run.
    samples: usize,
}

/// Tracks the members' approvals of settings changes.
pub(crate) struct Ballot {
    ctx: Arc<AvsContext>,
    operator: OperatorControl,
    file: tokio::sync::Mutex<JsonFile>,
    cooldown: Duration,
    /// Never read the ledger while holding this lock.
    known: Mutex<BallotState>,
    updated: Notify,
}

fn claim(proposal: &Proposal) -> Claim<'static> {
    Claim::settings_with(&proposal.settings, proposal.deadline_ms, proposal.publisher_threshold, proposal.revision)
}

/// The cluster's current settings, including the deadline and the publisher threshold.
fn current_settings(state: &State, settings: &Settings) -> Proposal {
    Proposal {
        revision: state.settings_revision,
        settings: settings.clone(),
        deadline_ms: Some(state.queue.deadline_ms),
        publisher_threshold: Some(state.publisher_threshold.unwrap_or(1)),
    }
}

/// The next version, if the ledger is too old to run.
fn required_raise(state: &State) -> Option<Proposal> {
    let now = state.settings.as_ref().filter(|now| !now.rules().is_runnable())?;
    Some(Proposal::new(state.settings_revision + 1, Settings { ledger_version: now.ledger_version + 1, ..now.clone() }))
}

impl Ballot {
    pub async fn open(ctx: Arc<AvsContext>, operator: OperatorControl, file: JsonFile, cooldown: Duration) -> Self {
        let cluster = ctx.identity.cluster;
        let own = file.read::<PersistedState>().await.filter(|own| own.cluster == cluster);
        let known = BallotState {
            own: own.unwrap_or(PersistedState { cluster, ..PersistedState::default() }),
            ..BallotState::default()
        };
        Self { ctx, operator, file: file.into(), cooldown, known: known.into(), updated: Notify::new() }
    }

    async fn store(&self, change: impl FnOnce(&mut PersistedState) + Send) -> Result<(), SettingsError> {
        let file = self.file.lock().await;
        let mut own = self.known.lock().own.clone();
        change(&mut own);
        file.write(&own).await.map_err(|error| SettingsError::NotNow(error.to_string()))?;
        self.known.lock().own = own;
        Ok(())
    }

    /// How much longer this node refuses to sign settings.
    fn cooldown_left(&self, revision: u64) -> Duration {
        let mut known = self.known.lock();
        let now = self.ctx.now();
        if revision <= known.own.settled {
            return Duration::ZERO;
        }
        if revision > known.latest_revision_seen.0 {
            known.latest_revision_seen = (revision, now);
        }
        self.cooldown.saturating_sub(now.saturating_sub(known.latest_revision_seen.1))
    }

    pub fn approval(&self) -> SettingsApproval {
        let raise = self.ctx.ledger.read(required_raise);
        let is_raise = raise.is_some();
        let own = self.known.lock().own.approves.clone();
        let approves = raise.or(own.filter(|proposal| self.ctx.ledger.read(|state| proposal.check(state).is_ok())));
        let signable =
            approves.as_ref().filter(|proposal| is_raise || self.cooldown_left(proposal.revision - 1).is_zero());
        let signature = signable.map(|proposal| approvals::sign(&self.ctx, claim(proposal)));
        SettingsApproval { release: env!("CARGO_PKG_VERSION").to_owned(), ledger: LEDGER_VERSIONS, approves, signature }
    }

    /// Records the approval that another member sent. Returns `None` if it was invalid or the sender is not a member.
    pub fn receive(&self, from: NodeId, approval: Option<SettingsApproval>) -> Option<()> {
        let mut approval = approval?;
        approval.release = approval.release.chars().filter(char::is_ascii_graphic).take(32).collect();
        let key = self.ctx.ledger.read(|state| state.members.get(&from).map(|member| *member.key()))?;
        let identity = self.ctx.identity;
        let signed =
            approval.approves.as_ref().map(|proposal| claim(proposal).approval(identity.cluster, identity.epoch));
        approval.signature.take_if(|signature| !signed.is_some_and(|signed| key.verifies(&signed, signature)));
        self.record(from, approval);
        Some(())
    }

    fn record(&self, node: NodeId, approval: SettingsApproval) {
        let (before, should_log) = self.ctx.ledger.read(|state| {
            let mut known = self.known.lock();
            if !known.by_member.contains_key(&node) {
                known.by_member.retain(|node, _| state.members.contains_key(node));
            }
            let before = known.by_member.insert(node, approval.clone());
            let log_line_counts = known.log_line_counts.entry(node).or_default();
            *log_line_counts = log_line_counts.saturating_add(u32::from(before.as_ref() != Some(&approval)));
            (before, *log_line_counts <= MAX_LOG_LINES)
        });
        if before.as_ref() != Some(&approval) {
            self.updated.notify_one();
        }
        let (release, approves) = before.map(|before| (before.release, before.approves)).unwrap_or_default();
        if should_log && release != approval.release {
            tracing::info!(target: "eigenshift::audit", event = "member-release", node = node.0, release = approval.release);
        }
        if let Some(proposal) = approval.approves.filter(|proposal| should_log && approves.as_ref() != Some(proposal))
            && let Ok(now) = self.ctx.ledger.read(|state| proposal.check(state).map(|now| current_settings(state, now)))
        {
            let digest = proposal.digest();
            let changes = differences(&now, &proposal).join("; ");
            tracing::info!(target: "eigenshift::audit", event = "settings-approval", node = node.0, %digest, changes);
            tracing::info!(
                "node {node} approves a settings change ({changes}): `eigenshift cluster settings` shows more"
            );
        }
    }

    /// Exchanges approvals with all members, which takes up to two seconds. Returns the ids of this node and of the members that replied.
    pub async fn survey(&self) -> BTreeSet<NodeId> {
        let members: Vec<NodeId> = self.ctx.ledger.read(|state| state.members.keys().copied().collect());
        self.exchange(members).await
    }

    /// Exchanges approvals with the voters, whose signatures decide, and with other learners each time.
    pub async fn survey_sample(&self) {
        let round = {
            let mut known = self.known.lock();
            let next = known.samples.wrapping_add(1);
            std::mem::replace(&mut known.samples, next)
        };
        let members = self.ctx.ledger.read(|state| sample(state, self.ctx.identity.node, round));
        self.exchange(members).await;
    }

    async fn exchange(&self, members: Vec<NodeId>) -> BTreeSet<NodeId> {
        let own = self.ctx.identity.node;
        let approval = self.approval();
        let body = Some(approval.clone());
        self.record(own, approval);
        let ask = async |node: NodeId| {
            let reply = peers::ask_within::<messages::Stance>(&self.ctx.group, node, &body, REPLY_TIMEOUT).await;
            self.receive(node, reply.ok()?)?;
            Some(node)
        };
        let others: Vec<NodeId> = members.into_iter().filter(|node| *node != own).collect();
        join_all(others.into_iter().map(ask)).await.into_iter().flatten().chain([own]).collect_tree()
    }

    /// The release that a member last reported.
    pub fn release(&self, node: NodeId) -> Option<String> {
        Some(self.known.lock().by_member.get(&node)?.release.clone())
    }

    /// The proposals that are valid as the next settings, with their approvers.
    pub fn proposed(&self, state: &State) -> Vec<ProposedSettings> {
        let cooldown = self.cooldown_left(state.settings_revision);
        let cooldown = (!cooldown.is_zero() && state.rules().is_runnable())
            .then(|| format!("the cooldown after the last change has {} s left", cooldown.as_secs() + 1));
        let known = self.known.lock();
        let mut all = BTreeMap::new();
        for (node, approval) in known.by_member.iter().filter(|(node, _)| state.members.contains_key(node)) {
            let Some(proposal) = &approval.approves else { continue };
            let Ok(now) = proposal.check(state) else { continue };
            // The differences alone would hide weaker terms that the ledger has already.
            let pins = self.ctx.authority.pins();
            let mut weakenings = pins.weakenings(&terms_of(&proposal.settings));
            weakenings.retain(|_| !pins.disputes(&terms_of(now)).is_empty());
            let weakenings =
                weakenings.into_iter().map(|change| format!("weaker than this operator's terms: {change}"));
            let proposed = all.entry(proposal.digest()).or_insert_with_key(|digest| ProposedSettings {
                digest: *digest,
                changes: differences(&current_settings(state, now), proposal).into_iter().chain(weakenings).collect(),
                approved_by: Vec::new(),
                voters_missing: majority(state.voters.len()),
                waits: known
                    .upgrade_blocker
                    .clone()
                    .filter(|_| proposal.is_upgrade_of(now))
                    .or_else(|| cooldown.clone()),
            });
            proposed.approved_by.push(*node);
            proposed.voters_missing = proposed.voters_missing.saturating_sub(usize::from(state.voters.contains(node)));
        }
        all.into_values().collect()
    }

    /// Approves a proposal on behalf of this node's operator, replacing any earlier approval.
    pub async fn propose(&self, proposal: Proposal) -> Result<B256, SettingsError> {
        // The operator has changed some keys, and copied the others from the ledger. Those must not gain its consent.
        let is_consent = !self.ctx.authority.pins().was_disputed();
        self.support(proposal, is_consent).await
    }

    async fn support(&self, proposal: Proposal, is_consent: bool) -> Result<B256, SettingsError> {
        let AvsContext { ledger, reads, .. } = &*self.ctx;
        let next = &proposal.settings;
        let digest = proposal.digest();
        if ledger.read(|state| proposal.check(state).map(|now| now.quorums != next.quorums))? {
            let set = reads
                .operator_sets
                .newest(&scope_of(next))
                .await
                .map_err(|error| SettingsError::NotNow(error.to_string()))?;
            let missing =
                |state: &State| missing_stake(&set, &next.quorums, state.members.values().map(Member::operator));
            let is_empty = |quorum: &&QuorumRecord| {
                next.quorums.numbers.contains(&quorum.number) && quorum.total_stake.get().is_zero()
            };
            let empty =
                set.quorums.iter().find(is_empty).map(|quorum| format!("quorum {} has no stake", quorum.number));
            if let Some(missing) = empty.or_else(|| ledger.read(missing)) {
                return Err(SettingsError::TooLittleStake(missing));
            }
        }
        self.operator.consent_to(is_consent.then(|| terms_of(next))).await?;
        self.store(|own| own.approves = Some(proposal)).await?;
        self.known.lock().upgrade_blocker = None;
        self.updated.notify_one();
        self.survey().await;
        Ok(digest)
    }

    fn find(&self, is_wanted: impl Fn(&Proposal) -> bool) -> Option<Proposal> {
        self.ctx.ledger.read(|state| {
            let known = self.known.lock();
            let mut all = state.members.keys().filter_map(|node| known.by_member.get(node)?.approves.as_ref());
            all.find(|known| is_wanted(known)).cloned()
        })
    }

    /// Approves another member's proposal, or consents to terms that the cluster has adopted.
    pub async fn approve(&self, digest: B256) -> Result<(), SettingsError> {
        if terms::accept(&self.ctx, &self.operator, digest).await? {
            return Ok(());
        }
        self.survey().await;
        if let Some(active) = self.active().filter(|active| active.was(digest)) {
            return Ok(self.operator.accept(&terms_of(&active.settings), None).await?);
        }
        let proposal = self.find(|proposal| proposal.digest() == digest).ok_or(SettingsError::Unknown(digest))?;
        self.support(proposal, true).await.map(drop)
    }

    /// Withdraws this operator's approval. A malicious or unreachable member can still use the signature until the next change.
    pub async fn withdraw(&self) -> Result<(), SettingsError> {
        let next = self.ctx.ledger.read(|state| state.settings_revision + 1);
        let decline = |own: &mut PersistedState| {
            own.approves = None;
            own.declined = next;
        };
        self.store(decline).await?;
        self.operator.consent_to(None).await?;
        self.survey().await;
        Ok(())
    }

    fn active(&self) -> Option<Proposal> {
        let ledger = &self.ctx.ledger;
        ledger.read(|state| Some(current_settings(state, state.settings.as_ref()?)))
    }

    /// Runs until the AVS stops.
    pub async fn run(self: Arc<Self>) {
        let AvsContext { ledger, env, .. } = &*self.ctx;
        let mut changes = ledger.changes();
        let mut before = self.active();
        loop {
            let active = self.active();
            let mut next_check = None;
            if let Some(active) = &active {
                if let Some(before) = before.replace(active.clone()).filter(|before| before != active) {
                    self.log_change(&before, active);
                }
                next_check = self.act(active).await;
            }
            let revision = active.map(|active| active.revision);
            let replaced = async {
                while ledger.read(|state| state.settings.as_ref().map(|_| state.settings_revision)) == revision {
                    changes.changed().await.ok()?;
                    // Throttle: the ledger changes often, but its settings rarely do.
                    env.clock.sleep(self.ctx.timeouts.tick).await;
                }
                Some(())
            };
            tokio::select! {
                replaced = replaced => if replaced.is_none() { return },
                _ = futures::future::join(self.updated.notified(), env.clock.sleep(MIN_ROUND_INTERVAL)) => {}
                () = env.clock.sleep(next_check.unwrap_or_default()), if next_check.is_some() => {}
            }
        }
    }

    fn log_change(&self, before: &Proposal, active: &Proposal) {
        self.known.lock().log_line_counts.clear();
        let digest = active.as_change_of(before).digest();
        let own = self.known.lock().own.approves.clone();
        if let Some(own) = own.filter(|own| own.revision == before.revision + 1 && !own.is_upgrade_of(&before.settings))
            && !before.settings.rules().is_runnable()
        {
            tracing::info!(target: "eigenshift::audit", event = "settings-proposal-dropped", digest = %own.digest());
            tracing::warn!(
                "the raise of the ledger version has ended this operator's settings proposal: propose it again"
            );
        }
        let changes = differences(before, active).join("; ");
        tracing::info!(target: "eigenshift::audit", event = "settings-active", revision = active.revision, %digest, changes);
        tracing::info!("the cluster settings changed: {changes}");
    }

    /// Advances the open proposals. Returns the delay until the next check, if one is needed without a notification.
    async fn act(&self, active: &Proposal) -> Option<Duration> {
        let cooldown = self.cooldown_left(active.revision);
        let PersistedState { settled, declined, .. } = self.known.lock().own;
        if cooldown.is_zero()
            && settled < active.revision
            && let Err(error) = self.store(|own| own.settled = active.revision).await
        {
            tracing::debug!("cannot persist the end of the settings cooldown: {error}");
        }
        let is_upgrade = |next: &Proposal| next.revision == active.revision + 1 && next.is_upgrade_of(&active.settings);
        if let Some(own) = self.approval().approves {
            self.survey_sample().await;
            self.commit_if_approved(own).await;
        } else if let Some(upgrade) =
            self.find(is_upgrade).filter(|next| cooldown.is_zero() && next.revision != declined)
        {
            let waits = self.approve_upgrade(upgrade).await.err();
            self.known.lock().upgrade_blocker =
                waits.map(|why| format!("this node needs its operator's approval, because {why}"));
        } else {
            return Some(cooldown).filter(|cooldown| !cooldown.is_zero());
        }
        Some(if cooldown.is_zero() { RESEND_INTERVAL } else { cooldown.min(RESEND_INTERVAL) })
    }

    /// Approves the next ledger version, provided that every member that is up supports it. A member that does not support it would halt.
    /// Installing a release counts as the operator's consent.
    async fn approve_upgrade(&self, upgrade: Proposal) -> Result<(), UpgradeBlocker> {
        let replied = self.survey().await.into_iter();
        let supports_version = |approval: &SettingsApproval| approval.ledger.contains(&upgrade.settings.ledger_version);
        let support_by_member = replied
            .map(|node| (node, self.known.lock().by_member.get(&node).is_some_and(supports_version)))
            .collect_tree();
        let set = self.ctx.reads.operator_sets.newest(&scope_of(&upgrade.settings)).await?;
        if let Some(why) = self.ctx.ledger.read(|state| rules::auto_upgrade_blocker(state, &set, &support_by_member)) {
            return Err(why);
        }
        // In the meantime the upgrade may have been withdrawn, or this node's operator may have made another decision.
        let Some(upgrade) = self.find(|known| *known == upgrade) else { return Ok(()) };
        let approve = |own: &mut PersistedState| {
            if own.approves.as_ref().map_or(0, |other| other.revision).max(own.declined) < upgrade.revision {
                own.approves = Some(upgrade);
            }
        };
        self.store(approve).await?;
        self.survey().await;
        Ok(())
    }

    /// Commits a proposal if a majority of voters has signed it.
    async fn commit_if_approved(&self, proposal: Proposal) {
        let voters = self.ctx.ledger.read(|state| state.voters.clone());
        let signature = |voter: &NodeId| {
            let known = self.known.lock();
            let approval =
                known.by_member.get(voter).filter(|approval| approval.approves.as_ref() == Some(&proposal))?;
            Some((*voter, approval.signature?))
        };
        let approvals: Vec<_> = voters.iter().filter_map(signature).collect();
        if approvals.len() < majority(voters.len()) {
            return;
        }
        let settings = Box::new(proposal.settings);
        let revision = proposal.revision;
        let command = match (proposal.deadline_ms, proposal.publisher_threshold) {
            (deadline_ms, Some(publisher_threshold)) => {
                Command::SettingsWithThreshold { settings, deadline_ms, publisher_threshold, revision, approvals }
            }
            (Some(deadline_ms), None) => Command::SettingsWithDeadline { settings, deadline_ms, revision, approvals },
            (None, None) => Command::ClusterSettings { settings, revision, approvals },
        };
        if let Err(error) = self.ctx.ledger.propose(&command).await {
            tracing::debug!("the new settings were not committed, or another member committed them first: {error}");
        }
    }
}
