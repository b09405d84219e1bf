//! `[[trigger]]`: the timers, schedules and events that create tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use alloy_primitives::FixedBytes;
use eigenshift_config::Cron;
use eigenshift_types::{Address, B256};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::values::{Every, Fixed, Line, List, MAX_CHAIN_ID, Name, Number, One, entries};

/// `[[trigger]]`. Timers, cron schedules and block schedules share one namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trigger {
    Timer {
        name: String,
        every: Duration,
    },
    Cron {
        name: String,
        schedule: Cron,
    },
    /// Fires at each block of the AVS's chain whose number is a multiple of `every`, which is at least 1.
    Blocks {
        name: String,
        every: u64,
    },
    /// An event on the AVS's chain.
    Event {
        address: Address,
        /// Values for the event's first topic. An empty list matches every event of the contract.
        topics: Vec<B256>,
    },
    /// An event on a source chain. `topics` is as for [`Trigger::Event`].
    ChainEvent {
        chain: u64,
        address: Address,
        topics: Vec<B256>,
    },
}

impl Trigger {
    fn name(&self) -> Option<&str> {
        match self {
            Self::Timer { name, .. } | Self::Cron { name, .. } | Self::Blocks { name, .. } => Some(name),
            Self::Event { .. } | Self::ChainEvent { .. } => None,
        }
    }

    /// Returns the id of the source chain whose events this trigger selects.
    #[must_use]
    pub const fn source_chain(&self) -> Option<u64> {
        match self {
            Self::ChainEvent { chain, .. } => Some(*chain),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", schemars(inline))]
enum TriggerType {
    Timer,
    Cron,
    Blocks,
    Event,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline, extend("allOf" = [
    { "if": { "properties": { "type": { "const": "timer" } } }, "then": { "required": ["name", "every"] } },
    { "if": { "properties": { "type": { "const": "cron" } } }, "then": { "required": ["name", "schedule"] } },
    { "if": { "properties": { "type": { "const": "blocks" } } }, "then": { "required": ["name", "every"] } },
    { "if": { "properties": { "type": { "const": "event" } } }, "then": { "required": ["address", "topics"] } },
])))]
pub(super) struct TriggerTable {
    /// What creates tasks: a fixed period, a cron schedule, a number of blocks, or a contract event.
    r#type: TriggerType,
    /// Name of the timer or schedule. `on-trigger` gets it.
    #[serde(default, with = "One::<Name<64>>")]
    name: Option<String>,
    /// For `timer`, the period: 1 s to 366 days. For `blocks`, a number of
    /// blocks of the AVS's chain.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(with = "Every"))]
    every: Option<Every>,
    /// A cron expression in UTC, such as `0 0 * * *`.
    #[serde(default, deserialize_with = "schedule")]
    #[cfg_attr(feature = "schema", schemars(with = "One::<Line<256>>"))]
    schedule: Option<Cron>,
    /// The `id` of the `[[chain]]` on which the contract is. Without this key, it is on the AVS's chain. With it, the leader calls
    /// `on-chain-event`, so the component also has to export `eigenshift:chains/events`.
    #[serde(default, with = "Number::<1, MAX_CHAIN_ID>")]
    chain: Option<u64>,
    /// Address of the contract that emits the event.
    #[serde(default, with = "One::<Fixed<20>>")]
    address: Option<FixedBytes<20>>,
    /// Events with one of these first topics create tasks. An empty list stands for every event of the contract.
    #[serde(default, deserialize_with = "topics")]
    #[cfg_attr(feature = "schema", schemars(with = "List::<Fixed<32>, 64>"))]
    topics: Option<Vec<B256>>,
}

fn schedule<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Cron>, D::Error> {
    let text: String = One::<Line<256>>::deserialize(deserializer)?;
    text.parse::<Cron>().map(Some).map_err(D::Error::custom)
}

fn topics<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<B256>>, D::Error> {
    List::<Fixed<32>, 64>::deserialize(deserializer).map(Some)
}

impl TriggerTable {
    /// Returns the fix for a key that the trigger's type does not have.
    fn misplaced_key(&self) -> Option<&'static str> {
        let is_event = self.r#type == TriggerType::Event;
        let is_cron = self.r#type == TriggerType::Cron;
        let rules = [
            (
                !is_event && (self.address.is_some() || self.topics.is_some()),
                "address and topics need type = \"event\"",
            ),
            (!is_event && self.chain.is_some(), "chain needs type = \"event\""),
            (is_event && self.name.is_some(), "name needs type = \"timer\", \"cron\" or \"blocks\""),
            ((is_event || is_cron) && self.every.is_some(), "every needs type = \"timer\" or \"blocks\""),
            (!is_cron && self.schedule.is_some(), "schedule needs type = \"cron\""),
        ];
        rules.into_iter().find_map(|(is_broken, fix)| is_broken.then_some(fix))
    }
}

impl<'de> Deserialize<'de> for Trigger {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let missing = D::Error::missing_field;
        let table = TriggerTable::deserialize(deserializer)?;
        if let Some(fix) = table.misplaced_key() {
            return Err(D::Error::custom(fix));
        }
        let TriggerTable { r#type, name, every, schedule, chain, address, topics } = table;
        let name = name.ok_or_else(|| missing("name"));
        match (r#type, every) {
            (TriggerType::Timer, Some(Every::Period(every))) => Ok(Self::Timer { name: name?, every }),
            (TriggerType::Blocks, Some(Every::Blocks(every))) => Ok(Self::Blocks { name: name?, every }),
            (TriggerType::Timer, Some(Every::Blocks(_))) => {
                Err(D::Error::custom("every of a timer is a duration in quotes, like \"30s\""))
            }
            (TriggerType::Blocks, Some(Every::Period(_))) => {
                Err(D::Error::custom("every of type = \"blocks\" is a whole number without quotes, like 100"))
            }
            (TriggerType::Timer | TriggerType::Blocks, None) => Err(name.err().unwrap_or_else(|| missing("every"))),
            (TriggerType::Cron, _) => {
                Ok(Self::Cron { name: name?, schedule: schedule.ok_or_else(|| missing("schedule"))? })
            }
            (TriggerType::Event, _) => {
                let address = Address::from(address.ok_or_else(|| missing("address"))?);
                let topics = topics.ok_or_else(|| missing("topics"))?;
                Ok(match chain {
                    Some(chain) => Self::ChainEvent { chain, address, topics },
                    None => Self::Event { address, topics },
                })
            }
        }
    }
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Trigger>, D::Error> {
    let triggers = entries::<16, Trigger, D>(deserializer)?;
    let mut names = BTreeSet::new();
    if let Some(name) = triggers.iter().filter_map(Trigger::name).find(|name| !names.insert(*name)) {
        return Err(D::Error::custom(format_args!("two timers have the name {name:?}")));
    }
    Ok(triggers)
}
