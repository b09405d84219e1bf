//! When EigenLayer lets an operator go on: some of its rules only hold for a time.
//!
//! The contracts do not say when that time ends. So this module asks what they would answer in later blocks.

use std::collections::BTreeMap;

use alloy_primitives::{Address, Bytes, U256};
use alloy_sol_types::SolCall;
use eigenshift_types::TableRegistry;
use serde_json::json;

use super::operator_set as abi;
use crate::chain::READER;
use crate::ethereum::BLOCK_NUMBER;
use crate::{Chain, Error, EthereumChain, TransactionRequest};

/// What keeps an operator from its next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    /// Until this block.
    Until(u64),
    /// For ever: the operator must do something first.
    Forever,
    /// The operator cannot go on now, and the endpoint cannot tell whether waiting helps: it ignores block overrides, as Besu does.
    Unknown,
}

enum What {
    Allocate,
    Join(abi::OperatorSet),
}

/// The contract with an operator's allocations, as the newest block has it.
pub struct Allocations<'a> {
    pub source: &'a EthereumChain,
    pub manager: Address,
    pub operator: Address,
}

impl Allocations<'_> {
    async fn ask<C: SolCall>(&self, call: &C, number: u64) -> Result<C::Return, Error> {
        let head = self.source.head().await?.block;
        let data = call.abi_encode().into();
        let answer = if number <= head.number {
            self.source.call(self.manager, data, head.hash).await?
        } else {
            self.source.call_as_if(self.manager, data, head.hash, number).await?
        };
        super::decode::<C>(self.manager, &answer)
    }

    async fn may(&self, what: &What, number: u64) -> Result<bool, Error> {
        let operator = self.operator;
        Ok(match what {
            What::Allocate => self.ask(&abi::getAllocationDelayCall { operator }, number).await?.isSet,
            What::Join(set) => !self.ask(&abi::isOperatorSlashableCall { operator, set: set.clone() }, number).await?,
        })
    }

    /// Whether contracts see this block number when `eth_call` asks for it.
    async fn overrides_number(&self, number: u64) -> Result<bool, Error> {
        let number = U256::from(number);
        let state = BTreeMap::from([(READER, json!({ "code": Bytes::from(BLOCK_NUMBER) }))]);
        let params = json!([{ "to": READER }, "latest", state, { "number": number }]);
        let reply = match self.source.raw_request("eth_call", params).await {
            Err(Error::Refused { .. }) => return Ok(false),
            reply => reply?,
        };
        let seen: Bytes = serde_json::from_value(reply).map_err(Error::malformed)?;
        Ok(U256::try_from_be_slice(&seen) == Some(number))
    }

    /// Finds the first block in which the operator may do something, at most `most` blocks from now.
    async fn wait(&self, what: &What, most: u32) -> Result<Wait, Error> {
        let now = self.source.head().await?.block.number;
        let mut last_held = now;
        let mut free = now + u64::from(most) + 2;
        if self.may(what, now).await? {
            return Ok(Wait::No);
        }
        if !self.may(what, free).await? {
            // Without the override, a wait that will end looks the same. Setting the allocation delay again would restart it.
            return Ok(if self.overrides_number(free).await? { Wait::Forever } else { Wait::Unknown });
        }
        while free - last_held > 1 {
            let middle = last_held.midpoint(free);
            if self.may(what, middle).await? { free = middle } else { last_held = middle }
        }
        Ok(Wait::Until(free))
    }

    /// Until when the operator cannot allocate stake. Who was an operator before there were allocations must first say how long its
    /// allocations take to be in force.
    pub async fn until_allocating(&self) -> Result<Wait, Error> {
        let most = self.ask(&abi::ALLOCATION_CONFIGURATION_DELAYCall {}, 0).await?;
        self.wait(&What::Allocate, most).await
    }

    /// The transaction with which the operator says that its allocations are in force at once.
    #[must_use]
    pub fn set_delay(&self) -> TransactionRequest {
        let call = abi::setAllocationDelayCall { operator: self.operator, delay: 0 };
        TransactionRequest::call(self.manager, call.abi_encode())
    }

    /// Until when an operator that is no member of a set cannot join it, because it left it lately.
    pub async fn until_joining(&self, set: &TableRegistry) -> Result<Wait, Error> {
        let most = self.ask(&abi::DEALLOCATION_DELAYCall {}, 0).await?;
        self.wait(&What::Join(set.into()), most).await
    }
}
