//! Downloads plugin bundles from other members in parts, and serves such parts to other members.

use bytes::{BufMut, BytesMut};
use eigenshift_consensus::Refusal;
use eigenshift_ledger::apply::bundles::{MAX_COMPONENT_BYTES, MAX_MANIFEST_BYTES};
use eigenshift_types::{B256, Bytes, NodeId};

use crate::context::AvsContext;
use crate::logic::versions::{BundleStore, LoadFailure, PART_BYTES};
use crate::peers::bodies::{Part, PartRequest};
use crate::peers::{self, PeerError, messages};
use crate::rpc::requests::RequestCode;
use crate::telemetry::counters::Counter;

/// What a bundle may hold besides its manifest and its component.
const MAX_HEADER_BYTES: u64 = 8;

/// Why one member did not deliver a bundle.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Peer(#[from] PeerError),
    #[error("invalid reply: not a valid bundle part")]
    InvalidPart,
}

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
        match fetch_from(ctx, node, digest).await {
            Ok(bytes) => return Ok(bytes),
            Err(error) => {
                ctx.counters.add(Counter::BundleFetch, "failed");
                why = format!("node {node}: {error}");
            }
        }
    }
    Err(LoadFailure::NotNow(why))
}

async fn fetch_from(ctx: &AvsContext, node: NodeId, digest: B256) -> Result<Bytes, FetchError> {
    let max_length = u64::from(MAX_COMPONENT_BYTES) + u64::from(MAX_MANIFEST_BYTES) + MAX_HEADER_BYTES;
    let mut bytes = BytesMut::new();
    loop {
        let request = PartRequest { digest, offset: bytes.len() as u64 };
        let Part { length, bytes: part } =
            peers::ask_within::<messages::BundlePart>(&ctx.group, node, &request, ctx.timeouts.request).await?;
        let received = bytes.len() as u64 + part.len() as u64;
        if length > max_length || part.len() > PART_BYTES || part.is_empty() || received > length {
            return Err(FetchError::InvalidPart);
        }
        bytes.put_slice(&part);
        if received == length {
            return Ok(bytes.freeze().into());
        }
    }
}
