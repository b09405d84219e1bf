//! Collects voter signatures for commands that no member can authorize alone.
//!
//! The proposer asks all voters. Each checks its own view of the chain before it signs.

use std::future::Future;
use std::time::Duration;

use eigenshift_consensus::AskError;
use eigenshift_ledger::State;
use eigenshift_ledger::command::{Claim, Command, CreateTask};
use eigenshift_types::{NodeId, NodeSignature, Outcome};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::Serialize;

use crate::context::AvsContext;
use crate::replication::ledger::Identity;
use crate::rpc::requests::{self, RequestError};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) type Approvals = Vec<(NodeId, NodeSignature)>;

/// Signs a claim that this node has checked.
pub(crate) fn sign(ctx: &AvsContext, claim: Claim<'_>) -> NodeSignature {
    let Identity { cluster, epoch, .. } = ctx.identity;
    ctx.ledger.key().sign(&claim.approval(cluster, epoch))
}

/// Sends the same request to all voters, and returns a majority's signatures over `claim`. The future `local` yields this node's own
/// signature.
pub(crate) async fn collect<E: From<AskError>>(
    ctx: &AvsContext,
    claim: Claim<'_>,
    kind: &str,
    request: &(impl Serialize + Sync),
    local: impl Future<Output = Result<NodeSignature, E>> + Send,
) -> Result<Approvals, E> {
    let own = ctx.identity.node;
    let json_error = |node: NodeId, error: serde_json::Error| AskError::NoAnswer { node, why: error.to_string() };
    let body = serde_json::to_vec(request).map_err(|error| json_error(own, error))?;
    let body = bytes::Bytes::from(body);
    let voters = ctx.ledger.read(|state| state.voters.clone());
    let signed_message = claim.approval(ctx.identity.cluster, ctx.identity.epoch);
    let ask = async |voter: NodeId| {
        let reply = ctx.group.ask(voter, kind, body.clone(), REPLY_TIMEOUT).await?;
        let signature = serde_json::from_slice(&reply).map_err(|error| json_error(voter, error))?;
        // Without this check, a malicious voter that replies first could invalidate every command.
        let key = ctx.ledger.read(|state: &State| state.members.get(&voter).map(|member| *member.key()));
        if !key.is_some_and(|key| key.verifies(&signed_message, &signature)) {
            return Err(
                AskError::NoAnswer { node: voter, why: "its signature does not match the claim".to_owned() }.into()
            );
        }
        Ok((voter, signature))
    };
    let others = voters.iter().filter(|voter| **voter != own).map(|voter| ask(*voter).boxed());
    let local = async { Ok((own, local.await?)) }.boxed();
    let mut pending_approvals: FuturesUnordered<_> = others.chain(voters.contains(&own).then_some(local)).collect();
    let mut approvals = Vec::new();
    let mut refusal = None;
    while approvals.len() * 2 <= voters.len() {
        match pending_approvals.next().await {
            Some(Ok(approval)) => approvals.push(approval),
            Some(Err(error)) => drop(refusal.get_or_insert(error)),
            // If no voter refused, then this node does not know any voters yet.
            None => return Err(refusal.unwrap_or_else(|| AskError::Unknown(own).into())),
        }
    }
    Ok(approvals)
}

/// Proposes a command from [`Command::ending`]. If the task ends without a result, first collects the approvals that the ledger requires.
pub(crate) async fn propose_task_end(ctx: &AvsContext, mut command: Command) -> Result<(), RequestError> {
    if let Command::EndTask(end) = &mut command
        && matches!(end.outcome, Outcome::Expired | Outcome::Failed { .. })
    {
        let id = (end.task, end.created_at);
        let claim = Claim::ending(id, &end.outcome);
        let kind = if end.outcome.is_answered_elsewhere() { requests::APPROVE_ANSWERED } else { requests::APPROVE_END };
        let local = async { Ok::<_, RequestError>(sign(ctx, claim)) };
        end.approvals = collect(ctx, claim, kind, &id, local).await?;
    }
    ctx.ledger.propose(&command).await.map(drop).map_err(RequestError::not_now)
}

/// Returns the command that creates a task. If the task replaces another one, first collects the approvals that the ledger requires.
pub(crate) async fn creating(ctx: &AvsContext, create: CreateTask, batch_size: u32) -> Result<Command, RequestError> {
    let Some(id) = ctx.ledger.read(|state| state.contested_task(create.spec.index, &create.trigger)) else {
        return Ok(Command::creating(create, batch_size));
    };
    let claim = Claim::Replaceable(id);
    let local = async { Ok::<_, RequestError>(sign(ctx, claim)) };
    let approvals = collect(ctx, claim, requests::APPROVE_REPLACEMENT, &id, local).await?;
    Ok(Command::ReplaceTask { create: Box::new(create), batch_size, approvals })
}
