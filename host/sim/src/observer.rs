//! The observer of the AVS's logic, and the ways in which it can misbehave.

use std::sync::atomic::Ordering;
use std::time::Duration;

use alloy_sol_types::SolValue;
use async_trait::async_trait;
use eigenshift_engine::logic::Observer;
use eigenshift_node::native::{Observed, median};
use eigenshift_types::logic::{CallError, Observation, Question, Task};
use eigenshift_types::{Bytes, TaskIndex};

use crate::callbacks::trap;
use crate::contract;
use crate::logic::{Oracle, price, response};

/// Upper bound of honest values. The range is so large that no two are equal.
pub const HONEST_BOUND: u64 = 1 << 50;

/// What an operator's logic does when it observes and combines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ObserverMode {
    #[default]
    Honest,
    /// Its service needs ten seconds for the contract's task with this index.
    SlowFor(TaskIndex),
    /// Its service takes a second to report "not found" for the contract's tasks below this index.
    BlindBelow(TaskIndex),
    /// It needs 100 ms, far longer than the others.
    Late,
    Nothing,
    /// This many bytes, which do not encode a number.
    Garbage(usize),
    Value(u64),
    /// It signs a result that does not follow from the observations.
    Crooked,
    Traps,
}

pub fn number(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}

#[async_trait]
impl Observer for Oracle {
    async fn observe(&self, question: &Question) -> Result<Bytes, CallError> {
        let index = contract::Task::abi_decode(&question.request).map(|task| task.index).ok();
        let observer_mode = *self.observer_mode.lock();
        let clock = &self.env.clock;
        match observer_mode {
            ObserverMode::Nothing => std::future::pending().await,
            ObserverMode::Garbage(bytes) => return Ok(vec![0xff; bytes].into()),
            ObserverMode::Value(value) => return Ok(value.to_be_bytes().into()),
            ObserverMode::SlowFor(slow) if index == Some(slow) => clock.sleep(Duration::from_secs(10)).await,
            ObserverMode::BlindBelow(first) if index < Some(first) => {
                clock.sleep(Duration::from_secs(1)).await;
                return Err(CallError::Guest("not found".to_owned()));
            }
            ObserverMode::Late => clock.sleep(Duration::from_millis(100)).await,
            _ => {}
        }
        if !self.calm.load(Ordering::Relaxed) && self.dice.once_in(12) {
            return Err(CallError::Guest("the price source is down".to_owned()));
        }
        Ok(self.dice.below(HONEST_BOUND).to_be_bytes().into())
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        let read = |seen: &Observation| {
            Some(Observed { operator_id: seen.operator_id, stakes: seen.stakes.clone(), value: number(&seen.value)? })
        };
        let seen: Vec<_> = seen.iter().filter_map(read).collect();
        let middle = median(&seen, |value| *value).ok_or_else(|| CallError::Guest("no value".to_owned()))?;
        let answer = match *self.observer_mode.lock() {
            ObserverMode::Traps => return Err(trap()),
            ObserverMode::Crooked => HONEST_BOUND,
            // The check of on-chain answers expects one correct price for each task.
            _ if self.creates_on_chain => price(task.index) + middle / HONEST_BOUND,
            _ => middle,
        };
        Ok(vec![response(task.index, answer)?.abi_encode().into()])
    }
}
