//! Rules for members, settings and rotation.

use alloy_primitives::B256;
use eigenshift_types::{NodeId, NodeSignature, OperatorId, SignedJoin};

use super::{ACCEPTED, Context, agreed, check_text, end_turn, operator_of};
use crate::command::{Bootstrap, Claim, HealthIssue, SignedCommand};
use crate::durable::{DepartedNode, Departures};
use crate::entry::Halt;
use crate::publishers::threshold_problem;
use crate::reply::{Accepted, Refusal, Reply};
use crate::rotation::{self, Choice};
use crate::rules::majority;
use crate::settings::{Mode, Settings};
use crate::state::{Cluster, Member, State, first_index, push_bounded};
use crate::window::Window;

const MAX_CHALLENGES: usize = 4096;
const MAX_URL_BYTES: usize = 512;
const MAX_MEMBERS: usize = 1024;

/// Id of the bootstrap node. Every later member's id is the log index of its join, which is always greater than 1.
const BOOTSTRAP_NODE: NodeId = NodeId(1);

/// Whether a URL consists only of scheme, host and port. A path or query would let its author control other members' requests.
fn is_origin(url: &str) -> bool {
    let host = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://")).unwrap_or_default();
    let host = host.strip_suffix('/').unwrap_or(host);
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:[]".contains(&byte);
    url.len() <= MAX_URL_BYTES && !host.is_empty() && host.bytes().all(allowed)
}

/// Only the chain can tell whether a delegate acts for the operator, so the voters check that before they approve.
fn check_join(join: &SignedJoin, settings: &Settings) -> Result<(), Refusal> {
    let urls = [&join.join.raft_url, &join.join.http_url];
    if !urls.into_iter().all(|url| is_origin(url)) {
        return Err(Refusal::InvalidJoin { why: "a URL is not http(s)://host:port, or has more than 512 bytes" });
    }
    let allows_delegates = settings.rules().allows_delegated_joins() && settings.registry.has_permission_controller();
    if !join.signer().is_some_and(|signer| allows_delegates || signer == join.join.operator) {
        return Err(Refusal::InvalidJoin { why: "it is not signed by its operator's account" });
    }
    Ok(())
}

/// Refuses a join that makes `node` outbound-only if that would leave the cluster without a voter that can be leader.
fn check_voter_remains(state: &State, node: NodeId, join: &SignedJoin) -> Result<(), Refusal> {
    if state.rules().allows_outbound_only() && join.join.is_outbound_only() && !state.has_reachable_voter_besides(node)
    {
        return Err(Refusal::InvalidJoin { why: "the last voter with a listener cannot become outbound-only" });
    }
    Ok(())
}

/// Halts this node if the cluster's new settings select a version that this software does not support.
fn check_versions(context: Context, settings: &Settings) -> Result<(), Halt> {
    settings.unknown_rules().map_or(Ok(()), |what| Err(Halt::UnknownRules { index: context.index, what }))
}

pub(super) fn bootstrap(
    state: &mut State,
    context: Context,
    signed: &SignedCommand,
    bootstrap: &Bootstrap,
) -> Result<Result<Reply, Refusal>, Halt> {
    if let Err(refusal) = check_bootstrap(context, signed, bootstrap) {
        return Ok(Err(refusal));
    }
    check_versions(context, &bootstrap.settings)?;
    // Earlier releases ignore the field, so their ledger versions do.
    let threshold = bootstrap.publisher_threshold.filter(|_| bootstrap.settings.rules().allows_publisher_thresholds());
    if let Some(why) = bootstrap.settings.problem().or(threshold_problem(&bootstrap.settings, threshold.unwrap_or(1))) {
        return Ok(Err(Refusal::InvalidSettings { why }));
    }
    if bootstrap.settings.rules().has_question_queue() {
        if bootstrap.join.join.is_outbound_only() {
            return Ok(Err(Refusal::InvalidJoin { why: "the bootstrap node cannot be outbound-only" }));
        }
        let Some(first) = first_index(bootstrap.epoch) else {
            return Ok(Err(Refusal::InvalidSettings { why: "the epoch is above 255" }));
        };
        state.next_index = first;
        state.index_floor = first;
        state.activations = first.into();
        state.last_departure = (bootstrap.epoch.0 > 0).then_some(0);
        state
            .publications
            .extend(bootstrap.publication.clone().map(|publication| (bootstrap.bundle_digest, publication)));
        super::questions::inherit(state, &bootstrap.settings, &bootstrap.queue);
    }
    let message = &bootstrap.join.join;
    let mut commands = Window::default();
    commands.take(signed.id);
    let member = Member::new(bootstrap.join.clone(), context.index, commands);
    state.members.insert(BOOTSTRAP_NODE, member);
    state.challenges.push_back(message.challenge_hash());
    state.cluster = Some(Cluster {
        id: message.cluster_id,
        epoch: bootstrap.epoch,
        service: bootstrap.service.clone(),
        start_block: bootstrap.start_block,
    });
    state.settings = Some(bootstrap.settings.clone());
    state.publisher_threshold = threshold.filter(|threshold| *threshold > 1);
    state.bundle = bootstrap.bundle_digest;
    state.event_block = bootstrap.start_block;
    Ok(Ok(Reply::Accepted(Accepted::Member(BOOTSTRAP_NODE))))
}

fn check_bootstrap(context: Context, signed: &SignedCommand, bootstrap: &Bootstrap) -> Result<(), Refusal> {
    context.leader_only()?;
    let message = &bootstrap.join.join;
    if context.author != BOOTSTRAP_NODE || !signed.is_signed_by(&message.node_key, message.cluster_id, bootstrap.epoch)
    {
        return Err(Refusal::BadSignature);
    }
    if message.service != bootstrap.service {
        return Err(Refusal::InvalidJoin { why: "it is for another AVS" });
    }
    check_join(&bootstrap.join, &bootstrap.settings)
}

pub(super) fn add(
    state: &mut State,
    context: Context,
    join: SignedJoin,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_only()?;
    let (settings, cluster) = agreed(state)?;
    let message = &join.join;
    if message.service != cluster.service || message.cluster_id != cluster.id {
        return Err(Refusal::InvalidJoin { why: "it is for another AVS or cluster" });
    }
    check_join(&join, settings)?;
    if !state.members.contains_key(&message.issuer) {
        return Err(Refusal::InvalidJoin { why: "the node that issued its challenge is not a member" });
    }
    let challenge = message.challenge_hash();
    if state.challenges.contains(&challenge) {
        return Err(Refusal::ChallengeUsed);
    }
    // An operator has one member. If it joins again, the new node replaces the old one.
    let replaced = state.member_of(message.operator).map(|(node, _)| node);
    // Approvals do not expire. Without this check, a leader could replay the approvals of an abandoned join to evict the operator's current
    // node.
    if state.rules().refuses_superseded_joins()
        && state.member_of(message.operator).is_some_and(|(_, present)| present.supersedes(message))
    {
        return Err(Refusal::InvalidJoin { why: "the operator's present node has joined at a later block" });
    }
    let same_key = |member: &Member| *member.key() == message.node_key;
    if state.members.iter().any(|(node, member)| Some(*node) != replaced && same_key(member)) {
        return Err(Refusal::InvalidJoin { why: "another operator's node has the same key" });
    }
    if replaced.is_none() && state.members.len() >= MAX_MEMBERS {
        return Err(Refusal::InvalidJoin { why: "the cluster has 1,024 members, which is the limit" });
    }
    check_approvals(state, Claim::Join(&join), approvals)?;
    if let Some(replaced) = replaced {
        check_voter_remains(state, replaced, &join)?;
        drop_member(state, context, replaced);
    }
    let node = NodeId(context.index);
    push_bounded(&mut state.challenges, challenge, MAX_CHALLENGES);
    let signs_after = if state.rules().tracks_departures() {
        state.departures.of(join.join.operator)
    } else {
        state.last_departure.unwrap_or(context.index)
    };
    let member = Member::new(join, signs_after, Window::default());
    state.members.insert(node, member);
    Ok(Reply::Accepted(Accepted::Member(node)))
}

/// Replaces a member's URLs with newly signed ones. Its identity and other state are unchanged.
pub(super) fn change_urls(state: &mut State, context: Context, join: SignedJoin) -> Result<Reply, Refusal> {
    check_join(&join, agreed(state)?.0)?;
    let node = context.author;
    check_voter_remains(state, node, &join)?;
    let member = state.members.get_mut(&node).ok_or(Refusal::UnknownMember { node })?;
    let now = &join.join;
    let before = &member.join.join;
    if (&now.service, now.cluster_id, now.operator, now.node_key)
        != (&before.service, before.cluster_id, before.operator, before.node_key)
    {
        return Err(Refusal::InvalidJoin { why: "it is for another AVS, cluster, operator or node" });
    }
    // No voter approves this command, so it must not bring in a delegate that nobody has checked.
    let delegate = join.delegate();
    if delegate.is_some_and(|delegate| Some(delegate) != member.join.signer()) {
        return Err(Refusal::InvalidJoin {
            why: "new URLs must be signed by the operator, or by the signer of the join",
        });
    }
    // Nor may a delegate, which may have been revoked, choose a block that supersedes the operator's later joins.
    member.pinned_block = delegate.is_some().then_some(member.join_block());
    member.join = join;
    Ok(ACCEPTED)
}

pub(super) fn remove(
    state: &mut State,
    context: Context,
    node: NodeId,
    reason: &str,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Reply, Refusal> {
    context.leader_or(node)?;
    check_text(reason, "the reason")?;
    if !state.members.contains_key(&node) {
        return Err(Refusal::UnknownMember { node });
    }
    if state.members.len() == 1 {
        return Err(Refusal::LastMember);
    }
    if context.author != node {
        check_approvals(state, Claim::Removal(node), approvals)?;
    }
    drop_member(state, context, node);
    Ok(ACCEPTED)
}

fn drop_member(state: &mut State, context: Context, node: NodeId) {
    if let Some(member) = state.members.remove(&node)
        && state.rules().tracks_departures()
    {
        let departed = DepartedNode { node, key: *member.key(), joined_at: member.joined_at };
        state.departures.record(member.operator(), context.index, departed);
    }
    state.last_departure = state.last_departure.map(|_| context.index);
    for member in state.members.values_mut() {
        member.obstacles.remove(&node);
    }
    state.no_answers.remove(&node);
    state.trial.failures.remove(&node);
    for reports in state.bundle_reports.values_mut() {
        reports.forget(node);
    }
}

pub(super) fn down(state: &mut State, context: Context, node: NodeId) -> Result<Reply, Refusal> {
    context.leader_only()?;
    if node == context.leader {
        return Err(Refusal::NotYours);
    }
    state.members.get_mut(&node).ok_or(Refusal::UnknownMember { node })?.down = true;
    Ok(ACCEPTED)
}

pub(super) fn up(state: &mut State, context: Context, node: NodeId) -> Result<Reply, Refusal> {
    context.leader_or(node)?;
    state.members.get_mut(&node).ok_or(Refusal::UnknownMember { node })?.down = false;
    Ok(ACCEPTED)
}

pub(super) fn report_health(
    state: &mut State,
    context: Context,
    node: NodeId,
    issue: Option<HealthIssue>,
) -> Result<Reply, Refusal> {
    // Only voters may report on other members, which bounds the number of reports per member.
    if context.author != node && !state.voters.contains(&context.author) {
        return Err(Refusal::NotYours);
    }
    let obstacles = &mut state.members.get_mut(&node).ok_or(Refusal::UnknownMember { node })?.obstacles;
    match issue {
        Some(issue) => drop(obstacles.insert(context.author, issue)),
        None => drop(obstacles.remove(&context.author)),
    }
    Ok(ACCEPTED)
}

pub(super) fn rotate(state: &mut State, context: Context) -> Result<Reply, Refusal> {
    context.leader_only()?;
    end_turn(state, B256::left_padding_from(&context.index.to_be_bytes()));
    Ok(ACCEPTED)
}

pub(super) fn turn(state: &mut State, context: Context, seed: B256, operator: OperatorId) -> Result<Reply, Refusal> {
    context.leader_only()?;
    if state.rotation.undecided != Some(seed) {
        return Err(Refusal::InvalidTurn { why: "no choice with this seed is open" });
    }
    let digest = state.latest_set.ok_or(Refusal::UnknownOperatorSet)?;
    let set = state.sets.get(&digest).ok_or(Refusal::UnknownOperatorSet)?;
    let ring = rotation::ring(state, set, Mode::Leadership);
    let Some(next) = ring.iter().find(|member| member.operator == operator) else {
        return Err(Refusal::InvalidTurn { why: "the operator has no live voter in the cluster" });
    };
    state.rotation.choice = Some(Choice {
        candidates: ring.iter().map(|member| member.operator).collect(),
        bundle: state.bundle,
        set_digest: digest,
        last: operator_of(state, state.leader),
        seed,
        chosen: operator,
    });
    state.rotation.undecided = None;
    state.rotation.due = Some(next.node).filter(|node| *node != state.leader);
    Ok(ACCEPTED)
}

pub(super) fn replace_settings(
    state: &mut State,
    context: Context,
    settings: Settings,
    deadline_ms: Option<u64>,
    threshold: Option<u32>,
    revision: u64,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<Result<Reply, Refusal>, Halt> {
    if let Err(refusal) = check_replacement(state, &settings, deadline_ms, threshold, revision, approvals) {
        return Ok(Err(refusal));
    }
    check_versions(context, &settings)?;
    let threshold = threshold.or(state.publisher_threshold);
    if let Some(why) = settings.problem().or(threshold_problem(&settings, threshold.unwrap_or(1))) {
        return Ok(Err(Refusal::InvalidSettings { why }));
    }
    if settings.rules().tracks_departures() && !state.rules().tracks_departures() {
        state.departures = Departures::unknown_before(state.last_departure.unwrap_or(context.index));
    }
    let is_becoming_durable = settings.rules().has_durable_questions() && !state.rules().has_durable_questions();
    state.settings = Some(settings);
    if is_becoming_durable {
        let waiting: Vec<_> = state.queue.waiting.keys().copied().collect();
        waiting.iter().for_each(|id| super::questions::weigh(state, id));
    }
    state.settings_revision = revision;
    state.publisher_threshold = threshold.filter(|threshold| *threshold > 1);
    state.queue.deadline_ms = deadline_ms.unwrap_or(state.queue.deadline_ms);
    Ok(Ok(ACCEPTED))
}

fn check_replacement(
    state: &State,
    settings: &Settings,
    deadline_ms: Option<u64>,
    threshold: Option<u32>,
    revision: u64,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<(), Refusal> {
    let (current, _) = agreed(state)?;
    if revision != state.settings_revision + 1 {
        return Err(Refusal::InvalidSettings { why: "the revision is not one above the current one" });
    }
    if !current.rules().allows_registry_changes() && settings.registry != current.registry {
        return Err(Refusal::InvalidSettings { why: "the registry cannot change within an epoch" });
    }
    if current.rules().forbids_downgrades() && !settings.rules().includes(current.ledger_version) {
        return Err(Refusal::InvalidSettings { why: "the ledger version cannot go back" });
    }
    // The registry's address is part of what ECDSA keys sign, so open tasks would become invalid.
    if settings.registry != current.registry && [settings, current].iter().any(|any| any.registry.kind().is_ecdsa()) {
        return Err(Refusal::InvalidSettings { why: "a cluster cannot change from or to an ECDSA registry" });
    }
    if settings.curve != current.curve {
        return Err(Refusal::InvalidSettings { why: "the curve cannot change within an epoch" });
    }
    check_approvals(state, Claim::settings_with(settings, deadline_ms, threshold, revision), approvals)
}

/// Checks that a majority of voters signed a claim. Only the first signature per voter is verified, so that a command cannot force every
/// node to verify thousands of signatures.
pub(super) fn check_approvals(
    state: &State,
    claim: Claim,
    approvals: &[(NodeId, NodeSignature)],
) -> Result<(), Refusal> {
    let (_, cluster) = agreed(state)?;
    let bytes = claim.approval(cluster.id, cluster.epoch);
    let has_signed = |voter: &&NodeId| {
        let signature = approvals.iter().find(|(node, _)| node == *voter).map(|(_, signature)| signature);
        let member = state.members.get(voter);
        member.zip(signature).is_some_and(|(member, signature)| member.key().verifies(&bytes, signature))
    };
    let need = majority(state.voters.len());
    let have = state.voters.iter().filter(has_signed).take(need).count();
    if have < need {
        return Err(Refusal::NotApproved { have, need });
    }
    Ok(())
}
