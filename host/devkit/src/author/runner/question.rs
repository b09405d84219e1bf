//! Takes a question from the contract's event to the answer that the contract accepts.

use std::sync::Arc;

use alloy_json_abi::JsonAbi;
use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::{Chain, Landmarks, TransactionRequest};
use eigenshift_engine::logic::base::Binding;
use eigenshift_plugin::ChainReader;
use eigenshift_types::avs_base::{Answered, Envelope, FINAL_BLOCK, answerCall, bind};
use eigenshift_types::logic::{
    CallError, ProcessError, Signable, SubmissionCertificate, SubmissionDecision, Task, Transaction, Trigger,
    TriggerPlan,
};
use eigenshift_types::{Address, B256, BlockRef, EventLog, keccak256};

use super::{ANSWER_REFUSED_CODE, Answer, QUESTION_FAILED_CODE, Runner, is_guest_error};
use crate::author::contract::diagnosis::{Probe, diagnose};
use crate::author::contract::test_chain::{Mined, TestChain};
use crate::author::gas::{GasLimits, GasRules};
use crate::author::transaction::{event_filters, is_selected};

/// The base's event for a consumer that did not get its answer. The consumer is its last topic.
const CALLBACK_FAILED: &str = "CallbackFailed(uint32,address)";

/// A question that is on the test chain.
pub(super) struct Asked<'a> {
    pub test: &'a TestChain,
    pub abi: &'a JsonAbi,
    pub mined: &'a Mined,
    pub reader: Arc<dyn ChainReader>,
    pub gas: GasRules,
}

fn refused(why: impl ToString) -> ProcessError {
    ProcessError::Rejected { code: ANSWER_REFUSED_CODE.to_owned(), message: why.to_string() }
}

/// An error after the plugin has responded is a failure, and must not be recorded as the question's result.
fn submission_error(callback: &str, error: CallError) -> ProcessError {
    if is_guest_error(&error) { refused(format!("`{callback}`: {error}")) } else { error.into() }
}

fn none_selected(logs: &[EventLog], abi: &JsonAbi) -> ProcessError {
    let is_emitted = |topic: B256| logs.iter().any(|log| log.topics.first() == Some(&topic));
    let emitted: Vec<String> =
        abi.events().filter(|event| is_emitted(event.selector())).map(|event| event.signature()).collect();
    let message = format!("the plugin's event filters select none of the events that the call emits: {emitted:?}");
    ProcessError::Rejected { code: QUESTION_FAILED_CODE.to_owned(), message }
}

/// Simulates an answer under each fork of the launch's chain. Returns the steps that report its gas.
async fn measure(asked: &Asked<'_>, request: &TransactionRequest) -> Vec<(&'static str, String)> {
    let Asked { test, abi, gas, .. } = asked;
    let question = answerCall::abi_decode(&request.data).ok().map(|call| call.question);
    let (consumer, callback_gas) =
        question.map_or((Address::ZERO, 0), |question| (question.consumer, u64::from(question.callbackGas)));
    let landmarks = Landmarks { event: Answered::SIGNATURE_HASH, consumer, callback_gas };
    let own_answer_gas = if abi.function("isRefundable").is_some() { test.answer_gas().await } else { None };
    let limits = GasLimits {
        callback: test.has_code(consumer).await.then_some(callback_gas),
        answer: gas.answer_gas.or(own_answer_gas),
    };
    let mut steps = Vec::new();
    for &fork in gas.forks {
        match test.chain.profile(fork, test.operator(), request.clone(), landmarks).await {
            Ok(profile) => {
                steps.push(("gas", limits.describe(fork, &profile)));
                steps.extend(limits.warnings(fork, &profile).into_iter().map(|warning| ("warning", warning)));
            }
            Err(error) => {
                steps.push((
                    "warning",
                    format!("under {fork:?}, the answer fails at the gas cap of a transaction: {error}"),
                ));
            }
        }
    }
    steps
}

impl Runner<'_> {
    pub(super) async fn answer_question(&mut self, asked: &Asked<'_>) -> Result<Vec<Signable>, ProcessError> {
        let Mined { receipt, gas_used, .. } = asked.mined;
        let contract = self.recorded.task.service.service_manager;
        self.step("question", format!("to {contract} in block {}, for {gas_used} gas", receipt.block.number));
        let plan = self.plan_question(asked).await?;
        let calls_before = self.plugin.totals().calls;
        let task = self.create_task(plan)?;
        let items = self.responses(&task, Arc::clone(&asked.reader)).await?;
        self.note_responses(&items);
        if !self.plugin.has_task_submission() {
            return Err(refused("the plugin sends no answers: export `task-submission`"));
        }
        let block = asked.test.chain.head().await.map_err(refused)?.block;
        if self.is_answered(asked, &task, block).await? {
            return Err(refused("`is-answered` is true before the answer, so nodes would skip the question"));
        }
        let signed = self.bound(asked, &task, &items, block).await?;
        let answered = self.send_answer(asked, &task, &signed, block).await?;
        if !self.is_answered(asked, &task, answered.receipt.block).await? {
            return Err(refused("`is-answered` is false after the answer, so nodes would answer again"));
        }
        if self.plugin.base().is_some_and(|base| base.is_hosted) {
            self.step("calls", format!("{} of the plugin", self.plugin.totals().calls - calls_before));
        }
        Ok(items)
    }

    /// Returns the plan for the first selected event that creates a task, or else for the last one.
    async fn plan_question(&mut self, asked: &Asked<'_>) -> Result<TriggerPlan, ProcessError> {
        let plugin = self.plugin;
        let recorded = self.recorded;
        let service = &recorded.task.service;
        let logs = &asked.mined.receipt.logs;
        let filters = self.call(event_filters(plugin, service)).await?;
        let mut plan = None;
        for log in logs {
            if is_selected(&filters, log) && !matches!(plan, Some(TriggerPlan::Create(_))) {
                let trigger = Trigger::Event(log.clone());
                let reader = Arc::clone(&asked.reader);
                plan = Some(self.call(plugin.on_trigger(service, log.block, &trigger, reader)).await?);
            }
        }
        plan.ok_or_else(|| none_selected(logs, asked.abi))
    }

    async fn is_answered(&mut self, asked: &Asked<'_>, task: &Task, block: BlockRef) -> Result<bool, ProcessError> {
        let plugin = self.plugin;
        let reply = self.call(plugin.is_answered(task, block, Arc::clone(&asked.reader))).await;
        reply.map_err(|error| submission_error("is-answered", error))
    }

    /// Binds the responses to the question's block, as the contract checks a lone answer. Recorded results stay independent of it.
    async fn bound(
        &self,
        asked: &Asked<'_>,
        task: &Task,
        items: &[Signable],
        block: BlockRef,
    ) -> Result<Vec<Signable>, ProcessError> {
        let Some(envelope) = self.plugin.base().and(Envelope::decode(&task.request)) else { return Ok(items.to_vec()) };
        let binding = Binding::read(&asked.test.chain, envelope.contract, block).await.map_err(refused)?;
        let message = |digest| match binding {
            Binding::Finality => bind(digest, FINAL_BLOCK),
            _ => binding.message(digest, task.reference_block),
        };
        Ok(items.iter().map(|item| Signable { digest: message(item.digest), ..item.clone() }).collect())
    }

    async fn send_answer(
        &mut self,
        asked: &Asked<'_>,
        task: &Task,
        items: &[Signable],
        block: BlockRef,
    ) -> Result<Mined, ProcessError> {
        // Only a simulation reveals the contract's quorums, and it needs a transaction.
        let draft = self.certify(asked, task, items, &[0], block).await?;
        if !asked.test.has_code(draft.to).await {
            return Err(refused(format!("`submit` calls {}, which is not a contract of the test chain", draft.to)));
        }
        let abi = (draft.to == task.service.service_manager).then_some(asked.abi);
        let Answer { request, digests } = Answer::new(&draft, items);
        let probe = diagnose(asked.test, abi, &request, &digests).await.map_err(refused)?;
        if matches!(probe, Probe::Succeeds) {
            self.step("warning", format!("{} accepts the answer without a valid certificate", draft.to));
        }
        let quorums = probe.quorums();
        let transaction =
            if quorums == [0] { draft } else { self.certify(asked, task, items, &quorums, block).await? };
        self.check_transaction(task, &transaction)?;
        let min_gas = self.plugin.manifest().min_gas(task.service.service_manager, &transaction);
        let request = Answer::new(&transaction, items).request;
        let measured = measure(asked, &request).await;
        asked.test.chain.set_fork(asked.gas.oldest()).await.map_err(refused)?;
        let answered = asked.test.answer(&request, min_gas).await.map_err(refused)?;
        self.report(asked.test, &answered).await;
        for (name, outcome) in measured {
            self.step(name, outcome);
        }
        Ok(answered)
    }

    /// Signs the responses, and returns the plugin's transaction for their certificates.
    async fn certify(
        &mut self,
        asked: &Asked<'_>,
        task: &Task,
        items: &[Signable],
        quorums: &[u8],
        block: BlockRef,
    ) -> Result<Transaction, ProcessError> {
        let plugin = self.plugin;
        let certificate = |item: &Signable| SubmissionCertificate {
            key: item.key.clone(),
            payload: item.payload.clone(),
            digest: item.digest,
            quorums: quorums.to_vec(),
            proof: asked.test.proof(item.digest, quorums),
        };
        let certificates: Vec<SubmissionCertificate> = items.iter().map(certificate).collect();
        for is_final in [false, true] {
            let reader = Arc::clone(&asked.reader);
            let decision = self.call(plugin.submit(task, &certificates, is_final, block, reader)).await;
            match decision.map_err(|error| submission_error("submit", error))? {
                SubmissionDecision::Submit(transaction) => return Ok(transaction),
                SubmissionDecision::Fail(reason) => return Err(refused(format!("`submit` gives up: {reason}"))),
                SubmissionDecision::NotYet => {}
            }
        }
        Err(refused("`submit` waits for more certificates, although every response has one"))
    }

    /// Notes the answer's gas, and each callback that failed.
    async fn report(&mut self, test: &TestChain, answered: &Mined) {
        let Mined { receipt, gas_used, gas_limit } = answered;
        self.step("accepted", format!("for {gas_used} gas, with a limit of {gas_limit}"));
        for log in &receipt.logs {
            let [event, _, consumer] = log.topics.as_slice() else { continue };
            if *event != keccak256(CALLBACK_FAILED) {
                continue;
            }
            let consumer = Address::from_word(*consumer);
            let has_code = test.has_code(consumer).await;
            let why = if has_code { "it reverted or ran out of gas" } else { "it has no code on the test chain" };
            self.step("warning", format!("the callback to {consumer} failed: {why}"));
        }
    }
}
