//! Turns the members' observations into a task's request, or explains why they do not suffice. Runs on the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use eigenshift_engine_authority::pins::RequirementError;
use eigenshift_engine_logic::observed::{Author, Entry, Observed, Rules};
use eigenshift_engine_logic::{Observer, catch_panic};
use eigenshift_engine_reads::delegations::Purpose;
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::queue::QuestionId;
use eigenshift_types::logic::{self, CallError};
use eigenshift_types::{Bytes, CollectTree, NodeId, OperatorSet, Printable, TaskSpec};

use crate::context::AvsContext;

/// How long the leader waits for observations from enough operators to reach the stake threshold.
pub(super) const GATHER_TIMEOUT: Duration = Duration::from_secs(12);
/// An error quotes at most this many different reasons.
const MAX_REASONS: usize = 4;
/// Fits a plugin's longest message (1 KiB) and the host's words before it. Advice comes last, so an honest reason is never truncated.
const MAX_REASON_CHARS: usize = 1280;

/// Why the leader has no usable observations for a task.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum GatherError {
    #[error("too few operators provided an observation: {missing}{reasons}")]
    TooFewObservers {
        /// Describes the missing stake. `reasons` lists why members provided no observation.
        missing: String,
        reasons: String,
    },
    /// Operators whose stake meets the thresholds reject the question as invalid. The ledger keeps only the start of this text.
    #[error("{}", .reasons.trim_start_matches("; "))]
    Rejected { reasons: String },
    #[error(
        "only {count} values fit into a request of {max_request_bytes} bytes: {missing}; shorten the request, or change avs.toml: lower max-bytes in [observe], or without that table, set `agree = false`"
    )]
    TooLarge { count: usize, max_request_bytes: usize, missing: String },
    #[error("the operators got {0} different results, and none has the threshold's stake")]
    Differ(usize),
    #[error(transparent)]
    Requirement(#[from] RequirementError),
    #[error("combine returned no result: {0}")]
    Combine(CallError),
    #[error("the operators are still observing")]
    Pending,
    #[error("too many requests are waiting for the operators to observe")]
    QueueFull,
}

impl GatherError {
    /// Whether the operators reject the question itself.
    pub const fn is_invalid(&self) -> bool {
        matches!(self, Self::Rejected { .. })
    }
}

pub(super) fn log_outcome(trigger: &TriggerId, spec: &TaskSpec, gathered: &Result<Bytes, GatherError>) {
    if let (Err(reason), Some(question)) = (gathered, QuestionId::of_trigger(trigger, spec.reference_block.number)) {
        // `eigenshift dev` reads these fields.
        tracing::debug!(%question, %reason, "a question has no usable observations");
    }
    // `eigenshift dev` reads these too: the ledger has no record of a timer's attempts.
    match (trigger, gathered) {
        (TriggerId::Timer { name, .. }, Ok(_)) => tracing::debug!(timer = %name, "a timer has its observations"),
        (TriggerId::Timer { name, .. }, Err(reason)) => {
            tracing::debug!(timer = %name, %reason, "a timer has no usable observations");
        }
        _ => {}
    }
}

/// Attaches the entries that fit to the task's request, provided that `combine` accepts them.
pub(super) async fn combined_request(
    ctx: &AvsContext,
    observer: &dyn Observer,
    trigger: &TriggerId,
    spec: &TaskSpec,
    rules: &Rules<'_>,
    entries: Vec<Entry>,
) -> Result<Bytes, GatherError> {
    let set = rules.set;
    let entries = if rules.requires_agreement { agreed(rules, &entries)? } else { entries };
    let max_request_bytes = ctx.setting(|settings| settings.max_request_bytes as usize);
    let observed = Observed::fitting(spec.request.clone(), entries, set, max_request_bytes);
    if let Some(missing) = rules.missing(&observed.entries) {
        let count = observed.entries.len();
        return Err(GatherError::TooLarge { count, max_request_bytes, missing });
    }
    // A task that cannot produce a result would occupy capacity until it expires.
    let task = logic::Task { request: spec.request.clone(), ..ctx.task(spec) };
    let combined = catch_panic(observer.combine(&task, &observed.seen(set, &spec.quorums))).await;
    match combined {
        Err(error) if !ctx.counts_against_trial(trigger, &error) => Err(GatherError::Combine(error)),
        // A rollback needs the failure reports of the other operators, who run `combine` only for a task.
        _ => Ok(observed.encode()),
    }
}

/// The entries with a value that the threshold's stake has reported.
fn agreed(rules: &Rules<'_>, entries: &[Entry]) -> Result<Vec<Entry>, GatherError> {
    let mut values = BTreeSet::new();
    let distinct = entries.iter().filter(|entry| values.insert(&entry.given.value));
    let agreed =
        distinct.map(|entry| rules.compatible_with(entry, entries)).find(|equal| rules.missing(equal).is_none());
    agreed.ok_or(GatherError::Differ(values.len()))
}

/// The members that are up, in the set, and whose observations count, with their positions.
pub(super) async fn observers(ctx: &AvsContext, set: &OperatorSet) -> Vec<(NodeId, usize, Author)> {
    let counted = ctx.counted_members(Purpose::Propose).await;
    let positions: BTreeMap<_, _> = set.operators.iter().map(|record| record.address).zip(0..).collect_tree();
    ctx.ledger.read(|state| {
        let up = state.members.iter().filter(|(node, member)| !member.down && counted.contains_key(*node));
        up.filter_map(|(node, member)| {
            Some((*node, *positions.get(&member.operator())?, (member.operator(), *member.key())))
        })
        .collect()
    })
}

/// Makes another member's text safe for the log.
pub(super) fn bounded_reason(why: &str) -> String {
    Printable::Blanked.excerpt(why, MAX_REASON_CHARS)
}

/// Quotes each reason once, with the nodes that gave it. Usually all give the same one.
pub(super) fn format_reasons(reasons: &BTreeMap<NodeId, String>) -> String {
    let mut groups: Vec<(&String, Vec<String>)> = Vec::new();
    for (node, why) in reasons {
        match groups.iter_mut().find(|(known, _)| *known == why) {
            Some((_, nodes)) => nodes.push(node.to_string()),
            None => groups.push((why, vec![node.to_string()])),
        }
    }
    let quote = |(why, nodes): &(&String, Vec<String>)| {
        format!("; {} {}: {why}", if nodes.len() == 1 { "node" } else { "nodes" }, nodes.join(", "))
    };
    groups.iter().take(MAX_REASONS).map(quote).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugins_longest_reason_keeps_its_advice() {
        let why = CallError::Guest(format!("{:>1024}", "add the host to avs.toml")).to_string();
        assert_eq!(bounded_reason(&why), why);
        let endless = bounded_reason(&"a\n".repeat(10 * MAX_REASON_CHARS));
        assert_eq!(endless, format!("{}...", "a ".repeat(MAX_REASON_CHARS / 2)));
    }

    #[test]
    fn equal_reasons_are_quoted_once() {
        let reasons = [(1, "no key"), (2, "too slow"), (3, "no key")].map(|(node, why)| (NodeId(node), why.to_owned()));
        assert_eq!(format_reasons(&BTreeMap::from(reasons)), "; nodes 1, 3: no key; node 2: too slow");
    }
}
