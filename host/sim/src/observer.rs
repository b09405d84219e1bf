//! The part of the AVS's logic that observes, and how an operator can lie in it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use alloy_sol_types::SolValue;
use async_trait::async_trait;
use eigenshift_engine::logic::Observer;
use eigenshift_node::native::{Observed, median};
use eigenshift_types::logic::{CallError, Observation, Question, Task};
use eigenshift_types::{Bytes, TaskIndex};

use crate::contract;
use crate::logic::{Oracle, price, response};

/// Honest values are below this. There are so many that no two are equal.
pub const HONEST: u64 = 1 << 50;

/// What an operator's logic does when it observes and combines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sight {
    #[default]
    Honest,
    /// Its service needs ten seconds for the contract's task with this index.
    SlowFor(TaskIndex),
    /// Its service needs a second to say that it knows nothing of the contract's tasks below this index.
    BlindBelow(TaskIndex),
    /// It needs 100 ms, far longer than the others.
    Late,
    Nothing,
    /// So many bytes that are no number.
    Garbage(usize),
    Value(u64),
    /// It signs an answer that does not follow from the observations.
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
        let sight = *self.sight.lock();
        let clock = &self.env.clock;
        match sight {
            Sight::Nothing => std::future::pending().await,
            Sight::Garbage(bytes) => return Ok(vec![0xff; bytes].into()),
            Sight::Value(value) => return Ok(value.to_be_bytes().into()),
            Sight::SlowFor(slow) if index == Some(slow) => clock.sleep(Duration::from_secs(10)).await,
            Sight::BlindBelow(first) if index < Some(first) => {
                clock.sleep(Duration::from_secs(1)).await;
                return Err(CallError::Guest("not found".to_owned()));
            }
            Sight::Late => clock.sleep(Duration::from_millis(100)).await,
            _ => {}
        }
        if !self.calm.load(Ordering::Relaxed) && self.dice.once_in(12) {
            return Err(CallError::Guest("the price source is down".to_owned()));
        }
        Ok(self.dice.below(HONEST).to_be_bytes().into())
    }

    async fn combine(&self, task: &Task, seen: &[Observation]) -> Result<Vec<Bytes>, CallError> {
        let read = |seen: &Observation| {
            Some(Observed { operator_id: seen.operator_id, stakes: seen.stakes.clone(), value: number(&seen.value)? })
        };
        let seen: Vec<_> = seen.iter().filter_map(read).collect();
        let middle = median(&seen, |value| *value).ok_or_else(|| CallError::Guest("no value".to_owned()))?;
        let answer = match *self.sight.lock() {
            Sight::Traps => return Err(CallError::Trap("unreachable".to_owned())),
            Sight::Crooked => HONEST,
            // The check of the contract's answers knows one right price for each task.
            _ if self.creates_on_chain => price(task.index) + middle / HONEST,
            _ => middle,
        };
        Ok(vec![response(task.index, answer)?.abi_encode().into()])
    }
}
