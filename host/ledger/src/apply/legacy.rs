//! Rules that only ledger versions 2 and 3 use.

use std::collections::BTreeSet;

use eigenshift_types::NodeId;

use crate::rules::majority;
use crate::state::{Complaints, State};

/// Maximum number of stored complaints of the whole cluster.
const MAX_COMPLAINTS: usize = 64;
/// Maximum number of complaints that a member can have without support from another member.
const MAX_UNSUPPORTED_COMPLAINTS: usize = 8;

/// Frees a slot in the list of complaints, which all members share. A single member cannot evict the others'
/// complaints, but two colluding members can.
pub(super) fn evict_complaint(state: &mut State, author: NodeId) {
    let is_unsupported = |known: &Complaints| known.by.len() == 1 && known.by.contains_key(&author);
    if state.complaints.iter().filter(|known| is_unsupported(known)).count() >= MAX_UNSUPPORTED_COMPLAINTS {
        let oldest = state.complaints.iter().position(is_unsupported);
        oldest.and_then(|oldest| state.complaints.remove(oldest));
    }
    if state.complaints.len() >= MAX_COMPLAINTS {
        state.complaints.pop_front();
    }
}

/// A complaint needs a majority of all members, not of the voters.
pub(super) fn is_upheld(state: &State, by: &BTreeSet<&NodeId>) -> bool {
    by.iter().filter(|node| state.members.contains_key(node)).count() >= majority(state.members.len())
}
