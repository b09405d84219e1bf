//! Decides whether an automatic rollback is allowed. The leader and each voter apply these rules themselves.

use std::collections::BTreeSet;

use eigenshift_ledger::State;
use eigenshift_ledger::apply::bundles::active_bundle_fails_at;
use eigenshift_types::{B256, OperatorSet};

use crate::context::AvsContext;

/// What the rules need beside the ledger.
#[derive(Clone, Default)]
pub(super) struct RollbackView {
    pub unix_ms: u64,
    pub is_trial_open: bool,
    /// The loaded bundles without `rollback = false`.
    pub allowing: BTreeSet<B256>,
    /// The loaded bundles with it.
    pub forbidding: BTreeSet<B256>,
}

impl RollbackView {
    pub fn of(ctx: &AvsContext, state: &State) -> Self {
        let allows = |digest: &B256| ctx.versions().get(*digest).is_some_and(|logic| logic.allows_rollback());
        let (allowing, forbidding) = ctx.versions().digests().into_iter().partition(allows);
        Self {
            unix_ms: ctx.env.clock.unix_ms(),
            is_trial_open: ctx.trial.is_open(state, ctx.now()),
            allowing,
            forbidding,
        }
    }

    /// Why the active bundle must stay, whatever the target.
    pub fn objection(&self, state: &State, set: &OperatorSet) -> Option<&'static str> {
        if !self.is_trial_open {
            return Some("the active bundle has passed its trial, so only its publisher can roll it back");
        }
        (!active_bundle_fails_at(state, set, self.unix_ms))
            .then_some("the active bundle has not failed for a third of the stake within the last hour")
    }

    /// Why `target` must not come back. Every version after it must allow that, or a leader could skip the one that
    /// marks it as faulty.
    pub fn objection_to(&self, state: &State, target: B256) -> Option<&'static str> {
        let skipped = state.former_bundles.iter().rev().take_while(|digest| **digest != target);
        std::iter::once(&state.bundle).chain(skipped).find_map(|digest| {
            if self.forbidding.contains(digest) {
                return Some("a later version has `rollback = false`, so only a publisher can restore it");
            }
            (!self.allowing.contains(digest))
                .then_some("a later version is not loaded here, and may have `rollback = false`")
        })
    }
}

#[cfg(test)]
mod tests {
    use eigenshift_testing::ledger::Sim;

    use super::*;

    #[test]
    fn no_rollback_reaches_a_version_that_a_later_one_marks_as_faulty() {
        let [faulty, fix, next] = [1, 2, 3].map(B256::repeat_byte);
        let mut state = Sim::with(|_| {}).state().clone();
        let mut view =
            RollbackView { allowing: [faulty, next].into(), forbidding: [fix].into(), ..RollbackView::default() };
        state.bundle = fix;
        state.former_bundles.push_back(faulty);
        assert!(view.objection_to(&state, faulty).is_some());
        state.bundle = next;
        state.former_bundles.push_back(fix);
        assert_eq!([faulty, fix].map(|target| view.objection_to(&state, target).is_some()), [true, false]);
        view.forbidding.clear();
        assert!(view.objection_to(&state, faulty).is_some(), "the fix is not loaded");
    }
}
