//! Admits the plugin calls that sign nothing, but may cost the operator money: `observe`, and dry runs.

use std::sync::Arc;

use eigenshift_engine_logic::observed::{MAX_LOGGED_AGE, ObservationRequest};
use eigenshift_engine_logic::signer::DryRunSigner;
use eigenshift_engine_logic::triggers::{counts_blocks, schedule_of};
use eigenshift_engine_logic::{Callbacks, answer, catch_panic, dry_run, extra_time};
use eigenshift_types::logic::{self, CallError, Observation, Question, Signable};
use eigenshift_types::{Bytes, TaskIndex, TriggerId};

use super::Authority;
use super::candidate::{Claims, Cluster};
use super::origin::Origin;
use super::refusal::NoResponse;
use super::stakes::check_block;

/// The right to ask the plugin about a request that follows from its trigger.
pub struct Inquiry {
    logic: Arc<dyn Callbacks>,
    question: Question,
}

impl Inquiry {
    pub fn logic(&self) -> &dyn Callbacks {
        self.logic.as_ref()
    }

    pub async fn observe(&self) -> Result<Bytes, CallError> {
        catch_panic(self.logic.observer().ok_or(CallError::Unsupported)?.observe(&self.question)).await
    }

    fn task(&self, index: TaskIndex) -> logic::Task {
        let Question { request, service, reference_block, reference_time } = self.question.clone();
        logic::Task { index, request, service, reference_block, reference_time }
    }

    /// What the plugin would sign for a task without observations.
    pub async fn answer(&self, index: TaskIndex) -> Result<Vec<Signable>, CallError> {
        answer(self.logic(), &self.task(index), &[], &DryRunSigner).await
    }

    /// See [`dry_run`].
    pub async fn dry_run(&self, index: TaskIndex, seen: &[Observation]) -> Result<Vec<Signable>, CallError> {
        dry_run(self.logic(), &self.task(index), seen).await
    }
}

impl Authority {
    /// Checks a request's block and origin. `is_later_attempt` says whether the question is said to have had a task.
    #[eigenshift_env::boxed]
    pub async fn admit(
        &self,
        query: &ObservationRequest,
        is_later_attempt: bool,
        claims: &Claims,
        cluster: &dyn Cluster,
    ) -> Result<Inquiry, NoResponse> {
        let ObservationRequest { ref trigger, ref request, reference_block, reference_time, bundle } = *query;
        let logic = self.logic(bundle)?;
        check_block(&*self.own.chain, reference_block, reference_time).await?;
        let origin = Origin {
            authority: self,
            cluster,
            claims,
            logic: logic.as_ref(),
            trigger,
            block: reference_block,
            request: request.clone(),
            is_later_attempt,
            may_keep_index: false,
            task: None,
        };
        origin.check().await?;
        let question =
            Question { request: origin.request, service: self.own.service.clone(), reference_block, reference_time };
        Ok(Inquiry { logic, question })
    }

    /// Like [`Self::admit`], for a value that other operators will sign.
    pub async fn admit_observation(
        &self,
        query: &ObservationRequest,
        is_later_attempt: bool,
        claims: &Claims,
        cluster: &dyn Cluster,
    ) -> Result<Inquiry, NoResponse> {
        self.follow(claims).await?;
        self.check_ledger_version(claims)?;
        self.check_version(query.bundle, cluster)?;
        let inquiry = self.admit(query, is_later_attempt, claims, cluster).await?;
        // The leader does not choose the block of an event or a block schedule.
        let schedule = inquiry.logic.source().and_then(|source| schedule_of(source, &query.trigger));
        let is_block_slot = schedule.is_some_and(|(schedule, _)| counts_blocks(&schedule));
        if !matches!(query.trigger, TriggerId::Event { .. }) && !is_block_slot && !is_later_attempt {
            self.check_age(query.reference_block.number, inquiry.logic(), self.reference_lag(claims)).await?;
        }
        Ok(inquiry)
    }

    /// Rejects a reference block that is minutes out of date. An on-chain data feed would return a stale value at that block.
    pub async fn check_age(&self, block: u64, logic: &dyn Callbacks, reference_lag: u64) -> Result<(), NoResponse> {
        let chain = &self.own.chain;
        let head = *chain.heads().borrow();
        let next_block = block.saturating_add(reference_lag).saturating_add(1);
        if next_block >= head.block.number {
            return Ok(());
        }
        let header = chain.header_by_number(next_block).await.map_err(NoResponse::later)?;
        let header = header.ok_or_else(|| NoResponse::later(format_args!("block {next_block} is not known")))?;
        // A slow gather keeps its block when the leader changes.
        let max_age = MAX_LOGGED_AGE + 2 * extra_time(logic.call_time());
        if head.timestamp.saturating_sub(header.timestamp) > max_age.as_secs() {
            return Err(NoResponse::never("the reference block is more than two minutes behind"));
        }
        Ok(())
    }
}
