//! Builds the command that creates a task, and interprets the ledger's reply. In between, the caller proposes the command, alone or in a
//! group.

use eigenshift_chain::Error;
use eigenshift_engine_diagnosis::causes;
use eigenshift_engine_diagnosis::reason::Reason;
use eigenshift_engine_logic::Callbacks;
use eigenshift_engine_logic::numbering::cluster_flag;
use eigenshift_engine_reads::operator_sets::TaskOperators;
use eigenshift_ledger::command::{Command, CreateTask};
use eigenshift_ledger::reply::CommandError;
use eigenshift_ledger::state::MAX_BATCH_SIZE;
use eigenshift_ledger::{Accepted, Settings, State, TriggerId};
use eigenshift_types::logic::{CallError, NewTask, Trigger};
use eigenshift_types::{B256, BlockRef, OperatorSet, TaskIndex, TaskSpec, keccak256};

use super::admission::{is_previous, lacks_stake};
use super::error::LedgerRefusal;
use super::{
    CAPACITY_TIMEOUT, INDEX_TAKEN, RECENT_STATE_BLOCKS, TaskCreator, TriggerError, Triggered, replacement, terms,
};
use crate::context::claims::scope_of;
use crate::replication::ledger::Proposed;
use crate::tasks::observe::gather::GatherError;
use crate::tasks::submit::batch;
use crate::tasks::validate::view::ClusterView;

/// A task that is ready to be proposed.
pub(crate) struct Draft {
    pub command: Command,
    pub(super) id: TriggerId,
    block: BlockRef,
    index: TaskIndex,
    /// Whether the index comes from the plugin or from the event's former task.
    is_index_given: bool,
    request_hash: B256,
    settings: Settings,
}

/// What a trigger has led to so far.
pub(crate) enum Drafted {
    /// There is no new task to propose.
    Ended(Triggered),
    Task(Box<Draft>),
}

pub(super) fn batch_size(logic: &dyn Callbacks, settings: &Settings) -> u32 {
    let batch = logic.batch().filter(|_| logic.submission().is_some() && batch::blocker(settings).is_none());
    batch.map_or(0, |batch| batch.size.min(MAX_BATCH_SIZE))
}

impl TaskCreator {
    pub(super) async fn take_index(&self, logic: &dyn Callbacks, id: &TriggerId) -> Result<TaskIndex, TriggerError> {
        let is_numbered = ClusterView::new(&self.ctx).has_undeclared_indexes(logic, id).await;
        let flag = cluster_flag(logic, id, is_numbered).await.map_err(TriggerError::Plugin)?;
        let mut next = self.next_index.lock();
        let index = self.ctx.ledger.read(|state| state.free_index(*next));
        *next = index.saturating_add(1);
        Ok(index | flag)
    }

    /// Proposes an operator set if the ledger does not have it yet. If stakes change while many tasks are being created, only one of the
    /// concurrent calls proposes the new set.
    pub(super) async fn propose_set(&self, set: &OperatorSet, block: BlockRef) -> Result<(), TriggerError> {
        let ledger = &self.ctx.ledger;
        let is_known = || ledger.read(|state| state.sets.contains_key(&set.digest));
        if is_known() {
            return Ok(());
        }
        let _guard = self.set_proposal_lock.lock().await;
        if is_known() {
            return Ok(());
        }
        let proposed = ledger.propose(&Command::OperatorSet(Box::new(set.clone()))).await;
        proposed.map(drop).map_err(|error| match error {
            CommandError::Refused { code, message }
                if LedgerRefusal::of(&code) == LedgerRefusal::InvalidOperatorSet =>
            {
                tracing::warn!(%block, "no task can be created: {message}");
                TriggerError::invalid("the registry has no valid operator set at this block")
            }
            error => TriggerError::not_now(error),
        })
    }

    /// Drafts a new task. Proposes its operator set if the ledger does not have it yet.
    pub(super) async fn draft_task(
        &self,
        id: &TriggerId,
        trigger: &Trigger,
        task: NewTask,
        block: BlockRef,
        logic: &dyn Callbacks,
        mut operators: Option<TaskOperators>,
    ) -> Result<Draft, TriggerError> {
        let ctx = &self.ctx;
        let header = ctx.chain.header_by_hash(block.hash).await.map_err(TriggerError::chain)?;
        let header = header.ok_or_else(|| TriggerError::not_now(format_args!("block {block} is not known")))?;
        let settings = ctx.ledger.read(|state| state.settings.clone()).ok_or(TriggerError::NotLeader)?;
        if matches!(id, TriggerId::Event { .. })
            && ctx.ledger.read(|state| state.tasks.values().any(|task| task.trigger == *id))
        {
            // The voters may have rejected the earlier task because of its operator set.
            ctx.reads.operator_sets.forget(block.hash);
            operators = None;
        }
        let operators = match operators {
            Some(operators) => Ok(operators),
            None => ctx.reads.operator_sets.for_attempt(&scope_of(&settings), &header).await,
        };
        let regular = operators.map_err(|error| match error {
            Error::NoTable => TriggerError::NoOperators(Reason::plain(error)),
            // Endpoints have no common error code for pruned state.
            Error::UnknownBlock(_) | Error::Refused { .. }
                if block.number.saturating_add(RECENT_STATE_BLOCKS) < ctx.chain.heads().borrow().block.number =>
            {
                TriggerError::Chain(format!(
                    "its endpoints have neither the state of block {} nor the registry's history since then: {error}",
                    block.number
                ))
            }
            error => TriggerError::chain(error),
        })?;
        let unlocked = terms::unlocked_operators(ctx, &settings, &header, id, &regular).await;
        let TaskOperators { set, table_time } = unlocked.unwrap_or(regular);
        let up = ctx.reachable_operators();
        if let Some(missing) = ctx.ledger.read(|state| lacks_stake(state, &set, &up)) {
            return Err(TriggerError::NoOperators(missing));
        }
        self.propose_set(&set, block).await?;
        let former = ctx.ledger.read(|state| {
            // Only an event can have had a task before a reorg.
            let TriggerId::Event { .. } = id else { return None };
            let former = state
                .tasks
                .values()
                .filter(|task| is_previous(task, id))
                .find(|former| ctx.task(&former.spec).request == task.request);
            former.map(|former| former.spec.index)
        });
        let task = NewTask { index: task.index.or(former), ..task };
        let mut spec = TaskSpec {
            index: task.index.unwrap_or_else(|| ctx.ledger.read(|state| state.next_index)),
            request: task.request,
            keys_expected: task.keys_expected,
            quorums: settings.quorums.clone(),
            set_digest: set.digest,
            reference_block: block,
            reference_time: header.timestamp,
            table_time,
            bundle_digest: logic.bundle_digest(),
        };
        let is_remembered = logic.source().is_some() && !matches!(trigger, Trigger::Event(_));
        if let Some(observer) = logic.observer() {
            // The observers may ask for it.
            if is_remembered {
                self.own_drafts.note_trigger(id, trigger);
            }
            let gather_job = self.gathers.observed_request(observer, id, Some(trigger), &spec, &set);
            let to_trigger_error = |error: GatherError| match trigger {
                _ if !ctx.leads() => TriggerError::NotLeader,
                Trigger::Event(_) if error.is_invalid() => {
                    TriggerError::Plugin(CallError::InvalidTask(error.to_string()))
                }
                _ => TriggerError::from(error),
            };
            spec.request = gather_job.await.map_err(to_trigger_error)?;
            // While the observations were gathered, the operator sets of other tasks may have replaced this one in the ledger.
            self.propose_set(&set, block).await?;
        }
        // Take the index last, so that a failure leaves no gap in the task indexes.
        let index = match task.index {
            Some(index) => index,
            None => self.take_index(logic, id).await?,
        };
        spec.index = index;
        if is_remembered {
            self.own_drafts.note_created(id, trigger, &spec);
        }
        let batch_size = batch_size(logic, &settings);
        let request_hash = keccak256(&spec.request);
        let create = CreateTask { trigger: id.clone(), spec, submits: logic.submits() };
        let command = replacement::creating(ctx, &self.origins, create, batch_size).await?;
        Ok(Draft {
            command,
            id: id.clone(),
            block,
            index,
            is_index_given: task.index.is_some(),
            request_hash,
            settings,
        })
    }

    /// Interprets the ledger's reply to a draft.
    pub fn conclude(&self, draft: &Draft, proposed: Proposed) -> Result<Triggered, TriggerError> {
        let created = self.outcome(draft, proposed);
        self.record(&draft.id, Some(draft.block), created.as_ref().err());
        created
    }

    fn outcome(&self, draft: &Draft, proposed: Proposed) -> Result<Triggered, TriggerError> {
        let ctx = &self.ctx;
        let Draft { ref id, block, index, is_index_given, ref settings, .. } = *draft;
        let is_event = matches!(id, TriggerId::Event { .. });
        if let Ok(Some(Accepted::Task { index, .. })) = proposed {
            self.update_demand(|demand| demand.last_was_request = matches!(id, TriggerId::Request { .. }));
            return Ok(Triggered::Task { index });
        }
        // The reply to this proposal may have been lost, or a duplicate request may have won. If the ledger has released the trigger
        // (allowed it to get a new task), its former task does not count.
        let existing_index = |state: &State| {
            state
                .tasks
                .values()
                .rfind(|task| task.trigger == *id)
                .filter(|_| state.is_used_at(id, block.number))
                .map(|task| (task.spec.index, draft.request_hash == keccak256(&task.spec.request)))
        };
        match ctx.ledger.read(existing_index) {
            // The winner may have had another payload.
            Some((_, false)) if matches!(id, TriggerId::Request { .. }) => return Ok(Triggered::Used),
            Some((index, _)) => return Ok(Triggered::Task { index }),
            None => {}
        }
        let Err(error) = proposed else {
            return Err(TriggerError::not_now("whether the task was created is not known yet"));
        };
        let CommandError::Refused { code, message } = &error else { return Err(TriggerError::not_now(error)) };
        if ctx.setting(|now| now != settings) {
            // The settings changed while the task was being built, so its trigger is retried.
            return Err(TriggerError::NoRoom(CAPACITY_TIMEOUT));
        }
        Err(match LedgerRefusal::of(code) {
            // A malicious leader may have used the event's index for another task. The index becomes free when that task ends.
            LedgerRefusal::IndexUsed if is_event && ctx.ledger.read(|state| state.live_task(index).is_some()) => {
                TriggerError::NotNow(Reason::new(causes::Cause::IndexTaken, message))
            }
            // The cluster assigned the index, so the next attempt takes another one.
            LedgerRefusal::IndexUsed if !is_index_given => TriggerError::not_now(&error),
            LedgerRefusal::IndexUsed if is_event => {
                tracing::warn!(task = index, "the plugin's task breaks a rule: {message}");
                TriggerError::index_taken(INDEX_TAKEN)
            }
            LedgerRefusal::IndexUsed | LedgerRefusal::InvalidTask => {
                tracing::warn!(task = index, "the plugin's task breaks a rule: {message}");
                TriggerError::invalid("the plugin's task breaks a rule of the cluster; see the leader's log")
            }
            LedgerRefusal::Contention => TriggerError::NoRoom(CAPACITY_TIMEOUT),
            LedgerRefusal::NotLeader => TriggerError::NotLeader,
            LedgerRefusal::InvalidOperatorSet | LedgerRefusal::Other => TriggerError::not_now(&error),
        })
    }
}
