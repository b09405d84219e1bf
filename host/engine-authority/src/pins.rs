//! Keeps this operator's [`Terms`] in the signing guard, which fails closed, and passes to the operator's next node.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_env::{Env, Pool};
use eigenshift_types::publishers::Publication;
use eigenshift_types::{B256, Quorums};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::contract::{Contract, ContractTerms};
use super::joins::PinnedCluster;
use super::terms::{self, DEFAULT_MIN_THRESHOLD, OtherQuorums, Requirement, Terms};
use crate::guard::{Guard, GuardError, OwnedGuard};

/// A command that fetches the settings and then proposes a change takes less than this.
const PROPOSAL_TIME: Duration = Duration::from_secs(60);
/// The active bundle, and the former ones that an honest ledger keeps.
const MAX_NOTED_BUNDLES: usize = 17;

/// Why this node has no terms, and so signs nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TermsError {
    /// The record of the terms that this operator has accepted is corrupt. Compare `eigenshift cluster settings` with the other
    /// operators, then run the `eigenshift cluster approve` command that `eigenshift status` shows.
    #[error(
        "terms-damaged: the record of this operator's terms is corrupt, so it signs nothing; see `eigenshift status`"
    )]
    Damaged,
    /// A new member pins its terms once it has received the cluster's settings. Wait.
    #[error("this node has not pinned the cluster's terms yet")]
    NotPinned,
    /// The signing guard cannot be written. Repair the disk, and restart the node.
    #[error("cannot store the terms: {0}")]
    NotStored(String),
}

impl TermsError {
    /// Stable machine-readable name.
    #[must_use]
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Damaged => "terms-damaged",
            Self::NotPinned => "terms-not-pinned",
            Self::NotStored(_) => "terms-not-stored",
        }
    }
}

/// Why this node cannot say how much stake a task needs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequirementError {
    #[error("cannot read the contract's threshold: {0}")]
    Chain(#[from] eigenshift_chain::Error),
    #[error(transparent)]
    Terms(#[from] TermsError),
    #[error(transparent)]
    OtherQuorums(#[from] OtherQuorums),
}

/// The guard's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// None for a new member.
    pub terms: Option<Terms>,
    /// Terms that the operator has approved, and that the cluster has not adopted yet.
    pub(crate) consent: Option<Terms>,
    /// The signed sequence of the newest release with `rollback = false`. Nothing new is signed under an earlier one.
    pub min_sequence: Option<u64>,
    /// A barred bundle that the operator has accepted, and the bar that it was accepted under.
    pub(crate) admitted: Option<(B256, u64)>,
    /// The active or former release with the highest signed sequence.
    pub newest_release: Option<(B256, Publication)>,
    /// The bundles that the operator has configured while the cluster had them without a signature. Oldest first.
    pub unsigned: Vec<B256>,
    /// None for a new member.
    pub(crate) cluster: Option<PinnedCluster>,
    /// The bundles without `numbering` that this node has seen take a task's index from an event. Oldest first.
    #[serde(default)]
    pub(crate) contract_numbered: Vec<B256>,
}

impl Record {
    /// Reads the record of a guard that no authority needs to have open. Empty if it is missing or damaged. Blocks.
    pub fn read(guard: &Guard) -> Result<Self, GuardError> {
        match guard.terms() {
            Err(GuardError::Corrupt(_)) => Ok(Self::default()),
            stored => Ok(stored?.unwrap_or_default()),
        }
    }
}

/// Where the terms come from when a node starts.
pub enum Start {
    /// The operator has chosen them for a cluster that this node bootstraps. Only a successor continues the sequence of releases.
    Chosen { terms: Terms, is_successor: bool },
    /// Those of the guard. One that predates terms pins these, and the unsigned bundles, unless the node is a new member.
    Stored(Option<(Terms, Vec<B256>)>),
}

/// Times are monotonic.
#[derive(Default)]
struct Memory {
    /// None if it is damaged.
    record: Option<Record>,
    /// The ledger's latest offer, and since when it stands.
    offer: Option<(Terms, Duration)>,
    /// The quorums before the last change of their numbers, and its time. Open tasks keep them.
    former_quorums: Option<(Quorums, Duration)>,
    /// When the operator was last shown terms that lack its consent.
    disputed_at: Option<Duration>,
    /// Whether the record may be from a backup. Stricter terms then get no cooldown, because this node may have pinned them before.
    is_recovering: bool,
}

pub struct Pins {
    env: Env,
    guard: Guard,
    pool: Pool,
    pub contract: Contract,
    /// How long stricter terms wait for the tasks that began under the former ones.
    cooldown: Duration,
    /// The lowest threshold that a new member pins, unless the contract states one.
    first_minimum: u8,
    memory: Arc<Mutex<Memory>>,
    /// Held until a change is on disk and in memory.
    writing: Arc<tokio::sync::Mutex<()>>,
}

impl Pins {
    pub fn new(
        env: Env,
        guard: &OwnedGuard,
        pool: Pool,
        contract: Contract,
        cooldown: Duration,
        minimum: Option<u8>,
    ) -> Self {
        let first_minimum = minimum.unwrap_or(u8::MAX).min(DEFAULT_MIN_THRESHOLD);
        let guard = Guard::clone(guard);
        Self { env, guard, pool, contract, cooldown, first_minimum, memory: Arc::default(), writing: Arc::default() }
    }

    /// Reads the record, and writes the first one.
    #[eigenshift_env::boxed]
    pub async fn load(self, start: Start) -> Result<Self, GuardError> {
        let guard = self.guard.clone();
        let load = move || {
            let stored = guard.terms::<Record>();
            let record = match (start, stored) {
                (Start::Chosen { terms, is_successor }, stored) => {
                    let former = stored.ok().flatten().filter(|_| is_successor).unwrap_or_default();
                    Record { terms: Some(terms), consent: None, ..former }
                }
                (Start::Stored(_), Err(GuardError::Corrupt(_))) => return Ok(None),
                (Start::Stored(ledger), Ok(None)) => {
                    let (terms, unsigned) = ledger.filter(|(terms, _)| terms.is_valid()).unzip();
                    Record { terms, unsigned: unsigned.unwrap_or_default(), ..Record::default() }
                }
                (Start::Stored(_), stored) => return stored,
            };
            guard.set_terms(&record).map(|()| Some(record))
        };
        let record = self.pool.run(load).await.map_err(|_| GuardError::Closed)??;
        self.memory.lock().record = record;
        Ok(self)
    }

    pub fn record(&self) -> Result<Record, TermsError> {
        self.memory.lock().record.clone().ok_or(TermsError::Damaged)
    }

    pub(crate) fn read<T>(&self, read: impl FnOnce(&Record) -> T) -> Result<T, TermsError> {
        self.memory.lock().record.as_ref().map(read).ok_or(TermsError::Damaged)
    }

    pub fn terms(&self) -> Result<Terms, TermsError> {
        self.read(|record| record.terms.clone())?.ok_or(TermsError::NotPinned)
    }

    /// Replaces the record durably. `change` gets none if the record is damaged, and returns none to keep it.
    #[eigenshift_env::boxed]
    pub(crate) async fn change(
        &self,
        change: &(dyn Fn(Option<Record>) -> Option<Record> + Sync),
    ) -> Result<(), TermsError> {
        let turn = Arc::clone(&self.writing).lock_owned().await;
        let old = self.record().ok();
        let Some(new) = change(old.clone()).filter(|new| Some(new) != old.as_ref()) else { return Ok(()) };
        let old_terms = old.and_then(|old| old.terms);
        if let Some(terms) = new.terms.as_ref().filter(|_| new.terms != old_terms) {
            tracing::info!(target: "eigenshift::audit", event = "terms-pinned", %terms);
        }
        let is_replaced =
            |old: &Terms| new.terms.as_ref().is_some_and(|new| new.quorums.numbers != old.quorums.numbers);
        let former_quorums = old_terms.filter(is_replaced).map(|old| (old.quorums, self.env.clock.monotonic()));
        let guard = self.guard.clone();
        let memory = Arc::clone(&self.memory);
        // The job ends even if this call is cancelled.
        let write = move || {
            let _turn = turn;
            guard.set_terms(&new)?;
            let mut memory = memory.lock();
            memory.record = Some(new);
            memory.former_quorums = former_quorums.or(memory.former_quorums.take());
            Ok(())
        };
        let written = self.pool.run(write).await.unwrap_or(Err(GuardError::Closed));
        written.map_err(|error| TermsError::NotStored(error.to_string()))
    }

    /// Pins what may be pinned of the ledger's current terms. Returns the pinned ones.
    pub(crate) async fn follow(&self, offer: &Terms) -> Result<Terms, TermsError> {
        let pinned = self.terms();
        if !offer.is_valid() {
            return pinned;
        }
        let (has_changed, is_settled) = self.note_offer(offer);
        if pinned.as_ref() == Ok(offer) && !has_changed {
            return pinned;
        }
        let contract = self.contract.latest().unwrap_or_default();
        self.change(&|record| {
            let record = record?;
            let has_consent = record.consent.as_ref() == Some(offer);
            let minimum = contract.threshold.unwrap_or(self.first_minimum);
            let terms = Some(match &record.terms {
                Some(pinned) => pinned.next(offer, &contract, has_consent, is_settled),
                None => Terms { quorums: terms::raised(&offer.quorums, |_| minimum), ..offer.clone() },
            });
            // A consent covers only the cluster's next change.
            let consent = record.consent.clone().filter(|_| !has_consent && !has_changed);
            Some(Record { terms, consent, ..record })
        })
        .await?;
        self.terms()
    }

    /// Returns whether the offer replaces another one, and whether it has stood for the cooldown.
    fn note_offer(&self, offer: &Terms) -> (bool, bool) {
        let now = self.env.clock.monotonic();
        let mut memory = self.memory.lock();
        let cooldown = if memory.is_recovering { Duration::ZERO } else { self.cooldown };
        let known = &mut memory.offer;
        let has_changed = known.take_if(|(known, _)| known != offer).is_some();
        (has_changed, known.get_or_insert_with(|| (offer.clone(), now)).1 + cooldown <= now)
    }

    /// Drops the operator's consents from a record that may be from a backup. They may have been used up or withdrawn since.
    pub(crate) async fn begin_recovery(&self) -> Result<(), TermsError> {
        self.memory.lock().is_recovering = true;
        self.change(&|record| Some(Record { consent: None, admitted: None, ..record? })).await
    }

    /// Call this once the node has caught up, and has followed the ledger's terms.
    pub fn end_recovery(&self) {
        self.memory.lock().is_recovering = false;
    }

    /// Describes what the operator must consent to before this node signs under `offer`.
    pub fn weakenings(&self, offer: &Terms) -> Vec<String> {
        let contract = self.contract.latest().unwrap_or_default();
        self.terms().map(|pinned| pinned.weakenings(offer, &contract)).unwrap_or_default()
    }

    /// Like [`Self::weakenings`], for the settings that the operator is being shown.
    pub fn disputes(&self, current: &Terms) -> Vec<String> {
        // The approved terms are about to be pinned.
        if self.read(|record| record.consent.as_ref() == Some(current)) == Ok(true) {
            return Vec::new();
        }
        let weakenings = self.weakenings(current);
        if !weakenings.is_empty() {
            self.memory.lock().disputed_at = Some(self.env.clock.monotonic());
        }
        weakenings
    }

    /// Whether the operator's own proposal may have copied weaker terms from a forged ledger.
    pub fn was_disputed(&self) -> bool {
        self.memory.lock().disputed_at.is_some_and(|at| self.env.clock.monotonic() < at + PROPOSAL_TIME)
    }

    pub(crate) async fn consent_to(&self, proposed: Option<Terms>) -> Result<(), TermsError> {
        // Even terms that are pinned now need it, if stricter ones are about to replace them.
        let current = self.memory.lock().offer.clone().map(|(offer, _)| offer);
        let consent =
            proposed.filter(|proposed| Some(proposed) != current.as_ref() || !self.weakenings(proposed).is_empty());
        self.change(&|record| Some(Record { consent: consent.clone(), ..record? })).await
    }

    pub(crate) async fn accept(&self, current: &Terms, barred: Option<B256>) -> Result<(), TermsError> {
        if !current.is_valid() {
            return Err(TermsError::NotPinned);
        }
        let contract = self.contract.latest().unwrap_or_default();
        self.change(&|record| {
            let record = record.unwrap_or_default();
            let terms = Some(record.terms.as_ref().unwrap_or(current).next(current, &contract, true, false));
            let admitted = barred.zip(record.min_sequence).or(record.admitted);
            Some(Record { terms, consent: None, admitted, ..record })
        })
        .await?;
        self.memory.lock().disputed_at = None;
        Ok(())
    }

    pub(crate) fn has_contract_indexes(&self, bundle: B256) -> bool {
        self.read(|record| record.contract_numbered.contains(&bundle)) == Ok(true)
    }

    pub(crate) async fn note_contract_indexes(&self, bundle: B256) -> Result<(), TermsError> {
        if self.has_contract_indexes(bundle) {
            return Ok(());
        }
        self.note_bundle(bundle, |record| &mut record.contract_numbered).await
    }

    pub(crate) async fn note_unsigned(&self, bundle: B256) -> Result<(), TermsError> {
        self.note_bundle(bundle, |record| &mut record.unsigned).await
    }

    async fn note_bundle(&self, bundle: B256, list: fn(&mut Record) -> &mut Vec<B256>) -> Result<(), TermsError> {
        self.change(&|record| {
            let mut record = record?;
            let bundles = Some(list(&mut record)).filter(|bundles| !bundles.contains(&bundle))?;
            bundles.drain(..bundles.len().saturating_sub(MAX_NOTED_BUNDLES - 1));
            bundles.push(bundle);
            Some(record)
        })
        .await
    }

    /// Records a release that is or was active. The caller has verified its publication. It replaces the newest one if that has a lower
    /// sequence. Unless it is barred, it also replaces an `untrusted` one.
    pub(crate) async fn note_release(
        &self,
        bundle: B256,
        publication: &Publication,
        bars: bool,
        untrusted: Option<B256>,
    ) -> Result<(), TermsError> {
        self.change(&|record| {
            let mut record = record?;
            record.min_sequence = record.min_sequence.max(bars.then_some(publication.sequence));
            let untrusted = untrusted.filter(|_| record.min_sequence <= Some(publication.sequence));
            let newest = record.newest_release.as_ref().filter(|(newest, _)| Some(*newest) != untrusted);
            if newest.is_none_or(|(_, newest)| newest.sequence < publication.sequence) {
                record.newest_release = Some((bundle, publication.clone()));
            }
            Some(record)
        })
        .await
    }

    /// What this operator requires of the observers of a task with these quorums, and of the signers of its certificates.
    pub async fn requirement(&self, task: &Quorums) -> Result<Requirement, RequirementError> {
        let contract = self.contract.current().await?;
        let pinned = self.terms()?.quorums;
        let now = self.env.clock.monotonic();
        let former = self.memory.lock().former_quorums.clone().filter(|(former, at)| {
            task.numbers != pinned.numbers && task.numbers == former.numbers && now < *at + self.cooldown
        });
        Ok(terms::requirement(task, &former.map_or(pinned, |(former, _)| former), &contract)?)
    }

    /// The quorums of a task, with the thresholds at which the contract accepts its certificates. It reads nothing.
    pub fn certifying(&self, task: &Quorums) -> Quorums {
        let ContractTerms { threshold, .. } = self.contract.latest().unwrap_or_default();
        terms::raised(task, |_| threshold.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use eigenshift_testing::releases::Release;
    use eigenshift_types::{NodeId, NodeKey, Service};

    use super::*;
    use crate::guard::Owner;

    eigenshift_testing::test_each_release!(V0_6.., the_terms_of_a_killed_node_are_read);

    /// A node that did not find them would pin the ledger's terms without a word.
    fn the_terms_of_a_killed_node_are_read(release: Release) {
        let folder = tempfile::tempdir().unwrap();
        let archive = release.frozen().join("killed.tar.gz");
        assert!(Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(folder.path()).status().unwrap().success());
        let data = folder.path().join("data");
        let key = NodeKey::from_seed(&std::fs::read(data.join("node.key")).unwrap().try_into().unwrap());
        let owner = Owner { node: NodeId(1), key: key.public() };
        let service_manager = "0xe7f1725E7734CE288F8367e1Bb143E90bb3F0512".parse().unwrap();
        let service = Service { avs: "price-oracle".parse().unwrap(), chain_id: 31337, service_manager };
        let guard =
            Guard::open(&Env::real(), &data.join("avs/price-oracle/guard.redb"), owner, service, false).unwrap();
        let record: Record = guard.terms().unwrap().unwrap();
        assert_eq!(record.terms.unwrap().ledger_version, release.ledger_version);
        assert!(record.cluster.is_some());
    }
}
