//! The bundles that this node does not run until its operator acts.

use std::collections::BTreeMap;

use eigenshift_engine_diagnosis::causes::Cause;
use eigenshift_engine_diagnosis::findings::Fault;
use eigenshift_engine_logic::versions::Asks;
use eigenshift_types::{B256, CollectTree};

/// Why a bundle waits. At least one field is set.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    /// What the bundle requests, if it needs the operator's approval.
    pub asks: Option<Asks>,
    /// What the operator's configuration lacks, or why a loaded bundle must not become active.
    pub missing: Option<String>,
}

impl Wait {
    pub fn fault(&self) -> Fault {
        let cause = if self.missing.is_some() { Cause::MissingConfiguration } else { Cause::Unapproved };
        Fault::new(cause, &self.reason())
    }

    /// The reason that other members see.
    pub fn reason(&self) -> String {
        let approval = self.asks.as_ref().map(|_| "its operator has not approved the bundle");
        approval.into_iter().chain(self.missing.as_deref()).collect::<Vec<_>>().join(", and ")
    }
}

/// What a load began with. If it changes, another attempt may have a different result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    generation: u64,
    /// The hash of the bundle's signatures, if it has any.
    signature: Option<B256>,
}

/// The waiting bundles. A bundle that is removed from here is loaded again.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Counts the operator's changes, so that a change during a load is not lost.
    generation: u64,
    bundles: BTreeMap<B256, (Attempt, Wait)>,
    /// Proposed bundles that are loaded, but must not become active now.
    held: BTreeMap<B256, Wait>,
}

impl Waiting {
    pub(super) const fn attempt(&self, signature: Option<B256>) -> Attempt {
        Attempt { generation: self.generation, signature }
    }

    /// Records why a bundle waits, unless the operator has changed something since the load began.
    pub(super) fn insert(&mut self, digest: B256, attempt: Attempt, wait: Wait) {
        if attempt.generation == self.generation {
            self.bundles.insert(digest, (attempt, wait));
        }
    }

    /// Replaces the bundles that are loaded but held back, each with its reason.
    pub(super) fn hold(&mut self, reasons: BTreeMap<B256, String>) {
        self.held =
            reasons.into_iter().map(|(digest, why)| (digest, Wait { asks: None, missing: Some(why) })).collect_tree();
    }

    pub(super) fn retry_all(&mut self) {
        self.generation += 1;
        self.bundles.clear();
    }

    /// Keeps the bundles that are still `wanted` with the same signature, and whose review is current. After a change of the last approved
    /// bundle, a waiting one may no longer request anything new.
    pub(super) fn retain(&mut self, wanted: &BTreeMap<B256, Option<B256>>, last_approved: B256) {
        self.bundles.retain(|digest, (attempt, wait)| {
            wanted.get(digest) == Some(&attempt.signature)
                && wait.asks.as_ref().is_none_or(|asks| asks.before == last_approved)
        });
    }

    pub fn get(&self, digest: B256) -> Option<Wait> {
        self.bundles.get(&digest).map(|(_, wait)| wait.clone())
    }

    /// Applies `part` to each waiting or held bundle, and omits those for which it returns None.
    pub fn collect<T>(&self, part: impl Fn(&Wait) -> Option<T>) -> BTreeMap<B256, T> {
        let unloaded = self.bundles.iter().map(|(digest, (_, wait))| (digest, wait));
        unloaded.chain(&self.held).filter_map(|(digest, wait)| Some((*digest, part(wait)?))).collect_tree()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_waits_until_the_operator_acts_or_its_signature_changes() {
        let digest = B256::repeat_byte(1);
        let wait = || Wait { asks: None, missing: Some("secret `key` is not set".to_owned()) };
        let mut waiting = Waiting::default();
        let attempt = waiting.attempt(None);
        waiting.insert(digest, attempt, wait());
        waiting.retain(&[(digest, None)].into(), B256::ZERO);
        assert_eq!(waiting.get(digest).unwrap().reason(), "secret `key` is not set");
        waiting.retain(&[(digest, Some(B256::ZERO))].into(), B256::ZERO);
        assert!(waiting.get(digest).is_none());

        waiting.insert(digest, attempt, wait());
        waiting.retry_all();
        assert!(waiting.get(digest).is_none());
        waiting.insert(digest, attempt, wait());
        assert!(waiting.get(digest).is_none(), "this load began before the operator's change");
    }
}
