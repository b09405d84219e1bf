//! An open task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Signature;
use eigenshift_types::{B256, Bitmap, Certificate, CollectTree, OperatorId, ResponseKey, Stake, TaskIndex};

use super::key::{CountedResponse, KeyState};
use super::{Admission, AdmittedResponse, MAX_INVALID_SIGNATURES, Precheck, Verdict};
use crate::operators::Operator;
use crate::{
    Accepted, ConflictingResponse, Error, Event, Evidence, KeyProgress, Operators, Outcome, Policy, Response,
    ResponseError, TaskAggregation, TaskQuorums,
};

#[derive(Debug)]
pub(super) struct Task {
    index: TaskIndex,
    pub(super) generation: u64,
    operators: Arc<Operators>,
    quorums: TaskQuorums,
    policy: Policy,
    max_keys: usize,
    /// Number of operators with stake in the task. When all of them have responded, waiting longer is useless.
    eligible_operators: usize,
    keys: BTreeMap<ResponseKey, KeyState>,
    /// The response keys that are collecting late signatures, ordered by deadline.
    windows: BTreeSet<(Duration, ResponseKey)>,
    /// Number of response keys that each operator has responded to, keyed by the operator's index in the set.
    keys_per_operator: BTreeMap<usize, usize>,
    /// Number of invalid signatures from each operator, keyed by the operator's index in the set.
    invalid_signatures: BTreeMap<usize, u32>,
}

impl Task {
    pub(super) fn new(task: TaskAggregation, generation: u64) -> Result<Self, Error> {
        if task.max_keys == 0 {
            return Err(Error::NoKeys);
        }
        let quorums = TaskQuorums::resolve(&task.operators, &task.quorums)?;
        let eligible_operators =
            task.operators.all().iter().filter(|operator| quorums.multiplicity(operator) > 0).count();
        Ok(Self {
            index: task.task,
            generation,
            operators: task.operators,
            quorums,
            policy: task.policy,
            max_keys: task.max_keys,
            eligible_operators,
            keys: task.certified.into_iter().map(|(key, digest)| (key, KeyState::certified(digest))).collect_tree(),
            windows: BTreeSet::new(),
            keys_per_operator: BTreeMap::new(),
            invalid_signatures: BTreeMap::new(),
        })
    }

    /// Checks a response before its signature is decoded, because decoding needs expensive curve arithmetic.
    pub(super) fn precheck(&self, response: &Response) -> Result<Precheck, ResponseError> {
        let (position, operator) = self.signer(response.operator)?;
        if self.quorums.multiplicity(operator) == 0 {
            return Err(ResponseError::NoStake(operator.id));
        }
        if !operator.can_sign() {
            return Err(ResponseError::NoKey(operator.id));
        }
        // A counted response is acknowledged again, even if the operator has sent too many invalid ones since.
        let counted = self.counted(position, &response.key);
        if counted.is_some_and(|counted| {
            counted.digest == response.digest && counted.signature.encode() == response.signature
        }) {
            return Ok(Precheck::Known(Accepted::Duplicate));
        }
        if self.invalid_signatures.get(&position).is_some_and(|count| *count >= MAX_INVALID_SIGNATURES) {
            return Err(ResponseError::TooManyIncorrect { limit: MAX_INVALID_SIGNATURES });
        }
        Ok(Precheck::Decode(self.operators.scheme()))
    }

    /// Returns the operator's position in the set, and the operator.
    fn signer(&self, id: OperatorId) -> Result<(usize, &Operator), ResponseError> {
        let position = self.operators.position(id);
        let signer = position.and_then(|position| Some((position, self.operators.get(position)?)));
        signer.ok_or(ResponseError::UnknownOperator(id))
    }

    /// Returns the operator's response that counts for this response key.
    fn counted(&self, position: usize, key: &ResponseKey) -> Option<CountedResponse> {
        self.keys.get(key)?.response_of(position)
    }

    pub(super) fn record_invalid_signature(&mut self, operator: OperatorId) {
        if let Some(position) = self.operators.position(operator) {
            let count = self.invalid_signatures.entry(position).or_default();
            *count = count.saturating_add(1);
        }
    }

    pub(super) fn admit(&self, response: &Response, signature: Signature) -> Result<Admission, ResponseError> {
        // Repeat the precheck: the task may have been closed and reopened since the first check.
        if let Precheck::Known(accepted) = self.precheck(response)? {
            return Ok(Admission::Known(accepted));
        }
        let (position, operator) = self.signer(response.operator)?;
        if let Some(outcome) = self.known_outcome(position, &response.key, response.digest, signature) {
            return outcome.map(Admission::Known);
        }
        let first = self.counted(position, &response.key).filter(|first| !first.verified_individually);
        Ok(Admission::Verify(Box::new(AdmittedResponse {
            task: self.index,
            generation: self.generation,
            position,
            operator: operator.id,
            key: response.key.clone(),
            payload: response.payload.clone(),
            extension: response.extension.clone(),
            digest: response.digest,
            public_key: operator.public_key,
            signature,
            weight: self.quorums.multiplicity(operator),
            first: first.map(|first| (first.digest, first.signature)),
        })))
    }

    /// Returns the outcome of a response that needs no verification. `None` if it must be verified.
    fn known_outcome(&self, position: usize, key: &ResponseKey, digest: B256, signature: Signature) -> Option<Outcome> {
        match self.counted(position, key) {
            Some(first) if first.digest == digest => {
                // With BLS, a signature that differs from the counted one is invalid. An ECDSA signer may produce a new one each time.
                let same = first.signature == signature || !self.operators.scheme().has_unique_signatures();
                Some(if same { Ok(Accepted::Duplicate) } else { Err(ResponseError::Incorrect) })
            }
            Some(first) if first.equivocated => Some(Err(ResponseError::Equivocation { first: first.digest })),
            // A second digest is verified even if the response key is certified, because it is evidence of equivocation.
            Some(_) => None,
            None => {
                if let Some(digest) = self.keys.get(key).and_then(KeyState::certified_digest) {
                    return Some(Ok(Accepted::AlreadyCertified { digest }));
                }
                let key_count = self.keys_per_operator.get(&position).copied().unwrap_or_default();
                (key_count >= self.max_keys).then_some(Err(ResponseError::TooManyKeys { max: self.max_keys }))
            }
        }
    }

    pub(super) fn could_reach_threshold<'a>(
        &self,
        response: &'a AdmittedResponse,
        others: impl Iterator<Item = &'a AdmittedResponse>,
    ) -> bool {
        let none = || Some(vec![Stake::default(); self.quorums.count()]);
        let collected_stakes =
            self.keys.get(&response.key).map_or_else(none, |key| key.collected_stakes(response.digest, &self.quorums));
        let Some(mut stakes) = collected_stakes else { return true };
        let same = others.filter(|other| (&other.key, other.digest) == (&response.key, response.digest));
        let add = |stakes: &mut [Stake], response: &AdmittedResponse| {
            self.operators.get(response.position).inspect(|operator| self.quorums.add(stakes, operator));
        };
        same.for_each(|other| add(&mut stakes, other));
        let is_needed = self.quorums.first_shortfall(&stakes).is_some();
        add(&mut stakes, response);
        response.first.is_some() || (is_needed && self.quorums.first_shortfall(&stakes).is_none())
    }

    pub(super) fn known_outcome_of(&self, response: &AdmittedResponse) -> Option<Outcome> {
        self.known_outcome(response.position, &response.key, response.digest, response.signature)
    }

    pub(super) fn count(
        &mut self,
        response: &AdmittedResponse,
        verdict: Verdict,
        now: Duration,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if !verdict.valid {
            self.record_invalid_signature(response.operator);
            return Err(ResponseError::Incorrect);
        }
        // Other responses may have been counted during the verification.
        if let Some(outcome) = self.known_outcome_of(response) {
            return outcome;
        }
        if let Some(first) = self.counted(response.position, &response.key) {
            return Err(self.handle_equivocation(response, first, verdict.first, events));
        }
        self.add(response, true)?;
        self.advance_stage(&response.key, response.digest, now, events);
        Ok(Accepted::Counted)
    }

    pub(super) fn count_aggregate(
        &mut self,
        responses: &[AdmittedResponse],
        now: Duration,
        events: &mut Vec<Event>,
    ) -> Option<Vec<Outcome>> {
        let first = responses.first()?;
        // During the verification, the response key may have been certified, or the same responses may have been counted.
        if let Some(outcomes) = responses.iter().map(|response| self.known_outcome_of(response)).collect() {
            return Some(outcomes);
        }
        let mut positions = BTreeSet::new();
        let can_be_added = |response: &AdmittedResponse| {
            self.counted(response.position, &response.key).is_none()
                && self.known_outcome_of(response).is_none()
                && self.operators.get(response.position).is_some()
        };
        if !responses.iter().all(|response| can_be_added(response) && positions.insert(response.position)) {
            return None;
        }
        let outcomes = responses.iter().map(|response| self.add(response, false).map(|()| Accepted::Counted)).collect();
        // Certify only after all are added: a certificate must contain all signatures of the aggregate or none of them.
        self.advance_stage(&first.key, first.digest, now, events);
        Some(outcomes)
    }

    /// Handles an operator's second digest for a response key. Reports evidence if the first response is individually valid.
    fn handle_equivocation(
        &mut self,
        response: &AdmittedResponse,
        first: CountedResponse,
        first_valid: Option<bool>,
        events: &mut Vec<Event>,
    ) -> ResponseError {
        let valid = match first_valid {
            _ if first.verified_individually => true,
            Some(valid) if response.first == Some((first.digest, first.signature)) => valid,
            // The first response was counted during this verification. When the operator resends the second response, both are verified.
            _ => return ResponseError::Busy,
        };
        let first_evidence = self.keys.get_mut(&response.key).and_then(|key| {
            key.record_equivocation(response.position, valid);
            key.evidence(&first)
        });
        if let Some(first) = first_evidence.filter(|_| valid) {
            events.push(Event::Equivocation(Evidence {
                task: self.index,
                key: response.key.clone(),
                operator: response.operator,
                scheme: self.operators.scheme(),
                public_key: response.public_key.encode(),
                first,
                second: ConflictingResponse {
                    digest: response.digest,
                    signature: response.signature.encode(),
                    payload: response.payload.clone(),
                    extension: response.extension.clone(),
                },
            }));
        }
        ResponseError::Equivocation { first: first.digest }
    }

    fn add(&mut self, response: &AdmittedResponse, verified_individually: bool) -> Result<(), ResponseError> {
        let operator =
            self.operators.get(response.position).ok_or(ResponseError::UnknownOperator(response.operator))?;
        let key = self.keys.entry(response.key.clone()).or_insert_with(KeyState::collecting);
        key.add(response, operator, &self.quorums, verified_individually);
        *self.keys_per_operator.entry(response.position).or_default() += 1;
        Ok(())
    }

    /// Starts the response key's window if the digest has just met the thresholds. Certifies the response key if waiting longer is useless.
    fn advance_stage(&mut self, response_key: &ResponseKey, digest: B256, now: Duration, events: &mut Vec<Event>) {
        let Some(key) = self.keys.get_mut(response_key) else { return };
        if key.is_first_to_meet_thresholds(digest, &self.quorums) {
            let until = match self.policy {
                Policy::AtQuorum => now,
                Policy::Wait { at_most, .. } => now.saturating_add(at_most),
            };
            key.begin_window(digest, until);
            self.windows.insert((until, response_key.clone()));
        }
        let Some((_, winner)) = key.in_window() else { return };
        let enough = match self.policy {
            Policy::AtQuorum => true,
            Policy::Wait { at_most, non_signers } => {
                at_most.is_zero()
                    || key.response_count() >= self.eligible_operators
                    || key.signers(winner).saturating_add(non_signers) >= self.eligible_operators
            }
        };
        if enough {
            self.certify(response_key, events);
        }
    }

    pub(super) fn tick(&mut self, now: Duration, events: &mut Vec<Event>) {
        while let Some((_, key)) = self.windows.first().filter(|(until, _)| *until <= now).cloned() {
            self.certify(&key, events);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.windows.first().map(|(until, _)| *until)
    }

    pub(super) fn mark_certified(&mut self, key: &ResponseKey, digest: B256) {
        let state = self.keys.entry(key.clone()).or_insert_with(KeyState::collecting);
        if let Some((until, _)) = state.in_window() {
            self.windows.remove(&(until, key.clone()));
        }
        state.mark_certified(digest);
    }

    pub(super) fn close(&mut self, events: &mut Vec<Event>) {
        let keys: Vec<ResponseKey> = self.keys.keys().cloned().collect();
        for key in keys {
            let Some(state) = self.keys.get(&key) else { continue };
            if state.in_window().is_some() {
                self.certify(&key, events);
            } else if state.certified_digest().is_none() {
                events.push(Event::Expired { task: self.index, key });
            }
        }
    }

    pub(super) fn progress(&self) -> Vec<KeyProgress> {
        self.keys.iter().map(|(key, state)| state.progress(key.clone(), &self.quorums)).collect()
    }

    /// Certifies a response key that has met the thresholds, and ends its window.
    fn certify(&mut self, key: &ResponseKey, events: &mut Vec<Event>) {
        let Some(state) = self.keys.get_mut(key) else { return };
        let Some((until, digest)) = state.in_window() else { return };
        self.windows.remove(&(until, key.clone()));
        let (payload, signatures) = state.take_winner(digest);
        let weighted = signatures.iter().filter_map(|(position, signature)| {
            self.operators.get(*position).map(|operator| (*signature, self.quorums.multiplicity(operator)))
        });
        events.push(Event::Certified(Certificate {
            task: self.index,
            key: key.clone(),
            payload,
            digest,
            signers: Bitmap::from_fn(self.operators.len(), |position| signatures.contains_key(&position)),
            signature: self.operators.scheme().combine(weighted),
        }));
    }
}
