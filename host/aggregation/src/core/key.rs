//! The state of one response key of a task.
//!
//! A task can have several results, and a response key identifies one of them. It is not a cryptographic key.

use std::collections::BTreeMap;
use std::time::Duration;

use eigenshift_bls::Signature;
use eigenshift_types::{B256, Bytes, CollectTree, ResponseKey, Stake};

use super::AdmittedResponse;
use crate::operators::Operator;
use crate::{ConflictingResponse, KeyProgress, KeyStage, TaskQuorums};

/// The first valid response of an operator, which counts for the certificate.
#[derive(Clone, Copy, Debug)]
pub(super) struct CountedResponse {
    pub(super) digest: B256,
    pub(super) signature: Signature,
    /// Whether the signature was verified individually and is valid. A signature that was verified only as part of an aggregate cannot
    /// serve as evidence.
    pub(super) verified_individually: bool,
    /// Whether the operator has already been seen signing a different digest. Evidence is reported only once.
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
    /// `winner` has met the thresholds. Late signatures over it are collected until `until`.
    Window {
        winner: B256,
        until: Duration,
    },
    Certified {
        digest: B256,
    },
}

/// Invariant: an operator is in at most one group, so there are no more groups than operators.
#[derive(Debug)]
pub(super) struct KeyState {
    stage: Stage,
    /// Keyed by the operator's index in the operator set.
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

    /// Returns the digest that won, if the response key is certified.
    pub(super) fn certified_digest(&self) -> Option<B256> {
        match self.stage {
            Stage::Certified { digest } => Some(digest),
            Stage::Collecting | Stage::Window { .. } => None,
        }
    }

    /// Returns the window's deadline and the winning digest, if the response key is collecting late signatures.
    pub(super) fn in_window(&self) -> Option<(Duration, B256)> {
        match self.stage {
            Stage::Window { winner, until } => Some((until, winner)),
            Stage::Collecting | Stage::Certified { .. } => None,
        }
    }

    /// Returns how many operators have signed any digest.
    pub(super) fn response_count(&self) -> usize {
        self.responses.len()
    }

    /// Records an operator's first valid response.
    pub(super) fn add(
        &mut self,
        response: &AdmittedResponse,
        operator: &Operator,
        quorums: &TaskQuorums,
        verified_individually: bool,
    ) {
        let counted = CountedResponse {
            digest: response.digest,
            signature: response.signature,
            verified_individually,
            equivocated: false,
        };
        self.responses.insert(response.position, counted);
        let group = self.groups.entry(response.digest).or_insert_with(|| DigestGroup {
            payload: response.payload.clone(),
            extension: response.extension.clone(),
            stakes: vec![Stake::default(); quorums.count()],
            signers: 0,
        });
        group.signers += 1;
        quorums.add(&mut group.stakes, operator);
    }

    /// Returns whether this digest is the first to meet the thresholds.
    pub(super) fn is_first_to_meet_thresholds(&self, digest: B256, quorums: &TaskQuorums) -> bool {
        let group = self.groups.get(&digest).filter(|_| matches!(self.stage, Stage::Collecting));
        group.is_some_and(|group| quorums.first_shortfall(&group.stakes).is_none())
    }

    /// Returns the stake that has signed a digest. `None` if a digest has met the thresholds.
    pub(super) fn collected_stakes(&self, digest: B256, quorums: &TaskQuorums) -> Option<Vec<Stake>> {
        let no_stake = || vec![Stake::default(); quorums.count()];
        matches!(self.stage, Stage::Collecting)
            .then(|| self.groups.get(&digest).map_or_else(no_stake, |group| group.stakes.clone()))
    }

    pub(super) fn signers(&self, digest: B256) -> usize {
        self.groups.get(&digest).map_or(0, |group| group.signers)
    }

    /// Records that the operator signed a second digest. `valid` is the result of verifying its first response individually.
    pub(super) fn record_equivocation(&mut self, position: usize, valid: bool) {
        if let Some(first) = self.responses.get_mut(&position) {
            first.verified_individually = valid;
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
    pub(super) fn mark_certified(&mut self, digest: B256) {
        self.stage = Stage::Certified { digest };
    }

    /// Marks the response key as certified. Returns the payload of the winning digest, and the signatures over that digest, keyed by signer
    /// index.
    pub(super) fn take_winner(&mut self, winner: B256) -> (Bytes, BTreeMap<usize, Signature>) {
        let payload = self.groups.get(&winner).map(|group| group.payload.clone()).unwrap_or_default();
        self.mark_certified(winner);
        let of_winner = self.responses.iter().filter(|(_, counted)| counted.digest == winner);
        (payload, of_winner.map(|(position, counted)| (*position, counted.signature)).collect_tree())
    }

    pub(super) fn progress(&self, key: ResponseKey, quorums: &TaskQuorums) -> KeyProgress {
        let (stage, digest) = match self.stage {
            Stage::Collecting => (KeyStage::Collecting, self.leading_digest(quorums)),
            Stage::Window { winner, .. } => (KeyStage::Window, winner),
            Stage::Certified { digest } => (KeyStage::Certified, digest),
        };
        let group = self.groups.get(&digest);
        let no_stake = vec![Stake::default(); quorums.count()];
        KeyProgress {
            key,
            stage,
            digest,
            signers: group.map_or(0, |group| group.signers),
            percent: quorums.percent(group.map_or(&no_stake, |group| &group.stakes)),
        }
    }

    /// Returns the digest that is closest to the thresholds, ranked by its lowest stake percentage across quorums.
    fn leading_digest(&self, quorums: &TaskQuorums) -> B256 {
        let rank = |group: &DigestGroup| (quorums.percent(&group.stakes).into_iter().min(), group.signers);
        self.groups.iter().max_by_key(|(_, group)| rank(group)).map(|(digest, _)| *digest).unwrap_or_default()
    }
}
