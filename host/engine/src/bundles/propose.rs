//! Operator commands that propose a new plugin bundle, roll back to a previous bundle, or approve a bundle.

use std::sync::Arc;

use eigenshift_engine_logic::versions::BundleStore;
use eigenshift_ledger::Command;
use eigenshift_ledger::command::{ProposeBundle, Publication};
use eigenshift_ledger::reply::CommandError;
use eigenshift_types::{B256, Bundle, Bytes};

use super::sources::Obstacle;
use super::{Bundles, wanted};
use crate::replication::ledger::LedgerClient;
use crate::rpc::requests::{RequestCode, RequestError};

fn store(bundles: &Bundles) -> Result<&Arc<dyn BundleStore>, RequestError> {
    let native = || RequestCode::Native.error("this AVS has native logic, which cannot be replaced at runtime");
    bundles.store.as_ref().ok_or_else(native)
}

async fn commit_proposal(ledger: &LedgerClient, proposal: ProposeBundle) -> Result<(), RequestError> {
    match ledger.propose(&Command::ProposeBundle(Box::new(proposal))).await {
        Ok(_) => Ok(()),
        Err(CommandError::Refused { code, message }) => Err(RequestError::new(&code, message)),
        Err(error) => Err(RequestError::not_now(error)),
    }
}

/// Commits the proposal, then stores the bundle on this node, where the other members fetch it. Returns the bundle's
/// digest.
pub(crate) async fn propose(bundles: &Bundles, bytes: Bytes, publication: Publication) -> Result<B256, RequestError> {
    let bundle = Bundle::from_bytes(&bytes).ok_or_else(|| {
        RequestCode::MalformedBundle
            .error("invalid bundle: expected a 4-byte manifest length, the manifest, then the component")
    })?;
    let store = store(bundles)?;
    let active = bundles.ctx.ledger.read(|state| state.bundle);
    if let Some(chain) = store.changed_lag(bundle.manifest(), active).await {
        let why = Obstacle::ChangedLag(chain);
        return Err(RequestCode::ChangedLag.error(format_args!("no member would activate this bundle, because {why}")));
    }
    let digest = bundle.digest();
    let size = |bytes: usize| u32::try_from(bytes).unwrap_or(u32::MAX);
    let proposal = ProposeBundle {
        digest,
        component_bytes: size(bundle.component().len()),
        manifest_bytes: size(bundle.manifest().len()),
        publication,
    };
    // Commit the proposal first: `clean_up` deletes stored bundles that nobody proposed. If a member requests the bytes before they are
    // stored, it retries.
    commit_proposal(&bundles.ctx.ledger, proposal).await?;
    store.keep(digest, bytes).await.map_err(RequestError::not_now)?;
    Ok(digest)
}

/// Proposes a rollback to a previously active bundle, whose bytes the members still store.
pub(crate) async fn propose_former(
    ledger: &LedgerClient,
    digest: B256,
    publication: Publication,
) -> Result<(), RequestError> {
    if !ledger.read(|state| state.former_bundles.contains(&digest)) {
        let message = format!("bundle {digest} is not among the last 16 active bundles: deploy it");
        return Err(RequestCode::UnknownBundle.error(message));
    }
    let proposal = ProposeBundle { digest, component_bytes: 0, manifest_bytes: 0, publication };
    commit_proposal(ledger, proposal).await
}

/// Persists this operator's approval of a bundle. Fails until the node has fetched the bundle, because the operator cannot know before then
/// which permissions the bundle requests. All waiting bundles are then loaded again.
pub(crate) async fn approve(bundles: &Bundles, digest: B256) -> Result<(), RequestError> {
    let ctx = &bundles.ctx;
    let store = store(bundles)?;
    if !ctx.ledger.read(|state| wanted(state).contains(&digest)) {
        return Err(RequestCode::UnknownBundle.error(format!("nobody proposed bundle {digest}")));
    }
    // The approval of an unsigned bundle would make it trusted, although the operator has not seen what it requests.
    let trust = bundles.ctx.authority.check_trust(digest, bundles.publication(digest).as_ref());
    trust.map_err(|why| RequestCode::UntrustedBundle.error(why.to_string()))?;
    if !store.has(digest).await {
        return Err(RequestError::not_now(format_args!("this node has not fetched bundle {digest} yet: try again")));
    }
    store.approve(digest).await.map_err(RequestError::not_now)?;
    bundles.retry();
    Ok(())
}
