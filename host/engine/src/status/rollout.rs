//! The progress of a new plugin version: from the release channel to its activation.

use std::collections::BTreeMap;

use eigenshift_ledger::apply::bundles::{ReadyStake, ready_stakes};
use eigenshift_ledger::{Member, State};
use eigenshift_types::logic::{EventFilter, Subscription};
#[cfg(feature = "openapi")]
use eigenshift_types::schemas;
use eigenshift_types::{Address, B256, CollectTree, NodeId, Printable};
use serde::{Deserialize, Serialize};

/// Longer reasons are truncated for display.
const MAX_REASON_CHARS: usize = 256;

/// Prepares another party's text for a terminal.
fn printable(text: &str) -> String {
    Printable::Blanked.prefix(text, MAX_REASON_CHARS)
}

/// Whether a member can run a proposed bundle. The reasons are the member's own words.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum Readiness {
    Ready,
    Waiting {
        why: String,
    },
    Refused {
        why: String,
    },
    /// The leader has marked the member as down, and the member is not ready and has not refused.
    Down,
    /// Also stands for a state that only a later release knows.
    #[serde(other)]
    Unreported,
}

impl Readiness {
    /// Says why a member is not ready. The text is one line, and safe to print.
    #[must_use]
    pub fn describe(&self, node: NodeId) -> Option<String> {
        match self {
            Self::Ready => None,
            Self::Waiting { why } => Some(format!("node {node} waits: {}", printable(why))),
            Self::Refused { why } => Some(format!("node {node} refuses it: {}", printable(why))),
            Self::Down => Some(format!("node {node} is down")),
            Self::Unreported => Some(format!("node {node} has not reported")),
        }
    }
}

/// The members that are not ready for the active bundle. `own_wait` says why it waits on this node.
pub(super) fn left_behind(state: &State, own: NodeId, own_wait: Option<&String>) -> BTreeMap<NodeId, Readiness> {
    // Nobody reports on a cluster's first bundle.
    if !state.bundle_reports.contains_key(&state.bundle) {
        return BTreeMap::new();
    }
    let mut members = ProposedStatus::of(state, state.bundle, own, own_wait.map(|why| (own, why.clone()))).members;
    members.retain(|_, readiness| *readiness != Readiness::Ready);
    members
}

/// Contract events that a bundle subscribes to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FilterStatus {
    /// None for the AVS's own chain.
    pub chain: Option<u64>,
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Address))]
    pub address: Address,
    /// Values of the first topic. An empty list matches every event.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<schemas::Hex32>))]
    pub topics: Vec<B256>,
    /// An entry with this field selects nothing itself. It bounds the events that other entries select.
    pub from_block: Option<u64>,
}

impl FilterStatus {
    #[must_use]
    pub fn new(chain: Option<u64>, filter: EventFilter) -> Self {
        Self { chain, address: filter.address, topics: filter.topics0, from_block: None }
    }

    /// None for a subscription without a first block.
    #[must_use]
    pub fn of_subscription(subscription: &Subscription) -> Option<Self> {
        let first = *subscription.blocks.start();
        (first > 0)
            .then(|| Self { from_block: Some(first), ..Self::new(subscription.chain_id, subscription.filter.clone()) })
    }
}

/// A proposed plugin bundle. It becomes active when members with enough stake have loaded it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProposedStatus {
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
    /// The member that proposed it.
    #[cfg_attr(feature = "openapi", schema(value_type = u64))]
    pub by: NodeId,
    /// Members that have it loaded.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<u64>))]
    pub ready: Vec<NodeId>,
    /// Members that refuse to run it, with their reasons.
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>))]
    pub refused: BTreeMap<NodeId, String>,
    /// One for each quorum, according to the stakes in the ledger. Empty while the ledger has none.
    #[serde(default)]
    pub stakes: Vec<ReadyStake>,
    /// All members.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, Readiness>))]
    pub members: BTreeMap<NodeId, Readiness>,
}

impl ProposedStatus {
    /// `own_wait` is this node and its reason, if the bundle waits here.
    pub(super) fn of(state: &State, digest: B256, by: NodeId, own_wait: Option<(NodeId, String)>) -> Self {
        let mut reports = state.bundle_reports.get(&digest).cloned().unwrap_or_default();
        reports.waiting.extend(own_wait);
        let readiness = |(node, member): (&NodeId, &Member)| {
            let readiness = match (reports.refused.get(node), reports.waiting.get(node)) {
                _ if reports.ready.contains(node) => Readiness::Ready,
                (Some(why), _) => Readiness::Refused { why: printable(why) },
                _ if member.down => Readiness::Down,
                (None, Some(why)) => Readiness::Waiting { why: printable(why) },
                (None, None) => Readiness::Unreported,
            };
            (*node, readiness)
        };
        let members = state.members.iter().map(readiness).collect_tree();
        let stakes = ready_stakes(state, digest);
        Self { digest, by, ready: reports.ready.into_iter().collect(), refused: reports.refused, stakes, members }
    }

    /// Says how much stake is ready, and who is missing and why. The text is one line, and safe to print.
    #[must_use]
    pub fn progress(&self) -> String {
        let mut parts: Vec<String> =
            self.stakes.iter().map(|stake| describe_stake(stake, self.stakes.len() > 1)).collect();
        if parts.is_empty() {
            parts.push(match self.ready.len() {
                1 => "1 member is ready".to_owned(),
                count => format!("{count} members are ready"),
            });
        }
        parts.extend(self.members.iter().filter_map(|(node, readiness)| readiness.describe(*node)));
        parts.join("; ")
    }
}

fn describe_stake(stake: &ReadyStake, names_quorum: bool) -> String {
    let ReadyStake { quorum, ready_percent, needed_percent, needed_if_all_up_percent } = *stake;
    let place = if names_quorum { format!(" in quorum {quorum}") } else { String::new() };
    let alternative = needed_if_all_up_percent
        .filter(|lower| *lower < needed_percent)
        .map(|lower| format!(" ({lower} % if every member that is up is ready)"))
        .unwrap_or_default();
    format!("{ready_percent} % of the stake{place} is ready, {needed_percent} % is needed{alternative}")
}

/// The release channel that this node follows. Anybody can read it, so it must not contain credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChannelStatus {
    /// A registry reference or a URL.
    pub source: String,
    /// Unix time of the last check. None before the first one.
    pub checked_at_ms: Option<u64>,
    /// None if the last check succeeded.
    pub error: Option<ChannelError>,
    /// The last release that the channel offered.
    pub seen: Option<ChannelRelease>,
}

impl ChannelStatus {
    pub(crate) fn warning(&self) -> Option<String> {
        let ChannelError { code, message } = self.error.as_ref()?;
        Some(format!("the channel {} fails: {code}: {}", printable(&self.source), printable(message)))
    }
}

/// Why the last check of a channel failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChannelError {
    pub code: String,
    pub message: String,
}

/// A release that a channel offered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChannelRelease {
    /// The digest of its bundle.
    #[cfg_attr(feature = "openapi", schema(value_type = schemas::Hex32))]
    pub digest: B256,
    /// The number of activations for which it is signed.
    pub sequence: u64,
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    const NEW: B256 = B256::repeat_byte(2);

    /// A cluster of four in which all but the returned member have `NEW` ready.
    fn three_ready() -> (State, NodeId) {
        let mut state = Sim::with(|_| {}).state().clone();
        let mut ready = state.voters.clone();
        let last = ready.pop_last().unwrap();
        state.bundle_reports.entry(NEW).or_default().ready = ready;
        (state, last)
    }

    #[test]
    fn progress_names_the_stakes_and_who_is_missing() {
        let (mut state, last) = three_ready();
        let progress = |state: &State, own_wait| ProposedStatus::of(state, NEW, last, own_wait).progress();
        let stakes = "75 % of the stake is ready, 77 % is needed (67 % if every member that is up is ready)";
        assert_eq!(progress(&state, None), format!("{stakes}; node {last} has not reported"));
        let own_wait = Some((last, "no secret".to_owned()));
        assert_eq!(progress(&state, own_wait), format!("{stakes}; node {last} waits: no secret"));
        state.members.get_mut(&last).unwrap().down = true;
        assert_eq!(progress(&state, None), format!("{stakes}; node {last} is down"));

        let (mut state, _) = three_ready();
        state.bundle_reports.get_mut(&NEW).unwrap().waiting.insert(last, "no\nsecret".to_owned());
        let expected = format!("{stakes}; node {last} waits: no secret");
        assert_eq!(progress(&state, None), expected);
    }

    #[test]
    fn a_member_that_cannot_load_the_active_bundle_is_left_behind() {
        let (mut state, last) = three_ready();
        assert!(left_behind(&state, last, None).is_empty());
        state.bundle = NEW;
        let why = "no grant".to_owned();
        state.bundle_reports.get_mut(&NEW).unwrap().waiting.insert(last, why.clone());
        assert_eq!(left_behind(&state, last, None), BTreeMap::from([(last, Readiness::Waiting { why })]));
    }

    #[test]
    fn the_status_of_another_release_is_read_and_printed_without_control_characters() {
        let json = format!(
            r#"{{"digest":"{NEW}","by":1,"ready":[1,2],"refused":{{}},"members":{{"3":{{"state":"refused","why":"no\u001bfuel"}}}}}}"#
        );
        let status: ProposedStatus = serde_json::from_str(&json).unwrap();
        assert_eq!(status.progress(), "2 members are ready; node 3 refuses it: no fuel");
        assert_eq!(serde_json::from_str::<Readiness>(r#"{"state":"later"}"#).unwrap(), Readiness::Unreported);
    }
}
