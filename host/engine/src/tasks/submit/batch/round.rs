//! Asks all operators to sign a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use eigenshift_aggregation::operators::Operator;
use eigenshift_aggregation::{Operators, TaskQuorums};
use eigenshift_bls::Signature;
use eigenshift_ledger::State;
use eigenshift_types::{B256, Bitmap, Bytes, CollectTree, NodeId, TaskIndex, TaskSpec};
use futures::stream::{FuturesUnordered, StreamExt};

use super::plan::tasks_to_drop;
use crate::context::members::is_expected_to_sign;
use crate::peers::bodies::{BatchEntry, BatchReply, RelayedBatch};
use crate::peers::{self, messages};
use crate::tasks::errors::StepError;
use crate::tasks::signer::batch_relay::relays;
use crate::tasks::signer::batch_signer::BatchSigner;

/// How long to wait for further BLS signatures once the thresholds are met. Each non-signer costs gas.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) enum RoundResult {
    Signed {
        signers: Bitmap,
        signature: Bytes,
    },
    /// Enough operators would sign the batch without these tasks.
    Without(BTreeSet<TaskIndex>),
    Failed,
}

enum Vote {
    Signed(Signature),
    Lacks(BTreeSet<TaskIndex>),
    /// No reply, or an invalid one.
    Missing,
}

pub(super) struct Round<'a> {
    signer: &'a BatchSigner,
    pub operators: Arc<Operators>,
    quorums: TaskQuorums,
    bundle: B256,
}

impl<'a> Round<'a> {
    /// Prepares to ask the operators of the task `spec`.
    pub async fn new(signer: &'a BatchSigner, spec: &TaskSpec) -> Result<Self, StepError> {
        let ctx = Arc::clone(&signer.ctx);
        let set = ctx.ledger.read(|state| state.sets.get(&spec.set_digest).cloned());
        let operators = signer.ctx.pools.bls.run(move || ctx.reads.operator_sets.decoded(&set?)).await?;
        let operators = operators.ok_or(StepError::CertificateMismatch)?;
        let quorums = signer.ctx.authority.pins().certifying(&spec.quorums);
        let quorums = TaskQuorums::resolve(&operators, &quorums).map_err(|_| StepError::CertificateMismatch)?;
        Ok(Self { signer, operators, quorums, bundle: spec.bundle_digest })
    }

    /// Collects signatures over `digest`. An operator that lacks a response is asked again, because it may just be
    /// slower than the others.
    pub async fn run(&self, entries: &[BatchEntry], digest: B256) -> RoundResult {
        let ctx = &self.signer.ctx;
        let ask = |(node, position), delay| async move {
            ctx.env.clock.sleep(delay).await;
            (node, position, self.ask(node, position, entries, digest).await)
        };
        let members = ctx.ledger.read(|state| self.members(state));
        let mut awaited: BTreeSet<NodeId> = ctx.ledger.read(|state| {
            let nodes = members.iter().map(|(node, _)| *node);
            nodes.filter(|node| is_expected_to_sign(state, *node, self.bundle)).collect_tree()
        });
        let mut pending: FuturesUnordered<_> = members.into_iter().map(|member| ask(member, Duration::ZERO)).collect();
        let mut deadline = ctx.now() + self.signer.timeout();
        let mut signatures = BTreeMap::new();
        let mut lacks = BTreeMap::new();
        while let Some(Some((node, position, vote))) =
            ctx.env.timeout(deadline.saturating_sub(ctx.now()), pending.next()).await
        {
            if !matches!(vote, Vote::Lacks(_)) {
                awaited.remove(&node);
            }
            match vote {
                Vote::Signed(signature) => {
                    signatures.insert(position, signature);
                    lacks.insert(position, BTreeSet::new());
                }
                Vote::Lacks(tasks) => {
                    lacks.insert(position, tasks);
                    pending.push(ask((node, position), ctx.timeouts.tick));
                }
                Vote::Missing => {}
            }
            if self.are_enough(signatures.keys()) {
                // With ECDSA it is each signer that costs gas.
                if awaited.is_empty() || self.operators.scheme().curve().is_none() {
                    break;
                }
                deadline = deadline.min(ctx.now() + STRAGGLER_TIMEOUT);
            }
        }
        if self.are_enough(signatures.keys()) {
            return self.combine(signatures).await;
        }
        tasks_to_drop(&lacks, |signers| self.are_enough(signers)).map_or(RoundResult::Failed, RoundResult::Without)
    }

    /// The members whose signatures count, with their positions in the operator set.
    fn members(&self, state: &State) -> Vec<(NodeId, usize)> {
        let nodes: BTreeMap<_, _> =
            state.members.iter().map(|(node, member)| (member.operator(), *node)).collect_tree();
        let member = |(position, operator): (usize, &Operator)| {
            let counts = operator.can_sign() && self.quorums.multiplicity(operator) > 0;
            Some((*nodes.get(&operator.account).filter(|_| counts)?, position))
        };
        self.operators.all().iter().enumerate().filter_map(member).collect()
    }

    fn are_enough<'p>(&self, positions: impl IntoIterator<Item = &'p usize>) -> bool {
        self.quorums.are_met_by(positions.into_iter().filter_map(|position| self.operators.get(*position)))
    }

    async fn ask(&self, node: NodeId, position: usize, entries: &[BatchEntry], digest: B256) -> Vote {
        let ctx = &self.signer.ctx;
        if node == ctx.identity.node {
            let reply = self.signer.sign(node, entries).await.ok();
            return self.vote(reply, position, entries, digest).await;
        }
        let mut routes = ctx.ledger.read(|state| relays(state, ctx.identity.node, node));
        let relayed = if routes.is_empty() {
            routes.push(node);
            None
        } else {
            // Spread the load over the voters, and leave time for another one if the first is silent.
            let first = position % routes.len();
            routes.rotate_left(first);
            Some(RelayedBatch::new(ctx.identity, ctx.ledger.key(), node, entries))
        };
        let timeout = self.signer.timeout();
        let mut vote = Vote::Missing;
        for route in routes {
            let reply = match &relayed {
                None => peers::ask_within::<messages::SignBatch>(&ctx.group, route, &entries.to_vec(), timeout).await,
                Some(batch) => peers::ask_within::<messages::RelayBatch>(&ctx.group, route, batch, timeout / 2).await,
            };
            match self.vote(reply.ok(), position, entries, digest).await {
                Vote::Missing => {}
                // A relay can forge this reply, so ask a second one.
                lacks @ Vote::Lacks(_) if matches!(vote, Vote::Missing) => vote = lacks,
                decided => return decided,
            }
        }
        vote
    }

    async fn vote(&self, reply: Option<BatchReply>, position: usize, entries: &[BatchEntry], digest: B256) -> Vote {
        let ctx = &self.signer.ctx;
        match reply {
            Some(BatchReply::Signed(bytes)) => {
                let operators = Arc::clone(&self.operators);
                let verify = move || {
                    let key = &operators.get(position)?.public_key;
                    let signature = Signature::decode(operators.scheme(), &bytes).ok()?;
                    eigenshift_bls::any::verify(key, digest, &signature).then_some(signature)
                };
                ctx.pools.bls.run(verify).await.ok().flatten().map_or(Vote::Missing, Vote::Signed)
            }
            Some(BatchReply::Lacks(tasks)) => {
                let listed = entries.iter().map(|entry| entry.task.0);
                let tasks: BTreeSet<TaskIndex> = listed.filter(|index| tasks.contains(index)).collect_tree();
                if tasks.is_empty() { Vote::Missing } else { Vote::Lacks(tasks) }
            }
            None => Vote::Missing,
        }
    }

    async fn combine(&self, signatures: BTreeMap<usize, Signature>) -> RoundResult {
        let signers = Bitmap::from_fn(self.operators.len(), |position| signatures.contains_key(&position));
        let weighted =
            |(position, signature)| Some((signature, self.quorums.multiplicity(self.operators.get(position)?)));
        let weighted: Vec<(Signature, u64)> = signatures.into_iter().filter_map(weighted).collect();
        let scheme = self.operators.scheme();
        let combined = self.signer.ctx.pools.bls.run(move || scheme.combine(weighted)).await;
        combined.map_or(RoundResult::Failed, |signature| RoundResult::Signed { signers, signature })
    }
}
