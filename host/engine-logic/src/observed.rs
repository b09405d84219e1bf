//! Signed observations: the values that operators observe off chain. Members exchange them, and the leader embeds them in a task's request.
//!
//! The ledger treats a request as opaque bytes, so observations need no changes to the ledger, certificates or
//! contracts. See `docs/internals/protocol.md`, "Observations".
//!
//! Format 1 has a value in each observation. Format 2 has one value for all, and decodes to the same observations with the same signatures.
//! The format therefore proves nothing.

use std::cmp::Reverse;
use std::time::Duration;

use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_types::logic::{Observation, Task};
use eigenshift_types::{
    Address, B256, BlockRef, Bytes, Identity, NodeId, NodePublicKey, NodeSignature, OperatorRecord, OperatorSet,
    Quorums, Service, TaskSpec, TriggerId, U256, frame, keccak256,
};
use serde::{Deserialize, Serialize};

use super::Callbacks;

/// How long a node keeps returning the same observed value for a trigger. This stops a leader from asking repeatedly to select a favourable
/// value.
pub const VALUE_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum age of a value that the leader accepts. Allows for some clock skew.
pub const MAX_GATHERED_AGE: Duration = Duration::from_secs(75);
/// Maximum age of a value in a committed task; operators do not respond to a task with older values. It is well above the leader's limit,
/// so that no observer can choose a timestamp that the leader accepts and the others reject.
pub const MAX_LOGGED_AGE: Duration = Duration::from_secs(120);

/// Marks a request that contains observations.
const PREFIX: &[u8] = b"eigenshift observed v1";
/// Marks a request whose observations share one value. As long as [`PREFIX`].
const SHARED_PREFIX: &[u8] = b"eigenshift observed v2";
/// The highest [`max_bytes`](eigenshift_types::logic::ObserveSettings::max_bytes). It bounds what a forged request expands to, for those
/// that read it unchecked.
const MAX_SHARED_BYTES: usize = 4096;
/// Maximum encoded size of an observation without its value: node, position, time, signature, and MessagePack's markers.
const VALUE_OVERHEAD_BYTES: usize = 9 + 3 + 9 + 66 + 4;
/// Maximum size of the encoding around the plugin's request.
const REQUEST_OVERHEAD_BYTES: usize = PREFIX.len() + 9;

/// The observation request that the leader sends to all members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservationRequest {
    pub trigger: TriggerId,
    /// The plugin's own request.
    pub request: Bytes,
    pub reference_block: BlockRef,
    pub reference_time: u64,
    pub bundle: B256,
}

impl ObservationRequest {
    pub fn of(trigger: &TriggerId, spec: &TaskSpec, request: Bytes) -> Self {
        let TaskSpec { reference_block, reference_time, bundle_digest: bundle, .. } = *spec;
        Self { trigger: trigger.clone(), request, reference_block, reference_time, bundle }
    }

    /// Identifies this request, within one cluster, in the observers' signatures.
    pub fn digest(&self, identity: Identity) -> B256 {
        keccak256(frame::canonical(&(identity.cluster, identity.epoch, self)))
    }
}

/// A member's reply to [`ObservationRequest`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedObservation {
    /// When the member observed the value, in Unix milliseconds.
    pub at: u64,
    pub value: Bytes,
    /// Signed with the observer's node key.
    pub signature: NodeSignature,
}

/// The bytes that an observer signs.
pub fn signed(question: B256, node: NodeId, at: u64, value: &Bytes) -> Vec<u8> {
    frame::canonical(&("eigenshift observation v1", question, node, at, value))
}

/// One observation in a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub node: NodeId,
    /// Index of the node's operator in the task's operator set.
    pub position: usize,
    pub given: SignedObservation,
}

/// The request of a task with observations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The plugin's own request.
    pub request: Bytes,
    /// Sorted by ascending position, and therefore by operator id.
    pub entries: Vec<Entry>,
}

/// An entry without its field names, which would add 50% to its size.
type Packed = (NodeId, usize, u64, Bytes, NodeSignature);
/// A packed entry without its value.
type Attestation = (NodeId, usize, u64, NodeSignature);

/// Returns a task's request without its observations, for display. The engine itself asks the task's logic whether the task has
/// observations.
#[must_use]
pub fn request(spec: &TaskSpec) -> Bytes {
    Observed::decode(&spec.request).map_or_else(|| spec.request.clone(), |observed| observed.request)
}

/// A task's request without its observations. A user's request may merely happen to have their encoding, so the logic decides.
pub fn plain_request(spec: &TaskSpec, logic: &dyn Callbacks) -> Bytes {
    if logic.observer().is_some() { request(spec) } else { spec.request.clone() }
}

/// A task in the form that `logic` receives.
pub fn plugin_task(service: &Service, spec: &TaskSpec, logic: &dyn Callbacks) -> Task {
    let TaskSpec { index, reference_block, reference_time, .. } = *spec;
    Task { index, request: plain_request(spec, logic), service: service.clone(), reference_block, reference_time }
}

/// Returns how large each value may be, so that `count` observations and a request of `request_bytes` fit into `capacity` bytes.
#[must_use]
pub fn max_value_bytes(capacity: usize, request_bytes: usize, count: usize) -> usize {
    let left = capacity.saturating_sub(REQUEST_OVERHEAD_BYTES).saturating_sub(request_bytes);
    (left / count.max(1)).saturating_sub(VALUE_OVERHEAD_BYTES)
}

/// The value that a request with these entries stores once, if any.
fn shared_value(entries: &[Entry]) -> Option<&Bytes> {
    let value = &entries.first()?.given.value;
    let may_share = value.len() <= MAX_SHARED_BYTES;
    (may_share && entries.iter().all(|entry| entry.given.value == *value)).then_some(value)
}

impl Observed {
    /// Encodes in the shortest format that fits. Voters compare an attempt's bytes with their own, so nothing else may influence
    /// the choice.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Some(value) = shared_value(&self.entries) else { return self.encode_each() };
        let pack = |Entry { node, position, given }: &Entry| (*node, *position, given.at, given.signature);
        let entries: Vec<Attestation> = self.entries.iter().map(pack).collect();
        [SHARED_PREFIX, &frame::canonical(&(&self.request, value, entries))].concat().into()
    }

    /// Encodes in format 1.
    fn encode_each(&self) -> Bytes {
        let pack = |Entry { node, position, given }: &Entry| {
            (*node, *position, given.at, given.value.clone(), given.signature)
        };
        let entries: Vec<Packed> = self.entries.iter().map(pack).collect();
        [PREFIX, &frame::canonical(&(&self.request, entries))].concat().into()
    }

    /// Decodes either format.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (request, entries): (Bytes, Vec<Packed>) = match bytes.strip_prefix(SHARED_PREFIX) {
            Some(body) => {
                let (request, value, entries): (Bytes, Bytes, Vec<Attestation>) = frame::from_canonical(body).ok()?;
                if value.len() > MAX_SHARED_BYTES {
                    return None;
                }
                let fill =
                    |(node, position, at, signature): Attestation| (node, position, at, value.clone(), signature);
                (request, entries.into_iter().map(fill).collect())
            }
            None => frame::from_canonical(bytes.strip_prefix(PREFIX)?).ok()?,
        };
        let unpack = |(node, position, at, value, signature)| Entry {
            node,
            position,
            given: SignedObservation { at, value, signature },
        };
        Some(Self { request, entries: entries.into_iter().map(unpack).collect() })
    }

    /// Selects the observations that fit into a request of `capacity` bytes, those with the most stake first.
    pub fn fitting(request: Bytes, mut entries: Vec<Entry>, set: &OperatorSet, capacity: usize) -> Self {
        let max_stake_share = |record: &OperatorRecord| {
            let shares = record.stakes.iter().zip(&set.quorums).map(|(stake, quorum)| {
                stake.get().saturating_mul(U256::from(u32::MAX)).checked_div(quorum.total_stake.get())
            });
            shares.max()
        };
        entries.sort_by_cached_key(|entry| Reverse(set.operators.get(entry.position).map(max_stake_share)));
        let shared_bytes = shared_value(&entries).map_or(0, |value| value.len());
        let mut capacity = capacity.saturating_sub(REQUEST_OVERHEAD_BYTES + request.len() + shared_bytes);
        entries.retain(|entry| {
            let own_bytes = entry.given.value.len() - shared_bytes;
            capacity.checked_sub(VALUE_OVERHEAD_BYTES + own_bytes).map(|left| capacity = left).is_some()
        });
        entries.sort_by_key(|entry| entry.position);
        Self { request, entries }
    }

    /// Returns the observations in the form that is passed to the logic, with a stake for each of the task's quorums.
    pub fn seen(&self, set: &OperatorSet, quorums: &Quorums) -> Vec<Observation> {
        self.entries.iter().filter_map(|entry| entry.observation(set, quorums)).collect()
    }
}

impl Entry {
    pub fn observation(&self, set: &OperatorSet, quorums: &Quorums) -> Option<Observation> {
        let record = set.operators.get(self.position)?;
        let stakes =
            set.quorums.iter().zip(&record.stakes).filter(|(quorum, _)| quorums.numbers.contains(&quorum.number));
        let stakes = stakes.map(|(_, stake)| stake.get()).collect();
        Some(Observation { operator_id: record.id, stakes, value: self.given.value.clone() })
    }
}

/// A member's account and node key.
pub type Author = (Address, NodePublicKey);

/// The validation rules for the observations of one task.
pub struct Rules<'a> {
    /// See [`ObservationRequest::digest`].
    pub question: B256,
    pub set: &'a OperatorSet,
    pub quorums: &'a Quorums,
    pub max_bytes: u32,
    /// See [`Observer::requires_agreement`](super::Observer::requires_agreement).
    pub requires_agreement: bool,
    /// The current time, in Unix milliseconds.
    pub now: u64,
    pub oldest: Duration,
}

impl Rules<'_> {
    /// Validates one observation.
    pub fn check_one(&self, entry: &Entry, (operator, key): Author) -> Result<(), ObservationError> {
        let SignedObservation { at, value, signature } = &entry.given;
        if self.set.operators.get(entry.position).is_none_or(|record| record.address != operator) {
            return Err(ObservationError::Position);
        }
        if value.len() > self.max_bytes as usize {
            return Err(ObservationError::TooLong);
        }
        if Duration::from_millis(self.now.abs_diff(*at)) > self.oldest {
            return Err(ObservationError::Stale);
        }
        if !key.verifies(&signed(self.question, entry.node, *at, value), signature) {
            return Err(ObservationError::Signature);
        }
        Ok(())
    }

    /// Describes the quorum in which the observers have too little stake, if any.
    pub fn missing(&self, entries: &[Entry]) -> Option<String> {
        let operators = entries.iter().filter_map(|entry| Some(self.set.operators.get(entry.position)?.address));
        missing_stake(self.set, self.quorums, operators)
    }

    /// The entries that may stand in one task with `entry`.
    pub fn compatible_with(&self, entry: &Entry, entries: &[Entry]) -> Vec<Entry> {
        entries
            .iter()
            .filter(|other| !self.requires_agreement || other.given.value == entry.given.value)
            .cloned()
            .collect()
    }

    /// Validates all observations of a task.
    pub fn check(
        &self,
        entries: &[Entry],
        author: impl Fn(NodeId) -> Option<Author>,
    ) -> Result<(), InvalidObservations> {
        if !entries.is_sorted_by(|one, next| one.position < next.position) {
            return Err(InvalidObservations::Order);
        }
        if entries.first().is_some_and(|first| self.compatible_with(first, entries).len() < entries.len()) {
            return Err(InvalidObservations::Differ);
        }
        if let Some(missing) = self.missing(entries) {
            return Err(InvalidObservations::TooLittleStake(missing));
        }
        entries.iter().try_for_each(|entry| {
            let checked =
                author(entry.node).ok_or(ObservationError::NotMember).and_then(|author| self.check_one(entry, author));
            checked.map_err(|source| InvalidObservations::Entry { node: entry.node, source })
        })
    }
}

/// Why one observation is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ObservationError {
    #[error("it is not a member")]
    NotMember,
    #[error("it has the position of another operator")]
    Position,
    #[error("its value is longer than max-bytes")]
    TooLong,
    #[error("its value is too old, or a clock is wrong")]
    Stale,
    #[error("its signature does not match the task")]
    Signature,
    #[error("the signer of its join does not act for its operator")]
    UnauthorizedSigner,
}

/// Why the observations of a task are invalid as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidObservations {
    #[error("an operator is listed twice, or out of order")]
    Order,
    #[error("their values differ, but the plugin requires agreement")]
    Differ,
    /// Describes the quorum that lacks stake.
    #[error("there are too few observers: {0}")]
    TooLittleStake(String),
    #[error("node {node}: {source}")]
    Entry { node: NodeId, source: ObservationError },
}

#[cfg(test)]
mod tests {
    use eigenshift_aggregation::operators::assemble;
    use eigenshift_bls::bn254::SecretKey;
    use eigenshift_ledger::Command;
    use eigenshift_ledger::command::CreateTask;
    use eigenshift_ledger::settings::Mode;
    use eigenshift_types::{NodeKey, Stake};

    use super::*;
    use eigenshift_testing::ledger::{Sim, block, outcome};

    const NOW: u64 = 1_800_000_000_000;

    fn entry(sim: &Sim, position: usize, question: u8, age: u64, bytes: usize) -> Entry {
        let address = sim.set.operators[position].address;
        let observer = sim.operators.iter().find(|operator| operator.address() == address).unwrap();
        let at = NOW - age;
        let value = Bytes::from(vec![7; bytes]);
        let signature = observer.key.sign(&signed(B256::repeat_byte(question), observer.node, at, &value));
        Entry { node: observer.node, position, given: SignedObservation { at, value, signature } }
    }

    #[test]
    fn observations_need_fresh_signatures_of_distinct_operators_with_enough_stake() {
        let sim = Sim::with(|_| {});
        let set = &sim.set;
        let quorums = &sim.spec(0).quorums;
        let rules = Rules {
            question: B256::ZERO,
            set,
            quorums,
            max_bytes: 8,
            requires_agreement: false,
            now: NOW,
            oldest: MAX_LOGGED_AGE,
        };
        let author = |node| sim.state().members.get(&node).map(|member| (member.operator(), *member.key()));
        let valid = |position| entry(&sim, position, 0, 120_000, 8);
        let changed = |given| Entry { given, ..valid(2) };
        assert_eq!(rules.check(&[valid(0), valid(1), valid(2)], author), Ok(()));
        let differing = [valid(0), valid(1), entry(&sim, 2, 0, 0, 1)];
        let agreeing = Rules { requires_agreement: true, ..rules };
        assert_eq!(rules.check(&differing, author), Ok(()));
        assert_eq!(agreeing.check(&differing, author), Err(InvalidObservations::Differ));
        assert_eq!(agreeing.check(&[valid(0), valid(1), valid(2)], author), Ok(()));
        for (third, why) in [
            (vec![], "too few observers"),
            (vec![valid(2), entry(&sim, 2, 0, 0, 1)], "twice"),
            (vec![valid(3), valid(2)], "out of order"),
            (vec![Entry { position: 2, ..valid(1) }], "position of another"),
            (vec![valid(2), Entry { position: 9, ..valid(3) }], "position of another"),
            (vec![Entry { node: NodeId(999), ..valid(2) }], "not a member"),
            (vec![entry(&sim, 2, 0, 0, 9)], "longer"),
            (vec![entry(&sim, 2, 0, 120_001, 8)], "too old"),
            (vec![entry(&sim, 2, 1, 0, 8)], "signature"),
            (vec![changed(SignedObservation { at: NOW, ..valid(2).given })], "signature"),
            (vec![changed(SignedObservation { value: Bytes::new(), ..valid(2).given })], "signature"),
        ] {
            let error = rules.check(&[vec![valid(0), valid(1)], third].concat(), author).unwrap_err();
            assert!(error.to_string().contains(why), "{why}: {error}");
        }
    }

    #[test]
    fn a_full_request_keeps_the_observations_with_the_most_stake() {
        let mut set = Sim::with(|_| {}).set;
        let record =
            |stake: u64| OperatorRecord { stakes: vec![Stake::from(U256::from(stake))], ..set.operators[0].clone() };
        set.operators = (1..=200).map(record).collect();
        for (request_bytes, bytes, count) in [(32, 4096, 200), (50 * 1024, 4096, 112), (32, 4097, 15)] {
            let given =
                SignedObservation { at: u64::MAX, value: vec![1; bytes].into(), signature: NodeSignature::default() };
            let entries = (0..200).map(|position| Entry { node: NodeId(u64::MAX), position, given: given.clone() });
            let observed = Observed::fitting(vec![2; request_bytes].into(), entries.collect(), &set, 64 * 1024);
            assert!(observed.entries.iter().map(|entry| entry.position).eq(200 - count..200), "{bytes} bytes");
            let encoded = observed.encode();
            assert!(encoded.len() <= 64 * 1024);
            assert_eq!(Observed::decode(&encoded), Some(observed));
        }
    }

    /// Takes 200 signed values through the leader's selection and encoding, the ledger, and the check of a signer.
    #[test]
    fn two_hundred_operators_agree_on_4_kib() {
        let mut sim = Sim::with(|settings| {
            settings.rotation.mode = Mode::Leadership;
            settings.max_open_tasks = 1;
        });
        let record = |number: u8| {
            let key = SecretKey::from_bytes(&B256::with_last_byte(number).0).unwrap();
            OperatorRecord {
                id: key.operator_id(),
                address: Address::repeat_byte(number),
                g1: key.g1().encode().to_vec().into(),
                g2: key.g2().encode().to_vec().into(),
                stakes: vec![Stake::from(U256::from(100))],
                table_index: None,
            }
        };
        let set = assemble(block(6), &[0], (1..=200).map(record).collect()).unwrap();
        assert_eq!(outcome(&sim.log_as(0, &Command::OperatorSet(Box::new(set.clone())))), "accepted");
        let spec = TaskSpec { set_digest: set.digest, ..sim.spec(0) };
        let trigger = TriggerId::Request { key: "large".to_owned() };

        // An operator's position is also its node's id.
        let keys: Vec<NodeKey> = (1..=200).map(|number| NodeKey::from_seed(&[number; 32])).collect();
        let author = |node: NodeId| Some((set.operators[node.0 as usize].address, keys[node.0 as usize].public()));
        let question = B256::repeat_byte(1);
        let value = Bytes::from(vec![7; 4096]);
        let observe = |position: usize| {
            let node = NodeId(position as u64);
            let signature = keys[position].sign(&signed(question, node, NOW, &value));
            Entry { node, position, given: SignedObservation { at: NOW, value: value.clone(), signature } }
        };
        let entries: Vec<Entry> = (0..200).map(observe).collect();
        let rules = Rules {
            question,
            set: &set,
            quorums: &spec.quorums,
            max_bytes: 4096,
            requires_agreement: true,
            now: NOW,
            oldest: MAX_LOGGED_AGE,
        };
        let capacity = sim.state().settings.as_ref().unwrap().max_request_bytes as usize;
        let fitting = Observed::fitting(spec.request.clone(), entries.clone(), &set, capacity);
        let full = TaskSpec { request: fitting.encode(), ..spec.clone() };
        let create = Command::CreateTask(Box::new(CreateTask { trigger, spec: full, submits: false }));
        assert_eq!(outcome(&sim.log_as(0, &create)), "accepted");

        let mut logged = sim.state().tasks[&0].spec.request.to_vec();
        let observed = Observed::decode(&logged).unwrap();
        assert_eq!(observed, Observed { request: spec.request.clone(), entries });
        assert_eq!(rules.check(&observed.entries, author), Ok(()));

        // Each signature covers the one copy of the value.
        logged[2048] ^= 1;
        let forged = Observed::decode(&logged).unwrap();
        let fault = InvalidObservations::Entry { node: NodeId(0), source: ObservationError::Signature };
        assert_eq!(rules.check(&forged.entries, author), Err(fault));
    }

    fn with_values(values: &[&[u8]]) -> Observed {
        let entry = |value: &&[u8]| {
            let given = SignedObservation { at: 3, value: value.to_vec().into(), signature: NodeSignature::default() };
            Entry { node: NodeId(1), position: 2, given }
        };
        Observed { request: vec![9].into(), entries: values.iter().map(entry).collect() }
    }

    #[test]
    fn a_value_is_shared_only_if_it_is_everybodys() {
        let equal = with_values(&[b"a", b"a"]);
        assert!(equal.encode().starts_with(SHARED_PREFIX));
        // A task may be older than the upgrade.
        assert_eq!(Observed::decode(&equal.encode_each()), Some(equal));
        let differing = with_values(&[b"a", b"b"]);
        assert_eq!(differing.encode(), differing.encode_each());
    }

    #[test]
    fn a_shared_value_is_no_longer_than_any_observation() {
        for (bytes, is_valid) in [(4096, true), (4097, false)] {
            let body = frame::canonical(&(Bytes::new(), Bytes::from(vec![1; bytes]), Vec::<Attestation>::new()));
            assert_eq!(Observed::decode(&[SHARED_PREFIX, body.as_slice()].concat()).is_some(), is_valid);
        }
    }

    #[test]
    fn the_bytes_of_a_request_with_observations_never_change() {
        let observed = with_values(&[b"\x04"]);
        let expected =
            [&b"eigenshift observed v1\x92\xc4\x01\x09\x91\x95\x01\x02\x03\xc4\x01\x04\xc4\x40"[..], &[0; 64]].concat();
        assert_eq!(observed.encode_each().to_vec(), expected);
        let expected =
            [&b"eigenshift observed v2\x93\xc4\x01\x09\xc4\x01\x04\x91\x94\x01\x02\x03\xc4\x40"[..], &[0; 64]].concat();
        assert_eq!(observed.encode().to_vec(), expected);
    }
}
