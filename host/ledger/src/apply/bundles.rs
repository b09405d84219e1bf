//! Rules for bundles (plugin versions): proposals, readiness reports, activation and rollback.

use std::collections::{BTreeMap, BTreeSet};

use alloy_primitives::{B256, U256};
use eigenshift_types::{CollectTree, NodeId, NodeSignature, OperatorSet, Outcome, ResponseKey, Stake, TaskIndex};
use serde::{Deserialize, Serialize};

use super::members::check_approvals;
use super::{ACCEPTED, Context, agreed, check_text};
use crate::Settings;
use crate::command::{Claim, ProposeBundle, Publication};
use crate::failure::{FailedCall, FailureReport};
use crate::publishers::Shortfall;
use crate::reply::{Refusal, Reply};
use crate::state::{BundleTrial, Phase, Proposal, State, TriggerId, push_bounded};

const MAX_FORMER_BUNDLES: usize = 16;
const MAX_UNCERTIFIED: usize = 1024;

/// Maximum number of proposed bundles. A further proposal evicts the oldest.
pub const MAX_PROPOSALS: usize = 8;
/// Maximum number of tasks in a shadow run.
pub const MAX_SHADOW_TASKS: u32 = 10_000;
/// Largest component of a proposed bundle, in bytes. Every member fetches and stores it.
pub const MAX_COMPONENT_BYTES: u32 = 64 << 20;
/// Largest manifest of a proposed bundle, in bytes.
pub const MAX_MANIFEST_BYTES: u32 = 256 << 10;

/// A proposed bundle is activated only after operators with enough stake have reported it ready. The required stake is each quorum's
/// threshold plus this many percentage points, capped at 100 percent. For the exception, see [`is_ready_without`].
const READY_MARGIN_PERCENT: u8 = 10;

const NO_PUBLISHER: &str = "no publisher in the cluster settings signed the proposal";

fn invalid(why: &'static str) -> Refusal {
    Refusal::InvalidBundle { why }
}

pub(super) fn propose(state: &mut State, context: Context, bundle: ProposeBundle) -> Result<Reply, Refusal> {
    let service = agreed(state)?.1.service.clone();
    let ProposeBundle { digest, component_bytes, manifest_bytes, publication } = bundle;
    let Publication { sequence, shadow, .. } = publication;
    if digest == state.bundle {
        return Err(invalid("the bundle is active already"));
    }
    if component_bytes > MAX_COMPONENT_BYTES || manifest_bytes > MAX_MANIFEST_BYTES {
        return Err(Refusal::TooLarge { what: "the bundle" });
    }
    if sequence != state.activations {
        return Err(invalid("another bundle was activated since the publisher signed; sign the proposal again"));
    }
    if shadow.is_some_and(|shadow| !(1..=MAX_SHADOW_TASKS).contains(&shadow.tasks) || shadow.differences > shadow.tasks)
    {
        return Err(invalid("a shadow test needs 1 to 10,000 tasks, and at most as many differences"));
    }
    let publishers = state.publishers();
    let allows_thresholds = state.rules().allows_publisher_thresholds();
    if publication.is_typed() && !allows_thresholds {
        return Err(invalid(NO_PUBLISHER));
    }
    let signers = publication.signers(&service, digest).ok_or_else(|| invalid(NO_PUBLISHER))?;
    let signed = publishers.check(&signers).map_err(|shortfall| match shortfall {
        Shortfall::Unknown(_) => invalid(NO_PUBLISHER),
        Shortfall::TooFew { .. } => invalid("fewer publishers than publisher-threshold signed the proposal"),
    })?;
    if let Some(known) = state.proposals.get_mut(&digest) {
        if known.publication.shadow != shadow {
            return Err(invalid("it is proposed already, with another shadow test"));
        }
        // More signatures replace fewer. Otherwise a member could block a release by proposing it with some of them removed, and a
        // proposal would be stuck after the threshold was raised.
        if allows_thresholds && known.publication != publication {
            let known_signers = known.publication.signers(&service, digest).unwrap_or_default();
            if signed.len() > publishers.among(&known_signers).len() {
                known.publication = publication;
            }
        }
        return Ok(ACCEPTED);
    }
    if state.proposals.len() >= MAX_PROPOSALS {
        let oldest = state.proposals.iter().min_by_key(|(_, proposal)| proposal.proposed_at);
        if let Some(oldest) = oldest.map(|(digest, _)| *digest) {
            state.proposals.remove(&oldest);
        }
    }
    let proposal =
        Proposal { proposed_at: context.index, by: context.author, component_bytes, manifest_bytes, publication };
    state.proposals.insert(digest, proposal);
    forget_unused(state);
    Ok(ACCEPTED)
}

/// Drops the readiness reports and publications (publishers' signed permissions) of bundles that can no longer be activated.
fn forget_unused(state: &mut State) {
    let State { bundle_reports, proposals, publications, former_bundles, bundle, .. } = state;
    let was_active = |digest: &B256| digest == bundle || former_bundles.contains(digest);
    bundle_reports.retain(|digest, _| was_active(digest) || proposals.contains_key(digest));
    publications.retain(|digest, _| was_active(digest));
}

/// Whether a member runs a bundle, and if not, why.
pub(super) enum Report {
    Ready,
    Waiting(String),
    Refused(String),
}

/// Records a member's report. Before version 4, the first report is final. From version 4 on, a report replaces the previous one, unless it
/// says nothing new, or refuses a bundle that the member has ready.
pub(super) fn report(state: &mut State, context: Context, digest: B256, report: Report) -> Result<Reply, Refusal> {
    if let Report::Waiting(why) | Report::Refused(why) = &report {
        check_text(why, "the reason")?;
    }
    let known = digest == state.bundle || state.proposals.contains_key(&digest);
    if !known && !state.former_bundles.contains(&digest) {
        return Err(invalid("nobody proposed the bundle"));
    }
    let author = context.author;
    let is_replaceable = state.rules().has_revisable_bundle_reports();
    let reports = state.bundle_reports.entry(digest).or_default();
    let is_repeated = match &report {
        Report::Ready if is_replaceable => reports.ready.contains(&author),
        Report::Ready | Report::Refused(_) => reports.ready.contains(&author) || reports.refused.contains_key(&author),
        Report::Waiting(why) => reports.waiting.get(&author) == Some(why),
    };
    if is_repeated {
        return Err(invalid("this member has reported on the bundle before"));
    }
    reports.forget(author);
    match report {
        Report::Ready => drop(reports.ready.insert(author)),
        Report::Waiting(why) => drop(reports.waiting.insert(author, why)),
        Report::Refused(why) => drop(reports.refused.insert(author, why)),
    }
    Ok(ACCEPTED)
}

/// Like [`check_activation_without`], if every member is up.
pub fn check_activation(state: &State, digest: B256, set: &OperatorSet) -> Result<(), Refusal> {
    check_activation_without(state, digest, set, &BTreeSet::new())
}

/// Checks whether a bundle may be activated. Each voter calls this with the stakes that it reads on chain (`set`), and with the members that
/// do not reply to it (`down`). [`Member::down`](crate::Member::down) is no evidence, because the leader alone sets it.
pub fn check_activation_without(
    state: &State,
    digest: B256,
    set: &OperatorSet,
    down: &BTreeSet<NodeId>,
) -> Result<(), Refusal> {
    check_candidate(state, digest)?;
    if state.proposals.contains_key(&digest) {
        if is_ready(state, digest, set) || is_ready_without(state, digest, set, down) {
            Ok(())
        } else {
            Err(invalid("too little stake has the bundle ready"))
        }
    } else if active_bundle_fails(state, set) {
        Ok(())
    } else {
        Err(invalid(
            "a former bundle comes back only if the active one fails for a third of the stake; propose it as a new one",
        ))
    }
}

fn check_candidate(state: &State, digest: B256) -> Result<(), Refusal> {
    if digest == state.bundle {
        Err(invalid("the bundle is active already"))
    } else if state.proposals.contains_key(&digest) || state.former_bundles.contains(&digest) {
        Ok(())
    } else {
        Err(invalid("nobody proposed the bundle"))
    }
}

pub(super) fn activate(
    state: &mut State,
    context: Context,
    digest: B256,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    check_candidate(state, digest)?;
    check_approvals(state, Claim::Activation { digest, sequence: state.activations }, approvals)?;
    let proposal = state.proposals.get(&digest).map(|proposal| proposal.publication.clone());
    let former = std::mem::replace(&mut state.bundle, digest);
    state.former_bundles.retain(|known| *known != digest);
    if let Some(publication) = proposal {
        state.publications.insert(digest, publication);
        push_bounded(&mut state.former_bundles, former, MAX_FORMER_BUNDLES);
    } else {
        // Rollbacks pick from the back of the list, so the failed bundle goes to the front. The list stays within its limit, because
        // `digest` was just removed.
        state.former_bundles.push_front(former);
    }
    state.activations += 1;
    // A publisher's signature covers the activation's sequence number, so the remaining proposals are no longer valid.
    state.proposals.clear();
    state.no_answers.clear();
    state.trial = BundleTrial::default();
    super::sweep::start(state);
    forget_unused(state);
    Ok(ACCEPTED)
}

pub(super) fn no_answer(
    state: &mut State,
    context: Context,
    task: TaskIndex,
    reason: String,
) -> Result<Reply, Refusal> {
    check_text(&reason, "the reason")?;
    let task = state.tasks.get(&task).ok_or(Refusal::InvalidTask { why: "it is not known" })?;
    if task.spec.bundle_digest != state.bundle {
        return Err(invalid("the task runs a bundle that is not active"));
    }
    state.no_answers.entry(context.author).or_insert(reason);
    Ok(ACCEPTED)
}

/// Replaces the member's previous report. Reports are accepted after the trial, because its last tasks fail later.
pub(super) fn failure(state: &mut State, context: Context, report: FailureReport) -> Result<Reply, Refusal> {
    check_text(&report.reason, "the reason")?;
    if let Some(FailedCall::Trigger { id, .. }) = &report.call
        && let TriggerId::Timer { name, .. } | TriggerId::Request { key: name } = id
    {
        check_text(name, "the trigger's name")?;
    }
    if report.activations != state.activations {
        return Err(invalid("the report is about another activation"));
    }
    state.no_answers.insert(context.author, report.reason.clone());
    state.trial.failures.insert(context.author, (context.index, report));
    Ok(ACCEPTED)
}

pub(super) fn disagreement(
    state: &mut State,
    context: Context,
    index: TaskIndex,
    key: ResponseKey,
    digest: B256,
) -> Result<Reply, Refusal> {
    let limits = agreed(state)?.0.trial;
    let State { tasks, trial, bundle, .. } = state;
    let task = tasks.get(&index).ok_or(Refusal::UnknownTask { index })?;
    if task.spec.bundle_digest != *bundle {
        return Err(invalid("the task runs a bundle that is not active"));
    }
    if trial.tasks > limits.tasks {
        return Err(invalid("the trial of the active bundle is over"));
    }
    match (&task.phase, task.certificates.get(&key)) {
        (_, Some(certified)) if certified.digest == digest => return Err(invalid("this is the certified answer")),
        (Phase::Closed(_), Some(_)) => {
            let dissents = trial.dissents.entry(context.author).or_default();
            if dissents.len() < limits.disagreements as usize {
                dissents.insert(index);
            }
        }
        (Phase::Closed(Outcome::Expired), None) => {
            let entry_key = (index, key);
            if trial.uncertified.len() >= MAX_UNCERTIFIED && !trial.uncertified.contains_key(&entry_key) {
                return Err(Refusal::TooLarge { what: "the number of response keys without a certificate" });
            }
            trial.uncertified.entry(entry_key).or_default().entry(context.author).or_insert(digest);
        }
        _ => return Err(Refusal::WrongPhase { why: "it has not ended, or ended without this response key" }),
    }
    Ok(ACCEPTED)
}

/// Returns, for each member, the tasks of the active bundle in which its response differed from the certified result. If a task has no
/// certified result, responses are compared with the response that has the most weight. `weigh` returns a member's weight.
pub fn dissents(state: &State, weigh: impl Fn(&NodeId) -> U256) -> BTreeMap<NodeId, BTreeSet<TaskIndex>> {
    let mut dissents = state.trial.dissents.clone();
    for ((task, _), responses) in &state.trial.uncertified {
        let mut weights: BTreeMap<B256, U256> = BTreeMap::new();
        for (node, digest) in responses {
            let weight = weights.entry(*digest).or_default();
            *weight = weight.saturating_add(weigh(node));
        }
        let heaviest = weights.iter().max_by_key(|(_, weight)| **weight).map(|(digest, _)| *digest);
        for (node, _) in responses.iter().filter(|(_, digest)| Some(**digest) != heaviest) {
            dissents.entry(*node).or_default().insert(*task);
        }
    }
    dissents
}

/// The stakes in one quorum. The sum of the members' stakes is at most the total.
struct QuorumStakes {
    number: u8,
    threshold: u8,
    total: Stake,
    members: BTreeMap<NodeId, U256>,
}

impl QuorumStakes {
    /// Returns the stakes in each configured quorum, or `None` if the operator set lacks one of the quorums.
    fn of(state: &State, settings: &Settings, set: &OperatorSet) -> Option<Vec<Self>> {
        let quorums = settings.quorums.numbers.iter().zip(&settings.quorums.thresholds);
        let records = set.address_index();
        let of_quorum = |(number, threshold): (&u8, &u8)| {
            let position = set.quorums.iter().position(|quorum| quorum.number == *number)?;
            let stake = |member: &crate::Member| Some(records.get(&member.operator())?.stakes.get(position)?.get());
            let members = state.members.iter();
            Some(Self {
                number: *number,
                threshold: *threshold,
                total: set.quorums.get(position)?.total_stake,
                members: members.filter_map(|(node, member)| Some((*node, stake(member)?))).collect_tree(),
            })
        };
        quorums.map(of_quorum).collect()
    }

    fn threshold_with_margin(&self) -> u8 {
        self.threshold.saturating_add(READY_MARGIN_PERCENT).min(100)
    }

    fn weigh(&self, node: &NodeId) -> U256 {
        self.members.get(node).copied().unwrap_or_default()
    }

    fn sum<'a>(&self, nodes: impl IntoIterator<Item = &'a NodeId>) -> U256 {
        nodes.into_iter().fold(U256::ZERO, |sum, node| sum.saturating_add(self.weigh(node)))
    }
}

/// Returns whether operators with enough stake have reported a proposed bundle ready: in every quorum, the threshold plus ten percentage
/// points.
#[must_use]
pub fn is_ready(state: &State, digest: B256, set: &OperatorSet) -> bool {
    let Some(settings) = &state.settings else { return false };
    let reports = state.bundle_reports.get(&digest);
    let has_enough_stake = |stakes: QuorumStakes| {
        let ready = stakes.sum(reports.iter().flat_map(|reports| &reports.ready));
        Stake::from(ready).reaches(stakes.total, stakes.threshold_with_margin())
    };
    QuorumStakes::of(state, settings, set).is_some_and(|stakes| stakes.into_iter().all(has_enough_stake))
}

/// Returns whether all members except those in `down` have reported a bundle ready, and reach the threshold in every quorum. The margin is
/// not needed then, because the activation loses no member that signs now. Always false before version 4.
#[must_use]
pub fn is_ready_without(state: &State, digest: B256, set: &OperatorSet, down: &BTreeSet<NodeId>) -> bool {
    let (Some(settings), Some(reports)) = (&state.settings, state.bundle_reports.get(&digest)) else { return false };
    let up = || state.members.keys().filter(|node| !down.contains(*node));
    let has_enough_stake = |stakes: QuorumStakes| Stake::from(stakes.sum(up())).reaches(stakes.total, stakes.threshold);
    state.rules().waives_activation_margin()
        && up().all(|node| reports.ready.contains(node))
        && QuorumStakes::of(state, settings, set).is_some_and(|stakes| stakes.into_iter().all(has_enough_stake))
}

/// How much of a quorum's stake has a bundle ready, and how much its activation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ReadyStake {
    pub quorum: u8,
    /// Rounded down.
    pub ready_percent: u8,
    pub needed_percent: u8,
    /// The share that is enough if every member that is up is ready. None before version 4.
    #[serde(default)]
    pub needed_if_all_up_percent: Option<u8>,
}

/// Returns the ready stake in each quorum, according to [`known_set`]. Empty if the ledger has no such set.
#[must_use]
pub fn ready_stakes(state: &State, digest: B256) -> Vec<ReadyStake> {
    let reports = state.bundle_reports.get(&digest);
    let ready_stake = |stakes: QuorumStakes| {
        let ready = stakes.sum(reports.iter().flat_map(|reports| &reports.ready));
        ReadyStake {
            quorum: stakes.number,
            ready_percent: Stake::from(ready).percent_of(stakes.total),
            needed_percent: stakes.threshold_with_margin(),
            needed_if_all_up_percent: (state.rules().waives_activation_margin()).then_some(stakes.threshold),
        }
    };
    let quorums = || QuorumStakes::of(state, state.settings.as_ref()?, known_set(state)?);
    quorums().into_iter().flatten().map(ready_stake).collect()
}

/// Returns an operator set in the ledger that has all configured quorums, preferably the latest one.
#[must_use]
pub fn known_set(state: &State) -> Option<&OperatorSet> {
    let needed = || state.settings.iter().flat_map(|settings| &settings.quorums.numbers);
    let mut sets = state.latest_set.and_then(|digest| state.sets.get(&digest)).into_iter().chain(state.sets.values());
    sets.find(|set| needed().all(|number| set.quorums.iter().any(|has| has.number == *number)))
}

/// Returns whether the active bundle fails for members that hold at least a third of the stake in some quorum. The bundle fails for a
/// member if it produces no response on that member's node, or if the member's response differs (see [`dissents`]) in at least
/// [`disagreements`](crate::settings::TrialSettings::disagreements) tasks.
#[must_use]
pub fn active_bundle_fails(state: &State, set: &OperatorSet) -> bool {
    fails_for_a_third(state, set, &state.no_answers.keys().copied().collect_tree())
}

/// Like [`active_bundle_fails`], but from version 5 on, a failure counts only with a [`FailureReport`] that has not
/// expired. Voters check this in addition to [`check_activation`].
#[must_use]
pub fn active_bundle_fails_at(state: &State, set: &OperatorSet, unix_ms: u64) -> bool {
    if !state.rules().bounds_automatic_rollback() {
        return active_bundle_fails(state, set);
    }
    let current = state.trial.failures.iter().filter(|(_, (_, report))| report.counts_at(unix_ms));
    fails_for_a_third(state, set, &current.map(|(node, _)| *node).collect_tree())
}

fn fails_for_a_third(state: &State, set: &OperatorSet, reporters: &BTreeSet<NodeId>) -> bool {
    let Some(settings) = &state.settings else { return false };
    let needed = settings.trial.disagreements as usize;
    let reaches_one_third = |stakes: QuorumStakes| {
        let dissents = dissents(state, |node| stakes.weigh(node));
        let differing = dissents.iter().filter(|(_, tasks)| tasks.len() >= needed).map(|(node, _)| node);
        let failed: BTreeSet<&NodeId> = differing.chain(reporters).collect_tree();
        let failed = stakes.sum(failed);
        failed > U256::ZERO && failed.saturating_mul(U256::from(3)) >= stakes.total.get()
    };
    QuorumStakes::of(state, settings, set).is_some_and(|stakes| stakes.into_iter().any(reaches_one_third))
}
