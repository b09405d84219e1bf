//! Downloads plugin bundles from other members in parts, and serves such parts to other members.

use eigenshift_consensus::Refusal;
use eigenshift_engine_diagnosis::counters::Counter;
use eigenshift_engine_logic::versions::{BundleStore, LoadFailure};
use eigenshift_ledger::apply::bundles::{MAX_COMPONENT_BYTES, MAX_MANIFEST_BYTES};
use eigenshift_types::{B256, Bytes};

use crate::context::AvsContext;
use crate::peers::bodies::{Part, PartRequest};
use crate::peers::download::download;
use crate::peers::messages::BundlePart;
use crate::rpc::requests::RequestCode;

/// The component, the manifest, and a header.
const MAX_BUNDLE_BYTES: u64 = MAX_COMPONENT_BYTES as u64 + MAX_MANIFEST_BYTES as u64 + 8;

/// Serves another member's request for a part of a bundle.
pub(crate) async fn serve(store: Option<&dyn BundleStore>, request: PartRequest) -> Result<Part, Refusal> {
    let store = store.ok_or_else(|| RequestCode::NoBundles.refusal("this AVS has native logic"))?;
    let part = store.part(request.digest, request.offset).await;
    let (length, bytes) =
        part.ok_or_else(|| RequestCode::UnknownBundle.refusal("this node does not have the bundle"))?;
    Ok(Part { length, bytes })
}

/// Fetches a bundle from the member that proposed it, or else from any other member that has it.
pub(super) async fn fetch(ctx: &AvsContext, digest: B256) -> Result<Bytes, LoadFailure> {
    let own = ctx.identity.node;
    let (proposer, members) = ctx.ledger.read(|state| {
        let proposer = state.proposals.get(&digest).map(|proposal| proposal.by);
        (proposer, state.members.keys().copied().collect::<Vec<_>>())
    });
    let others = members.into_iter().filter(|node| Some(*node) != proposer);
    let mut why = "no other member has it".to_owned();
    for node in proposer.into_iter().chain(others).filter(|node| *node != own) {
        match download::<BundlePart>(&ctx.group, node, digest, MAX_BUNDLE_BYTES, ctx.timeouts.request).await {
            Ok(bytes) => return Ok(bytes),
            Err(error) => {
                ctx.counters().add(Counter::BundleFetch, "failed");
                why = format!("node {node}: {error}");
            }
        }
    }
    Err(LoadFailure::NotNow(why))
}
