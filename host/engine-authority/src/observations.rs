//! Checks that enough stake has signed the observations in a task's request. The operator then signs what follows from them, even if
//! its own value differs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_logic::observed::{
    Entry, InvalidObservations, MAX_LOGGED_AGE, ObservationError, ObservationRequest, Observed, Rules,
};
use eigenshift_engine_logic::{Callbacks, Observer, extra_time};
use eigenshift_engine_reads::delegations::{Credential, Purpose};
use eigenshift_engine_reads::operator_sets::missing_stake;
use eigenshift_types::duration::millis;
use eigenshift_types::logic::Observation;
use eigenshift_types::{Address, B256, NodeId, OperatorSet, Quorums, TaskSpec, TriggerId, U256, frame, keccak256};

use super::Authority;
use super::candidate::{Candidate, Claims, Cluster};
use super::refusal::{NoResponse, Unsigned};
use super::terms::Requirement;

/// The unit of a share of stake.
const WHOLE: u64 = 1_000_000_000;

impl Authority {
    /// Returns a task's observations with the stakes of `set`, which this node has read itself.
    #[eigenshift_env::boxed]
    pub(crate) async fn check_observations(
        &self,
        task: &Candidate,
        logic: &dyn Callbacks,
        observer: &dyn Observer,
        set: &Arc<OperatorSet>,
        cluster: &dyn Cluster,
    ) -> Result<Vec<Observation>, Unsigned> {
        let spec = &task.spec;
        let Some(observed) = Observed::decode(&spec.request) else {
            return Err(Unsigned::InvalidObservations {
                why: "there are none".to_owned(),
                is_retry: task.is_retry,
                newest: 0,
            });
        };
        let times = || observed.entries.iter().map(|entry| entry.given.at);
        let newest = times().max().unwrap_or_default();
        // The age of the observations is checked only for a task's first attempt. Had they been stale then, the voters would have rejected
        // that attempt. They check the age of new observations before they approve a later attempt.
        let now = match task.is_retry {
            true => times().min().unwrap_or_default().midpoint(newest),
            false => self.time(task.claims.time).saturating_sub(millis(task.age)),
        };
        let former = if task.is_retry { cluster.observing_bundles() } else { Vec::new() };
        let credentials = cluster.credentials();
        let join = |entry: &Entry| credentials.get(&entry.node).map(|known| (known.operator, known.key, known.signer));
        let joins: Vec<_> = observed.entries.iter().map(join).collect();
        let digest = keccak256(frame::canonical(&(&task.trigger, spec.reference_block, &spec.request, joins)));
        let check = Check {
            are_signers_verified: task.is_retry && self.accepted_observations.contains(&digest),
            arrived: Some(self.now().saturating_sub(task.age)),
            now: Some(now),
            ..Check::new(logic, observer, &task.trigger, spec, set, former, credentials)
        };
        let bundle = self.observing_bundle(check, &observed).await?;
        let bundle = bundle.map_err(|why| Unsigned::InvalidObservations { why, is_retry: task.is_retry, newest })?;
        // An honest leader keeps such observations only with a certified answer.
        if self.is_outdated(bundle, spec, observer, cluster) {
            return Err(
                NoResponse::never("the task's observations were made under an earlier version of the plugin").into()
            );
        }
        // The leader may be honest: it follows the cluster's thresholds, or has read the contract's earlier.
        if let Some(why) = self.shortfall(&task.trigger, spec, &task.claims, observer, set, &observed.entries).await? {
            let awaits_consent = !self.pins.weakenings(&task.claims.terms).is_empty();
            return Err(if awaits_consent { NoResponse::later(why) } else { NoResponse::Final(why) }.into());
        }
        self.accepted_observations.put(digest, ());
        Ok(observed.seen(set, &spec.quorums))
    }

    /// Whether the task's bundle would sign what another `bundle` has found, although that was the whole answer or is known to be faulty.
    pub fn is_outdated(&self, bundle: B256, spec: &TaskSpec, observer: &dyn Observer, cluster: &dyn Cluster) -> bool {
        bundle != spec.bundle_digest && (observer.requires_agreement() || self.check_version(bundle, cluster).is_err())
    }

    /// Says why valid entries have too little stake for this operator, whatever the task's thresholds are.
    #[eigenshift_env::boxed]
    pub async fn shortfall(
        &self,
        trigger: &TriggerId,
        spec: &TaskSpec,
        claims: &Claims,
        observer: &dyn Observer,
        set: &OperatorSet,
        entries: &[Entry],
    ) -> Result<Option<String>, NoResponse> {
        let Requirement { quorums, advice } = self.pins.requirement(&spec.quorums).await?;
        let observers: Vec<Address> =
            entries.iter().filter_map(|entry| Some(set.operators.get(entry.position)?.address)).collect();
        if let Some(missing) = lacks_stake(set, &quorums, &observers) {
            return Ok(Some(format!("there are too few observers: {missing}{advice}")));
        }
        // The ledger chooses the block of a slot or request, and with it the stakes.
        if matches!(trigger, TriggerId::Event { .. }) || !self.is_old(spec) {
            return Ok(None);
        }
        let newest = self.newest_set(&spec.quorums, claims).await?;
        if let Some(missing) = lacks_stake(&newest, &quorums, &observers) {
            return Ok(Some(format!(
                "the task's block is old, and its observers have too little stake now: {missing}"
            )));
        }
        let is_skewed = newest.digest != set.digest
            && !observer.requires_agreement()
            && favours_minority(set, &newest, &quorums, &observers);
        Ok(is_skewed
            .then(|| "the task's block is old, and its stakes would let a minority choose the result".to_owned()))
    }

    /// Returns the bundle under which the entries were signed, or why they are invalid.
    pub async fn observing_bundle(
        &self,
        check: Check<'_>,
        observed: &Observed,
    ) -> Result<Result<B256, String>, NoResponse> {
        let Check {
            trigger,
            spec,
            set,
            former,
            authors,
            max_bytes,
            requires_agreement,
            max_age,
            are_signers_verified,
            arrived,
            now,
        } = check;
        let delegations = &self.own.reads.delegations;
        let entries = observed.entries.clone();
        let observers: BTreeMap<NodeId, Credential> =
            entries.iter().filter_map(|entry| Some((entry.node, *authors.get(&entry.node)?))).collect();
        let uncounted = if are_signers_verified {
            BTreeMap::new()
        } else {
            delegations.uncounted(&observers, Purpose::Accept).await
        };
        let mut excused = None;
        for (node, credential) in &observers {
            if !matches!(uncounted.get(node), Some(None)) {
                continue;
            }
            let fault = InvalidObservations::Entry { node: *node, source: ObservationError::UnauthorizedSigner };
            // The leader chose the observers up to `max_age` earlier, perhaps before it could know of the revocation.
            let chosen_at = arrived.map(|arrived| arrived.saturating_sub(max_age));
            if chosen_at.is_none_or(|time| delegations.was_refusal_known(*credential, time)) {
                return Ok(Err(fault.to_string()));
            }
            excused = Some(fault.to_string());
        }
        // A failure of this node's endpoint says nothing about the task.
        if let Some(error) = uncounted.into_values().flatten().next() {
            return Err(NoResponse::later(error));
        }
        if !are_signers_verified {
            // The leader may not have seen the later join.
            let superseded = self.pin_joins(&authors).await?.into_iter().find(|node| observers.contains_key(node));
            excused =
                excused.or(superseded.map(|node| format!("the operator of node {node} has joined with a later key")));
        }
        let (now, oldest) = now.map_or((0, Duration::MAX), |now| (now, max_age));
        let query = ObservationRequest::of(trigger, spec, observed.request.clone());
        let bundles = [spec.bundle_digest].into_iter().chain(former);
        let quorums = spec.quorums.clone();
        let identity = self.own.identity;
        let validate = move || {
            let mut first_fault = None;
            for bundle in bundles {
                let question = ObservationRequest { bundle, ..query.clone() }.digest(identity);
                let rules =
                    Rules { question, set: &set, quorums: &quorums, max_bytes, requires_agreement, now, oldest };
                match rules.check(&entries, |node| observers.get(&node).map(|known| (known.operator, known.key))) {
                    Ok(()) => return Ok(bundle),
                    Err(fault) => first_fault = first_fault.or(Some(fault.to_string())),
                }
            }
            Err(first_fault.unwrap_or_default())
        };
        match (self.own.bls_pool.run(validate).await.map_err(NoResponse::never)?, excused) {
            (Ok(_), Some(why)) => Err(NoResponse::later(why)),
            (verdict, _) => Ok(verdict),
        }
    }
}

/// What a task's observations are validated against.
pub struct Check<'a> {
    trigger: &'a TriggerId,
    spec: &'a TaskSpec,
    set: Arc<OperatorSet>,
    /// All observations must be signed under the task's bundle, or under the same one of these.
    former: Vec<B256>,
    authors: BTreeMap<NodeId, Credential>,
    max_bytes: u32,
    requires_agreement: bool,
    max_age: Duration,
    /// Whether this node has verified the signers of the observers' joins for an earlier attempt.
    are_signers_verified: bool,
    /// When this node first saw the task (monotonic), if a fault leads to a complaint.
    arrived: Option<Duration>,
    /// The age of the observations is checked only if this Unix time is given, in milliseconds.
    pub now: Option<u64>,
}

impl<'a> Check<'a> {
    pub fn new(
        logic: &dyn Callbacks,
        observer: &dyn Observer,
        trigger: &'a TriggerId,
        spec: &'a TaskSpec,
        set: &Arc<OperatorSet>,
        former: Vec<B256>,
        authors: BTreeMap<NodeId, Credential>,
    ) -> Self {
        Self {
            trigger,
            spec,
            set: Arc::clone(set),
            former,
            authors,
            max_bytes: observer.settings().max_bytes,
            requires_agreement: observer.requires_agreement(),
            max_age: MAX_LOGGED_AGE + extra_time(logic.call_time()),
            are_signers_verified: false,
            arrived: None,
            now: None,
        }
    }
}

/// Like [`missing_stake`], and refuses a quorum without stake, whose threshold anybody would reach.
pub(crate) fn lacks_stake(set: &OperatorSet, quorums: &Quorums, accounts: &[Address]) -> Option<String> {
    let empty = set
        .quorums
        .iter()
        .find(|quorum| quorums.numbers.contains(&quorum.number) && quorum.total_stake.get().is_zero());
    let empty = empty.map(|quorum| format!("quorum {} has no stake", quorum.number));
    empty.or_else(|| missing_stake(set, quorums, accounts.iter().copied()))
}

/// Each operator's share of a quorum, in parts of [`WHOLE`].
fn shares(set: &OperatorSet, quorum: u8) -> BTreeMap<Address, u64> {
    let Some((position, quorum)) = set.quorums.iter().enumerate().find(|(_, known)| known.number == quorum) else {
        return BTreeMap::new();
    };
    let mut shares = BTreeMap::new();
    for record in &set.operators {
        let stake = record.stakes.get(position).map(|stake| stake.get().saturating_mul(U256::from(WHOLE)));
        let share = stake.and_then(|stake| stake.checked_div(quorum.total_stake.get())).unwrap_or_default();
        shares.insert(record.address, share.saturating_to());
    }
    shares
}

/// Whether observers that have less than half of a threshold now would have half of the weight under the `old` stakes. They could choose a
/// median, which they cannot in a recent task.
fn favours_minority(old: &OperatorSet, newest: &OperatorSet, quorums: &Quorums, observers: &[Address]) -> bool {
    quorums.numbers.iter().zip(&quorums.thresholds).any(|(number, threshold)| {
        let [old, newest] = [old, newest].map(|set| shares(set, *number));
        let share =
            |shares: &BTreeMap<Address, u64>, account| shares.get(account).copied().unwrap_or_default().min(WHOLE);
        let pairs = observers.iter().map(|account| (share(&old, account), share(&newest, account))).collect();
        outweighs(pairs, WHOLE * u64::from(*threshold) / 200)
    })
}

/// Whether a group whose new shares add up to `budget` can hold more than half of the old ones. A part of a member counts, so this errs
/// toward true.
fn outweighs(mut shares: Vec<(u64, u64)>, mut budget: u64) -> bool {
    shares.retain(|(old, _)| *old > 0);
    shares.sort_by(|(old, new), (other_old, other_new)| (other_old * new).cmp(&(old * other_new)));
    let total: u64 = shares.iter().map(|(old, _)| old).sum();
    let mut weight = 0;
    for (old, new) in shares {
        let taken = new.min(budget);
        weight += (old * taken).checked_div(new).unwrap_or(old);
        budget -= taken;
    }
    weight * 2 > total
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn former_stakes_count_only_while_they_give_no_minority_the_median() {
        let is_skewed = |percents: &[(u64, u64)]| {
            outweighs(
                percents.iter().map(|(old, new)| (old * WHOLE / 100, new * WHOLE / 100)).collect(),
                WHOLE * 67 / 200,
            )
        };
        assert!(!is_skewed(&[(25, 25); 3]), "nothing has changed");
        assert!(!is_skewed(&[(25, 20); 4]), "a fifth operator has joined");
        assert!(is_skewed(&[(55, 25), (15, 25), (15, 25), (15, 25)]), "a former majority observes");
        assert!(is_skewed(&[(60, 0), (20, 50), (20, 50)]), "it has left");
    }
}
