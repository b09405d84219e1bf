//! Collects voter signatures for commands that no member can authorize alone.
//!
//! The author asks all voters. Each looks at its own chain before it signs.

use std::future::Future;
use std::time::Duration;

use eigenshift_consensus::AskError;
use eigenshift_ledger::State;
use eigenshift_ledger::command::{Claim, Command};
use eigenshift_types::{NodeId, NodeSignature, Outcome};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use serde::Serialize;

use crate::context::AvsContext;
use crate::replication::ledger::Identity;
use crate::rpc::requests::{self, RequestError};

/// How long a voter may take to answer.
const ANSWER: Duration = Duration::from_secs(10);

pub(crate) type Approvals = Vec<(NodeId, NodeSignature)>;

/// Signs a claim that this node has checked.
pub(crate) fn sign(ctx: &AvsContext, claim: Claim<'_>) -> NodeSignature {
    let Identity { cluster, epoch, .. } = ctx.identity;
    ctx.ledger.key().sign(&claim.approval(cluster, epoch))
}

/// Asks all voters the same question, and returns the signatures of more than half of them over `claim`. `here` asks this node.
pub(crate) async fn collect<E: From<AskError>>(
    ctx: &AvsContext,
    claim: Claim<'_>,
    kind: &str,
    question: &(impl Serialize + Sync),
    here: impl Future<Output = Result<NodeSignature, E>> + Send,
) -> Result<Approvals, E> {
    let own = ctx.identity.node;
    let unreadable = |node: NodeId, error: serde_json::Error| AskError::NoAnswer { node, why: error.to_string() };
    let body = serde_json::to_vec(question).map_err(|error| unreadable(own, error))?;
    let body = bytes::Bytes::from(body);
    let voters = ctx.ledger.read(|state| state.voters.clone());
    let signed = claim.approval(ctx.identity.cluster, ctx.identity.epoch);
    let ask = async |voter: NodeId| {
        let answer = ctx.group.ask(voter, kind, body.clone(), ANSWER).await?;
        let signature = serde_json::from_slice(&answer).map_err(|error| unreadable(voter, error))?;
        // Otherwise a malicious voter that replies first would spoil every command.
        let key = ctx.ledger.read(|state: &State| state.members.get(&voter).map(|member| *member.key()));
        if !key.is_some_and(|key| key.verifies(&signed, &signature)) {
            return Err(AskError::NoAnswer { node: voter, why: "it has signed something else".to_owned() }.into());
        }
        Ok((voter, signature))
    };
    let others = voters.iter().filter(|voter| **voter != own).map(|voter| ask(*voter).boxed());
    let here = async { Ok((own, here.await?)) }.boxed();
    let mut asked: FuturesUnordered<_> = others.chain(voters.contains(&own).then_some(here)).collect();
    let mut approvals = Vec::new();
    let mut refusal = None;
    while approvals.len() * 2 <= voters.len() {
        match asked.next().await {
            Some(Ok(approval)) => approvals.push(approval),
            Some(Err(error)) => drop(refusal.get_or_insert(error)),
            // Without a refusal, this node knows no voters yet.
            None => return Err(refusal.unwrap_or_else(|| AskError::Unknown(own).into())),
        }
    }
    Ok(approvals)
}

/// Logs a command of [`Command::ending`]. If the task ends without an answer, collects the approvals that the ledger wants.
pub(crate) async fn log_ending(ctx: &AvsContext, mut command: Command) -> Result<(), RequestError> {
    if let Command::EndTask(end) = &mut command
        && matches!(end.outcome, Outcome::Expired | Outcome::Failed { .. })
    {
        let id = (end.task, end.created_at);
        let claim = Claim::Unanswered(id);
        let here = async { Ok::<_, RequestError>(sign(ctx, claim)) };
        end.approvals = collect(ctx, claim, requests::APPROVE_END, &id, here).await?;
    }
    ctx.ledger.propose(&command).await.map(drop).map_err(RequestError::not_now)
}
