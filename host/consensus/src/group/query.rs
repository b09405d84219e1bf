//! The requests that this crate serves itself. They travel as [`Call::Ask`], so that a release which lacks one refuses it.

use bytes::Bytes;
use strum::VariantArray;

use super::gate::{Charge, Sender};
use crate::transport::CallError;
use crate::transport::rpc::{Call, CallReply};

/// For calls that are answered from memory.
pub(super) const QUERIES: Charge = Charge::per_second("Raft queries", 1000);
/// For calls that make the receiver call others, or hash its state.
pub(super) const CHECKS: Charge = Charge::per_second("Raft checks", 50);

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(super) enum Query {
    /// Whether the receiver reaches enough voters to be elected.
    ReachesVoters,
    /// Whether it suspects the leader of a term.
    SuspectsLeader,
    /// Whether its log lists a node as a voter.
    IsVoter,
    /// Whether it agrees that a voter is absent.
    IsAbsent,
    /// See [`crate::Group::is_halted`].
    IsHalted,
    /// Exchanges the sender's [watermark](super::watermark) for its earlier one.
    Watermark,
    /// See [`crate::Group::announce_url`].
    Announce,
    /// Like [`Self::Watermark`], for the signing guard.
    GuardWatermark,
    /// Whether it has applied a membership entry with this index and digest.
    HasMembership,
    /// Whether its state at an index had this digest. See [`super::history`].
    HasSnapshot,
}

impl Query {
    /// The name on the wire, who may send the query, and its charge.
    pub(super) const fn declaration(self) -> (&'static str, Sender, Charge) {
        match self {
            Self::ReachesVoters => ("reaches-voters", Sender::Member, CHECKS),
            Self::SuspectsLeader => ("suspects-leader", Sender::Voter, QUERIES),
            Self::IsVoter => ("is-voter", Sender::Member, QUERIES),
            Self::IsAbsent => ("is-absent", Sender::Member, CHECKS),
            Self::IsHalted => ("is-halted", Sender::Member, QUERIES),
            Self::Watermark => ("watermark", Sender::Member, QUERIES),
            Self::Announce => ("announce", Sender::Voter, CHECKS),
            Self::GuardWatermark => ("guard-watermark", Sender::Member, QUERIES),
            Self::HasMembership => ("has-membership", Sender::Member, CHECKS),
            Self::HasSnapshot => ("has-snapshot", Sender::Member, CHECKS),
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::VARIANTS.iter().copied().find(|query| query.declaration().0 == name)
    }

    pub(super) fn with(self, body: Bytes) -> Call {
        Call::Ask { kind: self.declaration().0.to_owned(), body }
    }

    /// Asks about a term or a node id.
    pub(super) fn about(self, number: u64) -> Call {
        self.with(Bytes::copy_from_slice(&number.to_be_bytes()))
    }
}

pub(super) fn answer(is_true: bool) -> CallReply {
    CallReply::Ask(Bytes::from_static(if is_true { b"true" } else { b"false" }))
}

/// Reads an [`answer`].
pub(super) fn verdict(reply: &Result<CallReply, CallError>) -> Option<bool> {
    let reply = reply.as_ref().ok()?;
    [true, false].into_iter().find(|verdict| *reply == answer(*verdict))
}
