//! `[[chain]]`: the source chains, which a plugin reads besides the AVS's own.

use std::collections::BTreeSet;
use std::time::Duration;

use eigenshift_types::logic::EventFilter;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::values::{Lag, MAX_CHAIN_ID, Number, entries};
use super::{Import, Manifest, Trigger};

const MAX_SOURCE_CHAINS: usize = 8;

/// `[[chain]]`. A call reads the chain at its *anchor*: its last block whose timestamp is at most that of the call's block, minus `lag`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schemars(inline, description = ""))]
pub struct SourceChain {
    /// EIP-155 id of the chain. It must differ from the id of the AVS's chain.
    #[serde(with = "Number::<1, MAX_CHAIN_ID>")]
    pub id: u64,
    /// How far reads and events stay behind the AVS's chain: 1 s to 7 days, in whole seconds. It must exceed the chain's deepest reorg.
    /// A new version cannot change it while both versions have event triggers on the chain.
    #[serde(with = "Lag")]
    pub lag: Duration,
    /// Whether operators also wait until the chain has finalized the blocks that they read. If the key is missing, the commands add
    /// it with true.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(extend("default" = null)))]
    pub finalized: bool,
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<SourceChain>, D::Error> {
    let chains = entries::<MAX_SOURCE_CHAINS, SourceChain, D>(deserializer)?;
    let mut ids = BTreeSet::new();
    if let Some(id) = chains.iter().map(|chain| chain.id).find(|id| !ids.insert(*id)) {
        return Err(D::Error::custom(format_args!("two chains have the id {id}: remove one of them")));
    }
    Ok(chains)
}

impl Manifest {
    /// Whether the plugin may read the AVS's chain or a source chain.
    #[must_use]
    pub fn reads_chains(&self) -> bool {
        self.imports.contains(&Import::Chain) || self.imports.contains(&Import::Chains)
    }

    #[must_use]
    pub fn source_chain(&self, id: u64) -> Option<&SourceChain> {
        self.chains.iter().find(|chain| chain.id == id)
    }

    /// Returns the events of a source chain that create tasks.
    #[must_use]
    pub fn chain_event_filters(&self, id: u64) -> Vec<EventFilter> {
        let filter = |trigger: &Trigger| match trigger {
            Trigger::ChainEvent { chain, address, topics } if *chain == id => {
                Some(EventFilter { address: *address, topics0: topics.clone() })
            }
            _ => None,
        };
        self.triggers.iter().filter_map(filter).collect()
    }

    /// Returns the id of a chain that has event triggers in both manifests, but another `lag`. This bundle must then not replace `before`:
    /// `lag` decides in which block of the AVS's chain an event is located, so events would be skipped or repeated.
    #[must_use]
    pub fn changed_lag(&self, before: &Self) -> Option<u64> {
        let lag = |manifest: &Self, id: u64| manifest.source_chain(id).map(|chain| chain.lag);
        let had_events = |id: u64| before.triggers.iter().any(|trigger| trigger.source_chain() == Some(id));
        let mut ids = self.triggers.iter().filter_map(Trigger::source_chain);
        ids.find(|id| had_events(*id) && lag(self, *id) != lag(before, *id))
    }
}
