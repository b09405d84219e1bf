//! `[state]`: the map that operators share, and the events that they fold into it.

use eigenshift_state::{MAX_BYTES, Settings};
use eigenshift_types::logic::EventFilter;
use eigenshift_types::{Address, B256};
use serde::Deserialize;

use super::values::{Emitter, Fixed, List, Number, One, entries};
use super::{KIB, MIB};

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
    /// `events-per-step`, and call `step` several times. Nodes of release 0.5 refuse this key.
    pub whole_transactions: bool,
    /// Whether `step` may read the headers of its events' blocks, for their timestamps. It costs each operator one request for each
    /// block with events. Nodes of release 0.5 refuse this key.
    pub timestamps: bool,
    /// The events that `step` gets. A new version's filters apply from the contract's checkpoint on.
    #[serde(deserialize_with = "entries::<16, _, _>")]
    #[cfg_attr(feature = "schema", schemars(length(min = 1, max = 16)))]
    pub events: Vec<StateEvents>,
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
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline, description = ""))]
pub struct StateEvents {
    /// The contract that emits the events: `service-manager`, or an address on the AVS's chain.
    #[serde(with = "One::<Emitter>")]
    pub address: Option<Address>,
    /// The first topics of the events. Without this key, all events of the contract.
    #[serde(default, with = "List::<Fixed<32>, 64>")]
    pub topics: Vec<B256>,
}

impl StateTable {
    #[must_use]
    pub fn settings(&self, service_manager: Address) -> Settings {
        let filter = |events: &StateEvents| EventFilter {
            address: events.address.unwrap_or(service_manager),
            topics0: events.topics.clone(),
        };
        Settings {
            bytes: self.bytes,
            events_per_step: self.events_per_step,
            blocks_per_step: self.blocks_per_step,
            whole_transactions: self.whole_transactions,
            timestamps: self.timestamps,
            filters: self.events.iter().map(filter).collect(),
        }
    }
}
