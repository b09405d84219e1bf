//! An open task.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_bls::Signature;
use eigenshift_types::{B256, Bitmap, Certificate, OperatorId, ResponseKey, Stake, TaskIndex};

use super::key::{CountedResponse, KeyState};
use super::{Admission, INCORRECT_LIMIT, Precheck, Ticket, Verdict};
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
    eligible: usize,
    keys: BTreeMap<ResponseKey, KeyState>,
    /// The keys that are in their window, ordered by its deadline.
    windows: BTreeSet<(Duration, ResponseKey)>,
    /// Number of keys that each operator has responded to, by position in the set.
    answered: BTreeMap<usize, usize>,
    /// Number of invalid signatures of each operator.
    incorrect: BTreeMap<usize, u32>,
}

impl Task {
    pub(super) fn new(task: TaskAggregation, generation: u64) -> Result<Self, Error> {
        if task.max_keys == 0 {
            return Err(Error::NoKeys);
        }
        let quorums = TaskQuorums::resolve(&task.operators, &task.quorums)?;
        let eligible = task.operators.all().iter().filter(|operator| quorums.multiplicity(operator) > 0).count();
        Ok(Self {
            index: task.task,
            generation,
            operators: task.operators,
            quorums,
            policy: task.policy,
            max_keys: task.max_keys,
            eligible,
            keys: task.certified.into_iter().map(|(key, digest)| (key, KeyState::certified(digest))).collect(),
            windows: BTreeSet::new(),
            answered: BTreeMap::new(),
            incorrect: BTreeMap::new(),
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
        if counted.is_some_and(|own| own.digest == response.digest && own.signature.encode() == response.signature) {
            return Ok(Precheck::Known(Accepted::Duplicate));
        }
        if self.incorrect.get(&position).is_some_and(|count| *count >= INCORRECT_LIMIT) {
            return Err(ResponseError::TooManyIncorrect { limit: INCORRECT_LIMIT });
        }
        Ok(Precheck::Decode(self.operators.curve()))
    }

    /// Returns the operator's position in the set, and the operator.
    fn signer(&self, id: OperatorId) -> Result<(usize, &Operator), ResponseError> {
        let position = self.operators.position(id);
        let signer = position.and_then(|position| Some((position, self.operators.get(position)?)));
        signer.ok_or(ResponseError::UnknownOperator(id))
    }

    /// Returns the operator's response that counts for this key.
    fn counted(&self, position: usize, key: &ResponseKey) -> Option<CountedResponse> {
        self.keys.get(key)?.response_of(position)
    }

    pub(super) fn incorrect(&mut self, operator: OperatorId) {
        if let Some(position) = self.operators.position(operator) {
            let count = self.incorrect.entry(position).or_default();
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
        let first = self.counted(position, &response.key).filter(|first| !first.valid_alone);
        Ok(Admission::Verify(Box::new(Ticket {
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
                // An operator has one signature per digest, so any other point is invalid.
                let same = first.signature == signature;
                Some(if same { Ok(Accepted::Duplicate) } else { Err(ResponseError::Incorrect) })
            }
            Some(first) if first.equivocated => Some(Err(ResponseError::Equivocation { first: first.digest })),
            // A second digest is verified even if the key is certified, because it is evidence.
            Some(_) => None,
            None => {
                if let Some(digest) = self.keys.get(key).and_then(KeyState::certified_digest) {
                    return Some(Ok(Accepted::AlreadyCertified { digest }));
                }
                let answered = self.answered.get(&position).copied().unwrap_or_default();
                (answered >= self.max_keys).then_some(Err(ResponseError::TooManyKeys { max: self.max_keys }))
            }
        }
    }

    pub(super) fn may_settle<'a>(&self, ticket: &'a Ticket, others: impl Iterator<Item = &'a Ticket>) -> bool {
        let none = || Some(vec![Stake::default(); self.quorums.count()]);
        let collected = self.keys.get(&ticket.key).map_or_else(none, |key| key.collected(ticket.digest, &self.quorums));
        let Some(mut stakes) = collected else { return true };
        let same = others.filter(|other| (&other.key, other.digest) == (&ticket.key, ticket.digest));
        for operator in same.chain([ticket]).filter_map(|ticket| self.operators.get(ticket.position)) {
            self.quorums.add(&mut stakes, operator);
        }
        ticket.first.is_some() || self.quorums.unreached(&stakes).is_none()
    }

    fn known_outcome_of(&self, ticket: &Ticket) -> Option<Outcome> {
        self.known_outcome(ticket.position, &ticket.key, ticket.digest, ticket.signature)
    }

    pub(super) fn count(
        &mut self,
        ticket: &Ticket,
        verdict: Verdict,
        now: Duration,
        events: &mut Vec<Event>,
    ) -> Outcome {
        if !verdict.valid {
            self.incorrect(ticket.operator);
            return Err(ResponseError::Incorrect);
        }
        // Other responses may have been counted during the verification.
        if let Some(outcome) = self.known_outcome_of(ticket) {
            return outcome;
        }
        if let Some(first) = self.counted(ticket.position, &ticket.key) {
            return Err(self.equivocation(ticket, first, verdict.first, events));
        }
        self.add(ticket, true)?;
        self.settle(&ticket.key, ticket.digest, now, events);
        Ok(Accepted::Counted)
    }

    pub(super) fn count_sum(
        &mut self,
        tickets: &[Ticket],
        now: Duration,
        events: &mut Vec<Event>,
    ) -> Option<Vec<Outcome>> {
        let first = tickets.first()?;
        // During the verification, the key may have been certified, or the same responses may have been counted.
        if let Some(outcomes) = tickets.iter().map(|ticket| self.known_outcome_of(ticket)).collect() {
            return Some(outcomes);
        }
        let mut positions = BTreeSet::new();
        let can_be_added = |ticket: &Ticket| {
            self.counted(ticket.position, &ticket.key).is_none()
                && self.known_outcome_of(ticket).is_none()
                && self.operators.get(ticket.position).is_some()
        };
        if !tickets.iter().all(|ticket| can_be_added(ticket) && positions.insert(ticket.position)) {
            return None;
        }
        let outcomes = tickets.iter().map(|ticket| self.add(ticket, false).map(|()| Accepted::Counted)).collect();
        // Certify only after all are added: a certificate must contain all of the sum or none of it.
        self.settle(&first.key, first.digest, now, events);
        Some(outcomes)
    }

    /// Handles an operator's second digest for a key. Reports evidence if the first response is individually valid.
    fn equivocation(
        &mut self,
        ticket: &Ticket,
        first: CountedResponse,
        first_valid: Option<bool>,
        events: &mut Vec<Event>,
    ) -> ResponseError {
        let valid = match first_valid {
            _ if first.valid_alone => true,
            Some(valid) if ticket.first == Some((first.digest, first.signature)) => valid,
            // The first response was counted during this verification. When the operator resends the second, both
            // are verified.
            _ => return ResponseError::Busy,
        };
        let first_evidence = self.keys.get_mut(&ticket.key).and_then(|key| {
            key.judge_first(ticket.position, valid);
            key.evidence(&first)
        });
        if let Some(first) = first_evidence.filter(|_| valid) {
            events.push(Event::Equivocation(Evidence {
                task: self.index,
                key: ticket.key.clone(),
                operator: ticket.operator,
                curve: self.operators.curve(),
                public_key: ticket.public_key.encode(),
                first,
                second: ConflictingResponse {
                    digest: ticket.digest,
                    signature: ticket.signature.encode(),
                    payload: ticket.payload.clone(),
                    extension: ticket.extension.clone(),
                },
            }));
        }
        ResponseError::Equivocation { first: first.digest }
    }

    fn add(&mut self, ticket: &Ticket, valid_alone: bool) -> Result<(), ResponseError> {
        let operator = self.operators.get(ticket.position).ok_or(ResponseError::UnknownOperator(ticket.operator))?;
        let key = self.keys.entry(ticket.key.clone()).or_insert_with(KeyState::collecting);
        key.add(ticket, operator, &self.quorums, valid_alone);
        *self.answered.entry(ticket.position).or_default() += 1;
        Ok(())
    }

    /// Starts the key's window if the digest has just reached the quorums. Certifies the key if waiting longer is
    /// useless.
    fn settle(&mut self, name: &ResponseKey, digest: B256, now: Duration, events: &mut Vec<Event>) {
        let Some(key) = self.keys.get_mut(name) else { return };
        if key.is_first_with_quorums(digest, &self.quorums) {
            let until = match self.policy {
                Policy::AtQuorum => now,
                Policy::Wait { at_most, .. } => now.saturating_add(at_most),
            };
            key.begin_window(digest, until);
            self.windows.insert((until, name.clone()));
        }
        let Some((_, winner)) = key.in_window() else { return };
        let enough = match self.policy {
            Policy::AtQuorum => true,
            Policy::Wait { at_most, non_signers } => {
                at_most.is_zero()
                    || key.responses() >= self.eligible
                    || key.signers(winner).saturating_add(non_signers) >= self.eligible
            }
        };
        if enough {
            self.certify(name, events);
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
        state.end(digest);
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

    /// Certifies a key that is in its window.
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
            signature: Signature::weighted_sum(self.operators.curve(), weighted).encode(),
        }));
    }
}
