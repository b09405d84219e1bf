//! Interfaces that a plugin may implement. Name them in [`export!`](crate::export).

use crate::{
    Address, Avs, B256, BlockId, Candidate, Certificate, Chain, Decision, DirectoryError, EventFilter, EventLog, Plan,
    Service, SourceError, SubmissionError, Task, Trigger,
};

/// Creates tasks from timers, contract events and requests. Every operator calls it again to check a task's origin, so
/// it must give the same plan on every node. Without it, an administrator creates tasks by sending the request itself.
pub trait TaskSource: Avs {
    /// Returns the contract events that create tasks. The leader calls it when it starts to lead and when the bundle
    /// becomes active. It cannot read the chain.
    fn event_filters(service: &Service) -> Vec<EventFilter> {
        let _ = service;
        Vec::new()
    }

    /// Decides what to do about a trigger. `block` is the block of the event, or a recent block for other triggers.
    /// Chain reads return the state at this block.
    fn on_trigger(
        service: &Service,
        block: &BlockId,
        trigger: &Trigger,
        chain: &Chain,
    ) -> Result<Plan<Self::Request>, SourceError>;
}

/// Creates tasks from the events of [source chains](crate::chains): those of each `[[trigger]]` in `avs.toml` that has the key
/// `chain`. Write `export!(MyAvs; TaskSource, ChainEvents)`. Like [`TaskSource::on_trigger`], it must give the same plan
/// on every node.
pub trait ChainEvents: TaskSource {
    /// Decides what to do about an event of the chain `chain_id`. `block` is the task's reference block: the first block of
    /// the AVS's chain whose anchor includes the event. `chain` reads the AVS's chain at this block.
    ///
    /// The plan must be [`Plan::Ignore`], or [`Plan::Create`] without an index. Put chain id, transaction hash and log index
    /// into the request and the digest, so that the contract can refuse a second result for the event.
    fn on_chain_event(
        service: &Service,
        block: &BlockId,
        chain_id: u64,
        event: &EventLog,
        chain: &Chain,
    ) -> Result<Plan<Self::Request>, SourceError>;
}

/// Writes the result of a task to the chain. Only the task's aggregator calls it. `block` is the newest block, and
/// chain reads return the state at this block.
pub trait TaskSubmission: Avs {
    /// Decides whether the certificates so far are enough, and encodes the transaction. `last` is true shortly before
    /// the task expires, and when an earlier transaction must be replaced: do not wait for more certificates then.
    fn submit(
        task: &Task<Self::Request>,
        certificates: &[Certificate<Self::Response>],
        last: bool,
        block: &BlockId,
        chain: &Chain,
    ) -> Result<Decision, SubmissionError>;

    /// Whether the contract already has a result for the task. The host asks before it creates or signs the task of an
    /// event, and before it sends another transaction in place of one that failed.
    fn is_answered(task: &Task<Self::Request>, block: &BlockId, chain: &Chain) -> Result<bool, SubmissionError>;
}

/// Chooses the next leader, if the cluster's setting `rotation-order` is `plugin`. It must be deterministic: every node calls it and must
/// get the same result. It can neither read the chain nor log.
pub trait Rotation {
    /// Returns the index of the next leader in `candidates`. They are sorted by operator id, and there is at least one.
    /// `last` is the present leader. `seed` is equal on every node: usually the hash of the last task's reference
    /// block. An index out of range counts as 0.
    fn next(candidates: &[Candidate], last: Option<B256>, seed: B256) -> usize;
}

/// Tells which accounts are operators, and their URLs. Without it the host asks the AVS's registry contract.
pub trait OperatorDirectory {
    /// Whether `operator` is registered for the AVS at `block`.
    fn is_registered_operator(
        service: &Service,
        block: &BlockId,
        operator: Address,
        chain: &Chain,
    ) -> Result<bool, DirectoryError>;

    /// Returns the URL that `operator` published, or `None` when the AVS has no list of URLs.
    fn fetch_operator_url(
        service: &Service,
        block: &BlockId,
        operator: Address,
        chain: &Chain,
    ) -> Result<Option<String>, DirectoryError>;
}
