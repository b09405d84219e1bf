//! Implement the SDK's general traits with a plugin's [`Logic`].

use std::marker::PhantomData;

use alloy_sol_types::SolEvent;

use super::question::{Envelope, base};
use super::{Context, Logic, Observer};
use crate::{
    Avs, B256, BlockId, Certificate, Chain, Decision, EventFilter, Observe, Observed, Payload, Plan, Question, Service,
    SourceError, SubmissionError, Task, TaskError, TaskSource, TaskSubmission, Transaction, Trigger,
};

/// The type that [`export_onchain!`](crate::export_onchain) exports.
pub struct Callbacks<L>(PhantomData<L>);

fn task_context<'a, R>(task: &Task<Envelope<R>>, chain: Chain<'a>) -> Context<'a> {
    Context {
        question: task.request.origin,
        service: task.service.clone(),
        reference_block: task.reference_block,
        reference_time: task.reference_time,
        chain,
    }
}

impl<L: Logic> Avs for Callbacks<L> {
    type Request = Envelope<L::Request>;
    type Response = L::Response;
    type Extension = ();
    const NAME: &'static str = L::NAME;
    const VERSION: &'static str = L::VERSION;
    const SCHEMA: &'static str = L::SCHEMA;

    fn on_task_request(task: &Task<Self::Request>, chain: &Chain) -> Result<Vec<Self::Response>, TaskError> {
        Ok(vec![L::respond(&task.request.request, &task_context(task, chain.clone()))?])
    }

    fn digest(task: &Task<Self::Request>, response: &Self::Response) -> B256 {
        task.request.digest(task.service.chain_id, L::SCHEMA, &response.encode())
    }
}

impl<L: Observer> Observe for Callbacks<L> {
    type Observation = L::Observation;

    fn observe(asked: &Question<Self::Request>, chain: &Chain) -> Result<Self::Observation, TaskError> {
        let context = Context {
            question: asked.request.origin,
            service: asked.service.clone(),
            reference_block: asked.reference_block,
            reference_time: asked.reference_time,
            chain: chain.clone(),
        };
        L::observe(&asked.request.request, &context)
    }

    fn combine(
        task: &Task<Self::Request>,
        seen: &[Observed<Self::Observation>],
    ) -> Result<Vec<Self::Response>, TaskError> {
        Ok(vec![L::combine(&task.request.request, seen, &task_context(task, Chain::host()))?])
    }
}

impl<L: Logic> TaskSource for Callbacks<L> {
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        let mut contracts = L::contracts(service);
        if contracts.is_empty() {
            contracts.push(service.service_manager);
        }
        let filter = |address| EventFilter { address, topics0: vec![base::Asked::SIGNATURE_HASH] };
        contracts.into_iter().map(filter).collect()
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        chain: &Chain,
    ) -> Result<Plan<Self::Request>, SourceError> {
        // Only events create tasks. Otherwise a leader could have a real question answered at a block of its choice.
        let Trigger::Event(log) = trigger else {
            return Ok(match L::ask(service, trigger, chain)? {
                Some(transaction) => Plan::Transact(transaction),
                None => Plan::Ignore("only the contract's questions create tasks: call the contract".to_owned()),
            });
        };
        if !Self::event_filters(service).iter().any(|filter| filter.address == log.address) {
            let why = format!("{:#x} is not among the contracts that this plugin answers", log.address);
            return Err(SourceError::InvalidTrigger(why));
        }
        let request = Envelope::<L::Request>::from_event(log)?;
        let index = L::contracts(service).is_empty().then_some(request.origin.index);
        Ok(Plan::Create { index, request, keys_expected: 1 })
    }
}

impl<L: Logic> TaskSubmission for Callbacks<L> {
    fn submit(
        task: &Task<Self::Request>,
        certificates: &[Certificate<Self::Response>],
        _last: bool,
        _block: &BlockId,
        _chain: &Chain,
    ) -> Result<Decision, SubmissionError> {
        let Some(certificate) = certificates.first() else { return Ok(Decision::NotYet) };
        let call = base::answerCall {
            question: task.request.question(),
            response: certificate.response.encode().into(),
            proof: certificate.proof.clone().into(),
        };
        Ok(Decision::Submit(Transaction::call(task.request.origin.contract, &call)))
    }

    fn is_answered(task: &Task<Self::Request>, _block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError> {
        let origin = task.request.origin;
        Ok(chain.call(origin.contract, &base::isAnsweredCall { index: origin.index })?)
    }
}
