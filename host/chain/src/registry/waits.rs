//! EigenLayer's waiting periods, which block an operator's next step for some time.
//!
//! The contracts do not expose when a period ends, so this module simulates calls at later block numbers.

use std::collections::BTreeMap;

use alloy_primitives::{Address, Bytes, U256};
use alloy_sol_types::SolCall;
use eigenshift_types::TableRegistry;
use serde_json::json;

use super::operator_set as abi;
use crate::chain::READER;
use crate::ethereum::BLOCK_NUMBER;
use crate::{Chain, Error, EthereumChain, TransactionRequest};

/// How long an operator must wait before its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    /// The operator must wait until this block.
    Until(u64),
    /// Waiting does not help: the operator must act first.
    Forever,
    /// The operator is blocked, and the endpoint cannot tell whether waiting helps: it ignores block overrides, as Besu does.
    Unknown,
}

enum Action {
    Allocate,
    Join(abi::OperatorSet),
}

/// An operator's view of the allocation manager, at the latest block.
pub struct Allocations<'a> {
    pub source: &'a EthereumChain,
    pub manager: Address,
    pub operator: Address,
}

impl Allocations<'_> {
    async fn query<C: SolCall>(&self, call: &C, number: u64) -> Result<C::Return, Error> {
        let head = self.source.head().await?.block;
        let data = call.abi_encode().into();
        let output = if number <= head.number {
            self.source.call(self.manager, data, head.hash).await?
        } else {
            self.source.call_with_block_number(self.manager, data, head.hash, number).await?
        };
        super::decode::<C>(self.manager, &output)
    }

    async fn is_allowed(&self, action: &Action, number: u64) -> Result<bool, Error> {
        let operator = self.operator;
        Ok(match action {
            Action::Allocate => self.query(&abi::getAllocationDelayCall { operator }, number).await?.isSet,
            Action::Join(set) => {
                !self.query(&abi::isOperatorSlashableCall { operator, set: set.clone() }, number).await?
            }
        })
    }

    /// Whether the endpoint honours a block number override in `eth_call`.
    async fn honours_block_override(&self, number: u64) -> Result<bool, Error> {
        let number = U256::from(number);
        let mut state = BTreeMap::new();
        state.insert(READER, json!({ "code": Bytes::from(BLOCK_NUMBER) }));
        let params = json!([{ "to": READER }, "latest", state, { "number": number }]);
        let reply = match self.source.raw_request("eth_call", params).await {
            Err(Error::Refused { .. }) => return Ok(false),
            reply => reply?,
        };
        let seen: Bytes = serde_json::from_value(reply).map_err(Error::malformed)?;
        Ok(U256::try_from_be_slice(&seen) == Some(number))
    }

    /// Finds the first block in which the action is allowed, at most `max_blocks` from now.
    async fn wait(&self, action: &Action, max_blocks: u32) -> Result<Wait, Error> {
        let now = self.source.head().await?.block.number;
        let mut last_blocked = now;
        let mut first_allowed = now + u64::from(max_blocks) + 2;
        if self.is_allowed(action, now).await? {
            return Ok(Wait::No);
        }
        if !self.is_allowed(action, first_allowed).await? {
            // If the endpoint ignores the override, a finite wait looks endless. Reporting it as endless would make the operator set the
            // allocation delay again, which restarts the wait.
            return Ok(if self.honours_block_override(first_allowed).await? { Wait::Forever } else { Wait::Unknown });
        }
        while first_allowed - last_blocked > 1 {
            let middle = last_blocked.midpoint(first_allowed);
            if self.is_allowed(action, middle).await? { first_allowed = middle } else { last_blocked = middle }
        }
        Ok(Wait::Until(first_allowed))
    }

    /// Returns how long until the operator can allocate stake. Operators that registered before allocations existed must first set an
    /// allocation delay.
    pub async fn until_allocating(&self) -> Result<Wait, Error> {
        let max_blocks = self.query(&abi::ALLOCATION_CONFIGURATION_DELAYCall {}, 0).await?;
        self.wait(&Action::Allocate, max_blocks).await
    }

    /// The transaction that sets the operator's allocation delay to zero.
    #[must_use]
    pub fn set_delay(&self) -> TransactionRequest {
        let call = abi::setAllocationDelayCall { operator: self.operator, delay: 0 };
        TransactionRequest::call(self.manager, call.abi_encode())
    }

    /// Returns how long until an operator that recently left a set can rejoin it.
    pub async fn until_joining(&self, set: &TableRegistry) -> Result<Wait, Error> {
        let max_blocks = self.query(&abi::DEALLOCATION_DELAYCall {}, 0).await?;
        self.wait(&Action::Join(set.into()), max_blocks).await
    }
}
