//! Random changes to a ledger. [`State`], [`Settings`], [`Task`] and [`TaskSpec`] are destructured without `..`, so a new field does not
//! compile until it has a mutation.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use eigenshift_bls::Curve;
use eigenshift_env::sim::Dice;
use eigenshift_ledger::command::{ComplaintKind, Intent, Publication};
use eigenshift_ledger::queue::Position;
use eigenshift_ledger::settings::{Expiry, Mode, Order, Policy, RotationSettings};
use eigenshift_ledger::state::{BundleReports, Complaints, Fault, Proposal};
use eigenshift_ledger::{Phase, Settings, State, Task, TriggerId};
use eigenshift_types::{
    Address, B256, Bitmap, Bytes, Certificate, NodeId, Outcome, Quorums, Registry, Stake, TaskSpec,
};
use tokio::time::sleep;

use super::captor::{Captor, SIGNING_TIME, pick};
use super::logic::CALL_TIME;
use crate::logic::version;
use crate::questions::key;
use crate::report::note;

/// A value that a forged ledger may contain.
trait Forged {
    fn forged(dice: &Dice) -> Self;
}

trait Mutate {
    fn mutate(&mut self, dice: &Dice);
}

/// A mutation of its own, for a field whose type has none.
impl<F: FnMut()> Mutate for F {
    fn mutate(&mut self, _: &Dice) {
        self();
    }
}

/// These types mutate by replacement.
macro_rules! forged {
    ($($name:ty = |$dice:ident| $value:expr;)*) => {$(
        impl Forged for $name {
            fn forged($dice: &Dice) -> Self {
                $value
            }
        }

        impl Mutate for $name {
            fn mutate(&mut self, dice: &Dice) {
                *self = Self::forged(dice);
            }
        }
    )*};
}

forged! {
    bool = |dice| dice.once_in(2);
    u8 = |dice| pick(dice, [0, 1, 10, 51, 67, 100, 255]).unwrap_or_default();
    u32 = |dice| pick(dice, [0, 1, 2, 3, 4, 5, 64, 1 << 20]).unwrap_or_default();
    u64 = |dice| pick(dice, [0, 1, 2, dice.below(200), 1 << 20, 1 << 40]).unwrap_or_default();
    String = |dice| dice.below(4).to_string();
    Bytes = |dice| B256::forged(dice).0.into();
    B256 = |dice| version(pick(dice, 0..4).unwrap_or_default()).digest();
    Address = |dice| Self::repeat_byte(u8::forged(dice));
    NodeId = |dice| Self(dice.below(40));
    Registry = |dice| Address::forged(dice).into();
    Curve = |dice| if dice.once_in(2) { Self::Bn254 } else { Self::Bls12381 };
    Expiry = |dice| if dice.once_in(2) { Self::Ms(u64::forged(dice)) } else { Self::Blocks(u64::forged(dice)) };
    Publication = |dice| Self::unsigned(u64::forged(dice), None);
    Quorums = |dice| Self {
        numbers: pick(dice, [vec![], vec![0], vec![0], vec![0], vec![1], vec![0, 1]]).unwrap_or_default(),
        thresholds: (0..dice.below(3)).map(|_| u8::forged(dice)).collect(),
    };
    RotationSettings = |dice| Self {
        policy: if dice.once_in(2) { Policy::Every(u32::forged(dice)) } else { Policy::IntervalMs(u64::forged(dice)) },
        mode: if dice.once_in(2) { Mode::Leadership } else { Mode::Assignment },
        order: pick(dice, [Order::BlockHash, Order::Stake, Order::Plugin]).unwrap_or(Order::RoundRobin),
    };
    TriggerId = |dice| match dice.below(3) {
        0 => Self::Request { key: String::forged(dice) },
        1 => Self::Timer { name: super::logic::TIMER.to_owned(), start: u64::forged(dice) },
        _ => Self::Event { chain_id: u64::forged(dice), block_hash: B256::forged(dice), tx: B256::ZERO, log_index: 0 },
    };
    Phase = |dice| {
        pick(dice, [Self::Submitting, Self::Closed(Outcome::Done), Self::Closed(Outcome::Expired)]).unwrap_or(Self::Open)
    };
    Intent = |dice| Self {
        task: u32::forged(dice),
        assignment_epoch: u64::forged(dice),
        sender: Address::forged(dice),
        nonce: u64::forged(dice),
        calldata_hash: B256::forged(dice),
        tx: B256::forged(dice),
    };
    Proposal = |dice| Self {
        proposed_at: u64::forged(dice),
        by: NodeId::forged(dice),
        component_bytes: u32::forged(dice),
        manifest_bytes: u32::forged(dice),
        publication: Publication::forged(dice),
    };
    BundleReports = |dice| Self { ready: [NodeId::forged(dice)].into(), ..Self::default() };
    Complaints = |dice| Self {
        term: u64::forged(dice),
        kind: ComplaintKind::Withholding,
        task: None,
        by: [(NodeId::forged(dice), String::new())].into(),
    };
}

impl<T: Forged> Mutate for Option<T> {
    fn mutate(&mut self, dice: &Dice) {
        *self = (!dice.once_in(3)).then(|| T::forged(dice));
    }
}

impl<T: Forged> Mutate for Vec<T> {
    fn mutate(&mut self, dice: &Dice) {
        self.retain(|_| dice.once_in(2));
        self.push(T::forged(dice));
    }
}

impl<T: Forged> Mutate for VecDeque<T> {
    fn mutate(&mut self, dice: &Dice) {
        self.retain(|_| dice.once_in(2));
        self.push_back(T::forged(dice));
    }
}

impl<T: Forged + Ord> Mutate for BTreeSet<T> {
    fn mutate(&mut self, dice: &Dice) {
        self.retain(|_| dice.once_in(2));
        self.insert(T::forged(dice));
    }
}

impl<K: Forged + Ord, V: Forged> Mutate for BTreeMap<K, V> {
    fn mutate(&mut self, dice: &Dice) {
        self.retain(|_, _| dice.once_in(2));
        self.insert(K::forged(dice), V::forged(dice));
    }
}

fn mutate_one(dice: &Dice, fields: &mut [&mut dyn Mutate]) {
    if let Some(field) = pick(dice, fields) {
        field.mutate(dice);
    }
}

/// Mutates one of these fields.
macro_rules! one_of {
    ($dice:ident: $($field:expr),* $(,)?) => { mutate_one($dice, &mut [$($field),*]) };
}

impl Mutate for TaskSpec {
    fn mutate(&mut self, dice: &Dice) {
        let Self {
            index,
            request,
            keys_expected,
            quorums,
            set_digest,
            reference_block,
            reference_time,
            table_time,
            bundle_digest,
        } = self;
        one_of!(dice: index, request, keys_expected, quorums, set_digest, &mut reference_block.number,
            &mut reference_block.hash, reference_time, table_time, bundle_digest);
    }
}

impl Mutate for Task {
    fn mutate(&mut self, dice: &Dice) {
        let Self {
            spec,
            trigger,
            created_at,
            first_created_at,
            submits,
            aggregator,
            assignment_epoch,
            phase,
            certificates,
            intents,
            disputed,
            batch_size,
        } = self;
        let task = spec.index;
        let mut certify = || {
            let Ok(key) = key() else { return };
            let certificate = Certificate {
                task,
                key: key.clone(),
                payload: Bytes::forged(dice),
                digest: B256::forged(dice),
                signers: Bitmap::from_fn(4, |_| true),
                signature: Bytes::forged(dice),
            };
            certificates.insert(key, certificate);
        };
        one_of!(dice: spec, trigger, created_at, first_created_at, submits, aggregator, assignment_epoch, phase,
            &mut certify, intents, disputed, batch_size);
    }
}

impl Mutate for Settings {
    fn mutate(&mut self, dice: &Dice) {
        let Self {
            ledger_version,
            curve,
            quorums,
            allow_minority_thresholds,
            window_ms,
            window_non_signers,
            expiry,
            confirmations,
            reference_lag,
            reassign_grace,
            rotation,
            retention,
            max_voters,
            max_open_tasks,
            max_request_bytes,
            max_response_bytes,
            keys_per_task,
            publishers,
            trial,
            fuel_schedule,
            registry,
        } = self;
        one_of!(dice: ledger_version, curve, quorums, allow_minority_thresholds, window_ms, window_non_signers, expiry,
            confirmations, reference_lag, reassign_grace, rotation, retention, max_voters, max_open_tasks,
            max_request_bytes, max_response_bytes, keys_per_task, publishers, &mut trial.tasks,
            &mut trial.disagreements, fuel_schedule, registry);
    }
}

impl Mutate for State {
    fn mutate(&mut self, dice: &Dice) {
        let Self {
            applied,
            term,
            leader,
            cluster,
            settings,
            settings_revision,
            members,
            voters,
            challenges,
            sets,
            latest_set,
            tasks,
            ended,
            ends,
            unsettled,
            next_index,
            index_floor,
            triggers,
            trigger_hashes,
            event_block,
            plans,
            rotation,
            bundle,
            former_bundles,
            publications,
            activations,
            proposals,
            bundle_reports,
            no_answers,
            trial,
            complaints,
            faults,
            checkpoint,
            digests,
            size,
            queue,
            last_departure,
            newest_slots,
            departures,
            publisher_threshold,
        } = self;
        let mut change_cluster = || {
            let Some(known) = cluster else { return };
            one_of!(dice: &mut known.id.0, &mut known.epoch.0, &mut known.service.chain_id, &mut known.start_block);
        };
        let mut change_settings = || settings.iter_mut().for_each(|known| known.mutate(dice));
        let mut change_member = || {
            let Some(node) = pick(dice, members.keys().copied()) else { return };
            let Some(mut known) = members.remove(&node).filter(|_| !dice.once_in(8)) else { return };
            one_of!(dice: &mut known.joined_at, &mut known.down, &mut known.pinned_block, &mut known.join.signature,
                &mut known.join.join.operator, &mut known.join.join.http_url);
            members.insert(node, known);
        };
        let mut change_stakes = || {
            let records = sets.values_mut().flat_map(|set| &mut set.operators);
            records.for_each(|record| record.stakes = vec![Stake::from(u128::from(u32::forged(dice)))]);
        };
        let mut change_task = || tasks.values_mut().for_each(|known| known.mutate(dice));
        // A node rebuilds these hashes, and `unsettled`, when it restores a snapshot.
        let mut drop_hashes = || *trigger_hashes = Default::default();
        let mut add_fault = || {
            let fault = |key| Fault::ConflictingCertificate { author: NodeId(1), task: 0, key, digest: B256::ZERO };
            faults.extend(key().ok().map(fault));
        };
        let mut change_queue = || {
            let mut move_cursor = || queue.cursor = Some(Position::start_of(u64::forged(dice)));
            one_of!(dice: &mut move_cursor, &mut queue.deadline_ms, &mut queue.releases, &mut queue.closings);
        };
        // The next entry overwrites `applied`, and Raft compares it with its own index.
        let mut step_back = || *applied = applied.saturating_sub(1);
        one_of!(dice: &mut step_back, term, leader, &mut change_cluster, &mut change_settings, settings_revision,
            &mut change_member, voters, challenges, &mut change_stakes, latest_set, &mut change_task, ended, ends,
            unsettled, next_index, index_floor, triggers, &mut drop_hashes, event_block, &mut || plans.clear(),
            &mut rotation.due, bundle, former_bundles, publications, activations, proposals, bundle_reports, no_answers,
            &mut trial.tasks, complaints, &mut add_fault, &mut checkpoint.0, &mut checkpoint.1, digests, size,
            &mut change_queue, last_departure, newest_slots, &mut || *departures = Default::default(),
            publisher_threshold);
    }
}

/// Tasks and settings matter most to a signature, so they get more than their share.
fn mutate_ledger(state: &mut State, dice: &Dice) {
    match dice.below(5) {
        0 => state.tasks.values_mut().for_each(|task| task.mutate(dice)),
        1 => state.tasks.values_mut().for_each(|task| task.spec.mutate(dice)),
        2 => state.settings.iter_mut().for_each(|settings| settings.mutate(dice)),
        _ => state.mutate(dice),
    }
}

impl Captor<'_> {
    /// Shows each node a genuine task in another mutated ledger, and mutates that again while the node works. A crash or a reorg may follow.
    pub async fn mutate_ledgers(&self) {
        let dice = &self.dice;
        note(format_args!("random mutations"));
        self.lead().await;
        let query = match dice.below(4) {
            0 => self.new_request(self.cluster.head()).await,
            1 => self.slot(0).await,
            _ => self.confirmed_event().await,
        };
        let Some(query) = query else { return };
        let Some(task) = self.observed_task(&query).await else { return };
        for avs in self.victims() {
            self.show_to(&avs, |state| {
                state.tasks.insert(task.spec.index, task.clone());
                (0..=dice.below(3)).for_each(|_| mutate_ledger(state, dice));
            });
        }
        for avs in self.victims() {
            sleep(dice.between(CALL_TIME / 10, CALL_TIME)).await;
            Self::forge(&avs, |state| mutate_ledger(state, dice));
        }
        match (dice.below(4), pick(dice, self.honest())) {
            (0, Some(operator)) => Self::crash(operator).await,
            (1, _) => self.reorganise(1 + dice.below(3)).await,
            _ => {}
        }
        sleep(SIGNING_TIME).await;
        self.show(|_| {});
    }
}
