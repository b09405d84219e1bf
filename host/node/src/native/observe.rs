//! Native callbacks for operators that may observe different values.

use async_trait::async_trait;
use eigenshift_engine::logic::Observer;
use eigenshift_types::logic::{CallError, Observation, ObserveSettings, Question, Task};
use eigenshift_types::{BlockRef, Bytes, OperatorId, U256, frame};
use futures::future::BoxFuture;

use super::callbacks::{Payload, TaskInfo, decode_request, encode, info};

/// One operator's observation, in the application's type. The operator may be Byzantine.
#[derive(Clone, Debug)]
pub struct Observed<O> {
    /// The operator that signed the value.
    pub operator_id: OperatorId,
    /// Its stake in each of the task's quorums.
    pub stakes: Vec<U256>,
    /// The value that it reported.
    pub value: O,
}

/// Returns this operator's observation for a request, at the task's reference block.
pub type Observe<T, O> = Box<dyn Fn(T, BlockRef) -> BoxFuture<'static, Result<O, CallError>> + Send + Sync>;

/// Computes the responses from the observations that decode as `O`. Must be deterministic.
pub type Combine<T, K, O> = Box<dyn Fn(&TaskInfo<T>, &[Observed<O>]) -> Result<Vec<K>, CallError> + Send + Sync>;

/// The callbacks that take the place of `on_task_request`. `O` is an observation.
///
/// Pass them to [`TaskConsensusManager::with_observe_callbacks`](super::TaskConsensusManager::with_observe_callbacks).
///
/// ```
/// use eigenshift_node::native::{CallError, ObserveCallbacks, median};
/// use futures::FutureExt;
///
/// async fn fetch_price(pair: String) -> Result<u64, CallError> {
///     if pair == "ETH/USD" { Ok(3_000) } else { Err(CallError::InvalidTask(format!("unknown pair {pair}"))) }
/// }
///
/// let callbacks = ObserveCallbacks::<String, u64, u64> {
///     settings: Default::default(),
///     observe: Box::new(|pair, _block| fetch_price(pair).boxed()),
///     combine: Box::new(|_task, seen| Ok(median(seen, |price| *price).into_iter().collect())),
/// };
/// let observed = futures::executor::block_on((callbacks.observe)("ETH/USD".into(), Default::default()));
/// assert_eq!(observed, Ok(3_000));
/// ```
pub struct ObserveCallbacks<T, K, O> {
    /// The maximum size of an observation, and how long the leader waits for slow observers.
    pub settings: ObserveSettings,
    /// Makes this operator's observation.
    pub observe: Observe<T, O>,
    /// Computes the responses that all operators sign.
    pub combine: Combine<T, K, O>,
}

/// Returns the median, weighted by stake in the first quorum. Returns `None` if there are no observations.
///
/// ```
/// use eigenshift_node::native::{Observed, median};
/// use eigenshift_types::U256;
///
/// let seen = [(100, 40), (101, 40), (9_999, 20)].map(|(price, stake): (u64, u64)| Observed {
///     operator_id: Default::default(),
///     stakes: vec![U256::from(stake)],
///     value: price,
/// });
/// // An outlier with a minority of the stake does not move the result outside the honest values.
/// assert_eq!(median(&seen, |price| *price), Some(101));
/// ```
pub fn median<O, V: Ord>(seen: &[Observed<O>], value: impl Fn(&O) -> V) -> Option<V> {
    let stake = |seen: &Observed<O>| seen.stakes.first().copied().unwrap_or_default();
    let mut values: Vec<(V, U256)> = seen.iter().map(|seen| (value(&seen.value), stake(seen))).collect();
    values.sort();
    let total = seen.iter().map(stake).fold(U256::ZERO, U256::saturating_add);
    let mut reached = U256::ZERO;
    values.into_iter().find_map(|(value, stake)| {
        reached = reached.saturating_add(stake);
        (reached >= total - reached).then_some(value)
    })
}

#[async_trait]
impl<T: Payload, K: Payload, O: Payload> Observer for ObserveCallbacks<T, K, O> {
    fn settings(&self) -> ObserveSettings {
        self.settings
    }

    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        let value = (self.observe)(decode_request(&question.request)?, question.reference_block).await?;
        encode(&value)
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        let decode = |Observation { operator_id, stakes, value }: &Observation| {
            Some(Observed {
                operator_id: *operator_id,
                stakes: stakes.clone(),
                value: frame::from_canonical(value).ok()?,
            })
        };
        let responses = (self.combine)(&info(task)?, &seen.iter().filter_map(decode).collect::<Vec<_>>())?;
        responses.iter().map(encode).collect()
    }
}
