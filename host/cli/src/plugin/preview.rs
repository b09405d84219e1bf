//! Says what an activation does: which questions it reopens, how far it looks back, and whom it leaves behind.

use std::collections::{BTreeMap, BTreeSet};

use eigenshift_engine::status::{FilterStatus, QuestionsStatus, Readiness};
use eigenshift_plugin::Manifest;
use eigenshift_plugin::manifest::Trigger;
use eigenshift_release::Release;
use eigenshift_types::{Address, B256, NodeId};

use super::members::{Members, Replies};
use crate::logs;

/// Bounds what a malicious member can have printed.
const MAX_WARNINGS: usize = 64;

#[derive(Default)]
pub(super) struct Preview {
    digest: B256,
    /// The new version's filters. Until a member has loaded it, only those in its manifest are known.
    new: Vec<FilterStatus>,
    is_loaded: bool,
    /// The questions and the filters before the activation.
    questions: Option<QuestionsStatus>,
    old: Option<Vec<FilterStatus>>,
    /// The block of the shared map's checkpoint before the activation. `None` without shared state.
    checkpoint: Option<u64>,
    shown: BTreeSet<String>,
}

impl Preview {
    pub(super) fn new(digest: B256) -> Self {
        Self { digest, ..Self::default() }
    }

    pub(super) fn of(release: &Release) -> Self {
        let mut preview = Self::new(release.bundle.digest());
        let Ok(manifest) = Manifest::parse(release.bundle.manifest()) else { return preview };
        for trigger in &manifest.triggers {
            if let Trigger::Event { address, topics } | Trigger::ChainEvent { address, topics, .. } = trigger {
                let chain = trigger.source_chain();
                preview.new.push(FilterStatus { chain, address: *address, topics: topics.clone(), from_block: None });
            }
        }
        preview.new.extend(manifest.subscriptions.iter().filter_map(FilterStatus::of_subscription));
        preview
    }

    /// Learns what it still lacks. The first call must precede the activation.
    pub(super) async fn read(&mut self, members: &Members, replies: &Replies) {
        let Some((url, view)) = replies.median(|view| (view.bundles.activations, view.questions.open)) else { return };
        if self.questions.is_none() && view.bundles.active != self.digest {
            self.questions = Some(view.questions.clone());
            self.checkpoint = view.state.as_ref().map(|state| state.next_block);
            if view.questions.sweep.is_some() {
                self.old = members.filters(url, view.bundles.active).await;
            }
        }
        if self.old.is_some()
            && !self.is_loaded
            && let Some((url, _)) = replies.views.iter().find(|(_, view)| view.bundles.loaded.contains(&self.digest))
            && let Some(new) = members.filters(url, self.digest).await
        {
            self.new = new;
            self.is_loaded = true;
        }
    }

    /// Prints what it has not printed before.
    pub(super) fn show(&mut self) {
        let Some(questions) = &self.questions else { return };
        if let Some(line) = self.checkpoint.map(continued).or_else(|| reopened(questions))
            && self.shown.insert(line.clone())
        {
            println!("{line}");
        }
        let Some((sweep, old)) = questions.sweep.zip(self.old.as_ref()) else { return };
        for warning in filter_warnings(old, &self.new, sweep.floor) {
            if self.shown.insert(warning.clone()) {
                logs::warn(&warning);
            }
        }
    }
}

/// Unlike questions, the events of shared state are never read again.
fn continued(checkpoint: u64) -> String {
    format!(
        "this version keeps the shared map: its `step` and its [[state.events]] apply from the checkpoint at its activation, \
         block {checkpoint} or later; earlier events are read again only if the contract calls `_resetState`"
    )
}

fn reopened(QuestionsStatus { open, declined, waiting_triggers, sweep, .. }: &QuestionsStatus) -> Option<String> {
    let Some(sweep) = sweep else {
        return (*open > 0)
            .then(|| format!("open questions: {open}; without a deadline, their tasks keep the old version"));
    };
    Some(format!(
        "questions that this version will reopen: {} ({open} open, {declined} declined, {waiting_triggers} slots and \
         requests); it also gets the events that were ignored or missed since block {}",
        open.saturating_add(*declined).saturating_add(*waiting_triggers),
        sweep.floor
    ))
}

/// Chain, contract, topic (none for all) and first block.
type Selector = (Option<u64>, Address, Option<B256>, Option<u64>);

fn selectors(filter: &FilterStatus) -> impl Iterator<Item = Selector> {
    let topics = filter.topics.iter().copied().map(Some).chain(filter.topics.is_empty().then_some(None));
    topics.map(move |topic| (filter.chain, filter.address, topic, filter.from_block))
}

fn filter_warnings(old: &[FilterStatus], new: &[FilterStatus], floor: u64) -> Vec<String> {
    let bounds = new.iter().filter(|filter| filter.from_block.is_some()).flat_map(selectors);
    let bounded = bounds.map(|(chain, address, topic, _)| (chain, address, topic, None));
    let known: BTreeSet<Selector> = old.iter().flat_map(selectors).chain(bounded).collect();
    let is_known = |(chain, address, topic, from): Selector| {
        known.contains(&(chain, address, topic, from)) || known.contains(&(chain, address, None, from))
    };
    let warning = |FilterStatus { chain, address, from_block, .. }: &FilterStatus| match (*from_block, *chain) {
        (None, _) => Some(format!(
            "the filter for {address} is new and has no `from-block`, so its unanswered events since block {floor} of \
             the AVS's chain become questions; a [[subscription]] in avs.toml bounds it"
        )),
        (Some(from), None) => (from < floor).then(|| {
            format!(
                "`from-block` of {address} cannot reach blocks {from} to {}: their questions must be asked again",
                floor - 1
            )
        }),
        (Some(_), Some(chain)) => Some(format!(
            "`from-block` of {address} on chain {chain} reaches back only to the time of block {floor} of the AVS's chain"
        )),
    };
    new.iter().filter(|filter| !selectors(filter).all(is_known)).filter_map(warning).take(MAX_WARNINGS).collect()
}

/// Names the members that do not run an active version, or are known to be unable to run a proposed one.
pub(super) fn warn_of_left_behind(replies: &Replies, digest: B256) {
    let median = replies.median(|view| (view.bundles.activations, view.bundles.left_behind.len()));
    let Some((_, view)) = median else { return };
    let bundles = &view.bundles;
    let (label, members): (_, BTreeMap<NodeId, Readiness>) = if bundles.active == digest {
        ("left behind", bundles.left_behind.clone())
    } else {
        let proposed = bundles.proposed.iter().filter(|proposal| proposal.digest == digest);
        let members = proposed.flat_map(|proposal| proposal.members.clone());
        ("may be left behind", members.filter(|(_, readiness)| *readiness != Readiness::Unreported).collect())
    };
    for (node, readiness) in members.iter().filter(|(_, known)| **known != Readiness::Ready).take(MAX_WARNINGS) {
        let operator = view.members.iter().find(|member| member.node == *node).and_then(|member| member.operator);
        let operator = operator.map_or("its operator".to_owned(), |account| format!("operator {account}"));
        let why = readiness.describe(*node).unwrap_or_default();
        logs::warn(&format!("{label}: {why}; {operator} signs nothing under this version until it has loaded it"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(topics: &[u8], from_block: Option<u64>) -> FilterStatus {
        let topics = topics.iter().copied().map(B256::repeat_byte).collect();
        FilterStatus { chain: None, address: Address::ZERO, topics, from_block }
    }

    #[test]
    fn only_new_unbounded_filters_and_newly_unreachable_blocks_get_a_warning() {
        for (old, new, expected) in [
            (vec![filter(&[], None)], vec![filter(&[1], None)], ""),
            (vec![filter(&[1], None)], vec![filter(&[1, 2], None)], "has no `from-block`"),
            (vec![filter(&[1], None)], vec![filter(&[], None)], "has no `from-block`"),
            (vec![], vec![filter(&[1], None), filter(&[], Some(100))], ""),
            (vec![], vec![filter(&[1], None), filter(&[1], Some(40))], "blocks 40 to 99"),
            (vec![filter(&[], Some(40))], vec![filter(&[], Some(40))], ""),
        ] {
            let said = filter_warnings(&old, &new, 100);
            assert_eq!(said.len(), usize::from(!expected.is_empty()), "{new:?}: {said:?}");
            assert!(said.concat().contains(expected), "{said:?}");
        }
    }
}
