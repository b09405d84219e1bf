//! Change a cluster's settings, and raise its ledger version.
//!
//! Each operator approves at most one proposal; to propose is to approve first. Members tell each other their [`Stance`]: release, approved
//! proposal, signature. Each approving member logs the change when it has the signatures of more than half of the voters. So the member
//! that proposed it need not stay up.
//!
//! # Layout
//! - this file: what members have said, and the driver that acts on it.
//! - `rules`: which changes a node approves.
//! - `keys`: settings as text.

mod keys;
mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::AskError;
use eigenshift_ledger::command::Claim;
use eigenshift_ledger::settings::LEDGER_VERSIONS;
use eigenshift_ledger::{Command, Member, Settings, State};
use eigenshift_types::{B256, ClusterId, NodeId, NodeSignature, QuorumRecord};
use futures::future::join_all;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::chain::operator_sets::missing_stake;
use crate::context::AvsContext;
use crate::leader::approvals;
use crate::rpc::requests;
use crate::status::ProposedSettings;
use crate::util::json_file::NoteFile;
use keys::differences;
pub use keys::{deadline_key, keys};
pub use rules::{Proposal, SettingsError, deadline_problem};

/// After a change of the settings, a node signs no other one for this long, unless its operator sets another time.
pub const PAUSE: Duration = Duration::from_secs(600);

/// The release of a member that does not know the question for its [`Stance`].
pub const FIRST_RELEASE: &str = "0.1.0";

/// How often a node repeats its stance while a proposal is open.
const REPEAT: Duration = Duration::from_secs(10);
/// How long a member may take to answer. Also the least time between two rounds, so that a member cannot keep the others busy.
const ANSWER: Duration = Duration::from_secs(1);
/// Longer than a stance with 64 publishers.
const MAX_STANCE: usize = 8 * 1024;
/// Lines that one member may cause in log and audit trail between two changes of the settings.
const MOST_LINES: u32 = 32;

/// What a member says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stance {
    pub release: String,
    /// The ledger versions that its release knows.
    pub ledger: RangeInclusive<u32>,
    pub approves: Option<Proposal>,
    /// Over [`Claim::Settings`]. None during the pause after a change.
    pub signature: Option<NodeSignature>,
}

/// What this node keeps on disk.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Own {
    /// The operator may join another cluster with the same directory.
    cluster: ClusterId,
    approves: Option<Proposal>,
    /// The newest revision whose pause is over. A restart during a pause begins the pause anew, so no clock can shorten it.
    settled: u64,
    /// The revision for which the operator has withdrawn. The node approves no upgrade for it without the operator.
    declined: u64,
}

#[derive(Default)]
struct Known {
    own: Own,
    /// The last stance of each member, also of this node. Signatures in it are valid.
    stances: BTreeMap<NodeId, Stance>,
    lines: BTreeMap<NodeId, u32>,
    /// The newest revision, and when this process first saw it (monotonic).
    seen: (u64, Duration),
    /// Why this node does not approve a proposed upgrade without its operator.
    upgrade_waits: Option<String>,
}

/// The members' approvals of other settings.
pub(crate) struct Ballot {
    ctx: Arc<AvsContext>,
    file: tokio::sync::Mutex<NoteFile>,
    pause: Duration,
    /// Never read the ledger while this is locked.
    known: Mutex<Known>,
    news: Notify,
}

fn claim(proposal: &Proposal) -> Claim<'static> {
    Claim::settings(&proposal.settings, proposal.deadline_ms, proposal.revision)
}

/// The cluster's present settings, with the deadline.
fn with_deadline(state: &State, settings: &Settings) -> Proposal {
    Proposal {
        revision: state.settings_revision,
        settings: settings.clone(),
        deadline_ms: Some(state.queue.deadline_ms),
    }
}

impl Ballot {
    pub async fn open(ctx: Arc<AvsContext>, file: NoteFile, pause: Duration) -> Self {
        let cluster = ctx.identity.cluster;
        let own = file.read::<Own>().await.filter(|own| own.cluster == cluster);
        let known = Known { own: own.unwrap_or(Own { cluster, ..Own::default() }), ..Known::default() };
        Self { ctx, file: file.into(), pause, known: known.into(), news: Notify::new() }
    }

    async fn store(&self, change: impl FnOnce(&mut Own) + Send) -> Result<(), SettingsError> {
        let file = self.file.lock().await;
        let mut own = self.known.lock().own.clone();
        change(&mut own);
        file.write(&own).await.map_err(SettingsError::NotNow)?;
        self.known.lock().own = own;
        Ok(())
    }

    /// For how long this node still signs no settings.
    fn pause_left(&self, revision: u64) -> Duration {
        let mut known = self.known.lock();
        let now = self.ctx.now();
        if revision <= known.own.settled {
            return Duration::ZERO;
        }
        if revision > known.seen.0 {
            known.seen = (revision, now);
        }
        self.pause.saturating_sub(now.saturating_sub(known.seen.1))
    }

    pub fn stance(&self) -> Stance {
        let approves = self.known.lock().own.approves.clone();
        let approves = approves.filter(|proposal| self.ctx.ledger.read(|state| proposal.check(state).is_ok()));
        let signable = approves.as_ref().filter(|proposal| self.pause_left(proposal.revision - 1).is_zero());
        let signature = signable.map(|proposal| approvals::sign(&self.ctx, claim(proposal)));
        Stance { release: env!("CARGO_PKG_VERSION").to_owned(), ledger: LEDGER_VERSIONS, approves, signature }
    }

    /// Takes what another member says of itself. Returns none if that is no stance.
    pub fn hear(&self, from: NodeId, body: &[u8]) -> Option<()> {
        let mut stance: Stance = serde_json::from_slice(Some(body).filter(|body| body.len() <= MAX_STANCE)?).ok()?;
        stance.release = stance.release.chars().filter(char::is_ascii_graphic).take(32).collect();
        let key = self.ctx.ledger.read(|state| state.members.get(&from).map(|member| *member.key()))?;
        let identity = self.ctx.identity;
        let signed =
            stance.approves.as_ref().map(|proposal| claim(proposal).approval(identity.cluster, identity.epoch));
        stance.signature.take_if(|signature| !signed.is_some_and(|signed| key.verifies(&signed, signature)));
        self.note(from, stance);
        Some(())
    }

    fn note(&self, node: NodeId, stance: Stance) {
        let (before, is_told) = self.ctx.ledger.read(|state| {
            let mut known = self.known.lock();
            if !known.stances.contains_key(&node) {
                known.stances.retain(|node, _| state.members.contains_key(node));
            }
            let before = known.stances.insert(node, stance.clone());
            let lines = known.lines.entry(node).or_default();
            *lines = lines.saturating_add(u32::from(before.as_ref() != Some(&stance)));
            (before, *lines <= MOST_LINES)
        });
        if before.as_ref() != Some(&stance) {
            self.news.notify_one();
        }
        let (release, approves) = before.map(|before| (before.release, before.approves)).unwrap_or_default();
        if is_told && release != stance.release {
            tracing::info!(target: "eigenshift::audit", event = "member-release", node = node.0, release = stance.release);
        }
        if let Some(proposal) = stance.approves.filter(|proposal| is_told && approves.as_ref() != Some(proposal))
            && let Ok(now) = self.ctx.ledger.read(|state| proposal.check(state).map(|now| with_deadline(state, now)))
        {
            let digest = proposal.digest();
            let changes = differences(&now, &proposal).join("; ");
            tracing::info!(target: "eigenshift::audit", event = "settings-approval", node = node.0, %digest, changes);
            tracing::info!("node {node} approves other settings ({changes}): `eigenshift cluster settings` shows more");
        }
    }

    /// Exchanges stances with all members. Takes up to a second. Returns those that answered, and this node.
    pub async fn survey(&self) -> BTreeSet<NodeId> {
        let own = self.ctx.identity.node;
        let stance = self.stance();
        let body = requests::json(&stance).unwrap_or_default();
        self.note(own, stance);
        let members: Vec<NodeId> = self.ctx.ledger.read(|state| state.members.keys().copied().collect());
        let ask = async |node: NodeId| {
            match self.ctx.group.ask(node, requests::STANCE, body.clone(), ANSWER).await {
                Ok(answer) => self.hear(node, &answer)?,
                Err(AskError::Refused { code, .. }) if code == requests::UNKNOWN => {
                    let release = FIRST_RELEASE.to_owned();
                    self.note(node, Stance { release, ledger: 2..=2, approves: None, signature: None });
                }
                Err(_) => return None,
            }
            Some(node)
        };
        let others: Vec<NodeId> = members.into_iter().filter(|node| *node != own).collect();
        join_all(others.into_iter().map(ask)).await.into_iter().flatten().chain([own]).collect()
    }

    /// The release of a member, as it said last.
    pub fn release(&self, node: NodeId) -> Option<String> {
        Some(self.known.lock().stances.get(&node)?.release.clone())
    }

    /// The proposals that can become the next settings, with who approves them.
    pub fn proposed(&self, state: &State) -> Vec<ProposedSettings> {
        let pause = self.pause_left(state.settings_revision);
        let pause =
            (!pause.is_zero()).then(|| format!("the pause after the last change has {} s left", pause.as_secs() + 1));
        let known = self.known.lock();
        let mut all = BTreeMap::new();
        for (node, stance) in known.stances.iter().filter(|(node, _)| state.members.contains_key(node)) {
            let Some(proposal) = &stance.approves else { continue };
            let Ok(now) = proposal.check(state) else { continue };
            let proposed = all.entry(proposal.digest()).or_insert_with_key(|digest| ProposedSettings {
                digest: *digest,
                changes: differences(&with_deadline(state, now), proposal),
                approved_by: Vec::new(),
                voters_missing: state.voters.len() / 2 + 1,
                waits: known.upgrade_waits.clone().filter(|_| proposal.is_upgrade_of(now)).or_else(|| pause.clone()),
            });
            proposed.approved_by.push(*node);
            proposed.voters_missing = proposed.voters_missing.saturating_sub(usize::from(state.voters.contains(node)));
        }
        all.into_values().collect()
    }

    /// Approves a proposal for this node's operator, in place of an earlier one.
    pub async fn propose(&self, proposal: Proposal) -> Result<B256, SettingsError> {
        let AvsContext { ledger, operator_sets, .. } = &*self.ctx;
        let next = &proposal.settings;
        let digest = proposal.digest();
        if ledger.read(|state| proposal.check(state).map(|now| now.quorums != next.quorums))? {
            let set = operator_sets.newest(next).await.map_err(|error| SettingsError::NotNow(error.to_string()))?;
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
        self.store(|own| own.approves = Some(proposal)).await?;
        self.known.lock().upgrade_waits = None;
        self.news.notify_one();
        self.survey().await;
        Ok(digest)
    }

    fn find(&self, is_wanted: impl Fn(&Proposal) -> bool) -> Option<Proposal> {
        self.ctx.ledger.read(|state| {
            let known = self.known.lock();
            let mut all = state.members.keys().filter_map(|node| known.stances.get(node)?.approves.as_ref());
            all.find(|known| is_wanted(known)).cloned()
        })
    }

    /// Approves the proposal of another member. Does nothing if the cluster has just taken it.
    pub async fn approve(&self, digest: B256) -> Result<(), SettingsError> {
        self.survey().await;
        if self.active().is_some_and(|active| active.was(digest)) {
            return Ok(());
        }
        let proposal = self.find(|proposal| proposal.digest() == digest).ok_or(SettingsError::Unknown(digest))?;
        self.propose(proposal).await.map(drop)
    }

    /// Takes this operator's approval back. A member that lies, or is out of reach, can use its signature until the next change.
    pub async fn withdraw(&self) -> Result<(), SettingsError> {
        let next = self.ctx.ledger.read(|state| state.settings_revision + 1);
        self.store(|own| (own.approves, own.declined) = (None, next)).await?;
        self.survey().await;
        Ok(())
    }

    fn active(&self) -> Option<Proposal> {
        let ledger = &self.ctx.ledger;
        ledger.read(|state| Some(with_deadline(state, state.settings.as_ref()?)))
    }

    /// Runs until the AVS stops.
    pub async fn run(self: Arc<Self>) {
        let AvsContext { ledger, env, .. } = &*self.ctx;
        let mut changes = ledger.changes();
        let mut before = self.active();
        loop {
            let active = self.active();
            let mut next_look = None;
            if let Some(active) = &active {
                if let Some(before) = before.replace(active.clone()).filter(|before| before != active) {
                    self.tell_change(&before, active);
                }
                next_look = self.act(active).await;
            }
            let revision = active.map(|active| active.revision);
            let replaced = async {
                while ledger.read(|state| state.settings.as_ref().map(|_| state.settings_revision)) == revision {
                    changes.changed().await.ok()?;
                    // The ledger changes often, and its settings seldom do.
                    env.clock.sleep(self.ctx.timeouts.tick).await;
                }
                Some(())
            };
            tokio::select! {
                replaced = replaced => if replaced.is_none() { return },
                _ = futures::future::join(self.news.notified(), env.clock.sleep(ANSWER)) => {}
                () = env.clock.sleep(next_look.unwrap_or_default()), if next_look.is_some() => {}
            }
        }
    }

    fn tell_change(&self, before: &Proposal, active: &Proposal) {
        self.known.lock().lines.clear();
        let digest = active.as_change_of(before).digest();
        let changes = differences(before, active).join("; ");
        tracing::info!(target: "eigenshift::audit", event = "settings-active", revision = active.revision, %digest, changes);
        tracing::info!("the cluster has other settings: {changes}");
    }

    /// Does what the open proposals need. Returns when to look again without news.
    async fn act(&self, active: &Proposal) -> Option<Duration> {
        let pause = self.pause_left(active.revision);
        let Own { settled, declined, .. } = self.known.lock().own;
        if pause.is_zero()
            && settled < active.revision
            && let Err(error) = self.store(|own| own.settled = active.revision).await
        {
            tracing::debug!("the end of the pause is not stored: {error}");
        }
        let is_upgrade = |next: &Proposal| next.revision == active.revision + 1 && next.is_upgrade_of(&active.settings);
        if let Some(own) = self.stance().approves {
            self.survey().await;
            self.log(own).await;
        } else if let Some(upgrade) = self.find(is_upgrade).filter(|next| pause.is_zero() && next.revision != declined)
        {
            let waits = self.approve_upgrade(upgrade).await.err();
            self.known.lock().upgrade_waits =
                waits.map(|why| format!("this node waits for its operator, because {why}"));
        } else {
            return Some(pause).filter(|pause| !pause.is_zero());
        }
        Some(if pause.is_zero() { REPEAT } else { pause.min(REPEAT) })
    }

    /// Approves the next ledger version if that stops nobody who is up. To install a release is the operator's consent.
    async fn approve_upgrade(&self, upgrade: Proposal) -> Result<(), String> {
        let answered = self.survey().await.into_iter();
        let knows = |stance: &Stance| stance.ledger.contains(&upgrade.settings.ledger_version);
        let knowing = answered.map(|node| (node, self.known.lock().stances.get(&node).is_some_and(knows))).collect();
        let set = self.ctx.operator_sets.newest(&upgrade.settings).await.map_err(|error| error.to_string())?;
        if let Some(why) = self.ctx.ledger.read(|state| rules::upgrade_obstacle(state, &set, &knowing)) {
            return Err(why);
        }
        // Meanwhile the upgrade may have been withdrawn, or this node's operator may have decided otherwise.
        let Some(upgrade) = self.find(|known| *known == upgrade) else { return Ok(()) };
        let approve = |own: &mut Own| {
            if own.approves.as_ref().map_or(0, |other| other.revision).max(own.declined) < upgrade.revision {
                own.approves = Some(upgrade);
            }
        };
        self.store(approve).await.map_err(|error| error.to_string())?;
        self.survey().await;
        Ok(())
    }

    /// Logs a proposal if more than half of the voters have signed it.
    async fn log(&self, proposal: Proposal) {
        let voters = self.ctx.ledger.read(|state| state.voters.clone());
        let signature = |voter: &NodeId| {
            let known = self.known.lock();
            let stance = known.stances.get(voter).filter(|stance| stance.approves.as_ref() == Some(&proposal))?;
            Some((*voter, stance.signature?))
        };
        let approvals: Vec<_> = voters.iter().filter_map(signature).collect();
        if approvals.len() * 2 <= voters.len() {
            return;
        }
        let settings = Box::new(proposal.settings);
        let revision = proposal.revision;
        let command = match proposal.deadline_ms {
            Some(deadline_ms) => Command::SettingsWithDeadline { settings, deadline_ms, revision, approvals },
            None => Command::ClusterSettings { settings, revision, approvals },
        };
        if let Err(error) = self.ctx.ledger.propose(&command).await {
            tracing::debug!("the new settings are not logged, or another member was faster: {error}");
        }
    }
}
