//! What this node's own endpoint says about a contract on `AvsBase`: its types, and how it binds an answer to the question's block.
//!
//! The contract refuses an answer for other types, or with another binding. Operators would still pay for the work, and lock those
//! answers, which would then keep out the right ones.

use std::sync::Arc;

use alloy_sol_types::{SolCall, SolEvent};
use eigenshift_chain::calls::decode;
use eigenshift_chain::development::is_development_chain;
use eigenshift_chain::{Chain, Error};
use eigenshift_engine_reads::confirmed::final_number;
use eigenshift_env::cache::Cache;
use eigenshift_types::avs_base::{Asked, Envelope, avsSchemaOfCall, bind, isAnsweredCall};
use eigenshift_types::logic::{CallError, Task};
use eigenshift_types::{Address, B256, BlockRef, EventLog};

use crate::SCHEMA_MISMATCH;
use crate::pages::Pages;

/// As many as a plugin has event filters.
const MAX_CONTRACTS: usize = 64;

/// Which signatures a contract accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// Those over the logic's own digest. This holds for every contract but an `AvsBase` of release 0.7 or later.
    Unbound,
    /// Those that are bound to the block's hash while the chain has it, and finality certificates.
    BlockHash,
    /// Only finality certificates, because the contract's mirrors cannot check a hash.
    Finality,
}

impl Binding {
    /// Reads the reply of `avsSchemaOf`, which is empty if the contract lacks that function.
    #[must_use]
    pub fn of_reply(reply: &[u8]) -> Self {
        match reply.as_chunks::<32>() {
            ([_, _, needs_finality], []) if *needs_finality == B256::ZERO.0 => Self::BlockHash,
            ([_, _, _], []) => Self::Finality,
            _ => Self::Unbound,
        }
    }

    /// Asks a contract in the state after `block`.
    pub async fn read(chain: &dyn Chain, contract: Address, block: BlockRef) -> Result<Self, Error> {
        Ok(Self::of_reply(&read_schema(chain, contract, 0, block).await?))
    }

    /// What an operator locks and signs first. A finality certificate follows from it.
    #[must_use]
    pub fn message(self, digest: B256, block: BlockRef) -> B256 {
        if self == Self::Unbound { digest } else { bind(digest, block.hash) }
    }

    /// Whether an operator may sign that the task's block is final. Mirrors on a development chain do not wait for that.
    pub async fn may_say_final(self, chain: &dyn Chain, task: &Task) -> Result<bool, Error> {
        let block = task.reference_block;
        let is_deep_enough = match self {
            Self::Unbound => false,
            Self::Finality if is_development_chain(task.service.chain_id) => true,
            Self::BlockHash | Self::Finality => block.number <= final_number(chain).await?,
        };
        // In this order, because a reorg may come between the two reads.
        Ok(is_deep_enough && chain.is_canonical(block).await?)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Mismatch {
    #[error("the question was asked before the contract's structs changed: ask it again")]
    Question,
    #[error("the plugin was built for the schema hash {plugin:#}, but the contract states {contract:#}")]
    Plugin { plugin: B256, contract: B256 },
    #[error("the contract binds its answers to a block, which needs a plugin with the generated bindings")]
    NoBindings,
}

/// `reply` is that of `avsSchemaOf`. A contract on an earlier base gives none, and so states no hash.
fn compare(plugin: B256, reply: &[u8]) -> Option<Mismatch> {
    let contract = match reply.as_chunks::<32>() {
        ([hash, is_current, ..], []) if *hash != B256::ZERO.0 && *is_current == B256::ZERO.0 => {
            return Some(Mismatch::Question);
        }
        ([hash, _, ..], []) => B256::from(hash),
        _ => B256::ZERO,
    };
    (contract != plugin).then_some(Mismatch::Plugin { plugin, contract })
}

async fn read_schema(chain: &dyn Chain, contract: Address, index: u32, block: BlockRef) -> Result<Vec<u8>, Error> {
    match chain.call(contract, avsSchemaOfCall { index }.abi_encode().into(), block.hash).await {
        Err(error) if !error.is_deterministic() => Err(error),
        reply => Ok(reply.unwrap_or_default().into()),
    }
}

/// The contracts that one version of the logic answers.
pub struct Contracts {
    chain: Arc<dyn Chain>,
    pages: Pages,
    /// Each binding, and the block at which it was read. Every check of a question's types renews it. `Unbound` holds only for its
    /// block, because a proxy may be upgraded. The other two give the same message.
    bindings: Cache<Address, (Binding, BlockRef), MAX_CONTRACTS>,
}

impl Contracts {
    #[must_use]
    pub fn new(chain: Arc<dyn Chain>) -> Self {
        Self { pages: Pages::new(Arc::clone(&chain)), chain, bindings: Cache::default() }
    }

    /// The implementation that will get the answer counts, and its state needs no archive.
    fn newest(&self, asked_in: BlockRef) -> BlockRef {
        let head = self.chain.heads().borrow().block;
        if head.number > asked_in.number { head } else { asked_in }
    }

    async fn read(&self, contract: Address, index: u32, block: BlockRef) -> Result<Vec<u8>, CallError> {
        let reply = match self.pages.reply((contract, index), |index| avsSchemaOfCall { index }, block).await {
            Some(reply) => Ok(reply.into()),
            None => read_schema(&*self.chain, contract, index, block).await,
        };
        let reply = reply.map_err(|error| CallError::Unavailable(error.to_string()))?;
        self.bindings.put(contract, (Binding::of_reply(&reply), block));
        Ok(reply)
    }

    /// Whether a contract's question has an answer, if a read of many questions tells.
    pub async fn is_answered(&self, question: (Address, u32), at: BlockRef) -> Option<bool> {
        decode::<isAnsweredCall>(self.pages.reply(question, |index| isAnsweredCall { index }, at).await)
    }

    /// Says why a plugin with the schema hash `plugin` cannot answer a contract's question, if it cannot.
    pub async fn mismatch(
        &self,
        plugin: B256,
        (contract, index): (Address, u32),
        asked_in: BlockRef,
    ) -> Result<Option<String>, CallError> {
        let reply = self.read(contract, index, self.newest(asked_in)).await?;
        Ok(compare(plugin, &reply).map(|why| format!("{SCHEMA_MISMATCH}: {why}")))
    }

    /// The binding of the contract that has asked a task's question.
    pub async fn binding(&self, task: &Task) -> Result<Binding, CallError> {
        let Some(Envelope { contract, .. }) = Envelope::decode(&task.request) else { return Ok(Binding::Unbound) };
        self.binding_of(contract, task.reference_block).await
    }

    /// For a plugin that computes its own digest: the contract would refuse it, and its lock would keep out the right one.
    /// The question is retried, because another version can answer it.
    pub async fn refuse_bound_question(&self, event: &EventLog) -> Result<(), CallError> {
        if event.topics.first() != Some(&Asked::SIGNATURE_HASH)
            || self.binding_of(event.address, event.block).await? == Binding::Unbound
        {
            return Ok(());
        }
        Err(CallError::Guest(format!("{SCHEMA_MISMATCH}: {}", Mismatch::NoBindings)))
    }

    async fn binding_of(&self, contract: Address, asked_in: BlockRef) -> Result<Binding, CallError> {
        let block = self.newest(asked_in);
        match self.bindings.get(&contract) {
            Some((binding, read_at)) if binding != Binding::Unbound || read_at == block => Ok(binding),
            // Concurrent reads with the same index share a request.
            _ => Ok(Binding::of_reply(&self.read(contract, 0, block).await?)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_contract_and_question_must_all_have_the_same_schema() {
        let [none, old, new] = [0, 1, 2].map(B256::repeat_byte);
        let reply = |hash: B256, is_current: u8| [hash.0, B256::with_last_byte(is_current).0].concat();
        for (plugin, contract) in [(old, new), (none, new), (new, none)] {
            assert_eq!(compare(plugin, &reply(contract, 1)), Some(Mismatch::Plugin { plugin, contract }));
            assert_eq!(compare(plugin, &reply(plugin, 1)), None);
        }
        assert_eq!(compare(new, &reply(new, 0)), Some(Mismatch::Question));
        assert_eq!([none, new].map(|plugin| compare(plugin, &[]).is_some()), [false, true]);
    }

    #[test]
    fn only_a_contract_that_states_a_binding_gets_a_bound_message() {
        let reply = |words: &[u8]| words.iter().flat_map(|word| B256::with_last_byte(*word).0).collect::<Vec<u8>>();
        let bindings = [&[][..], &[9, 1], &[9, 1, 0], &[9, 1, 1]].map(|words| Binding::of_reply(&reply(words)));
        assert_eq!(bindings, [Binding::Unbound, Binding::Unbound, Binding::BlockHash, Binding::Finality]);
        assert_eq!(compare(B256::with_last_byte(9), &reply(&[9, 1, 0])), None);
        let digest = B256::repeat_byte(1);
        let block = BlockRef { number: 5, hash: B256::repeat_byte(2) };
        let bound = bind(digest, block.hash);
        assert_eq!(bindings.map(|binding| binding.message(digest, block)), [digest, digest, bound, bound]);
    }
}
