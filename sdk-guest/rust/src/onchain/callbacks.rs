//! Implement the SDK's general traits with a plugin's [`Logic`].

use std::marker::PhantomData;

use super::question::Envelope;
use super::{Context, Logic, Observer};
use crate::{
    AggregateKey, Avs, BlockId, Chain, EventFilter, Observe, Observed, Peer, Plan, Question, Rejection, Service,
    Signable, SourceError, Task, TaskError, TaskSource, Trigger,
};

/// The error of the callbacks that the host replaces in a component that `eigenshift plugin build` has marked.
const UNMARKED: &str = "the node answers an AvsBase only for a plugin that `eigenshift plugin build` has built";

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

    // These two are the only callers of `digest`, whose default does not compile once it is called.
    fn on_submit_task_to_leader(
        _task: &Task<Self::Request>,
        _responses: Vec<Self::Response>,
    ) -> Result<Vec<Signable<Self::Response, ()>>, TaskError> {
        Err(TaskError::Other(UNMARKED.to_owned()))
    }

    fn on_leader_process_task_response(
        _task: &Task<Self::Request>,
        _peer: &Peer<()>,
        _response: &Self::Response,
    ) -> Result<AggregateKey, Rejection> {
        Err(Rejection::new("rejected", UNMARKED))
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
        // The host supplies the topic, and the service manager in place of an empty list.
        L::contracts(service).into_iter().map(|address| EventFilter { address, topics0: Vec::new() }).collect()
    }

    fn on_trigger(
        service: &Service,
        _block: &BlockId,
        trigger: &Trigger,
        chain: &Chain,
    ) -> Result<Plan<Self::Request>, SourceError> {
        if matches!(trigger, Trigger::Event(_)) {
            return Err(SourceError::Other(UNMARKED.to_owned()));
        }
        // Only events create tasks. Otherwise a leader could have a real question answered at a block of its choice.
        Ok(match L::ask(service, trigger, chain)? {
            Some(transaction) => Plan::Transact(transaction),
            None => Plan::Ignore("only the contract's questions create tasks: call the contract".to_owned()),
        })
    }
}
