//! Carries a task's observations over to the question's next attempt.

use std::sync::Arc;

use eigenshift_engine_authority::candidate::Cluster;
use eigenshift_engine_authority::observations::Check;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_logic::observed::{Entry, Observed};
use eigenshift_engine_logic::{Callbacks, Observer, catch_panic};
use eigenshift_engine_reads::delegations::Purpose;
use eigenshift_ledger::TriggerId;
use eigenshift_types::{Bytes, OperatorSet, TaskSpec, logic};

use crate::context::AvsContext;
use crate::tasks::validate::view::ClusterView;

/// Returns the request of `spec` with the observations in `old_request`, if enough of them still verify and they combine.
pub(crate) async fn carry_over(
    ctx: &AvsContext,
    logic: &dyn Callbacks,
    observer: &dyn Observer,
    trigger: &TriggerId,
    old_request: &Bytes,
    spec: &TaskSpec,
    set: &Arc<OperatorSet>,
) -> Result<Option<Bytes>, NoResponse> {
    let Some(Observed { entries, .. }) = Observed::decode(old_request) else { return Ok(None) };
    let mut authors = ctx.credentials();
    authors.retain(|node, _| entries.iter().any(|entry| entry.node == *node));
    let superseded = ctx.authority.pin_joins(&authors).await?;
    authors.retain(|node, _| !superseded.contains(node));
    for (node, failure) in ctx.reads.delegations.uncounted(&authors, Purpose::Propose).await {
        // A failing endpoint is no reason to give up an observation.
        if let Some(error) = failure {
            return Err(NoResponse::later(error));
        }
        authors.remove(&node);
    }
    // Positions are not signed, and differ between operator tables.
    let relocate = |entry: Entry| {
        let account = authors.get(&entry.node)?.operator;
        Some(Entry { position: set.operators.iter().position(|record| record.address == account)?, ..entry })
    };
    let mut entries: Vec<Entry> = entries.into_iter().filter_map(relocate).collect();
    entries.sort_by_key(|entry| entry.position);
    let observed = Observed { request: spec.request.clone(), entries };
    let authority = &ctx.authority;
    let claims = ctx.claims()?;
    let cluster = ClusterView::new(ctx);
    let mut check = Check::new(logic, observer, trigger, spec, set, cluster.observing_bundles(), authors);
    // Operators accept any age in a later attempt, but only values from about the same time.
    let times = || observed.entries.iter().map(|entry| entry.given.at);
    check.now = times().min().zip(times().max()).map(|(oldest, newest)| oldest.midpoint(newest));
    let Ok(bundle) = authority.observing_bundle(check, &observed).await? else { return Ok(None) };
    if authority.is_outdated(bundle, spec, observer, &cluster)
        || authority.shortfall(trigger, spec, &claims, observer, set, &observed.entries).await?.is_some()
    {
        return Ok(None);
    }
    let task = logic::Task { request: spec.request.clone(), ..ctx.task(spec) };
    match catch_panic(observer.combine(&task, &observed.seen(set, &spec.quorums))).await {
        Err(error) if error.is_transient() => Err(NoResponse::later(error)),
        combined => Ok(combined.is_ok().then(|| observed.encode())),
    }
}
