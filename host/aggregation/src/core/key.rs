//! The state of one response key of a task.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_bls::Signature;
use eigenshift_types::{B256, Bytes, ResponseKey, Stake};

use super::Ticket;
use crate::operators::Operator;
use crate::{ConflictingResponse, KeyProgress, KeyStage, TaskQuorums};

/// The first valid response of an operator, which counts for the certificate.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountedResponse {
    pub(super) digest: B256,
    pub(super) signature: Signature,
    /// Whether the signature was verified individually and is valid. A signature that was verified only in a sum cannot serve as evidence.
    pub(super) valid_alone: bool,
    /// Whether a second digest of the operator was handled. Evidence is reported only once.
    pub(super) equivocated: bool,
}

/// The operators that signed one digest.
#[derive(Debug)]
struct DigestGroup {
    /// Payload and extension of the group's first response.
    payload: Bytes,
    extension: Bytes,
    /// Stake that has signed in each of the task's quorums.
    stakes: Vec<Stake>,
    signers: usize,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    Collecting,
    Window { winner: B256, until: Duration },
    Certified { digest: B256 },
}

/// Invariant: an operator is in at most one group, so there are no more groups than operators.
#[derive(Debug)]
pub(super) struct KeyState {
    stage: Stage,
    /// By the operator's position in the set.
    responses: BTreeMap<usize, CountedResponse>,
    groups: BTreeMap<B256, DigestGroup>,
}

impl KeyState {
    pub(super) fn collecting() -> Self {
        Self { stage: Stage::Collecting, responses: BTreeMap::new(), groups: BTreeMap::new() }
    }

    pub(super) fn certified(digest: B256) -> Self {
        Self { stage: Stage::Certified { digest }, ..Self::collecting() }
    }

    pub(super) fn response_of(&self, position: usize) -> Option<CountedResponse> {
        self.responses.get(&position).copied()
    }

    /// Returns the digest that won, if the key is certified.
    pub(super) fn certified_digest(&self) -> Option<B256> {
        match self.stage {
            Stage::Certified { digest } => Some(digest),
            Stage::Collecting | Stage::Window { .. } => None,
        }
    }

    /// Returns the end of the window and the winning digest, if the key is in its window.
    pub(super) fn in_window(&self) -> Option<(Duration, B256)> {
        match self.stage {
            Stage::Window { winner, until } => Some((until, winner)),
            Stage::Collecting | Stage::Certified { .. } => None,
        }
    }

    /// Returns how many operators have signed any digest.
    pub(super) fn responses(&self) -> usize {
        self.responses.len()
    }

    /// Counts the valid response of an operator that has none yet.
    pub(super) fn add(&mut self, ticket: &Ticket, operator: &Operator, quorums: &TaskQuorums, valid_alone: bool) {
        let counted =
            CountedResponse { digest: ticket.digest, signature: ticket.signature, valid_alone, equivocated: false };
        self.responses.insert(ticket.position, counted);
        let group = self.groups.entry(ticket.digest).or_insert_with(|| DigestGroup {
            payload: ticket.payload.clone(),
            extension: ticket.extension.clone(),
            stakes: vec![Stake::default(); quorums.count()],
            signers: 0,
        });
        group.signers += 1;
        quorums.add(&mut group.stakes, operator);
    }

    /// Returns whether this digest is the first to reach the quorums.
    pub(super) fn is_first_with_quorums(&self, digest: B256, quorums: &TaskQuorums) -> bool {
        let group = self.groups.get(&digest).filter(|_| matches!(self.stage, Stage::Collecting));
        group.is_some_and(|group| quorums.unreached(&group.stakes).is_none())
    }

    /// Returns the stake that has signed a digest. `None` if a digest has reached the quorums.
    pub(super) fn collected(&self, digest: B256, quorums: &TaskQuorums) -> Option<Vec<Stake>> {
        let none = || vec![Stake::default(); quorums.count()];
        matches!(self.stage, Stage::Collecting)
            .then(|| self.groups.get(&digest).map_or_else(none, |group| group.stakes.clone()))
    }

    pub(super) fn signers(&self, digest: B256) -> usize {
        self.groups.get(&digest).map_or(0, |group| group.signers)
    }

    /// Records the verdict on the operator's first response. It was verified individually because the operator signed a second
    /// digest.
    pub(super) fn judge_first(&mut self, position: usize, valid: bool) {
        if let Some(first) = self.responses.get_mut(&position) {
            first.valid_alone = valid;
            first.equivocated = true;
        }
    }

    /// Returns a counted response in the form that evidence needs.
    pub(super) fn evidence(&self, counted: &CountedResponse) -> Option<ConflictingResponse> {
        self.groups.get(&counted.digest).map(|group| ConflictingResponse {
            digest: counted.digest,
            signature: counted.signature.encode(),
            payload: group.payload.clone(),
            extension: group.extension.clone(),
        })
    }

    pub(super) fn begin_window(&mut self, winner: B256, until: Duration) {
        self.stage = Stage::Window { winner, until };
    }

    /// Stops collection. The responses are kept, to recognise duplicates and conflicts.
    pub(super) fn end(&mut self, digest: B256) {
        self.stage = Stage::Certified { digest };
    }

    /// Marks the key as certified. Returns the winner's payload, and its signatures by position of the signer.
    pub(super) fn take_winner(&mut self, winner: B256) -> (Bytes, BTreeMap<usize, Signature>) {
        let payload = self.groups.get(&winner).map(|group| group.payload.clone()).unwrap_or_default();
        self.end(winner);
        let of_winner = self.responses.iter().filter(|(_, counted)| counted.digest == winner);
        (payload, of_winner.map(|(position, counted)| (*position, counted.signature)).collect())
    }

    pub(super) fn progress(&self, key: ResponseKey, quorums: &TaskQuorums) -> KeyProgress {
        let (stage, digest) = match self.stage {
            Stage::Collecting => (KeyStage::Collecting, self.leading(quorums)),
            Stage::Window { winner, .. } => (KeyStage::Window, winner),
            Stage::Certified { digest } => (KeyStage::Certified, digest),
        };
        let group = self.groups.get(&digest);
        let none = vec![Stake::default(); quorums.count()];
        KeyProgress {
            key,
            stage,
            digest,
            signers: group.map_or(0, |group| group.signers),
            percent: quorums.percent(group.map_or(&none, |group| &group.stakes)),
        }
    }

    /// Returns the digest that is nearest to the quorums. The quorum with the lowest percentage decides.
    fn leading(&self, quorums: &TaskQuorums) -> B256 {
        let rank = |group: &DigestGroup| (quorums.percent(&group.stakes).into_iter().min(), group.signers);
        self.groups.iter().max_by_key(|(_, group)| rank(group)).map(|(digest, _)| *digest).unwrap_or_default()
    }
}
