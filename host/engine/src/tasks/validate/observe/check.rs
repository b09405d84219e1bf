//! Validates the observations in a task's request, and carries them over to another attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use eigenshift_ledger::{State, Task};
use eigenshift_types::logic;
use eigenshift_types::{B256, Bytes, NodeId, OperatorSet, Quorums, TaskSpec};

use crate::chain::delegations::{Credential, Purpose};
use crate::chain::operator_sets::missing_stake;
use crate::chain::required_stake::Requirement;
use crate::context::AvsContext;
use crate::logic::observed::{
    Entry, InvalidObservations, MAX_LOGGED_AGE, ObservationError, ObservationRequest, Observed, Rules,
};
use crate::logic::{Observer, catch_panic};
use crate::tasks::validate::check::NoResponse;

/// The bundles under which the observations of a later attempt may have been signed, the likeliest first.
pub(super) fn observing_bundles(state: &State, spec: &TaskSpec) -> Vec<B256> {
    let others =
        state.former_bundles.iter().rev().chain([&state.bundle]).filter(|_| state.rules().has_durable_questions());
    [&spec.bundle_digest].into_iter().chain(others).copied().collect()
}

/// Says why valid entries have too little stake for this operator, whatever the task's thresholds are.
pub(super) async fn shortfall(
    ctx: &AvsContext,
    set: &OperatorSet,
    spec: &TaskSpec,
    entries: &[Entry],
) -> Result<Option<String>, NoResponse> {
    let Requirement { quorums, advice } = ctx.required_stake.of(&spec.quorums).await?;
    // Any observer would reach the threshold of such a quorum.
    if let Some(empty) =
        set.quorums.iter().find(|quorum| quorums.numbers.contains(&quorum.number) && quorum.total_stake.get().is_zero())
    {
        return Ok(Some(format!("quorum {} has no stake", empty.number)));
    }
    let observers = entries.iter().filter_map(|entry| Some(set.operators.get(entry.position)?.address));
    Ok(missing_stake(set, &quorums, observers).map(|missing| format!("there are too few observers: {missing}{advice}")))
}

/// Returns the request of `spec` with the observations of `old`, if enough of them still verify and they combine.
pub(crate) async fn carry_over(
    ctx: &AvsContext,
    observer: &dyn Observer,
    old: &Task,
    spec: &TaskSpec,
    set: &Arc<OperatorSet>,
) -> Result<Option<Bytes>, NoResponse> {
    let Some(Observed { entries, .. }) = Observed::decode(&old.spec.request) else { return Ok(None) };
    let mut authors = ctx.delegations.members();
    authors.retain(|node, _| entries.iter().any(|entry| entry.node == *node));
    for (node, failure) in ctx.delegations.uncounted(&authors, Purpose::Propose).await {
        // A failing endpoint is no reason to give up an observation.
        if let Some(error) = failure {
            return Err(NoResponse::later(error));
        }
        authors.remove(&node);
    }
    let bundles = ctx.ledger.read(|state| observing_bundles(state, spec));
    // Positions are not signed, and differ between operator tables.
    let relocate = |entry: Entry| {
        let account = authors.get(&entry.node)?.operator;
        Some(Entry { position: set.operators.iter().position(|record| record.address == account)?, ..entry })
    };
    let mut entries: Vec<Entry> = entries.into_iter().filter_map(relocate).collect();
    entries.sort_by_key(|entry| entry.position);
    let observed = Observed { request: spec.request.clone(), entries };
    let query = ObservationRequest::of(&old.trigger, spec, spec.request.clone());
    let check = Check::new(ctx, observer, query, bundles, spec, set, authors);
    if check.fault(ctx, observed.entries.clone(), None).await?.is_some()
        || shortfall(ctx, set, spec, &observed.entries).await?.is_some()
    {
        return Ok(None);
    }
    let task = logic::Task { request: spec.request.clone(), ..ctx.task(spec) };
    match catch_panic(observer.combine(&task, &observed.seen(set, &spec.quorums))).await {
        Err(error) if error.is_transient() => Err(NoResponse::later(error)),
        combined => Ok(combined.is_ok().then(|| observed.encode())),
    }
}

/// What a task's observations are validated against.
pub(super) struct Check {
    /// All observations must be signed for the same one of these digests.
    pub questions: Vec<B256>,
    pub set: Arc<OperatorSet>,
    pub quorums: Quorums,
    pub max_bytes: u32,
    pub requires_agreement: bool,
    pub max_age: Duration,
    pub authors: BTreeMap<NodeId, Credential>,
    /// Whether this node has verified the signers of the observers' joins for an earlier attempt.
    pub are_signers_verified: bool,
    /// When this node first saw the task (monotonic), if a fault leads to a complaint.
    pub arrived: Option<Duration>,
}

impl Check {
    pub(super) fn new(
        ctx: &AvsContext,
        observer: &dyn Observer,
        query: ObservationRequest,
        bundles: Vec<B256>,
        spec: &TaskSpec,
        set: &Arc<OperatorSet>,
        authors: BTreeMap<NodeId, Credential>,
    ) -> Self {
        let digest = |bundle: B256| ObservationRequest { bundle, ..query.clone() }.digest(ctx.identity);
        Self {
            questions: bundles.into_iter().map(digest).collect(),
            set: Arc::clone(set),
            quorums: spec.quorums.clone(),
            max_bytes: observer.settings().max_bytes,
            requires_agreement: observer.requires_agreement(),
            max_age: MAX_LOGGED_AGE + ctx.extra_time(spec.bundle_digest),
            authors,
            are_signers_verified: false,
            arrived: None,
        }
    }

    /// Why the entries are invalid. Their age is checked only if `now` is given.
    pub(super) async fn fault(
        self,
        ctx: &AvsContext,
        entries: Vec<Entry>,
        now: Option<u64>,
    ) -> Result<Option<String>, NoResponse> {
        let Self {
            questions,
            set,
            quorums,
            max_bytes,
            requires_agreement,
            max_age,
            authors,
            are_signers_verified,
            arrived,
        } = self;
        let observers: BTreeMap<NodeId, Credential> =
            entries.iter().filter_map(|entry| Some((entry.node, *authors.get(&entry.node)?))).collect();
        let uncounted = if are_signers_verified {
            BTreeMap::new()
        } else {
            ctx.delegations.uncounted(&observers, Purpose::Accept).await
        };
        let mut excused = None;
        for (node, credential) in &observers {
            if !matches!(uncounted.get(node), Some(None)) {
                continue;
            }
            let fault = InvalidObservations::Entry { node: *node, source: ObservationError::UnauthorizedSigner };
            // The leader chose the observers up to `max_age` earlier, perhaps before it could know of the revocation.
            let chosen_at = arrived.map(|arrived| arrived.saturating_sub(max_age));
            if chosen_at.is_none_or(|time| ctx.delegations.was_refusal_known(*credential, time)) {
                return Ok(Some(fault.to_string()));
            }
            excused = Some(fault.to_string());
        }
        // A failure of this node's endpoint says nothing about the task.
        if let Some(error) = uncounted.into_values().flatten().next() {
            return Err(NoResponse::later(error));
        }
        let (now, oldest) = now.map_or((0, Duration::MAX), |now| (now, max_age));
        let validate = move || {
            let mut first_fault = None;
            for question in questions {
                let rules =
                    Rules { question, set: &set, quorums: &quorums, max_bytes, requires_agreement, now, oldest };
                let fault = rules
                    .check(&entries, |node| observers.get(&node).map(|known| (known.operator, known.key)))
                    .err()?;
                first_fault = first_fault.or(Some(fault.to_string()));
            }
            first_fault
        };
        match (ctx.bls_pool.run(validate).await.map_err(NoResponse::never)?, excused) {
            (None, Some(why)) => Err(NoResponse::later(why)),
            (fault, _) => Ok(fault),
        }
    }
}
