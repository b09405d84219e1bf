//! Puts answers on chain, at the task's aggregator, and then closes the task in the ledger. A task whose answer stays off chain
//! ends with its certificate.

pub(crate) mod submission;

use std::sync::Arc;
use std::time::Duration;

use eigenshift_chain::{Error, SignedTransaction, revert};
use eigenshift_ledger::command::{Command, Intent};
use eigenshift_ledger::state::TaskId;
use eigenshift_ledger::{Phase, Task};
use eigenshift_types::logic::SubmissionDecision;
use eigenshift_types::{BlockRef, Outcome, TaskIndex};
use tokio::sync::watch;

use crate::context::blocks::is_confirmed;
use crate::context::{AvsContext, Backoff, text};
use crate::leader::approvals;
use crate::logic::caught;
use crate::outbox::{AllowedCall, AnnounceError, Outbox, Replaced};
use crate::tasks::common::assess::is_past_deadline;
use crate::tasks::common::duties::Progress;
use crate::tasks::common::new_certificates::NewCertificates;
use crate::tasks::common::proofs::{NOT_LOADED, certificates};
use crate::tasks::submit::submission::{
    Decision, Here, Memory, Pause, Question, Read, Receipts, Standing, Step, next, refused,
};
use crate::telemetry::answers::Answers;

const SUBMITS_NOTHING: &str = "the task's bundle submits nothing";

pub(crate) struct Submitter {
    pub ctx: Arc<AvsContext>,
    pub outbox: Arc<Outbox>,
    pub new_certificates: Arc<NewCertificates>,
    pub answers: Arc<Answers>,
}

impl Submitter {
    /// Does what [`next`] says, until the task is settled or another node's.
    pub(crate) async fn submit(self: Arc<Self>, (index, _): TaskId, view: watch::Receiver<Progress>) {
        let (Self { ctx, outbox, new_certificates, answers }, since) = (&*self, view.borrow().since);
        let memory = Memory::default();
        Submission { ctx, outbox, new_certificates, answers, index, since, memory, call: None }.work(view).await;
    }
}

struct Submission<'a> {
    ctx: &'a Arc<AvsContext>,
    outbox: &'a Arc<Outbox>,
    new_certificates: &'a NewCertificates,
    answers: &'a Answers,
    index: TaskIndex,
    /// Monotonic time at which this node first saw the task.
    since: Duration,
    memory: Memory,
    /// The call that the plugin gave last.
    call: Option<AllowedCall>,
}

impl Submission<'_> {
    async fn work(mut self, mut view: watch::Receiver<Progress>) {
        let mut backoff = Backoff::new(&self.ctx.timeouts);
        let mut heads = self.ctx.chain.heads();
        loop {
            heads.mark_unchanged();
            let node = self.ctx.identity.node;
            let task = self.ctx.ledger.read(|state| state.tasks.get(&self.index).cloned());
            let Some(mut task) = task.filter(|task| task.is_unsettled() && task.aggregator == node) else {
                // The task may come back before the runner has seen it go. Then the runner starts no other worker.
                if view.changed().await.is_err() {
                    return;
                }
                continue;
            };
            let new = self.new_certificates.of(&task).into_iter();
            task.certificates.extend(new.map(|certificate| (certificate.key.clone(), certificate)));
            // The rules follow the last transaction. If the task has come back to this node, that is its own one, whatever others have
            // announced meanwhile: it must not pay twice.
            if let Some(own) = task.intents.iter().rposition(|intent| self.outbox.known(intent.tx).is_some()) {
                let own = task.intents.remove(own);
                task.intents.push(own);
            }
            let next = self.act(&task).await;
            let for_block = matches!(next, Ok(Pause::Block));
            let pause = match next {
                Ok(Pause::Tick) => self.ctx.timeouts.tick,
                // The endpoint may tell of the block late, or before it has the block's receipts.
                Ok(Pause::Block | Pause::Long) => self.ctx.timeouts.retry_most,
                Ok(Pause::Retry) => backoff.next(),
                Err(why) => {
                    self.ctx.counters.count("submission", "will-retry");
                    tracing::debug!(task = self.index, "task not ended yet: {why}");
                    backoff.next()
                }
            };
            tokio::select! {
                changed = view.changed() => match changed {
                    Ok(()) => backoff = Backoff::new(&self.ctx.timeouts),
                    Err(_) => return,
                },
                Ok(()) = heads.changed(), if for_block => {}
                () = self.ctx.env.clock.sleep(pause) => {}
            }
        }
    }

    /// Does what can be done now.
    async fn act(&mut self, task: &Task) -> Result<Pause, String> {
        let mut read = Read::default();
        let mut step = next(task, &self.here(task), &read, &mut self.memory);
        loop {
            step = match step {
                Step::Read(question) => {
                    self.read(task, question, &mut read).await?;
                    next(task, &self.here(task), &read, &mut self.memory)
                }
                Step::Announce { replaced: None, .. } if task.is_live() && is_past_deadline(self.ctx, task) => {
                    Step::Close(Outcome::Failed { reason: "the question's deadline has passed".to_owned() })
                }
                Step::Announce { replaced, same_call } => self.announce(task, replaced, same_call).await?,
                Step::Send => {
                    if let Some(latest) = task.intents.last() {
                        self.outbox.send_again(latest.tx).await.map_err(text)?;
                    }
                    Step::Wait(Pause::Block)
                }
                // For a disputed task, this replaces the outcome.
                Step::Close(outcome) => {
                    let command = self.ctx.ledger.read(|state| Command::ending(state, task.id(), outcome, None));
                    approvals::log_ending(self.ctx, command).await.map_err(text)?;
                    Step::Wait(Pause::Retry)
                }
                Step::Wait(pause) => return Ok(pause),
            };
        }
    }

    /// Whether this node has announced a transaction. Only the aggregator of an assignment epoch can announce under it.
    fn is_own(&self, task: &Task, intent: &Intent) -> bool {
        intent.assignment_epoch == task.assignment_epoch || self.outbox.known(intent.tx).is_some()
    }

    fn here(&self, task: &Task) -> Here {
        let ctx = self.ctx;
        Here {
            submits: ctx.logic_of(&task.spec).map(|logic| logic.submission().is_some()),
            head: ctx.chain.heads().borrow().block,
            age: ctx.now().saturating_sub(self.since),
            expiry: ctx.setting(|settings| Some(settings.expiry)),
            final_call: ctx.timeouts.final_call,
            grace: ctx.setting(|settings| settings.reassign_grace),
            announced: task.intents.last().and_then(|latest| self.outbox.known(latest.tx)),
            displaces: ctx.setting(|settings| settings.ledger_version >= 4),
        }
    }

    async fn read(&mut self, task: &Task, question: Question, read: &mut Read) -> Result<(), String> {
        let ctx = self.ctx;
        match question {
            Question::Receipts => read.receipts = Some(self.receipts(task).await?),
            Question::Event => {
                let block = task.spec.reference_block;
                let now = ctx.chain.header_by_number(block.number).await.map_err(text)?;
                read.event_is_gone = Some(now.is_some_and(|header| header.block != block));
            }
            Question::Prospect => {
                let latest = task.intents.last().ok_or("no transaction is announced")?;
                read.prospect = Some(
                    self.outbox.prospect(latest.sender, latest.nonce, self.is_own(task, latest)).await.map_err(text)?,
                );
            }
            Question::Contract => {
                let logic = ctx.logic_of(&task.spec).ok_or(NOT_LOADED)?;
                let submission = logic.submission().ok_or(SUBMITS_NOTHING)?;
                let view = ctx.task(&task.spec);
                let head = ctx.chain.head().await.map_err(text)?.block;
                read.is_answered = Some(caught(submission.is_answered(&view, head)).await.map_err(text)?);
            }
            Question::Standing(block) => {
                read.standing = Some(if is_confirmed(ctx, block).await.map_err(text)? {
                    Standing::Confirmed
                } else if ctx.chain.is_canonical(block).await.map_err(text)? {
                    Standing::Young
                } else {
                    Standing::Replaced
                });
            }
            Question::Plugin { is_final } => read.plugin = Some(self.ask_plugin(task, is_final).await?),
        }
        Ok(())
    }

    /// Asks the plugin what to do. A transaction that its manifest does not list fails the task: the next aggregator's
    /// plugin would give the same one.
    async fn ask_plugin(&mut self, task: &Task, is_final: bool) -> Result<Decision, String> {
        let logic = self.ctx.logic_of(&task.spec).ok_or(NOT_LOADED)?;
        let submission = logic.submission().ok_or(SUBMITS_NOTHING)?;
        let head = self.ctx.chain.head().await.map_err(text)?;
        let certificates = certificates(self.ctx, task).await?;
        let view = self.ctx.task(&task.spec);
        let decided = caught(submission.submit(&view, &certificates, is_final, head.block)).await.map_err(text)?;
        Ok(match decided {
            SubmissionDecision::Submit(transaction) => match self.outbox.allow(logic.as_ref(), transaction) {
                Ok(call) => {
                    self.call = Some(call);
                    Decision::Submit
                }
                Err(error) if error.is_operators() => return Err(text(error)),
                Err(error) => Decision::Fail(format!("{}: {error}", error.code())),
            },
            SubmissionDecision::NotYet => Decision::NotYet,
            SubmissionDecision::Fail(reason) => Decision::Fail(reason),
        })
    }

    /// Signs a transaction with the task's answer, announces it in the ledger, and sends it.
    async fn announce(&mut self, task: &Task, replaced: Option<Replaced>, same_call: bool) -> Result<Step, String> {
        let former = task.intents.last().filter(|_| same_call).and_then(|latest| self.outbox.call_of(latest.tx));
        let call = former.or(self.call.take()).ok_or("the plugin gave no call")?;
        let index = self.index;
        let assignment_epoch = task.assignment_epoch;
        let intent = move |signed: &SignedTransaction| {
            Command::Intent(Intent {
                task: index,
                assignment_epoch,
                sender: signed.from,
                nonce: signed.nonce,
                calldata_hash: signed.calldata_hash,
                tx: signed.hash,
            })
        };
        match self.outbox.announce(call, replaced, intent).await {
            Ok(_) => {
                self.memory.refused_since = None;
                self.answers.submitted(index, None);
                Ok(Step::Wait(Pause::Block))
            }
            Err(AnnounceError::Chain(Error::Reverted(data))) => {
                let why = revert::explain(&data);
                tracing::debug!(task = index, "the contract refuses the answer: {why}");
                // Later, a refusal can also mean that the announced transaction has answered the task.
                if task.phase == Phase::Open {
                    self.answers.submitted(index, Some(&why));
                }
                Ok(refused(task, &self.here(task), &mut self.memory, &why))
            }
            Err(error) => Err(text(error)),
        }
    }

    /// Looks for a confirmed transaction that has answered the task.
    async fn receipts(&self, task: &Task) -> Result<Receipts, String> {
        let mut failed = 0;
        for intent in &task.intents {
            let Some(receipt) = self.ctx.chain.receipt(intent.tx).await.map_err(text)? else { continue };
            let is_own = self.is_own(task, intent);
            if receipt.success {
                let is_young = !is_confirmed(self.ctx, receipt.block).await.map_err(text)?;
                if is_young && is_own {
                    return Ok(Receipts::Young);
                }
                // A malicious aggregator may have announced a transaction that does something else.
                if holds_answer(self.ctx, task, receipt.block).await.map_err(text)? {
                    let answered = Receipts::Answered { tx: intent.tx, block: receipt.block };
                    return Ok(if is_young { Receipts::Young } else { answered });
                }
            }
            // It can also make its transactions fail, so they say nothing about the task.
            failed += usize::from(is_own);
        }
        Ok(Receipts::Failed(failed))
    }
}

/// Whether the contract says that a task is answered, according to this node's plugin. Also true if the plugin does not
/// submit answers: then the AVS's team does. Fails if this node's chain has not reached `block`.
pub(crate) async fn holds_answer(ctx: &AvsContext, task: &Task, block: BlockRef) -> Result<bool, String> {
    let logic = ctx.logic_of(&task.spec).ok_or(NOT_LOADED)?;
    let Some(submission) = logic.submission() else { return Ok(true) };
    let head = ctx.chain.head().await.map_err(text)?.block;
    if head.number < block.number {
        return Err(format!("block {block} is not known here yet"));
    }
    caught(submission.is_answered(&ctx.task(&task.spec), head)).await.map_err(text)
}
