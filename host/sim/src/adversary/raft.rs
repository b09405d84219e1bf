//! Attacks below the ledger: forged Raft messages, entries and replies.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_consensus::byzantine::{self, Attacker, Forgery};
use eigenshift_engine::AvsHandle;
use eigenshift_ledger::State;
use eigenshift_types::{NodeId, TaskIndex};
use tokio::time::sleep;

use super::{Adversary, Tactic, pick};
use crate::cluster::Operator;
use crate::report::fail;

/// Below the election timeout, so that a campaign can keep the voters from starting their own.
const MAX_INTERVAL: Duration = Duration::from_millis(1200);

/// Adds a task to a snapshot. Its members, settings and bundle stay the same.
fn with_forged_task(snapshot: &[u8]) -> Option<Vec<u8>> {
    let mut state = State::restore(snapshot).ok()?;
    let task = state.tasks.values().next()?.clone();
    let index = (0..TaskIndex::MAX).find(|index| !state.tasks.contains_key(index))?;
    state.tasks.insert(index, task);
    Some(state.snapshot())
}

impl Adversary {
    fn honest_nodes(&self) -> Vec<AvsHandle> {
        let honest = self.cluster.operators.iter().filter(|operator| !self.members.contains(&operator.number));
        honest.filter_map(Operator::handle).collect()
    }

    /// Forges as one member until the future is dropped.
    pub(super) async fn attack_raft(&self, operator: &Operator, tactic: &Tactic) {
        let Some(avs) = operator.handle() else { return };
        let attacker = Attacker {
            group: avs.group().clone(),
            dice: self.dice.clone(),
            victims: self.honest_nodes().iter().map(|honest| honest.identity().node).collect(),
            max_voters: self.cluster.settings.max_voters as usize,
        };
        if let Some(rarity) = tactic.forged_replies {
            attacker.forge_replies(rarity);
        }
        let mut voters = BTreeSet::new();
        while let Some(forgery) = pick(&self.dice, &tactic.forgeries) {
            self.check_raft(&mut voters);
            sleep(self.dice.between(Duration::from_millis(50), MAX_INTERVAL)).await;
            tracing::debug!("operator {} forges: {forgery:?}", operator.number);
            self.forge_content(&attacker, *forgery).await;
            attacker.forge(*forgery).await;
        }
    }

    /// As leader, sends honest nodes what only a comparison with the voters' history exposes.
    async fn forge_content(&self, attacker: &Attacker, forgery: Forgery) {
        let honest = self.honest_nodes();
        for avs in &honest {
            let node = avs.identity().node;
            // A node depends on the honest voters that it knows, and a new member knows none.
            let voters = byzantine::voter_sets(avs.group()).pop().unwrap_or_default();
            let others = honest.iter().map(|other| other.identity().node).filter(|other| *other != node);
            let witnesses = others.filter(|other| voters.contains(other)).count();
            if witnesses < self.members.len() || !avs.read(|state| state.members.contains_key(&node)) {
                continue;
            }
            let is_accepted = match forgery {
                Forgery::Membership => attacker.backdate_membership(avs.group()).await,
                Forgery::Snapshot => attacker.edit_snapshot(node, with_forged_task).await,
                _ => None,
            };
            if is_accepted == Some(true) {
                fail("the voters confirm content", format_args!("node {node} accepts a forged {forgery:?}"));
            }
        }
    }

    /// Checks the memberships and votes that honest nodes have accepted. `voters` collects all voters since the attack began.
    fn check_raft(&self, voters: &mut BTreeSet<NodeId>) {
        let honest = self.honest_nodes();
        voters.extend(honest.iter().flat_map(|avs| byzantine::voter_sets(avs.group())).flatten());
        for avs in &honest {
            let sets = byzantine::voter_sets(avs.group());
            let vote = byzantine::voted_for(avs.group());
            let is_learner = |node| !voters.contains(&node) && avs.group().peers().get(node).is_some();
            let max_voters = self.cluster.settings.max_voters as usize;
            let rules = [
                (sets.iter().all(|set| set.len() > 1 || voters.len() < 4), "no member is needed for every quorum"),
                (sets.iter().all(|set| set.len() <= max_voters), "at most max-voters members vote"),
                (!vote.is_some_and(is_learner), "only voters get votes"),
            ];
            // A new member passes through the cluster's first memberships.
            let has_caught_up = avs.read(|state| state.members.contains_key(&avs.identity().node));
            if let Some((_, rule)) = rules.into_iter().find(|(holds, _)| !holds && has_caught_up) {
                fail(
                    rule,
                    format_args!("node {} has the voters {sets:?}, and votes for {vote:?}", avs.identity().node),
                );
            }
        }
    }
}
