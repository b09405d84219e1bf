//! Collects voter signatures for commands that no member can authorize alone.
//!
//! The proposer asks all voters. Each checks its own view of the chain before it signs.

use std::future::Future;

use eigenshift_consensus::AskError;
use eigenshift_ledger::command::{Claim, Command};
use eigenshift_ledger::{State, majority};
use eigenshift_types::{Identity, NodeId, NodeSignature, Outcome};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};

use super::client::{PeerError, Pending, ask};
use super::messages;
use super::request::{Request, Timed};
use crate::context::AvsContext;
use crate::rpc::requests::RequestError;

pub(crate) type Approvals = Vec<(NodeId, NodeSignature)>;

/// A request for a voter's signature over the claim that follows from its body.
pub(crate) trait Approval: Timed + Request<Reply = NodeSignature> {
    fn claim<'a>(body: &'a Self::Body, state: &State) -> Claim<'a>;
}

macro_rules! claims {
    ($($request:ident($body:ident, $state:pat) => $claim:expr,)*) => {
        $(impl Approval for messages::$request {
            fn claim<'a>($body: &'a Self::Body, $state: &State) -> Claim<'a> {
                $claim
            }
        })*
    };
}

claims! {
    ApproveJoin(signed, _) => Claim::Join(signed),
    ApproveStatement(proven, _) => Claim::Join(&proven.statement),
    ApproveRemoval(node, _) => Claim::Removal(*node),
    ApproveActivation(digest, state) => Claim::Activation { digest: *digest, sequence: state.activations },
    ApproveMined(trigger, _) => Claim::Mined(trigger),
    ApproveEnd(id, _) => Claim::Unanswered(*id),
    ApproveAnswered(id, _) => Claim::Answered(*id),
    ApproveReplacement(id, _) => Claim::Replaceable(*id),
    ApproveAttempt(attempt, _) => Claim::Attempt(attempt),
    ApproveQueue(update, _) => Claim::Queue(update),
}

/// Approves a request that this node has checked.
pub(crate) fn grant<R: Approval>(ctx: &AvsContext, body: &R::Body) -> NodeSignature {
    sign(ctx, ctx.ledger.read(|state| R::claim(body, state)))
}

/// Signs a claim that this node has checked.
pub(crate) fn sign(ctx: &AvsContext, claim: Claim<'_>) -> NodeSignature {
    let Identity { cluster, epoch, .. } = ctx.identity;
    ctx.ledger.key().sign(&claim.approval(cluster, epoch))
}

/// Sends the same request to all voters, and returns a majority's signatures over its claim. The future `local` yields
/// this node's own signature.
pub(crate) fn collect<'a, R: Approval, E: From<AskError> + Send + 'static>(
    ctx: &'a AvsContext,
    body: &'a R::Body,
    local: impl Future<Output = Result<NodeSignature, E>> + Send + 'a,
) -> BoxFuture<'a, Result<Approvals, E>> {
    let claim = ctx.ledger.read(|state| R::claim(body, state));
    collect_majority(ctx, claim, &|voter| ask::<R>(&ctx.group, voter, body), local.boxed())
}

/// Like [`collect`], for a request that this node has already checked.
pub(crate) fn collect_checked<'a, R: Approval>(
    ctx: &'a AvsContext,
    body: &'a R::Body,
) -> BoxFuture<'a, Result<Approvals, RequestError>> {
    collect::<R, RequestError>(ctx, body, std::future::ready(Ok(grant::<R>(ctx, body))))
}

fn collect_majority<'a, E: From<AskError> + Send + 'static>(
    ctx: &'a AvsContext,
    claim: Claim<'_>,
    request: &dyn Fn(NodeId) -> Pending<'a, NodeSignature>,
    local: BoxFuture<'a, Result<NodeSignature, E>>,
) -> BoxFuture<'a, Result<Approvals, E>> {
    let own = ctx.identity.node;
    let voters = ctx.ledger.read(|state| state.voters.clone());
    let signed_message = claim.approval(ctx.identity.cluster, ctx.identity.epoch);
    let mut pending_approvals = FuturesUnordered::new();
    for voter in voters.iter().copied().filter(|voter| *voter != own) {
        let message = signed_message.clone();
        let approval = request(voter).map(move |reply| (voter, verify(ctx, voter, &message, reply).map_err(E::from)));
        pending_approvals.push(approval.boxed());
    }
    if voters.contains(&own) {
        pending_approvals.push(local.map(move |signature| (own, signature)).boxed());
    }
    Box::pin(async move {
        let mut approvals = Vec::new();
        let mut refusal = None;
        while approvals.len() < majority(voters.len()) {
            let is_possible = approvals.len() + pending_approvals.len() >= majority(voters.len());
            match if is_possible { pending_approvals.next().await } else { None } {
                Some((voter, Ok(signature))) => approvals.push((voter, signature)),
                Some((_, Err(error))) => drop(refusal.get_or_insert(error)),
                // If no voter refused, then this node does not know any voters yet.
                None => return Err(refusal.unwrap_or_else(|| E::from(AskError::Unknown(own)))),
            }
        }
        Ok(approvals)
    })
}

/// Without this check, a malicious voter that replies first could invalidate every command.
fn verify(
    ctx: &AvsContext,
    voter: NodeId,
    message: &[u8],
    reply: Result<NodeSignature, PeerError>,
) -> Result<NodeSignature, AskError> {
    let key = ctx.ledger.read(|state| state.members.get(&voter).map(|member| *member.key()));
    let why = match reply {
        Ok(signature) if key.is_some_and(|key| key.verifies(message, &signature)) => return Ok(signature),
        Ok(_) => "its signature does not match the claim".to_owned(),
        Err(PeerError::InvalidReply(error)) => error.to_string(),
        Err(PeerError::Ask(error)) => return Err(error),
    };
    Err(AskError::NoAnswer { node: voter, why })
}

/// Proposes a command from [`Command::ending`]. If the task ends without a result, first collects the approvals that the ledger requires.
pub(crate) async fn propose_task_end(ctx: &AvsContext, mut command: Command) -> Result<(), RequestError> {
    if let Command::EndTask(end) = &mut command
        && matches!(end.outcome, Outcome::Expired | Outcome::Failed { .. })
    {
        let id = (end.task, end.created_at);
        end.approvals = match Claim::ending(id, &end.outcome) {
            Claim::Answered(_) => collect_checked::<messages::ApproveAnswered>(ctx, &id).await?,
            _ => collect_checked::<messages::ApproveEnd>(ctx, &id).await?,
        };
    }
    ctx.ledger.propose(&command).await.map(drop).map_err(RequestError::not_now)
}
