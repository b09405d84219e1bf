//! The state machine: applies batches of log entries, takes and restores snapshots, and halts when it cannot continue safely.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use alloy_primitives::{B256, Bytes, keccak256};
use eigenshift_aggregation::{CertificateError, Operators, check_certificate};
use eigenshift_bls::{Curve, any};
use eigenshift_types::{Certificate, NodeId, OperatorSet, TaskSpec, frame};

use crate::apply;
use crate::command::{Command, SignedCommand};
use crate::reply::Reply;
use crate::settings::Settings;
use crate::state::{CHECKPOINT_INTERVAL, State};

/// An entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerEntry {
    pub index: u64,
    pub term: u64,
    /// The leader that appended the entry.
    pub leader: NodeId,
    pub payload: Payload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The first entry of a new leader. It has no content.
    Blank,
    /// The encoding of a [`SignedCommand`].
    Command(Bytes),
    /// The members that vote in Raft from now on.
    Voters(BTreeSet<NodeId>),
}

/// Why this node must halt the AVS: continuing would make its state diverge from that of the other nodes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Halt {
    /// The new cluster settings name a version that this software does not support.
    #[error(
        "log entry {index} sets {what}, which this version of EigenShift does not support; upgrade this node and start it again"
    )]
    UnknownRules { index: u64, what: String },
    /// This node's state differs from that of a majority of voters.
    #[error(
        "after log entry {index} this node's state has digest {ours}, but that of most voters has {theirs}; keep this node's data directory for analysis, and join again with an empty one"
    )]
    Diverged { index: u64, ours: B256, theirs: B256 },
}

impl From<&Halt> for Reply {
    fn from(halt: &Halt) -> Self {
        Self::Refused { code: "halted".to_owned(), message: halt.to_string() }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Frame(#[from] frame::FrameError),
    /// The cluster settings in the snapshot name a version that this software does not support.
    #[error("the snapshot has {0}, which this version of EigenShift does not support; upgrade this node")]
    UnknownRules(String),
}

/// Why an operator set is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSet {
    #[error(transparent)]
    Content(#[from] eigenshift_aggregation::Error),
    #[error("its keys are over {found}, but the cluster's curve is {expected}")]
    Curve { found: Curve, expected: Curve },
}

/// Why a certificate is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidCertificate {
    #[error("its operator set is not known")]
    UnknownSet,
    #[error(transparent)]
    Content(#[from] CertificateError),
    #[error("the aggregate signature is wrong")]
    Signature,
}

/// Results of expensive curve arithmetic. They can be dropped at any time and recomputed from the state and the log entries.
#[derive(Default)]
pub struct Cache {
    /// Decoded operator sets by digest.
    operators: BTreeMap<B256, Arc<Operators>>,
    /// Ids of valid certificates, see [`certificate_id`].
    verified: BTreeSet<B256>,
}

const MAX_VERIFIED: usize = 8192;

impl Cache {
    /// Returns the decoded form of an operator set in the state.
    fn operators(&mut self, state: &State, digest: B256) -> Option<Arc<Operators>> {
        if let Some(known) = self.operators.get(&digest) {
            return Some(Arc::clone(known));
        }
        let decoded = Arc::new(Operators::from_set(state.sets.get(&digest)?).ok()?);
        self.operators.insert(digest, Arc::clone(&decoded));
        Some(decoded)
    }

    /// Validates a new operator set, whose keys must be on `curve`. The error text becomes part of the reply.
    pub(crate) fn check(&mut self, set: &OperatorSet, curve: Curve) -> Result<(), InvalidSet> {
        // The cached set has the same content as the new set only if the new set's digest is correct.
        let known = self.operators.get(&set.digest).filter(|_| set.compute_digest() == set.digest);
        let decoded = match known {
            Some(known) => Arc::clone(known),
            None => Arc::new(Operators::from_set(set)?),
        };
        if decoded.curve() != curve {
            return Err(InvalidSet::Curve { found: decoded.curve(), expected: curve });
        }
        self.operators.insert(set.digest, decoded);
        Ok(())
    }

    /// Verifies a certificate for a task. The error text becomes part of the reply.
    pub(crate) fn verify(
        &mut self,
        state: &State,
        spec: &TaskSpec,
        certificate: &Certificate,
    ) -> Result<(), InvalidCertificate> {
        let id = certificate_id(spec, certificate);
        if self.verified.contains(&id) {
            return Ok(());
        }
        let operators = self.operators(state, spec.set_digest).ok_or(InvalidCertificate::UnknownSet)?;
        let check = check_certificate(&operators, &spec.quorums, certificate)?;
        if !check.verifies() {
            return Err(InvalidCertificate::Signature);
        }
        self.verified.insert(id);
        Ok(())
    }

    fn prune(&mut self, state: &State) {
        self.operators.retain(|digest, _| state.sets.contains_key(digest));
        if self.verified.len() > MAX_VERIFIED {
            self.verified.clear();
        }
    }
}

/// Above this size, ended tasks are evicted until the state fits in [`LOW_WATERMARK_BYTES`]. The snapshot limit is 64 MiB.
const HIGH_WATERMARK_BYTES: u64 = 48 << 20;
const LOW_WATERMARK_BYTES: u64 = 32 << 20;

fn shrink_state(state: &mut State) {
    loop {
        state.size = frame::canonical(state).len() as u64;
        if state.size <= LOW_WATERMARK_BYTES || !apply::tasks::forget_quarter(state) {
            return;
        }
    }
}

/// Identifies a certificate together with everything that its validity depends on.
fn certificate_id(spec: &TaskSpec, certificate: &Certificate) -> B256 {
    keccak256(frame::canonical(&(spec.set_digest, &spec.quorums, certificate)))
}

/// Applies the log of one AVS.
#[derive(Default)]
pub struct Machine {
    state: State,
    cache: Cache,
    halted: Option<Halt>,
}

impl Machine {
    #[must_use]
    pub const fn state(&self) -> &State {
        &self.state
    }

    /// Returns why the machine has halted. A halted machine applies no more entries.
    #[must_use]
    pub const fn halted(&self) -> Option<&Halt> {
        self.halted.as_ref()
    }

    /// Applies entries in order. Returns one reply for each.
    pub fn apply(&mut self, entries: &[LedgerEntry]) -> Vec<Reply> {
        let prepared = self.prepare(entries);
        self.apply_prepared(prepared, entries)
    }

    /// Applies entries as [`Machine::apply`] does, with the result of [`Machine::prepare`] for the same entries.
    pub fn apply_prepared(&mut self, prepared: Cache, entries: &[LedgerEntry]) -> Vec<Reply> {
        self.learn(prepared);
        entries.iter().map(|entry| self.apply_one(entry)).collect()
    }

    /// Adds precomputed results to the cache, such as those of [`Machine::vouch`].
    pub fn learn(&mut self, results: Cache) {
        self.cache.operators.extend(results.operators);
        self.cache.verified.extend(results.verified);
    }

    /// Checks a certificate without verifying its aggregate signature. Only for the node that built the certificate, which has already
    /// verified each operator's signature.
    #[must_use]
    pub fn vouch(&self, certificate: &Certificate) -> Cache {
        let mut results = Cache::default();
        let Some(task) = self.state.live_task(certificate.task) else { return results };
        let known = self.cache.operators.get(&task.spec.set_digest).cloned();
        let operators = known.or_else(|| results.operators(&self.state, task.spec.set_digest));
        if operators.is_some_and(|set| check_certificate(&set, &task.spec.quorums, certificate).is_ok()) {
            results.verified.insert(certificate_id(&task.spec, certificate));
        }
        results
    }

    fn apply_one(&mut self, entry: &LedgerEntry) -> Reply {
        if let Some(halt) = &self.halted {
            return halt.into();
        }
        match apply::entry(&mut self.state, &mut self.cache, entry) {
            Ok(reply) => {
                if let (Payload::Command(bytes), Reply::Accepted(_)) = (&entry.payload, &reply) {
                    self.state.size = self.state.size.saturating_add(bytes.len() as u64);
                }
                if self.state.size > HIGH_WATERMARK_BYTES {
                    shrink_state(&mut self.state);
                }
                if entry.index.is_multiple_of(CHECKPOINT_INTERVAL) {
                    let encoded = frame::canonical(&self.state);
                    self.state.size = encoded.len() as u64;
                    self.state.checkpoint = (entry.index, keccak256(encoded));
                    self.state.digests.clear();
                    self.cache.prune(&self.state);
                }
                reply
            }
            Err(halt) => {
                let reply = Reply::from(&halt);
                self.halted = Some(halt);
                reply
            }
        }
    }

    /// Precomputes the expensive curve arithmetic for a batch of entries. Takes `&self`, so that readers of the state are not blocked.
    ///
    /// All certificates are verified with one product of pairings. A certificate that is invalid, or whose task is
    /// created in the same batch, is checked when its entry is applied.
    #[must_use]
    pub fn prepare(&self, entries: &[LedgerEntry]) -> Cache {
        let mut prepared = Cache::default();
        let mut ids = Vec::new();
        let mut checks = Vec::new();
        for entry in entries {
            let Payload::Command(bytes) = &entry.payload else { continue };
            match SignedCommand::decode(bytes).and_then(|signed| signed.command()) {
                Ok(Command::OperatorSet(set))
                    if !self.cache.operators.contains_key(&set.digest)
                        && !prepared.operators.contains_key(&set.digest) =>
                {
                    if let Ok(operators) = Operators::from_set(&set) {
                        prepared.operators.insert(set.digest, Arc::new(operators));
                    }
                }
                Ok(Command::Certificate { certificate, .. }) => {
                    let Some(task) = self.state.live_task(certificate.task) else { continue };
                    let id = certificate_id(&task.spec, &certificate);
                    if self.cache.verified.contains(&id) {
                        continue;
                    }
                    let known = self.cache.operators.get(&task.spec.set_digest).cloned();
                    let operators = known.or_else(|| prepared.operators(&self.state, task.spec.set_digest));
                    let Some(operators) = operators else { continue };
                    if let Ok(check) = check_certificate(&operators, &task.spec.quorums, &certificate) {
                        ids.push(id);
                        checks.push(check.item());
                    }
                }
                _ => {}
            }
        }
        let valid = any::verify_each(&checks);
        prepared.verified.extend(ids.into_iter().zip(valid).filter(|(_, valid)| *valid).map(|(id, _)| id));
        prepared
    }

    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        self.state.snapshot()
    }

    /// Replaces the state with that of a snapshot. Changes nothing on failure.
    pub fn restore(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        let state = State::restore(bytes)?;
        if let Some(what) = state.settings.as_ref().and_then(Settings::unknown_rules) {
            return Err(RestoreError::UnknownRules(what));
        }
        self.state = state;
        self.cache = Cache::default();
        Ok(())
    }
}
