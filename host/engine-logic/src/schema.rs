//! Checks that a plugin was built for the types of a question of `AvsBase`.
//!
//! The contract refuses the answers of any other plugin. Without this check, operators would still pay for the work, and lock
//! those answers, which would then keep out the right ones.

use eigenshift_chain::Chain;
use eigenshift_types::logic::CallError;
use eigenshift_types::{Address, B256, BlockRef, U256, keccak256};

use crate::SCHEMA_MISMATCH;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum Mismatch {
    #[error("the question was asked before the contract's structs changed: ask it again")]
    Question,
    #[error("the plugin was built for the schema hash {plugin:#}, but the contract states {contract:#}")]
    Plugin { plugin: B256, contract: B256 },
}

/// `reply` is that of `avsSchemaOf`. A contract on an earlier base gives none, and so states no hash.
fn compare(plugin: B256, reply: &[u8]) -> Option<Mismatch> {
    let contract = match reply.as_chunks::<32>() {
        ([hash, is_current], []) if *hash != B256::ZERO.0 && *is_current == B256::ZERO.0 => {
            return Some(Mismatch::Question);
        }
        ([hash, _], []) => B256::from(hash),
        _ => B256::ZERO,
    };
    (contract != plugin).then_some(Mismatch::Plugin { plugin, contract })
}

/// Says why a plugin with the schema hash `plugin` cannot answer a contract's question, if it cannot.
pub(crate) async fn mismatch(
    chain: &dyn Chain,
    plugin: B256,
    (contract, index): (Address, u32),
    asked_in: BlockRef,
) -> Result<Option<String>, CallError> {
    // The implementation that will get the answer counts, and its state needs no archive.
    let head = chain.heads().borrow().block;
    let block = if head.number > asked_in.number { head } else { asked_in };
    let call = keccak256("avsSchemaOf(uint32)").into_iter().take(4).chain(U256::from(index).to_be_bytes::<32>());
    let reply = match chain.call(contract, call.collect(), block.hash).await {
        Err(error) if !error.is_deterministic() => return Err(CallError::Unavailable(error.to_string())),
        reply => reply.unwrap_or_default(),
    };
    Ok(compare(plugin, &reply).map(|why| format!("{SCHEMA_MISMATCH}: {why}")))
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
}
