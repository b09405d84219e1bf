//! `[state]`: the map that operators share, and the events that they fold into it.

use eigenshift_state::{MAX_BYTES, Options, Settings};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256};
use serde::Deserialize;

use super::values::{Fixed, Line, List, Number, One, entries};
use super::{EventSignature, KIB, MIB, Receiver};

/// Anybody can emit an event with an open topic, and every operator must read it.
const MAX_OPEN_TOPICS: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
pub struct StateTable {
    /// Maximum size of the map: its keys and values, and 4 bytes for each entry. Operators keep up to 64 times as much on disk.
    #[serde(with = "Number::<KIB, MAX_BYTES>")]
    pub bytes: u64,
    /// Maximum number of events in one call of `step`. Each expired step halves it for the next one.
    #[serde(with = "Number::<1, 10_000>")]
    pub events_per_step: u32,
    /// Maximum number of blocks that one step reads. Each expired step halves it for the next one.
    #[serde(with = "Number::<1, 100_000>")]
    pub blocks_per_step: u64,
    /// Whether steps end only between transactions, so that no root describes half of one. A step may then have more events than
    /// `events-per-step`, and call `step` several times. The commands add the key with true, and refuse false.
    #[cfg_attr(feature = "schema", schemars(extend("default" = null)))]
    pub whole_transactions: bool,
    /// Whether `step` may read the headers of its events' blocks, for their timestamps. It costs each operator one request for each
    /// block with events.
    pub timestamps: bool,
    /// The events that `step` gets. A new version's filters apply from the contract's checkpoint on.
    #[serde(deserialize_with = "entries::<16, _, _>")]
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = 16)))]
    pub events: Vec<StateEvents>,
    /// The Solidity type of the keys, such as `address`. `eigenshift state` and the node's page then decode them. They show a key
    /// in hexadecimal if it does not match the type. `plugin build` and `plugin test` refuse a misspelled type.
    #[serde(with = "One::<Line<1024>>")]
    pub key_type: Option<String>,
    /// The Solidity type of the values, such as `uint256` or `(uint256 balance, uint64 lastBlock)`. It works like `key-type`.
    #[serde(with = "One::<Line<1024>>")]
    pub value_type: Option<String>,
}

impl Default for StateTable {
    fn default() -> Self {
        Self {
            bytes: 8 * MIB,
            events_per_step: 2_000,
            blocks_per_step: 10_000,
            whole_transactions: false,
            timestamps: false,
            events: Vec::new(),
            key_type: None,
            value_type: None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline, description = ""))]
pub struct StateEvents {
    /// The contract that emits the events: `service-manager`, an address on the AVS's chain, or `any` for all contracts, such as a factory's.
    /// `any` needs `signatures` or `topics`, at most 16 in all such filters together.
    #[serde(with = "One::<Receiver>")]
    pub address: Receiver,
    /// The events, with the types of their fields: `Transfer(address,address,uint256)`. Operators see them when they approve the plugin.
    #[serde(default, with = "List::<EventSignature, 64>")]
    pub signatures: Vec<EventSignature>,
    /// Further events, by their first topics. Without this key and `signatures`, all events of the contract.
    #[serde(default, with = "List::<Fixed<32>, 64>")]
    pub topics: Vec<B256>,
}

impl StateEvents {
    /// The first topics of all listed events. Empty for all events.
    #[must_use]
    pub fn topics0(&self) -> Vec<B256> {
        self.signatures.iter().map(EventSignature::topic).chain(self.topics.iter().copied()).collect()
    }
}

impl StateTable {
    /// The first topics that select an event of any contract. [`StateTable::settings`] has the other filters.
    #[must_use]
    pub fn open_topics(&self) -> Vec<B256> {
        let open = self.events.iter().filter(|events| events.address == Receiver::Any);
        let mut topics: Vec<B256> = open.flat_map(StateEvents::topics0).collect();
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// Returns the fix if the filters for any contract select too much.
    pub(super) fn open_filter_fix(&self) -> Option<String> {
        if self.events.iter().any(|events| events.address == Receiver::Any && events.topics0().is_empty()) {
            return Some("address = \"any\" would select every event of the chain: add `signatures`".to_owned());
        }
        let count = self.open_topics().len();
        (count > MAX_OPEN_TOPICS)
            .then(|| format!("{count} events with address = \"any\" are too many: write at most {MAX_OPEN_TOPICS}"))
    }

    #[must_use]
    pub fn options(&self) -> Options {
        let mut options = Options::default();
        options.whole_transactions = self.whole_transactions;
        options.timestamps = self.timestamps;
        options.open_topics = self.open_topics();
        options
    }

    #[must_use]
    pub fn settings(&self, service_manager: Address) -> Settings {
        let filter = |events: &StateEvents| {
            let address = match events.address {
                Receiver::ServiceManager => service_manager,
                Receiver::Contract(address) => address,
                Receiver::Any => return None,
            };
            Some(EventFilter { address, topics0: events.topics0() })
        };
        Settings {
            bytes: self.bytes,
            events_per_step: self.events_per_step,
            blocks_per_step: self.blocks_per_step,
            filters: self.events.iter().filter_map(filter).collect(),
        }
    }
}
