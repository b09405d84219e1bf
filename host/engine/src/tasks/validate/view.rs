//! The cluster as the authority sees it: a source of unverified evidence, and the receiver of its findings.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use eigenshift_consensus::AskError;
use eigenshift_engine_authority::candidate::Cluster;
use eigenshift_engine_authority::refusal::NoResponse;
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_reads::delegations::Credential;
use eigenshift_ledger::TriggerId;
use eigenshift_ledger::command::{ComplaintKind, Publication};
use eigenshift_types::logic::{CallError, Trigger};
use eigenshift_types::{B256, BlockRef, NodeId, TaskIndex};
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};

use crate::context::AvsContext;
use crate::peers::{self, PeerError, messages};
use crate::tasks::validate::complaints::complain;

/// The active bundle, and the former ones that an honest ledger keeps.
const MAX_OBSERVING_BUNDLES: usize = 17;

pub(crate) struct ClusterView<'a> {
    pub ctx: &'a AvsContext,
    /// The leader at the time when the task arrived. None stands for the current one.
    pub creator: Option<NodeId>,
    /// Replaces the credentials of the current members.
    pub authors: Option<BTreeMap<NodeId, Credential>>,
}

impl<'a> ClusterView<'a> {
    pub const fn new(ctx: &'a AvsContext) -> Self {
        Self { ctx, creator: None, authors: None }
    }

    /// Whether this node would refuse the task of `trigger` under an index that an event may bring. A failure leaves that to the signers.
    pub async fn has_undeclared_indexes(&self, logic: &dyn Callbacks, trigger: &TriggerId) -> bool {
        self.ctx.authority.has_undeclared_indexes(logic, trigger, self).await.unwrap_or(false)
    }

    /// Returns the trigger that a member says it has passed to its plugin.
    async fn ask(&self, node: NodeId, id: &TriggerId) -> Result<Option<Trigger>, NoResponse> {
        let ctx = self.ctx;
        if node == ctx.identity.node {
            return Ok(ctx.authority.own_trigger(id));
        }
        match peers::ask_within::<messages::Cause>(&ctx.group, node, id, ctx.timeouts.request).await {
            Ok(trigger) => Ok(trigger),
            Err(PeerError::InvalidReply(_) | PeerError::Ask(AskError::Refused { .. })) => Ok(None),
            Err(error) => Err(NoResponse::Unconfirmed(format!("the task's trigger is not known: {error}"))),
        }
    }
}

#[async_trait]
impl Cluster for ClusterView<'_> {
    fn triggers<'a>(
        &'a self,
        id: &'a TriggerId,
        asks_voters: bool,
    ) -> BoxStream<'a, Result<Option<Trigger>, NoResponse>> {
        let nodes: Vec<NodeId> = self.ctx.ledger.read(|state| match asks_voters {
            true => state.voters.iter().copied().collect(),
            false => vec![self.creator.unwrap_or(state.leader)],
        });
        nodes.into_iter().map(|node| self.ask(node, id)).collect::<FuturesUnordered<_>>().boxed()
    }

    fn recent_events(&self, count: usize) -> Vec<(TriggerId, BlockRef)> {
        self.ctx.ledger.read(|state| {
            let events = state.tasks.values().rev().filter(|task| matches!(task.trigger, TriggerId::Event { .. }));
            events.take(count).map(|task| (task.trigger.clone(), task.spec.reference_block)).collect()
        })
    }

    fn publication(&self, bundle: B256) -> Option<Publication> {
        self.ctx.ledger.read(|state| state.publication(bundle).cloned())
    }

    fn observing_bundles(&self) -> Vec<B256> {
        self.ctx.ledger.read(|state| {
            let bundles = state.former_bundles.iter().rev().chain([&state.bundle]).take(MAX_OBSERVING_BUNDLES);
            bundles.copied().collect()
        })
    }

    fn credentials(&self) -> BTreeMap<NodeId, Credential> {
        self.authors.clone().unwrap_or_else(|| self.ctx.credentials())
    }

    fn linger(&self) -> Option<Duration> {
        self.ctx.ledger.linger(0)
    }

    fn report_failure(&self, trigger: &TriggerId, block: u64, error: &CallError) {
        self.ctx.suspect_trigger(trigger, block, error);
    }

    async fn report_set(&self, index: TaskIndex, evidence: String) {
        complain(self.ctx, ComplaintKind::OperatorSet, Some(index), evidence).await;
    }
}
