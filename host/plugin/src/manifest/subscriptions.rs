//! `[[subscription]]`: the blocks in which a contract's events count.

use alloy_primitives::FixedBytes;
use eigenshift_types::logic::{EventFilter, Subscription};
use eigenshift_types::{Address, B256};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::values::{Fixed, List, MAX_CHAIN_ID, Number, One, entries};

/// The largest integer that editors read exactly from the JSON schema.
const MAX_BLOCK: u64 = (1 << 53) - 1;

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
pub(super) struct SubscriptionTable {
    /// The `id` of the `[[chain]]` on which the contract is. Without this key, it is on the AVS's chain.
    #[serde(default, with = "Number::<1, MAX_CHAIN_ID>")]
    chain: Option<u64>,
    /// Address of the contract that emits the events.
    #[serde(with = "One::<Fixed<20>>")]
    address: FixedBytes<20>,
    /// The bounds apply to events with one of these first topics. Without this key, they apply to all events.
    #[serde(default, with = "List::<Fixed<32>, 64>")]
    topics: Vec<B256>,
    /// The first block of the contract's chain whose events count.
    #[serde(default, with = "Number::<0, MAX_BLOCK>")]
    from_block: u64,
    /// The last block of the contract's chain whose events count. Earlier questions are still answered afterwards.
    #[serde(default, with = "Number::<0, MAX_BLOCK>")]
    until_block: Option<u64>,
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Subscription>, D::Error> {
    let mut subscriptions = Vec::new();
    for table in entries::<16, SubscriptionTable, D>(deserializer)? {
        let SubscriptionTable { chain, address, topics, from_block, until_block } = table;
        let until_block = until_block.unwrap_or(u64::MAX);
        if until_block < from_block {
            return Err(D::Error::custom(format_args!(
                "until-block {until_block} precedes from-block {from_block}: raise it, or remove it"
            )));
        }
        let filter = EventFilter { address: Address::from(address), topics0: topics };
        subscriptions.push(Subscription { chain_id: chain, filter, blocks: from_block..=until_block });
    }
    Ok(subscriptions)
}
