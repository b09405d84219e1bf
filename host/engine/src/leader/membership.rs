//! Reconciles the Raft group's membership with the member list in the ledger, one change at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_consensus::{MembershipError, Peer, PeerBook, PeerHealth};
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_ledger::{State, majority};
use eigenshift_types::{CollectTree, NodeId};

use crate::context::AvsContext;
use crate::replication::replica::peer;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Change {
    Add(Peer),
    Promote(NodeId),
    /// Demotes a voter that has become outbound-only, or that is down, so that a learner can replace it.
    Demote(NodeId),
    Move(Peer),
    Remove(NodeId),
}

/// When this node first saw each member as down (monotonic). Followers track this too, because leadership may change often.
#[derive(Default)]
struct Absences(BTreeMap<NodeId, Duration>);

impl Absences {
    fn update(&mut self, state: &State, now: Duration) {
        let is_down = |node: &NodeId| state.members.get(node).is_some_and(|member| member.down);
        self.0.retain(|node, since| {
            if !is_down(node) && state.members.contains_key(node) {
                tracing::info!("node {node} is back after {} s", now.saturating_sub(*since).as_secs());
            }
            is_down(node)
        });
        for node in state.members.keys().filter(|node| is_down(node)) {
            self.0.entry(*node).or_insert_with(|| {
                tracing::warn!("node {node} is down: the leader does not hear from it, or it cannot be elected");
                now
            });
        }
    }

    /// The voter that has been down the longest, if it has been down for at least `limit`.
    fn longest(&self, limit: Duration, now: Duration, votes: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let long_down = self.0.iter().filter(|(node, since)| votes(**node) && now.saturating_sub(**since) >= limit);
        long_down.min_by_key(|(_, since)| **since).map(|(node, _)| *node)
    }
}

pub(crate) async fn run(ctx: Arc<AvsContext>) {
    let mut changes = ctx.ledger.changes();
    let mut leadership = ctx.group.leadership();
    let mut absences = Absences::default();
    loop {
        changes.borrow_and_update();
        leadership.borrow_and_update();
        let now = ctx.now();
        ctx.ledger.read(|state| absences.update(state, now));
        let address_book = ctx.group.peers();
        address_book.anticipate(&ctx.ledger.read(|state| members_with_new_urls(state, &address_book)));
        if !ctx.leads() {
            // Throttle to one check per tick: the ledger changes often, but the set of down members rarely does.
            let change = async {
                let changed = changes.changed().await;
                ctx.env.clock.sleep(ctx.timeouts.tick).await;
                changed
            };
            tokio::select! {
                changed = change => if changed.is_err() { return },
                changed = leadership.changed() => if changed.is_err() { return },
            }
            continue;
        }
        if let Err(error) = ctx.group.finish_change().await {
            tracing::debug!("an earlier leader's change of voters is not finished yet: {error}");
        }
        let group = Group { members: ctx.group.health().members, peers: ctx.group.peers().members() };
        let votes = |node| group.members.get(&node).is_some_and(|peer| peer.voter);
        let long_down_voter = absences.longest(ctx.timeouts.replace_after, ctx.now(), votes);
        let missing = ctx.ledger.read(|state| missing_changes(state, &group, long_down_voter));
        // Raft's view of its members may lag behind the ledger's, so check again even when nothing is missing.
        let delay = if missing.is_empty() { ctx.timeouts.down_after } else { ctx.timeouts.tick };
        for change in missing {
            let result = match change {
                Change::Add(peer) => ctx.group.add_learner(peer).await,
                Change::Promote(node) => ctx.group.promote(node).await,
                Change::Demote(node) => ctx.group.demote(node).await,
                Change::Move(peer) => ctx.group.move_member(peer).await,
                Change::Remove(node) => ctx.group.remove(node).await,
            };
            match result {
                Ok(()) => ctx.counters().add(Counter::Membership, "changed"),
                Err(
                    MembershipError::NotCaughtUp { .. } | MembershipError::ChangeInFlight | MembershipError::Uncertain,
                ) => {}
                Err(error @ MembershipError::NotAbsent(_)) => {
                    tracing::debug!("no learner is promoted yet: {error}");
                    // Each attempt makes the voters probe that node.
                    ctx.env.clock.sleep(ctx.timeouts.down_after).await;
                }
                Err(error) => {
                    ctx.counters().add(Counter::Membership, "refused");
                    tracing::warn!("membership change failed: {error}");
                }
            }
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = ctx.env.clock.sleep(delay) => {}
        }
    }
}

/// Members that have a newer URL in the ledger than in the Raft membership.
fn members_with_new_urls(state: &State, peers: &PeerBook) -> Vec<Peer> {
    if peers.as_of().is_some_and(|index| index > state.applied) {
        return Vec::new();
    }
    peers.select(|known| {
        let member = state.members.get(&known.node)?;
        (member.join.join.raft_url != known.raft_url).then(|| peer(known.node, member))
    })
}

/// The Raft group, as the leader sees it.
pub(super) struct Group {
    pub members: BTreeMap<NodeId, PeerHealth>,
    pub peers: Vec<Peer>,
}

/// A voter that has become outbound-only, if the other voters keep a majority without it. Followers accept its demotion only once the Raft
/// membership lists it with the reserved outbound-only URL. If that voter is the leader, it transfers leadership first.
fn outbound_only_voter(state: &State, group: &Group) -> Option<NodeId> {
    let voters: Vec<NodeId> = group.members.iter().filter(|(_, peer)| peer.voter).map(|(node, _)| *node).collect();
    let outbound_only_peers = group.peers.iter().filter(|peer| peer.is_outbound_only()).map(|peer| peer.node);
    let leaving = outbound_only_peers
        .filter(|node| voters.contains(node))
        .find(|node| *node != state.leader && state.is_outbound_only(*node))?;
    let is_up = |node: NodeId| state.members.get(&node).is_some_and(|member| !member.down);
    let up = voters.iter().filter(|voter| **voter != leaving && is_up(**voter)).count();
    (up >= majority(voters.len().saturating_sub(1))).then_some(leaving)
}

/// The changes that the Raft group still needs: add nodes that joined, update changed URLs, promote a learner if there is a free voter
/// seat, and remove nodes that left. If there is no free seat, a learner replaces `long_down_voter`, a voter that has long been down.
pub(super) fn missing_changes(state: &State, group: &Group, long_down_voter: Option<NodeId>) -> Vec<Change> {
    // Before the first entry is applied, the ledger has no members.
    if state.members.is_empty() {
        return Vec::new();
    }
    let raft = &group.members;
    let known_peers: BTreeMap<NodeId, &Peer> = group.peers.iter().map(|known| (known.node, known)).collect_tree();
    let mut changes = Vec::new();
    for (node, member) in &state.members {
        let peer = peer(*node, member);
        if !raft.contains_key(node) {
            changes.push(Change::Add(peer));
        } else if known_peers.get(node).is_some_and(|known| known.raft_url != peer.raft_url) {
            changes.push(Change::Move(peer));
        }
    }
    let max_voters = state.settings.as_ref().map_or(1, |settings| settings.max_voters as usize);
    let is_up = |node: &NodeId| state.members.get(node).is_some_and(|member| !member.down);
    // Never promote a member without a listener, on any ledger version: followers refuse to accept such a member as a voter.
    let has_listener =
        |node: &NodeId| state.members.get(node).is_some_and(|member| !member.join.join.is_outbound_only());
    if let Some(voter) = outbound_only_voter(state, group) {
        changes.push(Change::Demote(voter));
    } else if let Some((learner, _)) = raft.iter().find(|(node, peer)| !peer.voter && is_up(node) && has_listener(node))
    {
        if raft.values().filter(|peer| peer.voter).count() < max_voters {
            changes.push(Change::Promote(*learner));
        } else {
            changes.extend(long_down_voter.map(Change::Demote));
        }
    }
    let removed_members = raft.keys().filter(|node| !state.members.contains_key(node));
    changes.extend(removed_members.map(|node| Change::Remove(*node)));
    changes
}
