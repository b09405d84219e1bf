//! Offers the ledger's settings and releases to the authority, and asks the operator where that needs its consent.

use std::sync::Arc;
use std::time::Duration;

use eigenshift_engine_authority::contract::REREAD_INTERVAL;
use eigenshift_engine_authority::control::OperatorControl;
use eigenshift_engine_authority::pins::TermsError;
use eigenshift_engine_authority::terms::Terms;
use eigenshift_ledger::State;
use eigenshift_ledger::command::Publication;
use eigenshift_types::{B256, frame, keccak256};

use super::SettingsError;
use crate::context::AvsContext;
use crate::status::TermsStatus;

/// The ledger changes often, but its settings and releases rarely do.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(15);
/// The active bundle, and the former ones that an honest ledger keeps.
const MAX_RELEASES: usize = 17;

impl From<TermsError> for SettingsError {
    fn from(error: TermsError) -> Self {
        Self::NotNow(error.to_string())
    }
}

/// The active bundle and the former ones, newest first.
pub(crate) fn releases(state: &State) -> Vec<(B256, Option<Publication>)> {
    let bundles = std::iter::once(&state.bundle).chain(state.former_bundles.iter().rev()).take(MAX_RELEASES);
    bundles.map(|bundle| (*bundle, state.publications.get(bundle).cloned())).collect()
}

async fn offer(ctx: &AvsContext) -> Result<(), TermsError> {
    ctx.authority.follow(&ctx.claims().map_err(|_| TermsError::NotPinned)?).await?;
    for (bundle, publication) in ctx.ledger.read(releases) {
        ctx.authority.note_release(bundle, publication.as_ref()).await?;
    }
    Ok(())
}

/// Runs until the AVS stops.
pub(crate) async fn follow_ledger(ctx: Arc<AvsContext>) {
    let mut changes = ctx.ledger.changes();
    let mut logged = Vec::new();
    loop {
        changes.mark_unchanged();
        if let Err(error) = offer(&ctx).await {
            tracing::debug!("the terms are not updated: {error}");
        }
        let TermsStatus { contract, warnings, .. } = status(&ctx);
        // The contract may consent to what seems to need the operator.
        if contract.is_some() && warnings != logged {
            warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
            logged = warnings;
        }
        ctx.env.clock.sleep(FOLLOW_INTERVAL).await;
        // Stricter terms are pinned after their cooldown, even if the ledger is idle.
        if let Some(Err(_)) = ctx.env.timeout(REREAD_INTERVAL, changes.changed()).await {
            return;
        }
    }
}

/// Runs until the AVS stops.
pub(crate) async fn follow_contract(ctx: Arc<AvsContext>) {
    let contract = &ctx.authority.pins().contract;
    loop {
        let before = contract.latest();
        let read = contract.refresh(READ_RETRY_INTERVAL).await;
        if contract.latest() != before {
            ctx.ledger.notify_watchers();
        }
        ctx.env.clock.sleep(if read.is_ok() { REREAD_INTERVAL } else { READ_RETRY_INTERVAL }).await;
    }
}

/// What the cluster runs now without this operator's consent.
struct Dispute {
    terms: Terms,
    /// The active bundle, if it is barred.
    barred: Option<B256>,
    text: String,
}

impl Dispute {
    fn of(ctx: &AvsContext) -> Option<Self> {
        let authority = &ctx.authority;
        let claims = ctx.claims().ok()?;
        let active = ctx.ledger.read(|state| state.bundle);
        let publication = || ctx.ledger.read(|state| state.publication(active).cloned());
        let barred = match authority.is_barred(active, publication) {
            Ok(is_barred) => Some(active).filter(|_| is_barred && ctx.versions().get(active).is_some()),
            Err(error) => {
                let text = format!(
                    "{}: this operator's record of terms is corrupt, so it signs nothing. The cluster has {}",
                    error.code(),
                    claims.terms
                );
                return Some(Self { terms: claims.terms, barred: None, text });
            }
        };
        let mut changes = authority.pins().disputes(&claims.terms);
        changes
            .extend(barred.map(|bundle| {
                format!("plugin version {bundle}, which a version with `rollback = false` has replaced")
            }));
        let text = format!(
            "the cluster has weaker terms than this operator has accepted, so it may not sign: {}",
            changes.join("; ")
        );
        (!changes.is_empty()).then_some(Self { terms: claims.terms, barred, text })
    }

    /// It covers all that the operator accepts, so the ledger cannot swap that after the operator has read it.
    fn digest(&self) -> B256 {
        keccak256(frame::canonical(&("eigenshift terms v1", &self.terms, self.barred)))
    }
}

/// Do not call this inside a ledger read.
pub(crate) fn status(ctx: &AvsContext) -> TermsStatus {
    let pins = ctx.authority.pins();
    let record = pins.record();
    let contract = pins.contract.latest();
    let dispute = Dispute::of(ctx);
    let ask = |dispute: &Dispute| {
        format!("{}. If that is intended, run `eigenshift cluster approve {}`", dispute.text, dispute.digest())
    };
    let below_contract = ctx.setting(|settings| contract.as_ref()?.warning(&settings.quorums));
    TermsStatus {
        is_damaged: record.is_err(),
        min_sequence: record.as_ref().ok().and_then(|record| record.min_sequence),
        pinned: record.ok().and_then(|record| record.terms),
        contract,
        missing_consent: dispute.as_ref().map(Dispute::digest),
        warnings: dispute.iter().map(ask).chain(below_contract).collect(),
    }
}

/// Accepts what the cluster runs now, if `digest` names that. Returns whether it does.
pub(super) async fn accept(ctx: &AvsContext, operator: &OperatorControl, digest: B256) -> Result<bool, TermsError> {
    let Some(dispute) = Dispute::of(ctx).filter(|dispute| dispute.digest() == digest) else { return Ok(false) };
    operator.accept(&dispute.terms, dispute.barred).await.map(|()| true)
}
